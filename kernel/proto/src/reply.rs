//! The replies to writes: outcomes and refusals. Both are logged (rule R1).

mod kernel;

pub use self::kernel::KernelRefusal;
use crate::access::Denial;
use crate::codec::{Compact, DecodeError, Input};
use crate::released::DENIED;
use crate::zookeeper::Written;
use crate::{ErrorKind, LogTime, PathError, Ticket, Zxid};

/// The reply to a write, sent in the session's order.
pub type Reply = Result<Outcome, Refusal>;

/// The result of a successful write. The zxid of its transaction is sent beside it.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum Outcome {
    Tree(TreeOutcome),
    /// All operations of a `multi` succeeded; one outcome for each, in order.
    Multi(Vec<TreeOutcome>),
    /// The connected server has applied everything that was proposed before this request.
    Synced,
    Invoked(Vec<u8>),
    /// The request waits. Its result is the completion of this ticket (rule R11).
    Waiting(Ticket),
    /// The request cancelled the wait.
    Cancelled,
    /// The wait had already ended when the request to cancel it was executed.
    AlreadyCompleted,
    Acknowledged,
    SessionClosed,
    ChunkStored,
    Installed,
    /// A mount was created or changed.
    Mounted,
    Unmounted,
    ComponentRemoved,
    /// The operation on a group succeeded. After a join, the zxid of the reply is the member's
    /// incarnation.
    GroupChanged,
    MapChanged,
    /// The preview of a plan, as JSON.
    Planned(String),
    /// The members may stop (rule R42).
    Permitted {
        permit: Zxid,
        /// The end of the permit, on the log clock.
        until: LogTime,
    },
    /// A member's reports about its partitions were processed.
    Reported {
        /// The number of reports about the current move, token and incarnation. The others had no
        /// effect (rule R36).
        current: u32,
    },
    /// A failure detector was configured or removed.
    DetectorSet,
    /// The policy accepts the configuration.
    PolicyAccepted,
    /// The mount can be created or changed in this way, which would change these nodes.
    MountAccepted(NodeChanges),
    /// The results of a write of ZooKeeper's clients, one for each operation.
    Written(Vec<Written>),
}

/// The numbers of nodes that differ after a transaction.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct NodeChanges {
    pub created: u32,
    /// Nodes that got another value.
    pub changed: u32,
    pub deleted: u32,
}

/// The result of an operation on the tree.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum TreeOutcome {
    /// The node was created. The reply's zxid is its `czxid`, which is also the fencing token if
    /// the node is a grant.
    Created {
        /// For a sequential node, the number that was appended to its path.
        sequence: Option<u64>,
    },
    Set {
        /// The node's new version.
        version: u64,
    },
    Deleted,
    Checked,
}

