//! The splits and merges that a policy proposes, and the hot keys that it reports (rule R66).
//!
//! A proposal that can never be right makes the plan invalid. All others take effect when the answer
//! arrives, or are dropped: a point is only as good as the loads from which it was chosen.

mod tables;

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::MapId;
use folkmoot_proto::partition::{HotKey, MemberIndex, Merging, PartitionId, RangeLimits};
use folkmoot_proto::reply::Refusal;
use serde_json::{Value, json};

use super::merges::{MERGING_MAX, Pair};
use super::notes::{RangeNotes, is_merging};
use crate::mutation::{self, Mutation};
use crate::partitions::assignment::{owner_first, replica_on};
use crate::partitions::moves::run::Run;
use crate::partitions::moves::slots::MoveSlots;
use crate::partitions::moves::urgency::{Class, Members};
use crate::partitions::plan::check::CheckedPlan;
use crate::partitions::plan::input::Rows;
use crate::partitions::ranges;
use crate::policy::Table;
use crate::state::View;
use crate::state::kernel_nodes;
use crate::transaction::TransactionBuilder;
use crate::turn::Turn;

/// The size from which a transaction takes no further proposal. One more fits into the smallest one.
const TXN_BYTES: usize = 512 * 1024;

// The reasons for which several places drop a proposal.
const GONE: &str = "it no longer exists";
const NO_SPACE: &str = "that would exceed a quota or a limit of the cluster";
const TOO_MANY: &str = "too many ranges change at the same time";

#[derive(Debug, Default)]
pub(in crate::partitions) struct Proposals {
    pub(super) splits: Vec<Split>,
    pub(in crate::partitions) merges: Vec<Merging>,
    /// Without the table, the former report stays.
    hot: Option<Vec<HotKey>>,
    dropped: Dropped,
}

/// The numbers of dropped proposals, by a reason for operators. No reason names a range, so there are few.
#[derive(Debug, Default)]
struct Dropped(BTreeMap<String, u64>);

impl Dropped {
    fn add(&mut self, verb: &str, reason: &str, count: usize) {
        if count > 0 {
            let text = format!("cannot {verb} a range, because {reason}");
            *self.0.entry(text).or_default() += count as u64;
        }
    }
}

#[derive(Debug)]
pub(in crate::partitions) struct Split {
    pub(in crate::partitions) partition: PartitionId,
    pub(super) points: Vec<u64>,
    pub(in crate::partitions) reason: String,
}

/// Adds the proposals that are possible now to a plan, and removes the moves that would undo a merge.
/// An error makes the whole plan invalid.
pub(in crate::partitions) fn read(
    mut checked: CheckedPlan,
    (answer, rows): (&[Table], &Rows),
    (map, notes): (MapId, &RangeNotes),
    members: Members<'_, impl View>,
) -> Result<CheckedPlan, String> {
    let planned = checked.plan.len();
    checked.plan.retain(|it| {
        it.target.class != Class::Balance || !is_merging(&notes.merging, it.partition)
    });
    checked.is_overruled |= checked.plan.len() < planned;
    let Some(limits) = notes.limits else {
        for table in answer
            .iter()
            .filter(|it| it.name == "split" || it.name == "merge")
        {
            let reason = "the map has fixed ranges (--min-partitions, --max-partitions)";
            let dropped = &mut checked.proposals.dropped;
            dropped.add(&table.name, reason, table.rows as usize);
        }
        return Ok(checked);
    };
    let proposed = tables::read(answer, rows)?;
    // Whether they take effect or not, the policy has not reached its target after the moves.
    checked.is_overruled |= proposed.count() > 0;
    let mut filter = Filter {
        map,
        rows,
        notes,
        members,
        room: core::mem::take(&mut checked.free_capacity),
        dropped: proposed.dropped,
    };
    checked.proposals = Proposals {
        splits: filter.splits(proposed.splits, limits)?,
        merges: filter.merges(proposed.merges, limits)?,
        hot: proposed.hot,
        dropped: filter.dropped,
    };
    Ok(checked)
}

