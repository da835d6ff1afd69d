//! The members that have failed during a transaction of steps, and the pace of their copies (rule R41).
//!
//! Copies share the bandwidth at both ends. As in TCP, a timeout divides the number of copies at a time, and
//! each quick copy adds one. So a limit on the wrong member does not last.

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
    paces: BTreeMap<MemberIndex, Pace>,
}

impl Faults {
    pub(super) fn has_failures(&self) -> bool {
        !self.failed.is_empty()
    }

    pub(super) fn blame(&mut self, member: MemberIndex, failure: Failure, moves: usize) {
        self.failed.entry(member).or_insert((failure, moves));
    }

    fn timed_out(&mut self, owner: MemberIndex, moves: usize, late: MemberIndex) {
        let receivers = [late; 2];
        let pace = self
            .paces
            .entry(owner)
            .or_insert(Pace::Late { moves, receivers });
        if let Pace::Late {
            receivers: [first, other],
            ..
        } = pace
            && *first != late
        {
            *other = late;
        }
    }

    fn was_quick(&mut self, member: MemberIndex) {
        if let Pace::Quick { copies } = self
            .paces
            .entry(member)
            .or_insert(Pace::Quick { copies: 0 })
        {
            *copies += 1;
        }
    }

    /// Writes the members' records. A fault that does not fit counts the next time.
    pub(super) fn record(&self, builder: &mut TransactionBuilder, map: &MapRecord) {
        let named = |it: &MemberIndex| Some((&*map.group, &**map.members.get(it.0 as usize)?));
        let _ = builder.as_far_as_fits(&self.paces, |builder, (member, pace)| {
            named(member).map_or(Ok(()), |it| record_pace(builder, it, *pace))
        });
        let _ = builder.as_far_as_fits(&self.failed, |builder, (member, failure)| {
            named(member).map_or(Ok(()), |it| record_failure(builder, it, *failure))
        });
    }
}

impl Run {
    /// Notes a copy that has timed out, or that has taken at most a third of its time.
    pub(super) fn note_pace(
        &mut self,
        before: &Assignment,
        (event, step): (&Event, &Step),
        now: LogTime,
    ) {
        let is_copy = Class::in_progress(before).is_some_and(|it| it != Class::Recovery);
        let (true, Some(owner), Some(movement)) = (is_copy, before.owner, &before.movement) else {
            return;
        };
        for &(late, failure) in &step.failures {
            if failure == Failure::NotReady {
                self.faults
                    .timed_out(owner.member, self.moves_at(owner.member), late);
            }
        }
        if let Event::Ready { member, .. } = *event
            && step.is_taken
            && now.plus_millis(self.record.config.prepare_timeout_ms / 3 * 2) <= movement.deadline
        {
            for end in [owner.member, member] {
                if self
                    .roster
                    .known()
                    .get(&end)
                    .is_some_and(|it| it.conduct.slowed(now).is_some())
                {
                    self.faults.was_quick(end);
                }
            }
        }
    }
}