/// The reason why a write was refused. A refused write has no effect, but consumes its request id,
/// and a resend gets the same reply (rules R1, R10).
///
/// Programs get a [`crate::released::Refusal`] instead. A new reason is a row of [`KernelRefusal`].
#[derive(
    Clone, Debug, PartialEq, Eq, thiserror::Error, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub enum Refusal {
    #[error("invalid path {path:?}: {error}")]
    BadPath { path: String, error: PathError },
    #[error("cannot write to {path}: only the kernel writes below /folkmoot")]
    Reserved { path: String },
    #[error("no node at {path}")]
    NoNode { path: String },
    #[error("a node already exists at {path}")]
    NodeExists { path: String },
    #[error("the parent node {path} does not exist: create it first")]
    NoParent { path: String },
    #[error("{path} has children: delete them first")]
    NotEmpty { path: String },
    /// The root, or another node that the kernel needs.
    #[error("{path} cannot be deleted")]
    Undeletable { path: String },
    #[error("{path} has version {actual}, not {expected}")]
    BadVersion {
        path: String,
        expected: u64,
        actual: u64,
    },
    /// A guard does not hold: the grant that it names no longer exists (rule R13).
    #[error("the guard on {path} does not hold: token {token} is not the current one")]
    GuardFailed {
        path: String,
        token: Zxid,
        /// The token for which the guard would hold, if there is a node.
        current: Option<Zxid>,
    },
    #[error("{path} is ephemeral and cannot have children")]
    EphemeralParent { path: String },
    #[error("the owner of an ephemeral node must be an open session")]
    OwnerSessionClosed,
    #[error("limit exceeded: {actual} {what}, at most {limit} are allowed")]
    TooLarge {
        /// The limited items, in the plural, such as `guards of a request`.
        what: String,
        limit: u64,
        /// The number that the request would need.
        actual: u64,
    },
    /// An operation in a `multi` was refused, so that none of them took effect.
    #[error("operation {index} of the multi was refused: {reason}")]
    MultiRefused {
        /// The position of the operation, from 0.
        index: u32,
        /// The message of the operation's refusal.
        reason: String,
        /// The code of the operation's refusal ([`Refusal::code`]).
        code: String,
    },
    #[error("{}", nothing_mounted(mount))]
    UnknownMount { mount: String },
    /// There is a mount at the path, above it or below it.
    #[error("the path conflicts with the mount at {mount}: mounts cannot be nested")]
    MountExists { mount: String },
    #[error("{}", not_installed(digest))]
    UnknownComponent { digest: String },
    #[error(
        "the component is in use by {by}: remove {by} first, or switch it to another component"
    )]
    ComponentInUse {
        /// The user of the component: a mount, a partition map or the failure detector of a group.
        by: String,
    },
    /// The name of a group or member, or the description of a member, is invalid.
    #[error("{reason}")]
    BadMember { reason: String },
    /// The member is alive in another session (rule R34).
    #[error(
        "member {member} of {group} belongs to another session: wait until that session ends, or take the member over with its secret"
    )]
    MemberInUse { group: String, member: String },
    /// The group has no such member; or, for a request about the session's own member, that member
    /// is not alive in this session.
    #[error("{group} has no member {member}")]
    UnknownMember { group: String, member: String },
    /// The configuration of a partition map, or an operation on it, is invalid.
    #[error("{reason}")]
    BadMap { reason: String },
    #[error("{group} has no partition map")]
    UnknownMap { group: String },
    #[error("{group} already has a partition map")]
    MapExists { group: String },
    /// The partition never existed, or was split.
    #[error("{group} has no partition {partition}")]
    UnknownPartition { group: String, partition: u32 },
    /// The partition is in a state that does not allow the operation.
    #[error("partition {partition} of {group}: {reason}")]
    PartitionBusy {
        group: String,
        partition: u32,
        reason: String,
    },
    /// The members cannot all stop at the same time (rule R42).
    #[error("it is not safe to stop: {}", reasons.join("; "))]
    NotSafe {
        /// If there are many reasons, only the first ones.
        reasons: Vec<String>,
    },
    /// The component is of another kind, for example a recipe instead of a policy.
    #[error("component {digest} is not a {world}")]
    WrongWorld {
        digest: String,
        /// `policy`, or the required WIT world.
        world: String,
    },
    /// The examination of the component failed (rule R31).
    #[error("the component cannot be used: {reason}")]
    ComponentRefused { reason: String },
    /// The plugin rejected the call. This is a result of the plugin, not a fault.
    #[error("{code}: {message}")]
    Rejected {
        code: String,
        message: String,
        details: Vec<(String, String)>,
    },
    /// The plugin trapped, exceeded a limit, or broke its contract. The call had no effect.
    #[error("plugin fault ({kind}): {message}")]
    PluginFault {
        /// `out-of-fuel`, `timeout`, `memory`, `panic`, …
        kind: String,
        message: String,
    },
    /// The leader has not compiled the mount's component yet. Retry (rule R31).
    #[error("the plugin at {mount} is still loading: try again")]
    PluginLoading { mount: String },
    /// The mount has exceeded its share of execution time, or has faulted repeatedly. Retry (rule
    /// R7).
    #[error("the plugin at {mount} is throttled: try again later")]
    MountThrottled { mount: String },
    #[error("the deadline of the wait has passed")]
    DeadlineExceeded,
    #[error("the wait was cancelled")]
    WaitCancelled,
    /// The mount was removed while the request waited.
    #[error("the mount was removed")]
    MountRemoved,
    #[error("the session ended")]
    SessionEnded,
    /// Too few servers have disk space left for writes. Reads and sessions continue, and writes
    /// succeed again once there is space.
    #[error(
        "the disks of the cluster are full: free space on the servers that `folkmoot cluster status` \
         names, and try again"
    )]
    DiskFull,
    #[error("the session timeout must be between {min_ms} and {max_ms} ms")]
    BadTimeout { min_ms: u32, max_ms: u32 },
    /// The partition maps of the cluster would exceed their common limit.
    #[error(
        "the partition maps of the cluster can have {limit} partitions together, and would have {actual}: remove a map, or create this one with fewer partitions"
    )]
    TooManyPartitions {
        limit: u64,
        /// The number of partitions that all maps would have together.
        actual: u64,
    },
    #[error("the access control list of {path} does not permit this")]
    Forbidden { path: String },
    #[error("invalid access control list")]
    BadAcl,
    /// An argument is invalid, or a combination of them.
    #[error("invalid arguments: {reason}")]
    BadArguments { reason: String },
    /// The state has no room to grow. Deletions, releases and sessions continue, and the write
    /// succeeds once there is room.
    #[error(
        "the memory of the cluster is full, because its state would have {actual} bytes and has \
         room for {limit}: delete nodes, or give more memory to the servers that `folkmoot \
         cluster status` names"
    )]
    MemoryFull { limit: u64, actual: u64 },
    #[error("{}", beyond_quota(.quota, .measure, *.limit, *.actual))]
    QuotaExceeded {
        quota: String,
        /// `nodes`, `bytes` or `mounts`, or the items of a shared pool.
        measure: String,
        limit: u64,
        actual: u64,
    },
    /// The identity lacks a right (rule R54).
    #[error("{DENIED}{0}")]
    AccessDenied(Denial),
    #[error("{}: {}", .0.kind().code(), .0)]
    Kernel(KernelRefusal),
}

