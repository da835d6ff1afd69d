//! The partition map of the group under test, computed a second time.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::effect::Effect;
use folkmoot_proto::group::group_path;
use folkmoot_proto::partition::{
    Assignment, MapLedger, MapRecord, MemberIndex, MoveReason, PartitionId, PartitionKey,
    PartitionRecord,
};
use folkmoot_proto::{MapId, Zxid};

use crate::client::worker::GROUP;
use crate::hashes::{Hashes, hashes};

#[derive(Clone, Debug, Default)]
pub(crate) struct Maps {
    pub(crate) map: Option<(MapId, MapRecord)>,
    /// The groups of all maps.
    pub(crate) groups: BTreeMap<MapId, String>,
    pub(crate) ledger: MapLedger,
    /// The current assignment of each partition.
    pub(crate) now: BTreeMap<PartitionId, Assignment>,
    /// The name of each partition that the map has ever had.
    names: BTreeMap<PartitionId, String>,
    /// The same for the hashes of ranges.
    ranges: BTreeMap<PartitionId, Hashes>,
    /// The last transaction that has switched readiness on.
    readiness_since: Zxid,
    /// All assignments of each partition, with the transaction that made each. None before and
    /// after the partition's life.
    history: BTreeMap<PartitionId, Vec<(Zxid, Option<Assignment>)>>,
    /// The names of the members after each change. An index can pass to another member.
    rosters: Vec<(Zxid, Vec<String>)>,
    /// The last reason to move partitions: a member joined, left or changed, or the map did.
    cause: Zxid,
    /// Transactions that changed an assignment.
    changes: BTreeSet<Zxid>,
}

impl Maps {
    pub(crate) fn exists_for(&self, group: &str) -> bool {
        self.groups.values().any(|of| of == group)
    }

    pub(crate) fn name(&self, member: MemberIndex) -> Option<&str> {
        let (_, record) = self.map.as_ref()?;
        record.members.get(member.0 as usize).map(String::as_str)
    }

    /// Returns the name of a member after transaction `zxid`.
    pub(crate) fn name_at(&self, member: MemberIndex, zxid: Zxid) -> Option<&str> {
        let (_, names) = self.rosters.iter().rfind(|(since, _)| *since <= zxid)?;
        names.get(member.0 as usize).map(String::as_str)
    }

    pub(crate) fn is_checked(&self, map: MapId) -> bool {
        self.map.as_ref().is_some_and(|(id, _)| *id == map)
    }

    pub(crate) fn has_ranges(&self) -> bool {
        !self.ranges.is_empty()
    }

    /// Returns the hashes of a present or former range.
    pub(crate) fn hashes(&self, partition: PartitionId) -> Option<Hashes> {
        self.ranges.get(&partition).cloned()
    }

    /// Returns the present ranges in the order of their hashes.
    pub(crate) fn ranges(&self) -> Vec<(PartitionId, Hashes)> {
        let ids = self.now.keys();
        let mut ranges = Vec::from_iter(ids.filter_map(|id| Some((*id, self.hashes(*id)?))));
        ranges.sort_by_key(|(_, hashes)| *hashes.start());
        ranges
    }

    /// Returns whether only reports have made replicas ready, from `zxid` on.
    pub(crate) fn needs_reports_since(&self, zxid: Zxid) -> bool {
        self.readiness_since < zxid && self.map.as_ref().is_some_and(|it| it.1.config.readiness)
    }

    /// Returns whether the members have declared that they hold no data.
    pub(crate) fn is_stateless(&self) -> bool {
        (self.map.as_ref()).is_some_and(|it| it.1.data.holds_data == Some(false))
    }

