//! Checks the plan in a policy's answer against the present state of the map, and finds out what it changes
//! (rule R37). The policy is not trusted: a wrong answer is an error, and never a panic.
//!
//! The policy gets a *question*, which shows the map as tables (`docs/internals/policy-tables.md`). Its answer
//! has the table `assign`, with one *row* for each partition to move. A row names its partition and members by
//! their row numbers in the question. The check has three outcomes for a row:
//!
//! - It becomes a move of the plan, or is ignored because it changes nothing.
//! - It is *left out*, because the state has changed since the question. That is not the policy's fault, and
//!   the policy is asked again later.
//! - It is malformed or breaks an invariant. The whole plan is then refused, because its other rows can
//!   depend on this one.
//!
//! A member can declare a *capacity* in several dimensions, of which each replica uses its partition's
//! *weights*. For a large map, the check takes several of the leader's turns (rule R68).

mod row;
mod tables;

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{MemberIndex, PartitionId, PartitionRecord};
use folkmoot_proto::{LogTime, MapId};

use self::row::Row;
use self::tables::read_assign;
pub(in crate::partitions) use self::tables::{reason_text, u32s, unplaced};
use super::input::{Rows, not_accepting};
use super::{Plan, Planned};
use crate::partitions::VISITS_PER_TURN;
use crate::partitions::assignment::holders;
use crate::partitions::invariants::{Invariants, MemberFacts, Placement};
use crate::partitions::moves::urgency::Members;
use crate::partitions::ranges::proposals::{Proposals, subtract};
use crate::partitions::roster::MemberView;
use crate::partitions::walks::Walk;
use crate::policy::Table;
use crate::state::View;

/// The part of a valid answer that the kernel can carry out, and how it differs from the answer.
#[derive(Debug, Default)]
pub(in crate::partitions) struct CheckedPlan {
    /// The plan, without rows that change nothing.
    pub(in crate::partitions) plan: Plan,
    /// Whether rows were left out that may be possible later, because the state has changed since
    /// the question, or the partition is moving to other members.
    pub(super) left_out: bool,
    /// Whether a row combines a repair or a drain with a move for balance, and only the urgent part was taken.
    pub(super) is_partial: bool,
    /// Whether the kernel does not do what a row asks for, even later. The policy may then plan differently
    /// after its other moves, which must not count as moving partitions forever.
    pub(in crate::partitions) is_overruled: bool,
    /// The capacities that members with limits have left, with their present and their planned replicas.
    /// The answer's splits and merges must fit into them.
    pub(in crate::partitions) free_capacity: BTreeMap<MemberIndex, Vec<u64>>,
    /// The answer's splits and merges. Empty until
    /// [`proposals::read`](crate::partitions::ranges::proposals::read) adds them.
    pub(in crate::partitions) proposals: Proposals,
}

/// Checks a whole answer in one turn, for a preview or a comparison. `rows` are those of its question. An error
/// names the broken invariant or the malformed table.
pub(super) fn read(
    answer: &[Table],
    rows: &Rows,
    map: MapId,
    members: &mut Members<'_, impl View>,
    now: LogTime,
) -> Result<CheckedPlan, String> {
    let mut check = PlanCheck::new(members.roster.known(), now);
    loop {
        if let Some(checked) = check.advance(answer, rows, map, members) {
            return checked;
        }
    }
}

/// The check of one answer, between its turns. It first checks the rows, and then adds up the weights of all
/// partitions on each member.
#[derive(Debug)]
pub(super) struct PlanCheck {
    now: LogTime,
    /// The members that accepted no partitions when the check began.
    not_accepting: Vec<MemberIndex>,
    /// The partitions of the rows so far. Each row adds one, so their number is that of the next row.
    seen: BTreeSet<PartitionId>,
    /// The position of the sum of weights among the map's partitions.
    weighing: Walk,
    invariants: Invariants,
    checked: CheckedPlan,
    /// The first problem in a row. The weights are still added up: if [`PlanCheck::finish`] excuses the
    /// problem, the answer's splits and merges need the free capacities.
    problem: Option<String>,
}

impl PlanCheck {
    /// Begins a check, with all members of the map as they are at `now`.
    pub(super) fn new(members: &BTreeMap<MemberIndex, MemberView>, now: LogTime) -> Self {
        let limited = members.iter().filter(|(_, it)| !it.capacity.is_empty());
        let free_capacity =
            BTreeMap::from_iter(limited.map(|(member, it)| (*member, it.capacity.clone())));
        Self {
            now,
            not_accepting: not_accepting(members),
            seen: BTreeSet::new(),
            // Without capacities, no sum can be too large, so a small plan need not visit the whole map.
            weighing: match free_capacity.is_empty() {
                true => Walk::END,
                false => Walk::START,
            },
            invariants: Invariants::new(members.values().map(MemberFacts::from)),
            checked: CheckedPlan {
                free_capacity,
                ..CheckedPlan::default()
            },
            problem: None,
        }
    }

