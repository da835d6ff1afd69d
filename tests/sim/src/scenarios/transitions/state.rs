//! A partition, and the members of a simple store.
//!
//! `prepare` copies from the owner, or else opens what the member has. An owner sends its writes to those
//! that have copied from it, or were ready at its promotion. It writes after every step, which is the worst case.

use std::hash::{Hash, Hasher};

use folkmoot_proto::Zxid;
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::partition::{Assignment, MemberIndex, MovePhase, Replica, ReplicaState};

use super::conditions::Settings;

pub(super) const MEMBERS: [MemberIndex; 3] = [MemberIndex(0), MemberIndex(1), MemberIndex(2)];
/// An incarnation or a move that has ended. All zxids are reduced to this and the following ones.
pub(super) const FORMER: Zxid = Zxid(1);
/// A live incarnation, or the owner's token.
pub(super) const CURRENT: Zxid = Zxid(2);
pub(super) const MOVE: Zxid = Zxid(3);
/// Incarnations that began during the move. Only feature level 3 tells them from the others.
const YOUNG_FORMER: Zxid = Zxid(4);
const YOUNG: Zxid = Zxid(5);
/// The present transaction.
pub(super) const NEW: Zxid = Zxid(6);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Member {
    pub(super) lives: bool,
    is_young: bool,
    /// Whether its disk has all writes.
    pub(super) is_current: bool,
    pub(super) gets_writes: bool,
    /// Whether its report for the present id is on the way.
    pub(super) has_prepared: bool,
    /// Whether one of its processes has a lease.
    pub(super) serves: bool,
}

impl Member {
    pub(super) fn incarnation(self) -> Option<Zxid> {
        self.lives
            .then_some(if self.is_young { YOUNG } else { CURRENT })
    }
}

/// A change outside the transition function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Stop(MemberIndex),
    Start(MemberIndex),
    TakeOver(MemberIndex),
    Prepare(MemberIndex),
    EndLease,
    ElectLeader,
    Configure(Settings),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct State {
    pub(super) assignment: Assignment,
    pub(super) members: [Member; 3],
    pub(super) settings: Settings,
    /// Whether a second process has replaced that of the last owner, whose lease still lasts.
    pub(super) is_fenced: bool,
    /// Whether the present leader has outwaited the lease of a revoked owner.
    pub(super) lease_over: bool,
    pub(super) was_owned: bool,
    pub(super) broken: Option<&'static str>,
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let mut bytes = Vec::with_capacity(64);
        self.assignment.encode(&mut bytes);
        let flags = (self.is_fenced, self.lease_over, self.was_owned);
        (bytes, self.members, self.settings, flags, self.broken).hash(hasher);
    }
}

fn is_live(incarnation: Zxid) -> bool {
    matches!(incarnation, CURRENT | YOUNG)
}

pub(super) fn valid_owner(assignment: &Assignment) -> Option<MemberIndex> {
    let owner = assignment.owner?;
    is_live(owner.incarnation).then_some(owner.member)
}

pub(super) fn ready(assignment: &Assignment) -> impl Iterator<Item = MemberIndex> {
    let replicas = assignment.replicas.iter();
    replicas
        .filter(|it| it.is_ready() && is_live(it.incarnation))
        .map(|it| it.member)
}

pub(super) fn copies(assignment: &Assignment) -> impl Iterator<Item = MemberIndex> {
    let replicas = assignment.replicas.iter();
    replicas
        .filter(|it| it.state != ReplicaState::Empty)
        .map(|it| it.member)
}

