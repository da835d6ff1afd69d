//! Splits of ranges (rule R39), and the limits within which a policy changes ranges (rule R66).

pub(super) mod births;
pub(super) mod loads;
pub(crate) mod merges;
pub(super) mod notes;
pub(super) mod proposals;

use core::ops::ControlFlow;

use folkmoot_proto::MapId;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::group_call::{LimitRanges, Partitions, SplitRange};
use folkmoot_proto::limits::MAP_PARTITIONS_MAX;
use folkmoot_proto::partition::{
    Assignment, MapRecord, MoveReason, Origin, Owner, PartitionId, PartitionKey, PartitionRecord,
    RangeLimits, SPLIT_POINTS_MAX, WEIGHT_MAX,
};
use folkmoot_proto::reply::Refusal;

use super::requests::declines;
use super::requests::operations::{bad, busy, check_partitions, known_map, known_partition};
use crate::mutation::{self, Mutation};
use crate::state::kernel_nodes;
use crate::state::{AppliedTxn, Key, Notice, Value, View};
use crate::transaction::TransactionBuilder;
use crate::transaction::maps::put_map;
use crate::transaction::tree::{check_count, check_limit};

/// Sets or removes the limits of a map.
pub(crate) fn limit(
    builder: &mut TransactionBuilder,
    LimitRanges { group, limits }: &LimitRanges,
) -> Result<(), Refusal> {
    let (map, record) = known_map(builder, group)?;
    put_limits(builder, (map, group.as_str()), *limits)?;
    // New limits are a reason for another plan.
    put_map(builder, map, record)
}

pub(super) fn put_limits(
    builder: &mut TransactionBuilder,
    (map, group): (MapId, &str),
    limits: Option<RangeLimits>,
) -> Result<(), Refusal> {
    if let Some(RangeLimits { min, max }) = limits {
        if !has_ranges(builder.view(), map) {
            return Err(bad(format!(
                "the map of {group} consists of names: only ranges can be split and merged"
            )));
        }
        if !(1..=max).contains(&min) {
            return Err(bad(format!(
                "the smallest number of partitions is {min}: choose one from 1 to the largest, {max}"
            )));
        }
        check_count("partitions of a map", max as usize, MAP_PARTITIONS_MAX)?;
    } else {
        notes::forget_hot_keys(builder, group)?;
    }
    kernel_nodes::range_limits(group).update(builder, limits.as_ref())
}

pub(super) fn has_ranges(view: &impl View, map: MapId) -> bool {
    let mut found = false;
    view.scan(&Key::Partition(map, PartitionId(0)), &mut |key, value| {
        if let (Key::Partition(within, _), Value::Partition(first)) = (key, value) {
            found = *within == map && matches!(first.key, PartitionKey::Range { .. });
        }
        ControlFlow::Break(())
    });
    found
}

/// Splits a range at an operator's points.
pub(crate) fn request_split(
    builder: &mut TransactionBuilder,
    call: &SplitRange,
) -> Result<Partitions, Refusal> {
    let partitions = split(builder, &call.group, (call.partition, &call.points), None)?;
    Ok(Partitions { partitions })
}

/// Splits a range into parts that share its weights, and continue its residence.
pub(super) fn split(
    builder: &mut TransactionBuilder,
    group: &str,
    (partition, points): (PartitionId, &[u64]),
    reason: Option<String>,
) -> Result<Vec<PartitionId>, Refusal> {
    let (map, record) = known_map(builder, group)?;
    let whole = known_partition(builder, (map, &record), partition)?;
    let parts = parts(&whole, points).map_err(bad)?;
    replace(builder, (map, &record), partition, parts, reason)
}

/// Splits a range into halves, each with all its weights and a new residence.
pub(super) fn halve(
    builder: &mut TransactionBuilder,
    (map, record): (MapId, &MapRecord),
    partition: PartitionId,
) -> Result<(), Refusal> {
    let whole = known_partition(builder, (map, record), partition)?;
    let (first, last) = divisible(&whole.key).map_err(bad)?;
    let mut halves = parts(&whole, &[first.midpoint(last) + 1]).map_err(bad)?;
    for half in &mut halves {
        half.spec.clone_from(&whole.spec);
        half.assignment.since = builder.stamp().log_time;
    }
    replace(builder, (map, record), partition, halves, None).map(drop)
}

/// The reason why points do not split a partition.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadSplit {
    #[error("only a range can be split")]
    Named,
    #[error("the range has only one hash")]
    OneHash,
    #[error("a split needs 1 to {SPLIT_POINTS_MAX} points, not {0}")]
    Count(usize),
    #[error("the points must ascend, from above {first:016x} up to {last:016x}")]
    Outside { first: u64, last: u64 },
}

fn divisible(key: &PartitionKey) -> Result<(u64, u64), BadSplit> {
    match *key {
        PartitionKey::Range { first, last } if first < last => Ok((first, last)),
        PartitionKey::Range { .. } => Err(BadSplit::OneHash),
        PartitionKey::Name(_) => Err(BadSplit::Named),
    }
}

