//! A transaction of steps, within the budget (rules R35–R38).

mod begin;
mod examine;
mod faults;
mod turn;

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
