//! The kernel's own plan, for a map without a policy or whose policy fails. It gives partitions
//! that lack an owner or a replica, and those of draining members, to the members with the fewest.
//! A pinned partition moves to its pin. Nothing else moves (rule R37).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{MapRecord, MemberIndex, MoveReason, PartitionId, PartitionRecord};
use folkmoot_proto::{LogTime, MapId};

use super::plan::{Plan, Planned, Target};
use super::roster::{MemberCache, MemberView};
use crate::state::View;

/// Returns the kernel's own plan. With `unowned_only`, it covers only partitions without an owner;
/// draining members and missing replicas wait.
pub(super) fn plan(
    view: &impl View,
    (map, record): (MapId, &MapRecord),
    roster: &mut MemberCache,
    now: LogTime,
    unowned_only: bool,
) -> Plan {
    let facts = roster.all(view, record).clone();
    let takers = facts.iter().filter(|(_, taker)| taker.accepts_partitions());
    let takers = takers.map(|(member, taker)| {
        let count = view.held_by(map, *member).len();
        (*member, taker.zone(), count)
    });
    let mut counts = Counts::new(takers);
    let mut plan = Plan::new();
    for partition in view.partitions(map) {
        let Some(stored) = view.partition(map, partition) else {
            continue;
        };
        let target = target((record, stored), &facts, now, &mut counts, unowned_only);
        plan.extend(target.map(|target| planned(partition, target)));
    }
    plan
}

fn planned(partition: PartitionId, target: Target) -> Planned {
    Planned {
        partition,
        target,
        priority: 0,
        explanation: "planned by the kernel".to_owned(),
    }
}

fn target(
    (map, partition): (&MapRecord, &PartitionRecord),
    facts: &BTreeMap<MemberIndex, MemberView>,
    now: LogTime,
    counts: &mut Counts<'_>,
    unowned_only: bool,
) -> Option<Target> {
    let assignment = &partition.assignment;
    if assignment.movement.is_some() {
        return None;
    }
    let owner = assignment.owner;
    let lives = |member: MemberIndex| facts.get(&member).and_then(|facts| facts.incarnation);
    let owns = owner.is_some_and(|owner| lives(owner.member) == Some(owner.incarnation));
    let had = assignment.replicas.iter().map(|replica| replica.member);
    let had: Vec<MemberIndex> = had.chain(owner.map(|owner| owner.member)).collect();
    let awaited = |member: &MemberIndex| {
        let facts = facts.get(member);
        facts.is_some_and(|facts| facts.lives() || facts.is_within_offline_delay(now))
    };
    if !owns && had.iter().any(awaited) {
        return None;
    }
    let drains = |member: MemberIndex| facts.get(&member).is_some_and(|facts| facts.draining);
    let keeps = |member: &MemberIndex| lives(*member).is_some() && !drains(*member);
    let leader = owner
        .map(|owner| owner.member)
        .filter(|member| owns && keeps(member));
    let mut members: Vec<MemberIndex> = leader.into_iter().collect();
    let followers = had.iter().filter(|member| keeps(member));
    for member in followers {
        if !members.contains(member) {
            members.push(*member);
        }
    }
    let wanted = map.config.replicas as usize;
    let waits = had
        .iter()
        .filter(|member| !keeps(member) && !drains(**member) && awaited(member));
    let waits = waits.count();
    let wanted = wanted.saturating_sub(waits).max(1);
    let reason = match (owns, owner.is_some_and(|owner| drains(owner.member))) {
        (false, _) => MoveReason::Recovery,
        (true, true) => MoveReason::Drain,
        (true, false) => MoveReason::Balance,
    };
    if unowned_only && reason != MoveReason::Recovery {
        return None;
    }
    members.truncate(wanted);
    while members.len() < wanted {
        let Some(member) = fewest(facts, partition, &members, counts) else {
            break;
        };
        counts.add(member);
        members.push(member);
    }
    if let Some(pin) = partition.spec.pin.filter(|pin| lives(*pin).is_some()) {
        let takes = facts.get(&pin).is_some_and(MemberView::accepts_partitions);
        if !takes && !had.contains(&pin) {
            // The partition must be on the pinned member, which accepts none at the moment.
            return None;
        }
        members.retain(|member| *member != pin);
        members.insert(0, pin);
        members.truncate(wanted);
    }
    // Offline members that may return keep their places.
    let has = |member: &&MemberIndex| lives(**member).is_some() || !awaited(member);
    let mut unchanged: Vec<MemberIndex> = had.iter().filter(has).copied().collect();
    unchanged.sort_unstable();
    unchanged.dedup();
    let mut sorted = members.clone();
    sorted.sort_unstable();
    if members.is_empty() || (owns && leader == members.first().copied() && sorted == unchanged) {
        return None;
    }
    let incarnations: Option<Vec<_>> = members.iter().map(|member| lives(*member)).collect();
    Some(Target {
        incarnations: incarnations?,
        replicas: members.len() + waits,
        members,
        owner,
        reason,
    })
}

/// The number of replicas on each member that accepts partitions.
struct Counts<'a> {
    /// Fewest replicas first.
    by_count: BTreeSet<(usize, MemberIndex)>,
    by_member: BTreeMap<MemberIndex, usize>,
    zones: BTreeSet<&'a str>,
}

impl<'a> Counts<'a> {
    fn new(takers: impl Iterator<Item = (MemberIndex, &'a str, usize)>) -> Self {
        let mut counts = Self {
            by_count: BTreeSet::new(),
            by_member: BTreeMap::new(),
            zones: BTreeSet::new(),
        };
        for (member, zone, count) in takers {
            counts.by_count.insert((count, member));
            counts.by_member.insert(member, count);
            counts.zones.insert(zone);
        }
        counts
    }

    fn add(&mut self, member: MemberIndex) {
        if let Some(count) = self.by_member.get_mut(&member) {
            self.by_count.remove(&(*count, member));
            *count += 1;
            self.by_count.insert((*count, member));
        }
    }
}

/// Returns the member with the fewest replicas that can have the partition, in a zone without a
/// replica if there is one.
fn fewest(
    facts: &BTreeMap<MemberIndex, MemberView>,
    partition: &PartitionRecord,
    members: &[MemberIndex],
    counts: &Counts<'_>,
) -> Option<MemberIndex> {
    let zone = |member: &MemberIndex| facts.get(member).map_or("", MemberView::zone);
    let zones: Vec<&str> = members.iter().map(zone).collect();
    let allowed = |member: &MemberIndex| {
        partition.spec.allowed.is_empty() || partition.spec.allowed.binary_search(member).is_ok()
    };
    let has_room = |member: &MemberIndex, count: usize| {
        let capacity = facts.get(member).and_then(|facts| facts.capacity.first());
        let weight = partition.spec.weights.first().copied().unwrap_or(1);
        capacity.is_none_or(|capacity| (count as u64 + 1).saturating_mul(weight) <= *capacity)
    };
    let mut in_same_zone = None;
    for (count, member) in &counts.by_count {
        if !allowed(member) || members.contains(member) || !has_room(member, *count) {
            continue;
        }
        if !zones.contains(&zone(member)) {
            return Some(*member);
        }
        if in_same_zone.is_none() {
            in_same_zone = Some(*member);
            if counts.zones.iter().all(|zone| zones.contains(zone)) {
                break;
            }
        }
    }
    in_same_zone
}
