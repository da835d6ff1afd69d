//! The nodes that record the limits, the waiting merges and the origins of a map's ranges (rule R66).

use folkmoot_proto::limits::MAP_PARTITIONS_MAX;
use folkmoot_proto::partition::{
    Declined, Merging, Origin, PartitionId, RangeLimits, abandoned_merges_path, declined_path,
    hot_keys_path, merging_path, origins_path, range_limits_path,
};
use folkmoot_proto::reply::Refusal;

use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_RANGES, View};
use crate::transaction::TransactionBuilder;
use crate::transaction::group_pool::count;
use crate::transaction::maps::{put_json, read_json, read_note};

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
    pub(in crate::partitions) fn read(view: &impl View, group: &str) -> Self {
        let (min, max) = (1, MAP_PARTITIONS_MAX as u32);
        let limits = match limits(view, group) {
            None if mutation::is_on(Mutation::RangesWithoutOptIn) => Some(RangeLimits { min, max }),
            Some(_) if mutation::is_on(Mutation::RangesBeyondLimits) => {
                Some(RangeLimits { min, max })
            }
            limits => limits,
        };
        Self {
            limits,
            merging: merging(view, group),
            declined: read_note(view, &declined_path(group)),
        }
    }
}

pub(in crate::partitions) fn limits(view: &impl View, group: &str) -> Option<RangeLimits> {
    read_json(view, &range_limits_path(group))
}

pub(in crate::partitions) fn merging(view: &impl View, group: &str) -> Vec<Merging> {
    read_note(view, &merging_path(group))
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
    let parent = origins_path(group);
    put_json(builder, &parent, Some(&()))?;
    for id in &origin.from {
        delete(builder, &format!("{parent}/{id}"))?;
    }
    for id in new {
        put_json(builder, &format!("{parent}/{id}"), Some(origin))?;
    }
    if count(builder.view(), &parent) > ORIGINS_MAX {
        let mut ids = builder.view().children(&parent, None, usize::MAX);
        // The sort is stable, so this is the order of the numbers.
        ids.sort_by_key(String::len);
        for id in ids.iter().take(ORIGINS_FORGOTTEN) {
            delete(builder, &format!("{parent}/{id}"))?;
        }
    }
    Ok(())
}

/// Removes the report of a policy that has stopped reporting.
pub(in crate::partitions) fn forget_hot_keys(
    builder: &mut TransactionBuilder,
    group: &str,
) -> Result<(), Refusal> {
    delete(builder, &hot_keys_path(group))
}

/// Removes all of these nodes.
pub(in crate::partitions) fn remove(
    builder: &mut TransactionBuilder,
    group: &str,
) -> Result<(), Refusal> {
    let parent = origins_path(group);
    for id in builder.view().children(&parent, None, usize::MAX) {
        delete(builder, &format!("{parent}/{id}"))?;
    }
    let paths = [
        parent,
        range_limits_path(group),
        merging_path(group),
        abandoned_merges_path(group),
        hot_keys_path(group),
    ];
    paths.iter().try_for_each(|path| delete(builder, path))
}

fn delete(builder: &mut TransactionBuilder, path: &str) -> Result<(), Refusal> {
    put_json::<()>(builder, path, None)
}
