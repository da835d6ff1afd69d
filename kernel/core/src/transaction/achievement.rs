//! How far a member has got with its replicas when its incarnation ends (rule R41).
//!
//! A process that crashes can still close its session, for example under a supervisor. Only its replicas
//! tell such a crash loop from a series of orderly restarts.

use folkmoot_proto::Zxid;
use folkmoot_proto::partition::{Assignment, Owner, PartitionId, ReplicaState};

use super::failures::Achievement;
use super::maps::number;
use crate::state::View;

/// The number of a member's partitions that the end of its session looks at. They are a sample, which
/// keeps that transaction short.
const PARTITIONS_MAX: usize = 1_024;

/// Returns the achievement of a member's `incarnation`, whose live node has just been deleted.
pub(super) fn find(
    view: &impl View,
    (group, name): (&str, &str),
    incarnation: Option<Zxid>,
) -> Achievement {
    let Some((map, record)) = view.map_of(group) else {
        return Achievement::NothingToDo;
    };
    let Ok(member) = number(record, name) else {
        return Achievement::NothingToDo;
    };
    let is_valid = |owner: Owner| {
        let name = record.members.get(owner.member.0 as usize);
        name.and_then(|name| view.incarnation(group, name)) == Some(owner.incarnation)
    };
    let judge = |assignment: &Assignment| {
        let replica = assignment.replicas.iter().find(|it| it.member == member)?;
        if replica.is_ready() && Some(replica.incarnation) == incarnation {
            return Some(Achievement::SomeReady);
        }
        if assignment.owner.is_some_and(is_valid) {
            // The end of a member only cancels the move that gives it a new replica. And a queued replica
            // has had no turn.
            let has_had_turn = Some(replica.incarnation) == incarnation;
            return (has_had_turn && replica.state != ReplicaState::Empty)
                .then_some(Achievement::NoneReady);
        }
        if assignment.owner.is_some_and(|it| it.member == member) {
            return Some(Achievement::LeftUnowned);
        }
        // Any orderly stop can meet a recovery, so that counts only in a short run. And a partition that
        // waits for better data on another member has not asked this one to prepare.
        let mut movement = assignment.movement.iter();
        let is_asked = movement.any(|it| it.target.contains(&member));
        is_asked.then_some(Achievement::NoneReady)
    };
    let held = view.held_from((map, member), PartitionId(0), PARTITIONS_MAX);
    let held = held.into_iter().filter_map(|it| view.partition(map, it));
    let achievements = held.filter_map(|it| judge(&it.assignment));
    achievements.max().unwrap_or(Achievement::NothingToDo)
}
