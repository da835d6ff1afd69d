//! The questions to a map's policy, and what happens to its answers (rule R37).
//!
//! A plan is optimistic: it records the state that it was based on, and each of its moves begins
//! only if that state still holds. A plan that breaks an invariant is refused as a whole. A policy
//! that keeps failing, or never stops moving partitions, is not asked again until an operator
//! approves it. Meanwhile, the kernel's own plan finds owners for partitions that have none.

pub(super) mod check;
pub(super) mod comparison;
pub(super) mod decliners;
pub(super) mod fallback;
pub(super) mod input;
pub(super) mod preview;
mod turns;

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::access;
use folkmoot_proto::partition::{
    Breaker, MapRecord, MemberIndex, MoveReason, Owner, PartitionId, PolicyConfig,
};
use folkmoot_proto::{MapId, Tick, Zxid};

use self::check::CheckedPlan;
use self::input::{PlanInput, Rows};
use self::turns::{Checking, FallingBack};
use super::moves::outcomes::FAILED_MOVE_MS;
use super::moves::targets::Targets;
use super::moves::urgency::{Class, Members};
use super::ranges::notes::{self, RangeNotes};
use super::ranges::proposals::{self, Proposals};
use super::{Controller, STEPS_PER_TXN};
use crate::policy::client::{Asker, BackOff};
use crate::policy::{PolicyAnswer, PolicyCall, PolicyCallId, PolicyFailure, PolicyWorld};
use crate::state::{Speculative, View};
use crate::transaction::maps::put_map;
use crate::turn::Turn;

/// Minimum interval between two questions about one map, in milliseconds, so that changes that come
/// together are planned together.
const PAUSE_MS: u64 = 100;
/// Time for which partitions without an owner wait for an answer, in milliseconds. Then the kernel
/// places them.
const UNOWNED_MS: u64 = 3_000;
/// Interval in which a policy can move a partition twice without a new reason, in milliseconds. The
/// third time opens its breaker. Questions because of new loads are this far apart.
const MOVES_ON_MS: u64 = 10_000;
/// Faults in a row after which a policy is no longer asked.
const FAULTS_MAX: u32 = 3;
/// Number of partitions that one turn gathers for a question, for each step that a transaction can
/// have.
const GATHERED_PER_STEP: usize = 8;
/// Number of times that a question can begin again because something has changed. After that, it
/// continues, and another question follows it.
const RESTARTS_MAX: u32 = 3;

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

/// The state of the questions to one map's policy.
#[derive(Debug, Default)]
pub(super) struct Planner {
    /// Incremented when something changes that a plan may depend on.
    generation: u64,
    /// Why a plan is wanted.
    wanted: Option<&'static str>,
    /// Why the last plan was wanted, until a comparison has used it.
    trigger: Option<&'static str>,
    /// Whether a partition has no owner.
    unowned: bool,
    /// The question that is being gathered.
    gathering: Option<PlanInputBuilder>,
    /// The question that waits for an answer.
    asked: Option<Asked>,
    answer: Option<PolicyAnswer>,
    checking: Option<Checking>,
    falling_back: Option<FallingBack>,
    /// The question that follows once all planned moves are completed.
    final_replan: Option<FinalReplan>,
    /// The last transaction that gave the policy a reason to move partitions.
    reason: Zxid,
    /// Partitions that plans moved on without a new reason: the token of the former owner, and the
    /// time of the question.
    moved_on: BTreeMap<PartitionId, (Zxid, Tick)>,
    /// The parts of the policy's splits since the last loads, or the last request of an operator.
    pub(super) unmeasured: BTreeSet<PartitionId>,
    /// No question is asked before this time.
    pause_until: Tick,
    back_off: BackOff,
}

/// A final question once all planned moves are completed, which shows whether the policy has
/// reached its target.
#[derive(Clone, Copy, Debug)]
struct FinalReplan {
    /// The generation of the plan. If it has changed, the policy is asked anyway.
    generation: u64,
    /// Whether no part of the plan was left out, so that nothing remains to be planned.
    is_whole: bool,
}

