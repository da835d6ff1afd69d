//! The public types of the client library. This module only has to compile.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Debug;
use std::hash::Hash;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use folkmoot_client::*;
use serde::Serialize;
use serde::de::DeserializeOwned;

structs! {
    Attempt [Clone, Debug, Eq] { endpoint: String, error: AttemptError }
    Candidate [Clone, Debug, Eq, Serialize] {
        member: String, has: Option<&'static str>, reasons_against: Vec<String>,
    }
    Change [Clone, Debug, Eq] { path: String, kind: ChangeKind, data: Vec<u8>, version: u64 }
    Children [Clone, Debug, Eq] { names: Vec<String>, stat: Stat, zxid: Zxid }
    ClientConfig [Clone, Debug] {
        endpoints: Vec<String>, ca: Vec<u8>, certificate: Vec<u8>, key: Vec<u8>,
        session_timeout: Duration, connect_timeout: Duration, request_timeout: Option<Duration>,
        learn_servers: bool,
    }
    Context [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        endpoints: Vec<String>, ca: PathBuf, certificate: PathBuf, key: PathBuf,
    }
    ContextChoice [Clone, Debug, Default] {
        endpoints: Vec<String>, context: Option<PathBuf>, ca: Option<PathBuf>,
        certificate: Option<PathBuf>, key: Option<PathBuf>,
    }
    Created [Clone, Debug, Eq] { path: String, zxid: Zxid }
    DetectorInfo [Clone, Debug, Eq, Serialize] {
        group: String, digest: Digest, configuration: String, chosen: Zxid,
    }
    DetectorStatus [Clone, Debug, Eq] {
        group: String, answered_ms: Option<u64>, faults: u32, problem: String,
    }
    EndpointStatus [Clone, Debug, Eq] {
        endpoint: String, status: Result<ServerStatus, AttemptError>,
    }
    Explanation [Clone, Debug, Eq, Serialize] {
        layout: Zxid, partition: PartitionView, members: Vec<Candidate>,
    }
    Grant [Clone, Debug, Eq] {
        group: Arc<str>, partition: PartitionId, key: PartitionKey, token: Zxid,
    }
    GroupView [Clone, Debug, Eq] { zxid: Zxid, members: Arc<[MemberInfo]> }
    Guard [Clone, Debug, Eq] { path: String, token: Zxid }
    Leader [Clone, Debug, Eq] { id: String, data: String, token: Zxid }
    MapConfig [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        replicas: u32, policy: Option<PolicyConfig>, readiness: bool, offline_delay_ms: u64,
        prepare_timeout_ms: u64, revoke_timeout_ms: u64, min_residence_ms: u64,
        moves_in_flight_max: u32, member_moves_in_flight_max: u32, balance_per_minute: u32,
        recovery_per_minute: u32, approval_percent: u32,
    }
    MapMember [Clone, Debug, Eq, Serialize] {
        id: String, address: String, zone: String, incarnation: Option<Zxid>,
    }
    MapView [Clone, Debug, Eq, Serialize] {
        group: String, zxid: Zxid, layout: Zxid, config: MapConfig, frozen: bool,
        breaker: Option<String>, members: Vec<MapMember>, partitions: Vec<PartitionView>,
    }
    MemberInfo [Clone, Debug, Eq, Serialize] {
        id: String, record: MemberRecord, spec: Option<MemberSpec>,
    }
    MemberRecord [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        state: MemberState, since: WallTime, why: String, incarnation: Option<Zxid>,
        session: Option<SessionId>, draining: bool, healthy: bool, suspect: bool, zone: String,
        capacity: Vec<u64>, restart_delay_ms: Option<u64>, offline_until: Option<LogTime>,
        fenced_until: Option<LogTime>,
    }
    MemberSpec [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        address: String, zone: String, capacity: Vec<u64>, meta: BTreeMap<String, String>,
    }
    MemberStatus [Clone, Debug, Eq] {
        server: ServerId, role: String, peer_address: String, client_address: String,
        replaces: Option<ServerId>,
    }
    MountInfo [Clone, Debug, Eq, Serialize] {
        id: MountId, path: String, digest: Digest, config: String, version: Zxid,
    }
    MoveView [Clone, Debug, Eq, Serialize] {
        id: Zxid, phase: MovePhase, target: Vec<String>, reason: MoveReason, deadline: LogTime,
    }
    Node [Clone, Debug, Eq] { data: Vec<u8>, stat: Stat, zxid: Zxid }
    NodeChanges [Copy, Debug, Eq] { created: u32, changed: u32, deleted: u32 }
    NodeKind [Copy, Debug, Eq] { ephemeral: bool, sequential: bool }
    OwnerView [Clone, Debug, Eq, Serialize] {
        member: String, incarnation: Zxid, token: Zxid, lives: bool,
    }
    PartitionChange [Clone, Debug, Default, Eq] {
        weights: Option<Vec<u64>>, move_cost: Option<u64>, pin: Option<Option<String>>,
        allowed: Option<Vec<String>>, frozen: Option<bool>,
    }
    PartitionView [Clone, Debug, Eq, Serialize] {
        partition: PartitionId, key: PartitionKey, owner: Option<OwnerView>,
        replicas: Vec<ReplicaView>, movement: Option<MoveView>, since: LogTime, why: MoveReason,
        weights: Vec<u64>, move_cost: u64, pin: Option<String>, allowed: Vec<String>,
        frozen: bool, label: String,
    }
    PeerStatus [Clone, Debug, Eq] {
        server: ServerId, match_index: LogIndex, last_contact_ms: Option<u64>,
        applied_index: Option<LogIndex>, protocol: Option<u32>,
    }
    PluginInfo [Clone, Debug, Eq, Serialize] {
        digest: Digest, name: String, size: u64, description: String,
    }
    PluginUsage [Copy, Debug, Eq] {
        plugin: CalledPlugin, calls: u64, events: u64, rejections: u64, faults: u64, fuel: u64,
        nanos: u64, throttled: bool,
    }
    PolicyConfig [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        digest: Digest, configuration: String,
    }
    PutOptions [Copy, Debug, Default, Eq] { priority: u32, delay: Duration }
    ReplicaView [Clone, Debug, Eq, Serialize] { member: String, ready: bool, lives: bool }
    Route [Clone, Debug, Eq, Serialize] {
        partition: PartitionId, key: PartitionKey, owner: Option<RouteMember>,
        followers: Vec<RouteMember>, layout: Zxid,
    }
    RouteMember [Clone, Debug, Eq, Serialize] { id: String, address: String, zone: String }
    ServerStatus [Clone, Debug, Eq] {
        cluster: ClusterId, server: ServerId, role: String, term: Term,
        leader: Option<ServerId>, last_index: LogIndex, commit_index: LogIndex,
        applied_index: LogIndex, applied_zxid: Zxid, state_hash: u64, sessions: u64, nodes: u64,
        watches: u64, disk_full: bool, voters: Vec<ServerId>, peers: Vec<PeerStatus>,
        detectors: Vec<DetectorStatus>, plugins: Option<Vec<PluginUsage>>, version: String,
        members: Option<Vec<MemberStatus>>, failures_survived: Option<u32>,
        last_backup_ms: Option<u64>,
    }
    SetResult [Copy, Debug, Eq] { version: u64, zxid: Zxid }
    Snapshot [Clone, Debug, Eq] { zxid: Zxid, nodes: Vec<SnapshotNode> }
    SnapshotNode [Clone, Debug, Eq] { path: String, data: Vec<u8>, stat: Stat }
    Stat [Copy, Debug, Default, Eq] {
        czxid: Zxid, mzxid: Zxid, pzxid: Zxid, ctime: WallTime, mtime: WallTime, version: u64,
        cversion: u64, ephemeral_owner: Option<SessionId>, num_children: u64, data_length: u32,
    }
    StopPermit [Copy, Debug, Eq, Serialize] { permit: Zxid, until: LogTime }
    Transaction [Clone, Debug, Eq] { zxid: Zxid, changes: Vec<Change> }
    WatchOptions [Clone, Debug, Eq] {
        path: String, scope: WatchScope, from: Option<Zxid>, data: bool,
    }
}

