//! Transactions of several operations.

use std::time::Duration;

use folkmoot_proto::Zxid;
use folkmoot_proto::client::{Guard, NodeKind, TreeOperation, WriteMode};
use folkmoot_proto::reply::TreeOutcome;

use crate::session::nodes::millis;
use crate::session::numbered;

/// Operations that take effect together, or not at all. Each operation sees the effects of those
/// before it. Guards are checked before the first operation. A transaction can have at most 32,768
/// operations, with 4 MiB.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use folkmoot_client::{Multi, NodeKind};
/// let done = session
///     .multi(
///         Multi::new()
///             .check("/config", Some(7))
///             .create("/jobs/job-", "{}", NodeKind::PERSISTENT_SEQUENTIAL)
///             .set("/config", "changed", Some(7)),
///     )
///     .await?;
/// println!("created {:?} at {}", done.created(1), done.zxid);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Multi {
    pub(crate) operations: Vec<TreeOperation>,
    pub(crate) guards: Vec<Guard>,
}

impl Multi {
    /// Creates an empty transaction.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a guard: the transaction takes effect only while this grant is the current one
    /// (rule R13).
    #[must_use]
    pub fn guard(mut self, guard: Guard) -> Self {
        self.guards.push(guard);
        self
    }

    /// Requires that a node exists and, if `expected` is given, that it has this version.
    #[must_use]
    pub fn check(self, path: &str, expected: Option<u64>) -> Self {
        self.with(TreeOperation::check(path, expected))
    }

    /// Creates a node.
    #[must_use]
    pub fn create(self, path: &str, data: impl Into<Vec<u8>>, kind: NodeKind) -> Self {
        self.with(TreeOperation::create(path, data, kind))
    }

    /// Sets a node's value. If `expected` is given, the node must have that version.
    #[must_use]
    pub fn set(self, path: &str, data: impl Into<Vec<u8>>, expected: Option<u64>) -> Self {
        self.with(TreeOperation::set(path, data, expected))
    }

    /// Creates a node with a time to live, as [`Session::create_with_ttl`](crate::Session::create_with_ttl)
    /// does.
    #[must_use]
    pub fn create_with_ttl(
        self,
        path: &str,
        data: impl Into<Vec<u8>>,
        kind: NodeKind,
        ttl: Duration,
    ) -> Self {
        let mode = WriteMode::Create(kind);
        self.with(TreeOperation::write(path, data, mode, Some(millis(ttl))))
    }

    /// Sets a node's value and its time to live. With `None`, the node stays until it is deleted.
    #[must_use]
    pub fn set_with_ttl(
        self,
        path: &str,
        data: impl Into<Vec<u8>>,
        expected: Option<u64>,
        ttl: Option<Duration>,
    ) -> Self {
        let mode = WriteMode::Set { expected };
        self.with(TreeOperation::write(path, data, mode, ttl.map(millis)))
    }

    /// Deletes a node without children. If `expected` is given, the node must have that version.
    #[must_use]
    pub fn delete(self, path: &str, expected: Option<u64>) -> Self {
        self.with(TreeOperation::delete(path, expected))
    }

    fn with(mut self, operation: TreeOperation) -> Self {
        self.operations.push(operation);
        self
    }
}

/// The result of a [`Multi`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MultiResult {
    /// The zxid of the transaction, which is also the `czxid` of the created nodes.
    pub zxid: Zxid,
    /// The outcome of each operation, in order.
    pub outcomes: Vec<TreeOutcome>,
    /// The paths of the operations.
    pub(crate) paths: Vec<String>,
}

impl MultiResult {
    /// Returns the path that the operation at `index` created, including the number of a sequential
    /// node. Returns `None` for other operations.
    #[must_use]
    pub fn created(&self, index: usize) -> Option<String> {
        match self.outcomes.get(index)? {
            TreeOutcome::Created { sequence } => Some(numbered(self.paths.get(index)?, *sequence)),
            _ => None,
        }
    }
}