    /// Returns all partitions that have ever had this name, oldest first.
    pub(crate) fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = PartitionId> + 'a {
        let named = self.names.iter().filter(move |(_, other)| *other == name);
        named.map(|(partition, _)| *partition)
    }

    /// Returns the oldest partition with the same keys as this one.
    pub(crate) fn first_of(&self, partition: PartitionId) -> PartitionId {
        let name = self.names.get(&partition);
        name.and_then(|name| self.named(name).next())
            .unwrap_or(partition)
    }

    /// Returns the assignments after transaction `zxid`.
    pub(crate) fn at(&self, zxid: Zxid) -> BTreeMap<PartitionId, &Assignment> {
        let of = |spans: &'_ Vec<(Zxid, Option<Assignment>)>| {
            let after = spans.partition_point(|(since, _)| *since <= zxid);
            after.checked_sub(1)
        };
        let spans = self.history.iter();
        spans
            .filter_map(|(id, spans)| Some((*id, spans[of(spans)?].1.as_ref()?)))
            .collect()
    }

    /// Returns a transaction after `from` and up to `to` that changed an assignment, if there is
    /// one.
    pub(crate) fn change(&self, from: Zxid, to: Zxid) -> Option<Zxid> {
        if to <= from {
            return None;
        }
        self.changes.range(from.next()..=to).next().copied()
    }

    /// Returns whether the last transaction, `zxid`, has changed the map or its group.
    pub(crate) fn is_changed_by(&self, zxid: Zxid) -> bool {
        self.cause == zxid || self.changes.contains(&zxid)
    }

    /// Records an effect that is a reason to move partitions.
    pub(crate) fn membership(&mut self, zxid: Zxid, effect: &Effect) {
        let caused = match effect {
            Effect::CreateNode { path, .. }
            | Effect::SetNode { path, .. }
            | Effect::DeleteNode { path, .. } => {
                let below = path.strip_prefix(group_path(GROUP).as_str());
                below.is_some_and(|below| below.starts_with('/'))
            }
            Effect::PutMap { map, .. }
            | Effect::SplitPartition { map, .. }
            | Effect::MergePartitions { map, .. }
            | Effect::AddPartitions { map, .. }
            | Effect::RemovePartitions { map, .. } => {
                self.groups.get(map).is_some_and(|group| group == GROUP)
            }
            _ => false,
        };
        if caused {
            self.cause = zxid;
        }
    }

    /// Returns how often a partition got another owner for balance after `zxid` and after the last
    /// reason to move it.
    pub(crate) fn balanced(&self, partition: PartitionId, zxid: Zxid) -> usize {
        let spans = self.history.get(&partition).into_iter().flatten();
        let after = spans.filter(|(since, _)| *since > zxid.max(self.cause));
        let given = after.filter(|(since, of)| {
            let of = of.as_ref().filter(|of| of.why == MoveReason::Balance);
            of.and_then(|of| of.owner)
                .is_some_and(|owner| owner.token == *since)
        });
        given.count()
    }

    pub(crate) fn effect(&mut self, zxid: Zxid, effect: &Effect) -> Result<(), String> {
        let known = self.map.as_ref().map(|(map, _)| *map);
        if let Effect::CreateMap { record, .. } = effect {
            self.groups.insert(MapId(zxid.0), record.group.clone());
        }
        match effect {
            Effect::RemoveMap { map } => {
                self.groups.remove(map).ok_or("the map does not exist")?;
            }
            Effect::CreateMap { record, .. } if record.group != GROUP => {}
            Effect::PutMap { map, .. }
            | Effect::PutLedger { map, .. }
            | Effect::Assign { map, .. }
            | Effect::SplitPartition { map, .. }
            | Effect::MergePartitions { map, .. }
            | Effect::AddPartitions { map, .. }
            | Effect::RemovePartitions { map, .. }
                if Some(*map) != known => {}
            Effect::CreateMap { record, layout } => {
                if self.map.is_some() {
                    return Err("the group already has a map".to_owned());
                }
                self.map = Some((MapId(zxid.0), (**record).clone()));
                self.rosters.push((zxid, record.members.clone()));
                for (number, key) in (0..).zip(layout.keys()) {
                    self.ranges
                        .extend(hashes(&key).map(|it| (PartitionId(number), it)));
                    if let PartitionKey::Name(name) = key {
                        self.names.insert(PartitionId(number), name);
                    }
                    self.put(zxid, PartitionId(number), Some(Assignment::default()));
                }
            }
            Effect::PutMap { record, names, .. } => {
                let map = self.map.as_mut().ok_or("the map does not exist")?;
                let mut members = std::mem::take(&mut map.1.members);
                for (number, name) in names {
                    let place = number.0 as usize;
                    members.resize(members.len().max(place + 1), String::new());
                    members[place].clone_from(name);
                }
                if record.config.readiness && !map.1.config.readiness {
                    self.readiness_since = zxid;
                }
                if !names.is_empty() {
                    self.rosters.push((zxid, members.clone()));
                }
                map.1 = (**record).clone();
                map.1.members = members;
            }
            Effect::PutLedger { ledger, .. } => self.ledger = (**ledger).clone(),
            Effect::Assign {
                partition,
                assignment,
                ..
            } => {
                if !self.now.contains_key(partition) {
                    return Err("the partition does not exist".to_owned());
                }
                self.put(zxid, *partition, Some((**assignment).clone()));
            }
            Effect::SplitPartition {
                partition, parts, ..
            } => self.replace(zxid, &[*partition], parts)?,
            Effect::MergePartitions {
                partitions, whole, ..
            } => self.replace(zxid, partitions, std::slice::from_ref(&**whole))?,
            Effect::AddPartitions { partitions, .. } => {
                let map = self.map.as_mut().ok_or("the map does not exist")?;
                let first = map.1.next_partition.0;
                map.1.next_partition = PartitionId(first + partitions.len() as u32);
                for (partition, new) in (first..).map(PartitionId).zip(partitions) {
                    self.names.insert(partition, new.name.clone());
                    self.put(zxid, partition, Some(Assignment::default()));
                }
            }
            Effect::RemovePartitions { partitions, .. } => {
                for partition in partitions {
                    self.put(zxid, *partition, None);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn replace(
        &mut self,
        zxid: Zxid,
        old: &[PartitionId],
        new: &[PartitionRecord],
    ) -> Result<(), String> {
        let (_, map) = self.map.as_mut().ok_or("the map does not exist")?;
        let first = map.next_partition.0;
        map.next_partition = PartitionId(first + new.len() as u32);
        map.partitions = map.partitions + new.len() as u32 - old.len() as u32;
        map.layout = zxid;
        for partition in old {
            self.now.get(partition).ok_or("a range does not exist")?;
            self.put(zxid, *partition, None);
        }
        for (partition, record) in (first..).map(PartitionId).zip(new) {
            self.ranges.insert(
                partition,
                hashes(&record.key).ok_or("a name replaces a range")?,
            );
            self.put(zxid, partition, Some(record.assignment.clone()));
        }
        Ok(())
    }

    fn put(&mut self, zxid: Zxid, partition: PartitionId, assignment: Option<Assignment>) {
        self.changes.insert(zxid);
        match &assignment {
            Some(assignment) => self.now.insert(partition, assignment.clone()),
            None => self.now.remove(&partition),
        };
        self.history
            .entry(partition)
            .or_default()
            .push((zxid, assignment));
    }
}
