//! The one function that changes the assignment of a partition (rules R35, R36, R38, R40, R42, R59, R88, R89).
//!
//! An *assignment* records a partition's owner, its replicas, and its move in progress. Each replica
//! has one of four states, which are ordered from the worst data to the best: `Empty` (never ready),
//! `Behind` (may have missed writes), `Kept` (the last owner's data, which is not open), and `Ready`.
//!
//! ```text
//!  a move adds it              its member stops as the owner
//!        │                    ┌─────────────────────────────┐
//!        ▼       report¹      │          report             ▼
//!      Empty ─────────────► Ready ◄────────────────────── Kept
//!                            ▲ │                            │
//!                    report¹ │ │ it stops as a follower,    │ another replica
//!                            │ ▼ lags, or is withdrawn      │ is promoted
//!                           Behind ◄────────────────────────┘
//!
//!  ¹ It has copied from the present owner. Without one, this is the loss: see `wait`.
//! ```
//!
//! An [`Event`] changes only these states and the target of the move. Then the same steps always follow,
//! each in its own file: `promotion`, `movement`, `trim`, and `catch_up` or `opening`. Only `trim` removes data, and only
//! beside a valid owner. The exceptions are explicit: a member reports a failure, or the partition is dropped.
//!
//! All of it happens in one transaction, so an owner goes and its successor comes at the same time.
//!
//! # Terms
//!
//! - An *incarnation* is one run of a member. An owner is *valid* while the incarnation that was
//!   promoted is alive. After that, the record still names it, because it has the newest data.
//! - A *move* takes the partition to a *target*, a list of members whose first is to own it. First
//!   they *prepare*: they copy the data, and report that they are ready. Then the move *revokes* the
//!   partition: the owner is asked to release it. A *drop* is a revoke with an empty target.
//! - A *catch-up* asks outdated replicas to prepare again, and moves nothing. It is stored as a move,
//!   because members prepare only while the record has one.
//! - A replica is *assigned* if it has the live incarnation of its member. Only then does that process
//!   prepare it, and get its writes. Any other outdated replica of a live member is *queued*.
//! - A *fence* is the time for which an owner may still serve after another process has taken over
//!   its id, and has closed its session.
//! - A *vacancy* is the record of the wait for the newest data, from the loss of an owner to the next
//!   promotion.
//! - In a map without *readiness*, members have their data elsewhere, and each live replica is ready.

mod catch_up;
mod events;
mod movement;
mod opening;
mod postconditions;
mod promotion;
mod situation;
mod trim;
mod wait;
mod withdrawal;

use folkmoot_proto::partition::ReplicaState::{Behind, Empty, Kept, Ready};
use folkmoot_proto::partition::{
    Assignment, MemberIndex, Move, MovePhase, MoveReason, Replica, ReplicaState,
};
use folkmoot_proto::{LogTime, Zxid};

pub use self::events::Event;
pub use self::situation::{Presence, Situation};
use self::wait::DataWait;
use super::assignment::{replica_on, revoking, timeout_ms};
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_GROUP_CHANGES, LEVEL_OF_REPLICA_STATES};
use crate::transaction::failures::Failure;

/// The result of a [`transition`].
#[derive(Debug, Default)]
pub struct Step {
    /// The new assignment. `None` if the partition was dropped, and its owner has lost it.
    pub after: Option<Assignment>,
    /// Whether the event had an effect. Otherwise, it was outdated or came too early.
    pub is_taken: bool,
    /// Set if the partition cannot be repaired until a plan chooses members for it.
    pub need: Option<Need>,
    /// Set if this step gives up the newest data. The transaction logs that.
    pub loss: Option<Loss>,
    /// The time at which the partition must be examined again.
    pub due: Option<LogTime>,
    /// The members whose outdated replicas wait only for an [`Event::CatchUp`].
    pub queued: Vec<MemberIndex>,
    /// The members whose catch-ups have timed out beside others, and are queued again (rule R88).
    pub(super) crowded: Vec<MemberIndex>,
    /// The members that have missed a deadline or reported a failure. They get no partitions for a
    /// while (rule R41).
    pub(super) failures: Vec<(MemberIndex, Failure)>,
}

