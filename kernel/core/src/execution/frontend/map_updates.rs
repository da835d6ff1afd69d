//! Encodes the updates of a partition map.

use folkmoot_proto::Zxid;
use folkmoot_proto::codec::Compact;
use folkmoot_proto::group::{MemberRecord, MemberSpec, live_path, members_path};
use folkmoot_proto::partition::{
    FullBody, MapDetail, MapRecord, MapUpdate, MemberIndex, PartitionId, PartitionRecord,
    RoutedMember, RoutedPartition, RoutingBody,
};

use crate::state::View;

/// Partitions in one update. A map with more is sent in several.
const PARTITIONS_PER_UPDATE: usize = 4096;

type Partition<'a> = (PartitionId, &'a PartitionRecord);

/// The changes of a map, or all of it.
pub(super) struct Encoded<'a> {
    group: &'a str,
    detail: MapDetail,
    through: Zxid,
    is_whole: bool,
    bodies: Vec<Vec<u8>>,
}

impl<'a> Encoded<'a> {
    /// Encodes what a client lacks that has a group's map as of `since`.
    pub(super) fn new(
        view: &impl View,
        group: &'a str,
        detail: MapDetail,
        since: Option<Zxid>,
    ) -> Self {
        let through = view.zxid();
        let (id, map) = view.map_of(group).unzip();
        // If the map was removed, or has a newer layout than the client's copy, the client gets all
        // of it.
        let base =
            since.filter(|since| map.is_some_and(|map| (map.layout..=through).contains(since)));
        let partitions = match (id, base) {
            (None, _) => Vec::new(),
            (Some(id), None) => view.partition_records(id),
            (Some(id), Some(base)) => {
                let record = |partition| Some((partition, view.partition(id, partition)?));
                let changed = view.changed_after(id, base).into_iter();
                changed.filter_map(record).collect()
            }
        };
        let mut parts = partitions.chunks(PARTITIONS_PER_UPDATE);
        let first = parts.next().unwrap_or_default();
        let mut bodies = vec![body(view, map, (detail, base), true, first)];
        bodies.extend(parts.map(|part| body(view, map, (detail, base), false, part)));
        Self {
            group,
            detail,
            through,
            is_whole: base.is_none(),
            bodies,
        }
    }

    /// Returns the updates for a client whose copy, as of `since`, is at least as recent. Only the
    /// last one advances the copy.
    pub(super) fn updates(&self, since: Option<Zxid>) -> impl Iterator<Item = MapUpdate> {
        let base = since.filter(|_| !self.is_whole);
        let (from, last) = (base.unwrap_or(Zxid::ZERO), self.bodies.len() - 1);
        let bodies = self.bodies.iter().enumerate();
        bodies.map(move |(place, body)| MapUpdate {
            group: self.group.to_owned(),
            detail: self.detail,
            base: if place == 0 { base } else { Some(from) },
            through: if place == last { self.through } else { from },
            body: body.clone(),
        })
    }
}

/// Encodes an update. Only the first one contains the map and its members.
fn body(
    view: &impl View,
    map: Option<&MapRecord>,
    (detail, base): (MapDetail, Option<Zxid>),
    is_first: bool,
    partitions: &[Partition<'_>],
) -> Vec<u8> {
    let layout = map.map_or(Zxid::ZERO, |record| record.layout);
    let record = map.filter(|_| is_first);
    let members = record.map_or_else(Vec::new, |record| members(view, record, base));
    let partitions = partitions.iter().copied();
    match detail {
        MapDetail::Routing => {
            let body = RoutingBody {
                layout,
                members,
                partitions: partitions.map(|of| routed(of, base.is_none())).collect(),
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
                partitions: partitions.map(|(id, of)| (id, of.clone())).collect(),
            };
            body.to_compact()
        }
    }
}

fn routed((partition, record): Partition<'_>, with_key: bool) -> RoutedPartition {
    let owner = record.assignment.owner.map(|owner| owner.member);
    let replicas = record.assignment.replicas.iter();
    let followers = replicas.filter(|it| it.ready && Some(it.member) != owner);
    RoutedPartition {
        partition,
        key: with_key.then(|| record.key.clone()),
        owner,
        followers: followers.map(|it| it.member).collect(),
    }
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
