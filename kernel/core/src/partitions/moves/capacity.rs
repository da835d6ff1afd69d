//! The weights on members that have a capacity, and the cycles of moves that wait for room (rule R37).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::limits::MEMBER_CAPACITIES_MAX;
use folkmoot_proto::partition::{MemberIndex, PartitionId};

pub(in crate::partitions) type Weights = [u64; MEMBER_CAPACITIES_MAX];

pub(in crate::partitions) fn weights(given: &[u64]) -> Weights {
    core::array::from_fn(|dimension| given.get(dimension).copied().unwrap_or(0))
}

/// Takes weights from the room that is left. Returns false if they do not fit.
pub(in crate::partitions) fn take(left: &mut Weights, weights: &Weights) -> bool {
    let fits = left
        .iter()
        .zip(weights)
        .all(|(left, weight)| weight <= left);
    if fits {
        left.iter_mut()
            .zip(weights)
            .for_each(|(left, weight)| *left -= weight);
    }
    fits
}

/// Running sums, because a member can have too many replicas to count them for each move.
#[derive(Debug, Default)]
pub(in crate::partitions) struct Capacities {
    counted: BTreeMap<PartitionId, (Vec<MemberIndex>, Weights)>,
    carried: BTreeMap<MemberIndex, Weights>,
}

impl Capacities {
    /// Counts a partition on these members. It must not be counted yet.
    pub(in crate::partitions) fn count(
        &mut self,
        partition: PartitionId,
        members: Vec<MemberIndex>,
        weights: Weights,
    ) {
        self.change(&members, &weights, u64::strict_add);
        let former = self.counted.insert(partition, (members, weights));
        assert_eq!(former, None, "a partition is counted twice");
    }

    pub(in crate::partitions) fn forget(&mut self, partition: PartitionId) {
        if let Some((members, weights)) = self.counted.remove(&partition) {
            self.change(&members, &weights, u64::strict_sub);
        }
    }

    fn change(&mut self, members: &[MemberIndex], weights: &Weights, by: fn(u64, u64) -> u64) {
        for member in members {
            for (sum, weight) in self
                .carried
                .entry(*member)
                .or_default()
                .iter_mut()
                .zip(weights)
            {
                *sum = by(*sum, *weight);
            }
        }
    }

    pub(in crate::partitions) fn left(&self, member: MemberIndex, capacity: &[u64]) -> Weights {
        let carried = self.carried.get(&member).copied().unwrap_or_default();
        let mut left = capacity
            .iter()
            .zip(carried)
            .map(|(all, used)| all.saturating_sub(used));
        core::array::from_fn(|_| left.next().unwrap_or(u64::MAX))
    }

    /// Returns the members with a capacity on which a partition counts.
    pub(in crate::partitions) fn members(&self, partition: PartitionId) -> &[MemberIndex] {
        self.counted
            .get(&partition)
            .map_or(&[], |(members, _)| members)
    }
}

/// Returns the members that wait for each other. In each pair, the first would give a replica to the second.
pub(super) fn cycles(mut waits: BTreeSet<(MemberIndex, MemberIndex)>) -> BTreeSet<MemberIndex> {
    loop {
        let (givers, takers): (BTreeSet<_>, BTreeSet<_>) = waits.iter().copied().unzip();
        if givers == takers {
            return takers;
        }
        waits.retain(|(giver, taker)| takers.contains(giver) && givers.contains(taker));
    }
}
