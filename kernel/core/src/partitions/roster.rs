//! The state of a map's members, on which steps and plans are based.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::group::live_path;
use folkmoot_proto::limits::MAP_DECLINED_MAX;
use folkmoot_proto::partition::{
    Assignment, MapRecord, MemberIndex, Move, OnLoss, Owner, PartitionId, PartitionRecord, Replica,
};
use folkmoot_proto::{LogTime, MapId, Zxid};

use super::assignment::holders;
use super::invariants::MemberFacts;
use super::moves::stalls;
use super::plan::decliners;
use super::readable::checked;
use super::requests::{declines, loss};
use super::transition::{Presence, Situation};
use crate::mutation::{self, Mutation};
use crate::state::kernel_nodes::BadNode;
use crate::state::{LEVEL_OF_CATCH_UPS, View};
use crate::transaction::failures::FailureHistory;
use crate::transaction::groups::StoredMember;

/// The state of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MemberView {
    pub(super) name: String,
    presence: Presence,
    pub(super) failure_history: FailureHistory,
    /// Its zone, outermost part first.
    pub(super) zone: String,
    /// Its capacities; empty if it has no limit.
    pub(super) capacity: Vec<u64>,
    /// The timeout of its session, in milliseconds.
    pub(super) timeout_ms: u32,
    /// Whether it gets no partition even if no other member can own that one. Unlike `cordoned`, this does
    /// not hold for a member that is only avoided or late.
    is_barred: bool,
}

impl core::ops::Deref for MemberView {
    type Target = Presence;

    fn deref(&self) -> &Presence {
        &self.presence
    }
}

impl MemberView {
    /// Returns whether it is absent, and keeps its places at `now`.
    pub(super) fn is_within_offline_delay(&self, now: LogTime) -> bool {
        self.awaited_until(now).is_some()
    }

    pub(super) fn accepts_partitions(&self) -> bool {
        let cordoned = self.cordoned && !mutation::is_on(Mutation::SuspectGetsPartitions);
        self.lives() && !self.draining && !cordoned
    }

    /// Returns whether it may get a partition without an owner that no other member can take (rule R41).
    pub(super) fn is_last_resort(&self) -> bool {
        self.lives() && !self.draining && !self.is_barred
    }

    /// Returns the outermost part of its zone. A member without one has a zone of its own.
    pub(super) fn zone(&self) -> &str {
        match self.zone.split('/').next() {
            None | Some("") => &self.name,
            Some(zone) => zone,
        }
    }
}

impl<'a> From<&'a MemberView> for MemberFacts<'a> {
    fn from(member: &'a MemberView) -> Self {
        Self {
            name: &member.name,
            zone: member.zone(),
            capacity: &member.capacity,
            lives: member.lives(),
            accepts_partitions: member.accepts_partitions(),
        }
    }
}

/// The members of a map as of one transaction, each looked up once.
#[derive(Debug, Default)]
pub(super) struct MemberCache {
    facts: BTreeMap<MemberIndex, MemberView>,
    /// The cluster's feature level at the last lookup.
    feature_level: u32,
    /// Whether a member without recent failures accepts partitions.
    has_healthy: Option<bool>,
    on_loss: Option<OnLoss>,
    /// The first bad value that a lookup has met. See [`MemberCache::check`].
    bad: Option<BadNode>,
    /// Only plans know these two: the members that must not have a partition, and those that are late.
    decliners: BTreeMap<PartitionId, Vec<MemberIndex>>,
    late: BTreeSet<MemberIndex>,
}

impl MemberCache {
    /// Looks up all members, as each plan sees them.
    pub(super) fn for_plan(
        view: &impl View,
        (map, record): (MapId, &MapRecord),
        now: LogTime,
    ) -> Self {
        let mut roster = Self::default();
        roster.late = stalls::late_members(view, map, record, roster.all(view, record), now);
        // A full note forgets failures, so a partition would return to a failing member immediately.
        let note = checked(declines::read(view, &record.group));
        let forgets_failures = note.iter().filter(|it| it.failed).count() >= MAP_DECLINED_MAX;
        for (member, facts) in &mut roster.facts {
            facts.is_barred |= forgets_failures && facts.is_avoided;
            facts.presence.cordoned |= roster.late.contains(member);
        }
        roster.decliners = decliners::for_plan(view, map, record, &roster.facts);
        roster
    }

