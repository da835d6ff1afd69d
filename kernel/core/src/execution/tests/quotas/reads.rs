//! The pools of a server's frontend: `pay` fills each, and `shop` continues.

use folkmoot_proto::client::{
    AttachRefused, ClientFrame, Query, ReadRefusal, ServerFrame, TreeOperation, Watch, WatchEnd,
    WatchScope,
};
use folkmoot_proto::peer::{ExecutionMessage, LeaderMessage};
use folkmoot_proto::{RequestId, WatchId};
use serde_json::json;

use super::super::clients::{Client, create, create_sized, get, invoke_with, local_read, replies};
use super::super::cluster::{Cluster, server};
use super::{Teams, connect_as};
use crate::driver::{ExecutionInput, execution_turn};
use crate::execution::frontend::Frontend;
use crate::execution::{ClientEvent, ConnectionId, ExecutionAction, Progress};
use crate::state::Span;

const MIB: usize = 1024 * 1024;

/// Returns a session of each team, at a server with this much room for watches.
fn start(watch_bytes_max: usize) -> (Teams, Client, Client) {
    let mut teams = Teams::new(json!({}), json!({}));
    let execution = &mut teams.cluster.server(server(2)).execution;
    execution.cx.config.watch_bytes_max = watch_bytes_max;
    let mut frontend = Frontend::new(execution.state(), execution.cx.tick(), 1, watch_bytes_max);
    frontend.continue_after(&mut execution.frontend);
    execution.frontend = frontend;
    let (pay, shop) = (teams.open("pay/a"), teams.open("shop/a"));
    (teams, pay, shop)
}

fn watch(id: u64, path: &str, with_snapshot: bool) -> ClientFrame {
    ClientFrame::Watch(Watch {
        id: WatchId(id),
        path: path.to_owned(),
        scope: WatchScope::Recursive,
        from: None,
        with_snapshot,
        with_data: true,
    })
}

fn list(id: u64, path: &str) -> ClientFrame {
    let (path, after, limit) = (path.to_owned(), None, 0);
    local_read(id, Query::Children { path, after, limit })
}

/// Gives a node more children than fit on a page, and returns their paths.
fn fill(teams: &mut Teams, parent: &str, count: usize, bytes: usize) -> Vec<String> {
    let path = |number| format!("{parent}/{number:02}{}", "n".repeat(20_000));
    let paths = Vec::from_iter((0..count).map(path));
    for path in &paths {
        teams.as_root(create_sized(path, bytes)).expect("created");
    }
    paths
}

fn write(teams: &mut Teams, path: &str, bytes: usize) {
    let set = TreeOperation::set(path, vec![0; bytes], None);
    teams.as_root(set.into()).expect("set");
}

/// Sends frames together, and returns what the client has received.
fn burst(
    cluster: &mut Cluster,
    client: &Client,
    count: u64,
    frame: impl Fn(u64) -> ClientFrame,
) -> Vec<ServerFrame> {
    for id in 1..=count {
        cluster.frame(client.server, client.stream, frame(id));
    }
    cluster.run();
    cluster.frames(client)
}

fn drain(cluster: &mut Cluster, client: &Client) {
    let (stream, bytes) = (client.stream, usize::MAX);
    cluster.client_event(client.server, ClientEvent::Drained { stream, bytes });
}

macro_rules! count {
    ($frames:expr, $($pattern:tt)+) => {
        $frames.iter().filter(|frame| matches!(frame, ServerFrame::$($pattern)+)).count()
    };
}

fn served(frames: &[ServerFrame]) -> usize {
    count!(frames, ReadReply { result: Ok(_), .. })
}

fn refused(frames: &[ServerFrame], why: &ReadRefusal) -> usize {
    count!(frames, ReadReply { result: Err(refusal), .. } if refusal == why)
}

