//! Entries of the replicated log.

use bytes::Bytes;

use crate::{LogIndex, Term, Zxid};

/// An entry of the log. Its payload is encoded once: the same bytes are written to the disk and
/// sent to the other servers.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Entry {
    pub index: LogIndex,
    /// The term of the leader that appended it.
    pub term: Term,
    /// The last zxid up to and including this entry. An entry without transactions repeats the last
    /// zxid of the previous entry.
    pub last_zxid: Zxid,
    pub kind: EntryKind,
    pub payload: Bytes,
}

/// The type of an entry's payload. The discriminants are on disk: never reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[repr(u8)]
pub enum EntryKind {
    /// The first entry of a term, without a payload (Raft §8).
    NoOp = 1,
    /// Entry 1: a [`crate::bootstrap::Bootstrap`], with exactly the bytes of the operator's file.
    Bootstrap = 2,
    /// A [`crate::batch::Batch`].
    Batch = 3,
    /// The servers from this entry on: [`crate::servers::Servers`].
    Servers = 4,
}
