//! The times until which a command may work on its partitions (rule R35).

use std::collections::BTreeMap;
use std::time::Duration;

use folkmoot_client::PartitionId;

/// The ends of the leases of the partitions that a command has not released.
#[derive(Default)]
pub(super) struct LeaseEnds {
    /// The first end of the leases that were held at the last look.
    held: Option<Duration>,
    /// Each lost partition keeps the value of `held` from the last look at which it had a lease.
    lost: BTreeMap<PartitionId, Duration>,
}

impl LeaseEnds {
    /// Records a look at all unreleased partitions. A lost one comes without an end.
    pub(super) fn update(
        &mut self,
        leases: impl IntoIterator<Item = (PartitionId, Option<Duration>)>,
    ) {
        let before = std::mem::take(self);
        for (partition, end) in leases {
            if let Some(end) = end {
                self.add(end);
            } else {
                let kept = before.lost.get(&partition).copied().or(before.held);
                self.lost.insert(partition, kept.unwrap_or(Duration::ZERO));
            }
        }
    }

    /// Adds a lease to the last look.
    pub(super) fn add(&mut self, end: Duration) {
        self.held = Some(self.held.map_or(end, |held| held.min(end)));
    }

    /// Returns the first end, or none if the command has no partition.
    pub(super) fn first(&self) -> Option<Duration> {
        self.lost.values().copied().chain(self.held).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn look(ends: &mut LeaseEnds, leases: &[(u32, Option<u64>)]) -> Option<u64> {
        let leases = leases.iter();
        ends.update(leases.map(|(id, end)| (PartitionId(*id), end.map(Duration::from_secs))));
        ends.first().map(|end| end.as_secs())
    }

    #[test]
    fn each_lost_partition_keeps_its_own_end() {
        let ends = &mut LeaseEnds::default();
        assert_eq!(look(ends, &[(0, Some(11)), (1, Some(10))]), Some(10));
        assert_eq!(look(ends, &[(0, None), (1, Some(12))]), Some(10));
        assert_eq!(look(ends, &[(0, None), (1, None)]), Some(10));
        ends.add(Duration::from_secs(14));
        assert_eq!(look(ends, &[(1, None), (2, None)]), Some(12));
        assert_eq!(look(ends, &[(2, None)]), Some(14));
        assert_eq!(look(ends, &[]), None);
    }

    #[test]
    fn a_partition_whose_lease_returns_is_extended() {
        let ends = &mut LeaseEnds::default();
        for end in [10, 12] {
            assert_eq!(look(ends, &[(0, Some(end))]), Some(end));
            assert_eq!(look(ends, &[(0, None)]), Some(end));
        }
    }
}
