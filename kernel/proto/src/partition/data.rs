//! The settings and the requests of maps whose members hold data (rules R38, R40).

use serde::{Deserialize, Serialize};

use super::{EnsureMap, MapConfig, PartitionId};
use crate::Zxid;
use crate::group_call::AcceptLoss;

/// The least number of ready replicas of a map that does not set one. With two, no acknowledged write is
/// on a single disk.
const MIN_REPLICAS: u32 = 2;

/// The settings for the data of a map's members. In a request, `None` keeps the present value.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct MapData {
    /// Whether the members hold the only copies of the data. A map that does not say behaves as in
    /// release 0.1.2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holds_data: Option<bool>,
    /// The number of ready replicas, including the owner's, that a write needs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_replicas: Option<u32>,
}

crate::compact_struct!(MapData {
    holds_data,
    min_replicas
});

impl MapData {
    /// Returns whether both settings have their defaults.
    #[must_use]
    pub fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the settings that follow those `before`, if these are a request.
    #[must_use]
    pub fn applied_to(self, before: Self) -> Self {
        Self {
            holds_data: self.holds_data.or(before.holds_data),
            min_replicas: self.min_replicas.or(before.min_replicas),
        }
    }

    /// Returns whether the members have declared that they hold no data, so that none can be lost.
    #[must_use]
    pub fn is_stateless(&self) -> bool {
        self.holds_data == Some(false)
    }

    /// Returns the least number of ready replicas that applies. It is never above the map's replicas,
    /// which a released program can lower without this setting.
    #[must_use]
    pub fn min_replicas(&self, config: &MapConfig) -> u32 {
        self.min_replicas
            .unwrap_or(MIN_REPLICAS)
            .min(config.replicas)
    }
}

/// An [`EnsureMap`] that also changes the settings for data, in the same transaction.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(deny_unknown_fields)]
pub struct DeclareMap {
    pub map: EnsureMap,
    pub data: MapData,
}

/// An [`AcceptLoss`] that names the member whose replica takes over. It skips partitions of which that
/// member has no outdated copy.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(deny_unknown_fields)]
pub struct ChooseReplica {
    pub loss: AcceptLoss,
    pub member: String,
}

/// An owner's request to continue without followers that do not answer. Only its own session can send it.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(deny_unknown_fields)]
pub struct WithdrawFollowers {
    pub group: String,
    /// The owner.
    pub member: String,
    /// At most [`MAP_DECLINED_MAX`](crate::limits::MAP_DECLINED_MAX).
    pub withdrawals: Vec<Withdrawal>,
}

/// One follower of one partition.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(deny_unknown_fields)]
pub struct Withdrawal {
    pub partition: PartitionId,
    /// The owner's token.
    pub token: Zxid,
    /// The id of the follower's member.
    pub follower: String,
    /// The follower's incarnation, as in the owner's list.
    pub incarnation: Zxid,
}

/// The result of a [`Withdrawal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Withdrawn {
    /// That incarnation is no follower as of this transaction. It must copy before it is one again.
    Recorded,
    /// The partition would have too few ready replicas. The cluster looks for a replacement.
    TooFewReplicas,
    /// The member does not own the partition with that token.
    NotOwner,
}

/// The reply to a [`WithdrawFollowers`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withdrawals {
    /// The results, in the order of the request.
    pub results: Vec<Withdrawn>,
}
