//! Watches of nodes, over lost connections.

use super::*;

fn recursive(from: Option<u64>, with_snapshot: bool) -> Watch {
    Watch {
        id: WatchId::ZERO,
        path: "/".to_owned(),
        scope: WatchScope::Recursive,
        from: from.map(Zxid),
        with_snapshot,
        with_data: false,
    }
}

fn changes(path: &str) -> Vec<Change> {
    let path = path.to_owned();
    vec![Change {
        path,
        kind: ChangeKind::Created,
        data: Vec::new(),
        version: 0,
    }]
}

fn progress(zxid: u64) -> ServerFrame {
    let (watch, zxid) = (WatchId(1), Zxid(zxid));
    ServerFrame::Progress { watch, zxid }
}

fn events(zxid: u64, path: &str, last: bool) -> ServerFrame {
    ServerFrame::Events {
        watch: WatchId(1),
        zxid: Zxid(zxid),
        changes: changes(path),
        last,
    }
}

#[test]
fn an_incomplete_transaction_is_dropped_and_delivered_completely_later() {
    let mut script = Script::open();
    script.core.submit_watch(recursive(None, false));
    script.sent();
    script.receive(progress(8));
    script.receive(events(9, "/a", true));
    script.receive(events(12, "/b", false));
    script.watch_events();
    let sent = script.reconnect(2, 9, 0);
    assert!(
        matches!(&sent[..], [ClientFrame::Watch(watch)] if watch.from == Some(Zxid(9))),
        "{sent:?}"
    );
    script.receive(events(12, "/b", false));
    script.receive(events(12, "/c", true));
    let whole = [changes("/b"), changes("/c")].concat();
    assert_eq!(
        script.watch_events(),
        [WatchEvent::Events {
            zxid: Zxid(12),
            changes: whole
        }]
    );
}

#[test]
fn a_watch_without_events_resumes_from_its_progress() {
    let mut script = Script::open();
    script.core.submit_watch(recursive(None, false));
    script.sent();
    script.receive(progress(8));
    script.receive(progress(5000));
    let expected = [
        WatchEvent::Began(Zxid(8)),
        WatchEvent::Progress(Zxid(8)),
        WatchEvent::Progress(Zxid(5000)),
    ];
    assert_eq!(script.watch_events(), expected);
    let sent = script.reconnect(2, 5000, 0);
    assert!(matches!(&sent[..], [ClientFrame::Watch(watch)] if watch.from == Some(Zxid(5000))));
}

#[test]
fn a_repeated_event_is_a_violation() {
    let mut script = Script::open();
    script.core.submit_watch(recursive(Some(8), false));
    script.sent();
    script.receive(events(9, "/a", true));
    let handled = script.try_receive(events(9, "/a", true));
    assert!(
        matches!(handled, Err(Violation::EventOutOfOrder { .. })),
        "{handled:?}"
    );
}

#[test]
fn only_an_incomplete_snapshot_is_read_again() {
    let mut script = Script::open();
    script.core.submit_watch(recursive(None, true));
    script.sent();
    let node = |path: &str| SnapshotNode {
        path: path.to_owned(),
        data: Vec::new(),
        stat: Stat::default(),
    };
    let chunk = |zxid, path, last| ServerFrame::WatchSnapshot {
        watch: WatchId(1),
        zxid: Zxid(zxid),
        nodes: vec![node(path)],
        last,
    };
    script.receive(chunk(8, "/a", false));
    script.outputs();
    let sent = script.reconnect(2, 7, 0);
    assert!(matches!(&sent[..], [ClientFrame::Watch(watch)] if watch.with_snapshot));
    script.receive(chunk(20, "/b", true));
    let nodes = vec![node("/b")];
    let whole = WatchEvent::Snapshot {
        zxid: Zxid(20),
        nodes,
    };
    assert_eq!(script.watch_events(), [WatchEvent::Began(Zxid(20)), whole]);
    let sent = script.reconnect(3, 20, 0);
    assert!(
        matches!(&sent[..], [ClientFrame::Watch(watch)]
            if !watch.with_snapshot && watch.from == Some(Zxid(20))),
        "{sent:?}"
    );
}

/// Server 1, and then the others, answer a watch with `Compacted`. The client moves between them.
fn compacted_everywhere(others: [u64; 2]) -> Script {
    let mut script = Script::open();
    script.core.submit_watch(recursive(Some(3), false));
    script.outputs();
    let ended = || ServerFrame::WatchEnded {
        watch: WatchId(1),
        reason: WatchEnd::Compacted { floor: Zxid(50) },
    };
    for next in others {
        script.sent();
        script.receive(ended());
        let outputs = script.outputs();
        assert!(matches!(&outputs[..], [Output::Move { .. }]), "{outputs:?}");
        script.reconnect(next, 7, 0);
        script.outputs();
    }
    script.sent();
    script.receive(ended());
    script
}

