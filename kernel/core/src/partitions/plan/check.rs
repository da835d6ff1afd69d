//! Reads a rebalancer's answer (`docs/internals/policy-tables.md`), and finds out what it changes.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{MapRecord, MemberIndex, Owner, PartitionId, PartitionRecord};
use folkmoot_proto::{LogTime, MapId, Zxid};

use super::input::{Rows, refusing};
use super::{Plan, Planned, Target};
use crate::mutation::{self, Mutation};
use crate::partitions::VISITS_PER_TURN;
use crate::partitions::assignment::holders;
use crate::partitions::invariants::{Invariants, MemberFacts, PartitionFacts, Placement};
use crate::partitions::moves::urgency::{Class, Members};
use crate::partitions::ranges::proposals::{Proposals, subtract};
use crate::partitions::roster::{MemberCache, MemberView};
use crate::partitions::walks::Walk;
use crate::policy::{Cells, Table};
use crate::state::View;

const UNPLACED_REASONS_MAX: usize = 8;

/// The result of reading a rebalancer's answer.
#[derive(Debug, Default)]
pub(in crate::partitions) struct CheckedPlan {
    /// The plan, without rows that change nothing.
    pub(in crate::partitions) plan: Plan,
    /// Whether rows were left out that may be possible later, because the state has changed since
    /// the question, or the partition is moving to other members.
    pub(super) left_out: bool,
    /// Whether only the urgent part of a row was taken.
    pub(super) is_partial: bool,
    /// Whether a row cannot come true, so that the policy may plan differently after its other moves.
    pub(in crate::partitions) is_overruled: bool,
    /// The capacities that members with limits have left, with their present and their planned replicas.
    pub(in crate::partitions) room: BTreeMap<MemberIndex, Vec<u64>>,
    /// Empty until [`proposals::read`](crate::partitions::ranges::proposals::read) adds them.
    pub(in crate::partitions) proposals: Proposals,
}

/// Reads and checks the plan in a rebalancer's answer. An error names the broken invariant or the
/// malformed table; then no part of the plan is used.
pub(in crate::partitions) fn read(
    answer: &[Table],
    rows: &Rows,
    map: MapId,
    Members {
        view,
        record,
        roster,
    }: Members<'_, impl View>,
    now: LogTime,
) -> Result<CheckedPlan, String> {
    let mut check = PlanCheck::new(roster.known(), now);
    loop {
        if let Some(checked) = check.advance(
            (answer, rows),
            map,
            Members {
                view,
                record,
                roster,
            },
        ) {
            return checked;
        }
    }
}

/// The same over several turns. It first checks the rows, and then counts the weights on each member.
#[derive(Debug)]
pub(in crate::partitions) struct PlanCheck {
    now: LogTime,
    refusing: Vec<MemberIndex>,
    /// The partitions of the rows so far.
    seen: BTreeSet<PartitionId>,
    counting: Walk,
    invariants: Invariants,
    checked: CheckedPlan,
    /// The first problem. The count continues, because splits and merges may still need it.
    problem: Option<String>,
}

impl PlanCheck {
    pub(in crate::partitions) fn new(
        members: &BTreeMap<MemberIndex, MemberView>,
        now: LogTime,
    ) -> Self {
        let limited = members.iter().filter(|(_, it)| !it.capacity.is_empty());
        let room = BTreeMap::from_iter(limited.map(|(at, it)| (*at, it.capacity.clone())));
        Self {
            now,
            refusing: refusing(members),
            seen: BTreeSet::new(),
            counting: if room.is_empty() {
                Walk::END
            } else {
                Walk::START
            },
            invariants: Invariants::new(members.values().map(MemberFacts::from)),
            checked: CheckedPlan {
                room,
                ..CheckedPlan::default()
            },
            problem: None,
        }
    }

