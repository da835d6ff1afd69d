//! The facts on which a transition depends, beside the assignment and the event.
//!
//! The leader looks them up before each transition, which reads no other state. So the model checker
//! can run the same code with invented facts.
//!
//! - An *incarnation* is one run of a member. Ownership and readiness end with it.
//! - The *offline delay* is the time for which a map waits for an absent member, before it replaces
//!   that member's replicas.
//! - A replica *has a place* if it counts towards the map's setting `replicas`. Plans replace the others.
//! - A member is *avoided* for a while after it has missed a deadline or reported a failure.
//! - A replica is `Kept` if it has the last owner's data, which is the newest, but is not ready.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use folkmoot_proto::partition::ReplicaState::{Behind, Kept, Ready};
use folkmoot_proto::partition::{
    Assignment, MapConfig, MapData, MemberIndex, OnLoss, Replica, ReplicaState,
};
use folkmoot_proto::{LogTime, Zxid};

use crate::mutation::{self, Mutation};
use crate::state::LEVEL_OF_CATCH_UPS;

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
    /// Whether it has failed recently, and the pause that follows has not ended.
    pub has_failed: bool,
    /// Whether it has failed, and a healthy member could take its place.
    pub is_avoided: bool,
    /// Whether it is avoided because it keeps restarting.
    pub flaps: bool,
    /// Whether its catch-ups share its bandwidth with each other, or did so when they began (rule R88).
    pub is_crowded: bool,
    /// Whether an owner has withdrawn it recently, so that it may still hang (rule R89).
    pub is_silent: bool,
    /// Whether it has a permit to stop (rule R42).
    pub may_stop: bool,
    /// The length of the restart that it has announced, which replaces the map's offline delay.
    pub restart_delay_ms: Option<u64>,
    /// If it is offline, the end of its offline delay or announced restart.
    pub offline_until: Option<LogTime>,
    /// The time until which a former incarnation may still rely on its lease (rule R34).
    pub fenced_until: Option<LogTime>,
}

impl Presence {
    /// Returns whether the member has a session, in any incarnation.
    pub(in crate::partitions) fn lives(&self) -> bool {
        self.incarnation.is_some()
    }

    /// Returns until when the map waits for this member, if it is absent and within its offline delay
    /// (rule R38).
    pub(in crate::partitions) fn awaited_until(&self, now: LogTime) -> Option<LogTime> {
        // Each stop begins a new delay, so a member that keeps restarting would never be replaced.
        let is_awaited = !self.lives() && !self.flaps && !mutation::is_on(Mutation::NoOfflineDelay);
        self.offline_until
            .filter(|until| is_awaited && *until > now)
    }

    /// Returns whether this member's replica counts among those that the partition should have.
    /// Transitions and plans use it to find missing replicas.
    pub(in crate::partitions) fn has_place(
        &self,
        assignment: &Assignment,
        replica: &Replica,
        now: LogTime,
    ) -> bool {
        if self.lives() {
            // An avoided member keeps its ready replicas (rule R41). But it may never finish the
            // others, and the partition would stay short of a replica.
            let state = assignment.state(replica, self.incarnation);
            // An outdated copy that has to leave its member is replaced without waiting for its catch-up.
            let is_leaving = state == Behind && self.draining;
            return state == Ready || !(self.is_avoided || is_leaving);
        }
        // An operator has given up the newest data. If its absent member kept the place, no other
        // member would get it before the offline delay has ended.
        let vacancy = assignment.vacancy.as_deref();
        let is_loss_accepted = vacancy.is_some_and(|it| it.accepted.is_some());
        let is_given_up = is_loss_accepted && assignment.state(replica, None) == Kept;
        self.awaited_until(now).is_some() && !is_given_up
    }
}

/// A map and the members of one partition, as one transaction sees them.
#[derive(Debug)]
pub struct Situation<'a> {
    pub config: &'a MapConfig,
    pub data: MapData,
    /// Whether the map continues without its newest data after a wait, or needs an operator for that.
    pub on_loss: OnLoss,
    /// The cluster's feature level, which limits what an assignment can record.
    pub feature_level: u32,
    /// The zxid of the transaction. It becomes the token of a new owner, and the id of a new move.
    pub zxid: Zxid,
    pub now: LogTime,
    /// At least the members that the assignment and the event name.
    pub members: Vec<(MemberIndex, Presence)>,
}

impl Situation<'_> {
    /// Returns the facts about a member. It panics if the caller has left the member out, because a
    /// default would treat a live owner as gone.
    pub(super) fn member(&self, member: MemberIndex) -> &Presence {
        match self.members.iter().find(|(it, _)| *it == member) {
            Some((_, presence)) => presence,
            None => panic!("{member:?} was not looked up"),
        }
    }

    /// Returns whether outdated replicas have ages, and wait for their turn to copy (rule R88). Without
    /// readiness, none is outdated. During an upgrade, they all prepare immediately.
    pub(super) fn queues_catch_ups(&self) -> bool {
        self.config.readiness && self.feature_level >= LEVEL_OF_CATCH_UPS
    }

    /// Returns the present state of a replica. The stored one can be outdated: the transaction that ends
    /// an incarnation writes no assignments, although its replicas are no longer ready (rule R40).
    pub(super) fn state(&self, assignment: &Assignment, replica: &Replica) -> ReplicaState {
        assignment.state(replica, self.member(replica.member).incarnation)
    }

    /// Returns [`Presence::has_place`] for the member of a replica.
    pub(super) fn has_place(&self, assignment: &Assignment, replica: &Replica) -> bool {
        self.member(replica.member)
            .has_place(assignment, replica, self.now)
    }

    /// Returns whether the owner is valid: it lives in the recorded incarnation (rule R33).
    ///
    /// The same id is not enough. A second process with that id would inherit the token of the first,
    /// which may only be paused, and both could write (rule R34).
    pub(super) fn is_owned(&self, assignment: &Assignment) -> bool {
        assignment.owner.is_some_and(|owner| {
            let live = self.member(owner.member).incarnation;
            live.is_some_and(|it| it == owner.incarnation || mutation::is_on(Mutation::OwnerByName))
        })
    }

    /// Returns the end of the partition's *fence*, during which no replica is promoted (rule R34).
    ///
    /// A session usually ends only after its lease. But a process that takes over a member's id closes
    /// the former session immediately, and the former owner may serve until its lease has ended.
    pub(super) fn fenced_until(&self, assignment: &Assignment) -> Option<LogTime> {
        let until = self.member(assignment.owner?.member).fenced_until?;
        let lasts = until > self.now && !mutation::is_on(Mutation::PromoteWhileFenced);
        // The fence is recorded for the member. It does not concern a partition that the new
        // incarnation owns.
        (lasts && !self.is_owned(assignment)).then_some(until)
    }
}
