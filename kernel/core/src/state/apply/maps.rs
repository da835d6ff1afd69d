//! Effects on partition maps. The checks here hold for every plan and every leader (rules R33, R36,
//! R39).

use folkmoot_proto::group_call::NewPartition;
use folkmoot_proto::partition::{
    Assignment, Layout, MapLedger, MapRecord, MemberIndex, PartitionId, PartitionKey,
    PartitionRecord, PartitionSpec,
};
use folkmoot_proto::{MapId, Zxid};

use super::{ApplyError, Stamp};
use crate::mutation::{self, Mutation};
use crate::state::key::Key;
use crate::state::progress;
use crate::state::store::{Store, write};
use crate::state::value::Value;

pub(super) const fn refused(problem: &'static str) -> ApplyError {
    ApplyError::BadMap { problem }
}

pub(super) fn check(holds: bool, problem: &'static str) -> Result<(), ApplyError> {
    if holds { Ok(()) } else { Err(refused(problem)) }
}

pub(super) fn create<S: Store>(
    store: &mut S,
    stamp: Stamp,
    record: &MapRecord,
    layout: &Layout,
) -> Result<(), ApplyError> {
    let map = MapId(stamp.zxid.0);
    let count = u32::try_from(layout.count()).unwrap_or(u32::MAX);
    create_record(store, stamp, (map, record), count)?;
    create_partitions(store, stamp, map, (0..).zip(layout.keys()));
    Ok(())
}

/// Creates the record and the ledger of a map with `count` partitions.
pub(super) fn create_record<S: Store>(
    store: &mut S,
    stamp: Stamp,
    (map, record): (MapId, &MapRecord),
    count: u32,
) -> Result<(), ApplyError> {
    check(
        store.map(map).is_none(),
        "a transaction can create only one map",
    )?;
    let other = store.map_of(&record.group);
    check(other.is_none(), "the group already has a map")?;
    let counts = record.partitions == count && record.next_partition == PartitionId(count);
    check(counts, "its number of partitions differs from its layout")?;
    let as_of_now = record.layout == stamp.zxid && record.changed == stamp.zxid;
    check(as_of_now, "its zxids are not the transaction's")?;
    put_map(store, map, record.clone());
    write(store, Key::Ledger(map), Some(Value::Ledger(Box::default())));
    Ok(())
}

pub(super) fn create_partitions<S: Store>(
    store: &mut S,
    stamp: Stamp,
    map: MapId,
    keys: impl Iterator<Item = (u32, PartitionKey)>,
) {
    for (number, key) in keys {
        progress::report(number as usize);
        let record = PartitionRecord {
            key,
            spec: PartitionSpec::default(),
            assignment: Assignment::default(),
            created: stamp.zxid,
            changed: stamp.zxid,
        };
        put_partition(store, map, PartitionId(number), record);
    }
}

pub(super) fn put<S: Store>(
    store: &mut S,
    stamp: Stamp,
    map: MapId,
    record: &MapRecord,
    names: &[(MemberIndex, String)],
) -> Result<(), ApplyError> {
    let before = expect(store, map)?;
    let same = (&before.group, before.layout, before.partitions)
        == (&record.group, record.layout, record.partitions)
        && before.next_partition == record.next_partition;
    check(same, "the group, layout and partitions cannot change")?;
    let as_of_now = record.changed == stamp.zxid;
    check(as_of_now, "its zxid is not the transaction's")?;
    check(
        record.members.is_empty(),
        "its members must be named separately",
    )?;
    let mut members = before.members.clone();
    for (number, name) in names {
        let place = number.0 as usize;
        check(
            place <= members.len(),
            "the number of a new member is not the next one",
        )?;
        match members.get_mut(place) {
            Some(known) => known.clone_from(name),
            None => members.push(name.clone()),
        }
    }
    let record = MapRecord {
        members,
        ..record.clone()
    };
    put_map(store, map, record);
    Ok(())
}

/// Applies a record that names all members. The list of members never becomes shorter.
pub(super) fn put_whole<S: Store>(
    store: &mut S,
    stamp: Stamp,
    map: MapId,
    record: &MapRecord,
) -> Result<(), ApplyError> {
    let mut record = record.clone();
    let members = core::mem::take(&mut record.members);
    let names: Vec<_> = (0..).map(MemberIndex).zip(members).collect();
    put(store, stamp, map, &record, &names)
}

pub(super) fn remove<S: Store>(store: &mut S, map: MapId) -> Result<(), ApplyError> {
    expect(store, map)?;
    for (done, partition) in store.partitions(map).into_iter().enumerate() {
        progress::report(done);
        write(store, Key::Partition(map, partition), None);
    }
    write(store, Key::Ledger(map), None);
    write(store, Key::Map(map), None);
    Ok(())
}

