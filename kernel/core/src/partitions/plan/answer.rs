//! Handles a policy's answer.

use folkmoot_proto::MapId;
use folkmoot_proto::partition::{Breaker, MapRecord};

use super::check::{self, CheckedPlan};
use super::planner::{Asked, FinalReplan};
use super::{Plan, held_back};
use crate::partitions::Controller;
use crate::partitions::moves::urgency::{Class, Members};
use crate::partitions::ranges::notes::{self, RangeNotes};
use crate::partitions::ranges::proposals::{self, Proposals};
use crate::policy::{PolicyAnswer, PolicyFailure};
use crate::state::View;
use crate::transaction::maps::put_map;
use crate::turn::Turn;

/// Faults in a row after which a policy is no longer asked.
const FAULTS_MAX: u32 = 3;

impl Controller {
    pub(super) fn take_answer(
        &mut self,
        turn: &mut impl Turn,
        (map, record): (MapId, &MapRecord),
        asked: Asked,
        answer: PolicyAnswer,
    ) {
        if record.config.policy.as_ref() != Some(&asked.choice) {
            // The policy has been replaced since.
            self.planner.checking = None;
            self.planner.unowned |= asked.unowned;
            return self.planner.changed("request");
        }
        let tables = match answer {
            Ok(tables) => tables,
            Err(failure) => {
                self.planner.unowned |= asked.unowned;
                return self.failed(turn, (map, record), &failure);
            }
        };
        let Some((plan, mut roster)) =
            self.check_answer(turn, (map, record), (&tables, &asked.rows))
        else {
            (self.planner.asked, self.planner.answer) = (Some(asked), Some(Ok(tables)));
            return;
        };
        self.loads.answered(turn.tick(), &tables);
        let (view, roster) = (turn.view(), &mut roster);
        let notes = RangeNotes::read(view, &record.group);
        let members = Members {
            view,
            record,
            roster,
        };
        let plan =
            plan.and_then(|it| proposals::read(it, (&tables, &asked.rows), (map, &notes), members));
        let is_current = asked.generation == self.planner.generation;
        let CheckedPlan {
            plan,
            left_out,
            is_partial,
            is_overruled,
            mut proposals,
            room: _,
        } = match plan {
            Ok(read) => read,
            // The state that it was asked about has changed: it is asked again.
            Err(_) if !is_current => return,
            Err(reason) => {
                let failure = PolicyFailure::Fault {
                    kind: "refused".to_owned(),
                    message: reason,
                };
                return self.failed(turn, (map, record), &failure);
            }
        };
        self.planner.back_off.succeeded();
        // A policy that asks to be called again moves a little at a time.
        let continues = self.loads.again_at().is_some();
        // Completed moves can have made room for a missing replica, and repairs and drains come to an end.
        let balances = plan.iter().any(|it| it.target.class == Class::Balance);
        if asked.verifies && !continues && is_current && balances && !left_out {
            let reason = format!(
                "it keeps moving partitions: {} of {} after its plan was completed",
                plan.len(),
                record.partitions
            );
            return open_breaker(turn, map, Breaker::for_failure(&reason));
        }
        if let Some(partition) = self.planner.moves_on(asked.at, turn.view(), map, &plan) {
            let reason =
                format!("it keeps moving partitions: partition {partition} for the third time");
            return open_breaker(turn, map, Breaker::for_failure(&reason));
        }
        let plan = match record.approved {
            true => plan,
            false => approve_first(turn, (map, record), plan, &mut proposals),
        };
        let dropped = proposals.carry_out(turn, (map, &record.group), &mut self.planner.unmeasured);
        let plan = held_back(record, plan);
        // While moves are held back, the target is not reached, however often it is planned. New
        // loads are a reason for further moves.
        let is_to_verify = !plan.is_empty()
            && !self.loads.are_new()
            && !continues
            && !record.frozen
            && !is_overruled;
        let left_out = left_out || is_partial;
        if is_current && (left_out || is_to_verify) {
            self.planner.final_replan = Some(FinalReplan {
                generation: asked.generation,
                is_whole: !left_out,
            });
        }
        self.adopt(plan);
        self.targets.dropped = dropped;
        self.targets.unplaced = check::unplaced(&tables);
        self.waits_changed(turn);
    }

    /// Handles a failure of the policy. The kernel finds owners for partitions that have none.
    fn failed(
        &mut self,
        turn: &mut impl Turn,
        (map, record): (MapId, &MapRecord),
        failure: &PolicyFailure,
    ) {
        let planner = &mut self.planner;
        planner.wanted.get_or_insert("request");
        planner.back_off.failed(turn.tick(), failure);
        if planner.back_off.faults() >= FAULTS_MAX {
            planner.back_off.succeeded();
            open_breaker(turn, map, Breaker::for_failure(&failure.to_string()));
        }
        if *failure != PolicyFailure::NotReady {
            self.fall_back(turn, (map, record), true);
        }
    }
}

/// Handles the first plan of a policy. If it moves many partitions, it waits for an operator's
/// approval. Only moves for balance, splits and merges count, and wait.
fn approve_first(
    turn: &mut impl Turn,
    (map, record): (MapId, &MapRecord),
    mut plan: Plan,
    proposals: &mut Proposals,
) -> Plan {
    let moved = plan.iter().filter(|it| it.target.class == Class::Balance);
    let moved = u64::try_from(moved.count() + proposals.count()).unwrap_or(u64::MAX);
    let most = u64::from(record.partitions) * u64::from(record.config.approval_percent);
    if moved * 100 > most {
        *proposals = Proposals::default();
        plan.retain(|it| it.target.class != Class::Balance);
        open_breaker(turn, map, Breaker::for_approval(moved, record.partitions));
    } else {
        change_map(turn, map, |record| record.approved = true);
    }
    plan
}

/// Stops asking a policy, until an operator approves it.
fn open_breaker(turn: &mut impl Turn, map: MapId, breaker: Breaker) {
    change_map(turn, map, |record| record.breaker = Some(breaker));
}

fn change_map(turn: &mut impl Turn, map: MapId, change: impl FnOnce(&mut MapRecord)) {
    turn.transact(|builder| {
        let Some(mut record) = builder.view().map(map).cloned() else {
            return Ok(());
        };
        change(&mut record);
        if record.breaker.is_some() {
            notes::forget_hot_keys(builder, &record.group)?;
        }
        put_map(builder, map, record)
    });
}
