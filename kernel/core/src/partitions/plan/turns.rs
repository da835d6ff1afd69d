//! Spreads two long tasks of a map's controller over several of the leader's turns, so that a large map does
//! not delay other work (rule R68): the check of a policy's answer, and the *fallback*, which is the kernel's
//! own plan.
//!
//! Each task keeps a *roster*, a cache of the members' states from its first turn. It thus treats all
//! partitions alike, even if a member changes meanwhile.
//!
//! A finished plan becomes the controller's *targets*, the moves that wait to begin. A *follow-up* is one more
//! plan after those moves have ended.
//!
//! A *turn* is the time in which the leader lets one controller work. A *question* is one call to the policy. The
//! planner's *generation* rises with each change that a plan can depend on.

use folkmoot_proto::MapId;
use folkmoot_proto::partition::MapRecord;

use super::check::{CheckedPlan, PlanCheck};
use super::fallback::{FallbackPlan, Scope};
use super::input::Rows;
use super::planner::FollowUp;
use super::without_frozen_moves;
use crate::partitions::Controller;
use crate::partitions::moves::urgency::{Class, Members};
use crate::partitions::roster::MemberCache;
use crate::policy::Table;
use crate::state::View;
use crate::turn::Turn;

/// The check of an answer, between two of its turns.
#[derive(Debug)]
pub(super) struct CheckInProgress {
    check: PlanCheck,
    roster: MemberCache,
}

/// The fallback, between two of its turns.
#[derive(Debug)]
pub(super) struct FallbackInProgress {
    fallback: FallbackPlan,
    roster: MemberCache,
    /// The planner's generation in the first turn. It has risen if the map or a member has changed since.
    generation: u64,
}

impl Controller {
    /// Returns whether a plan is being made, checked, or sorted into the targets. No planned move begins
    /// meanwhile, because it could take capacity that the coming plan has counted as free.
    pub(in crate::partitions) fn is_planning(&self) -> bool {
        self.planner.checking.is_some()
            || self.planner.fallback.is_some()
            || !self.targets.is_sorted()
    }

    /// Begins or continues the check of a policy's answer. Returns none if it needs another turn. The last turn
    /// returns the plan or the reason for refusing it, and a roster of the present members.
    ///
    /// The answer names members and partitions by their row numbers in the question, which `rows` resolves.
    pub(super) fn check_answer(
        &mut self,
        turn: &impl Turn,
        map: MapId,
        record: &MapRecord,
        answer: &[Table],
        rows: &Rows,
    ) -> Option<(Result<CheckedPlan, String>, MemberCache)> {
        // An answer waits for the end of the fallback. Otherwise, the fallback would add its targets to those
        // of this plan, and a partition could get two.
        assert!(
            self.planner.fallback.is_none(),
            "an answer for map {map} is checked while the fallback plans"
        );
        let view = turn.view();
        let now = turn.log_time();
        let present_roster = || MemberCache::for_plan(view, (map, record), now);
        let is_first_turn = self.planner.checking.is_none();
        let CheckInProgress { check, roster } = self.planner.checking.get_or_insert_with(|| {
            let roster = present_roster();
            // A roster for a plan has looked up all members, so `known` returns them all.
            let check = PlanCheck::new(roster.known(), now);
            CheckInProgress { check, roster }
        });
        let mut members = Members {
            view,
            record,
            roster,
        };
        let checked = check.advance(answer, rows, map, &mut members)?;
        // Each move is checked again when it begins. But the caller carries out the answer's splits and merges
        // in this turn, so they must not rely on the roster of an earlier one. If this is also the first turn,
        // the roster is current, and need not be built again.
        let roster = match self.planner.checking.take() {
            Some(ended) if is_first_turn => ended.roster,
            _ => present_roster(),
        };
        Some((checked, roster))
    }

    /// Begins the fallback for the partitions in `scope`, and does its first turn. For a small map, that
    /// completes it.
    pub(super) fn begin_fallback(
        &mut self,
        turn: &impl Turn,
        map: MapId,
        record: &MapRecord,
        scope: Scope,
    ) {
        self.begin_fallback_with(turn, map, record, scope, |_| {});
    }

    /// Does the same, after `prepare` has changed the new fallback.
    pub(super) fn begin_fallback_with(
        &mut self,
        turn: &impl Turn,
        map: MapId,
        record: &MapRecord,
        scope: Scope,
        prepare: impl FnOnce(&mut FallbackPlan),
    ) {
        assert!(
            self.planner.fallback.is_none() && self.planner.checking.is_none(),
            "the fallback for map {map} begins while another plan is made or checked"
        );
        let view = turn.view();
        let now = turn.log_time();
        let roster = MemberCache::for_plan(view, (map, record), now);
        let mut fallback = FallbackPlan::new(roster.known(), view.zxid(), now, scope);
        prepare(&mut fallback);
        self.planner.fallback = Some(FallbackInProgress {
            fallback,
            roster,
            generation: self.planner.generation(),
        });
        self.continue_fallback(turn, map, record);
    }

    /// Does one turn of the fallback, if one is in progress. Once its plan is complete, the moves become
    /// targets, and the planner has no fallback any more.
    pub(super) fn continue_fallback(&mut self, turn: &impl Turn, map: MapId, record: &MapRecord) {
        let completes = |running: &mut FallbackInProgress| {
            let mut members = Members {
                view: turn.view(),
                record,
                roster: &mut running.roster,
            };
            running.fallback.advance(map, &mut members)
        };
        let Some(FallbackInProgress {
            fallback,
            generation,
            ..
        }) = self.planner.fallback.take_if(completes)
        else {
            return;
        };
        let mut plan = without_frozen_moves(record, fallback.plan);
        match fallback.scope {
            // The policy is still in charge, so the targets of its last plan must stay.
            Scope::Unowned => self.add_targets(record, plan),
            Scope::Leftovers => {
                if plan.len() > fallback.adopted || fallback.left_out {
                    self.ask_after_leftovers(turn.view(), generation);
                }
                // The kernel only gives an owner. The end of its move must ask the policy for the followers.
                for planned in plan.iter_mut().skip(fallback.adopted) {
                    planned.target.replicas = record.config.replicas as usize;
                }
                self.add_targets(record, plan);
            }
            Scope::All => {
                // A repair or a drain can be only the urgent part of a move, such as one to a pinned
                // member. Without a follow-up, nothing would plan the rest, or the omitted partitions.
                let is_partial = plan
                    .iter()
                    .any(|it| matches!(it.target.class, Class::Repair | Class::Drain));
                self.planner.follow_up = (fallback.left_out || is_partial).then_some(FollowUp {
                    generation,
                    verifies: false,
                });
                self.replace_targets(record, plan);
            }
        }
        self.waits_changed(turn);
    }
}