    /// Does the work of one turn, and returns the result after the last one.
    pub(in crate::partitions) fn advance(
        &mut self,
        (answer, rows): (&[Table], &Rows),
        map: MapId,
        Members {
            view,
            record,
            roster,
        }: Members<'_, impl View>,
    ) -> Option<Result<CheckedPlan, String>> {
        let state = &mut InState {
            view,
            map,
            record,
            roster,
        };
        if self.problem.is_none() {
            match self.read_rows(answer, rows, state) {
                Ok(VISITS_PER_TURN) => return None,
                read => self.problem = read.err(),
            }
        }
        for (partition, stored) in self.counting.advance(view, map, VISITS_PER_TURN) {
            self.take_room(holders(&stored.assignment).iter(), stored);
            // A policy answers only for the replicas in its question. Moves wait for the room of the others.
            if !stored.assignment.is_dropping() {
                self.invariants
                    .holds(partition, &stored.spec, &rows.shown_on(partition));
            }
        }
        if !self.counting.has_ended() {
            return None;
        }
        let exceeded = self.invariants.check_capacities(state).err();
        let checked = core::mem::take(&mut self.checked);
        Some(
            match self.problem.take().or(exceeded.map(|it| it.to_string())) {
                None => Ok(checked),
                // The policy could not know that a member would be cordoned, or be tried again.
                Some(_) if self.refusing != rows.refusing => Ok(CheckedPlan {
                    left_out: true,
                    room: checked.room,
                    ..CheckedPlan::default()
                }),
                Some(problem) => Err(problem),
            },
        )
    }

    fn take_room<'a>(
        &mut self,
        members: impl Iterator<Item = &'a MemberIndex>,
        partition: &PartitionRecord,
    ) {
        for member in members {
            if let Some(room) = self.checked.room.get_mut(member) {
                subtract(room, &partition.spec.weights);
            }
        }
    }

    /// Checks the next rows of `assign`, and returns their number.
    fn read_rows(
        &mut self,
        answer: &[Table],
        rows: &Rows,
        state: &mut InState<'_, impl View>,
    ) -> Result<usize, String> {
        let Some(assign) = answer.iter().find(|table| table.name == "assign") else {
            return Ok(0);
        };
        let assigned = read_assign(assign, answer, self.seen.len())?;
        let count = assigned.len();
        for row in assigned {
            let Some((partition, owner)) = rows.partitions.get(row.partition as usize).copied()
            else {
                return Err(format!(
                    "assign refers to a missing row {} of partitions",
                    row.partition
                ));
            };
            if !self.seen.insert(partition) {
                return Err(format!("assign has partition {partition} twice"));
            }
            let member = |at: &u32| {
                let member = rows.members.get(*at as usize).copied();
                member.ok_or_else(|| format!("assign refers to a missing row {at} of members"))
            };
            let members = row
                .members
                .iter()
                .map(member)
                .collect::<Result<Vec<_>, _>>()?;
            if let Some(target) = self.target(state, partition, owner, members)? {
                self.checked.plan.push(Planned {
                    partition,
                    target,
                    priority: row.priority,
                    explanation: row.explanation,
                });
            }
        }
        Ok(count)
    }
}

/// A row of `assign`.
struct Assigned {
    partition: u32,
    members: Vec<u32>,
    priority: u32,
    explanation: String,
}

/// Returns as many rows from `first` on as one turn checks.
fn read_assign(table: &Table, answer: &[Table], first: usize) -> Result<Vec<Assigned>, String> {
    let rows = table.rows as usize;
    let partition = u32s(table, "partition")?.ok_or("assign has no column partition")?;
    let members = u32s(table, "members")?.ok_or("assign has no column members")?;
    let offsets = u32s(table, "members.offsets")?.ok_or("assign has no column members.offsets")?;
    let priority = u32s(table, "priority")?;
    let reason = u32s(table, "reason")?;
    let per_row = [Some(partition), priority, reason];
    if per_row
        .into_iter()
        .flatten()
        .any(|cells| cells.len() != rows)
        || offsets.len() != rows + 1
    {
        return Err("the columns of assign differ in length".to_owned());
    }
    let mut assigned = Vec::new();
    for (row, (partition, ends)) in partition
        .iter()
        .zip(offsets.windows(2))
        .enumerate()
        .skip(first)
        .take(VISITS_PER_TURN)
    {
        let range = match *ends {
            [from, to] => from as usize..to as usize,
            _ => 0..0,
        };
        let members = members
            .get(range)
            .ok_or("assign.members.offsets are out of range")?;
        let reason = reason.and_then(|cells| cells.get(row)).copied();
        assigned.push(Assigned {
            partition: *partition,
            members: members.to_vec(),
            priority: priority
                .and_then(|cells| cells.get(row))
                .copied()
                .unwrap_or_default(),
            explanation: reason_text(answer, reason),
        });
    }
    Ok(assigned)
}

