//! The frames between a client and a server.
//!
//! A connection has one *control stream*, which is the first bidirectional stream that the client
//! opens. It carries the hello, heartbeats and status. Each session has a bidirectional stream of
//! its own, which carries its replies, completions and events in order (rule R28).

mod kernel;
mod logs;
mod nodes;
mod refusals;
mod request;
mod status;
mod ttl;
mod txn;

use crate::access::AccessQuery;
use crate::health::ServerHealth;
use crate::partition::{
    LoadsPage, LoadsQuery, MapDetail, MapUpdate, PartitionId, PartitionLoad, RangeSamples,
};
use crate::reply::Reply;
use crate::servers::{ChangeRefused, ServerChange};
use crate::session::{ClientProcess, SessionInfo, SessionQuery};
use crate::zookeeper;
use crate::{
    ClusterId, ConnEpoch, ReadId, RequestId, ServerId, SessionId, SessionSecret, Ticket, WallTime,
    WatchId, Zxid,
};

pub use self::kernel::KernelOperation;
pub use self::logs::{
    PluginLine, PluginLineKind, PluginLogPage, PluginLogQuery, log_place, log_target,
};
pub use self::nodes::{FoundNode, NodesPage, NodesQuery, PageEnd, Selection, TooManyPaths};
pub use self::refusals::{
    AttachRefused, Closure, MapRefusal, NotAdmitted, ReadRefusal, RecordingEnd, WatchEnd,
};
pub use self::request::{Guard, NodeKind, Operation, Request, TreeOperation, request_bytes};
pub use self::status::{
    CalledPlugin, DetectorStatus, ListedServer, PeerStatus, PluginUsage, ServerStatus,
};
pub use self::ttl::{NodeTtl, NodeWrite, TtlPage, TtlQuery, WriteMode, sequence_of};
pub use self::txn::{Comparison, NewTtl, Put, Relation, Step, StepOutcome, Test, Txn, TxnReply};

/// A frame from the client on a connection's control stream.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum ControlRequest {
    /// The first frame.
    Hello {
        /// The cluster that the client expects, if it was connected before.
        cluster: Option<ClusterId>,
    },
    /// Keeps all sessions of this connection alive, in one frame.
    Heartbeat {
        /// Chosen by the client and increasing; the acknowledgement repeats it.
        sequence: u64,
        /// The sessions, with the epochs of their attachments to this server.
        sessions: Vec<(SessionId, ConnEpoch)>,
    },
    /// Requests the [`ServerStatus`]. This also works without a leader.
    Status,
    /// Changes the servers of the cluster (rule R45). Since version 6, a follower relays it to the leader.
    ChangeServers(Box<ServerChange>),
    /// Transfers the leadership to this server, or to any other one. A follower relays this too.
    TransferLeadership { to: Option<ServerId> },
    /// Requests a backup. The server sends its state on a new stream, as the frames
    /// [`SnapshotFrame`](crate::peer::SnapshotFrame).
    BackUp,
    /// Replaces the server's certificate and key, both in PEM. The server accepts only what the
    /// authority of the cluster has issued for it.
    RenewCertificate { certificate: Vec<u8>, key: Vec<u8> },
    /// Requests the [`ServerHealth`]. Since version 3.
    Health,
    /// Does the same as `Hello`, with a token in place of a certificate. Since version 3.
    HelloWithToken(Box<(Option<ClusterId>, crate::access::BearerToken)>),
    /// Prepares or uses a join token. Since version 4.
    Join(Box<crate::join::JoinRequest>),
}

