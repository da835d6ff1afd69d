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
//! - `readable`: the check that a map's nodes can be decoded.
//! - `walks`: visits of many partitions, over several turns.
//! - `retention`: the removal of members that are gone, and of unused groups.
//!
//! All of it is in the memory of one leader, and only determines when something is done.
//! Assignments, moves, budgets and permits are replicated.
//!
//! This file has the controllers' state, and passes the applied transactions on to it. The leader gives
//! the controllers a *turn* between its other work. In it, a controller *examines* the partitions that may
//! need a *step*, such as a promotion, and begins its *targets*, the planned moves. Its *planner* asks the
//! policy for the next plan. A *note* is a JSON node in which the kernel keeps facts about a group.

mod assignment;
pub mod invariants;
mod loads;
mod moves;
mod plan;
pub(crate) mod ranges;
mod readable;
pub(crate) mod requests;
mod retention;
mod roster;
pub mod transition;
mod walks;

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::group::{GROUPS, member_of_live_path, member_of_record_path};
use folkmoot_proto::partition::{
    Declined, MapRecord, MemberIndex, OnLoss, PartitionId, declined_path,
};
use folkmoot_proto::{LogTime, MapId, Tick, Zxid};

use self::loads::Loads;
use self::moves::agenda::Agenda;
use self::moves::capacity::Capacities;
use self::moves::catch_ups::CatchUps;
use self::moves::outcomes::Outcomes;
use self::moves::revokes::Revokes;
use self::moves::run::UnappliedSteps;
pub(crate) use self::moves::slots::{moves_in_progress, share_of_moves};
use self::moves::targets::Targets;
use self::plan::Planner;
pub(crate) use self::plan::comparison::PlanQuestion;
pub(crate) use self::plan::preview::Preview;
use self::ranges::births::Births;
pub use self::ranges::{merged_weight, weight_of_part};
use self::readable::checked;
pub(crate) use self::readable::{check_map, check_members};
pub(crate) use self::requests::operations::{execute, remove_group};
pub(crate) use self::retention::Retention;
use self::roster::avoided_until;
use crate::policy::{PolicyAnswer, PolicyCallId};
use crate::state::{AppliedTxn, Notice, View};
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
    /// The map that had the last turn.
    last: MapId,
}

/// The leader's data on one map. A new leader derives it from the replicated state.
#[derive(Debug)]
struct Controller {
    // Copies of replicated state, which follow the applied transactions.
    record: MapRecord,
    on_loss: OnLoss,
    /// Whether the map has changed since those two were copied.
    is_record_outdated: bool,
    feature_level: u32,
    /// The partitions that members have reported as failed or given back, from the group's note.
    declined: Vec<Declined>,
    /// The members that get no partitions after a failure, by the ends of their pauses (rule R41).
    pauses: BTreeSet<(LogTime, String)>,

    // The state of `moves::run`, which executes the steps.
    agenda: Agenda,
    revokes: Revokes,
    capacities: Capacities,
    catch_ups: CatchUps,
    unapplied: UnappliedSteps,
    /// When to check again what waits for the budget or for a lease.
    poll_at: Option<Tick>,
    /// When to note what the targets wait for.
    note_at: Option<Tick>,
    /// The planner's generation when the waiting merges were last examined.
    merges_examined: Option<u64>,

    // The state that passes between them: `plan` adds targets, and `moves::run` reports their outcomes.
    targets: Targets,
    /// Whether there are targets to try in the next turn, without waiting for `poll_at`.
    planned: bool,
    outcomes: Outcomes,

    // The state of `plan`, which asks the policy.
    planner: Planner,
    loads: Loads,
    births: Births,
}

impl Controller {
    /// Creates a controller that still has to examine all partitions, and to ask for a first plan.
    fn new(view: &impl View, record: MapRecord) -> Self {
        let pause = |name: &String| {
            Some((
                checked(avoided_until(view, &record.group, name))?,
                name.clone(),
            ))
        };
        // The number of a removed member has an empty name.
        let names = record.members.iter().filter(|name| !name.is_empty());
        Self {
            pauses: names.filter_map(pause).collect(),
            declined: checked(requests::declines::read(view, &record.group)),
            on_loss: checked(requests::loss::setting(view, &record.group)),
            record,
            is_record_outdated: false,
            feature_level: view.feature_level(),
            agenda: Agenda::with_all_partitions(),
            revokes: Revokes::default(),
            capacities: Capacities::default(),
            catch_ups: CatchUps::default(),
            unapplied: UnappliedSteps::default(),
            poll_at: None,
            note_at: None,
            merges_examined: None,
            targets: Targets::default(),
            planned: false,
            outcomes: Outcomes::default(),
            planner: Planner::starting(view.zxid()),
            loads: Loads::default(),
            births: Births::default(),
        }
    }

