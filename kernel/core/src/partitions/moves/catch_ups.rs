//! The outdated replicas that wait for their turn to copy (rule R88).
//!
//! The record of a partition shows that a replica waits, so this queue is only in the leader's memory.
//! Examinations fill it. An entry can be outdated or repeated, and is then discarded in its turn.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{MapRecord, MemberIndex, PartitionId, Waiting};

use super::traffic::Gate;

/// A partition, and the member whose replica is outdated.
pub(super) type CatchUp = (PartitionId, MemberIndex);

#[derive(Debug, Default)]
pub(in crate::partitions) struct CatchUps {
    /// The catch-ups by the limit for which they wait. No queue is empty.
    queues: BTreeMap<Gate, BTreeSet<CatchUp>>,
    /// All catch-ups in the queues, so that each is there once.
    known: BTreeSet<CatchUp>,
    /// The gate whose queue had the last turn.
    last: Option<Gate>,
}

impl CatchUps {
    pub(in crate::partitions) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Adds a catch-up, unless it waits already.
    pub(super) fn add(&mut self, partition: PartitionId, member: MemberIndex) {
        self.wait_at(Gate::Receiver(member), (partition, member));
    }

    /// Lets a catch-up that is in no queue wait for a gate.
    pub(super) fn wait_at(&mut self, gate: Gate, catch_up: CatchUp) {
        if self.known.insert(catch_up) {
            self.queues.entry(gate).or_default().insert(catch_up);
        }
    }

    /// Returns the gates with a queue, beginning after the one that had the last turn. With a fixed order,
    /// the first members could take all slots of the map until their queues are empty.
    pub(super) fn gates(&self) -> Vec<Gate> {
        let mut gates = Vec::from_iter(self.queues.keys().copied());
        let first = gates.partition_point(|gate| Some(*gate) <= self.last);
        gates.rotate_left(first);
        gates
    }

    /// Takes the first catch-up that waits for a gate.
    pub(super) fn pop(&mut self, gate: Gate) -> Option<CatchUp> {
        let queue = self.queues.get_mut(&gate)?;
        let catch_up = queue.pop_first()?;
        if queue.is_empty() {
            self.queues.remove(&gate);
        }
        self.known.remove(&catch_up);
        self.last = Some(gate);
        Some(catch_up)
    }

    /// Describes the queues for operators, with the member that holds back the most catch-ups.
    pub(super) fn waiting(&self, record: &MapRecord) -> Option<Waiting> {
        let (gate, _) = self.queues.iter().max_by_key(|(_, queue)| queue.len())?;
        let name = record.members.get(gate.member().0 as usize);
        Some(Waiting {
            class: "catch-up".to_owned(),
            reason: "max-moves-per-member".to_owned(),
            detail: name.cloned().unwrap_or_default(),
            partitions: self.known.len() as u64,
        })
    }
}
