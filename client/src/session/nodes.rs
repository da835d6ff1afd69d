//! The reads and writes of nodes.

use std::time::Duration;

use folkmoot_proto::Zxid;
use folkmoot_proto::client::{
    NodeKind, NodeTtl, Operation, Query, ReadOutcome, Stat, TreeOperation, TtlQuery, WriteMode,
};
use folkmoot_proto::reply::{Outcome, TreeOutcome};
use folkmoot_proto::zookeeper::{Identity, SUPER, Write, WriteOperation, Written};

use super::{Session, numbered, unexpected_reply};
use crate::error::{ReadError, WriteError};
use crate::session::multi::{Multi, MultiResult};

/// The value and the metadata of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Node {
    /// The value.
    pub data: Vec<u8>,
    /// The metadata: versions, times and number of children.
    pub stat: Stat,
    /// The last transaction that the server had applied when it read the node.
    pub zxid: Zxid,
}

/// The children of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Children {
    /// The names, sorted.
    pub names: Vec<String>,
    /// The metadata of the parent.
    pub stat: Stat,
    /// The last transaction that the server had applied when it listed the children.
    pub zxid: Zxid,
}

/// The result of creating a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Created {
    /// The path, including the number that was appended to a sequential node.
    pub path: String,
    /// The node's `czxid`, which can serve as a fencing token.
    pub zxid: Zxid,
}

/// The result of setting a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct SetResult {
    /// The node's new version.
    pub version: u64,
    /// The zxid of the transaction.
    pub zxid: Zxid,
}

