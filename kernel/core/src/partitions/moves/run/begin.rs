//! The beginning of planned moves, within the limits and the budget (rule R37).

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::{
    Assignment, Bucket, MemberIndex, MovePhase, PartitionId, Replica, ReplicaState,
};
use folkmoot_proto::reply::Refusal;

use super::super::targets::Blocker;
use super::{Pending, Run};
use crate::mutation::{self, Mutation};
use crate::partitions::assignment::{owner_first, replica_on};
use crate::partitions::moves::capacity::{self, Capacities, Weights};
use crate::partitions::moves::urgency::Class;
use crate::partitions::plan::Target;
use crate::partitions::ranges::merges::Pair;
use crate::partitions::ranges::notes::{self, is_merging};
use crate::partitions::requests::permits;
use crate::partitions::transition::Event;
use crate::partitions::{Controller, STEPS_PER_TXN};
use crate::state::View;
use crate::transaction::TransactionBuilder;

/// One move: budgets are counted in thousandths.
const MILLI: u64 = 1_000;
/// Time in which an empty budget fills up, in milliseconds.
const FILL_MS: u64 = 60_000;

/// The result of an attempt to begin a planned move.
enum Begun {
    Yes,
    /// The target no longer matches the current state.
    Stale,
    Later(Blocker),
}

impl Run {
    /// Begins planned moves, the most urgent first, as far as the budget allows.
    pub(super) fn begin_targets(
        &mut self,
        builder: &mut TransactionBuilder,
        controller: &mut Controller,
    ) -> Result<Pending, Refusal> {
        if controller.is_planning() {
            // Further moves would take room that the coming plan has counted as free.
            return Ok(Pending::Yes);
        }
        if self.faults.has_failures() && !controller.targets.is_empty() {
            // Only the next transaction sees the pauses and the lower limits.
            controller.planned = true;
            return Ok(Pending::Yes);
        }
        self.wake(builder, controller);
        let merging = notes::merging(builder.view(), &self.record.group);
        let mut steps = 0..STEPS_PER_TXN;
        for class in Class::ALL {
            while steps.next().is_some()
                && let Some(mut planned) = controller.targets.pop(class)
            {
                let partition = planned.partition;
                if class == Class::Balance && is_merging(&merging, partition) {
                    // The plan is older than the merge, whose end brings another plan.
                    continue;
                }
                if class == Class::Recovery && self.is_full_of_repairs(&planned.target.members) {
                    // Its followers would add to those repairs, so a later plan brings them.
                    planned.target.members.truncate(1);
                }
                match self.begin_target(
                    builder,
                    (partition, &mut planned.target),
                    &controller.room,
                )? {
                    Begun::Yes => {
                        self.explain(partition, planned.explanation);
                        let after = self.assignment(builder, partition).unwrap_or_default();
                        self.weigh(builder, (partition, &after), &mut controller.room);
                        controller.began((partition, &after), planned.target);
                    }
                    Begun::Stale => controller.planner.target_outdated(),
                    Begun::Later(blocker) => {
                        if !controller.targets.postpone(planned, blocker) {
                            break;
                        }
                    }
                }
            }
        }
        // Moves that were set aside for one member can have waited for another one by now.
        self.wake(builder, controller);
        controller.planned = controller.targets.has_unblocked();
        Ok(match controller.targets.is_empty() {
            true => Pending::No,
            false => Pending::Yes,
        })
    }

    /// Brings back the moves that were set aside, as far as they can begin now.
    fn wake(&mut self, builder: &TransactionBuilder, controller: &mut Controller) {
        let (view, now) = (builder.view(), builder.stamp().log_time);
        controller.targets.wake(now, |class, member| {
            self.roster.member(view, &self.record, member);
            self.places_at(member, class, now)
        });
        let left = |member| self.room_at(view, member, &controller.room);
        controller.targets.wake_for_room(left);
    }

    fn room_at(&mut self, view: &impl View, member: MemberIndex, room: &Capacities) -> Weights {
        room.left(
            member,
            &self.roster.member(view, &self.record, member).capacity,
        )
    }

