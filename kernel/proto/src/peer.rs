//! The frames between servers.
//!
//! A server sends to another one on two streams: one for entries and forwarded work, and one with priority
//! for signs of life: see [`PeerMessage::is_ordered`]. Each stream is ordered, but messages on one can
//! overtake those on the other, and any message can be lost with the connection.

use crate::access::Credential;
use crate::client::{
    NotAdmitted, PluginLogQuery, ReadOutcome, ReadRefusal, RecordingPart, Request, ServerStatus,
};
use crate::entry::Entry;
use crate::handshake::Version;
use crate::health::ServerHealth;
use crate::partition::{LoadsQuery, PartitionLoad, RangeSamples};
use crate::record::StateMeta;
use crate::servers::{ChangeRefused, ServerChange};
use crate::session::ClientProcess;
use crate::{
    ClusterId, ConnEpoch, Digest, Incarnation, LogIndex, ReadId, RequestId, SecretHash, ServerId,
    SessionId, Term, Tick, Zxid,
};

/// The first frame on every stream between servers.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct PeerHello {
    /// A peer of another cluster is refused.
    pub cluster: ClusterId,
    /// The digest of the bootstrap entry. A peer with another one is refused.
    pub bootstrap: Digest,
    /// The sender, which must match the certificate.
    pub from: ServerId,
    pub incarnation: Incarnation,
    pub purpose: StreamPurpose,
    /// The sender's address for other servers, from its configuration. A receiver whose log ends
    /// before the sender joined the cluster can thus answer. `None` from a server that uses version
    /// 1.
    pub address: Option<String>,
    /// The highest feature level that the sender supports (rule R5). `None` from a server that uses
    /// version 1, which cannot read an entry with servers either.
    pub feature_level: Option<u32>,
}

/// The frame after the hello on the ordered and the priority stream, since version 3. It lets the
/// receiver recognise a copy of the sender's data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct PeerProcess {
    /// The number of starts on the data directory, including this one.
    pub starts: u64,
    /// A random number that differs for each start.
    pub run: u64,
}

#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub enum StreamPurpose {
    /// Appends and forwarded work, in order.
    Ordered,
    /// Votes, heartbeats and their answers.
    Priority,
    /// A single snapshot.
    Snapshot,
    /// Only the hello and the process, from a server that can send its messages on the receiver's
    /// connection. Since version 5.
    Greeting,
}

/// A frame between servers.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum PeerMessage {
    Consensus(ConsensusMessage),
    Execution(ExecutionMessage),
    /// The size up to which the sender has memory for the state. Since version 3.
    Room {
        state_bytes_max: u64,
    },
    /// Requests a `Report`, for a client of the sender. Since version 3.
    AskReport {
        round: u64,
    },
    /// The sender's status and health, with the round of the request. Since version 3.
    Report(Box<(u64, ServerStatus, ServerHealth)>),
    /// Since version 4.
    Fitness(Fitness),
    /// The hash of the sender's present key, and the revoked keys of servers. It is sent on each new
    /// connection, and after each change. Since version 4.
    Keys {
        own: Digest,
        revoked: Vec<Digest>,
    },
    /// In place of `Fitness`, since version 5. It also names the servers whose messages arrive at the sender.
    Health(Box<(Fitness, Latencies, Vec<ServerId>)>),
    /// In place of `Health`, since version 6.
    HealthReport(Box<HealthReport>),
    /// The authorities of the sender's ports. It is sent on each new connection, and after each change.
    /// Since version 6.
    Trust(Vec<crate::trust::PortTrust>),
    /// The request of an operator who has reached only the sender. Since version 6.
    RelayChange(Box<RelayedChange>),
    /// The reply to the `RelayChange` with this number. Since version 6.
    RelayedResult {
        number: u64,
        result: Box<Result<ServerId, ChangeRefused>>,
    },
}

/// A request that the operator's server has permitted and logged, and sends to the leader (rule R54).
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct RelayedChange {
    /// Chosen by the sender; the reply repeats it.
    pub number: u64,
    pub credential: Credential,
    /// The version of the access document that the sender has applied, if there is one.
    pub document: Option<u64>,
    pub request: LeaderRequest,
}

/// An operator's request that only the leader can carry out.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum LeaderRequest {
    Change(ServerChange),
    /// To this server, or to any other one.
    Transfer(Option<ServerId>),
}

/// The health of a server, for its peers (rule R69).
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct HealthReport {
    pub fitness: Fitness,
    pub latencies: Latencies,
    /// The servers whose messages arrive at the sender.
    pub links: Vec<ServerId>,
    /// The round trip within which the sender reaches a majority of the voters, if it reaches one.
    pub round_trip_ms: Option<u64>,
}