/// The reason why a partition needs a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// It has no owner and no move, and does not wait for a member that has its data.
    Owner,
    /// It has no owner, and its move is overdue.
    FasterOwner,
    /// It has an owner, but fewer replicas than the map's setting.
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
///
/// The leader calls this for each report, request and examination, and writes the result in the same
/// transaction.
///
/// # Panics
///
/// If the result would break a rule that protects the partition's data or its single owner. That is
/// a bug in this module.
#[must_use]
pub fn transition(before: &Assignment, event: &Event, situation: &Situation<'_>) -> Step {
    let step = Change::new(before, situation).run(before, event);
    postconditions::assert_all(before, event, situation, &step);
    step
}

/// An assignment during a transition.
struct Change<'a> {
    situation: &'a Situation<'a>,
    /// The assignment so far. Its `movement` is never a catch-up until the last step.
    after: Assignment,
    /// The catch-up in progress. It is kept apart, so that the timeout or the cancellation of a move
    /// cannot stop replicas that are opening their data.
    catch_up: Option<Move>,
    /// The id under which replicas prepare, which their reports must name. With `None`, the next move
    /// or catch-up gets a new id, and its members begin again.
    preparation_id: Option<Zxid>,
    /// Whether a live owner has lost the partition in this transition. `after` names it until the
    /// promotion of its successor.
    has_released: bool,
    /// Set if a move has ended in this transition. That decides which replicas `trim` keeps.
    move_end: Option<MoveEnd>,
    step: Step,
}

/// The way in which a move has ended.
#[derive(Debug, PartialEq, Eq)]
enum MoveEnd {
    /// The first member of this target owns the partition, and the others are ready or catch up later.
    Reached(Vec<MemberIndex>),
    /// It was cancelled, has timed out, or cannot continue.
    Abandoned,
}

impl<'a> Change<'a> {
    /// Begins a transition, and takes a stored catch-up out of the assignment.
    fn new(before: &Assignment, situation: &'a Situation<'a>) -> Self {
        let mut after = before.clone();
        let preparation_id = after.movement.as_ref().map(|movement| movement.id);
        let catch_up = after.movement.take_if(|movement| movement.is_catch_up());
        Self {
            situation,
            after,
            catch_up,
            preparation_id,
            has_released: false,
            move_end: None,
            step: Step::default(),
        }
    }

    /// Applies the event. The partition then waits for its fence, continues its drop, or takes the
    /// usual steps.
    fn run(mut self, before: &Assignment, event: &Event) -> Step {
        let fenced_until = self.situation.fenced_until(before);
        // During a fence, the process that has taken over the owner's id does not get its replica
        // yet: the former process may still write to that data.
        if fenced_until.is_none() {
            self.refresh();
        }
        self.step.is_taken = self.apply(before, event);

        if let Some(until) = fenced_until {
            self.wait_for_fence(until);
        } else if !self.after.is_dropping() {
            self.advance();
        } else if self.is_owned() {
            // The owner of a dropped partition still has a lease. If the partition were removed, its
            // name could be added again, and get a second owner (rule R59).
            self.step.due = revoking(&self.after).map(|revoke| revoke.deadline);
        } else {
            // The drop is complete. A step without an assignment removes the partition.
            return self.step;
        }

        // During an upgrade, servers of an earlier release read the record, and it can only hold
        // whether a replica is ready.
        if self.situation.feature_level < LEVEL_OF_REPLICA_STATES {
            self.after.forget_states();
        }
        // If no owner can rely on the partition, `Event::Drop` needs no revoke, and removes it.
        let is_removed = *event == Event::Drop && !self.after.is_dropping();
        self.step.after = (!is_removed).then_some(self.after);
        self.step
    }

    /// Takes no step before `until`. The former owner's process may serve until then, so a promotion
    /// would give the partition two owners (rule R34).
    fn wait_for_fence(&mut self, until: LogTime) {
        self.step.due = Some(until);
        // The last step, which stores the catch-up again, does not run. If the event has taken the
        // last member out of the catch-up, it is left out: a move without a target reads as a drop.
        let catch_up = self.catch_up.take().filter(|it| !it.target.is_empty());
        self.after.movement = self.after.movement.take().or(catch_up);
    }

