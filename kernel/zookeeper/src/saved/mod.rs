//! Reads the files in which ZooKeeper 3.4 to 3.9 saves its tree.
//!
//! ZooKeeper writes a snapshot while it serves clients. So a snapshot is *fuzzy*: it contains all
//! transactions up to the zxid in its name, and parts of later ones. The logs complete it. A
//! [`Replay`] begins with a snapshot, applies the logs in their order, and returns the [`Tree`].
//! An [`export`] goes the other way.

pub mod export;
mod finding_kind;
mod log;
mod replay;
mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::{self, Read};

use folkmoot_proto::import::{CopiedNode, History};
use folkmoot_proto::zookeeper::{AclEntry, Identity, Life, permission};
use folkmoot_proto::{WallTime, Zxid, split_last};

pub use self::finding_kind::Kind;
pub use self::log::Incomplete;
pub use self::replay::Replay;
use crate::jute::{Malformed, Reader};

/// The size of the header of a file: four letters, a version and an unused id.
const HEADER_BYTES: usize = 16;

/// The nodes that ZooKeeper serves after a start from the same files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tree {
    /// The last transaction that the files contain, in whole or in part.
    pub zxid: i64,
    /// The nodes by ZooKeeper's paths, with `/`, `/zookeeper` and ephemeral nodes. Each has its
    /// parent. The usage of quotas and `/zookeeper/config` are as saved: ZooKeeper computes them
    /// again when it starts.
    pub nodes: BTreeMap<String, Node>,
    /// The open sessions, with their timeouts in milliseconds.
    pub sessions: BTreeMap<i64, i32>,
}

/// A node, with its stat as a client sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// `None` is the null value.
    pub data: Option<Vec<u8>>,
    /// As in the kernel, the open list (`world:anyone` with all permissions) is an empty one.
    pub acl: Vec<AclEntry>,
    pub life: Life,
    /// 0 unless a session owns the node.
    pub ephemeral_owner: i64,
    pub czxid: i64,
    pub mzxid: i64,
    pub pzxid: i64,
    /// Milliseconds since 1970.
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    /// The number of creations and deletions of children.
    pub cversion: i32,
    pub aversion: i32,
}

impl Node {
    /// Returns the node as an import reads it.
    #[must_use]
    pub fn into_copy(self, path: String, next_child: u32) -> CopiedNode {
        let history = History {
            czxid: Zxid(self.czxid.cast_unsigned()),
            mzxid: Zxid(self.mzxid.cast_unsigned()),
            pzxid: Zxid(self.pzxid.cast_unsigned()),
            ctime: WallTime(self.ctime.cast_unsigned()),
            mtime: WallTime(self.mtime.cast_unsigned()),
            version: self.version.cast_unsigned(),
            cversion: self.cversion.cast_unsigned(),
        };
        CopiedNode {
            path,
            data: self.data,
            acl: self.acl,
            acl_version: self.aversion.cast_unsigned(),
            history,
            life: Some(self.life),
            next_child: Some(next_child),
        }
    }
}

/// The reason why a file is of no use. The caller adds the name of the file, and the advice.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the file is not a {expected} of ZooKeeper")]
    Foreign { expected: &'static str },
    #[error("the snapshot is unfinished or cut off")]
    Unfinished,
    #[error("the snapshot is damaged: its checksum is wrong")]
    Checksum,
    /// The checksum is right, so the writer has another format.
    #[error("the record at byte {offset} has an unknown format")]
    Format { offset: u64 },
    #[error("the transaction at byte {offset} is damaged")]
    Damaged { offset: u64 },
    #[error("the transactions between {last:#x} and {next:#x} are missing")]
    Gap { last: i64, next: i64 },
    #[error("the access control list of {path} is in a later transaction than {last:#x}")]
    UnknownAcl { path: String, last: i64 },
}

/// Replaces `bytes` with the next `count` bytes, or with fewer at the end of the input. The memory
/// grows with the bytes that exist, not with a damaged `count`.
fn read_next(input: &mut dyn Read, count: usize, bytes: &mut Vec<u8>) -> io::Result<()> {
    bytes.clear();
    input.take(count as u64).read_to_end(bytes).map(drop)
}

/// Reads the header of a file, or as much of it as exists.
fn header(input: &mut dyn Read, magic: &[u8; 4], expected: &'static str) -> Result<Vec<u8>, Error> {
    let mut header = Vec::new();
    read_next(input, HEADER_BYTES, &mut header)?;
    match header.iter().zip(magic).all(|(byte, magic)| byte == magic) {
        true => Ok(header),
        false => Err(Error::Foreign { expected }),
    }
}

fn checksum(bytes: &[u8]) -> i64 {
    adler2::adler32_slice(bytes).into()
}

fn data(reader: &mut Reader<'_>) -> Result<Option<Vec<u8>>, Malformed> {
    Ok(reader.buffer()?.map(<[u8]>::to_vec))
}

fn acl(reader: &mut Reader<'_>) -> Result<Vec<AclEntry>, Malformed> {
    let entries = reader.list(|reader| {
        let permissions = reader.int()?.cast_unsigned();
        let scheme = reader.buffer()?.unwrap_or_default();
        Ok((permissions, scheme, reader.buffer()?.unwrap_or_default()))
    })?;
    if let [(permission::ALL, b"world", b"anyone")] = entries[..] {
        return Ok(Vec::new());
    }
    // ZooKeeper writes characters beyond U+FFFF as invalid UTF-8, and cannot read them back either.
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let entry = |(permissions, scheme, id)| AclEntry {
        permissions,
        identity: Identity {
            scheme: text(scheme),
            id: text(id),
        },
    };
    Ok(entries.into_iter().map(entry).collect())
}

/// Returns the path of the parent; `None` for the root.
fn parent(path: &str) -> Option<&str> {
    split_last(path).map(|(parent, _)| parent)
}

/// Returns the number of a node's next sequential child. ZooKeeper stores this number, and shows
/// twice as much, less the number of children, as `cversion`.
#[must_use]
pub fn next_child(cversion: u32, children: u32) -> u32 {
    cversion.wrapping_add(children) / 2
}

/// Returns [`next_child`] for each node of a [`Tree`], in their order.
#[must_use]
pub fn next_children(nodes: &BTreeMap<String, Node>) -> Vec<u32> {
    let mut children = BTreeMap::<&str, u32>::new();
    for parent in nodes.keys().filter_map(|path| parent(path)) {
        *children.entry(parent).or_default() += 1;
    }
    Vec::from_iter(nodes.iter().map(|(path, node)| {
        let count = children.get(path.as_str()).copied().unwrap_or(0);
        next_child(node.cversion.cast_unsigned(), count)
    }))
}
