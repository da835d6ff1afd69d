//! The work that has panicked, and the work that the leader leaves undone for that reason (rule R63).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::Tick;
use folkmoot_proto::reply::Refusal;

use crate::mutation::{self, Mutation};
use crate::state::kernel_nodes::{self, SUSPENDED};
use crate::state::{LEVEL_OF_SUSPENSIONS, View};
use crate::transaction::{TransactionBuilder, revocations, suspensions};
use crate::turn::Work;

/// The time within which a second panic suspends a piece of work, in milliseconds.
const STRIKE_MS: u64 = 60_000;
/// The time between two readings of the nodes, in milliseconds.
const REVIEW_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct Suspensions {
    /// The work in progress, or the last one.
    current: Option<Work>,
    /// The time of the last panic of each piece of work.
    strikes: BTreeMap<Work, Tick>,
    /// The suspended work that has a node, with the path of that node.
    logged: BTreeMap<Work, String>,
    /// The suspended work that has none yet. Below the feature level for them, it never gets one.
    unlogged: BTreeSet<Work>,
    /// When the nodes were last read; none if they must be read before the next work.
    reviewed: Option<Tick>,
}

impl Suspensions {
    pub(super) fn contains(&self, work: &Work) -> bool {
        self.logged.contains_key(work) || self.unlogged.contains(work)
    }

    pub(super) fn len(&self) -> usize {
        self.logged.len() + self.unlogged.len()
    }

    pub(super) fn unlogged(&self) -> usize {
        self.unlogged.len()
    }

    /// See [`crate::turn::Turn::attempt`].
    pub(super) fn attempt(&mut self, work: Work) -> bool {
        let may_begin = !self.contains(&work);
        if may_begin {
            self.current = Some(work);
        }
        may_begin
    }

    pub(super) fn current(&self) -> Work {
        self.current.clone().unwrap_or(Work::Connection)
    }

    pub(super) fn has_panicked(&self, work: &Work) -> bool {
        self.strikes.contains_key(work)
    }

    /// Counts a panic. The first one may have come from this leader's own data, which it drops. The
    /// second one suspends the work.
    pub(super) fn strike(&mut self, work: &Work, now: Tick) {
        if *work != Work::Connection && self.strikes.insert(work.clone(), now).is_some() {
            self.suspend(work.clone());
        }
    }

    pub(super) fn suspend(&mut self, work: Work) {
        self.unlogged.insert(work);
        self.review_soon();
    }

    /// Returns whether work was suspended since the last review, which gives it a node.
    pub(super) fn has_unreviewed(&self) -> bool {
        self.reviewed.is_none() && !self.unlogged.is_empty()
    }

    pub(super) fn review_soon(&mut self) {
        self.reviewed = None;
    }

    /// Returns when the nodes must be read again, if they matter.
    pub(super) fn timeout(&self) -> Option<Tick> {
        let reviewed = self.reviewed.filter(|_| self.len() > 0);
        reviewed.map(|at| at.plus_millis(REVIEW_MS))
    }

    pub(super) fn is_review_due(&self, now: Tick) -> bool {
        (self.reviewed).is_none_or(|at| now.millis_since(at) >= REVIEW_MS)
    }

    /// Reads the nodes, and returns the work that is no longer suspended.
    pub(super) fn review(&mut self, view: &impl View, now: Tick) -> Vec<Work> {
        self.reviewed = Some(now);
        let names = view.children(SUSPENDED, None, usize::MAX).into_iter();
        // A later release can have other kinds of work, so a value that cannot be decoded is no error.
        // If the value is damaged instead, its work runs again. It then fails again, which suspends it.
        let read = |name: String| {
            let node = kernel_nodes::suspension(name).holding::<Work>();
            Some((node.read(view).ok()??, node.path().to_owned()))
        };
        let former = core::mem::replace(&mut self.logged, names.filter_map(read).collect());
        (self.unlogged).retain(|work| !self.logged.contains_key(work) && work.has_subject(view));
        self.forget_old_strikes(now);
        let lifted = former.into_keys();
        lifted.filter(|work| !self.contains(work)).collect()
    }

    fn forget_old_strikes(&mut self, now: Tick) {
        // The second attempt of a deletion follows all other deletions, however long those fail.
        let is_recent = |at: &Tick| now.millis_since(*at) < STRIKE_MS;
        let is_node = |work: &Work| matches!(work, Work::Node { .. });
        let nodes_fail = (self.strikes.iter()).any(|(work, at)| is_node(work) && is_recent(at));
        (self.strikes).retain(|work, at| is_recent(at) || (nodes_fail && is_node(work)));
    }

    /// Returns the nodes to create, and those to delete because their subject is gone.
    pub(super) fn changes(&self, view: &impl View) -> Vec<Change> {
        let can_log = view.feature_level() >= LEVEL_OF_SUSPENSIONS
            && !mutation::is_on(Mutation::SuspensionUnlogged);
        let added = self.unlogged.iter().filter(|_| can_log).cloned();
        let gone = self.logged.iter();
        let gone = gone.filter(|(work, _)| !work.has_subject(view));
        let gone = gone.map(|(_, path)| Change::Remove(path.clone()));
        added.map(Change::Add).chain(gone).collect()
    }
}

#[derive(Debug)]
pub(super) enum Change {
    Add(Work),
    Remove(String),
}

impl Change {
    pub(super) fn execute(builder: &mut TransactionBuilder, change: Self) -> Result<(), Refusal> {
        match change {
            Self::Add(work) => {
                // Its later requests wait behind this one, so it could never release its grants.
                if let Work::Request { session, .. } = work {
                    revocations::let_expire(builder, session)?;
                }
                suspensions::add(builder, &work.name(), &work)
            }
            Self::Remove(path) => suspensions::lift(builder, &path, None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r63_the_panic_of_a_deletion_counts_while_other_deletions_fail() {
        let node = |path: &str| Work::Node {
            path: path.to_owned(),
        };
        let at = |millis| Tick::ZERO.plus_millis(millis);
        let mut suspensions = Suspensions::default();
        for work in [node("/a"), Work::Maps] {
            suspensions.strike(&work, at(0));
        }
        suspensions.strike(&node("/b"), at(1));
        for (millis, counts) in [(STRIKE_MS, true), (STRIKE_MS + 1, false)] {
            suspensions.forget_old_strikes(at(millis));
            assert_eq!(suspensions.has_panicked(&node("/a")), counts);
            assert!(!suspensions.has_panicked(&Work::Maps));
        }
    }
}
