//! A rebalancer's input, as tables (`docs/internals/policy-tables.md`). Each turn gathers some of the
//! partitions, so that a large map does not delay other work (rule R69).

mod members;
mod partitions;

use core::ops::ControlFlow;
use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{
    MapRecord, MemberIndex, Owner, PartitionId, PartitionRecord, RangeLimits,
};
use folkmoot_proto::{LogTime, MapId, Zxid};

use self::members::{member_table, meta_table};
use self::partitions::{Allowed, Moves, Partitions, Replicas};
use crate::partitions::loads::{LoadRows, sample_table};
use crate::partitions::moves::outcomes::{FAILED_MOVE_MS, FailedMoves, UnderWay};
use crate::partitions::ranges::loads::{RangeLoads, Sample};
use crate::partitions::ranges::notes;
use crate::partitions::roster::{MemberCache, MemberView};
use crate::policy::{Cells, Table};
use crate::state::{Key, Value, View};

/// The row number that stands for no row.
const NONE: u32 = u32::MAX;
/// Number of dimensions of weights and capacities.
pub(super) const DIMENSIONS: usize = 4;

/// The members and partitions that the rows of a question stand for, and their state at that time.
#[derive(Debug, Default)]
pub(in crate::partitions) struct Rows {
    pub(in crate::partitions) members: Vec<(MemberIndex, Option<Zxid>)>,
    /// The members that accepted no partitions.
    pub(in crate::partitions) refusing: Vec<MemberIndex>,
    pub(in crate::partitions) partitions: Vec<(PartitionId, Option<Owner>)>,
    /// The replicas, in the order of their partitions.
    pub(in crate::partitions) replicas: Vec<(PartitionId, MemberIndex)>,
    /// The load of each partition. Empty in a map of names.
    pub(in crate::partitions) range_loads: LoadRows,
}

impl Rows {
    /// Returns the members on which the question shows a partition.
    pub(super) fn shown_on(&self, partition: PartitionId) -> Vec<MemberIndex> {
        let first = self.replicas.partition_point(|(id, _)| *id < partition);
        let replicas = self.replicas.iter().skip(first);
        let own = replicas.take_while(|(id, _)| *id == partition);
        own.map(|(_, member)| *member).collect()
    }
}

/// The tables for a rebalancer, while they are gathered. Members are as they were at the beginning,
/// and each partition as it was when it was gathered.
#[derive(Debug)]
pub(in crate::partitions) struct PlanInput {
    map: MapId,
    group: String,
    /// The configured number of replicas.
    copies: u32,
    /// The next partition to gather; none once all are gathered.
    next: Option<PartitionId>,
    /// The first id of the partitions that are left out, because they can overlap gathered ones.
    end: PartitionId,
    now: LogTime,
    roster: MemberCache,
    meta: Table,
    failed: FailedMoves,
    limits: Option<RangeLimits>,
    /// Both ranges of each merge that waits.
    merging: BTreeSet<PartitionId>,
    row_of: BTreeMap<MemberIndex, u32>,
    partitions: Partitions,
    replicas: Replicas,
    allowed: Allowed,
    moves: Moves,
    range_loads: LoadRows,
    samples: Vec<(u32, Sample)>,
}

impl PlanInput {
    /// Begins the tables of a map, with its members.
    pub(in crate::partitions) fn new(
        view: &impl View,
        (map, record): (MapId, &MapRecord),
        now: LogTime,
        failed: &FailedMoves,
        with_earlier_loads: bool,
    ) -> Self {
        let roster = MemberCache::for_plan(view, (map, record), now);
        let row_of = roster.known().keys().copied().zip(0..).collect();
        let merges = notes::merging(view, &record.group);
        Self {
            map,
            group: record.group.clone(),
            copies: record.config.replicas,
            next: Some(PartitionId(0)),
            end: record.next_partition,
            now,
            meta: meta_table(view, &record.group, roster.known()),
            roster,
            failed: failed.clone(),
            limits: notes::limits(view, &record.group),
            merging: merges
                .iter()
                .flat_map(|it| [it.partition, it.into])
                .collect(),
            row_of,
            partitions: Partitions::default(),
            replicas: Replicas::default(),
            allowed: Allowed::default(),
            moves: Moves::default(),
            range_loads: LoadRows::new(with_earlier_loads),
            samples: Vec::new(),
        }
    }

    /// Gathers up to `most` further partitions. Returns whether all are gathered.
    pub(super) fn gather(&mut self, view: &impl View, most: usize) -> bool {
        let Some(first) = self.next.take() else {
            return true;
        };
        let map = self.map;
        let mut left = most;
        view.scan(&Key::Partition(map, first), &mut |key, value| {
            let (&Key::Partition(other, id), Value::Partition(record)) = (key, value) else {
                return ControlFlow::Break(());
            };
            if other != map || id >= self.end {
                return ControlFlow::Break(());
            }
            if left == 0 {
                self.next = Some(id);
                return ControlFlow::Break(());
            }
            left -= 1;
            if !record.assignment.is_dropping() {
                self.add(id, record);
            }
            ControlFlow::Continue(())
        });
        self.next.is_none()
    }

