//! The nodes that record the limits, the waiting merges and the origins of a map's ranges (rule R66).

use folkmoot_proto::limits::MAP_PARTITIONS_MAX;
use folkmoot_proto::partition::{Declined, Merging, Origin, PartitionId, RangeLimits};
use folkmoot_proto::reply::Refusal;

use crate::mutation::{self, Mutation};
use crate::partitions::readable::checked;
use crate::partitions::requests::declines;
use crate::state::kernel_nodes::{self, BadNode};
use crate::state::{LEVEL_OF_RANGES, View};
use crate::transaction::TransactionBuilder;
use crate::transaction::group_pool::count;

/// The most origins of one map. Watchers of the group receive them, and one transaction removes them.
const ORIGINS_MAX: u64 = 1024;
/// The number of origins that make room together, because finding the oldest reads all names.
const ORIGINS_FORGOTTEN: usize = 64;

/// The notes on which splits and merges depend.
#[derive(Debug)]
pub(in crate::partitions) struct RangeNotes {
    pub(in crate::partitions) limits: Option<RangeLimits>,
    pub(in crate::partitions) merging: Vec<Merging>,
    pub(in crate::partitions) declined: Vec<Declined>,
}

impl RangeNotes {
    /// Returns the notes of a map whose nodes were checked.
    pub(in crate::partitions) fn read(view: &impl View, group: &str) -> Self {
        checked(Self::try_read(view, group))
    }

    pub(in crate::partitions) fn try_read(view: &impl View, group: &str) -> Result<Self, BadNode> {
        let (min, max) = (1, MAP_PARTITIONS_MAX as u32);
        let limits = match limits(view, group)? {
            None if mutation::is_on(Mutation::RangesWithoutOptIn) => Some(RangeLimits { min, max }),
            Some(_) if mutation::is_on(Mutation::RangesBeyondLimits) => {
                Some(RangeLimits { min, max })
            }
            limits => limits,
        };
        Ok(Self {
            limits,
            merging: merging(view, group)?,
            declined: declines::read(view, group)?,
        })
    }
}

pub(in crate::partitions) fn limits(
    view: &impl View,
    group: &str,
) -> Result<Option<RangeLimits>, BadNode> {
    kernel_nodes::range_limits(group).read(view)
}

pub(in crate::partitions) fn merging(
    view: &impl View,
    group: &str,
) -> Result<Vec<Merging>, BadNode> {
    Ok(kernel_nodes::merging(group).read(view)?.unwrap_or_default())
}

pub(in crate::partitions) fn is_merging(merging: &[Merging], id: PartitionId) -> bool {
    merging.iter().any(|it| it.partition == id || it.into == id)
}

/// Gives new ranges their origin, and removes those of the ranges that they replace.
pub(super) fn put_origin(
    builder: &mut TransactionBuilder,
    group: &str,
    new: &[PartitionId],
    origin: &Origin,
) -> Result<(), Refusal> {
    if builder.view().feature_level() < LEVEL_OF_RANGES {
        return Ok(());
    }
    let parent = kernel_nodes::origins(group);
    parent.update(builder, Some(&()))?;
    for id in &origin.from {
        kernel_nodes::origin(group, id).remove(builder)?;
    }
    for id in new {
        kernel_nodes::origin(group, id).update(builder, Some(origin))?;
    }
    if count(builder.view(), parent.path()) > ORIGINS_MAX {
        let mut ids = builder.view().children(parent.path(), None, usize::MAX);
        // The sort is stable, so this is the order of the numbers.
        ids.sort_by_key(String::len);
        for id in ids.iter().take(ORIGINS_FORGOTTEN) {
            kernel_nodes::origin(group, id).remove(builder)?;
        }
    }
    Ok(())
}

/// Removes the report of a policy that has stopped reporting.
pub(in crate::partitions) fn forget_hot_keys(
    builder: &mut TransactionBuilder,
    group: &str,
) -> Result<(), Refusal> {
    kernel_nodes::hot_keys(group).remove(builder)
}

/// Removes all of these nodes.
pub(in crate::partitions) fn remove(
    builder: &mut TransactionBuilder,
    group: &str,
) -> Result<(), Refusal> {
    let parent = kernel_nodes::origins(group);
    for id in builder.view().children(parent.path(), None, usize::MAX) {
        kernel_nodes::origin(group, id).remove(builder)?;
    }
    parent.remove(builder)?;
    kernel_nodes::range_limits(group).remove(builder)?;
    kernel_nodes::merging(group).remove(builder)?;
    kernel_nodes::abandoned_merges(group).remove(builder)?;
    kernel_nodes::hot_keys(group).remove(builder)
}
