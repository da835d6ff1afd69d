//! Counts the replicas and the free capacity of each member, while the kernel chooses members for partitions.
//!
//! Usually, only members that *accept partitions* are counted: they are alive, and neither draining nor cordoned.
//! A member can declare a *capacity* in several dimensions, such as memory and disk. Each replica uses its
//! partition's *weight* in each dimension. A dimension without a capacity has no limit.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::MapId;
use folkmoot_proto::partition::{MemberIndex, PartitionSpec};

use crate::partitions::assignment::holders;
use crate::partitions::ranges::proposals::subtract;
use crate::partitions::roster::MemberView;
use crate::state::View;

/// The present and the planned replicas on each member that accepts partitions.
#[derive(Debug, Default)]
pub(super) struct Counts {
    by_member: BTreeMap<MemberIndex, usize>,
    /// The same numbers, in ascending order.
    by_count: BTreeSet<(usize, MemberIndex)>,
    /// The capacity that is left in each dimension, for members that have limits.
    free_capacity: BTreeMap<MemberIndex, Vec<u64>>,
    /// The zones of the counted members.
    zones: BTreeSet<String>,
}

impl Counts {
    /// Creates the counts of these members, as if they had no replica. The caller adds the replicas.
    pub(super) fn empty(members: &BTreeMap<MemberIndex, MemberView>) -> Self {
        Self::among(members, MemberView::accepts_partitions)
    }

    /// Creates the same for the members that accept partitions only as a last resort.
    pub(super) fn avoided(members: &BTreeMap<MemberIndex, MemberView>) -> Self {
        Self::among(members, |it| {
            it.is_last_resort() && !it.accepts_partitions()
        })
    }

    fn among(
        members: &BTreeMap<MemberIndex, MemberView>,
        is_counted: impl Fn(&MemberView) -> bool,
    ) -> Self {
        let mut counts = Self::default();
        for (member, facts) in members.iter().filter(|(_, it)| is_counted(it)) {
            counts.by_count.insert((0, *member));
            counts.by_member.insert(*member, 0);
            counts.zones.insert(facts.zone().to_owned());
            if !facts.capacity.is_empty() {
                counts.free_capacity.insert(*member, facts.capacity.clone());
            }
        }
        counts
    }

    /// Finds the free capacity of each member, for a caller that only asks [`Counts::can_take`]. The numbers
    /// of replicas stay 0.
    pub(super) fn capacities_only(
        view: &impl View,
        map: MapId,
        members: &BTreeMap<MemberIndex, MemberView>,
    ) -> Self {
        let mut counts = Self::empty(members);
        // The loop reads the whole map in one turn, which a map without capacities need not pay for.
        if !counts.free_capacity.is_empty() {
            for (_, stored) in view.partition_records(map) {
                for member in holders(&stored.assignment) {
                    counts.use_capacity(member, &stored.spec);
                }
            }
        }
        counts
    }

    /// Returns whether a member is counted, and has the capacity for one more replica with this `spec`.
    pub(super) fn can_take(&self, member: MemberIndex, spec: &PartitionSpec) -> bool {
        let free = self.free_capacity.get(&member).into_iter().flatten();
        let fits = free.zip(&spec.weights).all(|(free, weight)| weight <= free);
        self.by_member.contains_key(&member) && fits
    }

    /// Subtracts the weights of one replica from a member's free capacity, if the member has limits. The
    /// result stops at 0, because a member can already hold more than its capacity.
    pub(super) fn use_capacity(&mut self, member: MemberIndex, spec: &PartitionSpec) {
        if let Some(free) = self.free_capacity.get_mut(&member) {
            subtract(free, &spec.weights);
        }
    }

    /// Counts a present or planned replica on a member, with its weights.
    pub(super) fn add_replica(&mut self, member: MemberIndex, spec: &PartitionSpec) {
        let Some(count) = self.by_member.get_mut(&member) else {
            // The member is not counted, so it is never chosen, whatever it holds.
            return;
        };
        let was_listed = self.by_count.remove(&(*count, member));
        assert!(was_listed, "{member:?} is not listed with {count} replicas");
        *count += 1;
        self.by_count.insert((*count, member));
        self.use_capacity(member, spec);
    }

    /// Returns the counted members, those with the fewest replicas first.
    pub(super) fn emptiest_first(&self) -> impl Iterator<Item = MemberIndex> {
        self.by_count.iter().map(|(_, member)| *member)
    }

    /// Returns whether every counted member is in one of these zones.
    pub(super) fn are_all_in(&self, zones: &[&str]) -> bool {
        self.zones.iter().all(|zone| zones.contains(&zone.as_str()))
    }
}