/// Compares proposals with the present state.
struct Filter<'a, V: View> {
    map: MapId,
    rows: &'a Rows,
    notes: &'a RangeNotes,
    members: Members<'a, V>,
    /// The capacities that are left after the plan and the proposals so far.
    room: BTreeMap<MemberIndex, Vec<u64>>,
    dropped: Dropped,
}

impl<V: View> Filter<'_, V> {
    fn splits(&mut self, proposed: Vec<Split>, limits: RangeLimits) -> Result<Vec<Split>, String> {
        // Waiting merges make no room, because they can fail.
        let mut left = limits.max.saturating_sub(self.members.record.partitions) as usize;
        let (view, mut possible) = (self.members.view, Vec::new());
        for split in proposed {
            let (id, more) = (split.partition, split.points.len());
            let Some(whole) = view.partition(self.map, id) else {
                self.dropped.add("split", GONE, 1);
                continue;
            };
            ranges::parts(whole, &split.points)
                .map_err(|problem| format!("the split of partition {id}: {problem}"))?;
            let added = whole
                .spec
                .weights
                .iter()
                .map(|it| u64::from(*it > 0) * more as u64);
            let verdict = require(
                more <= left,
                "the map would have too many (--max-partitions)",
            )
            .and_then(|()| self.check_free(id))
            .and_then(|()| self.reserve(&owner_first(&whole.assignment), &Vec::from_iter(added)));
            match verdict {
                Ok(()) => {
                    left -= more;
                    possible.push(split);
                }
                Err(reason) => self.dropped.add("split", reason, 1),
            }
        }
        Ok(possible)
    }

    fn merges(
        &mut self,
        proposed: Vec<Merging>,
        limits: RangeLimits,
    ) -> Result<Vec<Merging>, String> {
        let surplus = self.members.record.partitions.saturating_sub(limits.min) as usize;
        let mut possible = Vec::new();
        for merge in proposed {
            let Merging {
                partition, into, ..
            } = merge;
            let Some(pair) = Pair::find(self.members.view, self.map, &merge) else {
                self.dropped.add("merge", GONE, 1);
                continue;
            };
            if pair.union().is_none() {
                return Err(format!(
                    "merge has partitions {partition} and {into}, which are not neighbours"
                ));
            }
            let waiting = self.notes.merging.len() + possible.len();
            let verdict = require(
                waiting < surplus,
                "the map would have too few (--min-partitions)",
            )
            .and(require(waiting < MERGING_MAX, TOO_MANY))
            .and_then(|()| self.check_free(partition))
            .and_then(|()| self.check_free(into))
            .and_then(|()| {
                pair.check_new(&mut self.members, self.notes)
                    .map_err(|(_, reason)| reason)
            })
            .and_then(|()| self.reserve_move(&pair));
            match verdict {
                Ok(()) => possible.push(merge),
                Err(reason) => self.dropped.add("merge", reason, 1),
            }
        }
        Ok(possible)
    }

    /// Checks that a range rests with the owner that the policy has seen, and may change.
    fn check_free(&mut self, id: PartitionId) -> Result<(), &'static str> {
        let (view, seen) = (self.members.view, &self.rows.partitions);
        let seen = seen.get(seen.partition_point(|(other, _)| *other < id));
        let record = view.partition(self.map, id).ok_or(GONE)?;
        let assignment = &record.assignment;
        let is_frozen = self.members.record.frozen && !mutation::is_on(Mutation::RangesWhileFrozen);
        require(!is_frozen, "the map is frozen")?;
        require(!record.spec.frozen, "it is frozen")?;
        require(
            !is_merging(&self.notes.merging, id),
            "it already waits for a merge",
        )?;
        require(self.members.owner(assignment).is_some(), "it has no owner")?;
        require(
            seen == Some(&(id, assignment.owner)),
            "its owner has changed",
        )?;
        match &assignment.movement {
            Some(movement) if movement.is_catch_up() => Err("one of its replicas is not ready"),
            Some(_) => Err("it is moving"),
            None if super::has_queued_replica(
                self.members.view,
                self.members.record,
                assignment,
            ) =>
            {
                Err("one of its replicas is not ready")
            }
            None => Ok(()),
        }
    }

    /// Reserves room for the move of a merge, unless a member does not accept it (rule R41).
    fn reserve_move(&mut self, pair: &Pair<'_>) -> Result<(), &'static str> {
        let (moved, kept) = (&pair.moved.assignment, &pair.kept.assignment);
        let mut new = owner_first(kept);
        new.retain(|member| replica_on(moved, *member).is_none());
        let [from, to] = [moved, kept].map(|it| it.owner.map(|owner| owner.member));
        let mut gaining = new.iter().copied().chain(to.filter(|_| to != from));
        let accepts = gaining.all(|it| self.members.facts(it).accepts_partitions());
        require(accepts, "a member of its neighbour accepts no partitions")?;
        self.reserve(&new, &pair.moved.spec.weights)
    }

    /// Takes weights from the room of all these members, or of none.
    fn reserve(&mut self, members: &[MemberIndex], weights: &[u64]) -> Result<(), &'static str> {
        let fits = members.iter().all(|it| {
            self.room(*it)
                .iter()
                .zip(weights)
                .all(|(room, weight)| weight <= room)
        });
        for member in members.iter().filter(|_| fits) {
            subtract(self.room(*member), weights);
        }
        require(fits, "that would exceed the capacity of a member")
    }

    fn room(&mut self, member: MemberIndex) -> &mut [u64] {
        self.room.entry(member).or_default().as_mut_slice()
    }
}

