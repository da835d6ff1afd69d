//! Input and output of the execution machine.

use std::sync::Arc;

use bytes::Bytes;
use folkmoot_proto::access::{Access, Credential};
use folkmoot_proto::client::{ClientFrame, ControlReply, PluginUsage, ServerFrame};
use folkmoot_proto::expected::Service;
use folkmoot_proto::peer::{ExecutionMessage, ReadContext};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::zookeeper;
use folkmoot_proto::{
    ConnEpoch, Digest, LogIndex, ReadId, SecretHash, ServerId, SessionId, Tick, Ticket, Zxid,
};
use folkmoot_replication::consensus::{ProposedBatch, Replay};

use super::ListenerId;
use crate::detection::DetectorStanding;
use crate::policy::{PolicyCall, PolicyCallId};
use crate::state::kernel_nodes::BadNode;
use crate::state::{Miscount, NodeChange, ZooKeeperCounters};
use crate::turn::Work;

/// The id of a session stream. A listener takes it from its range, and never reuses it in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

/// The id of a client connection. A listener takes it from its range, and never reuses it in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// The configuration of an execution machine. Durations are in milliseconds.
#[derive(Clone, Debug)]
pub struct ExecutionConfig {
    pub server: ServerId,
    /// A number that no other run of this server uses (rule R20).
    pub run: u64,
    /// Batches that can be proposed before the first of them is committed.
    pub batches_in_flight_max: usize,
    /// The time for which a batch can wait for more transactions. A write on an idle cluster never
    /// waits.
    pub batch_linger_ms: u64,
    /// Requests that can wait for their execution.
    pub queue_requests_max: usize,
    /// The time between two rounds that acknowledge touches (rule R16).
    pub touch_round_ms: u64,
    /// The servers compare their state hashes at each multiple of this index (rule R27).
    pub hash_interval: u64,
    /// The machine requests no further entries while more bytes of changes than this wait for a
    /// checkpoint (rule R26).
    pub dirty_bytes_max: usize,
    /// A further limit for those changes and for the leader's queue, from the host's memory (rule R51).
    pub allowance_bytes: usize,
    /// Inputs after which a turn ends.
    pub turn_inputs_max: usize,
    /// Bytes of committed entries, or of work for reads, after which the rest waits. This keeps
    /// turns short, so that a server that is catching up does not appear to stall (rule R69).
    pub turn_bytes_max: usize,
    /// Bytes of values in the replies to reads that become due together. Further ones are refused.
    pub read_bytes_max: usize,
    /// Bytes of events that wait for all clients together. Beyond it, watches fall behind.
    pub watch_bytes_max: usize,
    /// The time between two searches for empty containers.
    pub container_check_ms: u64,
    /// The time between two recounts of the data that is derived from the state (rule R62).
    pub recount_interval_ms: u64,
    /// The records that one step of a recount reads.
    pub recount_records_max: usize,
    /// Whether a panic costs only the request or the work that has caused it (rule R63). Tests leave
    /// this off, so that a panic fails them.
    pub contains_panics: bool,
    /// This server's services, for the cluster's record. With `None`, it sends no report.
    pub services: Option<Vec<Service>>,
    /// The condition for reads without a leader, from the start of consensus (rule R77).
    pub replay: Replay,
}

impl ExecutionConfig {
    /// The default of ZooKeeper: a client that has created a container gets some time to create a
    /// child.
    pub const CONTAINER_CHECK_MS: u64 = 60_000;

    #[must_use]
    pub fn new(server: ServerId, run: u64) -> Self {
        Self {
            server,
            run,
            batches_in_flight_max: 2,
            batch_linger_ms: 5,
            queue_requests_max: 64 * 1024,
            touch_round_ms: 50,
            hash_interval: 1024,
            // Far above the size at which a checkpoint begins.
            dirty_bytes_max: 256 * 1024 * 1024,
            allowance_bytes: usize::MAX,
            turn_inputs_max: 4096,
            turn_bytes_max: 1024 * 1024,
            read_bytes_max: 64 * 1024 * 1024,
            watch_bytes_max: 256 * 1024 * 1024,
            container_check_ms: Self::CONTAINER_CHECK_MS,
            recount_interval_ms: 600_000,
            recount_records_max: 256,
            contains_panics: false,
            services: None,
            replay: Replay::unknown(),
        }
    }
}

