//! Counts the partitions that lack an owner or a replica, a slice at a time, so that turns stay short.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use folkmoot_core::state::{Key, Value, View};
use folkmoot_proto::partition::{Assignment, HotKey, MemberIndex, PartitionId, hot_keys_path};
use folkmoot_proto::{MapId, Tick};

/// The partitions of one slice.
const SLICE: usize = 1024;
/// The time between two slices, in milliseconds.
const SLICE_EVERY_MS: u64 = 10;
/// The shortest pause after a count, in milliseconds. It grows with the time that the count took.
const PAUSE_MS: u64 = 1000;

/// The result for one group. A partition without an owner does not count a second time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Census {
    pub(crate) group: String,
    pub(crate) ownerless: u64,
    pub(crate) short_of_replicas: u64,
    pub(super) hot_keys: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Owners {
    due: Tick,
    count: Option<Count>,
}

/// A count in progress.
#[derive(Debug)]
struct Count {
    began: Tick,
    next: Key,
    maps: BTreeMap<MapId, Census>,
}

impl Owners {
    pub(crate) fn is_counting(&self) -> bool {
        self.count.is_some()
    }

    /// Counts a slice, if one is due. After the last one, returns the result.
    pub(crate) fn step(&mut self, state: &impl View, now: Tick) -> Option<Vec<Census>> {
        if now < self.due {
            return None;
        }
        let mut count = self.count.take().unwrap_or_else(|| Count {
            began: now,
            next: Key::Partition(MapId::ZERO, PartitionId(0)),
            maps: BTreeMap::new(),
        });
        if let Some(next) = count.slice(state) {
            self.count = Some(Count { next, ..count });
            self.due = now.plus_millis(SLICE_EVERY_MS);
            return None;
        }
        self.due = now.plus_millis(PAUSE_MS + 4 * now.millis_since(count.began));
        let existing = |(map, census)| {
            let group = state.map(map)?.group.clone();
            let note = state.node(&hot_keys_path(&group));
            let keys = note.and_then(|node| serde_json::from_slice::<Vec<HotKey>>(node.data).ok());
            let hot_keys = keys.map_or(0, |keys| keys.len() as u64);
            Some(Census {
                group,
                hot_keys,
                ..census
            })
        };
        Some(count.maps.into_iter().filter_map(existing).collect())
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
            let mut incarnation_of = |member: MemberIndex| {
                *incarnations.entry((map, member)).or_insert_with(|| {
                    let record = state.map(map)?;
                    state.incarnation(&record.group, record.members.get(member.0 as usize)?)
                })
            };
            let Assignment {
                owner, replicas, ..
            } = &partition.assignment;
            let is_owned =
                owner.is_some_and(|owner| incarnation_of(owner.member) == Some(owner.incarnation));
            let live = replicas
                .iter()
                .filter_map(|replica| incarnation_of(replica.member));
            let wanted = state.map(map).map_or(0, |record| record.config.replicas);
            let is_short = live.count() < wanted as usize;
            let census = self.maps.entry(map).or_default();
            census.ownerless += u64::from(!is_owned);
            census.short_of_replicas += u64::from(is_owned && is_short);
            ControlFlow::Continue(())
        });
        next
    }
}

/// Returns a figure for at most `names_max` groups, and the sum of the others with
/// an empty name.
pub(super) fn by_group(
    census: &[Census],
    names_max: usize,
    figure: fn(&Census) -> u64,
) -> Vec<(String, u64)> {
    let mut groups = Vec::from_iter(census.iter().map(|of| (&of.group, figure(of))));
    // The groups that need attention get their names first.
    groups.sort_by_key(|(_, count)| *count == 0);
    let others = groups.iter().skip(names_max).map(|(_, count)| count).sum();
    let named = groups.into_iter().take(names_max);
    let named = named.map(|(group, count)| (group.clone(), count));
    named.chain([(String::new(), others)]).collect()
}
