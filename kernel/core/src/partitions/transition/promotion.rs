//! The choice and the promotion of a partition's next owner (rules R33, R36, R40, R41).
//!
//! This is the first step after each event, if the partition has no valid owner: the owner has failed,
//! has just released the partition, or never existed.
//!
//! - Only a *ready* replica can be promoted. The `Kept` replica has the last owner's data, and a
//!   `Behind` one may have missed writes. An `Empty` one was never ready.
//! - The *target* of a move lists its members, and the first one is to own the partition. A move
//!   *revokes* the partition once its owner is asked to release it.
//! - A *recovery* is a move that finds an owner for a partition, or replaces missing replicas.
//! - A *cordoned* member is to get no new partitions, for example because it is suspect.
//! - An *incarnation* is one run of a member. An owner is *valid* while the incarnation that was promoted is alive.
//! - An owner's *token* is the zxid of its promotion, so each later owner has a higher one.
//! - A *fence* is the time for which an owner may still serve after another process has taken over its id.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use folkmoot_proto::partition::ReplicaState::{Behind, Empty, Kept, Ready};
use folkmoot_proto::partition::{MemberIndex, MoveReason, Owner, Replica};

use super::super::assignment::revoking;
use super::Change;
use crate::mutation::{self, Mutation};

/// The order in which ready replicas are promoted. The lowest rank wins, so `false` is better, and
/// each field counts only if those above it are equal.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// A failover prefers a healthy member to a planned one that may fail next (rule R41). After a
    /// revoke, the target comes first: its health was checked before the revoke, and an operator may
    /// move a partition to a cordoned member.
    is_cordoned_in_failover: bool,
    /// Members outside the target come last, because the move would take the partition from them again.
    position_in_target: usize,
    /// If the target was lost during a revoke, the former owner continues, and nothing has moved.
    is_not_former_owner: bool,
    is_cordoned: bool,
    /// A draining member would have to hand the partition on.
    is_draining: bool,
}

