//! The controller of partition maps: the kernel carries out assignments and moves, and a policy
//! only plans where partitions should be (rules R33–R42).
//!
//! Each map has a `Controller`. A change passes through these directories:
//!
//! - `requests`: the requests of members and operators. They create maps, name and describe
//!   partitions, decline replicas, permit stops, and accept the loss of data.
//! - `plan`: the questions to a policy, and the check of its answers. It also has the kernel's own
//!   plan, and previews and comparisons, which are not carried out.
//! - `moves`: when each planned move may begin, given its urgency, the budget and the capacities of
//!   members, and the transactions of steps that carry it out.
//! - [`transition`]: the states of replicas, and the next step of one partition.
//! - `ranges`: splits and merges, a policy's proposals for them, and the loads of new ranges.
//!
//! The other modules are single files:
//!
//! - `roster` and `assignment`: the facts about members and partitions that steps and plans share.
//! - `loads`: the measurements that owners report.
//! - [`invariants`]: the conditions that every plan must keep.
//! - `walks`: visits of many partitions, over several turns.
//! - `retention`: the removal of members that are gone, and of unused groups.
//!
//! All of it is in the memory of one leader, and only determines when something is done.
//! Assignments, moves, budgets and permits are replicated.

mod assignment;
pub mod invariants;
mod loads;
mod moves;
mod plan;
pub(crate) mod ranges;
pub(crate) mod requests;
mod retention;
mod roster;
pub mod transition;
mod walks;

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::group::{GROUPS, member_of_live_path, member_of_record_path};
use folkmoot_proto::partition::{
    Assignment, Declined, MapRecord, MemberIndex, OnLoss, PartitionId, declined_path,
};
use folkmoot_proto::{LogTime, MapId, Tick, Zxid};

use self::loads::Loads;
use self::moves::capacity::Capacities;
use self::moves::outcomes::{FailedMoves, UnderWay};
use self::moves::targets::Targets;
pub(crate) use self::plan::comparison::PlanQuestion;
pub(crate) use self::plan::preview::Preview;
use self::plan::{Planner, Target};
use self::ranges::births::Births;
pub use self::ranges::{merged_weight, weight_of_part};
pub(crate) use self::requests::operations::{execute, remove_group};
pub(crate) use self::retention::Retention;
use self::roster::avoided_until;
use self::walks::Unlisted;
use crate::policy::{PolicyAnswer, PolicyCallId};
use crate::state::{AppliedTxn, Notice, View};
use crate::transaction::maps::read_note;
use crate::turn::{Turn, Work};

/// Maximum number of partitions that one transaction examines, and of moves that it begins, so that
/// a turn stays short (rule R69). An assignment takes at most 300 bytes, so all of them fit into
/// the smallest transaction.
const STEPS_PER_TXN: usize = 512;
/// Maximum number of partitions that one turn lists, plans, checks or sorts (rule R68).
const VISITS_PER_TURN: usize = 2048;
/// Interval between two checks of what waits for the budget or for a lease, in milliseconds.
const POLL_INTERVAL_MS: u64 = 50;

/// The controllers of all maps.
#[derive(Debug, Default)]
pub(crate) struct Maps {
    controllers: BTreeMap<MapId, Controller>,
    last: MapId,
}