#[test]
fn r55_a_team_leaves_views_for_others_and_a_backup_needs_none() {
    let (mut teams, pay, shop) = start(64 * MIB);
    let root = teams.open("root");
    teams.as_root(create("/ops")).expect("created");
    for (client, path, share) in [(&pay, "/pay", 48), (&shop, "/shop", 12), (&root, "/ops", 4)] {
        fill(&mut teams, path, 6, 0);
        let frames = burst(&mut teams.cluster, client, 64, |id| list(id, path));
        assert_eq!(served(&frames), share);
        assert_eq!(refused(&frames, &ReadRefusal::TooManyViews), 64 - share);
    }
    let state = teams.cluster.server(server(2)).execution.state_mut();
    state.open_view(Span::Everything).expect("a backup");
}

#[test]
fn r55_snapshots_without_a_view_wait_only_for_their_own_team() {
    let (mut teams, pay, shop) = start(64 * MIB);
    fill(&mut teams, "/pay", 6, 0);
    let (lister, cluster) = (teams.open("pay/b"), &mut teams.cluster);
    burst(cluster, &lister, 64, |id| list(id, "/pay"));
    assert_eq!(burst(cluster, &pay, 40, |id| watch(id, "/pay/x", true)), []);
    let frames = burst(cluster, &shop, 1, |id| watch(id, "/shop", true));
    assert_eq!(count!(frames, WatchSnapshot { .. }), 1);
    cluster.close_by_client(lister.server, lister.stream);
    cluster.run();
    assert_eq!(count!(cluster.frames(&pay), WatchSnapshot { .. }), 40);
}

#[test]
fn r55_the_old_values_of_views_have_a_share() {
    let (mut teams, pay, shop) = start(MIB);
    let large = fill(&mut teams, "/pay", 20, 100_000);
    let small = fill(&mut teams, "/shop", 6, 0);
    burst(&mut teams.cluster, &pay, 2, |id| list(id, "/pay"));
    burst(&mut teams.cluster, &pay, 1, |id| watch(id, "/pay", true));
    burst(&mut teams.cluster, &shop, 1, |id| list(id, "/shop"));
    for path in large.iter().chain(&small) {
        write(&mut teams, path, 1);
    }
    teams.cluster.pass_ms(1_100);
    let frames = teams.cluster.frames(&pay);
    assert_eq!(refused(&frames, &ReadRefusal::TooManyViews), 2);
    assert_eq!(
        count!(
            frames,
            WatchEnded {
                reason: WatchEnd::TooSlow { .. },
                ..
            }
        ),
        1
    );
    assert_eq!(teams.cluster.frames(&shop), []);
}

#[test]
fn r55_waiting_reads_have_a_share_by_number_and_size() {
    let long = "n".repeat(511 * 4096);
    for (path, each, share) in [("/pay", 1024, 12_288), (long.as_str(), 2, 24)] {
        let (mut teams, pay, shop) = start(MIB);
        let clients = [(); 16].map(|()| teams.open("pay/b"));
        let (cluster, mut waiting) = (&mut teams.cluster, 0);
        for client in &clients {
            let frames = burst(cluster, client, each, |id| {
                get(id, path, RequestId(9), false)
            });
            waiting += each - refused(&frames, &ReadRefusal::TooManyReads) as u64;
        }
        assert_eq!(waiting, share);
        let read = |path| move |id| get(id, path, RequestId::ZERO, true);
        assert_eq!(served(&burst(cluster, &shop, 1, read("/shop"))), 1);
        assert_eq!(served(&burst(cluster, &pay, 1, read("/pay"))), 0);
        cluster.close_by_client(server(2), clients[0].stream);
        assert_eq!(served(&burst(cluster, &pay, 1, read("/pay"))), 1);
    }
}

#[test]
fn r55_a_burst_of_large_reads_leaves_room_for_others() {
    let (mut teams, pay, shop) = start(MIB);
    write(&mut teams, "/pay", 10_000);
    let cluster = &mut teams.cluster;
    cluster.server(server(2)).execution.cx.config.read_bytes_max = 80_000;
    for _ in 0..2 {
        for id in 0..10 {
            cluster.frame(
                pay.server,
                pay.stream,
                get(id, "/pay", RequestId::ZERO, true),
            );
        }
        cluster.tell(&shop, get(1, "/shop", RequestId::ZERO, true));
        assert_eq!(
            [&pay, &shop].map(|client| served(&cluster.frames(client))),
            [6, 1]
        );
    }
}

