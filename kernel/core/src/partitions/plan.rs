//! The questions to a map's policy, and what happens to its answers (rule R37).
//!
//! A plan is optimistic: it records the state that it was based on, and each of its moves begins
//! only if that state still holds. A plan that breaks an invariant is refused as a whole. A policy
//! that keeps failing, or never stops moving partitions, is not asked again until an operator
//! approves it. Meanwhile, the kernel's own plan finds owners for partitions that have none.

mod answer;
pub(super) mod check;
pub(super) mod comparison;
mod counts;
pub(super) mod decliners;
pub(super) mod fallback;
pub(super) mod input;
mod planner;
pub(super) mod preview;
mod question;
mod turns;

use folkmoot_proto::partition::{MapRecord, MemberIndex, Owner, PartitionId};
use folkmoot_proto::{MapId, Zxid};

use self::planner::FinalReplan;
pub(super) use self::planner::Planner;
use super::Controller;
use super::moves::targets::Targets;
use super::moves::urgency::Class;
use crate::state::{Speculative, View};
use crate::turn::Turn;

/// Minimum interval between two questions about one map, in milliseconds, so that changes that come
/// together are planned together.
const PAUSE_MS: u64 = 100;
/// Time for which partitions without an owner wait for an answer, in milliseconds. Then the kernel
/// places them.
const UNOWNED_MS: u64 = 3_000;

/// The planned members of a partition, and the state that the plan was based on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    /// The planned members that are alive; the first is to own the partition.
    pub(super) members: Vec<MemberIndex>,
    /// The incarnations of `members`.
    pub(super) incarnations: Vec<Zxid>,
    /// The owner that the plan was based on.
    pub(super) owner: Option<Owner>,
    pub(super) class: Class,
    /// The id of the stalled move that is to get these members.
    pub(super) stalled: Option<Zxid>,
    /// Number of planned replicas, including those on offline members that may return.
    pub(super) replicas: usize,
}

pub(super) type Plan = Vec<Planned>;

/// One partition of a plan, with its priority and the policy's explanation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Planned {
    pub(super) partition: PartitionId,
    pub(super) target: Target,
    pub(super) priority: u32,
    pub(super) explanation: String,
}

impl Controller {
    /// Asks for a plan if one is wanted, and handles one that has arrived.
    pub(super) fn plan(&mut self, turn: &mut impl Turn, map: MapId) {
        let Some(record) = turn.view().map(map).cloned() else {
            return;
        };
        if self.is_planning() {
            // The moves of this plan get some time before the next one holds them back.
            self.planner.pause_until = turn.tick().plus_millis(PAUSE_MS);
        }
        if !self.continue_own_plan(turn, (map, &record)) {
            return;
        }
        if let Some(mut asked) = self.planner.asked.take() {
            let Some(answer) = self.planner.answer.take() else {
                asked.unowned |= core::mem::take(&mut self.planner.unowned);
                if asked.unowned && turn.tick() >= asked.at.plus_millis(UNOWNED_MS) {
                    asked.unowned = false;
                    self.fall_back(turn, (map, &record), true);
                }
                self.planner.asked = Some(asked);
                return;
            };
            self.take_answer(turn, (map, &record), asked, answer);
        }
        let rests = turn.tick() < self.planner.ask_after() && !self.planner.gathers();
        if self.has_unexamined() || self.is_planning() || rests {
            return;
        }
        let policy = record.config.policy.as_ref().map(|choice| choice.digest);
        self.loads.planned_by(turn.view(), policy);
        self.births
            .note(self.record.next_partition, turn.log_time());
        let asks = record.config.policy.is_some() && record.breaker.is_none();
        // A frozen map still repairs and drains, which a policy can do a little at a time.
        let due = match record.frozen {
            true => self.loads.again_at(),
            false => self.loads.due(),
        };
        let is_due = due.is_some_and(|due| due <= turn.tick());
        // A question that is being gathered will include the new loads.
        if asks && is_due && !self.planner.gathers() {
            self.planner.wanted.get_or_insert("load");
        }
        let final_replan = self.final_replan(turn.view());
        if self.planner.wanted.is_none() && final_replan.is_none() && !self.planner.gathers() {
            return;
        }
        match record.config.policy.clone() {
            Some(choice) if record.breaker.is_none() => {
                let planner = &self.planner;
                if planner.unowned && planner.back_off.is_failing() && !planner.gathers() {
                    self.fall_back(turn, (map, &record), true);
                }
                let verifies = final_replan.is_some_and(|replan| replan.is_whole);
                if !self.ask_for_plan(turn, (map, &record), choice, verifies) {
                    return;
                }
            }
            _ => {
                self.planner.gathering = None;
                self.planner.trigger = self.planner.wanted.take().or(Some("request"));
                self.fall_back(turn, (map, &record), false);
            }
        }
        self.planner.unowned = false;
        self.planner.pause_until = turn.tick().plus_millis(PAUSE_MS);
    }

    /// Returns the final question if it is due: all planned moves of the current generation are
    /// completed.
    fn final_replan(&self, view: &Speculative) -> Option<FinalReplan> {
        let final_replan = self.planner.final_replan;
        final_replan.filter(|replan| {
            // The part that was left out can be the one that makes room.
            let needs_rest =
                !replan.is_whole && self.targets.has_progressed && self.targets.is_stuck();
            replan.generation == self.planner.generation
                && (self.targets.is_empty() || needs_rest)
                && self.under_way.is_empty()
                && view.overlay_txns() == 0
        })
    }

    /// Replaces the targets of the previous plan.
    fn adopt(&mut self, plan: Plan) {
        self.targets = Targets::default();
        self.add(plan);
    }

    /// Adds targets to the existing ones.
    fn add(&mut self, mut plan: Plan) {
        // A stalled move needs no place, so it must not wait behind one that does.
        for planned in plan.iter_mut().filter(|it| it.target.stalled.is_some()) {
            planned.priority = u32::MAX;
        }
        self.planned |= !plan.is_empty();
        self.targets.add(plan);
    }
}

/// Removes moves that must not begin: in a frozen map, nothing moves for balance.
/// Once the map is no longer frozen, there is another plan.
pub(super) fn held_back(record: &MapRecord, mut plan: Plan) -> Plan {
    plan.retain(|it| !record.frozen || it.target.class != Class::Balance);
    plan
}
