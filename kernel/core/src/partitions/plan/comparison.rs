//! The comparison of two plans for the same question (`folkmoot plugin shadow`).
//!
//! When the answers arrive, moves of the live plan may have begun. So both are checked on a copy of
//! the map as it was when the question was asked.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{MapRecord, MemberIndex, PartitionId, PolicyConfig};
use folkmoot_proto::{LogTime, MapId};
use serde_json::{Value, json};

use super::check::same_members;
use super::input::Rows;
use super::preview::{Preview, scores};
use super::{Plan, Planned, check, fallback};
use crate::partitions::Maps;
use crate::partitions::assignment::owner_first;
use crate::partitions::moves::urgency::Members;
use crate::partitions::ranges::notes::RangeNotes;
use crate::partitions::ranges::proposals;
use crate::partitions::roster::MemberCache;
use crate::policy::{PolicyAnswer, Table};
use crate::state::{State, View};
use crate::turn::Turn;

/// Maximum number of partitions that the description of a difference lists. Others are counted.
const LISTED_MAX: usize = 50;

/// A question about a map, and the map as it was then.
#[derive(Debug)]
pub(crate) struct PlanQuestion {
    map: MapId,
    trigger: &'static str,
    rows: Rows,
    state: State,
    notes: RangeNotes,
    /// All members of the map.
    roster: MemberCache,
    now: LogTime,
}

/// A plan that the kernel would accept.
struct Accepted {
    plan: BTreeMap<PartitionId, Planned>,
    /// The splits and merges in words, with their reasons.
    changes: BTreeMap<PartitionId, (String, String)>,
    unplaced: u32,
    scores: Vec<Value>,
}

impl Maps {
    /// Returns why a group's map was last planned, unless that was returned before.
    pub(crate) fn take_trigger(&mut self, group: &str, view: &impl View) -> Option<&'static str> {
        let (map, _) = view.map_of(group)?;
        self.controllers.get_mut(&map)?.planner.take_trigger()
    }

    /// Returns the question that a group's policy gets at the moment, with its input tables.
    pub(crate) fn question(
        &self,
        turn: &impl Turn,
        group: &str,
        trigger: &'static str,
    ) -> Option<(PlanQuestion, Vec<Table>)> {
        let (Preview { map, rows }, tables) = self.preview(turn, group, trigger)?;
        let record = turn.view().map(map)?;
        let roster = MemberCache::for_plan(turn.view(), (map, record), turn.log_time());
        let question = PlanQuestion {
            map,
            trigger,
            rows,
            state: State::with_map_of(turn.view(), map),
            notes: RangeNotes::read(turn.view(), group),
            roster,
            now: turn.log_time(),
        };
        Some((question, tables))
    }
}

impl PlanQuestion {
    /// Returns the active policy, or none if the kernel plans for the map.
    pub(crate) fn active(&self) -> Option<&PolicyConfig> {
        let record = self.record();
        let policy = record.config.policy.as_ref();
        policy.filter(|_| record.breaker.is_none())
    }

    /// Returns the number of partitions of the map.
    pub(crate) fn len(&self) -> usize {
        self.rows.partitions.len()
    }

    /// Describes how the plans differ, or returns none if both put every partition in the same
    /// place. Without an answer of the active policy, the kernel's own plan takes its place.
    pub(crate) fn compare(
        mut self,
        active: Option<PolicyAnswer>,
        candidate: PolicyAnswer,
    ) -> Option<Value> {
        let active = match active {
            Some(answer) => self.check(answer),
            None => self.kernel_plan(),
        };
        let candidate = self.check(candidate);
        let mut difference = json!({
            "call": { "plan": self.trigger, "partitions": self.len() },
            "active": summary(&active),
            "candidate": summary(&candidate),
        });
        let (active, candidate) = match (&active, &candidate) {
            (Ok(active), Ok(candidate)) => (active, candidate),
            (Err(active), Err(candidate)) if active == candidate => return None,
            _ => return Some(difference),
        };
        let elsewhere = self.elsewhere(active, candidate);
        if elsewhere.is_empty() {
            return None;
        }
        if let Some(fields) = difference.as_object_mut() {
            let listed = elsewhere.iter().take(LISTED_MAX);
            let listed = listed.map(|partition| self.describe(*partition, active, candidate));
            fields.insert("elsewhere".to_owned(), json!(elsewhere.len()));
            fields.insert("partitions".to_owned(), listed.collect());
        }
        Some(difference)
    }

