//! Plans where the partitions of a map should be (rule R37). This file decides when to plan, and who plans.
//!
//! - A *policy* is the map's rebalancer, a plugin that runs on another thread. A *question* is one call to
//!   it, with the map as tables. Its *answer* arrives in a later turn, or is a failure.
//! - A *turn* is one bounded piece of the leader's work. Work on a large map takes several turns (rule R68).
//! - A *plan* lists the partitions that should move, each with its [`Target`]. The controller keeps the
//!   targets, and `moves` begins a move for each as the budget allows.
//! - The *class* of a move is its urgency. A recovery finds an owner, a repair replaces a missing replica,
//!   and a drain empties a member. All other moves are for balance.
//! - The *fallback* is the kernel's own plan. It recovers, repairs and drains, but balances nothing. It also
//!   plans for the *leftovers* of a policy's plan: partitions without an owner, and those that were given back.
//! - The *breaker* is a part of the map's record. While it is open, the policy gets no question, and the
//!   fallback plans. It opens if the policy keeps failing or never stops moving partitions, until an
//!   operator approves the policy.
//! - A *follow-up* is one more plan after the moves of the last one have ended. It plans the part that was
//!   left out, or verifies that the policy has nothing more to move.
//!
//! A plan is optimistic: it records the state that it was based on, and each of its moves begins only if
//! that state still holds. A plan that breaks an invariant is refused as a whole.
//!
//! Read `planner` for the state between turns. A plan then passes through `question` and `input`, and
//! through `answer`, `check` and `leftovers`, or else through `fallback`.

mod answer;
pub(super) mod check;
pub(super) mod comparison;
mod counts;
pub(super) mod decliners;
pub(super) mod fallback;
pub(super) mod input;
mod leftovers;
mod oscillation;
mod planner;
pub(super) mod preview;
mod question;
mod turns;

use folkmoot_proto::partition::{MapRecord, MemberIndex, Owner, PartitionId, PolicyConfig};
use folkmoot_proto::{MapId, Tick, Zxid};

use self::fallback::Scope;
pub(super) use self::planner::Planner;
use self::planner::{FollowUp, PendingQuestion};
use super::Controller;
use super::moves::targets::Targets;
use super::moves::urgency::Class;
use crate::state::{Speculative, View};
use crate::turn::Turn;

/// Minimum interval between two plans for one map, in milliseconds, so that changes that come
/// together are planned together.
const PAUSE_MS: u64 = 100;

/// The planned members of a partition, and the state that the plan was based on. If an incarnation or
/// the owner differs when the move is to begin, the move is dropped, and the map is planned again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    /// The planned members that are alive; the first is to own the partition. Never empty.
    pub(super) members: Vec<MemberIndex>,
    /// The incarnations of `members`. A member gets a new one each time that it joins.
    pub(super) incarnations: Vec<Zxid>,
    /// The owner that the plan was based on.
    pub(super) owner: Option<Owner>,
    pub(super) class: Class,
    /// The id of the partition's move, if that has stalled: the partition has no owner, and waits for
    /// members that do not get ready (rule R41). That move gets `members`, and no new one begins.
    pub(super) stalled: Option<Zxid>,
    /// The next owner, if it may be an avoided member, because no other one can own the partition (rule R41).
    pub(super) last_resort: Option<MemberIndex>,
    /// Number of planned replicas, including those on offline members that may return.
    pub(super) replicas: usize,
}

/// The partitions that should move. All others stay where they are.
pub(super) type Plan = Vec<Planned>;

/// One partition of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Planned {
    pub(super) partition: PartitionId,
    pub(super) target: Target,
    /// Within a class, the move with the highest priority begins first.
    pub(super) priority: u32,
    /// The reason for the move, in words for operators.
    pub(super) explanation: String,
}