/// The beginning of a `quota` that stands for a team's share. The name of a quota has no space.
const SHARE_OF: &str = "share of ";

fn beyond_quota(quota: &str, measure: &str, limit: u64, actual: u64) -> String {
    match quota.strip_prefix(SHARE_OF) {
        Some(team) => format!(
            "the team {team} has a share of {limit} {measure}, and this would make {actual}: free \
             some first. A team gets three quarters of what the others have left"
        ),
        None => format!(
            "the quota {quota} permits {limit} {measure}, and this would make {actual}: remove \
             something from its targets, or have it raised. `folkmoot quota list` shows them"
        ),
    }
}

/// The beginning of the path of the ephemeral node that a command holds while it installs or mounts
/// a standard plugin. The plugin's name follows.
pub const INSTALLING: &str = "/folkmoot-installing-";

/// The standard recipes, and the paths at which `folkmoot` mounts them.
pub const STANDARD_MOUNTS: &[(&str, &str)] = &[
    ("lock", "/locks"),
    ("counter", "/counter"),
    ("semaphore", "/semaphores"),
    ("election", "/elections"),
    ("queue", "/queues"),
    ("barrier", "/barriers"),
    ("latch", "/latches"),
    ("rate-limit", "/rate-limits"),
];

/// Returns the message for a path without a mount. For a standard path, it names the remedy.
pub(crate) fn nothing_mounted(path: &str) -> String {
    match STANDARD_MOUNTS.iter().find(|(_, mount)| *mount == path) {
        Some((name, _)) => format!(
            "nothing is mounted at {path}: run `folkmoot plugin install --standard`, or `folkmoot \
             mount add {path} {name}` if a node exists there"
        ),
        None => format!("nothing is mounted at {path}"),
    }
}

