//! Inputs, actions and errors of consensus.

use std::collections::BTreeMap;

use bytes::Bytes;
use folkmoot_proto::bootstrap::BootstrapError;
use folkmoot_proto::entry::Entry;
use folkmoot_proto::peer::{ConsensusMessage, ReadContext};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term, Zxid};

use crate::log::LogRecord;
use crate::state::FEATURE_LEVEL;

/// The id of a `Persist` action; increases by 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PersistId(pub u64);

/// The id of a [`LogReadRequest`]; increases by 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogReadId(pub u64);

/// The configuration of consensus. Durations are in milliseconds.
#[derive(Clone, Debug)]
pub struct ConsensusConfig {
    pub server: ServerId,
    /// The identity of its data directory.
    pub incarnation: Incarnation,
    /// A number that is unique to this run of the process (rule R20).
    pub run: u64,
    /// A follower waits between one and two election timeouts before it starts an election (Raft
    /// §5.2).
    pub election_timeout_ms: u64,
    /// The interval between two heartbeats of a leader.
    pub heartbeat_ms: u64,
    /// Maximum bytes of unacknowledged entries per follower.
    pub inflight_bytes_max: usize,
    /// Maximum bytes of recent entries kept in memory.
    pub cache_bytes_max: usize,
    /// Maximum bytes of entries in one append.
    pub append_bytes_max: usize,
    /// Maximum bytes of entries that were passed to execution and are not applied yet. A single
    /// entry may exceed it.
    pub unapplied_bytes_max: usize,
    /// The highest feature level that this server supports (rule R5).
    pub feature_level: u32,
}

impl ConsensusConfig {
    /// Returns the defaults, for servers a few milliseconds apart.
    #[must_use]
    pub fn new(server: ServerId, incarnation: Incarnation, run: u64) -> Self {
        Self {
            server,
            incarnation,
            run,
            election_timeout_ms: 500,
            heartbeat_ms: 50,
            inflight_bytes_max: 4 * 1024 * 1024,
            cache_bytes_max: 16 * 1024 * 1024,
            append_bytes_max: 1024 * 1024,
            unapplied_bytes_max: 16 * 1024 * 1024,
            feature_level: FEATURE_LEVEL,
        }
    }
}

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
    /// The last entry, or the index of `base` if no entry follows it.
    pub last_index: LogIndex,
    /// The last zxid in the log.
    pub last_zxid: Zxid,
    /// The entries after `base` with servers, in order (rule R45).
    pub members: Vec<Entry>,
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
            last_index: LogIndex::ZERO,
            last_zxid: Zxid::ZERO,
            members: Vec::new(),
            damaged_up_to: None,
            wiped: false,
            admitted: false,
            known_incarnations: BTreeMap::new(),
        }
    }

    /// Uses the bootstrap file as the payload of entry 1 if the log does not have that entry.
    /// Returns whether entry 1 must be appended.
    pub(super) fn bootstrap(&mut self, payload: &Bytes) -> Result<bool, RecoverError> {
        if self.wiped {
            return Ok(false);
        }
        if self.is_new {
            assert!(
                self.last_index == LogIndex::ZERO
                    && (self.term, self.vote) == (Term::ZERO, None)
                    && self.damaged_up_to.is_none(),
                "a log that is marked as new has term {}, vote {:?}, last entry {}, damage up to {:?}",
                self.term,
                self.vote,
                self.last_index,
                self.damaged_up_to,
            );
        } else if !self.bootstrap.is_empty() {
            return Ok(false);
        } else if self.damaged_up_to.is_none() {
            return Err(RecoverError::BeginningLost { term: self.term });
        }
        self.bootstrap = payload.clone();
        Ok(self.is_new)
    }
}

/// The reason consensus cannot continue a log. The server must not start.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The bootstrap entry does not list the servers.
    #[error("the first entry of the log is invalid: {0}")]
    Bootstrap(#[from] BootstrapError),
    #[error("server {server} is not a voter of this cluster, whose voters are {voters:?}")]
    UnknownServer {
        server: ServerId,
        voters: Vec<ServerId>,
    },
    /// Entry 1 is missing, although the log is not marked as damaged.
    #[error(
        "the log has reached term {term}, but its first entry is missing: move the data directory \
         away, and start the server again; it then follows without a vote"
    )]
    BeginningLost {
        /// The log's term.
        term: Term,
    },
    #[error("the recovered log is inconsistent: {what}")]
    Inconsistent { what: &'static str },
}

/// A batch that execution proposes. It is appended only if it follows the last appended zxid (rule
/// R3).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProposedBatch {
    /// The term in which it was executed.
    pub term: Term,
    /// The last zxid of the state on which it was executed.
    pub base_zxid: Zxid,
    /// The last zxid in the batch.
    pub last_zxid: Zxid,
    /// The encoded [`folkmoot_proto::batch::Batch`].
    pub payload: Bytes,
}

/// The reason a batch was not appended. Execution then discards its overlay (rule R3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeRefused {
    #[error("this server does not lead term {term}")]
    NotLeading { term: Term },
    /// An earlier batch was refused, so this one does not follow the last appended entry.
    #[error("the batch follows zxid {base}, but the last appended zxid is {last}")]
    Chain { base: Zxid, last: Zxid },
    /// The queues to the disk or the peers are full, or leadership is being transferred.
    #[error("the queues to the disk and the peers are full, or leadership is being transferred")]
    Full,
}