pub(super) fn put_ledger<S: Store>(
    store: &mut S,
    map: MapId,
    ledger: &MapLedger,
) -> Result<(), ApplyError> {
    expect(store, map)?;
    let before = store.ledger(map).last_revoke;
    check(
        ledger.last_revoke >= before,
        "the last revoke cannot go back",
    )?;
    let ledger = Value::Ledger(Box::new(ledger.clone()));
    write(store, Key::Ledger(map), Some(ledger));
    Ok(())
}

pub(super) fn put_described<S: Store>(
    store: &mut S,
    stamp: Stamp,
    (map, partition): (MapId, PartitionId),
    record: &PartitionRecord,
) -> Result<(), ApplyError> {
    let before = expect_partition(store, map, partition)?;
    let same = before.key == record.key && before.created == record.created;
    check(same, "a partition's key and creation cannot change")?;
    let assigned = before.assignment == record.assignment;
    check(assigned, "only an assignment can change the replicas")?;
    check(
        record.changed == stamp.zxid,
        "its zxid is not the transaction's",
    )?;
    put_partition(store, map, partition, record.clone());
    Ok(())
}

pub(super) fn assign<S: Store>(
    store: &mut S,
    stamp: Stamp,
    (map, partition): (MapId, PartitionId),
    assignment: &Assignment,
) -> Result<(), ApplyError> {
    let before = expect_partition(store, map, partition)?;
    check_assignment(stamp.zxid, &before.assignment, assignment)?;
    let record = PartitionRecord {
        assignment: assignment.clone(),
        changed: stamp.zxid,
        ..before.clone()
    };
    put_partition(store, map, partition, record);
    Ok(())
}

/// A token is the zxid of the promotion, and a move's id that of its beginning or of a promotion, so
/// that neither is ever reused (rules R33, R36).
fn check_assignment(zxid: Zxid, before: &Assignment, after: &Assignment) -> Result<(), ApplyError> {
    if let Some(owner) = after.owner
        && before.owner != Some(owner)
    {
        check(owner.token == zxid, "a promotion needs a new token")?;
        let has = after
            .replicas
            .iter()
            .find(|replica| replica.member == owner.member);
        let ready = has
            .is_some_and(|replica| replica.is_ready() && replica.incarnation == owner.incarnation);
        check(ready, "only a ready replica can be promoted")?;
    }
    if let Some(movement) = &after.movement {
        let id = before.movement.as_ref().map(|before| before.id);
        let known = id == Some(movement.id) || movement.id == zxid;
        check(known, "the id of a new move is not the transaction's zxid")?;
    }
    let mut members: Vec<_> = after
        .replicas
        .iter()
        .map(|replica| replica.member)
        .collect();
    members.sort_unstable();
    members.dedup();
    check(
        members.len() == after.replicas.len(),
        "a member can have only one replica",
    )
}

pub(super) fn split<S: Store>(
    store: &mut S,
    stamp: Stamp,
    (map, partition): (MapId, PartitionId),
    parts: &[PartitionRecord],
) -> Result<(), ApplyError> {
    let parent = expect_partition(store, map, partition)?;
    check(
        parent.assignment.movement.is_none(),
        "a moving partition cannot be split",
    )?;
    check(
        covers(&parent.key, parts),
        "the parts do not cover the partition",
    )?;
    let of_now = |part: &PartitionRecord| {
        let fresh = part.created == stamp.zxid && part.changed == stamp.zxid;
        fresh
            && part
                .assignment
                .owner
                .is_none_or(|owner| owner.token == stamp.zxid)
    };
    check(
        parts.iter().all(of_now),
        "the zxids of the parts are not the transaction's",
    )?;
    let mut record = expect(store, map)?.clone();
    let first = record.next_partition.0;
    let count = u32::try_from(parts.len()).unwrap_or(u32::MAX);
    record.next_partition = PartitionId(first + count);
    record.partitions += count - 1;
    record.layout = stamp.zxid;
    record.changed = stamp.zxid;
    write(store, Key::Partition(map, partition), None);
    for (number, part) in (first..).zip(parts) {
        put_partition(store, map, PartitionId(number), part.clone());
    }
    put_map(store, map, record);
    Ok(())
}

pub(super) fn merge<S: Store>(
    store: &mut S,
    stamp: Stamp,
    (map, partitions): (MapId, &[PartitionId]),
    whole: &PartitionRecord,
) -> Result<(), ApplyError> {
    let part = |id: &PartitionId| expect_partition(store, map, *id).cloned();
    let parts: Vec<_> = partitions.iter().map(part).collect::<Result<_, _>>()?;
    check(
        covers(&whole.key, &parts),
        "the parts do not cover the merged range",
    )?;
    let is_fresh = whole.created == stamp.zxid && whole.changed == stamp.zxid;
    check(
        is_fresh,
        "the zxids of the merged range are not the transaction's",
    )?;
    check_merged(stamp.zxid, &parts, &whole.assignment)?;
    let mut record = expect(store, map)?.clone();
    let id = record.next_partition;
    record.next_partition = PartitionId(id.0.checked_add(1).ok_or(refused("no id is left"))?);
    record.partitions += 1;
    for &partition in partitions {
        record.partitions -= 1;
        write(store, Key::Partition(map, partition), None);
    }
    (record.layout, record.changed) = (stamp.zxid, stamp.zxid);
    put_partition(store, map, id, whole.clone());
    put_map(store, map, record);
    Ok(())
}

