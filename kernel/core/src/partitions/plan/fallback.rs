//! The *fallback*: the kernel's own plan, for a map without a policy or whose policy fails (rule R37).
//!
//! It gives partitions that lack an owner or a replica, and those of draining members, to the members with the
//! fewest replicas. A partition that an operator has *pinned* to a member moves to that member. Nothing else
//! moves. For a large map, the plan takes several of the leader's turns (rule R68).
//!
//! - The *census* of a partition sorts its replicas by the states of their members. A *staying* member is
//!   alive and keeps its replica. An *awaited* one is absent, and keeps its place until its offline delay ends.
//! - A *decliner* has failed at the partition or has given it back, and must not get it (rule R41).
//! - A move has *stalled* if its partition has no owner, and waits only for members that do not get ready.
//! - A *target* is the list of members that a partition should move to, with its next owner first.

use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::partition::{
    MapRecord, MemberIndex, PartitionId, PartitionRecord, PartitionSpec,
};
use folkmoot_proto::{LogTime, MapId, Zxid};

use super::counts::Counts;
use super::{Plan, Planned, Target};
use crate::partitions::VISITS_PER_TURN;
use crate::partitions::assignment::{holders, replica_on};
use crate::partitions::moves::urgency::{Members, ReplicaCensus};
use crate::partitions::roster::{MemberCache, MemberView};
use crate::partitions::walks::Walk;
use crate::state::{View, progress};

/// Returns the whole plan in one turn, in the order of partitions. It serves previews and comparisons, which
/// show a plan and do not carry it out.
pub(super) fn plan(
    view: &impl View,
    map: MapId,
    record: &MapRecord,
    roster: &mut MemberCache,
    now: LogTime,
) -> Plan {
    // No partition changes during this call. The view's own zxid would not do: a comparison plans on a copy
    // of the map that has none, so all partitions would seem newer than the plan, and be left out.
    let began = Zxid(u64::MAX);
    let mut fallback = FallbackPlan::new(roster.all(view, record), began, now, Scope::All);
    let mut members = Members {
        view,
        record,
        roster,
    };
    while !fallback.advance(map, &mut members) {}
    fallback.plan.sort_by_key(|it| it.partition);
    fallback.plan
}

/// The partitions that the fallback plans for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// Only those without an owner, while the policy is slow or failing. Repairs and drains wait for it.
    Unowned,
    /// All of them, because the map has no policy, or the policy is stopped.
    All,
}

/// The fallback's plan, while it is made. It first counts the replicas of each member, and then plans.
#[derive(Debug)]
pub(super) struct FallbackPlan {
    pub(super) scope: Scope,
    /// The moves so far.
    pub(super) plan: Plan,
    /// Whether it has met partitions that were moving, or have changed since it began. They can need another
    /// plan later.
    pub(super) left_out: bool,
    /// The members when it began.
    facts: BTreeMap<MemberIndex, MemberView>,
    /// The last transaction when it began.
    began: Zxid,
    now: LogTime,
    /// The position of the count among the map's partitions.
    counting: Walk,
    counts: Counts,
    /// The partitions without a valid owner that are counted, and not planned yet.
    unowned: VecDeque<PartitionId>,
    /// The same for those with an owner.
    owned: VecDeque<PartitionId>,
}

