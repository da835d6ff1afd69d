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