    /// Checks that no lookup has met a bad value. A lookup returns a placeholder for one, on which nothing
    /// may be decided. A request cannot afford to check all members first, as a controller does (rule R76).
    pub(super) fn check(&self) -> Result<(), BadNode> {
        self.bad.clone().map_or(Ok(()), Err)
    }

    pub(super) fn decliners(&self, partition: PartitionId) -> &[MemberIndex] {
        self.decliners.get(&partition).map_or(&[], Vec::as_slice)
    }

    /// Returns the id of a move that only late members can complete, while its partition has no owner.
    pub(super) fn stalled(&self, assignment: &Assignment, now: LogTime) -> Option<Zxid> {
        let movement = assignment.movement.as_ref()?;
        let is_late = |member| self.late.contains(&member);
        (stalls::may_stall(movement)
            && stalls::waits_only_for(assignment, &self.facts, now, is_late))
        .then_some(movement.id)
    }

    /// Returns whether a partition is frozen, and has nothing to repair or drain.
    pub(super) fn is_frozen(
        &self,
        (partition, record): (PartitionId, &PartitionRecord),
        replicas: u32,
        now: LogTime,
    ) -> bool {
        let stays = |replica: &Replica| {
            let facts = self.facts.get(&replica.member).filter(|it| !it.draining);
            facts.is_some_and(|it| it.has_place(&record.assignment, replica, now))
                && !self.decliners(partition).contains(&replica.member)
        };
        let present = &record.assignment.replicas;
        record.spec.frozen && present.len() >= replicas as usize && present.iter().all(stays)
    }

    /// Returns whether a move keeps other moves away from a partition. So does a catch-up that is not
    /// scheduled, unless its members have all missed their deadline: they could never be replaced.
    ///
    /// For this and the next function, the partition's members must have been looked up.
    pub(super) fn is_moving(&self, assignment: &Assignment, now: LogTime) -> bool {
        assignment.movement.as_ref().is_some_and(|movement| {
            !movement.is_catch_up()
                || (!self.schedules_copies(assignment) && self.awaits_replica(assignment, now))
        })
    }

    /// Returns whether a partition has an owner and no move, and waits for an outdated replica (rule R88).
    pub(super) fn catches_up(&self, assignment: &Assignment, now: LogTime) -> bool {
        assignment.movement.as_ref().is_none_or(Move::is_catch_up)
            && self.awaits_replica(assignment, now)
            && self.schedules_copies(assignment)
    }

    fn schedules_copies(&self, assignment: &Assignment) -> bool {
        let is_valid = |owner: Owner| {
            let live = self.facts.get(&owner.member).and_then(|it| it.incarnation);
            live == Some(owner.incarnation)
        };
        self.feature_level >= LEVEL_OF_CATCH_UPS && assignment.owner.is_some_and(is_valid)
    }

    /// Returns whether a live member has a replica that is not ready, and still has its place.
    fn awaits_replica(&self, assignment: &Assignment, now: LogTime) -> bool {
        let is_awaited = |replica: &Replica| {
            let facts = self.facts.get(&replica.member).filter(|it| it.lives());
            !replica.is_ready() && facts.is_some_and(|it| it.has_place(assignment, replica, now))
        };
        assignment.replicas.iter().any(is_awaited)
    }