/// A frame to the client on a connection's control stream.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum ControlReply {
    /// The reply to `Hello`. Sent again when the servers of the cluster have changed.
    Welcome {
        cluster: ClusterId,
        server: ServerId,
        /// All servers of the cluster, with the addresses that they advertise to clients.
        servers: Vec<(ServerId, String)>,
    },
    /// Acknowledges a heartbeat, after a quorum round that began after the leader received it (rule
    /// R16).
    HeartbeatAck {
        sequence: u64,
        /// The sessions whose heartbeat was accepted. A missing one was refused, is closing, or is
        /// attached to another server.
        ///
        /// The zxid of a session is the position that its client must have reached in its partition
        /// maps. The acknowledgement extends the leases of the session's partitions only then, and
        /// not at all if there is no zxid (rule R35).
        sessions: Vec<(SessionId, Option<Zxid>)>,
    },
    /// The current leader from this server's point of view, sent after each change.
    Leader { leader: Option<ServerId> },
    /// The reply to `Status`.
    Status(Box<ServerStatus>),
    /// The server is about to close the connection.
    Closing {
        /// A message for the operator.
        reason: String,
    },
    /// The reply to `ChangeServers` and `TransferLeadership`: whether the change has begun. It
    /// contains the highest id that a server of the cluster has.
    ServersChanged {
        result: Box<Result<ServerId, ChangeRefused>>,
    },
    /// The reply to `RenewCertificate`: the reason if the server keeps the former certificate.
    CertificateRenewed { result: Result<(), String> },
    /// The reply to `Health`.
    Health(Box<ServerHealth>),
    /// Whether no server can serve at present, so that a client gains nothing by moving. Since version 4.
    Outage { is_present: bool },
    /// The reply to `Join`.
    Join(Box<Result<crate::join::JoinReply, crate::join::JoinRefused>>),
    /// The [`ServerHealth::keys`] of the `Health` that follows. Since version 4.
    ServerKeys(Vec<(ServerId, crate::Digest)>),
    /// Whether this server asks the client to find a better one. It keeps the sessions meanwhile (rule R69).
    /// Since version 5.
    Unfit { is_present: bool },
    /// The [`ServerHealth::links`] of the `Health` that follows. Since version 5.
    ServerLinks(Vec<ServerId>),
    /// The [`ServerHealth::trust`] of the `Health` that follows. Since version 6.
    ServerTrust(Vec<crate::trust::PortTrust>),
}

/// The epoch in the heartbeats of a session whose attachment is not committed yet (rule R15). Servers before
/// version 5 do not accept them.
pub const MOVING: ConnEpoch = ConnEpoch(u64::MAX);

/// The `last_seen` of a client that keeps no zxids. The server serves the session once it has applied
/// everything that was committed before the frame arrived (rule R20). Since version 3.
pub const SEEN_ALL: Zxid = Zxid(u64::MAX);

/// The `last_seen` of a stream that shares the session's attachment with streams at other servers (rule
/// R64). It waits as for [`SEEN_ALL`], and logs nothing unless its credential is a new one.
///
/// The stream gets the session's last reply and all later ones, whichever stream has sent the requests.
/// After the reply to an acknowledgement, it gets the remaining completions again. A stream that has opened
/// its session can send such a `Resume` too. Since version 4.
pub const SHARED: Zxid = Zxid(u64::MAX - 1);

/// The session and the secret of a `Resume` that asks for local reads and watches without a session.
///
/// Only a server without a leader accepts it. Its `Attached` has the timeout 0, because there is no lease.
/// A server with a leader answers `UnknownSession`, and so do releases below version 5. One that is behind
/// `last_seen`, or has not caught up since its start, answers `NoLeader`.
pub const NO_SESSION: (SessionId, SessionSecret) = (SessionId::ZERO, SessionSecret([0; 32]));

