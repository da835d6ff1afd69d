//! A picture of a partition map whose size does not depend on that of the map.

use std::collections::BTreeMap;

#[cfg(feature = "_schemas")]
use folkmoot_client::schemas;
use folkmoot_client::{PartitionId, PluginInfo, Zxid};
use folkmoot_proto::partition::{MemberIndex, PartitionRecord};
use serde::Serialize;

use super::maps::{Filter, FullMap, Summary, live_owner, next_owner, summary};

#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Overview {
    /// The totals of the whole map.
    #[serde(flatten)]
    pub summary: Summary,
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Large"))]
    pub zxid: Zxid,
    /// The partitions in all cells.
    pub total: usize,
    /// Whether each cell is one partition.
    pub exact: bool,
    pub cells: Vec<Cell>,
}

/// Partitions that follow each other.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Cell {
    /// Its first partition.
    #[cfg_attr(feature = "_schemas", schemars(with = "u32"))]
    pub first: PartitionId,
    #[cfg_attr(feature = "_schemas", schemars(with = "u32"))]
    pub last: PartitionId,
    pub count: usize,
    /// The member that owns most of them.
    pub owner: Option<String>,
    /// The number that this member owns.
    pub owned: usize,
    /// The number of different owners.
    pub owners: usize,
    /// The member to which most of the moving ones move.
    pub target: Option<String>,
    pub moving: usize,
    pub unowned: usize,
}

/// Divides the partitions that pass a filter into at most `cells_max` cells. Returns `None` if the
/// group has no map.
pub fn overview(
    full: &FullMap,
    plugins: &[PluginInfo],
    filter: &Filter,
    cells_max: usize,
) -> Option<Overview> {
    let chosen: Vec<_> = filter.apply(full).collect();
    let each = chosen.len().div_ceil(cells_max.max(1)).max(1);
    let cells = chosen.chunks(each).filter_map(|chunk| cell(full, chunk));
    Some(Overview {
        summary: summary(full, plugins)?,
        zxid: full.through,
        total: chosen.len(),
        exact: each == 1,
        cells: cells.collect(),
    })
}

fn cell(full: &FullMap, partitions: &[(&PartitionId, &PartitionRecord)]) -> Option<Cell> {
    let records = || partitions.iter().map(|(_, record)| *record);
    let owners = count(records().filter_map(|record| live_owner(full, record)));
    let targets = count(records().filter_map(next_owner));
    let most = |counts: &BTreeMap<MemberIndex, usize>| {
        let (member, _) = counts.iter().max_by_key(|(_, count)| **count)?;
        Some(full.members.get(member)?.id.clone())
    };
    Some(Cell {
        first: *partitions.first()?.0,
        last: *partitions.last()?.0,
        count: partitions.len(),
        owner: most(&owners),
        owned: owners.values().copied().max().unwrap_or(0),
        owners: owners.len(),
        target: most(&targets),
        moving: targets.values().sum(),
        unowned: partitions.len() - owners.values().sum::<usize>(),
    })
}

fn count(members: impl Iterator<Item = MemberIndex>) -> BTreeMap<MemberIndex, usize> {
    let mut counts = BTreeMap::new();
    members.for_each(|member| *counts.entry(member).or_default() += 1);
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspect::maps::tests::map_of;

    #[test]
    fn cells_are_exact_up_to_their_number_and_then_shared() {
        let full = map_of(&[(0, None), (1, None), (0, Some(1)), (2, None), (1, None)]);
        let draw = |cells| overview(&full, &[], &Filter::default(), cells).unwrap();
        assert_eq!((draw(5).exact, draw(5).cells.len()), (true, 5));
        assert_eq!((draw(4).exact, draw(4).cells.len()), (false, 3));
        let all = Cell {
            first: PartitionId(0),
            last: PartitionId(2),
            count: 3,
            owner: Some("w0".to_owned()),
            owned: 2,
            owners: 2,
            target: Some("w1".to_owned()),
            moving: 1,
            unowned: 0,
        };
        let cells = draw(2).cells;
        assert_eq!(cells[0], all);
        assert_eq!((cells[1].count, cells[1].unowned), (2, 1));
    }
}
