//! Rule R28 and listings: the content and order of a session's stream, and the zxids that it
//! reflects.

use folkmoot_proto::client::{
    ClientFrame, NodeKind, Operation, Query, ReadOutcome, ReadRefusal, ServerFrame, TreeOperation,
    Watch, WatchEnd, WatchScope,
};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::{ReadId, RequestId, WatchId, Zxid};

use super::clients::{
    Client, begin_recording, create, create_sized, get, invoke, local_read, replies,
};
use super::cluster::{Cluster, server};
use crate::execution::ClientEvent;
use crate::state::Span;

fn watch(path: &str) -> ClientFrame {
    ClientFrame::Watch(children(path, None))
}

fn children(path: &str, from: Option<Zxid>) -> Watch {
    Watch {
        id: WatchId(1),
        path: path.to_owned(),
        scope: WatchScope::Children,
        from,
        with_snapshot: false,
        with_data: true,
    }
}

/// Returns the kind and the zxid of each frame.
fn summary(frames: &[ServerFrame]) -> Vec<(&'static str, u64)> {
    let kind = |frame: &ServerFrame| match frame {
        ServerFrame::Events { zxid, .. } => ("events", zxid.0),
        ServerFrame::Progress { zxid, .. } => ("progress", zxid.0),
        ServerFrame::Reply { zxid, .. } => ("reply", zxid.0),
        ServerFrame::Completion { zxid, .. } => ("completion", zxid.0),
        ServerFrame::ReadReply { zxid, .. } => ("read", zxid.0),
        ServerFrame::WatchEnded { .. } => ("ended", 0),
        ServerFrame::SessionEnded { .. } => ("over", 0),
        other => panic!("{other:?}"),
    };
    frames.iter().map(kind).collect()
}

#[test]
pub(super) fn r28_events_come_before_the_reply_that_reflects_them() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.tell(&client, watch("/"));
    cluster.frames(&client);
    cluster.submit(&mut client, create("/a"));
    let frames = cluster.frames(&client);
    let [
        ServerFrame::Events { zxid: events, .. },
        ServerFrame::Reply { zxid, .. },
    ] = frames.as_slice()
    else {
        panic!("{frames:?}");
    };
    assert_eq!(events, zxid);
}

#[test]
fn an_idle_watch_gets_its_progress_with_heartbeats_unless_the_history_runs_away() {
    let limits = Limits {
        watch_history_bytes_max: 64 * 1024,
        ..Limits::default()
    };
    let mut cluster = Cluster::with_limits(3, limits);
    let (idle, mut writer) = (cluster.open(server(2)), cluster.open(server(1)));
    // A watch with unread frames gets no progress.
    let read = |cluster: &mut Cluster| {
        let (stream, bytes) = (idle.stream, usize::MAX);
        cluster.client_event(server(2), ClientEvent::Drained { stream, bytes });
        cluster.run();
        summary(&cluster.frames(&idle))
    };
    cluster.tell(&idle, watch("/quiet"));
    read(&mut cluster);
    cluster.call_ok(&mut writer, create("/a"));
    cluster.pass_ms(1_500);
    assert_eq!(read(&mut cluster), []);
    cluster.heartbeat(&idle, 1);
    cluster.pass_ms(100);
    let progress = ("progress", cluster.last_zxid().0);
    assert_eq!(read(&mut cluster), [progress]);

    cluster.call_ok(&mut writer, create_sized("/b", 8 * 1024));
    cluster.pass_ms(1_000);
    let progress = ("progress", cluster.last_zxid().0);
    assert_eq!(read(&mut cluster), [progress]);
}

