//! Turns the members that a plan chooses for a partition into a move and its class (rules R37, R38, R41).
//!
//! The same rule applies to the plans of policies and to the kernel's own. A policy is not trusted, so
//! the kernel can refuse its choice, add members to it, or carry out only a part.
//!
//! - The *class* of a move is its urgency: recovery (of an owner), repair (of missing replicas), drain,
//!   and balance. Only moves for balance obey their budget, the residence, and a frozen map.
//! - The *census* sorts the present replicas. Live members are *staying* or *draining*, or *lagging* if
//!   they have failed to catch up. Absent ones are *awaited* during their offline delay. *Late* members
//!   are those of a move that takes too long to find an owner.
//! - The *places* of a partition are as many as the map's setting `replicas`. Awaited members keep theirs.
//! - In each list of members, the first one is to own the partition.
//! - A *cordoned* member keeps its partitions, but gets no new ones. A *decliner* has failed at the partition, or
//!   has given it back.

use folkmoot_proto::partition::MemberIndex;

use super::{Class, Members, ReplicaCensus};
use crate::mutation::{self, Mutation};
use crate::state::View;

impl<V: View> Members<'_, V> {
    /// Returns the class and the target of the move towards the live members `planned`. Returns none if
    /// the partition is there already, or must not go there now.
    ///
    /// `allowed` is the operator's list of the members that may have the partition. If it is empty, all may.
    pub(in crate::partitions) fn admit(
        &mut self,
        census: &ReplicaCensus,
        planned: &[MemberIndex],
        allowed: &[MemberIndex],
    ) -> Option<(Class, Vec<MemberIndex>)> {
        // While the partition waits for the member with its data, new members would have no owner to copy from.
        if census.waits || is_futile(census, planned) {
            return None;
        }
        // Any owner is better than none, so the following restrictions do not apply to a recovery.
        let Some(owner) = census.owner else {
            return Some((Class::Recovery, planned.to_vec()));
        };
        if census.catches_up {
            return self.handover(census, owner, planned);
        }
        let places = (self.record.config.replicas as usize).saturating_sub(census.awaited);
        let whole = self.keep_unreplaced(census, planned, allowed, places);
        let class = classify(census, owner, &whole, places);

        // A plan can combine a repair or a drain with a move for balance. The whole of it would be
        // urgent, and evade the limits on balance, so only the urgent part begins. A draining owner has
        // to move anyway, and goes where the plan wants it.
        let may_hide_balance = class != Class::Balance && !census.draining.contains(&owner);
        let part = may_hide_balance.then(|| self.urgent_part(census, &whole, places));
        let mut members = part.flatten().unwrap_or(whole);

        // An empty member would take the place of one that has the data and may return (rule R38).
        let adds_member = !members.iter().all(|it| census.has(*it));
        if adds_member && members.len() > places.max(1) {
            return None;
        }
        // A cordoned member keeps what it has, but does not become an owner (rule R41). The first member
        // that may own the partition goes to the front.
        let may_own = |member: &MemberIndex| *member == owner || !self.facts(*member).cordoned;
        let next_owner = members.iter().position(may_own)?;
        members.get_mut(..=next_owner)?.rotate_right(1);

        let keeps_replicas = !adds_member && members.len() == census.live_replicas();
        let changes_nothing = keeps_replicas && members.first() == Some(&owner);
        (!changes_nothing).then_some((class, members))
    }

    /// Returns the part of a move that needs no copy, for a partition with a replica that catches up. The
    /// rest waits for that replica, which must not be replaced only because it is queued (rule R88).
    fn handover(
        &mut self,
        census: &ReplicaCensus,
        owner: MemberIndex,
        planned: &[MemberIndex],
    ) -> Option<(Class, Vec<MemberIndex>)> {
        let (class, candidates) = if census.draining.contains(&owner) {
            // The owner has to go, even if the planned successor is not ready.
            (Class::Drain, [planned, &census.staying].concat())
        } else if planned.iter().all(|it| census.has(*it)) {
            (Class::Balance, Vec::from_iter(planned.first().copied()))
        } else {
            return None;
        };
        let can_take_over = |member: &MemberIndex| {
            let is_ready_follower = *member != owner && census.ready.contains(member);
            is_ready_follower && census.staying.contains(member) && !self.facts(*member).cordoned
        };
        let next_owner = candidates.into_iter().find(can_take_over)?;
        let others = census.placed().into_iter().filter(|it| *it != next_owner);
        Some((class, [next_owner].into_iter().chain(others).collect()))
    }

    /// Returns whether the move to an admitted target would by now delete a copy that nothing replaces. The
    /// plan leaves a place free for an absent member, which can return before the move begins (rule R38).
    pub(in crate::partitions) fn is_too_short(
        &mut self,
        census: &ReplicaCensus,
        target: &[MemberIndex],
        allowed: &[MemberIndex],
    ) -> bool {
        let places = (self.record.config.replicas as usize).saturating_sub(census.awaited);
        census.owner.is_some()
            && self.keep_unreplaced(census, target, allowed, places).len() > target.len()
    }

    /// Returns the planned members, followed by present ones if the plan has fewer.
    ///
    /// The end of a move removes the ready replicas outside its target. A plan with too few members would
    /// thus delete copies that nothing replaces (rule R38). Only an operator can ask for that, by an allow
    /// list. A drain does so only if the members hold no data.
    fn keep_unreplaced(
        &mut self,
        census: &ReplicaCensus,
        planned: &[MemberIndex],
        allowed: &[MemberIndex],
        places: usize,
    ) -> Vec<MemberIndex> {
        let wanted = places.min(census.live_replicas());
        let missing = wanted.saturating_sub(planned.len());
        let has_copies = self.record.config.readiness
            && !self.record.data.is_stateless()
            && !mutation::is_on(Mutation::DrainDropsCopies);
        // A member that has only declined the partition counts as draining in the census. Its replica
        // stays until it is replaced, even without data.
        let kept = census
            .staying
            .iter()
            .chain(&census.draining)
            .filter(|it| !planned.contains(it))
            .filter(|it| allowed.is_empty() || allowed.contains(it))
            .filter(|it| has_copies || !self.facts(**it).draining);
        planned.iter().chain(kept.take(missing)).copied().collect()
    }

    /// Returns the target that only repairs or drains: the members that stay, and new ones of `planned`
    /// for the free places.
    ///
    /// Returns none if a new member would share its zone with more replicas than any planned one does.
    /// The plan was checked for its zones only as a whole, so it then moves as a whole.
    fn urgent_part(
        &mut self,
        census: &ReplicaCensus,
        planned: &[MemberIndex],
        places: usize,
    ) -> Option<Vec<MemberIndex>> {
        let mut members = census.staying.clone();
        members.extend(census.draining.iter().filter(|it| planned.contains(it)));
        // If not all new members fit, those in the zones with the fewest replicas come first.
        let mut new = Vec::from_iter(planned.iter().copied().filter(|it| !census.has(*it)));
        new.sort_by_cached_key(|member| self.count_in_zone(*member, &members));
        new.truncate(places.saturating_sub(members.len()));
        members.extend(&new);

        let per_zone = planned.iter().map(|it| self.count_in_zone(*it, planned));
        let per_zone_max = per_zone.max();
        let fits =
            |member: &MemberIndex| Some(self.count_in_zone(*member, &members)) <= per_zone_max;
        new.iter().all(fits).then_some(members)
    }

    /// Returns how many of `members` are in the zone of `member`, including itself if it is among them.
    fn count_in_zone(&mut self, member: MemberIndex, members: &[MemberIndex]) -> usize {
        let zone = self.facts(member).zone().to_owned();
        let others = members.iter();
        others.filter(|it| self.facts(**it).zone() == zone).count()
    }
}

