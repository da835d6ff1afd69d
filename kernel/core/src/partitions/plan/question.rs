//! Asks a map's policy for a plan.

use folkmoot_proto::partition::{MapRecord, PolicyConfig};
use folkmoot_proto::{MapId, access};

use super::input::PlanInput;
use super::planner::{Asked, PlanInputBuilder};
use crate::partitions::moves::outcomes::FAILED_MOVE_MS;
use crate::partitions::{Controller, STEPS_PER_TXN};
use crate::policy::client::Asker;
use crate::policy::{PolicyCall, PolicyWorld};
use crate::state::View;
use crate::turn::Turn;

/// Number of partitions that one turn gathers for a question, for each step that a transaction can
/// have.
const GATHERED_PER_STEP: usize = 8;
/// Number of times that a question can begin again because something has changed. After that, it
/// continues, and another question follows it.
const RESTARTS_MAX: u32 = 3;

impl Controller {
    /// Gathers as much of a question as one turn allows, and asks it once it is complete. Returns
    /// false if there is more to gather.
    pub(super) fn ask_for_plan(
        &mut self,
        turn: &mut impl Turn,
        (map, record): (MapId, &MapRecord),
        choice: PolicyConfig,
        verifies: bool,
    ) -> bool {
        let planner = &mut self.planner;
        // If something changes all the time, a question that takes several turns would never be complete.
        let continues = |input: &PlanInputBuilder| {
            (input.generation == planner.generation || input.restarts >= RESTARTS_MAX)
                && input.choice == choice
        };
        let restarts = planner
            .gathering
            .as_ref()
            .map_or(0, |input| input.restarts + 1);
        let mut gathering = match planner.gathering.take().filter(continues) {
            Some(gathering) => gathering,
            None => {
                let trigger = planner.wanted.take().unwrap_or("request");
                // A question because of new loads does not replace the final question.
                if trigger != "load" || verifies {
                    planner.final_replan = None;
                }
                let now = turn.log_time();
                self.failed_moves
                    .retain(|_, (_, at)| now < at.plus_millis(FAILED_MOVE_MS));
                PlanInputBuilder {
                    question: PlanInput::new(
                        turn.view(),
                        (map, record),
                        now,
                        &self.failed_moves,
                        self.loads.wants_earlier,
                    ),
                    choice,
                    trigger,
                    generation: planner.generation,
                    verifies: verifies && matches!(trigger, "request" | "load"),
                    restarts,
                }
            }
        };
        let most = GATHERED_PER_STEP * STEPS_PER_TXN;
        let is_complete = gathering.question.gather(turn.view(), most);
        gathering.question.gather_loads(&self.loads.ranges);
        if !is_complete {
            planner.gathering = Some(gathering);
            return false;
        }
        let (mut tables, rows) = gathering.question.finish(gathering.trigger);
        if rows.partitions.is_empty() {
            // Policies need not handle a map whose partitions were all dropped.
            self.loads.asked(turn.tick());
            return true;
        }
        self.loads.add_to(&mut tables, &rows, turn.active());
        self.births.add_to(&mut tables, &rows, turn.log_time());
        self.planner.trigger = Some(gathering.trigger);
        let verifies = gathering.verifies && !self.loads.are_new();
        self.loads.asked(turn.tick());
        let group = access::Target::Group(&record.group);
        let call = PolicyCall {
            world: PolicyWorld::Rebalancer,
            digest: gathering.choice.digest,
            configuration: gathering.choice.configuration.clone().into_bytes(),
            tables: Some(tables),
            for_operator: false,
            delays_others: false,
            team: turn.view().access().and_then(|it| it.target_team(group)),
        };
        self.planner.asked = Some(Asked {
            id: turn.ask(Asker::Map(map), call),
            choice: gathering.choice,
            generation: gathering.generation,
            at: turn.tick(),
            rows,
            unowned: self.planner.unowned,
            verifies,
        });
        true
    }
}