/// A frame from the client on a session's stream. The first is `Open`, `OpenFor` or `Resume`.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum ClientFrame {
    /// Opens a session. A retry with the same secret gets the same session (rule R10).
    Open {
        /// Generated by the client.
        secret: SessionSecret,
        /// The cluster can expire the session after this time without an accepted heartbeat.
        timeout_ms: u32,
    },
    /// Attaches an open session to this server (rule R15).
    Resume {
        session: SessionId,
        secret: SessionSecret,
        /// The newest zxid that the client has seen. The server serves the session once it has
        /// applied that transaction. See also [`SEEN_ALL`].
        last_seen: Zxid,
    },
    Request(Request),
    Read(Read),
    Watch(Watch),
    Unwatch {
        watch: WatchId,
    },
    /// Requests the next page of a listing of children.
    More {
        read: ReadId,
    },
    /// Subscribes to the partition map of a group, whether the group has one yet or not. The first
    /// update contains the whole map, unless the client already has this layout as of `since`.
    WatchMap {
        group: String,
        detail: MapDetail,
        /// The last transaction that the client's copy reflects, if it has one.
        since: Option<Zxid>,
    },
    /// Ends the subscription to a map.
    UnwatchMap {
        group: String,
        detail: MapDetail,
    },
    /// Notifies the server that the client has sent a `Watch` for every watch that it resumes after
    /// a `Resume`. The server holds back replies, completions and reads until it has received this
    /// frame and those watches have caught up. Otherwise, a reply could overtake an event that it
    /// reflects (rule R28).
    WatchesResumed,
    /// The load of the partitions that the session's member owns. It is not acknowledged and can be
    /// lost, so the client sends it periodically; the latest one counts.
    Loads {
        group: String,
        /// At most [`crate::limits::MAP_NAMED_MAX`].
        loads: Vec<PartitionLoad>,
    },
    /// Does the same as `Open`, and names the client's process. Since version 3.
    OpenFor {
        secret: SessionSecret,
        timeout_ms: u32,
        process: Box<ClientProcess>,
    },
    /// Does the same as `WatchMap`, but a new layout can arrive as a difference (rule R67). Since version
    /// 4; earlier versions encode it as `WatchMap`.
    FollowMap {
        group: String,
        detail: MapDetail,
        since: Option<Zxid>,
    },
    /// The places of the load within the ranges of the preceding `Loads`. It can be lost too. Since
    /// version 4.
    Samples {
        group: String,
        /// See [`RangeSamples::are_valid`].
        ranges: Vec<RangeSamples>,
    },
}

impl ClientFrame {
    /// Adapts the frame to a server below version 4, which would close the connection. Samples become an
    /// empty report, and a read of loads becomes that of a node which does not exist.
    pub fn replace_samples_and_reads_of_loads(&mut self) {
        match self {
            Self::Samples { group, .. } => {
                let (group, loads) = (core::mem::take(group), Vec::new());
                *self = Self::Loads { group, loads };
            }
            Self::Read(read) => {
                if let Query::Loads(query) = &read.query {
                    let path = format!("{}/loads", crate::group::group_path(&query.group));
                    read.query = Query::Get { path };
                }
            }
            _ => {}
        }
    }

    /// Changes the process in a frame that opens a session, which makes it an `OpenFor`. Other
    /// frames stay as they are.
    pub fn name_process(&mut self, name: impl FnOnce(ClientProcess) -> ClientProcess) {
        let (secret, timeout_ms, process) = match self {
            Self::Open { secret, timeout_ms } => (*secret, *timeout_ms, ClientProcess::default()),
            Self::OpenFor {
                secret,
                timeout_ms,
                process,
            } => (*secret, *timeout_ms, core::mem::take(&mut **process)),
            _ => return,
        };
        *self = Self::OpenFor {
            secret,
            timeout_ms,
            process: Box::new(name(process)),
        };
    }
}

/// A read. It consumes no request id (rule R2).
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Read {
    /// Chosen by the client; the reply repeats it.
    pub id: ReadId,
    /// The read is served after the reply to this request.
    pub after: RequestId,
    /// Whether the read waits for a quorum round that begins after it arrived (rule R20).
    pub linearizable: bool,
    pub query: Query,
}