#[test]
fn r55_unread_events_delay_only_their_own_team() {
    let (mut teams, _, shop) = start(MIB);
    let clients = [(); 20].map(|()| teams.open("pay/b"));
    for client in &clients {
        teams.cluster.tell(client, watch(1, "/pay", false));
        drain(&mut teams.cluster, client);
    }
    teams.cluster.tell(&shop, watch(1, "/shop", false));
    write(&mut teams, "/pay", 100_000);
    (0..3).for_each(|_| write(&mut teams, "/shop", 1_000));
    let cluster = &mut teams.cluster;
    assert_eq!(count!(cluster.frames(&shop), Events { .. }), 3);
    for expected in [8, 8, 4] {
        let frames = Vec::from_iter(clients.iter().flat_map(|client| cluster.frames(client)));
        assert_eq!(count!(frames, Events { .. }), expected);
        clients.iter().for_each(|client| drain(cluster, client));
        cluster.run();
    }
}

#[test]
fn r55_teams_take_turns_to_catch_up() {
    let (mut teams, pay, shop) = start(64 * MIB);
    fill(&mut teams, "/pay", 30, 50_000);
    fill(&mut teams, "/shop", 20, 50_000);
    let cluster = &mut teams.cluster;
    for id in 1..=4 {
        cluster.frame(pay.server, pay.stream, watch(id, "/pay", true));
    }
    cluster.frame(shop.server, shop.stream, watch(1, "/shop", true));
    cluster.turn_after(0, server(2));
    let complete = |client| count!(cluster.frames(client), WatchSnapshot { last: true, .. });
    assert_eq!([&pay, &shop].map(complete), [0, 1]);
}

#[test]
fn r55_the_memory_of_watches_has_a_share_that_follows_the_document() {
    let (mut teams, pay, shop) = start(MIB / 2);
    let begun = |teams: &mut Teams, client: &Client, parent: &str| {
        // Each takes 16 KiB.
        let path = format!("{parent:n<8064}");
        let frames = burst(&mut teams.cluster, client, 64, |id| watch(id, &path, false));
        64 - count!(
            frames,
            WatchEnded {
                reason: WatchEnd::TooMany,
                ..
            }
        )
    };
    assert_eq!(begun(&mut teams, &pay, "/pay/"), 48);
    let renamed = json!({"expected": 1, "document": {"role": {
        "billing": {"members": ["pay/*"], "read": ["/pay"]},
        "shop": {"members": ["shop/*"], "read": ["/shop"]}}}});
    let request = invoke_with(super::KERNEL, "set-access", renamed.to_string().into());
    teams.as_root(request).expect("applied");
    let other = teams.open("pay/b");
    assert_eq!(begun(&mut teams, &other, "/pay/"), 0);
    assert_eq!(begun(&mut teams, &shop, "/shop/"), 12);
    teams.cluster.close_by_client(pay.server, pay.stream);
    assert_eq!(begun(&mut teams, &other, "/pay/"), 39);
}

#[test]
fn r55_replies_that_wait_for_watches_have_a_share() {
    let (mut teams, ..) = start(MIB);
    (teams.cluster).install_and_mount(&mut teams.root, "hostile", "/pay/h");
    let received = [("pay/b", 15), ("pay/c", 15), ("shop/b", 5)].map(|(name, megabytes)| {
        let client = teams.open(name);
        connect_as(&mut teams.cluster, name);
        let mut client = teams.cluster.attach(&client, server(2));
        for _ in 0..megabytes {
            client.acked = RequestId(client.next.0 - 1);
            let call = invoke_with("/pay/h", "write-and-reply", vec![0]);
            teams.cluster.submit(&mut client, call);
        }
        client
    });
    let received = received.map(|client| {
        teams.cluster.watches_resumed(&client);
        replies(&teams.cluster.frames(&client)).len()
    });
    assert_eq!(received, [15, 0, 5]);
}

