//! The removal of replicas, after which their members delete the data (rules R38, R42).
//!
//! This step follows each event, after the move has continued or ended. It gives data up as late as
//! possible: only while the partition has a valid owner and no move.
//!
//! - A *copy* is a replica that has data: it is ready, or was ready once. An `Empty` replica never was.
//! - The *target* of a move lists the members that are to have the partition.
//! - A replica *has a place* if it counts towards the map's setting `replicas`. It loses the place if
//!   its member stays away beyond its offline delay, or has failed to catch up. Plans then replace it.
//! - A *permit* allows an operator to stop a member at any moment.
//! - A *catch-up* only lets outdated replicas prepare again. It does not count as a move here.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use core::cmp::Reverse;

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::ReplicaState::Empty;
use folkmoot_proto::partition::{MemberIndex, Replica};

use super::super::assignment::replicas_outside_permits;
use super::{Change, MoveEnd};
use crate::mutation::{self, Mutation};

/// The order in which replicas are kept if there are too many. The lowest rank comes first, so `false`
/// is better, and each field counts only if those above it are equal.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_follower: bool,
    /// The position in the target that a move has just reached. Other members come last.
    position_in_target: usize,
    is_unready: bool,
    lacks_place: bool,
    is_absent: bool,
    /// The copy that fell behind last has the most writes.
    age: Reverse<LogTime>,
}

impl Change<'_> {
    /// Removes empty replicas for which no move waits. Beside an owner and without a move, it also
    /// removes the copies that are replaced, or that their members have given up.
    pub(super) fn trim(&mut self) {
        // This is the common case. Ready replicas go only at the end of a move.
        let are_all_ready = self
            .after
            .replicas
            .iter()
            .all(|it| self.is_ready(it.member));
        if self.move_end.is_none() && are_all_ready {
            return;
        }

        let mut replicas = self.after.replicas.clone();
        replicas.retain(|replica| replica.state != Empty || self.is_wanted(replica.member));
        // Without an owner, any copy can be the best one that is left. During a move, the copies that
        // it replaces are needed if it fails.
        let has_owner = self.is_owned() || mutation::is_on(Mutation::TrimWithoutOwner);
        if !has_owner || self.after.movement.is_some() {
            self.after.replicas = replicas;
            return;
        }

        replicas.sort_by_key(|replica| self.rank(replica));
        let kept = self.choose_copies(replicas);
        let is_serving =
            |it: &Replica| self.is_recorded_owner(it.member) && self.is_ready(it.member);
        assert!(
            kept.iter().any(is_serving) || !self.after.replicas.iter().any(is_serving),
            "the owner's replica would be removed, and leave {kept:?} of {:?}",
            self.after
        );
        if self.move_end.is_some() {
            // After a move, the record lists the owner first, and then the rest of the target.
            self.after.replicas = kept;
        } else {
            // Another order alone would write the assignment, although nothing has changed.
            self.after.replicas.retain(|it| kept.contains(it));
        }
    }

    /// Returns whether a member with an empty replica is to continue preparing it.
    fn is_wanted(&self, member: MemberIndex) -> bool {
        // A move that is to find an owner gets another target if it stalls. The members of its former
        // target continue, because the first one that is ready ends the outage (rule R41).
        let seeks_owner = self.after.movement.is_some() && !self.is_owned();
        self.target().contains(&member) || (seeks_owner && self.situation.member(member).lives())
    }

    /// Returns the target that a move has reached in this transition.
    fn reached_target(&self) -> Option<&[MemberIndex]> {
        match &self.move_end {
            Some(MoveEnd::Reached(target)) => Some(target),
            Some(MoveEnd::Abandoned) | None => None,
        }
    }

    /// Returns how much a replica is worth keeping, beside the others of its partition.
    fn rank(&self, replica: &Replica) -> Rank {
        let reached = self.reached_target().unwrap_or_default();
        let position = reached.iter().position(|it| *it == replica.member);
        Rank {
            is_follower: !self.is_recorded_owner(replica.member),
            position_in_target: position.unwrap_or(usize::MAX),
            is_unready: self.is_ready(replica.member)
                == mutation::is_on(Mutation::TrimPrefersOutdated),
            lacks_place: !self.situation.has_place(&self.after, replica),
            is_absent: !self.situation.member(replica.member).lives(),
            age: Reverse(replica.behind_since),
        }
    }

    /// Returns the copies that stay, from a list in which the best one comes first.
    fn choose_copies(&self, ranked: Vec<Replica>) -> Vec<Replica> {
        let outlasts_permits =
            |it: &Replica| self.is_ready(it.member) && !self.situation.member(it.member).may_stop;
        let mut kept = Vec::new();
        let mut spare = Vec::new();
        for replica in ranked {
            let is_short = kept.len() < self.situation.config.replicas as usize;
            if self.stays(&replica, is_short) || mutation::is_on(Mutation::SurplusStays) {
                kept.push(replica);
            } else if outlasts_permits(&replica) && !mutation::is_on(Mutation::TrimIgnoresPermits) {
                spare.push(replica);
            }
        }
        // A permit was granted because enough ready replicas on other members would remain. If too many
        // that stay may be stopped, others stay too, even beyond the map's setting (rule R42).
        let may_stop = |it: &Replica| self.situation.member(it.member).may_stop;
        if kept.iter().any(may_stop) {
            let needed = replicas_outside_permits(self.situation.data, self.situation.config);
            let remaining = kept.iter().filter(|it| outlasts_permits(it)).count();
            kept.extend(spare.into_iter().take(needed.saturating_sub(remaining)));
        }
        kept
    }

    /// Returns whether a copy stays. `is_short` means that the better copies are fewer than the map's
    /// setting, so that nothing has replaced this one.
    fn stays(&self, replica: &Replica, is_short: bool) -> bool {
        if self.is_ready(replica.member) {
            return match &self.move_end {
                // The target replaces all other ready replicas, even if it has fewer members.
                Some(MoveEnd::Reached(target)) => target.contains(&replica.member),
                // The failed move may have made copies beyond the setting. One of them stays if a
                // former replica was lost meanwhile.
                Some(MoveEnd::Abandoned) => is_short,
                // If an operator has lowered the setting, a plan chooses among the ready replicas.
                None => true,
            };
        }
        // An outdated copy is better than none if the owner fails next. So it stays until it is
        // replaced, even without a place, unless its member has left. In a map without
        // readiness, the members have their data elsewhere.
        let member = self.situation.member(replica.member);
        let is_given_up = member.has_left
            || (member.draining && self.situation.data.is_stateless())
            || !self.situation.config.readiness
            || mutation::is_on(Mutation::DropBeforeReplacement);
        is_short && (self.situation.has_place(&self.after, replica) || !is_given_up)
    }
}
