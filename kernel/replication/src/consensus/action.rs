//! Inputs, actions and errors of consensus.

use bytes::Bytes;
use folkmoot_proto::bootstrap::BootstrapError;
use folkmoot_proto::entry::Entry;
use folkmoot_proto::peer::{ConsensusMessage, ReadContext};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::servers::FEATURE_LEVEL;
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term, Zxid};

use crate::log::{CommitMark, LogRecord, PersistId, RecoveredLog};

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
    /// On a quick network, a follower waits between one and two election timeouts before it starts an
    /// election (Raft §5.2). Longer round trips extend that.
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
    /// A further limit for the recent and for the unapplied entries, from the host's memory (rule R51).
    pub allowance_bytes: usize,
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
            allowance_bytes: usize::MAX,
            feature_level: FEATURE_LEVEL,
        }
    }
}

/// Uses the bootstrap file as the payload of entry 1 if the log does not have that entry.
/// Returns whether entry 1 must be appended.
pub(super) fn use_bootstrap(log: &mut RecoveredLog, payload: &Bytes) -> Result<bool, RecoverError> {
    if log.wiped {
        return Ok(false);
    }
    if log.is_new {
        let has_past = log.last_index > LogIndex::ZERO
            || (log.term, log.vote) != (Term::ZERO, None)
            || log.damaged_up_to.is_some();
        if has_past {
            let what = "it is marked as new, but has a term, a vote, entries or damage";
            return Err(RecoverError::Inconsistent { what });
        }
    } else if !log.bootstrap.is_empty() {
        return Ok(false);
    } else if log.damaged_up_to.is_none() {
        return Err(RecoverError::BeginningLost { term: log.term });
    }
    log.bootstrap = payload.clone();
    Ok(log.is_new)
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
    /// Replace the commit mark, and call `handle_marked` once a later process would read it. With
    /// `sync`, it must be on disk by then (rule R77).
    WriteMark { mark: CommitMark, sync: bool },
    /// Read entries from disk, and pass them to `handle_log_read`.
    ReadLog(LogReadRequest),
    /// Pass an event to execution.
    ToExecution(ConsensusEvent),
    /// Discard the snapshot that was passed to `snapshot_installed`, because the log does not need
    /// it.
    DiscardSnapshot { meta: StateMeta },
    /// The servers have changed, or other ones were committed: see
    /// [`Consensus::servers`](super::Consensus::servers).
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
    /// Milliseconds since the peer's last answer as a voting server in this term.
    pub last_contact_ms: Option<u64>,
    /// Whether that answer is so recent that the peer counts as working.
    pub is_up: bool,
    /// Without such a contact, the milliseconds for which the leader has waited for an answer.
    pub awaited_ms: Option<u64>,
    /// The last entry that the peer has applied, as it reported in its last answer to a heartbeat.
    pub applied_index: Option<LogIndex>,
}
