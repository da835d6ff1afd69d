//! Decides what happens to the answer of a map's policy: the controller adopts its plan, asks again, or stops
//! the policy (rule R37).
//!
//! - A *question* is one call to the policy. It is *outdated* if the map or a member has changed since.
//!   Another question is then already requested.
//! - A plan has moves. Recoveries, repairs and drains restore what is missing, and so come to an end. Moves
//!   for *balance* are optional, and only they can continue forever. *Proposals* are the splits and merges
//!   of ranges in an answer.
//! - A *fault* is an answer that is an error, or an invalid plan.
//! - The *breaker* is a part of the map's record, so it outlasts this leader. While it is open, the policy
//!   gets no question, until an operator approves it.
//! - The *fallback* is the kernel's own plan.
//! - A *follow-up* is one more question after the moves of a plan have ended. It asks for the part that was
//!   left out, or else *verifies* that the policy has nothing more to balance.

use folkmoot_proto::MapId;
use folkmoot_proto::partition::{Breaker, MapRecord};

use super::check::{self, CheckedPlan};
use super::fallback::Scope;
use super::planner::{FollowUp, PendingQuestion};
use super::{Plan, without_frozen_moves};
use crate::partitions::Controller;
use crate::partitions::moves::urgency::{Class, Members};
use crate::partitions::ranges::notes::{self, RangeNotes};
use crate::partitions::ranges::proposals::{self, Proposals};
use crate::policy::{PolicyAnswer, PolicyFailure, Table};
use crate::state::View;
use crate::transaction::maps::put_map;
use crate::turn::Turn;

/// Number of faults in a row that open the breaker.
const FAULTS_MAX: u32 = 3;

impl Controller {
    /// Handles the answer to `question`, both of which the caller has taken from the planner. If the check
    /// of a large plan needs another turn, it puts both back, and that turn calls it again.
    pub(super) fn take_answer(
        &mut self,
        turn: &mut impl Turn,
        map: MapId,
        record: &MapRecord,
        question: PendingQuestion,
        answer: PolicyAnswer,
    ) {
        if record.config.policy.as_ref() != Some(&question.policy) {
            // An operator has replaced or reconfigured the policy since the question. The former policy
            // must not move partitions any more, and its faults must not count against the new one.
            self.planner.checking = None;
            // Partitions that waited for this answer to get an owner wait for the next plan.
            self.planner.has_unowned |= question.has_unowned;
            return self.planner.changed("request");
        }
        let tables = match answer {
            Ok(tables) => tables,
            Err(failure) => {
                self.planner.has_unowned |= question.has_unowned;
                return self.policy_failed(turn, map, record, &failure);
            }
        };
        let Some((checked, mut roster)) =
            self.check_answer(turn, map, record, &tables, &question.rows)
        else {
            self.planner.pending = Some(question);
            self.planner.answer = Some(Ok(tables));
            return;
        };
        // An answer can ask for another call after a delay.
        self.loads.answered(turn.tick(), &tables);
        let view = turn.view();
        let notes = RangeNotes::read(view, &record.group);
        let members = Members {
            view,
            record,
            roster: &mut roster,
        };
        let checked = checked
            .and_then(|it| proposals::read(it, (&tables, &question.rows), (map, &notes), members));
        match checked {
            Ok(checked) => self.take_valid_plan(turn, map, record, &question, checked, &tables),
            // The plan can have been valid for the state in the question. If this counted as a fault, a
            // few changes in a row would stop a correct policy.
            Err(_) if !self.is_current(&question) => {
                assert!(
                    self.planner.wanted.is_some(),
                    "an outdated plan for map {map} is dropped, and no other is requested"
                );
                // If the next question hangs, partitions without an owner must still get the fallback.
                self.planner.has_unowned |= question.has_unowned;
            }
            Err(message) => {
                let kind = "refused".to_owned();
                self.policy_failed(turn, map, record, &PolicyFailure::Fault { kind, message });
            }
        }
    }

