use std::sync::Arc;

use bytes::Bytes;
use folkmoot_proto::access::{Access, Credential};
use folkmoot_proto::client::Stat;
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::effect::{MountEvent, SessionEnd};
use folkmoot_proto::partition::{HiddenMap, MapLedger, MapRecord, PartitionRecord};
use folkmoot_proto::released::Refusal;
use folkmoot_proto::reply::{Outcome, Reply};
use folkmoot_proto::session::Opener;
use folkmoot_proto::zookeeper::Attributes;
use folkmoot_proto::{
    ConnEpoch, Digest, LogTime, MapId, MountId, RequestId, SecretHash, ServerId, SessionId, Ticket,
    WallTime, Zxid,
};

/// A node as returned by reads. Its value is borrowed from the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Node<'a> {
    pub data: &'a [u8],
    pub stat: Stat,
    /// The number of the next sequential child.
    pub sequence: u64,
}

impl Node<'_> {
    #[must_use]
    pub fn is_ephemeral(&self) -> bool {
        self.stat.ephemeral_owner.is_some()
    }

    #[must_use]
    pub fn to_record(&self) -> NodeRecord {
        NodeRecord {
            data: Bytes::copy_from_slice(self.data),
            fixed: NodeFixed {
                czxid: self.stat.czxid,
                ctime: self.stat.ctime,
                owner: self.stat.ephemeral_owner,
            },
            mzxid: self.stat.mzxid,
            mtime: self.stat.mtime,
            version: self.stat.version,
            directory: self.directory(),
        }
    }

    #[must_use]
    pub(crate) fn directory(&self) -> Directory {
        Directory {
            pzxid: self.stat.pzxid,
            cversion: self.stat.cversion,
            children: self.stat.num_children,
            sequence: self.sequence,
        }
    }
}

/// A node as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRecord {
    pub data: Bytes,
    pub fixed: NodeFixed,
    /// The transaction that last set the value.
    pub mzxid: Zxid,
    pub mtime: WallTime,
    /// The number of times that the value was set.
    pub version: u64,
    pub directory: Directory,
}

/// The fields of a node that never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeFixed {
    /// The transaction that created the node.
    pub czxid: Zxid,
    pub ctime: WallTime,
    /// The session that the node is deleted with.
    pub owner: Option<SessionId>,
}

/// The fields of a node that change when a child is created or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Directory {
    /// The last transaction that created or deleted a child.
    pub pzxid: Zxid,
    /// The number of times that a child was created or deleted.
    pub cversion: u64,
    /// The number of children.
    pub children: u64,
    /// The number of the next sequential child.
    pub sequence: u64,
}

impl NodeRecord {
    /// Creates a node without children.
    #[must_use]
    pub(crate) fn new(fixed: NodeFixed, data: &[u8]) -> Self {
        Self {
            data: Bytes::copy_from_slice(data),
            fixed,
            mzxid: fixed.czxid,
            mtime: fixed.ctime,
            version: 0,
            directory: Directory {
                pzxid: fixed.czxid,
                cversion: 0,
                children: 0,
                sequence: 0,
            },
        }
    }

    #[must_use]
    pub fn as_node(&self) -> Node<'_> {
        Node {
            data: &self.data,
            stat: Stat {
                czxid: self.fixed.czxid,
                mzxid: self.mzxid,
                pzxid: self.directory.pzxid,
                ctime: self.fixed.ctime,
                mtime: self.mtime,
                version: self.version,
                cversion: self.directory.cversion,
                ephemeral_owner: self.fixed.owner,
                num_children: self.directory.children,
                data_length: u32::try_from(self.data.len()).unwrap_or(u32::MAX),
            },
            sequence: self.directory.sequence,
        }
    }
}

