//! The frames that version 1 encodes differently from version 2.

use super::former::former;
use crate::client::DetectorStatus;
use crate::entry::Entry;
use crate::peer::{AppendConflict, ExecutionMessage, ReadContext, StreamPurpose};
use crate::{ClusterId, ConnEpoch, Digest, Incarnation, LogIndex, ServerId, SessionId, Term, Zxid};

former!(struct PeerHello = crate::peer::PeerHello {
    - version: u32 = 1,
    cluster: ClusterId,
    bootstrap: Digest,
    from: ServerId,
    incarnation: Incarnation,
    purpose: StreamPurpose,
    + address,
    + feature_level,
});

former!(enum PeerMessage = crate::peer::PeerMessage {
    Consensus(message: ConsensusMessage),
    Execution(message: ExecutionMessage),
    Room { state_bytes_max: u64, },
    AskReport { round: u64, },
    Report(report: Box<(u64, crate::client::ServerStatus, crate::health::ServerHealth)>),
    Fitness(fitness: crate::peer::Fitness),
    Keys { own: Digest, revoked: Vec<Digest>, },
    Health(report: Box<(crate::peer::Fitness, crate::peer::Latencies, Vec<ServerId>)>),
    HealthReport(report: Box<crate::peer::HealthReport>),
    Trust(ports: Vec<crate::trust::PortTrust>),
    RelayChange(change: Box<crate::peer::RelayedChange>),
    RelayedResult { number: u64, result: Box<Result<ServerId, crate::servers::ChangeRefused>>, },
});

former!(enum ConsensusMessage = crate::peer::ConsensusMessage {
    VoteRequest {
        term: Term,
        pre: bool,
        last_index: LogIndex,
        last_term: Term,
        transfer: bool,
    },
    VoteReply { term: Term, pre: bool, granted: bool, },
    Append {
        term: Term,
        prev_index: LogIndex,
        prev_term: Term,
        commit: LogIndex,
        round: u64,
        entries: Vec<Entry>,
    },
    AppendReply {
        term: Term,
        round: u64,
        result: Result<LogIndex, AppendConflict>,
        is_voting: bool,
        + is_committed,
    },
    Heartbeat { term: Term, commit: LogIndex, round: u64, + durable, },
    HeartbeatReply {
        term: Term,
        round: u64,
        verified: LogIndex,
        is_voting: bool,
        + applied,
    },
    TimeoutNow { term: Term, },
    ReadRequest { term: Term, context: ReadContext, + is_voting, },
    ReadReply { term: Term, context: ReadContext, index: Option<LogIndex>, },
    IdentityRequest { incarnation: Incarnation, },
    IdentityReply { known: Incarnation, },
    NoRoom { term: Term, },
    Join { term: Term, incarnation: Incarnation, },
});

former!(enum ControlRequest = crate::client::ControlRequest {
    Hello { - version: u32 = 1, cluster: Option<ClusterId>, },
    Heartbeat { sequence: u64, sessions: Vec<(SessionId, ConnEpoch)>, },
    Status,
    ChangeServers(change: Box<crate::servers::ServerChange>),
    TransferLeadership { to: Option<ServerId>, },
    BackUp,
    RenewCertificate { certificate: Vec<u8>, key: Vec<u8>, },
    Health,
    HelloWithToken(hello: Box<(Option<ClusterId>, crate::access::BearerToken)>),
    Join(request: Box<crate::join::JoinRequest>),
});

former!(enum ControlReply = crate::client::ControlReply {
    Welcome { cluster: ClusterId, server: ServerId, servers: Vec<(ServerId, String)>, },
    HeartbeatAck { sequence: u64, sessions: Vec<(SessionId, Option<Zxid>)>, },
    Leader { leader: Option<ServerId>, },
    Status(status: Box<ServerStatus> as boxed),
    Closing { reason: String, },
    ServersChanged { result: Box<Result<ServerId, crate::servers::ChangeRefused>>, },
    CertificateRenewed { result: Result<(), String>, },
    Health(health: Box<crate::health::ServerHealth>),
    Outage { is_present: bool, },
    Join(result: Box<Result<crate::join::JoinReply, crate::join::JoinRefused>>),
    ServerKeys(keys: Vec<(ServerId, Digest)>),
    Unfit { is_present: bool, },
    ServerLinks(links: Vec<ServerId>),
    ServerTrust(ports: Vec<crate::trust::PortTrust>),
});

former!(struct ServerStatus = crate::client::ServerStatus {
    cluster: ClusterId,
    server: ServerId,
    role: String,
    term: Term,
    leader: Option<ServerId>,
    last_index: LogIndex,
    commit_index: LogIndex,
    applied_index: LogIndex,
    applied_zxid: Zxid,
    state_hash: u64,
    sessions: u64,
    nodes: u64,
    watches: u64,
    disk_full: bool,
    voters: Vec<ServerId>,
    peers: Vec<PeerStatus> as each,
    detectors: Vec<DetectorStatus>,
    version: String,
    + plugins,
    + members,
    + failures_survived,
    + last_backup_ms,
});

former!(struct PeerStatus = crate::client::PeerStatus {
    server: ServerId,
    match_index: LogIndex,
    last_contact_ms: Option<u64>,
    + applied_index,
    + protocol,
});
