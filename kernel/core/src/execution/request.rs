//! The operations that need disk space or memory, and those that can give a client a lease.

use folkmoot_proto::client::{KernelOperation, Operation, TreeOperation, WriteMode};
use folkmoot_proto::group::GroupOperation;
use folkmoot_proto::partition::MapOperation;
use folkmoot_proto::reply::{KernelRefusal, Refusal};
use folkmoot_proto::zookeeper::WriteOperation;

use crate::mutation::{self, Mutation};
use crate::state::{PARTITION_BYTES, PARTITION_RECORD_BYTES, View};
use crate::transaction::TransactionBuilder;

/// Maximum number of partitions of a map on which every request is cheap.
const SMALL_MAP_PARTITIONS_MAX: usize = 256;

/// Returns whether an operation is refused while disks are full. Operations that remove something
/// are accepted. So are reports of partitions, because moves continue, and a partition whose
/// reports are refused would remain without an owner.
pub(in crate::execution) fn takes_room(operation: &Operation) -> bool {
    let writes = |operation: &TreeOperation| {
        matches!(
            operation,
            TreeOperation::Create { .. } | TreeOperation::Set { .. } | TreeOperation::Write(_)
        )
    };
    match operation {
        Operation::Tree(operation) => writes(operation),
        Operation::Multi(operations) => operations.iter().any(writes),
        Operation::ZooKeeper(write) => write.operations.iter().any(|operation| {
            matches!(
                operation,
                WriteOperation::Create(_)
                    | WriteOperation::Copy(_)
                    | WriteOperation::CountChildren { .. }
                    | WriteOperation::Set { .. }
                    | WriteOperation::SetAcl { .. }
            )
        }),
        Operation::Sync
        | Operation::CancelWait { .. }
        | Operation::AcknowledgeCompletions { .. }
        | Operation::CloseSession
        | Operation::Unmount { .. }
        | Operation::SetDetector { choice: None, .. }
        | Operation::RemoveComponent { .. } => false,
        Operation::Kernel(operation) => match **operation {
            KernelOperation::ImportCopy(_)
            | KernelOperation::ImportApply(_)
            | KernelOperation::AddPartitions(_)
            | KernelOperation::SplitRange(_)
            | KernelOperation::ConfigureGroup(_) => true,
            KernelOperation::Revoke(_)
            | KernelOperation::Expire(_)
            | KernelOperation::RemoveName(_)
            | KernelOperation::SkipEvent(_)
            | KernelOperation::SetAccess { .. }
            | KernelOperation::DropPartitions(_)
            | KernelOperation::DeclinePartitions(_)
            | KernelOperation::CordonMember(_)
            | KernelOperation::LimitRanges(_)
            | KernelOperation::MergeRanges(_)
            | KernelOperation::SetOnLoss(_)
            | KernelOperation::AcceptLoss(_)
            | KernelOperation::RemoveGroup(_)
            | KernelOperation::ImportAdvance(_)
            | KernelOperation::ImportRemove(_)
            | KernelOperation::ImportCompare(_)
            | KernelOperation::Unknown { .. }
            | KernelOperation::Malformed { .. } => false,
        },
        Operation::Group { operation, .. } => {
            !matches!(operation, GroupOperation::Leave | GroupOperation::Forget)
        }
        Operation::Map { operation, .. } => !matches!(
            operation,
            MapOperation::Report { .. } | MapOperation::CancelMove { .. } | MapOperation::Remove
        ),
        _ => true,
    }
}

/// Returns the group whose map needs a new plan after an operation of the kernel.
pub(in crate::execution) fn replanned_group(operation: &Operation) -> Option<&str> {
    let Operation::Kernel(operation) = operation else {
        return None;
    };
    match &**operation {
        KernelOperation::AddPartitions(call) => Some(&call.group),
        KernelOperation::DropPartitions(call) => Some(&call.group),
        KernelOperation::LimitRanges(call) => Some(&call.group),
        KernelOperation::SplitRange(call) => Some(&call.group),
        KernelOperation::MergeRanges(call) => Some(&call.group),
        KernelOperation::SetOnLoss(call) => Some(&call.group),
        KernelOperation::AcceptLoss(call) => Some(&call.group),
        _ => None,
    }
}

