//! The ages of copies. Only their order counts, so that the number of states is finite.
//!
//! The kernel orders outdated copies by the times at which they fell behind. The model orders them by
//! their writes, and `rules` compares the two at each loss.

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::MemberIndex;

use super::conditions::BEGUN;
use super::state::{MEMBERS, State, copies, ready};

/// The time of each change of a member whose order the model does not keep.
const EARLIEST: LogTime = LogTime(1);

/// Returns how many different values are below this one.
fn rank<T: Ord + Copy>(value: T, all: &[T]) -> u8 {
    let is_counted = |(at, it): &(usize, &T)| **it < value && !all[..*at].contains(it);
    all.iter().enumerate().filter(is_counted).map(|_| 1).sum()
}

impl State {
    /// Returns whether a follower has stopped, and the kernel has not recorded that yet.
    fn awaits_age(&self, member: MemberIndex) -> bool {
        let mut replicas = self.assignment.replicas.iter();
        self.settings.has_queues()
            && replicas.any(|it| it.member == member && it.is_ready() && it.fell_behind().is_none())
            && self.replica(member).is_none()
            && self.holder() != Some(member)
    }

    /// Returns when a member last started or stopped.
    pub(super) fn changed(&self, member: MemberIndex) -> LogTime {
        match self.holder() == Some(member) {
            true => BEGUN,
            false => self.member(member).changed.max(EARLIEST),
        }
    }

    /// Notes that a member is about to start or to stop.
    ///
    /// The kernel takes the age of a stopped follower from its member's last change. If the member starts again
    /// before the next examination, that age is too low. The model then assumes that it has missed no write.
    pub(super) fn note_change(&mut self, member: MemberIndex) {
        if self.awaits_age(member) {
            self.member_mut(member).writes = self.most_writes();
        }
        self.member_mut(member).changed = BEGUN;
    }

    fn most_writes(&self) -> u8 {
        self.members.iter().map(|it| it.writes).max().unwrap_or(0)
    }

    /// Records that the owner and the ready replicas have all writes, including a new one if `is_written`.
    pub(super) fn count_writes(&mut self, is_written: bool) {
        let all = self.most_writes() + u8::from(is_written);
        for member in MEMBERS {
            if self.member(member).serves || ready(&self.assignment).any(|it| it == member) {
                self.member_mut(member).writes = all;
            }
        }
    }

    /// Replaces the numbers of writes and the times by their ranks, and forgets those that have no effect.
    pub(super) fn reduce_ages(&mut self) {
        if !(self.settings.has_queues() && self.settings.holds_data()) {
            for member in &mut self.members {
                (member.writes, member.changed) = (0, LogTime(0));
            }
            for replica in &mut self.assignment.replicas {
                replica.behind_since = LogTime(0);
            }
            return;
        }
        let writes = MEMBERS.map(|member| {
            let has_copy = copies(&self.assignment).any(|it| it == member);
            has_copy.then_some(self.member(member).writes)
        });
        // A member without a copy ranks with the oldest one.
        let least = writes.into_iter().flatten().min().unwrap_or(0);
        let writes = writes.map(|it| it.unwrap_or(least));

        let mut times = [LogTime(0); 2 * MEMBERS.len()];
        let (changes, ages) = times.split_at_mut(MEMBERS.len());
        for (time, member) in changes.iter_mut().zip(MEMBERS) {
            if self.awaits_age(member) {
                *time = self.changed(member);
            }
        }
        for (time, replica) in ages.iter_mut().zip(&self.assignment.replicas) {
            *time = replica.behind_since;
        }
        // A member has at most one of the two times, so zero is always there, and stays zero.
        let reduced = |time| LogTime(rank(time, &times).into());
        for (at, member) in self.members.iter_mut().enumerate() {
            (member.writes, member.changed) = (rank(writes[at], &writes), reduced(times[at]));
        }
        for replica in &mut self.assignment.replicas {
            replica.behind_since = reduced(replica.behind_since);
        }
    }
}
