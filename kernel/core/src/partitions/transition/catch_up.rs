//! The catch-up, in which outdated replicas copy from the owner (rules R40, R41, R88).
//!
//! A replica is outdated after its member has restarted or reported a lag, or the owner has withdrawn it. A
//! member can have thousands of them, so they wait for the same limits as moves.
//!
//! - A replica is *assigned* if it has the live incarnation of its member. A process prepares only those,
//!   and the owner sends its writes only to those. Any other outdated replica of a live member is *queued*.
//! - The controller ends the wait with `Event::CatchUp`. That assigns the replica, and stores a move with
//!   the reason `Rejoin` and a new id. So a report counts only if the owner has listed the replica ever
//!   since its copy began.
//! - The *target* of that move has the members to which its deadline applies. Only their copies count
//!   against the limits. A *late* replica continues outside the target.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::ReplicaState::Behind;
use folkmoot_proto::partition::{MemberIndex, Move, MoveReason, Replica};

use super::super::assignment::{owner_first, replica_on};
use super::Change;
use crate::mutation::{self, Mutation};

impl Change<'_> {
    /// Returns whether an outdated replica would copy from an owner, and so has to wait for its turn.
    pub(super) fn schedules_copies(&self) -> bool {
        self.situation.queues_catch_ups() && self.is_owned()
    }

    /// Returns whether a member's replica is outdated, and may copy only in a catch-up.
    pub(super) fn must_queue(&self, member: MemberIndex) -> bool {
        self.schedules_copies()
            && self.state(member) == Some(Behind)
            && !self.copies_in_move(member)
    }

    /// Returns whether a member copies as a part of the partition's move, and so needs no turn of its own.
    ///
    /// During a revoke, only the next owner does, so that its restart does not undo the move. That copy ends with
    /// the revoke. A queued replica stays queued: a revoke keeps its id, so an earlier report would count (rule R40).
    fn copies_in_move(&self, member: MemberIndex) -> bool {
        if !self.is_revoking() {
            return self.target().contains(&member);
        }
        let replica = replica_on(&self.after, member);
        let is_queued = replica.is_some_and(|it| it.incarnation == Replica::UNASSIGNED);
        self.target().first() == Some(&member) && !is_queued
    }

    /// Returns whether a member's replica belongs to its live process.
    pub(super) fn is_assigned(&self, member: MemberIndex) -> bool {
        let incarnation = replica_on(&self.after, member).map(|it| it.incarnation);
        incarnation.is_some() && incarnation == self.situation.member(member).incarnation
    }

    /// Takes an outdated replica from its process, which stops copying, and no longer gets the writes.
    pub(super) fn queue(&mut self, member: MemberIndex) {
        assert!(
            self.state(member) == Some(Behind),
            "{member:?} is queued without an outdated replica: {:?}",
            self.after
        );
        self.replica_mut(member).incarnation = Replica::UNASSIGNED;
    }

    /// Stops the copies that the move does not need. They would count against no limit.
    pub(super) fn queue_copies_outside_move(&mut self) {
        for member in self.copying() {
            if self.must_queue(member) {
                self.queue(member);
            }
        }
    }

    /// Returns the live members with outdated replicas.
    fn outdated(&self) -> Vec<MemberIndex> {
        let mut members = owner_first(&self.after);
        members.retain(|it| self.situation.member(*it).lives() && self.state(*it) == Some(Behind));
        members
    }

    /// Returns those of them whose replicas are assigned.
    fn copying(&self) -> Vec<MemberIndex> {
        let mut members = self.outdated();
        members.retain(|it| self.is_assigned(*it));
        members
    }

    /// Returns the members that catch up within their time.
    fn timed(&self) -> Vec<MemberIndex> {
        let mut members = self.copying();
        let catch_up = self.catch_up.as_ref();
        members.retain(|member| catch_up.is_some_and(|it| it.target.contains(member)));
        members
    }

    /// Returns whether one member's catch-up may end that of another. A partition with too few ready replicas
    /// takes no writes, so its owner would not withdraw a member that still hangs.
    fn displaces(&self, member: MemberIndex, other: MemberIndex) -> bool {
        let is_silent = |it| self.situation.member(it).is_silent;
        self.ready_replicas() < self.min_replicas()
            && is_silent(other)
            && !is_silent(member)
            && !mutation::is_on(Mutation::SilentMemberKeepsRescue)
    }

    /// Returns the members whose catch-ups can begin. Usually none can while another one is within its time,
    /// because the new id would make that one begin again.
    fn ready_to_catch_up(&self) -> Vec<MemberIndex> {
        let is_moving = self.after.movement.is_some();
        if !self.schedules_copies() || is_moving || mutation::is_on(Mutation::FollowersNeverCatchUp)
        {
            return Vec::new();
        }
        let timed = self.timed();
        let has_turn = |member| timed.iter().all(|other| self.displaces(member, *other));
        let mut members = self.outdated();
        members.retain(|it| !self.is_assigned(*it) && has_turn(*it));
        members
    }

    /// Begins the catch-up of a queued replica, with a whole timeout. Returns false if the member has none,
    /// or cannot begin now.
    pub(super) fn begin_catch_up(&mut self, member: MemberIndex) -> bool {
        if !self.ready_to_catch_up().contains(&member) {
            return false;
        }
        for displaced in self.timed() {
            self.queue(displaced);
        }
        let mut target = owner_first(&self.after);
        target.retain(|it| self.is_ready(*it) || *it == member);
        self.set_state(member, Behind);
        // Only a replica with an age counts against the limits. One from an earlier level counts as
        // older than any that has one.
        let replica = self.replica_mut(member);
        replica.behind_since = replica.behind_since.max(LogTime(1));
        // The member can have reported under the present id, and have missed writes since (rule R40).
        if !mutation::is_on(Mutation::WithdrawalKeepsReports) {
            self.preparation_id = None;
        }
        self.catch_up = Some(self.preparation(target, MoveReason::Rejoin));
        true
    }

    /// Stores the catch-up if replicas still copy, and reports the queued ones. Returns whether the
    /// partition waits for an outdated replica, and so needs no plan yet.
    pub(super) fn continue_catch_up(&mut self) -> bool {
        assert!(
            self.after.movement.is_none(),
            "a catch-up would replace a move: {:?}",
            self.after
        );
        match self.catch_up.take() {
            Some(catch_up) => self.catch_up = self.after_deadline(catch_up),
            // A move has ended, or the owner is new. The copies that were a part of that need a turn again.
            None => self.queue_copies_outside_move(),
        }
        self.step.queued = self.ready_to_catch_up();
        self.after.movement = self.catch_up.take();

        let has_place = |member: &MemberIndex| {
            let replica = replica_on(&self.after, *member);
            replica.is_some_and(|it| self.situation.has_place(&self.after, it))
        };
        self.outdated().iter().any(has_place)
    }

    /// Applies the deadline of a catch-up. Returns none if no replica copies any more.
    fn after_deadline(&mut self, mut catch_up: Move) -> Option<Move> {
        let is_due = catch_up.deadline <= self.situation.now;
        if is_due {
            for member in self.copying() {
                self.handle_late(member, catch_up.target.contains(&member));
            }
        }
        let copying = self.copying();
        let is_in_time = |it: &MemberIndex| !is_due && copying.contains(it);
        catch_up
            .target
            .retain(|it| self.is_ready(*it) || is_in_time(it));
        if copying.is_empty() {
            self.finish_catch_up(&owner_first(&self.after));
            return None;
        }
        // The target of a catch-up from an earlier feature level can lack the owner.
        if catch_up.target.is_empty() {
            let owner = self.after.owner.map(|it| it.member);
            catch_up.target.extend(owner);
        }
        self.examine_at((!is_due).then_some(catch_up.deadline));
        Some(catch_up)
    }

    /// Handles a replica that still copies after its deadline. `is_new` is false if it was found before.
    fn handle_late(&mut self, member: MemberIndex, is_new: bool) {
        let presence = self.situation.member(member);
        if is_new && presence.is_crowded && !mutation::is_on(Mutation::CrowdedCatchUpIsBlamed) {
            // The member may be healthy, with too many copies at a time. If it were blamed, all its
            // queued replicas would be replaced. It tries again, beginning with one.
            self.queue(member);
            self.step.crowded.push(member);
        } else if is_new || !presence.has_failed {
            // The copy continues, because it may just be large, and no better replica may exist. Its
            // member is avoided for as long as that lasts, so that a plan can replace it.
            self.blame_unready(vec![member]);
        }
    }
}
