//! Copies of partition maps, kept up to date by the server's updates.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use folkmoot_proto::Zxid;
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::partition::{
    FullBody, MapDetail, MapRecord, MapUpdate, MemberIndex, PartitionId, PartitionKey,
    PartitionRecord, RoutedMember, RoutedPartition, RoutingBody, key_hash,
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
    Full(FullMap),
}

/// The partitions that an update has changed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ChangedPartitions {
    All,
    Some(Vec<PartitionId>),
}

impl MapCopy {
    pub(super) fn new(detail: MapDetail) -> Self {
        match detail {
            MapDetail::Routing => Self::Routing(RoutingMap::default()),
            MapDetail::Full => Self::Full(FullMap::default()),
        }
    }

    pub fn routing(&self) -> Option<&RoutingMap> {
        match self {
            Self::Routing(map) => Some(map),
            Self::Full(_) => None,
        }
    }

    pub fn full(&self) -> Option<&FullMap> {
        match self {
            Self::Full(map) => Some(map),
            Self::Routing(_) => None,
        }
    }

    /// Returns the last transaction that the copy reflects.
    pub(super) fn through(&self) -> Zxid {
        match self {
            Self::Routing(map) => map.through,
            Self::Full(map) => map.through,
        }
    }

    /// Applies an update. The caller has checked that it follows the last one.
    pub(super) fn apply(&mut self, update: &MapUpdate) -> Result<ChangedPartitions, Violation> {
        let bad = |error| Violation::BadMap {
            group: update.group.clone(),
            error,
        };
        let is_full = update.base.is_none();
        match self {
            Self::Routing(map) => {
                let body = RoutingBody::from_compact(&update.body).map_err(bad)?;
                map.apply(is_full, update.through, body)
            }
            Self::Full(map) => {
                let body = FullBody::from_compact(&update.body).map_err(bad)?;
                map.apply(is_full, update.through, body)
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
        is_full: bool,
        through: Zxid,
        body: FullBody,
    ) -> Result<ChangedPartitions, Violation> {
        if is_full {
            *self = Self {
                layout: body.layout,
                ..Self::default()
            };
        }
        check_layout(self.layout, body.layout)?;
        let mut changed = match (is_full, body.members.is_empty()) {
            (false, true) => Some(Vec::with_capacity(body.partitions.len())),
            _ => None,
        };
        self.through = through;
        self.map = body.map.or(self.map.take());
        put_members(&mut self.members, body.members);
        for (partition, record) in body.partitions {
            if let Some(changed) = &mut changed {
                changed.push(partition);
            }
            self.partitions.insert(partition, record);
        }
        Ok(changed.map_or(ChangedPartitions::All, ChangedPartitions::Some))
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
        is_full: bool,
        through: Zxid,
        body: RoutingBody,
    ) -> Result<ChangedPartitions, Violation> {
        if is_full {
            *self = Self {
                layout: body.layout,
                ..Self::default()
            };
        }
        check_layout(self.layout, body.layout)?;
        self.through = through;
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

fn check_layout(known: Zxid, received: Zxid) -> Result<(), Violation> {
    if known == received {
        return Ok(());
    }
    Err(Violation::OtherLayout { known, received })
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
