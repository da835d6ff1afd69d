//! The facts on which a transition depends, and the wait for a partition's data (rule R38).

use folkmoot_proto::partition::ReplicaState::{Behind, Empty, Kept, Ready};
use folkmoot_proto::partition::{
    Assignment, MapConfig, MemberIndex, OnLoss, Replica, ReplicaState, Vacancy,
};
use folkmoot_proto::{LogTime, Zxid};

use crate::mutation::{self, Mutation};
use crate::state::LEVEL_OF_REPLICA_STATES;

/// A member, as far as its replicas are concerned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Presence {
    /// Its incarnation, if it is alive (rule R34).
    pub incarnation: Option<Zxid>,
    /// When it last joined or went.
    pub changed: LogTime,
    /// Whether it must give up its partitions. This does not depend on whether it is alive.
    pub draining: bool,
    /// Whether it has left its group, or was removed.
    pub has_left: bool,
    /// Whether it gets no new partitions, because it is suspect, reports itself unhealthy, is avoided,
    /// or an operator has cordoned it (rule R41).
    pub cordoned: bool,
    /// Whether the pause after a failure lasts.
    pub has_failed: bool,
    /// Whether it has failed, and a healthy member could take its place.
    pub is_avoided: bool,
    /// Whether it is avoided because it keeps restarting.
    pub flaps: bool,
    /// Whether it has a permit to stop (rule R42).
    pub may_stop: bool,
    pub restart_delay_ms: Option<u64>,
    /// If it is offline, the end of its offline delay or announced restart.
    pub offline_until: Option<LogTime>,
    /// The time until which a former incarnation may still rely on its lease (rule R34).
    pub fenced_until: Option<LogTime>,
}

impl Presence {
    pub(in crate::partitions) fn lives(&self) -> bool {
        self.incarnation.is_some()
    }

    /// Returns until when it keeps its places, if it is absent.
    pub(in crate::partitions) fn awaited_until(&self, now: LogTime) -> Option<LogTime> {
        let is_awaited = !self.lives() && !self.flaps && !mutation::is_on(Mutation::NoOfflineDelay);
        self.offline_until
            .filter(|until| is_awaited && *until > now)
    }

    /// Returns whether its replica counts among those that the partition should have. Plans replace the others.
    pub(in crate::partitions) fn has_place(
        &self,
        assignment: &Assignment,
        replica: &Replica,
        now: LogTime,
    ) -> bool {
        let is_given_up = assignment
            .vacancy
            .as_ref()
            .is_some_and(|it| it.accepted.is_some())
            && assignment.state(replica, None) == Kept;
        match self.lives() {
            true => assignment.state(replica, self.incarnation) == Ready || !self.is_avoided,
            false => self.awaited_until(now).is_some() && !is_given_up,
        }
    }
}

/// A map and the members of one partition, as one transaction sees them.
#[derive(Debug)]
pub struct Situation<'a> {
    pub config: &'a MapConfig,
    pub on_loss: OnLoss,
    pub feature_level: u32,
    pub zxid: Zxid,
    pub now: LogTime,
    /// At least the members that the assignment and the event name.
    pub members: Vec<(MemberIndex, Presence)>,
}

