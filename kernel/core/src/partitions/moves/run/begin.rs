//! The beginning of planned moves (rule R37).
//!
//! A plan is computed from an earlier state, and its moves can wait for minutes. So each one is checked
//! again when its turn comes. It then begins, is discarded as *stale*, or goes back to wait for a
//! *blocker*, such as a limit. This is the second half of each transaction of steps.
//!
//! - A *target* is a planned move that has not begun: its members, of which the first is to own the
//!   partition, and the state on which the plan was based.
//! - The *class* of a move is its urgency: recovery (of an owner), repair (of missing replicas), drain,
//!   and balance, in this order.
//! - A move has *stalled* if its partition has no owner, and its members take too long to get ready. A
//!   target can then give that move other members.
//! - A *poll* is another attempt after a short interval. `controller.planned` asks for one in the next turn instead.
//! - The *census* of a partition sorts its replicas by the states of their members.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use folkmoot_proto::partition::{Assignment, MemberIndex, MovePhase, PartitionId};
use folkmoot_proto::reply::Refusal;

use super::limits::Candidate;
use super::{Pending, Run};
use crate::mutation::{self, Mutation};
use crate::partitions::assignment::replica_on;
use crate::partitions::moves::capacity::{self, Capacities, Weights};
use crate::partitions::moves::outcomes::ShortPlan;
use crate::partitions::moves::targets::Blocker;
use crate::partitions::moves::urgency::Class;
use crate::partitions::plan::{Planned, Target};
use crate::partitions::ranges::notes::{self, is_merging};
use crate::partitions::transition::Event;
use crate::partitions::{Controller, STEPS_PER_TXN};
use crate::state::View;
use crate::transaction::TransactionBuilder;

/// The result of an attempt to begin a planned move.
enum Begun {
    Yes,
    /// The target no longer matches the current state.
    Stale,
    Later(Blocker),
}

impl Run {
    /// Begins planned moves, the most urgent first, as far as the limits allow. Returns `Pending::Yes` if any
    /// still wait, or a plan is being made. The controller then polls.
    pub(super) fn begin_targets(
        &mut self,
        builder: &mut TransactionBuilder,
        controller: &mut Controller,
    ) -> Result<Pending, Refusal> {
        // A large plan takes several turns. Moves that began meanwhile would take capacity that it
        // has counted as free (rule R68).
        if controller.is_planning() {
            return Ok(Pending::Yes);
        }
        // The examinations have just blamed a member. Its pause and its lower limit are written at the
        // end of this transaction, so moves that began now could go to it at the former rate.
        if self.faults.lowers_limits() && !controller.targets.is_empty() {
            controller.planned = true;
            return Ok(Pending::Yes);
        }

        self.wake_targets(builder, controller);
        let merging = notes::merging(builder.view(), &self.record.group)?;
        // All classes share these attempts, so that the transaction stays small.
        let mut attempts = 0..STEPS_PER_TXN;
        for class in Class::ALL {
            while attempts.next().is_some()
                && let Some(mut planned) = controller.targets.pop(class)
            {
                let partition = planned.partition;
                // The plan is older than the merge, and its move would take the two ranges apart
                // again. The end of the merge causes another plan (rule R66).
                if class == Class::Balance && is_merging(&merging, partition) {
                    continue;
                }
                // Once a recovery has its owner, the copies for its followers count as a repair. If
                // repairs are at a limit, it assigns only the owner, and a later plan adds the followers.
                if class == Class::Recovery && self.is_full_of_repairs(&planned.target.members) {
                    planned.target.members.truncate(1);
                }
                let capacities = &controller.capacities;
                match self.begin_target(builder, partition, &mut planned.target, capacities)? {
                    Begun::Yes => self.record_beginning(builder, controller, planned),
                    // The move is discarded, and a new plan decides on its partition.
                    Begun::Stale => controller.planner.target_outdated(),
                    Begun::Later(blocker) => {
                        controller.targets.postpone(planned, blocker);
                        if blocker.holds_back_class() {
                            break;
                        }
                    }
                }
            }
        }
        // A move that was woken for one member can have been set aside for another one. The first
        // member then still has a free slot, which its next move can take.
        self.wake_targets(builder, controller);
        // If moves are left that no limit holds back, the next turn continues without waiting for a poll.
        controller.planned = controller.targets.has_unblocked();
        Ok(if controller.targets.is_empty() {
            Pending::No
        } else {
            Pending::Yes
        })
    }

    /// Returns the targets that were set aside to their queues, as far as their blockers have ended.
    fn wake_targets(&mut self, builder: &TransactionBuilder, controller: &mut Controller) {
        let view = builder.view();
        let now = builder.stamp().log_time;
        let free_slots = |class, gate| self.free_slots(builder, gate, class);
        controller.targets.wake(now, free_slots);
        let free = |member| self.free_capacity_at(view, member, &controller.capacities);
        controller.targets.wake_for_capacity(free);
    }

    /// Returns the weights that a member can still take, beside its present and its coming replicas.
    fn free_capacity_at(
        &mut self,
        view: &impl View,
        member: MemberIndex,
        capacities: &Capacities,
    ) -> Weights {
        let facts = self.roster.member(view, &self.record, member);
        capacities.free(member, &facts.capacity)
    }

