//! The results of applied transactions, for streams, watches and plugins.

use core::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use folkmoot_proto::batch::{Completion, Origin};
use folkmoot_proto::client::ChangeKind;
use folkmoot_proto::ended::EndedSession;
use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::zookeeper::{AclEntry, Attributes};
use folkmoot_proto::{
    ConnEpoch, Digest, LogTime, MapId, MountId, ServerId, SessionId, WallTime, Zxid,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedTxn {
    pub zxid: Zxid,
    pub log_time: LogTime,
    pub wall_time: WallTime,
    /// The request that the transaction executed, with its reply.
    pub origin: Option<Origin>,
    /// The waits that it ended.
    pub completions: Vec<Completion>,
    /// Other changes that this server acts on, in order.
    pub notices: Vec<Notice>,
    /// The nodes that it changed, in order, including the kernel's own.
    pub changes: Vec<NodeChange>,
}

/// The change of one node, for watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeChange {
    pub path: String,
    pub kind: ChangeKind,
    /// The new value; empty for a deletion.
    pub data: Bytes,
    /// The new version; 0 for a deletion, and for a creation except by an import.
    pub version: u64,
    /// The access control lists of the node and its parent, unless both are open.
    pub acls: Option<Box<ChangedAcls>>,
}

/// The access control lists that apply to a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedAcls {
    pub node: SharedAcl,
    pub parent: SharedAcl,
}

/// An access control list that is not copied: thousands of changes can have the same parent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedAcl(pub Option<Arc<Attributes>>);

impl Deref for SharedAcl {
    type Target = [AclEntry];

    fn deref(&self) -> &[AclEntry] {
        self.0.as_ref().map_or(&[], |attributes| &attributes.acl)
    }
}

/// A change that a server acts on, in addition to replies and watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A session was opened, and is attached with epoch 1.
    SessionOpened {
        session: SessionId,
        /// The server that it is attached to.
        server: ServerId,
    },
    SessionAttached {
        session: SessionId,
        epoch: ConnEpoch,
        /// The server that it is attached to now.
        server: ServerId,
    },
    /// A session has begun to end in steps, although its client has not closed it (rule R32).
    SessionEnding {
        session: SessionId,
    },
    SessionClosed {
        session: SessionId,
        /// False if the client closed it.
        expired: bool,
    },
    /// A session as it was before the transaction that ends it, or that begins its end.
    SessionDescribed(Box<EndedSession>),
    /// A grant has ended, or a partition has taken a step.
    Happened(Box<super::chronicle::Happened>),
    /// The access document was replaced.
    AccessChanged,
    /// A request that is no write was logged, and can begin.
    Announced {
        id: folkmoot_proto::intent::AnnouncementId,
    },
    /// A mount was created or changed.
    MountPut {
        mount: MountId,
    },
    MountRemoved {
        mount: MountId,
    },
    /// An event was added to a mount's queue.
    EventQueued {
        mount: MountId,
    },
    /// The replicas, the owner or the move of a partition changed.
    Assigned {
        map: MapId,
        partition: PartitionId,
    },
    /// The description of a partition changed.
    PartitionDescribed {
        map: MapId,
        partition: PartitionId,
    },
    /// A partition map was created, changed or removed, or one of its partitions was split.
    MapChanged {
        /// The map, which may no longer exist.
        map: MapId,
    },
    /// Partitions were split, merged or dropped. This follows the effect's `MapChanged`.
    PartitionsRemoved {
        map: MapId,
        partitions: Vec<PartitionId>,
    },
    /// Partitions continue without their newest data (rule R38).
    DataLost {
        map: MapId,
        partitions: Vec<PartitionId>,
        /// The member that has the data; empty if it has reported its replica as failed.
        holder: String,
        /// Whether an operator has accepted the loss.
        accepted: bool,
    },
    /// An upload is complete and waits for its examination.
    UploadSealed {
        digest: Digest,
    },
    ComponentPut {
        digest: Digest,
    },
    ComponentRemoved {
        digest: Digest,
    },
}
