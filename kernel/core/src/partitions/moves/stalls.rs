//! Partitions without an owner whose moves wait for members that have never got a replica ready (rule R41).
//!
//! The prepare timeout can be hours, so such a partition is planned again after a few seconds, without
//! those members. They continue to prepare, and the first member that is ready becomes the owner.
//!
//! - A move is *overdue* once it has prepared for [`PATIENCE_MS`].
//! - A member is *late* if an overdue move waits for it, and it has no ready replica of any partition.
//!   A member that has one works, and this partition may just be large.
//! - A move has *stalled* if it waits only for late members.
//! - An `Empty` replica was never ready. Any other one has data.
//! - A *catch-up* is stored as a move, but only lets outdated replicas prepare again.
//! - An *incarnation* is one run of a member. A member that is absent has none.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{
    Assignment, MapConfig, MapRecord, MemberIndex, Move, MovePhase, Replica, ReplicaState,
};
use folkmoot_proto::{LogTime, MapId};

use crate::mutation::{self, Mutation};
use crate::partitions::assignment::replica_on;
use crate::partitions::roster::MemberView;
use crate::state::View;

/// The time for which a partition without an owner waits for its first members, in milliseconds.
const PATIENCE_MS: u64 = 10_000;
/// The number of late members that can prepare a partition beside its planned ones. If a partition is
/// slow to open everywhere, it would otherwise spread to all members.
const LATE_MAX: usize = 3;

/// Returns whether a move is of a kind that can get other members.
///
/// A move that revokes has all its members ready. In a catch-up, members open data that they already
/// have, and an empty member must not overtake them (rule R38).
pub(in crate::partitions) fn may_stall(movement: &Move) -> bool {
    movement.phase == MovePhase::Preparing
        && !movement.is_catch_up()
        && !mutation::is_on(Mutation::AwaitLateMember)
}

/// Returns the time from which the move of a partition is overdue, or none if it cannot stall. The
/// caller checks that the partition has no owner.
pub(in crate::partitions) fn overdue_from(
    assignment: &Assignment,
    config: &MapConfig,
) -> Option<LogTime> {
    let movement = assignment.movement.as_ref().filter(|it| may_stall(it))?;
    // The record has only the deadline of a move, and not its beginning.
    let began = movement
        .deadline
        .0
        .saturating_sub(config.prepare_timeout_ms);
    Some(LogTime(began).plus_millis(PATIENCE_MS))
}

/// Returns whether a partition has no owner, and only members for which `is_late` holds can give it one.
/// Returns false if there are more than [`LATE_MAX`] of them, so that no further one is added.
pub(in crate::partitions) fn waits_only_for(
    assignment: &Assignment,
    members: &BTreeMap<MemberIndex, MemberView>,
    now: LogTime,
    is_late: impl Fn(MemberIndex) -> bool,
) -> bool {
    let could_own = |replica: &&Replica| {
        let Some(member) = members.get(&replica.member) else {
            return false;
        };
        match replica.state {
            ReplicaState::Empty => member.lives(),
            // A replica with data counts while its member is alive and well, or may still return.
            _ => member.has_place(assignment, replica, now),
        }
    };
    let candidates = || assignment.replicas.iter().filter(could_own);
    // An owner's replica is not empty, so this also excludes a partition that has one.
    let are_all_late = candidates().all(|it| it.state == ReplicaState::Empty && is_late(it.member));
    are_all_late && (1..=LATE_MAX).contains(&candidates().count())
}

/// Returns the late members of a map. Each plan begins with this, and gives them no partitions.
pub(in crate::partitions) fn late_members(
    view: &impl View,
    map: MapId,
    record: &MapRecord,
    members: &BTreeMap<MemberIndex, MemberView>,
    now: LogTime,
) -> BTreeSet<MemberIndex> {
    let assignment = |partition| Some(&view.partition(map, partition)?.assignment);
    // These are the members for which an overdue partition without an owner waits.
    let mut late = BTreeSet::new();
    for moving in view.handovers(map).into_iter().filter_map(assignment) {
        let is_overdue = overdue_from(moving, &record.config).is_some_and(|from| from <= now);
        if is_overdue && waits_only_for(moving, members, now, |_| true) {
            late.extend(moving.replicas.iter().map(|it| it.member));
        }
    }
    // A live member stays in the set unless its present incarnation has got some replica ready.
    late.retain(|member| {
        let incarnation = members.get(member).and_then(|it| it.incarnation);
        let held = view
            .held_by(map, *member)
            .into_iter()
            .filter_map(assignment);
        let mut replicas = held.filter_map(|it| replica_on(it, *member));
        let is_ready = |it: &Replica| it.is_ready() && Some(it.incarnation) == incarnation;
        incarnation.is_some() && !replicas.any(is_ready)
    });
    // If no other member accepts partitions, a plan without the late ones could place nothing at all.
    let is_spare = |(member, facts): (&MemberIndex, &MemberView)| {
        facts.accepts_partitions() && !late.contains(member)
    };
    if !members.iter().any(is_spare) {
        late.clear();
    }
    late
}
