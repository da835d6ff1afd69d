//! The format of checkpoints and snapshots: the whole state as records, each with a key and a
//! value.
//!
//! Storage and network carry records as bytes; only `kernel/core` encodes and decodes them.

use bytes::Bytes;

use crate::{ClusterId, LogIndex, LogTime, Term, Zxid};

/// A record to write, or to delete if it has no value.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct RecordChange {
    /// A tag, and the fields of a key of this kind.
    pub key: Bytes,
    pub value: Option<Bytes>,
}

/// The position of a state in the log.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct StateMeta {
    pub cluster: ClusterId,
    /// The last applied entry.
    pub index: LogIndex,
    pub term: Term,
    /// The last applied transaction.
    pub zxid: Zxid,
    pub log_time: LogTime,
    /// The hash of the state (rule R27), by which a checkpoint is verified when it is loaded.
    pub state_hash: u64,
    /// The level of the encodings that the records can contain (rule R5).
    pub feature_level: u32,
    /// The bootstrap entry's payload (rule R21).
    pub bootstrap: Bytes,
    /// The payload of the last entry with servers; empty if they have never changed (rule R45).
    pub members: Bytes,
}