/// A client waits for a lock, is disconnected while the lock is granted, and returns. The events
/// that its watch missed come before the grant, and before what it reads. A completion that arrives
/// while it resumes its watches is also held back.
#[test]
pub(super) fn r28_a_grant_follows_the_events_that_a_resumed_watch_missed() {
    let (mut cluster, mut holder) = Cluster::with_client(3, server(1));
    cluster.install_and_mount(&mut holder, "lock", "/lock");
    cluster.call_ok(&mut holder, invoke("/lock", "acquire"));
    let mut client = cluster.open(server(2));
    let mut other = cluster.open(server(1));
    let before = cluster.last_zxid();
    for client in [&mut client, &mut other] {
        cluster.call_waiting(client, invoke("/lock", "acquire"));
    }
    cluster.close_by_client(server(2), client.stream);
    cluster.call_ok(&mut holder, create("/a"));
    cluster.call_ok(&mut holder, invoke("/lock", "release"));
    let moved = cluster.attach(&client, server(3));
    cluster.frame(
        server(3),
        moved.stream,
        get(1, "/a", RequestId::ZERO, false),
    );
    cluster.call_ok(&mut holder, create("/b"));
    cluster.run();
    assert_eq!(summary(&cluster.frames(&moved)), []);
    let resumed = ClientFrame::Watch(children("/", Some(before)));
    cluster.frame(server(3), moved.stream, resumed);
    cluster.tell(&moved, ClientFrame::WatchesResumed);
    let frames = cluster.frames(&moved);
    let last = cluster.last_zxid().0;
    let [
        ("events", a),
        ("events", b),
        ("progress", _),
        ("completion", granted),
        ("read", read),
    ] = summary(&frames)[..]
    else {
        panic!("{frames:?}");
    };
    assert!(
        a < granted && granted < b && b == last && read == last,
        "{frames:?}"
    );
}

/// A watch has more events to catch up with than its client can buffer. Replies, completions and
/// reads wait for it, however long it takes.
#[test]
fn r28_answers_wait_for_a_watch_that_catches_up_slowly() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let before = cluster.last_zxid();
    let count = 12;
    for name in 0..count {
        let create = create_sized(&format!("/{name}"), 900_000);
        cluster.call_ok(&mut client, create);
    }
    let mut moved = cluster.resume_with(&client, server(1), &[children("/", Some(before))]);
    cluster.send(&mut moved, create("/z"));
    cluster.frame(
        server(1),
        moved.stream,
        get(1, "/z", RequestId::ZERO, false),
    );
    let mut frames = Vec::new();
    for _ in 0..40 {
        cluster.run();
        frames.extend(cluster.frames(&moved));
        let now = cluster.now();
        let drained = ClientEvent::Drained {
            stream: moved.stream,
            bytes: 900_000,
        };
        cluster
            .server(server(1))
            .execution
            .handle_client(now, drained);
    }
    let summary = summary(&frames);
    let (events, rest) = summary.split_at(count + 1);
    assert!(
        events.iter().all(|(kind, _)| *kind == "events"),
        "{summary:?}"
    );
    let last = cluster.last_zxid().0;
    assert_eq!(rest, [("progress", last), ("reply", last), ("read", last)]);
}

/// The session ends before its watch has caught up. The watch ends, and no reply is lost.
#[test]
fn r28_a_session_that_ends_gets_its_last_replies() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let before = cluster.last_zxid();
    for name in 0..12 {
        let create = create_sized(&format!("/{name}"), 900_000);
        cluster.call_ok(&mut client, create);
    }
    let mut moved = cluster.resume_with(&client, server(1), &[children("/", Some(before))]);
    cluster.frames(&moved);
    cluster.send(&mut moved, create("/z"));
    cluster.submit(&mut moved, Operation::CloseSession);
    let frames = cluster.frames(&moved);
    let last = cluster.last_zxid().0;
    let end = [
        ("ended", 0),
        ("reply", last - 1),
        ("reply", last),
        ("over", 0),
    ];
    assert!(summary(&frames).ends_with(&end), "{:?}", summary(&frames));
}

/// A client acknowledges replies that it has not received, so that more is held back than a session
/// can be owed.
#[test]
fn frames_that_are_held_back_are_limited() {
    let limits = Limits {
        session_replies_max: 8,
        session_waits_max: 2,
        session_reply_bytes_max: 64,
        ..Limits::default()
    };
    let mut cluster = Cluster::with_limits(1, limits);
    let client = cluster.open(server(1));
    let mut moved = cluster.attach(&client, server(1));
    for _ in 0..12 {
        moved.acked = RequestId(moved.next.0 - 1);
        cluster.submit(&mut moved, Operation::Sync);
        if cluster.closed.contains(&moved.stream) {
            break;
        }
    }
    let frames = cluster.frames(&moved);
    assert_matches!(frames.as_slice(), [ServerFrame::Closing { .. }]);
}

