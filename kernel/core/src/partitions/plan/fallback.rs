//! The *fallback*: the kernel's own plan, for a map without a policy or whose policy fails (rule R37).
//!
//! It gives partitions that lack an owner or a replica, and those of draining members, to the members with the
//! fewest replicas. A partition that an operator has *pinned* to a member moves to that member. Nothing else
//! moves. For a large map, the plan takes several of the leader's turns (rule R68).
//!
//! A partition without an owner is unavailable, so capacities and avoidance only order the members that may own it.
//! The fallback also completes a policy's plan: see `leftovers`.
//!
//! - The *census* of a partition sorts its replicas by the states of their members. A *staying* member is
//!   alive and keeps its replica. An *awaited* one is absent, and keeps its place until its offline delay ends.
//! - A *decliner* has failed at the partition or has given it back, and must not get it (rule R41).
//! - A move has *stalled* if its partition has no owner, and waits only for members that do not get ready.
//! - A *target* is the list of members that a partition should move to, with its next owner first.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use folkmoot_proto::partition::{
    MapRecord, MemberIndex, PartitionId, PartitionRecord, PartitionSpec,
};
use folkmoot_proto::{LogTime, MapId, Zxid};

use super::counts::Counts;
use super::leftovers::Leftovers;
use super::{Plan, Planned, Target};
use crate::partitions::VISITS_PER_TURN;
use crate::partitions::assignment::{holders, replica_on};
use crate::partitions::moves::urgency::{Class, Members, ReplicaCensus};
use crate::partitions::roster::{MemberCache, MemberView};
use crate::partitions::walks::Walk;
use crate::state::chronicle::PLANNED_BY_THE_KERNEL;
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

/// Returns a policy's plan with the kernel's moves for its leftovers, in one turn, for a preview.
pub(super) fn complete(
    map: MapId,
    members: &mut Members<'_, impl View>,
    (plan, leftovers): (Plan, Leftovers),
    now: LogTime,
) -> Plan {
    let began = members.view.zxid();
    let mut fallback = FallbackPlan::new(members.roster.known(), began, now, Scope::Leftovers);
    fallback.complete(plan, leftovers);
    while !fallback.advance(map, members) {}
    fallback.plan
}

/// The partitions that the fallback plans for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// Only those without an owner, while the policy is slow or failing. Repairs and drains wait for it.
    Unowned,
    /// Those that a policy's plan leaves without an owner, or on a member that has given them back.
    Leftovers,
    /// All of them, because the map has no policy, or the policy is stopped.
    All,
}

