//! Writes of a value, whether its node exists or not.

use std::time::Duration;

use folkmoot_proto::Zxid;
use folkmoot_proto::client::{self as wire, NewTtl, NodeKind, TreeOperation};
use folkmoot_proto::reply::{Outcome, TreeOutcome};

use super::driver::RequestResult;
use super::nodes::millis;
use super::{Session, unexpected_reply};
use crate::Refusal;
use crate::error::WriteError;
use crate::plugins::replacement::lacks_operation;

/// A put with options, for [`Session::put_with`] and [`Step::put_with`](crate::Step::put_with).
///
/// ```
/// use std::time::Duration;
/// let put = folkmoot_client::Put::new("/app/db/host", "db2").with_parents();
/// let expiring = put.with_ttl(Duration::from_secs(30));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Put(pub(super) wire::Put);

impl Put {
    /// Creates a put that needs the node's parent. An existing node keeps its time to live, which begins
    /// again.
    #[must_use]
    pub fn new(path: &str, data: impl Into<Vec<u8>>) -> Self {
        Self(wire::Put::new(path, data))
    }

    /// Creates the missing ancestors in the same transaction, as persistent nodes with empty values.
    #[must_use]
    pub fn with_parents(mut self) -> Self {
        self.0.parents = true;
        self
    }

    /// Gives the node a time to live, as [`Session::create_with_ttl`] does.
    #[must_use]
    pub fn with_ttl(mut self, ttl: Duration) -> Self {
        self.0.ttl = NewTtl::Millis(millis(ttl));
        self
    }

    /// Removes the node's time to live, if it has one.
    #[must_use]
    pub fn without_ttl(mut self) -> Self {
        self.0.ttl = NewTtl::Remove;
        self
    }
}

#[doc(hidden)]
impl From<wire::Put> for Put {
    fn from(put: wire::Put) -> Self {
        Self(put)
    }
}

/// The result of a put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PutResult {
    /// Whether the node is new.
    pub created: bool,
    /// The node's version, which is 0 for a new one.
    pub version: u64,
    /// The zxid of the transaction, which is now the node's `mzxid`.
    pub zxid: Zxid,
}

impl Session {
    /// Sets a node's value, or creates a persistent node with it, in one request.
    ///
    /// # Errors
    ///
    /// The parent is missing or ephemeral, or the value exceeds the cluster's limit.
    pub async fn put(&self, path: &str, data: impl Into<Vec<u8>>) -> Result<PutResult, WriteError> {
        self.put_with(Put::new(path, data)).await
    }

    /// Does the same as [`Session::put`], with options.
    ///
    /// If the leader has release 0.1.2 or an earlier one, a put takes several requests. A later write of
    /// the session can then overtake it, unless you await the put first.
    ///
    /// # Errors
    ///
    /// See [`Session::put`] and [`Session::create_with_ttl`].
    pub async fn put_with(&self, put: Put) -> Result<PutResult, WriteError> {
        let (zxid, outcome) = match self.request(put.0.clone().into()).await {
            // In a box, because it would enlarge the future of every put.
            Err(WriteError::Refused(refusal)) if lacks_operation(&refusal) => {
                Box::pin(self.put_in_steps(put.0)).await?
            }
            replied => replied?,
        };
        let last = match &outcome {
            Outcome::Tree(only) => Some(only),
            Outcome::Multi(with_parents) => with_parents.last(),
            _ => None,
        };
        let (created, version) = match last {
            Some(TreeOutcome::Created { .. }) => (true, 0),
            Some(TreeOutcome::Set { version }) => (false, *version),
            _ => return Err(unexpected_reply(&outcome).into()),
        };
        Ok(PutResult {
            created,
            version,
            zxid,
        })
    }

    /// Puts a value at a leader that lacks the operation. Exactly one attempt writes it. Another one follows
    /// only if another client has created or deleted the node or a parent in between.
    async fn put_in_steps(&self, put: wire::Put) -> RequestResult {
        loop {
            match self.request(put.clone().into_set().into()).await {
                Err(WriteError::Refused(Refusal::NoNode { .. })) => {}
                replied => return replied,
            }
            // The node comes before its parents, so that a bad request leaves none of them behind.
            match self.request(put.clone().into_create().into()).await {
                Err(WriteError::Refused(Refusal::NodeExists { .. })) => {}
                Err(WriteError::Refused(Refusal::NoParent { .. })) if put.parents => {
                    self.create_parents(&put.path).await?;
                }
                replied => return replied,
            }
        }
    }

    /// Creates the missing ancestors of a path, one by one. It stops if another client deletes one of them.
    #[doc(hidden)]
    pub async fn create_parents(&self, path: &str) -> Result<(), WriteError> {
        let ends = path.match_indices('/').skip(1);
        for parent in ends.filter_map(|(end, _)| path.get(..end)) {
            let create = TreeOperation::create(parent, "", NodeKind::PERSISTENT);
            match self.request(create.into()).await {
                Ok(_) | Err(WriteError::Refused(Refusal::NodeExists { .. })) => {}
                Err(WriteError::Refused(Refusal::NoParent { .. })) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
