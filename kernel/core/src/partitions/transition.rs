//! The one function that changes the assignment of a partition (rules R35, R36, R38, R40, R42, R59).
//!
//! ```text
//!  a move adds it              its member stops as the owner
//!        │                    ┌─────────────────────────────┐
//!        ▼       report¹      │          report             ▼
//!      Empty ─────────────► Ready ◄────────────────────── Kept
//!                            ▲ │                            │
//!                    report¹ │ │ it stops as a follower,    │ another replica
//!                            │ ▼ or withdraws               │ is promoted
//!                           Behind ◄────────────────────────┘
//!
//!  ¹ It has copied from the present owner. Without one, this is the loss: see `Situation::wait`.
//! ```
//!
//! An [`Event`] changes only these states and the target of the move. Then the same steps always follow:
//! promote, move on, trim, and ask outdated replicas to catch up. Only `trim` removes data, and only beside
//! a valid owner. The exceptions are explicit: a member reports a failure, or the partition is dropped.
//!
//! All of it happens in one transaction, so an owner goes and its successor comes at the same time.

mod catch_up;
mod events;
mod movement;
mod promotion;
mod situation;
mod trim;

use folkmoot_proto::partition::ReplicaState::{Behind, Empty, Kept, Ready};
use folkmoot_proto::partition::{
    Assignment, MemberIndex, Move, MovePhase, MoveReason, Owner, Replica, ReplicaState,
};
use folkmoot_proto::{LogTime, Zxid};

pub use self::events::Event;
pub use self::situation::{Presence, Situation};
use super::assignment::{owner_first, replica_on, revoking, timeout_ms};
use super::moves::stalls::overdue_from;
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_GROUP_CHANGES, LEVEL_OF_REPLICA_STATES};
use crate::transaction::failures::Failure;

/// The result of a [`transition`].
#[derive(Debug, Default)]
pub struct Step {
    /// `None` if the partition was dropped, and its owner has lost it.
    pub after: Option<Assignment>,
    /// Whether the event had an effect. Otherwise, it was outdated or came too early.
    pub is_taken: bool,
    pub need: Option<Need>,
    pub loss: Option<Loss>,
    /// The time at which the partition must be examined again.
    pub due: Option<LogTime>,
    pub(super) failures: Vec<(MemberIndex, Failure)>,
}

/// The reason why a partition needs a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    Owner,
    /// It has no owner, and its move is overdue.
    FasterOwner,
    Replicas,
}

/// The promotion of a replica that lacks the newest data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Loss {
    /// The member with that data, unless its replica has failed.
    pub holder: Option<MemberIndex>,
    /// Whether an operator has accepted it.
    pub accepted: bool,
}

/// Applies an event to a partition, and takes all steps that are then possible.
#[must_use]
pub fn transition(before: &Assignment, event: &Event, situation: &Situation<'_>) -> Step {
    let mut after = before.clone();
    let mut change = Change {
        at: situation,
        round: after.movement.as_ref().map(|it| it.id),
        catch_up: after.movement.take_if(|it| it.is_catch_up()),
        after,
        has_released: false,
        ended: None,
        step: Step::default(),
    };
    let fence = situation.fence(before);
    if fence.is_none() {
        change.refresh();
    }
    change.step.is_taken = change.apply(before, event);
    match fence {
        Some(until) => {
            change.step.due = Some(until);
            let catch_up = change.catch_up.take().filter(|it| !it.target.is_empty());
            change.after.movement = change.after.movement.or(catch_up);
        }
        None if !change.after.is_dropping() => change.advance(),
        None if change.is_owned() => {
            change.step.due = revoking(&change.after).map(|it| it.deadline)
        }
        None => return change.step,
    }
    if situation.feature_level < LEVEL_OF_REPLICA_STATES {
        change.after.forget_states();
    }
    // `Event::Drop` leaves nothing of a partition on which no owner can rely.
    let is_removed = *event == Event::Drop && !change.after.is_dropping();
    change.step.after = (!is_removed).then_some(change.after);
    change.step
}

/// An assignment during a transition.
struct Change<'a> {
    at: &'a Situation<'a>,
    /// Its movement is a real move until the last step, so that no timeout or cancel can hit a catch-up.
    after: Assignment,
    catch_up: Option<Move>,
    /// The id under which replicas prepare. Members begin again when it changes.
    round: Option<Zxid>,
    /// Whether a live owner has just lost the partition.
    has_released: bool,
    /// If a move has ended: the target that it has reached, or no members.
    ended: Option<Vec<MemberIndex>>,
    step: Step,
}

