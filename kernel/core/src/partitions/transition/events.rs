//! The events of a partition, and when each one counts (rules R34–R36, R40, R41, R59).
//!
//! An event is the first part of a transition. It changes the states of replicas and the move, but
//! promotes no owner: the steps that follow each event do that. Reports can be delayed or repeated, so
//! an event that does not fit the assignment is ignored, and is no error.
//!
//! - An *incarnation* is one run of a member. An owner is *valid* while the incarnation that was
//!   promoted is alive. Its *token* identifies that promotion.
//! - A replica is `Empty` (never ready), `Behind` (may have missed writes), `Kept` (the last owner's
//!   data, which is not open) or `Ready`, in this order. The *holder* is the last owner's member.
//! - A move has a *target*, whose members first *prepare* under the move's id. Then the move *revokes*
//!   the partition: the owner is asked to release it. A *catch-up* only lets replicas prepare again.
//! - A *fence* is the time for which an owner may still serve after another process has taken over its id.
//! - A *vacancy* records the wait for the newest data, while the partition has no owner. The partition first
//!   waits for the holder, and then for a `Behind` copy. Only then can an `Empty` replica get ready.
//! - The `min_state` of that wait is the worst state from which a replica may get ready. It is `Ready`, so that
//!   none may, during a fence or if a ready replica is about to be promoted.
//! - In a map without *readiness*, members have their data elsewhere, and each live replica is ready.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use folkmoot_proto::Zxid;
use folkmoot_proto::partition::ReplicaState::{Behind, Empty, Kept, Ready};
use folkmoot_proto::partition::{
    Assignment, MemberIndex, Move, MovePhase, MoveReason, Owner, Vacancy,
};

use super::super::assignment::{owner_first, replica_on, revoking};
use super::{Change, Loss};
use crate::mutation::{self, Mutation};
use crate::transaction::failures::Failure;

/// The cause of a transition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Time has passed, or members or the map have changed. `lease_over` means that an owner that was
    /// asked to release the partition can no longer hold a lease on it (rule R35).
    Examine { lease_over: bool },
    /// A plan, a merge or an operator begins a move to these live members, of which there is at least
    /// one. If a move is still looking for an owner, this replaces its target.
    Begin {
        target: Vec<MemberIndex>,
        reason: MoveReason,
    },
    /// An operator or an abandoned merge ends a move that is still preparing.
    Cancel,
    /// A client removes the partition from its map.
    Drop,
    /// An operator ends the wait for the newest data.
    AcceptLoss,
    /// An operator ends that wait, and names the member whose outdated replica takes over.
    Choose { member: MemberIndex },
    /// The limits let the queued replica of this member copy from the owner.
    CatchUp { member: MemberIndex },
    /// A member has prepared its replica for the move with this id. This and the following events
    /// are reports of a member's live incarnation.
    Ready { member: MemberIndex, movement: Zxid },
    /// The owner with this token has stopped serving, as the move with this id has asked.
    Released {
        member: MemberIndex,
        movement: Zxid,
        token: Zxid,
    },
    /// The replica is useless. With its token, an owner states that its work has ended.
    Failed {
        member: MemberIndex,
        token: Option<Zxid>,
    },
    /// A follower lags, and must not be promoted.
    Unready { member: MemberIndex },
    /// The owner cannot serve. The event counts if a healthy follower takes over.
    Unserved { member: MemberIndex },
    /// The owner with this token asks to continue without a follower.
    Withdraw { token: Zxid, follower: MemberIndex },
}