/// A session. Its replies, completions, ephemeral nodes and waits have their own tables. Their
/// numbers are repeated here, so that limits can be checked without counting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// The transaction that opened it.
    pub id: SessionId,
    pub secret: SecretHash,
    pub opened: LogTime,
    /// The negotiated timeout.
    pub timeout_ms: u32,
    /// The number of attachments (rule R15).
    pub epoch: ConnEpoch,
    /// The server that it is attached to.
    pub server: ServerId,
    /// The last executed request (rule R2).
    pub last_id: RequestId,
    /// The last acknowledged reply. This one and all before it are deleted (rule R10).
    pub acked_up_to: RequestId,
    /// The size of the unacknowledged replies, as [`reply_bytes`] counts it.
    pub reply_bytes: u64,
    /// The number of unacknowledged completions.
    pub completions: u32,
    /// The size of the unacknowledged completions, as [`reply_bytes`] counts it.
    pub completion_bytes: u64,
    /// The number of ephemeral nodes (rule R32).
    pub ephemerals: u32,
    /// The size of the ephemeral nodes as [`ephemeral_bytes`](super::ephemeral_bytes) counts them
    /// (rule R32).
    pub ephemeral_bytes: u64,
    /// The number of waits.
    pub waits: u32,
}

impl Session {
    /// Returns the number of unacknowledged replies.
    #[must_use]
    pub fn replies(&self) -> u64 {
        self.last_id.0 - self.acked_up_to.0
    }
}

/// A reply that the client has not acknowledged (rule R10).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredReply {
    /// The transaction that executed the request.
    pub zxid: Zxid,
    /// What the reply counts towards the limit of its session. See [`reply_bytes`].
    pub bytes: u64,
    /// Few replies are ever read again, and their encoding is cheaper to keep and to free.
    pub(super) encoded: Vec<u8>,
}

impl StoredReply {
    pub(super) fn new(zxid: Zxid, reply: &Reply) -> Self {
        /// Enough for a reply with a stat.
        const BYTES_USUAL: usize = 48;
        let mut encoded = Vec::with_capacity(BYTES_USUAL);
        reply.encode(&mut encoded);
        Self {
            zxid,
            bytes: reply_bytes(reply),
            encoded,
        }
    }

    /// Decodes the reply.
    ///
    /// # Panics
    ///
    /// If its memory is damaged.
    pub fn reply(&self) -> Reply {
        Reply::from_compact(&self.encoded)
            .unwrap_or_else(|error| panic!("the reply of {} is damaged: {error}", self.zxid))
    }
}

/// A completion that the client has not acknowledged (rule R10).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredCompletion {
    /// The request that began the wait.
    pub request: RequestId,
    /// The transaction that ended the wait.
    pub zxid: Zxid,
    /// The result.
    pub reply: Reply,
}

/// A wait (rule R11).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The transaction that began it.
    pub ticket: Ticket,
    pub session: SessionId,
    pub request: RequestId,
    /// The mount whose plugin can complete it. Zero if the kernel completes it.
    pub mount: MountId,
    /// The time at which the kernel ends it.
    pub deadline: Option<LogTime>,
    /// Passed to the plugin if the kernel ends the wait.
    pub memo: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timer {
    pub due: LogTime,
    /// Passed to the plugin when the timer fires.
    pub payload: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// The transaction that created it.
    pub id: MountId,
    pub path: String,
    /// Its component.
    pub digest: Digest,
    /// Passed to the plugin's `configure`.
    pub config: Vec<u8>,
    /// The transaction that last changed it (rule R14).
    pub version: Zxid,
}

/// The numbers of the events in a mount's queue: `first..next`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventQueue {
    pub first: u64,
    pub next: u64,
    /// The size of the events as [`event_bytes`] counts them.
    pub bytes: u64,
}

impl EventQueue {
    /// Returns the number of queued events.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.next - self.first
    }
}

