use folkmoot_proto::Digest;
use folkmoot_proto::client::{NodeKind, Operation, ServerFrame, TreeOperation};
use folkmoot_proto::group::GroupOperation;
use folkmoot_proto::limits::UPLOADS_MAX;
use folkmoot_proto::partition::{Layout, MapConfig, MapOperation};
use folkmoot_proto::reply::{Refusal, Reply};
use folkmoot_replication::consensus::ConsensusEvent;
use serde_json::json;

use super::super::clients::{
    create, create_sized, invoke, join_at, map_write, member_write, mount, upload_chunk,
};
use super::super::cluster::{Proposals, server};
use super::{Teams, said};
use crate::state::{View, usage};

fn delete(path: &str) -> Operation {
    TreeOperation::delete(path, None).into()
}

#[track_caller]
fn assert_exceeds(reply: Reply, text: &str) {
    let refusal = reply.expect_err("it exceeds the quota");
    assert_eq!(refusal.code(), "quota-exceeded", "{refusal}");
    assert!(refusal.to_string().contains(text), "{refusal}");
}

#[test]
fn r55_all_quotas_around_a_node_refuse_its_growth() {
    let quotas = json!({
        "outer": {"on": ["/pay", "/pay/a"], "nodes": 4},
        "inner": {"on": ["/pay/a"], "bytes": 2000},
    });
    let mut teams = Teams::new(quotas, json!({}));
    let mut pay = teams.open("pay/api");
    let mut call = |operation| teams.call(&mut pay, operation);
    call(create_sized("/pay/a", 1500)).expect("created");
    assert_exceeds(
        call(create_sized("/pay/a/x", 500)),
        "inner permits 2000 bytes",
    );
    let set = |bytes| TreeOperation::set("/pay/a", vec![1; bytes], None);
    assert_exceeds(call(set(2000).into()), "inner");
    call(create("/pay/a/x")).expect("created");
    call(create_sized("/pay/b", 5000)).expect("created");
    assert_exceeds(
        call(create("/pay/c")),
        "outer permits 4 nodes, and this would make 5",
    );
    let replace = vec![
        TreeOperation::create("/pay/c", "", NodeKind::PERSISTENT),
        TreeOperation::delete("/pay/b", None),
    ];
    call(Operation::Multi(replace)).expect("only the result counts");
    teams.as_root(create("/pay/d")).expect("root has no quotas");
    teams.as_root(create("/payroll")).expect("created");
    teams.call(&mut pay, set(0).into()).expect("no growth");
    teams.call(&mut pay, delete("/pay/d")).expect("deleted");
    assert_eq!(
        usage::space_of(teams.cluster.state(server(3)), "outer").nodes,
        4
    );
}

#[test]
fn r55_locks_pass_on_below_a_lowered_quota_and_on_full_disks() {
    let mut teams = Teams::new(json!({}), json!({}));
    let mut clients = ["pay/a", "pay/b", "shop/c", "pay/d"].map(|name| teams.open(name));
    let [first, second, third, late] = &mut clients;
    teams.cluster.install_and_mount(first, "lock", "/pay/lock");
    for client in [&mut *first, &mut *second, &mut *third] {
        teams
            .call(client, invoke("/pay/lock", "acquire"))
            .expect("granted or queued");
    }
    let nothing = json!({"all": {"on": ["*"], "nodes": 0, "bytes": 0, "mounts": 0}});
    teams.apply(nothing, json!({}));
    assert_exceeds(teams.call(late, invoke("/pay/lock", "acquire")), "all");

    let now = teams.cluster.now();
    let execution = &mut teams.cluster.server(server(1)).execution;
    let (term, allowed) = (execution.leader.as_ref().expect("it leads").term(), false);
    execution.handle_consensus(now, ConsensusEvent::WritesAllowed { term, allowed });
    assert_eq!(
        teams.call(late, invoke("/pay/lock", "acquire")),
        Err(Refusal::DiskFull)
    );
    teams
        .call(first, invoke("/pay/lock", "release"))
        .expect("released");
    assert_matches!(
        teams.cluster.frames(second)[..],
        [ServerFrame::Completion { .. }]
    );
    teams.call(second, Operation::CloseSession).expect("closed");
    assert_matches!(
        teams.cluster.frames(third)[..],
        [ServerFrame::Completion { .. }]
    );
    teams.apply(json!({}), json!({}));
    teams.check_usages();
}

