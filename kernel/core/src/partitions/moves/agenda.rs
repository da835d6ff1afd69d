//! The partitions of one map that its controller must examine, now or later (rule R68).
//!
//! To *examine* a partition is to run its transition without a report or a request. That finds the steps
//! that have become possible because a member has failed, a setting has changed or a deadline has passed.
//! A map can be too large to examine in one turn, so the controller lists only what may have changed.
//! A needless examination does no harm. A missing one leaves a partition without an owner.

use std::collections::BTreeSet;

use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::{LogTime, MapId};

use crate::partitions::walks::Unlisted;
use crate::partitions::{PopFirstIf as _, STEPS_PER_TXN, VISITS_PER_TURN};
use crate::state::View;

#[derive(Debug)]
pub(in crate::partitions) struct Agenda {
    /// The partitions that may need a step now.
    pub(in crate::partitions) due: BTreeSet<PartitionId>,
    /// Further such partitions, which may be too many to list at once: all of them, or all of a member.
    pub(in crate::partitions) unlisted: Unlisted,
    /// The partitions that may need a step at a later time. An entry stays if its wait ends early.
    later: BTreeSet<(LogTime, PartitionId)>,
    /// The partitions that still had a deadline at their last examination.
    with_deadline: BTreeSet<PartitionId>,
}

impl Agenda {
    /// Creates the agenda of a new controller. It has all partitions, because a former leader may have
    /// left any of them between two steps.
    pub(in crate::partitions) fn with_all_partitions() -> Self {
        Self {
            due: BTreeSet::new(),
            unlisted: Unlisted::all(),
            later: BTreeSet::new(),
            with_deadline: BTreeSet::new(),
        }
    }

    /// Returns whether a partition waits to be examined now.
    pub(in crate::partitions) fn has_work(&self) -> bool {
        !self.due.is_empty() || !self.unlisted.is_empty()
    }

    /// Returns whether a partition waits for a time on the log clock.
    pub(in crate::partitions) fn has_deadline(&self) -> bool {
        !self.with_deadline.is_empty()
    }

    /// Returns the first time at which a partition becomes due.
    pub(in crate::partitions) fn next_time(&self) -> Option<LogTime> {
        self.later.first().map(|(time, _)| *time)
    }

    /// Forgets the deadline of a partition that was removed. No examination would do that.
    pub(in crate::partitions) fn forget(&mut self, partition: PartitionId) {
        self.with_deadline.remove(&partition);
    }

    /// Adds unlisted partitions to the due ones, and those whose time has come. It runs in each turn,
    /// and stops at the limits that keep a turn short.
    pub(super) fn refill(&mut self, view: &impl View, map: MapId, now: LogTime) {
        if self.due.len() < STEPS_PER_TXN {
            self.due
                .extend(self.unlisted.take(view, map, VISITS_PER_TURN));
        }
        while self.due.len() < VISITS_PER_TURN
            && let Some((_, partition)) = self.later.pop_first_if(|(time, _)| *time <= now)
        {
            self.due.insert(partition);
        }
    }

    /// Takes the next partition to examine. If it still has a deadline, its examination sets that again.
    pub(super) fn pop(&mut self) -> Option<PartitionId> {
        let partition = self.due.pop_first()?;
        self.with_deadline.remove(&partition);
        Some(partition)
    }

    /// Records the deadline that an examination has found. One that has passed is not scheduled, or
    /// the partition would be examined in every turn. The caller polls for it instead.
    pub(super) fn set_deadline(&mut self, partition: PartitionId, deadline: LogTime, now: LogTime) {
        self.with_deadline.insert(partition);
        if deadline > now {
            self.later.insert((deadline, partition));
        }
    }
}
