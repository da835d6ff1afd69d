//! The splits and merges that a policy proposes, and the hot keys that it reports (rule R66).
//!
//! A proposal that can never be right makes the plan invalid. All others take effect when the answer
//! arrives, or are dropped: a point is only as good as the loads from which it was chosen.

mod tables;

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::MapId;
use folkmoot_proto::partition::{
    HotKey, MemberIndex, Merging, PartitionId, RangeLimits, hot_keys_path,
};
use folkmoot_proto::reply::Refusal;
use serde_json::{Value, json};

use super::assignment::{owner_first, replica_on};
use super::merges::{MERGING_MAX, Pair};
use super::places::Places;
use super::plan_check::CheckedPlan;
use super::plan_input::Rows;
use super::range_notes::{RangeNotes, is_merging};
use super::ranges;
use super::run::Run;
use super::standing::{Class, Members};
use crate::mutation::{self, Mutation};
use crate::policy::Table;
use crate::state::View;
use crate::transaction::TransactionBuilder;
use crate::transaction::maps::{put_note, read_note};
use crate::turn::Turn;

/// The size from which a transaction takes no further proposal. One more fits into the smallest one.
const TXN_BYTES: usize = 512 * 1024;

#[derive(Debug, Default)]
pub(super) struct Proposals {
    pub(super) splits: Vec<Split>,
    pub(super) merges: Vec<Merging>,
    /// Without the table, the former report stays.
    hot: Option<Vec<HotKey>>,
}

#[derive(Debug)]
pub(super) struct Split {
    pub(super) partition: PartitionId,
    pub(super) points: Vec<u64>,
    pub(super) reason: String,
}

/// Adds the proposals that are possible now to a plan, and removes the moves that would undo a merge.
/// An error makes the whole plan invalid.
pub(super) fn read(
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
        room: core::mem::take(&mut checked.room),
    };
    checked.proposals = Proposals {
        splits: filter.splits(proposed.splits, limits)?,
        merges: filter.merges(proposed.merges, limits)?,
        hot: proposed.hot,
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
}

