//! Encodes the updates of a partition map.

use folkmoot_proto::codec::Compact;
use folkmoot_proto::group::{MemberRecord, MemberSpec, live_path, members_path};
use folkmoot_proto::partition::{
    FullBody, MapDetail, MapRecord, MapUpdate, MemberIndex, PartitionId, PartitionRecord,
    RoutedMember, RoutedPartition, RoutingBody,
};
use folkmoot_proto::{MapId, Zxid};

use crate::state::View;

/// Partitions in one update. A map with more is sent in several.
const PARTITIONS_PER_UPDATE: usize = 4096;

/// Returns the updates for a client that has a group's map as of `since`. Only the last one
/// advances the client's copy.
pub(super) fn updates(
    view: &impl View,
    group: &str,
    detail: MapDetail,
    since: Option<Zxid>,
) -> Vec<MapUpdate> {
    let through = view.zxid();
    let map = view.map_of(group);
    let layout = map.map_or(Zxid::ZERO, |(_, record)| record.layout);
    // If the map was removed, or has a newer layout than the client's copy, the client gets all of
    // it.
    let base = since.filter(|since| map.is_some() && *since >= layout && *since <= through);
    let from = base.unwrap_or(Zxid::ZERO);
    let update = |base, through, body| MapUpdate {
        group: group.to_owned(),
        detail,
        base,
        through,
        body,
    };
    let Some((id, _)) = map else {
        let body = body(view, None, (detail, base), true, &[]);
        return vec![update(None, through, body)];
    };
    let partitions = match base {
        Some(base) => view.changed_after(id, base),
        None => view.partitions(id),
    };
    let mut parts: Vec<&[PartitionId]> = partitions.chunks(PARTITIONS_PER_UPDATE).collect();
    if parts.is_empty() {
        parts.push(&[]);
    }
    let last = parts.len() - 1;
    let part = |(place, part): (usize, &[PartitionId])| {
        let body = body(view, map, (detail, base), place == 0, part);
        let base = if place == 0 { base } else { Some(from) };
        update(base, if place == last { through } else { from }, body)
    };
    parts.into_iter().enumerate().map(part).collect()
}

/// Encodes an update. Only the first one contains the map and its members.
fn body(
    view: &impl View,
    map: Option<(MapId, &MapRecord)>,
    (detail, base): (MapDetail, Option<Zxid>),
    is_first: bool,
    partitions: &[PartitionId],
) -> Vec<u8> {
    let layout = map.map_or(Zxid::ZERO, |(_, record)| record.layout);
    let record = map.map(|(_, record)| record).filter(|_| is_first);
    let members = record.map_or_else(Vec::new, |record| members(view, record, base));
    match detail {
        MapDetail::Routing => {
            let routed = |(id, _)| routed(view, id, base.is_none(), partitions);
            let body = RoutingBody {
                layout,
                members,
                partitions: map.map_or_else(Vec::new, routed),
            };
            body.to_compact()
        }
        MapDetail::Full => {
            let changed = |record: &&MapRecord| base.is_none_or(|base| record.changed > base);
            let without_members = |record: &MapRecord| MapRecord {
                members: Vec::new(),
                ..record.clone()
            };
            let body = FullBody {
                layout,
                map: record.filter(changed).map(without_members),
                members,
                partitions: map.map_or_else(Vec::new, |(id, _)| full(view, id, partitions)),
            };
            body.to_compact()
        }
    }
}

fn full(
    view: &impl View,
    map: MapId,
    partitions: &[PartitionId],
) -> Vec<(PartitionId, PartitionRecord)> {
    let records = partitions.iter().filter_map(|partition| {
        let record = view.partition(map, *partition)?;
        Some((*partition, record.clone()))
    });
    records.collect()
}

fn routed(
    view: &impl View,
    map: MapId,
    with_keys: bool,
    partitions: &[PartitionId],
) -> Vec<RoutedPartition> {
    let routed = partitions.iter().filter_map(|partition| {
        let record = view.partition(map, *partition)?;
        let owner = record.assignment.owner.map(|owner| owner.member);
        let replicas = record.assignment.replicas.iter();
        let followers = replicas.filter(|it| it.ready && Some(it.member) != owner);
        Some(RoutedPartition {
            partition: *partition,
            key: with_keys.then(|| record.key.clone()),
            owner,
            followers: followers.map(|it| it.member).collect(),
        })
    });
    routed.collect()
}

/// Returns the members that were added or have changed after `base`, and the numbers that may have
/// been freed since.
fn members(view: &impl View, map: &MapRecord, base: Option<Zxid>) -> Vec<RoutedMember> {
    let (live, records) = (live_path(&map.group), members_path(&map.group));
    let numbers = (0..).map(MemberIndex).zip(&map.members);
    let changed = numbers.filter_map(|(member, id)| {
        let numbered = base.is_some_and(|base| map.changed > base);
        if id.is_empty() {
            return numbered.then(|| RoutedMember {
                member,
                id: String::new(),
                incarnation: None,
                address: String::new(),
                zone: String::new(),
            });
        }
        let live = view.node(&format!("{live}/{id}"));
        let record = view.node(&format!("{records}/{id}"));
        let newest = live.iter().chain(&record).map(|node| node.stat.mzxid).max();
        let is_new = base.is_none_or(|base| newest.is_some_and(|newest| newest > base));
        let is_a_number_alone = numbered && newest.is_none();
        if !(is_new || is_a_number_alone) {
            return None;
        }
        let spec = live.and_then(|node| serde_json::from_slice::<MemberSpec>(node.data).ok());
        let kept = record.and_then(|node| serde_json::from_slice::<MemberRecord>(node.data).ok());
        Some(RoutedMember {
            member,
            id: id.clone(),
            incarnation: live.map(|node| node.stat.czxid),
            address: spec.map(|spec| spec.address).unwrap_or_default(),
            zone: kept.map(|kept| kept.zone).unwrap_or_default(),
        })
    });
    changed.collect()
}
