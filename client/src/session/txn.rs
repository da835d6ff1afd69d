//! Transactions that compare, branch and read.

use std::time::Duration;

use folkmoot_proto::Zxid;
use folkmoot_proto::client::{
    self as wire, FoundNode, Guard, NodeKind, Operation, Relation, StepOutcome, Test,
    TreeOperation, TxnReply, WriteMode,
};
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::reply::{self, KernelRefusal, Outcome, TreeOutcome};

use super::nodes::millis;
use super::put::Put;
use super::{Session, numbered, unexpected_reply};
use crate::error::WriteError;
use crate::plugins::replacement::lacks_operation;

/// A transaction that compares nodes, and then executes one of two lists of steps.
///
/// The steps take effect together or not at all, and each sees the effects of those before it. What they
/// write and read can have 4 MiB together.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use folkmoot_client::{Compare, Step, Txn};
/// let read = session.get("/config").await?;
/// let txn = Txn::new()
///     .when(Compare::mzxid("/config", read.stat.mzxid))
///     .then(Step::put("/config", "changed"))
///     .otherwise(Step::get("/config"));
/// let done = session.txn(txn).await?;
/// if !done.succeeded {
///     println!("somebody else was quicker: {:?}", done.node("/config"));
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    txn: wire::Txn,
    guards: Vec<Guard>,
}

impl Txn {
    /// Creates a transaction without comparisons and steps.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a guard. If it does not hold, the transaction is refused, and neither list is executed.
    #[must_use]
    pub fn guard(mut self, guard: Guard) -> Self {
        self.guards.push(guard);
        self
    }

    /// Adds a comparison.
    #[must_use]
    pub fn when(mut self, comparison: Compare) -> Self {
        self.txn.comparisons.push(comparison.0);
        self
    }

    /// Adds a step that is executed if all comparisons hold.
    #[must_use]
    pub fn then(mut self, step: Step) -> Self {
        self.txn.then.push(step.0);
        self
    }

    /// Adds a step that is executed if any comparison fails.
    #[must_use]
    pub fn otherwise(mut self, step: Step) -> Self {
        self.txn.otherwise.push(step.0);
        self
    }
}

#[doc(hidden)]
impl From<wire::Txn> for Txn {
    fn from(txn: wire::Txn) -> Self {
        let guards = Vec::new();
        Self { txn, guards }
    }
}

/// A condition of a [`Txn`] on one node.
///
/// A missing node has the `czxid` and the `mzxid` 0. It has no version and no value, so every comparison of
/// these fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare(wire::Comparison);

impl Compare {
    fn new(path: &str, test: Test) -> Self {
        let path = path.to_owned();
        Self(wire::Comparison { path, test })
    }

    /// Holds if the node exists.
    #[must_use]
    pub fn exists(path: &str) -> Self {
        Self::new(path, Test::Exists(true))
    }

    /// Holds if the node does not exist.
    #[must_use]
    pub fn missing(path: &str) -> Self {
        Self::new(path, Test::Exists(false))
    }

    /// Holds if this transaction was the last to write the node's value. Unlike a version, it never holds
    /// for a node that was deleted and created again.
    #[must_use]
    pub fn mzxid(path: &str, mzxid: Zxid) -> Self {
        Self::mzxid_is(path, Relation::Equal, mzxid)
    }

    /// Holds if this transaction has created the node.
    #[must_use]
    pub fn czxid(path: &str, czxid: Zxid) -> Self {
        Self::czxid_is(path, Relation::Equal, czxid)
    }

    /// Holds if the node has this version.
    #[must_use]
    pub fn version(path: &str, version: u64) -> Self {
        Self::version_is(path, Relation::Equal, version)
    }

    /// Holds if the node has this value.
    #[must_use]
    pub fn value(path: &str, value: impl Into<Vec<u8>>) -> Self {
        Self::value_is(path, Relation::Equal, value)
    }

    /// Holds if the node's `mzxid` has this relation to the given one.
    #[must_use]
    pub fn mzxid_is(path: &str, relation: Relation, mzxid: Zxid) -> Self {
        Self::new(path, Test::Mzxid(relation, mzxid))
    }

    /// Holds if the node's `czxid` has this relation to the given one.
    #[must_use]
    pub fn czxid_is(path: &str, relation: Relation, czxid: Zxid) -> Self {
        Self::new(path, Test::Czxid(relation, czxid))
    }

    /// Holds if the node's version has this relation to the given one.
    #[must_use]
    pub fn version_is(path: &str, relation: Relation, version: u64) -> Self {
        Self::new(path, Test::Version(relation, version))
    }

    /// Holds if the node's value has this relation to the given one. Values are ordered by their bytes.
    #[must_use]
    pub fn value_is(path: &str, relation: Relation, value: impl Into<Vec<u8>>) -> Self {
        Self::new(path, Test::Value(relation, value.into()))
    }
}

/// An operation of a [`Txn`]. If it is refused, the whole transaction is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step(wire::Step);

impl Step {
    fn tree(operation: TreeOperation) -> Self {
        Self(wire::Step::Tree(operation))
    }

    /// Reads a node, which need not exist. [`TxnResult::node`] returns it.
    #[must_use]
    pub fn get(path: &str) -> Self {
        let path = path.to_owned();
        Self(wire::Step::Get { path })
    }

