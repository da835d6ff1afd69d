//! The wait of a partition without an owner for the best copy of its data (rule R38).
//!
//! Suppose that A stops, B takes writes and stops, and A returns first. If A were promoted, B would
//! copy from it, and the writes would be gone. So a partition without a ready replica goes through
//! three stages, and each one lets replicas in a worse state get ready:
//!
//! 1. `Kept`: it waits for the *holder*, the last owner's member, which has the newest data.
//! 2. `Behind`: it waits for a copy that may have missed writes, first for the one that fell behind last.
//! 3. `Empty`: any member can own it.
//!
//! The *vacancy* is the stored record of this wait. The *offline delay* is the time for which a map
//! waits for an absent member. A member is *avoided* after it has missed a deadline, and *flaps* if
//! it is avoided because it keeps restarting. In a map without *readiness*, the members have their data
//! elsewhere.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use core::cmp::Reverse;

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::ReplicaState::{Behind, Empty, Kept, Ready};
use folkmoot_proto::partition::{Assignment, MemberIndex, OnLoss, Replica, ReplicaState, Vacancy};

use super::super::assignment::replica_on;
use super::{Presence, Situation};
use crate::mutation::{self, Mutation};
use crate::state::LEVEL_OF_REPLICA_STATES;

/// The end of a wait that does not take place.
const LONG_AGO: LogTime = LogTime(0);

/// The stage of a partition's wait for its data.
#[derive(Clone, Copy, Debug)]
pub(in crate::partitions) struct DataWait {
    /// The worst state from which a replica may get ready. `Ready` means that none may.
    pub(super) min_state: ReplicaState,
    /// In the stage `Behind`, the worst [`merit`] with which an outdated replica may get ready.
    min_merit: LogTime,
    /// The end of this stage, if time alone ends it.
    pub(super) until: Option<LogTime>,
}

impl DataWait {
    const NONE: Self = Self::open_ended(Empty);

    /// Returns a stage that lasts until a report, a failure or an operator ends it.
    const fn open_ended(min_state: ReplicaState) -> Self {
        Self {
            min_state,
            min_merit: LONG_AGO,
            until: None,
        }
    }

    const fn timed(min_state: ReplicaState, until: LogTime) -> Self {
        Self {
            min_state,
            min_merit: LONG_AGO,
            until: Some(until),
        }
    }

    const fn for_outdated(min_merit: LogTime, until: Option<LogTime>) -> Self {
        Self {
            min_state: Behind,
            min_merit,
            until,
        }
    }

    /// Returns whether a new, empty replica must not get ready yet.
    pub(in crate::partitions) fn is_waiting(self) -> bool {
        self.min_state > Empty
    }
}

/// The merit of the replica that an operator has chosen.
const CHOSEN: LogTime = LogTime(u64::MAX);

/// Returns the order of outdated replicas, in which the greatest takes over: the time until which it has all
/// writes. Replicas from earlier feature levels have none, and come last.
fn merit(assignment: &Assignment, replica: &Replica) -> LogTime {
    let chosen = assignment.vacancy.as_ref().and_then(|it| it.chosen);
    match chosen == Some(replica.member) {
        true => CHOSEN,
        false if mutation::is_on(Mutation::QuickestCopyWins) => LONG_AGO,
        false => replica.behind_since,
    }
}

