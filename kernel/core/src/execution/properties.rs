//! The facts by which the leader treats an operation. No match has a default, so that a new operation
//! cannot pass a check unnoticed.

use folkmoot_proto::client::{KernelOperation, Operation, Step, TreeOperation, Txn, WriteMode};
use folkmoot_proto::group::GroupOperation;
use folkmoot_proto::partition::EnsureMap;
use folkmoot_proto::partition::MapOperation;
use folkmoot_proto::reply::INSTALLING;
use folkmoot_proto::zookeeper::WriteOperation;

#[derive(Clone, Copy, Debug)]
pub(super) struct Properties<'a> {
    /// Whether it needs room on the disks, in the memory and in the quotas.
    pub(super) takes_room: bool,
    /// Whether it can lead to a lock, a leadership or a partition (rule R61).
    pub(super) can_grant: bool,
    /// Whether it takes the one guest call of a step (rule R7).
    pub(super) calls_guest: bool,
    /// The mount whose recipe serves it.
    pub(super) called_mount: Option<&'a str>,
    /// The number of operations that it combines.
    pub(super) parts: usize,
    /// Whether it can log far more than its request contains: parents, or the values that it reads.
    pub(super) can_outgrow_request: bool,
    /// The group of which it visits all partitions.
    pub(super) scanned_map: Option<&'a str>,
    pub(super) new_partitions: usize,
    /// The group whose map needs a new plan: after `MapChanged`, or after any effect.
    pub(super) changed_map: Option<&'a str>,
    pub(super) always_replans: bool,
}

/// It removes something, or must work on full disks for another reason.
const NEEDS_NO_ROOM: Properties<'static> = Properties {
    takes_room: false,
    can_grant: false,
    calls_guest: false,
    called_mount: None,
    parts: 0,
    can_outgrow_request: false,
    scanned_map: None,
    new_partitions: 0,
    changed_map: None,
    always_replans: false,
};
const WRITES: Properties<'static> = Properties {
    takes_room: true,
    ..NEEDS_NO_ROOM
};
const OUTGROWS_REQUEST: Properties<'static> = Properties {
    can_outgrow_request: true,
    ..WRITES
};
const TRIES_PLUGIN: Properties<'static> = Properties {
    calls_guest: true,
    ..WRITES
};

impl<'a> Properties<'a> {
    fn grants_if(self, can_grant: bool) -> Self {
        Self { can_grant, ..self }
    }

    fn scans(mut self, group: &'a str) -> Self {
        self.scanned_map = Some(group);
        self
    }

    fn adds(mut self, partitions: usize) -> Self {
        self.new_partitions = partitions;
        self
    }

    fn replans(mut self, group: &'a str) -> Self {
        (self.changed_map, self.always_replans) = (Some(group), true);
        self
    }
}

#[inline]
pub(super) fn properties(operation: &Operation) -> Properties<'_> {
    match operation {
        Operation::Tree(operation) => classify_node(operation),
        Operation::Multi(operations) => combined(operations.iter().map(classify_node)),
        Operation::ZooKeeper(write) => combined(write.operations.iter().map(classify_zookeeper)),
        Operation::Invoke { mount, .. } => classify_call(mount),
        Operation::ZooKeeperCall(call) => classify_call(&call.mount),
        Operation::Mount { .. } | Operation::CheckMount { .. } => TRIES_PLUGIN,
        Operation::Shadow { mount, .. } => TRIES_PLUGIN.scans(mount),
        Operation::Sync
        | Operation::CancelWait { .. }
        | Operation::AcknowledgeCompletions { .. }
        | Operation::CloseSession
        | Operation::Unmount { .. }
        | Operation::RemoveComponent { .. }
        | Operation::SetDetector { choice: None, .. } => NEEDS_NO_ROOM,
        Operation::SetDetector { .. }
        | Operation::UploadChunk { .. }
        | Operation::Install { .. }
        | Operation::CheckPolicy { .. } => WRITES,
        Operation::Group {
            group, operation, ..
        } => match operation {
            GroupOperation::Join { .. } => WRITES.grants_if(true),
            GroupOperation::Drain { .. } | GroupOperation::Report { .. } => WRITES,
            GroupOperation::Leave => NEEDS_NO_ROOM,
            GroupOperation::Forget => NEEDS_NO_ROOM.scans(group),
        },
        Operation::Map { group, operation } => Properties {
            changed_map: Some(group),
            ..classify_map(group, operation)
        },
        Operation::Kernel(operation) => classify_kernel(operation),
    }
}

fn combined(parts: impl Iterator<Item = Properties<'static>>) -> Properties<'static> {
    parts.fold(NEEDS_NO_ROOM, |all, one| Properties {
        takes_room: all.takes_room || one.takes_room,
        can_grant: all.can_grant || one.can_grant,
        can_outgrow_request: all.can_outgrow_request || one.can_outgrow_request,
        parts: all.parts + 1,
        ..all
    })
}

fn classify_call(mount: &str) -> Properties<'_> {
    Properties {
        can_grant: true,
        calls_guest: true,
        called_mount: Some(mount),
        ..WRITES
    }
}

