//! The catch-up of outdated replicas.

use super::*;

impl Change<'_> {
    /// Lets the live replicas prepare whose state is at least `least`. Members see this as a move, and late
    /// ones continue until they are replaced. Returns whether the partition waits for one that is not late.
    pub(super) fn ask_to_catch_up(&mut self, least: ReplicaState) -> bool {
        let mut target = owner_first(&self.after);
        target.retain(|it| self.at.member(*it).lives() && self.state(*it) >= Some(least));
        if target.iter().all(|it| self.is_ready(*it)) {
            if self.catch_up.is_some() {
                // As after any move, the owner comes first.
                let place = |it: &Replica| {
                    target
                        .iter()
                        .take_while(|member| **member != it.member)
                        .count()
                };
                self.after.replicas.sort_by_key(place);
            }
            return false;
        }
        let mut awaited = target.clone();
        awaited.retain(|it| !self.is_ready(*it) && !self.at.member(*it).is_avoided);
        let waits = !awaited.is_empty();
        let mut movement = self.preparation(target, MoveReason::Rejoin);
        if let Some(mut former) = self.catch_up.take() {
            former.target.retain(|it| movement.target.contains(it));
            awaited.retain(|it| former.target.contains(it));
            if !waits {
                movement.deadline = former.deadline;
            } else if former.deadline <= self.at.now {
                self.blame(awaited);
            } else if !awaited.is_empty() {
                movement = former;
            }
        }
        self.examine_at(waits.then_some(movement.deadline));
        self.after.movement = Some(movement);
        waits
    }
}