/// Reads that are answered immediately and in order, from one applied state, also without a leader.
/// The first one that exceeds the limits is refused with `TooManyReads`, and those after it get no
/// reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadsAtOnce {
    pub stream: StreamId,
    pub credential: Arc<Credential>,
    /// Zero if the stream has no session.
    pub session: SessionId,
    /// The id of the first read. The others have the next ones.
    pub first: ReadId,
    pub reads: Vec<zookeeper::Read>,
    /// Bytes of values and names in all replies.
    pub bytes_max: usize,
    /// Bytes of values and names after which no further read begins.
    pub bytes_target: usize,
}

/// Events from the clients of this server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientEvent {
    /// A frame on a session's stream. The first one opens or resumes the session.
    Frame {
        connection: ConnectionId,
        stream: StreamId,
        /// The client, which is the same in all frames of a stream.
        credential: Arc<Credential>,
        frame: ClientFrame,
    },
    /// Opens a session in place of a stream's first frame. The listener has its own range of
    /// timeouts, so that of the cluster does not apply.
    Open {
        connection: ConnectionId,
        stream: StreamId,
        credential: Arc<Credential>,
        secret: SecretHash,
        timeout_ms: u32,
        process: Box<ClientProcess>,
    },
    /// Reads of a ZooKeeper client.
    Reads(ReadsAtOnce),
    /// The stream ended. Its session stays open.
    StreamClosed {
        stream: StreamId,
        /// False if the connection was lost or this server closed the stream.
        by_client: bool,
    },
    /// Frames of a stream were sent. Bytes that were not sent yet count towards the limit of a
    /// watch.
    Drained {
        stream: StreamId,
        /// The size of the encoded frames.
        bytes: usize,
    },
    /// A heartbeat on the control stream.
    Heartbeat {
        connection: ConnectionId,
        /// The client's sequence number.
        sequence: u64,
        /// The time of arrival at this server, on the clock of `Now::tick`.
        arrived: Tick,
        /// The connection's round-trip time in microseconds; 0 if unknown.
        rtt_micros: u32,
        sessions: Vec<(SessionId, ConnEpoch)>,
    },
    ConnectionClosed {
        connection: ConnectionId,
    },
}