    /// Returns whether nothing that a plan can depend on has changed since the question.
    pub(super) fn is_current(&self, question: &PendingQuestion) -> bool {
        question.generation == self.planner.generation()
    }

    /// Adopts a plan that has passed the check, unless it shows that the policy never stops moving
    /// partitions. `tables` is the answer that it was read from.
    fn take_valid_plan(
        &mut self,
        turn: &mut impl Turn,
        map: MapId,
        record: &MapRecord,
        question: &PendingQuestion,
        mut checked: CheckedPlan,
        tables: &[Table],
    ) {
        assert!(
            self.planner.checking.is_none(),
            "a plan for map {map} is adopted before its check has ended"
        );
        self.planner.back_off.succeeded();
        if let Some(evidence) =
            self.find_endless_moves(turn.view(), map, record, question, &checked)
        {
            let reason = format!("it keeps moving partitions: {evidence}");
            return open_breaker(turn, map, Breaker::for_failure(&reason));
        }
        if !record.approved {
            approve_first_plan(turn, map, record, &mut checked);
        }
        let proposals = core::mem::take(&mut checked.proposals);
        let dropped = proposals.carry_out(turn, (map, &record.group), &mut self.planner.unmeasured);
        checked.plan = without_frozen_moves(record, checked.plan);
        self.schedule_follow_up(record, question, &checked);
        self.adopt(turn, (map, record), question, (checked.plan, tables));
        // Operators see why proposals were dropped and partitions are not placed, until the next plan.
        self.targets.dropped = dropped;
        self.targets.unplaced = check::unplaced(tables);
        self.waits_changed(turn);
    }

    /// Returns the evidence, in words for operators, if a valid plan shows that the policy never stops
    /// moving partitions. Such a policy would use up the budget, and interrupt owners forever.
    fn find_endless_moves(
        &mut self,
        view: &impl View,
        map: MapId,
        record: &MapRecord,
        question: &PendingQuestion,
        checked: &CheckedPlan,
    ) -> Option<String> {
        // A correct policy can still have moves in three cases: the map has changed since the question, the
        // policy moves a little at a time, or the check has left out rows because their partitions have
        // changed or are moving.
        let has_excuse = !self.is_current(question) || self.works_in_steps() || checked.left_out;
        // Only moves for balance count. The completed moves can have freed the capacity for a replica that
        // was missing, and that repair is no fault.
        if question.verifies && !has_excuse && balances(&checked.plan) > 0 {
            return Some(format!(
                "{} of {} after its plan was completed",
                checked.plan.len(),
                record.partitions
            ));
        }
        let oscillation = &mut self.planner.oscillation;
        let partition = oscillation.observe(view, map, &checked.plan, question.asked_at)?;
        Some(format!("partition {partition} for the third time"))
    }

    /// Returns whether the last answer has asked for another call. Its plan is then only one step towards
    /// the placement that the policy wants.
    fn works_in_steps(&self) -> bool {
        self.loads.again_at().is_some()
    }

    /// Decides whether a follow-up comes after the moves of a plan that is about to be adopted.
    fn schedule_follow_up(
        &mut self,
        record: &MapRecord,
        question: &PendingQuestion,
        checked: &CheckedPlan,
    ) {
        if !self.is_current(question) {
            // The next question is already requested, and does not wait for these moves.
            return;
        }
        // Nothing else would request a plan for the omitted part, so those partitions would stay put.
        let is_incomplete = checked.left_out || checked.is_partial;
        // If the kernel holds moves back or changes them, the map does not reach the placement that the
        // policy wants. A correct policy then plans further moves, and a verification would stop it.
        let is_obeyed = !record.frozen && !checked.is_overruled;
        // The same holds if the policy has new loads, or has announced further moves.
        let is_last_word = !self.loads.are_new() && !self.works_in_steps();
        // An empty plan needs no verification, and each one would otherwise cause another question.
        let can_verify = !checked.plan.is_empty() && is_obeyed && is_last_word;
        // A repair makes a replica ready, which the policy may then prefer as the owner, in place of an absent one.
        let repairs = checked
            .plan
            .iter()
            .any(|it| it.target.class == Class::Repair);
        if is_incomplete || can_verify {
            self.planner.follow_up = Some(FollowUp {
                generation: question.generation,
                verifies: !is_incomplete && !repairs,
            });
        }
    }