pub(in crate::partitions) fn u32s<'a>(
    table: &'a Table,
    name: &str,
) -> Result<Option<&'a [u32]>, String> {
    match table.column(name) {
        None => Ok(None),
        Some(Cells::U32s(cells)) => Ok(Some(cells)),
        Some(_) => Err(format!("{}.{name} is not a column of u32s", table.name)),
    }
}

/// The present placement of a map.
struct InState<'a, V: View> {
    view: &'a V,
    map: MapId,
    record: &'a MapRecord,
    roster: &'a mut MemberCache,
}

impl<V: View> Placement for InState<'_, V> {
    fn replicas(&self) -> usize {
        self.record.config.replicas as usize
    }

    fn member(&mut self, member: MemberIndex) -> MemberFacts<'_> {
        self.facts(member).into()
    }
}

impl<'a, V: View> InState<'a, V> {
    /// Returns a partition that exists, and is not being dropped.
    fn planned(&self, partition: PartitionId) -> Option<&'a PartitionRecord> {
        let record = self.view.partition(self.map, partition);
        record.filter(|record| !record.assignment.is_dropping())
    }

    fn facts(&mut self, member: MemberIndex) -> &MemberView {
        self.roster.member(self.view, self.record, member)
    }

    fn owns(&mut self, owner: Option<Owner>) -> bool {
        owner.is_some_and(|owner| self.facts(owner.member).incarnation == Some(owner.incarnation))
    }
}