/// How quick a server is (rule R69).
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Latencies {
    /// The longest present wait for its disk, its execution or a commit. None if it can take no clients.
    pub delay_ms: Option<u64>,
    /// The time of the last write to its log, or of the present one if that is longer.
    pub latest_ms: u64,
    /// The mean time of its recent writes.
    pub mean_ms: u64,
    /// The longest recent stall of its disk or its execution that has ended.
    pub spike_ms: u64,
}

/// How well a server can take clients and the leadership. It tells all peers four times a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Fitness {
    pub commit: LogIndex,
    /// It has a leader, and no fault that has lasted.
    pub serves: bool,
    /// It also has no recent delay.
    pub is_well: bool,
    /// It has not compiled or loaded all components that are in use.
    pub is_loading: bool,
}

impl PeerMessage {
    /// Returns whether the ordered stream carries the message. Otherwise, the priority stream does.
    #[must_use]
    pub fn is_ordered(&self, version: Version) -> bool {
        match self {
            Self::Consensus(message) => matches!(message, ConsensusMessage::Append { .. }),
            // An earlier server takes any acknowledgement of a touch for the answer to a probe. If that
            // overtook the entries with its requests, it would have them sent again (rule R2).
            Self::Execution(message) => version < Version::V6 || !message.is_sign_of_life(),
            _ => false,
        }
    }
}

/// A message between the consensus state machines of two servers (Raft, with extensions from
/// Ongaro's thesis).
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum ConsensusMessage {
    /// A candidate requests a vote. In a pre-vote it asks whether it would get one, before it
    /// raises its term (thesis §9.6).
    VoteRequest {
        /// The term in which the candidate would lead.
        term: Term,
        pre: bool,
        /// The last entry of the candidate.
        last_index: LogIndex,
        last_term: Term,
        /// Whether the leader requested the election (thesis §3.10). If so, servers vote although
        /// they are in contact with a leader.
        transfer: bool,
    },
    VoteReply {
        /// The voter's term or, for a granted pre-vote, the requested one.
        term: Term,
        pre: bool,
        granted: bool,
    },
    /// Entries of the leader (Raft §5.3).
    Append {
        term: Term,
        /// The index of the entry before `entries`.
        prev_index: LogIndex,
        prev_term: Term,
        /// The commit index, but at most what the follower has acknowledged (rule R18).
        commit: LogIndex,
        /// The leader's latest quorum round; the reply repeats it.
        round: u64,
        /// In order; can be empty.
        entries: Vec<Entry>,
    },
    /// The reply to `Append`. It acknowledges only durable entries (rule R17).
    AppendReply {
        term: Term,
        /// The round of the request.
        round: u64,
        /// The last entry that is durable and matches the leader's log, or the position of a
        /// conflict.
        result: Result<LogIndex, AppendConflict>,
        /// Whether the reply counts towards a quorum. A server that lost data replies only to
        /// receive the missing entries, and its replies do not count (rules R21, R23).
        is_voting: bool,
        /// Whether the follower has committed these entries, and needs no commit index for them
        /// (rule R48). `None` from a server of the former version.
        is_committed: Option<bool>,
    },
    /// The leader's heartbeat. Its rounds also confirm touches and reads (rules R16, R20).
    Heartbeat {
        term: Term,
        commit: LogIndex,
        round: u64,
        /// The last entry on the leader's disk, if the leader and the receiver are a quorum (rule
        /// R48).
        durable: Option<LogIndex>,
    },
    HeartbeatReply {
        term: Term,
        /// The round of the request.
        round: u64,
        /// The last entry that matches the leader's log, durable or not. With it, the leader
        /// detects appends that were lost with a stream.
        verified: LogIndex,
        is_voting: bool,
        /// The last entry that the sender has applied; `None` from a server that does not follow
        /// the receiver, and from one that uses version 1.
        applied: Option<LogIndex>,
    },
    /// The leader asks the receiver to begin an election immediately (thesis §3.10).
    TimeoutNow { term: Term },
    /// A follower requests a read barrier (Raft §8, thesis §6.4).
    ReadRequest {
        term: Term,
        context: ReadContext,
        /// Whether the request counts as the sender's confirmation of the leader of `term` (rule R20).
        /// `None` from a server that uses version 1.
        is_voting: Option<bool>,
    },
    /// The reply to `ReadRequest`. A state that includes `index` reflects every write acknowledged
    /// before the request.
    ReadReply {
        term: Term,
        context: ReadContext,
        /// The read index, or `None` if the sender no longer leads.
        index: Option<LogIndex>,
    },
    /// A server with an empty log asks the others to confirm its data directory (rule R21).
    IdentityRequest { incarnation: Incarnation },
    /// The reply to `IdentityRequest`, sent once the record of the incarnation is durable.
    IdentityReply {
        /// The first incarnation of the requesting server that the sender recorded.
        known: Incarnation,
    },
    /// The follower's disk is too full for writes of clients. The follower sends this with each
    /// reply to a heartbeat until there is space again.
    NoRoom { term: Term },
    /// A server whose data directory has never voted asks the leader to make it a part of the
    /// cluster (rule R46). It sends this with each reply to a heartbeat until its votes count.
    Join {
        term: Term,
        incarnation: Incarnation,
    },
}

