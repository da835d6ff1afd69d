//! The choice of the next owner.

use super::*;

impl Change<'_> {
    /// Promotes the best ready replica, if there is one. This ends a revoke.
    pub(super) fn promote(&mut self) {
        let (former, movement) = (self.after.owner, self.after.movement.clone());
        let is_revoked = revoking(&self.after).is_some();
        let is_former = |member| former.is_some_and(|it| it.member == member);
        let can_own = |member: &MemberIndex| {
            self.is_ready(*member)
                || (mutation::is_on(Mutation::PromoteUnready) && self.at.member(*member).lives())
        };
        let members = self.after.replicas.iter().map(|it| it.member);
        let best = members.filter(can_own).min_by_key(|member| {
            let place = self.target().iter().position(|it| it == member);
            (
                !is_revoked && self.is_cordoned(*member),
                place.unwrap_or(usize::MAX),
                !is_former(*member),
                self.is_cordoned(*member),
                self.at.member(*member).draining,
            )
        });
        let best = best.and_then(|it| Some((it, self.at.member(it).incarnation?)));
        let Some((member, incarnation)) = best else {
            if is_revoked {
                self.clear_target();
            }
            return;
        };
        let (is_first, is_planned) = (
            self.target().first() == Some(&member),
            self.target().contains(&member),
        );
        for replica in &mut self.after.replicas {
            match replica.state {
                _ if replica.member == member => replica.state = Ready,
                Kept => replica.state = Behind,
                _ => {}
            }
        }
        let token = match former {
            Some(former) if mutation::is_on(Mutation::KeepToken) => former.token,
            _ => self.at.zxid,
        };
        self.after.owner = Some(Owner {
            member,
            incarnation,
            token,
        });
        (self.after.since, self.after.vacancy, self.has_released) = (self.at.now, None, false);
        self.after.why = match &movement {
            Some(movement) if is_first || (is_planned && is_revoked) => movement.reason,
            _ if is_former(member) || is_revoked => MoveReason::Rejoin,
            _ => MoveReason::Recovery,
        };
        let is_reached = is_first && self.target().iter().all(|it| self.is_ready(*it));
        let is_recovery = movement.is_some_and(|it| it.reason == MoveReason::Recovery);
        if (is_revoked && !is_reached) || (is_recovery && !is_planned) {
            self.clear_target();
        } else if is_recovery {
            // Members that began before the new owner were too slow.
            let overtaken = self.after.replicas.iter().filter(|it| it.state == Empty);
            let overtaken = overtaken
                .map(|it| it.member)
                .filter(|it| !self.target().contains(it));
            self.blame(overtaken.collect());
        }
        // Replicas that prepare have not copied from this owner, and would miss its writes.
        if !mutation::is_on(Mutation::PreparationOutlivesOwner) {
            self.round = None;
        }
        self.catch_up = None;
        if let Some(movement) = self.after.movement.take() {
            self.after.movement = Some(self.preparation(movement.target, movement.reason));
        }
    }
}
