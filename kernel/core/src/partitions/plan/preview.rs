//! Previews: plans that an operator asks for, and that are not carried out.

use std::collections::BTreeMap;

use folkmoot_proto::partition::{MapRecord, MemberIndex, PartitionId};
use folkmoot_proto::{LogTime, MapId};

use super::input::{PlanInput, Rows};
use super::{Plan, check, fallback};
use crate::partitions::moves::outcomes::FailedMoves;
use crate::partitions::moves::urgency::Members;
use crate::partitions::ranges::notes::RangeNotes;
use crate::partitions::ranges::proposals;
use crate::partitions::roster::MemberCache;
use crate::partitions::{Maps, plan};
use crate::policy::{Cells, PolicyAnswer, Table};
use crate::state::View;
use crate::turn::Turn;

/// Maximum size of a preview, in bytes.
const PREVIEW_BYTES_MAX: usize = 256 * 1024;
/// Scores that a preview shows.
const SCORES_MAX: usize = 32;
const SCORE_NAME_MAX: usize = 64;

/// A preview that a policy was asked for.
#[derive(Debug)]
pub(crate) struct Preview {
    pub(in crate::partitions) map: MapId,
    pub(in crate::partitions) rows: Rows,
}

impl Maps {
    /// Returns the question that asks a policy to plan for a group's map, or none if the map does
    /// not exist. `trigger` is the reason for the question.
    pub(crate) fn preview(
        &self,
        turn: &impl Turn,
        group: &str,
        trigger: &str,
    ) -> Option<(Preview, Vec<Table>)> {
        let view = turn.view();
        let (map, record) = view.map_of(group)?;
        let (controller, none) = (self.controllers.get(&map), FailedMoves::new());
        let failed = controller.map_or(&none, |it| &it.failed_moves);
        // Any policy can get this question, so it includes the earlier loads.
        let mut question = PlanInput::new(view, (map, record), turn.log_time(), failed, true);
        question.gather(view, usize::MAX);
        if let Some(controller) = controller {
            question.gather_loads(&controller.loads.ranges);
        }
        let (mut tables, rows) = question.finish(trigger);
        if let Some(controller) = controller {
            controller.loads.add_to(&mut tables, &rows, turn.active());
            controller
                .births
                .add_to(&mut tables, &rows, turn.log_time());
        }
        Some((Preview { map, rows }, tables))
    }
}

impl Preview {
    /// Describes a policy's answer in JSON.
    pub(crate) fn describe(&self, turn: &impl Turn, answer: PolicyAnswer) -> String {
        let view = turn.view();
        let described = match (view.map(self.map), answer) {
            (None, _) => Err("the partition map was removed".to_owned()),
            (_, Err(failure)) => Err(failure.to_string()),
            (Some(record), Ok(answer)) => {
                let (map, now) = (self.map, turn.log_time());
                let roster = &mut MemberCache::for_plan(view, (map, record), now);
                let read = check::read(
                    &answer,
                    &self.rows,
                    map,
                    Members {
                        view,
                        record,
                        roster,
                    },
                    now,
                );
                let notes = RangeNotes::read(view, &record.group);
                let members = Members {
                    view,
                    record,
                    roster,
                };
                let read = read.and_then(|it| {
                    proposals::read(it, (&answer, &self.rows), (map, &notes), members)
                });
                let members = Members {
                    view,
                    record,
                    roster,
                };
                read.map(|read| {
                    read.proposals
                        .describe_in(describe(&read.plan, &answer, map, members, now))
                })
            }
        };
        let described =
            described.unwrap_or_else(|problem| serde_json::json!({ "problem": problem }));
        bounded(&described)
    }
}

/// Describes the kernel's own plan in JSON.
pub(in crate::partitions) fn kernel_plan(
    view: &impl View,
    (map, record): (MapId, &MapRecord),
    now: LogTime,
) -> String {
    let roster = &mut MemberCache::for_plan(view, (map, record), now);
    let plan = fallback::plan(view, (map, record), roster, now);
    let plan = plan::held_back(record, plan);
    bounded(&describe(
        &plan,
        &[],
        map,
        Members {
            view,
            record,
            roster,
        },
        now,
    ))
}

fn bounded(text: &serde_json::Value) -> String {
    let text = text.to_string();
    if text.len() <= PREVIEW_BYTES_MAX {
        return text;
    }
    serde_json::json!({ "problem": "the plan is too large to be shown" }).to_string()
}

/// Describes a plan in JSON, for an operator.
fn describe(
    plan: &Plan,
    answer: &[Table],
    map: MapId,
    mut members: Members<'_, impl View>,
    now: LogTime,
) -> serde_json::Value {
    let Members { view, record, .. } = members;
    let name = |member: &MemberIndex| record.members.get(member.0 as usize).cloned();
    let mut cost = 0_u64;
    let moves: Vec<serde_json::Value> = plan
        .iter()
        .map(|it| {
            let partition = view.partition(map, it.partition);
            let has = partition
                .map(|record| record.assignment.replicas.as_slice())
                .unwrap_or_default();
            let new = it
                .target
                .members
                .iter()
                .filter(|to| has.iter().all(|replica| replica.member != **to));
            let of_one = partition.map_or(0, |record| record.spec.move_cost);
            cost += of_one * u64::try_from(new.count()).unwrap_or(u64::MAX);
            serde_json::json!({
                "partition": it.partition,
                "from": it.target.owner.and_then(|owner| name(&owner.member)),
                "to": it.target.members.iter().filter_map(name).collect::<Vec<_>>(),
                "reason": it.target.class.reason(),
                "says": it.explanation,
            })
        })
        .collect();
    let planned = BTreeMap::from_iter(plan.iter().map(|it| (it.partition, it.target.replicas)));
    // A policy need not report these, and one that is wrong does not.
    let lacks_replicas = |partition: &PartitionId| {
        let stored = view.partition(map, *partition).map(|it| &it.assignment);
        let stored = stored.filter(|it| !members.is_moving(it));
        let mut present = |it| members.standing((*partition, it), now).places();
        let has = planned
            .get(partition)
            .copied()
            .or_else(|| stored.map(&mut present));
        has.is_some_and(|has| has < record.config.replicas as usize)
    };
    let unplaced = view
        .partitions(map)
        .into_iter()
        .filter(lacks_replicas)
        .count();
    serde_json::json!({
        "moves": moves,
        "cost": cost,
        "unplaced": unplaced,
        "unplaced_because": Vec::from_iter(check::unplaced(answer).into_iter().map(|it| it.0)),
        "scores": scores(answer),
    })
}

/// Returns the scores that the policy optimises, before and after its plan; smaller is better.
pub(super) fn scores(answer: &[Table]) -> Vec<serde_json::Value> {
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
    let score = |((name, before), after): ((&String, &f64), &f64)| {
        let name: String = name.chars().take(SCORE_NAME_MAX).collect();
        serde_json::json!({ "name": name, "before": before, "after": after })
    };
    rows.take(SCORES_MAX).map(score).collect()
}
