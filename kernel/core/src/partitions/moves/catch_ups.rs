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
    /// Whether its partition has enough ready replicas for writes. If not, it is a *rescue*.
    pub(super) takes_writes: bool,
    /// How often it has begun, and at least 1 if a copy between the same members has timed out.
    /// Its owner may hang, and must not take the receiver's slots, which would make that member seem sick.
    pub(super) tries: u32,
    /// The ready replicas that can stay.
    pub(super) sound_replicas: usize,
}

impl Rank {
    /// Returns the gate at the receiver of a catch-up with this rank.
    pub(super) fn gate(self, receiver: MemberIndex) -> Gate {
        match self.takes_writes {
            true => Gate::Receiver(receiver),
            false => Gate::Rescuer(receiver),
        }
    }
}

#[derive(Debug, Default)]
pub(in crate::partitions) struct CatchUps {
    /// The catch-ups by the limit for which they wait. No queue is empty.
    queues: BTreeMap<Gate, BTreeSet<(Rank, CatchUp)>>,
    /// The place of each catch-up in the queues.
    known: BTreeMap<CatchUp, (Gate, Rank)>,
    /// The receiver, the tries and the partition of each catch-up in the queues.
    by_receiver: BTreeSet<(MemberIndex, u32, PartitionId)>,
    /// How often each catch-up has begun, until the queues are empty.
    begun: BTreeMap<CatchUp, u32>,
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
    pub(super) fn add(&mut self, catch_up: CatchUp, sound_replicas: usize, takes_writes: bool) {
        self.remove(catch_up);
        let rank = Rank {
            tries: self.begun.get(&catch_up).copied().unwrap_or(0),
            sound_replicas,
            takes_writes,
        };
        self.wait_at(rank.gate(catch_up.1), rank, catch_up);
    }

    /// Lets a catch-up that is in no queue wait for a gate.
    pub(super) fn wait_at(&mut self, gate: Gate, rank: Rank, catch_up: CatchUp) {
        let former = self.known.insert(catch_up, (gate, rank));
        assert!(former.is_none(), "{catch_up:?} waits at {former:?} too");
        let (partition, receiver) = catch_up;
        self.by_receiver.insert((receiver, rank.tries, partition));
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
        let (partition, receiver) = catch_up;
        self.by_receiver.remove(&(receiver, rank.tries, partition));
    }

    pub(super) fn note_beginning(&mut self, catch_up: CatchUp) {
        let tries = self.begun.entry(catch_up).or_default();
        *tries = tries.saturating_add(1);
    }

    pub(super) fn note_timeout(&mut self, sender: MemberIndex, receiver: MemberIndex) {
        self.late_links.insert((sender, receiver));
    }

    pub(super) fn has_timed_out(&self, sender: MemberIndex, receiver: MemberIndex) -> bool {
        self.late_links.contains(&(sender, receiver))
    }

    /// Forgets the tries and timeouts if no catch-up waits, so that they do not decide the order of the next restart.
    pub(super) fn forget_tries_if_empty(&mut self) {
        if self.is_empty() {
            self.late_links.clear();
            self.begun.clear();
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
        loop {
            let (rank, catch_up) = *self.queues.get(&gate)?.first()?;
            let at_receiver = rank.gate(catch_up.1);
            let yields = self.must_yield(rank, catch_up.1);
            if yields && gate == at_receiver {
                return None;
            }
            self.remove(catch_up);
            if !yields {
                self.last = Some(gate);
                return Some((rank, catch_up));
            }
            // Here, it would hold up the catch-ups of other receivers.
            self.wait_at(at_receiver, rank, catch_up);
        }
    }

    /// Returns whether a receiver has a catch-up with fewer tries, which can be at the gate of its sender.
    fn must_yield(&self, rank: Rank, receiver: MemberIndex) -> bool {
        let with_tries = |tries| (receiver, tries, PartitionId(0));
        let mut earlier = self
            .by_receiver
            .range(with_tries(0)..with_tries(rank.tries));
        rank.takes_writes && earlier.next().is_some()
    }

    /// Notes the members that rest, and so hold back their catch-ups.
    pub(super) fn set_resting(&mut self, members: BTreeSet<MemberIndex>) {
        self.resting = members;
    }

    /// Describes the queues for operators, with the member that holds back the most catch-ups.
    pub(super) fn waiting(&self, record: &MapRecord) -> Option<Waiting> {
        let (gate, _) = self.queues.iter().max_by_key(|(_, queue)| queue.len())?;
        let name = record.members.get(gate.member().0 as usize);
        let rests = matches!(gate, Gate::Receiver(member) if self.resting.contains(member));
        let reason = match rests {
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
        let rank = |tries| Rank {
            tries,
            sound_replicas: 2,
            takes_writes: true,
        };
        let mut queue = CatchUps::default();
        queue.wait_at(Gate::Receiver(receiver), rank(1), late);
        queue.wait_at(Gate::Sender(sender), rank(0), other);
        assert_eq!(queue.pop(Gate::Receiver(receiver)), None);
        assert_eq!(queue.pop(Gate::Sender(sender)), Some((rank(0), other)));
        assert_eq!(queue.pop(Gate::Receiver(receiver)), Some((rank(1), late)));
        assert!(queue.is_empty());
    }

    /// Its owner cannot reach the receiver, and withdraws it each time.
    #[test]
    fn r88_a_catch_up_that_keeps_failing_lets_the_others_go_first() {
        let receiver = MemberIndex(0);
        let [failing, other] = [0, 1].map(|id| (PartitionId(id), receiver));
        let mut queue = CatchUps::default();
        queue.note_beginning(other);
        queue.add(other, 2, true);
        queue.add(failing, 2, true);
        let mut order = Vec::new();
        while !order.contains(&other) && order.len() < 5 {
            let (_, next) = queue.pop(Gate::Receiver(receiver)).unwrap();
            queue.note_beginning(next);
            queue.add(next, 2, true);
            order.push(next);
        }
        assert_eq!(order, [failing, failing, other]);
    }

    #[test]
    fn r88_a_rescue_yields_to_no_other_catch_up() {
        let receiver = MemberIndex(0);
        let [rescue, other] = [0, 1].map(|id| (PartitionId(id), receiver));
        let mut queue = CatchUps::default();
        queue.note_beginning(rescue);
        queue.add(rescue, 1, false);
        queue.add(other, 2, true);
        let next = queue.pop(Gate::Rescuer(receiver));
        assert_eq!(next.map(|it| it.1), Some(rescue));
        let (ordinary, _) = queue.pop(Gate::Receiver(receiver)).unwrap();
        assert!(next.unwrap().0 < ordinary, "it would wait at its sender");
    }
}
