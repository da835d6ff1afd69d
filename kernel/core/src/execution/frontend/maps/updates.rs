//! Encodes the updates of a partition map.

use core::ops::{ControlFlow, Range};
use std::collections::BTreeMap;

use folkmoot_proto::codec::Compact;
use folkmoot_proto::partition::{
    MapDetail, MapRecord, MapUpdate, MemberIndex, PartitionId, PartitionRecord, RoutedMember,
    RoutedPartition,
};
use folkmoot_proto::{MapId, Zxid};

use crate::state::kernel_nodes;
use crate::state::{Key, View};

/// Partitions in one update, and in one step of encoding.
const PARTITIONS_PER_UPDATE: usize = 4096;

type Partition<'a> = (PartitionId, &'a PartitionRecord);

/// The records of a map that have changed after `base`, or all, encoded in steps.
///
/// The steps follow the order of changes. A record that changes meanwhile therefore comes again, and the
/// result shows the map as of the last step, without ever starting over.
#[derive(Debug)]
pub(super) struct Encoder {
    pub(super) map: Option<MapId>,
    detail: MapDetail,
    base: Option<Zxid>,
    /// The place in the order of changes at which the next step begins.
    next: (Zxid, PartitionId),
    bytes: Vec<u8>,
    /// The place of each partition's latest record in `bytes`.
    records: BTreeMap<PartitionId, Range<usize>>,
}

impl Encoder {
    pub(super) fn new(map: Option<MapId>, detail: MapDetail, base: Option<Zxid>) -> Self {
        Self {
            map,
            detail,
            base,
            next: (base.map_or(Zxid::ZERO, Zxid::next), PartitionId(0)),
            bytes: Vec::new(),
            records: BTreeMap::new(),
        }
    }

    /// Returns the result if it takes only one step.
    pub(super) fn at_once(mut self, view: &impl View) -> Option<Encoded> {
        if self.upcoming(view).len() > PARTITIONS_PER_UPDATE {
            return None;
        }
        self.step(view)
    }

    /// Returns the changes for the next step, and the one after them.
    fn upcoming(&self, view: &impl View) -> Vec<(Zxid, PartitionId)> {
        let mut changes = Vec::new();
        if let Some(map) = self.map {
            let from = Key::ChangedAt(map, self.next.0, self.next.1);
            view.scan(&from, &mut |key, _| match *key {
                Key::ChangedAt(within, zxid, id)
                    if within == map && changes.len() <= PARTITIONS_PER_UPDATE =>
                {
                    changes.push((zxid, id));
                    ControlFlow::Continue(())
                }
                _ => ControlFlow::Break(()),
            });
        }
        changes
    }

    /// Encodes further records. Returns the result if none is left; a later step brings it up to date.
    pub(super) fn step(&mut self, view: &impl View) -> Option<Encoded> {
        let changes = self.upcoming(view);
        for &(_, id) in changes.iter().take(PARTITIONS_PER_UPDATE) {
            if let Some(record) = self.map.and_then(|map| view.partition(map, id)) {
                self.put((id, record));
            }
        }
        let rest = changes.get(PARTITIONS_PER_UPDATE).copied();
        self.next = rest.unwrap_or((view.zxid().next(), PartitionId(0)));
        rest.is_none().then(|| self.assemble(view))
    }

    fn put(&mut self, (id, record): Partition<'_>) {
        let start = self.bytes.len();
        match self.detail {
            MapDetail::Routing => {
                let is_new = Some(record.created) > self.base;
                routed((id, record), is_new).encode(&mut self.bytes);
            }
            MapDetail::Full => {
                id.encode(&mut self.bytes);
                record.encode(&mut self.bytes);
            }
        }
        self.records.insert(id, start..self.bytes.len());
    }

    /// Leaves out partitions that were removed between two steps.
    pub(super) fn remove(&mut self, partitions: &[PartitionId]) {
        for id in partitions {
            self.records.remove(id);
        }
    }

    /// Writes the fields of a `RoutingBody` or a `FullBody` for each part. Only the first part contains
    /// the map and its members.
    fn assemble(&self, view: &impl View) -> Encoded {
        let mut map = self.map.and_then(|map| view.map(map));
        let layout = map.map_or(Zxid::ZERO, |map| map.layout);
        let (mut records, mut bodies) = (self.records.values(), Vec::new());
        for _ in 0..self.records.len().div_ceil(PARTITIONS_PER_UPDATE).max(1) {
            let (map, mut body) = (map.take(), layout.to_compact());
            if self.detail == MapDetail::Full {
                let changed = map.filter(|map| Some(map.changed) > self.base);
                let without_members = |map: &MapRecord| MapRecord {
                    members: Vec::new(),
                    ..map.clone()
                };
                changed.map(without_members).encode(&mut body);
            }
            let members = map.map_or_else(Vec::new, |map| members(view, map, self.base));
            members.encode(&mut body);
            let part = records.by_ref().take(PARTITIONS_PER_UPDATE);
            (part.len() as u64).encode(&mut body);
            for record in part.filter_map(|place| self.bytes.get(place.clone())) {
                body.extend_from_slice(record);
            }
            bodies.push(body);
        }
        Encoded {
            detail: self.detail,
            base: self.base,
            through: view.zxid(),
            layout,
            bodies,
        }
    }
}

/// The changes of a map after `base`, or all of it.
pub(super) struct Encoded {
    pub(super) detail: MapDetail,
    pub(super) base: Option<Zxid>,
    pub(super) through: Zxid,
    layout: Zxid,
    bodies: Vec<Vec<u8>>,
}

impl Encoded {
    /// Returns the updates for a client whose copy, as of `since`, is at least as recent. Only the
    /// last one advances the copy.
    pub(super) fn updates(
        &self,
        group: &str,
        since: Option<Zxid>,
        removed_after: impl FnOnce(Zxid) -> Vec<PartitionId>,
    ) -> Vec<MapUpdate> {
        let base = self.base.and(since);
        let (from, last) = (base.unwrap_or(Zxid::ZERO), self.bodies.len() - 1);
        let bodies = self.bodies.iter().enumerate();
        let mut updates = Vec::from_iter(bodies.map(|(place, body)| MapUpdate {
            group: group.to_owned(),
            detail: self.detail,
            base: if place == 0 { base } else { Some(from) },
            through: if place == last { self.through } else { from },
            body: body.clone(),
        }));
        if let Some(base) = base.filter(|base| *base < self.layout)
            && let Some(first) = updates.first_mut()
        {
            removed_after(base).encode(&mut first.body);
        }
        updates
    }
}

fn routed((partition, record): Partition<'_>, with_key: bool) -> RoutedPartition {
    let owner = record.assignment.owner.map(|owner| owner.member);
    let replicas = record.assignment.replicas.iter();
    let followers = replicas.filter(|it| it.is_ready() && Some(it.member) != owner);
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
        let live_node = kernel_nodes::live_member(&map.group, id);
        let record_node = kernel_nodes::member(&map.group, id);
        let live = view.node(live_node.path());
        let record = view.node(record_node.path());
        let newest = live.iter().chain(&record).map(|node| node.stat.mzxid).max();
        let is_new = base.is_none_or(|base| newest.is_some_and(|newest| newest > base));
        let is_a_number_alone = numbered && newest.is_none();
        if !(is_new || is_a_number_alone) {
            return None;
        }
        // With a bad value, the member has no address or no zone. The update must still go out, because
        // it tells owners what they have lost (rule R76).
        let spec = live.and_then(|node| live_node.decode(node.data).ok());
        let kept = record.and_then(|node| record_node.decode(node.data).ok());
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
