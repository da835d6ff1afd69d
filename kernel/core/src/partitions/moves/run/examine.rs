//! The examination of partitions, and the plans that it asks for (rules R35, R37, R38).
//!
//! To *examine* a partition is to run its transition without a report or a request. The controller does
//! so after the partition, one of its members or the map has changed, and at its deadlines. That is the
//! first half of each *transaction of steps*, whose second half begins planned moves.
//!
//! A transition cannot choose members. If a partition needs some, or a move has ended differently than
//! planned, the examination asks the *planner* for a new plan.
//!
//! - The *target* of a move lists its members, and the first one is to own the partition.
//! - A *revoke* asks an owner to release its partition. Until its *lease* ends, it may continue to serve.
//! - A move *stalls* if its partition has no owner, and its members take too long to get ready.
//! - A *catch-up* is stored as a move, but only lets outdated replicas prepare again.
//! - The *agenda* lists the partitions to examine, now or at their deadlines.
//! - No transaction marks the end of a lease. So the controller *polls*: after a short interval, it examines
//!   all partitions with a revoke again.

use folkmoot_proto::Tick;
use folkmoot_proto::partition::{Assignment, MemberIndex, MoveReason, PartitionId, Replica};
use folkmoot_proto::reply::Refusal;

use super::{Pending, Run};
use crate::partitions::assignment::{is_current, is_handover, replica_on, revoking};
use crate::partitions::moves::outcomes::UnderWay;
use crate::partitions::moves::revokes::Revokes;
use crate::partitions::transition::{Event, Need};
use crate::partitions::{Controller, STEPS_PER_TXN};
use crate::state::View;
use crate::transaction::TransactionBuilder;

impl Run {
    /// Examines the partitions that are due, as many as fit into a transaction. `active` is the time on
    /// the clock of session deadlines. Returns whether the controller must poll for the end of a lease.
    ///
    /// The caller panics on a refusal, because the examined partitions have left the agenda and would be forgotten.
    pub(super) fn examine(
        &mut self,
        builder: &mut TransactionBuilder,
        controller: &mut Controller,
        active: Tick,
    ) -> Result<Pending, Refusal> {
        let mut pending = Pending::No;
        for _ in 0..STEPS_PER_TXN {
            let Some(partition) = controller.agenda.pop() else {
                break;
            };
            pending = pending.or(self.examine_partition(builder, controller, partition, active)?);
        }
        // An owner has missed the deadline of its revoke, but may still hold its lease. The polls must
        // continue even if its partition was not among those above.
        let mut revoked = controller.revokes.partitions();
        if revoked.any(|partition| self.is_release_overdue(builder, partition)) {
            pending = Pending::Yes;
        }
        Ok(pending)
    }

    /// Examines one partition. Returns `Pending::Yes` if it still waits, although its deadline has passed.
    /// For example, its owner has missed the deadline of a revoke, but may still hold its lease.
    fn examine_partition(
        &mut self,
        builder: &mut TransactionBuilder,
        controller: &mut Controller,
        partition: PartitionId,
        active: Tick,
    ) -> Result<Pending, Refusal> {
        // The partition may have been split, merged or dropped since it became due.
        let Some(before) = self.assignment(builder, partition) else {
            return Ok(Pending::No);
        };
        self.follow_move(builder, controller, partition, &before);
        let lease_over =
            self.is_lease_over(builder, &controller.revokes, partition, &before, active);
        let step = self.step(builder, partition, &before, &Event::Examine { lease_over })?;
        // The step has no assignment if it completes a drop. The partition's weights then still count against
        // the capacities of its members, until `Controller::forget_partition` handles the removal.
        let after = step.after.as_ref().unwrap_or(&before);
        self.count_weights(builder, partition, after, &mut controller.capacities);

        self.queue_catch_ups(controller, (partition, after), &step);

        if step.after.as_ref() != Some(&before) {
            // `target_outdated` requests a new plan, which chooses the replicas to remove.
            if step.after.is_some_and(|after| self.has_surplus(&after)) {
                controller.planner.target_outdated();
            }
            // The partition is examined again once this change is applied. That examination handles
            // its deadline and its need.
            return Ok(Pending::No);
        }
        if let Some(need) = step.need {
            self.ask_for_members(builder, controller, partition, &before, need);
        }
        let Some(deadline) = step.due else {
            return Ok(Pending::No);
        };
        let now = builder.stamp().log_time;
        controller.agenda.set_deadline(partition, deadline, now);
        Ok(if deadline <= now {
            Pending::Yes
        } else {
            Pending::No
        })
    }