fn classify_node(operation: &TreeOperation) -> Properties<'static> {
    match operation {
        // An installer's node guards only writes to this cluster, which no former client can make.
        TreeOperation::Create { path, kind, .. } => {
            WRITES.grants_if(kind.ephemeral && !path.starts_with(INSTALLING))
        }
        TreeOperation::Write(write) => {
            WRITES.grants_if(matches!(write.mode, WriteMode::Create(kind) if kind.ephemeral))
        }
        TreeOperation::Set { .. } => WRITES,
        TreeOperation::Check { .. } | TreeOperation::Delete { .. } => NEEDS_NO_ROOM,
    }
}

/// Only the execution shows which list of steps counts, so both do.
fn classify_txn(txn: &Txn) -> Properties<'static> {
    let comparisons = txn.comparisons.iter().map(|_| NEEDS_NO_ROOM);
    let steps = txn.steps().map(|step| match step {
        Step::Tree(operation) => classify_node(operation),
        Step::Put(_) | Step::Get { .. } => OUTGROWS_REQUEST,
    });
    combined(comparisons.chain(steps))
}

fn classify_zookeeper(operation: &WriteOperation) -> Properties<'static> {
    match operation {
        WriteOperation::Create(new) | WriteOperation::Copy(new) => WRITES.grants_if(new.ephemeral),
        WriteOperation::Set { .. }
        | WriteOperation::SetAcl { .. }
        | WriteOperation::CountChildren { .. } => WRITES,
        WriteOperation::Delete { .. }
        | WriteOperation::Check { .. }
        | WriteOperation::Refused(_) => NEEDS_NO_ROOM,
    }
}

fn classify_map<'a>(group: &'a str, operation: &MapOperation) -> Properties<'a> {
    match operation {
        MapOperation::Create { layout, .. } => WRITES.adds(layout.count()),
        MapOperation::Plan { .. } => WRITES.scans(group),
        MapOperation::Remove => NEEDS_NO_ROOM.scans(group),
        // A partition whose reports are refused would remain without an owner.
        MapOperation::Report { .. } | MapOperation::CancelMove { .. } => NEEDS_NO_ROOM,
        MapOperation::Configure { .. }
        | MapOperation::Change { .. }
        | MapOperation::Move { .. }
        | MapOperation::Freeze { .. }
        | MapOperation::Approve
        | MapOperation::Split { .. }
        | MapOperation::Permit { .. }
        | MapOperation::Label { .. } => WRITES,
    }
}

fn classify_kernel(operation: &KernelOperation) -> Properties<'_> {
    match operation {
        KernelOperation::Put(_) => OUTGROWS_REQUEST,
        KernelOperation::Txn(txn) => classify_txn(txn),
        KernelOperation::AddPartitions(call) => WRITES
            .adds(call.partitions.len())
            .scans(&call.group)
            .replans(&call.group),
        KernelOperation::DropPartitions(call) => {
            NEEDS_NO_ROOM.scans(&call.group).replans(&call.group)
        }
        KernelOperation::RemoveGroup(call) => NEEDS_NO_ROOM.scans(&call.group),
        KernelOperation::SplitRange(call) => WRITES.replans(&call.group),
        KernelOperation::MergeRanges(call) => NEEDS_NO_ROOM.replans(&call.group),
        KernelOperation::LimitRanges(call) => NEEDS_NO_ROOM.replans(&call.group),
        KernelOperation::SetOnLoss(call) => NEEDS_NO_ROOM.replans(&call.group),
        KernelOperation::AcceptLoss(call) => NEEDS_NO_ROOM.replans(&call.group),
        KernelOperation::ChooseReplica(call) => NEEDS_NO_ROOM.replans(&call.loss.group),
        KernelOperation::EnsureMap(call) => ensures(call),
        KernelOperation::DeclareMap(call) => ensures(&call.map),
        KernelOperation::ReplacePlugin(_) | KernelOperation::ChangePlugin(_) => TRIES_PLUGIN,
        KernelOperation::ImportCopy(_)
        | KernelOperation::ImportApply(_)
        | KernelOperation::ConfigureGroup(_) => WRITES,
        KernelOperation::Revoke(_)
        | KernelOperation::Expire(_)
        | KernelOperation::RemoveName(_)
        | KernelOperation::SkipEvent(_)
        | KernelOperation::AmendCluster(_)
        | KernelOperation::SetAccess { .. }
        | KernelOperation::DeclinePartitions(_)
        | KernelOperation::WithdrawFollowers(_)
        | KernelOperation::CordonMember(_)
        | KernelOperation::ImportAdvance(_)
        | KernelOperation::TransferSubtree(_)
        | KernelOperation::ImportRemove(_)
        | KernelOperation::ImportCompare(_)
        | KernelOperation::Unknown { .. }
        | KernelOperation::Malformed { .. } => NEEDS_NO_ROOM,
    }
}

/// Unless the map must be new, only the state shows whether the request adds partitions.
fn ensures(call: &EnsureMap) -> Properties<'_> {
    let layout = call.layout.as_ref().filter(|_| call.only_new);
    WRITES
        .adds(layout.map_or(0, |it| it.count()))
        .replans(&call.group)
}