/// Returns whether an operation reads or writes all partitions of a large map.
pub(in crate::execution) fn is_expensive(view: &impl View, operation: &Operation) -> bool {
    let size = |group: &str| {
        let hidden = || {
            let own = view
                .hidden_maps()
                .into_iter()
                .find(|(_, it)| it.group == group);
            own.map_or(0, |(_, it)| it.partitions + it.reserved)
        };
        view.map_of(group)
            .map_or_else(hidden, |(_, map)| map.partitions) as usize
    };
    let partitions = match operation {
        Operation::Map { group, operation } => match operation {
            MapOperation::Create { layout, .. } => layout.count(),
            MapOperation::Remove | MapOperation::Plan { .. } => size(group),
            _ => 0,
        },
        Operation::Group {
            group,
            operation: GroupOperation::Forget,
            ..
        } => size(group),
        Operation::Shadow { mount, .. } => size(mount),
        Operation::Kernel(operation) => match &**operation {
            KernelOperation::AddPartitions(call) => size(&call.group) + call.partitions.len(),
            KernelOperation::DropPartitions(call) => size(&call.group),
            KernelOperation::RemoveGroup(call) => size(&call.group),
            _ => 0,
        },
        _ => 0,
    };
    partitions > SMALL_MAP_PARTITIONS_MAX
}

/// The size of a group's new partitions.
#[derive(Clone, Copy, Debug)]
pub(in crate::execution) struct Growth<'a> {
    pub(in crate::execution) group: &'a str,
    pub(in crate::execution) state_bytes: u64,
    pub(in crate::execution) quota_bytes: u64,
}

/// Returns the growth that is known beforehand, for an operation that is too expensive to execute
/// only to refuse it.
pub(in crate::execution) fn least_growth<'a>(
    view: &impl View,
    operation: &'a Operation,
) -> Option<Growth<'a>> {
    if !is_expensive(view, operation) {
        return None;
    }
    let (group, count, text_bytes) = match operation {
        Operation::Map {
            group,
            operation: MapOperation::Create { layout, .. },
        } if view.map_of(group).is_none() && layout.validate().is_ok() => {
            (group.as_str(), layout.count(), layout.name_bytes())
        }
        Operation::Kernel(operation) => match &**operation {
            KernelOperation::AddPartitions(call) if view.map_of(&call.group).is_some() => {
                let texts = call
                    .partitions
                    .iter()
                    .map(|new| new.name.len() + new.label.len());
                (
                    call.group.as_str(),
                    call.partitions.len(),
                    texts.sum::<usize>(),
                )
            }
            _ => return None,
        },
        _ => return None,
    };
    Some(Growth {
        group,
        state_bytes: count as u64 * PARTITION_BYTES + text_bytes as u64,
        quota_bytes: count as u64 * PARTITION_RECORD_BYTES + text_bytes as u64,
    })
}

/// Refuses an operation that can lead to a lock, a leadership or a partition, while clients of the
/// replaced cluster may rely on theirs (rule R61).
pub(in crate::execution) fn check_former_leases(
    draft: &TransactionBuilder,
    operation: &Operation,
) -> Result<(), Refusal> {
    let from = draft.view().bootstrap().grants_from.unwrap_or_default();
    let millis = from.0.saturating_sub(draft.stamp().log_time.0);
    if millis == 0 || mutation::is_on(Mutation::GrantDuringFormerLeases) {
        return Ok(());
    }
    let is_ephemeral = |operation: &TreeOperation| match operation {
        TreeOperation::Create { kind, .. } => kind.ephemeral,
        TreeOperation::Write(write) => {
            matches!(write.mode, WriteMode::Create(kind) if kind.ephemeral)
        }
        _ => false,
    };
    let grants = match operation {
        Operation::Invoke { .. } | Operation::ZooKeeperCall(_) => true,
        Operation::Group { operation, .. } => matches!(operation, GroupOperation::Join { .. }),
        Operation::Tree(operation) => is_ephemeral(operation),
        Operation::Multi(operations) => operations.iter().any(is_ephemeral),
        Operation::ZooKeeper(write) => write.operations.iter().any(|operation| {
            matches!(operation, WriteOperation::Create(new) | WriteOperation::Copy(new) if new.ephemeral)
        }),
        _ => false,
    };
    let seconds = millis.div_ceil(1000);
    match grants {
        true => Err(KernelRefusal::FormerLeases { seconds }.into()),
        false => Ok(()),
    }
}
