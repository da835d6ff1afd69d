//! A value for each hash, for models that know keys instead of partitions.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use folkmoot_proto::partition::PartitionKey;

pub(crate) type Hashes = RangeInclusive<u64>;

pub(crate) fn hashes(key: &PartitionKey) -> Option<Hashes> {
    match key {
        PartitionKey::Range { first, last } => Some(*first..=*last),
        PartitionKey::Name(_) => None,
    }
}

/// Spans of hashes with one value, by their first hashes. Spans never join, so no merge loses a fact.
#[derive(Clone, Debug)]
pub(crate) struct ByHash<T>(BTreeMap<u64, T>);

impl<T: Default> Default for ByHash<T> {
    fn default() -> Self {
        Self(BTreeMap::from([(0, T::default())]))
    }
}

impl<T: Clone> ByHash<T> {
    /// Returns the spans that make up exactly these hashes.
    pub(crate) fn spans(&mut self, hashes: Hashes) -> impl Iterator<Item = (&u64, &mut T)> {
        for cut in [*hashes.start(), hashes.end().wrapping_add(1)] {
            let (first, value) = self.0.range(..=cut).next_back().expect("a span from 0");
            if *first != cut {
                let value = value.clone();
                self.0.insert(cut, value);
            }
        }
        self.0.range_mut(hashes)
    }
}
