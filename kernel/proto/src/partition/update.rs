//! The updates that keep a client's copy of a partition map up to date.

use super::{MapRecord, MemberIndex, PartitionId, PartitionKey, PartitionRecord};
use crate::Zxid;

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
    pub body: Vec<u8>,
}

/// The body of an update with [`MapDetail::Routing`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutingBody {
    /// The zxid of the map's layout; zero if the group has no map. Application requests carry it,
    /// so that an owner can detect that a key has moved (rule R39).
    pub layout: Zxid,
    /// New and changed members.
    pub members: Vec<RoutedMember>,
    /// New and changed partitions. The first update after a change of the layout has no `base`.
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
    /// `None` in an update that contains only changes, because the key of a partition never
    /// changes.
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
