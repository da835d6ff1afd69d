//! The record of a partition map, and the numbers that it gives to the members of its group.

use core::ops::ControlFlow;
use std::collections::BTreeSet;

use folkmoot_proto::MapId;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::partition::{MapRecord, MemberIndex, PartitionId, PartitionRecord};
use folkmoot_proto::reply::Refusal;

use super::TransactionBuilder;
use crate::state::{Key, Value, View};

/// Writes a map's record, with only those member names that have changed.
pub(crate) fn put_map(
    builder: &mut TransactionBuilder,
    map: MapId,
    record: MapRecord,
) -> Result<(), Refusal> {
    let before = builder.view().map(map).map(|before| &before.members[..]);
    let before = before.unwrap_or_default();
    let names = (0..).map(MemberIndex).zip(record.members);
    let is_new =
        |(number, name): &(MemberIndex, String)| before.get(number.0 as usize) != Some(name);
    let names = names.filter(is_new).collect();
    let record = MapRecord {
        members: Vec::new(),
        changed: builder.stamp().zxid,
        ..record
    };
    builder.effect(Effect::PutMap {
        map,
        record: Box::new(record),
        names,
    })
}

/// Returns the number of a member.
pub(crate) fn number(record: &MapRecord, name: &str) -> Result<MemberIndex, Refusal> {
    let known = !name.is_empty();
    let place = record
        .members
        .iter()
        .position(|member| known && member == name);
    let place = place.and_then(|place| u32::try_from(place).ok());
    place
        .map(MemberIndex)
        .ok_or_else(|| Refusal::UnknownMember {
            group: record.group.clone(),
            member: name.chars().take(128).collect(),
        })
}

/// Returns the number of a member, or assigns one to a new name.
pub(crate) fn number_or_new(record: &mut MapRecord, name: &str) -> MemberIndex {
    let place = record.members.iter().position(|member| member == name);
    let free = || record.members.iter().position(String::is_empty);
    let place = place.or_else(free).unwrap_or(record.members.len());
    match record.members.get_mut(place) {
        Some(taken) => name.clone_into(taken),
        None => record.members.push(name.to_owned()),
    }
    MemberIndex(u32::try_from(place).unwrap_or(u32::MAX))
}

/// Gives a member that joined a group a number in the group's map, if there is one.
pub(super) fn member_joined(
    builder: &mut TransactionBuilder,
    group: &str,
    member: &str,
) -> Result<(), Refusal> {
    let Some((map, record)) = builder.view().map_of(group) else {
        return Ok(());
    };
    if number(record, member).is_ok() {
        return Ok(());
    }
    let mut record = record.clone();
    number_or_new(&mut record, member);
    put_map(builder, map, record)
}

/// Frees the number of a forgotten member, unless a partition still refers to it.
pub(super) fn member_forgotten(
    builder: &mut TransactionBuilder,
    group: &str,
    member: &str,
) -> Result<(), Refusal> {
    let view = builder.view();
    let Some((map, record)) = view.map_of(group) else {
        return Ok(());
    };
    let Ok(number) = number(record, member) else {
        return Ok(());
    };
    if !view.held_by(map, number).is_empty() || chosen_members(view, map).contains(&number) {
        return Ok(());
    }
    let mut record = record.clone();
    if let Some(name) = record.members.get_mut(number.0 as usize) {
        name.clear();
    }
    put_map(builder, map, record)
}

/// Returns the members to which partitions are pinned or restricted.
pub(crate) fn chosen_members(view: &impl View, map: MapId) -> BTreeSet<MemberIndex> {
    let mut chosen = BTreeSet::new();
    visit_partitions(view, map, |_, record| {
        chosen.extend(record.spec.pin.iter().chain(&record.spec.allowed));
    });
    chosen
}

/// Visits the partitions of a map in ascending order.
pub(crate) fn visit_partitions<'a>(
    view: &'a impl View,
    map: MapId,
    mut visit: impl FnMut(PartitionId, &'a PartitionRecord),
) {
    let from = Key::Partition(map, PartitionId(0));
    view.scan(&from, &mut |key, value| match (key, value) {
        (&Key::Partition(within, id), Value::Partition(record)) if within == map => {
            visit(id, record);
            ControlFlow::Continue(())
        }
        _ => ControlFlow::Break(()),
    });
}
