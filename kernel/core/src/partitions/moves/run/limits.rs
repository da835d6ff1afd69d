//! The limits that a planned move must pass before it begins (rules R37, R41, R42, R88).
//!
//! They keep a policy from overloading the members with copies. Moves that operators request do not
//! pass through here.
//!
//! - The *class* of a move is its urgency: recovery (of an owner), repair (of missing replicas), drain,
//!   and balance, in this order.
//! - *Slots* limit the moves in progress: in all maps, in this map, and at each member. A move competes
//!   only with those of its own and of more urgent classes, so it never waits for a less urgent one.
//! - A *gate* is one of the limits at the members. Catch-ups pass these too.
//! - A *budget* limits the moves that begin in a minute. It is a token bucket in the map's replicated
//!   *ledger*, so an election does not refill it.
//! - The *residence* is the time for which an owner keeps a partition before a move for balance.
//! - A *permit* allows an operator to stop a member at any moment, until it expires.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::{
    Assignment, Bucket, MapConfig, MemberIndex, Replica, ReplicaState,
};

use super::Run;
use crate::mutation::{self, Mutation};
use crate::partitions::assignment::{
    is_current, is_handover, owner_first, replica_on, replicas_outside_permits,
};
use crate::partitions::moves::targets::Blocker;
use crate::partitions::moves::traffic::Gate;
use crate::partitions::moves::urgency::Class;
use crate::partitions::ranges::merges::Pair;
use crate::partitions::requests::permits;
use crate::partitions::roster::MemberView;
use crate::transaction::TransactionBuilder;

/// The tokens that one move takes. Budgets count thousandths, so that they refill between two moves.
const TOKENS_PER_MOVE: u64 = 1_000;
/// The time in which an empty budget fills up, in milliseconds.
const FILL_MS: u64 = 60_000;

/// A move that is about to begin.
pub(super) struct Candidate<'a> {
    /// The present assignment of its partition.
    pub(super) before: &'a Assignment,
    /// The members that are to have the partition.
    pub(super) members: &'a [MemberIndex],
    pub(super) class: Class,
    /// False if it only gives other members to a move that has stalled. That move has its slot in the
    /// map already, and was taken from the budget.
    pub(super) is_new: bool,
}

impl Run {
    /// Takes a split or a merge that a policy proposes from the budget for balance, as one move (rule
    /// R66). Returns false if that is used up.
    pub(in crate::partitions) fn take_for_balance(&mut self, now: LogTime) -> bool {
        mutation::is_on(Mutation::NoBudget) || self.take_from_budget(Class::Balance, now)
    }

    /// Takes a merge that a policy proposes from the budget. Returns false if it cannot begin now.
    pub(in crate::partitions) fn take_for_merge(
        &mut self,
        builder: &TransactionBuilder,
        pair: &Pair<'_>,
    ) -> bool {
        // Both ranges are on the same members, so nothing is copied, and no slot is needed.
        if pair.is_aligned() {
            return self.take_for_balance(builder.stamp().log_time);
        }
        // One range must first move to the members of the other. That is a move for balance, or a
        // policy could evade the limits by merging.
        let candidate = Candidate {
            before: &pair.moved.assignment,
            members: &owner_first(&pair.kept.assignment),
            class: Class::Balance,
            is_new: true,
        };
        self.pass_limits(builder, &candidate).is_ok()
    }

