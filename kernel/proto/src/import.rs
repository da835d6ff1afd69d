//! The arguments and replies of the operations with which `folkmoot import` copies the nodes of a
//! ZooKeeper. Since feature level 2.
//!
//! An operation has at most [`ITEMS_MAX`] items. A reply is a sequence of items in the compact
//! encoding, without a count. All paths are the kernel's, within [`ROOT`](crate::zookeeper::ROOT).

use crate::client::Stat;
use crate::codec::{Compact, DecodeError, Input};
use crate::zookeeper::{AclEntry, Life};
use crate::{WallTime, Zxid};

/// Items in a call. The leader executes that many within a few milliseconds.
pub const ITEMS_MAX: usize = 1000;
/// The highest zxid to which an import advances. ZooKeeper's zxids are signed, and each restore of a
/// backup skips further ones.
pub const ZXID_MAX: Zxid = Zxid(1 << 61);

/// The parent of the [`Record`]s. Since feature level 3.
pub const IMPORTS: &str = "/folkmoot/imports";
/// The child of a record with its marks: hashes of facts about single nodes, as a JSON array.
pub const MARKS: &str = "marks";
/// Marks of a record. They take at most a third of the smallest transaction.
pub const MARKS_MAX: usize = 16_384;
/// The number of ZooKeeper's epochs that the cluster skips. Clients that are still connected to
/// ZooKeeper see its later zxids, and each election begins an epoch, also while it is shut down.
const EPOCHS_SKIPPED: u64 = 16;

/// Returns the zxid above which the cluster continues after the import of a source at `zxid`.
#[must_use]
pub fn floor_above(zxid: Zxid) -> Zxid {
    Zxid(((zxid.0 >> 32) + EPOCHS_SKIPPED).saturating_mul(1 << 32))
}

/// The fields of a stat that follow from the past of a node.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub struct History {
    pub czxid: Zxid,
    pub mzxid: Zxid,
    pub pzxid: Zxid,
    pub ctime: WallTime,
    pub mtime: WallTime,
    /// The bits of ZooKeeper's signed number, as for `cversion`.
    pub version: u32,
    pub cversion: u32,
}

impl History {
    /// Returns the fields as ZooKeeper's clients see them.
    #[must_use]
    pub fn from_stat(stat: &Stat) -> Self {
        Self {
            czxid: stat.czxid,
            mzxid: stat.mzxid,
            pzxid: stat.pzxid,
            ctime: stat.ctime,
            mtime: stat.mtime,
            version: stat.version as u32,
            cversion: stat.cversion as u32,
        }
    }

    #[must_use]
    pub fn last_zxid(&self) -> Zxid {
        self.czxid.max(self.mzxid).max(self.pzxid)
    }
}

/// A node of ZooKeeper that belongs to no session.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub struct CopiedNode {
    pub path: String,
    /// `None` is the null value.
    pub data: Option<Vec<u8>>,
    /// An empty list is open to everybody.
    pub acl: Vec<AclEntry>,
    pub acl_version: u32,
    pub history: History,
    /// `None` keeps the life that an earlier copy of the same node has.
    pub life: Option<Life>,
    /// The number of the next sequential child. `None` until the children are copied.
    pub next_child: Option<u32>,
}

impl CopiedNode {
    /// Describes an exact copy of the node.
    #[must_use]
    pub fn as_present(&self) -> Present {
        Present {
            has_same_value: true,
            has_same_acl: true,
            is_ephemeral: false,
            acl_version: self.acl_version,
            history: self.history,
            life: self.life.unwrap_or_default(),
            next_child: self.next_child.unwrap_or_default(),
        }
    }

    /// Returns an upper bound of the bytes that the node adds to a transaction: it has up to three
    /// effects, each with the path.
    #[must_use]
    pub fn transaction_bytes(&self) -> usize {
        let entry = |entry: &AclEntry| 16 + entry.identity.scheme.len() + entry.identity.id.len();
        let acl: usize = self.acl.iter().map(entry).sum();
        256 + 3 * self.path.len() + self.data.as_ref().map_or(0, Vec::len) + acl
    }
}

/// A node that differs from its [`CopiedNode`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The position in the call.
    pub index: u32,
    /// `None` if the node does not exist.
    pub present: Option<Present>,
}

/// A node as it is in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Present {
    pub has_same_value: bool,
    pub has_same_acl: bool,
    pub is_ephemeral: bool,
    pub acl_version: u32,
    pub history: History,
    pub life: Life,
    pub next_child: u32,
}

impl Present {
    #[must_use]
    pub fn seen(&self) -> Seen {
        Seen {
            czxid: self.history.czxid,
            mzxid: self.history.mzxid,
            version: self.history.version,
            acl_version: self.acl_version,
        }
    }
}

/// The numbers of a node, one of which changes with each write to it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub struct Seen {
    pub czxid: Zxid,
    pub mzxid: Zxid,
    pub version: u32,
    pub acl_version: u32,
}

/// The imports of one source to one path: the value of a node below [`IMPORTS`], as JSON.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct Record {
    /// The name of the node, which the first import chooses.
    pub id: u64,
    /// The session of the last import.
    pub run: u64,
    /// The top of the copy.
    pub root: String,
    /// The highest zxid of the source whose import has begun.
    pub begun: Zxid,
    /// The highest zxid of the source that was copied completely.
    pub finished: Zxid,
    /// The cluster's zxid when the last import began to examine the subtree.
    pub checked: Zxid,
}

impl Record {
    #[must_use]
    pub fn path(&self) -> String {
        format!("{IMPORTS}/{}", self.id)
    }