/// A mismatch between the logs of follower and leader (Raft §5.3, with fast backup).
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct AppendConflict {
    /// The `prev_index` of the request.
    pub prev_index: LogIndex,
    /// The term of the follower's entry there, or `None` if its log is shorter.
    pub term: Option<Term>,
    /// The first index of that term, or the index after the follower's last entry.
    pub first_index: LogIndex,
}

/// The id of a read barrier, unique across restarts (rule R20).
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub struct ReadContext {
    pub server: ServerId,
    /// A number that differs for each start of that server.
    pub run: u64,
    pub sequence: u64,
}

/// The id of a client's stream that is to be attached to a server. It lets the leader recognise a
/// repeated request, and attach the stream once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct AttachAttempt {
    /// A number that differs for each start of the server.
    pub run: u64,
    /// The number of the stream, unique within the run.
    pub stream: u64,
}

/// A message between the execution state machines of two servers. Messages arrive in order, except for the
/// signs of life of clients, and can be lost with the stream.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum ExecutionMessage {
    /// Ignored by a server that does not lead.
    ToLeader(LeaderMessage),
    ToFrontend(FrontendMessage),
    /// The hash of the sender's state after a certain entry (rule R27).
    StateHash {
        index: LogIndex,
        /// The last transaction in that state.
        zxid: Zxid,
        hash: u64,
    },
}

impl ExecutionMessage {
    /// Returns whether the message shows that clients or their server are alive, or acknowledges that. A touch
    /// without sessions can be a probe, which must stay behind the requests that it asks about (rule R2).
    #[must_use]
    pub fn is_sign_of_life(&self) -> bool {
        match self {
            Self::ToLeader(touch @ LeaderMessage::Touch { sessions, .. }) => {
                !sessions.is_empty() || *touch == LeaderMessage::REPORT
            }
            Self::ToFrontend(FrontendMessage::TouchAck { sessions, .. }) => !sessions.is_empty(),
            _ => false,
        }
    }
}

/// A message to the leader from the frontend of a server, which serves the clients there.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum LeaderMessage {
    /// Opens a session for a client.
    OpenSession {
        /// The hash of the session's secret. If a session with this secret exists, it is attached
        /// instead.
        secret: SecretHash,
        /// The timeout that the client requests.
        timeout_ms: u32,
        attempt: AttachAttempt,
    },
    /// Attaches an existing session to the sender.
    AttachSession {
        session: SessionId,
        /// The hash of the secret that the client sent.
        secret: SecretHash,
        attempt: AttachAttempt,
    },
    /// Requests of one session, in order.
    Requests {
        session: SessionId,
        /// The epoch of the session's attachment to the sender (rule R15).
        epoch: ConnEpoch,
        requests: Vec<Request>,
    },
    /// Heartbeats of clients arrived for these sessions.
    Touch {
        /// Chosen by the sender and increasing; the acknowledgement repeats it.
        sequence: u64,
        /// The time at which the heartbeat arrived, on the sender's monotonic clock. Failure
        /// detectors thus get exact intervals, whatever the delay between the servers.
        arrived: Tick,
        /// The round-trip time between the sender and the client, in microseconds; 0 if unknown.
        rtt_micros: u32,
        /// The sessions, with the epochs of their attachments.
        sessions: Vec<(SessionId, ConnEpoch)>,
    },
    /// The stream of a session's attachment has ended. It is not acknowledged, and can be lost.
    StreamEnded {
        session: SessionId,
        epoch: ConnEpoch,
        /// Whether the client closed the stream.
        by_client: bool,
    },
    /// The load of partitions that the session's member owns. It is not acknowledged.
    Loads {
        session: SessionId,
        group: String,
        loads: Vec<PartitionLoad>,
    },
    /// A client reads the next part of a recording (`Query::Recording`).
    ReadRecording(Box<(RecordingReader, RecordingPart)>),
    /// Does the same as `OpenSession`, and names the client. Since feature level 2.
    OpenSessionFor(Box<OpenSessionFor>),
    /// Does the same as `AttachSession`, and names the client. Since feature level 2.
    AttachSessionFor(Box<(SessionId, SecretHash, AttachAttempt, Credential)>),
    /// Names the client of a session that was attached below feature level 2.
    IdentifySession(Box<(SessionId, ConnEpoch, Credential)>),
    /// Logs a request that is no write (rule R57). Since feature level 2.
    Announce(Box<crate::intent::Announcement>),
    /// Logs such a request that was refused. Since feature level 3.
    AnnounceRefusal(Box<(crate::intent::Announcement, crate::intent::Refused)>),
    /// The places of the load within ranges. It is not acknowledged. Since feature level 3.
    Samples {
        session: SessionId,
        group: String,
        ranges: Vec<RangeSamples>,
    },
    /// A client reads loads (`Query::Loads`). Since feature level 3.
    ReadLoads(Box<(RecordingReader, LoadsQuery)>),
    /// The leader of `term` was deposed. Without further contact, it would have kept each of these sessions
    /// for so many milliseconds at most (rule R53). Since feature level 4.
    Ceilings {
        term: Term,
        sessions: Vec<(SessionId, u64)>,
    },
    /// A client reads the lines of plugins (`Query::PluginLog`). Since feature level 4.
    ReadPluginLog(Box<(RecordingReader, PluginLogQuery)>),
    /// The sender's services, which differ from the cluster's record. Since feature level 4.
    Services(Vec<crate::expected::Service>),
}

