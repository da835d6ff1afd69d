//! A rebalancer's input, as tables (`docs/internals/policy-tables.md`). Each turn gathers some of the
//! partitions, so that a large map does not delay other work (rule R69).

use core::ops::ControlFlow;
use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::group::{MemberSpec, live_path};
use folkmoot_proto::partition::{
    MapRecord, MemberIndex, Owner, PartitionId, PartitionKey, PartitionRecord, RangeLimits,
    Replica, key_hash,
};
use folkmoot_proto::{LogTime, MapId, Zxid};

use crate::partitions::assignment::replica_on;
use crate::partitions::loads::{LoadRows, sample_table};
use crate::partitions::moves::outcomes::{FAILED_MOVE_MS, FailedMoves, UnderWay};
use crate::partitions::ranges::loads::{Hashes, RangeLoads, Sample};
use crate::partitions::ranges::notes;
use crate::partitions::roster::{MemberCache, MemberView};
use crate::policy::{Cells, Table};
use crate::state::{Key, Value, View};

/// The row number that stands for no row.
const NONE: u32 = u32::MAX;
/// Number of dimensions of weights and capacities.
pub(super) const DIMENSIONS: usize = 4;
const WEIGHTS: [&str; DIMENSIONS] = ["weight", "weight-2", "weight-3", "weight-4"];
const CAPACITIES: [&str; DIMENSIONS] = ["capacity", "capacity-2", "capacity-3", "capacity-4"];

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

/// Columns of `partitions`.
#[derive(Debug, Default)]
struct Partitions {
    rows: Vec<(PartitionId, Option<Owner>)>,
    key: Vec<u64>,
    move_cost: Vec<u64>,
    pin: Vec<u32>,
    flags: Vec<u32>,
    label: Vec<String>,
    name: Vec<String>,
    since: Vec<u64>,
    hashes: Vec<Hashes>,
    merging: Vec<u32>,
    weights: [Vec<u64>; DIMENSIONS],
}

/// Columns of `replicas`.
#[derive(Debug, Default)]
struct Replicas {
    rows: Vec<(PartitionId, MemberIndex)>,
    partition: Vec<u32>,
    member: Vec<u32>,
    role: Vec<u32>,
    ready: Vec<u32>,
}

/// Columns of `allowed`.
#[derive(Debug, Default)]
struct Allowed {
    partition: Vec<u32>,
    member: Vec<u32>,
}

/// Columns of `moves`.
#[derive(Debug, Default)]
struct Moves {
    id: Vec<u64>,
    partition: Vec<u32>,
    from: Vec<u32>,
    to: Vec<u32>,
    state: Vec<u32>,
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

impl Partitions {
    fn add(
        &mut self,
        group: &str,
        id: PartitionId,
        record: &PartitionRecord,
        row_of: &BTreeMap<MemberIndex, u32>,
    ) {
        let spec = &record.spec;
        let pin = spec.pin.and_then(|pin| row_of.get(&pin).copied());
        self.rows.push((id, record.assignment.owner));
        self.key.push(key_hash(format!("{group}/{id}").as_bytes()));
        self.move_cost.push(spec.move_cost);
        self.pin.push(pin.unwrap_or(NONE));
        self.label.push(spec.label.clone());
        self.since.push(record.assignment.since.0);
        match &record.key {
            PartitionKey::Name(name) => self.name.push(name.clone()),
            PartitionKey::Range { first, last } => self.hashes.push((*first, *last)),
        }
        for (dimension, weights) in self.weights.iter_mut().enumerate() {
            weights.push(spec.weights.get(dimension).copied().unwrap_or_default());
        }
    }

    fn table(self, replicas: u32) -> Table {
        let ids = self.rows.iter().map(|(id, _)| u64::from(id.0));
        let mut table = Table::new("partitions", self.rows.len())
            .with("id", Cells::U64s(ids.collect()))
            .with("key", Cells::U64s(self.key))
            .with("replicas", Cells::U32s(vec![replicas; self.rows.len()]))
            .with("move-cost", Cells::U64s(self.move_cost))
            .with("pin", Cells::U32s(self.pin))
            .with("since", Cells::U64s(self.since))
            .with("flags", Cells::U32s(self.flags));
        // A map has only names, or only ranges.
        if !self.hashes.is_empty() {
            let (first, last) = self.hashes.into_iter().unzip();
            table.add("first", Cells::U64s(first));
            table.add("last", Cells::U64s(last));
            table.add("merging", Cells::U32s(self.merging));
        }
        if !self.name.is_empty() {
            table = table.with("name", Cells::Strings(self.name));
        }
        if self.label.iter().any(|label| !label.is_empty()) {
            table = table.with("label", Cells::Strings(self.label));
        }
        for (dimension, (name, weights)) in WEIGHTS.iter().zip(self.weights).enumerate() {
            if dimension == 0 || weights.iter().any(|weight| *weight > 0) {
                table = table.with(name, Cells::U64s(weights));
            }
        }
        table
    }
}

impl Replicas {
    /// Adds the current replicas of a partition, or the target of a move in progress.
    fn add(
        &mut self,
        (row, id): (u32, PartitionId),
        record: &PartitionRecord,
        (roster, row_of): (&MemberCache, &BTreeMap<MemberIndex, u32>),
        now: LogTime,
    ) {
        let (assignment, members) = (&record.assignment, roster.known());
        let mut add = |member: MemberIndex, leads: bool| {
            let Some(member_row) = row_of.get(&member) else {
                return;
            };
            let lives = members.get(&member).and_then(|facts| facts.incarnation);
            let is_ready = |it: &Replica| it.is_ready() && lives == Some(it.incarnation);
            let replica = replica_on(assignment, member);
            self.rows.push((id, member));
            self.partition.push(row);
            self.member.push(*member_row);
            self.role.push(u32::from(!leads));
            self.ready.push(u32::from(replica.is_some_and(is_ready)));
        };
        if let Some(movement) = &assignment.movement
            && !movement.is_catch_up()
        {
            for (place, member) in movement.target.iter().enumerate() {
                add(*member, place == 0);
            }
        } else {
            let owner = assignment.owner.map(|owner| owner.member);
            // A policy would keep a replica that is to be replaced, unless its member is gone.
            let is_hidden = |replica: &Replica| {
                members.get(&replica.member).is_some_and(|it| {
                    (it.lives() || it.is_within_offline_delay(now))
                        && !it.has_place(assignment, replica, now)
                })
            };
            for replica in assignment.replicas.iter().filter(|it| !is_hidden(it)) {
                add(replica.member, Some(replica.member) == owner);
            }
        }
    }

