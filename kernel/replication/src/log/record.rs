//! The records that consensus writes to the log.

use folkmoot_proto::entry::Entry;
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term};

/// The id of a request to write records; increases by 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PersistId(pub u64);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogRecord {
    HardState {
        term: Term,
        /// The vote in that term.
        vote: Option<ServerId>,
    },
    /// The entry after the last one.
    Entry(Entry),
    /// Truncates the log after `last` (rule R24: by a record, without overwriting anything).
    Truncate { last: LogIndex },
    /// The log continues a snapshot, whose files are durable (rule R25).
    SnapshotInstalled {
        /// The position of the snapshot.
        meta: StateMeta,
    },
    /// A damaged log was repaired (rule R23).
    Repaired {
        /// Entries up to this one are valid again.
        up_to: LogIndex,
    },
    /// The other servers have confirmed this server's first incarnation, so it may vote (rule R21).
    Admitted,
    /// The first incarnation that a peer has reported. No other one of that peer is admitted (rule
    /// R21).
    PeerIncarnation {
        server: ServerId,
        incarnation: Incarnation,
    },
}
