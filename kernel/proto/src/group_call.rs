//! Operations on a group and its map that need feature level 2.
//!
//! They are calls to the mount [`KERNEL`](crate::session::KERNEL) with JSON arguments, so that a
//! server of an earlier release can forward or refuse them.

use serde::{Deserialize, Serialize};

use crate::client::Operation;
use crate::group::GroupConfig;
use crate::partition::PartitionId;
use crate::session::KERNEL;

/// The operation that takes an [`AddPartitions`], and replies with [`Partitions`].
pub const ADD_PARTITIONS: &str = "add-partitions";
/// The operation that takes a [`DropPartitions`], and replies with [`Partitions`].
pub const DROP_PARTITIONS: &str = "drop-partitions";
/// The operation that takes a [`ConfigureGroup`].
pub const CONFIGURE_GROUP: &str = "configure-group";

/// A named partition for a map that exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AddPartitions {
    pub group: String,
    pub partitions: Vec<NewPartition>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DropPartitions {
    pub group: String,
    pub names: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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

/// One of these operations, with its arguments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum GroupCall {
    Add(AddPartitions),
    Drop(DropPartitions),
    Configure(ConfigureGroup),
}

impl GroupCall {
    /// Decodes a call to the kernel. Returns `None` for the kernel's other operations.
    #[must_use]
    pub fn parse(operation: &str, payload: &[u8]) -> Option<serde_json::Result<Self>> {
        match operation {
            ADD_PARTITIONS => Some(serde_json::from_slice(payload).map(Self::Add)),
            DROP_PARTITIONS => Some(serde_json::from_slice(payload).map(Self::Drop)),
            CONFIGURE_GROUP => Some(serde_json::from_slice(payload).map(Self::Configure)),
            _ => None,
        }
    }

    #[must_use]
    pub fn group(&self) -> &str {
        match self {
            Self::Add(AddPartitions { group, .. })
            | Self::Drop(DropPartitions { group, .. })
            | Self::Configure(ConfigureGroup { group, .. }) => group,
        }
    }
}

impl From<GroupCall> for Operation {
    fn from(call: GroupCall) -> Self {
        let operation = match call {
            GroupCall::Add(_) => ADD_PARTITIONS,
            GroupCall::Drop(_) => DROP_PARTITIONS,
            GroupCall::Configure(_) => CONFIGURE_GROUP,
        };
        Self::Invoke {
            mount: KERNEL.to_owned(),
            operation: operation.to_owned(),
            // Texts and numbers always have an encoding.
            payload: serde_json::to_vec(&call).unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clients and servers of different releases exchange these texts.
    #[test]
    fn the_arguments_keep_their_form() {
        for (name, text) in [
            (
                ADD_PARTITIONS,
                r#"{"group":"g","partitions":[{"name":"a","label":"eu"}]}"#,
            ),
            (DROP_PARTITIONS, r#"{"group":"g","names":["a"]}"#),
            (
                CONFIGURE_GROUP,
                r#"{"group":"g","config":{"retention_ms":null}}"#,
            ),
        ] {
            let call = GroupCall::parse(name, text.as_bytes()).unwrap().unwrap();
            assert_eq!(call.group(), "g");
            let expected = Operation::Invoke {
                mount: KERNEL.to_owned(),
                operation: name.to_owned(),
                payload: text.into(),
            };
            assert_eq!(Operation::from(call), expected);
        }
    }
}
