//! The enums of errors that programs match, and that protocols 1 to 3 and the log encode. They never
//! change. Each converts from and to the kernel's type of the same name, and has its message.

use core::fmt;

use crate::client::{self, RecordingEnd};
use crate::reply::{self, KernelRefusal};
use crate::{ErrorKind, PathError, Zxid};

/// The reply to a write.
pub type Reply = Result<reply::Outcome, Refusal>;

/// The reason why a write was refused. A refused write has no effect, but consumes its request id,
/// and a resend gets the same reply (rules R1, R10).
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum Refusal {
    BadPath {
        path: String,
        error: PathError,
    },
    Reserved {
        path: String,
    },
    NoNode {
        path: String,
    },
    NodeExists {
        path: String,
    },
    NoParent {
        path: String,
    },
    NotEmpty {
        path: String,
    },
    /// The root, or another node that the kernel needs.
    Undeletable {
        path: String,
    },
    BadVersion {
        path: String,
        expected: u64,
        actual: u64,
    },
    /// A guard does not hold: the grant that it names no longer exists (rule R13).
    GuardFailed {
        path: String,
        token: Zxid,
        /// The token for which the guard would hold, if there is a node.
        current: Option<Zxid>,
    },
    EphemeralParent {
        path: String,
    },
    OwnerSessionClosed,
    /// The request exceeds a limit. This includes the limit of the whole state: see
    /// [`Refusal::is_memory_full`] and [`Refusal::is_quota_exceeded`].
    TooLarge {
        /// The limited items, in the plural, such as `guards of a request`.
        what: String,
        limit: u64,
        /// The number that the request would need.
        actual: u64,
    },
    /// An operation in a `multi` was refused, so that none of them took effect.
    MultiRefused {
        /// The position of the operation, from 0.
        index: u32,
        /// The message of the operation's refusal.
        reason: String,
        /// The code of the operation's refusal ([`Refusal::code`]).
        code: String,
    },
    UnknownMount {
        mount: String,
    },
    /// There is a mount at the path, above it or below it.
    MountExists {
        mount: String,
    },
    UnknownComponent {
        digest: String,
    },
    ComponentInUse {
        /// The user of the component: a mount, a partition map or the failure detector of a group.
        by: String,
    },
    /// The name of a group or member, or the description of a member, is invalid.
    BadMember {
        reason: String,
    },
    /// The member is alive in another session (rule R34).
    MemberInUse {
        group: String,
        member: String,
    },
    /// The group has no such member; or, for a request about the session's own member, that member
    /// is not alive in this session.
    UnknownMember {
        group: String,
        member: String,
    },
    /// The configuration of a partition map, or an operation on it, is invalid.
    BadMap {
        reason: String,
    },
    UnknownMap {
        group: String,
    },
    MapExists {
        group: String,
    },
    /// The partition never existed, or was split.
    UnknownPartition {
        group: String,
        partition: u32,
    },
    /// The partition is in a state that does not allow the operation.
    PartitionBusy {
        group: String,
        partition: u32,
        reason: String,
    },
    /// The members cannot all stop at the same time (rule R42).
    NotSafe {
        /// If there are many reasons, only the first ones.
        reasons: Vec<String>,
    },
    /// The component is of another kind, for example a recipe instead of a policy.
    WrongWorld {
        digest: String,
        /// `policy`, or the required WIT world.
        world: String,
    },
    /// The examination of the component failed (rule R31).
    ComponentRefused {
        reason: String,
    },
    /// The plugin rejected the call. This is a result of the plugin, not a fault. Or the kernel has a
    /// reason without a variant here, and [`Refusal::kind`] names it.
    Rejected {
        code: String,
        message: String,
        details: Vec<(String, String)>,
    },
    /// The plugin trapped, exceeded a limit, or broke its contract. The call had no effect.
    PluginFault {
        /// `out-of-fuel`, `timeout`, `memory`, `panic`, …
        kind: String,
        message: String,
    },
    /// The leader has not compiled the mount's component yet. Retry (rule R31).
    PluginLoading {
        mount: String,
    },
    /// The mount has exceeded its share of execution time, or has faulted repeatedly. Retry (rule
    /// R7).
    MountThrottled {
        mount: String,
    },
    DeadlineExceeded,
    WaitCancelled,
    /// The mount was removed while the request waited.
    MountRemoved,
    SessionEnded,
    /// Too few servers have disk space left for writes. Reads and sessions continue, and writes
    /// succeed again once there is space.
    DiskFull,
    BadTimeout {
        min_ms: u32,
        max_ms: u32,
    },
    /// The partition maps of the cluster would exceed their common limit.
    TooManyPartitions {
        limit: u64,
        /// The number of partitions that all maps would have together.
        actual: u64,
    },
    /// The access control list does not permit the operation. Or the identity lacks a right, and
    /// `path` is the explanation: see [`Refusal::is_access_denied`].
    Forbidden {
        path: String,
    },
    BadAcl,
    /// An argument is invalid, or a combination of them.
    BadArguments {
        reason: String,
    },
}

