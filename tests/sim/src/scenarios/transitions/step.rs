//! One transition: the rules that it must obey, and its effect on the members.

use folkmoot_core::partitions::transition::{Event, Need, Step, transition};
use folkmoot_proto::partition::{Assignment, MemberIndex, OnLoss, Replica};

use super::conditions::Trouble::{Avoided, Draining, Flapping, Left, MayStop, Restarting};
use super::conditions::{BEGUN, Conditions, TIMEOUT_MS, Time};
use super::state::{MEMBERS, MOVE, NEW, State, copies, ready, valid_owner};

type Checked = Result<(), &'static str>;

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
        }
        Self {
            after: step.after,
            is_taken: step.is_taken,
            is_loss: step.loss.is_some(),
            checked,
        }
    }

    /// Lets the members obey the step, and checks their data. A removed partition is added again.
    pub(super) fn follow(self, state: &mut State, event: &Event) {
        let (mut holder, is_removed) = (state.holder(), self.after.is_none());
        state.assignment = self.after.unwrap_or_default();
        match *event {
            Event::Released {
                member,
                movement: MOVE,
                ..
            } => state.member_mut(member).serves = false,
            Event::Failed { member, token } if self.is_taken => {
                state.member_mut(member).serves &= token.is_none();
                holder = holder.filter(|it| *it != member);
            }
            Event::Unready { member } if self.is_taken => {
                state.member_mut(member).gets_writes = false
            }
            _ => {}
        }
        let promoted = state
            .assignment
            .owner
            .filter(|it| it.token == NEW)
            .map(|it| it.member);
        let keeps_id = state
            .assignment
            .movement
            .as_ref()
            .is_some_and(|it| it.id == MOVE);
        let (settings, starts_again) = (state.settings, !state.was_owned || self.is_loss);
        for index in MEMBERS {
            let has = state
                .assignment
                .replicas
                .iter()
                .any(|it| it.member == index);
            let is_ready = state.replica(index).is_some_and(Replica::is_ready);
            let member = state.member_mut(index);
            member.has_prepared &= keeps_id && !is_ready;
            member.gets_writes = promoted.map_or(has && member.gets_writes, |_| is_ready);
            member.is_current &= has;
            member.serves |= promoted == Some(index);
            if !settings.readiness {
                // The members of such a map have their data elsewhere.
                (member.is_current, member.gets_writes) = (has, is_ready);
            } else if starts_again {
                member.is_current = promoted == Some(index);
            }
        }
        // At level 3, the failure of the last current replica leaves the record of a new partition.
        state.was_owned &= settings.records_states && !is_removed;
        state.was_owned |= state.holder().is_some();
        let needs_copy = holder.is_some() && !is_removed && !state.assignment.is_dropping();
        state.broken = state
            .broken
            .or(self.checked.and(check_members(state, needs_copy)).err());
        state.end_step();
    }
}

/// Applies an event while no time passes, and returns what the partition then needs.
pub(super) fn take_calmly(state: &mut State, event: &Event) -> Option<Need> {
    let (config, calm) = (state.settings.config(), Conditions::CALM);
    let step = transition(&state.assignment, event, &calm.situation(state, &config));
    let need = step.need;
    Outcome::new(state, event, calm, step).follow(state, event);
    need
}

fn ensure(holds: bool, otherwise: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(otherwise) }
}

fn check_members(state: &State, needs_copy: bool) -> Checked {
    let serving = || state.members.iter().filter(|it| it.serves);
    ensure(serving().count() <= 1, "two members own it")?;
    ensure(
        serving().all(|it| it.is_current),
        "a member serves it without the newest data",
    )?;
    ensure(
        !needs_copy || state.members.iter().any(|it| it.is_current),
        "the newest copy is dropped",
    )
}

fn check(before: &State, event: &Event, conditions: Conditions, step: &Step) -> Checked {
    let is_dropped = *event == Event::Drop || before.assignment.is_dropping();
    let Some(after) = &step.after else {
        return ensure(is_dropped, "it is removed without a drop");
    };
    ensure(
        after.is_dropping() == is_dropped,
        "a drop begins or ends by itself",
    )?;
    if is_dropped {
        return ensure(step.due.is_some(), "nothing ends the drop");
    }
    let may_wait = conditions.on_loss(before.settings) == OnLoss::Wait;
    ensure(
        valid_owner(after).is_some() || step.due.is_some() || step.need.is_some() || may_wait,
        "nothing ends the wait for an owner",
    )?;
    ensure(
        step.loss.is_none() || may_lose(before, conditions),
        "the newest data is given up too early",
    )?;
    let event = step.is_taken.then_some(event);
    ensure(
        copies(after).count() >= copies_min(before, event, conditions, after),
        "a copy goes without a replacement",
    )?;
    let withdrawn = match event {
        Some(Event::Failed { member, .. } | Event::Unready { member }) => Some(*member),
        _ => None,
    };
    let stays = |it| !conditions.has(it, MayStop) && Some(it) != withdrawn;
    ensure(
        ready(after).any(stays) || !ready(&before.assignment).any(stays),
        "all ready replicas may stop",
    )
}

fn may_lose(before: &State, conditions: Conditions) -> bool {
    let vacancy = before
        .assignment
        .vacancy
        .as_deref()
        .copied()
        .unwrap_or_default();
    let has_returned = |it| {
        before.member(it).lives && before.replica(it).is_none() && !conditions.has(it, Flapping)
    };
    let is_overdue = |holder| {
        let has = |trouble| conditions.has(holder, trouble);
        let is_over = conditions.time == Time::Over;
        // Level 3 does not record when the wait began.
        let had_its_delay =
            !before.settings.records_states || (is_over && vacancy.restart_delay_ms.is_none());
        match before.member(holder).lives {
            _ if has(Flapping) && had_its_delay => true,
            true => has(Avoided) && had_its_delay && conditions.time != Time::Early,
            false => has(Left) || (is_over && !has(Restarting)),
        }
    };
    let is_accepted = vacancy.accepted.is_some() && !before.holder().is_some_and(has_returned);
    let is_due = conditions.on_loss(before.settings) == OnLoss::Continue
        && before.holder().is_none_or(is_overdue);
    ready(&before.assignment).next().is_none() && (is_accepted || is_due)
}

/// Returns the number of copies that must remain. `event` is none if it has not counted.
fn copies_min(
    before: &State,
    event: Option<&Event>,
    conditions: Conditions,
    after: &Assignment,
) -> usize {
    let has_failed = |it| matches!(event, Some(Event::Failed { member, .. }) if *member == it);
    let left = copies(&before.assignment).filter(|it| !has_failed(*it));
    if valid_owner(after).is_none() {
        // During a move without an owner, level 3 can record an outdated copy as an empty one.
        let is_mistaken = |member: &MemberIndex| {
            !before.settings.records_states
                && after.replicas.iter().any(|it| it.member == *member)
                && copies(after).all(|it| it != *member)
        };
        return left.filter(|it| !is_mistaken(it)).count();
    }
    let is_given_up = |it| {
        let is_useless = conditions.has(it, Left) || !before.settings.readiness;
        conditions.has(it, Draining) || (is_useless && !before.member(it).lives)
    };
    let target = match (event, &before.assignment.movement) {
        (Some(Event::Begin { target, .. }), _) => target.len(),
        (_, Some(movement)) if !movement.is_catch_up() => movement.target.len(),
        _ => usize::MAX,
    };
    let wanted = target.min(before.settings.replicas as usize);
    left.filter(|it| !is_given_up(*it)).count().min(wanted)
}
