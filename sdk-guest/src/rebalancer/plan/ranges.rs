//! The splits, merges and hot keys of a plan.

use super::*;

/// The maximum number of points of one split.
pub const SPLIT_POINTS_MAX: usize = 15;

/// The split of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Split<'a> {
    /// The range.
    pub partition: PartitionRow,
    /// The first hash of each part except the first part, in ascending order.
    pub points: &'a [u64],
    /// The reason, for operators.
    pub reason: &'a str,
}

/// The merge of two neighbours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Merge<'a> {
    /// The range that moves.
    pub partition: PartitionRow,
    /// The range whose replicas stay.
    pub into: PartitionRow,
    /// The reason, for operators.
    pub reason: &'a str,
}

/// A key whose load is too high for any member.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct HotKey<'a> {
    /// The hash of the key.
    pub hash: u64,
    /// Its load, in the unit of the group's reports.
    pub load: f64,
    /// The reason, for operators.
    pub reason: &'a str,
}

impl Plan {
    /// Splits a range. Each point is the first hash of a part: they ascend, lie above the range's
    /// first hash, and are at most [`SPLIT_POINTS_MAX`]. The parts stay with the owner, and the kernel
    /// then asks for another plan, which can move them.
    pub fn split(
        &mut self,
        partition: PartitionRow,
        points: &[u64],
        reason: impl Into<Cow<'static, str>>,
    ) {
        let reason = self.reason(reason.into());
        self.splits.push((partition, points.to_vec(), reason));
    }

    /// Merges a range with its neighbour `into`, to whose replicas the kernel first moves it.
    pub fn merge(
        &mut self,
        partition: PartitionRow,
        into: PartitionRow,
        reason: impl Into<Cow<'static, str>>,
    ) {
        let reason = self.reason(reason.into());
        self.merges.push((partition, into, reason));
    }

    /// Reports to operators that a key is too hot for any member. Ignored unless the load is finite.
    pub fn report_hot_key(&mut self, hash: u64, load: f64, reason: impl Into<Cow<'static, str>>) {
        if load.is_finite() {
            let reason = self.reason(reason.into());
            self.hot_keys
                .get_or_insert_default()
                .push((hash, load, reason));
        }
    }

    /// Withdraws all reports of hot keys so far. A plan with neither this nor a report keeps the
    /// reports of earlier plans.
    pub fn clear_hot_keys(&mut self) {
        self.hot_keys = Some(Vec::new());
    }

    /// Returns the splits.
    pub fn splits(&self) -> impl ExactSizeIterator<Item = Split<'_>> {
        self.splits.iter().map(|(partition, points, reason)| Split {
            partition: *partition,
            points,
            reason: self.reason_text(Some(*reason)),
        })
    }

    /// Returns the merges.
    pub fn merges(&self) -> impl ExactSizeIterator<Item = Merge<'_>> {
        self.merges.iter().map(|&(partition, into, reason)| Merge {
            partition,
            into,
            reason: self.reason_text(Some(reason)),
        })
    }

    /// Returns the reported keys.
    pub fn hot_keys(&self) -> impl ExactSizeIterator<Item = HotKey<'_>> {
        let keys = self.hot_keys.as_deref().unwrap_or_default();
        keys.iter().map(|&(hash, load, reason)| HotKey {
            hash,
            load,
            reason: self.reason_text(Some(reason)),
        })
    }

    pub(super) fn range_tables(&self) -> Vec<Table> {
        let split = Table::new("split", row_count(self.splits.len()))
            .with("partition", cells(&self.splits, |row| row.0.0))
            .with_lists("points", self.splits.iter().map(|row| row.1.clone()))
            .with("reason", cells(&self.splits, |row| row.2));
        let merge = Table::new("merge", row_count(self.merges.len()))
            .with("partition", cells(&self.merges, |row| row.0.0))
            .with("into", cells(&self.merges, |row| row.1.0))
            .with("reason", cells(&self.merges, |row| row.2));
        let hot = self.hot_keys.as_ref().map(|keys| {
            Table::new("hot", row_count(keys.len()))
                .with("hash", cells(keys, |row| row.0))
                .with("load", cells(keys, |row| row.1))
                .with("reason", cells(keys, |row| row.2))
        });
        let changes = [split, merge].into_iter().filter(|it| !it.is_empty());
        changes.chain(hot).collect()
    }

    pub(super) fn read_ranges(
        &mut self,
        tables: &[Table],
        input: &Input,
    ) -> Result<(), TableError> {
        let count = partition_count(input);
        if let Ok(split) = table(tables, "split") {
            let points = split.lists::<u64>("points")?;
            let rows = split.rows_of("partition", count, false)?.iter();
            for (at, (row, reason)) in rows.zip(self.reason_rows(split)?).enumerate() {
                self.splits
                    .push((PartitionRow(*row), points.of(at).to_vec(), reason));
            }
        }
        if let Ok(merge) = table(tables, "merge") {
            let rows = merge.rows_of("partition", count, false)?.iter();
            let pairs = rows.zip(merge.rows_of("into", count, false)?);
            for ((row, into), reason) in pairs.zip(self.reason_rows(merge)?) {
                self.merges
                    .push((PartitionRow(*row), PartitionRow(*into), reason));
            }
        }
        if let Ok(hot) = table(tables, "hot") {
            let keys = hot
                .column::<u64>("hash")?
                .iter()
                .zip(hot.column::<f64>("load")?);
            let keys = keys
                .zip(self.reason_rows(hot)?)
                .filter(|((_, load), _)| load.is_finite());
            self.hot_keys = Some(
                keys.map(|((hash, load), reason)| (*hash, *load, reason))
                    .collect(),
            );
        }
        Ok(())
    }
}
