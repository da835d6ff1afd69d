//! Times to live of native clients.

use folkmoot_proto::client::{
    NodeKind, Operation, Query, ReadOutcome, ServerFrame, TreeOperation, TtlPage, TtlQuery,
    WriteMode,
};
use folkmoot_proto::limits::TTL_MS_MAX;
use folkmoot_proto::reply::KernelRefusal::UpgradeNeeded;
use folkmoot_proto::reply::{Outcome, Refusal, TreeOutcome};

use super::clients::{Client, create, create_ephemeral, local_read};
use super::cluster::{Cluster, assert_same_state, server};
use crate::state::View;

const CREATE: WriteMode = WriteMode::Create(NodeKind::PERSISTENT);
const SET: WriteMode = WriteMode::Set { expected: None };

fn write(path: &str, mode: WriteMode, ttl_ms: Option<u64>) -> Operation {
    TreeOperation::write(path, "", mode, ttl_ms).into()
}

fn start(servers: u64) -> (Cluster, Client) {
    let (mut cluster, client) = Cluster::with_client(servers, server(1));
    cluster.raise_feature_level();
    cluster.run();
    (cluster, client)
}

fn exists(cluster: &Cluster, path: &str) -> bool {
    cluster.state(server(1)).node(path).is_some()
}

fn page(cluster: &mut Cluster, client: &Client, query: TtlQuery) -> TtlPage {
    cluster.tell(client, local_read(1, Query::Ttl(Box::new(query))));
    match cluster.next_frame(client) {
        Some(ServerFrame::ReadReply {
            result: Ok(ReadOutcome::Ttl(page)),
            ..
        }) => *page,
        other => panic!("not a page: {other:?}"),
    }
}

#[test]
fn a_node_expires_one_time_to_live_after_its_last_write() {
    let (mut cluster, mut client) = start(3);
    let paths = ["/left", "/set", "/kept", "/shortened"];
    for path in paths {
        cluster.call_ok(&mut client, write(path, CREATE, Some(1000)));
    }
    cluster.pass_ms(500);
    cluster.call_ok(&mut client, TreeOperation::set("/set", "", None).into());
    cluster.call_ok(&mut client, write("/kept", SET, None));
    cluster.call_ok(&mut client, write("/shortened", SET, Some(100)));
    let mut after = |millis| {
        cluster.pass_ms(millis);
        paths.map(|path| exists(&cluster, path))
    };
    assert_eq!(after(100), [true, true, true, true]);
    assert_eq!(after(1), [true, true, true, false]);
    assert_eq!(after(399), [true, true, true, false]);
    assert_eq!(after(1), [false, true, true, false]);
    assert_eq!(after(500), [false, false, true, false]);
    assert_same_state(&cluster);
}

#[test]
fn a_node_with_children_expires_with_its_last_child() {
    let (mut cluster, mut client) = start(1);
    cluster.call_ok(&mut client, write("/a", CREATE, Some(100)));
    let sequential = WriteMode::Create(NodeKind::PERSISTENT_SEQUENTIAL);
    cluster.call_ok(&mut client, write("/a/", sequential, Some(1000)));
    cluster.pass_ms(1000);
    assert!(exists(&cluster, "/a/00000000000000000000"));
    cluster.pass_ms(1);
    assert!(!exists(&cluster, "/a"));
}

#[test]
fn a_new_leader_keeps_the_deadlines() {
    let (mut cluster, mut client) = start(3);
    cluster.call_ok(&mut client, write("/a", CREATE, Some(1000)));
    cluster.pass_ms(500);
    cluster.change_leader(server(2));
    cluster.pass_ms(500);
    assert!(exists(&cluster, "/a"));
    cluster.pass_ms(1);
    assert!(!exists(&cluster, "/a"));
}

/// Only the server's replacement of the request causes a refusal in this form. A leader of an
/// earlier release could not decode the request itself.
#[test]
fn r5_a_time_to_live_is_not_forwarded_below_feature_level_2() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(2));
    let refusal = cluster.call(&mut client, write("/a", CREATE, Some(1000)));
    assert_eq!(refusal, Err(Refusal::Kernel(UpgradeNeeded).in_multi(0)));
    let shown = refusal.map_err(Refusal::for_native_write);
    assert_eq!(shown, Err(Refusal::Kernel(UpgradeNeeded)));
    assert!(!exists(&cluster, "/a"));
}

#[test]
fn an_impossible_time_to_live_is_refused() {
    let (mut cluster, mut client) = start(1);
    cluster.install_and_mount(&mut client, "lock", "/lock");
    cluster.call_ok(&mut client, create_ephemeral("/own"));
    for operation in [
        write("/a", CREATE, Some(0)),
        write("/a", CREATE, Some(TTL_MS_MAX + 1)),
        write("/a", WriteMode::Create(NodeKind::EPHEMERAL), Some(1)),
        write("/own", SET, Some(1)),
        write("/lock", SET, Some(1)),
        write("/", SET, Some(1)),
    ] {
        let reply = cluster.call(&mut client, operation);
        assert_matches!(reply, Err(Refusal::BadArguments { .. }));
    }
    cluster.call_ok(&mut client, write("/a", CREATE, Some(TTL_MS_MAX)));
}

#[test]
fn sequential_nodes_continue_above_a_restored_one() {
    let (mut cluster, mut client) = start(3);
    cluster.call_ok(&mut client, create("/q"));
    for number in [7, 3, u64::MAX] {
        let path = format!("/q/n-{number:020}");
        cluster.call_ok(&mut client, write(&path, WriteMode::Restore, None));
    }
    let next = TreeOperation::create("/q/n-", "", NodeKind::PERSISTENT_SEQUENTIAL);
    let created = Outcome::Tree(TreeOutcome::Created { sequence: Some(8) });
    assert_eq!(cluster.call(&mut client, next.into()), Ok(created));
    assert_same_state(&cluster);
}

#[test]
fn pages_list_the_times_to_live_of_one_subtree() {
    let (mut cluster, mut client) = start(1);
    let below = (0..2000).map(|number| format!("/a/{number:04}"));
    let inside: Vec<_> = ["/a".to_owned()].into_iter().chain(below).collect();
    let all = inside.iter().map(String::as_str).chain(["/0", "/a-b"]);
    let all = all.map(|path| TreeOperation::write(path, "", CREATE, Some(9000)));
    cluster.call_ok(&mut client, Operation::Multi(all.collect()));
    let mut read = |recursive, after: Option<&str>| {
        let (path, after) = ("/a".to_owned(), after.map(str::to_owned));
        let query = TtlQuery {
            path,
            recursive,
            after,
        };
        page(&mut cluster, &client, query)
    };
    let first = read(true, None);
    let second = read(true, first.next.as_deref());
    assert_eq!(second.next, None);
    let listed = first.nodes.iter().chain(&second.nodes);
    assert!(listed.map(|node| &node.path).eq(&inside));
    assert_matches!(&read(false, None).nodes[..], [node] if node.ttl_ms == 9000);
    assert_eq!(
        read(true, Some("/")),
        first,
        "other nodes have no influence"
    );
}
