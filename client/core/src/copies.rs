//! Copies of partition maps, kept up to date by the server's updates.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use folkmoot_proto::Zxid;
use folkmoot_proto::partition::{
    FullBody, MapDetail, MapRecord, MapUpdate, MemberIndex, PartitionId, PartitionKey,
    PartitionRecord, Removals, RoutedMember, RoutedPartition, RoutingBody, key_hash,
};

use super::Violation;

/// A copy that the session's task writes and the handles read.
#[derive(Clone, Debug)]
pub struct SharedCopy(Arc<RwLock<MapCopy>>);

impl SharedCopy {
    pub(crate) fn new(detail: MapDetail) -> Self {
        Self(Arc::new(RwLock::new(MapCopy::new(detail))))
    }

    pub fn read(&self) -> RwLockReadGuard<'_, MapCopy> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn write(&self) -> RwLockWriteGuard<'_, MapCopy> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A partition map, in one of two levels of detail.
#[derive(Debug)]
pub enum MapCopy {
    Routing(RoutingMap),
    Full(FullMap, Box<MapHistory>),
}

/// The partitions that an update has added, changed or removed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ChangedPartitions {
    All,
    Some(Vec<PartitionId>),
}

impl ChangedPartitions {
    pub(super) fn add(&mut self, more: Self) {
        match (self, more) {
            (Self::Some(known), Self::Some(more)) => known.extend(more),
            (known, _) => *known = Self::All,
        }
    }
}

/// The changes of a [`FullMap`] that its records do not show. The HTTP API needs them for differences.
#[derive(Debug, Default)]
pub struct MapHistory {
    pub removals: Removals,
    /// The zxid of each member's last change, within the time that `removals` covers.
    pub members: BTreeMap<MemberIndex, Zxid>,
}

impl MapCopy {
    pub(super) fn new(detail: MapDetail) -> Self {
        match detail {
            MapDetail::Routing => Self::Routing(RoutingMap::default()),
            MapDetail::Full => Self::Full(FullMap::default(), Box::default()),
        }
    }

    pub fn routing(&self) -> Option<&RoutingMap> {
        match self {
            Self::Routing(map) => Some(map),
            Self::Full(..) => None,
        }
    }

    pub fn full(&self) -> Option<&FullMap> {
        match self {
            Self::Full(map, _) => Some(map),
            Self::Routing(_) => None,
        }
    }

    /// Returns the last transaction that the copy reflects.
    pub(super) fn through(&self) -> Zxid {
        match self {
            Self::Routing(map) => map.through,
            Self::Full(map, _) => map.through,
        }
    }

    pub fn history(&self) -> Option<&MapHistory> {
        match self {
            Self::Full(_, history) => Some(history),
            Self::Routing(_) => None,
        }
    }

    /// Begins the history of a copy that has arrived as a whole.
    pub(super) fn begin_history(&mut self) {
        if let Self::Full(map, history) = self {
            history.removals = Removals::new(map.through);
            history.members.clear();
        }
    }

    /// Applies a part of an update that leads to `through`. The caller has checked that it follows the
    /// last one, and applies a whole map to an empty copy.
    pub(super) fn apply(
        &mut self,
        update: &MapUpdate,
        through: Zxid,
    ) -> Result<ChangedPartitions, Violation> {
        let bad = |error| Violation::BadMap {
            group: update.group.clone(),
            error,
        };
        let check_layout = |known: Zxid, received: Zxid, removed: Option<Vec<PartitionId>>| {
            match known == received || update.base.is_none() || removed.is_some() {
                true => Ok(removed.unwrap_or_default()),
                false => Err(Violation::OtherLayout { known, received }),
            }
        };
        match self {
            Self::Routing(map) => {
                let (body, removed) = update.decode::<RoutingBody>().map_err(bad)?;
                let removed = check_layout(map.layout, body.layout, removed)?;
                map.apply(through, body, &removed)
            }
            Self::Full(map, history) => {
                let (mut body, removed) = update.decode::<FullBody>().map_err(bad)?;
                let removed = check_layout(map.layout, body.layout, removed)?;
                // Each change of the map's record repeats the numbers that are free.
                body.members.retain(|new| {
                    map.members.get(&new.member) != (!new.id.is_empty()).then_some(new)
                });
                let members = body.members.iter().map(|new| (new.member, through));
                history.members.extend(members);
                history
                    .removals
                    .record(through, &removed, map.partitions.len());
                Ok(map.apply(through, body, removed))
            }
        }
    }
}

/// The map for owners and operators.
#[derive(Clone, Debug, Default)]
pub struct FullMap {
    pub through: Zxid,
    pub layout: Zxid,
    pub map: Option<MapRecord>,
    pub members: BTreeMap<MemberIndex, RoutedMember>,
    pub partitions: BTreeMap<PartitionId, PartitionRecord>,
}

impl FullMap {
    fn apply(
        &mut self,
        through: Zxid,
        body: FullBody,
        removed: Vec<PartitionId>,
    ) -> ChangedPartitions {
        (self.through, self.layout) = (through, body.layout);
        self.map = body.map.or(self.map.take());
        let mut changed = removed;
        changed.retain(|partition| self.partitions.remove(partition).is_some());
        changed.extend(body.partitions.iter().map(|(partition, _)| *partition));
        self.partitions.extend(body.partitions);
        if body.members.is_empty() {
            return ChangedPartitions::Some(changed);
        }
        put_members(&mut self.members, body.members);
        ChangedPartitions::All
    }
}