    /// Tries to begin one planned move. It can reduce the target of a recovery to the owner.
    fn begin_target(
        &mut self,
        builder: &mut TransactionBuilder,
        partition: PartitionId,
        target: &mut Target,
        capacities: &Capacities,
    ) -> Result<Begun, Refusal> {
        // The partition was split, merged or dropped since the plan.
        let Some(before) = self.assignment(builder, partition) else {
            return Ok(Begun::Stale);
        };
        if !self.is_current(builder, &before, target) && !mutation::is_on(Mutation::StalePlan) {
            return Ok(Begun::Stale);
        }
        let class = target.class;
        let now = builder.stamp().log_time;
        let is_new = target.stalled.is_none();
        // The record names an owner even after its failure, so `is_current` does not notice that. The
        // partition then waits for its data, and new members would have nothing to copy (rule R38).
        let census = self.members(builder.view()).census(partition, &before, now);
        let waits_for_data = census.waits && is_new;
        // An operator has frozen the map since the plan. That stops only moves for balance.
        let is_frozen = class == Class::Balance && self.record.frozen;
        let stored = builder.view().partition(self.map, partition);
        let allowed = stored.map_or(&[][..], |it| &it.spec.allowed);
        let mut members = self.members(builder.view());
        let drops_copy = members.is_too_short(&census, &target.members, allowed)
            && !mutation::is_on(Mutation::StalePlan);
        if waits_for_data || is_frozen || drops_copy {
            return Ok(Begun::Stale);
        }

        // A plan counts on the capacity that its other moves will free. Those may not have ended yet.
        let weights = capacity::weights(stored.map_or(&[], |it| &it.spec.weights));
        let is_full = |member: &MemberIndex| {
            // A member with a replica carries these weights already.
            if replica_on(&before, *member).is_some() {
                return false;
            }
            let free = self.free_capacity_at(builder.view(), *member, capacities);
            !capacity::fits(&weights, &free) && !mutation::is_on(Mutation::MoveIgnoresRoom)
        };
        if let Some(member) = target.members.iter().copied().find(is_full) {
            if class != Class::Recovery {
                return Ok(Begun::Later(Blocker::Capacity { member, weights }));
            }
            // The partition is unavailable, so its owner never waits for capacity. A later plan adds
            // the followers.
            target.members.truncate(1);
        }

        let candidate = Candidate {
            before: &before,
            members: &target.members,
            class,
            is_new,
        };
        if let Err(blocker) = self.pass_limits(builder, &candidate) {
            return Ok(Begun::Later(blocker));
        }
        let event = Event::Begin {
            target: target.members.clone(),
            reason: class.reason(),
        };
        let step = self.step(builder, partition, &before, &event)?;
        Ok(if step.is_taken {
            Begun::Yes
        } else {
            Begun::Stale
        })
    }

    /// Returns whether the partition and the planned members are as the plan saw them (rule R37).
    /// Otherwise, the move could go to a dead process, or undo a failover or an operator's move.
    fn is_current(
        &mut self,
        builder: &TransactionBuilder,
        before: &Assignment,
        target: &Target,
    ) -> bool {
        // The partition must be at rest, or still prepare for the stalled move that the target replaces.
        // A catch-up beside an owner does not count as moving.
        let present_move = before.movement.as_ref().map(|it| (it.id, it.phase));
        let present_move = present_move.filter(|_| self.members(builder.view()).is_moving(before));
        let expected_move = target.stalled.map(|id| (id, MovePhase::Preparing));
        if present_move != expected_move || before.owner != target.owner {
            return false;
        }
        let mut planned = target.members.iter().zip(&target.incarnations);
        planned.all(|(member, incarnation)| {
            let facts = self.roster.member(builder.view(), &self.record, *member);
            // A member that has become suspect since keeps its replica, but gets no new one (rule R41).
            let is_last_resort = target.last_resort == Some(*member) && facts.is_last_resort();
            let may_have_it = replica_on(before, *member).is_some()
                || facts.accepts_partitions()
                || is_last_resort;
            facts.incarnation == Some(*incarnation) && may_have_it
        })
    }

    /// Records a move that has just begun: its reason for the log, its weights for the next targets, and
    /// its members for the examination that follows its end.
    fn record_beginning(
        &mut self,
        builder: &TransactionBuilder,
        controller: &mut Controller,
        planned: Planned,
    ) {
        let partition = planned.partition;
        let target = planned.target;
        self.explain(partition, planned.explanation);
        let after = self.assignment(builder, partition).unwrap_or_default();
        self.count_weights(builder, partition, &after, &mut controller.capacities);
        controller.outcomes.began(partition, &after, &target);

        // If the plan wants too few replicas, the end of this move must not ask for the same plan again.
        let short_plans = &mut controller.outcomes.short_plans;
        if target.replicas < controller.record.config.replicas as usize {
            let plan = ShortPlan {
                generation: controller.planner.generation(),
                members: target.members,
            };
            short_plans.insert(partition, plan);
        } else {
            short_plans.remove(&partition);
        }
    }
}