/// The client moves, resumes its watch, and requests the missing reply again.
#[test]
fn r28_holds_across_a_move() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    let before = cluster.last_zxid();
    cluster.submit(&mut client, create("/a"));
    let moved = cluster.resume_with(&client, server(3), &[children("/", Some(before))]);
    cluster.submit_as(&moved, RequestId(1), create("/a"));
    let frames = cluster.frames(&moved);
    assert_matches!(
        frames.as_slice(),
        [ServerFrame::Events { .. }, .., ServerFrame::Reply { .. }]
    );
}

#[test]
fn a_watch_ends_with_its_stream_and_the_session_continues() {
    let (mut cluster, client) = Cluster::with_client(3, server(2));
    cluster.tell(&client, watch("/"));
    let mut moved = cluster.resume(&client, server(2));
    assert_eq!(cluster.server(server(2)).execution.status().watches, 0);
    cluster.frames(&client);
    cluster.call_ok(&mut moved, create("/a"));
    assert_eq!(cluster.frames(&client), []);
}

fn make_children(cluster: &mut Cluster, client: &mut Client, names: std::ops::Range<u32>) {
    let names: Vec<u32> = names.collect();
    for chunk in names.chunks(1000) {
        let create =
            |name: &u32| TreeOperation::create(format!("/d/{name:06}"), "", NodeKind::PERSISTENT);
        let operations = chunk.iter().map(create).collect();
        cluster.call_ok(client, Operation::Multi(operations));
    }
}

fn list(cluster: &mut Cluster, client: &Client, limit: u32) {
    let query = Query::Children {
        path: "/d".to_owned(),
        after: None,
        limit,
    };
    cluster.tell(client, local_read(1, query));
}

fn page(cluster: &mut Cluster, client: &Client) -> (Vec<String>, bool) {
    match cluster.next_frame(client) {
        Some(ServerFrame::ReadReply {
            result: Ok(ReadOutcome::Children { names, more, .. }),
            ..
        }) => (names, more),
        other => panic!("no page: {other:?}"),
    }
}

#[test]
fn all_pages_of_a_listing_reflect_one_zxid() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let mut other = cluster.open(server(1));
    cluster.call_ok(&mut client, create("/d"));
    make_children(&mut cluster, &mut client, 0..9000);
    list(&mut cluster, &client, 0);
    let (mut names, mut more) = page(&mut cluster, &client);
    let delete = TreeOperation::delete("/d/008999", None).into();
    cluster.call_ok(&mut other, delete);
    make_children(&mut cluster, &mut other, 9000..9010);
    while more {
        let read = ReadId(1);
        cluster.tell(&client, ClientFrame::More { read });
        let (next, has_more) = page(&mut cluster, &client);
        names.extend(next);
        more = has_more;
    }
    let expected: Vec<String> = (0..9000).map(|name| format!("{name:06}")).collect();
    assert!(names == expected, "{} names", names.len());
}

/// A client requests a snapshot, and reads nothing of it.
#[test]
fn a_snapshot_that_is_not_read_releases_its_view() {
    let limits = Limits {
        views_max: 1,
        ..Limits::default()
    };
    let mut cluster = Cluster::with_limits(1, limits);
    let mut client = cluster.open(server(1));
    cluster.call_ok(&mut client, create("/d"));
    for number in 0..40 {
        let value = create_sized(&format!("/d/{number}"), 100_000);
        cluster.call_ok(&mut client, value);
    }
    let watch = Watch {
        scope: WatchScope::Recursive,
        with_snapshot: true,
        ..children("/d", None)
    };
    cluster.tell(&client, ClientFrame::Watch(watch));
    let has_view = |cluster: &mut Cluster| {
        let state = cluster.server(server(1)).execution.state_mut();
        let view = state.open_view(Span::Node("/d".to_owned()));
        view.map(|view| state.close_view(view)).is_ok()
    };
    assert!(!has_view(&mut cluster));
    for sequence in 0..3 {
        cluster.heartbeat(&client, sequence);
        cluster.pass_ms(5_000);
    }
    assert!(has_view(&mut cluster));
    let frames = cluster.frames(&client);
    assert!(
        matches!(
            frames.last(),
            Some(ServerFrame::WatchEnded {
                reason: WatchEnd::TooSlow { .. },
                ..
            })
        ),
        "{} frames",
        frames.len()
    );
}

