//! The order between a member's former replicas and later ones with the same keys (rule R39).
//!
//! A replica is *retired* from the update that drops, splits or merges it, until the owner has handled
//! that event. Ids rise, so a replica waits only for lower ids, and the waits have no cycle.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::partition::{PartitionId, PartitionKey};

use super::OwnerEvent;

pub(super) type Keyed = (PartitionId, PartitionKey);

#[derive(Debug)]
struct Retired {
    key: PartitionKey,
    /// The number of events to handle. A dropped replica can return, and retire again.
    events: usize,
    /// Whether one of these events lets the owner free data.
    frees: bool,
    has_heirs: bool,
    /// The later replicas with some of its keys.
    later: BTreeSet<PartitionId>,
}

#[derive(Debug, Default)]
pub(super) struct Succession {
    retired: BTreeMap<PartitionId, Retired>,
    /// The inverse of [`Retired::later`].
    earlier: BTreeSet<(PartitionId, PartitionId)>,
}

impl Succession {
    /// Retires a replica in favour of its [`heirs`], and returns the event for the owner.
    pub(super) fn retire(&mut self, (partition, key): Keyed, heirs: Vec<Keyed>) -> OwnerEvent {
        let kept: u128 = heirs.iter().map(|(_, heir)| common(&key, heir)).sum();
        let frees = heirs.is_empty() || kept < common(&key, &key);
        let retired = self.retired.entry(partition).or_insert_with(|| Retired {
            key: key.clone(),
            events: 0,
            frees: false,
            has_heirs: false,
            later: BTreeSet::new(),
        });
        retired.events += 1;
        retired.frees |= frees && !mutation::is_on(Mutation::ServeBesideDrop);
        retired.has_heirs = !heirs.is_empty();
        match heirs.as_slice() {
            [] => OwnerEvent::Dropped { partition, key },
            [whole] if !frees => OwnerEvent::Merged {
                partition,
                key,
                whole: whole.clone(),
            },
            _ => OwnerEvent::Split {
                partition,
                key,
                parts: heirs,
            },
        }
    }

    /// Orders a new replica after the retired ones with its keys.
    pub(super) fn add(&mut self, partition: PartitionId, key: &PartitionKey) {
        for (former, retired) in self.retired.range_mut(..partition) {
            if retired.key == *key || common(&retired.key, key) > 0 {
                retired.later.insert(partition);
                self.earlier.insert((partition, *former));
            }
        }
    }

    /// Records that the owner has handled an event of [`Self::retire`]. Returns the replicas that have
    /// waited for it.
    pub(super) fn end(&mut self, partition: PartitionId) -> BTreeSet<PartitionId> {
        let Some(mut retired) = self.retired.remove(&partition) else {
            return BTreeSet::new();
        };
        retired.events -= 1;
        if retired.events > 0 {
            self.retired.insert(partition, retired);
            return BTreeSet::new();
        }
        for later in &retired.later {
            self.earlier.remove(&(*later, partition));
        }
        retired.later
    }

    /// Returns the replicas that have replaced a retired one, directly or in several steps.
    pub(super) fn successors(&self, partition: PartitionId) -> Vec<PartitionId> {
        let retired = self.retired.get(&partition).filter(|it| it.has_heirs);
        retired
            .into_iter()
            .flat_map(|it| &it.later)
            .copied()
            .collect()
    }

    /// Returns whether a replica is retired, and its heirs have all its keys.
    pub(super) fn is_covered(&self, partition: PartitionId) -> bool {
        self.retired.get(&partition).is_some_and(|it| !it.frees)
    }

    pub(super) fn has_predecessor(&self, partition: PartitionId) -> bool {
        self.predecessors(partition).next().is_some()
    }

    /// Returns whether the owner may still free the data of a predecessor.
    pub(super) fn is_being_freed(&self, partition: PartitionId) -> bool {
        self.predecessors(partition).any(|it| it.frees)
    }

    fn predecessors(&self, partition: PartitionId) -> impl Iterator<Item = &Retired> {
        let pairs = self
            .earlier
            .range((partition, PartitionId(0))..=(partition, partition));
        pairs.filter_map(|(_, former)| self.retired.get(former))
    }
}

/// Returns those of an update's new replicas that have hashes of a former one. Only the hashes count,
/// because an update can contain any number of splits, merges and moves.
pub(super) fn heirs(former: &PartitionKey, fresh: &[Keyed]) -> Vec<Keyed> {
    let inherits = |(_, key): &&Keyed| match mutation::is_on(Mutation::MergeLooksDropped) {
        true => common(former, key) == common(key, key),
        false => common(former, key) > 0,
    };
    fresh.iter().filter(inherits).cloned().collect()
}

/// Returns the number of hashes that are in both ranges. A name has none.
fn common(one: &PartitionKey, other: &PartitionKey) -> u128 {
    let bounds = |key: &PartitionKey| match key {
        PartitionKey::Range { first, last } => (u128::from(*first), u128::from(*last) + 1),
        PartitionKey::Name(_) => (0, 0),
    };
    let (one, other) = (bounds(one), bounds(other));
    one.1.min(other.1).saturating_sub(one.0.max(other.0))
}
