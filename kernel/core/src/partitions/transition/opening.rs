//! The opening of data, in which the replicas of a partition without an owner prepare (rules R38, R40, R41).
//!
//! Members *prepare*, that is, open or copy their data, only while the record has a move. So an opening is
//! stored as a *catch-up*: a move with the reason `Rejoin`, whose target is the present replicas. Nothing is
//! copied, and the partition is unavailable meanwhile, so it waits for no limit. A member that returns
//! during it prepares too, even while it is outside the target. The deadline applies only to the members in
//! the target. During an upgrade, followers catch up in this way too.
//!
//! A transition takes the catch-up out of the assignment at its start. Its last step, in this file,
//! derives it again if the partition has no real move. An *examination* is a transition without a report or
//! a request. The controller runs one at each deadline, and after each change of the partition.
//!
//! A member that misses the deadline is *blamed*. It is then *avoided*, if a healthy member exists:
//! it continues to prepare, but the partition no longer waits for it, and a plan can replace it.

use folkmoot_proto::partition::{MemberIndex, Move, MoveReason, Replica};

use super::super::assignment::owner_first;
use super::Change;
use super::wait::DataWait;

impl Change<'_> {
    /// Stores a catch-up if a live replica is not ready, and `wait` allows it to get ready. Returns
    /// whether the partition waits for such a replica, and so needs no plan yet.
    ///
    /// `wait` is the stage of the wait for the best copy of the data, while the partition has no owner (rule R38).
    pub(super) fn ask_to_open(&mut self, wait: DataWait) -> bool {
        assert!(
            self.after.movement.is_none(),
            "a catch-up would replace a move: {:?}",
            self.after
        );
        // While the partition waits for better data, a worse replica has no owner to copy from. Its
        // report would not count, and it would be blamed at the deadline.
        let may_get_ready = |it: &MemberIndex| {
            self.situation.member(*it).lives() && self.situation.may_open(&self.after, wait, *it)
        };
        let mut target = owner_first(&self.after);
        target.retain(may_get_ready);
        if target.iter().all(|it| self.is_ready(*it)) {
            if self.catch_up.is_some() {
                self.finish_catch_up(&target);
            }
            return false;
        }

        let mut awaited = target.clone();
        awaited.retain(|it| !self.is_ready(*it) && !self.situation.member(*it).is_avoided);
        let is_waiting = !awaited.is_empty();
        let fresh = self.preparation(target, MoveReason::Rejoin);
        let catch_up = match self.catch_up.take() {
            Some(former) => self.continue_opening(former, fresh, awaited),
            None => fresh,
        };
        // The deadline only serves to blame members, and the avoided ones were blamed already.
        self.examine_at(is_waiting.then_some(catch_up.deadline));
        self.after.movement = Some(catch_up);
        is_waiting
    }

    /// Puts the replicas into the order of a completed catch-up's target. As after any move, the
    /// record then lists the owner first, as it does in earlier releases.
    pub(super) fn finish_catch_up(&mut self, target: &[MemberIndex]) {
        let position = |replica: &Replica| {
            let position = target.iter().position(|it| *it == replica.member);
            position.unwrap_or(target.len())
        };
        self.after.replicas.sort_by_key(position);
    }

    /// Returns the catch-up that follows the stored one, `former`. `fresh` is the catch-up that would
    /// begin now, with a whole timeout. `awaited` are its members that are neither ready nor avoided.
    /// Both catch-ups have the same id, so reports that are on their way count with either.
    fn continue_opening(
        &mut self,
        mut former: Move,
        fresh: Move,
        mut awaited: Vec<MemberIndex>,
    ) -> Move {
        if awaited.is_empty() {
            // Only avoided members prepare. With a new deadline, each examination would write the
            // assignment, and each write would cause another examination.
            return Move {
                deadline: former.deadline,
                ..fresh
            };
        }
        // Members can have gone or returned since the stored deadline was set. It applies only to those that
        // have been in the target all the time.
        former.target.retain(|it| fresh.target.contains(it));
        awaited.retain(|it| former.target.contains(it));
        if former.deadline <= self.situation.now {
            // The blamed members keep their copies and continue, because no better replica may exist.
            self.blame_unready(awaited);
            fresh
        } else if awaited.is_empty() {
            // Only members that have returned since are left. Their timeout begins now.
            fresh
        } else {
            // A member that returns meanwhile must not extend the time of one that hangs. It prepares outside
            // the target, and gets a whole timeout in the next catch-up.
            former
        }
    }
}
