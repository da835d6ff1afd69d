//! Previews: plans that an operator asks for, and that are not carried out.
//!
//! The preview of a policy has two steps. [`Maps::preview`] builds the *question*, which is the policy's input.
//! When the policy has answered, [`Preview::describe`] checks the answer as the map's controller would, and
//! describes it in JSON. The kernel's own plan needs no question, so [`kernel_plan`] does both at once.
//!
//! No step changes the map or its controller.
//!
//! In a *frozen* map, the controller begins no moves for balance. The preview of the kernel's plan leaves them out,
//! but that of a policy shows them.

use std::collections::BTreeMap;

use folkmoot_proto::partition::{MapRecord, MemberIndex, PartitionId};
use folkmoot_proto::{LogTime, MapId};
use serde_json::{Value, json};

use super::input::{PlanInput, Rows};
use super::leftovers::Leftovers;
use super::{Plan, Planned, check, fallback, without_frozen_moves};
use crate::partitions::Maps;
use crate::partitions::moves::outcomes::FailedMoves;
use crate::partitions::moves::urgency::Members;
use crate::partitions::ranges::notes::RangeNotes;
use crate::partitions::ranges::proposals;
use crate::partitions::roster::MemberCache;
use crate::policy::{Cells, PolicyAnswer, Table};
use crate::state::View;
use crate::turn::Turn;

/// Maximum size of a preview, in bytes. It travels in one reply.
const PREVIEW_BYTES_MAX: usize = 256 * 1024;
/// Number of a policy's scores that a preview shows.
const SCORES_MAX: usize = 32;
/// Maximum length of a score's name, in characters.
const SCORE_NAME_MAX: usize = 64;

/// A preview that waits for the answer of a policy.
#[derive(Debug)]
pub(crate) struct Preview {
    pub(super) map: MapId,
    /// The members and partitions that the row numbers in the answer stand for.
    pub(super) rows: Rows,
}

impl Maps {
    /// Returns a preview for a group's map with the tables of its question, or none if the group has no map.
    /// `trigger` is the word that names the reason for the question to the policy.
    pub(crate) fn preview(
        &self,
        turn: &impl Turn,
        group: &str,
        trigger: &str,
    ) -> Option<(Preview, Vec<Table>)> {
        let view = turn.view();
        let now = turn.log_time();
        let (map, record) = view.map_of(group)?;
        // Only the controller has the failed moves, the loads and the creation times of ranges. A map that is
        // new or suspended has no controller, and gets its preview without these hints.
        let controller = self.controllers.get(&map);
        let no_failed_moves = FailedMoves::new();
        let failed_moves = controller.map_or(&no_failed_moves, |it| &it.outcomes.failed_moves);
        // The question can go to another policy than the map's own, and that one can need the earlier loads.
        let with_earlier_loads = true;
        let mut input = PlanInput::new(view, map, record, now, failed_moves, with_earlier_loads);
        input.gather(view, usize::MAX);
        if let Some(controller) = controller {
            input.gather_loads(&controller.loads.ranges);
        }
        let (mut tables, rows) = input.finish(trigger);
        if let Some(controller) = controller {
            controller.loads.add_to(&mut tables, &rows, turn.active());
            controller.births.add_to(&mut tables, &rows, now);
        }
        Some((Preview { map, rows }, tables))
    }
}

impl Preview {
    /// Returns the JSON for the operator, once the policy has answered: the moves of the checked plan, or the
    /// `problem` if there is no valid plan.
    pub(crate) fn describe(&self, turn: &impl Turn, answer: PolicyAnswer) -> String {
        let described = match (turn.view().map(self.map), answer) {
            (None, _) => Err("the partition map was removed".to_owned()),
            (_, Err(failure)) => Err(failure.to_string()),
            (Some(record), Ok(answer)) => self.check_and_describe(turn, record, &answer),
        };
        bounded(&described.unwrap_or_else(|problem| json!({ "problem": problem })))
    }

    /// Checks an answer against the present state, and describes its moves, splits and merges. An error is the
    /// reason for which the kernel would refuse it.
    fn check_and_describe(
        &self,
        turn: &impl Turn,
        record: &MapRecord,
        answer: &[Table],
    ) -> Result<Value, String> {
        let view = turn.view();
        let now = turn.log_time();
        let map = self.map;
        let mut members = Members {
            view,
            record,
            roster: &mut MemberCache::for_plan(view, (map, record), now),
        };
        let checked = check::read(answer, &self.rows, map, &mut members, now);
        let notes = RangeNotes::read(view, &record.group);
        let borrowed = Members {
            view,
            record,
            roster: &mut *members.roster,
        };
        let checked = proposals::read(checked?, (answer, &self.rows), (map, &notes), borrowed)?;
        let leftovers = Leftovers::new(record, &self.rows, answer);
        let plan = fallback::complete(map, &mut members, (checked.plan, leftovers), now);
        let described = describe_plan(&plan, answer, map, &mut members, now);
        Ok(checked.proposals.describe_in(described))
    }
}

