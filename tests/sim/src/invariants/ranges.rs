//! A policy splits and merges only in a map that has opted in and is not frozen, within the map's
//! limits and its budget for balance (rules R37, R66).

use folkmoot_proto::batch::Txn;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::partition::{
    MapRecord, Merging, MoveReason, PartitionId, RangeLimits, merging_path, range_limits_path,
};
use folkmoot_proto::{LogTime, Term, Zxid};

use crate::client::worker::GROUP;
use crate::oracle::Oracle;
use crate::seen::Event;
use crate::violation::{Violation, violation};

const MINUTE_MS: u64 = 60_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct Ranges {
    /// The merges that wait, each with the transaction and the term in which it began.
    waiting: Vec<(Merging, Zxid, Term)>,
    /// The used part of the budget at `spent_at`. One change counts as [`MINUTE_MS`].
    spent: u64,
    spent_at: LogTime,
}

pub(crate) fn limits(oracle: &Oracle) -> Option<RangeLimits> {
    serde_json::from_slice(&oracle.tree.now(&range_limits_path(GROUP))?.data).ok()
}

fn joins(merge: &Merging, partitions: &[PartitionId]) -> bool {
    partitions.contains(&merge.partition) && partitions.contains(&merge.into)
}

impl Ranges {
    /// Returns a merge that has waited since `zxid` or longer.
    pub(crate) fn waiting_since(&self, zxid: Zxid) -> Option<&Merging> {
        let old = self.waiting.iter().find(|(_, since, _)| *since <= zxid);
        old.map(|(merge, ..)| merge)
    }

    /// Checks `txn` after the oracle has applied it.
    pub(super) fn applied(&mut self, oracle: &Oracle, txn: &Txn) -> Result<Vec<Event>, Violation> {
        let Some((_, record)) = oracle
            .maps
            .map
            .as_ref()
            .filter(|_| oracle.maps.has_ranges())
        else {
            return Ok(Vec::new());
        };
        let (is_planned, mut events) = (txn.origin.is_none(), Vec::new());
        let (mut splits, mut merges, mut moves) = (0, 0, Vec::new());
        // The number of ranges after the policy's last merge. Those of operators can follow it.
        let (count, mut left) = (oracle.maps.now.len(), None::<usize>);
        for effect in &txn.effects {
            match effect {
                Effect::SplitPartition { map, parts, .. } if oracle.maps.is_checked(*map) => {
                    splits += 1;
                    events.extend(is_planned.then_some(Event::SplitByPolicy));
                    events.extend((parts.len() > 2).then_some(Event::SplitAtPoints));
                }
                Effect::MergePartitions {
                    map,
                    partitions,
                    whole,
                } if oracle.maps.is_checked(*map) => {
                    let has_followers = whole.assignment.replicas.len() > 1;
                    events.extend(has_followers.then_some(Event::MergedWithFollowers));
                    let place = self.waiting.iter().position(|it| joins(&it.0, partitions));
                    let waited = place.map(|place| self.waiting.remove(place));
                    let by_policy = waited
                        .as_ref()
                        .map_or(is_planned, |it| it.0.reason.is_some());
                    left = by_policy.then_some(count).or(left.map(|it| it + 1));
                    events.push(match by_policy {
                        true => Event::MergedByPolicy,
                        false => Event::MergedByOperator,
                    });
                    match waited {
                        Some((.., term)) if term < oracle.term => {
                            events.push(Event::MergedAfterFailover)
                        }
                        Some(_) => events.push(Event::MergedAfterWait),
                        None => merges += 1,
                    }
                    moves.retain(|it| !partitions.contains(it));
                }
                Effect::Assign {
                    map,
                    partition,
                    assignment,
                } if oracle.maps.is_checked(*map) => {
                    let begun = assignment
                        .movement
                        .as_ref()
                        .filter(|it| it.id == oracle.zxid);
                    let was_at_rest = || {
                        let before = oracle.maps.at(Zxid(oracle.zxid.0 - 1));
                        before
                            .get(partition)
                            .is_some_and(|it| it.movement.is_none())
                    };
                    if begun.is_some_and(|it| it.reason == MoveReason::Balance) && was_at_rest() {
                        moves.push(*partition);
                    }
                }
                _ => {}
            }
        }
        let begun = self.follow_list(oracle, &mut events);
        if begun > 0 {
            merges += begun;
            left = Some(count.saturating_sub(self.waiting.len()));
        }
        // A merge pays for its move.
        moves.retain(|moved| self.waiting.iter().all(|it| it.0.partition != *moved));
        moves.dedup();
        if is_planned {
            let spent = self.spend(record, oracle.log_time, splits + merges + moves.len());
            spent.and(permits(oracle, record, splits, left)).map_err(|what| {
                violation!(
                    "ranges",
                    "zxid {} begins {splits} splits, {merges} merges and the moves of {moves:?}, but {what}: {:?}, {record:?}",
                    oracle.zxid,
                    limits(oracle)
                )
            })?;
        }
        Ok(events)
    }

    /// Reads the group's list of waiting merges, and returns the number of new ones.
    fn follow_list(&mut self, oracle: &Oracle, events: &mut Vec<Event>) -> usize {
        let node = oracle.tree.now(&merging_path(GROUP));
        let listed = node.map(|it| serde_json::from_slice(&it.data).expect("a list of merges"));
        let mut listed: Vec<Merging> = listed.unwrap_or_default();
        let ended = self.waiting.extract_if(.., |it| !listed.contains(&it.0));
        events.extend(ended.map(|_| Event::MergeAbandoned));
        listed.retain(|merge| self.waiting.iter().all(|it| it.0 != *merge));
        let new = listed.len();
        self.waiting
            .extend(listed.into_iter().map(|it| (it, oracle.zxid, oracle.term)));
        new
    }

    fn spend(&mut self, map: &MapRecord, now: LogTime, changes: usize) -> Result<(), &'static str> {
        let per_minute = u64::from(map.config.balance_per_minute);
        let regained = now.0.saturating_sub(self.spent_at.0).min(MINUTE_MS) * per_minute;
        self.spent = self.spent.saturating_sub(regained) + changes as u64 * MINUTE_MS;
        self.spent_at = now;
        match self.spent > per_minute * MINUTE_MS {
            true => Err("the budget is used up"),
            false => Ok(()),
        }
    }
}

fn permits(
    oracle: &Oracle,
    map: &MapRecord,
    splits: usize,
    left: Option<usize>,
) -> Result<(), &'static str> {
    if splits == 0 && left.is_none() {
        return Ok(());
    }
    let limits = limits(oracle).ok_or("the map has not opted in")?;
    let count = oracle.maps.now.len() as u32;
    if map.frozen {
        Err("the map is frozen")
    } else if splits > 0 && count > limits.max {
        Err("the map gets too many partitions")
    } else if left.is_some_and(|left| left < limits.min as usize) {
        Err("the map keeps too few partitions")
    } else {
        Ok(())
    }
}