#[test]
fn r55_mounts_components_and_groups_count() {
    let quotas = |bytes: u64| {
        json!({
            "pay": {"on": ["/pay", "plugin:hostile"], "mounts": 1},
            "other": {"on": ["group:pay.*", "plugin:large"], "bytes": bytes},
        })
    };
    let mut teams = Teams::new(quotas(10_000), json!({}));
    let mut pay = teams.open("pay/api");
    let digest = teams.cluster.install(&mut pay, "hostile");
    let mut call = |operation| teams.call(&mut pay, operation);
    call(mount("/pay/a", digest, b"")).expect("mounted");
    assert_exceeds(call(mount("/pay/b", digest, b"")), "permits 1 mounts");
    for operation in ["timer", "wait", "follow"] {
        call(invoke("/pay/a", operation)).expect("called");
    }
    let path = "/pay/a".to_owned();
    call(Operation::Unmount { path }).expect("removed");
    call(mount("/pay/b", digest, b"")).expect("mounted");

    let (digest, name) = (Digest::sha256(&[1; 10_000]), "large".to_owned());
    call(upload_chunk(digest, 10_000, 0, vec![1; 10_000])).expect("it has no name yet");
    assert_exceeds(call(Operation::Install { digest, name }), "other");
    call(member_write("pay.eu", "m", join_at("a:1", None))).expect("joined");
    let map = |partitions| {
        let (config, layout) = (MapConfig::default(), Layout::Ranges(partitions));
        map_write("pay.eu", MapOperation::Create { config, layout })
    };
    assert_exceeds(call(map(100)), "other");
    call(map(4)).expect("created");
    teams.cluster.replace_machine(server(3));
    teams.cluster.run();
    let leave = member_write("pay.eu", "m", GroupOperation::Leave);
    teams.call(&mut pay, leave).expect("left");
    teams
        .call(&mut pay, map_write("pay.eu", MapOperation::Remove))
        .expect("removed");
}

/// Each event of `hostile` creates a node.
#[test]
fn r55_handlers_of_events_exceed_a_quota_by_little() {
    let mut teams = Teams::new(json!({"pay": {"on": ["/pay"], "nodes": 3}}), json!({}));
    let mut pay = teams.open("pay/api");
    teams
        .cluster
        .install_and_mount(&mut pay, "hostile", "/pay/h");
    for _ in 0..30 {
        teams
            .call(&mut pay, invoke("/pay/h", "wait"))
            .expect("it waits");
        let request = folkmoot_proto::RequestId(pay.next.0 - 1);
        teams
            .call(&mut pay, Operation::CancelWait { request })
            .expect("cancelled");
    }
    assert_eq!(
        usage::space_of(teams.cluster.state(server(1)), "pay").nodes,
        3 + 16
    );
}

#[test]
fn r55_usages_follow_an_overlay_that_changes_the_document_and_is_discarded() {
    let mut teams = Teams::new(json!({"a": {"on": ["/shop"]}}), json!({}));
    let mut pay = teams.open("pay/api");
    for path in ["/pay/deleted", "/pay/set"] {
        teams.call(&mut pay, create(path)).expect("created");
    }
    teams.cluster.proposals = Proposals::Hold;
    let set = TreeOperation::set("/pay/set", "longer", None);
    for operation in [delete("/pay/deleted"), set.into(), create("/pay/new")] {
        teams.cluster.send(&mut pay, operation);
    }
    teams.cluster.run();
    let quotas = json!({"a": {"on": ["/pay"]}, "b": {"on": ["/"]}});
    let replace = teams.replacing(quotas, json!({"sessions": 5}));
    teams.cluster.submit(&mut teams.root, replace);
    teams.cluster.submit(&mut pay, create("/pay/later"));
    teams.check_usages();
    let overlay = teams.cluster.server(server(1)).execution.cx.overlay();
    assert_eq!(usage::space_of(overlay, "a").nodes, 4);
    teams.cluster.commit_one();
    teams.check_usages();
    teams.cluster.refuse_one();
    teams.check_usages();
    let overlay = teams.cluster.server(server(1)).execution.cx.overlay();
    assert_eq!(
        (
            usage::space_of(overlay, "a").nodes,
            overlay.counters().quotas
        ),
        (1, 1)
    );
}

#[test]
fn r55_the_nodes_of_the_gateway_are_outside_quotas() {
    let mut teams = Teams::new(json!({"zk": {"on": ["/zk"], "nodes": 0}}), json!({}));
    let mut pay = teams.open("pay/api");
    for path in folkmoot_proto::zookeeper::GATEWAY_NODES {
        teams.call(&mut pay, create(path)).expect(path);
    }
    let kind = folkmoot_proto::client::NodeKind::EPHEMERAL;
    let result = folkmoot_proto::client::TreeOperation::create(
        "/zk/zookeeper/calls/result",
        Vec::new(),
        kind,
    );
    teams.call(&mut pay, result.into()).expect("created");
    assert_exceeds(teams.call(&mut pay, create("/zk/zookeeper/other")), "zk");
}

#[test]
fn r55_one_role_cannot_begin_all_uploads() {
    let mut teams = Teams::new(json!({}), json!({}));
    let begin = |number: usize| upload_chunk(Digest::sha256(&number.to_be_bytes()), 1, 0, vec![0]);
    for number in 0..=UPLOADS_MAX / 4 * 3 {
        let mut pay = teams.open("pay/api");
        let said = said(teams.call(&mut pay, begin(number)));
        assert_eq!(
            said.contains("share of 48 uploads"),
            number == UPLOADS_MAX / 4 * 3,
            "{said}"
        );
    }
    teams.as_root(begin(UPLOADS_MAX)).expect("others have room");
}