/// Returns the JSON of the kernel's own plan, for a preview without a policy.
pub(in crate::partitions) fn kernel_plan(
    view: &impl View,
    map: MapId,
    record: &MapRecord,
    now: LogTime,
) -> String {
    let roster = &mut MemberCache::for_plan(view, (map, record), now);
    let plan = without_frozen_moves(record, fallback::plan(view, map, record, roster, now));
    let mut members = Members {
        view,
        record,
        roster,
    };
    bounded(&describe_plan(&plan, &[], map, &mut members, now))
}

/// Returns a description as text. If that is too large for a reply, it returns a `problem` instead, because a
/// text that was cut off would not be JSON.
fn bounded(description: &Value) -> String {
    let text = description.to_string();
    if text.len() <= PREVIEW_BYTES_MAX {
        return text;
    }
    json!({ "problem": "the plan is too large to be shown" }).to_string()
}

/// Describes a checked plan. `answer` has the policy's scores and reasons, and is empty for the kernel's plan.
fn describe_plan(
    plan: &Plan,
    answer: &[Table],
    map: MapId,
    members: &mut Members<'_, impl View>,
    now: LogTime,
) -> Value {
    let moves = Vec::from_iter(plan.iter().map(|it| describe_move(it, members.record)));
    let cost: u64 = plan.iter().map(|it| cost(members.view, map, it)).sum();
    let unplaced = count_unplaced(plan, map, members, now);
    // The kernel can have placed all that the policy has not.
    let reasons = check::unplaced(answer).into_iter().filter(|_| unplaced > 0);
    json!({
        "moves": moves,
        "cost": cost,
        "unplaced": unplaced,
        "unplaced_because": Vec::from_iter(reasons.map(|(reason, _)| reason)),
        "scores": scores(answer),
    })
}

/// Describes one move of a plan, with the names of its members.
fn describe_move(planned: &Planned, record: &MapRecord) -> Value {
    let name = |member: &MemberIndex| record.members.get(member.0 as usize).cloned();
    let target = &planned.target;
    json!({
        "partition": planned.partition,
        "from": target.owner.and_then(|owner| name(&owner.member)),
        "to": Vec::from_iter(target.members.iter().filter_map(name)),
        "reason": target.class.reason(),
        "says": planned.explanation,
    })
}

/// Returns the cost of one move: the partition's `move_cost` for each member that must copy it. A promotion of
/// an existing replica copies nothing, and is free.
fn cost(view: &impl View, map: MapId, planned: &Planned) -> u64 {
    let Some(stored) = view.partition(map, planned.partition) else {
        return 0;
    };
    let replicas = &stored.assignment.replicas;
    let is_new = |member: &&MemberIndex| replicas.iter().all(|it| it.member != **member);
    let copies = planned.target.members.iter().filter(is_new).count();
    stored.spec.move_cost * u64::try_from(copies).unwrap_or(u64::MAX)
}

/// Returns the number of partitions that have too few replicas after a plan. The kernel counts them itself,
/// because a policy need not report them, and a faulty one would hide its own mistakes.
fn count_unplaced(
    plan: &Plan,
    map: MapId,
    members: &mut Members<'_, impl View>,
    now: LogTime,
) -> usize {
    let view = members.view;
    let configured = members.record.config.replicas as usize;
    let planned = BTreeMap::from_iter(plan.iter().map(|it| (it.partition, it.target.replicas)));
    let lacks_replicas = |partition: &PartitionId| {
        // The replicas of a moving partition are about to change, so their present number means nothing.
        let assignment = view.partition(map, *partition).map(|it| &it.assignment);
        let at_rest = assignment.filter(|it| !members.is_moving(it));
        // Replicas on absent members count while those members are expected to return.
        let present = || Some(members.census(*partition, at_rest?, now).places());
        let replicas = planned.get(partition).copied().or_else(present);
        replicas.is_some_and(|replicas| replicas < configured)
    };
    let partitions = view.partitions(map).into_iter();
    partitions.filter(lacks_replicas).count()
}

/// Returns the scores that the policy optimises, before and after its plan; smaller is better. They only inform
/// operators, so a missing or malformed table gives no scores, and no error.
pub(super) fn scores(answer: &[Table]) -> Vec<Value> {
    let Some(table) = answer.iter().find(|table| table.name == "scores") else {
        return Vec::new();
    };
    let numbers = |column| match table.column(column) {
        Some(Cells::F64s(numbers)) => numbers.as_slice(),
        _ => &[],
    };
    let Some(Cells::Strings(names)) = table.column("name") else {
        return Vec::new();
    };
    let rows = names.iter().zip(numbers("before")).zip(numbers("after"));
    let mut scores = Vec::new();
    for ((name, before), after) in rows.take(SCORES_MAX) {
        let name: String = name.chars().take(SCORE_NAME_MAX).collect();
        scores.push(json!({ "name": name, "before": before, "after": after }));
    }
    scores
}
