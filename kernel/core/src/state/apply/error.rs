use folkmoot_proto::{
    ConnEpoch, Digest, LogIndex, LogTime, MountId, RequestId, SessionId, Term, Ticket, Zxid,
};

/// The reason why an entry, a transaction or an effect cannot be applied. For a committed entry it
/// means that the state of this server is wrong, and that the server must stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    #[error("the access document has version {got}, expected {expected}")]
    AccessVersion { expected: u64, got: u64 },
    #[error("got entry {got}, expected {expected}")]
    NotNextEntry { expected: LogIndex, got: LogIndex },
    /// The entry's term is lower than the previous one, or differs from that of its batch.
    #[error("term {term} of entry {index} conflicts with term {expected}")]
    BadTerm {
        index: LogIndex,
        term: Term,
        /// The term of the previous entry, or of the batch.
        expected: Term,
    },
    /// The batch was executed on another state (rule R3).
    #[error("the batch was executed after zxid {base}, but the last applied one is {applied}")]
    Chain { base: Zxid, applied: Zxid },
    /// The last zxid of the entry differs from that of its batch.
    #[error("the entry declares {says} as its last zxid, but its batch ends at {ends}")]
    BadEnd { says: Zxid, ends: Zxid },
    #[error("cannot decode the batch: {0}")]
    Malformed(#[from] folkmoot_proto::codec::DecodeError),
    #[error("the entry does not list the servers")]
    BadServers,
    /// An older version was started after all servers had been upgraded (rule R5).
    #[error(
        "the cluster uses features of a later version (level {level}): start the later release"
    )]
    FeatureLevel { level: u32 },
    #[error("the bootstrap entry belongs to another cluster, or is not the first entry")]
    BadBootstrap,
    #[error("got transaction {got}, expected {expected}")]
    NotNextTxn { expected: Zxid, got: Zxid },
    /// The log time went back (rule R9).
    #[error("log time {got} is before the last applied one, {applied}")]
    TimeWentBack { applied: LogTime, got: LogTime },
    #[error("{path}: {problem}")]
    Node { path: String, problem: NodeProblem },
    #[error("session {session} is not open")]
    NoSession { session: SessionId },
    #[error("session {session} already has this secret")]
    SecretInUse { session: SessionId },
    /// The epoch is not the next one (rule R15).
    #[error("session {session} was attached with epoch {got}, expected {expected}")]
    BadEpoch {
        session: SessionId,
        expected: ConnEpoch,
        got: ConnEpoch,
    },
    /// The request is not the session's next one (rule R2).
    #[error("got request {got} of session {session}, expected {expected}")]
    NotNextRequest {
        session: SessionId,
        expected: RequestId,
        got: RequestId,
    },
    /// The acknowledgement went back, or covers replies that do not exist (rule R10).
    #[error("session {session} acknowledged replies up to {got}, expected {from} to {to}")]
    BadAcknowledgement {
        session: SessionId,
        /// The last acknowledgement.
        from: RequestId,
        /// The last reply.
        to: RequestId,
        got: RequestId,
    },
    /// The session cannot end, because it still owns nodes or waits.
    #[error("session {session} still has {ephemerals} ephemeral nodes and {waits} waits")]
    SessionOwns {
        session: SessionId,
        ephemerals: u32,
        waits: u32,
    },
    /// The completion to be deleted does not exist, or the one to be stored exists.
    #[error("completion {ticket} of session {session} is missing or already exists")]
    BadCompletion { session: SessionId, ticket: Ticket },
    #[error("wait {ticket}: {problem}")]
    BadWait {
        ticket: Ticket,
        problem: &'static str,
    },
    #[error("mount {mount}: {problem}")]
    BadMount {
        mount: MountId,
        problem: &'static str,
    },
    #[error("partition map: {problem}")]
    BadMap { problem: &'static str },
    #[error("component {digest}: {problem}")]
    BadComponent {
        digest: Digest,
        problem: &'static str,
    },
}

/// The precondition of a node effect that does not hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeProblem {
    #[error("the path is invalid")]
    BadPath,
    #[error("only the kernel can write this node")]
    Reserved,
    #[error("the node does not exist")]
    Missing,
    #[error("the node already exists")]
    Exists,
    #[error("the parent does not exist")]
    NoParent,
    #[error("the parent is ephemeral")]
    EphemeralParent,
    #[error("the node has children")]
    NotEmpty,
    #[error("the node is ephemeral, or its copied zxids are not in the past")]
    BadHistory,
    #[error("got version {got}, expected {expected}")]
    BadVersion { expected: u64, got: u64 },
    /// The parent's new `cversion` is not the next value, or its sequence does not rise.
    #[error("got counter {got} of the parent, expected {expected}")]
    BadCounter { expected: u64, got: u64 },
}
