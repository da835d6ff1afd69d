//! The times at which partitions were created. Records have no room for them, so they are hints in the
//! leader's memory, like loads.

use std::collections::VecDeque;

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::PartitionId;

use crate::partitions::plan::input::Rows;
use crate::policy::{Cells, Table};

/// The number of times that a map keeps.
const TIMES_MAX: usize = 4096;

/// The map's next id after each change, with the time. Ids rise, so one entry covers many partitions.
/// The partitions of the first entry are older than this list, and count as created at time 0.
#[derive(Debug, Default)]
pub(in crate::partitions) struct Births(VecDeque<(PartitionId, LogTime)>);

impl Births {
    pub(in crate::partitions) fn note(&mut self, next: PartitionId, now: LogTime) {
        if self.0.back().is_none_or(|(known, _)| *known < next) {
            self.0.push_back((next, now));
        }
        if self.0.len() > TIMES_MAX {
            self.0.pop_front();
        }
    }

    /// Adds the column `partitions.created`.
    pub(in crate::partitions) fn add_to(&self, tables: &mut [Table], rows: &Rows, now: LogTime) {
        let created = rows.partitions.iter().map(|(id, _)| {
            match self.0.partition_point(|(next, _)| next <= id) {
                0 => 0,
                place => self.0.get(place).map_or(now, |it| it.1).0,
            }
        });
        if let Some(table) = tables.iter_mut().find(|it| it.name == "partitions") {
            table.add("created", Cells::U64s(created.collect()));
        }
    }
}
