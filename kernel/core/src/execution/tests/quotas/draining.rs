//! A worker empties a queue of large items, although a quota or a share is full.

use folkmoot_proto::client::{NodeKind, Operation, TreeOperation};
use folkmoot_proto::zookeeper::CALL_RESULTS;
use serde_json::json;

use super::super::clients::{create, create_sized, invoke_with};
use super::super::cluster::server;
use super::{Teams, said};

fn with_items(sizes: [usize; 3]) -> Teams {
    let mut teams = Teams::new(json!({}), json!({}));
    for path in ["/pay/q", "/pay/q/items", "/pay/q/hidden"] {
        teams.as_root(create(path)).expect("created");
    }
    for (name, bytes) in ["a", "b", "c"].into_iter().zip(sizes) {
        let item = create_sized(&format!("/pay/q/items/{name}"), bytes);
        teams.as_root(item).expect("created");
    }
    (teams.cluster).install_and_mount(&mut teams.root, "hostile", "/pay/q");
    teams
}

fn ask(operation: &str, items: &str) -> Operation {
    invoke_with("/pay/q", operation, items.into())
}

#[test]
fn r55_a_full_nested_quota_delays_a_take_only_until_an_ack() {
    let mut teams = with_items([60_000; 3]);
    let quotas = json!({
        "outer": {"on": ["/pay"], "bytes": 1000},
        "inner": {"on": ["/pay/q/hidden"], "bytes": 1000},
    });
    teams.apply(quotas, json!({}));
    let mut worker = teams.open("pay/a");
    let mut call = |operation, items| said(teams.call(&mut worker, ask(operation, items)));
    assert_eq!(call("take", "a"), "ok");
    assert!(call("take", "b").contains("inner"));
    for (operation, items) in [("take", "ab"), ("ack", "b"), ("take", "c"), ("ack", "c")] {
        assert_eq!(call(operation, items), "ok", "{operation} {items}");
    }
}

#[test]
fn r55_a_full_share_delays_large_items_only_until_results_are_deleted() {
    let mut teams = with_items([60_000, 2049, 1000]);
    for path in ["/zk", "/zk/zookeeper", CALL_RESULTS] {
        teams.as_root(create(path)).expect("created");
    }
    let [mut hoarder, mut worker] = ["pay/a", "pay/b"].map(|name| teams.open(name));
    teams.call(&mut worker, ask("take", "a")).expect("taken");
    let path = format!("{CALL_RESULTS}/0");
    let result = TreeOperation::create(path, vec![0; 200_000], NodeKind::EPHEMERAL);
    teams.call(&mut hoarder, result.into()).expect("created");
    let leader = teams.cluster.server(server(1));
    leader.execution.set_state_limit(800_000);

    // This call frees space, but its result is large.
    let refusal = said(teams.call(&mut worker, ask("take", "ab")));
    assert!(refusal.contains("share of 150000"), "{refusal}");
    teams.call(&mut worker, ask("ack", "a")).expect("no result");
    teams.call(&mut worker, ask("take", "c")).expect("small");
    (teams.call(&mut hoarder, Operation::CloseSession)).expect("closed");
    teams.call(&mut worker, ask("take", "b")).expect("taken");
}
