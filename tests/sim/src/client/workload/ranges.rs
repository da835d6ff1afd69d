//! The requests of operators who split and merge ranges, and who let a policy do so.

use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::group_call::{LimitRanges, MergeRanges, SplitRange};
use folkmoot_proto::partition::{Layout, RangeLimits};

use super::maps::layout;
use crate::client::worker::GROUP;
use crate::dice::Dice;
use crate::invariants::ranges::limits;
use crate::oracle::Oracle;
use crate::policies::ranges::{any_points, points};

/// Operators keep a map so small that its moves end within a world, one at a time.
const RANGES_MAX: u64 = 11;

/// Returns whether the ranges of a world keep changing.
pub(super) fn reshapes(seed: u64) -> bool {
    matches!(layout(seed), Layout::Ranges(_)) && Dice::new(seed, "ranges").chance(600)
}

/// Returns a request that fits the committed map, or now and then a wrong one.
pub(super) fn request(dice: &mut Dice, oracle: &Oracle) -> Option<Operation> {
    let (group, ranges) = (GROUP.to_owned(), oracle.maps.ranges());
    let count = ranges.len() as u64;
    let place = dice.below(count) as usize;
    let (partition, hashes) = ranges.get(place)?.clone();
    let call = if dice.chance(limits(oracle).map_or(500, |_| 120)) {
        let (min, max) = (
            dice.between(1, 7) as u32,
            dice.between(6, RANGES_MAX) as u32,
        );
        let limits = dice.chance(800).then_some(RangeLimits { min, max });
        KernelOperation::LimitRanges(LimitRanges { group, limits })
    } else if dice.below(RANGES_MAX) >= count {
        let points = match dice.chance(850) {
            true => points(dice, &hashes, 3),
            false => any_points(dice, &hashes),
        };
        KernelOperation::SplitRange(SplitRange {
            group,
            partition,
            points,
        })
    } else {
        let others = [place + 1, place.wrapping_sub(1), dice.below(count) as usize];
        let into = ranges.get(others[dice.weighted(&[4, 4, 1])])?.0;
        KernelOperation::MergeRanges(MergeRanges {
            group,
            partition,
            into,
        })
    };
    Some(call.into())
}
