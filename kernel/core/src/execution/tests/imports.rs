//! The calls of `folkmoot import`.

use folkmoot_proto::client::{ClientFrame, Operation, ServerFrame, Watch, WatchScope};
use folkmoot_proto::codec::Compact;
use folkmoot_proto::import::{CopiedNode, History, ITEMS_MAX, ZXID_MAX};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::session::KERNEL;
use folkmoot_proto::zookeeper::{AclEntry, Identity, Write, WriteOperation, permission};
use folkmoot_proto::{WallTime, WatchId, Zxid};

use super::clients::{Client, create, create_ephemeral, invoke_with};
use super::cluster::{Cluster, assert_same_state, server};
use crate::state::{Span, State, View};

const FLOOR: Zxid = Zxid(1 << 36);

fn call<T: Compact>(operation: &str, items: &[T]) -> Operation {
    let payload = items.iter().flat_map(T::to_compact);
    invoke_with(KERNEL, operation, payload.collect())
}

fn node(path: &str) -> CopiedNode {
    CopiedNode {
        path: path.to_owned(),
        acl_version: u32::MAX,
        history: History {
            czxid: Zxid(500),
            mzxid: Zxid(700),
            pzxid: Zxid(600),
            ctime: WallTime(9),
            mtime: WallTime(u64::MAX),
            version: u32::MAX - 7,
            cversion: u32::MAX,
        },
        next_child: Some(12),
        ..CopiedNode::default()
    }
}

fn code(reply: Reply) -> String {
    match reply {
        Err(Refusal::Kernel(refusal)) => refusal.kind().code().to_owned(),
        other => panic!("not rejected: {other:?}"),
    }
}

fn advanced() -> (Cluster, Client) {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    cluster.raise_feature_level();
    cluster.call_ok(&mut client, call("import-advance", &[FLOOR]));
    (cluster, client)
}

#[test]
fn r5_the_zxid_jumps_only_at_the_feature_level_and_only_forwards() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    let early = cluster.call(&mut client, call("import-advance", &[FLOOR]));
    assert_eq!(code(early), "upgrade-needed");
    cluster.raise_feature_level();
    let far = cluster.call(&mut client, call("import-advance", &[ZXID_MAX.next()]));
    assert_eq!(code(far), "bad-arguments");
    assert!(cluster.last_zxid() < Zxid(10));
    for (step, floor) in (1..).zip([FLOOR, FLOOR, Zxid(1)]) {
        cluster.call_ok(&mut client, call("import-advance", &[floor]));
        assert_eq!(cluster.last_zxid(), Zxid(FLOOR.0 + step));
    }
    cluster.change_leader(server(3));
    assert!(cluster.open(server(1)).session.0 > FLOOR.0);
    assert_same_state(&cluster);
}

#[test]
fn a_copy_keeps_its_stat_in_checkpoints_and_can_be_repeated() {
    let (mut cluster, mut client) = advanced();
    let nodes = [node("/zk"), node("/zk/a"), node("/zk")];
    cluster.call_ok(&mut client, call("import-copy", &nodes));
    let compared = cluster.call(&mut client, call("import-compare", &nodes));
    assert_eq!(compared, Ok(Outcome::Invoked(Vec::new())));
    assert_same_state(&cluster);

    let mut state = State::new(cluster.state(server(1)).bootstrap_bytes().clone()).unwrap();
    cluster.call_ok(&mut client, call("import-copy", &nodes));
    let applied = cluster
        .log
        .iter()
        .map(|entry| state.apply_entry(entry).unwrap());
    assert_eq!(applied.flatten().last().unwrap().changes, []);
    let view = state.open_view(Span::Everything).unwrap();
    let records = state.read_view(view, usize::MAX).records;
    let restored = State::from_records(&state.meta(), records).unwrap();
    for node in nodes {
        let stat = restored.node(&node.path).unwrap().stat;
        assert_eq!(History::from_stat(&stat), node.history);
    }
}

#[test]
fn the_imported_version_of_an_access_control_list_wraps_around() {
    let (mut cluster, mut client) = advanced();
    cluster.call_ok(&mut client, call("import-copy", &[node("/zk")]));
    let mut former_copy = super::zookeeper::node("/zk");
    former_copy.acl.push(AclEntry {
        permissions: permission::READ,
        identity: Identity::new("world", "anyone"),
    });
    let write = Write {
        identities: Vec::new().into(),
        operations: vec![WriteOperation::Copy(former_copy)],
    };
    cluster.call_ok(&mut client, Operation::ZooKeeper(Box::new(write)));
    let attributes = cluster.state(server(1)).attributes("/zk").unwrap();
    assert_eq!((attributes.acl.len(), attributes.acl_version), (1, 0));
}

#[test]
fn r29_a_watch_resumes_across_the_jump_and_reports_the_copied_version() {
    let (mut cluster, mut client) = advanced();
    cluster.call_ok(&mut client, call("import-copy", &[node("/zk")]));
    let copied_at = cluster.last_zxid();
    let watch = Watch {
        id: WatchId(1),
        path: "/zk".to_owned(),
        scope: WatchScope::Recursive,
        // It is above all zxids of the node, and was never used.
        from: Some(Zxid(1000)),
        with_snapshot: false,
        with_data: false,
    };
    cluster.tell(&client, ClientFrame::Watch(watch));
    let frames = cluster.frames(&client);
    let events = frames.iter().filter_map(|frame| match frame {
        ServerFrame::Events { zxid, changes, .. } => Some((*zxid, changes[0].version)),
        _ => None,
    });
    let version = node("/zk").history.version.into();
    assert_eq!(events.collect::<Vec<_>>(), [(copied_at, version)]);
}

#[test]
fn r13_a_copy_takes_no_future_token_and_no_node_of_others() {
    let (mut cluster, mut client) = advanced();
    cluster.call_ok(&mut client, create("/zk"));
    cluster.call_ok(&mut client, create_ephemeral("/zk/held"));
    let mut future = node("/zk/future");
    future.history.czxid = Zxid(FLOOR.0 + 1000);
    for refused in [
        call("import-copy", &[future]),
        call("import-copy", &[node("/zk/held")]),
        call("import-copy", &[node("/outside")]),
        call("import-remove", &["/folkmoot/limits".to_owned()]),
        call("import-copy", &vec![node("/zk"); ITEMS_MAX + 1]),
        invoke_with(KERNEL, "import-copy", vec![0xff]),
    ] {
        assert_eq!(code(cluster.call(&mut client, refused)), "bad-arguments");
    }
    cluster.call_ok(
        &mut client,
        call("import-copy", &vec![node("/zk"); ITEMS_MAX]),
    );
}

#[test]
fn an_operation_has_at_most_a_thousand_items() {
    use folkmoot_proto::client::KernelOperation::ImportRemove;
    let (mut cluster, mut client) = advanced();
    let mut remove = |items| {
        let paths = vec!["/zk/absent".to_owned(); items];
        cluster.call(&mut client, ImportRemove(paths).into())
    };
    assert_matches!(remove(1000), Ok(Outcome::Invoked(_)));
    assert_matches!(remove(1001), Err(Refusal::TooLarge { .. }));
}
