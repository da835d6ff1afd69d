use folkmoot_core::execution::{Execution, ExecutionConfig};
use folkmoot_core::state::{NodeChange, State};
use folkmoot_proto::bootstrap::{Bootstrap, BootstrapServer};
use folkmoot_proto::client::ChangeKind;
use folkmoot_proto::{ClusterId, WallTime, Zxid};

use super::*;

/// Returns a gateway whose thread does not run, so that the test decides when it handles a turn.
fn gateway() -> (ZooKeeperThread, GatewayLink) {
    let server = ServerId(1);
    let bootstrap = Bootstrap {
        cluster: ClusterId([1; 16]),
        created: WallTime(1),
        servers: vec![BootstrapServer {
            id: server,
            peer_address: String::new(),
            client_address: String::new(),
        }],
        limits: Limits::default(),
        restored: None,
    };
    let state = State::new(bootstrap.to_bytes().into()).expect("a bootstrap entry");
    let execution = Execution::new(ExecutionConfig::new(server, 1), state, clock::now());
    ZooKeeperThread::new(ZooKeeperParts {
        server,
        config: ZooKeeper::at(([127, 0, 0, 1], 0).into()),
        limits: bootstrap.limits,
        listeners: Vec::new(),
        buffers: Buffers::new(usize::MAX, crate::Problems::default()),
        queue: ExecutionQueue::new().0,
        view: Arc::new(ExecutionView::new(&execution)),
        fatal: Fatal::default(),
    })
}

fn unwatched_change(zxid: u64) -> Turn {
    let change = NodeChange {
        path: "/zk/node".to_owned(),
        kind: ChangeKind::Set,
        data: bytes::Bytes::new(),
        version: zxid,
        acls: None,
    };
    vec![ExecutionAction::Changed {
        zxid: Zxid(zxid),
        changes: vec![change],
    }]
}

/// A queued turn can contain the reply that sets a watch. A later change would not fire that watch
/// if it were handled first.
#[test]
fn an_unwatched_change_does_not_overtake_a_queued_turn() {
    let (mut thread, mut link) = gateway();
    let stream = StreamId(FIRST_ID + 1);
    link.send(vec![ExecutionAction::CloseStream { stream }]);
    let taken = thread.turns.try_recv().expect("a queued turn");
    // The queue is empty, but its last turn is not handled yet.
    link.send(unwatched_change(1));
    thread.shared.handle(taken);
    thread.shared.handle(
        thread
            .turns
            .try_recv()
            .expect("the change waits in the queue"),
    );

    link.send(unwatched_change(2));
    assert!(thread.turns.is_empty(), "an idle gateway is not woken");
}