/// A question that is gathered over several turns.
#[derive(Debug)]
struct PlanInputBuilder {
    question: PlanInput,
    choice: PolicyConfig,
    trigger: &'static str,
    generation: u64,
    verifies: bool,
    /// How often it began again because something had changed.
    restarts: u32,
}

/// A question that waits for an answer.
#[derive(Debug)]
struct Asked {
    id: PolicyCallId,
    choice: PolicyConfig,
    generation: u64,
    at: Tick,
    rows: Rows,
    /// Whether there are partitions without an owner that the kernel has not placed.
    unowned: bool,
    /// Whether all planned moves are completed, so that there should be no further ones.
    verifies: bool,
}

impl Planner {
    /// Returns a number that changes with everything that a plan may depend on.
    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// Creates the planner of a new leader, which asks for a plan first. Moves that the former
    /// leader had planned and not begun are planned again.
    pub(super) fn starting(zxid: Zxid) -> Self {
        Self {
            reason: zxid,
            wanted: Some("request"),
            ..Self::default()
        }
    }

    /// Requests a new plan after a change of members or of the map. This is a reason for a policy
    /// to move any partition again.
    pub(super) fn changed_by(&mut self, zxid: Zxid, trigger: &'static str) {
        self.reason = zxid;
        self.moved_on.clear();
        self.changed(trigger);
    }

    /// Records which partitions a plan moves on from where an earlier plan has put them. Returns
    /// one that was also moved on a short time ago, if there is one. The final question alone does
    /// not detect all policies that move partitions forever, because other questions can come in
    /// between.
    fn moves_on(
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
    pub(super) fn changed(&mut self, trigger: &'static str) {
        self.generation += 1;
        self.wanted = Some(trigger);
        self.final_replan = None;
    }

    /// Requests a new plan for a partition that has no owner and waits for no member.
    pub(super) fn unowned(&mut self) {
        self.unowned = true;
        self.changed("leave");
    }

    /// Requests a new plan for a partition with too few replicas.
    pub(super) fn under_replicated(&mut self) {
        self.changed("leave");
    }

    /// Requests a new plan, because a target no longer matches the current state.
    pub(super) fn target_outdated(&mut self) {
        self.changed("request");
    }

    /// Returns why the last plan was wanted, unless that was returned before.
    pub(super) fn take_trigger(&mut self) -> Option<&'static str> {
        self.trigger.take()
    }

    /// Returns whether a question is being gathered.
    pub(super) fn gathers(&self) -> bool {
        self.gathering.is_some()
    }

    /// Records new loads. They are a reason for further moves, so the final question is dropped,
    /// unless a part of the plan was left out.
    pub(super) fn measured(&mut self) {
        self.unmeasured.clear();
        self.final_replan = self.final_replan.filter(|replan| !replan.is_whole);
    }

    /// Returns when the planner has work if no input arrives before.
    pub(super) fn due(&self) -> Option<Tick> {
        match &self.asked {
            Some(_) if self.answer.is_some() => Some(Tick::ZERO),
            Some(asked) if asked.unowned || self.unowned => Some(asked.at.plus_millis(UNOWNED_MS)),
            Some(_) => None,
            None => self.wanted.map(|_| self.ask_after()),
        }
    }

    /// Returns when the policy can be asked again.
    fn ask_after(&self) -> Tick {
        self.pause_until.max(self.back_off.until())
    }

    /// Handles the answer to a question, unless another one was asked since.
    pub(super) fn answered(&mut self, id: PolicyCallId, answer: PolicyAnswer) {
        if self.asked.as_ref().is_some_and(|asked| asked.id == id) {
            self.answer = Some(answer);
        }
    }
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

    /// Gathers as much of a question as one turn allows, and asks it once it is complete. Returns
    /// false if there is more to gather.
    fn ask_for_plan(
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

    fn take_answer(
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

/// Removes moves that must not begin: in a frozen map, nothing moves for balance.
/// Once the map is no longer frozen, there is another plan.
pub(super) fn held_back(record: &MapRecord, mut plan: Plan) -> Plan {
    plan.retain(|it| !record.frozen || it.target.class != Class::Balance);
    plan
}