/// The leader's data on one map.
#[derive(Debug)]
struct Controller {
    /// The map's record when all its partitions were last examined.
    record: MapRecord,
    on_loss: OnLoss,
    /// Whether the record has changed since.
    changed: bool,
    /// Partitions that may need a step now.
    examine: BTreeSet<PartitionId>,
    unlisted: Unlisted,
    /// The last transaction of steps, and the number of steps since all were last applied.
    unapplied: (Zxid, usize),
    /// Partitions that may need a step later.
    later: BTreeSet<(LogTime, PartitionId)>,
    /// Those that still had a deadline at their last examination.
    timed: BTreeSet<PartitionId>,
    /// The move that revokes each partition from its owner, and when this leader applied the
    /// revoke, on its active clock (rule R35).
    revoked: BTreeMap<PartitionId, (Zxid, Tick)>,
    targets: Targets,
    room: Capacities,
    /// When to note what the targets wait for.
    note_at: Option<Tick>,
    /// The moves in progress, until their ends have been examined.
    under_way: BTreeMap<PartitionId, UnderWay>,
    /// The partitions in which only late replicas catch up.
    lagging: BTreeSet<PartitionId>,
    failed_moves: FailedMoves,
    /// A copy of the group's note.
    declined: Vec<Declined>,
    /// The members that are avoided, by the ends of their pauses.
    pauses: BTreeSet<(LogTime, String)>,
    /// Partitions that a plan gave fewer replicas than configured: the planner's generation when
    /// their move began, and the members that it chose.
    short: BTreeMap<PartitionId, (u64, Vec<MemberIndex>)>,
    /// Whether there are new targets.
    planned: bool,
    /// When to check again what waits for the budget or for a lease.
    poll_at: Option<Tick>,
    /// The planner's generation when the waiting merges were last examined.
    merges_examined: Option<u64>,
    planner: Planner,
    loads: Loads,
    births: Births,
}

impl Controller {
    /// Creates a controller that still has to examine all partitions.
    fn new(view: &impl View, record: MapRecord) -> Self {
        let pause = |name: &String| Some((avoided_until(view, &record.group, name)?, name.clone()));
        let names = record.members.iter().filter(|name| !name.is_empty());
        Self {
            pauses: names.filter_map(pause).collect(),
            declined: read_note(view, &declined_path(&record.group)),
            on_loss: requests::loss::setting(view, &record.group),
            room: Capacities::default(),
            note_at: None,
            lagging: BTreeSet::new(),
            under_way: BTreeMap::new(),
            failed_moves: FailedMoves::new(),
            record,
            changed: false,
            examine: BTreeSet::new(),
            unlisted: Unlisted::all(),
            unapplied: (Zxid::ZERO, 0),
            later: BTreeSet::new(),
            timed: BTreeSet::new(),
            revoked: BTreeMap::new(),
            targets: Targets::default(),
            short: BTreeMap::new(),
            planned: false,
            poll_at: None,
            merges_examined: None,
            planner: Planner::starting(view.zxid()),
            loads: Loads::default(),
            births: Births::default(),
        }
    }

    /// Examines new partitions, and all if the record has changed in a way that affects their steps.
    /// Freezing a map, for example, does not.
    fn examine_changed(&mut self, view: &impl View, map: MapId) {
        let Some(record) = view.map(map).filter(|_| core::mem::take(&mut self.changed)) else {
            return;
        };
        let before = core::mem::replace(&mut self.record, record.clone());
        let new = before.next_partition.0..record.next_partition.0;
        self.examine.extend(new.map(PartitionId));
        let on_loss = core::mem::replace(
            &mut self.on_loss,
            requests::loss::setting(view, &record.group),
        );
        if on_loss == self.on_loss
            && before.config == record.config
            && before.members == record.members
        {
            return;
        }
        // The number of a removed member is used again.
        let is_same = |member: &MemberIndex| {
            before.members.get(member.0 as usize) == record.members.get(member.0 as usize)
        };
        self.failed_moves
            .retain(|_, (it, _)| it.target.iter().chain(&it.from).all(is_same));
        self.unlisted.add_all();
    }

    fn forget_partition(&mut self, partition: PartitionId) {
        self.loads.forget(partition);
        self.room.forget(partition);
        self.timed.remove(&partition);
        self.lagging.remove(&partition);
        self.short.remove(&partition);
        self.under_way.remove(&partition);
        self.failed_moves.remove(&partition);
    }

    fn has_unexamined(&self) -> bool {
        !self.examine.is_empty() || !self.unlisted.is_empty()
    }

    /// Returns whether further steps wait until the former ones are applied. Otherwise, they would fill
    /// all batches in front of other writes.
    fn awaits_log(&self) -> bool {
        self.unapplied.1 >= STEPS_PER_TXN
    }

    /// Records that a planned move has begun, and has led to this assignment.
    fn began(&mut self, (partition, after): (PartitionId, &Assignment), target: Target) {
        let moving = UnderWay {
            target: target.members.clone(),
            is_redirected: target.stalled.is_some(),
            ..UnderWay::new(after).unwrap_or_default()
        };
        self.under_way.insert(partition, moving);
        if target.replicas < self.record.config.replicas as usize {
            let generation = self.planner.generation();
            self.short.insert(partition, (generation, target.members));
        } else {
            self.short.remove(&partition);
        }
    }

