//! Builds the input of a *question*, which is one call to a map's policy. The input shows the map as tables
//! (`docs/internals/policy-tables.md`), which refer to each other by row numbers.
//!
//! To *gather* partitions is to copy them into the tables. Each of the leader's turns gathers only some, so that
//! a large map does not delay other work (rule R69). The members are as they were in the first turn, and each
//! partition is as it was when it was gathered.
//!
//! A map consists of named partitions, or of *ranges* of hashes, which can be split and merged. A member has
//! *declined* a partition if it has failed at it or given it back. A move has *stalled* if its partition has no
//! owner, and waits only for members that do not get ready (rule R41).

mod members;
mod partitions;

use core::ops::ControlFlow;
use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{
    MapRecord, MemberIndex, Owner, PartitionId, PartitionRecord, RangeLimits,
};
use folkmoot_proto::{LogTime, MapId, Zxid};

use self::members::{member_table, meta_table};
use self::partitions::{Allowed, MoveState, Moves, Partitions, Replicas, shown_replicas};
use super::leftovers::Needs;
use crate::partitions::loads::{LoadRows, sample_table};
use crate::partitions::moves::outcomes::{FAILED_MOVE_MS, FailedMoves, UnderWay};
use crate::partitions::ranges::loads::{RangeLoads, Sample};
use crate::partitions::ranges::notes;
use crate::partitions::readable::checked;
use crate::partitions::roster::{MemberCache, MemberView};
use crate::policy::{Cells, Table};
use crate::state::{Key, Value, View};

/// The row number that stands for no row. In the column `budget`, it stands for no limit.
const NONE: u32 = u32::MAX;
/// Number of dimensions of weights and capacities.
const DIMENSIONS: usize = 4;

/// The row of each member in the table `members`.
type MemberRows = BTreeMap<MemberIndex, u32>;

/// The members and partitions that the rows of a question stand for, and their state at that time. The check of
/// the answer needs them to resolve its row numbers, and to find out what has changed since.
#[derive(Debug, Default)]
pub(in crate::partitions) struct Rows {
    /// The member of each row, with its incarnation unless it was absent.
    pub(in crate::partitions) members: Vec<(MemberIndex, Option<Zxid>)>,
    /// The members that accepted no partitions.
    pub(in crate::partitions) not_accepting: Vec<MemberIndex>,
    /// The partition of each row, in ascending order, with its owner.
    pub(in crate::partitions) partitions: Vec<(PartitionId, Option<Owner>)>,
    /// The replicas, in the order of their partitions.
    pub(in crate::partitions) replicas: Vec<(PartitionId, MemberIndex)>,
    /// The partitions for which the kernel plans if the policy does not.
    pub(in crate::partitions) needs: Needs,
    /// The load of each partition. Empty in a map of names.
    pub(in crate::partitions) range_loads: LoadRows,
}

impl Rows {
    /// Returns the members on which the question shows a partition, or none if it does not show it. The check
    /// of capacities counts a partition there, unless the plan moves it.
    pub(super) fn shown_on(&self, partition: PartitionId) -> Vec<MemberIndex> {
        let first = self.replicas.partition_point(|(id, _)| *id < partition);
        let replicas = self.replicas.iter().skip(first);
        let own = replicas.take_while(|(id, _)| *id == partition);
        own.map(|(_, member)| *member).collect()
    }
}

/// The tables of a question, while they are gathered.
#[derive(Debug)]
pub(super) struct PlanInput {
    map: MapId,
    group: String,
    /// The number of replicas that each partition should have.
    configured_replicas: u32,
    /// The next partition to gather; none once all are gathered.
    next: Option<PartitionId>,
    /// The id of the first partition that is newer than the question.
    end: PartitionId,
    now: LogTime,
    /// The states of all members.
    roster: MemberCache,
    member_rows: MemberRows,
    meta: Table,
    /// The last failed move of each partition that is not gathered yet.
    failed_moves: FailedMoves,
    /// The limits of the number of ranges, if the policy may split and merge them.
    limits: Option<RangeLimits>,
    /// Both ranges of each merge that waits.
    merging: BTreeSet<PartitionId>,
    partitions: Partitions,
    replicas: Replicas,
    allowed: Allowed,
    moves: Moves,
    needs: Needs,
    range_loads: LoadRows,
    /// The sampled hashes that show where the load is within a range, each with the row of its range.
    samples: Vec<(u32, Sample)>,
}

