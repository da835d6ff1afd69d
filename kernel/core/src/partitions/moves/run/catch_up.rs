//! The beginning of catch-ups, in which outdated replicas copy from their owners (rule R88).
//!
//! They pass the same limits at their members as repairs. In the map, they have slots of their own, so that
//! the restart of many members delays no move between others.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use folkmoot_proto::partition::{Assignment, PartitionId, Replica};
use folkmoot_proto::reply::Refusal;

use super::{Pending, Run};
use crate::mutation::{self, Mutation};
use crate::partitions::assignment::is_current;
use crate::partitions::moves::catch_ups::{CatchUp, CatchUps, Rank};
use crate::partitions::moves::urgency::Class;
use crate::partitions::transition::{Event, Step};
use crate::partitions::{Controller, STEPS_PER_TXN};
use crate::transaction::TransactionBuilder;

/// The number of catch-ups that one transaction tries, beside its examinations and its planned moves.
const ATTEMPTS_MAX: usize = STEPS_PER_TXN / 4;

impl Run {
    /// Queues the catch-ups that the examination of a partition has found.
    pub(super) fn queue_catch_ups(
        &self,
        controller: &mut Controller,
        (partition, assignment): (PartitionId, &Assignment),
        step: &Step,
    ) {
        let Some(owner) = assignment.owner.filter(|_| !step.queued.is_empty()) else {
            return;
        };
        for &member in &step.crowded {
            controller.catch_ups.note_timeout(owner.member, member);
        }
        // A follower that its owner could not withdraw counts as having given the partition back.
        let is_sound = |replica: &&Replica| {
            let name = self.record.members.get(replica.member.0 as usize);
            let mut declined = controller.declined.iter();
            is_current(replica)
                && !declined.any(|it| it.partition == partition && Some(&it.member) == name)
        };
        let sound = assignment.replicas.iter().filter(is_sound).count();
        let takes_writes = self.takes_writes(assignment);
        for &member in &step.queued {
            controller
                .catch_ups
                .add((partition, member), sound, takes_writes);
        }
    }

    /// Begins queued catch-ups, as far as the limits allow. Returns `Pending::Yes` if any still wait.
    pub(super) fn begin_catch_ups(
        &mut self,
        builder: &mut TransactionBuilder,
        controller: &mut Controller,
    ) -> Result<Pending, Refusal> {
        let queue = &mut controller.catch_ups;
        // A lower limit from this transaction's examinations is written only at its end.
        let mut gates = match self.faults.lowers_limits() {
            true => Vec::new(),
            false => queue.gates(),
        };
        let mut attempts = 0;
        // Each round tries one catch-up at each open gate, so that the members share the map's slots.
        while !gates.is_empty() {
            let mut open = Vec::new();
            for gate in gates {
                let may_try = attempts < ATTEMPTS_MAX && self.has_slot_for_catch_up();
                if may_try
                    && (self.free_slots(builder, gate, Class::Repair) > 0 || ignores_limits())
                    && let Some(catch_up) = queue.pop(gate)
                {
                    attempts += 1;
                    self.try_catch_up(builder, catch_up, queue)?;
                    open.push(gate);
                }
            }
            gates = open;
        }
        queue.forget_tries_if_empty();
        let now = builder.stamp().log_time;
        let resting = self.roster.known().iter();
        let resting = resting.filter(|(_, it)| it.failure_history.is_resting(now));
        queue.set_resting(resting.map(|(member, _)| *member).collect());
        Ok(match queue.is_empty() {
            true => Pending::No,
            false => Pending::Yes,
        })
    }

    fn takes_writes(&self, assignment: &Assignment) -> bool {
        let ready = assignment.replicas.iter().filter(|it| is_current(it));
        ready.count() >= self.record.min_replicas() as usize
    }

    fn has_slot_for_catch_up(&self) -> bool {
        self.traffic.catch_ups < self.record.config.moves_in_flight_max as usize
    }

    /// Begins a catch-up, or lets it wait for the gate that is closed. It is discarded if its partition
    /// has changed, because the examination after that change queues it again.
    fn try_catch_up(
        &mut self,
        builder: &mut TransactionBuilder,
        (rank, (partition, member)): (Rank, CatchUp),
        queue: &mut CatchUps,
    ) -> Result<(), Refusal> {
        let Some(before) = self.assignment(builder, partition) else {
            return Ok(());
        };
        let Some(owner) = self.members(builder.view()).owner(&before) else {
            return Ok(());
        };
        // Another replica can have become ready since the examination.
        let takes_writes = self.takes_writes(&before);
        let rank = Rank {
            takes_writes,
            ..rank
        };
        let receiver = rank.gate(member);
        if rank.tries == 0 && queue.has_timed_out(owner, member) {
            let rank = Rank { tries: 1, ..rank };
            queue.wait_at(receiver, rank, (partition, member));
            return Ok(());
        }
        let closed = self.closed_gate(builder, Some(owner), &[receiver], Class::Repair);
        if let Some(gate) = closed.filter(|_| !ignores_limits()) {
            queue.wait_at(gate, rank, (partition, member));
        } else if before.replicas.iter().any(|it| it.member == member) {
            let step = self.step(builder, partition, &before, &Event::CatchUp { member })?;
            if step.is_taken {
                queue.note_beginning((partition, member));
            }
        }
        Ok(())
    }
}

fn ignores_limits() -> bool {
    mutation::is_on(Mutation::CatchUpsIgnoreLimit)
}