impl Session {
    /// Reads a node's value and metadata.
    ///
    /// # Errors
    ///
    /// The node does not exist, or the path is not valid.
    pub async fn get(&self, path: &str) -> Result<Node, ReadError> {
        match self
            .read(Query::Get {
                path: path.to_owned(),
            })
            .await?
        {
            (zxid, ReadOutcome::Node { data, stat }) => Ok(Node { data, stat, zxid }),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Reads a node's metadata. Returns `None` if the node does not exist.
    ///
    /// # Errors
    ///
    /// The path is not valid.
    pub async fn exists(&self, path: &str) -> Result<Option<Stat>, ReadError> {
        match self
            .read(Query::Exists {
                path: path.to_owned(),
            })
            .await?
        {
            (_, ReadOutcome::Exists(stat)) => Ok(stat),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Returns the zxid of the state in which the server answers a read of `path`.
    #[doc(hidden)]
    pub async fn read_position(&self, path: &str) -> Result<Zxid, ReadError> {
        let path = path.to_owned();
        let (zxid, _) = self.read(Query::Exists { path }).await?;
        Ok(zxid)
    }

    /// Reads a node's time to live, which counts from its `mtime`. Returns `None` if the node has
    /// none or does not exist, and if the connected server has an earlier release.
    ///
    /// # Errors
    ///
    /// The path is not valid.
    pub async fn ttl(&self, path: &str) -> Result<Option<Duration>, ReadError> {
        let node = self.ttls(path, false).await?.pop();
        Ok(node.map(|node| Duration::from_millis(node.ttl_ms)))
    }

    /// Lists the nodes with a time to live at `path`, or also below it. Each page reflects its own
    /// zxid.
    #[doc(hidden)]
    pub async fn ttls(&self, path: &str, recursive: bool) -> Result<Vec<NodeTtl>, ReadError> {
        let (mut nodes, mut after) = (Vec::new(), None);
        loop {
            let query = TtlQuery {
                path: path.to_owned(),
                recursive,
                after,
            };
            let page = match self.read(Query::Ttl(Box::new(query))).await {
                Ok((_, ReadOutcome::Ttl(page))) => *page,
                Ok((_, other)) => return Err(unexpected_reply(&other).into()),
                // Only the replacement of this read for an earlier release is refused in this way.
                Err(ReadError::Refused(crate::ReadRefusal::NoNode { .. })) => return Ok(nodes),
                Err(error) => return Err(error),
            };
            nodes.extend(page.nodes);
            after = page.next;
            if after.is_none() {
                return Ok(nodes);
            }
        }
    }

    /// Lists all children of a node as of one zxid, however many there are.
    ///
    /// # Errors
    ///
    /// The node does not exist, or the server has too many listings open at the moment, which can
    /// be retried.
    pub async fn children(&self, path: &str) -> Result<Children, ReadError> {
        self.list(path, None, 0).await
    }

    /// Lists at most `limit` children whose names sort after `after`. Each page reflects its own
    /// zxid; use [`Session::children`] for a consistent list.
    ///
    /// # Errors
    ///
    /// See [`Session::children`].
    pub async fn children_page(
        &self,
        path: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Children, ReadError> {
        self.list(path, after, limit.max(1)).await
    }

    async fn list(
        &self,
        path: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Children, ReadError> {
        let (path, after) = (path.to_owned(), after.map(str::to_owned));
        match self.read(Query::Children { path, after, limit }).await? {
            (zxid, ReadOutcome::Children { names, stat, .. }) => Ok(Children { names, stat, zxid }),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Creates a node below an existing parent. An ephemeral node is deleted with the session. A
    /// sequential node gets a number of 20 digits appended to its name, which is higher than that
    /// of every earlier one below the same parent.
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// use folkmoot_client::NodeKind;
    /// let kind = NodeKind::EPHEMERAL_SEQUENTIAL;
    /// let worker = session.create("/workers/worker-", "10.0.0.7:80", kind).await?;
    /// println!("{} with token {}", worker.path, worker.zxid);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The node already exists, the parent is missing or ephemeral, or the value exceeds the
    /// cluster's limit.
    pub async fn create(
        &self,
        path: &str,
        data: impl Into<Vec<u8>>,
        kind: NodeKind,
    ) -> Result<Created, WriteError> {
        self.created(path, TreeOperation::create(path, data, kind))
            .await
    }

    /// Creates a node with a time to live, in whole milliseconds. The cluster deletes the node once
    /// it has no children, and its value was not set for this time by the leader's clock. The node
    /// outlasts the session.
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use folkmoot_client::NodeKind;
    /// let ttl = Duration::from_secs(30);
    /// session.create_with_ttl("/maintenance", "", NodeKind::PERSISTENT, ttl).await?;
    /// session.set("/maintenance", "", None).await?; // another 30 s
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// - Those of [`Session::create`].
    /// - [`Refusal::BadArguments`](crate::Refusal::BadArguments): the node is ephemeral, or the time
    ///   is below 1 ms or above 34 years.
    /// - A rejection `upgrade-needed`: a server has an earlier release.
    pub async fn create_with_ttl(
        &self,
        path: &str,
        data: impl Into<Vec<u8>>,
        kind: NodeKind,
        ttl: Duration,
    ) -> Result<Created, WriteError> {
        let (mode, ttl_ms) = (WriteMode::Create(kind), Some(millis(ttl)));
        self.created(path, TreeOperation::write(path, data, mode, ttl_ms))
            .await
    }

    async fn created(&self, path: &str, operation: TreeOperation) -> Result<Created, WriteError> {
        match self.request(operation.into()).await? {
            (zxid, Outcome::Tree(TreeOutcome::Created { sequence })) => Ok(Created {
                path: numbered(path, sequence),
                zxid,
            }),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Sets a node's value. If `expected` is given, the node must have that version. A time to live
    /// begins again.
    ///
    /// # Errors
    ///
    /// The node does not exist or has another version, or the value exceeds the cluster's limit.
    pub async fn set(
        &self,
        path: &str,
        data: impl Into<Vec<u8>>,
        expected: Option<u64>,
    ) -> Result<SetResult, WriteError> {
        self.was_set(TreeOperation::set(path, data, expected)).await
    }

    /// Sets a node's value and its time to live. With `None`, the node stays until it is deleted.
    ///
    /// # Errors
    ///
    /// See [`Session::set`] and [`Session::create_with_ttl`].
    pub async fn set_with_ttl(
        &self,
        path: &str,
        data: impl Into<Vec<u8>>,
        expected: Option<u64>,
        ttl: Option<Duration>,
    ) -> Result<SetResult, WriteError> {
        let mode = WriteMode::Set { expected };
        self.was_set(TreeOperation::write(path, data, mode, ttl.map(millis)))
            .await
    }

    async fn was_set(&self, operation: TreeOperation) -> Result<SetResult, WriteError> {
        match self.request(operation.into()).await? {
            (zxid, Outcome::Tree(TreeOutcome::Set { version })) => Ok(SetResult { version, zxid }),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Deletes a node without children. If `expected` is given, the node must have that version.
    ///
    /// # Errors
    ///
    /// The node does not exist, has children, or has another version.
    pub async fn delete(&self, path: &str, expected: Option<u64>) -> Result<Zxid, WriteError> {
        let operation = TreeOperation::delete(path, expected);
        match self.request(operation.into()).await? {
            (zxid, Outcome::Tree(TreeOutcome::Deleted)) => Ok(zxid),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Executes all operations of a [`Multi`] in one transaction, or none of them.
    ///
    /// # Errors
    ///
    /// [`Refusal::MultiRefused`](crate::Refusal::MultiRefused) names the operation that was
    /// refused, and [`Refusal::GuardFailed`](crate::Refusal::GuardFailed) the guard that does not
    /// hold.
    pub async fn multi(&self, multi: Multi) -> Result<MultiResult, WriteError> {
        let Multi { operations, guards } = multi;
        let path = |operation: &TreeOperation| operation.path().to_owned();
        let paths = operations.iter().map(path).collect();
        let operation = Operation::Multi(operations);
        let guards = self.guards.followed_by(guards);
        match self.request_with(operation, guards).await? {
            (zxid, Outcome::Multi(outcomes)) => Ok(MultiResult {
                zxid,
                outcomes,
                paths,
            }),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Executes these operations in one transaction. Access control lists do not apply.
    ///
    /// # Errors
    ///
    /// An operation was refused, and none took effect; or no reply arrived.
    #[doc(hidden)]
    pub async fn write_as_zookeeper(
        &self,
        operations: Vec<WriteOperation>,
    ) -> Result<Vec<Written>, WriteError> {
        let write = Write {
            identities: vec![Identity::new(SUPER, "")].into(),
            operations,
        };
        match self.request(Operation::ZooKeeper(Box::new(write))).await? {
            (_, Outcome::Written(results)) => Ok(results),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }
}

pub(super) fn millis(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)
}