    /// Returns whether the partition has a valid owner that has not just released it.
    fn is_owned(&self) -> bool {
        self.situation.is_owned(&self.after) && !self.has_released
    }

    /// Returns the state of a member's replica, or `None` if it has no replica.
    fn state(&self, member: MemberIndex) -> Option<ReplicaState> {
        let replica = replica_on(&self.after, member)?;
        Some(self.situation.state(&self.after, replica))
    }

    /// Returns whether a member can be promoted: it is alive, and this incarnation has a ready replica.
    fn is_ready(&self, member: MemberIndex) -> bool {
        self.state(member) == Some(Ready)
    }

    /// Returns the target of the move. It is empty without a move, and during a catch-up or a drop.
    fn target(&self) -> &[MemberIndex] {
        self.after.movement.as_ref().map_or(&[], |it| &it.target)
    }

    /// Returns the deadline of a phase that begins in this transition.
    fn deadline(&self, phase: MovePhase) -> LogTime {
        let timeout_ms = timeout_ms(self.situation.config, phase);
        self.situation.now.plus_millis(timeout_ms)
    }

    /// Returns a move that prepares, with a whole prepare timeout.
    fn preparation(&self, target: Vec<MemberIndex>, reason: MoveReason) -> Move {
        assert!(
            !target.is_empty(),
            "a move without a target would drop the partition: {:?}",
            self.after
        );
        Move {
            id: self.preparation_id.unwrap_or(self.situation.zxid),
            phase: MovePhase::Preparing,
            target,
            reason,
            deadline: self.deadline(MovePhase::Preparing),
        }
    }

    /// Asks for an examination at `time`, unless an earlier one is due. No event marks the end of a
    /// wait, so each step that waits must call this.
    fn examine_at(&mut self, time: Option<LogTime>) {
        self.step.due = self.step.due.into_iter().chain(time).min();
    }

    /// Ends the move, if there is one, before it has reached its target. The replicas stay as they
    /// are: only `trim` decides which of them can go (rule R38).
    fn abandon_move(&mut self) {
        if self.after.movement.take().is_some() {
            self.move_end = Some(MoveEnd::Abandoned);
        }
    }

    /// Counts a failure for those of these members that are alive and not ready, so that the next
    /// plan does not choose them again (rule R41). Members that are gone cannot be chosen anyway.
    fn blame_unready(&mut self, mut members: Vec<MemberIndex>) {
        members.retain(|it| self.situation.member(*it).lives() && !self.is_ready(*it));
        let failures = members.into_iter().map(|it| (it, Failure::NotReady));
        self.step.failures.extend(failures);
    }

    /// Records a state for the present incarnation of a live member, and adds its replica if it has none.
    fn set_state(&mut self, member: MemberIndex, state: ReplicaState) {
        let Some(incarnation) = self.situation.member(member).incarnation else {
            panic!("a replica changes on a member that is not alive: {member:?}");
        };
        let former = replica_on(&self.after, member);
        let has_data = former.is_some_and(|it| it.state != Empty);
        assert!(
            state != Empty || !has_data,
            "the copy on {member:?} would be recorded as empty: {:?}",
            self.after
        );

        // Without readiness, no report would ever come.
        let needs_report = self.situation.config.readiness;
        let state = if needs_report { state } else { Ready };
        let mut replica = Replica::new(member, incarnation, state);
        if state == Behind && self.situation.queues_catch_ups() {
            // A replica keeps its age until it is ready again, because its copy can be interrupted.
            let outdated = former.filter(|it| it.state == Behind);
            replica.behind_since = outdated.map_or(self.situation.now, |it| it.behind_since);
        }
        let replicas = &mut self.after.replicas;
        match replicas.iter_mut().find(|it| it.member == member) {
            Some(former) => *former = replica,
            None => replicas.push(replica),
        }

        if state == Ready {
            self.join_target(member);
        } else if let Some(catch_up) = &mut self.catch_up {
            // The member has restarted or withdrawn during a catch-up, and begins to prepare only
            // now. The deadline of the catch-up counts from an earlier time, and the members in its
            // target are blamed when it passes. Outside the target, this member still prepares, and
            // gets a whole timeout in the next catch-up.
            catch_up.target.retain(|it| *it != member);
        }
    }

