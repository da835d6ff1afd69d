//! Writes: a request, its operation and its guards.

use super::{KernelOperation, NodeWrite};
use crate::group::GroupOperation;
use crate::partition::{MapOperation, PolicyConfig};
use crate::zookeeper;
use crate::{Digest, RequestId, Ticket, Zxid};

/// A write. It consumes a request id of the session, and is executed exactly once, however often it
/// is sent.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Request {
    /// The id of the session's previous request plus 1 (rule R2).
    pub id: RequestId,
    /// The last reply that the client has received. The cluster deletes the replies up to this one
    /// (rule R10).
    pub acked_up_to: RequestId,
    /// The conditions for the request. It is refused unless all of them hold (rule R13).
    pub guards: Vec<Guard>,
    pub operation: Operation,
}

/// A condition on a write: the node at `path` has `token` as its `czxid` (rule R13).
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Guard {
    pub path: String,
    /// The fencing token of a grant.
    pub token: Zxid,
}

/// The kind of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct NodeKind {
    /// Whether the node is deleted with the session that creates it.
    pub ephemeral: bool,
    /// Whether a 64-bit counter of the parent is appended to the name, in 20 digits.
    pub sequential: bool,
}

impl NodeKind {
    pub const PERSISTENT: Self = Self::new(false, false);
    pub const EPHEMERAL: Self = Self::new(true, false);
    pub const PERSISTENT_SEQUENTIAL: Self = Self::new(false, true);
    pub const EPHEMERAL_SEQUENTIAL: Self = Self::new(true, true);