#[test]
fn every_server_is_tried_before_a_watch_ends_as_compacted() {
    let mut script = compacted_everywhere([2, 3]);
    assert_eq!(
        script.watch_events(),
        [WatchEvent::Ended(WatchError::Compacted { floor: Zxid(50) })]
    );
}

/// The answers to the other watches are lost when the session leaves a server.
#[test]
fn one_visit_of_each_server_ends_all_compacted_watches() {
    let mut script = Script::open();
    for from in [3, 4, 50] {
        script.core.submit_watch(recursive(Some(from), false));
    }
    let floor = Zxid(50);
    let ended = |watch| ServerFrame::WatchEnded {
        watch: WatchId(watch),
        reason: WatchEnd::Compacted { floor },
    };
    for next in [2, 3] {
        script.sent();
        script.receive(ended(1));
        script.reconnect(next, 7, 0);
    }
    script.outputs();
    script.receive(ended(1));
    script.receive(ended(2));
    let end = |watch| {
        Output::Watch(
            WatchId(watch),
            WatchEvent::Ended(WatchError::Compacted { floor }),
        )
    };
    assert_eq!(script.outputs(), [end(1), end(2)]);
    // The first two servers have the events of the third watch.
    script.receive(ended(3));
    let outputs = script.outputs();
    assert!(matches!(&outputs[..], [Output::Move { .. }]), "{outputs:?}");
}

/// Only server 2 has the events of the second watch, and the first one makes the session leave it.
#[test]
fn a_compacted_watch_does_not_end_another_whose_events_a_server_has() {
    let mut script = Script::open();
    for from in [3, 40] {
        script.core.submit_watch(recursive(Some(from), false));
    }
    let ended = |watch, floor| ServerFrame::WatchEnded {
        watch: WatchId(watch),
        reason: WatchEnd::Compacted { floor: Zxid(floor) },
    };
    for (watch, floor, next) in [(1, 50, 2), (1, 20, 3), (1, 50, 1)] {
        script.sent();
        script.receive(ended(watch, floor));
        script.reconnect(next, 7, 0);
    }
    script.outputs();
    script.receive(ended(2, 50));
    let outputs = script.outputs();
    assert!(matches!(&outputs[..], [Output::Move { .. }]), "{outputs:?}");
}

#[test]
fn an_unreachable_server_does_not_keep_a_watch_from_ending_as_compacted() {
    // Server 3 is down.
    let mut script = compacted_everywhere([2, 1]);
    assert_eq!(
        script.outputs(),
        [Output::Watch(
            WatchId(1),
            WatchEvent::Ended(WatchError::Compacted { floor: Zxid(50) })
        )]
    );
}

/// The server sends the events after the zxid from which the watch resumes, without a progress
/// notification before them.
#[test]
fn a_watch_whose_first_stream_was_lost_reports_the_events_in_between() {
    let mut script = Script::open();
    script.core.submit_watch(recursive(None, false));
    script.sent();
    script.outputs();
    let sent = script.reconnect(2, 7, 0);
    assert!(matches!(&sent[..], [ClientFrame::Watch(watch)] if watch.from == Some(Zxid(7))));
    script.receive(events(9, "/a", true));
    let expected = [
        WatchEvent::Began(Zxid(7)),
        WatchEvent::Events {
            zxid: Zxid(9),
            changes: changes("/a"),
        },
    ];
    assert_eq!(script.watch_events(), expected);
}

#[test]
fn a_session_is_behind_from_its_last_renewal_until_its_watch_has_caught_up() {
    let mut script = Script::open();
    script.core.submit_watch(recursive(None, false));
    script.sent();
    script.receive(progress(8));
    script.core.handle_heartbeat_ack(at(200), at(100), None);
    assert_eq!(script.core.behind_since(), None);

    script.reconnect(2, 8, 0);
    script.core.handle_heartbeat_ack(at(400), at(300), None);
    script.receive(events(9, "/a", true));
    assert_eq!(script.core.behind_since(), Some(at(100)));

    // The second stream has ended before the watch had caught up.
    script.reconnect(3, 9, 0);
    assert_eq!(script.core.behind_since(), Some(at(100)));
    script.receive(progress(9));
    assert_eq!(script.core.behind_since(), None);
    script.receive(ServerFrame::SessionEnded { expired: false });
    assert_eq!(script.core.behind_since(), None);
}

#[test]
fn a_watch_that_ends_while_it_catches_up_leaves_the_session_current() {
    let ends: [fn(&mut Script); 2] = [
        |script| script.core.end_watch(WatchId(1)),
        |script| {
            let (watch, reason) = (WatchId(1), WatchEnd::TooMany);
            script.receive(ServerFrame::WatchEnded { watch, reason });
        },
    ];
    for end in ends {
        let mut script = Script::open();
        script.core.submit_watch(recursive(None, false));
        script.sent();
        script.receive(progress(8));
        script.reconnect(2, 8, 0);
        assert_eq!(script.core.behind_since(), Some(at(0)));
        end(&mut script);
        assert_eq!(script.core.behind_since(), None);
    }
}