/// A request for the entries `from..=to` of the log on disk, up to `bytes_max` bytes, but at least
/// one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogReadRequest {
    pub id: LogReadId,
    pub from: LogIndex,
    pub to: LogIndex,
    pub bytes_max: usize,
}

/// Entries that were read from the log on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRead {
    pub id: LogReadId,
    /// The requested entries, in order; possibly fewer than requested. Empty if the log no longer
    /// has the first one.
    pub entries: Vec<Entry>,
}

/// An action that the shell must carry out, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send a message to a peer. It may be lost.
    Send {
        to: ServerId,
        message: ConsensusMessage,
    },
    /// Write records to the log, in order, and call `handle_durable` once they are on disk.
    Persist {
        id: PersistId,
        records: Vec<LogRecord>,
    },
    /// Read entries from disk, and pass them to `handle_log_read`.
    ReadLog(LogReadRequest),
    /// Pass an event to execution.
    ToExecution(ConsensusEvent),
    /// Discard the snapshot that was passed to `snapshot_installed`, because the log does not need
    /// it.
    DiscardSnapshot { meta: StateMeta },
    /// The servers have changed, or other ones were committed: see
    /// [`Consensus::members`](super::Consensus::members).
    ServersChanged,
    /// Stop the process: another data directory has taken the place of this one (rule R46).
    Replaced,
    /// For operators: a peer has recorded another incarnation of this server, so this server
    /// neither votes nor counts for a quorum until it has joined again (rules R21, R46).
    NotAdmitted { by: ServerId },
    /// For operators: a voting peer lacks entries that it had acknowledged. Its data directory was
    /// restored from an old copy, or its disk reports writes as synced that are not. Acknowledged
    /// writes may be lost.
    AcknowledgedLost {
        by: ServerId,
        /// The last entry that the peer had acknowledged.
        acknowledged: LogIndex,
        /// The last entry that the peer may still have.
        left: LogIndex,
    },
    /// Check whether the process of a silent leader still runs. If its host refuses packets for its
    /// port, call `handle_leader_ended`.
    CheckLeader { leader: ServerId, term: Term },
    /// Send a snapshot to a peer: it needs entries that the log no longer has.
    SnapshotNeeded { to: ServerId, term: Term },
    /// Keep the log after this entry for a peer that is catching up, within the log's size limit,
    /// even if checkpoints cover it. None if no peer needs entries.
    KeepLogAfter(Option<LogIndex>),
}

impl From<ConsensusEvent> for Action {
    fn from(event: ConsensusEvent) -> Self {
        Self::ToExecution(event)
    }
}

/// An event for execution, which handles all of them in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsensusEvent {
    /// These entries are committed, and durable on this server (rule R17). Delivery pauses at
    /// `unapplied_bytes_max` until `handle_applied` makes room.
    Committed {
        /// In order, without gaps.
        entries: Vec<Entry>,
    },
    /// This server has become leader.
    Elected {
        term: Term,
        /// The no-op entry that begins the term. Nothing is executed before it is applied (rule
        /// R4).
        first_index: LogIndex,
    },
    /// This server no longer leads that term.
    Deposed { term: Term },
    /// Whether this leader may accept client writes. They are refused while too few servers have
    /// disk space for them, and allowed when a term begins.
    WritesAllowed { term: Term, allowed: bool },
    /// This server follows another leader, or none. The leader may be this server itself.
    LeaderChanged {
        term: Term,
        /// None if no leader is known.
        leader: Option<ServerId>,
    },
    /// A proposed batch was not appended (rule R3). The leader executes nothing until it has
    /// applied `last_appended`, the last entry that it appended in this term.
    ProposeRefused {
        reason: ProposeRefused,
        /// The term of the batch.
        term: Term,
        last_appended: LogIndex,
    },
    /// Reads of this barrier can be served once `index` is applied (rule R20).
    ReadReady {
        context: ReadContext,
        index: LogIndex,
    },
    /// The barrier failed, usually because the leader changed. Request a new one with a new
    /// context.
    ReadLost { context: ReadContext },
    /// The snapshot that was passed to `snapshot_installed` replaces the state, because the log now
    /// names it. Later events follow on the snapshot's state.
    SnapshotInstalled { meta: StateMeta },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Requests pre-votes, without raising the term.
    PreCandidate,
    Candidate,
    Leader,
}

/// The state of consensus, for operators and for invariant checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsensusStatus {
    pub role: Role,
    pub term: Term,
    pub leader: Option<ServerId>,
    pub last_index: LogIndex,
    /// The last entry that is durable on this server.
    pub durable_index: LogIndex,
    pub commit_index: LogIndex,
    /// Set if its votes and acknowledgements count (rules R21, R23).
    pub may_vote: bool,
    pub voters: Vec<ServerId>,
    /// Empty unless this server leads.
    pub peers: Vec<PeerProgress>,
}

/// The leader's record of one peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerProgress {
    pub server: ServerId,
    /// The last entry known to be durable on the peer.
    pub match_index: LogIndex,
    /// Milliseconds since the leader sent the newest heartbeat or append that the peer has answered
    /// in this term.
    pub last_contact_ms: Option<u64>,
    /// The last entry that the peer has applied, as it reported in its last answer to a heartbeat.
    pub applied_index: Option<LogIndex>,
}