impl Situation<'_> {
    pub(super) fn member(&self, member: MemberIndex) -> &Presence {
        match self.members.iter().find(|(it, _)| *it == member) {
            Some((_, presence)) => presence,
            None => panic!("{member:?} was not looked up"),
        }
    }

    pub(super) fn state(&self, assignment: &Assignment, replica: &Replica) -> ReplicaState {
        assignment.state(replica, self.member(replica.member).incarnation)
    }

    pub(super) fn has_place(&self, assignment: &Assignment, replica: &Replica) -> bool {
        self.member(replica.member)
            .has_place(assignment, replica, self.now)
    }

    /// Returns whether the owner is valid: it lives in the recorded incarnation (rule R33).
    pub(super) fn is_owned(&self, assignment: &Assignment) -> bool {
        assignment.owner.is_some_and(|owner| {
            let live = self.member(owner.member).incarnation;
            live.is_some_and(|it| it == owner.incarnation || mutation::is_on(Mutation::OwnerByName))
        })
    }

    /// Returns until when a former owner may still rely on its lease, because another process closed its
    /// session (rule R34).
    pub(super) fn fence(&self, assignment: &Assignment) -> Option<LogTime> {
        let until = self.member(assignment.owner?.member).fenced_until?;
        let holds = until > self.now && !mutation::is_on(Mutation::PromoteWhileFenced);
        (holds && !self.is_owned(assignment)).then_some(until)
    }

    /// Returns whether the partition can have data that no owner serves.
    pub(super) fn lacks_newest(&self, assignment: &Assignment) -> bool {
        let was_owned = assignment.owner.is_some() || assignment.vacancy.is_some();
        self.config.readiness && was_owned && !self.is_owned(assignment)
    }

    /// Returns the recorded vacancy, or the one that begins now.
    pub(super) fn vacancy(&self, assignment: &Assignment) -> Vacancy {
        assignment
            .vacancy
            .as_deref()
            .copied()
            .unwrap_or_else(|| Vacancy {
                since: self.now,
                restart_delay_ms: assignment
                    .owner
                    .and_then(|it| self.member(it.member).restart_delay_ms),
                accepted: None,
            })
    }

    /// Returns the worst state from which a replica may get ready, and the time at which that changes by
    /// itself. Without an owner, the partition first waits for the newest data, then for an outdated copy.
    /// After that, any member can own it.
    pub(in crate::partitions) fn wait(
        &self,
        assignment: &Assignment,
    ) -> (ReplicaState, Option<LogTime>) {
        if self.is_owned(assignment) {
            return (Empty, None);
        }
        let members_in = |state| {
            let replicas = assignment.replicas.iter();
            let replicas = replicas.filter(move |it| self.state(assignment, it) == state);
            replicas.map(|it| self.member(it.member))
        };
        let fence = self.fence(assignment);
        if fence.is_some() || members_in(Ready).next().is_some() {
            return (Ready, fence);
        }
        let (vacancy, holder) = (self.vacancy(assignment), members_in(Kept).next());
        let needs_operator = self.on_loss == OnLoss::Wait
            && self.lacks_newest(assignment)
            && !mutation::is_on(Mutation::LoseWithoutOperator);
        let end = match (vacancy.accepted, holder) {
            (Some(accepted), _) => accepted,
            _ if needs_operator => return (Kept, None),
            // The deadline of its catch-up ends this.
            (_, Some(holder)) if holder.lives() && !holder.is_avoided => return (Kept, None),
            (_, Some(holder)) => self.end_of_wait(holder, &vacancy),
            (_, None) => assignment
                .vacancy
                .as_ref()
                .map_or(LogTime(0), |it| it.since),
        };
        if end > self.now {
            return (Kept, Some(end));
        }
        if members_in(Behind).any(|it| it.lives() && !it.is_avoided) {
            return (Behind, None);
        }
        let ends = members_in(Behind).filter_map(|it| match it.lives() {
            true => Some(end.plus_millis(self.config.prepare_timeout_ms)),
            false if mutation::is_on(Mutation::AwaitOnlyOwner) => None,
            false => it.awaited_until(self.now),
        });
        match ends.max().filter(|until| *until > self.now) {
            Some(until) => (Behind, Some(until)),
            None => (Empty, None),
        }
    }

    /// Returns the end of the wait for a holder that is absent or avoided. One that flaps has a single delay
    /// for all its restarts.
    fn end_of_wait(&self, holder: &Presence, vacancy: &Vacancy) -> LogTime {
        let delay_ms = vacancy
            .restart_delay_ms
            .unwrap_or(self.config.offline_delay_ms);
        // A vacancy that is not recorded would begin again with each step.
        let delayed = match self.config.readiness && self.feature_level >= LEVEL_OF_REPLICA_STATES {
            true => vacancy.since.plus_millis(delay_ms),
            false => LogTime(0),
        };
        let offline = holder.offline_until.unwrap_or_default();
        match (holder.lives(), holder.flaps) {
            (false, _) if mutation::is_on(Mutation::NoOfflineDelay) => LogTime(0),
            (false, false) => offline,
            (false, true) => offline.min(delayed),
            (true, false) => {
                delayed.max(holder.changed.plus_millis(self.config.prepare_timeout_ms))
            }
            (true, true) => delayed,
        }
    }
}