/// A transaction can be as large as a watcher's queue. It does not end a watch whose client has
/// hardly anything left to read.
#[test]
fn a_large_transaction_does_not_end_a_watch() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let watch = Watch {
        scope: WatchScope::Recursive,
        ..children("/", None)
    };
    cluster.tell(&client, ClientFrame::Watch(watch));
    let value =
        |path: &str, bytes| TreeOperation::create(path, vec![7; bytes], NodeKind::PERSISTENT);
    let small = vec![value("/a", 5_000)];
    let large = ["/b", "/c", "/d", "/e"].map(|path| value(path, 1_048_000));
    cluster.frames(&client);
    for operations in [small, large.into()] {
        cluster.submit(&mut client, Operation::Multi(operations));
    }
    let frames = cluster.frames(&client);
    let events = |frame: &&ServerFrame| matches!(frame, ServerFrame::Events { last: true, .. });
    assert_eq!(frames.iter().filter(events).count(), 2);
    assert_eq!(replies(&frames).len(), 2);
}

#[test]
fn a_listing_ends_at_its_limit_and_an_abandoned_one_is_dropped() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    cluster.call_ok(&mut client, create("/d"));
    make_children(&mut cluster, &mut client, 0..6000);
    list(&mut cluster, &client, 10);
    let (names, more) = page(&mut cluster, &client);
    assert_eq!((names.len(), more), (10, false));
    list(&mut cluster, &client, 0);
    let (_, more) = page(&mut cluster, &client);
    assert!(more);
    for sequence in 0..3 {
        cluster.heartbeat(&client, sequence);
        cluster.pass_ms(5_000);
    }
    let read = ReadId(1);
    cluster.tell(&client, ClientFrame::More { read });
    assert_eq!(cluster.frames(&client), []);
}

/// A client begins a watch from an old zxid between two pages, and does not take its events.
#[test]
fn r28_pages_of_listings_and_recordings_do_not_overtake_a_watch() {
    let (mut cluster, mut client) = Cluster::with_mount("lock", "/lock");
    cluster.call_ok(&mut client, create("/d"));
    make_children(&mut cluster, &mut client, 0..5000);
    let before = cluster.last_zxid();
    for name in 0..12 {
        let create = create_sized(&format!("/{name}"), 900_000);
        cluster.call_ok(&mut client, create);
    }
    list(&mut cluster, &client, 0);
    assert_matches!(page(&mut cluster, &client), (_, true));
    cluster.tell(&client, ClientFrame::Watch(children("/", Some(before))));
    cluster.frames(&client);

    cluster.tell(&client, ClientFrame::More { read: ReadId(1) });
    cluster.tell(&client, begin_recording(2, "/lock"));
    cluster.pass_ms(100);
    let repeat = |id| ServerFrame::ReadReply {
        id: ReadId(id),
        zxid: cluster.last_zxid(),
        result: Err(ReadRefusal::BehindWatch),
    };
    let expected = [repeat(1), repeat(2)];
    assert_eq!(cluster.frames(&client), expected);
}

#[test]
fn r51_a_small_allowance_shortens_the_history() {
    for (allowance, is_compacted) in [(30_000, false), (15_000, true)] {
        let (mut cluster, mut client) = Cluster::with_client(1, server(1));
        cluster.server(server(1)).execution.set_allowance(allowance);
        let from = cluster.last_zxid();
        cluster.call_ok(&mut client, create_sized("/a", 10_000));
        cluster.call_ok(&mut client, create_sized("/b", 10_000));
        cluster.tell(&client, ClientFrame::Watch(children("/", Some(from))));
        let frames = format!("{:?}", cluster.frames(&client));
        assert_eq!(frames.contains("Compacted"), is_compacted);
    }
}