    /// Checks all limits for a move, and returns the first one that keeps it from beginning. If none
    /// does, the move is taken from its budget.
    pub(super) fn pass_limits(
        &mut self,
        builder: &TransactionBuilder,
        candidate: &Candidate<'_>,
    ) -> Result<(), Blocker> {
        let now = builder.stamp().log_time;
        let &Candidate {
            before,
            members,
            class,
            is_new,
        } = candidate;
        // Without a residence, changing loads could move a partition back and forth.
        let residence_ms = self.record.config.min_residence_ms;
        let end_of_residence = before.since.plus_millis(residence_ms);
        if class == Class::Balance && now < end_of_residence {
            return Err(Blocker::Residence(end_of_residence));
        }
        if let Some(until) = self.blocked_by_permits_until(before, members, now) {
            return Err(Blocker::Permit(until));
        }
        if mutation::is_on(Mutation::NoBudget) {
            return Ok(());
        }
        if is_new && !self.has_free_slot(class) {
            return Err(Blocker::MoveSlots);
        }

        let sender = match mutation::is_on(Mutation::GoneOwnerUsesLimit) {
            true => before.owner.map(|it| it.member).filter(|_| is_new),
            false => self.members(builder.view()).owner(before),
        };
        let copies_outdated = sender.is_some() && !is_handover(before, members, is_current);
        let is_receiver = |member: &MemberIndex| {
            replica_on(before, *member).is_none_or(|it| copies_outdated && !it.is_ready())
        };
        let receivers = members.iter().copied().filter(is_receiver);
        let receivers = Vec::from_iter(receivers.map(Gate::Receiver));
        if let Some(gate) = self.closed_gate(builder, sender, &receivers, class) {
            let facts = self
                .roster
                .member(builder.view(), &self.record, gate.member());
            let is_slowed = lowered_limit(&self.record.config, facts, gate, class, now).is_some();
            return Err(Blocker::Member { gate, is_slowed });
        }
        // The budget comes last, so that a move that waits for another limit does not use it up.
        if is_new && !self.take_from_budget(class, now) {
            return Err(Blocker::Budget);
        }
        Ok(())
    }

    /// Returns until when a move to `members` must wait for permits, if it must (rule R42).
    ///
    /// A permit was granted because each partition keeps enough ready replicas on members without one. A
    /// move to members with permits would remove those replicas, and the operator would then stop the rest.
    fn blocked_by_permits_until(
        &self,
        before: &Assignment,
        members: &[MemberIndex],
        now: LogTime,
    ) -> Option<LogTime> {
        let end_of_permit = |member| permits::until(&self.ledger.permits, member, now);
        let first_end = members.iter().filter_map(|it| end_of_permit(*it)).min()?;
        let outlasts_permits = |replica: &Replica| {
            let facts = self.roster.known().get(&replica.member);
            let state = before.state(replica, facts.and_then(|it| it.incarnation));
            state == ReplicaState::Ready && end_of_permit(replica.member).is_none()
        };
        let present = before.replicas.iter().filter(|it| outlasts_permits(it));
        let future = members.iter().filter(|it| end_of_permit(**it).is_none());
        // A partition cannot lose more than it has, and has none if it has no owner.
        let needed = replicas_outside_permits(self.record.data, &self.record.config);
        let would_lose_it = future.count() < needed.min(present.count())
            && !mutation::is_on(Mutation::MoveIgnoresPermits);
        would_lose_it.then_some(first_end)
    }

    /// Returns whether one more move of a class is within the map's limit, and within that of all maps.
    fn has_free_slot(&self, class: Class) -> bool {
        let limit = self.record.config.moves_in_flight_max as usize;
        let in_map = self.traffic.moves.competing_with(class);
        in_map < limit && self.slots.has_free_slot(class, in_map)
    }

    /// Returns whether repairs alone take all slots of the map, or of one of these members. Recoveries
    /// do not wait for repairs, but turn into them, so they could exceed these limits without end.
    pub(super) fn is_full_of_repairs(&self, members: &[MemberIndex]) -> bool {
        let config = &self.record.config;
        let is_map_full = self.traffic.moves.repairs() >= config.moves_in_flight_max as usize;
        let is_member_full = |member: &MemberIndex| {
            self.traffic.moves_at(*member).repairs() >= config.member_moves_in_flight_max as usize
        };
        is_map_full || members.iter().any(is_member_full)
    }

