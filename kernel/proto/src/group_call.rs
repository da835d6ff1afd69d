//! The arguments and replies of the operations on a group and its map that need feature level 2 or later.

use serde::{Deserialize, Serialize};

use crate::Zxid;
use crate::group::GroupConfig;
use crate::partition::{OnLoss, PartitionId, RangeLimits};

/// A named partition for a map that exists.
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
#[non_exhaustive]
pub struct NewPartition {
    pub name: String,
    /// A text for policies and operators, such as a tenant; empty for none.
    #[serde(default)]
    pub label: String,
}

impl NewPartition {
    /// Creates a partition without a label.
    #[must_use]
    pub fn named(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            label: String::new(),
        }
    }

    /// Sets the label, which the policy gets with its first plan for the partition.
    #[must_use]
    pub fn with_label(mut self, label: impl Into<String>) -> Self {
        self.label = label.into();
        self
    }
}

crate::compact_struct!(NewPartition { name, label });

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
pub struct AddPartitions {
    pub group: String,
    pub partitions: Vec<NewPartition>,
}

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
pub struct DropPartitions {
    pub group: String,
    pub names: Vec<String>,
}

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
pub struct ConfigureGroup {
    pub group: String,
    pub config: GroupConfig,
}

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
pub struct CordonMember {
    pub group: String,
    pub member: String,
    pub cordoned: bool,
}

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
pub struct RemoveGroup {
    pub group: String,
}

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
pub struct LimitRanges {
    pub group: String,
    /// `None` ends the policy's splits and merges.
    pub limits: Option<RangeLimits>,
}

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
pub struct SplitRange {
    pub group: String,
    pub partition: PartitionId,
    /// The first hash of each part but the first, in ascending order.
    pub points: Vec<u64>,
}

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
pub struct MergeRanges {
    pub group: String,
    /// The range that moves.
    pub partition: PartitionId,
    /// Its neighbour, whose replicas stay.
    pub into: PartitionId,
}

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
pub struct SetOnLoss {
    pub group: String,
    pub on_loss: OnLoss,
}

/// Ends the wait of partitions for their newest data.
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
pub struct AcceptLoss {
    pub group: String,
    pub partitions: Vec<PartitionId>,
    /// The zxid of the map in which they wait. A partition is skipped if it has had another owner since, or
    /// if its awaited member has returned.
    pub seen: Zxid,
}

/// A member's reports that it cannot keep replicas as they are. Only its own session can send them.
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
pub struct DeclinePartitions {
    pub group: String,
    pub member: String,
    pub declines: Vec<Decline>,
}

#[derive(
    Clone,
    Copy,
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
pub struct Decline {
    pub partition: PartitionId,
    pub kind: DeclineKind,
    /// The token of an owner that has failed. With it, the owner states that its work has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Zxid>,
}

#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum DeclineKind {
    /// The replica is useless. It is removed at once, and the member is avoided.
    Failed,
    /// The replica is to move to another member, as in a drain.
    GiveBack,
    /// A follower lags, and must not be promoted before it has prepared again.
    Unready,
    /// An owner cannot begin its work, although its data may be good. The member is avoided, and the partition
    /// goes to a healthy follower, or moves like one that is given back.
    Unserved,
}

/// The ids of the partitions that a request has named, in its order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partitions {
    pub partitions: Vec<PartitionId>,
}
