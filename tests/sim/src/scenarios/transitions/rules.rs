//! The rules that each transition must obey. They use the model's own facts, and none of the kernel's functions.

use folkmoot_core::partitions::transition::{Event, Step};
use folkmoot_proto::partition::ReplicaState::{Behind, Empty};
use folkmoot_proto::partition::{
    Assignment, MemberIndex, Move, MovePhase, OnLoss, Replica, Vacancy,
};

use super::conditions::Trouble::{Avoided, Draining, Flapping, Left, MayStop, Restarting};
use super::conditions::{Conditions, Time};
use super::state::{CURRENT, MOVE, State, assigned, copies, next_owner, ready, valid_owner};

pub(super) type Checked = Result<(), &'static str>;

pub(super) fn ensure(holds: bool, otherwise: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(otherwise) }
}

pub(super) fn check(before: &State, event: &Event, conditions: Conditions, step: &Step) -> Checked {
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
    let it = Transition {
        before,
        event,
        conditions,
        step,
        after,
    };
    it.check_level()?;
    it.check_wait()?;
    it.check_loss()?;
    it.check_copies()?;
    it.check_queue()?;
    it.check_withdrawal()
}

/// A transition of a partition that is not being dropped.
struct Transition<'a> {
    before: &'a State,
    event: &'a Event,
    conditions: Conditions,
    step: &'a Step,
    after: &'a Assignment,
}

fn has_copy(assignment: &Assignment, member: MemberIndex) -> bool {
    copies(assignment).any(|it| it == member)
}

fn is_ready(assignment: &Assignment, member: MemberIndex) -> bool {
    ready(assignment).any(|it| it == member)
}

/// Returns the member whose copy an operator has chosen, unless that copy has failed.
fn chosen(assignment: &Assignment) -> Option<MemberIndex> {
    let chosen = assignment.vacancy.as_ref()?.chosen;
    chosen.filter(|it| has_copy(assignment, *it))
}