    fn table(self) -> Table {
        Table::new("replicas", self.partition.len())
            .with("partition", Cells::U32s(self.partition))
            .with("member", Cells::U32s(self.member))
            .with("role", Cells::U32s(self.role))
            .with("ready", Cells::U32s(self.ready))
    }
}

impl Allowed {
    fn table(self) -> Table {
        Table::new("allowed", self.partition.len())
            .with("partition", Cells::U32s(self.partition))
            .with("member", Cells::U32s(self.member))
    }
}

impl Moves {
    fn add(
        &mut self,
        row: u32,
        moving: &UnderWay,
        has_failed: bool,
        row_of: &BTreeMap<MemberIndex, u32>,
    ) {
        if let Some(first) = moving.target.first().and_then(|member| row_of.get(member)) {
            let from = moving.from.and_then(|owner| row_of.get(&owner));
            self.id.push(moving.id.0);
            self.partition.push(row);
            self.from.push(from.copied().unwrap_or(NONE));
            self.to.push(*first);
            self.state.push(u32::from(has_failed));
        }
    }

    fn table(self) -> Table {
        Table::new("moves", self.id.len())
            .with("id", Cells::U64s(self.id))
            .with("partition", Cells::U32s(self.partition))
            .with("from", Cells::U32s(self.from))
            .with("to", Cells::U32s(self.to))
            .with("state", Cells::U32s(self.state))
    }
}

pub(super) fn refusing(members: &BTreeMap<MemberIndex, MemberView>) -> Vec<MemberIndex> {
    let refusing = members.iter().filter(|(_, it)| !it.accepts_partitions());
    refusing.map(|(member, _)| *member).collect()
}

fn member_table(facts: &BTreeMap<MemberIndex, MemberView>, now: LogTime) -> Table {
    let all = || facts.values();
    let live = |it: &MemberView| match (it.lives(), it.is_within_offline_delay(now)) {
        (true, _) => 1,
        (false, true) => 2,
        (false, false) => 0,
    };
    let intent = |it: &MemberView| match (it.draining, it.cordoned) {
        (true, _) => 2,
        (false, true) => 1,
        (false, false) => 0,
    };
    let since = |it: &MemberView| it.conduct.changed.unwrap_or_default().0;
    let failures = |it: &MemberView| it.conduct.recent_failures(now);
    let failed_at = |it: &MemberView| {
        let recent = it.conduct.failed.filter(|_| failures(it) > 0);
        recent.map_or(0, |failed| failed.at.0)
    };
    let key = |it: &MemberView| key_hash(it.name.as_bytes());
    let mut table = Table::new("members", facts.len())
        .with(
            "name",
            Cells::Strings(all().map(|it| it.name.clone()).collect()),
        )
        .with("key", Cells::U64s(all().map(key).collect()))
        .with("live", Cells::U32s(all().map(live).collect()))
        .with(
            "topology",
            Cells::Strings(all().map(|it| it.zone.clone()).collect()),
        )
        .with("since", Cells::U64s(all().map(since).collect()))
        .with("failures", Cells::U32s(all().map(failures).collect()))
        .with("failed-at", Cells::U64s(all().map(failed_at).collect()))
        .with("intent", Cells::U32s(all().map(intent).collect()));
    for (dimension, name) in CAPACITIES.iter().enumerate() {
        let capacities: Vec<u64> = all().map(|it| capacity(it, dimension)).collect();
        if capacities.iter().any(|capacity| *capacity != u64::MAX) {
            table = table.with(name, Cells::U64s(capacities));
        }
    }
    table
}

/// Returns the metadata of the live members.
fn meta_table(view: &impl View, group: &str, members: &BTreeMap<MemberIndex, MemberView>) -> Table {
    let (mut rows, mut names, mut values) = (Vec::new(), Vec::new(), Vec::new());
    for (row, member) in (0..).zip(members.values()) {
        let live = view.node(&format!("{}/{}", live_path(group), member.name));
        let spec = live.and_then(|node| serde_json::from_slice::<MemberSpec>(node.data).ok());
        for (name, value) in spec.into_iter().flat_map(|spec| spec.meta) {
            rows.push(row);
            names.push(name);
            values.push(value);
        }
    }
    Table::new("meta", rows.len())
        .with("member", Cells::U32s(rows))
        .with("name", Cells::Strings(names))
        .with("value", Cells::Strings(values))
}

/// Returns a member's capacity in a dimension.
pub(in crate::partitions) fn capacity(member: &MemberView, dimension: usize) -> u64 {
    member.capacity.get(dimension).copied().unwrap_or(u64::MAX)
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