    /// Asks for the plan that a partition needs, unless that would only repeat the last one.
    fn ask_for_members(
        &mut self,
        builder: &TransactionBuilder,
        controller: &mut Controller,
        partition: PartitionId,
        assignment: &Assignment,
        need: Need,
    ) {
        match need {
            Need::Owner => controller.planner.unowned(),
            // Each examination of a stalled move reports this need. Only the first one asks, because
            // each request makes the plan that is being computed outdated.
            Need::FasterOwner => {
                if let Some(moving) = controller.outcomes.under_way.get_mut(&partition)
                    && !moving.has_stalled
                {
                    moving.has_stalled = true;
                    controller.planner.unowned();
                }
            }
            Need::Replicas => {
                if !self.is_as_planned(builder, controller, partition, assignment) {
                    controller.planner.under_replicated();
                }
            }
        }
    }

    /// Returns whether a partition without a move has too many replicas. Only a plan removes them, and
    /// earlier plans have left the partition out while it moved or had no owner.
    fn has_surplus(&self, assignment: &Assignment) -> bool {
        assignment.movement.is_none()
            && assignment.replicas.len() > self.record.config.replicas as usize
    }

    /// Compares an assignment with the controller's memory, to find a move that has begun or ended.
    fn follow_move(
        &mut self,
        builder: &TransactionBuilder,
        controller: &mut Controller,
        partition: PartitionId,
        assignment: &Assignment,
    ) {
        let outcomes = &mut controller.outcomes;
        if let Some(moving) = UnderWay::new(assignment)
            && self.members(builder.view()).is_moving(assignment)
        {
            // A planned move is known already. But operators, returning members and former leaders
            // begin moves too.
            outcomes.under_way.entry(partition).or_insert(moving);
            return;
        }
        let mut members = self.members(builder.view());
        let catches_up = members.catches_up(assignment);
        let is_outdated =
            |replica: &Replica| !replica.is_ready() && members.facts(replica.member).lives();
        let has_outdated = assignment.movement.is_some()
            || (assignment.vacancy.is_none() && assignment.replicas.iter().any(is_outdated));
        if has_outdated && !catches_up {
            // The members of these replicas have all missed a deadline, or are draining. Plans treat the
            // partition as being at rest, and those replicas as missing.
            outcomes.lagging.insert(partition);
        } else if outcomes.lagging.remove(&partition) {
            // The last plan may replace replicas that are ready after all, or have their places again.
            controller.planner.target_outdated();
        }
        // A follower that has caught up can take over from a draining owner, while the next one still copies.
        let has_caught_up = if catches_up {
            let ready = assignment
                .replicas
                .iter()
                .filter(|it| is_current(it))
                .count();
            let former = outcomes.catching_up.insert(partition, ready);
            former.is_some_and(|it| it < ready)
        } else {
            outcomes.catching_up.remove(&partition).is_some()
        };
        if has_caught_up {
            controller.targets.has_progressed = true;
            if self.must_shed(builder, controller, partition, assignment) {
                controller.planner.target_outdated();
            }
        }
        let outcomes = &mut controller.outcomes;
        if let Some(ended) = outcomes.under_way.remove(&partition) {
            self.check_outcome(builder, controller, partition, assignment, ended);
        }
    }