    /// Looks up the facts about a partition's members, and about `others`.
    pub(super) fn situation<'a>(
        &mut self,
        view: &impl View,
        map: &'a MapRecord,
        assignment: &Assignment,
        others: &[MemberIndex],
        zxid: Zxid,
        now: LogTime,
    ) -> Situation<'a> {
        let members = holders(assignment)
            .into_iter()
            .chain(others.iter().copied());
        Situation {
            members: members
                .map(|it| (it, self.member(view, map, it).presence))
                .collect(),
            on_loss: *self.on_loss.get_or_insert_with(|| {
                loss::setting(view, &map.group).unwrap_or_else(|bad| {
                    self.bad.get_or_insert(bad);
                    OnLoss::Wait
                })
            }),
            config: &map.config,
            data: map.data,
            feature_level: view.feature_level(),
            zxid,
            now,
        }
    }

    /// Returns the members that were looked up.
    pub(super) fn known(&self) -> &BTreeMap<MemberIndex, MemberView> {
        &self.facts
    }

    /// Returns the state of a member, which is empty for a number that is not in use.
    pub(super) fn member(
        &mut self,
        view: &impl View,
        map: &MapRecord,
        member: MemberIndex,
    ) -> &MemberView {
        self.feature_level = view.feature_level();
        let mut look_up = |name: &String| {
            look_up(view, &map.group, name).unwrap_or_else(|bad| {
                self.bad.get_or_insert(bad);
                MemberView::default()
            })
        };
        self.facts.entry(member).or_insert_with(|| {
            let name = map.members.get(member.0 as usize);
            let name = name.filter(|name| !name.is_empty());
            let mut facts = name.map_or_else(MemberView::default, &mut look_up);
            let is_healthy = |it: MemberView| {
                it.accepts_partitions() && it.failure_history.is_sound(view.log_time())
            };
            let has_healthy = || {
                map.members
                    .iter()
                    .filter(|it| !it.is_empty())
                    .map(look_up)
                    .any(is_healthy)
            };
            // A member that may fail again is better than none.
            if facts.has_failed && *self.has_healthy.get_or_insert_with(has_healthy) {
                (facts.presence.cordoned, facts.presence.is_avoided) = (true, true);
                facts.presence.flaps =
                    facts.failure_history.flaps() && !mutation::is_on(Mutation::AwaitFlapping);
            }
            facts
        })
    }

    /// Returns all members that have a name, by number.
    pub(super) fn all(
        &mut self,
        view: &impl View,
        map: &MapRecord,
    ) -> &BTreeMap<MemberIndex, MemberView> {
        for (number, name) in (0..).zip(&map.members) {
            if !name.is_empty() {
                self.member(view, map, MemberIndex(number));
            }
        }
        &self.facts
    }
}

fn look_up(view: &impl View, group: &str, name: &str) -> Result<MemberView, BadNode> {
    let live = view.node(&format!("{}/{name}", live_path(group)));
    let session = live.and_then(|node| node.stat.ephemeral_owner);
    let timeout_ms = session.and_then(|session| view.session(session));
    let mut facts = MemberView {
        name: name.to_owned(),
        presence: Presence {
            incarnation: live.map(|node| node.stat.czxid),
            has_left: live.is_none(),
            ..Presence::default()
        },
        timeout_ms: timeout_ms.map_or(0, |session| session.timeout_ms),
        ..MemberView::default()
    };
    let stored = StoredMember::read(view, group, name)?;
    let Some(StoredMember {
        record,
        failure_history,
        cordoned,
        ..
    }) = stored
    else {
        return Ok(facts);
    };
    facts.failure_history = failure_history;
    facts.is_barred = cordoned || record.suspect || !record.healthy;
    facts.presence = Presence {
        changed: failure_history.changed.unwrap_or_default(),
        draining: record.draining,
        has_left: record.why == "left",
        cordoned: facts.is_barred,
        has_failed: failure_history.avoided_until().is_some(),
        restart_delay_ms: record.restart_delay_ms,
        offline_until: record.offline_until,
        fenced_until: record.fenced_until,
        ..facts.presence
    };
    facts.zone = record.zone;
    facts.capacity = record.capacity;
    Ok(facts)
}

/// Returns the end of a member's pause after a failure.
pub(super) fn avoided_until(
    view: &impl View,
    group: &str,
    name: &str,
) -> Result<Option<LogTime>, BadNode> {
    let stored = StoredMember::read(view, group, name)?;
    Ok(stored.and_then(|stored| stored.failure_history.avoided_until()))
}
