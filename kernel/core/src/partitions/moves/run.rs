//! A transaction of steps in one map (rules R35–R38).
//!
//! A *step* applies one event to one partition: it looks up the members, calls [`transition`], and writes
//! the new assignment. A [`Run`] takes any number of steps in one transaction. It counts the moves in
//! progress as they change, and collects the effects that the steps share, until [`Run::finish`].
//!
//! Requests of members and operators use a run through [`Run::change`], which obeys no limits. The
//! controller uses one in each turn that has work:
//!
//! - `turn`: the order of a controller's work, and when it starts a run.
//! - `examine`: the steps that are due because time has passed, or members have changed.
//! - `catch_up`, `begin` and `limits`: the catch-ups and the planned moves that can begin.
//! - `faults`: the members that have failed in these steps.
//!
//! The *ledger* is the map's replicated record of its budgets for moves, its last revoke, and its permits
//! to stop members. A *revoke* asks an owner to release its partition. The *class* of a move is its urgency.

mod begin;
mod catch_up;
mod examine;
mod faults;
mod limits;
mod turn;

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::effect::Effect;
use folkmoot_proto::partition::{Assignment, MapLedger, MapRecord, MemberIndex, PartitionId};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{MapId, Zxid};

use self::faults::Faults;
pub(in crate::partitions) use self::turn::UnappliedSteps;
use super::capacity::{self, Capacities};
use super::slots::MoveSlots;
use super::traffic::Traffic;
use super::urgency::{Class, Members};
use crate::partitions::assignment::revoking;
use crate::partitions::requests::permits;
use crate::partitions::roster::MemberCache;
use crate::partitions::transition::{Event, Loss, Step, transition};
use crate::state::{LEVEL_OF_MOVE_REASONS, LEVEL_OF_REPLICA_STATES, View};
use crate::transaction::TransactionBuilder;
use crate::transaction::failures::Failure;

/// The number of different reasons that a transaction logs. Each has at most 200 characters.
const REASONS_PER_TXN: usize = 64;

/// Whether something waits for the budget or for a lease. No event ends such a wait, so the controller
/// must check again soon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pending {
    No,
    Yes,
}

impl Pending {
    /// Returns `Yes` if either of the two is.
    fn or(self, other: Self) -> Self {
        if self == Self::Yes { self } else { other }
    }
}

/// The steps of one map in one transaction.
pub(in crate::partitions) struct Run {
    map: MapId,
    record: MapRecord,
    roster: MemberCache,
    /// The ledger at the start of the run, and after its steps so far.
    stored_ledger: MapLedger,
    ledger: MapLedger,
    /// The moves and the catch-ups in progress in this map, and the moves in the other maps.
    traffic: Traffic,
    slots: MoveSlots,
    /// The live incarnations of the owners in `traffic`. They cost less than the roster's whole records.
    incarnations: BTreeMap<MemberIndex, Option<Zxid>>,
    faults: Faults,
    /// The partitions that have given up their newest data.
    losses: BTreeMap<Loss, Vec<PartitionId>>,
    /// Dropped partitions. They are removed together, because each removal changes the layout.
    removed: BTreeSet<PartitionId>,
    /// The moves that have begun, by the policy's explanation.
    reasons: BTreeMap<String, Vec<PartitionId>>,
}

impl Run {
    /// Starts a run, and counts the map's moves in progress. `slots` has those of the other maps, which
    /// only limit planned moves. Returns none if the map does not exist.
    pub(in crate::partitions) fn new(
        builder: &TransactionBuilder,
        map: MapId,
        slots: MoveSlots,
    ) -> Option<Self> {
        let view = builder.view();
        let record = view.map(map)?.clone();
        let ledger = view.ledger(map);
        let mut run = Self {
            map,
            record,
            roster: MemberCache::default(),
            stored_ledger: ledger.clone(),
            ledger,
            traffic: Traffic::default(),
            slots,
            incarnations: BTreeMap::new(),
            faults: Faults::default(),
            losses: BTreeMap::new(),
            removed: BTreeSet::new(),
            reasons: BTreeMap::new(),
        };
        // `handovers` lists the moving partitions, without the catch-ups that count against no limit.
        for partition in view.handovers(map) {
            if let Some(record) = view.partition(map, partition) {
                run.count_move(view, &record.assignment, 1);
            }
        }
        Some(run)
    }

