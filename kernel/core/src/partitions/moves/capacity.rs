//! The weights on members that have a capacity, and the cycles of moves that wait for it (rule R37).
//!
//! A partition has a *weight* in each of a few dimensions, such as disk and memory. A member can declare a
//! *capacity* in the same dimensions. A plan respects the capacities once all its moves have ended. Until
//! then, a moving partition is on its former and its new members, so a move may have to wait for another.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::limits::MEMBER_CAPACITIES_MAX;
use folkmoot_proto::partition::{MemberIndex, PartitionId};

/// One number for each dimension: the weights of a partition, or a member's free capacity.
pub(in crate::partitions) type Weights = [u64; MEMBER_CAPACITIES_MAX];

/// Returns the weights of a partition in all dimensions. Those that it does not declare are 0.
pub(in crate::partitions) fn weights(given: &[u64]) -> Weights {
    core::array::from_fn(|dimension| given.get(dimension).copied().unwrap_or(0))
}

/// Returns whether weights are within a member's free capacity, in every dimension.
pub(super) fn fits(weights: &Weights, free: &Weights) -> bool {
    weights
        .iter()
        .zip(free)
        .all(|(weight, free)| weight <= free)
}

/// Subtracts weights from a member's free capacity. If they do not fit, it changes nothing, and returns
/// false.
pub(in crate::partitions) fn take(free: &mut Weights, weights: &Weights) -> bool {
    if !fits(weights, free) {
        return false;
    }
    for (free, weight) in free.iter_mut().zip(weights) {
        *free -= weight;
    }
    true
}

/// The weights that the members of one map carry. The controller updates them whenever it examines a
/// partition, because a member can have too many replicas to add them up for each move.
#[derive(Debug, Default)]
pub(in crate::partitions) struct Capacities {
    /// What each partition has added to the sums, so that the same can be subtracted after it has changed.
    counted: BTreeMap<PartitionId, Counted>,
    carried: BTreeMap<MemberIndex, Weights>,
}

#[derive(Debug, PartialEq, Eq)]
struct Counted {
    members: Vec<MemberIndex>,
    weights: Weights,
}

impl Capacities {
    /// Adds a partition's weights to these members. It must not be counted yet.
    pub(in crate::partitions) fn count(
        &mut self,
        partition: PartitionId,
        members: Vec<MemberIndex>,
        weights: Weights,
    ) {
        let counted = Counted { members, weights };
        self.update_sums(&counted, u64::strict_add);
        let former = self.counted.insert(partition, counted);
        assert_eq!(former, None, "partition {partition} is counted twice");
    }

    /// Subtracts what was counted for a partition, before it is counted again or after its removal.
    pub(in crate::partitions) fn forget(&mut self, partition: PartitionId) {
        if let Some(counted) = self.counted.remove(&partition) {
            self.update_sums(&counted, u64::strict_sub);
        }
    }

    /// Adds or subtracts a partition's weights at each of its members. `operation` panics on an
    /// overflow, which would mean that the sums no longer match `counted`.
    fn update_sums(&mut self, counted: &Counted, operation: fn(u64, u64) -> u64) {
        for member in &counted.members {
            let sums = self.carried.entry(*member).or_default();
            for (sum, weight) in sums.iter_mut().zip(counted.weights) {
                *sum = operation(*sum, weight);
            }
        }
    }

    /// Returns what is left of a member's `capacity`. A dimension that it does not declare has no limit.
    pub(in crate::partitions) fn free(&self, member: MemberIndex, capacity: &[u64]) -> Weights {
        let carried = self.carried.get(&member).copied().unwrap_or_default();
        // A member can carry more than its capacity, because a new owner never waits for it.
        let mut free = capacity
            .iter()
            .zip(carried)
            .map(|(capacity, carried)| capacity.saturating_sub(carried));
        core::array::from_fn(|_| free.next().unwrap_or(u64::MAX))
    }

    /// Returns the members with a capacity on which a partition counts.
    pub(in crate::partitions) fn members(&self, partition: PartitionId) -> &[MemberIndex] {
        self.counted.get(&partition).map_or(&[], |it| &it.members)
    }
}

/// Returns the members that wait for each other's capacity, so that operators can see the deadlock.
///
/// Each pair is a waiting move: the first member would give a replica to the second, which is full.
pub(super) fn cycles(mut waits: BTreeSet<(MemberIndex, MemberIndex)>) -> BTreeSet<MemberIndex> {
    // In a cycle, each member both gives and takes. A pair with any other member is the end of a chain,
    // and its removal can expose the next end. The loop stops when only cycles are left, or nothing.
    loop {
        let (givers, takers): (BTreeSet<_>, BTreeSet<_>) = waits.iter().copied().unzip();
        if givers == takers {
            return takers;
        }
        waits.retain(|(giver, taker)| takers.contains(giver) && givers.contains(taker));
    }
}
