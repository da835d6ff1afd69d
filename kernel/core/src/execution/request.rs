//! The operations that need disk space or memory.

use folkmoot_proto::client::{Operation, TreeOperation};
use folkmoot_proto::group::GroupOperation;
use folkmoot_proto::group_call::{ADD_PARTITIONS, CONFIGURE_GROUP, DROP_PARTITIONS};
use folkmoot_proto::import::COPY;
use folkmoot_proto::partition::MapOperation;
use folkmoot_proto::session::KERNEL;
use folkmoot_proto::zookeeper::WriteOperation;

use crate::state::PARTITION_BYTES;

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
        | Operation::RemoveComponent { .. } => false,
        Operation::Invoke {
            mount, operation, ..
        } => {
            mount != KERNEL || [COPY, ADD_PARTITIONS, CONFIGURE_GROUP].contains(&operation.as_str())
        }
        Operation::Group { operation, .. } => {
            !matches!(operation, GroupOperation::Leave | GroupOperation::Forget)
        }
        Operation::Map { operation, .. } => !matches!(
            operation,
            MapOperation::Report { .. } | MapOperation::Remove
        ),
        _ => true,
    }
}

/// Returns whether an operation adds or drops partitions.
pub(in crate::execution) fn changes_layout(operation: &Operation) -> bool {
    matches!(operation, Operation::Invoke { mount, operation, .. }
        if mount == KERNEL && [ADD_PARTITIONS, DROP_PARTITIONS].contains(&operation.as_str()))
}

/// Returns the growth of the state that is known beforehand, for an operation whose mere execution
/// could exhaust the memory.
pub(in crate::execution) fn least_growth(operation: &Operation) -> u64 {
    match operation {
        Operation::Map {
            operation: MapOperation::Create { layout, .. },
            ..
        } if layout.check().is_ok() => layout.count() as u64 * PARTITION_BYTES,
        _ => 0,
    }
}
