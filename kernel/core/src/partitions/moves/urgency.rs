//! The urgency of moves, and the census of replicas from which it follows (rules R37, R38, R41).
//!
//! A plan only lists members for each partition. The kernel compares them with the present replicas, and
//! so finds the *class* of the move: see `admission`. A policy thus cannot make its own moves urgent.
//!
//! - A replica has a *place* if it counts towards the map's setting `replicas`. It keeps the place while
//!   its member is absent within the offline delay. It loses it after that, or if it fails to catch up.
//! - A *catch-up* lets outdated replicas prepare again. It is stored as a move with the reason `Rejoin`.
//! - A move has *stalled* if its partition has no owner, and its members take too long to get ready.
//! - A member *declines* a partition by reporting it as failed, or by giving it back.
//! - An *incarnation* is one run of a member. An owner's *token* is the zxid of its promotion.
//! - The *residence* is the time for which an owner keeps a partition before a move for balance.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

mod admission;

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
    /// Takes a partition from a member that is draining, or has declined it.
    Drain,
    /// Any other move. Only these obey residence, freezing and the budget for balance.
    Balance,
}

impl Class {
    pub(super) const ALL: [Self; 4] = [Self::Recovery, Self::Repair, Self::Drain, Self::Balance];

    /// Returns the name that operators see. Unlike the stored reason, it tells a repair from a recovery.
    pub(in crate::partitions) fn name(self) -> &'static str {
        match self {
            Self::Repair => "repair",
            _ => self.reason().name(),
        }
    }

    /// Returns the reason that is stored with a move of this class. A repair is stored as a recovery,
    /// because released clients could not decode another reason.
    pub(in crate::partitions) fn reason(self) -> MoveReason {
        match self {
            Self::Recovery | Self::Repair => MoveReason::Recovery,
            Self::Drain => MoveReason::Drain,
            Self::Balance => MoveReason::Balance,
        }
    }

    /// Returns the class of the move in an assignment, if it counts against the limits on moves.
    pub(super) fn in_progress(assignment: &Assignment) -> Option<Self> {
        // A drop copies nothing, and must not delay new owners (rule R59).
        let movement = assignment.movement.as_ref();
        let movement = movement.filter(|_| !assignment.is_dropping())?;
        // The record still names an owner that has failed, so these two tell a repair from a recovery.
        // Tokens and ids are zxids: the owner was promoted during this move, or the move keeps it.
        let has_owner = assignment.owner.is_some_and(|owner| {
            owner.token >= movement.id || movement.target.first() == Some(&owner.member)
        });
        match movement.reason {
            // Catch-ups are counted apart, in `traffic`. Any other such move hands over a partition that
            // is not served, and copies nothing.
            MoveReason::Rejoin => None,
            MoveReason::Recovery if has_owner => Some(Self::Repair),
            MoveReason::Recovery => Some(Self::Recovery),
            MoveReason::Drain => Some(Self::Drain),
            MoveReason::Balance | MoveReason::Request | MoveReason::Split => Some(Self::Balance),
        }
    }
}

/// Numbers of moves in progress, in the order of [`Class::ALL`].
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::partitions) struct InFlight([usize; 4]);

impl InFlight {
    /// Counts moves that begin, or that end if `change` is negative. It panics if more end than began.
    pub(in crate::partitions) fn add(&mut self, class: Class, change: isize) {
        if let Some(count) = self.0.get_mut(class as usize) {
            *count = count.strict_add_signed(change);
        }
    }

    /// Returns the number of repairs, without the moves of other classes.
    pub(super) fn repairs(self) -> usize {
        let [_, repairs, ..] = self.0;
        repairs
    }

    /// Returns the number of moves that count against a limit when one of `class` is to begin: those of
    /// that class and of more urgent ones. If the others counted too, a partition would stay without an
    /// owner until long copies for balance have ended (rule R37).
    pub(in crate::partitions) fn competing_with(self, class: Class) -> usize {
        let least_urgent = if mutation::is_on(Mutation::RecoveryBehindBalance) {
            Class::Balance
        } else {
            class
        };
        self.0.iter().take(least_urgent as usize + 1).sum()
    }
}

/// The members that have a partition, by their states.
#[derive(Debug, Default)]
pub(in crate::partitions) struct ReplicaCensus {
    /// The owner, if it is alive in the incarnation that was promoted.
    pub(in crate::partitions) owner: Option<MemberIndex>,
    /// The live members that have a place, and can keep it. The owner comes first.
    pub(in crate::partitions) staying: Vec<MemberIndex>,
    /// The live members that have a place, but are draining or have declined the partition.
    draining: Vec<MemberIndex>,
    /// The number of absent members that keep their places.
    pub(in crate::partitions) awaited: usize,
    /// Whether it has no owner, and waits for a member that has its data. No plan moves it.
    pub(in crate::partitions) waits: bool,
    /// The live members whose outdated replicas are to be replaced. They catch up without a plan.
    pub(in crate::partitions) lagging: Vec<MemberIndex>,
    /// Whether it has an owner, and an outdated replica that copies or waits for its turn. It can then only
    /// be handed over (rule R88).
    pub(in crate::partitions) catches_up: bool,
    /// The live members whose replicas are ready, if it catches up.
    ready: Vec<MemberIndex>,
    /// The members that have declined it, whether they still have a replica or not.
    pub(in crate::partitions) decliners: Vec<MemberIndex>,
    /// The id of its move, if that has stalled. A plan can then give the move other members.
    pub(in crate::partitions) stalled: Option<Zxid>,
    /// The members for which that move waits.
    pub(in crate::partitions) late: Vec<MemberIndex>,
}