#[test]
fn r55_a_flood_of_heartbeats_displaces_no_others() {
    let (Teams { mut cluster, .. }, pay, shop) = start(MIB);
    cluster.heartbeat(&shop, 1);
    (0..66_000).for_each(|sequence| cluster.heartbeat(&pay, sequence));
    cluster.heartbeat(&shop, 2);
    cluster.pass_ms(200);
    assert_eq!(cluster.acknowledged(&shop), [1, 2]);
    assert_eq!(cluster.acknowledged(&pay).len(), 16_383);
}

#[test]
fn r55_streams_that_wait_for_a_session_have_a_share() {
    let (mut teams, pay, _) = start(MIB);
    let cluster = &mut teams.cluster;
    cluster.server(server(2)).cut_off = true;
    let (secret, timeout_ms) = (cluster.new_secret(), 10_000);
    let streams = Vec::from_iter((0..=24_576).map(|_| {
        connect_as(cluster, "pay/b");
        let stream = cluster.new_stream();
        cluster.frame(server(2), stream, ClientFrame::Open { secret, timeout_ms });
        stream
    }));
    connect_as(cluster, "pay/a");
    let (opening, resuming) = (streams[24_576], cluster.try_resume(&pay, server(2)));
    assert_eq!(Vec::from_iter(&cluster.closed), [&opening, &resuming]);
    let refusal = ServerFrame::AttachRefused(AttachRefused::TooManySessions);
    assert_eq!(cluster.frames_of(opening), [refusal]);
    cluster.server(server(2)).cut_off = false;
    teams.open("shop/b");
    teams.cluster.close_by_client(server(2), streams[0]);
    teams.open("pay/c");
}

#[test]
fn r55_more_sessions_buy_no_more_reports_of_loads() {
    let (mut teams, ..) = start(MIB);
    let mut forwarded = |name| {
        let client = teams.open(name);
        for _ in 0..1024 {
            let (group, loads) = ("pay.g".to_owned(), Vec::new());
            teams.cluster.frame(
                client.server,
                client.stream,
                ClientFrame::Loads { group, loads },
            );
        }
        let is_report = |action: &ExecutionAction| {
            matches!(
                action,
                ExecutionAction::ToPeer {
                    message: ExecutionMessage::ToLeader(LeaderMessage::Loads { .. }),
                    ..
                }
            )
        };
        let execution = &mut teams.cluster.server(client.server).execution;
        core::iter::from_fn(|| execution.poll_action())
            .filter(is_report)
            .count()
    };
    assert_eq!(["pay/b"; 16].map(&mut forwarded), [1024; 16]);
    assert_eq!(["pay/c", "root"].map(forwarded), [0, 1024]);
}

#[test]
fn r55_live_watches_continue_while_a_team_overwrites_the_history() {
    let (mut teams, _, shop) = start(MIB);
    teams.cluster.tell(&shop, watch(1, "/shop", false));
    (0..18).for_each(|_| write(&mut teams, "/pay", 1_000_000));
    write(&mut teams, "/shop", 1);
    let frames = burst(&mut teams.cluster, &shop, 1, |_| watch(2, "/shop", true));
    assert_eq!(count!(frames, Events { .. }), 1);
    assert_eq!(count!(frames, WatchSnapshot { .. }), 1);
    assert_eq!(count!(frames, WatchEnded { .. }), 0);
}

fn sent(cluster: &Cluster, client: &Client, frame: ClientFrame) -> ClientEvent {
    ClientEvent::Frame {
        connection: ConnectionId(client.stream.0),
        stream: client.stream,
        credential: cluster.credentials[&client.stream].clone(),
        frame,
    }
}

/// Queues events at the clients' server, and returns the actions of each turn until it is idle.
fn turns(cluster: &mut Cluster, events: Vec<ClientEvent>) -> Vec<Vec<ExecutionAction>> {
    let (now, at) = (cluster.now(), cluster.server(server(2)));
    let (mut inputs, mut all) = (events.into_iter().map(ExecutionInput::Client), Vec::new());
    loop {
        let (actions, progress) =
            execution_turn(&mut at.execution, &mut at.plugins, now, &mut inputs);
        all.push(actions);
        assert!(all.len() < 1000, "execution must become idle");
        if progress == Progress::Idle {
            return all;
        }
    }
}

