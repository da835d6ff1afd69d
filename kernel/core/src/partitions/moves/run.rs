//! A transaction of steps, within the budget (rules R35–R38).

mod begin;
mod faults;

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::effect::Effect;
use folkmoot_proto::partition::{
    Assignment, MapLedger, MapRecord, MemberIndex, MoveReason, PartitionId, Replica, ReplicaState,
    merging_path, waiting_path,
};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{MapId, Tick};

use self::faults::Faults;
use super::capacity::{self, Capacities};
use super::outcomes::UnderWay;
use super::slots::MoveSlots;
use super::urgency::{Class, InFlight, Members};
use crate::partitions::assignment::{replica_on, revoking};
use crate::partitions::ranges::merges;
use crate::partitions::requests::{declines, permits};
use crate::partitions::roster::MemberCache;
use crate::partitions::transition::{Event, Loss, Need, Step, transition};
use crate::partitions::{Controller, POLL_INTERVAL_MS, PopFirstIf as _, STEPS_PER_TXN};
use crate::state::{LEVEL_OF_FAILURES, LEVEL_OF_MOVE_REASONS, LEVEL_OF_REPLICA_STATES, View};
use crate::transaction::TransactionBuilder;
use crate::transaction::failures::Failure;
use crate::transaction::groups::end_pause;
use crate::transaction::maps::put_note;
use crate::turn::Turn;

/// The interval in which the leader notes what planned moves wait for, in milliseconds.
const NOTE_MS: u64 = 1_000;
/// The number of different reasons that a transaction logs. Each has at most 200 characters.
const REASONS_PER_TXN: usize = 64;

impl Controller {
    /// Takes the steps that are due in the map, and begins planned moves as far as the budget
    /// allows.
    pub(in crate::partitions) fn run(&mut self, turn: &mut impl Turn, map: MapId) {
        let active = turn.active();
        self.note_revokes(turn.view().base(), map, active);
        self.examine_changed(turn.view().base(), map);
        if self.unapplied.0 <= turn.view().base().zxid() {
            self.unapplied.1 = 0;
        }
        if self.awaits_log() {
            return;
        }
        self.planned |= self.targets.sort_in();
        self.wake(turn.view(), map, turn.log_time());
        self.end_pauses(turn);
        self.note_waits(turn);
        self.advance_merges(turn, map);
        if !turn.may_execute() {
            return;
        }
        let polls = self.poll_at.take_if(|at| *at <= turn.tick()).is_some();
        if polls {
            self.examine.extend(self.revoked.keys().copied());
        }
        // Targets for which there was no budget wait for the next check, or until a move ends.
        let planned = core::mem::take(&mut self.planned);
        if self.examine.is_empty() && !planned && !polls {
            return;
        }
        let elsewhere = MoveSlots::around(turn.view(), map);
        let mut pending = Pending::No;
        turn.transact(|builder| {
            let Some(mut run) = Run::new(builder, map, elsewhere) else {
                return Ok(());
            };
            let mut step = |builder: &mut TransactionBuilder| {
                pending = run.examine(builder, self, active)?;
                pending = pending.or(run.begin_targets(builder, self)?);
                Ok::<_, Refusal>(())
            };
            // An error would lose the partitions that were taken from the controller's queues.
            if let Err(refusal) = step(builder).and_then(|()| run.finish(builder)) {
                panic!("the steps do not fit into a transaction: {refusal}");
            }
            if builder.len() > 0 {
                self.unapplied = (builder.stamp().zxid, self.unapplied.1 + builder.len());
            }
            Ok(())
        });
        if pending == Pending::Yes {
            self.poll_at = Some(turn.tick().plus_millis(POLL_INTERVAL_MS));
        }
        self.waits_changed(turn);
    }

    /// Examines the waiting merges, if partitions, members or the map have changed (rule R66).
    fn advance_merges(&mut self, turn: &mut impl Turn, map: MapId) {
        let generation = Some(self.planner.generation());
        if !turn.may_execute() || (self.examine.is_empty() && self.merges_examined == generation) {
            return;
        }
        self.merges_examined = generation;
        let group = &self.record.group;
        if turn.view().node(&merging_path(group)).is_some()
            && turn
                .transact(|builder| merges::advance(builder, map, group))
                .is_some()
        {
            self.planner.target_outdated();
        }
    }

