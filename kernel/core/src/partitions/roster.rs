//! The state of a map's members, on which steps and plans are based.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::group::{live_path, members_path};
use folkmoot_proto::partition::{
    Assignment, MapRecord, MemberIndex, Move, MoveReason, PartitionId, PartitionRecord, Replica,
};
use folkmoot_proto::{LogTime, MapId, Zxid};

use super::assignment::replica_on;
use super::fallback::Counts;
use super::invariants::MemberFacts;
use super::{decliners, stalls};
use crate::mutation::{self, Mutation};
use crate::state::View;
use crate::transaction::failures::Conduct;
use crate::transaction::groups::StoredMember;

/// The state of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MemberView {
    pub(super) name: String,
    /// Its incarnation, if it is alive (rule R34).
    pub(super) incarnation: Option<Zxid>,
    /// Whether it must give up its partitions. This is an operator's decision, and does not depend
    /// on whether it is alive (rule R38).
    pub(super) draining: bool,
    /// Whether it gets no new partitions, because it is suspect, reports itself unhealthy, is avoided
    /// after a failure, or an operator has cordoned it (rule R41).
    pub(super) cordoned: bool,
    /// Whether it restarts so often that nothing waits for it.
    pub(super) flaps: bool,
    pub(super) conduct: Conduct,
    /// If it is offline, the time until which its partitions wait for it (rule R38).
    pub(super) offline_until: Option<LogTime>,
    /// The time until which a former incarnation may still rely on its lease (rule R34).
    pub(super) fenced_until: Option<LogTime>,
    /// Its zone, outermost part first.
    pub(super) zone: String,
    /// Its capacities; empty if it has no limit.
    pub(super) capacity: Vec<u64>,
    /// The timeout of its session, in milliseconds.
    pub(super) timeout_ms: u32,
}

impl MemberView {
    pub(super) fn lives(&self) -> bool {
        self.incarnation.is_some()
    }

    /// Returns whether its partitions wait for it at `now`.
    pub(super) fn is_within_offline_delay(&self, now: LogTime) -> bool {
        let awaited = self.offline_until.is_some_and(|until| until > now);
        awaited && !self.lives() && !self.flaps && !mutation::is_on(Mutation::NoOfflineDelay)
    }

    /// Returns whether its replica has data from before this move, even if it is not ready: the member has
    /// returned meanwhile, or lags beside the move. Beside a recovery, late members prepare empty ones.
    pub(super) fn catches_up(&self, movement: &Move, replica: &Replica) -> bool {
        let is_beside = !movement.target.contains(&replica.member);
        let has_data = movement.id < replica.incarnation
            || (is_beside && movement.reason != MoveReason::Recovery);
        has_data && self.lives() && !self.flaps && !mutation::is_on(Mutation::DropReturned)
    }