impl ReplicaCensus {
    /// Returns whether a member is alive, and has one of the places.
    pub(in crate::partitions) fn has(&self, member: MemberIndex) -> bool {
        self.staying.contains(&member) || self.draining.contains(&member)
    }

    /// Returns the live members that have places, those that can keep them first.
    pub(in crate::partitions) fn placed(&self) -> Vec<MemberIndex> {
        [self.staying.as_slice(), &self.draining].concat()
    }

    /// Returns the number of places that are taken, by live members and by those that may return.
    pub(in crate::partitions) fn places(&self) -> usize {
        self.live_replicas() + self.awaited
    }

    /// Returns the number of places that live members have.
    fn live_replicas(&self) -> usize {
        self.staying.len() + self.draining.len()
    }
}

/// The members of a map as a plan or a transaction sees them. Each is read once, and then cached.
pub(in crate::partitions) struct Members<'a, V: View> {
    pub(in crate::partitions) view: &'a V,
    pub(in crate::partitions) record: &'a MapRecord,
    pub(in crate::partitions) roster: &'a mut MemberCache,
}

impl<V: View> Members<'_, V> {
    /// Returns the state of a member. A number that is not in use reads as a member that is gone.
    pub(in crate::partitions) fn facts(&mut self, member: MemberIndex) -> &MemberView {
        self.roster.member(self.view, self.record, member)
    }

    /// Returns the owner, if it is alive in the incarnation that was promoted (rule R33). The record
    /// names it even after that, until another one is promoted.
    pub(in crate::partitions) fn owner(&mut self, assignment: &Assignment) -> Option<MemberIndex> {
        let owner = assignment.owner?;
        (self.facts(owner.member).incarnation == Some(owner.incarnation)).then_some(owner.member)
    }

    /// Returns [`MemberCache::is_moving`].
    pub(in crate::partitions) fn is_moving(&mut self, assignment: &Assignment) -> bool {
        self.look_up_if_unready(assignment);
        self.roster.is_moving(assignment, self.view.log_time())
    }

    /// Returns [`MemberCache::catches_up`].
    pub(in crate::partitions) fn catches_up(&mut self, assignment: &Assignment) -> bool {
        self.look_up_if_unready(assignment);
        self.roster.catches_up(assignment, self.view.log_time())
    }

    /// Looks up the owner and the members with replicas that are not ready, if there are any. The cache
    /// answers only from the members that it has.
    fn look_up_if_unready(&mut self, assignment: &Assignment) {
        for replica in assignment.replicas.iter().filter(|it| !it.is_ready()) {
            self.facts(replica.member);
            self.owner(assignment);
        }
    }

    /// Takes the census of a partition's replicas, against which a planned move is admitted.
    pub(in crate::partitions) fn census(
        &mut self,
        partition: PartitionId,
        assignment: &Assignment,
        now: LogTime,
    ) -> ReplicaCensus {
        let mut census = ReplicaCensus {
            owner: self.owner(assignment),
            decliners: self.roster.decliners(partition).to_vec(),
            stalled: self.roster.stalled(assignment, now),
            catches_up: self.catches_up(assignment),
            ..ReplicaCensus::default()
        };
        if census.owner.is_none() {
            census.waits = self.waits_for_data(assignment, now);
        }
        // The members of a stalled move get no places, so that a plan can choose a whole new target.
        if census.stalled.is_some() {
            census.late = owner_first(assignment);
            return census;
        }
        for member in owner_first(assignment) {
            let facts = self.facts(member);
            let must_leave = facts.draining || census.decliners.contains(&member);
            let replica = replica_on(assignment, member);
            let has_place = replica.is_some_and(|it| facts.has_place(assignment, it, now));
            let state = replica.map(|it| assignment.state(it, facts.incarnation));
            // Only a partition that catches up needs this list, and a plan takes the census of each one.
            if census.catches_up && state == Some(ReplicaState::Ready) {
                census.ready.push(member);
            }
            if !facts.lives() {
                // If a member must give the replica up anyway, its replacement does not wait for its return.
                if has_place && !must_leave {
                    census.awaited += 1;
                }
            } else if !has_place {
                census.lagging.push(member);
            } else if must_leave {
                census.draining.push(member);
            } else {
                census.staying.push(member);
            }
        }
        census
    }

    /// Returns whether a partition without an owner waits for a member that has its data (rule R38). It
    /// asks the transition's own rule, so that no plan has a move that the transition would refuse.
    fn waits_for_data(&mut self, assignment: &Assignment, now: LogTime) -> bool {
        let situation = self.roster.situation(
            self.view,
            self.record,
            assignment,
            &[],
            self.view.zxid(),
            now,
        );
        situation.data_wait(assignment).is_waiting()
    }
}