    fn begin_target(
        &mut self,
        builder: &mut TransactionBuilder,
        (partition, target): (PartitionId, &mut Target),
        room: &Capacities,
    ) -> Result<Begun, Refusal> {
        let Some(before) = self.assignment(builder, partition) else {
            return Ok(Begun::Stale);
        };
        if !self.is_current(builder, &before, target) && !mutation::is_on(Mutation::StalePlan) {
            return Ok(Begun::Stale);
        }
        let (class, now) = (target.class, builder.stamp().log_time);
        let mut all = self.members(builder.view());
        let waits = all.standing((partition, &before), now).waits && target.stalled.is_none();
        if waits || (class == Class::Balance && self.record.frozen) {
            return Ok(Begun::Stale);
        }
        let stored = builder.view().partition(self.map, partition);
        let weights = capacity::weights(stored.map_or(&[], |it| &it.spec.weights));
        let is_full = |member: &MemberIndex| {
            replica_on(&before, *member).is_none()
                && !capacity::take(&mut self.room_at(builder.view(), *member, room), &weights)
                && !mutation::is_on(Mutation::MoveIgnoresRoom)
        };
        match target.members.iter().copied().find(is_full) {
            // An owner never waits for room. A later plan brings the followers.
            Some(_) if class == Class::Recovery => target.members.truncate(1),
            Some(member) => return Ok(Begun::Later(Blocker::Capacity(member, weights))),
            None => {}
        }
        // A stalled move has its place already.
        let is_new = target.stalled.is_none();
        if let Some(blocker) = self.blocker(&before, (class, &target.members), is_new, now) {
            return Ok(Begun::Later(blocker));
        }
        let (target, reason) = (target.members.clone(), class.reason());
        let step = self.step(
            builder,
            (partition, &before),
            &Event::Begin { target, reason },
        )?;
        Ok(if step.is_taken {
            Begun::Yes
        } else {
            Begun::Stale
        })
    }

    /// Takes a split or a merge from the budget. Returns false if that is used up.
    pub(in crate::partitions) fn take_for_balance(&mut self, now: LogTime) -> bool {
        mutation::is_on(Mutation::NoBudget) || self.take(Class::Balance, now)
    }

    /// Takes a merge from the budget. Returns false if its move could not begin as one for balance.
    pub(in crate::partitions) fn take_for_merge(&mut self, pair: &Pair<'_>, now: LogTime) -> bool {
        if pair.is_aligned() {
            return self.take_for_balance(now);
        }
        let members = owner_first(&pair.kept.assignment);
        self.blocker(
            &pair.moved.assignment,
            (Class::Balance, &members),
            true,
            now,
        )
        .is_none()
    }

    /// Returns what keeps a move from beginning. If nothing does, it takes the move from its budget.
    fn blocker(
        &mut self,
        before: &Assignment,
        (class, members): (Class, &[MemberIndex]),
        is_new: bool,
        now: LogTime,
    ) -> Option<Blocker> {
        let settled = before
            .since
            .plus_millis(self.record.config.min_residence_ms);
        if class == Class::Balance && now < settled {
            return Some(Blocker::Residence(settled));
        }
        if let Some(until) = self.permits_in_the_way(before, members, now) {
            return Some(Blocker::Permit(until));
        }
        if mutation::is_on(Mutation::NoBudget) {
            return None;
        }
        if is_new && !self.has_room(class) {
            return Some(Blocker::MoveSlots);
        }
        let owner = before.owner.map(|owner| owner.member).filter(|_| is_new);
        let gains = |member: &MemberIndex| replica_on(before, *member).is_none();
        let mut concerned = members.iter().copied().filter(gains).chain(owner);
        if let Some(member) = concerned.find(|member| self.places_at(*member, class, now) == 0) {
            let is_slowed = self.slowed_to(member, class, now).is_some();
            return Some(Blocker::Member(member, is_slowed));
        }
        (is_new && !self.take(class, now)).then_some(Blocker::Budget)
    }