    /// Marks the partitions that are due for examination.
    fn wake(&mut self, view: &impl View, map: MapId, now: LogTime) {
        if self.examine.len() < STEPS_PER_TXN {
            self.examine
                .extend(self.unlisted.take(view, map, VISITS_PER_TURN));
        }
        while self.examine.len() < VISITS_PER_TURN
            && let Some((_, partition)) = self.later.pop_first_if(|(due, _)| *due <= now)
        {
            self.examine.insert(partition);
        }
    }
}

/// `BTreeSet::pop_first` with a condition on the first item.
trait PopFirstIf<T> {
    fn pop_first_if(&mut self, wanted: impl FnOnce(&T) -> bool) -> Option<T>;
}

impl<T: Ord> PopFirstIf<T> for BTreeSet<T> {
    fn pop_first_if(&mut self, wanted: impl FnOnce(&T) -> bool) -> Option<T> {
        if self.first().is_some_and(wanted) {
            self.pop_first()
        } else {
            None
        }
    }
}

impl Maps {
    /// Requests a new plan for a map that a client has changed. The moves of that plan do not count as
    /// moves after a completed plan.
    pub(crate) fn replan(&mut self, map: MapId) {
        if let Some(controller) = self.controllers.get_mut(&map) {
            controller.planner.changed("request");
            controller.planner.unmeasured.clear();
        }
    }

    /// Runs one turn of the controllers: each that has work executes a transaction of steps, as
    /// long as batches have room.
    pub(crate) fn run(&mut self, turn: &mut impl Turn) {
        if !turn.may_execute() {
            return;
        }
        if turn.view().counters().maps == 0 {
            return self.controllers.clear();
        }
        self.update_controllers(turn);
        for map in self.in_turn() {
            if !turn.may_execute() {
                return;
            }
            if let Some(controller) = self.controllers.get_mut(&map)
                && turn.attempt(Work::Map { map })
            {
                controller.run(turn, map);
                controller.plan(turn, map);
                self.last = map;
            }
        }
    }

    /// Drops the controller of a map. The next turn creates a new one.
    pub(crate) fn forget(&mut self, map: MapId) {
        self.controllers.remove(&map);
    }

    /// Creates controllers for new maps, and removes those of removed and suspended maps.
    fn update_controllers(&mut self, turn: &impl Turn) {
        let view = turn.view();
        let mut maps = view.maps();
        maps.retain(|&map| !turn.is_suspended(&Work::Map { map }));
        self.controllers
            .retain(|map, _| maps.binary_search(map).is_ok());
        for map in maps {
            if !self.controllers.contains_key(&map)
                && let Some(record) = view.map(map)
            {
                let controller = Controller::new(view, record.clone());
                self.controllers.insert(map, controller);
            }
        }
    }

    /// Returns the maps, beginning after the one that had the last turn.
    fn in_turn(&self) -> Vec<MapId> {
        let mut maps: Vec<MapId> = self.controllers.keys().copied().collect();
        let first = maps.partition_point(|map| *map <= self.last);
        maps.rotate_left(first);
        maps
    }

    /// Handles a policy's answer to a question of a map's controller.
    pub(crate) fn answered(&mut self, map: MapId, id: PolicyCallId, answer: PolicyAnswer) {
        if let Some(controller) = self.controllers.get_mut(&map) {
            controller.planner.answered(id, answer);
        }
    }

    /// Marks the partitions for examination that these applied transactions affect.
    pub(crate) fn applied(&mut self, view: &impl View, txns: &[AppliedTxn]) {
        if view.counters().maps == 0 {
            return;
        }
        for txn in txns {
            for notice in &txn.notices {
                self.map_changed(txn.zxid, notice);
            }
            for change in &txn.changes {
                self.member_changed(view, txn.zxid, &change.path);
                self.declines_changed(view, txn.zxid, &change.path);
            }
        }
    }

