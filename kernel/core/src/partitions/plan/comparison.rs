//! Compares the plans of two policies for one map, for `folkmoot plugin shadow`. Neither plan is carried out.
//!
//! The *active* policy is the one that plans for the map, and the *candidate* is the one that an operator tries.
//! Each time that the map is planned, both get the same *question*, which is a policy's input. Its *trigger* is
//! the word that names the reason for the plan. If the map has no policy, or that is stopped, the kernel's own
//! plan stands for the active one.
//!
//! A policy is stopped while the map's *breaker* is open, until an operator approves it. A *range* is a partition
//! that covers a span of hashes. A policy can propose to split it, or to merge it into a neighbour.
//!
//! When the answers arrive, moves of the live plan may have begun, and the check would leave their rows out. So
//! both answers are checked on a copy of the map as it was when the question was asked.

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
use crate::partitions::check_map;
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
    /// The members and partitions that the row numbers in the answers stand for.
    rows: Rows,
    /// The copy of the map's record and its partitions.
    state: State,
    /// The limits of the number of ranges, and the merges that wait.
    notes: RangeNotes,
    /// All members of the map, which `state` does not have.
    roster: MemberCache,
    now: LogTime,
}

/// A plan that the kernel would accept.
struct Accepted {
    plan: BTreeMap<PartitionId, Planned>,
    /// The split or merge of each range in words, and the policy's reason for it.
    /// A merge is listed only for the range that is merged into the other one.
    changes: BTreeMap<PartitionId, (String, String)>,
    /// The number of partitions that the policy reports as having too few replicas.
    unplaced: u32,
    scores: Vec<Value>,
}

