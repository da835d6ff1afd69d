//! The splits of a plan, and the room for further ones.

use std::collections::BTreeMap;

use folkmoot_sdk::rebalancer::prelude::*;
use folkmoot_sdk::rebalancer::{SPLIT_POINTS_MAX, Weights};

use crate::placement::Placement;

/// The number of splits that the kernel takes from one plan.
const SPLITS_MAX: usize = 64;

pub(crate) struct Cuts {
    /// The number of partitions that the map can still get.
    pub(crate) room: usize,
    splits: BTreeMap<PartitionRow, (Vec<u64>, String)>,
    /// The weight that the splits add to each member.
    added: Each<MemberRow, Weights>,
}

impl Cuts {
    pub(crate) fn new(input: &Input) -> Self {
        let max = input.range_limits().map_or(0, |it| it.max as usize);
        Self {
            room: max.saturating_sub(input.specs().len()),
            splits: BTreeMap::new(),
            added: Each::filled(input.members().len(), Weights::default()),
        }
    }

    pub(crate) fn are_full(&self) -> bool {
        self.splits.len() >= SPLITS_MAX
    }

    pub(crate) fn contains(&self, row: PartitionRow) -> bool {
        self.splits.contains_key(&row)
    }

    /// Returns the number of further points at which a range can be split.
    pub(crate) fn points_left(&self, placement: &Placement, row: PartitionRow) -> usize {
        if self.room == 0 || !placement.is_at_rest(row) {
            return 0;
        }
        let used = self.splits.get(&row).map_or(0, |(points, _)| points.len());
        let members = placement.draft.members_of(row).iter();
        members
            .map(|it| self.places(placement, point_weights(placement.input, row), *it))
            .fold(self.room.min(SPLIT_POINTS_MAX - used), usize::min)
    }

    /// Returns how many more replicas of this weight fit into a member's capacity.
    pub(crate) fn places(
        &self,
        placement: &Placement,
        weights: Weights,
        member: MemberRow,
    ) -> usize {
        let capacity = placement.input.members()[member].capacity;
        let held = placement
            .draft
            .held(member)
            .weights
            .into_iter()
            .zip(self.added[member]);
        let free = held
            .zip(capacity)
            .map(|((held, added), all)| all.saturating_sub(held + added));
        let places = free
            .zip(weights)
            .filter_map(|(free, weight)| free.checked_div(weight));
        places
            .min()
            .and_then(|it| it.try_into().ok())
            .unwrap_or(usize::MAX)
    }

    /// Adds one of the points that are left. A split keeps the reason of its first point.
    pub(crate) fn add(
        &mut self,
        placement: &Placement,
        row: PartitionRow,
        point: u64,
        reason: &str,
    ) {
        let (points, _) = self
            .splits
            .entry(row)
            .or_insert_with(|| (Vec::new(), reason.to_owned()));
        points.push(point);
        self.room -= 1;
        for member in placement.draft.members_of(row) {
            for (sum, weight) in self.added[*member]
                .iter_mut()
                .zip(point_weights(placement.input, row))
            {
                *sum += weight;
            }
        }
    }

    pub(crate) fn write(self, plan: &mut Plan) {
        for (row, (mut points, reason)) in self.splits {
            points.sort_unstable();
            plan.split(row, &points, reason);
        }
    }
}

/// Returns the weight that a point adds. Parts share the weight of their range, but each gets at least 1.
fn point_weights(input: &Input, row: PartitionRow) -> Weights {
    input.spec(row).weights.map(|it| it.min(1))
}