#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum Query {
    Get {
        path: String,
    },
    Exists {
        path: String,
    },
    /// The sorted names of a node's children. They come in pages, which all show the state at one
    /// zxid.
    Children {
        path: String,
        /// Lists only the names after this one.
        after: Option<String>,
        /// The maximum number of names on all pages together; 0 for no limit.
        limit: u32,
    },
    /// The next part of a recording of a mount's calls, which only the leader has.
    Recording(Box<RecordingPart>),
    /// A read of a ZooKeeper client.
    ZooKeeper(Box<zookeeper::Read>),
    /// Open sessions. Since version 3.
    Sessions(Box<SessionQuery>),
    /// Rights. Since version 3.
    Access(Box<AccessQuery>),
    /// Times to live. Since version 3.
    Ttl(Box<TtlQuery>),
    /// The loads of partitions, which only the leader has. Since version 4.
    Loads(Box<LoadsQuery>),
    /// The lines of plugins, which only the leader has. Since version 5.
    PluginLog(Box<PluginLogQuery>),
    /// The policy's reason for the place of a group's partition. Since version 5.
    PolicyReason(Box<(String, PartitionId)>),
    /// Several nodes as of one zxid. Since version 6.
    Nodes(Box<NodesQuery>),
}

/// A part of a recording. It is boxed in frames, whose encoding would otherwise change.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct RecordingPart {
    /// The path of the mount.
    pub mount: String,
    /// The client's number of the recording. A session gives a higher one to each new recording.
    pub recording: u64,
    /// The number of bytes that the client has received. 0 begins a recording.
    pub from: u64,
}

/// The metadata of a node, as in ZooKeeper's `Stat`.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    serde::Serialize,
)]
pub struct Stat {
    /// The transaction that created the node.
    pub czxid: Zxid,
    /// The transaction that last set the value.
    pub mzxid: Zxid,
    /// The transaction that last created or deleted a child.
    pub pzxid: Zxid,
    #[serde(rename = "ctime_ms")]
    pub ctime: WallTime,
    #[serde(rename = "mtime_ms")]
    pub mtime: WallTime,
    /// The number of times that the value was set.
    pub version: u64,
    /// The number of times that a child was created or deleted.
    pub cversion: u64,
    /// The session that owns the node, if the node is ephemeral.
    pub ephemeral_owner: Option<SessionId>,
    pub num_children: u64,
    /// The size of the value in bytes.
    pub data_length: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum ReadOutcome {
    /// The reply to `Get`.
    Node { data: Vec<u8>, stat: Stat },
    /// The reply to `Exists`: `None` if there is no node.
    Exists(Option<Stat>),
    /// One page of the reply to `Children`. The client requests the next one with `More`.
    Children {
        names: Vec<String>,
        /// Of the parent.
        stat: Stat,
        /// Whether there is another page.
        more: bool,
    },
    /// The reply to `Recording`.
    Recording {
        /// The next bytes of the recording. Empty if nothing has happened since.
        bytes: Vec<u8>,
        /// The number of calls that were recorded so far.
        calls: u64,
        /// Whether the leader has more bytes already.
        more: bool,
    },
    /// The reply to `ZooKeeper`.
    ZooKeeper(Box<zookeeper::Found>),
    /// The reply to `Sessions`. An empty one ends a list.
    Sessions(Vec<SessionInfo>),
    /// The reply to `Access`, as JSON.
    Access(Vec<u8>),
    /// The reply to `Sessions` about ended ones. An empty one ends a list.
    EndedSessions(Vec<crate::ended::EndedSession>),
    /// The reply to `Ttl`.
    Ttl(Box<TtlPage>),
    /// The reply to `Loads`.
    Loads(Box<LoadsPage>),
    /// The reply to `PluginLog`.
    PluginLog(Box<PluginLogPage>),
    /// The reply to `PolicyReason`. Empty if the server has none.
    PolicyReason(String),
    /// One page of the reply to `Nodes`. All pages have the same zxid.
    Nodes(Box<NodesPage>),
}

/// The nodes whose changes a watch delivers.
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
pub enum WatchScope {
    /// The node itself.
    Node,
    /// The node and its children.
    Children,
    /// The node and everything below it.
    Recursive,
}

/// Begins a watch, which lasts until it is ended, like ZooKeeper's `addWatch` in persistent mode.
///
/// While the watch catches up with events from before it was registered, nothing else that the
/// server sends on the session's stream overtakes them (rule R28). Only a snapshot can be
/// overtaken: replies can arrive before its chunks and between them.
///
/// A watch without a snapshot begins with a [`ServerFrame::Progress`], which confirms that the
/// watch is in place. Its zxid is the position after which the watch delivers changes, and from
/// which the client can resume it.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Watch {
    /// Chosen by the client; events repeat it.
    pub id: WatchId,
    pub path: String,
    pub scope: WatchScope,
    /// The watch delivers the changes after this zxid. `None`: after the last transaction that the
    /// server has applied.
    pub from: Option<Zxid>,
    /// Whether the watch begins with the nodes as of one zxid, and delivers every change after it.
    pub with_snapshot: bool,
    /// Whether events contain the values of nodes.
    pub with_data: bool,
}

