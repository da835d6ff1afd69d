//! Faulty policies that split and merge (rule R66). Each gives an owner to all ranges without one.

use std::collections::BTreeSet;

use folkmoot_core::policy::{Cells, Table};
use folkmoot_sdk::rebalancer::prelude::{Input, PartitionRow, Plan, Row};

use crate::dice::Dice;
use crate::hashes::Hashes;

/// Returns up to `most` valid points of a split. Some of them cut off a single hash.
pub(crate) fn points(dice: &mut Dice, hashes: &Hashes, most: u64) -> Vec<u64> {
    let (first, last) = (*hashes.start(), *hashes.end());
    let count = if first < last {
        dice.between(1, most)
    } else {
        0
    };
    let point = |_| [first + 1, last, dice.between(first + 1, last)][dice.weighted(&[1, 1, 8])];
    Vec::from_iter(BTreeSet::from_iter((0..count).map(point)))
}

/// Returns points that can be missing, repeated, out of order, outside the range, or too many.
pub(crate) fn any_points(dice: &mut Dice, hashes: &Hashes) -> Vec<u64> {
    let (first, last) = (*hashes.start(), *hashes.end());
    if dice.chance(100) {
        return (1..=16).map(|step| first.wrapping_add(step)).collect();
    }
    let choices = [
        0,
        first,
        first.midpoint(last),
        last,
        last.wrapping_add(1),
        u64::MAX,
    ];
    (0..dice.below(3)).map(|_| dice.one_of(&choices)).collect()
}

/// Adds well-formed splits and merges at random. With `obeys`, they keep to the map's limits.
pub(super) fn restless(mut plan: Plan, input: &Input, dice: &mut Dice, obeys: bool) -> Plan {
    let count = input.partitions().len() as u64;
    let (mut more, mut fewer) = match input.range_limits() {
        _ if !obeys => (u64::MAX, u64::MAX),
        Some(it) => (
            u64::from(it.max).saturating_sub(count),
            count.saturating_sub(it.min.into()),
        ),
        None => (0, 0),
    };
    let mut ranges = input.ranges();
    ranges.retain(|(_, row)| plan.assignments().all(|it| it.partition != *row));
    let mut ranges = ranges.into_iter().peekable();
    while let Some((range, row)) = ranges.next() {
        if more > 0 && range.first < range.last && dice.chance(100) {
            let points = points(dice, &(range.first..=range.last), more.min(3));
            more -= points.len() as u64;
            plan.split(row, &points, "arbitrarily");
        } else if fewer > 0
            && dice.chance(200)
            && let Some((_, next)) = ranges.next_if(|(next, _)| range.adjoins(*next))
        {
            fewer -= 1;
            let (partition, into) = dice.one_of(&[(row, next), (next, row)]);
            plan.merge(partition, into, "arbitrarily");
        }
    }
    plan.again_ms = Some(1_000);
    plan
}

/// Adds splits and merges of any rows, which need not exist, be neighbours or differ.
pub(super) fn nonsense(mut plan: Plan, input: &Input, dice: &mut Dice) -> Plan {
    let mut ranges = Vec::from_iter(
        input
            .ranges()
            .into_iter()
            .map(|(it, row)| (it.first..=it.last, row)),
    );
    ranges.push((0..=u64::MAX, PartitionRow::at(ranges.len())));
    // Rows that are close to each other make chains and cycles likely.
    let near = dice.below(ranges.len() as u64);
    for _ in 0..dice.between(1, 3) {
        let mut draw = || &ranges[(near + dice.below(3)) as usize % ranges.len()];
        let ((hashes, row), (_, other)) = (draw(), draw());
        match dice.below(6) {
            0 => plan.split(*row, &points(dice, hashes, 3), ""),
            1 => plan.split(*row, &any_points(dice, hashes), "nonsense"),
            2 => plan.report_hot_key(dice.bits(), dice.one_of(&[-1.0, 0.0, f64::MAX]), "nonsense"),
            _ => plan.merge(*row, *other, "ä\"\n".repeat(dice.one_of(&[0, 1, 400]))),
        }
    }
    plan
}

/// Damages a column of the last table, as only a policy without the SDK can.
pub(super) fn damage(tables: &mut [Table], dice: &mut Dice) {
    let columns = &mut tables.last_mut().expect("a table").columns;
    let place = dice.below(columns.len() as u64) as usize;
    match (dice.below(3), &mut columns[place].data) {
        (0, _) => drop(columns.remove(place)),
        (1, Cells::U32s(cells)) => cells.fill(u32::MAX),
        (1, Cells::F64s(cells)) => cells.fill(f64::NAN),
        (_, cells) => *cells = Cells::U64s(Vec::new()),
    }
}