    /// Copies the map's record again if it has changed, and marks the partitions for examination that
    /// the change affects. Each turn begins with this.
    fn follow_record(&mut self, view: &impl View, map: MapId) {
        let Some(record) = view.map(map) else {
            return;
        };
        // A higher level can record more, such as the ages of followers that are absent. At their return,
        // it would be too late to tell when they went.
        let level = view.feature_level();
        if core::mem::replace(&mut self.feature_level, level) != level {
            self.agenda.unlisted.add_all();
        }
        if !core::mem::take(&mut self.is_record_outdated) {
            return;
        }
        let before = core::mem::replace(&mut self.record, record.clone());
        // Ids are given out in order, so these are the partitions that were added, split off or merged.
        let new = before.next_partition.0..record.next_partition.0;
        self.agenda.due.extend(new.map(PartitionId));

        let on_loss = checked(requests::loss::setting(view, &record.group));
        let former_on_loss = core::mem::replace(&mut self.on_loss, on_loss);
        // Examining a large map takes many turns. Other changes, such as freezing it, cause no step.
        let affects_steps = on_loss != former_on_loss
            || before.config != record.config
            || before.data != record.data
            || before.members != record.members;
        if !affects_steps {
            return;
        }
        // The number of a removed member is used again. The policy would see that member's failed moves
        // as those of the new one.
        let is_same = |member: &MemberIndex| {
            before.members.get(member.0 as usize) == record.members.get(member.0 as usize)
        };
        let failed_moves = &mut self.outcomes.failed_moves;
        failed_moves.retain(|_, (it, _)| it.target.iter().chain(&it.from).all(is_same));
        self.agenda.unlisted.add_all();
    }

    /// Forgets a partition that was dropped, split or merged. No examination visits it again, so its
    /// weights and its move would count forever.
    fn forget_partition(&mut self, partition: PartitionId) {
        self.loads.forget(partition);
        self.capacities.forget(partition);
        self.agenda.forget(partition);
        self.outcomes.forget(partition);
    }

    /// Returns whether the controller needs a turn now.
    fn has_work(&self) -> bool {
        // It could do nothing before its steps are applied, and the leader would spin until then.
        if self.unapplied.are_at_limit() {
            return false;
        }
        let has_steps = self.agenda.has_work() || self.is_record_outdated || self.planned;
        has_steps || self.is_planning() || self.planner.gathers()
    }

