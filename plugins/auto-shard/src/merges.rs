//! Chooses the neighbours to merge.
//!
//! Normally, a merge must move next to no keys. Only a map near its maximum pays for room with moves.

use folkmoot_sdk::rebalancer::RangeLimits;
use folkmoot_sdk::rebalancer::prelude::*;

use crate::balance::WARM;
use crate::cuts::Cuts;
use crate::loads::width;
use crate::placement::Placement;

/// The number of ranges for each member that remain, so that several members share the work of a lost one.
const RANGES_KEPT: usize = 4;
/// The maximum load of a merged range, unless the map is near its maximum.
const COLD: f64 = 0.5;
/// A range with less than this part of the mean width, and of the band as its load, is the remnant of a former hot spot.
const REMNANT: f64 = 0.025;
/// The maximum number of merges of a plan, which leaves most of the budget to moves.
const MERGES_MAX: usize = 64;

/// Returns for each merge the range that moves, the range that stays, and the reason.
pub(crate) fn choose(
    placement: &mut Placement,
    cuts: &Cuts,
    band: f64,
    after_ms: u64,
) -> Vec<(PartitionRow, PartitionRow, &'static str)> {
    let Placement { input, loads, .. } = *placement;
    let Some(limits) = input.range_limits() else {
        return Vec::new();
    };
    let waiting = input
        .specs()
        .rows()
        .filter(|row| input.partition_details(*row).merging);
    let count = input.specs().len() - waiting.count().div_ceil(2);
    let members = placement.members().count().max(1);
    let crowded = crowded(limits);
    let kept = (RANGES_KEPT * members)
        .min(crowded)
        .max(limits.min as usize);
    if count <= kept {
        return Vec::new();
    }
    // A map without room cannot wait long. The parts of a split still get time to move.
    let after_ms = if count > crowded {
        after_ms / 4
    } else {
        after_ms
    };
    let is_free = |row| {
        let created_ms = input.partition_details(row).created_ms;
        (created_ms == 0 || input.request.now_ms.saturating_sub(created_ms) >= after_ms)
            && loads.is_reported[row]
            && !cuts.contains(row)
            && placement.is_at_rest(row)
    };
    let ranges = Vec::from_iter(
        input
            .ranges()
            .into_iter()
            .map(|(range, row)| is_free(row).then_some((range, row))),
    );
    let mut pairs = Vec::new();
    for pair in ranges.windows(2) {
        let &[Some((lower, one)), Some((upper, other))] = pair else {
            continue;
        };
        let load = loads.partitions[one] + loads.partitions[other];
        // The input lacks the ranges that have changed while the kernel gathered it.
        if !lower.adjoins(upper)
            || load > 1.0
            || !are_alike(input.partition(one), input.partition(other))
        {
            continue;
        }
        let (row, into) = if width(input, one) <= width(input, other) {
            (one, other)
        } else {
            (other, one)
        };
        let (from, to) = (
            placement.draft.members_of(row),
            placement.draft.members_of(into),
        );
        let stays = from.first() == to.first() && to.iter().all(|it| from.contains(it));
        let moved = if stays { 0.0 } else { width(input, row) };
        let is_remnant = (moved * count as f64).max(loads.partitions[row] / band) < REMNANT;
        let is_small =
            load < COLD && (width(input, row) + width(input, into)) * (members as f64) <= 1.0;
        let is_cheap = is_small && (stays || is_remnant);
        if from.len() == to.len() && (is_cheap || count > crowded) {
            pairs.push((!is_cheap, moved.to_bits(), load.to_bits(), row, into));
        }
    }
    pairs.sort_unstable();

    let mut merges = Vec::new();
    // A member's capacity must suffice for all ranges that come to it.
    let mut arrivals = Each::filled(input.members().len(), 0);
    for (is_costly, _, _, row, into) in pairs {
        if merges.len() == MERGES_MAX
            || count - merges.len() <= if is_costly { crowded } else { kept }
        {
            break;
        }
        let (from, to) = (
            placement.draft.members_of(row),
            placement.draft.members_of(into),
        );
        let (Some(&giver), Some(&taker)) = (from.first(), to.first()) else {
            continue;
        };
        let load = loads.partitions[row];
        let fits = giver == taker
            || placement.takes_part(taker) && load <= placement.room(taker, 1.0 + WARM * band);
        let new = to.iter().filter(|it| !from.contains(it));
        let has_place = |it: &MemberRow| {
            placement.takes_part(*it)
                && cuts.places(placement, input.spec(row).weights, *it) > arrivals[*it]
        };
        if !fits || placement.is_busy[row] || placement.is_busy[into] || !new.clone().all(has_place)
        {
            continue;
        }
        new.for_each(|it| arrivals[*it] += 1);
        (placement.is_busy[row], placement.is_busy[into]) = (true, true);
        placement.transfer(load, giver, taker);
        let reason = match is_costly {
            true => "the map is near its maximum of partitions, and needs room for splits",
            false => "both ranges have little load",
        };
        merges.push((row, into, reason));
    }
    merges
}

/// Returns the number of ranges above which a map is near its maximum.
pub(crate) fn crowded(limits: RangeLimits) -> usize {
    (limits.max - limits.max.saturating_sub(limits.min).div_ceil(4)) as usize
}

/// Returns whether a merge keeps all that an operator has set.
fn are_alike(one: Partition, other: Partition) -> bool {
    (one.pin, one.allowed, &one.label) == (other.pin, other.allowed, &other.label)
}