/// Returns whether a move to these members would only repeat a failure.
fn is_futile(census: &ReplicaCensus, planned: &[MemberIndex]) -> bool {
    // The same late members would only get a later deadline, again and again. This also refuses a
    // plan without any live member.
    let are_all_late = planned.iter().all(|it| census.late.contains(it));
    // A move ends only when all its members are ready, and this one has missed its deadline before.
    let has_lagging = planned.iter().any(|it| census.lagging.contains(it));
    // A member can keep a partition that it has declined until it is replaced, but does not get it again.
    let is_declined =
        |it: &MemberIndex| census.decliners.contains(it) && !census.draining.contains(it);
    are_all_late || has_lagging || planned.iter().any(is_declined)
}

/// Returns the class of a move to `target`, for a partition that has an owner. `places` leaves out
/// those of awaited members, so that a short absence is no reason for a repair.
fn classify(
    census: &ReplicaCensus,
    owner: MemberIndex,
    target: &[MemberIndex],
    places: usize,
) -> Class {
    let drains_replica = census.draining.iter().any(|it| !target.contains(it));
    let drains_owner = census.draining.contains(&owner) && target.first() != Some(&owner);
    let adds_missing_replica = census.live_replicas() < places.min(target.len());
    if drains_replica || drains_owner {
        Class::Drain
    } else if adds_missing_replica {
        Class::Repair
    } else {
        Class::Balance
    }
}
