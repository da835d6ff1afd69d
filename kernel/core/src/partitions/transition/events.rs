//! The events of a partition, and when each one counts (rules R34–R36, R40, R41, R59).

use folkmoot_proto::Zxid;
use folkmoot_proto::partition::ReplicaState::{Behind, Empty, Kept, Ready};
use folkmoot_proto::partition::{Assignment, MemberIndex, Move, MovePhase, MoveReason, Vacancy};

use super::super::assignment::{owner_first, replica_on, revoking};
use super::{Change, Loss};
use crate::mutation::{self, Mutation};
use crate::transaction::failures::Failure;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Time has passed, or members or the map have changed. `lease_over` means that an owner that was
    /// asked to release the partition can no longer hold a lease on it (rule R35).
    Examine {
        lease_over: bool,
    },
    /// A plan or an operator chooses these live members. A move that is to find an owner can get others.
    Begin {
        target: Vec<MemberIndex>,
        reason: MoveReason,
    },
    Cancel,
    Drop,
    AcceptLoss,
    /// This and the following events are reports of a member's live incarnation.
    Ready {
        member: MemberIndex,
        movement: Zxid,
    },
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
    /// A follower lags.
    Unready {
        member: MemberIndex,
    },
    /// The owner cannot serve. The event counts if a healthy follower takes over.
    Unserved {
        member: MemberIndex,
    },
}