enums! {
    AttachRefused [Clone, Eq, Error] {
        UnknownSession, WrongSecret, BadTimeout { min_ms: u32, max_ms: u32 }, TooManySessions,
        NoLeader,
    }
    AttemptError [Clone, Eq, Error] {
        Unresolved { reason: String }, NoAnswer { after: Duration },
        NotTrusted { reason: String }, CertificateRefused { reason: String },
        OtherCluster { expected: ClusterId, actual: ClusterId }, Failed { reason: String },
    }
    BackupError [Error] {
        Config(inner: ConfigError), NoLeader, NotCommitted, Attempt(inner: AttemptError),
        Lost(inner: _), Write(inner: std::io::Error),
    }
    CallError [Clone, Eq, Error] {
        Rejected { code: String, message: String, details: Vec<(String, String)> },
        Fault { kind: String, message: String }, Refused(inner: Refusal),
        BadReply { reason: String }, NoResponse(inner: NoResponse),
    }
    CalledPlugin [Copy, Debug, Eq, Ord] { Mount(inner: MountId), Policy(inner: Digest) }
    CancelOutcome [Clone, Debug, Eq] { Cancelled, Completed(inner: Vec<u8>) }
    ChangeError [Clone, Eq, Error] {
        Config(inner: ConfigError), NoLeader, Attempt(inner: AttemptError),
        Refused { refused: MembersRefused },
    }
    ChangeKind [Copy, Debug, Eq] { Created, Set, Deleted }
    ConfigError [Clone, Eq, Error] {
        NoEndpoints, BadEndpoint { endpoint: String }, File { path: String, reason: String },
        Tls { what: &'static str, reason: String }, Context { path: String, reason: String },
        NoContext { default: String },
    }
    ConnectError [Clone, Eq, Error] {
        Config(inner: ConfigError), NoServerReachable { attempts: Vec<Attempt> },
        NoLeader { after: Duration }, Refused(inner: AttachRefused),
    }
    GrantError [Clone, Eq, Error] {
        NotHeld { path: String, token: Zxid }, Call(inner: CallError),
    }
    InstallError [Clone, Eq, Error] {
        TooLarge { bytes: usize, limit: usize }, Write(inner: WriteError),
    }
    Layout [Clone, Debug, Eq] { Ranges(inner: u32), Names(inner: Vec<String>) }
    MapError [Clone, Eq, Error] {
        Refused { group: String, reason: String }, NoMap { group: String },
        NoPartition { group: String, partition: PartitionId }, Members(inner: WatchError),
        Left { group: String, member: String }, TimedOut { after: Duration },
        SessionEnded { expired: bool }, RuntimeStopped,
    }
    MemberChange [Clone, Debug, Eq] {

        Add { peer_address: String, client_address: String, votes: bool, replaces: Option<ServerId> },
        Remove { server: ServerId, accept_fewer_failures: bool },
        Move { server: ServerId, peer_address: String, client_address: String },
    }
    MemberState [Copy, Debug, Eq, Ord, Serialize, DeserializeOwned] {
        Alive, Suspect, Draining, Gone,
    }
    MembersRefused [Clone, Eq, Error] {
        NotLeading { leader: Option<ServerId> }, InProgress, UnknownServer { server: ServerId },
        NotAVoter { server: ServerId }, LastVoter { server: ServerId },
        AddressTaken { address: String, by: ServerId }, BadAddress { address: String }, TooMany,
        NoMajority { server: ServerId }, FewerFailures { before: u32, after: u32 },
        Outdated { server: ServerId }, AlreadyReplaced { server: ServerId, by: ServerId },
    }
    MovePhase [Copy, Debug, Eq, Serialize] { Preparing, Revoking }
    MoveReason [Copy, Debug, Default, Eq, Ord, Serialize, DeserializeOwned] {
        Recovery, Rejoin, Drain, Balance, Request, Split,
    }
    NoResponse [Clone, Eq, Error] {
        SessionEnded { expired: bool, sent: bool }, TimedOut { after: Duration },
        HeldBack { after: Duration }, RuntimeStopped, UnexpectedReply { reply: String },
    }
    PartitionKey [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        Range { first: u64, last: u64 }, Name(inner: String),
    }
    ReadError [Clone, Eq, Error] { Refused(inner: ReadRefusal), NoResponse(inner: NoResponse) }
    ReadRefusal [Clone, Eq, Error] {
        NoNode { path: String }, BadPath { path: String, error: _ }, TooManyViews, TooManyReads,
        NoLeader, NotRecorded { reason: RecordingEnd }, Forbidden { path: String },
    }
    RecordingEnd [Clone, Eq, Error] {
        UnknownMount { mount: String }, Busy, LeaderChanged, TooSlow { limit: u32 },
    }
    Refusal [Clone, Eq, Error] {
        BadPath { path: String, error: _ }, Reserved { path: String }, NoNode { path: String },
        NodeExists { path: String }, NoParent { path: String }, NotEmpty { path: String },
        Undeletable { path: String }, BadVersion { path: String, expected: u64, actual: u64 },
        GuardFailed { path: String, token: Zxid, current: Option<Zxid> },
        EphemeralParent { path: String }, OwnerSessionClosed,
        TooLarge { what: String, limit: u64, actual: u64 },
        MultiRefused { index: u32, reason: String, code: String },
        UnknownMount { mount: String }, MountExists { mount: String },
        UnknownComponent { digest: String }, ComponentInUse { by: String },
        BadMember { reason: String }, MemberInUse { group: String, member: String },
        UnknownMember { group: String, member: String }, BadMap { reason: String },
        UnknownMap { group: String }, MapExists { group: String },
        UnknownPartition { group: String, partition: u32 },
        PartitionBusy { group: String, partition: u32, reason: String },
        NotSafe { reasons: Vec<String> }, WrongWorld { digest: String, world: String },
        ComponentRefused { reason: String },
        Rejected { code: String, message: String, details: Vec<(String, String)> },
        PluginFault { kind: String, message: String }, PluginLoading { mount: String },
        MountThrottled { mount: String }, DeadlineExceeded, WaitCancelled, MountRemoved,
        SessionEnded, DiskFull, BadTimeout { min_ms: u32, max_ms: u32 },
        TooManyPartitions { limit: u64, actual: u64 }, Forbidden { path: String }, BadAcl,
        BadArguments { reason: String },
    }
    RenewError [Clone, Eq, Error] {
        Config(inner: ConfigError), Attempt(inner: AttemptError), Refused { reason: String },
    }
    SessionState [Copy, Debug, Eq, Ord] {
        Active, Jeopardy, LeaseExpired, Ended { expired: bool },
    }
    TreeOutcome [Clone, Debug, Eq] {
        Created { sequence: Option<u64> }, Set { version: u64 }, Deleted, Checked,
    }
    WatchEnd [Clone, Eq, Error] {
        CancelledByClient, Compacted { floor: Zxid }, TooSlow { limit: u32 },
        BadPath { error: _ }, TooMany, SessionEnded,
    }
    WatchError [Clone, Eq, Error] {
        Compacted { floor: Zxid }, Ended(inner: WatchEnd), ConsumerTooSlow { limit: usize },
        TimedOut { after: Duration }, SessionEnded { expired: bool }, RuntimeStopped,
    }
    WatchScope [Copy, Debug, Eq, Ord, Hash] { Node, Children, Recursive }
    WriteError [Clone, Eq, Error] { Refused(inner: Refusal), NoResponse(inner: NoResponse) }
}

opaque! {
    Barrier [Clone, Debug]
    Call [Debug]
    Client [Clone]
    Counter [Clone, Debug]
    Delivery [Debug]
    Discovery [Debug]
    Election [Clone, Debug]
    GrantGuard [Debug]
    GrantRequest [Clone, Debug]
    Group [Clone, Debug]
    Latch [Clone, Debug]
    Leaders [Debug]
    Lock [Clone, Debug]
    MapChanges [Debug]
    Member [Clone, Debug]
    Multi [Clone, Debug, Default, Eq]
    MultiResult [Clone, Debug, Eq]
    Participant [Debug]
    PartitionMap [Clone, Debug]
    PartitionOwner [Clone, Debug]
    Queue [Clone, Debug]
    RateLimit [Clone, Debug]
    Recording [Debug]
    Router [Debug]
    Semaphore [Clone, Debug]
    Session [Clone]
    StateChanges [Clone, Debug]
    Watch [Debug]
}

numbers! { LogIndex, LogTime, MountId, ServerId, SessionId, Term, WallTime, Zxid }

const _: fn(u32) -> PartitionId = PartitionId;
const _: fn([u8; 16]) -> ClusterId = ClusterId;
const _: fn([u8; 32]) -> Digest = Digest;
