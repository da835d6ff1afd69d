//! The state of the questions to one map's policy.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{MoveReason, PartitionId, PolicyConfig};
use folkmoot_proto::{MapId, Tick, Zxid};

use super::input::{PlanInput, Rows};
use super::turns::{Checking, FallingBack};
use super::{Plan, Planned, UNOWNED_MS};
use crate::partitions::moves::urgency::Class;
use crate::policy::client::BackOff;
use crate::policy::{PolicyAnswer, PolicyCallId};
use crate::state::View;

/// Interval in which a policy can move a partition twice without a new reason, in milliseconds. The
/// third time opens its breaker. Questions because of new loads are this far apart.
const MOVES_ON_MS: u64 = 10_000;

/// The state of the questions to one map's policy.
#[derive(Debug, Default)]
pub(in crate::partitions) struct Planner {
    /// Incremented when something changes that a plan may depend on.
    pub(super) generation: u64,
    /// Why a plan is wanted.
    pub(super) wanted: Option<&'static str>,
    /// Why the last plan was wanted, until a comparison has used it.
    pub(super) trigger: Option<&'static str>,
    /// Whether a partition has no owner.
    pub(super) unowned: bool,
    /// The question that is being gathered.
    pub(super) gathering: Option<PlanInputBuilder>,
    /// The question that waits for an answer.
    pub(super) asked: Option<Asked>,
    pub(super) answer: Option<PolicyAnswer>,
    pub(super) checking: Option<Checking>,
    pub(super) falling_back: Option<FallingBack>,
    /// The question that follows once all planned moves are completed.
    pub(super) final_replan: Option<FinalReplan>,
    /// The last transaction that gave the policy a reason to move partitions.
    pub(super) reason: Zxid,
    /// Partitions that plans moved on without a new reason: the token of the former owner, and the
    /// time of the question.
    pub(super) moved_on: BTreeMap<PartitionId, (Zxid, Tick)>,
    /// The parts of the policy's splits since the last loads, or the last request of an operator.
    pub(in crate::partitions) unmeasured: BTreeSet<PartitionId>,
    /// No question is asked before this time.
    pub(super) pause_until: Tick,
    pub(super) back_off: BackOff,
}

/// A final question once all planned moves are completed, which shows whether the policy has
/// reached its target.
#[derive(Clone, Copy, Debug)]
pub(super) struct FinalReplan {
    /// The generation of the plan. If it has changed, the policy is asked anyway.
    pub(super) generation: u64,
    /// Whether no part of the plan was left out, so that nothing remains to be planned.
    pub(super) is_whole: bool,
}

/// A question that is gathered over several turns.
#[derive(Debug)]
pub(super) struct PlanInputBuilder {
    pub(super) question: PlanInput,
    pub(super) choice: PolicyConfig,
    pub(super) trigger: &'static str,
    pub(super) generation: u64,
    pub(super) verifies: bool,
    /// How often it began again because something had changed.
    pub(super) restarts: u32,
}

/// A question that waits for an answer.
#[derive(Debug)]
pub(super) struct Asked {
    pub(super) id: PolicyCallId,
    pub(super) choice: PolicyConfig,
    pub(super) generation: u64,
    pub(super) at: Tick,
    pub(super) rows: Rows,
    /// Whether there are partitions without an owner that the kernel has not placed.
    pub(super) unowned: bool,
    /// Whether all planned moves are completed, so that there should be no further ones.
    pub(super) verifies: bool,
}

impl Planner {
    /// Returns a number that changes with everything that a plan may depend on.
    pub(in crate::partitions) fn generation(&self) -> u64 {
        self.generation
    }

    /// Creates the planner of a new leader, which asks for a plan first. Moves that the former
    /// leader had planned and not begun are planned again.
    pub(in crate::partitions) fn starting(zxid: Zxid) -> Self {
        Self {
            reason: zxid,
            wanted: Some("request"),
            ..Self::default()
        }
    }