    const fn new(ephemeral: bool, sequential: bool) -> Self {
        Self {
            ephemeral,
            sequential,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum Operation {
    Tree(TreeOperation),
    /// Executes all operations in one transaction, or none of them. Each operation sees the effects
    /// of those before it.
    Multi(Vec<TreeOperation>),
    /// Changes nothing. Its reply means that the connected server has applied everything before it.
    Sync,
    /// Calls a mounted recipe. [`Operation::call`] also covers calls to the kernel.
    Invoke {
        mount: String,
        operation: String,
        /// The argument, JSON by convention.
        payload: Vec<u8>,
    },
    /// Cancels a wait of this session, unless it has ended.
    CancelWait {
        /// The request that began the wait.
        request: RequestId,
    },
    /// Acknowledges completions. The cluster then deletes them.
    AcknowledgeCompletions {
        tickets: Vec<Ticket>,
    },
    /// Closes the session, and deletes its ephemeral nodes in the same transaction.
    CloseSession,
    /// Uploads a chunk of a component (rule R31). The chunks of an upload are sent in order.
    UploadChunk {
        digest: Digest,
        /// The size of the whole component in bytes.
        size: u32,
        offset: u32,
        /// At most [`crate::limits::CHUNK_BYTES_MAX`] bytes.
        data: Vec<u8>,
    },
    /// Installs a completely uploaded component. The request waits until the component has been
    /// examined.
    Install {
        digest: Digest,
        /// For display only.
        name: String,
    },
    /// Mounts a component, or changes the component or configuration of an existing mount. If the
    /// state version changes, the new component's `migrate` runs in the same transaction.
    Mount {
        path: String,
        /// The digest of an installed component.
        digest: Digest,
        /// The argument of the plugin's `configure`.
        config: Vec<u8>,
    },
    /// Removes a mount and ends its waits. Its nodes stay.
    Unmount {
        path: String,
    },
    /// Removes an installed component that nothing uses (rule R31).
    RemoveComponent {
        digest: Digest,
    },
    /// An operation on a member of a group.
    Group {
        group: String,
        member: String,
        operation: GroupOperation,
    },
    /// An operation on the partition map of a group.
    Map {
        group: String,
        operation: MapOperation,
    },
    /// Configures the failure detector of a group.
    SetDetector {
        /// The group, which need not exist yet. If it is empty, the request sets the default
        /// detector, for sessions outside groups and for groups without a detector of their own.
        group: String,
        /// An installed component of the world `failure-detector`. `None` removes the configured
        /// detector. A group then uses the default detector. Without a default detector, sessions
        /// expire after their plain timeouts.
        choice: Option<PolicyConfig>,
    },
    /// Checks whether an installed policy accepts a configuration, and changes nothing. The request
    /// waits; it completes with [`crate::reply::Outcome::PolicyAccepted`] or with the policy's
    /// rejection. Policies are deterministic, so a configuration that is accepted here is also
    /// accepted later.
    CheckPolicy {
        /// A rebalancer or a failure detector.
        choice: PolicyConfig,
    },
    /// Does the same as `Mount`, and undoes it. Replies with the refusal, or with the number of
    /// nodes that would change.
    CheckMount {
        path: String,
        digest: Digest,
        config: Vec<u8>,
    },
    /// Runs an installed plugin beside the active one for some time, without effect, and compares
    /// what the two do. The request waits for the report, which is JSON in
    /// [`crate::reply::Outcome::Invoked`]. If the leader changes, it ends without one.
    Shadow {
        /// The path of a mount for a recipe, or the name of a group for a policy.
        mount: String,
        /// The candidate, which gets the configuration of the active plugin.
        digest: Digest,
        millis: u32,
    },
    /// A write of a ZooKeeper client.
    ZooKeeper(Box<zookeeper::Write>),
    /// A ZooKeeper client's call of a recipe. The reply is always
    /// [`crate::reply::Outcome::Waiting`].
    ZooKeeperCall(Box<zookeeper::Call>),
    /// Since version 4.
    Kernel(Box<KernelOperation>),
}

/// An operation on a node of the tree, alone or in a `multi`.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum TreeOperation {
    /// Succeeds if the node exists and has the expected version.
    Check {
        path: String,
        /// The version that the node must have; `None` for any.
        expected: Option<u64>,
    },
    Create {
        path: String,
        data: Vec<u8>,
        kind: NodeKind,
    },
    Set {
        path: String,
        data: Vec<u8>,
        /// The version that the node must have; `None` for any.
        expected: Option<u64>,
    },
    /// Deletes a node without children.
    Delete {
        path: String,
        /// The version that the node must have; `None` for any.
        expected: Option<u64>,
    },
    /// Since version 3 and feature level 2.
    Write(Box<NodeWrite>),
}

impl TreeOperation {
    #[must_use]
    pub fn check(path: impl Into<String>, expected: Option<u64>) -> Self {
        let path = path.into();
        Self::Check { path, expected }
    }

    #[must_use]
    pub fn create(path: impl Into<String>, data: impl Into<Vec<u8>>, kind: NodeKind) -> Self {
        let (path, data) = (path.into(), data.into());
        Self::Create { path, data, kind }
    }

    #[must_use]
    pub fn set(path: impl Into<String>, data: impl Into<Vec<u8>>, expected: Option<u64>) -> Self {
        Self::Set {
            path: path.into(),
            data: data.into(),
            expected,
        }
    }

    #[must_use]
    pub fn delete(path: impl Into<String>, expected: Option<u64>) -> Self {
        let path = path.into();
        Self::Delete { path, expected }
    }

    #[must_use]
    pub fn path(&self) -> &str {
        match self {
            Self::Check { path, .. }
            | Self::Create { path, .. }
            | Self::Set { path, .. }
            | Self::Delete { path, .. } => path,
            Self::Write(write) => &write.path,
        }
    }
}

impl From<TreeOperation> for Operation {
    fn from(operation: TreeOperation) -> Self {
        Self::Tree(operation)
    }
}

/// Counted for a request, and for each of its guards and operations, in addition to texts and
/// values.
pub(super) const FIXED_BYTES: usize = 128;

/// Returns an upper bound of a request's encoded size. Clients and servers refuse a request above
/// [`REQUEST_BYTES_MAX`](crate::limits::REQUEST_BYTES_MAX).
#[must_use]
pub fn request_bytes(operation: &Operation, guards: &[Guard]) -> usize {
    let guards = guards.iter();
    let guards: usize = guards.map(|guard| FIXED_BYTES + guard.path.len()).sum();
    FIXED_BYTES + guards + operation_bytes(operation)
}

fn operation_bytes(operation: &Operation) -> usize {
    match operation {
        Operation::Tree(operation) => tree_operation_bytes(operation),
        Operation::Multi(operations) => operations.iter().map(tree_operation_bytes).sum(),
        Operation::Unmount { path } | Operation::Shadow { mount: path, .. } => path.len(),
        Operation::Invoke {
            mount,
            operation,
            payload,
        } => mount.len() + operation.len() + payload.len(),
        Operation::AcknowledgeCompletions { tickets } => tickets.len() * size_of::<u64>(),
        Operation::UploadChunk { data, .. } => data.len(),
        Operation::Install { name, .. } => name.len(),
        Operation::Mount { path, config, .. } | Operation::CheckMount { path, config, .. } => {
            path.len() + config.len()
        }
        Operation::Group {
            group,
            member,
            operation,
        } => group.len() + member.len() + operation.text_bytes(),
        Operation::Map { group, operation } => group.len() + operation.text_bytes(),
        Operation::SetDetector { group, choice } => {
            let choice = choice.as_ref();
            group.len() + choice.map_or(0, |choice| choice.configuration.len())
        }
        Operation::CheckPolicy { choice } => choice.configuration.len(),
        Operation::ZooKeeper(write) => {
            let operations = write.operations.iter();
            // The largest `multi` of a ZooKeeper client fits only if this bound is close.
            let fixed = size_of::<rkyv::Archived<crate::zookeeper::WriteOperation>>() + 8;
            let operations = operations.map(|operation| fixed + operation.bytes());
            write.identities.bytes() + operations.sum::<usize>()
        }
        Operation::ZooKeeperCall(call) => {
            let texts = call.mount.len() + call.operation.len();
            call.identities.bytes() + texts + call.argument.len()
        }
        Operation::Kernel(operation) => operation.bytes(),
        Operation::Sync
        | Operation::CancelWait { .. }
        | Operation::CloseSession
        | Operation::RemoveComponent { .. } => 0,
    }
}

pub(super) fn tree_operation_bytes(operation: &TreeOperation) -> usize {
    let data = match operation {
        TreeOperation::Create { data, .. } | TreeOperation::Set { data, .. } => data.len(),
        TreeOperation::Write(write) => write.data.len(),
        TreeOperation::Check { .. } | TreeOperation::Delete { .. } => 0,
    };
    FIXED_BYTES + operation.path().len() + data
}