impl Change<'_> {
    /// Applies an event, and returns whether it counts. The result is for the caller of the transition: the
    /// steps that follow each event run in both cases.
    ///
    /// Reports are compared with the stored assignment, `before`, because a member can only report on
    /// what it has received. `self.after` may already have a replica for a member that has just returned.
    pub(super) fn apply(&mut self, before: &Assignment, event: &Event) -> bool {
        let situation = self.situation;
        // A restarted process may have an empty disk, so it cannot report on the replica of its former
        // incarnation (rule R40).
        let has_replica = |member| {
            replica_on(before, member)
                .is_some_and(|it| situation.member(member).incarnation == Some(it.incarnation))
        };
        // A late report on an earlier move says nothing about the present one (rule R36).
        let is_current = |id| {
            let current = before.movement.as_ref();
            current.is_some_and(|it| it.id == id || mutation::is_on(Mutation::LateReportTaken))
        };
        match *event {
            Event::Examine { lease_over } => {
                self.force_overdue_release(lease_over);
                true
            }
            Event::Begin { ref target, reason } => {
                let may_begin = self.may_begin();
                if may_begin {
                    self.begin(target.clone(), reason);
                }
                may_begin
            }
            Event::Cancel => self.cancel(),
            Event::Drop => {
                self.begin_drop();
                true
            }
            Event::AcceptLoss => self.accept_loss(None),
            Event::Choose { member } => {
                let is_outdated = self.state(member) == Some(Behind);
                is_outdated && situation.queues_catch_ups() && self.accept_loss(Some(member))
            }
            Event::CatchUp { member } => self.begin_catch_up(member),
            Event::Ready { member, movement } => {
                has_replica(member) && is_current(movement) && self.mark_ready(member)
            }
            // `Released`, `Unready` and `Unserved` need no `has_replica`. They count only for a valid owner or a
            // ready replica, and a former incarnation can have neither.
            Event::Released {
                member,
                movement,
                token,
            } => is_current(movement) && self.release(member, token),
            Event::Failed { member, token } => {
                // A queued replica can wait long for its process, which must be able to give it up.
                let is_queued = self.must_queue(member);
                (has_replica(member) || is_queued) && self.fail(member, token)
            }
            Event::Unready { member } => self.mark_unready(member),
            Event::Unserved { member } => self.hand_over(member),
            Event::Withdraw { token, follower } => self.withdraw(token, follower),
        }
    }

    /// Returns the owner, if it is valid.
    pub(super) fn valid_owner(&self) -> Option<Owner> {
        self.after.owner.filter(|_| self.is_owned())
    }

    /// Returns the token of a member, if it is the valid owner.
    fn token_if_owner(&self, member: MemberIndex) -> Option<Zxid> {
        let owner = self.valid_owner().filter(|owner| owner.member == member)?;
        Some(owner.token)
    }

    /// Takes the partition from an owner that has not released it by the deadline of the revoke.
    ///
    /// The deadline alone is not enough. The revoke may be stuck on its way while the owner still has
    /// a lease, and a successor would then serve beside it (rule R35).
    fn force_overdue_release(&mut self, lease_over: bool) {
        let Some(owner) = self.valid_owner() else {
            return;
        };
        let is_overdue = revoking(&self.after).is_some_and(|it| it.deadline <= self.situation.now);
        if is_overdue && (lease_over || mutation::is_on(Mutation::ForceByDeadline)) {
            self.step.failures.push((owner.member, Failure::NoRelease));
            self.has_released = true;
        }
    }

    /// Handles an owner's report that it has stopped serving. Returns whether the report counts.
    fn release(&mut self, member: MemberIndex, token: Zxid) -> bool {
        // A member that was promoted again has a new token, and serves. The release of its former
        // token must not promote a successor beside it (rule R36).
        let is_awaited = self.is_revoking() && self.token_if_owner(member) == Some(token);
        if is_awaited {
            self.has_released = true;
        }
        is_awaited
    }

    /// Ends a move that is preparing. Returns false during a revoke: the owner may have stopped serving
    /// already, and only a promotion lets it or its successor continue (rule R36).
    fn cancel(&mut self) -> bool {
        if self.is_revoking() && !mutation::is_on(Mutation::CancelRevoking) {
            return false;
        }
        self.abandon_move();
        true
    }

    /// Returns whether the partition can get a new target.
    fn may_begin(&self) -> bool {
        // A partition has one move at a time. Only a move that has not found an owner yet can get
        // other members, so that one stalled member does not prolong the outage (rule R41).
        let is_moving_with_owner = self.after.movement.is_some() && self.is_owned();
        if self.is_revoking() || is_moving_with_owner {
            return false;
        }
        // While the partition waits for a member that has its data, new members have no owner to copy
        // from (rule R38). Without readiness they copy nothing, so an operator can end that wait by a move.
        let situation = self.situation;
        !(situation.config.readiness && situation.data_wait(&self.after).is_waiting())
    }

    /// Begins a move, and adds an empty replica for each member of the target that has none. The move gets a
    /// whole prepare timeout, even if it replaces the target of an earlier one.
    fn begin(&mut self, target: Vec<MemberIndex>, reason: MoveReason) {
        assert!(
            !self.is_revoking(),
            "a move to {target:?} would replace a revoke: {:?}",
            self.after
        );
        // A move that gets other members keeps its id, so that its former members continue to prepare,
        // and their reports still count. Any other move gets a new id, and replaces the catch-up.
        // During a transition, a catch-up is in `self.catch_up` and not in `movement`, so its id is not kept.
        self.preparation_id = self.after.movement.take().map(|former| former.id);
        self.catch_up = None;
        for &member in &target {
            if self.state(member).is_none() {
                self.set_state(member, Empty);
            }
        }
        // Unless the move does without them, queued replicas copy as a part of it.
        if self.schedules_copies() && !self.is_target_ready(&target) {
            for &member in &target {
                if self.state(member) == Some(Behind) {
                    self.set_state(member, Behind);
                }
            }
        }
        self.after.movement = Some(self.preparation(target, reason));
    }

    /// Handles a member's report that it has prepared its replica. Returns whether the report counts.
    ///
    /// If the partition has no owner, the next step promotes this replica. So this is the only way in
    /// which an outdated replica becomes the owner, and the newest data is lost.
    fn mark_ready(&mut self, member: MemberIndex) -> bool {
        let Some(state) = self.state(member) else {
            return false;
        };
        // Without an owner, the member has only opened the data that it had. If it were promoted while
        // a better copy may return, that copy would be overwritten from it (rule R38).
        let wait = self.situation.data_wait(&self.after);
        let is_too_early = !self.situation.may_open(&self.after, wait, member)
            && !mutation::is_on(Mutation::PromoteOutdated);
        let is_repeated = state == Ready;
        if is_too_early || is_repeated {
            return false;
        }
        if state < Kept && self.situation.has_unserved_data(&self.after) {
            self.step.loss = Some(Loss {
                holder: self.after.owner.map(|owner| owner.member),
                accepted: self.situation.vacancy(&self.after).accepted.is_some(),
            });
        }
        self.set_state(member, Ready);
        assert!(
            self.is_ready(member),
            "the report of {member:?} counts for another incarnation: {:?}",
            self.after
        );
        true
    }

    /// Handles a follower's report that it lags, so that a failover does not promote it (rule R40).
    /// Returns whether the report counts.
    fn mark_unready(&mut self, member: MemberIndex) -> bool {
        // The member may have been promoted since it sent the report. An owner cannot lag.
        let is_ready_follower = self.is_ready(member) && self.token_if_owner(member).is_none();
        let counts = self.situation.config.readiness && !mutation::is_on(Mutation::StayReady);
        if !is_ready_follower || !counts {
            return false;
        }
        // If the last owner has returned and is not promoted yet, it still has the newest data.
        let is_holder = self.is_recorded_owner(member);
        self.set_state(member, if is_holder { Kept } else { Behind });
        // A revoke keeps its id, so the report with which the next owner got ready would count again.
        let is_in_revoke = self.schedules_copies() && self.is_revoking();
        if self.must_queue(member) || is_in_revoke {
            self.queue(member);
        }
        true
    }

    /// Records that an operator gives up the newest data, so that a worse replica can get ready.
    /// `chosen` names that replica. Returns false if there is nothing to give up, or to change.
    fn accept_loss(&mut self, chosen: Option<MemberIndex>) -> bool {
        let situation = self.situation;
        let vacancy = situation.vacancy(&self.after);
        // `min_state` is `Ready` in two cases, and an acceptance helps in neither. A ready replica is promoted
        // without a loss, and no operator can end a fence.
        let lacks_successor = situation.data_wait(&self.after).min_state < Ready;
        // Data is unserved if a map with readiness has had an owner for the partition, and has no valid one now.
        let awaits_data = situation.has_unserved_data(&self.after) && lacks_successor;
        let is_repeated = vacancy.accepted.is_some() && vacancy.chosen == chosen;
        if !awaits_data || is_repeated {
            return false;
        }
        if mutation::is_on(Mutation::AcceptLossIgnored) {
            return true;
        }
        // The acceptance ends the wait for the holder, and begins the wait for a `Behind` copy. Another
        // choice must not begin that wait again.
        self.after.vacancy = Some(Box::new(Vacancy {
            accepted: vacancy.accepted.or(Some(situation.now)),
            chosen,
            ..vacancy
        }));
        // The holder can be alive, but unable to open its data. Plans must not choose it again.
        let holder = self.after.owner.map(|owner| owner.member);
        self.blame_unready(holder.into_iter().collect());
        true
    }

    /// Removes a replica that its member reports as useless, even if it is the last copy. Returns
    /// whether the report counts.
    fn fail(&mut self, member: MemberIndex, token: Option<Zxid>) -> bool {
        // The member may have sent the report as a follower, and have been promoted since. It may be
        // serving, so an owner is removed only if the report has its token (rule R35).
        let has_stopped = self
            .token_if_owner(member)
            .is_none_or(|own| token == Some(own))
            || mutation::is_on(Mutation::FailWithoutToken);
        if !has_stopped {
            return false;
        }
        if self.is_recorded_owner(member) {
            // During a fence, the report comes from a process that has taken over the owner's id. The
            // former process may still serve, and removing the owner would end the fence (rule R34).
            if self.situation.fenced_until(&self.after).is_some() {
                return false;
            }
            // The newest data is gone. Without a vacancy, the partition would look like a new one,
            // and the next promotion would not count as a loss. The wait for outdated copies begins now.
            let vacancy = Vacancy {
                since: self.situation.now,
                ..self.situation.vacancy(&self.after)
            };
            self.after.owner = None;
            self.after.vacancy = Some(Box::new(vacancy));
        }
        // A failure in a partition that is being dropped is no reason to avoid the member.
        if !self.after.is_dropping() {
            self.step.failures.push((member, Failure::Failed));
        }
        self.after.replicas.retain(|it| it.member != member);
        true
    }

    /// Handles an owner's report that it cannot serve, by a move to a ready follower. The owner keeps
    /// its intact replica, unless a move has left more ready replicas than the map wants. Returns whether
    /// another member takes over.
    fn hand_over(&mut self, owner: MemberIndex) -> bool {
        if self.token_if_owner(owner).is_none() {
            return false;
        }
        // The owner is losing the partition already, and a revoke cannot be replaced.
        if self.is_revoking() {
            return true;
        }
        let situation = self.situation;
        // With only ready members, the move revokes the partition in this same transition.
        let mut target = owner_first(&self.after);
        target.retain(|member| self.is_ready(*member));
        // A draining member would have to hand the partition on, so it is the last choice.
        target.sort_by_key(|member| situation.member(*member).draining);
        // If the partition fails on every member, they would pass it back and forth forever. So a
        // member that has failed recently does not take over.
        let can_take_over = |member: &MemberIndex| {
            let presence = situation.member(*member);
            let is_healthy = !presence.cordoned && !presence.has_failed;
            *member != owner && is_healthy
        };
        let Some(successor) = target.iter().position(can_take_over) else {
            return false;
        };
        target.swap(0, successor);
        // A move in progress can have made more ready replicas than the map's setting.
        target.truncate(situation.config.replicas as usize);
        // The partition is not served, so it does not wait for that move. Without the move, `begin`
        // chooses a new id.
        self.after.movement = None;
        self.begin(target, MoveReason::Rejoin);
        true
    }

    /// Begins to drop the partition, as a revoke without a target (rule R59).
    ///
    /// While a process may still serve the partition, its name must stay taken. Otherwise, a client
    /// could add the name again, and it would have two owners. If no process can serve it, this empties
    /// the assignment, and the transition removes the partition.
    fn begin_drop(&mut self) {
        let is_fenced = self.situation.fenced_until(&self.after).is_some()
            && !mutation::is_on(Mutation::DropWhileFenced);
        let is_owned = self.is_owned() && !mutation::is_on(Mutation::DropWithoutRevoke);
        let Some(owner) = self.after.owner.filter(|_| is_owned || is_fenced) else {
            self.after = Assignment::default();
            return;
        };
        // Followers have no lease, so their replicas go immediately.
        let replicas = &mut self.after.replicas;
        replicas.retain(|it| it.member == owner.member && it.incarnation == owner.incarnation);
        // An owner that is already releasing the partition reports the id of that move. With a new id,
        // its release would be ignored.
        let revoke = revoking(&self.after);
        let id = revoke.map_or(self.situation.zxid, |it| it.id);
        let deadline = revoke.map_or(self.deadline(MovePhase::Revoking), |it| it.deadline);
        self.after.movement = Some(Move {
            id,
            phase: MovePhase::Revoking,
            target: Vec::new(),
            reason: MoveReason::Request,
            deadline,
        });
    }
}
