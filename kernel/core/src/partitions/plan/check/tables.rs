//! Reads the tables of a rebalancer's answer.

use std::collections::BTreeMap;

use crate::partitions::VISITS_PER_TURN;
use crate::policy::{Cells, Table};

const UNPLACED_REASONS_MAX: usize = 8;

/// A row of `assign`.
pub(super) struct Assigned {
    pub(super) partition: u32,
    pub(super) members: Vec<u32>,
    pub(super) priority: u32,
    pub(super) explanation: String,
}

/// Returns as many rows from `first` on as one turn checks.
pub(super) fn read_assign(
    table: &Table,
    answer: &[Table],
    first: usize,
) -> Result<Vec<Assigned>, String> {
    let rows = table.rows as usize;
    let partition = u32s(table, "partition")?.ok_or("assign has no column partition")?;
    let members = u32s(table, "members")?.ok_or("assign has no column members")?;
    let offsets = u32s(table, "members.offsets")?.ok_or("assign has no column members.offsets")?;
    let priority = u32s(table, "priority")?;
    let reason = u32s(table, "reason")?;
    let per_row = [Some(partition), priority, reason];
    if per_row
        .into_iter()
        .flatten()
        .any(|cells| cells.len() != rows)
        || offsets.len() != rows + 1
    {
        return Err("the columns of assign differ in length".to_owned());
    }
    let mut assigned = Vec::new();
    for (row, (partition, ends)) in partition
        .iter()
        .zip(offsets.windows(2))
        .enumerate()
        .skip(first)
        .take(VISITS_PER_TURN)
    {
        let range = match *ends {
            [from, to] => from as usize..to as usize,
            _ => 0..0,
        };
        let members = members
            .get(range)
            .ok_or("assign.members.offsets are out of range")?;
        let reason = reason.and_then(|cells| cells.get(row)).copied();
        assigned.push(Assigned {
            partition: *partition,
            members: members.to_vec(),
            priority: priority
                .and_then(|cells| cells.get(row))
                .copied()
                .unwrap_or_default(),
            explanation: reason_text(answer, reason),
        });
    }
    Ok(assigned)
}

pub(in crate::partitions) fn u32s<'a>(
    table: &'a Table,
    name: &str,
) -> Result<Option<&'a [u32]>, String> {
    match table.column(name) {
        None => Ok(None),
        Some(Cells::U32s(cells)) => Ok(Some(cells)),
        Some(_) => Err(format!("{}.{name} is not a column of u32s", table.name)),
    }
}

/// Returns the number of partitions that the policy has not placed, for its most frequent reasons.
pub(in crate::partitions) fn unplaced(answer: &[Table]) -> Vec<(String, u64)> {
    let Some(table) = answer.iter().find(|table| table.name == "unplaced") else {
        return Vec::new();
    };
    let reasons = u32s(table, "reason").ok().flatten().unwrap_or_default();
    let mut counts = BTreeMap::<Option<u32>, u64>::new();
    for row in 0..table.rows as usize {
        *counts.entry(reasons.get(row).copied()).or_default() += 1;
    }
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| core::cmp::Reverse(*count));
    let counts = counts.into_iter().take(UNPLACED_REASONS_MAX);
    counts
        .map(|(row, count)| (reason_text(answer, row), count))
        .collect()
}

/// Returns the beginning of a row of `reasons`.
pub(in crate::partitions) fn reason_text(answer: &[Table], row: Option<u32>) -> String {
    let reasons = answer.iter().find(|table| table.name == "reasons");
    let text = match (reasons.and_then(|table| table.column("text")), row) {
        (Some(Cells::Strings(texts)), Some(row)) => texts.get(row as usize),
        _ => None,
    };
    text.map(|text| text.chars().take(200).collect())
        .unwrap_or_default()
}
