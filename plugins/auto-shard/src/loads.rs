//! The loads of partitions, and the shares of members.

use folkmoot_sdk::rebalancer::prelude::*;

/// The loads of a map, in a unit in which the mean load of a member is 1.
pub(crate) struct Loads {
    /// A partition without a recent report has the mean load for its width.
    pub(crate) partitions: Each<PartitionRow, f64>,
    pub(crate) is_reported: Each<PartitionRow, bool>,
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
    pub(crate) fn read(input: &Input, stale_ms: u64) -> Self {
        let reported = |partition: Partition| {
            let load = partition
                .load
                .filter(|it| it.age_ms <= stale_ms && it.value.is_finite());
            load.map(|it| it.value.max(0.0))
        };
        let reported: Each<PartitionRow, _> = Each::of(input.partitions().map(reported).collect());
        let (mut sum, mut covered) = (0.0, f64::MIN_POSITIVE);
        let mut counts = Each::filled(input.members().len(), (0, 0));
        for (row, load) in reported.iter() {
            if let Some(load) = load {
                sum += load;
                covered += width(input, row);
            }
            let owner = input.partition(row).owner();
            if let Some(owner) = owner.filter(|it| input.members()[*it].liveness == Liveness::Live)
            {
                let (owned, known) = &mut counts[owner];
                *owned += 1;
                *known += usize::from(load.is_some());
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
        let total = sum / covered;
        let unit = if total > 0.0 {
            total / takers.max(1) as f64
        } else {
            1.0
        };
        let load = |(row, load): (_, &Option<f64>)| {
            load.unwrap_or_else(|| total * width(input, row)) / unit
        };
        Self {
            partitions: Each::of(reported.iter().map(load).collect()),
            is_reported: Each::of(reported.values().iter().map(Option::is_some).collect()),
            shares: shares(input),
            is_silent: Each::of(is_silent),
            are_known: takers > 0 && owners > 0 && silent * 10 <= owners,
            unit,
        }
    }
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
