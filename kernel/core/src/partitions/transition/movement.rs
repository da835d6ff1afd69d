//! The progress of a move, from preparing to its end (rules R36, R41).
//!
//! A move takes a partition to a *target*, a list of members whose first is to own it. It has two phases:
//!
//! 1. *Preparing*: the members of the target copy the data, and report that they are ready.
//! 2. *Revoking*: the owner is asked to release the partition. A move that keeps the owner skips this.
//!
//! This step follows each event. If the partition had no valid owner, the step before it has *promoted* a ready
//! replica to owner, if there was one. A move that is *abandoned* only loses its target, and the next step, `trim`,
//! decides which replicas stay.
//!
//! - The *recorded* owner is the member that the assignment names, even after it has failed. The partition is
//!   *owned* only while that process lives, and has not released it.
//! - An *examination* is a transition without a report or a request. `examine_at` asks for one, and the earliest
//!   time counts. No event marks a deadline, so each branch that waits must ask.
//! - The owner's *lease* is the time for which it may serve without another acknowledged heartbeat.
//! - A *blamed* member gets no new partitions for a while. Neither does a *cordoned* one, for example because a
//!   failure detector suspects it.

use folkmoot_proto::partition::{MemberIndex, Move, MovePhase, MoveReason};

use super::super::assignment::is_handover;
use super::super::moves::stalls::overdue_from;
use super::wait::DataWait;
use super::{Change, MoveEnd, Need};
use crate::mutation::{self, Mutation};

impl Change<'_> {
    /// Continues the move, if there is one: it waits, fails, revokes the partition, or is complete.
    pub(super) fn continue_move(&mut self, wait: DataWait) {
        let Some(movement) = self.after.movement.clone() else {
            return;
        };
        let Some(&next_owner) = movement.target.first() else {
            panic!("a move has no target: {movement:?}");
        };
        // The owner may have stopped serving already, so a revoke continues even if its target is
        // lost. Only the release ends it, or the examination that takes the partition by force.
        if movement.phase == MovePhase::Revoking {
            return self.examine_at(Some(movement.deadline));
        }
        if !self.is_target_ready(&movement.target) {
            return self.wait_for_target(movement, wait);
        }

        // Without an owner, the step before this one would have promoted one of these ready members.
        assert!(
            self.is_owned(),
            "a target is ready, but no replica was promoted: {:?}",
            self.after
        );
        // An operator's request counts even if its member is cordoned.
        let is_planned = movement.reason != MoveReason::Request;
        if self.is_recorded_owner(next_owner) {
            // The move keeps the owner, or the next owner has been promoted. Nothing is left to revoke.
            self.after.movement = None;
            self.move_end = Some(MoveEnd::Reached(movement.target));
        } else if is_planned && self.is_cordoned(next_owner) {
            // The next owner was cordoned while it prepared. This is the last moment at which the
            // move can end, and leave the partition with an owner that works (rule R41).
            self.abandon_move();
        } else if !mutation::is_on(Mutation::MoveNeverHandsOver) {
            self.begin_revoke(movement);
        }
    }

    /// Returns whether a move to this target has nothing left to prepare. A handover leaves its outdated
    /// members to their catch-ups, for which it could otherwise wait for hours (rule R88).
    pub(super) fn is_target_ready(&self, target: &[MemberIndex]) -> bool {
        let skips_outdated = self.situation.queues_catch_ups()
            && !mutation::is_on(Mutation::CatchUpBlocksHandover)
            && target.iter().all(|it| self.situation.member(*it).lives())
            && is_handover(&self.after, target, |it| self.is_ready(it.member));
        skips_outdated || target.iter().all(|it| self.is_ready(*it))
    }

    /// Handles a move that prepares, and has a member that is not ready. `wait` says whether the partition
    /// has no owner, and waits for a member that has its data (rule R38).
    fn wait_for_target(&mut self, movement: Move, wait: DataWait) {
        let situation = self.situation;
        if movement.deadline <= situation.now {
            // A member that never gets ready must not block all other moves of the partition. Only live
            // members are blamed, because a plan cannot choose the others anyway.
            self.blame_unready(movement.target);
            return self.abandon_move();
        }
        // A member has gone, or has reported a failure and lost its replica. A new plan can replace
        // it long before the deadline.
        let is_lost =
            |it: &MemberIndex| !situation.member(*it).lives() || self.state(*it).is_none();
        if movement.target.iter().any(is_lost) {
            return self.abandon_move();
        }
        self.examine_at(Some(movement.deadline));

        // The deadline can be hours away. If the partition is unavailable until this move finds an
        // owner, it asks for a new plan once the move is *overdue*, after a few seconds. That plan can add
        // members, and the first one that is ready becomes the owner. They would not help while the
        // partition waits for a member that has its data.
        if self.is_owned() || wait.is_waiting() {
            return;
        }
        match overdue_from(&self.after, situation.config) {
            Some(from) if from <= situation.now => self.step.need = Some(Need::FasterOwner),
            later => self.examine_at(later),
        }
    }

    /// Asks the owner to release the partition, because the whole target is ready. From here on, the
    /// move cannot be cancelled.
    ///
    /// The new phase in the assignment is itself the request. The revoke has its own deadline, after the map's
    /// `revoke_timeout_ms`, which is never extended. When it has passed and the owner's lease has ended, an
    /// examination takes the partition by force.
    fn begin_revoke(&mut self, movement: Move) {
        assert_eq!(
            movement.phase,
            MovePhase::Preparing,
            "a revoke would get a later deadline"
        );
        let deadline = self.deadline(MovePhase::Revoking);
        self.after.movement = Some(Move {
            phase: MovePhase::Revoking,
            deadline,
            ..movement
        });
        self.examine_at(Some(deadline));
    }
}