fn frames_for(client: &Client, actions: &[ExecutionAction]) -> usize {
    let is_own = |action: &&ExecutionAction| matches!(action, ExecutionAction::ToStream { stream, .. } if *stream == client.stream);
    actions.iter().filter(is_own).count()
}

/// Three children fit on a page. With six, most listings are refused.
#[test]
fn r55_heartbeats_and_other_teams_pass_a_flood_of_reads() {
    for (children, is_watch) in [(3, false), (6, false), (3, true)] {
        let (mut teams, pay, shop) = start(64 * MIB);
        fill(&mut teams, "/pay", children, 0);
        let cluster = &mut teams.cluster;
        let frame = |id| match is_watch {
            true => watch(id, "/pay", true),
            false => list(id, "/pay"),
        };
        let mut events = Vec::from_iter((1..=300).map(|id| sent(cluster, &pay, frame(id))));
        let closed = ClientEvent::ConnectionClosed {
            connection: ConnectionId(pay.stream.0),
        };
        events.extend([closed.clone(), closed]);
        events.push(sent(cluster, &shop, list(1, "/shop")));
        events.push(ClientEvent::Heartbeat {
            connection: ConnectionId(shop.stream.0),
            sequence: 1,
            arrived: cluster.now,
            rtt_micros: 77,
            sessions: vec![(shop.session, shop.epoch)],
        });
        let all = turns(cluster, events);
        assert_eq!(frames_for(&shop, &all[0]), 1);
        assert!(all[0].iter().any(|action| matches!(
            action,
            ExecutionAction::ToPeer {
                message: ExecutionMessage::ToLeader(LeaderMessage::Touch { rtt_micros: 77, .. }),
                ..
            }
        )));
        // A snapshot is followed by a notification of progress.
        let each = 1 + usize::from(is_watch);
        let counts = Vec::from_iter(all.iter().map(|actions| frames_for(&pay, actions)));
        assert!(counts.iter().all(|count| *count <= 40 * each), "{counts:?}");
        assert_eq!(counts.iter().sum::<usize>(), 300 * each);
        assert_eq!(cluster.server(server(2)).execution.status().watches, 0);
    }
}

#[test]
fn r55_reads_that_are_due_together_take_turns() {
    let (mut teams, pay, shop) = start(MIB);
    write(&mut teams, "/pay", 100_000);
    let cluster = &mut teams.cluster;
    cluster.server(server(2)).execution.cx.config.read_bytes_max = 2 * MIB;
    for (client, path, count) in [(&pay, "/pay", 100), (&shop, "/shop", 1)] {
        for id in 0..count {
            cluster.frame(
                client.server,
                client.stream,
                get(id, path, RequestId::ZERO, true),
            );
        }
    }
    let mut counts = Vec::new();
    cluster.run_with(|testbed| {
        counts.push([&pay, &shop].map(|client| served(&testbed.frames(client))));
        false
    });
    counts.retain(|step| *step != [0, 0]);
    assert_eq!(counts[0][1], 1);
    assert!(counts.iter().all(|step| step[0] <= 22), "{counts:?}");
    assert_eq!(counts.iter().map(|step| step[0]).sum::<usize>(), 100);
}

#[test]
fn r55_earlier_reads_of_a_turn_do_not_use_the_room_of_deferred_ones() {
    let (mut teams, pay, _) = start(MIB);
    write(&mut teams, "/pay", 100_000);
    let cluster = &mut teams.cluster;
    cluster.server(server(2)).execution.cx.config.read_bytes_max = 2 * MIB;
    let read = |id| sent(cluster, &pay, get(id, "/pay", RequestId::ZERO, false));
    let events = Vec::from_iter((0..50).map(read));
    let actions = turns(cluster, events).into_iter().flatten();
    let frames = Vec::from_iter(actions.filter_map(|action| match action {
        ExecutionAction::ToStream { frame, .. } => Some(frame),
        _ => None,
    }));
    assert_eq!(served(&frames), 50);
}
