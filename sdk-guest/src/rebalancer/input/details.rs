//! Further facts about members and partitions, and restrictions that a policy derives from them.

use std::collections::BTreeMap;

use super::*;

/// The facts about a member that most policies do not need.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct MemberDetails {
    /// The metadata with which it has joined, such as its version; empty unless it is live.
    pub meta: BTreeMap<String, String>,
    /// The number of its recent failures, such as a replica that did not get ready.
    pub failures: u32,
    /// The time of the last one, in milliseconds on the log clock; 0 if there is none.
    pub failed_ms: u64,
    /// The load that it has reported for itself as a whole.
    pub load: Option<Load>,
}

/// The facts about a partition that most policies do not need.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct PartitionDetails {
    /// Its name; empty for a range.
    pub name: String,
    /// The time at which it got its owner, in milliseconds on the log clock; 0 if it never had one.
    pub since_ms: u64,
    /// As in [`Input::range`].
    pub range: Option<HashRange>,
    /// As in [`Input::samples`].
    pub samples: Vec<Sample>,
    /// The time of the split or merge that has created it, on the same clock; otherwise 0.
    pub created_ms: u64,
    /// Whether it waits for a merge.
    pub merging: bool,
    /// Up to five loads that were reported before the last one, the newest first. It is `None` without a load, without
    /// [`wants_earlier_loads`](crate::policy::PolicyDescription::wants_earlier_loads), or if the kernel keeps none.
    pub earlier_loads: Option<Vec<f64>>,
}

impl Input {
    /// Returns further facts about a member.
    #[must_use]
    pub fn member_details(&self, member: MemberRow) -> &MemberDetails {
        &self.member_details[member]
    }

    /// Returns further facts about a partition.
    #[must_use]
    pub fn partition_details(&self, partition: PartitionRow) -> &PartitionDetails {
        &self.partition_details[partition]
    }

    /// Returns one value of a member's metadata.
    #[must_use]
    pub fn meta(&self, member: MemberRow, name: &str) -> Option<&str> {
        self.member_details[member]
            .meta
            .get(name)
            .map(String::as_str)
    }

    /// Sets the further facts, in the order of members and of partitions. Missing ones stay as they are.
    #[must_use]
    pub fn with_details(
        mut self,
        members: &[MemberDetails],
        partitions: &[PartitionDetails],
    ) -> Self {
        for (row, details) in self.members.rows().zip(members) {
            self.member_details[row].clone_from(details);
        }
        for (row, details) in self.specs.rows().zip(partitions) {
            self.partition_details[row].clone_from(details);
        }
        self
    }

    /// Returns a copy in which a partition is allowed only on the members that `suits` accepts for its
    /// label. A [`Draft`](crate::rebalancer::Draft) then moves it away from the others, as far as
    /// their replicas have a replacement.
    ///
    /// Pinned partitions stay unrestricted, and so do members that are not live, whose metadata is unknown.
    /// The copy has one more member, which is gone. It stands in for an empty list, which would allow all.
    #[must_use]
    pub fn restricted(&self, suits: impl Fn(&str, MemberRow) -> bool) -> Self {
        let mut copy = self.clone();
        let nobody = MemberRow::at(self.members.len());
        copy.members.push(Member {
            liveness: Liveness::Gone,
            ..Member::new("", 0)
        });
        copy.member_details.push(MemberDetails::default());
        (copy.zones, copy.zone_count) = zones_of(copy.members.values());
        let mut lists = BTreeMap::new();
        for partition in self.partitions() {
            let (label, allowed) = (partition.spec.label.as_str(), partition.allowed);
            let list = *lists.entry((label, allowed)).or_insert_with(|| {
                let is_suited = |row: &MemberRow| {
                    self.members[*row].liveness != Liveness::Live || suits(label, *row)
                };
                let candidates = || self.members.rows().filter(|row| allows(allowed, *row));
                (!candidates().all(|row| is_suited(&row))).then(|| {
                    copy.restrictions
                        .push(candidates().filter(is_suited).chain([nobody]).collect());
                    count(copy.restrictions.len() - 1)
                })
            });
            let before = self
                .restriction_of
                .get(partition.row.place())
                .copied()
                .flatten();
            let list = list.filter(|_| partition.pin.is_none()).or(before);
            match copy.restriction_of.get_mut(partition.row.place()) {
                Some(own) => *own = list,
                None => copy.restriction_of.push(list),
            }
        }
        copy
    }
}