    /// Lets members whose pauses are over get partitions again (rule R41).
    fn end_pauses(&mut self, turn: &mut impl Turn) {
        let now = turn.log_time();
        while turn.may_execute()
            && let Some((_, member)) = self.pauses.pop_first_if(|(until, _)| *until <= now)
        {
            turn.transact(|builder| end_pause(builder, (&self.record.group, &member)));
        }
        if turn.may_execute() && self.declined.iter().any(|it| it.until <= now) {
            turn.transact(|builder| declines::end(builder, &self.record.group));
            self.declined.retain(|it| it.until > now);
        }
    }

    /// Keeps the note of waits up to date. Short waits never get there.
    fn note_waits(&mut self, turn: &mut impl Turn) {
        let now = turn.tick();
        if turn.may_execute()
            && self.note_at.take_if(|at| *at <= now).is_some()
            && turn.view().feature_level() >= LEVEL_OF_FAILURES
        {
            let (path, waiting) = (
                waiting_path(&self.record.group),
                self.targets
                    .waiting(&self.record, (&self.room, &self.under_way)),
            );
            turn.transact(|builder| put_note(builder, &path, &waiting));
        }
    }

    /// Schedules the note of waits, if it may differ from them.
    pub(in crate::partitions) fn waits_changed(&mut self, turn: &impl Turn) {
        let has_waits = !self.targets.is_empty()
            || !self.targets.unplaced.is_empty()
            || !self.targets.dropped.is_empty();
        if has_waits
            || turn
                .view()
                .node(&waiting_path(&self.record.group))
                .is_some()
        {
            self.note_at.get_or_insert(turn.tick().plus_millis(NOTE_MS));
        }
    }

    /// Records the revokes that this leader has applied. From now on, the leases of their owners
    /// last one session timeout at most (rule R35).
    fn note_revokes(&mut self, applied: &impl View, map: MapId, active: Tick) {
        let moving = applied.handovers(map);
        self.revoked
            .retain(|partition, _| moving.binary_search(partition).is_ok());
        for partition in moving {
            let record = applied.partition(map, partition);
            let Some(movement) = record.and_then(|record| revoking(&record.assignment)) else {
                continue;
            };
            let noted = self.revoked.get(&partition);
            if noted.is_none_or(|(id, _)| *id != movement.id) {
                self.revoked.insert(partition, (movement.id, active));
                self.examine.insert(partition);
            }
        }
    }
}

/// Whether something is waiting for the budget or for a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pending {
    No,
    Yes,
}

impl Pending {
    fn or(self, other: Self) -> Self {
        if self == Self::Yes { self } else { other }
    }
}

/// The steps of one map in one transaction.
pub(in crate::partitions) struct Run {
    map: MapId,
    record: MapRecord,
    roster: MemberCache,
    before: MapLedger,
    ledger: MapLedger,
    in_flight: InFlight,
    elsewhere: MoveSlots,
    by_member: BTreeMap<MemberIndex, InFlight>,
    faults: Faults,
    losses: BTreeMap<Loss, Vec<PartitionId>>,
    /// Dropped partitions. They are removed together, because each removal changes the layout.
    removed: BTreeSet<PartitionId>,
    /// The moves that have begun, by the policy's explanation.
    reasons: BTreeMap<String, Vec<PartitionId>>,
}

impl Run {
    /// Returns none if the map does not exist.
    pub(in crate::partitions) fn new(
        builder: &TransactionBuilder,
        map: MapId,
        elsewhere: MoveSlots,
    ) -> Option<Self> {
        let view = builder.view();
        let record = view.map(map)?.clone();
        let ledger = view.ledger(map);
        let mut run = Self {
            map,
            roster: MemberCache::default(),
            record,
            before: ledger.clone(),
            ledger,
            in_flight: InFlight::default(),
            elsewhere,
            by_member: BTreeMap::new(),
            faults: Faults::default(),
            losses: BTreeMap::new(),
            removed: BTreeSet::new(),
            reasons: BTreeMap::new(),
        };
        for partition in view.handovers(map) {
            if let Some(record) = view.partition(map, partition) {
                run.count(&record.assignment, 1);
            }
        }
        Some(run)
    }