    pub(super) fn accepts_partitions(&self) -> bool {
        let cordoned = self.cordoned && !mutation::is_on(Mutation::SuspectGetsPartitions);
        self.lives() && !self.draining && !cordoned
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
    /// Whether a member without recent failures accepts partitions.
    has_healthy: Option<bool>,
    /// The members that could take the place of one that does not catch up, and the room of each.
    spare: Option<Vec<(MemberIndex, Vec<u64>)>>,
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
        roster.late = stalls::late_members(view, (map, record), roster.all(view, record), now);
        for (member, facts) in &mut roster.facts {
            facts.cordoned |= roster.late.contains(member);
        }
        roster.decliners = decliners::for_plan(view, (map, record), &roster.facts);
        roster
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
            facts.is_some_and(|it| it.lives() || it.is_within_offline_delay(now))
                && !self.decliners(partition).contains(&replica.member)
        };
        let present = &record.assignment.replicas;
        record.spec.frozen && present.len() >= replicas as usize && present.iter().all(stays)
    }

    /// Reserves room for a partition on a healthy member, and returns false if there is none.
    /// One that has returned and has
    /// nothing ready yet does not count: after a restart of all members, each would replace the others.
    pub(super) fn reserve_spare(
        &mut self,
        view: &impl View,
        record: &MapRecord,
        (map, partition): (MapId, PartitionId),
    ) -> bool {
        if self.spare.is_none() {
            let is_spare = |(member, facts): &(&MemberIndex, &MemberView)| {
                let held = view.held_by(map, **member);
                let held = || {
                    held.iter()
                        .filter_map(|it| Some(&view.partition(map, *it)?.assignment))
                };
                let is_ready = |it: &Replica| it.ready && facts.incarnation == Some(it.incarnation);
                let mut moves = held().filter_map(|it| it.movement.as_ref());
                facts.accepts_partitions()
                    && facts.conduct.avoided_until().is_none()
                    && (held()
                        .filter_map(|it| replica_on(it, **member))
                        .any(is_ready)
                        || moves.all(|it| it.reason != MoveReason::Rejoin))
            };
            let all = self.all(view, record);
            let counts = Counts::room_only(view, map, all);
            let spare = all.iter().filter(is_spare);
            let spare = spare
                .map(|(member, _)| (*member, counts.room(*member)))
                .collect();
            self.spare = Some(spare);
            if self
                .spare
                .iter()
                .flatten()
                .any(|(_, room)| !room.is_empty())
            {
                // Earlier transactions have reserved room for those that wait for a plan.
                for (_, waiting) in view.partition_records(map) {
                    if waiting.assignment.replicas.is_empty() {
                        self.reserve(waiting);
                    }
                }
            }
        }
        view.partition(map, partition)
            .is_some_and(|it| self.reserve(it))
    }

    fn reserve(
        &mut self,
        PartitionRecord {
            spec, assignment, ..
        }: &PartitionRecord,
    ) -> bool {
        let pin = spec
            .pin
            .filter(|pin| self.facts.get(pin).is_some_and(MemberView::lives));
        let found = self.spare.iter_mut().flatten().find(|(member, room)| {
            replica_on(assignment, *member).is_none()
                && pin.is_none_or(|pin| pin == *member)
                && (spec.allowed.is_empty() || spec.allowed.contains(member))
                && spec
                    .weights
                    .iter()
                    .zip(room)
                    .all(|(weight, room)| weight <= room)
        });
        let Some((_, room)) = found else {
            return false;
        };
        for (room, weight) in room.iter_mut().zip(&spec.weights) {
            *room -= weight;
        }
        true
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
        let look_up = |name: &String| look_up(view, &map.group, name);
        self.facts.entry(member).or_insert_with(|| {
            let name = map.members.get(member.0 as usize);
            let name = name.filter(|name| !name.is_empty());
            let mut facts = name.map_or_else(MemberView::default, look_up);
            let is_healthy =
                |it: MemberView| it.accepts_partitions() && it.conduct.is_sound(view.log_time());
            let has_healthy = || {
                map.members
                    .iter()
                    .filter(|it| !it.is_empty())
                    .map(look_up)
                    .any(is_healthy)
            };
            // A member that may fail again is better than none.
            if facts.conduct.avoided_until().is_some()
                && *self.has_healthy.get_or_insert_with(has_healthy)
            {
                facts.cordoned = true;
                facts.flaps = facts.conduct.flaps() && !mutation::is_on(Mutation::AwaitFlapping);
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

fn look_up(view: &impl View, group: &str, name: &str) -> MemberView {
    let live = view.node(&format!("{}/{name}", live_path(group)));
    let session = live.and_then(|node| node.stat.ephemeral_owner);
    let timeout_ms = session.and_then(|session| view.session(session));
    let mut facts = MemberView {
        name: name.to_owned(),
        incarnation: live.map(|node| node.stat.czxid),
        timeout_ms: timeout_ms.map_or(0, |session| session.timeout_ms),
        ..MemberView::default()
    };
    let stored = StoredMember::at(view, &format!("{}/{name}", members_path(group)));
    let Some(StoredMember {
        record,
        conduct,
        cordoned,
        ..
    }) = stored
    else {
        return facts;
    };
    facts.conduct = conduct;
    facts.draining = record.draining;
    facts.cordoned = cordoned || record.suspect || !record.healthy;
    facts.offline_until = record.offline_until;
    facts.fenced_until = record.fenced_until;
    facts.zone = record.zone;
    facts.capacity = record.capacity;
    facts
}

/// Returns the end of a member's pause after a failure.
pub(super) fn avoided_until(view: &impl View, group: &str, name: &str) -> Option<LogTime> {
    let stored = StoredMember::at(view, &format!("{}/{name}", members_path(group)))?;
    stored.conduct.avoided_until()
}
