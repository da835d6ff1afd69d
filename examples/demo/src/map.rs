//! A partition map, as printed by `folkmoot partition map`.

use std::collections::BTreeMap;

use serde::Deserialize;

/// The fields used here of the output of `folkmoot partition map GROUP --output json`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Map {
    pub(crate) partitions: Vec<Partition>,
    pub(crate) breaker: Option<String>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Partition {
    pub(crate) partition: u32,
    owner: Option<Owner>,
    movement: Option<Movement>,
    why: String,
}

#[derive(Clone, Debug, Deserialize)]
struct Owner {
    member: String,
    lives: bool,
}

#[derive(Clone, Debug, Deserialize)]
struct Movement {
    phase: String,
}

impl Partition {
    fn owner(&self) -> Option<&str> {
        let owner = self.owner.as_ref().filter(|owner| owner.lives);
        owner.map(|owner| owner.member.as_str())
    }
}

impl Map {
    /// Returns whether every partition has a live owner and none is moving.
    pub(crate) fn is_settled(&self) -> bool {
        let settled =
            |partition: &Partition| partition.owner().is_some() && partition.movement.is_none();
        self.partitions.iter().all(settled)
    }

    /// Returns the partitions that a member owns.
    pub(crate) fn owned_by(&self, member: &str) -> Vec<u32> {
        let owned = self.partitions.iter();
        let owned = owned.filter(|partition| partition.owner() == Some(member));
        owned.map(|partition| partition.partition).collect()
    }

    /// Returns the number of partitions with a live owner.
    pub(crate) fn owned(&self) -> usize {
        self.partitions.iter().filter_map(Partition::owner).count()
    }

    /// Returns the number of partitions whose owners are asked to release them.
    pub(crate) fn revoking(&self) -> usize {
        let partitions = self.partitions.iter();
        let moves = partitions.filter_map(|partition| partition.movement.as_ref());
        moves.filter(|moving| moving.phase == "revoking").count()
    }

    /// Returns the most and the fewest partitions of a member, among those that own any.
    pub(crate) fn most_and_fewest(&self) -> (usize, usize) {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for owner in self.partitions.iter().filter_map(Partition::owner) {
            *counts.entry(owner).or_default() += 1;
        }
        let most = counts.values().max().copied().unwrap_or(0);
        (most, counts.values().min().copied().unwrap_or(0))
    }

    /// Returns the number of partitions whose owner has changed since `before`, and a line for each
    /// pair of old and new owner and reason.
    pub(crate) fn moved_since(&self, before: &Self) -> (usize, Vec<String>) {
        let mut ways: BTreeMap<(&str, &str, &str), Vec<u32>> = BTreeMap::new();
        // Include owners that were already gone.
        let was = before.partitions.iter().filter_map(|partition| {
            Some((
                partition.partition,
                partition.owner.as_ref()?.member.as_str(),
            ))
        });
        let was: BTreeMap<u32, &str> = was.collect();
        for partition in &self.partitions {
            let from = was.get(&partition.partition).copied();
            if let Some(to) = partition.owner()
                && from != Some(to)
            {
                let way = (from.unwrap_or("none"), to, partition.why.as_str());
                ways.entry(way).or_default().push(partition.partition);
            }
        }
        let count = ways.values().map(Vec::len).sum();
        let lines = ways.iter().map(|((from, to, why), partitions)| {
            let partitions: Vec<String> = partitions.iter().map(u32::to_string).collect();
            format!("{from} to {to}: {} ({why})", partitions.join(" "))
        });
        (count, lines.collect())
    }
}
