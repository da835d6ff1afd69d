//! The effect of one transition on the members.

use folkmoot_core::partitions::transition::{Event, Need, Step, transition};
use folkmoot_proto::partition::{Assignment, MemberIndex, Replica};

use super::conditions::{BEGUN, Conditions};
use super::rules::{Checked, check, ensure};
use super::settings::TIMEOUT_MS;
use super::state::{MEMBERS, MOVE, NEW, State, copies, ready};

/// A checked step without its times. Most conditions lead to the same one, which is followed only once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    after: Option<Assignment>,
    is_taken: bool,
    is_loss: bool,
    checked: Checked,
}

impl Outcome {
    pub(super) fn new(
        before: &State,
        event: &Event,
        conditions: Conditions,
        mut step: Step,
    ) -> Self {
        let checked = check(before, event, conditions, &step);
        if let Some(after) = &mut step.after {
            (after.since, after.why) = (before.assignment.since, before.assignment.why);
            if let Some(movement) = &mut after.movement {
                movement.deadline = BEGUN.plus_millis(TIMEOUT_MS);
            }
            if let Some(vacancy) = &mut after.vacancy {
                (vacancy.since, vacancy.accepted) = (BEGUN, vacancy.accepted.and(Some(BEGUN)));
            }
            for replica in &mut after.replicas {
                replica.behind_since = replica.behind_since.min(BEGUN);
            }
        }
        Self {
            after: step.after,
            is_taken: step.is_taken,
            is_loss: step.loss.is_some(),
            checked,
        }
    }

    /// Returns whether the step is correct, and leaves the record and the members as they are.
    pub(super) fn changes_nothing(&self, before: &State, event: &Event) -> bool {
        let affects_members = match event {
            Event::Released { .. } => true,
            Event::Failed { .. } | Event::Unready { .. } | Event::Withdraw { .. } => self.is_taken,
            _ => false,
        };
        !affects_members && self.checked.is_ok() && self.after.as_ref() == Some(&before.assignment)
    }

    /// Lets the members obey the step, and checks their data. A removed partition is added again.
    pub(super) fn follow(self, state: &mut State, event: &Event) {
        let (mut holder, is_removed) = (state.holder(), self.after.is_none());
        let mut skipped = None;
        match *event {
            Event::Released {
                member,
                movement: MOVE,
                ..
            } => state.member_mut(member).serves = false,
            Event::Failed { member, token } if self.is_taken => {
                state.member_mut(member).serves &= token.is_none();
                state.member_mut(member).has_prepared = false;
                holder = holder.filter(|it| *it != member);
            }
            Event::Unready { member } if self.is_taken => skipped = Some(member),
            Event::Withdraw { follower, .. } if self.is_taken => {
                // A ready follower can have repeated its report, which another member's request can overtake.
                let was_ready = state.replica(follower).is_some_and(Replica::is_ready);
                state.member_mut(follower).has_prepared |= was_ready;
                skipped = Some(follower);
            }
            _ => {}
        }
        let had_newest = holder.is_some_and(|it| !state.member(it).is_wiped);
        state.assignment = self.after.unwrap_or_default();
        let starts_again = !state.was_owned || self.is_loss;
        obey_assignment(state, starts_again);
        // At level 3, the failure of the last current replica leaves the record of a new partition.
        state.was_owned &= state.settings.records_states() && !is_removed;
        state.was_owned |= state.holder().is_some();

        let needs_copy = had_newest && !is_removed && !state.assignment.is_dropping();
        let checked = self.checked.and(check_members(state, needs_copy));
        state.broken = state.broken.or(checked.err());
        if self.is_loss {
            // The new owner's data is the newest from now on, even before its first write.
            state.count_writes(true);
        }
        state.end_step(skipped);
    }
}

/// Lets a promoted member serve, and the members without a replica delete their data. With `starts_again`,
/// only the data of a new owner counts.
fn obey_assignment(state: &mut State, starts_again: bool) {
    let Assignment {
        owner, movement, ..
    } = &state.assignment;
    let promoted = owner.filter(|it| it.token == NEW).map(|it| it.member);
    let keeps_id = movement.as_ref().is_some_and(|it| it.id == MOVE);
    let holds_data = state.settings.holds_data();
    for index in MEMBERS {
        let mut replicas = state.assignment.replicas.iter();
        let has = replicas.any(|it| it.member == index);
        let has_copy = copies(&state.assignment).any(|it| it == index);
        let is_ready = state.replica(index).is_some_and(Replica::is_ready);
        let member = state.member_mut(index);
        member.has_prepared &= keeps_id && !is_ready;
        member.is_current &= has;
        member.is_wiped &= has_copy;
        member.serves |= promoted == Some(index);
        if !holds_data {
            // The members of such a map have their data elsewhere.
            member.is_current = has;
        } else if starts_again {
            member.is_current = promoted == Some(index);
        }
    }
}

fn check_members(state: &State, needs_copy: bool) -> Checked {
    let serving = || state.members.iter().filter(|it| it.serves);
    ensure(serving().count() <= 1, "two members own it")?;
    ensure(
        serving().all(|it| it.is_current),
        "a member serves it without the newest data",
    )?;
    ensure(
        ready(&state.assignment).all(|it| state.member(it).is_current),
        "a ready replica lacks an acknowledged write",
    )?;
    ensure(
        !needs_copy || state.members.iter().any(|it| it.is_current),
        "the newest copy is dropped",
    )
}

/// The result of an event, as the controller and the event's sender get it.
pub(super) struct Answer {
    pub(super) is_taken: bool,
    pub(super) need: Option<Need>,
    pub(super) queued: Vec<MemberIndex>,
}

/// Applies an event outside the search.
pub(super) fn take(state: &mut State, event: &Event, conditions: Conditions) -> Answer {
    let config = state.settings.config();
    let situation = conditions.situation(state, &config);
    let step = transition(&state.assignment, event, &situation);
    let answer = Answer {
        is_taken: step.is_taken,
        need: step.need,
        queued: step.queued.clone(),
    };
    Outcome::new(state, event, conditions, step).follow(state, event);
    answer
}