    /// Applies an event to a partition, and writes the result. This ignores the limits and the budget.
    ///
    /// A report can name a partition that was split or dropped since. That is no error: the returned
    /// step is then not taken.
    pub(in crate::partitions) fn change(
        &mut self,
        builder: &mut TransactionBuilder,
        partition: PartitionId,
        event: &Event,
    ) -> Result<Step, Refusal> {
        match self.assignment(builder, partition) {
            Some(before) => self.step(builder, partition, &before, event),
            None => Ok(Step::default()),
        }
    }

    /// Runs the transition of a partition whose present assignment is `before`, and records its results.
    fn step(
        &mut self,
        builder: &mut TransactionBuilder,
        partition: PartitionId,
        before: &Assignment,
        event: &Event,
    ) -> Result<Step, Refusal> {
        assert!(
            !self.removed.contains(&partition),
            "partition {partition} takes a step after its removal: {event:?}"
        );
        // A new move names members that the assignment does not have yet.
        let new_members = match event {
            Event::Begin { target, .. } => target.as_slice(),
            _ => &[],
        };
        let zxid = builder.stamp().zxid;
        let now = builder.stamp().log_time;
        let mut situation =
            self.roster
                .situation(builder.view(), &self.record, before, new_members, zxid, now);
        // If all ready replicas that stay are on members that may stop, the transition keeps a spare one
        // (rule R42). Permits to stop are in the ledger, so the lookup of the members has not set this.
        for (member, presence) in &mut situation.members {
            presence.may_stop = permits::until(&self.ledger.permits, *member, now).is_some();
        }
        if let Some(catch_up) = before.movement.as_ref().filter(|it| it.is_catch_up()) {
            for (member, presence) in &mut situation.members {
                let history = self.roster.known().get(member).map(|it| it.failure_history);
                presence.is_silent = history.is_some_and(|it| it.is_silent(now));
                presence.is_crowded = self.traffic.catch_ups_to(*member) > 1
                    || self.faults.is_crowded(*member)
                    || history
                        .is_some_and(|it| it.was_crowded(&self.record.config, catch_up.deadline));
            }
        }
        // If a stored value cannot be decoded, the lookup returns a placeholder, in which a member can seem
        // to be gone. No step may depend on that, so this refuses the transaction (rule R76).
        self.roster.check()?;
        let step = transition(before, event, &situation);

        // After a timeout, a member gets fewer moves at a time: a fraction of those that it had, including
        // this one. The write stops counting this move, so `blame` and `note_pace` come before it.
        for &(member, failure) in &step.failures {
            self.blame(member, failure);
        }
        // A copy that times out can lower the limit of its sender too. A quick one raises a lowered limit.
        self.note_pace(before, event, &step, now);
        if let Some(loss) = step.loss {
            self.losses.entry(loss).or_default().push(partition);
        }
        match &step.after {
            // Each write causes another examination, so one without a change would repeat forever.
            Some(after) if after == before => {}
            Some(after) => self.assign(builder, partition, before, after.clone())?,
            None => _ = self.removed.insert(partition),
        }
        Ok(step)
    }

    /// Writes a new assignment, and updates the numbers of moves, so that the limits hold within
    /// this transaction too.
    fn assign(
        &mut self,
        builder: &mut TransactionBuilder,
        partition: PartitionId,
        before: &Assignment,
        after: Assignment,
    ) -> Result<(), Refusal> {
        self.count_move(builder.view(), before, -1);
        self.count_move(builder.view(), &after, 1);
        // A server that has not applied this revoke would extend the owner's lease past it. So the leader
        // sends the zxid of the last revoke with its answers to heartbeats, from the ledger (rule R35).
        let revoke_id = |assignment| revoking(assignment).map(|revoke| revoke.id);
        let begins_revoke = revoke_id(&after).is_some() && revoke_id(&after) != revoke_id(before);
        if begins_revoke {
            self.ledger.last_revoke = builder.stamp().zxid;
        }
        builder.effect(Effect::Assign {
            map: self.map,
            partition,
            assignment: Box::new(after),
        })
    }

