use folkmoot_core::execution::ListenerId;
use folkmoot_core::state::NodeChange;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::ChangeKind;

use super::*;

/// Returns a gateway whose thread does not run, so that the test decides when it handles a turn.
fn gateway() -> (GatewayLink, ZooKeeperThread) {
    let bound = Bound {
        config: ZooKeeper::at(([127, 0, 0, 1], 0).into()),
        sockets: Vec::new(),
        sasl: None,
    };
    let (services, ids) = (Services::idle().0, Ids::new(ListenerId(0)));
    ZooKeeperThread::new(bound, &Limits::default(), &services, ids)
}

fn send(link: &mut GatewayLink, action: ExecutionAction) {
    link.push(action);
    link.end_turn();
}

fn unwatched_change(zxid: u64) -> ExecutionAction {
    let change = NodeChange {
        path: "/zk/node".to_owned(),
        kind: ChangeKind::Set,
        data: bytes::Bytes::new(),
        version: zxid,
        acls: None,
    };
    ExecutionAction::NodesChanged {
        listener: ListenerId(0),
        zxid: Zxid(zxid),
        changes: vec![change],
        access: None,
    }
}

/// A queued turn can contain the reply that sets a watch. A later change would not fire that watch
/// if it were handled first.
#[test]
fn an_unwatched_change_does_not_overtake_a_queued_turn() {
    let (mut link, mut thread) = gateway();
    let stream = StreamId(thread.shared.ids.next());
    send(&mut link, ExecutionAction::CloseStream { stream });
    let taken = thread.turns.try_recv().expect("a queued turn");
    // The queue is empty, but its last turn is not handled yet.
    send(&mut link, unwatched_change(1));
    thread.shared.handle(taken);
    thread.shared.handle(
        thread
            .turns
            .try_recv()
            .expect("the change waits in the queue"),
    );

    send(&mut link, unwatched_change(2));
    assert!(thread.turns.is_empty(), "an idle gateway is not woken");
}
