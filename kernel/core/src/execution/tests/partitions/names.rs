//! Named partitions that are added and dropped (rule R59).

use folkmoot_proto::client::{Guard, KernelOperation, Operation};
use folkmoot_proto::group_call::{AddPartitions, DropPartitions, NewPartition};
use folkmoot_proto::limits::MAP_NAMED_MAX;
use folkmoot_proto::partition::{
    MapConfig, MapDetail, MapOperation, PartitionId, PartitionKey, owner_path,
};
use folkmoot_proto::reply::{Outcome, Reply};

use super::super::clients::{create, join_at};
use super::super::cluster::{assert_same_state, server};
use super::super::policies::policy_config;
use super::plans::{everything_to_the_first, strings, u32s};
use super::updates::{routing, updates, watch};
use super::{GROUP, Shards, config, move_to, refused_as};
use crate::state::View;

pub(in crate::execution::tests) fn add(group: &str, names: &[&str]) -> Operation {
    let new = |name: &&str| NewPartition::named(*name).with_label("eu");
    let (group, partitions) = (group.to_owned(), names.iter().map(new).collect());
    KernelOperation::AddPartitions(AddPartitions { group, partitions }).into()
}

pub(in crate::execution::tests) fn drop(group: &str, names: &[&str]) -> Operation {
    let names = names.iter().map(|&name| name.to_owned()).collect();
    let group = group.to_owned();
    KernelOperation::DropPartitions(DropPartitions { group, names }).into()
}

fn code(reply: Reply) -> String {
    match reply {
        Ok(_) => "ok".to_owned(),
        Err(refusal) => refusal.kind().code().to_owned(),
    }
}

impl Shards {
    fn add(&mut self, names: &[&str]) -> String {
        code(self.call(add(GROUP, names)))
    }

    fn drop(&mut self, names: &[&str]) -> String {
        code(self.call(drop(GROUP, names)))
    }

    pub(super) fn ids(&self) -> Vec<u32> {
        let (map, record) = self.map();
        let ids = Vec::from_iter(self.view().partitions(map).iter().map(|id| id.0));
        assert_eq!(record.partitions as usize, ids.len());
        ids
    }
}

