//! The examination of partitions.

use super::*;

impl Run {
    /// Examines partitions that may need a step.
    pub(super) fn examine(
        &mut self,
        builder: &mut TransactionBuilder,
        controller: &mut Controller,
        active: Tick,
    ) -> Result<Pending, Refusal> {
        let mut pending = Pending::No;
        for _ in 0..STEPS_PER_TXN {
            let Some(partition) = controller.examine.pop_first() else {
                break;
            };
            controller.timed.remove(&partition);
            let Some(before) = self.assignment(builder, partition) else {
                continue;
            };
            self.check_outcome(builder, controller, (partition, &before));
            let lease_over = self.lease_over(builder, controller, (partition, &before), active);
            let step = self.step(
                builder,
                (partition, &before),
                &Event::Examine { lease_over },
            )?;
            let after = step.after.as_ref().unwrap_or(&before);
            self.weigh(builder, (partition, after), &mut controller.room);
            if step.after.as_ref() != Some(&before) {
                // It is examined again once the change is applied.
                if step.after.is_some_and(|after| self.has_surplus(&after)) {
                    controller.planner.target_outdated();
                }
                continue;
            }
            controller.timed.extend(step.due.map(|_| partition));
            match step.due {
                Some(due) if due <= builder.stamp().log_time => pending = Pending::Yes,
                due => controller.later.extend(due.map(|due| (due, partition))),
            }
            match step.need {
                Some(Need::Owner) => controller.planner.unowned(),
                Some(Need::FasterOwner) => {
                    let moving = controller.under_way.get_mut(&partition);
                    if moving.is_some_and(|it| !core::mem::replace(&mut it.has_stalled, true)) {
                        controller.planner.unowned();
                    }
                }
                Some(Need::Replicas)
                    if !self.is_as_planned(builder, controller, (partition, &before)) =>
                {
                    controller.planner.under_replicated();
                }
                _ => {}
            }
        }
        // An owner is late, but may still hold its lease.
        let waits = |(partition, _): (&PartitionId, _)| self.is_late(builder, *partition);
        if controller.revoked.iter().any(waits) {
            pending = Pending::Yes;
        }
        Ok(pending)
    }

    /// Returns whether a partition at rest has too many replicas. Only a plan removes them, and earlier plans
    /// have left the partition out while it moved or had no owner.
    pub(super) fn has_surplus(&self, assignment: &Assignment) -> bool {
        assignment.movement.is_none()
            && assignment.replicas.len() > self.record.config.replicas as usize
    }

    /// Asks for another plan if a move has missed its target, which is no fault of the policy. It
    /// does so too if a drain is left, which must not wait until all moves for balance have ended.
    pub(super) fn check_outcome(
        &mut self,
        builder: &TransactionBuilder,
        controller: &mut Controller,
        (partition, assignment): (PartitionId, &Assignment),
    ) {
        if let Some(moving) = UnderWay::new(assignment)
            && self.members(builder.view()).is_moving(assignment)
        {
            // Operators, returning members and former leaders begin moves too.
            controller.under_way.entry(partition).or_insert(moving);
            return;
        }
        if assignment.movement.is_some() {
            controller.lagging.insert(partition);
        } else if controller.lagging.remove(&partition) {
            // Plans have not counted on the late replicas.
            controller.planner.target_outdated();
        }
        let Some(mut ended) = controller.under_way.remove(&partition) else {
            return;
        };
        controller.targets.has_progressed = true;
        let target = &ended.target;
        let owner = assignment.owner.map(|owner| owner.member);
        let has =
            |member: &MemberIndex| replica_on(assignment, *member).is_some_and(Replica::is_ready);
        let is_reached = owner == target.first().copied() && target.iter().all(has);
        let (roster, record) = (&mut self.roster, &self.record);
        let drains = assignment.replicas.iter().any(|replica| {
            let facts = roster.member(builder.view(), record, replica.member);
            let mut declined = controller.declined.iter();
            facts.draining
                || declined.any(|it| it.partition == partition && it.member == facts.name)
        });
        // While a move had stalled, plans left its members out.
        let has_stalled = ended.has_stalled || ended.is_redirected;
        let is_unplanned = assignment.why == MoveReason::Rejoin && ended.from != owner;
        if !is_reached || has_stalled || is_unplanned || drains || self.has_surplus(assignment) {
            controller.planner.target_outdated();
        }
        if !is_reached {
            // Policies get the first member of the target as the one to which the move has failed.
            ended.target.sort_by_key(has);
            controller
                .failed_moves
                .insert(partition, (ended, builder.stamp().log_time));
        }
    }

    /// Returns whether the partition has all replicas that its last plan wanted, and nothing has
    /// changed since. The policy is then not asked for the missing ones. Otherwise, a policy that
    /// keeps choosing too few members, and different ones each time, would move the partition
    /// forever.
    pub(super) fn is_as_planned(
        &mut self,
        builder: &TransactionBuilder,
        controller: &Controller,
        (partition, assignment): (PartitionId, &Assignment),
    ) -> bool {
        let Some((generation, planned)) = controller.short.get(&partition) else {
            return false;
        };
        if *generation != controller.planner.generation() {
            return false;
        }
        let standing = self
            .members(builder.view())
            .standing((partition, assignment), builder.stamp().log_time);
        standing.awaited == 0
            && standing.places() == planned.len()
            && planned.iter().all(|it| standing.has(*it))
    }

    pub(super) fn is_late(&self, builder: &TransactionBuilder, partition: PartitionId) -> bool {
        let record = builder.view().partition(self.map, partition);
        let movement = record.and_then(|record| revoking(&record.assignment));
        movement.is_some_and(|movement| movement.deadline <= builder.stamp().log_time)
    }

    /// Returns whether one timeout of the owner's session has passed since this leader applied the
    /// revoke.
    pub(super) fn lease_over(
        &mut self,
        builder: &TransactionBuilder,
        controller: &Controller,
        (partition, assignment): (PartitionId, &Assignment),
        active: Tick,
    ) -> bool {
        let id = assignment.movement.as_ref().map(|movement| movement.id);
        let noted = controller.revoked.get(&partition);
        let Some((_, since)) = noted.filter(|(noted, _)| Some(*noted) == id) else {
            return false;
        };
        let Some(owner) = assignment.owner else {
            return true;
        };
        let facts = self
            .roster
            .member(builder.view(), &self.record, owner.member);
        active.millis_since(*since) >= u64::from(facts.timeout_ms)
    }
}