/// A component that is being uploaded, or waits for its examination (rule R31).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    pub session: SessionId,
    /// The size of the whole component in bytes.
    pub size: u32,
    /// The number of bytes received.
    pub received: u32,
    /// The log time of the last chunk (rule R9).
    pub touched: LogTime,
    /// Set once the upload is complete.
    pub sealed: Option<SealedUpload>,
}

/// A complete upload that waits for its examination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedUpload {
    /// A display name.
    pub name: String,
    /// The wait that ends with the installation.
    pub ticket: Ticket,
}

/// An installed component. Its bytes are stored as chunks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Component {
    /// The oldest of its names.
    pub name: String,
    /// The size in bytes.
    pub size: u32,
    /// The JSON that `describe` returned.
    pub description: String,
    /// The transaction that installed it.
    pub installed: Zxid,
    /// The further names under which it was installed. Only with an access document (rule R56).
    pub aliases: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Node(Box<NodeRecord>),
    Session(Box<Session>),
    Reply(StoredReply),
    Completion(Box<StoredCompletion>),
    Wait(Box<Wait>),
    Timer(Timer),
    Mount(Box<Mount>),
    EventQueue(EventQueue),
    Event(Box<MountEvent>),
    Upload(Box<Upload>),
    Component(Box<Component>),
    Chunk(Bytes),
    Map(Box<MapRecord>),
    Ledger(Box<MapLedger>),
    Partition(Box<PartitionRecord>),
    /// Changes of the node and its children share the record, which can have a megabyte.
    Attributes(Arc<Attributes>),
    Opener(Box<Opener>),
    Ending(SessionEnd),
    Credential(Box<Credential>),
    Access(Arc<Access>),
    HiddenMap(Box<HiddenMap>),
    /// The value of [`Key::Follow`](super::Key::Follow) and of all index keys without a value of
    /// their own.
    Present,
    /// The value of [`Key::SessionBySecret`](super::Key::SessionBySecret).
    SessionId(SessionId),
    /// The value of [`Key::MountAt`](super::Key::MountAt).
    MountId(MountId),
    /// The value of [`Key::MapOf`](super::Key::MapOf).
    MapId(MapId),
    /// The value of [`Key::SpaceOf`](super::Key::SpaceOf).
    Space(Space),
    /// The value of [`Key::SessionsOf`](super::Key::SessionsOf) and [`Key::TeamSum`](super::Key::TeamSum).
    Count(u64),
}

/// The space that the targets of a quota take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    pub nodes: u64,
    pub bytes: u64,
    pub mounts: u64,
}

/// Totals over the whole state. A total of 0 spares a search of its table, which the leader would make in each turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// All nodes, including the root and those of the kernel.
    pub nodes: u64,
    pub sessions: u64,
    pub waits: u64,
    pub mounts: u64,
    /// The size of all components and uploads.
    pub component_bytes: u64,
    pub maps: u64,
    /// The partitions of all maps.
    pub partitions: u64,
    /// The nodes with attributes.
    pub attributes: u64,
    pub quotas: u64,
    /// The sums of teams. It is 0 while no team has a session.
    pub team_sums: u64,
    /// The timers, and the waits with a deadline.
    pub deadlines: u64,
    pub uploads: u64,
    /// The mounts that have a queue of events.
    pub event_queues: u64,
    /// The maps that are created or deleted in steps (rule R68).
    pub hidden_maps: u64,
    /// The sessions whose end has begun (rule R32).
    pub ending_sessions: u64,
    /// The size of all nodes and records.
    pub bytes: u64,
    pub zookeeper: ZooKeeperCounters,
    /// Whether a total or a usage would have fallen below zero since the last repair (rule R62).
    pub has_underflowed: bool,
}

/// The totals of the nodes that ZooKeeper's clients see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ZooKeeperCounters {
    pub nodes: u64,
    pub ephemerals: u64,
    /// The size of their values, and of their paths as these clients see them.
    pub bytes: u64,
}