    /// Returns until when a move would leave a partition only on members that may stop (rule R42). A partition
    /// without an owner has no ready replica to lose.
    fn permits_in_the_way(
        &self,
        before: &Assignment,
        members: &[MemberIndex],
        now: LogTime,
    ) -> Option<LogTime> {
        let until = |member| permits::until(&self.ledger.permits, member, now);
        let first_end = members.iter().map(|it| until(*it)).min().flatten()?;
        let stays = |it: &Replica| {
            let live = self
                .roster
                .known()
                .get(&it.member)
                .and_then(|it| it.incarnation);
            before.state(it, live) == ReplicaState::Ready && until(it.member).is_none()
        };
        let is_lost =
            before.replicas.iter().any(stays) && !mutation::is_on(Mutation::MoveIgnoresPermits);
        is_lost.then_some(first_end)
    }

    /// Returns whether the partition and the planned members are as the plan saw them (rule R37),
    /// and new members still accept partitions (rule R41).
    fn is_current(
        &mut self,
        builder: &TransactionBuilder,
        before: &Assignment,
        target: &Target,
    ) -> bool {
        let moving = before.movement.as_ref().map(|it| (it.id, it.phase));
        let moving = moving.filter(|_| self.members(builder.view()).is_moving(before));
        let expected = target.stalled.map(|id| (id, MovePhase::Preparing));
        if moving != expected || before.owner != target.owner {
            return false;
        }
        let mut incarnations = target.members.iter().zip(&target.incarnations);
        let (roster, record) = (&mut self.roster, &self.record);
        incarnations.all(|(member, incarnation)| {
            let has = replica_on(before, *member).is_some();
            let facts = roster.member(builder.view(), record, *member);
            facts.incarnation == Some(*incarnation) && (has || facts.accepts_partitions())
        })
    }

    fn has_room(&self, class: Class) -> bool {
        let most = self.record.config.moves_in_flight_max as usize;
        let own = self.in_flight.before(class);
        own < most && self.elsewhere.has_room(class, own)
    }

    /// Returns whether repairs alone take all places of the map, or of one of these members.
    fn is_full_of_repairs(&self, members: &[MemberIndex]) -> bool {
        let config = &self.record.config;
        let mut at_members = members.iter().filter_map(|it| self.by_member.get(it));
        self.in_flight.repairs() >= config.moves_in_flight_max as usize
            || at_members.any(|it| it.repairs() >= config.member_moves_in_flight_max as usize)
    }

    /// Returns the number of moves of a class that can still begin at a member.
    fn places_at(&self, member: MemberIndex, class: Class, now: LogTime) -> usize {
        let in_progress = self.by_member.get(&member).copied().unwrap_or_default();
        let most = self.record.config.member_moves_in_flight_max as usize;
        let most = self.slowed_to(member, class, now).unwrap_or(most);
        most.saturating_sub(in_progress.before(class))
    }

    /// Returns the lower limit of a member whose copies have timed out (rule R41). It delays neither
    /// a new owner nor the moves away from a member that was slow to receive.
    fn slowed_to(&self, member: MemberIndex, class: Class, now: LogTime) -> Option<usize> {
        let facts = self.roster.known().get(&member)?;
        let slowed = facts.conduct.slowed(now)?;
        let is_lower = slowed.moves_max < self.record.config.member_moves_in_flight_max as usize;
        let applies = class != Class::Recovery && (slowed.is_source || facts.accepts_partitions());
        (is_lower && applies).then_some(slowed.moves_max)
    }

    /// Takes one move from its budget. Returns false if the budget is used up.
    fn take(&mut self, class: Class, now: LogTime) -> bool {
        let config = &self.record.config;
        let (bucket, per_minute) = match class {
            Class::Recovery => (&mut self.ledger.recovery, config.recovery_per_minute),
            Class::Repair | Class::Drain => return true,
            Class::Balance => (&mut self.ledger.balance, config.balance_per_minute),
        };
        let filled = filled(*bucket, per_minute, now);
        if filled < MILLI {
            return false;
        }
        *bucket = Bucket {
            left: filled - MILLI,
            at: now,
        };
        true
    }
}

/// Returns the thousandths of moves in a budget at `now`: a minute's worth at most.
fn filled(bucket: Bucket, per_minute: u32, now: LogTime) -> u64 {
    let most = u64::from(per_minute) * MILLI;
    if bucket == Bucket::default() {
        return most;
    }
    let passed = now.0.saturating_sub(bucket.at.0).min(FILL_MS);
    let more = passed * most / FILL_MS;
    (bucket.left + more).min(most)
}