impl PlanInput {
    /// Begins the tables of a map, with its members and no partition yet. `with_earlier_loads` adds the reports
    /// of loads before the last one, which cost memory and the policy's fuel.
    pub(super) fn new(
        view: &impl View,
        map: MapId,
        record: &MapRecord,
        now: LogTime,
        failed_moves: &FailedMoves,
        with_earlier_loads: bool,
    ) -> Self {
        let roster = MemberCache::for_plan(view, (map, record), now);
        let member_rows = roster.known().keys().copied().zip(0..).collect();
        let merges = checked(notes::merging(view, &record.group));
        Self {
            map,
            group: record.group.clone(),
            configured_replicas: record.config.replicas,
            next: Some(PartitionId(0)),
            end: record.next_partition,
            now,
            meta: meta_table(view, &record.group, roster.known()),
            roster,
            member_rows,
            failed_moves: failed_moves.clone(),
            limits: checked(notes::limits(view, &record.group)),
            merging: merges
                .iter()
                .flat_map(|it| [it.partition, it.into])
                .collect(),
            partitions: Partitions::default(),
            replicas: Replicas::default(),
            allowed: Allowed::default(),
            moves: Moves::default(),
            needs: Needs::default(),
            range_loads: LoadRows::new(with_earlier_loads),
            samples: Vec::new(),
        }
    }

    /// Gathers up to `most` further partitions, in the order of their ids. Returns whether all are gathered.
    pub(super) fn gather(&mut self, view: &impl View, most: usize) -> bool {
        assert!(most > 0, "a question would never be complete");
        let Some(first) = self.next.take() else {
            return true;
        };
        let map = self.map;
        let mut left = most;
        view.scan(&Key::Partition(map, first), &mut |key, value| {
            // After the map's last partition, the scan reaches other kinds of records, or the next map.
            let (&Key::Partition(its_map, id), Value::Partition(stored)) = (key, value) else {
                return ControlFlow::Break(());
            };
            // A newer partition can come from the split or merge of a range that is already gathered. The
            // policy would then see ranges that overlap.
            let is_newer = id >= self.end;
            if its_map != map || is_newer {
                return ControlFlow::Break(());
            }
            if left == 0 {
                self.next = Some(id);
                return ControlFlow::Break(());
            }
            left -= 1;
            // A partition that is being dropped needs no place, and no plan may move it (rule R59).
            if !stored.assignment.is_dropping() {
                self.add(id, stored);
            }
            ControlFlow::Continue(())
        });
        self.next.is_none()
    }

    /// Looks up the loads and samples of the ranges that were gathered since the last call. It follows each
    /// call of [`PlanInput::gather`], so that this work is spread over the same turns.
    pub(super) fn gather_loads(&mut self, loads: &RangeLoads) {
        let ranges = self.partitions.ranges();
        for (row, hashes) in ranges.iter().enumerate().skip(self.range_loads.len()) {
            let reported = loads.get(*hashes);
            let samples = reported.iter().flat_map(|it| &it.samples);
            self.samples.extend(samples.map(|it| (row as u32, *it)));
            // A range without a report gets an entry too, or later loads would land in the wrong rows.
            self.range_loads.push(reported.as_ref().map(|it| &it.load));
        }
        assert_eq!(
            self.range_loads.len(),
            ranges.len(),
            "the loads of map {} do not match its ranges",
            self.map
        );
    }

    /// Adds one partition to all tables that describe partitions.
    fn add(&mut self, id: PartitionId, stored: &PartitionRecord) {
        let assignment = &stored.assignment;
        let member_rows = &self.member_rows;
        self.needs.note(id, assignment, &self.roster, self.now);
        let row = self.partitions.add(&self.group, id, stored, member_rows);
        // A frozen partition that needs a repair or a drain is not shown as frozen, so that it gets them.
        let is_frozen = self
            .roster
            .is_frozen((id, stored), self.configured_replicas, self.now);
        self.partitions
            .add_flags(is_frozen, self.merging.contains(&id));
        for member_row in self.allowed_members(id, stored) {
            self.allowed.add(row, member_row);
        }
        // The policy sees a move that has failed recently, so that it can choose another target.
        if let Some((failed, ended)) = self.failed_moves.remove(&id)
            && self.now < ended.plus_millis(FAILED_MOVE_MS)
        {
            self.moves.add(row, &failed, MoveState::Failed, member_rows);
        }
        // If the question showed a stalled move, the policy would take the partition for placed, and it would
        // have no owner until the prepare timeout. Without replicas, the policy finds it other members.
        if self.roster.stalled(assignment, self.now).is_some() {
            return;
        }
        for replica in shown_replicas(assignment, self.roster.known(), self.now) {
            self.replicas.add(row, id, &replica, member_rows);
        }
        // If replicas only copy from the owner, or are late, the partition is not shown as moving. A policy
        // would otherwise leave it alone, and neither hand it over nor replace them.
        if let Some(moving) = UnderWay::new(assignment)
            && self.roster.is_moving(assignment, self.now)
        {
            self.moves
                .add(row, &moving, MoveState::InProgress, member_rows);
        }
    }