/// Returns the size of an event's variable parts.
#[must_use]
pub fn event_bytes(event: &MountEvent) -> u64 {
    let bytes = match event {
        MountEvent::SessionClosed { removed: paths, .. } | MountEvent::NodesChanged { paths } => {
            paths.iter().map(|path| path.len() + 4).sum()
        }
        MountEvent::WaitEnded { memo, .. } => memo.len(),
        MountEvent::Timer { name, payload, .. } => name.len() + payload.len(),
        MountEvent::Resync | MountEvent::ConfigurationChanged | MountEvent::OutsideChanged => 0,
    };
    bytes as u64
}

/// Returns the number of bytes that a reply counts towards its session's limit.
#[must_use]
pub fn reply_bytes(reply: &Reply) -> u64 {
    /// Counted for each item in addition to its texts, in the log and in memory.
    const FIXED: usize = 16;
    /// An upper bound of the fields of a stat.
    const STAT: usize = 112;
    let variable = match reply {
        Ok(Outcome::Invoked(bytes)) => bytes.len(),
        Ok(Outcome::Planned(text)) => text.len(),
        Ok(Outcome::Multi(outcomes)) => outcomes.len() * FIXED,
        Ok(Outcome::Written(results)) => results.len() * STAT,
        Ok(_) => 0,
        Err(refusal) => refusal_bytes(&refusal.clone().into(), FIXED),
    };
    (FIXED + variable) as u64
}

/// Returns the size of the texts of a refusal in its released form, which servers of all releases
/// count alike. Each item of a list adds `fixed`.
fn refusal_bytes(refusal: &Refusal, fixed: usize) -> usize {
    match refusal {
        Refusal::Rejected {
            code,
            message,
            details,
        } => {
            let details = details
                .iter()
                .map(|(name, text)| fixed + name.len() + text.len());
            code.len() + message.len() + details.sum::<usize>()
        }
        Refusal::PluginFault { kind, message } => kind.len() + message.len(),
        Refusal::PartitionBusy { group, reason, .. } => group.len() + reason.len(),
        Refusal::NotSafe { reasons } => reasons.iter().map(|reason| fixed + reason.len()).sum(),
        Refusal::MemberInUse { group, member } | Refusal::UnknownMember { group, member } => {
            group.len() + member.len()
        }
        Refusal::BadPath { path, .. }
        | Refusal::Reserved { path }
        | Refusal::NoNode { path }
        | Refusal::NodeExists { path }
        | Refusal::NoParent { path }
        | Refusal::NotEmpty { path }
        | Refusal::Undeletable { path }
        | Refusal::BadVersion { path, .. }
        | Refusal::GuardFailed { path, .. }
        | Refusal::EphemeralParent { path }
        | Refusal::Forbidden { path } => path.len(),
        Refusal::TooLarge { what: text, .. }
        | Refusal::MultiRefused { reason: text, .. }
        | Refusal::UnknownMount { mount: text }
        | Refusal::MountExists { mount: text }
        | Refusal::UnknownComponent { digest: text }
        | Refusal::ComponentInUse { by: text }
        | Refusal::ComponentRefused { reason: text }
        | Refusal::BadMember { reason: text }
        | Refusal::BadMap { reason: text }
        | Refusal::UnknownMap { group: text }
        | Refusal::MapExists { group: text }
        | Refusal::UnknownPartition { group: text, .. }
        | Refusal::WrongWorld { digest: text, .. }
        | Refusal::PluginLoading { mount: text }
        | Refusal::MountThrottled { mount: text }
        | Refusal::BadArguments { reason: text } => text.len(),
        Refusal::OwnerSessionClosed
        | Refusal::DeadlineExceeded
        | Refusal::WaitCancelled
        | Refusal::MountRemoved
        | Refusal::SessionEnded
        | Refusal::DiskFull
        | Refusal::BadAcl
        | Refusal::BadTimeout { .. }
        | Refusal::TooManyPartitions { .. } => 0,
    }
}
