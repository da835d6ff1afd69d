//! The members that have failed during a transaction of steps, and the pace of their copies (rule R41).
//!
//! A *step* changes one partition, and a transaction can have hundreds. They collect their findings
//! here, and each member's record is written once, at the end. A member that has failed then gets no
//! partitions for a while.
//!
//! A *copy* is the transfer of a partition's data from its owner to a new replica. Copies share the
//! bandwidth at both ends. As in TCP, a timeout divides the number of copies at a time, and each quick
//! copy adds one. So a limit on the wrong member does not last. The *pace* is the reason for such a change.

use std::collections::BTreeMap;

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::{Assignment, MapRecord, MemberIndex};

use super::Run;
use crate::partitions::moves::urgency::Class;
use crate::partitions::transition::{Event, Step};
use crate::transaction::TransactionBuilder;
use crate::transaction::failures::{Failure, Pace};
use crate::transaction::groups::{record_failure, record_pace};

#[derive(Default)]
pub(super) struct Faults {
    /// The members that have failed, each with the number of its moves in progress.
    failed: BTreeMap<MemberIndex, (Failure, usize)>,
    /// The first finding about a member decides whether its pace is late or quick.
    paces: BTreeMap<MemberIndex, Pace>,
    /// The members that continue with one copy at a time. That overrides their paces.
    restarts: BTreeMap<MemberIndex, Pace>,
}

impl Faults {
    /// Returns whether a step has blamed or slowed a member, whose record does not show that yet.
    pub(super) fn lowers_limits(&self) -> bool {
        !self.failed.is_empty() || !self.restarts.is_empty()
    }

    /// Returns whether one of a member's catch-ups has timed out beside others in this transaction.
    pub(super) fn is_crowded(&self, member: MemberIndex) -> bool {
        matches!(self.restarts.get(&member), Some(Pace::Crowded))
    }

    /// Notes the failure of a member that has `moves` in progress. Only its first one counts: each
    /// timeout ends a move, so the later ones would understate how many it had at the same time.
    pub(super) fn blame(&mut self, member: MemberIndex, failure: Failure, moves: usize) {
        self.failed.entry(member).or_insert((failure, moves));
    }

    /// Notes that a copy from `owner`, which has `moves` in progress, to `receiver` has timed out.
    ///
    /// One late receiver may be sick itself. The owner is slowed only if two different ones are late, so
    /// this keeps the first receiver and one other.
    fn timed_out(&mut self, owner: MemberIndex, moves: usize, receiver: MemberIndex) {
        let receivers = [receiver; 2];
        let pace = self
            .paces
            .entry(owner)
            .or_insert(Pace::Late { moves, receivers });
        if let Pace::Late {
            receivers: [first, other],
            ..
        } = pace
            && *first != receiver
        {
            *other = receiver;
        }
    }

    /// Counts a quick copy from or to a member, unless one from it has timed out in this transaction.
    fn was_quick(&mut self, member: MemberIndex) {
        let pace = self
            .paces
            .entry(member)
            .or_insert(Pace::Quick { copies: 0 });
        if let Pace::Quick { copies } = pace {
            *copies += 1;
        }
    }

    /// Writes the members' records, at the end of the transaction.
    ///
    /// The steps matter more than these records, so a full transaction is no error. A member whose
    /// failure does not fit is blamed when it fails the next time.
    pub(super) fn record(&self, builder: &mut TransactionBuilder, map: &MapRecord) {
        let group_and_name = |member: &MemberIndex| {
            let name = map.members.get(member.0 as usize)?;
            Some((map.group.as_str(), name.as_str()))
        };
        let _ = builder.as_far_as_fits(
            self.paces.iter().chain(&self.restarts),
            |builder, (member, pace)| {
                group_and_name(member).map_or(Ok(()), |it| record_pace(builder, it, *pace))
            },
        );
        let _ = builder.as_far_as_fits(&self.failed, |builder, (member, failure)| {
            group_and_name(member).map_or(Ok(()), |it| record_failure(builder, it, *failure))
        });
    }
}

impl Run {
    /// Notes a copy that has timed out in this step, or that has taken at most a third of its time.
    /// It is called for each step, with the assignment before it.
    pub(super) fn note_pace(
        &mut self,
        before: &Assignment,
        event: &Event,
        step: &Step,
        now: LogTime,
    ) {
        for &member in &step.crowded {
            self.faults.restarts.insert(member, Pace::Crowded);
        }
        if let Event::Withdraw { follower, .. } = *event
            && step.is_taken
        {
            self.faults.restarts.insert(follower, Pace::Withdrawn);
        }
        // Without an owner, nothing is copied, so the step says nothing about the bandwidth.
        let is_copy = match Class::in_progress(before) {
            Some(class) => class != Class::Recovery,
            None => matches!(event, Event::Ready { .. }) && before.vacancy.is_none(),
        };
        if !is_copy {
            return;
        }
        let (Some(owner), Some(movement)) = (before.owner, &before.movement) else {
            return;
        };
        // The failure lowers the limit of the receiver. The cause can also be the owner.
        for &(receiver, failure) in &step.failures {
            if failure == Failure::NotReady {
                let moves = self.moves_at(owner.member);
                self.faults.timed_out(owner.member, moves, receiver);
            }
        }

        let Event::Ready { member, .. } = *event else {
            return;
        };
        // The record has only the deadline of a move, and not its beginning.
        let two_thirds_ms = self.record.config.prepare_timeout_ms / 3 * 2;
        let is_quick = now.plus_millis(two_thirds_ms) <= movement.deadline;
        if !step.is_taken || !is_quick {
            return;
        }
        for end in [owner.member, member] {
            // Only a lowered limit can rise, so other members need no write.
            let facts = self.roster.known().get(&end);
            if facts.is_some_and(|it| it.failure_history.slowed(now).is_some()) {
                self.faults.was_quick(end);
            }
        }
    }
}
