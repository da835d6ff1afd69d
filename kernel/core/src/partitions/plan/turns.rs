//! The check of an answer, and the kernel's own plan. For a large map, both take several turns, in
//! which they see the members as they were in the first one (rule R68).

use folkmoot_proto::MapId;
use folkmoot_proto::partition::MapRecord;

use super::super::Controller;
use super::super::roster::MemberCache;
use super::check::{CheckedPlan, PlanCheck};
use super::fallback::OwnPlan;
use super::input::Rows;
use super::{FinalReplan, held_back};
use crate::partitions::moves::urgency::{Class, Members};
use crate::policy::Table;
use crate::state::View;
use crate::turn::Turn;

#[derive(Debug)]
pub(super) struct Checking {
    check: PlanCheck,
    roster: MemberCache,
}

#[derive(Debug)]
pub(super) struct FallingBack {
    own: OwnPlan,
    roster: MemberCache,
    generation: u64,
}

impl Controller {
    /// Returns whether a plan is being made, checked or sorted. No planned move begins meanwhile.
    pub(in crate::partitions) fn is_planning(&self) -> bool {
        self.planner.checking.is_some()
            || self.planner.falling_back.is_some()
            || !self.targets.is_sorted()
    }

    /// Begins or continues the check of an answer. Its last turn returns the result, and the present members.
    pub(super) fn check_answer(
        &mut self,
        turn: &impl Turn,
        (map, record): (MapId, &MapRecord),
        answer: (&[Table], &Rows),
    ) -> Option<(Result<CheckedPlan, String>, MemberCache)> {
        let (view, now) = (turn.view(), turn.log_time());
        let present = || MemberCache::for_plan(view, (map, record), now);
        let is_first = self.planner.checking.is_none();
        let Checking { check, roster } = self.planner.checking.get_or_insert_with(|| {
            let roster = present();
            let check = PlanCheck::new(roster.known(), now);
            Checking { check, roster }
        });
        let checked = check.advance(
            answer,
            map,
            Members {
                view,
                record,
                roster,
            },
        )?;
        let ended = self.planner.checking.take().filter(|_| is_first);
        Some((checked, ended.map_or_else(present, |it| it.roster)))
    }

    /// Begins the kernel's own plan, for everything that it covers or only for partitions without an
    /// owner.
    pub(super) fn fall_back(
        &mut self,
        turn: &impl Turn,
        map: (MapId, &MapRecord),
        unowned_only: bool,
    ) {
        let (view, now) = (turn.view(), turn.log_time());
        let roster = MemberCache::for_plan(view, map, now);
        self.planner.falling_back = Some(FallingBack {
            own: OwnPlan::new(roster.known(), (view.zxid(), now), unowned_only),
            roster,
            generation: self.planner.generation,
        });
        self.continue_own_plan(turn, map);
    }

    /// Continues that plan, and uses it once it is complete. Returns false if it needs another turn.
    pub(super) fn continue_own_plan(
        &mut self,
        turn: &impl Turn,
        (map, record): (MapId, &MapRecord),
    ) -> bool {
        let view = turn.view();
        let completes = |FallingBack { own, roster, .. }: &mut FallingBack| {
            own.advance(
                map,
                Members {
                    view,
                    record,
                    roster,
                },
            )
        };
        let Some(FallingBack {
            own, generation, ..
        }) = self.planner.falling_back.take_if(completes)
        else {
            return self.planner.falling_back.is_none();
        };
        let plan = held_back(record, own.plan);
        if own.unowned_only {
            self.add(plan);
        } else {
            // A repair can be the first part of a move.
            let mut classes = plan.iter().map(|it| it.target.class);
            let has_rest =
                own.left_out || classes.any(|it| matches!(it, Class::Repair | Class::Drain));
            self.planner.final_replan = has_rest.then_some(FinalReplan {
                generation,
                is_whole: false,
            });
            self.adopt(plan);
        }
        self.waits_changed(turn);
        true
    }
}