    /// Handles an answer without a usable plan: asks again after a delay, or opens the breaker after too many
    /// faults. The targets of the previous plan stay.
    fn policy_failed(
        &mut self,
        turn: &mut impl Turn,
        map: MapId,
        record: &MapRecord,
        failure: &PolicyFailure,
    ) {
        let planner = &mut self.planner;
        assert!(
            planner.back_off.faults() < FAULTS_MAX,
            "the policy of map {map} was asked after {} faults in a row",
            planner.back_off.faults()
        );
        // The failed question has consumed the request for a plan, which is still needed.
        planner.wanted.get_or_insert("request");
        planner.back_off.failed(turn.tick(), failure);
        if planner.back_off.faults() >= FAULTS_MAX {
            // The breaker takes over from the back-off. Otherwise, the delay would hold up the fallback, and
            // the first fault after an operator's approval would stop the policy again.
            planner.back_off.succeeded();
            open_breaker(turn, map, Breaker::for_failure(&failure.to_string()));
        }
        // After a fault, partitions without an owner do not wait for the next attempt. But a policy that is
        // only loading, as it can be on a new leader, gets one more: the fallback ignores its wishes, so
        // the policy could have to move those partitions again.
        if *failure != PolicyFailure::NotReady {
            self.begin_fallback(turn, map, record, Scope::Unowned);
        }
    }
}

/// Returns the number of a plan's moves that are for balance.
fn balances(plan: &Plan) -> usize {
    let moves = plan.iter();
    moves.filter(|it| it.target.class == Class::Balance).count()
}

/// Handles the first plan after an operator has replaced the map's policy. A wrong choice could move the whole
/// map. So if the plan changes more than the map's `approval_percent`, its optional part is removed, and the
/// breaker opens until an operator approves. A smaller plan approves the policy for all its later plans.
fn approve_first_plan(
    turn: &mut impl Turn,
    map: MapId,
    record: &MapRecord,
    checked: &mut CheckedPlan,
) {
    let changes = balances(&checked.plan) + checked.proposals.count();
    let changes = u64::try_from(changes).unwrap_or(u64::MAX);
    let percent = u64::from(record.config.approval_percent);
    if changes * 100 <= u64::from(record.partitions) * percent {
        return change_map(turn, map, |record| record.approved = true);
    }
    // Recoveries, repairs and drains stay in the plan: availability must not wait for an operator.
    checked.proposals = Proposals::default();
    checked.plan.retain(|it| it.target.class != Class::Balance);
    open_breaker(turn, map, Breaker::for_approval(changes, record.partitions));
}

/// Stops the questions to a map's policy until an operator approves it. `breaker` has the reason.
fn open_breaker(turn: &mut impl Turn, map: MapId, breaker: Breaker) {
    change_map(turn, map, |record| record.breaker = Some(breaker));
}

/// Executes a transaction that changes a map's record, unless the map no longer exists. It reads the record
/// again, so that it undoes no change since the caller's copy.
fn change_map(turn: &mut impl Turn, map: MapId, change: impl FnOnce(&mut MapRecord)) {
    turn.transact(|builder| {
        let Some(mut record) = builder.view().map(map).cloned() else {
            return Ok(());
        };
        change(&mut record);
        if record.breaker.is_some() {
            // A policy reports *hot keys*, whose load is too high for any member. Only its answers update that
            // report, so operators would see an outdated one for as long as the policy is stopped.
            notes::forget_hot_keys(builder, &record.group)?;
        }
        put_map(builder, map, record)
    });
}
