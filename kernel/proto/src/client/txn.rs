//! Writes that depend on the nodes that they find: a put, and a transaction that compares, branches and
//! reads (rule R86). Since version 6.

use super::request::{FIXED_BYTES, tree_operation_bytes};
use super::{FoundNode, NodeKind, NodeWrite, TreeOperation, WriteMode};
use crate::Zxid;
use crate::reply::TreeOutcome;

/// Sets the value of a node, or creates it as a persistent one.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Put {
    pub path: String,
    pub data: Vec<u8>,
    /// Whether missing ancestors are created, as persistent nodes with empty values.
    pub parents: bool,
    pub ttl: NewTtl,
}

/// The time to live of a node after a [`Put`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum NewTtl {
    /// An existing node keeps its time to live, which begins again. A new node has none.
    Keep,
    Remove,
    Millis(u64),
}

/// A transaction that executes one of two lists of steps: all of its steps, or none.
///
/// If a step is refused, the index in [`Refusal::MultiRefused`](crate::reply::Refusal::MultiRefused)
/// counts through `then`, and continues in `otherwise`.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub struct Txn {
    /// They see the nodes before the first step.
    pub comparisons: Vec<Comparison>,
    /// The steps if all comparisons hold. Each sees the effects of those before it.
    pub then: Vec<Step>,
    pub otherwise: Vec<Step>,
}

/// A condition on one node.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Comparison {
    pub path: String,
    pub test: Test,
}

/// What a [`Comparison`] requires. The node's property stands on the left of the relation.
///
/// A missing node has the `czxid` and the `mzxid` 0. It has no version and no value, so that no relation
/// holds for these, not even [`Relation::NotEqual`].
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum Test {
    Exists(bool),
    Version(Relation, u64),
    Czxid(Relation, Zxid),
    Mzxid(Relation, Zxid),
    /// Values are ordered by their bytes.
    Value(Relation, Vec<u8>),
}

/// How a property of a node must relate to a given value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[non_exhaustive]
pub enum Relation {
    /// The property equals the given value.
    Equal,
    /// The property differs from the given value.
    NotEqual,
    /// The property is less than the given value.
    Less,
    /// The property is greater than the given value.
    Greater,
}

/// An operation in a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum Step {
    Tree(TreeOperation),
    Put(Put),
    /// Reads a node. It need not exist.
    Get {
        path: String,
    },
}

/// The reply to a [`Txn`], in the compact encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnReply {
    /// Whether all comparisons have held, so that `then` was executed.
    pub succeeded: bool,
    /// One for each executed step.
    pub outcomes: Vec<StepOutcome>,
}

/// The result of a step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StepOutcome {
    /// The result of a write or a check. A put has created or set its node.
    Tree(TreeOutcome),
    /// The node that a read has found, or `None` if there is none.
    Read(Option<FoundNode>),
}

impl Put {
    /// Creates a put without parents, which keeps a time to live.
    #[must_use]
    pub fn new(path: impl Into<String>, data: impl Into<Vec<u8>>) -> Self {
        Self {
            path: path.into(),
            data: data.into(),
            parents: false,
            ttl: NewTtl::Keep,
        }
    }

    /// Returns the operation that this put is if its node exists.
    #[must_use]
    pub fn into_set(self) -> TreeOperation {
        let mode = WriteMode::Set { expected: None };
        match self.ttl {
            NewTtl::Keep => TreeOperation::set(self.path, self.data, None),
            NewTtl::Remove => TreeOperation::write(self.path, self.data, mode, None),
            NewTtl::Millis(ttl) => TreeOperation::write(self.path, self.data, mode, Some(ttl)),
        }
    }

    /// Returns the operation that this put is if only its node is missing.
    #[must_use]
    pub fn into_create(self) -> TreeOperation {
        let kind = NodeKind::PERSISTENT;
        match self.ttl {
            NewTtl::Keep | NewTtl::Remove => TreeOperation::create(self.path, self.data, kind),
            NewTtl::Millis(ttl) => {
                TreeOperation::write(self.path, self.data, WriteMode::Create(kind), Some(ttl))
            }
        }
    }

    /// Returns an upper bound of the encoded size.
    pub(super) fn bytes(&self) -> usize {
        FIXED_BYTES + self.path.len() + self.data.len()
    }
}

impl Txn {
    /// Returns the steps of both lists, in the order of their indices.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.then.iter().chain(&self.otherwise)
    }

    /// Returns an upper bound of the encoded size.
    pub(super) fn bytes(&self) -> usize {
        let comparison_bytes = |comparison: &Comparison| match &comparison.test {
            Test::Value(_, value) => FIXED_BYTES + comparison.path.len() + value.len(),
            _ => FIXED_BYTES + comparison.path.len(),
        };
        let step_bytes = |step: &Step| match step {
            Step::Tree(operation) => tree_operation_bytes(operation),
            Step::Put(put) => put.bytes(),
            Step::Get { path } => FIXED_BYTES + path.len(),
        };
        let comparisons: usize = self.comparisons.iter().map(comparison_bytes).sum();
        comparisons + self.steps().map(step_bytes).sum::<usize>()
    }
}

impl Relation {
    /// Returns whether a node's property has this relation to the given value.
    #[doc(hidden)]
    #[must_use]
    pub fn holds<T: Ord + ?Sized>(self, property: &T, given: &T) -> bool {
        match self {
            Self::Equal => property == given,
            Self::NotEqual => property != given,
            Self::Less => property < given,
            Self::Greater => property > given,
        }
    }
}

impl Step {
    #[must_use]
    pub fn path(&self) -> &str {
        match self {
            Self::Tree(operation) => operation.path(),
            Self::Put(Put { path, .. }) | Self::Get { path } => path,
        }
    }
}

// A server of an earlier release passes the operations on as calls, with these payloads.
crate::compact_struct!(Put {
    path,
    data,
    parents,
    ttl
});
crate::compact_enum!(NewTtl { 1 = Keep, 2 = Remove, 3 = Millis(ttl) });
crate::compact_struct!(Txn {
    comparisons,
    then,
    otherwise
});
crate::compact_struct!(Comparison { path, test });
crate::compact_enum!(Test {
    1 = Exists(exists),
    2 = Version(relation, version),
    3 = Czxid(relation, zxid),
    4 = Mzxid(relation, zxid),
    5 = Value(relation, value),
});
crate::compact_enum!(Relation { 1 = Equal, 2 = NotEqual, 3 = Less, 4 = Greater });
crate::compact_enum!(Step { 1 = Tree(operation), 2 = Put(put), 3 = Get { path } });
crate::compact_enum!(TreeOperation {
    1 = Check { path, expected },
    2 = Create { path, data, kind },
    3 = Set { path, data, expected },
    4 = Delete { path, expected },
    5 = Write(write),
});
crate::compact_struct!(NodeKind {
    ephemeral,
    sequential
});
crate::compact_struct!(NodeWrite {
    path,
    data,
    mode,
    ttl_ms
});
crate::compact_enum!(WriteMode { 1 = Create(kind), 2 = Restore, 3 = Set { expected } });

// The log stores replies.
crate::compact_struct!(TxnReply {
    succeeded,
    outcomes
});
crate::compact_enum!(StepOutcome { 1 = Tree(outcome), 2 = Read(node) });
