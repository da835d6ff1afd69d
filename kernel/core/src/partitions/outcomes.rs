//! The moves that a leader has seen begin and fail. Policies get the failed ones.

use std::collections::BTreeMap;

use folkmoot_proto::partition::{Assignment, MemberIndex, PartitionId};
use folkmoot_proto::{LogTime, Zxid};

/// The time for which policies see a move that has failed, in milliseconds.
pub(super) const FAILED_MOVE_MS: u64 = 600_000;

/// A move in progress.
#[derive(Clone, Debug, Default)]
pub(super) struct UnderWay {
    pub(super) id: Zxid,
    pub(super) from: Option<MemberIndex>,
    pub(super) target: Vec<MemberIndex>,
    /// Whether it was overdue while its partition had no owner.
    pub(super) has_stalled: bool,
    /// Whether it got other members for that reason.
    pub(super) is_redirected: bool,
}

impl UnderWay {
    pub(super) fn new(assignment: &Assignment) -> Option<Self> {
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
pub(super) type FailedMoves = BTreeMap<PartitionId, (UnderWay, LogTime)>;