    /// Does the work of one turn. Returns none if it needs another one, with the same `answer` and the same
    /// `rows` of the question. The last turn returns the plan, or the reason for refusing it.
    pub(super) fn advance(
        &mut self,
        answer: &[Table],
        rows: &Rows,
        map: MapId,
        members: &mut Members<'_, impl View>,
    ) -> Option<Result<CheckedPlan, String>> {
        if self.problem.is_none() {
            match self.check_rows(answer, rows, map, members) {
                // This turn has checked its maximum of rows, so further ones can follow. The sum of weights
                // must wait for them, because it skips only the partitions whose rows are checked. Any other
                // planned partition would count twice: on its present and on its planned members.
                Ok(VISITS_PER_TURN) => return None,
                Ok(_) => {}
                Err(problem) => self.problem = Some(problem),
            }
        }
        self.weigh_partitions(members.view, map, rows);
        let has_ended = self.weighing.has_ended();
        has_ended.then(|| self.finish(rows, members))
    }

    /// Checks as many further rows of `assign` as one turn allows, and adds their moves to the plan. Returns
    /// their number, which is 0 once all are checked.
    fn check_rows(
        &mut self,
        answer: &[Table],
        rows: &Rows,
        map: MapId,
        members: &mut Members<'_, impl View>,
    ) -> Result<usize, String> {
        let Some(assign) = answer.iter().find(|table| table.name == "assign") else {
            // A policy that moves nothing may omit the table.
            return Ok(0);
        };
        let first = self.seen.len();
        let assigned = read_assign(assign, answer, first)?;
        let count = assigned.len();
        for raw in assigned {
            let Some(&(partition, shown_owner)) = rows.partitions.get(raw.partition as usize)
            else {
                return Err(format!(
                    "assign refers to a missing row {} of partitions",
                    raw.partition
                ));
            };
            if !self.seen.insert(partition) {
                return Err(format!("assign has partition {partition} twice"));
            }
            let member = |number: &u32| {
                let member = rows.members.get(*number as usize).copied();
                member.ok_or_else(|| format!("assign refers to a missing row {number} of members"))
            };
            let row = Row {
                partition,
                shown_owner,
                members: raw.members.iter().map(member).collect::<Result<_, _>>()?,
            };
            if let Some(target) = self.check_row(map, members, &row)? {
                self.checked.plan.push(Planned {
                    partition,
                    target,
                    priority: raw.priority,
                    explanation: raw.explanation,
                });
            }
        }
        assert_eq!(
            self.seen.len(),
            first + count,
            "the check of a plan for map {map} would repeat or skip rows"
        );
        Ok(count)
    }

    /// Adds the weights of the next partitions, if any are left, to two sums for each member.
    fn weigh_partitions(&mut self, view: &impl View, map: MapId, rows: &Rows) {
        for (partition, stored) in self.weighing.advance(view, map, VISITS_PER_TURN) {
            // The free capacity is the actual one, in which a moving partition uses its source and its target.
            self.use_capacity(holders(&stored.assignment).iter(), stored);
            // The policy is judged only by what its question showed: no partition that is being dropped, and
            // a moving one only at its target. By the actual sum, a correct policy that is asked during moves
            // would be refused and stopped. Each move still waits for the actual capacity before it begins.
            if !stored.assignment.is_dropping() {
                self.invariants
                    .holds(partition, &stored.spec, &rows.shown_on(partition));
            }
        }
    }

    /// Subtracts a partition's weights from the free capacity of each of these members that has limits.
    fn use_capacity<'a>(
        &mut self,
        members: impl Iterator<Item = &'a MemberIndex>,
        partition: &PartitionRecord,
    ) {
        for member in members {
            if let Some(free) = self.checked.free_capacity.get_mut(member) {
                subtract(free, &partition.spec.weights);
            }
        }
    }

    /// Checks the capacities, which need the sums of all weights, and returns the result of the whole check.
    fn finish(
        &mut self,
        rows: &Rows,
        members: &mut Members<'_, impl View>,
    ) -> Result<CheckedPlan, String> {
        let exceeded = self.invariants.check_capacities(members).err();
        let checked = core::mem::take(&mut self.checked);
        assert!(
            checked.plan.len() <= self.seen.len(),
            "{} rows have become {} moves",
            self.seen.len(),
            checked.plan.len()
        );
        let Some(problem) = self.problem.take().or(exceeded.map(|it| it.to_string())) else {
            return Ok(checked);
        };
        if self.not_accepting == rows.not_accepting {
            return Err(problem);
        }
        // Since the question, a member has stopped accepting partitions, or has begun again. That can make a
        // correct plan invalid, and must not count as a fault. All rows are left out instead.
        Ok(CheckedPlan {
            left_out: true,
            free_capacity: checked.free_capacity,
            ..CheckedPlan::default()
        })
    }
}

/// Gives the invariants the facts of a real map. The unit tests of policies give them invented ones.
impl<V: View> Placement for Members<'_, V> {
    fn replicas(&self) -> usize {
        self.record.config.replicas as usize
    }

    fn member(&mut self, member: MemberIndex) -> MemberFacts<'_> {
        self.facts(member).into()
    }
}

/// Returns whether two lists of members describe the same placement of a partition. The first member is the
/// owner, so it must be equal. The order of the followers means nothing.
pub(in crate::partitions) fn same_members(a: &[MemberIndex], b: &[MemberIndex]) -> bool {
    let followers = |members: &[MemberIndex]| {
        let mut followers: Vec<MemberIndex> = members.iter().skip(1).copied().collect();
        followers.sort_unstable();
        followers
    };
    a.first() == b.first() && followers(a) == followers(b)
}