/// Returns the parts of a range, still with its assignment and its zxids.
pub(super) fn parts(
    whole: &PartitionRecord,
    points: &[u64],
) -> Result<Vec<PartitionRecord>, BadSplit> {
    let (first, last) = divisible(&whole.key)?;
    if !(1..=SPLIT_POINTS_MAX).contains(&points.len()) {
        return Err(BadSplit::Count(points.len()));
    }
    let is_inside = |point: &u64| (first + 1..=last).contains(point);
    if !points.is_sorted_by(|a, b| a < b) || !points.iter().all(is_inside) {
        return Err(BadSplit::Outside { first, last });
    }
    let firsts = [first].into_iter().chain(points.iter().copied());
    let lasts = points.iter().map(|point| point - 1).chain([last]);
    let part = |(from, to)| {
        let mut part = whole.clone();
        part.key = PartitionKey::Range {
            first: from,
            last: to,
        };
        for weight in part
            .spec
            .weights
            .iter_mut()
            .chain([&mut part.spec.move_cost])
        {
            *weight = weight_of_part(*weight, (from - first, to - first), last - first);
        }
        part
    };
    Ok(firsts.zip(lasts).map(part).collect())
}

/// Returns the weight of `from..=to` within `0..=last`. Each part gets 1, so that the default weight
/// keeps counting partitions. The parts share the rest by their widths, without a remainder.
#[must_use]
pub fn weight_of_part(weight: u64, (from, to): (u64, u64), last: u64) -> u64 {
    let below = |end: u128| u128::from(weight.saturating_sub(1)) * end / (u128::from(last) + 1);
    weight.min(1) + (below(u128::from(to) + 1) - below(from.into())) as u64
}

/// Returns the weight of a merged range. This undoes [`weight_of_part`].
#[must_use]
pub fn merged_weight(one: u64, other: u64) -> u64 {
    (one + other - one.min(other).min(1)).min(WEIGHT_MAX)
}

/// Returns whether a live member has a replica that waits for its catch-up (rule R88).
pub(super) fn has_queued_replica(
    view: &impl View,
    map: &MapRecord,
    assignment: &Assignment,
) -> bool {
    let mut unready = assignment.replicas.iter().filter(|it| !it.is_ready());
    unready.any(|replica| {
        let name = map.members.get(replica.member.0 as usize);
        name.is_some_and(|name| view.incarnation(&map.group, name).is_some())
    })
}

/// Replaces a range by its parts. Its token becomes invalid, and its owner keeps all parts.
fn replace(
    builder: &mut TransactionBuilder,
    (map, record): (MapId, &MapRecord),
    partition: PartitionId,
    mut parts: Vec<PartitionRecord>,
    reason: Option<String>,
) -> Result<Vec<PartitionId>, Refusal> {
    let before = known_partition(builder, (map, record), partition)?.assignment;
    if before.movement.is_some() {
        return Err(busy(record, partition, "it is moving"));
    }
    // Its catch-up is not stored yet. A released client would not report the split of such a replica.
    if has_queued_replica(builder.view(), record, &before) {
        return Err(busy(record, partition, "one of its replicas is not ready"));
    }
    let more = parts.len() - 1;
    check_count(
        "partitions of a map",
        record.partitions as usize + more,
        MAP_PARTITIONS_MAX,
    )?;
    check_partitions(builder, &record.group, more)?;
    let owner = before.owner.filter(|owner| {
        let name = record.members.get(owner.member.0 as usize);
        let lives = name.and_then(|name| builder.view().incarnation(&record.group, name));
        lives == Some(owner.incarnation)
    });
    let Some(owner) = owner else {
        return Err(busy(record, partition, "it has no owner"));
    };
    let zxid = builder.stamp().zxid;
    let token = match mutation::is_on(Mutation::SplitKeepsToken) {
        true => owner.token,
        false => zxid,
    };
    for part in &mut parts {
        part.assignment.owner = Some(Owner { token, ..owner });
        part.assignment.why = MoveReason::Split;
        (part.created, part.changed) = (zxid, zxid);
    }
    let (count, from) = (parts.len(), vec![partition]);
    let effect = Effect::SplitPartition {
        map,
        partition,
        parts,
    };
    succeed(builder, record, (effect, count), &Origin { from, reason })
}

/// Writes the effect that creates `count` ranges, and the notes on them. Returns their ids.
pub(super) fn succeed(
    builder: &mut TransactionBuilder,
    record: &MapRecord,
    (effect, count): (Effect, usize),
    origin: &Origin,
) -> Result<Vec<PartitionId>, Refusal> {
    let first = record.next_partition.0;
    check_limit(
        "ids of a map's partitions",
        u64::from(first) + count as u64,
        u32::MAX.into(),
    )?;
    let new = Vec::from_iter((first..).take(count).map(PartitionId));
    builder.effect(effect)?;
    notes::put_origin(builder, &record.group, &new, origin)?;
    declines::pass_on(builder, &record.group, &origin.from, &new)?;
    Ok(new)
}

/// Numbers of splits and merges.
#[derive(Clone, Copy, Debug, Default)]
pub struct RangeChanges {
    pub splits: u64,
    pub merges: u64,
}

impl RangeChanges {
    pub(crate) fn count(&mut self, view: &impl View, txns: &[AppliedTxn]) {
        for notice in txns.iter().flat_map(|txn| &txn.notices) {
            if let Notice::PartitionsRemoved { map, partitions } = notice
                && has_ranges(view, *map)
            {
                match partitions.len() {
                    1 => self.splits += 1,
                    _ => self.merges += 1,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merges_restore_the_weight_that_a_split_has_shared() {
        let (third, last) = (u64::MAX / 3, u64::MAX);
        for weight in [0, 1, 2, 100, WEIGHT_MAX] {
            let parts = [(0, 0), (1, third), (third + 1, last)];
            let parts = parts.map(|part| weight_of_part(weight, part, last));
            assert_eq!(parts[0], weight.min(1));
            assert_eq!(parts.into_iter().reduce(merged_weight), Some(weight));
        }
    }
}
