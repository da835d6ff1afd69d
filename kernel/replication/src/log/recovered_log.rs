//! The state of a log from which consensus starts.

use std::collections::BTreeMap;

use ::bytes::Bytes;
use folkmoot_proto::entry::Entry;
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term, Zxid};

/// The content of the log when a server starts.
#[derive(Clone, Debug)]
pub struct RecoveredLog {
    /// Set if nothing was ever written to the log. A log that has lost all its records is not new:
    /// its server may have voted, and must not create the cluster a second time.
    pub is_new: bool,
    /// The term in the last durable hard state.
    pub term: Term,
    /// The vote in that hard state.
    pub vote: Option<ServerId>,
    /// The state that the log continues: the installed snapshot, or the checkpoint if the log was
    /// recycled up to it. None while the log begins with entry 1.
    pub base: Option<StateMeta>,
    /// The bootstrap entry's payload.
    pub bootstrap: Bytes,
    /// The last entry that the checkpoint contains. Later entries are delivered again as
    /// `Committed` once they are known to be committed.
    pub applied: LogIndex,
    /// The most recent entries after `base`, up to `cache_bytes_max`.
    pub recent: Vec<Entry>,
    /// The terms of all entries after `base`, in ascending order, as (first index of the run,
    /// term). Entries that are not in `recent` are read with `ReadLog` when they are needed.
    pub term_runs: Vec<(LogIndex, Term)>,
    /// The same for the entries up to `base` that are still on disk. A leader sends them to a peer
    /// in place of a snapshot.
    pub covered_runs: Vec<(LogIndex, Term)>,
    /// The last entry, or the index of `base` if no entry follows it.
    pub last_index: LogIndex,
    /// The last zxid in the log.
    pub last_zxid: Zxid,
    /// The entries after `base` with servers, in order (rule R45).
    pub servers: Vec<Entry>,
    /// Set if data below the durable mark was lost: entries up to this index may differ from those
    /// that were acknowledged. The server neither votes nor acknowledges until the log is repaired
    /// (rule R23). Recovery has already raised `term` above every term in which this server may
    /// have voted or acknowledged, because a lost vote cannot be repaired. This is why the log
    /// stores its term in several places (rule R24).
    pub damaged_up_to: Option<LogIndex>,
    /// Set if the cluster existed before this data directory: the server has lost its data, or was
    /// added later. It does not write entry 1 itself, so `bootstrap` is empty until that entry
    /// arrives.
    pub wiped: bool,
    /// Set once the other servers have confirmed that this is the server's first data directory
    /// (rule R21), or once the committed servers name the directory (rule R46). Until then, the
    /// server neither votes nor counts for a quorum: a former directory may have voted.
    pub admitted: bool,
    /// The first incarnation that each peer has reported.
    pub known_incarnations: BTreeMap<ServerId, Incarnation>,
}

impl RecoveredLog {
    /// Returns the log of a new data directory.
    #[must_use]
    pub fn empty() -> Self {
        Self {
            is_new: true,
            term: Term::ZERO,
            vote: None,
            base: None,
            bootstrap: Bytes::new(),
            applied: LogIndex::ZERO,
            recent: Vec::new(),
            term_runs: Vec::new(),
            covered_runs: Vec::new(),
            last_index: LogIndex::ZERO,
            last_zxid: Zxid::ZERO,
            servers: Vec::new(),
            damaged_up_to: None,
            wiped: false,
            admitted: false,
            known_incarnations: BTreeMap::new(),
        }
    }
}