/// A frame to the client on a session's stream.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum ServerFrame {
    /// The session is attached to this server, and the client can send requests.
    Attached {
        session: SessionId,
        epoch: ConnEpoch,
        /// The session's timeout.
        timeout_ms: u32,
        /// The last consumed request id; the next request has this id plus 1.
        last_id: RequestId,
        /// The last transaction that this server has applied.
        zxid: Zxid,
    },
    AttachRefused(AttachRefused),
    /// The reply to a request, in the session's order.
    Reply {
        id: RequestId,
        /// The transaction that executed the request.
        zxid: Zxid,
        reply: Reply,
    },
    /// The result of a wait. The server sends it again after each attachment until the client
    /// acknowledges it. It can arrive before the repeated reply to the request that began the wait.
    Completion {
        ticket: Ticket,
        /// The request that began the wait.
        id: RequestId,
        /// The transaction that ended the wait.
        zxid: Zxid,
        reply: Reply,
    },
    ReadReply {
        id: ReadId,
        /// The last transaction that the read reflects.
        zxid: Zxid,
        result: Result<ReadOutcome, ReadRefusal>,
    },
    /// A request was not admitted, and neither were those after it. No id was consumed: the client
    /// resends from this request on (rule R2).
    NotAdmitted {
        id: RequestId,
        reason: NotAdmitted,
    },
    /// Requests from this id on may have been lost: the client resends them (rule R2).
    Rewind {
        next: RequestId,
    },
    /// Changes of one transaction, for one watch.
    Events {
        watch: WatchId,
        zxid: Zxid,
        /// In the order of the transaction's effects.
        changes: Vec<Change>,
        /// Whether the transaction is complete for this watch (rule R29).
        last: bool,
    },
    /// A chunk of a watch's snapshot.
    WatchSnapshot {
        watch: WatchId,
        /// The zxid of the snapshot; events begin after it.
        zxid: Zxid,
        /// In the order of their paths.
        nodes: Vec<SnapshotNode>,
        last: bool,
    },
    /// The watch has delivered everything up to this zxid.
    Progress {
        watch: WatchId,
        zxid: Zxid,
    },
    WatchEnded {
        watch: WatchId,
        reason: WatchEnd,
    },
    /// A partition map, or its changes.
    Map(MapUpdate),
    MapRefused {
        group: String,
        detail: MapDetail,
        reason: MapRefusal,
    },
    /// The session has ended, by a committed entry (rule R15).
    SessionEnded {
        /// Whether the session expired; otherwise it was closed.
        expired: bool,
    },
    /// The server is about to close the stream. The session continues.
    Closing {
        reason: Closure,
    },
}

impl ServerFrame {
    /// Returns whether this is a page of a [`Query::Nodes`] that another one follows.
    #[must_use]
    pub fn is_page_with_more(&self) -> bool {
        matches!(
            self,
            Self::ReadReply { result: Ok(ReadOutcome::Nodes(page)), .. } if page.end == PageEnd::More
        )
    }
}

#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct SnapshotNode {
    pub path: String,
    /// Empty unless the watch asks for values.
    pub data: Vec<u8>,
    pub stat: Stat,
}

/// A change of a node.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Change {
    pub path: String,
    pub kind: ChangeKind,
    /// The new value; empty for a deletion, and unless the watch asks for values.
    pub data: Vec<u8>,
    /// The new version; 0 for a deletion, and for a creation except by `folkmoot import`.
    pub version: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum ChangeKind {
    Created,
    Set,
    Deleted,
}
