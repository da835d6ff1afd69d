//! An operator's splits at points, and merges (rules R39, R66).

use folkmoot_proto::client::KernelOperation;
use folkmoot_proto::group::{GroupOperation, group_path};
use folkmoot_proto::group_call::{
    Decline, DeclineKind, DeclinePartitions, LimitRanges, MergeRanges, RemoveGroup, SplitRange,
};
use folkmoot_proto::partition::{
    Declined, MapConfig, MapOperation, Merging, MoveReason, Origin, PartitionChange, PartitionId,
    PartitionKey, RangeLimits, merging_path,
};

use super::super::cluster::server;
use super::{GROUP, Shards, config, move_to};
use crate::state::View;
use crate::state::kernel_nodes;

impl Shards {
    fn code_of(&mut self, operation: KernelOperation) -> &'static str {
        self.call(operation.into())
            .map_or_else(|refusal| refusal.kind().code(), |_| "ok")
    }

    pub(super) fn limit(&mut self, min: u32, max: u32) -> &'static str {
        let (group, limits) = (GROUP.to_owned(), Some(RangeLimits { min, max }));
        self.code_of(KernelOperation::LimitRanges(LimitRanges { group, limits }))
    }

    fn split_at(&mut self, partition: u32, points: &[u64]) -> &'static str {
        let (group, partition, points) =
            (GROUP.to_owned(), PartitionId(partition), points.to_vec());
        self.code_of(KernelOperation::SplitRange(SplitRange {
            group,
            partition,
            points,
        }))
    }

    pub(super) fn merge(&mut self, partition: u32, into: u32) -> &'static str {
        let (group, partition, into) =
            (GROUP.to_owned(), PartitionId(partition), PartitionId(into));
        self.code_of(KernelOperation::MergeRanges(MergeRanges {
            group,
            partition,
            into,
        }))
    }

    pub(super) fn origin(&self, id: u32) -> Option<Origin> {
        kernel_nodes::origin(GROUP, id).read(self.view()).unwrap()
    }

    pub(super) fn is_merging(&self) -> bool {
        self.view().node(&merging_path(GROUP)).is_some()
    }

    pub(super) fn set(&mut self, partition: u32, edit: fn(&mut PartitionChange)) {
        let (partitions, mut change) = (vec![PartitionId(partition)], PartitionChange::default());
        edit(&mut change);
        self.ask(MapOperation::Change { partitions, change })
            .expect("changed");
    }
}

/// Returns a map with a range on each list of members. The workers have stopped obeying.
fn placed(places: &[&[&str]]) -> Shards {
    let config = MapConfig {
        replicas: places[0].len() as u32,
        ..MapConfig::default()
    };
    let workers = 3 + usize::from(places.concat().contains(&"d"));
    let mut shards = Shards::running(config, places.len() as u32, workers);
    shards.cluster.raise_feature_level();
    shards.pass(1_000);
    for (id, members) in (0..).zip(places) {
        shards.ask(move_to(id, members)).expect("a move");
    }
    shards.pass(500);
    shards.obedient = false;
    shards
}

#[test]
pub(in crate::execution::tests) fn r66_a_merge_waits_for_its_move_and_survives_a_failover() {
    let mut shards = placed(&[&["a"], &["b"]]);
    assert_eq!(shards.merge(1, 0), "ok");
    shards.cluster.change_leader(server(2));
    shards.pass(500);
    assert_eq!((shards.ids(), shards.is_merging()), (vec![0, 1], true));
    let before = shards.view().zxid();
    shards.obedient = true;
    shards.pass(500);
    assert_eq!((shards.ids(), shards.is_merging()), (vec![2], false));
    assert_eq!(shards.owner_name(2).as_deref(), Some("a"));
    assert!(shards.token(2) > before);
    let (first, last) = (0, u64::MAX);
    assert_eq!(
        shards.partition(PartitionId(2)).key,
        PartitionKey::Range { first, last }
    );
    assert_eq!(shards.origin(2).unwrap().from, [0, 1].map(PartitionId));
}

#[test]
pub(in crate::execution::tests) fn r66_a_follower_of_one_half_prepares_the_other() {
    let mut shards = placed(&[&["a", "b"], &["a", "c"]]);
    assert_eq!(shards.merge(0, 1), "ok");
    shards.pass(500);
    assert_eq!(shards.ids(), [0, 1]);
    let kept = shards.assignment(PartitionId(1)).replicas;
    shards.report("c", shards.due_reports("c"));
    shards.pass(100);
    assert_eq!(shards.assignment(PartitionId(2)).replicas, kept);
}

#[test]
fn r66_other_changes_abandon_a_merge_with_its_move() {
    let changes: [fn(&mut Shards); 7] = [
        |it| {
            assert!(
                it.ask(MapOperation::CancelMove {
                    partition: PartitionId(0)
                })
                .is_ok()
            )
        },
        |it| it.pass(61_000),
        |it| it.close("b"),
        |it| assert_eq!(it.split_at(1, &[u64::MAX]), "ok"),
        |it| assert!(it.ask(move_to(1, &["c"])).is_ok()),
        |it| assert!(it.label(&[1], "eu").is_ok()),
        |it| it.set(1, |change| change.frozen = Some(true)),
    ];
    let causes = [
        "failed or was cancelled",
        "failed or was cancelled",
        "partition 0: one of its replicas is not ready",
        "no longer exists",
        "partition 1: it is moving",
        "its label",
        "partition 1: it is frozen",
    ];
    for (case, change) in changes.into_iter().enumerate() {
        let mut shards = placed(&[&["a"], &["b"]]);
        let before = shards.assignment(PartitionId(0));
        assert_eq!(shards.merge(0, 1), "ok");
        change(&mut shards);
        shards.pass(500);
        assert!(!shards.is_merging(), "{case}");
        assert_eq!(shards.assignment(PartitionId(0)), before, "{case}");
        let note: Vec<(Merging, String)> = kernel_nodes::abandoned_merges(GROUP)
            .read(shards.view())
            .unwrap()
            .unwrap_or_default();
        assert!(
            matches!(&note[..], [(_, cause)] if cause.contains(causes[case])),
            "{case}: {note:?}"
        );
    }
}