    fn record(&self) -> &MapRecord {
        let Some(record) = self.state.map(self.map) else {
            panic!("the copy of map {} has no record", self.map);
        };
        record
    }

    /// Reads an answer, as the controller of the map does.
    fn check(&mut self, answer: PolicyAnswer) -> Result<Accepted, String> {
        let answer = answer.map_err(|failure| failure.to_string())?;
        let record = self.record().clone();
        let members = Members {
            view: &self.state,
            record: &record,
            roster: &mut self.roster,
        };
        let read = check::read(&answer, &self.rows, self.map, members, self.now);
        let members = Members {
            view: &self.state,
            record: &record,
            roster: &mut self.roster,
        };
        let read = read.and_then(|it| {
            proposals::read(it, (&answer, &self.rows), (self.map, &self.notes), members)
        });
        let read = read.map_err(|reason| format!("the kernel refuses the plan: {reason}"))?;
        Ok(Accepted {
            changes: read.proposals.changes(),
            ..Accepted::new(read.plan, &answer)
        })
    }

    fn kernel_plan(&mut self) -> Result<Accepted, String> {
        let record = self.record().clone();
        let (map, roster) = ((self.map, &record), &mut self.roster);
        let plan = fallback::plan(&self.state, map, roster, self.now);
        Ok(Accepted::new(plan, &[]))
    }

    /// Returns the partitions that have another owner, other members or another range after one of the plans.
    fn elsewhere(&self, active: &Accepted, candidate: &Accepted) -> Vec<PartitionId> {
        let planned = [active, candidate]
            .into_iter()
            .flat_map(|it| it.plan.keys().chain(it.changes.keys()));
        let planned: BTreeSet<PartitionId> = planned.copied().collect();
        let differs = |partition: &PartitionId| {
            let (one, other) = (
                self.members(*partition, active),
                self.members(*partition, candidate),
            );
            let [first, second] =
                [active, candidate].map(|it| it.changes.get(partition).map(|(change, _)| change));
            !same_members(&one, &other) || first != second
        };
        planned.into_iter().filter(differs).collect()
    }

    /// Returns the members of a partition after a plan, the owner first.
    fn members(&self, partition: PartitionId, after: &Accepted) -> Vec<MemberIndex> {
        match after.plan.get(&partition) {
            Some(it) => it.target.members.clone(),
            None => self.present(partition),
        }
    }

    /// Returns the present members of a partition, the owner first.
    fn present(&self, partition: PartitionId) -> Vec<MemberIndex> {
        let record = self.state.partition(self.map, partition);
        record.map_or_else(Vec::new, |record| owner_first(&record.assignment))
    }

    fn describe(&self, partition: PartitionId, active: &Accepted, candidate: &Accepted) -> Value {
        let record = self.record();
        let names = |members: Vec<MemberIndex>| -> Vec<&str> {
            let names = members
                .iter()
                .filter_map(|it| record.members.get(it.0 as usize));
            names.map(String::as_str).collect()
        };
        let after = |accepted: &Accepted| {
            if let Some((change, says)) = accepted.changes.get(&partition) {
                let members = names(self.present(partition));
                return json!({ "members": members, "change": change, "says": says });
            }
            let says = accepted
                .plan
                .get(&partition)
                .map_or("", |it| &it.explanation);
            json!({ "members": names(self.members(partition, accepted)), "says": says })
        };
        json!({
            "partition": partition,
            "now": names(self.present(partition)),
            "active": after(active),
            "candidate": after(candidate),
        })
    }
}

impl Accepted {
    fn new(plan: Plan, answer: &[Table]) -> Self {
        let unplaced = answer.iter().find(|table| table.name == "unplaced");
        Self {
            plan: plan.into_iter().map(|it| (it.partition, it)).collect(),
            changes: BTreeMap::new(),
            unplaced: unplaced.map_or(0, |table| table.rows),
            scores: scores(answer),
        }
    }
}

fn summary(plan: &Result<Accepted, String>) -> Value {
    match plan {
        Ok(accepted) => json!({
            "moves": accepted.plan.len(),
            "unplaced": accepted.unplaced,
            "scores": accepted.scores,
        }),
        Err(problem) => json!({ "problem": problem }),
    }
}
