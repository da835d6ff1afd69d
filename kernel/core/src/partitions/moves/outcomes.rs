//! The moves that a leader has seen begin and fail. Policies get the failed ones.

use std::collections::BTreeMap;

use folkmoot_proto::partition::{Assignment, MemberIndex, PartitionId};
use folkmoot_proto::{LogTime, Zxid};

/// The time for which policies see a move that has failed, in milliseconds.
pub(in crate::partitions) const FAILED_MOVE_MS: u64 = 600_000;

/// A move in progress.
#[derive(Clone, Debug, Default)]
pub(in crate::partitions) struct UnderWay {
    pub(in crate::partitions) id: Zxid,
    pub(in crate::partitions) from: Option<MemberIndex>,
    pub(in crate::partitions) target: Vec<MemberIndex>,
    /// Whether it was overdue while its partition had no owner.
    pub(in crate::partitions) has_stalled: bool,
    /// Whether it got other members for that reason.
    pub(in crate::partitions) is_redirected: bool,
}

impl UnderWay {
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

/// The last move of each partition that has missed its target, and the time of its end.
pub(in crate::partitions) type FailedMoves = BTreeMap<PartitionId, (UnderWay, LogTime)>;