#[test]
fn r66_a_lost_owner_does_not_displace_a_ready_replica() {
    let mut shards = placed(&[&["a", "b"], &["c", "d"]]);
    assert_eq!(shards.merge(0, 1), "ok");
    assert_eq!(shards.report("c", shards.due_reports("c")), 1);
    shards.close("a");
    shards.pass(500);
    assert_eq!(shards.owner_name(0).as_deref(), Some("b"));
    let replicas = shards.assignment(PartitionId(0)).replicas;
    let kept = Vec::from_iter(replicas.iter().map(|it| (it.member.0, it.is_ready())));
    assert_eq!(kept, [(1, true), (2, true)]);
    assert!(!shards.is_merging());
}

#[test]
fn r66_a_drain_does_not_wait_for_a_merge() {
    let mut shards = placed(&[&["a"], &["b"]]);
    assert_eq!(shards.merge(0, 1), "ok");
    shards
        .group("a", GroupOperation::Drain { drain: true })
        .expect("a drain");
    shards.pass(500);
    assert_eq!(shards.movement(0).reason, MoveReason::Drain);
}

#[test]
fn impossible_splits_merges_and_limits_are_refused() {
    let mut old = Shards::running(config(), 2, 1);
    assert_eq!(
        [old.merge(0, 1), old.split_at(0, &[1]), old.limit(1, 2)],
        ["upgrade-needed"; 3]
    );
    let mut named = Shards::named(config(), &["x", "y"], 1);
    assert_eq!(
        [
            named.merge(0, 1),
            named.split_at(0, &[1]),
            named.limit(1, 2)
        ],
        ["bad-map"; 3]
    );
    let mut shards = placed(&[&["a"], &["b"], &["b"]]);
    for points in [
        vec![],
        vec![0],
        vec![2, 2],
        vec![u64::MAX],
        (1..=16).collect(),
    ] {
        assert_eq!(shards.split_at(0, &points), "bad-map", "{points:?}");
    }
    assert_eq!(
        [
            shards.merge(0, 0),
            shards.merge(2, 0),
            shards.limit(0, 1),
            shards.limit(3, 2)
        ],
        ["bad-map"; 4]
    );
    assert_eq!(shards.merge(0, 9), "unknown-partition");
    shards.set(0, |change| change.pin = Some(Some("a".to_owned())));
    assert_eq!(shards.merge(0, 1), "partition-busy");
    shards.set(0, |change| change.pin = Some(None));
    assert_eq!(
        [shards.merge(0, 1), shards.merge(2, 1)],
        ["ok", "partition-busy"]
    );
}

#[test]
fn a_split_and_a_merge_keep_weight_and_residence() {
    let mut shards = placed(&[&["a"]]);
    shards.set(0, |change| change.weights = Some(vec![101, 1, 0]));
    let before = shards.partition(PartitionId(0));
    assert_eq!(shards.split_at(0, &[1 << 62]), "ok");
    assert_eq!(shards.partition(PartitionId(1)).spec.weights, [26, 1, 0]);
    assert_eq!(shards.merge(1, 2), "ok");
    let after = shards.partition(PartitionId(3));
    assert_eq!(
        (after.spec, after.assignment.since),
        (before.spec, before.assignment.since)
    );
    assert_eq!((shards.origin(1), shards.origin(2)), (None, None));
    let counted = shards.cluster.server(server(1)).execution.range_changes();
    assert_eq!((counted.splits, counted.merges), (1, 1));
}

#[test]
fn a_decline_holds_for_the_parts_and_prevents_their_merge() {
    let mut shards = Shards::running(config(), 1, 1);
    shards.cluster.raise_feature_level();
    let decline = KernelOperation::DeclinePartitions(DeclinePartitions {
        group: GROUP.to_owned(),
        member: "a".to_owned(),
        declines: vec![Decline {
            partition: PartitionId(0),
            kind: DeclineKind::GiveBack,
            token: None,
        }],
    });
    let worker = shards.workers.get_mut("a").unwrap();
    shards
        .cluster
        .call_again(worker, decline.into())
        .expect("declined");
    assert_eq!(shards.split_at(0, &[7]), "ok");
    let note: Vec<Declined> = kernel_nodes::declined(GROUP)
        .read(shards.view())
        .unwrap()
        .unwrap_or_default();
    assert_eq!(Vec::from_iter(note.iter().map(|it| it.partition.0)), [1, 2]);
    assert_eq!(shards.merge(1, 2), "partition-busy");
}

#[test]
fn the_oldest_origins_make_room_and_all_go_with_the_group() {
    let mut shards = Shards::running(config(), 1, 1);
    shards.cluster.raise_feature_level();
    assert_eq!(shards.limit(1, 2), "ok");
    for round in 0..69_u32 {
        assert_eq!(shards.origin(2).is_some(), round > 0);
        let points = Vec::from_iter((1..=15_u32).map(|at| u64::from(16 * round + at)));
        assert_eq!(shards.split_at(16 * round, &points), "ok");
    }
    assert!(shards.origin(2).is_none() && shards.origin(1000).is_some());
    shards.close("a");
    let group = GROUP.to_owned();
    assert_eq!(
        shards.code_of(KernelOperation::RemoveGroup(RemoveGroup { group })),
        "ok"
    );
    assert!(shards.view().node(&group_path(GROUP)).is_none());
}