impl Refusal {
    /// Returns the kind of the refusal, which also names the reasons that have no variant here.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Rejected { code, details, .. } => super::rejection_kind(code, details),
            other => reply::Refusal::from(other.clone()).kind(),
        }
    }

    /// Returns the name of the refusal, which the command line prints in JSON. It is part of the
    /// protocol.
    #[must_use]
    pub fn code(&self) -> &'static str {
        reply::Refusal::from(self.clone()).code()
    }

    /// Returns whether the same operation can succeed later, in a new request, although the client
    /// changes nothing.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.kind().is_retryable()
    }

    /// Returns the refusal of a write after which the state would have `actual` bytes.
    #[must_use]
    pub fn memory_full(limit: u64, actual: u64) -> Self {
        reply::Refusal::MemoryFull { limit, actual }.into()
    }

    /// Returns whether the state has no room to grow. The code is then `memory-full`. Deletions,
    /// releases and sessions continue, and the write succeeds once there is room.
    #[must_use]
    pub fn is_memory_full(&self) -> bool {
        self.kind() == ErrorKind::MemoryFull
    }

    /// Returns the refusal of a write after which a quota would have `actual` nodes, bytes or
    /// mounts, which is its `measure`.
    #[must_use]
    pub fn quota_exceeded(quota: &str, measure: &str, limit: u64, actual: u64) -> Self {
        reply::Refusal::quota_exceeded(quota, measure, limit, actual).into()
    }

    /// Returns whether the write does not fit into a quota. The code is then `quota-exceeded`.
    #[must_use]
    pub fn is_quota_exceeded(&self) -> bool {
        self.kind() == ErrorKind::QuotaExceeded
    }

    /// Returns whether the identity lacks a right. The code is then `access-denied`.
    #[must_use]
    pub fn is_access_denied(&self) -> bool {
        self.kind() == ErrorKind::AccessDenied
    }

    /// Returns the refusal of a request that needs a higher feature level.
    #[must_use]
    pub fn upgrade_needed() -> Self {
        reply::Refusal::Kernel(KernelRefusal::UpgradeNeeded).into()
    }

    /// Returns the refusal of a `multi` whose operation at `index` is refused in this way.
    #[must_use]
    pub fn in_multi(&self, index: u32) -> Self {
        reply::Refusal::from(self.clone()).in_multi(index).into()
    }
}

/// The reason why a read was refused.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum ReadRefusal {
    NoNode {
        path: String,
    },
    BadPath {
        path: String,
        error: PathError,
    },
    /// The server has reached its limit on views, which long listings and the snapshots of watches
    /// keep open. Retry, or try another server.
    TooManyViews,
    /// The session or the server has reached its limit on waiting reads. Retry.
    TooManyReads,
    /// No leader confirmed the read with a quorum round. Retry, or try another server.
    NoLeader,
    NotRecorded {
        reason: RecordingEnd,
    },
    /// The access control list does not permit the read. Or the identity lacks a right, and `path`
    /// is the explanation: see [`ReadRefusal::is_access_denied`].
    Forbidden {
        path: String,
    },
}

impl ReadRefusal {
    /// Returns the kind of the refusal, which also names the reasons that have no variant here.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        client::ReadRefusal::from(self.clone()).kind()
    }

    /// Returns whether the identity lacks a right.
    #[must_use]
    pub fn is_access_denied(&self) -> bool {
        self.kind() == ErrorKind::AccessDenied
    }
}

/// The reason why a watch ended.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum WatchEnd {
    CancelledByClient,
    /// This server no longer has the events before `floor`; other servers may have them (rule R30).
    Compacted {
        /// The oldest zxid from which a watch can resume on this server.
        floor: Zxid,
    },
    /// The client read too slowly: more events were waiting for it than the limit allows. With the
    /// limit 0, this is [`WatchEnd::ACCESS_DENIED`].
    TooSlow {
        /// In bytes.
        limit: u32,
    },
    BadPath {
        error: PathError,
    },
    /// The session or one of its roles has reached its limit on watches, or the session has used
    /// the id of an open watch again.
    TooMany,
    SessionEnded,
}

impl WatchEnd {
    /// The identity may not read the watched nodes, or not any more.
    pub const ACCESS_DENIED: Self = Self::TooSlow { limit: 0 };

    /// Returns the kind of the end, which tells a denial from a slow client.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        client::WatchEnd::from(self.clone()).kind()
    }
}

macro_rules! with_the_message_of {
    ($($module:ident::$name:ident),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
                $module::$name::from(self.clone()).fmt(out)
            }
        }

        impl core::error::Error for $name {}
    )*};
}

with_the_message_of!(reply::Refusal, client::ReadRefusal, client::WatchEnd);

crate::compact_enum!(Refusal {
    1 = BadPath { path, error },
    2 = Reserved { path },
    3 = NoNode { path },
    4 = NodeExists { path },
    5 = NoParent { path },
    6 = NotEmpty { path },
    7 = Undeletable { path },
    8 = BadVersion { path, expected, actual },
    9 = GuardFailed { path, token, current },
    10 = EphemeralParent { path },
    11 = OwnerSessionClosed,
    12 = TooLarge { what, limit, actual },
    13 = MultiRefused { index, reason, code },
    14 = UnknownMount { mount },
    15 = MountExists { mount },
    16 = UnknownComponent { digest },
    17 = ComponentRefused { reason },
    18 = Rejected { code, message, details },
    19 = PluginFault { kind, message },
    20 = PluginLoading { mount },
    21 = MountThrottled { mount },
    22 = DeadlineExceeded,
    23 = WaitCancelled,
    24 = MountRemoved,
    25 = SessionEnded,
    26 = BadTimeout { min_ms, max_ms },
    27 = ComponentInUse { by },
    28 = BadMember { reason },
    29 = MemberInUse { group, member },
    30 = UnknownMember { group, member },
    31 = BadMap { reason },
    32 = UnknownMap { group },
    33 = MapExists { group },
    34 = UnknownPartition { group, partition },
    35 = PartitionBusy { group, partition, reason },
    36 = NotSafe { reasons },
    37 = WrongWorld { digest, world },
    38 = TooManyPartitions { limit, actual },
    39 = DiskFull,
    40 = Forbidden { path },
    41 = BadAcl,
    42 = BadArguments { reason },
});