/// The fields of [`LeaderMessage::OpenSession`], and the client.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct OpenSessionFor {
    pub secret: SecretHash,
    pub timeout_ms: u32,
    pub attempt: AttachAttempt,
    pub process: Option<Box<ClientProcess>>,
    pub credential: Credential,
}

impl LeaderMessage {
    /// Shows the leader that the sender works, even if it has no clients (rule R53). It is a touch
    /// of no session, which leaders of all releases can decode.
    pub const REPORT: Self = Self::probe(0);

    /// Asks the leader to answer once it has executed the earlier requests (rule R2). It is a touch of no
    /// session at no time. A leader before protocol 6 answers it after a quorum round.
    #[must_use]
    pub const fn probe(sequence: u64) -> Self {
        Self::Touch {
            sequence,
            arrived: Tick::ZERO,
            rtt_micros: 0,
            sessions: Vec::new(),
        }
    }
}

/// Identifies a read of a recording, or of loads, at the server that forwards it.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub struct RecordingReader {
    pub session: SessionId,
    /// The stream of the client's session.
    pub stream: u64,
    pub read: ReadId,
}

/// A message from the leader to the frontend of a server.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum FrontendMessage {
    /// The session was refused, and nothing was logged.
    OpenRefused {
        secret: SecretHash,
        reason: crate::client::AttachRefused,
    },
    /// The session was not attached. The server reports `UnknownSession` to the client only once it
    /// has applied `applied`, so that only a committed entry ends a session (rule R15).
    AttachRefused {
        session: SessionId,
        secret: SecretHash,
        reason: crate::client::AttachRefused,
        applied: LogIndex,
    },
    /// A request was not admitted, and neither were those after it (rule R2).
    NotAdmitted {
        session: SessionId,
        epoch: ConnEpoch,
        id: RequestId,
        reason: NotAdmitted,
    },
    /// A request arrived whose id is beyond the next expected one (rule R2).
    Rewind {
        session: SessionId,
        epoch: ConnEpoch,
        /// The expected id, from which the client is to resend.
        next: RequestId,
    },
    /// The leader has discarded its overlay, and with it requests of any session. The receiver asks
    /// its clients to resend the unanswered ones (rule R3).
    RewindAll,
    /// Acknowledges a touch, after a quorum round that began after it arrived (rule R16).
    TouchAck {
        sequence: u64,
        sessions: Vec<SessionId>,
        /// The last transaction that asked an owner to release a partition, among those that the
        /// leader had applied when the round began (rule R35). In the answer to a
        /// [probe](LeaderMessage::probe), the last transaction that the leader has executed.
        revoked: Zxid,
    },
    /// The reply to `ReadRecording`, `ReadLoads` and `ReadPluginLog`.
    Recording(Box<(RecordingReader, Result<ReadOutcome, ReadRefusal>)>),
}

/// A frame on the stream of a snapshot, after [`PeerHello`].
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum SnapshotFrame {
    /// The first frame, from the sender.
    Offer {
        term: Term,
        /// The position of the snapshot in the log.
        meta: StateMeta,
    },
    /// Records, in the order of their keys.
    Chunk {
        records: Vec<crate::record::RecordChange>,
    },
    /// The last frame, with the total number of records.
    End { records: u64 },
    /// From the receiver: `Ok` once the snapshot is durable, or the reason for a failure.
    Answer { result: Result<(), String> },
}
