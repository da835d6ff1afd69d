//! The requests of HTTP clients, and the responses to them.

use folkmoot_proto::client::{AttachRefused, Guard, NotAdmitted, Operation, Read, Watch};
use folkmoot_proto::partition::{PartitionId, PartitionKey, PartitionLoad, RangeSamples};
use folkmoot_proto::reply::Reply;
use folkmoot_proto::session::{ClientProcess, Revocations};
use folkmoot_proto::{InvalidValue, ReadId, RequestId, SessionId, SessionSecret, Zxid};

use crate::lease::Terms;
use crate::{Synced, Wishes};

/// The id of an [`Ask::PagedRead`]. The relay's own reads never reach it.
pub const PAGED_READ: ReadId = ReadId(u64::MAX);

/// Identifies an HTTP request until its response. The driver chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(pub u64);

/// A session, with the secret that authorises its use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionKey {
    pub id: SessionId,
    pub secret: SessionSecret,
}

/// An HTTP request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Opens a session, or finds the open one with this secret (rule R10). It includes a heartbeat,
    /// so that the lease counts from this request, like any other. Returns [`Response::Opened`].
    Open {
        secret: SessionSecret,
        timeout_ms: u32,
        process: ClientProcess,
    },
    /// Opens a session that holds nothing, and so needs no lease and no heartbeat before its
    /// [`Response::Opened`].
    OpenLocal {
        secret: SessionSecret,
        timeout_ms: u32,
        process: ClientProcess,
    },
    Session(SessionKey, Ask),
    /// A request within a session that this relay has opened, and whose secret has never left this
    /// server. It uses the stream of the opening, and fails once that has ended.
    Local(SessionSecret, Ask),
}

/// A request within a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ask {
    /// Carries out the client's wishes, waits for news, and extends the leases. Returns [`Response::Synced`].
    Sync(Box<Wishes>),
    /// Executes a write once, however often it is sent. The first one has the number 1, and each
    /// acknowledges the reply to the one before. Returns [`Response::Replied`].
    Write { number: RequestId, write: Write },
    /// Extends the leases. Returns [`Response::Renewed`].
    Heartbeat(Interests),
    /// Waits for the end of the wait that this request began. Returns [`Response::Replied`], or
    /// [`Response::Waiting`] after `block_ms`.
    Wait { number: RequestId, block_ms: u64 },
    /// Reports loads, which can be lost. Returns [`Response::Done`].
    Loads {
        group: String,
        loads: Vec<PartitionLoad>,
    },
    /// The same for samples of keys.
    Samples {
        group: String,
        ranges: Vec<RangeSamples>,
    },
    /// Begins a watch, and waits until the stream ends. The driver takes the frames of the watch from
    /// the stream, at the pace of their reader. From now on, heartbeats only extend the lease,
    /// because the replies to their reads would wait behind those frames.
    Watch(Watch),
    /// Does the same for a read with many pages, whose id is [`PAGED_READ`].
    PagedRead(Read),
    /// Closes the session, which needs no number. Returns [`Response::Done`], also if the session
    /// has ended before.
    Close,
}

/// A numbered write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    Operation(Operation, Vec<Guard>),
    /// Deletes the results of the waits that these requests began. Ignores other numbers.
    Acknowledge(Vec<RequestId>),
}

/// The subjects about which a heartbeat asks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interests {
    /// At most [`SESSION_MEMBERSHIPS_MAX`](folkmoot_proto::limits::SESSION_MEMBERSHIPS_MAX).
    pub members: Vec<Member>,
    /// At most [`GRANTS_MAX`](crate::GRANTS_MAX).
    pub grants: Vec<Guard>,
    /// The greatest zxid in the replies, results and renewals that the client has received, if it tracks that.
    pub seen: Option<Zxid>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    pub group: String,
    pub id: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    Opened {
        session: SessionId,
        timeout_ms: u32,
        /// The number of the next write.
        next: RequestId,
        /// The last transaction that this server had applied when it attached the session.
        zxid: Zxid,
        terms: Terms,
    },
    /// The reply to a write, or the result of a wait.
    Replied {
        zxid: Zxid,
        reply: Reply,
    },
    Renewed(Renewal),
    Synced(Box<Synced>),
    /// The wait has not ended.
    Waiting,
    Done,
}