impl Controller {
    /// Does one turn of planning: continues the work in progress, and then begins a new plan if one is
    /// needed. The leader calls it in each turn of the map, after the transitions of its partitions.
    pub(super) fn plan(&mut self, turn: &mut impl Turn, map: MapId) {
        let Some(mut record) = turn.view().map(map).cloned() else {
            // The map was removed. The next turn drops its controller.
            return;
        };
        self.planner.assert_consistent();
        if self.is_planning() {
            // The fallback, the check of an answer or the sorting of new targets is in progress. Gathering a
            // question and waiting for its answer do not count.
            // No planned move begins during this work. If the pause between two plans ran out meanwhile, the
            // next plan could follow immediately, and the moves of this one would never begin.
            self.planner.pause_until = turn.tick().plus_millis(PAUSE_MS);
        }
        self.continue_fallback(turn, map, &record);
        // The fallback can run while the policy computes, and an answer then waits for its end. Otherwise, the
        // fallback would add its targets to those of the policy's plan, and a partition could get two.
        if self.planner.fallback.is_some() {
            return;
        }
        if let Some(pending) = self.planner.pending.take() {
            match self.planner.answer.take() {
                Some(answer) => self.take_answer(turn, map, &record, pending, answer),
                None => return self.await_answer(turn, map, &record, pending),
            }
            // The answer can have opened the breaker. With the former record, this turn would ask the
            // stopped policy once more, and the fallback would wait for that answer.
            if let Some(present) = turn.view().map(map) {
                record.clone_from(present);
            }
        }
        if self.may_plan(turn.tick()) {
            self.plan_if_needed(turn, map, &record);
        }
        self.planner.assert_consistent();
    }

    /// Keeps waiting for the answer to a question. If a partition has no owner and the answer is overdue,
    /// the fallback places it: a slow policy must not keep a partition unavailable.
    fn await_answer(
        &mut self,
        turn: &impl Turn,
        map: MapId,
        record: &MapRecord,
        mut pending: PendingQuestion,
    ) {
        // A partition can also lose its owner after the question was asked.
        pending.has_unowned |= core::mem::take(&mut self.planner.has_unowned);
        if pending.has_unowned && turn.tick() >= pending.unowned_deadline() {
            // The deadline stays in the past, so each further turn would otherwise plan again.
            pending.has_unowned = false;
            self.begin_fallback(turn, map, record, Scope::Unowned);
        }
        self.planner.pending = Some(pending);
    }

    /// Returns whether this turn may begin a plan, or continue to gather a question.
    fn may_plan(&self, now: Tick) -> bool {
        // The pause and the back-off delay only the beginning of a question.
        let is_paused = now < self.planner.ask_after() && !self.planner.gathers();
        // The step of an unexamined partition can still change it, as a failover does. A plan that
        // came before that step would be outdated immediately.
        !self.agenda.has_work() && !self.is_planning() && !is_paused
    }

    /// Begins a plan if there is a reason for one, or continues the question that is being gathered.
    fn plan_if_needed(&mut self, turn: &mut impl Turn, map: MapId, record: &MapRecord) {
        let configured = record.config.policy.as_ref();
        // The loads and the creation times of partitions are inputs of the next question.
        let digest = configured.map(|policy| policy.digest);
        self.loads.planned_by(turn.view(), digest);
        self.births
            .note(self.record.next_partition, turn.log_time());

        let active = configured.filter(|_| record.breaker.is_none());
        // The fallback ignores loads, so only a policy plans because of them.
        if active.is_some() {
            self.request_plan_for_loads(record, turn.tick());
        }
        let follow_up = self.due_follow_up(turn.view());
        let is_needed =
            self.planner.wanted.is_some() || follow_up.is_some() || self.planner.gathers();
        if !is_needed {
            return;
        }
        match active {
            Some(policy) => self.plan_by_policy(turn, map, record, policy, follow_up),
            None => self.plan_by_fallback(turn, map, record),
        }
        if self.planner.gathers() {
            // The question needs another turn, and must then still find `has_unowned` set.
            return;
        }
        self.planner.has_unowned = false;
        self.planner.pause_until = turn.tick().plus_millis(PAUSE_MS);
    }

    /// Requests a plan if new loads are due, or if the policy has asked to be called again by now.
    fn request_plan_for_loads(&mut self, record: &MapRecord, now: Tick) {
        // New loads lead only to moves for balance, which a frozen map does not make. It still repairs
        // and drains, and a policy that does so a little at a time needs the call that it has asked for.
        let due = match record.frozen {
            true => self.loads.again_at(),
            false => self.loads.due(),
        };
        // A question that is being gathered will include the new loads, so no second one is needed.
        if due.is_some_and(|due| due <= now) && !self.planner.gathers() {
            self.planner.wanted.get_or_insert("load");
        }
    }