    fn count(&mut self, assignment: &Assignment, moves: isize) {
        let Some(class) = Class::in_progress(assignment) else {
            return;
        };
        self.in_flight.add(class, moves);
        for member in concerned(assignment) {
            self.by_member.entry(member).or_default().add(class, moves);
        }
    }

    /// Examines partitions that may need a step.
    fn examine(
        &mut self,
        builder: &mut TransactionBuilder,
        controller: &mut Controller,
        active: Tick,
    ) -> Result<Pending, Refusal> {
        let mut pending = Pending::No;
        for _ in 0..STEPS_PER_TXN {
            let Some(partition) = controller.examine.pop_first() else {
                break;
            };
            controller.timed.remove(&partition);
            let Some(before) = self.assignment(builder, partition) else {
                continue;
            };
            self.check_outcome(builder, controller, (partition, &before));
            let lease_over = self.lease_over(builder, controller, (partition, &before), active);
            let step = self.step(
                builder,
                (partition, &before),
                &Event::Examine { lease_over },
            )?;
            let after = step.after.as_ref().unwrap_or(&before);
            self.weigh(builder, (partition, after), &mut controller.room);
            if step.after.as_ref() != Some(&before) {
                // It is examined again once the change is applied.
                if step.after.is_some_and(|after| self.has_surplus(&after)) {
                    controller.planner.target_outdated();
                }
                continue;
            }
            controller.timed.extend(step.due.map(|_| partition));
            match step.due {
                Some(due) if due <= builder.stamp().log_time => pending = Pending::Yes,
                due => controller.later.extend(due.map(|due| (due, partition))),
            }
            match step.need {
                Some(Need::Owner) => controller.planner.unowned(),
                Some(Need::FasterOwner) => {
                    let moving = controller.under_way.get_mut(&partition);
                    if moving.is_some_and(|it| !core::mem::replace(&mut it.has_stalled, true)) {
                        controller.planner.unowned();
                    }
                }
                Some(Need::Replicas)
                    if !self.is_as_planned(builder, controller, (partition, &before)) =>
                {
                    controller.planner.under_replicated();
                }
                _ => {}
            }
        }
        // An owner is late, but may still hold its lease.
        let waits = |(partition, _): (&PartitionId, _)| self.is_late(builder, *partition);
        if controller.revoked.iter().any(waits) {
            pending = Pending::Yes;
        }
        Ok(pending)
    }

    /// Counts the weights of a partition on those of its members that have a capacity.
    fn weigh(
        &mut self,
        builder: &TransactionBuilder,
        (partition, assignment): (PartitionId, &Assignment),
        room: &mut Capacities,
    ) {
        let (view, roster) = (builder.view(), &mut self.roster);
        let members = assignment.replicas.iter().map(|it| it.member);
        let is_limited = |it: &_| !roster.member(view, &self.record, *it).capacity.is_empty();
        let limited = Vec::from_iter(members.filter(is_limited));
        room.forget(partition);
        if !limited.is_empty()
            && let Some(stored) = view.partition(self.map, partition)
        {
            room.count(partition, limited, capacity::weights(&stored.spec.weights));
        }
    }

    /// Returns whether a partition at rest has too many replicas. Only a plan removes them, and earlier plans
    /// have left the partition out while it moved or had no owner.
    fn has_surplus(&self, assignment: &Assignment) -> bool {
        assignment.movement.is_none()
            && assignment.replicas.len() > self.record.config.replicas as usize
    }

