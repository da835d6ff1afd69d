//! The *leftovers* of a policy's plan, for which the kernel plans itself (rules R37, R41).
//!
//! A partition must not stay without an owner, or on a member that has given it back, because a policy has
//! left it out. The question visits every partition anyway, and notes those with such a *need*. If the plan
//! meets all needs, nothing else is visited. Otherwise, the *fallback* adds its moves to the plan.
//!
//! A policy can also *refuse* a partition, by reporting it as unplaced. Released policies do that to keep it from
//! unsuitable members. So unless the map has the setting `holds_data`, which no release has, a refusal stands
//! while a member with room accepts partitions: the policy has then had a choice.

use std::collections::BTreeSet;

use folkmoot_proto::partition::{Assignment, MapRecord, Owner, PartitionId};
use folkmoot_proto::{LogTime, MapId};

use super::Plan;
use super::check::u32s;
use super::fallback::Scope;
use super::input::Rows;
use super::oscillation::OscillationDetector;
use super::planner::{FollowUp, PendingQuestion, UNOWNED_MS};
use crate::mutation::{self, Mutation};
use crate::partitions::Controller;
use crate::partitions::roster::MemberCache;
use crate::policy::{Cells, Table};
use crate::state::View;
use crate::turn::Turn;

/// The partitions of a question that need a move, and have none.
#[derive(Debug, Default)]
pub(in crate::partitions) struct Needs {
    unowned: Vec<PartitionId>,
    /// Those with an owner, and with a replica that was given back and can be replaced.
    given_back: Vec<PartitionId>,
}

impl Needs {
    /// Notes a partition of the question, if it has a need. `roster` has all members.
    pub(super) fn note(
        &mut self,
        partition: PartitionId,
        assignment: &Assignment,
        roster: &MemberCache,
        now: LogTime,
    ) {
        if roster.is_moving(assignment, now) && roster.stalled(assignment, now).is_none() {
            return;
        }
        let is_valid = |owner: Owner| {
            let facts = roster.known().get(&owner.member);
            facts.is_some_and(|it| it.incarnation == Some(owner.incarnation))
        };
        let decliners = roster.decliners(partition);
        let mut replicas = assignment.replicas.iter();
        if !assignment.owner.is_some_and(is_valid) {
            self.unowned.push(partition);
        } else if replicas.any(|it| decliners.contains(&it.member)) {
            self.given_back.push(partition);
        }
    }
}

/// The partitions that the kernel plans for, unless the policy's plan moves them.
#[derive(Debug, Default)]
pub(super) struct Leftovers {
    pub(super) needs: BTreeSet<PartitionId>,
    /// The partitions whose refusal the kernel respects.
    pub(super) refused: BTreeSet<PartitionId>,
}

impl Leftovers {
    /// Compares the `rows` of a question with its answer.
    pub(super) fn new(record: &MapRecord, rows: &Rows, answer: &[Table]) -> Self {
        // A member that gives a partition back usually still serves it. That can wait for a policy's next step.
        let given_back = rows.needs.given_back.iter().filter(|_| !asks_again(answer));
        let unowned = rows.needs.unowned.iter();
        let unowned = unowned.filter(|_| !mutation::is_on(Mutation::UnplacedStaysUnowned));
        let unplaced = answer.iter().find(|table| table.name == "unplaced");
        let unplaced = unplaced.filter(|_| record.data.holds_data.is_none());
        let numbers = unplaced.and_then(|table| u32s(table, "partition").ok().flatten());
        let partition = |number: &u32| Some(rows.partitions.get(*number as usize)?.0);
        Self {
            needs: unowned.chain(given_back).copied().collect(),
            refused: numbers
                .into_iter()
                .flatten()
                .filter_map(partition)
                .collect(),
        }
    }
}

/// Returns whether a policy asks for another call.
fn asks_again(answer: &[Table]) -> bool {
    let again = answer.iter().find(|table| table.name == "again");
    let after = again.and_then(|table| table.column("after"));
    matches!(after, Some(Cells::U64s(after)) if !after.is_empty())
}

impl Controller {
    /// Makes the moves of a policy's plan the only targets, together with the kernel's moves for its leftovers.
    /// `answer` has the tables that the plan was read from.
    pub(super) fn adopt(
        &mut self,
        turn: &impl Turn,
        (map, record): (MapId, &MapRecord),
        question: &PendingQuestion,
        (plan, answer): (Plan, &[Table]),
    ) {
        let leftovers = Leftovers::new(record, &question.rows, answer);
        let has_needs = !leftovers.needs.is_empty();
        // After a change, another question follows, and the policy may find better places than the kernel.
        // But a map that changes during each question must not keep its leftovers.
        let now = turn.tick();
        let since = self.planner.needs_since.take().unwrap_or(now);
        let can_wait = !self.is_current(question) && now < since.plus_millis(UNOWNED_MS);
        if !has_needs || can_wait {
            self.planner.needs_since = has_needs.then_some(since);
            return self.replace_targets(record, plan);
        }
        self.replace_targets(record, Plan::new());
        self.begin_fallback_with(turn, map, record, Scope::Leftovers, |fallback| {
            fallback.complete(plan, leftovers);
        });
    }

    /// Records that the kernel has added moves to a plan of the planner's `generation`, or may do so later.
    pub(super) fn ask_after_leftovers(&mut self, view: &impl View, generation: u64) {
        // The policy has not chosen these places, and may correct them. That must not count against it. Its
        // next answer also renews the reasons that operators see for unplaced partitions.
        self.planner.oscillation = OscillationDetector::since(view.zxid());
        self.planner.follow_up = Some(FollowUp {
            generation,
            verifies: false,
        });
    }
}
