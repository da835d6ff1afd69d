//! A tenant's requests about its groups and their maps. Its members serve no partition.

use folkmoot_proto::client::Operation;
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::partition::{
    Layout, MapConfig, MapOperation, PartitionChange, PartitionId, PartitionReport, PolicyConfig,
};

use crate::dice::Dice;
use crate::oracle::Oracle;
use crate::policies::{Detector, Planner};
use crate::reach::Kind;
use crate::reach::operations::{GroupKind, MapKind};
use crate::yard::GROUPS;

pub(super) fn group(dice: &mut Dice) -> String {
    GROUPS[dice.weighted(&[3, 1])].to_owned()
}

pub(super) fn partition(dice: &mut Dice) -> PartitionId {
    PartitionId(dice.below(4) as u32)
}

pub(super) fn partition_name(dice: &mut Dice) -> String {
    format!("n{}", dice.below(4))
}

pub(super) fn member(dice: &mut Dice) -> String {
    ["a", "b", "no/name"][dice.weighted(&[15, 15, 1])].to_owned()
}

/// Returns a detector or a rebalancer, and so now and then the wrong one.
pub(super) fn policy(dice: &mut Dice, detectors_per_mille: u64) -> PolicyConfig {
    PolicyConfig {
        digest: match dice.chance(detectors_per_mille) {
            true => dice.one_of(&Detector::ALL).digest(),
            false => Planner::Sticky.digest(),
        },
        configuration: String::new(),
    }
}

fn config(dice: &mut Dice) -> MapConfig {
    MapConfig {
        replicas: dice.one_of(&[1, 1, 2, 2, 0]),
        policy: dice.chance(300).then(|| policy(dice, 200)),
        readiness: dice.chance(200),
        offline_delay_ms: dice.below(2_000),
        prepare_timeout_ms: dice.between(1_500, 3_000),
        revoke_timeout_ms: dice.between(1, 1_500),
        ..MapConfig::default()
    }
}

pub(super) fn of_member(dice: &mut Dice) -> Operation {
    let (group, member) = (group(dice), member(dice));
    let operation = match GroupKind::draw(dice) {
        GroupKind::Join => GroupOperation::Join {
            spec: MemberSpec::at(member.clone()),
            predecessor: None,
        },
        GroupKind::Leave => GroupOperation::Leave,
        GroupKind::Drain => GroupOperation::Drain {
            drain: dice.chance(300),
        },
        GroupKind::Report => GroupOperation::Report {
            healthy: dice.chance(700),
            restart_delay_ms: dice.chance(500).then(|| dice.below(2_000)),
        },
        GroupKind::Forget => GroupOperation::Forget,
    };
    Operation::Group {
        group,
        member,
        operation,
    }
}

pub(super) fn of_map(dice: &mut Dice, oracle: &Oracle) -> Operation {
    let (group, partition) = (group(dice), partition(dice));
    let (partitions, members) = (vec![partition], vec![member(dice)]);
    let weight = |kind| match kind {
        MapKind::Create if !oracle.maps.exists_for(&group) => 24,
        _ => 1,
    };
    let operation = match MapKind::draw_by(dice, weight) {
        MapKind::Create => MapOperation::Create {
            config: config(dice),
            layout: match dice.chance(500) {
                true => Layout::Ranges(3),
                false => Layout::Names(vec!["n0".to_owned(), "n1".to_owned()]),
            },
        },
        MapKind::Configure => MapOperation::Configure {
            config: config(dice),
        },
        MapKind::Remove => MapOperation::Remove,
        MapKind::Change => MapOperation::Change {
            partitions,
            change: PartitionChange {
                weights: dice.chance(300).then(|| vec![dice.below(9)]),
                move_cost: dice.chance(300).then(|| dice.below(9)),
                pin: (dice.chance(400)).then(|| dice.chance(600).then(|| member(dice))),
                allowed: dice.chance(300).then_some(members),
                frozen: dice.chance(300).then(|| dice.chance(500)),
            },
        },
        MapKind::Move => MapOperation::Move { partition, members },
        MapKind::CancelMove => MapOperation::CancelMove { partition },
        MapKind::Freeze => MapOperation::Freeze {
            frozen: dice.chance(300),
        },
        MapKind::Approve => MapOperation::Approve,
        MapKind::Split => MapOperation::Split { partition },
        MapKind::Plan => MapOperation::Plan {
            policy: dice.chance(500).then(|| policy(dice, 200)),
        },
        MapKind::Permit => MapOperation::Permit {
            members,
            ttl_ms: dice.below(3_000),
        },
        MapKind::Report => MapOperation::Report {
            member: member(dice),
            reports: vec![PartitionReport::Ready {
                partition,
                movement: oracle.zxid,
            }],
        },
        MapKind::Label => MapOperation::Label {
            partitions,
            label: dice.one_of(&["", "eu"]).to_owned(),
        },
    };
    Operation::Map { group, operation }
}
