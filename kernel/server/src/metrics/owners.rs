//! Counts the partitions without an owner, a slice at a time, so that turns stay short.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use folkmoot_core::state::{Key, Value, View};
use folkmoot_proto::partition::{Owner, PartitionId};
use folkmoot_proto::{MapId, Tick};

/// The partitions of one slice.
const SLICE: usize = 1024;
/// The time between two slices, in milliseconds.
const SLICE_EVERY_MS: u64 = 10;
/// The shortest pause after a count, in milliseconds. It grows with the time that the count took.
const PAUSE_MS: u64 = 1000;

#[derive(Debug, Default)]
pub(super) struct Owners {
    due: Tick,
    count: Option<Count>,
}

/// A count in progress.
#[derive(Debug)]
struct Count {
    began: Tick,
    next: Key,
    ownerless: BTreeMap<MapId, u64>,
}

impl Owners {
    pub(super) fn is_counting(&self) -> bool {
        self.count.is_some()
    }

    /// Counts a slice, if one is due. After the last one, returns the result for at most `names_max`
    /// groups, and the sum of the others with an empty name.
    pub(super) fn step(
        &mut self,
        state: &impl View,
        now: Tick,
        names_max: usize,
    ) -> Option<Vec<(String, u64)>> {
        if now < self.due {
            return None;
        }
        let mut count = self.count.take().unwrap_or_else(|| Count {
            began: now,
            next: Key::Partition(MapId::ZERO, PartitionId(0)),
            ownerless: BTreeMap::new(),
        });
        if let Some(next) = count.slice(state) {
            self.count = Some(Count { next, ..count });
            self.due = now.plus_millis(SLICE_EVERY_MS);
            return None;
        }
        self.due = now.plus_millis(PAUSE_MS + 4 * now.millis_since(count.began));
        Some(count.by_group(state, names_max))
    }
}

impl Count {
    /// Returns the beginning of the next slice, if there is one.
    fn slice(&mut self, state: &impl View) -> Option<Key> {
        let (mut left, mut next, mut incarnations) = (SLICE, None, BTreeMap::new());
        state.scan(&self.next, &mut |key, value| {
            let (&Key::Partition(map, _), Value::Partition(partition)) = (key, value) else {
                return ControlFlow::Break(());
            };
            if left == 0 {
                next = Some(key.clone());
                return ControlFlow::Break(());
            }
            left -= 1;
            // The record keeps an owner that has gone until another one is promoted (rule R33).
            let lives = |owner: Owner| {
                let incarnation = incarnations.entry((map, owner.member)).or_insert_with(|| {
                    let record = state.map(map)?;
                    state.incarnation(&record.group, record.members.get(owner.member.0 as usize)?)
                });
                *incarnation == Some(owner.incarnation)
            };
            let is_owned = partition.assignment.owner.is_some_and(lives);
            *self.ownerless.entry(map).or_default() += u64::from(!is_owned);
            ControlFlow::Continue(())
        });
        next
    }

    fn by_group(self, state: &impl View, names_max: usize) -> Vec<(String, u64)> {
        let existing = |(map, count)| Some((&state.map(map)?.group, count));
        let mut groups: Vec<_> = self.ownerless.into_iter().filter_map(existing).collect();
        // The groups that need attention get their names first.
        groups.sort_by_key(|(_, count)| *count == 0);
        let others = groups.iter().skip(names_max).map(|(_, count)| count).sum();
        let named = groups.into_iter().take(names_max);
        let named = named.map(|(group, count)| (group.clone(), count));
        named.chain([(String::new(), others)]).collect()
    }
}
