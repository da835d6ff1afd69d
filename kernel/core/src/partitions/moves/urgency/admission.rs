//! The admission of a planned move.

use super::*;

impl<V: View> Members<'_, V> {
    /// Returns the move that may begin towards these live members, if there is one. If they combine a
    /// repair or a drain with a move for balance, it returns only the first part.
    pub(in crate::partitions) fn admit(
        &mut self,
        standing: &ReplicaCensus,
        (planned, allowed): (&[MemberIndex], &[MemberIndex]),
    ) -> Option<(Class, Vec<MemberIndex>)> {
        let is_declined =
            |it: &MemberIndex| standing.decliners.contains(it) && !standing.draining.contains(it);
        // The same late members would only get a later deadline, again and again.
        let is_futile = planned.iter().all(|it| standing.late.contains(it))
            || planned.iter().any(|it| standing.lagging.contains(it));
        if standing.waits || is_futile || planned.iter().any(is_declined) {
            return None;
        }
        let Some(owner) = standing.owner else {
            return Some((Class::Recovery, planned.to_vec()));
        };
        let ReplicaCensus {
            staying, draining, ..
        } = standing;
        let had = |member: &MemberIndex| standing.has(*member);
        let new = Vec::from_iter(planned.iter().copied().filter(|member| !had(member)));
        let places = (self.record.config.replicas as usize).saturating_sub(standing.awaited);
        // A replica stays until another one takes its place, unless an operator has excluded its member.
        let kept = staying
            .iter()
            .chain(draining)
            .filter(|it| !planned.contains(it));
        let kept = kept.filter(|it| allowed.is_empty() || allowed.contains(it));
        let kept = kept.filter(|it| !self.facts(**it).draining);
        let missing = places.min(staying.len() + draining.len());
        let kept = kept.take(missing.saturating_sub(planned.len()));
        let planned = &Vec::from_iter(planned.iter().chain(kept).copied());
        let class = if draining.iter().any(|member| !planned.contains(member))
            || (draining.contains(&owner) && planned.first() != Some(&owner))
        {
            Class::Drain
        } else if staying.len() + draining.len() < places.min(planned.len()) {
            Class::Repair
        } else {
            Class::Balance
        };
        let urgent = class != Class::Balance && !draining.contains(&owner);
        let part = urgent.then(|| self.urgent_part(standing, planned, &new, places));
        let mut members = part.flatten().unwrap_or_else(|| planned.clone());
        if members.len() > places.max(1) && !members.iter().all(had) {
            // An empty member would take the place of one that may return.
            return None;
        }
        // A cordoned member gets no ownership either.
        let may_own = |member: &MemberIndex| *member == owner || !self.facts(*member).cordoned;
        let first = members.iter().position(may_own)?;
        members.get_mut(..=first)?.rotate_right(1);
        let is_same = members.first() == Some(&owner)
            && members.len() == staying.len() + draining.len()
            && members.iter().all(had);
        (!is_same).then_some((class, members))
    }

    /// Returns the members that stay, and as many new ones as there are places. Returns none if the zones
    /// would then be less even than planned.
    pub(super) fn urgent_part(
        &mut self,
        standing: &ReplicaCensus,
        planned: &[MemberIndex],
        new: &[MemberIndex],
        places: usize,
    ) -> Option<Vec<MemberIndex>> {
        let mut members = standing.staying.clone();
        members.extend(standing.draining.iter().filter(|it| planned.contains(it)));
        let mut new = new.to_vec();
        new.sort_by_cached_key(|member| self.in_zone_of(*member, &members));
        new.truncate(places.saturating_sub(members.len()));
        members.extend(&new);
        let most = planned.iter().map(|it| self.in_zone_of(*it, planned)).max();
        let fits = |member: &MemberIndex| Some(self.in_zone_of(*member, &members)) <= most;
        new.iter().all(fits).then_some(members)
    }

    pub(super) fn in_zone_of(&mut self, member: MemberIndex, members: &[MemberIndex]) -> usize {
        let zone = self.facts(member).zone().to_owned();
        let others = members.iter();
        others.filter(|it| self.facts(**it).zone() == zone).count()
    }
}