impl Situation<'_> {
    /// Returns whether a stage lets a member's replica get ready.
    pub(super) fn may_open(
        &self,
        assignment: &Assignment,
        wait: DataWait,
        member: MemberIndex,
    ) -> bool {
        replica_on(assignment, member).is_some_and(|replica| {
            let state = self.state(assignment, replica);
            let is_passed_over = state == Behind && merit(assignment, replica) < wait.min_merit;
            state >= wait.min_state && !is_passed_over
        })
    }

    /// Returns the stage of a partition's wait. Transitions obey it when a member reports that it is
    /// ready, and plans leave a waiting partition alone.
    pub(in crate::partitions) fn data_wait(&self, assignment: &Assignment) -> DataWait {
        // Any replica can copy the newest data from an owner.
        if self.is_owned(assignment) {
            return DataWait::NONE;
        }
        // The last owner's process may still write, so no copy can be taken as current (rule R34).
        if let Some(until) = self.fenced_until(assignment) {
            return DataWait::timed(Ready, until);
        }
        // A ready replica is about to be promoted, and the others must copy from it (rule R40).
        if self.members_in(assignment, Ready).next().is_some() {
            return DataWait::open_ended(Ready);
        }
        // No member is better than another, even if it has announced its return.
        if self.data.is_stateless() {
            return DataWait::NONE;
        }
        match self.end_of_first_stage(assignment) {
            None => DataWait::open_ended(Kept),
            Some(end) if end > self.now => DataWait::timed(Kept, end),
            Some(end) => self.wait_for_outdated_copy(assignment, end),
        }
    }

    /// Returns whether the partition can have data that no owner serves. If an outdated or empty
    /// replica then gets ready, that is a loss. A follower that was ready already takes over without one.
    /// A partition that never had an owner has no data to lose.
    pub(super) fn has_unserved_data(&self, assignment: &Assignment) -> bool {
        // An owner that reports a failure is removed from the record, and leaves only the vacancy.
        let was_owned = assignment.owner.is_some() || assignment.vacancy.is_some();
        let has_data = self.config.readiness && !self.data.is_stateless();
        has_data && was_owned && !self.is_owned(assignment)
    }

    /// Returns the recorded vacancy, or the one that begins now.
    pub(super) fn vacancy(&self, assignment: &Assignment) -> Vacancy {
        if let Some(recorded) = assignment.vacancy.as_deref() {
            return *recorded;
        }
        // The delay is copied, so that a later restart of the holder cannot change this wait.
        let holder = assignment.owner.map(|owner| self.member(owner.member));
        Vacancy {
            since: self.now,
            restart_delay_ms: holder.and_then(|holder| holder.restart_delay_ms),
            accepted: None,
            chosen: None,
        }
    }

    /// Returns the members whose replicas are in this state.
    fn members_in(
        &self,
        assignment: &Assignment,
        state: ReplicaState,
    ) -> impl Iterator<Item = &Presence> {
        let replicas = assignment.replicas.iter();
        replicas
            .filter(move |replica| self.state(assignment, replica) == state)
            .map(|replica| self.member(replica.member))
    }

    /// Returns when the wait for the newest data ends or has ended, or `None` if no time ends it.
    fn end_of_first_stage(&self, assignment: &Assignment) -> Option<LogTime> {
        let vacancy = self.vacancy(assignment);
        // An operator has given up the newest data.
        if let Some(accepted) = vacancy.accepted {
            return Some(accepted);
        }
        // This map prefers an outage of any length to a loss that no operator has accepted.
        let needs_operator = self.on_loss == OnLoss::Wait
            && self.has_unserved_data(assignment)
            && !mutation::is_on(Mutation::LoseWithoutOperator);
        if needs_operator {
            return None;
        }
        let Some(holder) = self.members_in(assignment, Kept).next() else {
            // No member has the newest data. Either the holder has reported a failure, which began
            // the vacancy, or the partition never had an owner.
            let recorded = assignment.vacancy.as_deref();
            return Some(recorded.map_or(LONG_AGO, |vacancy| vacancy.since));
        };
        // The holder is back, and is opening its data. If it takes longer than the prepare timeout,
        // its catch-up blames it. It is then avoided if a healthy member exists, and the wait gets an end.
        if holder.lives() && !holder.is_avoided {
            return None;
        }
        Some(self.end_of_wait_for_holder(holder, &vacancy))
    }

    /// Returns the end of the wait for a holder that is absent or avoided.
    fn end_of_wait_for_holder(&self, holder: &Presence, vacancy: &Vacancy) -> LogTime {
        // A vacancy that is not recorded begins again with each step, so its delay would never end.
        let is_recorded = self.config.readiness && self.feature_level >= LEVEL_OF_REPLICA_STATES;
        let delay_ms = vacancy
            .restart_delay_ms
            .unwrap_or(self.config.offline_delay_ms);
        // This delay counts from the loss of the owner, and the next one from the holder's last stop.
        let end_of_first_delay = if is_recorded {
            vacancy.since.plus_millis(delay_ms)
        } else {
            LONG_AGO
        };
        let end_of_last_delay = holder.offline_until.unwrap_or(LONG_AGO);

        if !holder.lives() && mutation::is_on(Mutation::NoOfflineDelay) {
            return LONG_AGO;
        }
        match (holder.lives(), holder.flaps) {
            // The holder is absent, and has its whole offline delay to return.
            (false, false) => end_of_last_delay,
            // A holder that flaps has one delay for all its restarts. With a new one for each restart,
            // the partition would never get an owner (rule R41).
            (false, true) => end_of_last_delay.min(end_of_first_delay),
            (true, true) => end_of_first_delay,
            // The holder may be avoided for a failure in another partition, and may have returned at
            // the end of its delay. It still gets one prepare timeout to open its data.
            (true, false) => {
                let opened_by = holder.changed.plus_millis(self.config.prepare_timeout_ms);
                end_of_first_delay.max(opened_by)
            }
        }
    }

    /// Returns the stage of a partition whose wait for the newest data has ended at `since`. The replica
    /// with the least data gets ready quickest, so without this stage it would win against each better one.
    fn wait_for_outdated_copy(&self, assignment: &Assignment, mut since: LogTime) -> DataWait {
        if mutation::is_on(Mutation::EmptyRacesOutdated) {
            return DataWait::NONE;
        }
        let replicas = assignment.replicas.iter();
        let outdated = replicas.filter(|it| self.state(assignment, it) == Behind);
        let mut copies =
            Vec::from_iter(outdated.map(|it| (merit(assignment, it), self.member(it.member))));
        copies.sort_by_key(|(merit, _)| Reverse(*merit));

        for equals in copies.chunk_by(|one, next| one.0 == next.0) {
            let Some(&(merit, _)) = equals.first() else {
                continue;
            };
            let members = || equals.iter().map(|(_, member)| *member);
            // A member is opening its copy. If that takes too long, its catch-up blames it. An operator's
            // choice holds until another command.
            if merit == CHOSEN || members().any(|it| it.lives() && !it.is_avoided) {
                return DataWait::for_outdated(merit, None);
            }
            // The stage lasts while any of these copies can still get ready.
            let ends = members().filter_map(|it| self.end_of_wait_for_copy(it, since));
            match ends.max() {
                Some(until) if until > self.now => {
                    return DataWait::for_outdated(merit, Some(until));
                }
                passed => since = since.max(passed.unwrap_or(LONG_AGO)),
            }
        }
        DataWait::NONE
    }

    /// Returns the end of the wait for the outdated copy of an absent or avoided member, whose turn has
    /// come at `since`.
    fn end_of_wait_for_copy(&self, member: &Presence, since: LogTime) -> Option<LogTime> {
        if member.lives() {
            // The member is avoided, but it could not get ready before its turn. It gets one prepare timeout.
            Some(since.plus_millis(self.config.prepare_timeout_ms))
        } else if mutation::is_on(Mutation::AwaitOnlyOwner) {
            None
        } else {
            member.awaited_until(LONG_AGO)
        }
    }
}