/// The map for routers.
#[derive(Clone, Debug, Default)]
pub struct RoutingMap {
    pub through: Zxid,
    pub layout: Zxid,
    pub members: BTreeMap<MemberIndex, RoutedMember>,
    partitions: BTreeMap<PartitionId, Routed>,
    keys: Keys,
}

/// A partition of a [`RoutingMap`].
#[derive(Clone, Debug)]
pub struct Routed {
    pub key: PartitionKey,
    pub owner: Option<MemberIndex>,
    pub followers: Vec<MemberIndex>,
}

impl RoutingMap {
    /// Returns the partition that contains a key.
    pub fn partition_of(&self, key: &[u8]) -> Option<(PartitionId, &Routed)> {
        let partition = self.keys.find(key)?;
        Some((partition, self.partitions.get(&partition)?))
    }

    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &Routed)> {
        self.partitions
            .iter()
            .map(|(partition, of)| (*partition, of))
    }

    fn apply(
        &mut self,
        through: Zxid,
        body: RoutingBody,
        removed: &[PartitionId],
    ) -> Result<ChangedPartitions, Violation> {
        (self.through, self.layout) = (through, body.layout);
        for partition in removed {
            if let Some(routed) = self.partitions.remove(partition) {
                self.keys.remove(&routed.key, *partition);
            }
        }
        put_members(&mut self.members, body.members);
        for RoutedPartition {
            partition,
            key,
            owner,
            followers,
        } in body.partitions
        {
            let known = self.partitions.get(&partition).map(|known| &known.key);
            let is_new = known.is_none();
            let Some(key) = key.or(known.cloned()) else {
                return Err(Violation::UnknownPartition { partition });
            };
            if is_new {
                self.keys.insert(&key, partition);
            }
            let routed = Routed {
                key,
                owner,
                followers,
            };
            self.partitions.insert(partition, routed);
        }
        Ok(ChangedPartitions::All)
    }
}

/// Updates the members of a copy. A member with an empty id was removed from the map, and its index
/// can be reused.
fn put_members(members: &mut BTreeMap<MemberIndex, RoutedMember>, changed: Vec<RoutedMember>) {
    for member in changed {
        if member.id.is_empty() {
            members.remove(&member.member);
        } else {
            members.insert(member.member, member);
        }
    }
}

/// An index for finding the partition that contains a key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys {
    /// The last hash and the partition of each range, by its first hash.
    ranges: BTreeMap<u64, (u64, PartitionId)>,
    names: HashMap<String, PartitionId>,
}

impl Keys {
    pub(crate) fn insert(&mut self, key: &PartitionKey, partition: PartitionId) {
        match key {
            PartitionKey::Range { first, last } => {
                self.ranges.insert(*first, (*last, partition));
            }
            PartitionKey::Name(name) => {
                self.names.insert(name.clone(), partition);
            }
        }
    }

    /// Removes a partition, unless its key now belongs to another one.
    pub(crate) fn remove(&mut self, key: &PartitionKey, partition: PartitionId) {
        match key {
            PartitionKey::Range { first, .. } => {
                if self
                    .ranges
                    .get(first)
                    .is_some_and(|(_, of)| *of == partition)
                {
                    self.ranges.remove(first);
                }
            }
            PartitionKey::Name(name) => {
                if self.names.get(name) == Some(&partition) {
                    self.names.remove(name);
                }
            }
        }
    }

    /// Returns the partition that contains a key: the range of its hash, or the partition with that
    /// name.
    pub(crate) fn find(&self, key: &[u8]) -> Option<PartitionId> {
        if self.ranges.is_empty() {
            let name = std::str::from_utf8(key).ok()?;
            return self.names.get(name).copied();
        }
        let hash = key_hash(key);
        let (_, (last, partition)) = self.ranges.range(..=hash).next_back()?;
        (hash <= *last).then_some(*partition)
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::partition::Layout;

    use super::*;

    #[test]
    fn every_key_has_one_partition() {
        let mut keys = Keys::default();
        for (number, key) in (0..).zip(Layout::Ranges(7).keys()) {
            keys.insert(&key, PartitionId(number));
        }
        let all = Layout::Ranges(7).keys();
        for key in ["", "a", "some key", "\u{e9}"] {
            let found = keys.find(key.as_bytes()).expect("a partition");
            let PartitionKey::Range { first, last } = all[found.0 as usize] else {
                panic!("{all:?}");
            };
            assert!((first..=last).contains(&key_hash(key.as_bytes())));
        }
        keys.remove(&all[3], PartitionId(2));
        keys.remove(&all[3], PartitionId(3));
        let in_gap = (0..1000_u32)
            .map(|key| key.to_le_bytes())
            .filter(|key| keys.find(key).is_none());
        assert!((100..200).contains(&in_gap.count()), "about a seventh");
    }

    #[test]
    fn a_name_is_its_own_key() {
        let mut keys = Keys::default();
        keys.insert(&PartitionKey::Name("orders".to_owned()), PartitionId(4));
        assert_eq!(keys.find(b"orders"), Some(PartitionId(4)));
        assert_eq!(keys.find(b"order"), None);
        assert_eq!(keys.find(&[0xff]), None);
    }
}
