//! Asks a map's policy for a plan (rules R37, R69).
//!
//! A *question* is one call to the policy, with the map as tables. To *gather* it is to copy the partitions
//! into those tables, which takes several of the leader's turns for a large map. The planner's *generation*
//! rises with each change that a plan can depend on, so it shows whether the copy is still of one state.
//! The *trigger* is the word that names the reason for the question to the policy.
//!
//! A *follow-up* is the question after the moves of the last plan have ended. If it *verifies*, the policy
//! must have nothing more to balance, and is stopped otherwise. So a question must not verify if the policy
//! has any new reason for a move. The map's *breaker* records that its policy is stopped.
//!
//! A *turn* is the time in which the leader lets one controller work. *Hints* are inputs that only this leader's memory
//! has: the *loads* that members report, and the *births*, which are the creation times of partitions.

use folkmoot_proto::partition::{MapRecord, PolicyConfig};
use folkmoot_proto::{MapId, access};

use super::input::PlanInput;
use super::planner::{PartialQuestion, PendingQuestion};
use crate::partitions::moves::outcomes::FAILED_MOVE_MS;
use crate::partitions::{Controller, STEPS_PER_TXN};
use crate::policy::client::Asker;
use crate::policy::{PolicyCall, PolicyWorld};
use crate::state::View;
use crate::turn::Turn;

/// Number of partitions that one turn gathers. Copying a partition costs less than executing its step.
const GATHERED_PER_TURN: usize = 8 * STEPS_PER_TXN;
/// Number of times that the gathering can begin again because something has changed.
const RESTARTS_MAX: u32 = 3;

impl Controller {
    /// Gathers as much of a question as one turn allows, and sends it once it is complete. The controller
    /// calls it when a plan is needed, and again while `Planner::gathers` holds. `verifies` is whether a
    /// follow-up that verifies is due. It counts only in the turn in which a question begins.
    pub(super) fn ask_policy(
        &mut self,
        turn: &mut impl Turn,
        map: MapId,
        record: &MapRecord,
        policy: &PolicyConfig,
        verifies: bool,
    ) {
        assert!(
            record.breaker.is_none(),
            "the stopped policy of map {map} is asked"
        );
        assert!(
            self.planner.pending.is_none(),
            "the policy of map {map} is asked before its last answer is handled"
        );
        let mut question = match self.planner.gathering.take() {
            Some(question) if self.can_continue(&question, policy) => question,
            // An abandoned question has consumed its request for a plan. But the change that has outdated it
            // has made a new request, whose trigger the new question takes.
            abandoned => PartialQuestion {
                restarts: abandoned.map_or(0, |it| it.restarts + 1),
                ..self.begin_question(turn, map, record, policy, verifies)
            },
        };
        let is_complete = question.input.gather(turn.view(), GATHERED_PER_TURN);
        question.input.gather_loads(&self.loads.ranges);
        if is_complete {
            self.send_question(turn, map, record, question);
        } else {
            self.planner.gathering = Some(question);
        }
    }

    /// Returns whether the gathering of a question continues in this turn. Otherwise, it begins again.
    fn can_continue(&self, question: &PartialQuestion, policy: &PolicyConfig) -> bool {
        // After a change, the tables would mix two states of the map.
        let is_current = question.generation == self.planner.generation();
        // But if something changes in every turn, a question that takes several turns would never be
        // complete. It then continues as an outdated one, and another question follows it.
        let has_restarted_enough = question.restarts >= RESTARTS_MAX;
        // The answer of a policy that was replaced would be discarded in any case.
        (is_current || has_restarted_enough) && question.policy == *policy
    }

    /// Returns a question that has the map's members, and no partition yet. It consumes the request for a
    /// plan, so that a later request stands for a later change.
    fn begin_question(
        &mut self,
        turn: &impl Turn,
        map: MapId,
        record: &MapRecord,
        policy: &PolicyConfig,
        verifies: bool,
    ) -> PartialQuestion {
        // A follow-up has no trigger of its own.
        let trigger = self.planner.wanted.take().unwrap_or("request");
        // This question takes the place of the follow-up, except if it is only for loads. Such a question
        // can come while moves are in progress, and the follow-up is still needed after them.
        if trigger != "load" || verifies {
            self.planner.follow_up = None;
        }
        // Policies see only recent failures of moves, so older ones would only take memory.
        let now = turn.log_time();
        self.outcomes
            .failed_moves
            .retain(|_, (_, ended)| now < ended.plus_millis(FAILED_MOVE_MS));
        let input = PlanInput::new(
            turn.view(),
            map,
            record,
            now,
            &self.outcomes.failed_moves,
            self.loads.wants_earlier,
        );
        // The other triggers stand for a changed member or a lost replica, which justify further moves.
        let may_verify = matches!(trigger, "request" | "load");
        PartialQuestion {
            input,
            policy: policy.clone(),
            trigger,
            generation: self.planner.generation(),
            verifies: verifies && may_verify,
            restarts: 0,
        }
    }

    /// Adds the leader's hints to a question that is completely gathered, and sends it to the policy.
    /// The question is then `pending`, and a later turn handles its answer. A map without partitions sends none.
    fn send_question(
        &mut self,
        turn: &mut impl Turn,
        map: MapId,
        record: &MapRecord,
        question: PartialQuestion,
    ) {
        let (mut tables, rows) = question.input.finish(question.trigger);
        if rows.partitions.is_empty() {
            // Policies need not handle a map whose partitions were all dropped. The loads still count as
            // sent, or they would stay due, and request one plan after another.
            self.loads.asked(turn.tick());
            return;
        }
        // The age of a load counts on the active clock, which leaves out the stalls of the leader. Births are
        // on the clock of the log.
        self.loads.add_to(&mut tables, &rows, turn.active());
        self.births.add_to(&mut tables, &rows, turn.log_time());
        // If an operator compares another policy with this one, the trigger starts the next comparison.
        self.planner.last_trigger = Some(question.trigger);
        // Loads that the policy has not seen justify further moves. `asked` marks them as seen.
        let verifies = question.verifies && !self.loads.are_new();
        self.loads.asked(turn.tick());
        // The access document can assign the group to a *team*: the identities that have the same roles.
        // Teams take turns at the thread of the policies, so that a slow policy delays only its own team.
        let group = access::Target::Group(&record.group);
        let call = PolicyCall {
            world: PolicyWorld::Rebalancer,
            digest: question.policy.digest,
            configuration: question.policy.configuration.clone().into_bytes(),
            tables: Some(tables),
            // The map waits for this answer, and not just an operator, as for a preview.
            for_operator: false,
            // This flag is only for failure detectors that share a thread.
            delays_others: false,
            team: turn.view().access().and_then(|it| it.target_team(group)),
        };
        self.planner.pending = Some(PendingQuestion {
            id: turn.ask(Asker::Map(map), call),
            policy: question.policy,
            generation: question.generation,
            asked_at: turn.tick(),
            rows,
            // If a partition has no owner and the answer is late, the kernel's own plan places it.
            has_unowned: self.planner.has_unowned,
            verifies,
        });
    }
}
