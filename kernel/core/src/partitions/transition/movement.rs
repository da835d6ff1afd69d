//! The progress of a move.

use super::*;

impl Change<'_> {
    /// Continues a move: it waits, fails, revokes the partition, or is complete.
    pub(super) fn move_on(&mut self, least: ReplicaState) {
        let Some(movement) = self.after.movement.clone() else {
            return;
        };
        let Some(&first) = movement.target.first() else {
            panic!("a move has no target: {movement:?}");
        };
        let is_lost = |it: &MemberIndex| !self.at.member(*it).lives() || self.state(*it).is_none();
        if movement.phase == MovePhase::Revoking {
            self.examine_at(Some(movement.deadline));
        } else if !movement.target.iter().all(|it| self.is_ready(*it)) {
            if movement.deadline <= self.at.now {
                self.blame(movement.target);
                self.clear_target();
            } else if movement.target.iter().any(is_lost) {
                self.clear_target();
            } else {
                self.examine_at(Some(movement.deadline));
                match overdue_from(&self.after, self.at.config)
                    .filter(|_| least == Empty && !self.is_owned())
                {
                    Some(from) if from <= self.at.now => self.step.need = Some(Need::FasterOwner),
                    later => self.examine_at(later),
                }
            }
        } else if self.after.owner.is_some_and(|it| it.member == first) {
            (self.after.movement, self.ended) = (None, Some(movement.target));
        } else if movement.reason != MoveReason::Request && self.is_cordoned(first) {
            // The owner is better than a member that has fallen ill since the plan.
            self.clear_target();
        } else {
            let (phase, deadline) = (MovePhase::Revoking, self.deadline(MovePhase::Revoking));
            self.after.movement = Some(Move {
                phase,
                deadline,
                ..movement
            });
            self.examine_at(Some(deadline));
        }
    }
}