impl<V: View> Filter<'_, V> {
    fn splits(&mut self, proposed: Vec<Split>, limits: RangeLimits) -> Result<Vec<Split>, String> {
        // Waiting merges make no room, because they can fail.
        let mut left = limits.max.saturating_sub(self.members.record.partitions) as usize;
        let (view, mut possible) = (self.members.view, Vec::new());
        for split in proposed {
            let (id, more) = (split.partition, split.points.len());
            let Some(whole) = view.partition(self.map, id) else {
                continue;
            };
            ranges::parts(whole, &split.points)
                .map_err(|problem| format!("the split of partition {id}: {problem}"))?;
            let added = whole
                .spec
                .weights
                .iter()
                .map(|it| u64::from(*it > 0) * more as u64);
            if more <= left
                && self.is_free(id)
                && self.reserve(&owner_first(&whole.assignment), &Vec::from_iter(added))
            {
                left -= more;
                possible.push(split);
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
        let most = surplus
            .min(MERGING_MAX)
            .saturating_sub(self.notes.merging.len());
        let mut possible = Vec::new();
        for merge in proposed {
            let Merging {
                partition, into, ..
            } = merge;
            let Some(pair) = Pair::find(self.members.view, self.map, &merge) else {
                continue;
            };
            if pair.union().is_none() {
                return Err(format!(
                    "merge has partitions {partition} and {into}, which are not neighbours"
                ));
            }
            if possible.len() < most
                && self.is_free(partition)
                && self.is_free(into)
                && pair.check_new(&mut self.members, self.notes).is_ok()
                && self.reserve_move(&pair)
            {
                possible.push(merge);
            }
        }
        Ok(possible)
    }

    /// Returns whether a range rests with the owner that the policy has seen, and may change.
    fn is_free(&mut self, id: PartitionId) -> bool {
        let (view, seen) = (self.members.view, &self.rows.partitions);
        let seen = seen.get(seen.partition_point(|(other, _)| *other < id));
        view.partition(self.map, id).is_some_and(|record| {
            seen == Some(&(id, record.assignment.owner))
                && record.assignment.movement.is_none()
                && self.members.owner(&record.assignment).is_some()
                && !record.spec.frozen
                && (!self.members.record.frozen || mutation::is_on(Mutation::RangesWhileFrozen))
                && !is_merging(&self.notes.merging, id)
        })
    }

    /// Reserves room for the move of a merge, unless a member does not accept it (rule R41).
    fn reserve_move(&mut self, pair: &Pair<'_>) -> bool {
        let (moved, kept) = (&pair.moved.assignment, &pair.kept.assignment);
        let mut new = owner_first(kept);
        new.retain(|member| replica_on(moved, *member).is_none());
        let [from, to] = [moved, kept].map(|it| it.owner.map(|owner| owner.member));
        let mut gaining = new.iter().copied().chain(to.filter(|_| to != from));
        gaining.all(|it| self.members.facts(it).accepts_partitions())
            && self.reserve(&new, &pair.moved.spec.weights)
    }

    /// Takes weights from the room of all these members, or of none.
    fn reserve(&mut self, members: &[MemberIndex], weights: &[u64]) -> bool {
        let fits = members.iter().all(|it| {
            self.room(*it)
                .iter()
                .zip(weights)
                .all(|(room, weight)| weight <= room)
        });
        for member in members.iter().filter(|_| fits) {
            subtract(self.room(*member), weights);
        }
        fits
    }

    fn room(&mut self, member: MemberIndex) -> &mut [u64] {
        self.room.entry(member).or_default().as_mut_slice()
    }
}

pub(super) fn subtract(room: &mut [u64], weights: &[u64]) {
    for (room, weight) in room.iter_mut().zip(weights) {
        *room = room.saturating_sub(*weight);
    }
}

impl Proposals {
    /// Returns the number of splits and merges.
    pub(super) fn count(&self) -> usize {
        self.splits.len() + self.merges.len()
    }

    /// Takes effect as far as the budget allows, in the turn of [`read`]. The `unmeasured` ranges are not
    /// merged, and new parts join them. So splits and merges come to an end without new loads.
    pub(super) fn carry_out(
        mut self,
        turn: &mut impl Turn,
        (map, group): (MapId, &str),
        unmeasured: &mut BTreeSet<PartitionId>,
    ) {
        let mut parts = Vec::new();
        if !self.splits.is_empty()
            && turn
                .grow(|draft| self.split(draft, (map, group), &mut parts))
                .is_some()
        {
            unmeasured.extend(parts);
        }
        self.merges
            .retain(|it| !unmeasured.contains(&it.partition) && !unmeasured.contains(&it.into));
        if !self.merges.is_empty() {
            turn.transact(|draft| self.merge(draft, (map, group)));
        }
        let path = hot_keys_path(group);
        if let Some(hot) = self
            .hot
            .filter(|hot| is_news(&read_note(turn.view(), &path), hot))
        {
            turn.transact(|draft| put_note(draft, &path, &hot));
        }
    }

    fn split(
        &self,
        draft: &mut TransactionBuilder,
        (map, group): (MapId, &str),
        parts: &mut Vec<PartitionId>,
    ) -> Result<(), Refusal> {
        let Some(mut run) = Run::new(draft, map, Places::default()) else {
            return Ok(());
        };
        for split in &self.splits {
            let (mark, reason) = (draft.mark(), Some(split.reason.clone()));
            match ranges::split(draft, group, (split.partition, &split.points), reason) {
                Ok(new)
                    if draft.written_bytes() < TXN_BYTES
                        && (mutation::is_on(Mutation::SplitWithoutBudget)
                            || run.take_for_balance(draft.stamp().log_time)) =>
                {
                    parts.extend(new)
                }
                _ => {
                    draft.roll_back(mark);
                    break;
                }
            }
        }
        run.finish(draft)
    }

    fn merge(
        &self,
        draft: &mut TransactionBuilder,
        (map, group): (MapId, &str),
    ) -> Result<(), Refusal> {
        let Some(mut run) = Run::new(draft, map, Places::around(draft.view(), map)) else {
            return Ok(());
        };
        for merge in &self.merges {
            if let Some(pair) = Pair::find(draft.view(), map, merge)
                && draft.written_bytes() < TXN_BYTES
                && run.take_for_merge(&pair, draft.stamp().log_time)
            {
                pair.begin(draft, &mut run, group)?;
            }
        }
        run.finish(draft)
    }

    /// Adds the lists that have entries to the description of a plan.
    pub(super) fn describe_in(&self, mut plan: Value) -> Value {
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
    pub(super) fn changes(self) -> BTreeMap<PartitionId, (String, String)> {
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