impl Change<'_> {
    /// Returns whether the event counts.
    pub(super) fn apply(&mut self, before: &Assignment, event: &Event) -> bool {
        let at = self.at;
        let has_replica = |member| {
            replica_on(before, member)
                .is_some_and(|it| at.member(member).incarnation == Some(it.incarnation))
        };
        let owner = before.owner.filter(|_| at.is_owned(before));
        let token_of = |member| owner.filter(|it| it.member == member).map(|it| it.token);
        let is_current = |id| {
            let current = before.movement.as_ref();
            current.is_some_and(|it| it.id == id || mutation::is_on(Mutation::LateReportTaken))
        };
        let revoke_deadline = revoking(&self.after).map(|it| it.deadline);
        let is_revoking = revoke_deadline.is_some();
        match *event {
            Event::Examine { lease_over } => {
                if let Some(owner) = owner
                    && revoke_deadline.is_some_and(|deadline| deadline <= at.now)
                    && (lease_over || mutation::is_on(Mutation::ForceByDeadline))
                {
                    self.step.failures.push((owner.member, Failure::NoRelease));
                    self.has_released = true;
                }
            }
            Event::Begin { ref target, reason } => {
                let is_busy = is_revoking || (self.after.movement.is_some() && owner.is_some());
                if is_busy || (at.config.readiness && at.wait(&self.after).0 > Empty) {
                    return false;
                }
                self.begin(target.clone(), reason);
            }
            Event::Cancel if !is_revoking || mutation::is_on(Mutation::CancelRevoking) => {
                self.clear_target()
            }
            Event::Drop => self.begin_drop(),
            Event::AcceptLoss => return self.accept_loss(),
            Event::Ready { member, movement } if has_replica(member) && is_current(movement) => {
                return self.ready(member);
            }
            Event::Released {
                member,
                movement,
                token,
            } if is_revoking && token_of(member) == Some(token) && is_current(movement) => {
                self.has_released = true;
            }
            Event::Failed { member, token } if has_replica(member) => {
                // Without its token, the member may not have known of its promotion, and may serve by now.
                let has_stopped = token_of(member).is_none_or(|own| token == Some(own))
                    || mutation::is_on(Mutation::FailWithoutToken);
                return has_stopped && self.fail(member);
            }
            Event::Unready { member }
                if self.is_ready(member)
                    && token_of(member).is_none()
                    && at.config.readiness
                    && !mutation::is_on(Mutation::StayReady) =>
            {
                let is_holder = before.owner.is_some_and(|it| it.member == member);
                self.set(member, if is_holder { Kept } else { Behind });
            }
            Event::Unserved { member } if token_of(member).is_some() => {
                return is_revoking || self.hand_over(member);
            }
            _ => return false,
        }
        true
    }

    /// A move that gets other members keeps its id, so that the late ones continue to prepare.
    fn begin(&mut self, target: Vec<MemberIndex>, reason: MoveReason) {
        (self.round, self.catch_up) = (self.after.movement.take().map(|it| it.id), None);
        for member in &target {
            if self.state(*member).is_none() {
                self.set(*member, Empty);
            }
        }
        self.after.movement = Some(self.preparation(target, reason));
    }

    /// This is the only way in which an outdated replica becomes the owner.
    fn ready(&mut self, member: MemberIndex) -> bool {
        let least = match mutation::is_on(Mutation::PromoteOutdated) {
            true => Empty,
            false => self.at.wait(&self.after).0,
        };
        let Some(state) = self.state(member).filter(|it| (least..Ready).contains(it)) else {
            return false;
        };
        if state < Kept && self.at.lacks_newest(&self.after) {
            self.step.loss = Some(Loss {
                holder: self.after.owner.map(|it| it.member),
                accepted: self.at.vacancy(&self.after).accepted.is_some(),
            });
        }
        self.set(member, Ready);
        true
    }

    fn accept_loss(&mut self) -> bool {
        let vacancy = self.at.vacancy(&self.after);
        let is_waiting = self.at.lacks_newest(&self.after)
            && self.at.wait(&self.after).0 < Ready
            && vacancy.accepted.is_none();
        if is_waiting {
            let accepted = Some(self.at.now);
            self.after.vacancy = Some(Box::new(Vacancy {
                accepted,
                ..vacancy
            }));
            // Plans must not choose a holder that is alive but does not open its data.
            self.blame(self.after.owner.iter().map(|it| it.member).collect());
        }
        is_waiting
    }

    fn fail(&mut self, member: MemberIndex) -> bool {
        if self.after.owner.is_some_and(|it| it.member == member) {
            // Its former process may still serve, and only the record of the owner says so (rule R34).
            if self.at.fence(&self.after).is_some() {
                return false;
            }
            let vacancy = Vacancy {
                since: self.at.now,
                ..self.at.vacancy(&self.after)
            };
            (self.after.owner, self.after.vacancy) = (None, Some(Box::new(vacancy)));
        }
        if !self.after.is_dropping() {
            self.step.failures.push((member, Failure::Failed));
        }
        self.after.replicas.retain(|it| it.member != member);
        true
    }

    fn hand_over(&mut self, owner: MemberIndex) -> bool {
        let mut target = owner_first(&self.after);
        target.retain(|member| self.is_ready(*member));
        target.sort_by_key(|member| self.at.member(*member).draining);
        // Members that have all failed would pass it back and forth.
        let is_healthy = |it: &MemberIndex| {
            let member = self.at.member(*it);
            *it != owner && !member.cordoned && !member.has_failed
        };
        let Some(next) = target.iter().position(is_healthy) else {
            return false;
        };
        target.swap(0, next);
        target.truncate(self.at.config.replicas as usize);
        self.after.movement = None;
        self.begin(target, MoveReason::Rejoin);
        true
    }

    /// Revokes the partition without a target, if an owner can rely on it (rule R59).
    fn begin_drop(&mut self) {
        let is_fenced =
            self.at.fence(&self.after).is_some() && !mutation::is_on(Mutation::DropWhileFenced);
        let is_held = self.is_owned() && !mutation::is_on(Mutation::DropWithoutRevoke);
        let Some(owner) = self.after.owner.filter(|_| is_held || is_fenced) else {
            self.after = Assignment::default();
            return;
        };
        let replicas = &mut self.after.replicas;
        replicas.retain(|it| (it.member, it.incarnation) == (owner.member, owner.incarnation));
        // An owner that is already releasing the partition reports the id of that move.
        let begun = (self.at.zxid, self.deadline(MovePhase::Revoking));
        let (id, deadline) = revoking(&self.after).map_or(begun, |it| (it.id, it.deadline));
        self.after.movement = Some(Move {
            id,
            phase: MovePhase::Revoking,
            target: Vec::new(),
            reason: MoveReason::Request,
            deadline,
        });
    }
}
