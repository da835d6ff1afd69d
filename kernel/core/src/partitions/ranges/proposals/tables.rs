//! Reads the tables `split`, `merge` and `hot` (`docs/internals/policy-tables.md`).

use std::collections::BTreeSet;

use folkmoot_proto::partition::{HotKey, Merging, PartitionId};

use super::{Proposals, Split, TOO_MANY};
use crate::partitions::plan::check::{reason_text, u32s};
use crate::partitions::plan::input::Rows;
use crate::policy::{Cells, Table};

/// The rows of `split` and of `merge` that count, so that a turn stays short (rule R69).
const PROPOSALS_MAX: usize = 64;
const HOT_KEYS_MAX: usize = 16;

pub(super) fn read(answer: &[Table], rows: &Rows) -> Result<Proposals, String> {
    let find = |name: &str| answer.iter().find(|table| table.name == name);
    let first_rows = |name: &str, most: usize| {
        let all = find(name)
            .into_iter()
            .flat_map(|table| (0..table.rows as usize).map(move |at| Row { table, at }));
        all.take(most)
    };
    let id = |row: u32| rows.partitions.get(row as usize).map(|(id, _)| *id);
    let mut named = BTreeSet::new();
    let mut range = |row: Row<'_>, column: &str| -> Result<PartitionId, String> {
        let (table, at) = (&row.table.name, row.number(column)?);
        match id(at) {
            None => Err(format!(
                "{table} refers to a missing row {at} of partitions"
            )),
            Some(id) if named.insert(id) => Ok(id),
            Some(id) => Err(format!("partition {id} is split or merged twice")),
        }
    };
    let reason = |row: Row<'_>| reason_text(answer, row.number("reason").ok());
    let mut all = Proposals::default();
    for table in ["split", "merge"].into_iter().filter_map(find) {
        let excess = (table.rows as usize).saturating_sub(PROPOSALS_MAX);
        all.dropped.add(&table.name, TOO_MANY, excess);
    }
    for row in first_rows("split", PROPOSALS_MAX) {
        all.splits.push(Split {
            partition: range(row, "partition")?,
            points: row.points()?,
            reason: reason(row),
        });
    }
    for row in first_rows("merge", PROPOSALS_MAX) {
        all.merges.push(Merging {
            partition: range(row, "partition")?,
            into: range(row, "into")?,
            reason: Some(reason(row)),
        });
    }
    let hot: Option<Vec<_>> = first_rows("hot", HOT_KEYS_MAX)
        .map(|row| row.hot_key(reason(row)))
        .collect();
    let hot = hot.ok_or("each row of hot needs a hash, and a load that is not negative")?;
    all.hot = find("hot").map(|_| hot);
    if let Some(assign) = find("assign").filter(|_| !named.is_empty()) {
        let assigned = u32s(assign, "partition")?.unwrap_or_default();
        if let Some(id) = assigned
            .iter()
            .filter_map(|row| id(*row))
            .find(|id| named.contains(id))
        {
            return Err(format!(
                "partition {id} is assigned, and also split or merged"
            ));
        }
    }
    Ok(all)
}

#[derive(Clone, Copy)]
struct Row<'a> {
    table: &'a Table,
    at: usize,
}

impl Row<'_> {
    fn number(self, column: &str) -> Result<u32, String> {
        let cell = u32s(self.table, column)?.and_then(|cells| cells.get(self.at));
        cell.copied()
            .ok_or_else(|| format!("{}.{column} is missing or too short", self.table.name))
    }

    fn points(self) -> Result<Vec<u64>, String> {
        let Some(Cells::U64s(points)) = self.table.column("points") else {
            return Err("split has no column points of u64s".to_owned());
        };
        let next = Self {
            at: self.at + 1,
            ..self
        };
        let (from, to) = (
            self.number("points.offsets")?,
            next.number("points.offsets")?,
        );
        let points = points.get(from as usize..to as usize);
        Ok(points
            .ok_or("split.points.offsets are out of range")?
            .to_vec())
    }

    fn hot_key(self, reason: String) -> Option<HotKey> {
        let (Cells::U64s(hashes), Cells::F64s(loads)) =
            (self.table.column("hash")?, self.table.column("load")?)
        else {
            return None;
        };
        let load = *loads.get(self.at).filter(|load| **load >= 0.0)? as u64;
        Some(HotKey {
            hash: *hashes.get(self.at)?,
            load,
            reason,
        })
    }
}