impl Change<'_> {
    fn is_owned(&self) -> bool {
        self.at.is_owned(&self.after) && !self.has_released
    }

    fn state(&self, member: MemberIndex) -> Option<ReplicaState> {
        replica_on(&self.after, member).map(|it| self.at.state(&self.after, it))
    }

    fn is_ready(&self, member: MemberIndex) -> bool {
        self.state(member) == Some(Ready)
    }

    fn target(&self) -> &[MemberIndex] {
        self.after.movement.as_ref().map_or(&[], |it| &it.target)
    }

    fn deadline(&self, phase: MovePhase) -> LogTime {
        self.at.now.plus_millis(timeout_ms(self.at.config, phase))
    }

    fn examine_at(&mut self, time: Option<LogTime>) {
        self.step.due = self.step.due.into_iter().chain(time).min();
    }

    fn clear_target(&mut self) {
        if self.after.movement.take().is_some() {
            self.ended = Some(Vec::new());
        }
    }

    /// Records a state for the present incarnation of a live member.
    fn set(&mut self, member: MemberIndex, state: ReplicaState) {
        let Some(incarnation) = self.at.member(member).incarnation else {
            panic!("a replica changes on a member that is not alive: {member:?}");
        };
        let state = if self.at.config.readiness {
            state
        } else {
            Ready
        };
        let replica = Replica {
            member,
            incarnation,
            state,
        };
        match self
            .after
            .replicas
            .iter_mut()
            .find(|it| it.member == member)
        {
            Some(former) => *former = replica,
            None => self.after.replicas.push(replica),
        }
        match (&mut self.catch_up, &mut self.after.movement) {
            // The deadline is that of the others.
            (Some(catch_up), _) if state != Ready => catch_up.target.retain(|it| *it != member),
            // The plan has left a place for it.
            (_, Some(Move { target, .. }))
                if state == Ready
                    && target.len() < self.at.config.replicas as usize
                    && !target.contains(&member)
                    && !self.at.member(member).draining =>
            {
                target.push(member);
            }
            _ => {}
        }
    }

    /// Gives members that have returned their replicas, and follows changes of the configuration.
    fn refresh(&mut self) {
        let follows_config = self.at.feature_level >= LEVEL_OF_GROUP_CHANGES;
        let movements = self.after.movement.iter_mut().chain(&mut self.catch_up);
        for movement in movements.filter(|_| follows_config) {
            let timeout_ms = timeout_ms(self.at.config, movement.phase);
            movement.deadline = movement.deadline.min(self.at.now.plus_millis(timeout_ms));
        }
        if self.after.is_dropping() {
            return;
        }
        for replica in self.after.replicas.clone() {
            let (member, state) = (
                self.at.member(replica.member),
                self.at.state(&self.after, &replica),
            );
            let has_returned = member.incarnation != Some(replica.incarnation);
            let needs_no_report = follows_config && !self.at.config.readiness && state != Ready;
            if !member.lives() || !(has_returned || needs_no_report) {
                continue;
            }
            self.set(replica.member, state);
            if let Some(vacancy) = &mut self.after.vacancy
                && state == Kept
                && !member.flaps
            {
                vacancy.accepted = None;
            }
        }
    }

    fn advance(&mut self) {
        if !self.is_owned() {
            self.promote();
        }
        let (least, until) = self.at.wait(&self.after);
        self.examine_at(until);
        if least > Empty {
            // A move continues if its owner returns in time. Its members are not at fault otherwise.
            let can_continue = |it: &Move| {
                least == Kept && it.reason != MoveReason::Recovery && it.deadline > self.at.now
            };
            if !self.after.movement.as_ref().is_some_and(can_continue) {
                self.clear_target();
            }
            if self.at.config.readiness && self.after.owner.is_some() {
                self.after.vacancy = Some(Box::new(self.at.vacancy(&self.after)));
            }
        }
        if self.at.feature_level < LEVEL_OF_REPLICA_STATES && self.is_owned() {
            // The former record can make an outdated copy look like a new, empty one while a move lasts.
            let mut former = self.after.clone();
            former.forget_states();
            let mut both = self.after.replicas.iter().zip(&former.replicas);
            if both.any(|(exact, former)| former.state < exact.state) {
                self.clear_target();
            }
        }
        self.move_on(least);
        self.trim();
        if self.after.movement.is_none() && !self.ask_to_catch_up(least) && least == Empty {
            self.find_need();
        }
    }

    fn is_cordoned(&self, member: MemberIndex) -> bool {
        self.at.member(member).cordoned && !mutation::is_on(Mutation::PromoteSuspect)
    }

    fn preparation(&self, target: Vec<MemberIndex>, reason: MoveReason) -> Move {
        Move {
            id: self.round.unwrap_or(self.at.zxid),
            phase: MovePhase::Preparing,
            target,
            reason,
            deadline: self.deadline(MovePhase::Preparing),
        }
    }

    /// Counts a failure for those of these members that are alive and not ready (rule R41).
    fn blame(&mut self, mut members: Vec<MemberIndex>) {
        members.retain(|it| self.at.member(*it).lives() && !self.is_ready(*it));
        let failures = members.into_iter().map(|it| (it, Failure::NotReady));
        self.step.failures.extend(failures);
    }

    fn find_need(&mut self) {
        let (at, after) = (self.at, &self.after);
        let placed = || after.replicas.iter().filter(|it| at.has_place(after, it));
        self.step.need = match self.is_owned() {
            true => (placed().count() < at.config.replicas as usize).then_some(Need::Replicas),
            false => Some(Need::Owner),
        };
        let returns = placed().filter_map(|it| at.member(it.member).awaited_until(at.now));
        self.examine_at(returns.min());
    }
}
