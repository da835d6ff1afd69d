//! The ranges of a map, and the places of the load within them.

use super::*;
use crate::table::{Table, TableError, table};

/// The hashes of the keys of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct HashRange {
    /// The lowest hash.
    pub first: u64,
    /// The highest hash, which belongs to the range.
    pub last: u64,
}

impl HashRange {
    /// Returns whether the hash belongs to the range.
    #[must_use]
    pub fn contains(self, hash: u64) -> bool {
        (self.first..=self.last).contains(&hash)
    }

    /// Returns its part of all hashes: above 0, and at most 1.
    #[must_use]
    #[inline]
    pub fn width(self) -> f64 {
        (self.last.saturating_sub(self.first) as f64 + 1.0) / u64::MAX as f64
    }

    /// Returns whether one of the ranges begins directly after the other.
    #[must_use]
    pub fn adjoins(self, other: Self) -> bool {
        self.min(other).last.checked_add(1) == Some(self.max(other).first)
    }
}

/// A step in the distribution of a range's load. The steps of a range add up to its load.
#[derive(Clone, Copy, Debug, PartialEq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Sample {
    /// The hash of a key that the owner has served.
    pub hash: u64,
    /// The load of this hash alone. It is a lower bound, and can be 0.
    pub load: f64,
    /// The load between the previous sample, or the beginning of the range, and this hash.
    pub before: f64,
}

/// The numbers of partitions between which a policy can split and merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct RangeLimits {
    /// No merge leads below this number.
    pub min: u32,
    /// No split leads above this number.
    pub max: u32,
}

/// A policy gets these facts only with [`needs_ranges`](crate::policy::PolicyDescription::needs_ranges).
impl Input {
    /// Returns the hashes of a partition, or `None` in a map of names.
    #[must_use]
    #[inline]
    pub fn range(&self, partition: PartitionRow) -> Option<HashRange> {
        self.partition_details[partition].range
    }

    /// Returns all ranges in the order of their hashes, which differs from the order of rows.
    #[must_use]
    pub fn ranges(&self) -> Vec<(HashRange, PartitionRow)> {
        let rows = self.specs.rows();
        let mut ranges = Vec::from_iter(rows.filter_map(|row| Some((self.range(row)?, row))));
        ranges.sort();
        ranges
    }

    /// Returns the samples of a range in the order of their hashes. A cold range can have none.
    #[must_use]
    #[inline]
    pub fn samples(&self, partition: PartitionRow) -> &[Sample] {
        &self.partition_details[partition].samples
    }

    /// Returns the limits of the map, or `None` if its policy may not split and merge.
    #[must_use]
    pub fn range_limits(&self) -> Option<RangeLimits> {
        self.range_limits
    }

    /// Sets the limits of the map.
    #[must_use]
    pub fn with_range_limits(mut self, limits: Option<RangeLimits>) -> Self {
        self.range_limits = limits;
        self
    }

    pub(super) fn read_ranges(&mut self, tables: &[Table]) -> Result<(), TableError> {
        let partitions = table(tables, "partitions")?;
        let column = |name| {
            partitions
                .optional::<u64>(name)
                .map(Option::unwrap_or_default)
        };
        let (firsts, lasts, created) = (column("first")?, column("last")?, column("created")?);
        let merging = partitions.optional::<u32>("merging")?.unwrap_or_default();
        // In a map of names, all cells are 0.
        let has_ranges = lasts.iter().any(|last| *last != 0);
        for row in self.specs.rows() {
            let (details, at) = (&mut self.partition_details[row], row.place());
            let ends = firsts.get(at).zip(lasts.get(at)).filter(|_| has_ranges);
            details.range = ends.map(|(&first, &last)| HashRange { first, last });
            if details.range.is_some_and(|it| it.first > it.last) {
                return Err(TableError::bad_value("partitions", "last", at));
            }
            details.created_ms = created.get(at).copied().unwrap_or_default();
            details.merging = merging.get(at).is_some_and(|it| *it != 0);
        }
        if let Ok(request) = table(tables, "request") {
            let cell = |name| {
                request
                    .optional::<u32>(name)
                    .map(|it| it.and_then(<[u32]>::first).map_or(0, |it| *it))
            };
            let (min, max) = (cell("partitions-min")?, cell("partitions-max")?);
            self.range_limits = (max > 0).then_some(RangeLimits { min, max });
        }
        table(tables, "samples").map_or(Ok(()), |samples| self.read_samples(samples))
    }

    fn read_samples(&mut self, table: &Table) -> Result<(), TableError> {
        let rows = table.rows_of("partition", count(self.specs.len()), false)?;
        let loads = table
            .column::<f64>("load")?
            .iter()
            .zip(table.column::<f64>("before")?);
        let samples = rows.iter().zip(table.column::<u64>("hash")?).zip(loads);
        for (at, ((&row, &hash), (&load, &before))) in samples.enumerate() {
            let details = &mut self.partition_details[PartitionRow(row)];
            let ascends = details.samples.last().is_none_or(|it| it.hash < hash);
            if !ascends || details.range.is_some_and(|it| !it.contains(hash)) {
                return Err(TableError::bad_value("samples", "hash", at));
            }
            details.samples.push(Sample { hash, load, before });
        }
        Ok(())
    }

    pub(super) fn with_range_columns(&self, partitions: Table) -> Table {
        let details = self.partition_details.values();
        partitions
            .with(
                "first",
                cells(details, |it| it.range.map_or(0, |it| it.first)),
            )
            .with(
                "last",
                cells(details, |it| it.range.map_or(0, |it| it.last)),
            )
            .with("created", cells(details, |it| it.created_ms))
            .with("merging", cells(details, |it| u32::from(it.merging)))
    }

    pub(super) fn sample_table(&self) -> Table {
        let samples = |row| self.samples(row).iter().map(move |it| (row, it));
        let samples = Vec::from_iter(self.specs.rows().flat_map(samples));
        Table::new("samples", count(samples.len()))
            .with("partition", cells(&samples, |(row, _)| row.0))
            .with("hash", cells(&samples, |(_, it)| it.hash))
            .with("load", cells(&samples, |(_, it)| it.load))
            .with("before", cells(&samples, |(_, it)| it.before))
    }
}