    /// Requests a new plan after a change of members or of the map. This is a reason for a policy
    /// to move any partition again.
    pub(in crate::partitions) fn changed_by(&mut self, zxid: Zxid, trigger: &'static str) {
        self.reason = zxid;
        self.moved_on.clear();
        self.changed(trigger);
    }

    /// Records which partitions a plan moves on from where an earlier plan has put them. Returns
    /// one that was also moved on a short time ago, if there is one. The final question alone does
    /// not detect all policies that move partitions forever, because other questions can come in
    /// between.
    pub(super) fn moves_on(
        &mut self,
        asked_at: Tick,
        view: &impl View,
        map: MapId,
        plan: &Plan,
    ) -> Option<PartitionId> {
        if plan.iter().any(|it| it.target.class != Class::Balance) {
            // The end of an offline delay and each completed repair change what is balanced.
            self.reason = view.zxid();
            self.moved_on.clear();
        }
        let is_recent = |it: &&Planned| {
            it.target
                .owner
                .is_some_and(|owner| owner.token > self.reason)
        };
        for partition in plan.iter().filter(is_recent).map(|it| it.partition) {
            let stored = view.partition(map, partition);
            let stored = stored.filter(|stored| stored.assignment.why == MoveReason::Balance);
            let token = stored.and_then(|stored| Some(stored.assignment.owner?.token));
            let Some(token) = token.filter(|token| *token > self.reason) else {
                continue;
            };
            match self.moved_on.get(&partition) {
                Some((before, _)) if *before == token => {}
                Some((_, at)) if asked_at < at.plus_millis(MOVES_ON_MS) => return Some(partition),
                _ => {
                    self.moved_on.insert(partition, (token, asked_at));
                }
            }
        }
        None
    }

    /// Requests a new plan, because something has changed that a plan may depend on.
    pub(in crate::partitions) fn changed(&mut self, trigger: &'static str) {
        self.generation += 1;
        self.wanted = Some(trigger);
        self.final_replan = None;
    }

    /// Requests a new plan for a partition that has no owner and waits for no member.
    pub(in crate::partitions) fn unowned(&mut self) {
        self.unowned = true;
        self.changed("leave");
    }

    /// Requests a new plan for a partition with too few replicas.
    pub(in crate::partitions) fn under_replicated(&mut self) {
        self.changed("leave");
    }

    /// Requests a new plan, because a target no longer matches the current state.
    pub(in crate::partitions) fn target_outdated(&mut self) {
        self.changed("request");
    }

    /// Returns why the last plan was wanted, unless that was returned before.
    pub(in crate::partitions) fn take_trigger(&mut self) -> Option<&'static str> {
        self.trigger.take()
    }

    /// Returns whether a question is being gathered.
    pub(in crate::partitions) fn gathers(&self) -> bool {
        self.gathering.is_some()
    }

    /// Records new loads. They are a reason for further moves, so the final question is dropped,
    /// unless a part of the plan was left out.
    pub(in crate::partitions) fn measured(&mut self) {
        self.unmeasured.clear();
        self.final_replan = self.final_replan.filter(|replan| !replan.is_whole);
    }

    /// Returns when the planner has work if no input arrives before.
    pub(in crate::partitions) fn due(&self) -> Option<Tick> {
        match &self.asked {
            Some(_) if self.answer.is_some() => Some(Tick::ZERO),
            Some(asked) if asked.unowned || self.unowned => Some(asked.at.plus_millis(UNOWNED_MS)),
            Some(_) => None,
            None => self.wanted.map(|_| self.ask_after()),
        }
    }

    /// Returns when the policy can be asked again.
    pub(super) fn ask_after(&self) -> Tick {
        self.pause_until.max(self.back_off.until())
    }

    /// Handles the answer to a question, unless another one was asked since.
    pub(in crate::partitions) fn answered(&mut self, id: PolicyCallId, answer: PolicyAnswer) {
        if self.asked.as_ref().is_some_and(|asked| asked.id == id) {
            self.answer = Some(answer);
        }
    }
}
