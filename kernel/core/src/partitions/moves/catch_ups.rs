//! The outdated replicas that wait for their turn to copy (rule R88).
//!
//! The record of a partition shows that a replica waits, so this queue is only in the leader's memory.
//! Examinations fill it. An entry can be outdated or repeated, and is then discarded in its turn.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{MapRecord, MemberIndex, PartitionId, Waiting};

use super::traffic::Gate;

/// A partition, and the member whose replica is outdated.
pub(super) type CatchUp = (PartitionId, MemberIndex);

/// The order of the catch-ups at one gate. The lowest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// Whether a copy between the same members has timed out. The owner may hang, and must then not take
    /// the receiver's slots, which would make that member seem sick.
    pub(super) follows_timeout: bool,
    /// The ready replicas that can stay. With too few, the partition takes no writes.
    pub(super) sound_replicas: usize,
}

#[derive(Debug, Default)]
pub(in crate::partitions) struct CatchUps {
    /// The catch-ups by the limit for which they wait. No queue is empty.
    queues: BTreeMap<Gate, BTreeSet<(Rank, CatchUp)>>,
    /// The place of each catch-up in the queues.
    known: BTreeMap<CatchUp, (Gate, Rank)>,
    /// The number of each receiver's catch-ups that follow no timeout. None is 0.
    untried: BTreeMap<MemberIndex, usize>,
    /// The senders and receivers of the catch-ups that have timed out, until the queues are empty.
    late_links: BTreeSet<(MemberIndex, MemberIndex)>,
    resting: BTreeSet<MemberIndex>,
    /// The gate whose queue had the last turn.
    last: Option<Gate>,
}

impl CatchUps {
    pub(in crate::partitions) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Adds a catch-up, or gives it a new rank.
    pub(super) fn add(&mut self, gate: Gate, catch_up: CatchUp, sound_replicas: usize) {
        self.remove(catch_up);
        let rank = Rank {
            follows_timeout: false,
            sound_replicas,
        };
        self.wait_at(gate, rank, catch_up);
    }

    /// Lets a catch-up that is in no queue wait for a gate.
    pub(super) fn wait_at(&mut self, gate: Gate, rank: Rank, catch_up: CatchUp) {
        let former = self.known.insert(catch_up, (gate, rank));
        assert!(former.is_none(), "{catch_up:?} waits at {former:?} too");
        if !rank.follows_timeout {
            *self.untried.entry(catch_up.1).or_default() += 1;
        }
        self.queues
            .entry(gate)
            .or_default()
            .insert((rank, catch_up));
    }

    fn remove(&mut self, catch_up: CatchUp) {
        let Some((gate, rank)) = self.known.remove(&catch_up) else {
            return;
        };
        if let Entry::Occupied(mut queue) = self.queues.entry(gate) {
            queue.get_mut().remove(&(rank, catch_up));
            if queue.get().is_empty() {
                queue.remove();
            }
        }
        if !rank.follows_timeout
            && let Entry::Occupied(mut count) = self.untried.entry(catch_up.1)
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    pub(super) fn note_timeout(&mut self, sender: MemberIndex, receiver: MemberIndex) {
        self.late_links.insert((sender, receiver));
    }

    pub(super) fn has_timed_out(&self, sender: MemberIndex, receiver: MemberIndex) -> bool {
        self.late_links.contains(&(sender, receiver))
    }

    /// Forgets the timeouts if no catch-up waits, so that they do not decide the order of the next restart.
    pub(super) fn forget_timeouts_if_empty(&mut self) {
        if self.is_empty() {
            self.late_links.clear();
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

    /// Takes the first catch-up that waits for a gate, unless it has to let others go first.
    pub(super) fn pop(&mut self, gate: Gate) -> Option<(Rank, CatchUp)> {
        let (rank, catch_up) = *self.queues.get(&gate)?.first()?;
        // The receiver's other catch-ups can be waiting at the gates of their senders.
        if rank.follows_timeout && self.untried.contains_key(&catch_up.1) {
            return None;
        }
        self.remove(catch_up);
        self.last = Some(gate);
        Some((rank, catch_up))
    }

    /// Notes the members that rest, and so hold back their catch-ups.
    pub(super) fn set_resting(&mut self, members: BTreeSet<MemberIndex>) {
        self.resting = members;
    }

    /// Describes the queues for operators, with the member that holds back the most catch-ups.
    pub(super) fn waiting(&self, record: &MapRecord) -> Option<Waiting> {
        let (gate, _) = self.queues.iter().max_by_key(|(_, queue)| queue.len())?;
        let name = record.members.get(gate.member().0 as usize);
        let reason = match self.resting.contains(&gate.member()) {
            true => "withdrawn",
            false => "max-moves-per-member",
        };
        Some(Waiting {
            class: "catch-up".to_owned(),
            reason: reason.to_owned(),
            detail: name.cloned().unwrap_or_default(),
            partitions: self.known.len() as u64,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r88_a_catch_up_after_a_timeout_waits_for_those_at_other_gates() {
        let (receiver, sender) = (MemberIndex(0), MemberIndex(1));
        let [late, other] = [0, 1].map(|id| (PartitionId(id), receiver));
        let rank = |follows_timeout| Rank {
            follows_timeout,
            sound_replicas: 1,
        };
        let mut queue = CatchUps::default();
        queue.wait_at(Gate::Receiver(receiver), rank(true), late);
        queue.wait_at(Gate::Sender(sender), rank(false), other);
        assert_eq!(queue.pop(Gate::Receiver(receiver)), None);
        assert_eq!(queue.pop(Gate::Sender(sender)), Some((rank(false), other)));
        assert_eq!(
            queue.pop(Gate::Receiver(receiver)),
            Some((rank(true), late))
        );
        assert!(queue.is_empty());
    }
}