fn require(holds: bool, reason: &'static str) -> Result<(), &'static str> {
    holds.then_some(()).ok_or(reason)
}

pub(in crate::partitions) fn subtract(room: &mut [u64], weights: &[u64]) {
    for (room, weight) in room.iter_mut().zip(weights) {
        *room = room.saturating_sub(*weight);
    }
}

impl Proposals {
    /// Returns the number of splits and merges.
    pub(in crate::partitions) fn count(&self) -> usize {
        self.splits.len() + self.merges.len()
    }

    /// Takes effect as far as the budget allows, in the turn of [`read`]. The `unmeasured` ranges are not
    /// merged, and new parts join them. So splits and merges come to an end without new loads.
    ///
    /// Returns each reason for which proposals were dropped, with their number.
    pub(in crate::partitions) fn carry_out(
        mut self,
        turn: &mut impl Turn,
        (map, group): (MapId, &str),
        unmeasured: &mut BTreeSet<PartitionId>,
    ) -> Vec<(String, u64)> {
        let mut parts = Vec::new();
        if !self.splits.is_empty() {
            let mut obstacle = None;
            let stamp = turn.grow(|builder| {
                obstacle = self.split(builder, (map, group), &mut parts)?;
                Ok(())
            });
            if stamp.is_none() && !parts.is_empty() {
                parts.clear();
                obstacle = None;
            }
            let reason = obstacle.unwrap_or(NO_SPACE);
            self.dropped
                .add("split", reason, self.splits.len() - parts.len());
            unmeasured.extend(parts.into_iter().flatten());
        }
        let proposed = self.merges.len();
        self.merges
            .retain(|it| !unmeasured.contains(&it.partition) && !unmeasured.contains(&it.into));
        let reason = "its load was not reported since its split";
        self.dropped
            .add("merge", reason, proposed - self.merges.len());
        if !self.merges.is_empty() {
            turn.transact(|builder| self.merge(builder, (map, group)));
        }
        let node = kernel_nodes::hot_keys(group);
        // The note only reports, so a bad one is replaced (rule R76).
        let differs = |hot: &Vec<HotKey>| {
            let known = node.read(turn.view()).map(Option::unwrap_or_default);
            known.map_or(true, |known| is_news(&known, hot))
        };
        if let Some(hot) = self.hot.filter(differs) {
            turn.transact(|builder| node.update_entries(builder, hot));
        }
        Vec::from_iter(self.dropped.0)
    }

    /// Adds the parts of each split to `parts`. Returns the reason if it stops before the last split.
    fn split(
        &self,
        builder: &mut TransactionBuilder,
        (map, group): (MapId, &str),
        parts: &mut Vec<Vec<PartitionId>>,
    ) -> Result<Option<&'static str>, Refusal> {
        let Some(mut run) = Run::new(builder, map, MoveSlots::default()) else {
            return Ok(Some(GONE));
        };
        let mut obstacle = None;
        for split in &self.splits {
            let (mark, reason) = (builder.mark(), Some(split.reason.clone()));
            obstacle = match ranges::split(builder, group, (split.partition, &split.points), reason)
            {
                Err(_) => Some(NO_SPACE),
                Ok(_) if builder.written_bytes() >= TXN_BYTES => Some(TOO_MANY),
                Ok(new)
                    if mutation::is_on(Mutation::SplitWithoutBudget)
                        || run.take_for_balance(builder.stamp().log_time) =>
                {
                    parts.push(new);
                    continue;
                }
                Ok(_) => Some("the budget is used up (--balance-per-minute)"),
            };
            builder.roll_back(mark);
            break;
        }
        run.finish(builder).map(|()| obstacle)
    }

    fn merge(
        &mut self,
        builder: &mut TransactionBuilder,
        (map, group): (MapId, &str),
    ) -> Result<(), Refusal> {
        let Some(mut run) = Run::new(builder, map, MoveSlots::around(builder.view(), map)) else {
            return Ok(());
        };
        for merge in &self.merges {
            let reason = match Pair::find(builder.view(), map, merge) {
                None => GONE,
                Some(_) if builder.written_bytes() >= TXN_BYTES => TOO_MANY,
                Some(pair) if run.take_for_merge(builder, &pair) => {
                    pair.begin(builder, &mut run, group)?;
                    continue;
                }
                Some(_) => {
                    "its move would have to wait (--balance-per-minute, --min-residence, \
                     --max-moves, --max-moves-per-member, or a permit to stop)"
                }
            };
            self.dropped.add("merge", reason, 1);
        }
        run.finish(builder)
    }

    /// Adds the lists that have entries to the description of a plan.
    pub(in crate::partitions) fn describe_in(&self, mut plan: Value) -> Value {
        let splits = self.splits.iter().map(
            |it| json!({ "partition": it.partition, "points": it.hex_points(), "says": it.reason }),
        );
        let merges = self
            .merges
            .iter()
            .map(|it| json!({ "partition": it.partition, "into": it.into, "says": it.reason }));
        let hot = self
            .hot
            .iter()
            .flatten()
            .map(|it| json!({ "hash": hex(it.hash), "load": it.load, "says": it.reason }));
        let lists = [
            ("splits", Vec::from_iter(splits)),
            ("merges", merges.collect()),
            ("hot", hot.collect()),
        ];
        for (name, list) in lists {
            if let Some(fields) = plan.as_object_mut().filter(|_| !list.is_empty()) {
                fields.insert(name.to_owned(), list.into());
            }
        }
        plan
    }

    /// Returns the ranges that are split, or merged into another one: each change in words, and its reason.
    pub(in crate::partitions) fn changes(self) -> BTreeMap<PartitionId, (String, String)> {
        let splits = self.splits.into_iter().map(|it| {
            let change = format!("splits at {}", it.hex_points().join(" "));
            (it.partition, (change, it.reason))
        });
        let merges = self.merges.into_iter().map(|it| {
            let change = format!("merges into {}", it.into);
            (it.partition, (change, it.reason.unwrap_or_default()))
        });
        splits.chain(merges).collect()
    }
}

impl Split {
    fn hex_points(&self) -> Vec<String> {
        self.points.iter().copied().map(hex).collect()
    }
}

/// Returns whether a report has other keys, or a load that differs by more than a quarter.
fn is_news(known: &[HotKey], report: &[HotKey]) -> bool {
    let is_known = |new: &HotKey| {
        known
            .iter()
            .any(|it| it.hash == new.hash && it.load.abs_diff(new.load) <= it.load / 4)
    };
    known.len() != report.len() || !report.iter().all(is_known)
}

fn hex(hash: u64) -> String {
    format!("{hash:016x}")
}
