//! The record of a partition map, and the numbers that it gives to the members of its group.

use folkmoot_proto::MapId;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::partition::{MapRecord, MemberIndex};
use folkmoot_proto::reply::Refusal;

use super::TransactionBuilder;
use crate::state::View;

/// Writes a map's record, with only those member names that have changed.
pub(crate) fn put_map(
    draft: &mut TransactionBuilder,
    map: MapId,
    record: MapRecord,
) -> Result<(), Refusal> {
    let before = draft.view().map(map).map(|before| &before.members[..]);
    let before = before.unwrap_or_default();
    let names = (0..).map(MemberIndex).zip(record.members);
    let is_new =
        |(number, name): &(MemberIndex, String)| before.get(number.0 as usize) != Some(name);
    let names = names.filter(is_new).collect();
    let record = MapRecord {
        members: Vec::new(),
        changed: draft.stamp().zxid,
        ..record
    };
    draft.effect(Effect::PutMap {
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
    draft: &mut TransactionBuilder,
    group: &str,
    member: &str,
) -> Result<(), Refusal> {
    let Some((map, record)) = draft.view().map_of(group) else {
        return Ok(());
    };
    if number(record, member).is_ok() {
        return Ok(());
    }
    let mut record = record.clone();
    number_or_new(&mut record, member);
    put_map(draft, map, record)
}

/// Frees the number of a forgotten member, unless a partition still refers to it.
pub(super) fn member_forgotten(
    draft: &mut TransactionBuilder,
    group: &str,
    member: &str,
) -> Result<(), Refusal> {
    let view = draft.view();
    let Some((map, record)) = view.map_of(group) else {
        return Ok(());
    };
    let Ok(number) = number(record, member) else {
        return Ok(());
    };
    let mut partitions = view.partitions(map).into_iter();
    let names_it = |partition| {
        let spec = view.partition(map, partition).map(|record| &record.spec);
        spec.is_some_and(|spec| spec.pin == Some(number) || spec.allowed.contains(&number))
    };
    if !view.held_by(map, number).is_empty() || partitions.any(names_it) {
        return Ok(());
    }
    let mut record = record.clone();
    if let Some(name) = record.members.get_mut(number.0 as usize) {
        name.clear();
    }
    put_map(draft, map, record)
}