impl Maps {
    /// Returns the trigger of the last plan for a group's map, but only once. The shadow polls this, and so
    /// makes at most one comparison for each live plan.
    pub(crate) fn take_trigger(&mut self, group: &str, view: &impl View) -> Option<&'static str> {
        let (map, _) = view.map_of(group)?;
        self.controllers.get_mut(&map)?.planner.last_trigger.take()
    }

    /// Begins a comparison. Returns a copy of a group's map, and the tables that both policies get. Returns none
    /// if the group has no map, or one of the map's nodes cannot be decoded.
    pub(crate) fn question(
        &self,
        turn: &impl Turn,
        group: &str,
        trigger: &'static str,
    ) -> Option<(PlanQuestion, Vec<Table>)> {
        // If a node with its members or settings cannot be decoded, a map makes no plans (rule R76). There is
        // then nothing to compare.
        check_map(turn.view(), group).ok()?;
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
    /// Returns the active policy, or none if the kernel plans for the map: it has no policy, or an open breaker
    /// has stopped the policy.
    pub(crate) fn active(&self) -> Option<&PolicyConfig> {
        let record = self.record();
        let policy = record.config.policy.as_ref();
        policy.filter(|_| record.breaker.is_none())
    }

    /// Returns the number of partitions in the question.
    pub(crate) fn len(&self) -> usize {
        self.rows.partitions.len()
    }

    /// Describes how the plans differ once the answers have arrived, or returns none if they agree. `active` is
    /// none if the kernel plans for the map.
    pub(crate) fn compare(
        mut self,
        active: Option<PolicyAnswer>,
        candidate: PolicyAnswer,
    ) -> Option<Value> {
        let active = match active {
            Some(answer) => self.check(answer),
            None => Ok(self.kernel_plan()),
        };
        let candidate = self.check(candidate);
        let mut difference = json!({
            "call": { "plan": self.trigger, "partitions": self.len() },
            "active": summary(&active),
            "candidate": summary(&candidate),
        });
        let (active, candidate) = match (&active, &candidate) {
            (Ok(active), Ok(candidate)) => (active, candidate),
            // Policies that fail in the same way agree.
            (Err(active), Err(candidate)) if active == candidate => return None,
            // Without two plans, no partitions can be compared, and the summaries show the problem.
            _ => return Some(difference),
        };
        let elsewhere = self.placed_differently(active, candidate);
        // Scores and explanations can differ between plans that do the same, and do not count.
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

    /// Returns the map's record in the copy. A question is built only for a map that exists, so it has one.
    fn record(&self) -> &MapRecord {
        let Some(record) = self.state.map(self.map) else {
            panic!("the copy of map {} has no record", self.map);
        };
        record
    }

    /// Checks an answer on the copy, as the controller of the map would. An error is the policy's own failure, or
    /// the reason for which the kernel would refuse the plan.
    fn check(&mut self, answer: PolicyAnswer) -> Result<Accepted, String> {
        let answer = answer.map_err(|failure| failure.to_string())?;
        let record = self.record().clone();
        let mut members = Members {
            view: &self.state,
            record: &record,
            roster: &mut self.roster,
        };
        let checked = check::read(&answer, &self.rows, self.map, &mut members, self.now);
        let checked = checked.and_then(|it| {
            proposals::read(it, (&answer, &self.rows), (self.map, &self.notes), members)
        });
        let checked = checked.map_err(|reason| format!("the kernel refuses the plan: {reason}"))?;
        Ok(Accepted {
            changes: checked.proposals.changes(),
            ..Accepted::new(checked.plan, &answer)
        })
    }

    /// Returns the kernel's own plan for the copy, in place of an answer of the active policy.
    fn kernel_plan(&mut self) -> Accepted {
        let record = self.record().clone();
        let plan = fallback::plan(&self.state, self.map, &record, &mut self.roster, self.now);
        Accepted::new(plan, &[])
    }

    /// Returns the partitions for which the plans choose another owner, other members, or another split or merge.
    fn placed_differently(&self, active: &Accepted, candidate: &Accepted) -> Vec<PartitionId> {
        // A partition that neither plan names stays where it is in both.
        let planned = [active, candidate]
            .into_iter()
            .flat_map(|it| it.plan.keys().chain(it.changes.keys()));
        let planned: BTreeSet<PartitionId> = planned.copied().collect();
        let differs = |partition: &PartitionId| {
            let by_active = self.members_after(*partition, active);
            let by_candidate = self.members_after(*partition, candidate);
            !same_members(&by_active, &by_candidate)
                || active.change(*partition) != candidate.change(*partition)
        };
        planned.into_iter().filter(differs).collect()
    }

    /// Returns the members of a partition after a plan, the owner first. A plan lists only moves, so any other
    /// partition keeps its members.
    fn members_after(&self, partition: PartitionId, after: &Accepted) -> Vec<MemberIndex> {
        match after.plan.get(&partition) {
            Some(it) => it.target.members.clone(),
            None => self.members_before(partition),
        }
    }

    /// Returns the members that a partition had at the time of the question, the owner first.
    fn members_before(&self, partition: PartitionId) -> Vec<MemberIndex> {
        let record = self.state.partition(self.map, partition);
        record.map_or_else(Vec::new, |record| owner_first(&record.assignment))
    }

    /// Describes one partition on which the plans differ: its members before, and what each plan does and why.
    ///
    /// `now` has the members at the time of the question. `says` is the plan's reason, and is empty if it has none.
    fn describe(&self, partition: PartitionId, active: &Accepted, candidate: &Accepted) -> Value {
        let record = self.record();
        // The members and the record are from the same copy of the map, so each number has an entry.
        let names = |members: Vec<MemberIndex>| -> Vec<&str> {
            let names = members
                .iter()
                .filter_map(|it| record.members.get(it.0 as usize));
            names.map(String::as_str).collect()
        };
        let after = |accepted: &Accepted| {
            // A plan can both move a range and split or merge it. The controller carries out splits and merges
            // before it begins moves, so only that change is shown.
            if let Some((change, says)) = accepted.changes.get(&partition) {
                let members = names(self.members_before(partition));
                return json!({ "members": members, "change": change, "says": says });
            }
            let says = accepted
                .plan
                .get(&partition)
                .map_or("", |it| &it.explanation);
            json!({ "members": names(self.members_after(partition, accepted)), "says": says })
        };
        json!({
            "partition": partition,
            "now": names(self.members_before(partition)),
            "active": after(active),
            "candidate": after(candidate),
        })
    }
}

impl Accepted {
    /// Indexes a checked plan by its partitions, without splits and merges. `answer` has the figures that the
    /// policy reports about it, and is empty for the kernel's own plan.
    fn new(plan: Plan, answer: &[Table]) -> Self {
        let unplaced = answer.iter().find(|table| table.name == "unplaced");
        Self {
            plan: plan.into_iter().map(|it| (it.partition, it)).collect(),
            changes: BTreeMap::new(),
            unplaced: unplaced.map_or(0, |table| table.rows),
            scores: scores(answer),
        }
    }

    /// Returns the split or merge of a range in words, if the plan has one. The policy's reason is not part of
    /// it, because two policies can explain the same change differently.
    fn change(&self, partition: PartitionId) -> Option<&str> {
        let (change, _reason) = self.changes.get(&partition)?;
        Some(change)
    }
}

/// Describes one side of a comparison: the figures of its plan, or the reason why it has none.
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
