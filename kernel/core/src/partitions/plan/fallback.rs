//! The kernel's own plan, for a map without a policy or whose policy fails. It gives partitions
//! that lack an owner or a replica, and those of draining members, to the members with the fewest.
//! A pinned partition moves to its pin. Nothing else moves (rule R37).

use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::partition::{MapRecord, MemberIndex, PartitionId, PartitionRecord};
use folkmoot_proto::{LogTime, MapId, Zxid};

use super::counts::Counts;
use super::{Plan, Planned, Target};
use crate::partitions::VISITS_PER_TURN;
use crate::partitions::assignment::{holders, replica_on};
use crate::partitions::moves::urgency::{Members, ReplicaCensus};
use crate::partitions::roster::{MemberCache, MemberView};
use crate::partitions::walks::Walk;
use crate::state::View;

/// Returns the kernel's whole plan at once, in the order of partitions.
pub(in crate::partitions) fn plan(
    view: &impl View,
    (map, record): (MapId, &MapRecord),
    roster: &mut MemberCache,
    now: LogTime,
) -> Plan {
    // A copy of a map has no zxid, and nothing changes meanwhile.
    let mut own = OwnPlan::new(roster.all(view, record), (Zxid(u64::MAX), now), false);
    while !own.advance(
        map,
        Members {
            view,
            record,
            roster,
        },
    ) {}
    own.plan.sort_by_key(|it| it.partition);
    own.plan
}

/// The kernel's own plan, while it is made. It first counts the replicas of each member, and then plans.
#[derive(Debug)]
pub(in crate::partitions) struct OwnPlan {
    /// Whether it covers only partitions without an owner. Draining members and missing replicas then wait.
    pub(super) unowned_only: bool,
    pub(in crate::partitions) plan: Plan,
    /// Whether it has left out partitions that move, or are newer than its view of the members.
    pub(super) left_out: bool,
    facts: BTreeMap<MemberIndex, MemberView>,
    began: Zxid,
    now: LogTime,
    counting: Walk,
    counts: Counts,
    unowned: VecDeque<PartitionId>,
    owned: VecDeque<PartitionId>,
}

impl OwnPlan {
    pub(in crate::partitions) fn new(
        facts: &BTreeMap<MemberIndex, MemberView>,
        (began, now): (Zxid, LogTime),
        unowned_only: bool,
    ) -> Self {
        Self {
            unowned_only,
            plan: Plan::new(),
            left_out: false,
            facts: facts.clone(),
            began,
            now,
            counting: Walk::START,
            counts: Counts::empty(facts),
            unowned: VecDeque::new(),
            owned: VecDeque::new(),
        }
    }

    /// Does the work of one turn. Returns whether the plan is complete.
    pub(in crate::partitions) fn advance(
        &mut self,
        map: MapId,
        mut members: Members<'_, impl View>,
    ) -> bool {
        let view = members.view;
        for (partition, stored) in self.counting.advance(view, map, VISITS_PER_TURN) {
            let assignment = &stored.assignment;
            for member in holders(assignment) {
                self.counts.add(member);
                self.counts.carry(member, &stored.spec);
            }
            let is_moving = members.is_moving(assignment);
            self.left_out |= is_moving;
            if !is_moving || members.roster.stalled(assignment, self.now).is_some() {
                match members.owner(assignment) {
                    None => self.unowned.push_back(partition),
                    Some(_) if self.unowned_only => {}
                    Some(_) => self.owned.push_back(partition),
                }
            }
        }
        if !self.counting.has_ended() {
            return false;
        }
        for done in 0..VISITS_PER_TURN {
            // Partitions without an owner come first, because the room may not suffice for all.
            let Some(partition) = self.unowned.pop_front().or_else(|| self.owned.pop_front())
            else {
                return true;
            };
            crate::state::progress::report(done);
            let Some(stored) = view
                .partition(map, partition)
                .filter(|it| it.changed <= self.began)
            else {
                self.left_out = true;
                continue;
            };
            let standing = members.standing((partition, &stored.assignment), self.now);
            let target = target(
                &mut members,
                (stored, &standing),
                &self.facts,
                &mut self.counts,
            );
            self.plan
                .extend(target.map(|target| planned(partition, target)));
        }
        false
    }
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
    all: &mut Members<'_, impl View>,
    (partition, standing): (&PartitionRecord, &ReplicaCensus),
    facts: &BTreeMap<MemberIndex, MemberView>,
    counts: &mut Counts,
) -> Option<Target> {
    let (spec, assignment) = (&partition.spec, &partition.assignment);
    let lives = |member: &MemberIndex| facts.get(member).and_then(|facts| facts.incarnation);
    let is_new = |member: &MemberIndex| replica_on(assignment, *member).is_none();
    let wanted = all.record.config.replicas as usize;
    let wanted = wanted.saturating_sub(standing.awaited).max(1);
    let mut members = standing.staying.clone();
    if let Some(pin) = spec.pin.filter(|pin| lives(pin).is_some()) {
        if is_new(&pin) && !counts.has_room(pin, spec) {
            // The partition must be on the pinned member, which cannot take it at the moment.
            return None;
        }
        members.retain(|member| *member != pin);
        members.insert(0, pin);
    }
    members.truncate(wanted);
    while members.len() < wanted {
        let Some(member) = fewest(facts, (partition, standing), &members, counts) else {
            break;
        };
        members.push(member);
    }
    let (class, members) = all.admit(standing, (&members, &spec.allowed))?;
    for member in members.iter().filter(|member| is_new(member)) {
        counts.add(*member);
        counts.carry(*member, spec);
    }
    Some(Target {
        incarnations: members.iter().filter_map(lives).collect(),
        replicas: members.len() + standing.awaited,
        members,
        owner: assignment.owner,
        class,
        stalled: standing.stalled,
    })
}

/// Returns the member with the fewest replicas that can have the partition, in a zone without a
/// replica if there is one.
fn fewest(
    facts: &BTreeMap<MemberIndex, MemberView>,
    (partition, standing): (&PartitionRecord, &ReplicaCensus),
    members: &[MemberIndex],
    counts: &Counts,
) -> Option<MemberIndex> {
    let zone = |member: &MemberIndex| facts.get(member).map_or("", MemberView::zone);
    let zones: Vec<&str> = members.iter().map(zone).collect();
    let allowed = |member: &MemberIndex| {
        partition.spec.allowed.is_empty() || partition.spec.allowed.binary_search(member).is_ok()
    };
    let mut in_same_zone = None;
    for (_, member) in &counts.by_count {
        if !allowed(member)
            || members.contains(member)
            || standing.decliners.contains(member)
            || !counts.has_room(*member, &partition.spec)
        {
            continue;
        }
        if !zones.contains(&zone(member)) {
            return Some(*member);
        }
        if in_same_zone.is_none() {
            in_same_zone = Some(*member);
            if counts
                .zones
                .iter()
                .all(|zone| zones.contains(&zone.as_str()))
            {
                break;
            }
        }
    }
    in_same_zone
}