/// Returns the message for a missing component. A client that looks for a policy gives its name instead of
/// a digest, and only the command line contains the standard ones.
fn not_installed(wanted: &str) -> String {
    match wanted.parse::<crate::Digest>() {
        Ok(_) => format!("component {wanted} is not installed"),
        Err(_) => format!(
            "component {wanted} is not installed: run `folkmoot plugin install --standard`, or `folkmoot \
             plugin install FILE` for your own"
        ),
    }
}

impl From<KernelRefusal> for Refusal {
    fn from(refusal: KernelRefusal) -> Self {
        Self::Kernel(refusal)
    }
}

impl Refusal {
    /// Returns the refusal of a write after which a quota would have `actual` nodes, bytes or
    /// mounts, which is its `measure`.
    #[must_use]
    pub fn quota_exceeded(quota: &str, measure: &str, limit: u64, actual: u64) -> Self {
        Self::QuotaExceeded {
            quota: quota.to_owned(),
            measure: measure.to_owned(),
            limit,
            actual,
        }
    }

    /// The same for a team's share of a pool, such as `groups`.
    #[must_use]
    pub fn beyond_share(team: &str, measure: &str, limit: u64, actual: u64) -> Self {
        Self::quota_exceeded(&[SHARE_OF, team].concat(), measure, limit, actual)
    }

    #[must_use]
    pub const fn is_access_denied(&self) -> bool {
        matches!(self, Self::AccessDenied(_))
    }

    /// Returns the refusal of a request or a wait that has met a bug of the kernel (rule R63).
    #[must_use]
    pub const fn internal_error() -> Self {
        Self::Kernel(KernelRefusal::InternalError)
    }

    #[must_use]
    pub const fn is_internal_error(&self) -> bool {
        matches!(self, Self::Kernel(KernelRefusal::InternalError))
    }

