//! The updates that keep a client's copy of a partition map up to date.

use std::collections::VecDeque;

use super::{MapRecord, MemberIndex, PartitionId, PartitionKey, PartitionRecord};
use crate::Zxid;
use crate::codec::{Compact, DecodeError, Input};

/// The number of [`Removals`] beyond the size of their map. With more, the whole map is hardly larger.
const SPARE_REMOVALS: usize = 256;
/// The approximate size of an update without its body.
const ENVELOPE_BYTES: usize = 64;

/// The level of detail in the updates of a map.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub enum MapDetail {
    /// The owners and addresses, for routing requests.
    Routing,
    /// The complete records, for owners and operators.
    Full,
}

/// A partition map, or its changes.
///
/// The update brings a client's copy of the map from `base` to `through`. Updates that reflect a
/// transaction are sent before any reply that does.
///
/// A large map is sent in several updates. All but the last leave the client at its previous
/// position, which is zero if it had none.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct MapUpdate {
    pub group: String,
    /// The type of the body. A client can follow the same map with both levels of detail on one
    /// stream.
    pub detail: MapDetail,
    /// The position that the client must have. `None`: the update contains the whole map, and
    /// replaces the client's copy.
    pub base: Option<Zxid>,
    /// The position of the client after the update.
    pub through: Zxid,
    /// A [`RoutingBody`] or a [`FullBody`] in the compact encoding, according to `detail`.
    ///
    /// If a difference changes the layout, the ids of the removed partitions follow in its first part. Only
    /// `FollowMap` gets such a difference.
    pub body: Vec<u8>,
}

impl MapUpdate {
    /// Returns the size that counts against a stream until the update is sent.
    #[must_use]
    pub fn backlog_bytes(&self) -> usize {
        self.body.len() + self.group.len() + ENVELOPE_BYTES
    }

    /// Returns the body and, if it is a difference to another layout, the removed partitions. These can
    /// include partitions that the client has never received.
    ///
    /// # Errors
    ///
    /// The body is malformed.
    pub fn decode<B: Compact>(&self) -> Result<(B, Option<Vec<PartitionId>>), DecodeError> {
        let mut input = Input::new(&self.body);
        let body = B::decode(&mut input)?;
        let has_removed = self.base.is_some() && !input.is_empty();
        let removed = has_removed
            .then(|| Vec::<PartitionId>::decode(&mut input))
            .transpose()?;
        input.finish()?;
        Ok((body, removed))
    }
}

/// The partitions that a map has lost lately. A difference must name them, and they leave no record.
#[derive(Clone, Debug, Default)]
pub struct Removals {
    complete_after: Zxid,
    removed: VecDeque<(Zxid, PartitionId)>,
}

impl Removals {
    /// Creates a list that will get all removals after a zxid.
    #[must_use]
    pub fn new(complete_after: Zxid) -> Self {
        Self {
            complete_after,
            removed: VecDeque::new(),
        }
    }

    /// Adds the latest removals from a map that has `size` partitions, and drops the oldest ones.
    pub fn record(&mut self, zxid: Zxid, partitions: &[PartitionId], size: usize) {
        let excess = self.removed.len().saturating_sub(size + SPARE_REMOVALS);
        if let Some((dropped, _)) = self.removed.drain(..excess).next_back() {
            self.complete_after = self.complete_after.max(dropped);
        }
        self.removed.extend(partitions.iter().map(|id| (zxid, *id)));
    }

    /// Returns whether the list has all removals after a zxid.
    #[must_use]
    pub fn covers(&self, since: Zxid) -> bool {
        since >= self.complete_after
    }

    /// Returns the partitions in the list that were removed after a zxid.
    #[must_use]
    pub fn after(&self, since: Zxid) -> Vec<PartitionId> {
        let first = self.removed.partition_point(|(zxid, _)| *zxid <= since);
        self.removed.range(first..).map(|(_, id)| *id).collect()
    }
}

/// The body of an update with [`MapDetail::Routing`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutingBody {
    /// The zxid of the map's layout; zero if the group has no map. Application requests carry it,
    /// so that an owner can detect that a key has moved (rule R39).
    pub layout: Zxid,
    /// New and changed members.
    pub members: Vec<RoutedMember>,
    /// New and changed partitions.
    pub partitions: Vec<RoutedPartition>,
}

/// The body of an update with [`MapDetail::Full`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FullBody {
    pub layout: Zxid,
    /// The record of the map, if it has changed, without its members.
    pub map: Option<MapRecord>,
    pub members: Vec<RoutedMember>,
    /// New and changed partitions.
    pub partitions: Vec<(PartitionId, PartitionRecord)>,
}

/// A member in an update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutedMember {
    pub member: MemberIndex,
    /// Empty if the member was removed.
    pub id: String,
    /// The incarnation, if the member is alive. An owner in another incarnation owns nothing.
    pub incarnation: Option<Zxid>,
    /// Empty if the member is not alive.
    pub address: String,
    pub zone: String,
}

/// A partition in an update for routing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutedPartition {
    pub partition: PartitionId,
    /// Can be `None` if the client has the partition, because its key never changes.
    pub key: Option<PartitionKey>,
    /// The member that was promoted last. It may have lost the partition since, so it must check
    /// each request.
    pub owner: Option<MemberIndex>,
    /// The other replicas that are alive and ready.
    pub followers: Vec<MemberIndex>,
}

crate::compact_struct!(RoutingBody {
    layout,
    members,
    partitions
});

crate::compact_struct!(FullBody {
    layout,
    map,
    members,
    partitions
});

crate::compact_struct!(RoutedMember {
    member,
    id,
    incarnation,
    address,
    zone
});

crate::compact_struct!(RoutedPartition {
    partition,
    key,
    owner,
    followers
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removals_of_partitions_cover_only_what_they_keep() {
        let mut removals = Removals::new(Zxid(5));
        assert!(removals.covers(Zxid(5)) && !removals.covers(Zxid(4)));
        removals.record(Zxid(6), &[PartitionId(0); SPARE_REMOVALS + 2], 2);
        removals.record(Zxid(7), &[PartitionId(1)], 2);
        assert!(removals.covers(Zxid(5)));
        removals.record(Zxid(8), &[PartitionId(2)], 2);
        assert!(removals.covers(Zxid(6)) && !removals.covers(Zxid(5)));
        assert_eq!(removals.after(Zxid(6)), [1, 2].map(PartitionId));
    }
}
