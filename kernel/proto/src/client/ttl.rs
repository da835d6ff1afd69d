//! Times to live for native clients. Since version 3 and feature level 2.

use super::{NodeKind, Operation, TreeOperation};
use crate::ErrorKind;
use crate::Zxid;
use crate::reply::{KernelRefusal, Refusal};
use crate::zookeeper::{Identities, Write, WriteOperation};

/// A write that also decides on the time to live of its node.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct NodeWrite {
    pub path: String,
    pub data: Vec<u8>,
    pub mode: WriteMode,
    /// The node is deleted once it has no children, and has had no new value for this time. At most
    /// [`TTL_MS_MAX`](crate::limits::TTL_MS_MAX). `None` keeps it until a request deletes it.
    pub ttl_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum WriteMode {
    Create(NodeKind),
    /// Creates a persistent node. If its name has a [`sequence_of`], later sequential nodes of the
    /// parent get higher numbers.
    Restore,
    Set {
        /// The version that the node must have; `None` for any.
        expected: Option<u64>,
    },
}

/// Returns the number at the end of a path, if it can be that of a sequential node.
#[must_use]
pub fn sequence_of(path: &str) -> Option<u64> {
    let digits = path.get(path.len().checked_sub(20)?..)?;
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    // The upper half of the numbers stays free, so that a parent's counter cannot overflow.
    let number = digits.parse::<i64>().ok().filter(|_| is_number)?;
    u64::try_from(number).ok()
}

impl TreeOperation {
    #[must_use]
    pub fn write(
        path: impl Into<String>,
        data: impl Into<Vec<u8>>,
        mode: WriteMode,
        ttl_ms: Option<u64>,
    ) -> Self {
        Self::Write(Box::new(NodeWrite {
            path: path.into(),
            data: data.into(),
            mode,
            ttl_ms,
        }))
    }
}

impl Operation {
    /// Replaces an operation with a [`NodeWrite`] by one that every release refuses. A server of an
    /// earlier release cannot decode the former, and would close the connection at each resend.
    pub fn refuse_node_writes(&mut self) {
        let operations = match self {
            Self::Tree(one) => core::slice::from_ref(one),
            Self::Multi(all) => all.as_slice(),
            _ => return,
        };
        if (operations.iter()).any(|one| matches!(one, TreeOperation::Write(_))) {
            *self = Self::ZooKeeper(Box::new(Write {
                identities: Identities::default(),
                operations: vec![WriteOperation::Refused(
                    crate::released::Refusal::upgrade_needed(),
                )],
            }));
        }
    }
}

impl Refusal {
    /// Turns the reply to [`Operation::refuse_node_writes`] into [`KernelRefusal::UpgradeNeeded`].
    #[must_use]
    pub fn for_native_write(self) -> Self {
        match self {
            // No operation on the tree is refused with this code.
            Self::MultiRefused { code, .. } if code == ErrorKind::Rejected.code() => {
                KernelRefusal::UpgradeNeeded.into()
            }
            other => other,
        }
    }
}

/// A read of times to live.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct TtlQuery {
    pub path: String,
    /// Whether the nodes below `path` count too.
    pub recursive: bool,
    /// The [`TtlPage::next`] of the previous page.
    pub after: Option<String>,
}

/// The reply to a [`TtlQuery`]. Each page reflects its own zxid.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct TtlPage {
    pub nodes: Vec<NodeTtl>,
    /// The path after which the next page begins, if there is one.
    pub next: Option<String>,
}

/// A node that has a time to live.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct NodeTtl {
    pub path: String,
    pub czxid: Zxid,
    pub ttl_ms: u64,
}