    /// Looks up the loads and samples of the ranges that were gathered since the last call.
    pub(super) fn gather_loads(&mut self, loads: &RangeLoads) {
        let ranges = self.partitions.hashes.iter().enumerate();
        for (row, hashes) in ranges.skip(self.range_loads.len()) {
            let span = loads.get(*hashes);
            let samples = span.iter().flat_map(|it| &it.samples);
            self.samples.extend(samples.map(|it| (row as u32, *it)));
            self.range_loads.push(span.as_ref().map(|it| &it.load));
        }
    }

    fn add(&mut self, id: PartitionId, record: &PartitionRecord) {
        let row = u32::try_from(self.partitions.rows.len()).unwrap_or(NONE);
        self.partitions.add(&self.group, id, record, &self.row_of);
        let is_frozen = self.roster.is_frozen((id, record), self.copies, self.now);
        self.partitions.flags.push(u32::from(is_frozen));
        let is_merging = self.merging.contains(&id);
        self.partitions.merging.push(u32::from(is_merging));
        for member in self.allowed_members(id, record) {
            self.allowed.partition.push(row);
            self.allowed.member.push(member);
        }
        let is_recent = |(_, at): &(_, LogTime)| self.now < at.plus_millis(FAILED_MOVE_MS);
        if let Some((failed, _)) = self.failed.remove(&id).filter(is_recent) {
            self.moves.add(row, &failed, true, &self.row_of);
        }
        // A stalled partition is planned like one that nobody has.
        if self.roster.stalled(&record.assignment, self.now).is_none() {
            self.replicas
                .add((row, id), record, (&self.roster, &self.row_of), self.now);
            if let Some(moving) = UnderWay::new(&record.assignment)
                && self.roster.is_moving(&record.assignment)
            {
                self.moves.add(row, &moving, false, &self.row_of);
            }
        }
    }

    /// Returns the rows of the members that may have a partition; none stands for all. Members that have
    /// declined it are left out, unless a policy could then not obey.
    fn allowed_members(&self, id: PartitionId, record: &PartitionRecord) -> Vec<u32> {
        let (spec, decliners) = (&record.spec, self.roster.decliners(id));
        let mut members = spec.allowed.clone();
        if !decliners.is_empty() {
            let mut others = match members.is_empty() {
                true => self.row_of.keys().copied().collect(),
                false => members.clone(),
            };
            others.retain(|it| !decliners.contains(it) || spec.pin == Some(*it));
            if !others.is_empty() {
                members = others;
            }
        }
        members
            .iter()
            .filter_map(|it| self.row_of.get(it).copied())
            .collect()
    }

    /// Returns the tables, and what their rows stand for. `trigger` is the reason for the question.
    pub(in crate::partitions) fn finish(self, trigger: &str) -> (Vec<Table>, Rows) {
        let (known, now) = (self.roster.known(), self.now);
        let members = known.iter();
        let rows = Rows {
            members: members
                .map(|(member, facts)| (*member, facts.incarnation))
                .collect(),
            refusing: refusing(known),
            partitions: self.partitions.rows.clone(),
            replicas: self.replicas.rows.clone(),
            range_loads: self.range_loads,
        };
        let tables = vec![
            self.partitions.table(self.copies),
            self.replicas.table(),
            member_table(known, now),
            self.allowed.table(),
            self.moves.table(),
            request_table(self.map, trigger, now, self.limits),
            self.meta,
            sample_table(&self.samples),
        ];
        (tables, rows)
    }
}

pub(super) fn refusing(members: &BTreeMap<MemberIndex, MemberView>) -> Vec<MemberIndex> {
    let refusing = members.iter().filter(|(_, it)| !it.accepts_partitions());
    refusing.map(|(member, _)| *member).collect()
}

fn request_table(map: MapId, trigger: &str, now: LogTime, limits: Option<RangeLimits>) -> Table {
    let (min, max) = limits.map_or((0, 0), |it| (it.min, it.max));
    Table::new("request", 1)
        .with("trigger", Cells::Strings(vec![trigger.to_owned()]))
        .with("mode", Cells::U32s(vec![0]))
        .with("budget", Cells::U32s(vec![NONE]))
        .with("seed", Cells::U64s(vec![map.0]))
        .with("now", Cells::U64s(vec![now.0]))
        .with("partitions-min", Cells::U32s(vec![min]))
        .with("partitions-max", Cells::U32s(vec![max]))
}
