//! Effects that create and delete a map in steps (rule R68).
//!
//! A partition finds its quota through its map or its hidden map, so one of the two always exists.

use folkmoot_proto::MapId;
use folkmoot_proto::partition::{HiddenMap, MapRecord, PartitionId, PartitionKey};

use super::maps::{self, check, refused};
use super::{ApplyError, Stamp};
use crate::state::key::Key;
use crate::state::store::{Store, write};
use crate::state::value::Value;

pub(super) fn reserve<S: Store>(
    store: &mut S,
    stamp: Stamp,
    hidden: &HiddenMap,
) -> Result<(), ApplyError> {
    let map = MapId(stamp.zxid.0);
    let is_new = store.map(map).is_none() && store.hidden_map(map).is_none();
    check(is_new, "a transaction can create only one map")?;
    check(hidden.partitions == 0, "a new hidden map has no partitions")?;
    put(store, map, hidden.clone());
    Ok(())
}

pub(super) fn fill<S: Store>(
    store: &mut S,
    stamp: Stamp,
    map: MapId,
    keys: &[PartitionKey],
) -> Result<(), ApplyError> {
    let mut hidden = expect(store, map)?;
    let first = hidden.partitions;
    let take = |from: u32, amount: usize| {
        let left = u32::try_from(amount)
            .ok()
            .and_then(|it| from.checked_sub(it));
        left.ok_or(refused("the partitions are not reserved"))
    };
    for key in keys {
        hidden.reserved = take(hidden.reserved, 1)?;
        hidden.partitions += 1;
        if let PartitionKey::Name(name) = key {
            hidden.reserved_name_bytes = take(hidden.reserved_name_bytes, name.len())?;
        }
    }
    put(store, map, hidden);
    maps::create_partitions(store, stamp, map, (first..).zip(keys.iter().cloned()));
    Ok(())
}

pub(super) fn publish<S: Store>(
    store: &mut S,
    stamp: Stamp,
    map: MapId,
    record: &MapRecord,
) -> Result<(), ApplyError> {
    let hidden = expect(store, map)?;
    let is_complete = hidden.creator.is_some() && hidden.reserved == 0;
    check(is_complete, "the hidden map is not complete")?;
    check(hidden.group == record.group, "the group cannot change")?;
    maps::create_record(store, stamp, (map, record), hidden.partitions)?;
    write(store, Key::HiddenMap(map), None);
    Ok(())
}

pub(super) fn hide<S: Store>(store: &mut S, map: MapId) -> Result<(), ApplyError> {
    let record = maps::expect(store, map)?;
    let hidden = remains(record.group.clone(), record.partitions);
    put(store, map, hidden);
    write(store, Key::Ledger(map), None);
    write(store, Key::Map(map), None);
    Ok(())
}

pub(super) fn sweep<S: Store>(store: &mut S, map: MapId, count: u32) -> Result<(), ApplyError> {
    let hidden = expect(store, map)?;
    let first = store.partitions_from(map, PartitionId(0), count as usize);
    for partition in Vec::from_iter(first.into_iter().map(|(id, _)| id)) {
        write(store, Key::Partition(map, partition), None);
    }
    match hidden.partitions.saturating_sub(count) {
        0 => write(store, Key::HiddenMap(map), None),
        left => put(store, map, remains(hidden.group, left)),
    }
    Ok(())
}

/// Returns a hidden map that can only shrink.
fn remains(group: String, partitions: u32) -> HiddenMap {
    HiddenMap {
        group,
        creator: None,
        partitions,
        reserved: 0,
        reserved_name_bytes: 0,
    }
}

fn expect<S: Store>(store: &S, map: MapId) -> Result<HiddenMap, ApplyError> {
    let hidden = store.hidden_map(map).cloned();
    hidden.ok_or(refused("the hidden map does not exist"))
}

fn put<S: Store>(store: &mut S, map: MapId, hidden: HiddenMap) {
    let hidden = Value::HiddenMap(Box::new(hidden));
    write(store, Key::HiddenMap(map), Some(hidden));
}