/// A merge gives no key to another process, and makes no replica ready (rule R66).
fn check_merged(
    zxid: Zxid,
    parts: &[PartitionRecord],
    whole: &Assignment,
) -> Result<(), ApplyError> {
    // These reach the invariants of the simulator.
    let mutants = [
        Mutation::MergeKeepsToken,
        Mutation::MergeAcrossOwners,
        Mutation::MergeHalfReady,
    ];
    if mutants.into_iter().any(mutation::is_on) {
        return Ok(());
    }
    check_assignment(zxid, &Assignment::default(), whole)?;
    let process = |it: &Assignment| it.owner.map(|owner| (owner.member, owner.incarnation));
    for part in parts.iter().map(|part| &part.assignment) {
        check(
            part.movement.is_none(),
            "a moving partition cannot be merged",
        )?;
        let is_same = part.owner.is_some() && process(part) == process(whole);
        check(is_same, "merged ranges need the same owner")?;
        let has_all = whole.replicas.iter().all(|it| part.replicas.contains(it));
        check(has_all, "merged ranges need the same replicas")?;
    }
    Ok(())
}

pub(super) fn add<S: Store>(
    store: &mut S,
    stamp: Stamp,
    map: MapId,
    partitions: &[NewPartition],
) -> Result<(), ApplyError> {
    let mut record = expect(store, map)?.clone();
    for (done, new) in partitions.iter().enumerate() {
        progress::report(done);
        let id = record.next_partition;
        let next = id.0.checked_add(1).ok_or(refused("no id is left"))?;
        record.next_partition = PartitionId(next);
        record.partitions += 1;
        let partition = PartitionRecord {
            key: PartitionKey::Name(new.name.clone()),
            spec: PartitionSpec {
                label: new.label.clone(),
                ..PartitionSpec::default()
            },
            assignment: Assignment::default(),
            created: stamp.zxid,
            changed: stamp.zxid,
        };
        put_partition(store, map, id, partition);
    }
    (record.layout, record.changed) = (stamp.zxid, stamp.zxid);
    put_map(store, map, record);
    Ok(())
}

pub(super) fn remove_named<S: Store>(
    store: &mut S,
    stamp: Stamp,
    map: MapId,
    partitions: &[PartitionId],
) -> Result<(), ApplyError> {
    let mut record = expect(store, map)?.clone();
    for (done, &partition) in partitions.iter().enumerate() {
        progress::report(done);
        let key = &expect_partition(store, map, partition)?.key;
        let is_named = matches!(key, PartitionKey::Name(_));
        check(is_named, "a range cannot be removed")?;
        record.partitions -= 1;
        write(store, Key::Partition(map, partition), None);
    }
    (record.layout, record.changed) = (stamp.zxid, stamp.zxid);
    put_map(store, map, record);
    Ok(())
}

/// Returns whether the parts are consecutive ranges that together cover the whole range.
fn covers(whole: &PartitionKey, parts: &[PartitionRecord]) -> bool {
    let PartitionKey::Range { first, last } = *whole else {
        return false;
    };
    let mut next = Some(first);
    for part in parts {
        let PartitionKey::Range { first, last } = part.key else {
            return false;
        };
        if next != Some(first) || last < first {
            return false;
        }
        next = last.checked_add(1);
    }
    !parts.is_empty() && next == last.checked_add(1)
}

pub(super) fn expect<S: Store>(store: &S, map: MapId) -> Result<&MapRecord, ApplyError> {
    store.map(map).ok_or(refused("the map does not exist"))
}

fn expect_partition<S: Store>(
    store: &S,
    map: MapId,
    partition: PartitionId,
) -> Result<&PartitionRecord, ApplyError> {
    let record = store.partition(map, partition);
    record.ok_or(refused("the partition does not exist"))
}

fn put_map<S: Store>(store: &mut S, map: MapId, record: MapRecord) {
    write(store, Key::Map(map), Some(Value::Map(Box::new(record))));
}

fn put_partition<S: Store>(
    store: &mut S,
    map: MapId,
    partition: PartitionId,
    record: PartitionRecord,
) {
    let record = Value::Partition(Box::new(record));
    write(store, Key::Partition(map, partition), Some(record));
}