/// The actions of an execution machine, to be carried out in order.
#[derive(Clone, Debug, PartialEq)]
pub enum ExecutionAction {
    /// Send a frame to a session's client.
    ToStream {
        stream: StreamId,
        frame: ServerFrame,
    },
    /// Close a session's stream after the frames before have been sent.
    CloseStream { stream: StreamId },
    /// Tell a listener with a subscription that its stream has shown the secret of a session with this
    /// timeout. Heartbeats can renew it from now on (rule R15).
    Resuming { stream: StreamId, timeout_ms: u32 },
    /// Pass a listener the changes of an applied transaction in the subtree of its subscription.
    /// They come before the reply of that transaction, and after all frames that reflect an earlier
    /// state. The changes in a snapshot are missing; it closes the streams of all sessions.
    NodesChanged {
        listener: ListenerId,
        zxid: Zxid,
        changes: Vec<NodeChange>,
        /// The document that decides who may learn of them: the one after their entry.
        access: Option<Arc<Access>>,
    },
    /// Pass a listener with a subscription a new access document, before the changes of its entry.
    AccessChanged {
        listener: ListenerId,
        former: Option<Arc<Access>>,
        access: Option<Arc<Access>>,
    },
    /// Send a frame on a connection's control stream.
    ToControl {
        connection: ConnectionId,
        reply: ControlReply,
    },
    /// Send a frame on all control streams, for example after a change of leader.
    ToAllControls { reply: ControlReply },
    /// Send a message to a peer. Messages arrive in order, but can be lost with the stream.
    ToPeer {
        to: ServerId,
        message: ExecutionMessage,
    },
    /// Propose a batch to consensus. If it is refused, `ProposeRefused` follows.
    Propose { batch: ProposedBatch },
    /// Request a read barrier from consensus.
    ReadBarrier { context: ReadContext },
    /// Request a barrier that only confirms that this server still leads.
    ConfirmLeadership { context: ReadContext },
    /// Report to consensus that the entries up to this one are applied, so that more can follow.
    Applied { index: LogIndex },
    /// Make the prepared snapshot current in the checkpoint store, and pass its state to
    /// `replace_state`. Until then, execution takes no input.
    InstallSnapshot { meta: StateMeta },
    /// Examine an uploaded component outside the execution stage: first its digest, then its
    /// contents. Pass the result to `handle_examined`, with the digest and the ticket.
    /// Only on the leader.
    ExamineComponent {
        digest: Digest,
        ticket: Ticket,
        bytes: Bytes,
        /// Whether to refuse machine code that is far larger than the bytes that a team is charged for.
        limits_code: bool,
    },
    /// Call a policy outside the execution stage, and pass the result to `handle_policy`. Only on
    /// the leader.
    AskPolicy {
        id: PolicyCallId,
        call: Box<PolicyCall>,
    },
    /// Compile a component before it is needed.
    CompileComponent { digest: Digest, bytes: Bytes },
    /// Release a component that was removed, refused or abandoned. Its examinations need no result.
    ForgetComponent { digest: Digest },
    /// A line that a guest has logged, for the operator. It is not replicated: only the leader that
    /// ran the call emits it.
    GuestLog {
        /// The path of the mount.
        mount: String,
        line: String,
    },
    /// Stop the server and report the reason, because its state is wrong (rules R3, R5, R27).
    Stop { reason: String },
    /// Raise an alarm: a peer has another state at the same entry (rule R27).
    HashAlarm { peer: ServerId, index: LogIndex },
    /// Tell the operator about a bug that this server has survived.
    ReportBug(Box<Bug>),
}

/// A bug of the kernel that a server has survived.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Bug {
    /// See [`Miscount::is_repairable`] for whether it lasts (rule R62).
    #[error(transparent)]
    Miscount(Miscount),
    /// The leader has panicked, and has undone what it had not finished (rule R63).
    #[error("{work}: {message}")]
    Panic { work: Work, message: String },
    /// The leader has suspended work, because that needs a node with a bad value (rule R76).
    #[error("{work}: {bad}")]
    BadValue { work: Work, bad: BadNode },
    /// The server has panicked while it answered a read, and has refused that read.
    #[error("{message}")]
    PanicInRead { message: String },
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// There is more work: call `step` again immediately.
    More,
    /// There is no work until the next input or `poll_timeout`.
    Idle,
}

/// The status of an execution machine, for operators and invariants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecutionStatus {
    /// The last applied entry.
    pub applied_index: LogIndex,
    /// The last applied transaction.
    pub applied_zxid: Zxid,
    /// The hash of the state at that transaction.
    pub state_hash: u64,
    /// The number of open sessions.
    pub sessions: u64,
    pub nodes: u64,
    pub zookeeper: ZooKeeperCounters,
    /// The size of the state (rule R51).
    pub state_bytes: u64,
    /// The access document at that transaction, with which listeners decide on control requests.
    pub access: Option<Arc<Access>>,
    /// Whether this run has applied all that earlier runs have applied (rule R77). Before, the state
    /// can be as old as the last checkpoint.
    pub has_replayed: bool,
    /// Whether it has also applied an entry of a leader that it has known.
    pub has_caught_up: bool,
    /// Whether this server has a leader, which can be itself.
    pub has_leader: bool,
    /// The watches of this server's clients.
    pub watches: u64,
    /// Transactions that were executed here and not yet applied.
    pub overlay_txns: u64,
    /// The pieces of work that leaders leave undone (rule R63).
    pub suspended: u64,
    /// On the leader, the status of the chosen failure detectors, by group.
    pub detectors: Arc<[DetectorStanding]>,
    /// On the leader, what plugins have used since its election.
    pub plugins: Option<Arc<[PluginUsage]>>,
}