    fn map_changed(&mut self, zxid: Zxid, notice: &Notice) {
        let (Notice::Assigned { map, .. }
        | Notice::PartitionDescribed { map, .. }
        | Notice::PartitionsRemoved { map, .. }
        | Notice::MapChanged { map }) = *notice
        else {
            return;
        };
        let Some(controller) = self.controllers.get_mut(&map) else {
            return;
        };
        match *notice {
            Notice::PartitionDescribed { partition, .. } => {
                controller.examine.insert(partition);
                controller.planner.changed_by(zxid, "request");
            }
            Notice::MapChanged { .. } => {
                // The next turn compares the records, once for all changes.
                controller.changed = true;
                controller.planner.changed_by(zxid, "request");
            }
            Notice::PartitionsRemoved { ref partitions, .. } => {
                partitions
                    .iter()
                    .for_each(|it| controller.forget_partition(*it));
            }
            Notice::Assigned { partition, .. } => {
                controller.examine.insert(partition);
            }
            _ => {}
        }
    }

    fn declines_changed(&mut self, view: &impl View, zxid: Zxid, path: &str) {
        let group = path
            .strip_prefix(GROUPS)
            .and_then(|below| below.split('/').nth(1));
        let group = group.filter(|group| path == declined_path(group));
        if let Some((map, _)) = group.and_then(|group| view.map_of(group))
            && let Some(controller) = self.controllers.get_mut(&map)
        {
            controller.declined = read_note(view, path);
            controller.planner.changed_by(zxid, "member");
        }
    }

    /// Marks the partitions of a changed member for examination.
    fn member_changed(&mut self, view: &impl View, zxid: Zxid, path: &str) {
        let Some((group, member)) = member_of_path(path) else {
            return;
        };
        let Some((map, record)) = view.map_of(group) else {
            return;
        };
        let Some(controller) = self.controllers.get_mut(&map) else {
            return;
        };
        let number = record.members.iter().position(|name| name == member);
        let number = number.and_then(|number| u32::try_from(number).ok());
        if let Some(number) = number {
            controller.unlisted.add_held_by(MemberIndex(number));
        }
        // A member is avoided only while another one is healthy.
        controller.examine.extend(&controller.lagging);
        controller
            .loads
            .member_changed(member, view.incarnation(group, member));
        let pause = avoided_until(view, group, member);
        controller
            .pauses
            .extend(pause.map(|until| (until, member.to_owned())));
        controller.planner.changed_by(zxid, "member");
    }

    /// Returns whether a map waits for a time on the log clock.
    pub(crate) fn have_deadline(&self) -> bool {
        let is_idle =
            |it: &Controller| it.timed.is_empty() && it.pauses.is_empty() && it.declined.is_empty();
        !self.controllers.values().all(is_idle)
    }

    /// Returns when a controller has work if no input arrives before. `tick_of` converts log times.
    pub(crate) fn timeout(
        &self,
        now: Tick,
        tick_of: impl Fn(LogTime) -> Option<Tick>,
    ) -> Option<Tick> {
        let due = |controller: &Controller| {
            let later = controller.later.first().and_then(|(due, _)| tick_of(*due));
            let plan = controller.planner.due();
            let pause = controller.pauses.first().and_then(|(due, _)| tick_of(*due));
            let declined = controller.declined.iter().map(|it| it.until).min();
            let times = [
                later,
                pause,
                declined.and_then(&tick_of),
                controller.note_at,
                controller.poll_at,
                plan,
                controller.loads.due(),
            ];
            times.into_iter().flatten().filter(|due| *due > now).min()
        };
        self.controllers.values().filter_map(due).min()
    }

    /// Returns whether a controller has work now.
    pub(crate) fn are_ready(&self) -> bool {
        let is_ready = |controller: &Controller| {
            controller.has_unexamined()
                || controller.is_planning()
                || controller.changed
                || controller.planned
                || controller.planner.gathers()
        };
        self.controllers
            .values()
            .any(|it| !it.awaits_log() && is_ready(it))
    }
}

/// Returns the group and the member of a node below a group's `members` or `live`.
fn member_of_path(path: &str) -> Option<(&str, &str)> {
    member_of_live_path(path).or_else(|| member_of_record_path(path))
}