    /// Adds the move or the catch-up of an assignment to the counts (`change` is 1), or takes it out (-1).
    fn count_move(&mut self, view: &impl View, assignment: &Assignment, change: isize) {
        if assignment.movement.is_none() {
            return;
        }
        let owner = assignment.owner.filter(|owner| {
            let live = self.incarnations.entry(owner.member).or_insert_with(|| {
                let name = self.record.members.get(owner.member.0 as usize)?;
                view.incarnation(&self.record.group, name)
            });
            *live == Some(owner.incarnation)
        });
        self.traffic
            .count(assignment, owner.map(|it| it.member), change);
    }

    /// Updates the weights that a partition puts on its members, after it was examined or has begun
    /// to move. Empty replicas count too, so that two moves cannot take the same capacity.
    fn count_weights(
        &mut self,
        builder: &TransactionBuilder,
        partition: PartitionId,
        assignment: &Assignment,
        capacities: &mut Capacities,
    ) {
        let view = builder.view();
        let members = assignment.replicas.iter().map(|it| it.member);
        // Members without a capacity need no sums, so most maps spend no memory on them.
        let is_limited = |member: &MemberIndex| {
            let facts = self.roster.member(view, &self.record, *member);
            !facts.capacity.is_empty()
        };
        let limited = Vec::from_iter(members.filter(is_limited));
        capacities.forget(partition);
        if !limited.is_empty()
            && let Some(stored) = view.partition(self.map, partition)
        {
            capacities.count(partition, limited, capacity::weights(&stored.spec.weights));
        }
    }

    /// Notes a member's failure. [`Run::finish`] writes it, and the member then gets no partitions for
    /// a while (rule R41).
    pub(in crate::partitions) fn blame(&mut self, member: MemberIndex, failure: Failure) {
        self.faults.blame(member, failure, self.moves_at(member));
    }

    /// Returns the number of moves in progress at a member, of all classes.
    fn moves_at(&self, member: MemberIndex) -> usize {
        self.traffic.moves_at(member).competing_with(Class::Balance)
    }

    /// Writes the effects that the steps share. Each run that has taken a step must end with this, or
    /// its transaction would lack the removals, the budget and the last revoke.
    pub(in crate::partitions) fn finish(
        self,
        builder: &mut TransactionBuilder,
    ) -> Result<(), Refusal> {
        self.roster.check()?;
        if !self.removed.is_empty() {
            builder.effect(Effect::RemovePartitions {
                map: self.map,
                partitions: self.removed.into_iter().collect(),
            })?;
        }
        if self.ledger != self.stored_ledger {
            builder.effect(Effect::PutLedger {
                map: self.map,
                ledger: Box::new(self.ledger),
            })?;
        }
        // Losses and reasons only inform operators. During an upgrade they are left out, because a
        // server of an earlier release could not decode them.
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
        // If the steps have changed nothing, a reason alone must not cause an entry in the log.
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

    /// Returns the assignment of a partition after the steps so far, or none if it does not exist.
    /// The state still has a partition that this run has removed, until [`Run::finish`].
    pub(in crate::partitions) fn assignment(
        &self,
        builder: &TransactionBuilder,
        partition: PartitionId,
    ) -> Option<Assignment> {
        let record = builder.view().partition(self.map, partition)?;
        (!self.removed.contains(&partition)).then(|| record.assignment.clone())
    }

    /// Notes why a move begins, in the words of its policy. [`Run::finish`] logs that for operators.
    pub(in crate::partitions) fn explain(&mut self, partition: PartitionId, reason: String) {
        self.reasons.entry(reason).or_default().push(partition);
    }

    /// Returns the members of the map. They share this run's cache, so each is read only once.
    pub(in crate::partitions) fn members<'a, V: View>(&'a mut self, view: &'a V) -> Members<'a, V> {
        Members {
            view,
            record: &self.record,
            roster: &mut self.roster,
        }
    }

    /// Returns that cache, for a request that checks the members which it names.
    pub(in crate::partitions) fn roster(&mut self) -> &mut MemberCache {
        &mut self.roster
    }
}