    /// Records that a replica misses the writes from `since` on, unless it has an age already (rule R38).
    ///
    /// A ready replica keeps that state while its member is absent, because released programs see it so.
    /// It counts only for an incarnation that has ended. An absent member without data misses nothing.
    fn fall_behind(&mut self, member: MemberIndex, since: LogTime) {
        let situation = self.situation;
        let is_absent = !situation.member(member).lives();
        if !situation.queues_catch_ups() || (is_absent && situation.data.is_stateless()) {
            return;
        }
        let replica = self.replica_mut(member);
        replica.behind_since = replica.fell_behind().unwrap_or(since.max(LogTime(1)));
        if !(is_absent && replica.is_ready()) {
            replica.state = Behind;
        }
    }

    fn replica_mut(&mut self, member: MemberIndex) -> &mut Replica {
        let mut replicas = self.after.replicas.iter_mut();
        match replicas.find(|it| it.member == member) {
            Some(replica) => replica,
            None => panic!("{member:?} has no replica"),
        }
    }

    /// Adds a member that has become ready to the target of the move, if that is short of replicas.
    ///
    /// A plan names only live members, and leaves the target short for each absent one that may
    /// return. If such a member gets ready during the move, it must be in the target. Otherwise, the
    /// end of the move would remove a current copy, and a repair would have to make another one.
    fn join_target(&mut self, member: MemberIndex) {
        let Some(Move { target, .. }) = &mut self.after.movement else {
            return;
        };
        let is_short = target.len() < self.situation.config.replicas as usize;
        // A draining member is left out on purpose.
        let may_stay = !self.situation.member(member).draining;
        if is_short && may_stay && !target.contains(&member) {
            target.push(member);
        }
    }

    /// Updates the assignment for changes that write no assignments: a member has returned, or the
    /// map has another configuration. It runs before the event.
    fn refresh(&mut self) {
        let situation = self.situation;
        // Below this level, a changed setting applies only to later moves.
        let follows_config = situation.feature_level >= LEVEL_OF_GROUP_CHANGES;
        if follows_config {
            self.shorten_deadlines();
        }
        // A dropped partition only waits for its owner to lose it. No member must prepare it again.
        if self.after.is_dropping() {
            return;
        }
        for replica in self.after.replicas.clone() {
            let member = situation.member(replica.member);
            let state = situation.state(&self.after, &replica);
            // The owner has stopped waiting for this follower when its incarnation ended. If the member is
            // back already, the time of its return is the closest that its record has.
            if replica.is_ready() && state == Behind {
                self.fall_behind(replica.member, member.changed);
            }
            if !member.lives() || self.must_queue(replica.member) {
                continue;
            }
            // A process sees, and reports on, only the replicas of its own incarnation.
            let has_returned = member.incarnation != Some(replica.incarnation);
            // Readiness was switched off while the replica prepared. It waits for no report any more.
            let needs_no_report = follows_config && !situation.config.readiness && state != Ready;
            if !has_returned && !needs_no_report {
                continue;
            }
            self.set_state(replica.member, state);

            // An operator has accepted the loss of the newest data, but its member is back before
            // another one was promoted. The partition waits for that data again. A member that keeps
            // restarting does not count, or each restart would undo the operator's command.
            let has_data_again = state == Kept && !member.flaps;
            if has_data_again && let Some(vacancy) = &mut self.after.vacancy {
                (vacancy.accepted, vacancy.chosen) = (None, None);
            }
        }
    }

    /// Limits each deadline to one timeout from now. The request that lowers a timeout changes only
    /// as many deadlines as fit into its transaction. The other moves would wait for the former timeout.
    fn shorten_deadlines(&mut self) {
        let situation = self.situation;
        for movement in self.after.movement.iter_mut().chain(&mut self.catch_up) {
            let timeout_ms = timeout_ms(situation.config, movement.phase);
            movement.deadline = movement.deadline.min(situation.now.plus_millis(timeout_ms));
        }
    }

