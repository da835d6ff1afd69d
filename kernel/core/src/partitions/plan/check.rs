//! Reads a rebalancer's answer (`docs/internals/policy-tables.md`), and finds out what it changes.

mod row;
mod tables;

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{MemberIndex, PartitionId, PartitionRecord};
use folkmoot_proto::{LogTime, MapId};

use self::row::InState;
use self::tables::read_assign;
pub(in crate::partitions) use self::tables::{reason_text, u32s, unplaced};
use super::input::{Rows, refusing};
use super::{Plan, Planned};
use crate::partitions::VISITS_PER_TURN;
use crate::partitions::assignment::holders;
use crate::partitions::invariants::{Invariants, MemberFacts};
use crate::partitions::moves::urgency::Members;
use crate::partitions::ranges::proposals::{Proposals, subtract};
use crate::partitions::roster::MemberView;
use crate::partitions::walks::Walk;
use crate::policy::Table;
use crate::state::View;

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

/// Returns whether both have the same members, and the same one first.
pub(in crate::partitions) fn same_members(a: &[MemberIndex], b: &[MemberIndex]) -> bool {
    let rest = |members: &[MemberIndex]| {
        let mut rest: Vec<MemberIndex> = members.iter().skip(1).copied().collect();
        rest.sort_unstable();
        rest
    };
    a.first() == b.first() && rest(a) == rest(b)
}