/// The response to a heartbeat that the leader has accepted (rule R16).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renewal {
    pub terms: Terms,
    /// The last transaction that this response can reflect.
    pub seen: Zxid,
    /// The grants that operators demand back (rule R49).
    pub revoked: Vec<Guard>,
    /// The grants of [`Interests`] that no longer exist.
    pub lost: Vec<Guard>,
    /// The members of [`Interests`], in their order.
    pub members: Vec<(Member, Holding)>,
}

/// The partitions of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holding {
    /// The server does not have the current map yet. All partitions keep their deadlines.
    Unknown,
    /// The member is not alive in this session, and owns nothing.
    Gone,
    /// The session cannot follow the map, for this reason. All partitions keep their deadlines.
    Refused(String),
    /// The complete list. The member has lost the partitions that are missing.
    Listed {
        incarnation: Zxid,
        /// The zxid of the map's layout (rule R39); zero without a map.
        layout: Zxid,
        partitions: Vec<Partition>,
        /// The replicas that still carry a former incarnation of the member. It must keep their data.
        idle: Vec<(PartitionId, PartitionKey)>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    pub id: PartitionId,
    pub key: PartitionKey,
    pub duty: Duty,
    /// Present with [`Duty::Prepare`].
    pub preparation: Option<Preparation>,
}

/// The starting point of a replica that is not ready.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Preparation {
    pub data: DataState,
    /// `None` while the partition has no owner, or the replica waits for its turn to copy.
    pub source: Option<Source>,
}

/// The state of a member's own data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DataState {
    Empty,
    Behind,
    Current,
}

/// The owner from which a replica copies.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Source {
    pub member: String,
    pub address: String,
    pub token: Zxid,
}

/// The task of a member for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Duty {
    /// Bring the replica up to date, and report that it is ready. While `movement` is zero, only keep it.
    Prepare { movement: Zxid },
    /// Keep the replica, which is ready.
    Follow,
    /// Serve the partition. The heartbeat extends its lease.
    Own { token: Zxid },
    /// Stop serving the partition, and report its release. It keeps its last deadline (rule R35).
    Release { token: Zxid, movement: Zxid },
}

/// The reason why a request has no [`Response`]. It consumes no number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Repeat the same request, here or at another server. A write can have taken effect.
    Unavailable(Unavailable),
    /// The session has ended, or never existed. A write can have taken effect before.
    Ended,
    WrongSecret,
    /// The cluster refused to open the session, for its timeout or for the number of sessions.
    NotOpened(AttachRefused),
    /// The identity may not have the session, for this reason (rule R54).
    Denied(String),
    /// The number is neither that of the last write nor the next one.
    WrongNumber {
        expected: RequestId,
    },
    /// A different write already has this number. A server detects this only if it received both.
    NumberReused,
    /// This request began no wait, or its result was acknowledged.
    UnknownWait,
    /// The request is malformed or exceeds a limit, as the text explains.
    Invalid(String),
    /// The write does not fit into a request of the kernel.
    TooLarge(String),
}

impl From<InvalidValue> for Failure {
    fn from(error: InvalidValue) -> Self {
        Self::Invalid(error.to_string())
    }
}

/// The reason why this server cannot serve a request now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unavailable {
    NotAdmitted(NotAdmitted),
    /// The caller has too many requests or sessions in progress on this server.
    Busy,
    /// The cluster did not answer within [`Limits::call_ms`](crate::Limits::call_ms).
    Timeout,
    /// The stream ended, for this reason. Usually, another server has attached the session.
    Detached(String),
    /// The leader did not accept the heartbeat: the session has moved or is ending, or operators
    /// have cut it off with these demands (rule R49).
    NotRenewed(Revocations),
}

impl From<Unavailable> for Failure {
    fn from(reason: Unavailable) -> Self {
        Self::Unavailable(reason)
    }
}
