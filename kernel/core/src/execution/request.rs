//! The checks of an operation that depend on the state: its cost, its feature level, and whether it may
//! grant something.

use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::reply::{KernelRefusal, Refusal};

use super::properties::properties;
use crate::mutation::{self, Mutation};
use crate::partitions::requests::creation::new_map;
use crate::state::founding::remaining_wait_ms;
use crate::state::{PARTITION_BYTES, PARTITION_RECORD_BYTES, View};
use crate::transaction::TransactionBuilder;
use crate::transaction::revocations::check_level;

/// Maximum number of partitions of a map on which every request is cheap.
const SMALL_MAP_PARTITIONS_MAX: usize = 256;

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
    let properties = properties(operation);
    let created = new_map(view, operation).map_or(0, |(_, layout)| layout.count());
    properties.scanned_map.map_or(0, size) + properties.new_partitions.max(created)
        > SMALL_MAP_PARTITIONS_MAX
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
        _ if let Some((group, layout)) = new_map(view, operation) => {
            layout.validate().ok()?;
            (group, layout.count(), layout.name_bytes())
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

/// Refuses an operation of the kernel below the feature level of its row. A server of an earlier release
/// could not apply its effects (rule R5).
pub(in crate::execution) fn check_feature_level(
    view: &impl View,
    operation: &Operation,
) -> Result<(), Refusal> {
    let Operation::Kernel(operation) = operation else {
        return Ok(());
    };
    check_level(view, operation.feature_level())
}

/// Refuses an operation that can lead to a lock, a leadership or a partition, while clients of the
/// replaced cluster may rely on theirs (rule R61).
pub(in crate::execution) fn check_former_leases(
    builder: &TransactionBuilder,
    operation: &Operation,
) -> Result<(), Refusal> {
    let millis = remaining_wait_ms(builder.view(), builder.stamp().log_time);
    if millis == 0 || mutation::is_on(Mutation::GrantDuringFormerLeases) {
        return Ok(());
    }
    let seconds = millis.div_ceil(1000);
    match properties(operation).can_grant {
        true => Err(KernelRefusal::FormerLeases { seconds }.into()),
        false => Ok(()),
    }
}