    /// Returns the refusal of a `multi` whose operation at `index` is refused in this way.
    #[must_use]
    pub fn in_multi(&self, index: u32) -> Self {
        Self::MultiRefused {
            index,
            reason: self.to_string(),
            code: self.code().to_owned(),
        }
    }

    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::BadPath { .. } => ErrorKind::BadPath,
            Self::Reserved { .. } => ErrorKind::Reserved,
            Self::NoNode { .. } => ErrorKind::NoNode,
            Self::NodeExists { .. } => ErrorKind::NodeExists,
            Self::NoParent { .. } => ErrorKind::NoParent,
            Self::NotEmpty { .. } => ErrorKind::NotEmpty,
            Self::Undeletable { .. } => ErrorKind::Undeletable,
            Self::BadVersion { .. } => ErrorKind::BadVersion,
            Self::GuardFailed { .. } => ErrorKind::GuardFailed,
            Self::EphemeralParent { .. } => ErrorKind::EphemeralParent,
            Self::OwnerSessionClosed => ErrorKind::OwnerSessionClosed,
            Self::TooLarge { .. } => ErrorKind::TooLarge,
            Self::MultiRefused { .. } => ErrorKind::MultiRefused,
            Self::UnknownMount { .. } => ErrorKind::UnknownMount,
            Self::MountExists { .. } => ErrorKind::MountExists,
            Self::UnknownComponent { .. } => ErrorKind::UnknownComponent,
            Self::ComponentInUse { .. } => ErrorKind::ComponentInUse,
            Self::ComponentRefused { .. } => ErrorKind::ComponentRefused,
            Self::BadMember { .. } => ErrorKind::BadMember,
            Self::MemberInUse { .. } => ErrorKind::MemberInUse,
            Self::UnknownMember { .. } => ErrorKind::UnknownMember,
            Self::BadMap { .. } => ErrorKind::BadMap,
            Self::UnknownMap { .. } => ErrorKind::UnknownMap,
            Self::MapExists { .. } => ErrorKind::MapExists,
            Self::UnknownPartition { .. } => ErrorKind::UnknownPartition,
            Self::PartitionBusy { .. } => ErrorKind::PartitionBusy,
            Self::NotSafe { .. } => ErrorKind::NotSafe,
            Self::WrongWorld { .. } => ErrorKind::WrongWorld,
            Self::Rejected { .. } => ErrorKind::Rejected,
            Self::PluginFault { .. } => ErrorKind::PluginFault,
            Self::PluginLoading { .. } => ErrorKind::PluginLoading,
            Self::MountThrottled { .. } => ErrorKind::MountThrottled,
            Self::DeadlineExceeded => ErrorKind::DeadlineExceeded,
            Self::WaitCancelled => ErrorKind::WaitCancelled,
            Self::MountRemoved => ErrorKind::MountRemoved,
            Self::SessionEnded => ErrorKind::SessionEnded,
            Self::DiskFull => ErrorKind::DiskFull,
            Self::BadTimeout { .. } => ErrorKind::BadTimeout,
            Self::TooManyPartitions { .. } => ErrorKind::TooManyPartitions,
            Self::Forbidden { .. } => ErrorKind::Forbidden,
            Self::BadAcl => ErrorKind::BadAcl,
            Self::BadArguments { .. } => ErrorKind::BadArguments,
            Self::MemoryFull { .. } => ErrorKind::MemoryFull,
            Self::QuotaExceeded { .. } => ErrorKind::QuotaExceeded,
            Self::AccessDenied(_) => ErrorKind::AccessDenied,
            Self::Kernel(refusal) => refusal.kind(),
        }
    }

    /// Returns the name of the refusal in a refused `multi` and in the audit log. These show a
    /// [`KernelRefusal`] as a rejection, as servers of all releases do.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Kernel(_) => ErrorKind::Rejected.code(),
            other => other.kind().code(),
        }
    }

    /// Returns the code of a rejection by a plugin or by the kernel.
    #[must_use]
    pub fn rejection_code(&self) -> Option<&str> {
        match self {
            Self::Rejected { code, .. } => Some(code),
            Self::Kernel(refusal) => Some(refusal.kind().code()),
            _ => None,
        }
    }

    /// Returns whether the same operation can succeed later, in a new request, although the client
    /// changes nothing.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.kind().is_retryable()
    }
}

/// Encodes an outcome, or the tag [`REFUSED`] followed by a refusal.
impl Compact for Reply {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Ok(outcome) => outcome.encode(out),
            Err(refusal) => {
                out.push(REFUSED);
                refusal.encode(out);
            }
        }
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let mut behind = *input;
        if behind.byte()? == REFUSED {
            *input = behind;
            return Refusal::decode(input).map(Err);
        }
        Outcome::decode(input).map(Ok)
    }
}

/// The tag before a refusal. No outcome uses it.
const REFUSED: u8 = 0;

crate::compact_enum!(Outcome {
    Tree in 1..=4,
    5 = Multi(outcomes),
    6 = Synced,
    7 = Invoked(reply),
    8 = Waiting(ticket),
    9 = Cancelled,
    10 = AlreadyCompleted,
    11 = Acknowledged,
    12 = SessionClosed,
    13 = ChunkStored,
    14 = Installed,
    15 = Mounted,
    16 = Unmounted,
    17 = ComponentRemoved,
    18 = GroupChanged,
    19 = MapChanged,
    20 = Planned(plan),
    21 = Permitted { permit, until },
    22 = Reported { current },
    24 = DetectorSet,
    25 = PolicyAccepted,
    26 = MountAccepted(changes),
    27 = Written(results),
});

crate::compact_struct!(NodeChanges {
    created,
    changed,
    deleted
});

crate::compact_enum!(TreeOutcome {
    1 = Created { sequence },
    2 = Set { version },
    3 = Deleted,
    4 = Checked,
});

crate::compact_enum!(PathError {
    1 = NotAbsolute,
    2 = EmptyComponent,
    3 = RelativeComponent,
    4 = ControlCharacter,
    5 = TooLong,
});
