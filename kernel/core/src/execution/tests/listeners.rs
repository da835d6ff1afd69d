//! Subscriptions of listeners, and reads without a session.

use folkmoot_proto::client::{ReadRefusal, ServerFrame};
use folkmoot_proto::zookeeper::{Identities, Read, ReadKind};
use folkmoot_proto::{ReadId, SessionId};

use super::clients::create;
use super::cluster::{Cluster, server};
use crate::execution::{ClientEvent, ExecutionAction, ListenerId, ReadsAtOnce};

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
fn reads_without_a_session_need_no_leader_and_end_at_their_limits() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    for path in ["/a", "/a/b"] {
        cluster.call_ok(&mut client, create(path));
    }
    cluster.depose();
    let mut refusals = |bytes_max, bytes_target| {
        let (stream, now) = (cluster.new_stream(), cluster.now());
        let read = Read {
            identities: Identities::default(),
            path: "/a".to_owned(),
            kind: ReadKind::Children,
        };
        let reads = ClientEvent::Reads(ReadsAtOnce {
            stream,
            credential: folkmoot_proto::access::Credential::client(),
            session: SessionId::ZERO,
            first: ReadId(1),
            reads: vec![read; 3],
            bytes_max,
            bytes_target,
        });
        let execution = &mut cluster.server(server(2)).execution;
        execution.handle_client(now, reads);
        cluster.run();
        let frames = cluster.frames_of(stream).into_iter();
        let refusals = frames.map(|frame| match frame {
            ServerFrame::ReadReply { result, .. } => result.err(),
            other => panic!("not a reply: {other:?}"),
        });
        refusals.collect::<Vec<_>>()
    };
    let (one, refused) = (size_of::<String>() + 1, || Some(ReadRefusal::TooManyReads));
    assert_eq!(refusals(3 * one, usize::MAX), [None, None, None]);
    assert_eq!(refusals(3 * one - 1, usize::MAX), [None, None, refused()]);
    assert_eq!(refusals(usize::MAX, 1), [None, refused()]);
    assert_eq!(refusals(0, usize::MAX), [refused()]);
}