impl State {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            assignment: Assignment::default(),
            members: Default::default(),
            settings,
            is_fenced: false,
            lease_over: false,
            was_owned: false,
            broken: None,
        }
    }

    pub(super) fn member(&self, member: MemberIndex) -> Member {
        self.members[member.0 as usize]
    }

    pub(super) fn member_mut(&mut self, member: MemberIndex) -> &mut Member {
        &mut self.members[member.0 as usize]
    }

    pub(super) fn owner(&self) -> Option<MemberIndex> {
        valid_owner(&self.assignment)
    }

    /// Returns the last owner, whether it is valid or not.
    pub(super) fn holder(&self) -> Option<MemberIndex> {
        self.assignment.owner.map(|it| it.member)
    }

    /// Returns the replica that a member's process sees.
    pub(super) fn replica(&self, member: MemberIndex) -> Option<&Replica> {
        let mut replicas = self.assignment.replicas.iter();
        replicas.find(|it| it.member == member && is_live(it.incarnation))
    }

    pub(super) fn prepares(&self, member: MemberIndex) -> bool {
        self.assignment.movement.is_some() && self.replica(member).is_some_and(|it| !it.is_ready())
    }

    pub(super) fn is_revoked(&self) -> bool {
        let movement = self.assignment.movement.as_ref();
        self.owner().is_some() && movement.is_some_and(|it| it.phase == MovePhase::Revoking)
    }

    pub(super) fn change(&mut self, change: Change) {
        let (is_fenced, is_owned) = (self.is_fenced, self.owner().is_some());
        match change {
            Change::Stop(member) => {
                self.replace_process(member, false);
                self.member_mut(member).serves &= is_fenced;
            }
            Change::Start(member) => self.replace_process(member, true),
            Change::TakeOver(member) => {
                self.replace_process(member, true);
                self.is_fenced = true;
            }
            Change::Prepare(member) => {
                let member = self.member_mut(member);
                (member.has_prepared, member.gets_writes) = (true, is_owned);
                member.is_current |= is_owned;
            }
            Change::EndLease => {
                self.members.iter_mut().for_each(|it| it.serves = false);
                (self.is_fenced, self.lease_over) = (false, true);
            }
            Change::ElectLeader => self.lease_over = false,
            Change::Configure(settings) => self.settings = settings,
        }
        self.end_step();
    }

    fn incarnations(&mut self) -> impl Iterator<Item = (MemberIndex, &mut Zxid)> {
        let Assignment {
            owner, replicas, ..
        } = &mut self.assignment;
        let replicas = replicas
            .iter_mut()
            .map(|it| (it.member, &mut it.incarnation));
        replicas.chain(owner.iter_mut().map(|it| (it.member, &mut it.incarnation)))
    }

    fn replace_process(&mut self, member: MemberIndex, lives: bool) {
        for (_, incarnation) in self.incarnations().filter(|(it, _)| *it == member) {
            *incarnation = if *incarnation > MOVE {
                YOUNG_FORMER
            } else {
                FORMER
            };
        }
        let member = self.member_mut(member);
        (member.lives, member.is_young) = (lives, lives);
        (member.gets_writes, member.has_prepared) = (false, false);
    }

    /// Lets the owner write, and reduces the zxids.
    pub(super) fn end_step(&mut self) {
        if self.members.iter().any(|it| it.serves) {
            for member in &mut self.members {
                member.is_current &= member.serves || member.gets_writes;
            }
        }
        self.lease_over &= self.is_revoked();
        let movement = self.assignment.movement.as_ref();
        if self.settings.records_states
            || movement.is_none_or(|it| it.id == NEW || it.is_catch_up())
        {
            self.members.iter_mut().for_each(|it| it.is_young = false);
            for (_, incarnation) in self.incarnations() {
                *incarnation = if is_live(*incarnation) {
                    CURRENT
                } else {
                    FORMER
                };
            }
        }
        if let Some(owner) = &mut self.assignment.owner {
            owner.token = CURRENT;
        }
        if let Some(movement) = &mut self.assignment.movement {
            movement.id = MOVE;
        }
    }

    /// Numbers the first `count` members in the order of their replicas, because they are all alike.
    pub(super) fn renumber(&mut self, count: usize) {
        let (mut order, assignment) = (MEMBERS, &mut self.assignment);
        order[..count].sort_by_key(|member| {
            let place = assignment
                .replicas
                .iter()
                .position(|it| it.member == *member);
            (place.unwrap_or(usize::MAX), self.members[member.0 as usize])
        });
        self.members = order.map(|it| self.members[it.0 as usize]);
        let replicas = assignment.replicas.iter_mut().map(|it| &mut it.member);
        let owner = assignment.owner.iter_mut().map(|it| &mut it.member);
        let target = assignment.movement.iter_mut().flat_map(|it| &mut it.target);
        for member in replicas.chain(owner).chain(target) {
            *member = MEMBERS[order.iter().take_while(|it| *it != member).count()];
        }
    }
}