    /// Sets a node's value, or creates a persistent node with it.
    #[must_use]
    pub fn put(path: &str, data: impl Into<Vec<u8>>) -> Self {
        Self::put_with(Put::new(path, data))
    }

    /// Does the same as [`Step::put`], with options.
    #[must_use]
    pub fn put_with(put: Put) -> Self {
        Self(wire::Step::Put(put.0))
    }

    /// Creates a node that must not exist.
    #[must_use]
    pub fn create(path: &str, data: impl Into<Vec<u8>>, kind: NodeKind) -> Self {
        Self::tree(TreeOperation::create(path, data, kind))
    }

    /// Creates a node with a time to live, as [`Session::create_with_ttl`] does.
    #[must_use]
    pub fn create_with_ttl(
        path: &str,
        data: impl Into<Vec<u8>>,
        kind: NodeKind,
        ttl: Duration,
    ) -> Self {
        let mode = WriteMode::Create(kind);
        Self::tree(TreeOperation::write(path, data, mode, Some(millis(ttl))))
    }

    /// Sets the value of a node that must exist. If `expected` is given, it must have that version.
    #[must_use]
    pub fn set(path: &str, data: impl Into<Vec<u8>>, expected: Option<u64>) -> Self {
        Self::tree(TreeOperation::set(path, data, expected))
    }

    /// Sets a node's value and its time to live, as [`Session::set_with_ttl`] does.
    #[must_use]
    pub fn set_with_ttl(
        path: &str,
        data: impl Into<Vec<u8>>,
        expected: Option<u64>,
        ttl: Option<Duration>,
    ) -> Self {
        let mode = WriteMode::Set { expected };
        Self::tree(TreeOperation::write(path, data, mode, ttl.map(millis)))
    }

    /// Requires that a node exists and, if `expected` is given, that it has this version. If it does not,
    /// the transaction is refused, whereas a failed [`Compare`] selects the other steps.
    #[must_use]
    pub fn check(path: &str, expected: Option<u64>) -> Self {
        Self::tree(TreeOperation::check(path, expected))
    }

    /// Deletes a node that must exist, and have no children. If `expected` is given, it must have that
    /// version.
    #[must_use]
    pub fn delete(path: &str, expected: Option<u64>) -> Self {
        Self::tree(TreeOperation::delete(path, expected))
    }
}

/// The result of a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TxnResult {
    /// Whether all comparisons have held. If not, the steps of [`Txn::otherwise`] were executed.
    pub succeeded: bool,
    /// The zxid of the transaction, which is now the `mzxid` of each node that it has written.
    pub zxid: Zxid,
    /// The outcome of each executed step, in order.
    pub outcomes: Vec<StepOutcome>,
    /// The paths of these steps.
    paths: Vec<String>,
}

impl TxnResult {
    /// Returns the node that the last [`Step::get`] of this path has found. Returns `None` if the node did
    /// not exist, or if no executed step has read it.
    #[must_use]
    pub fn node(&self, path: &str) -> Option<&FoundNode> {
        let mut steps = self.paths.iter().zip(&self.outcomes).rev();
        steps.find_map(|(read, outcome)| match outcome {
            StepOutcome::Read(found) if read == path => Some(found.as_ref()),
            _ => None,
        })?
    }

    /// Returns the path that the executed step at `index` has created, including the number of a sequential
    /// node. Returns `None` if it has created none.
    #[must_use]
    pub fn created(&self, index: usize) -> Option<String> {
        match self.outcomes.get(index)? {
            StepOutcome::Tree(TreeOutcome::Created { sequence }) => {
                Some(numbered(self.paths.get(index)?, *sequence))
            }
            _ => None,
        }
    }
}

impl Session {
    /// Executes a [`Txn`]. A failed comparison is no error: see [`TxnResult::succeeded`].
    ///
    /// # Errors
    ///
    /// Nothing has changed after any of these refusals:
    ///
    /// - [`Refusal::MultiRefused`](crate::Refusal::MultiRefused) names a refused step. Its index counts
    ///   through the steps of [`Txn::then`], and continues in those of [`Txn::otherwise`].
    /// - [`Refusal::GuardFailed`](crate::Refusal::GuardFailed): a guard does not hold.
    /// - [`Refusal::TooLarge`](crate::Refusal::TooLarge): it would write and read too much.
    /// - A rejection `upgrade-needed`: the leader has release 0.1.2 or an earlier one.
    pub async fn txn(&self, txn: Txn) -> Result<TxnResult, WriteError> {
        let paths =
            |steps: &[wire::Step]| Vec::from_iter(steps.iter().map(|it| it.path().to_owned()));
        let then = paths(&txn.txn.then);
        let otherwise = paths(&txn.txn.otherwise);
        let guards = self.guards.followed_by(txn.guards);
        let (zxid, outcome) = match self.request_with(Operation::from(txn.txn), guards).await {
            Err(WriteError::Refused(refusal)) if lacks_operation(&refusal) => {
                return Err(reply::Refusal::from(KernelRefusal::UpgradeNeeded).into());
            }
            replied => replied?,
        };
        let Outcome::Invoked(encoded) = outcome else {
            return Err(unexpected_reply(&outcome).into());
        };
        let reply = TxnReply::from_compact(&encoded).map_err(|error| unexpected_reply(&error))?;
        Ok(TxnResult {
            succeeded: reply.succeeded,
            zxid,
            outcomes: reply.outcomes,
            paths: if reply.succeeded { then } else { otherwise },
        })
    }
}
