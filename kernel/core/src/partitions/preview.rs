//! Previews: plans that an operator asks for, and that are not carried out.

use folkmoot_proto::partition::MapRecord;
use folkmoot_proto::{LogTime, MapId};

use super::plan_input::{PlanInput, Rows};
use super::roster::MemberCache;
use super::{Maps, fallback, plan, plan_check};
use crate::policy::{PolicyAnswer, Table};
use crate::state::View;
use crate::turn::Turn;

/// Maximum size of a preview, in bytes.
const PREVIEW_BYTES_MAX: usize = 256 * 1024;

/// A preview that a policy was asked for.
#[derive(Debug)]
pub(crate) struct Preview {
    pub(super) map: MapId,
    pub(super) rows: Rows,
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
        let mut question = PlanInput::new(view, (map, record));
        question.gather(view, usize::MAX);
        let replicas = record.config.replicas;
        let (mut tables, rows) = question.finish(replicas, trigger, turn.log_time());
        if let Some(controller) = self.controllers.get(&map) {
            controller.loads.add_to(&mut tables, &rows, turn.active());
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
                let mut roster = MemberCache::default();
                let map = (self.map, record);
                plan_check::read(&answer, &self.rows, view, map, &mut roster, turn.log_time())
                    .map(|read| plan_check::describe(&read.plan, &answer, view, map))
            }
        };
        let described =
            described.unwrap_or_else(|problem| serde_json::json!({ "problem": problem }));
        bounded(&described)
    }
}

/// Describes the kernel's own plan in JSON.
pub(super) fn kernel_plan(
    view: &impl View,
    (map, record): (MapId, &MapRecord),
    now: LogTime,
) -> String {
    let mut roster = MemberCache::default();
    let plan = fallback::plan(view, (map, record), &mut roster, now, false);
    let plan = plan::held_back(record, plan);
    bounded(&plan_check::describe(&plan, &[], view, (map, record)))
}

fn bounded(text: &serde_json::Value) -> String {
    let text = text.to_string();
    if text.len() <= PREVIEW_BYTES_MAX {
        return text;
    }
    serde_json::json!({ "problem": "the plan is too large to be shown" }).to_string()
}
