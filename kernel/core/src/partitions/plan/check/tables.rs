//! Reads the tables of a policy's answer (`docs/internals/policy-tables.md`).
//!
//! A table is a set of named columns. `assign` has one row for each partition to move, `unplaced` one for each
//! partition with too few replicas, and `reasons` has texts that rows of the others name by number.
//!
//! The policy is not trusted. The host has already refused an answer with too many rows, or with a column of a wrong
//! type or length (`PolicyWorld::check_output`). But a column can be missing, and a number can name a row that does
//! not exist. In `assign`, a defect of the partitions or the members is an error. The other two tables only inform
//! operators, so nothing here refuses a plan because of them.

use std::collections::BTreeMap;

use crate::partitions::VISITS_PER_TURN;
use crate::policy::{Cells, Table};

/// Number of different reasons for unplaced partitions that operators see.
const UNPLACED_REASONS_MAX: usize = 8;
/// Maximum length of a reason, in characters. Reasons are logged, so a policy must not choose their size.
const REASON_CHARS_MAX: usize = 200;

/// A row of `assign`. Its partition and members are row numbers in the policy's input, and not checked yet.
pub(super) struct AssignRow {
    pub(super) partition: u32,
    /// The planned members, the next owner first.
    pub(super) members: Vec<u32>,
    pub(super) priority: u32,
    pub(super) explanation: String,
}

/// Returns the rows of the table `assign` from the row `first` on, as many as the leader checks in one turn.
/// `answer` has all tables, for the reasons. An error describes a malformed column.
pub(super) fn read_assign(
    assign: &Table,
    answer: &[Table],
    first: usize,
) -> Result<Vec<AssignRow>, String> {
    let rows = assign.rows as usize;
    let partitions = u32s(assign, "partition")?.ok_or("assign has no column partition")?;
    // The lists of all rows follow each other in `members`. That of row n lies between the offsets n and n + 1.
    let members = u32s(assign, "members")?.ok_or("assign has no column members")?;
    let offsets = u32s(assign, "members.offsets")?.ok_or("assign has no column members.offsets")?;
    let priorities = u32s(assign, "priority")?;
    let reasons = u32s(assign, "reason")?;
    // With a short column, the loop below would end early, and a part of the plan would pass for the whole.
    let mut per_row = [Some(partitions), priorities, reasons]
        .into_iter()
        .flatten();
    if per_row.any(|cells| cells.len() != rows) || offsets.len() != rows + 1 {
        return Err("the columns of assign differ in length".to_owned());
    }
    let ends = offsets.iter().skip(1);
    let lists = offsets.iter().zip(ends);
    let all = partitions.iter().zip(lists).enumerate();
    let mut assigned = Vec::new();
    for (row, (partition, (start, end))) in all.skip(first).take(VISITS_PER_TURN) {
        let members = members
            .get(*start as usize..*end as usize)
            .ok_or("assign.members.offsets are out of range")?;
        let optional = |column: Option<&[u32]>| column?.get(row).copied();
        assigned.push(AssignRow {
            partition: *partition,
            members: members.to_vec(),
            priority: optional(priorities).unwrap_or_default(),
            explanation: reason_text(answer, optional(reasons)),
        });
    }
    Ok(assigned)
}

/// Returns the column `name` of a table, or none if it is missing, which an optional column may be. A column of
/// another type is an error.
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

/// Returns the policy's most frequent reasons for not placing a partition, each with its number of partitions.
/// Operators see them with the map, and in previews. Rows without a reason count under an empty text.
///
/// Rows are grouped by the number of their reason, so two entries can have the same text.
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
        .map(|(reason, count)| (reason_text(answer, reason), count))
        .collect()
}

/// Returns the text in a row of `reasons`, cut to its maximum length. It is empty if the policy has named no
/// row, or one that does not exist.
pub(in crate::partitions) fn reason_text(answer: &[Table], row: Option<u32>) -> String {
    let reasons = answer.iter().find(|table| table.name == "reasons");
    let text = match (reasons.and_then(|table| table.column("text")), row) {
        (Some(Cells::Strings(texts)), Some(row)) => texts.get(row as usize),
        _ => None,
    };
    text.map(|text| text.chars().take(REASON_CHARS_MAX).collect())
        .unwrap_or_default()
}