#[test]
fn r59_a_name_that_is_added_again_has_another_id_and_a_higher_token() {
    let mut shards = Shards::named(config(), &["x", "y"], 2);
    let former = shards.token(0);
    let write = |shards: &mut Shards, path: &str| {
        let guard = Guard {
            path: owner_path(GROUP, PartitionId(0)),
            token: former,
        };
        (shards.cluster).call_guarded(&mut shards.admin, vec![guard], create(path))
    };
    assert_eq!(shards.drop(&["x"]), "ok");
    assert!(write(&mut shards, "/last").is_ok(), "the owner finishes");
    shards.pass(0);
    assert_eq!(shards.ids(), [1]);
    let added = shards.call(add(GROUP, &["z", "x"]));
    assert_eq!(
        added,
        Ok(Outcome::Invoked(br#"{"partitions":[2,3]}"#.into()))
    );
    shards.pass(500);
    assert!(shards.token(3) > former);
    assert_eq!(shards.partition(PartitionId(3)).spec.label, "eu");
    assert!(refused_as(&write(&mut shards, "/late"), "guard-failed"));
    assert_same_state(&shards.cluster);
}

#[test]
pub(in crate::execution::tests) fn r59_a_name_is_taken_until_the_lease_of_its_owner_ends() {
    let hasty = MapConfig {
        revoke_timeout_ms: 0,
        ..config()
    };
    let mut shards = Shards::named(hasty, &["x"], 2);
    shards.obedient = false;
    assert_eq!(shards.drop(&["x"]), "ok");
    shards.pass(6_000);
    shards.cluster.change_leader(server(2));
    shards.pass(9_000);
    assert_eq!(shards.add(&["x"]), "partition-busy");
    assert_eq!(shards.drop(&["x"]), "ok", "a repetition changes nothing");
    let partition = PartitionId(0);
    shards.assert_refused(MapOperation::CancelMove { partition }, "partition-busy");
    shards.assert_refused(move_to(0, &["b"]), "partition-busy");
    shards.pass(1_500);
    assert_eq!(shards.ids(), [0; 0]);
    assert_eq!(shards.add(&["x"]), "ok");
    shards.pass(500);
    assert_eq!(shards.owned(), 1);
}

#[test]
pub(in crate::execution::tests) fn r59_a_drop_waits_for_an_owner_that_was_taken_over() {
    let mut shards = Shards::named(config(), &["x"], 1);
    let paused = shards.workers.remove("a").expect("a worker");
    let successor = shards.cluster.open(server(3));
    shards.workers.insert("a".to_owned(), successor);
    assert!(shards.group("a", join_at("a", Some(paused.secret))).is_ok());
    shards.obedient = false;
    assert_eq!(shards.drop(&["x"]), "ok");
    assert_eq!(shards.report("a", shards.due_reports("a")), 0);
    shards.pass(9_000);
    assert_eq!(shards.ids(), [0]);
    shards.pass(1_500);
    assert_eq!(shards.ids(), [0; 0]);
}

#[test]
fn r59_a_drop_ends_moves_in_either_phase() {
    let mut shards = Shards::named(MapConfig::default(), &["x", "y", "z"], 1);
    shards.join("b");
    shards.obedient = false;
    assert!(shards.ask(move_to(0, &["b"])).is_ok());
    assert_eq!(shards.report("b", shards.due_reports("b")), 1);
    assert!(shards.ask(move_to(1, &["b"])).is_ok());
    let (released, ready) = (shards.due_reports("a"), shards.due_reports("b"));
    assert_eq!(shards.drop(&["x", "y"]), "ok");
    assert_eq!(shards.report("b", ready), 0, "its replica is not needed");
    // The owner had released the first one before it received the drop.
    assert_eq!(shards.report("a", released.repeat(2)), 1);
    assert_eq!(shards.ids(), [1, 2]);
    assert_eq!(shards.assignment(PartitionId(1)).replicas.len(), 1);
    shards.close("a");
    assert_eq!(shards.ids(), [2], "no offline delay applies");
    assert_eq!(shards.drop(&["z"]), "ok");
    assert_eq!(shards.ids(), [0; 0], "it had no owner");
}

#[test]
fn r59_a_drop_delays_neither_new_owners_nor_permits() {
    let slow = MapConfig {
        moves_in_flight_max: 1,
        member_moves_in_flight_max: 1,
        ..config()
    };
    let mut shards = Shards::named(slow, &["x"], 1);
    shards.obedient = false;
    assert_eq!(shards.drop(&["x"]), "ok");
    let (members, ttl_ms) = (vec!["a".to_owned()], 1);
    assert!(shards.ask(MapOperation::Permit { members, ttl_ms }).is_ok());
    assert_eq!(shards.add(&["y"]), "ok");
    shards.pass(500);
    assert_eq!(shards.owner_name(1).as_deref(), Some("a"));
}

#[test]
fn r59_a_policy_sees_new_partitions_and_neither_dropped_ones_nor_an_empty_map() {
    let mut shards = Shards::named(config(), &["x"], 1);
    let digest = shards.cluster.install(&mut shards.admin, "rebalancer-1");
    shards.configure(|config| config.policy = Some(policy_config(digest, "")));
    shards.answer_all(everything_to_the_first);
    shards.obedient = false;
    assert_eq!(shards.add(&["y"]), "ok");
    shards.pass(200);
    // The answer to the waiting question names a partition that is being dropped by then.
    assert_eq!(shards.drop(&["x"]), "ok");
    assert_eq!(shards.answer_waiting(everything_to_the_first), 1);
    let asked = shards.answer_all(|call| {
        assert_eq!(strings(call, "partitions", "label"), ["eu"]);
        assert_eq!(u32s(call, "moves", "partition"), [0; 0]);
        everything_to_the_first(call)
    });
    assert!(asked > 0 && shards.owner(1).is_some());
    shards.obedient = true;
    assert_eq!(shards.drop(&["y"]), "ok");
    assert_eq!(shards.answer_all(everything_to_the_first), 0);
    let plan = shards.ask(MapOperation::Plan { policy: None });
    assert_matches!(plan, Ok(Outcome::Planned(_)));
    assert_eq!((shards.ids(), shards.map().1.breaker), (vec![], None));
}

#[test]
fn r59_a_router_gets_the_whole_map_with_each_layout() {
    let mut shards = Shards::named(config(), &["x"], 1);
    let router = shards.cluster.open(server(3));
    watch(&mut shards, &router, MapDetail::Routing, None);
    assert_eq!([shards.add(&["y"]), shards.drop(&["x"])], ["ok", "ok"]);
    shards.pass(500);
    let mut updates = updates(&shards.cluster.frames(&router));
    updates.retain(|update| update.base.is_none());
    let keys =
        |update| Vec::from_iter(routing(update).partitions.into_iter().flat_map(|it| it.key));
    let [x, y] = ["x", "y"].map(|name| PartitionKey::Name(name.to_owned()));
    let expected = [vec![x.clone()], vec![x, y.clone()], vec![y]];
    assert_eq!(Vec::from_iter(updates.iter().map(keys)), expected);
}

#[test]
fn r59_a_refused_request_changes_no_partition() {
    let mut ranges = Shards::running(config(), 1, 1);
    assert_eq!(ranges.add(&["x"]), "upgrade-needed");
    ranges.cluster.raise_feature_level();
    assert_eq!([ranges.add(&["x"]), ranges.drop(&["x"])], ["bad-map"; 2]);
    assert_eq!(code(ranges.call(add("other", &["x"]))), "unknown-map");

    let mut shards = Shards::named(config(), &["x"], 0);
    for names in [&["y", "x"][..], &["y", "y"], &["y", "a/b"], &[]] {
        assert_eq!(shards.add(names), "bad-map", "{names:?}");
    }
    assert_eq!(shards.drop(&["x", "y"]), "unknown-partition");
    let many = Vec::from_iter((0..=MAP_NAMED_MAX).map(|number| format!("{number:0128}")));
    let many = Vec::from_iter(many.iter().map(String::as_str));
    assert_eq!([shards.add(&many), shards.drop(&many)], ["too-large"; 2]);
    assert_eq!(shards.ids(), [0]);
    assert_eq!([shards.add(&many[1..]), shards.drop(&many[1..])], ["ok"; 2]);
    assert_eq!(shards.ids(), [0]);
}
