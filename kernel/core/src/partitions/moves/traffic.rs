//! The moves and catch-ups in progress in one map, as the limits count them (rules R37, R88).
//!
//! - A *copy* takes a partition's data from its owner, the *sender*, to a *receiver*. A move can have several
//!   copies, or none. A *catch-up* is the copy to an outdated replica, outside a move.
//! - The *class* of a move is its urgency. A catch-up is as urgent as a repair.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::{Assignment, MemberIndex, Move, MovePhase, Replica, ReplicaState};

use super::urgency::{Class, InFlight};
use crate::mutation::{self, Mutation};
use crate::state::is_scheduled_catch_up;

/// A limit at the members of a move or a catch-up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::partitions) enum Gate {
    /// The moves of an owner. A move that copies nothing passes only this, so that it waits for no catch-up.
    Handover(MemberIndex),
    /// The moves and the catch-ups of a member that is to send a copy.
    Sender(MemberIndex),
    /// The same for a member that is to receive one.
    Receiver(MemberIndex),
    /// The same for a catch-up whose partition has too few ready replicas. It takes no writes that the
    /// member could block, so it does not wait while that rests after a withdrawal (rule R89).
    Rescuer(MemberIndex),
    /// The copies between two members. If the receiver hangs, they must leave the sender some slots.
    Link {
        sender: MemberIndex,
        receiver: MemberIndex,
    },
}

impl Gate {
    /// Returns the member whose work holds up those that wait here.
    pub(in crate::partitions) fn member(self) -> MemberIndex {
        match self {
            Self::Handover(member)
            | Self::Sender(member)
            | Self::Receiver(member)
            | Self::Rescuer(member) => member,
            Self::Link { receiver, .. } => receiver,
        }
    }
}

/// The work of one member.
#[derive(Clone, Copy, Debug, Default)]
struct MemberTraffic {
    moves: InFlight,
    catch_ups_sent: usize,
    catch_ups_received: usize,
}

#[derive(Debug, Default)]
pub(in crate::partitions) struct Traffic {
    pub(super) moves: InFlight,
    /// The partitions in which replicas catch up within their time.
    pub(super) catch_ups: usize,
    members: BTreeMap<MemberIndex, MemberTraffic>,
    /// The copies by sender and receiver.
    links: BTreeMap<(MemberIndex, MemberIndex), InFlight>,
}

impl Traffic {
    /// Adds the work of an assignment to the counts (`change` is 1), or takes it out (-1). `owner` is the
    /// valid owner: one that is gone sends nothing, and its limit would only delay its own failover.
    pub(super) fn count(
        &mut self,
        assignment: &Assignment,
        owner: Option<MemberIndex>,
        change: isize,
    ) {
        let Some(movement) = &assignment.movement else {
            return;
        };
        let receivers = receivers(assignment, movement);
        let add = |count: &mut usize| *count = count.strict_add_signed(change);
        let class = if let Some(class) = Class::in_progress(assignment) {
            self.moves.add(class, change);
            let recorded = assignment.owner.map(|it| it.member);
            let sender =
                owner.or(recorded.filter(|_| mutation::is_on(Mutation::GoneOwnerUsesLimit)));
            // A follower that is ready and stays has no work.
            let next_owner = movement.target.first().copied();
            let busy = receivers.iter().copied().chain(sender).chain(next_owner);
            for member in BTreeSet::from_iter(busy) {
                self.member_mut(member).moves.add(class, change);
            }
            class
        } else if let Some(owner) = owner.filter(|_| is_scheduled_catch_up(assignment)) {
            add(&mut self.catch_ups);
            for &receiver in &receivers {
                add(&mut self.member_mut(owner).catch_ups_sent);
                add(&mut self.member_mut(receiver).catch_ups_received);
            }
            Class::Repair
        } else {
            return;
        };
        let links = owner
            .iter()
            .flat_map(|owner| receivers.iter().map(move |it| (*owner, *it)));
        for link in links {
            self.links.entry(link).or_default().add(class, change);
        }
    }

    fn member_mut(&mut self, member: MemberIndex) -> &mut MemberTraffic {
        self.members.entry(member).or_default()
    }

    fn member(&self, member: MemberIndex) -> MemberTraffic {
        self.members.get(&member).copied().unwrap_or_default()
    }

    /// Returns the moves in progress at a member.
    pub(super) fn moves_at(&self, member: MemberIndex) -> InFlight {
        self.member(member).moves
    }

    /// Returns the number of a member's replicas that catch up within their time.
    pub(super) fn catch_ups_to(&self, member: MemberIndex) -> usize {
        self.member(member).catch_ups_received
    }

    /// Returns the number of slots at a gate that count as taken when a move of this class is to begin.
    pub(super) fn taken(&self, gate: Gate, class: Class) -> usize {
        match gate {
            Gate::Handover(member) => self.moves_at(member).competing_with(class),
            Gate::Sender(member) | Gate::Receiver(member) | Gate::Rescuer(member) => {
                let traffic = self.member(member);
                let mut all = traffic.moves;
                let catch_ups = traffic.catch_ups_sent + traffic.catch_ups_received;
                all.add(Class::Repair, catch_ups.cast_signed());
                all.competing_with(class)
            }
            Gate::Link { sender, receiver } => {
                let copies = self.links.get(&(sender, receiver));
                copies.map_or(0, |it| it.competing_with(class))
            }
        }
    }
}

/// Returns the members that prepare for a move, or catch up within their time.
fn receivers(assignment: &Assignment, movement: &Move) -> Vec<MemberIndex> {
    let receives = |replica: &&Replica| {
        // The outdated members of a handover are in the target of its revoke, and catch up later.
        let prepares =
            movement.phase == MovePhase::Preparing && movement.target.contains(&replica.member);
        // An empty replica outside the target remains from a target that stalled, and still prepares.
        replica.state == ReplicaState::Empty || (prepares && !replica.is_ready())
    };
    let replicas = assignment.replicas.iter();
    replicas.filter(receives).map(|it| it.member).collect()
}
