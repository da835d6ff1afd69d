//! Detects a policy that oscillates: it keeps moving a partition although nothing has changed (rule R37).
//!
//! A *reason* is an event after which a policy may balance differently: a change of the map or of a member,
//! or a recovery, repair or drain. A policy *moves a partition again* if it plans a move for a partition that
//! a move for balance has placed since the last reason. Doing so twice in a short time, which makes three
//! moves in all, stops the policy.
//!
//! The controller also verifies a policy with one more question after its moves have ended. That alone would
//! miss a policy whose moves never end before the next question, or that asks to be called again.
//!
//! An owner's *token* is the zxid of its promotion, so it shows whether a partition has moved since a reason.

use std::collections::BTreeMap;

use folkmoot_proto::partition::{MoveReason, PartitionId};
use folkmoot_proto::{MapId, Tick, Zxid};

use super::{Plan, Planned};
use crate::partitions::moves::urgency::Class;
use crate::state::View;

/// The time in which a policy must not move a partition again twice, in milliseconds. Questions because of
/// new loads are at least this far apart, so a policy that follows the loads is not stopped.
const WINDOW_MS: u64 = 10_000;

/// The partitions that a map's policy has moved again since the last reason.
#[derive(Debug, Default)]
pub(super) struct OscillationDetector {
    /// The last transaction that gave the policy a reason.
    last_reason: Zxid,
    moved_again: BTreeMap<PartitionId, RepeatedMove>,
}

/// The last plan that has moved a partition again.
#[derive(Debug)]
struct RepeatedMove {
    /// The token of the owner from which the plan took the partition.
    token: Zxid,
    /// When the question for that plan was asked.
    asked_at: Tick,
}

impl OscillationDetector {
    /// Creates a detector that counts only the moves after the transaction `last_reason`.
    pub(super) fn since(last_reason: Zxid) -> Self {
        Self {
            last_reason,
            moved_again: BTreeMap::new(),
        }
    }

    /// Records a valid plan of the policy, whose question was asked at `asked_at`. Returns a partition that
    /// oscillates, if there is one. The caller then stops the policy, and does not adopt the plan.
    pub(super) fn observe(
        &mut self,
        view: &impl View,
        map: MapId,
        plan: &Plan,
        asked_at: Tick,
    ) -> Option<PartitionId> {
        if plan.iter().any(|it| it.target.class != Class::Balance) {
            // The end of a member's offline delay, and each completed repair, change which placement is
            // balanced. Neither is a change of a member, so a correct policy would seem to have no reason.
            *self = Self::since(view.zxid());
        }
        for planned in plan {
            let Some(token) = self.token_from_balancing(view, map, planned) else {
                continue;
            };
            let partition = planned.partition;
            if let Some(earlier) = self.moved_again.get(&partition) {
                if earlier.token == token {
                    // The earlier move has not happened yet, for example because it waits for the budget.
                    // Planning it once more is not a further move.
                    continue;
                }
                if asked_at < earlier.asked_at.plus_millis(WINDOW_MS) {
                    return Some(partition);
                }
            }
            self.moved_again
                .insert(partition, RepeatedMove { token, asked_at });
        }
        None
    }

    /// Returns the token of a planned partition's owner, if a move for balance has promoted that owner since
    /// the last reason. The policy is not to blame for an operator's move or a failover, and may undo them.
    fn token_from_balancing(
        &self,
        view: &impl View,
        map: MapId,
        planned: &Planned,
    ) -> Option<Zxid> {
        // The plan's own copy of the owner saves the look-up for most partitions of a large plan.
        if planned.target.owner?.token <= self.last_reason {
            return None;
        }
        let assignment = &view.partition(map, planned.partition)?.assignment;
        let token = assignment.owner?.token;
        (assignment.why == MoveReason::Balance && token > self.last_reason).then_some(token)
    }
}