    /// Returns the rows of the members that may have a partition. An empty list stands for all members.
    ///
    /// The tables have no column for declines, so this list also hides the members that have declined it.
    fn allowed_members(&self, id: PartitionId, stored: &PartitionRecord) -> Vec<u32> {
        let spec = &stored.spec;
        let decliners = self.roster.decliners(id);
        let mut allowed = spec.allowed.clone();
        if !decliners.is_empty() {
            let mut willing = match allowed.is_empty() {
                true => self.member_rows.keys().copied().collect(),
                false => allowed.clone(),
            };
            // A *pin* names the only member that may own the partition. That member stays in the list, or no
            // plan could obey both the pin and the list.
            willing.retain(|it| !decliners.contains(it) || spec.pin == Some(*it));
            // If all have declined, the empty list would allow every member, against the operator's own list.
            // So that list stays. If the policy then gives the partition to a decliner, no move begins.
            if !willing.is_empty() {
                allowed = willing;
            }
        }
        // A map keeps the members that these lists name, so only one that is newer than the question has no row.
        let rows = allowed.iter().filter_map(|it| self.member_rows.get(it));
        rows.copied().collect()
    }

    /// Returns the tables, and what their rows stand for, once all partitions are gathered. `trigger` is the
    /// word that names the reason for the question to the policy.
    pub(super) fn finish(self, trigger: &str) -> (Vec<Table>, Rows) {
        assert_eq!(
            self.next, None,
            "the question about map {} lacks partitions",
            self.map
        );
        let members = self.roster.known();
        let rows = Rows {
            members: members
                .iter()
                .map(|(member, facts)| (*member, facts.incarnation))
                .collect(),
            not_accepting: not_accepting(members),
            partitions: self.partitions.rows.clone(),
            replicas: self.replicas.rows.clone(),
            needs: self.needs,
            range_loads: self.range_loads,
        };
        let tables = vec![
            self.partitions.table(self.configured_replicas),
            self.replicas.table(),
            member_table(members, self.now),
            self.allowed.table(),
            self.moves.table(),
            request_table(self.map, trigger, self.now, self.limits),
            self.meta,
            sample_table(&self.samples),
        ];
        (tables, rows)
    }
}

/// Returns the members that accept no partitions: the absent, draining and cordoned ones. If this list changes
/// between a question and its answer, an invalid plan does not count against the policy.
pub(super) fn not_accepting(members: &BTreeMap<MemberIndex, MemberView>) -> Vec<MemberIndex> {
    let not_accepting = members.iter().filter(|(_, it)| !it.accepts_partitions());
    not_accepting.map(|(member, _)| *member).collect()
}

/// Returns the table `request`, whose only row describes the question as a whole.
fn request_table(map: MapId, trigger: &str, now: LogTime, limits: Option<RangeLimits>) -> Table {
    // Limits of 0 mean that the policy may neither split nor merge.
    let min = limits.map_or(0, |it| it.min);
    let max = limits.map_or(0, |it| it.max);
    Table::new("request", 1)
        .with("trigger", Cells::Strings(vec![trigger.to_owned()]))
        // Mode 0 asks for a plan for all partitions, and not only for unplaced ones. The budget would limit
        // the plan's moves. The kernel passes none, because it applies its limits when it begins the moves.
        .with("mode", Cells::U32s(vec![0]))
        .with("budget", Cells::U32s(vec![NONE]))
        // The seed of a map never changes, so that random choices do not move partitions in each plan.
        .with("seed", Cells::U64s(vec![map.0]))
        .with("now", Cells::U64s(vec![now.0]))
        .with("partitions-min", Cells::U32s(vec![min]))
        .with("partitions-max", Cells::U32s(vec![max]))
}
