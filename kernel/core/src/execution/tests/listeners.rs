//! Subscriptions of listeners, and reads without a session.

use folkmoot_proto::ReadId;
use folkmoot_proto::client::{Query, ReadOutcome, ServerFrame};

use super::clients::create;
use super::cluster::{Cluster, server};
use crate::execution::{ClientEvent, ExecutionAction, ListenerId};

#[test]
fn each_listener_gets_the_changes_of_its_subtree() {
    let mut cluster = Cluster::new(1);
    let execution = &mut cluster.server(server(1)).execution;
    execution.subscribe(ListenerId(1), "/a");
    execution.subscribe(ListenerId(2), "/");
    cluster.replace_machine(server(1));
    // A snapshot ends a leadership that has begun to execute.
    cluster.change_leader(server(1));
    let mut client = cluster.open(server(1));
    for path in ["/a", "/ab"] {
        cluster.call_ok(&mut client, create(path));
    }
    let mut reported = Vec::new();
    for (_, action) in &cluster.others {
        if let ExecutionAction::NodesChanged {
            listener, changes, ..
        } = action
        {
            reported.extend(changes.iter().map(|change| (listener.0, &*change.path)));
        }
    }
    assert_eq!(reported, [(1, "/a"), (2, "/a"), (2, "/ab")]);
}

#[test]
fn a_read_without_a_session_needs_no_leader() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    cluster.call_ok(&mut client, create("/a"));
    cluster.depose();
    let (stream, now) = (cluster.new_stream(), cluster.now());
    let (id, query) = (ReadId(1), Query::Exists { path: "/a".into() });
    let execution = &mut cluster.server(server(2)).execution;
    execution.handle_client(now, ClientEvent::ReadWithoutSession { stream, id, query });
    cluster.run();
    let frames = cluster.frames_of(stream);
    let [ServerFrame::ReadReply { result, .. }] = &frames[..] else {
        panic!("not one reply: {frames:?}");
    };
    assert!(matches!(result, Ok(ReadOutcome::Exists(Some(_)))));
}
