//! The loads of partitions, and the shares of members.
//!
//! A partition's lasting load is the median of its last reports. The remaining load comes and goes, and
//! can appear anywhere next, so it counts as even over all keys.

use folkmoot_sdk::rebalancer::prelude::*;

/// The number of reports that the kernel keeps for a partition.
pub(crate) const REPORTS_MAX: usize = 6;

/// The loads of a map, in a unit in which the mean load of a member is 1.
pub(crate) struct Loads {
    /// A partition without a recent report has the mean load for its width.
    pub(crate) partitions: Each<PartitionRow, f64>,
    /// Whether a partition has enough reports, and the last one is recent.
    pub(crate) is_reported: Each<PartitionRow, bool>,
    /// The factor that converts a partition's samples, which describe its last report, to lasting load.
    pub(crate) sample_scale: Each<PartitionRow, f64>,
    /// The lowest and the highest load that the reports show for each member's partitions, relative to its share.
    pub(crate) extremes: Each<MemberRow, (f64, f64)>,
    /// The load that each member should have.
    pub(crate) shares: Each<MemberRow, f64>,
    /// Whether most of a member's partitions lack a recent report. It neither gives nor takes load.
    pub(crate) is_silent: Each<MemberRow, bool>,
    /// Whether enough owners report. They reach a new leader one by one, and the first ones would
    /// give a wrong mean.
    pub(crate) are_known: bool,
    /// The mean load of a member in the unit of the reports; 1 if there is no load.
    pub(crate) unit: f64,
}

impl Loads {
    pub(crate) fn read(input: &Input, stale_ms: u64, count: usize) -> Self {
        let reports = input
            .specs()
            .rows()
            .map(|row| Reports::read(input, row, stale_ms, count));
        let reported: Each<PartitionRow, _> = Each::of(reports.collect());
        let (mut sum, mut covered) = (0.0, f64::MIN_POSITIVE);
        let mut totals = [0.0; REPORTS_MAX];
        let mut counts = Each::filled(input.members().len(), (0, 0));
        for (row, reports) in reported.iter() {
            if let Some(reports) = reports {
                sum += reports.lasting;
                add(&mut totals, &reports.loads);
                covered += width(input, row);
            }
            let owner = input.partition(row).owner();
            if let Some(owner) = owner.filter(|it| input.members()[*it].liveness == Liveness::Live)
            {
                let (owned, known) = &mut counts[owner];
                *owned += 1;
                *known += usize::from(reports.is_some_and(|it| it.are_enough));
            }
        }
        let counts = counts.values().iter();
        let is_silent = Vec::from_iter(counts.clone().map(|(owned, known)| known * 2 < *owned));
        let owners = counts.filter(|(owned, _)| *owned > 0).count();
        let silent = is_silent.iter().filter(|it| **it).count();
        let takers = input
            .members()
            .values()
            .iter()
            .filter(|it| it.takes())
            .count();
        let total = median(totals, count).max(sum) / covered;
        let passing = total - sum / covered;
        let unit = if total > 0.0 {
            total / takers.max(1) as f64
        } else {
            1.0
        };
        let load = |(row, reports): (_, &Option<Reports>)| {
            let (own, even) = reports.map_or((0.0, total), |it| (it.lasting, passing));
            (own + even * width(input, row)) / unit
        };
        let scale = |it: &Option<Reports>| {
            let burst = it.filter(|it| it.loads[0] > it.lasting);
            burst.map_or(1.0, |it| it.lasting / it.loads[0]) / unit
        };
        let (all, shares) = (reported.values().iter(), shares(input));
        let units = totals.map(|it| it / covered / takers.max(1) as f64);
        Self {
            partitions: Each::of(reported.iter().map(load).collect()),
            is_reported: Each::of(
                all.clone()
                    .map(|it| it.is_some_and(|it| it.are_enough))
                    .collect(),
            ),
            sample_scale: Each::of(all.map(scale).collect()),

            extremes: extremes(input, &reported, units.split_at(count).0, &shares),
            shares,
            is_silent: Each::of(is_silent),
            are_known: takers > 0 && owners > 0 && silent * 10 <= owners,
            unit,
        }
    }
}

/// The last reports of a partition.
#[derive(Clone, Copy)]
struct Reports {
    /// The newest comes first, and also stands in for missing ones.
    loads: [f64; REPORTS_MAX],
    lasting: f64,
    are_enough: bool,
}

impl Reports {
    fn read(input: &Input, row: PartitionRow, stale_ms: u64, count: usize) -> Option<Self> {
        let last = input
            .spec(row)
            .load
            .filter(|it| it.age_ms <= stale_ms && it.value.is_finite())?;
        let earlier = input.partition_details(row).earlier_loads.as_ref();
        let mut loads = [last.value.max(0.0); REPORTS_MAX];
        for (load, earlier) in loads.iter_mut().skip(1).zip(earlier.into_iter().flatten()) {
            *load = *earlier;
        }
        Some(Self {
            loads,
            lasting: median(loads, count),
            // An older kernel keeps only the last report.
            are_enough: earlier.is_none_or(|it| it.len() + 1 >= count),
        })
    }
}

/// Returns the lower median of the first `count` loads.
fn median(mut loads: [f64; REPORTS_MAX], count: usize) -> f64 {
    let loads = loads.split_at_mut(count).0;
    loads.sort_unstable_by(f64::total_cmp);
    loads.get((count - 1) / 2).copied().unwrap_or_default()
}

fn add(sums: &mut [f64], loads: &[f64]) {
    for (sum, load) in sums.iter_mut().zip(loads) {
        *sum += load;
    }
}

/// Computes [`Loads::extremes`]. `units` has the mean load of a member in each report.
fn extremes(
    input: &Input,
    reported: &Each<PartitionRow, Option<Reports>>,
    units: &[f64],
    shares: &Each<MemberRow, f64>,
) -> Each<MemberRow, (f64, f64)> {
    let mut sums: Each<MemberRow, _> = Each::filled(shares.len(), [0.0; REPORTS_MAX]);
    for (row, reports) in reported.iter() {
        if let (Some(owner), Some(reports)) = (input.partition(row).owner(), reports) {
            add(&mut sums[owner], &reports.loads);
        }
    }
    let extremes = sums.iter().map(|(member, sums)| {
        // A report without any load shows neither balance nor imbalance.
        let loads = sums.iter().zip(units).filter(|(_, unit)| **unit > 0.0);
        let heats = loads.map(|(sum, unit)| sum / unit / shares[member]);
        heats.fold((f64::MAX, 0.0), |(low, high), it| {
            (it.min(low), it.max(high))
        })
    });
    Each::of(extremes.collect())
}

/// Returns a partition's part of all keys. Names have equal parts.
pub(crate) fn width(input: &Input, row: PartitionRow) -> f64 {
    input
        .range(row)
        .map_or_else(|| 1.0 / input.specs().len() as f64, |it| it.width())
}

/// Returns shares in proportion to the capacities, or equal ones if any member has no limit.
fn shares(input: &Input) -> Each<MemberRow, f64> {
    let members = input.members().values();
    let takers = members.iter().filter(|it| it.takes());
    let are_limited = takers.clone().all(|it| it.capacity[0] != u64::MAX);
    let capacity = |member: &Member| member.capacity[0].max(1) as f64;
    let mean = takers.clone().map(capacity).sum::<f64>() / takers.count() as f64;
    let share = |member: &Member| match are_limited && member.takes() {
        true => capacity(member) / mean,
        false => 1.0,
    };
    Each::of(members.iter().map(share).collect())
}