/// The fallback's plan, while it is made. It first counts the replicas of each member, and then plans.
#[derive(Debug)]
pub(super) struct FallbackPlan {
    pub(super) scope: Scope,
    /// The moves so far.
    pub(super) plan: Plan,
    /// The number of moves at the beginning of `plan` that are the policy's.
    pub(super) adopted: usize,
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
    /// The same for the members that get partitions only as a last resort.
    avoided: Counts,
    /// The number of the policy's moves that are counted.
    counted_moves: usize,
    /// The partitions that may be leftovers, and are not queued yet.
    needs: BTreeSet<PartitionId>,
    /// Those that the policy has refused, and that the kernel places only as a last resort.
    refused: BTreeSet<PartitionId>,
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
            adopted: 0,
            left_out: false,
            facts: facts.clone(),
            began,
            now,
            counting: Walk::START,
            counts: Counts::empty(facts),
            avoided: Counts::avoided(facts),
            counted_moves: 0,
            needs: BTreeSet::new(),
            refused: BTreeSet::new(),
            unowned: VecDeque::new(),
            owned: VecDeque::new(),
        }
    }

    /// Makes it continue a policy's `plan`, for the leftovers that the plan does not move.
    pub(super) fn complete(&mut self, plan: Plan, leftovers: Leftovers) {
        assert_eq!(self.scope, Scope::Leftovers);
        (self.adopted, self.plan) = (plan.len(), plan);
        (self.needs, self.refused) = (leftovers.needs, leftovers.refused);
    }

    /// Does the work of one turn. Returns whether the plan is complete.
    pub(super) fn advance(&mut self, map: MapId, members: &mut Members<'_, impl View>) -> bool {
        if self.scope == Scope::Leftovers && !self.counting.has_ended() {
            if !self.count_moves(map, members.view) || !self.queue_leftovers(map, members) {
                return false;
            }
            if self.unowned.is_empty() && self.owned.is_empty() {
                // This is the usual case, which must not pay for a visit of all partitions.
                return true;
            }
        }
        self.count_replicas(map, members);
        // With a partial count, a full member could seem empty, and get more than its capacity.
        self.counting.has_ended() && self.plan_partitions(map, members)
    }

    /// Counts the new replicas of the policy's next moves, whose partitions are no leftovers. Returns whether
    /// all moves are counted.
    fn count_moves(&mut self, map: MapId, view: &impl View) -> bool {
        let moves = self.plan.iter().skip(self.counted_moves);
        for planned in moves.take(VISITS_PER_TURN) {
            self.counted_moves += 1;
            self.needs.remove(&planned.partition);
            let Some(stored) = view.partition(map, planned.partition) else {
                continue;
            };
            for &member in &planned.target.members {
                if replica_on(&stored.assignment, member).is_none() {
                    self.counts.add_replica(member, &stored.spec);
                }
            }
        }
        self.counted_moves == self.adopted
    }

    /// Queues the next leftovers that can move. Returns whether none is left.
    fn queue_leftovers(&mut self, map: MapId, members: &mut Members<'_, impl View>) -> bool {
        let view = members.view;
        for partition in core::iter::from_fn(|| self.needs.pop_first()).take(VISITS_PER_TURN) {
            let Some(assignment) = view.partition(map, partition).map(|it| &it.assignment) else {
                continue;
            };
            let census = members.census(partition, assignment, self.now);
            if census.waits || (members.is_moving(assignment) && census.stalled.is_none()) {
                continue;
            }
            match census.owner {
                None => self.unowned.push_back(partition),
                Some(_) => self.owned.push_back(partition),
            }
        }
        self.needs.is_empty()
    }

    fn add_replica(&mut self, member: MemberIndex, spec: &PartitionSpec) {
        self.counts.add_replica(member, spec);
        self.avoided.add_replica(member, spec);
    }

    /// Counts the replicas of the next partitions, if any are left, and queues the partitions to plan for.
    fn count_replicas(&mut self, map: MapId, members: &mut Members<'_, impl View>) {
        for (partition, stored) in self.counting.advance(members.view, map, VISITS_PER_TURN) {
            let assignment = &stored.assignment;
            // A moving partition counts at its source and at its target, because it uses both.
            for member in holders(assignment) {
                self.add_replica(member, &stored.spec);
            }
            if self.scope == Scope::Leftovers {
                continue;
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
            self.scope != Scope::Unowned || self.owned.is_empty(),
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
            let has_choice = || self.emptiest_member(&stored.spec, &census, &[]).is_some();
            if self.refused.contains(&partition) && has_choice() {
                continue;
            }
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
                    explanation: PLANNED_BY_THE_KERNEL.to_owned(),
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
        let mut wanted = configured.saturating_sub(census.awaited).max(1);
        if self.scope == Scope::Leftovers {
            // The policy still decides on further replicas. The kernel's choice could break a rule for zones,
            // which would make each later row that keeps it invalid.
            wanted = wanted.min(census.placed().len().max(1));
        }
        let mut chosen = census.staying.clone();
        let mut last_resort = None;
        // A pin counts only while its member is alive. Otherwise, the partition would have no owner.
        if let Some(pin) = spec.pin.filter(|pin| incarnation(pin).is_some()) {
            if is_new(&pin) && !self.counts.can_take(pin, spec) {
                // No other member may own the partition, so it stays as it is unless it has no owner.
                last_resort = Some(self.last_resort(spec, census, Some(pin))?);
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
        if chosen.is_empty() {
            last_resort = self.last_resort(spec, census, None);
            chosen.extend(last_resort);
        }
        // The rule that admits the moves of policies also decides here whether this is a move, how urgent it
        // is, and which part of it may begin.
        let (class, admitted) = members.admit(census, &chosen, &spec.allowed)?;
        if self.scope == Scope::Leftovers && class == Class::Balance {
            return None;
        }
        let incarnations = admitted.iter().filter_map(incarnation).collect();
        for member in admitted.iter().filter(|member| is_new(member)) {
            self.add_replica(*member, spec);
        }
        Some(Target {
            incarnations,
            replicas: admitted.len() + census.awaited,
            members: admitted,
            owner: assignment.owner,
            class,
            stalled: census.stalled,
            last_resort,
        })
    }

    /// Returns the next owner of a partition that has none, if no member with room accepts it: a member without
    /// room, or else an avoided one. With a `pin`, only that member is a candidate.
    fn last_resort(
        &self,
        spec: &PartitionSpec,
        census: &ReplicaCensus,
        pin: Option<MemberIndex>,
    ) -> Option<MemberIndex> {
        if census.owner.is_some() {
            return None;
        }
        // An avoided member without data must not overtake another avoided one that is opening its copy.
        let is_nobody_opening = |_: &MemberIndex| census.lagging.is_empty();
        let avoided = || self.avoided.emptiest_first().take_while(is_nobody_opening);
        let with_room = avoided().filter(|it| self.avoided.can_take(*it, spec));
        let mut members = self
            .counts
            .emptiest_first()
            .chain(with_room)
            .chain(avoided());
        members.find(|member| {
            // A member that is already preparing the partition continues without a plan.
            let is_preparing = census.lagging.contains(member) || census.late.contains(member);
            may_have(spec, census, *member) && !is_preparing && pin.is_none_or(|it| it == *member)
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
            let is_possible = may_have(spec, census, *member) && !chosen.contains(member);
            is_possible && self.counts.can_take(*member, spec)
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

/// Returns whether the operator allows a member to have a partition, and the member has not declined it.
fn may_have(spec: &PartitionSpec, census: &ReplicaCensus, member: MemberIndex) -> bool {
    // An empty list allows all members.
    let is_allowed = spec.allowed.is_empty() || spec.allowed.binary_search(&member).is_ok();
    is_allowed && !census.decliners.contains(&member)
}
