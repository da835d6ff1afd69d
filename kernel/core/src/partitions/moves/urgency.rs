//! Decides whether a planned move may begin, and how urgent it is. The same rule applies to the plans of
//! policies and to the kernel's own (rules R37, R38, R41).

use folkmoot_proto::partition::{
    Assignment, MapRecord, MemberIndex, MoveReason, PartitionId, ReplicaState,
};
use folkmoot_proto::{LogTime, Zxid};

use crate::mutation::{self, Mutation};
use crate::partitions::assignment::{owner_first, replica_on};
use crate::partitions::roster::{MemberCache, MemberView};
use crate::state::View;

/// The kinds of moves, the most urgent one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::partitions) enum Class {
    /// Gives a partition an owner.
    Recovery,
    /// Replaces missing replicas.
    Repair,
    Drain,
    /// Only these obey residence, freezing and the budget for balance.
    Balance,
}

impl Class {
    pub(super) const ALL: [Self; 4] = [Self::Recovery, Self::Repair, Self::Drain, Self::Balance];

    pub(in crate::partitions) fn name(self) -> &'static str {
        match self {
            Self::Repair => "repair",
            _ => self.reason().name(),
        }
    }

    /// Released clients know no reason for a repair.
    pub(in crate::partitions) fn reason(self) -> MoveReason {
        match self {
            Self::Recovery | Self::Repair => MoveReason::Recovery,
            Self::Drain => MoveReason::Drain,
            Self::Balance => MoveReason::Balance,
        }
    }

    /// Returns the class of a move in progress, if it counts against the limits. Drops do not, and neither
    /// does a member that returns and catches up with its former partitions.
    pub(super) fn in_progress(assignment: &Assignment) -> Option<Self> {
        let movement = assignment.movement.as_ref();
        let movement = movement.filter(|_| !assignment.is_dropping())?;
        // Once a recovery has found an owner, only followers are missing.
        let has_owner = assignment.owner.is_some_and(|owner| {
            owner.token >= movement.id || movement.target.first() == Some(&owner.member)
        });
        match movement.reason {
            MoveReason::Rejoin => None,
            MoveReason::Recovery if has_owner => Some(Self::Repair),
            MoveReason::Recovery => Some(Self::Recovery),
            MoveReason::Drain => Some(Self::Drain),
            MoveReason::Balance | MoveReason::Request | MoveReason::Split => Some(Self::Balance),
        }
    }
}

/// Numbers of moves in progress, by class.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::partitions) struct InFlight([usize; 4]);

impl InFlight {
    pub(in crate::partitions) fn add(&mut self, class: Class, moves: isize) {
        if let Some(count) = self.0.get_mut(class as usize) {
            *count = count.strict_add_signed(moves);
        }
    }

    pub(super) fn repairs(self) -> usize {
        let [_, repairs, ..] = self.0;
        repairs
    }

    /// Returns the moves that take the places of a class. Less urgent ones take none.
    pub(in crate::partitions) fn before(self, class: Class) -> usize {
        let last = match mutation::is_on(Mutation::RecoveryBehindBalance) {
            true => Class::Balance,
            false => class,
        };
        self.0.iter().take(last as usize + 1).sum()
    }
}

/// The members that have a partition, by their states.
#[derive(Debug, Default)]
pub(in crate::partitions) struct ReplicaCensus {
    /// The owner, if it is valid.
    pub(in crate::partitions) owner: Option<MemberIndex>,
    /// The live members that keep their replicas, and those that are draining. The owner comes first.
    pub(in crate::partitions) staying: Vec<MemberIndex>,
    draining: Vec<MemberIndex>,
    /// The number of absent members that keep their places.
    pub(in crate::partitions) awaited: usize,
    /// Whether it has no owner, and waits for a member that has its data. No plan moves it.
    pub(in crate::partitions) waits: bool,
    /// The live members whose outdated replicas are to be replaced. They catch up without a plan.
    pub(in crate::partitions) lagging: Vec<MemberIndex>,
    /// The members that have declined it. Those with a replica count as draining.
    pub(in crate::partitions) decliners: Vec<MemberIndex>,
    /// The id of its move, if that has stalled. A plan can then give the move other members.
    pub(in crate::partitions) stalled: Option<Zxid>,
    /// The members for which that move waits.
    late: Vec<MemberIndex>,
}

impl ReplicaCensus {
    /// Returns whether a live member has one of the places.
    pub(in crate::partitions) fn has(&self, member: MemberIndex) -> bool {
        self.staying.contains(&member) || self.draining.contains(&member)
    }

    /// Returns the number of replicas that exist, or may return.
    pub(in crate::partitions) fn places(&self) -> usize {
        self.staying.len() + self.draining.len() + self.awaited
    }
}

/// The members of a map as a plan sees them.
pub(in crate::partitions) struct Members<'a, V: View> {
    pub(in crate::partitions) view: &'a V,
    pub(in crate::partitions) record: &'a MapRecord,
    pub(in crate::partitions) roster: &'a mut MemberCache,
}

impl<V: View> Members<'_, V> {
    pub(in crate::partitions) fn facts(&mut self, member: MemberIndex) -> &MemberView {
        self.roster.member(self.view, self.record, member)
    }

    /// Returns the owner, if it is valid.
    pub(in crate::partitions) fn owner(&mut self, assignment: &Assignment) -> Option<MemberIndex> {
        let owner = assignment.owner?;
        (self.facts(owner.member).incarnation == Some(owner.incarnation)).then_some(owner.member)
    }

    pub(in crate::partitions) fn is_moving(&mut self, assignment: &Assignment) -> bool {
        for replica in assignment.replicas.iter().filter(|it| !it.is_ready()) {
            self.facts(replica.member);
        }
        self.roster.is_moving(assignment)
    }

    pub(in crate::partitions) fn standing(
        &mut self,
        (partition, assignment): (PartitionId, &Assignment),
        now: LogTime,
    ) -> ReplicaCensus {
        let valid = self.owner(assignment);
        let mut standing = ReplicaCensus {
            owner: valid,
            decliners: self.roster.decliners(partition).to_vec(),
            stalled: self.roster.stalled(assignment, now),
            ..ReplicaCensus::default()
        };
        if valid.is_none() {
            let (map, time) = ((self.view, self.record), (self.view.zxid(), now));
            let situation = self.roster.situation(map, (assignment, &[]), time);
            standing.waits = situation.wait(assignment).0 > ReplicaState::Empty;
        }
        if standing.stalled.is_some() {
            standing.late = owner_first(assignment);
            return standing;
        }
        for member in owner_first(assignment) {
            let facts = self.facts(member);
            let leaves = facts.draining || standing.decliners.contains(&member);
            let has_place = replica_on(assignment, member)
                .is_some_and(|it| facts.has_place(assignment, it, now));
            match (facts.lives(), has_place, leaves) {
                (true, true, false) => standing.staying.push(member),
                (true, true, true) => standing.draining.push(member),
                (true, false, _) => standing.lagging.push(member),
                (false, true, false) => standing.awaited += 1,
                (false, ..) => {}
            }
        }
        standing
    }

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
    fn urgent_part(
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

    fn in_zone_of(&mut self, member: MemberIndex, members: &[MemberIndex]) -> usize {
        let zone = self.facts(member).zone().to_owned();
        let others = members.iter();
        others.filter(|it| self.facts(**it).zone() == zone).count()
    }
}