    /// Returns whether the copy has nodes in common with the subtree at `root`.
    #[must_use]
    pub fn overlaps(&self, root: &str) -> bool {
        let rest = root
            .strip_prefix(&self.root)
            .or(self.root.strip_prefix(root));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

/// A change of one node. Within the copy, it leaves the stat of the parent as it is.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum Step {
    Create {
        node: CopiedNode,
        /// Whether the node was deleted here, and therefore gets the zxid of the transaction.
        is_revived: bool,
    },
    Change {
        node: CopiedNode,
        seen: Seen,
        /// Whether the source has deleted the node and created another one.
        is_successor: bool,
    },
    Delete {
        path: String,
        seen: Seen,
    },
    /// Sets the life of the node that was created at `ctime`.
    Limit {
        path: String,
        ctime: WallTime,
        life: Life,
    },
}

impl Step {
    #[must_use]
    pub fn path(&self) -> &str {
        match self {
            Self::Create { node, .. } | Self::Change { node, .. } => &node.path,
            Self::Delete { path, .. } | Self::Limit { path, .. } => path,
        }
    }

    #[must_use]
    pub fn node(&self) -> Option<&CopiedNode> {
        match self {
            Self::Create { node, .. } | Self::Change { node, .. } => Some(node),
            Self::Delete { .. } | Self::Limit { .. } => None,
        }
    }
}

/// Steps of an import, which succeed together with the update of its record (rule R65).
///
/// A node that is not as the import has seen it causes the refusal of an ordinary write. If another
/// import has written to the subtree since the check, the refusal is `NodeExists` for its record.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub struct Apply {
    /// `None` only checks the feature level and the right to import.
    pub record: Option<Record>,
    /// `None` keeps the record's marks.
    pub marks: Option<Vec<u64>>,
    pub steps: Vec<Step>,
}

/// The side on which clients write to a subtree (rule R75).
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    serde::Serialize,
    serde::Deserialize,
)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Side {
    Cluster,
    /// The cluster refuses the writes of clients.
    ZooKeeper,
}

/// ZooKeeper's subtree as an import has read it.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    serde::Serialize,
    serde::Deserialize,
)]
#[non_exhaustive]
pub struct Original {
    /// ZooKeeper's path of the top.
    pub path: String,
    /// At most [`MARKS_MAX`] hashes, of the whole and of its parts.
    pub hashes: Vec<u64>,
    /// Whether the source has shown its containers and TTL nodes, as only files do.
    pub shows_life: bool,
}

impl Original {
    #[must_use]
    pub fn new(path: &str, hashes: Vec<u64>, shows_life: bool) -> Self {
        Self {
            path: path.to_owned(),
            hashes,
            shows_life,
        }
    }
}

/// A change of the side that owns a subtree (rule R75).
#[derive(
    Clone,
    Default,
    Debug,
    PartialEq,
    Eq,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    serde::Serialize,
    serde::Deserialize,
)]
#[serde(default)]
#[non_exhaustive]
pub struct Transfer {
    pub root: String,
    /// The subtrees below the root that stay with their sides.
    pub except: Vec<String>,
    /// `None` only checks the feature level and the permissions.
    pub to: Option<Side>,
    /// `None` keeps the recorded one.
    pub original: Option<Original>,
}

impl Transfer {
    #[must_use]
    pub fn new(root: &str, to: Option<Side>) -> Self {
        Self {
            root: root.to_owned(),
            to,
            ..Self::default()
        }
    }
}

impl Apply {
    /// Returns the path on which a step needs `write`. The right to the copy covers the creation of
    /// its empty parents.
    #[must_use]
    pub fn guarded_path<'a>(&'a self, step: &'a Step) -> &'a str {
        if let (Some(record), Step::Create { node, .. }) = (&self.record, step)
            && record
                .root
                .strip_prefix(&node.path)
                .is_some_and(|rest| rest.starts_with('/'))
            && node.data.as_ref().is_none_or(Vec::is_empty)
            && (node.history, node.life) == (History::default(), None)
        {
            return &record.root;
        }
        step.path()
    }
}

/// Decodes the items of a call or of its reply.
///
/// # Errors
///
/// An item is invalid, or there are more than [`ITEMS_MAX`].
pub fn decode_items<T: Compact>(payload: &[u8]) -> Result<Vec<T>, DecodeError> {
    let (mut input, mut items) = (Input::new(payload), Vec::new());
    while !input.is_empty() && items.len() < ITEMS_MAX {
        items.push(T::decode(&mut input)?);
    }
    input.finish().map(|()| items)
}

crate::compact_struct!(History {
    czxid,
    mzxid,
    pzxid,
    ctime,
    mtime,
    version,
    cversion,
});
crate::compact_struct!(CopiedNode {
    path,
    data,
    acl,
    acl_version,
    history,
    life,
    next_child,
});
crate::compact_struct!(Difference { index, present });
crate::compact_struct!(Present {
    has_same_value,
    has_same_acl,
    is_ephemeral,
    acl_version,
    history,
    life,
    next_child,
});
crate::compact_struct!(Seen {
    czxid,
    mzxid,
    version,
    acl_version
});
crate::compact_struct!(Record {
    id,
    run,
    root,
    begun,
    finished,
    checked
});
crate::compact_struct!(Apply {
    record,
    marks,
    steps
});
crate::compact_enum!(Step {
    1 = Create { node, is_revived },
    2 = Change { node, seen, is_successor },
    3 = Delete { path, seen },
    4 = Limit { path, ctime, life },
});
