//! The removal of replicas.

use super::*;

impl Change<'_> {
    /// Removes empty replicas for which no move waits. Beside an owner at rest, it also removes the copies
    /// that are replaced, or that their members have given up.
    pub(super) fn trim(&mut self) {
        let (at, is_moving) = (self.at, self.after.movement.is_some());
        if self.ended.is_none()
            && self
                .after
                .replicas
                .iter()
                .all(|it| self.is_ready(it.member))
        {
            return;
        }
        // Without an owner, the first member that is ready wins.
        let races = |member| is_moving && !self.is_owned() && at.member(member).lives();
        let mut replicas = self.after.replicas.clone();
        replicas.retain(|it| {
            it.state != Empty || self.target().contains(&it.member) || races(it.member)
        });
        if is_moving || !(self.is_owned() || mutation::is_on(Mutation::TrimWithoutOwner)) {
            self.after.replicas = replicas;
            return;
        }
        let reached = self.ended.as_deref().unwrap_or_default();
        replicas.sort_by_key(|it| {
            let place = reached.iter().position(|member| *member == it.member);
            (
                self.after
                    .owner
                    .is_none_or(|owner| owner.member != it.member),
                place.unwrap_or(usize::MAX),
                !self.is_ready(it.member),
                !at.has_place(&self.after, it),
                !at.member(it.member).lives(),
            )
        });
        let (mut kept, mut spare) = (Vec::new(), None);
        let outlasts_permits =
            |it: &Replica| self.is_ready(it.member) && !at.member(it.member).may_stop;
        for replica in replicas {
            let (member, has_room) = (
                at.member(replica.member),
                kept.len() < at.config.replicas as usize,
            );
            let is_given_up = member.has_left
                || member.draining
                || !at.config.readiness
                || mutation::is_on(Mutation::DropBeforeReplacement);
            let stays = match self.is_ready(replica.member) {
                true if !reached.is_empty() => reached.contains(&replica.member),
                // After `replicas` was lowered, a plan chooses among the ready ones.
                true => has_room || self.ended.is_none(),
                false => has_room && (at.has_place(&self.after, &replica) || !is_given_up),
            };
            if stays {
                kept.push(replica);
            } else if outlasts_permits(&replica) && !mutation::is_on(Mutation::TrimIgnoresPermits) {
                spare.get_or_insert(replica);
            }
        }
        if !kept.iter().any(outlasts_permits) {
            kept.extend(spare);
        }
        match self.ended {
            Some(_) => self.after.replicas = kept,
            None => self.after.replicas.retain(|it| kept.contains(it)),
        }
    }
}
