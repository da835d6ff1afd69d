//! Decides whether a planned move may begin, and how urgent it is. The same rule applies to the plans of
//! policies and to the kernel's own (rules R37, R38, R41).

mod admission;

use folkmoot_proto::partition::{Assignment, MapRecord, MemberIndex, MoveReason, PartitionId};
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
            standing.waits = situation.data_wait(assignment).is_waiting();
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
}
