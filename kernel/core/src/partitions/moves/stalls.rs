//! Partitions without an owner whose moves wait for members that have never got a replica ready (rule R41).
//!
//! The prepare timeout can be hours, so such a partition is planned again after a few seconds, without
//! those members. They continue to prepare, and the first member that is ready becomes the owner.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{
    Assignment, MapConfig, MapRecord, MemberIndex, Move, MovePhase, Replica, ReplicaState,
};
use folkmoot_proto::{LogTime, MapId};

use crate::mutation::{self, Mutation};
use crate::partitions::assignment::replica_on;
use crate::partitions::roster::MemberView;
use crate::state::View;

const PATIENCE_MS: u64 = 10_000;
/// The number of late members that can prepare a partition beside its planned ones.
const LATE_MAX: usize = 3;

/// Returns whether other members can join a move. A member that returns has the data, so none joins it.
pub(in crate::partitions) fn may_stall(movement: &Move) -> bool {
    movement.phase == MovePhase::Preparing
        && !movement.is_catch_up()
        && !mutation::is_on(Mutation::AwaitLateMember)
}

/// Returns the time from which a move of a partition without an owner is overdue.
pub(in crate::partitions) fn overdue_from(
    assignment: &Assignment,
    config: &MapConfig,
) -> Option<LogTime> {
    let movement = assignment.movement.as_ref().filter(|it| may_stall(it))?;
    let began = movement
        .deadline
        .0
        .saturating_sub(config.prepare_timeout_ms);
    Some(LogTime(began).plus_millis(PATIENCE_MS))
}

/// Returns whether a partition has no owner, and only members for which `is_late` holds can give it one.
pub(in crate::partitions) fn waits_only_for(
    assignment: &Assignment,
    members: &BTreeMap<MemberIndex, MemberView>,
    now: LogTime,
    is_late: impl Fn(MemberIndex) -> bool,
) -> bool {
    let counts = |replica: &&Replica| {
        members
            .get(&replica.member)
            .is_some_and(|it| match replica.state {
                ReplicaState::Empty => it.lives(),
                _ => it.has_place(assignment, replica, now),
            })
    };
    let counted = || assignment.replicas.iter().filter(counts);
    counted().all(|it| it.state == ReplicaState::Empty && is_late(it.member))
        && (1..=LATE_MAX).contains(&counted().count())
}

/// Returns the members without a ready replica for which a partition is overdue. It returns none of them
/// unless another member accepts partitions.
pub(in crate::partitions) fn late_members(
    view: &impl View,
    (map, record): (MapId, &MapRecord),
    members: &BTreeMap<MemberIndex, MemberView>,
    now: LogTime,
) -> BTreeSet<MemberIndex> {
    let assignment = |partition| Some(&view.partition(map, partition)?.assignment);
    let mut late = BTreeSet::new();
    for moving in view.handovers(map).into_iter().filter_map(assignment) {
        let is_overdue = overdue_from(moving, &record.config).is_some_and(|from| from <= now);
        if is_overdue && waits_only_for(moving, members, now, |_| true) {
            late.extend(moving.replicas.iter().map(|it| it.member));
        }
    }
    late.retain(|member| {
        let incarnation = members.get(member).and_then(|it| it.incarnation);
        let held = view
            .held_by(map, *member)
            .into_iter()
            .filter_map(assignment);
        let mut replicas = held.filter_map(|it| replica_on(it, *member));
        incarnation.is_some()
            && !replicas.any(|it| it.is_ready() && Some(it.incarnation) == incarnation)
    });
    let is_spare = |(member, facts): (&MemberIndex, &MemberView)| {
        facts.accepts_partitions() && !late.contains(member)
    };
    if !members.iter().any(is_spare) {
        late.clear();
    }
    late
}