    /// Takes the steps that follow each event, unless the partition is fenced or being dropped.
    fn advance(&mut self) {
        assert!(
            !self.after.is_dropping(),
            "a dropped partition would get an owner: {:?}",
            self.after
        );
        if !self.is_owned() {
            self.promote();
        }

        let wait = self.situation.data_wait(&self.after);
        self.examine_at(wait.until);
        if wait.is_waiting() {
            self.wait_for_data(wait);
        }
        if self.would_record_copy_as_empty() {
            self.abandon_move();
        }
        self.continue_move(wait);
        self.trim();

        // A partition has one move at a time, so a catch-up waits for its end.
        if self.after.movement.is_some() {
            return self.queue_copies_outside_move();
        }
        let awaits_catch_up = match self.schedules_copies() {
            true => self.continue_catch_up(),
            false => self.ask_to_open(wait),
        };
        // While a replica with data may still get ready, a plan would replace it by an empty one.
        if !awaits_catch_up && !wait.is_waiting() {
            self.find_need();
        }
    }

    /// Handles a partition that has no owner, and waits for a member that has its data (rule R38).
    fn wait_for_data(&mut self, wait: DataWait) {
        assert!(
            !self.is_owned(),
            "a partition with an owner waits for its data: {:?}",
            self.after
        );
        // The new members of a move have no owner to copy from. If the last owner returns before the
        // deadline, they can continue, so a short restart does not undo the move. Otherwise, the move
        // ends here, because `continue_move` would blame them for a timeout that is not their fault.
        // A recovery always ends: it looks for another owner, which this wait forbids.
        let awaits_last_owner = wait.min_state == Kept;
        let can_continue = self.after.movement.as_ref().is_some_and(|movement| {
            let has_time = movement.deadline > self.situation.now;
            awaits_last_owner && has_time && movement.reason != MoveReason::Recovery
        });
        if !can_continue {
            self.abandon_move();
        }

        // The record keeps the start of the wait, so that no restart or election begins it again.
        // If the record names no owner, it never had one, or that one's failure has stored the vacancy.
        if self.situation.config.readiness && self.after.owner.is_some() {
            let vacancy = self.situation.vacancy(&self.after);
            self.after.vacancy = Some(Box::new(vacancy));
        }
    }

    /// Returns whether the move must end, because the record of an earlier feature level would
    /// misstate a replica.
    ///
    /// That record has no states. It reads an unready member of a move's target as a new, empty one,
    /// even if it is a follower that lags. If the move were cancelled later, `trim` would remove
    /// that follower's copy. Without the move, the same record reads as `Behind`.
    fn would_record_copy_as_empty(&self) -> bool {
        if self.situation.feature_level >= LEVEL_OF_REPLICA_STATES || !self.is_owned() {
            return false;
        }
        let mut recorded = self.after.clone();
        recorded.forget_states();
        let mut both = self.after.replicas.iter().zip(&recorded.replicas);
        both.any(|(exact, recorded)| recorded.state < exact.state)
    }

    /// Reports whether the partition needs a plan. It is called if the partition waits for no move,
    /// catch-up or data.
    fn find_need(&mut self) {
        let situation = self.situation;
        let after = &self.after;
        // An absent member counts during its offline delay, so that a restart causes no copying.
        let counted = || {
            let replicas = after.replicas.iter();
            replicas.filter(|replica| situation.has_place(after, replica))
        };
        self.step.need = if !self.is_owned() {
            Some(Need::Owner)
        } else if counted().count() < situation.config.replicas as usize {
            (!mutation::is_on(Mutation::NoRepairRequested)).then_some(Need::Replicas)
        } else {
            None
        };
        // When the first of those delays ends, a replica is missing.
        let ends_of_delays =
            counted().filter_map(|it| situation.member(it.member).awaited_until(situation.now));
        self.examine_at(ends_of_delays.min());
    }
}