    /// Returns whether a partition, a pause or a decline waits for a time on the log clock.
    fn has_deadline(&self) -> bool {
        self.agenda.has_deadline() || !self.pauses.is_empty() || !self.declined.is_empty()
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
            // After an operator's request, the policy may merge the ranges that it has split (rule R66).
            controller.planner.unmeasured.clear();
        }
    }

    /// Runs one turn of the controllers: each that has work executes a transaction of steps, as
    /// long as batches have room.
    pub(crate) fn run(&mut self, turn: &mut impl Turn) {
        if !turn.may_execute() {
            return;
        }
        // Most clusters have no map, and should not pay for a search in each turn.
        if turn.view().counters().maps == 0 {
            return self.controllers.clear();
        }
        self.update_controllers(turn);
        for map in self.in_turn() {
            if !turn.may_execute() {
                return;
            }
            // A panic from here on suspends only this map (rule R63).
            if let Some(controller) = self.controllers.get_mut(&map)
                && turn.attempt(Work::Map { map })
            {
                controller.run(turn, map);
                controller.plan(turn, map);
                self.last = map;
            }
        }
    }

    /// Drops the controller of a map after a panic in its turn, which may have left it inconsistent
    /// (rule R63). A later turn creates a new one.
    pub(crate) fn forget(&mut self, map: MapId) {
        self.controllers.remove(&map);
    }

    /// Creates controllers for new maps, and removes those of removed maps. A map is suspended after
    /// a panic in its turn or for a bad value, and gets a new controller when it continues (rules R63, R76).
    fn update_controllers(&mut self, turn: &mut impl Turn) {
        let mut maps = turn.view().maps();
        maps.retain(|&map| !turn.is_suspended(&Work::Map { map }));
        self.controllers
            .retain(|map, _| maps.binary_search(map).is_ok());
        for map in maps {
            let view = turn.view();
            if !self.controllers.contains_key(&map)
                && let Some(record) = view.map(map)
            {
                match check_map(view, &record.group) {
                    Ok(()) => {
                        _ = self
                            .controllers
                            .insert(map, Controller::new(view, record.clone()))
                    }
                    Err(bad) => turn.suspend(Work::Map { map }, bad),
                }
            }
        }
    }

    /// Returns the maps, beginning after the one that had the last turn. With a fixed order, one busy
    /// map could fill every batch, and the later ones would never get a turn.
    fn in_turn(&self) -> Vec<MapId> {
        let mut maps: Vec<MapId> = self.controllers.keys().copied().collect();
        let first = maps.partition_point(|map| *map <= self.last);
        maps.rotate_left(first);
        maps
    }

    /// Passes a policy's answer to the controller that has asked, unless its map was removed since.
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

    /// Handles a change of a map or of its partitions, which the transaction `zxid` has made.
    fn map_changed(&mut self, zxid: Zxid, notice: &Notice) {
        let (Notice::Assigned { map, .. }
        | Notice::PartitionDescribed { map, .. }
        | Notice::PartitionsRemoved { map, .. }
        | Notice::MapChanged { map }) = *notice
        else {
            return;
        };
        // A controller that is created later examines all partitions anyway.
        let Some(controller) = self.controllers.get_mut(&map) else {
            return;
        };
        match *notice {
            // A client has changed a partition's weights, its pin or another input of the policy.
            Notice::PartitionDescribed { partition, .. } => {
                controller.agenda.due.insert(partition);
                controller.planner.changed_by(zxid, "request");
            }
            Notice::MapChanged { .. } => {
                // The next turn compares the records, once for all changes.
                controller.is_record_outdated = true;
                controller.planner.changed_by(zxid, "request");
            }
            Notice::PartitionsRemoved { ref partitions, .. } => {
                partitions
                    .iter()
                    .for_each(|it| controller.forget_partition(*it));
            }
            // The examination finds the next deadline, and whether the partition needs a plan.
            Notice::Assigned { partition, .. } => {
                controller.agenda.due.insert(partition);
            }
            _ => {}
        }
    }

    /// Copies the note of a group's declined partitions again, if `path` is that note. The next plan
    /// must move those partitions away, or may give them to their members again.
    fn declines_changed(&mut self, view: &impl View, zxid: Zxid, path: &str) {
        let group = path
            .strip_prefix(GROUPS)
            .and_then(|below| below.split('/').nth(1));
        let group = group.filter(|group| path == declined_path(group));
        if let Some((map, record)) = group.and_then(|group| view.map_of(group))
            && let Some(controller) = self.controllers.get_mut(&map)
        {
            // A panic here would stop the server. The next turn checks the map instead.
            let Ok(declined) = requests::declines::read(view, &record.group) else {
                return self.forget(map);
            };
            // A decline makes the catch-up of its partition more urgent.
            let partitions = declined.iter().map(|it| it.partition);
            let urgent = partitions.filter(|it| controller.outcomes.catching_up.contains_key(it));
            controller.agenda.due.extend(urgent);
            controller.declined = declined;
            controller.planner.changed_by(zxid, "member");
        }
    }

    /// Handles a changed node, if it shows that a member has joined, gone or changed its state. Such a
    /// change writes no assignments, so only the examination of its partitions can cause a failover.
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
            controller.agenda.unlisted.add_held_by(MemberIndex(number));
        }
        // A member that has missed a deadline is avoided only while another one is healthy. So this
        // change can decide whether partitions on other members wait for their late replicas.
        controller.agenda.due.extend(&controller.outcomes.lagging);
        controller
            .loads
            .member_changed(member, view.incarnation(group, member));
        // A panic here would stop the server. The next turn checks the map instead.
        let Ok(pause) = avoided_until(view, group, member) else {
            return self.forget(map);
        };
        controller
            .pauses
            .extend(pause.map(|until| (until, member.to_owned())));
        controller.planner.changed_by(zxid, "member");
    }

    /// Returns whether a map waits for a time on the log clock. The leader then logs that clock from
    /// time to time, so that an election does not prolong the wait.
    pub(crate) fn have_deadline(&self) -> bool {
        self.controllers.values().any(Controller::has_deadline)
    }

    /// Returns when a controller has work if no input arrives before. `tick_of` converts log times.
    pub(crate) fn timeout(
        &self,
        now: Tick,
        tick_of: impl Fn(LogTime) -> Option<Tick>,
    ) -> Option<Tick> {
        let due = |controller: &Controller| {
            let later = controller.agenda.next_time().and_then(&tick_of);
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
            // A time that has passed waits for something else, such as room in a batch. It must not
            // hide a later one, or make the leader spin.
            times.into_iter().flatten().filter(|due| *due > now).min()
        };
        self.controllers.values().filter_map(due).min()
    }

    /// Returns whether a controller has work now.
    pub(crate) fn are_ready(&self) -> bool {
        self.controllers.values().any(Controller::has_work)
    }
}

/// Returns the group and the member of a node below a group's `members` or `live`.
fn member_of_path(path: &str) -> Option<(&str, &str)> {
    member_of_live_path(path).or_else(|| member_of_record_path(path))
}
