//! The replicas and the free capacity of each member.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::MapId;
use folkmoot_proto::partition::{MemberIndex, PartitionSpec};

use crate::partitions::assignment::holders;
use crate::partitions::roster::MemberView;
use crate::state::View;

/// The replicas on each member that accepts partitions.
#[derive(Debug, Default)]
pub(in crate::partitions) struct Counts {
    /// Fewest replicas first.
    pub(super) by_count: BTreeSet<(usize, MemberIndex)>,
    pub(super) by_member: BTreeMap<MemberIndex, usize>,
    /// The capacity that is left in each dimension, for members that have limits.
    pub(super) room: BTreeMap<MemberIndex, Vec<u64>>,
    pub(super) zones: BTreeSet<String>,
}

impl Counts {
    pub(super) fn empty(facts: &BTreeMap<MemberIndex, MemberView>) -> Self {
        let mut counts = Self::default();
        for (member, taker) in facts.iter().filter(|(_, it)| it.accepts_partitions()) {
            counts.by_count.insert((0, *member));
            counts.by_member.insert(*member, 0);
            counts.zones.insert(taker.zone().to_owned());
            if !taker.capacity.is_empty() {
                counts.room.insert(*member, taker.capacity.clone());
            }
        }
        counts
    }

    /// Finds the room of each member, but not its number of replicas. Without capacities, it reads no partition.
    pub(super) fn room_only(
        view: &impl View,
        map: MapId,
        facts: &BTreeMap<MemberIndex, MemberView>,
    ) -> Self {
        let mut counts = Self::empty(facts);
        if !counts.room.is_empty() {
            for (_, stored) in view.partition_records(map) {
                for member in holders(&stored.assignment) {
                    counts.carry(member, &stored.spec);
                }
            }
        }
        counts
    }

    pub(in crate::partitions) fn has_room(
        &self,
        member: MemberIndex,
        spec: &PartitionSpec,
    ) -> bool {
        let mut both = self
            .room
            .get(&member)
            .into_iter()
            .flatten()
            .zip(&spec.weights);
        self.by_member.contains_key(&member) && both.all(|(room, weight)| weight <= room)
    }

    pub(super) fn carry(&mut self, member: MemberIndex, spec: &PartitionSpec) {
        for (room, weight) in self
            .room
            .get_mut(&member)
            .into_iter()
            .flatten()
            .zip(&spec.weights)
        {
            *room = room.saturating_sub(*weight);
        }
    }

    pub(super) fn add(&mut self, member: MemberIndex) {
        if let Some(count) = self.by_member.get_mut(&member) {
            self.by_count.remove(&(*count, member));
            *count += 1;
            self.by_count.insert((*count, member));
        }
    }
}