impl PlanCheck {
    /// Returns the target that a row describes. `owner` is the partition's owner at the time of the
    /// question. Returns none if the row changes nothing, or if the state has changed since the
    /// question, which is not a fault of the policy.
    fn target(
        &mut self,
        state: &mut InState<'_, impl View>,
        partition: PartitionId,
        owner: Option<Owner>,
        seen: Vec<(MemberIndex, Option<Zxid>)>,
    ) -> Result<Option<Target>, String> {
        let Some(record) = state.planned(partition) else {
            return Ok(None);
        };
        let assignment = &record.assignment;
        let mut as_seen = seen.iter();
        let as_seen = as_seen.all(|(member, seen)| {
            let facts = state.facts(*member);
            // An offline member can have been removed since.
            facts.incarnation == *seen && !facts.name.is_empty()
        });
        let members: Vec<MemberIndex> = seen.into_iter().map(|(member, _)| member).collect();
        if (!as_seen || assignment.owner != owner) && !mutation::is_on(Mutation::StalePlan) {
            // Other rows can count on the room that this one would have made.
            self.invariants.plans(partition, &record.spec, &members);
            self.checked.left_out = true;
            return Ok(None);
        }
        let owner = assignment.owner.map(|owner| owner.member);
        let owns = state.owns(assignment.owner);
        let kept: Vec<MemberIndex> = assignment
            .replicas
            .iter()
            .map(|replica| replica.member)
            .collect();
        let mut spec = Cow::Borrowed(&record.spec);
        let replicas = state.record.config.replicas;
        let is_thawed = spec.frozen
            && !state
                .roster
                .is_frozen((partition, record), replicas, self.now);
        if is_thawed {
            spec.to_mut().frozen = false;
        }
        if spec.allowed.is_empty() && !state.roster.decliners(partition).is_empty() {
            // The policy has seen a list of allowed members, which frees it from the rule for zones.
            spec.to_mut().allowed = state.roster.known().keys().copied().collect();
        }
        let facts = PartitionFacts {
            partition,
            spec: &spec,
            members: &kept,
            owner: owner.filter(|_| owns),
        };
        let checked = self.invariants.check(state, facts, &members);
        checked.map_err(|broken| broken.to_string())?;
        // Offline members that may return get nothing new.
        let mut lives = members.clone();
        lives.retain(|member| state.facts(*member).lives());
        let mut all = Members {
            view: state.view,
            record: state.record,
            roster: &mut *state.roster,
        };
        let standing = all.standing((partition, assignment), self.now);
        if let Some(movement) = assignment
            .movement
            .as_ref()
            .filter(|_| standing.stalled.is_none() && all.is_moving(assignment))
        {
            self.checked.left_out |= !same_members(&movement.target, &lives);
            return Ok(None);
        }
        let mut now = kept.clone();
        now.sort_by_key(|member| Some(*member) != owner);
        let is_same = owns && same_members(&now, &members);
        let admitted = all
            .admit(&standing, (&lives, &record.spec.allowed))
            .filter(|_| !is_same);
        let is_held = is_thawed && matches!(admitted, Some((Class::Balance, _)));
        let next = lives.first().filter(|it| Some(**it) != owner);
        self.checked.is_overruled |= is_held || next.is_some_and(|it| all.facts(*it).cordoned);
        self.checked.is_overruled |= standing.waits || !standing.lagging.is_empty();
        let Some((class, admitted)) = admitted.filter(|_| !is_held) else {
            return Ok(None);
        };
        self.checked.is_overruled |= admitted.len() > lives.len();
        self.checked.is_partial |= class != Class::Balance && !same_members(&admitted, &lives);
        for member in members.iter().filter(|member| !kept.contains(member)) {
            self.invariants.gets_partitions(*member);
        }
        self.take_room(admitted.iter().filter(|it| !kept.contains(it)), record);
        let incarnations = admitted.iter().filter_map(|it| all.facts(*it).incarnation);
        Ok(Some(Target {
            incarnations: incarnations.collect(),
            members: admitted,
            owner: assignment.owner,
            class,
            stalled: standing.stalled,
            replicas: members.len(),
        }))
    }
}

/// Returns whether both have the same members, and the same one first.
pub(in crate::partitions) fn same_members(a: &[MemberIndex], b: &[MemberIndex]) -> bool {
    let rest = |members: &[MemberIndex]| {
        let mut rest: Vec<MemberIndex> = members.iter().skip(1).copied().collect();
        rest.sort_unstable();
        rest
    };
    a.first() == b.first() && rest(a) == rest(b)
}

/// Returns the number of partitions that the policy has not placed, for its most frequent reasons.
pub(in crate::partitions) fn unplaced(answer: &[Table]) -> Vec<(String, u64)> {
    let Some(table) = answer.iter().find(|table| table.name == "unplaced") else {
        return Vec::new();
    };
    let reasons = u32s(table, "reason").ok().flatten().unwrap_or_default();
    let mut counts = BTreeMap::<Option<u32>, u64>::new();
    for row in 0..table.rows as usize {
        *counts.entry(reasons.get(row).copied()).or_default() += 1;
    }
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| core::cmp::Reverse(*count));
    let counts = counts.into_iter().take(UNPLACED_REASONS_MAX);
    counts
        .map(|(row, count)| (reason_text(answer, row), count))
        .collect()
}

/// Returns the beginning of a row of `reasons`.
pub(in crate::partitions) fn reason_text(answer: &[Table], row: Option<u32>) -> String {
    let reasons = answer.iter().find(|table| table.name == "reasons");
    let text = match (reasons.and_then(|table| table.column("text")), row) {
        (Some(Cells::Strings(texts)), Some(row)) => texts.get(row as usize),
        _ => None,
    };
    text.map(|text| text.chars().take(200).collect())
        .unwrap_or_default()
}