    /// Asks for another plan if a move has missed its target, which is no fault of the policy. It
    /// does so too if a drain is left, which must not wait until all moves for balance have ended.
    fn check_outcome(
        &mut self,
        builder: &TransactionBuilder,
        controller: &mut Controller,
        (partition, assignment): (PartitionId, &Assignment),
    ) {
        if let Some(moving) = UnderWay::new(assignment)
            && self.members(builder.view()).is_moving(assignment)
        {
            // Operators, returning members and former leaders begin moves too.
            controller.under_way.entry(partition).or_insert(moving);
            return;
        }
        if assignment.movement.is_some() {
            controller.lagging.insert(partition);
        } else if controller.lagging.remove(&partition) {
            // Plans have not counted on the late replicas.
            controller.planner.target_outdated();
        }
        let Some(mut ended) = controller.under_way.remove(&partition) else {
            return;
        };
        controller.targets.has_progressed = true;
        let target = &ended.target;
        let owner = assignment.owner.map(|owner| owner.member);
        let has =
            |member: &MemberIndex| replica_on(assignment, *member).is_some_and(Replica::is_ready);
        let is_reached = owner == target.first().copied() && target.iter().all(has);
        let (roster, record) = (&mut self.roster, &self.record);
        let drains = assignment.replicas.iter().any(|replica| {
            let facts = roster.member(builder.view(), record, replica.member);
            let mut declined = controller.declined.iter();
            facts.draining
                || declined.any(|it| it.partition == partition && it.member == facts.name)
        });
        // While a move had stalled, plans left its members out.
        let has_stalled = ended.has_stalled || ended.is_redirected;
        let is_unplanned = assignment.why == MoveReason::Rejoin && ended.from != owner;
        if !is_reached || has_stalled || is_unplanned || drains || self.has_surplus(assignment) {
            controller.planner.target_outdated();
        }
        if !is_reached {
            // Policies get the first member of the target as the one to which the move has failed.
            ended.target.sort_by_key(has);
            controller
                .failed_moves
                .insert(partition, (ended, builder.stamp().log_time));
        }
    }

    /// Returns whether the partition has all replicas that its last plan wanted, and nothing has
    /// changed since. The policy is then not asked for the missing ones. Otherwise, a policy that
    /// keeps choosing too few members, and different ones each time, would move the partition
    /// forever.
    fn is_as_planned(
        &mut self,
        builder: &TransactionBuilder,
        controller: &Controller,
        (partition, assignment): (PartitionId, &Assignment),
    ) -> bool {
        let Some((generation, planned)) = controller.short.get(&partition) else {
            return false;
        };
        if *generation != controller.planner.generation() {
            return false;
        }
        let standing = self
            .members(builder.view())
            .standing((partition, assignment), builder.stamp().log_time);
        standing.awaited == 0
            && standing.places() == planned.len()
            && planned.iter().all(|it| standing.has(*it))
    }

    fn is_late(&self, builder: &TransactionBuilder, partition: PartitionId) -> bool {
        let record = builder.view().partition(self.map, partition);
        let movement = record.and_then(|record| revoking(&record.assignment));
        movement.is_some_and(|movement| movement.deadline <= builder.stamp().log_time)
    }

    /// Returns whether one timeout of the owner's session has passed since this leader applied the
    /// revoke.
    fn lease_over(
        &mut self,
        builder: &TransactionBuilder,
        controller: &Controller,
        (partition, assignment): (PartitionId, &Assignment),
        active: Tick,
    ) -> bool {
        let id = assignment.movement.as_ref().map(|movement| movement.id);
        let noted = controller.revoked.get(&partition);
        let Some((_, since)) = noted.filter(|(noted, _)| Some(*noted) == id) else {
            return false;
        };
        let Some(owner) = assignment.owner else {
            return true;
        };
        let facts = self
            .roster
            .member(builder.view(), &self.record, owner.member);
        active.millis_since(*since) >= u64::from(facts.timeout_ms)
    }

    /// Applies an event to a partition, if that exists, and writes the result. This ignores the budget.
    pub(in crate::partitions) fn change(
        &mut self,
        builder: &mut TransactionBuilder,
        partition: PartitionId,
        event: &Event,
    ) -> Result<Step, Refusal> {
        match self.assignment(builder, partition) {
            Some(before) => self.step(builder, (partition, &before), event),
            None => Ok(Step::default()),
        }
    }

    fn step(
        &mut self,
        builder: &mut TransactionBuilder,
        (partition, before): (PartitionId, &Assignment),
        event: &Event,
    ) -> Result<Step, Refusal> {
        let others = match event {
            Event::Begin { target, .. } => target.as_slice(),
            _ => &[],
        };
        let (zxid, now) = (builder.stamp().zxid, builder.stamp().log_time);
        let mut situation = self.roster.situation(
            (builder.view(), &self.record),
            (before, others),
            (zxid, now),
        );
        for (member, presence) in &mut situation.members {
            presence.may_stop = permits::until(&self.ledger.permits, *member, now).is_some();
        }
        let step = transition(before, event, &situation);
        for &(member, failure) in &step.failures {
            self.blame(member, failure);
        }
        self.note_pace(before, (event, &step), now);
        if let Some(loss) = step.loss {
            self.losses.entry(loss).or_default().push(partition);
        }
        match &step.after {
            Some(after) if after == before => {}
            Some(after) => self.assign(builder, partition, before, after.clone())?,
            None => _ = self.removed.insert(partition),
        }
        Ok(step)
    }