impl Change<'_> {
    /// Promotes the best ready replica, if there is one. This ends a revoke in either case.
    pub(super) fn promote(&mut self) {
        let may_still_serve = self.is_owned() || self.situation.fenced_until(&self.after).is_some();
        assert!(
            !may_still_serve,
            "a replica would be promoted beside an owner: {:?}",
            self.after
        );

        let Some(successor) = self.best_successor() else {
            // The owner and the target of the revoke are both gone. The move would wait forever for
            // a release, and block the moves that could find another owner.
            if self.is_revoking() {
                self.abandon_move();
            }
            return;
        };
        self.after.why = self.reason_for_promotion(successor);
        self.record_owner(successor);
        self.end_obsolete_move(successor);
        self.restart_preparations();

        assert!(
            self.is_owned() && !self.is_revoking(),
            "a new owner is not valid, or is asked to release its partition: {:?}",
            self.after
        );
    }

    /// Returns whether the move has asked the owner to release the partition.
    pub(super) fn is_revoking(&self) -> bool {
        revoking(&self.after).is_some()
    }

    /// Returns whether a member should not become the owner while another one can.
    pub(super) fn is_cordoned(&self, member: MemberIndex) -> bool {
        self.situation.member(member).cordoned && !mutation::is_on(Mutation::PromoteSuspect)
    }

    /// Returns whether the record names this member as the owner, valid or not.
    pub(super) fn is_recorded_owner(&self, member: MemberIndex) -> bool {
        self.after.owner.is_some_and(|owner| owner.member == member)
    }

    /// Returns the member of the ready replica with the lowest [`Rank`].
    fn best_successor(&self) -> Option<MemberIndex> {
        let can_own = |member: &MemberIndex| {
            self.is_ready(*member)
                || (mutation::is_on(Mutation::PromoteUnready)
                    && self.situation.member(*member).lives())
        };
        let rank = |member: &MemberIndex| {
            let position = self.target().iter().position(|it| it == member);
            Rank {
                is_cordoned_in_failover: self.is_cordoned(*member) && !self.is_revoking(),
                position_in_target: position.unwrap_or(usize::MAX),
                is_not_former_owner: !self.is_recorded_owner(*member),
                is_cordoned: self.is_cordoned(*member),
                is_draining: self.situation.member(*member).draining,
            }
        };
        let members = self.after.replicas.iter().map(|replica| replica.member);
        members.filter(can_own).min_by_key(rank)
    }

    /// Returns the reason that the record gives for a promotion. It is called before the owner changes.
    fn reason_for_promotion(&self, successor: MemberIndex) -> MoveReason {
        let is_first = self.target().first() == Some(&successor);
        let is_in_target = self.target().contains(&successor);
        let results_from_move = is_first || (is_in_target && self.is_revoking());
        match &self.after.movement {
            Some(movement) if results_from_move => movement.reason,
            // The last owner has returned, or a revoke has fallen back to a replica outside its target.
            _ if self.is_recorded_owner(successor) || self.is_revoking() => MoveReason::Rejoin,
            // The owner has failed, and a follower takes over.
            _ => MoveReason::Recovery,
        }
    }

    /// Makes a live member the owner, and ends the wait for the newest data.
    fn record_owner(&mut self, successor: MemberIndex) {
        let Some(incarnation) = self.situation.member(successor).incarnation else {
            panic!("a member that is not alive is promoted: {successor:?}");
        };
        let holder = self.after.owner.map(|it| it.member);
        if let Some(holder) = holder.filter(|it| self.state(*it) == Some(Kept)) {
            self.fall_behind(holder, self.situation.now);
        }
        for replica in &mut self.after.replicas {
            if replica.member == successor {
                *replica = Replica::new(successor, replica.incarnation, Ready);
            } else if replica.state == Kept {
                // The new owner writes from now on. If the last owner's copy still counted as the
                // newest, a later failover would prefer it, and lose those writes.
                replica.state = Behind;
            }
        }
        // Even the same member gets a new token, or its paused former process could still write with
        // the old one (rule R33).
        let token = match self.after.owner {
            Some(former) if mutation::is_on(Mutation::KeepToken) => former.token,
            _ => self.situation.zxid,
        };
        self.after.owner = Some(Owner {
            member: successor,
            incarnation,
            token,
        });
        self.after.since = self.situation.now;
        self.after.vacancy = None;
        self.has_released = false;
    }

    /// Abandons the move if the promotion of `owner` has made it pointless.
    fn end_obsolete_move(&mut self, owner: MemberIndex) {
        let Some(movement) = &self.after.movement else {
            return;
        };
        let target = &movement.target;
        let is_reached = target.first() == Some(&owner) && self.is_target_ready(target);
        // A member of the target was lost during the revoke. Completing the move would remove the
        // former replicas without their replacement (rule R36).
        let has_lost_target = self.is_revoking() && !is_reached;
        let is_recovery = movement.reason == MoveReason::Recovery;
        // A member outside the target was ready first. The recovery would revoke the partition from
        // the owner that it has just got.
        let is_overtaken = is_recovery && !target.contains(&owner);

        if has_lost_target || is_overtaken {
            self.abandon_move();
        } else if is_recovery {
            // Empty replicas outside the target remain from an earlier target of this recovery, which
            // stalled. Their members began before the new owner and are still not ready, so later
            // plans avoid them (rule R41).
            let empty = self.after.replicas.iter().filter(|it| it.state == Empty);
            let stalled = empty.map(|it| it.member).filter(|it| !target.contains(it));
            self.blame_unready(stalled.collect());
        }
    }

    /// Lets all replicas that are not ready begin again, under a new id and with a new deadline.
    ///
    /// They have copied from the former owner, or from none, so the new owner does not send them its
    /// writes. A report that is on its way names the former id, and no longer counts (rule R40).
    fn restart_preparations(&mut self) {
        if !mutation::is_on(Mutation::PreparationOutlivesOwner) {
            self.preparation_id = None;
        }
        self.catch_up = None;
        // A revoke goes back to preparing too. Its target is reached, so the next step completes it.
        if let Some(movement) = self.after.movement.take() {
            self.after.movement = Some(self.preparation(movement.target, movement.reason));
        }
    }
}