impl FallbackPlan {
    /// Begins a plan for the members `facts`, as they are after the transaction `began`.
    pub(super) fn new(
        facts: &BTreeMap<MemberIndex, MemberView>,
        began: Zxid,
        now: LogTime,
        scope: Scope,
    ) -> Self {
        Self {
            scope,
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
    pub(super) fn advance(&mut self, map: MapId, members: &mut Members<'_, impl View>) -> bool {
        self.count_replicas(map, members);
        // With a partial count, a full member could seem empty, and get more than its capacity.
        self.counting.has_ended() && self.plan_partitions(map, members)
    }

    /// Counts the replicas of the next partitions, if any are left, and queues the partitions to plan for.
    fn count_replicas(&mut self, map: MapId, members: &mut Members<'_, impl View>) {
        for (partition, stored) in self.counting.advance(members.view, map, VISITS_PER_TURN) {
            let assignment = &stored.assignment;
            // A moving partition counts at its source and at its target, because it uses both.
            for member in holders(assignment) {
                self.counts.add_replica(member, &stored.spec);
            }
            if members.is_moving(assignment) {
                self.left_out = true;
                // A partition has only one move at a time. But a stalled move can get other members, or
                // the partition would have no owner until the prepare timeout, which can be hours.
                if members.roster.stalled(assignment, self.now).is_none() {
                    continue;
                }
            }
            if members.owner(assignment).is_none() {
                self.unowned.push_back(partition);
            } else if self.scope == Scope::All {
                self.owned.push_back(partition);
            }
        }
    }

    /// Plans for as many queued partitions as one turn allows. Returns whether it has found the queues empty.
    fn plan_partitions(&mut self, map: MapId, members: &mut Members<'_, impl View>) -> bool {
        assert!(
            self.scope == Scope::All || self.owned.is_empty(),
            "the fallback for map {map} would move owned partitions in place of the policy"
        );
        let view = members.view;
        for done in 0..VISITS_PER_TURN {
            // Partitions without an owner come first, because the capacity may not suffice for all.
            let Some(partition) = self.unowned.pop_front().or_else(|| self.owned.pop_front())
            else {
                return true;
            };
            // Without signs of progress, a long turn counts as a stall, and costs the leadership.
            progress::report(done);
            // If a partition has changed since the plan began, its owner can have joined since, and would
            // seem absent in `facts`. The plan would then take the partition from a healthy owner.
            let stored = view.partition(map, partition);
            let Some(stored) = stored.filter(|it| it.changed <= self.began) else {
                self.left_out = true;
                continue;
            };
            let census = members.census(partition, &stored.assignment, self.now);
            self.left_out |= census.catches_up;
            if let Some(target) = self.target(members, stored, &census) {
                assert!(
                    !census.waits,
                    "the fallback moves partition {partition}, which waits for the member with its data"
                );
                self.plan.push(Planned {
                    partition,
                    target,
                    priority: 0,
                    explanation: "planned by the kernel".to_owned(),
                });
            }
        }
        false
    }

    /// Returns the target of one partition, and counts its new replicas, so that the next partitions go to
    /// other members. Returns none if the partition need not move, or cannot.
    fn target(
        &mut self,
        members: &mut Members<'_, impl View>,
        stored: &PartitionRecord,
        census: &ReplicaCensus,
    ) -> Option<Target> {
        let spec = &stored.spec;
        let assignment = &stored.assignment;
        let incarnation = |member: &MemberIndex| self.facts.get(member)?.incarnation;
        let is_new = |member: &MemberIndex| replica_on(assignment, *member).is_none();
        // Awaited members keep their places, or each restart would copy their data elsewhere (rule R38).
        // But even if they hold all places, the partition needs one live member as its owner.
        let configured = members.record.config.replicas as usize;
        let wanted = configured.saturating_sub(census.awaited).max(1);
        let mut chosen = census.staying.clone();
        // A pin counts only while its member is alive. Otherwise, the partition would have no owner.
        if let Some(pin) = spec.pin.filter(|pin| incarnation(pin).is_some()) {
            if is_new(&pin) && !self.counts.can_take(pin, spec) {
                // No other member may own the partition, and this one cannot take it at the moment.
                return None;
            }
            chosen.retain(|member| *member != pin);
            chosen.insert(0, pin);
        }
        // The pin can have added a member, and an operator can have lowered the number of replicas.
        chosen.truncate(wanted);
        // If too few members can take the partition, some replicas are better than none.
        while chosen.len() < wanted
            && !census.catches_up
            && let Some(member) = self.emptiest_member(spec, census, &chosen)
        {
            chosen.push(member);
        }
        // The rule that admits the moves of policies also decides here whether this is a move, how urgent it
        // is, and which part of it may begin.
        let (class, admitted) = members.admit(census, &chosen, &spec.allowed)?;
        for member in admitted.iter().filter(|member| is_new(member)) {
            self.counts.add_replica(*member, spec);
        }
        Some(Target {
            incarnations: admitted.iter().filter_map(incarnation).collect(),
            replicas: admitted.len() + census.awaited,
            members: admitted,
            owner: assignment.owner,
            class,
            stalled: census.stalled,
        })
    }

    /// Returns the member with the fewest replicas that can have a partition beside the `chosen` ones. It
    /// prefers a zone without a chosen member, so that the loss of one zone does not take all replicas.
    fn emptiest_member(
        &self,
        spec: &PartitionSpec,
        census: &ReplicaCensus,
        chosen: &[MemberIndex],
    ) -> Option<MemberIndex> {
        let zone = |member: &MemberIndex| self.facts.get(member).map_or("", MemberView::zone);
        let used_zones: Vec<&str> = chosen.iter().map(zone).collect();
        let is_candidate = |member: &MemberIndex| {
            // An empty list allows all members.
            let is_allowed = spec.allowed.is_empty() || spec.allowed.binary_search(member).is_ok();
            let is_excluded = chosen.contains(member) || census.decliners.contains(member);
            is_allowed && !is_excluded && self.counts.can_take(*member, spec)
        };
        let mut candidates = self.counts.emptiest_first().filter(is_candidate);
        let emptiest = candidates.next()?;
        let is_in_new_zone = |member: &MemberIndex| !used_zones.contains(&zone(member));
        // If all zones are used, a search would visit every member for each partition, and find none.
        if is_in_new_zone(&emptiest) || self.counts.are_all_in(&used_zones) {
            return Some(emptiest);
        }
        Some(candidates.find(is_in_new_zone).unwrap_or(emptiest))
    }
}