    /// Begins or continues a question to the policy. `follow_up` is the follow-up that is due, if any.
    fn plan_by_policy(
        &mut self,
        turn: &mut impl Turn,
        map: MapId,
        record: &MapRecord,
        policy: &PolicyConfig,
        follow_up: Option<FollowUp>,
    ) {
        // If the last question has failed, this one can fail too, so partitions without an owner do not
        // wait for it. A policy that keeps loading would otherwise keep them waiting: it never opens
        // the breaker, and answers before the deadline for them.
        let cannot_wait = self.planner.has_unowned && self.planner.back_off.is_failing();
        // Once for each question is enough, in its first turn.
        if cannot_wait && !self.planner.gathers() {
            self.begin_fallback(turn, map, record, Scope::Unowned);
        }
        let verifies = follow_up.is_some_and(|follow_up| follow_up.verifies);
        self.ask_policy(turn, map, record, policy, verifies);
    }

    /// Begins the fallback for the whole map, which has no policy or an open breaker.
    fn plan_by_fallback(&mut self, turn: &impl Turn, map: MapId, record: &MapRecord) {
        // The policy can have been removed or stopped while a question was gathered. If that question
        // stayed, the controller would always have work.
        self.planner.gathering = None;
        // A follow-up has no trigger of its own.
        self.planner.last_trigger = self.planner.wanted.take().or(Some("request"));
        self.begin_fallback(turn, map, record, Scope::All);
    }

    /// Returns the follow-up of the last plan, once the moves of that plan have ended.
    fn due_follow_up(&self, view: &Speculative) -> Option<FollowUp> {
        let follow_up = self.planner.follow_up?;
        // After a change, a new plan is requested anyway, and can have good reasons for further moves.
        let is_current = follow_up.generation == self.planner.generation();
        // The remaining targets can all wait for capacity that only the omitted part of the plan frees.
        // They would then wait forever for each other. But if no move has ended since the plan, the
        // follow-up would find the same state, and repeat itself.
        let needs_omitted_part =
            !follow_up.verifies && self.targets.has_progressed && self.targets.is_stuck();
        let has_begun_all = self.targets.is_empty() || needs_omitted_part;
        // A transaction in the overlay is executed, but not applied yet. It can be a change that will
        // request a plan, and the policy's moves because of that change would count as a fault.
        let is_at_rest = self.outcomes.is_at_rest() && view.overlay_txns() == 0;
        (is_current && has_begun_all && is_at_rest).then_some(follow_up)
    }

    /// Replaces the targets of the previous plan by those of a plan for the whole map. Moves that have
    /// begun continue.
    fn replace_targets(&mut self, record: &MapRecord, plan: Plan) {
        self.targets = Targets::default();
        self.add_targets(record, plan);
    }

    /// Adds the targets of a plan to the existing ones, so that the next turn can begin their moves.
    fn add_targets(&mut self, record: &MapRecord, mut plan: Plan) {
        for planned in &mut plan {
            let partition = planned.partition;
            // A move without members drops its partition (rule R59), which no plan may do.
            assert!(
                !planned.target.members.is_empty(),
                "the plan gives partition {partition} no member"
            );
            assert!(
                !record.frozen || planned.target.class != Class::Balance,
                "the plan moves partition {partition} of a frozen map for balance"
            );
            // A stalled move already counts towards the limit of moves in progress. If it queued behind
            // a move that waits for that limit, each would wait for the other.
            if planned.target.stalled.is_some() {
                planned.priority = u32::MAX;
            }
        }
        self.planned |= !plan.is_empty();
        self.targets.add(plan);
    }
}

/// Returns the moves of a plan that may begin: a frozen map recovers, repairs and drains, but moves nothing
/// for balance. The others need not be kept, because the end of the freeze requests a new plan.
fn without_frozen_moves(record: &MapRecord, mut plan: Plan) -> Plan {
    plan.retain(|it| !record.frozen || it.target.class != Class::Balance);
    plan
}