    /// Returns the first gate without a free slot for a move or a catch-up. A copy takes bandwidth at the
    /// members that receive it, and at the owner that sends it.
    pub(super) fn closed_gate(
        &mut self,
        builder: &TransactionBuilder,
        sender: Option<MemberIndex>,
        receivers: &[Gate],
        class: Class,
    ) -> Option<Gate> {
        let mut gates = receivers.to_vec();
        match sender {
            Some(sender) if receivers.is_empty() => gates.push(Gate::Handover(sender)),
            Some(sender) => {
                gates.push(Gate::Sender(sender));
                gates.extend(receivers.iter().map(|it| Gate::Link {
                    sender,
                    receiver: it.member(),
                }));
            }
            None => {}
        }
        let is_closed = |gate: &Gate| self.free_slots(builder, *gate, class) == 0;
        gates.into_iter().find(is_closed)
    }

    /// Returns the number of moves of a class that can still pass a gate. More urgent moves and a lowered
    /// limit can leave a member above its limit, which counts as 0.
    pub(super) fn free_slots(
        &mut self,
        builder: &TransactionBuilder,
        gate: Gate,
        class: Class,
    ) -> usize {
        let (config, now) = (&self.record.config, builder.stamp().log_time);
        let configured = config.member_moves_in_flight_max as usize;
        let limit = if let Gate::Link { .. } = gate {
            // Between only two members, no third one can be held up.
            let has_others = self.record.members.len() > 2;
            match has_others && !mutation::is_on(Mutation::OneReceiverTakesAllSlots) {
                true => configured.div_ceil(2),
                false => configured,
            }
        } else {
            let facts = self
                .roster
                .member(builder.view(), &self.record, gate.member());
            lowered_limit(config, facts, gate, class, now).unwrap_or(configured)
        };
        limit.saturating_sub(self.traffic.taken(gate, class))
    }

    /// Takes one move from the budget of its class. Returns false if the budget is used up.
    fn take_from_budget(&mut self, class: Class, now: LogTime) -> bool {
        let config = &self.record.config;
        let (bucket, per_minute) = match class {
            Class::Recovery => (&mut self.ledger.recovery, config.recovery_per_minute),
            // These two have no budget. Only the slots limit them.
            Class::Repair | Class::Drain => return true,
            Class::Balance => (&mut self.ledger.balance, config.balance_per_minute),
        };
        // An attempt that fails leaves the bucket as it is, so that it writes no ledger.
        let Some(left) = tokens_at(*bucket, per_minute, now).checked_sub(TOKENS_PER_MOVE) else {
            return false;
        };
        *bucket = Bucket { left, at: now };
        true
    }
}

/// Returns the lower limit at a gate whose member, `facts`, has had copies time out, or was withdrawn (rules
/// R41, R89). At the former limit, the copies would share the same bandwidth, and all time out again.
fn lowered_limit(
    config: &MapConfig,
    facts: &MemberView,
    gate: Gate,
    class: Class,
    now: LogTime,
) -> Option<usize> {
    // A partition without an owner is unavailable, and must not wait.
    if class == Class::Recovery {
        return None;
    }
    let is_receiver = matches!(gate, Gate::Receiver(_) | Gate::Rescuer(_));
    if matches!(gate, Gate::Receiver(_)) && facts.failure_history.is_resting(now) {
        return Some(0);
    }
    let slowed = facts.failure_history.slowed(now)?;
    // An operator can have set an even lower limit since.
    let is_lower = slowed.moves_max < config.member_moves_in_flight_max as usize;
    // If a member was slow to receive and accepts no partitions, all its moves lead away from it.
    // The limit would only keep partitions on a sick member for longer.
    let affects_its_moves = is_receiver || slowed.is_source || facts.accepts_partitions();
    (is_lower && affects_its_moves).then_some(slowed.moves_max)
}

/// Returns the tokens in a budget at `now`. It fills evenly, and holds the moves of one minute at most.
fn tokens_at(bucket: Bucket, per_minute: u32, now: LogTime) -> u64 {
    let full = u64::from(per_minute) * TOKENS_PER_MOVE;
    // The budget of a new map was never used, and is full, even if the log clock has just begun.
    if bucket == Bucket::default() {
        return full;
    }
    // More time adds nothing, and could overflow the product.
    let passed_ms = now.0.saturating_sub(bucket.at.0).min(FILL_MS);
    let refill = passed_ms * full / FILL_MS;
    (bucket.left + refill).min(full)
}
