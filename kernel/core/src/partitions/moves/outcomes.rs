//! The moves that a leader has seen begin and fail.
//!
//! The record of a partition does not show whether its last move has reached its *target*, the members
//! that were to get it. So the controller remembers each move, and compares the two when the move has
//! ended. It then asks for another plan if needed, and the policy gets the moves that have failed.
//! None of this is replicated: a new leader begins with the moves that it finds in progress.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{Assignment, MemberIndex, PartitionId};
use folkmoot_proto::{LogTime, Zxid};

use crate::partitions::plan::Target;

/// The time for which policies see a move that has failed, in milliseconds.
pub(in crate::partitions) const FAILED_MOVE_MS: u64 = 600_000;

/// The last move of each partition that has missed its target, and the time of its end.
pub(in crate::partitions) type FailedMoves = BTreeMap<PartitionId, (UnderWay, LogTime)>;

/// A controller's memory of the moves in its map.
#[derive(Debug, Default)]
pub(in crate::partitions) struct Outcomes {
    /// The moves in progress, until their ends have been examined.
    pub(in crate::partitions) under_way: BTreeMap<PartitionId, UnderWay>,
    pub(in crate::partitions) failed_moves: FailedMoves,
    /// The partitions whose owners have outdated followers that copy, or wait for their turn, each with
    /// its number of ready replicas.
    pub(in crate::partitions) catching_up: BTreeMap<PartitionId, usize>,
    /// The partitions with outdated replicas on live members, all of which have lost their places. Plans do
    /// not wait for those.
    pub(in crate::partitions) lagging: BTreeSet<PartitionId>,
    /// The partitions to which their last plan gave fewer replicas than the map's setting.
    pub(super) short_plans: BTreeMap<PartitionId, ShortPlan>,
}

/// A plan's choice of too few members for a partition.
#[derive(Debug)]
pub(super) struct ShortPlan {
    /// The planner's generation when the move began. It rises with each change that could allow more.
    pub(super) generation: u64,
    pub(super) members: Vec<MemberIndex>,
}

/// A move in progress.
#[derive(Clone, Debug, Default)]
pub(in crate::partitions) struct UnderWay {
    pub(in crate::partitions) id: Zxid,
    /// The owner when the move was first seen.
    pub(in crate::partitions) from: Option<MemberIndex>,
    pub(in crate::partitions) target: Vec<MemberIndex>,
    /// Whether it was overdue while its partition had no owner.
    pub(in crate::partitions) has_stalled: bool,
    /// Whether it got other members for that reason.
    pub(in crate::partitions) is_redirected: bool,
}

impl UnderWay {
    /// Returns the move in an assignment, if it has one.
    pub(in crate::partitions) fn new(assignment: &Assignment) -> Option<Self> {
        let movement = assignment.movement.as_ref()?;
        Some(Self {
            id: movement.id,
            from: assignment.owner.map(|owner| owner.member),
            target: movement.target.clone(),
            has_stalled: false,
            is_redirected: false,
        })
    }
}

impl Outcomes {
    /// Returns whether no move or catch-up keeps a partition from a plan.
    pub(in crate::partitions) fn is_at_rest(&self) -> bool {
        self.under_way.is_empty() && self.catching_up.is_empty()
    }

    /// Records that a planned move has begun, and has led to the assignment `after`.
    pub(super) fn began(&mut self, partition: PartitionId, after: &Assignment, target: &Target) {
        // If all members were ready, the move can have ended in the same step. It is recorded anyway,
        // so that the next examination checks its outcome.
        let moving = UnderWay {
            target: target.members.clone(),
            is_redirected: target.stalled.is_some(),
            ..UnderWay::new(after).unwrap_or_default()
        };
        self.under_way.insert(partition, moving);
    }

    /// Forgets a partition that was removed. Its move would otherwise never end, and the planner
    /// waits for the end of all moves.
    pub(in crate::partitions) fn forget(&mut self, partition: PartitionId) {
        self.catching_up.remove(&partition);
        self.lagging.remove(&partition);
        self.short_plans.remove(&partition);
        self.under_way.remove(&partition);
        self.failed_moves.remove(&partition);
    }
}