    pub(in crate::partitions) fn blame(&mut self, member: MemberIndex, failure: Failure) {
        self.faults.blame(member, failure, self.moves_at(member));
    }

    fn moves_at(&self, member: MemberIndex) -> usize {
        let in_progress = self.by_member.get(&member);
        in_progress.map_or(0, |it| it.before(Class::Balance))
    }

    /// Writes a new assignment, and updates the number of moves.
    fn assign(
        &mut self,
        builder: &mut TransactionBuilder,
        partition: PartitionId,
        before: &Assignment,
        after: Assignment,
    ) -> Result<(), Refusal> {
        self.count(before, -1);
        self.count(&after, 1);
        let revokes = |assignment| revoking(assignment).map(|movement| movement.id);
        if revokes(&after).is_some() && revokes(&after) != revokes(before) {
            self.ledger.last_revoke = builder.stamp().zxid;
        }
        builder.effect(Effect::Assign {
            map: self.map,
            partition,
            assignment: Box::new(after),
        })
    }

    /// Writes the removals, the budget and the last revoke if they have changed, the losses, the failures of
    /// members, and the policy's reasons.
    pub(in crate::partitions) fn finish(
        self,
        builder: &mut TransactionBuilder,
    ) -> Result<(), Refusal> {
        if !self.removed.is_empty() {
            builder.effect(Effect::RemovePartitions {
                map: self.map,
                partitions: self.removed.into_iter().collect(),
            })?;
        }
        if self.ledger != self.before {
            builder.effect(Effect::PutLedger {
                map: self.map,
                ledger: Box::new(self.ledger),
            })?;
        }
        if builder.view().feature_level() >= LEVEL_OF_REPLICA_STATES {
            for (Loss { holder, accepted }, partitions) in self.losses {
                let holder = holder.and_then(|it| self.record.members.get(it.0 as usize));
                let holder = holder.cloned().unwrap_or_default();
                builder.annotate(Effect::LoseData {
                    map: self.map,
                    partitions,
                    holder,
                    accepted,
                });
            }
        }
        self.faults.record(builder, &self.record);
        if builder.len() > 0 && builder.view().feature_level() >= LEVEL_OF_MOVE_REASONS {
            let given = self
                .reasons
                .into_iter()
                .filter(|(reason, _)| !reason.is_empty());
            for (reason, partitions) in given.take(REASONS_PER_TXN) {
                builder.annotate(Effect::ExplainMoves { reason, partitions });
            }
        }
        Ok(())
    }

    pub(in crate::partitions) fn assignment(
        &self,
        builder: &TransactionBuilder,
        partition: PartitionId,
    ) -> Option<Assignment> {
        let record = builder.view().partition(self.map, partition)?;
        (!self.removed.contains(&partition)).then(|| record.assignment.clone())
    }

    /// Records the explanation of a move that begins.
    pub(in crate::partitions) fn explain(&mut self, partition: PartitionId, reason: String) {
        self.reasons.entry(reason).or_default().push(partition);
    }

    pub(in crate::partitions) fn members<'a, V: View>(&'a mut self, view: &'a V) -> Members<'a, V> {
        Members {
            view,
            record: &self.record,
            roster: &mut self.roster,
        }
    }

    pub(in crate::partitions) fn roster(&mut self) -> &mut MemberCache {
        &mut self.roster
    }
}

/// Returns the members that a move counts for: the owner, and all that are to get the partition.
fn concerned(assignment: &Assignment) -> BTreeSet<MemberIndex> {
    let Some(movement) = &assignment.movement else {
        return BTreeSet::new();
    };
    let catches_up = assignment.replicas.iter().filter(|it| {
        !it.is_ready() && (it.state == ReplicaState::Empty || movement.target.contains(&it.member))
    });
    let catches_up = catches_up.map(|replica| replica.member);
    let owner = assignment.owner.map(|owner| owner.member);
    let leads = movement.target.first().copied();
    catches_up.chain(owner).chain(leads).collect()
}
