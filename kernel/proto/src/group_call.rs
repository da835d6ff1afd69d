//! The arguments and replies of the operations on a group and its map that need feature level 2.

use serde::{Deserialize, Serialize};

use crate::group::GroupConfig;
use crate::partition::PartitionId;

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

/// The ids of the partitions that a request has named, in its order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partitions {
    pub partitions: Vec<PartitionId>,
}