impl Transition<'_> {
    fn taken(&self) -> Option<&Event> {
        self.step.is_taken.then_some(self.event)
    }

    fn vacancy(&self) -> Vacancy {
        let recorded = self.before.assignment.vacancy.as_deref();
        recorded.copied().unwrap_or_default()
    }

    fn check_level(&self) -> Checked {
        let has_ages = self
            .after
            .replicas
            .iter()
            .any(|it| it.fell_behind().is_some());
        ensure(
            self.before.settings.level >= 5 || !(has_ages || chosen(self.after).is_some()),
            "the record has more than its feature level allows",
        )
    }

    fn check_wait(&self) -> Checked {
        let (Step { due, need, .. }, settings) = (self.step, self.before.settings);
        if valid_owner(self.after).is_some() || need.is_some() {
            return Ok(());
        }
        let awaits_operator =
            self.conditions.on_loss(settings) == OnLoss::Wait || chosen(self.after).is_some();
        ensure(
            due.is_some() || awaits_operator,
            "nothing ends the wait for an owner",
        )?;
        let has_reason = self.after.movement.is_some() || self.before.is_fenced;
        ensure(
            !settings.is_stateless || has_reason,
            "a stateless map waits for data",
        )
    }

    fn check_loss(&self) -> Checked {
        if self.step.loss.is_none() {
            return Ok(());
        }
        let heir = valid_owner(self.after).ok_or("a loss brings no owner")?;
        let before = self.before;
        ensure(
            before.settings.holds_data(),
            "a map without data reports a loss",
        )?;
        ensure(self.may_lose(), "the newest data is given up too early")?;
        if let Some(chosen) = chosen(&before.assignment).filter(|_| self.is_accepted()) {
            return ensure(heir == chosen, "the operator's choice is passed over");
        }
        let merit = |it| (has_copy(&before.assignment, it), before.member(it).writes);
        let mut others = copies(&before.assignment).filter(|it| Some(*it) != before.holder());
        ensure(
            !others.any(|it| merit(it) > merit(heir) && self.is_awaited(it)),
            "a copy with more writes is passed over",
        )
    }

    /// Returns whether an operator has accepted the loss, and the last owner has not returned since.
    fn is_accepted(&self) -> bool {
        let before = self.before;
        let has_returned = |it| {
            before.member(it).lives
                && before.replica(it).is_none()
                && !self.conditions.has(it, Flapping)
        };
        self.vacancy().accepted.is_some() && !before.holder().is_some_and(has_returned)
    }

    fn may_lose(&self) -> bool {
        let (before, time) = (self.before, self.conditions.time);
        let is_overdue = |holder| {
            let has = |trouble| self.conditions.has(holder, trouble);
            // Level 3 does not record when the wait began.
            let had_its_delay = !before.settings.records_states()
                || (time == Time::Over && self.vacancy().restart_delay_ms.is_none());
            match before.member(holder).lives {
                _ if has(Flapping) && had_its_delay => true,
                true => has(Avoided) && had_its_delay && time != Time::Early,
                false => has(Left) || (time == Time::Over && !has(Restarting)),
            }
        };
        let is_due = self.conditions.on_loss(before.settings) == OnLoss::Continue
            && before.holder().is_none_or(is_overdue);
        ready(&before.assignment).next().is_none() && (self.is_accepted() || is_due)
    }

    /// Returns whether a member still has time to open its outdated copy.
    fn is_awaited(&self, member: MemberIndex) -> bool {
        let has = |trouble| self.conditions.has(member, trouble);
        let time = self.conditions.time;
        match self.before.member(member).lives {
            true if has(Avoided) || has(Flapping) => {
                time == Time::Early && self.before.settings.records_states()
            }
            true => true,
            false => !has(Left) && !has(Flapping) && (time != Time::Over || has(Restarting)),
        }
    }

    fn check_copies(&self) -> Checked {
        let (before, after) = (&self.before.assignment, self.after);
        ensure(
            copies(after).count() >= self.copies_min(),
            "a copy goes without a replacement",
        )?;
        let withdrawn = match self.taken() {
            Some(Event::Failed { member, .. } | Event::Unready { member }) => Some(*member),
            Some(Event::Withdraw { follower, .. }) => Some(*follower),
            _ => None,
        };
        let left = || ready(before).filter(|it| Some(*it) != withdrawn);
        ensure(
            ready(after).count() >= left().count().min(self.wanted()),
            "a ready replica goes without a ready replacement",
        )?;
        let stays = |it| !self.conditions.has(it, MayStop);
        ensure(
            ready(after).any(stays) || !left().any(stays),
            "all ready replicas may stop",
        )
    }

    /// Returns the number of replicas that the map and its move ask for.
    fn wanted(&self) -> usize {
        let target = match (self.taken(), &self.before.assignment.movement) {
            (Some(Event::Begin { target, .. }), _) => target.len(),
            (_, Some(movement)) if !movement.is_catch_up() => movement.target.len(),
            _ => usize::MAX,
        };
        target.min(self.before.settings.replicas as usize)
    }

    /// Returns the number of copies that must remain.
    fn copies_min(&self) -> usize {
        let (before, after, settings) = (self.before, self.after, self.before.settings);
        let has_failed =
            |it| matches!(self.taken(), Some(Event::Failed { member, .. }) if *member == it);
        let left = copies(&before.assignment).filter(|it| !has_failed(*it));
        if valid_owner(after).is_none() {
            // During a move without an owner, level 3 can record an outdated copy as an empty one.
            let is_mistaken = |member: &MemberIndex| {
                let mut replicas = after.replicas.iter();
                !settings.records_states()
                    && replicas.any(|it| it.member == *member && it.state == Empty)
            };
            return left.filter(|it| !is_mistaken(it)).count();
        }
        let is_given_up = |it| {
            let is_useless = self.conditions.has(it, Left) || !settings.readiness;
            (settings.is_stateless && self.conditions.has(it, Draining))
                || (is_useless && !before.member(it).lives)
        };
        left.filter(|it| !is_given_up(*it))
            .count()
            .min(self.wanted())
    }

    /// Checks that outdated replicas copy only in their turn, and delay no handover (rule R88).
    fn check_queue(&self) -> Checked {
        let (before, after) = (self.before, self.after);
        if !before.settings.has_queues() || valid_owner(after).is_none() {
            return Ok(());
        }
        let was_at_rest = before.owner().is_some()
            && (before.assignment.movement.as_ref()).is_none_or(Move::is_catch_up);
        ensure(
            self.step.is_taken || !was_at_rest || !matches!(self.event, Event::Begin { .. }),
            "a catch-up prevents a move",
        )?;

        let movement = after.movement.as_ref();
        let preparing = movement.filter(|it| it.phase == MovePhase::Preparing && !it.is_catch_up());
        let target = preparing.map_or(&[][..], |it| &it.target);
        let is_restarted_next_owner = |member| {
            let mut replicas = before.assignment.replicas.iter();
            let was_queued =
                replicas.any(|it| it.member == member && it.incarnation == Replica::UNASSIGNED);
            next_owner(after) == Some(member)
                && !was_queued
                && !is_ready(&before.assignment, member)
        };
        let has_turn = |member| {
            let continues = movement.is_some_and(|it| it.is_catch_up() && it.id == MOVE);
            // A copy that is late continues beside the next catch-up.
            let is_late = matches!(self.taken(), Some(Event::CatchUp { .. }));
            target.contains(&member)
                || is_restarted_next_owner(member)
                || self.taken() == Some(&Event::CatchUp { member })
                || (before.prepares(member) && (continues || is_late))
        };
        let mut outdated = assigned(after).filter(|it| it.state == Behind);
        ensure(
            outdated.all(|it| has_turn(it.member)),
            "a replica copies without its turn",
        )?;

        let is_handover = target.first().is_some_and(|it| is_ready(after, *it))
            && target.iter().all(|it| has_copy(after, *it))
            && ready(after).all(|it| target.contains(&it));
        ensure(!is_handover, "a move that copies nothing has to wait")
    }

    /// Checks that a withdrawal counts exactly if it may (rule R89).
    fn check_withdrawal(&self) -> Checked {
        let Event::Withdraw { token, follower } = *self.event else {
            return Ok(());
        };
        let before = self.before;
        let is_valid = before.settings.has_queues()
            && token == CURRENT
            && before.owner().is_some_and(|it| it != follower);
        let minimum = before.settings.minimum();
        let was_ready = ready(&before.assignment).count();
        if !self.step.is_taken {
            let is_needed = is_ready(&before.assignment, follower) && was_ready <= minimum;
            return ensure(!is_valid || is_needed, "a withdrawal is refused");
        }
        ensure(is_valid, "a withdrawal counts without the owner's token")?;
        ensure(
            ready(self.after).count() >= minimum.min(was_ready),
            "a withdrawal goes below the minimum",
        )
    }
}