    /// Handles the end of a move, which has left this assignment.
    ///
    /// After the last move of a plan, the policy is asked once more, and is stopped if it keeps moving
    /// partitions without a reason. A partition that is not where the plan put it is such a reason, and
    /// no fault of the policy (rule R37). So this asks for a new plan instead.
    fn check_outcome(
        &mut self,
        builder: &TransactionBuilder,
        controller: &mut Controller,
        partition: PartitionId,
        assignment: &Assignment,
        mut ended: UnderWay,
    ) {
        controller.targets.has_progressed = true;
        let owner = assignment.owner.map(|owner| owner.member);
        let is_ready =
            |member: &MemberIndex| replica_on(assignment, *member).is_some_and(Replica::is_ready);
        let has_prepared =
            ended.target.iter().all(is_ready) || is_handover(assignment, &ended.target, is_current);
        let is_reached = owner == ended.target.first().copied() && has_prepared;
        // While the move had stalled, plans left its members out.
        let has_stalled = ended.has_stalled || ended.is_redirected;
        // The owner has changed without a plan, for example because the former one could not serve.
        let is_unplanned = assignment.why == MoveReason::Rejoin && ended.from != owner;

        let differs_from_plan = !is_reached || has_stalled || is_unplanned;
        if differs_from_plan || self.must_shed(builder, controller, partition, assignment) {
            controller.planner.target_outdated();
        }
        if !is_reached {
            // Policies get the first member of the target as the one to which the move has failed.
            // So the members that are not ready go to the front.
            ended.target.sort_by_key(is_ready);
            let failed_moves = &mut controller.outcomes.failed_moves;
            failed_moves.insert(partition, (ended, builder.stamp().log_time));
        }
    }

    /// Returns whether a replica must leave its member, or is one too many. The plan for that must not wait
    /// until all moves for balance have ended.
    fn must_shed(
        &mut self,
        builder: &TransactionBuilder,
        controller: &Controller,
        partition: PartitionId,
        assignment: &Assignment,
    ) -> bool {
        let needs_drain = assignment.replicas.iter().any(|replica| {
            let facts = self
                .roster
                .member(builder.view(), &self.record, replica.member);
            let mut declined = controller.declined.iter();
            facts.draining
                || declined.any(|it| it.partition == partition && it.member == facts.name)
        });
        needs_drain || self.has_surplus(assignment)
    }

    /// Returns whether a partition with too few replicas has all that its last plan wanted, and nothing
    /// has changed since. The policy is then not asked for the missing ones. Otherwise, a policy that
    /// keeps choosing too few members, and different ones each time, would move the partition forever.
    fn is_as_planned(
        &mut self,
        builder: &TransactionBuilder,
        controller: &Controller,
        partition: PartitionId,
        assignment: &Assignment,
    ) -> bool {
        let Some(plan) = controller.outcomes.short_plans.get(&partition) else {
            return false;
        };
        // A member may have joined since, and could take the missing replica.
        if plan.generation != controller.planner.generation() {
            return false;
        }
        let now = builder.stamp().log_time;
        let census = self
            .members(builder.view())
            .census(partition, assignment, now);
        let has_planned_members = plan.members.iter().all(|it| census.has(*it));
        let has_no_others = census.awaited == 0 && census.places() == plan.members.len();
        has_planned_members && has_no_others
    }

    /// Returns whether an owner has not released its partition by the deadline of the revoke.
    fn is_release_overdue(&self, builder: &TransactionBuilder, partition: PartitionId) -> bool {
        let record = builder.view().partition(self.map, partition);
        let revoke = record.and_then(|record| revoking(&record.assignment));
        revoke.is_some_and(|revoke| revoke.deadline <= builder.stamp().log_time)
    }

    /// Returns whether the owner of a revoked partition can no longer be serving it, so that it may be
    /// replaced by force (rule R35).
    ///
    /// No heartbeat extends the lease once this leader has applied the revoke. So the lease has ended one
    /// timeout of the owner's session after that, whether the owner has received the revoke or not.
    fn is_lease_over(
        &mut self,
        builder: &TransactionBuilder,
        revokes: &Revokes,
        partition: PartitionId,
        assignment: &Assignment,
        active: Tick,
    ) -> bool {
        let Some(applied_at) = revokes.applied_at(partition, assignment) else {
            // The partition has no applied revoke, so heartbeats can still extend the lease.
            return false;
        };
        let Some(owner) = assignment.owner else {
            // The record names no owner, so no lease is left to wait for.
            return true;
        };
        let facts = self
            .roster
            .member(builder.view(), &self.record, owner.member);
        active.millis_since(applied_at) >= u64::from(facts.timeout_ms)
    }
}
