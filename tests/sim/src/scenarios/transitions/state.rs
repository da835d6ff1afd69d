//! A partition, and the members of a simple store.
//!
//! The store follows the manual. `prepare` copies from the owner, which serves only the followers on its list.
//! Without an owner, it opens what the member has, unless that was wiped. An owner sends its writes to its list,
//! and acknowledges none below the map's minimum. It writes after every step, which is the worst case.

use std::hash::{Hash, Hasher};

use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::partition::{Assignment, MemberIndex, MovePhase, Replica, ReplicaState};
use folkmoot_proto::{LogTime, Zxid};

use super::settings::Settings;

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
    /// Whether its disk has all acknowledged writes.
    pub(super) is_current: bool,
    /// Whether its disk has lost the copy that the record names.
    pub(super) is_wiped: bool,
    /// The rank of the writes that it had when it was last ready. A later copy counts only with its report.
    pub(super) writes: u8,
    /// The rank of its last start or stop among the ages of replicas, until the kernel has recorded that.
    pub(super) changed: LogTime,
    /// Whether its report for the present id is on the way. It can arrive after a withdrawal.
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
    Wipe(MemberIndex),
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

/// Returns the member for which a revoke takes the partition from its owner.
pub(super) fn next_owner(assignment: &Assignment) -> Option<MemberIndex> {
    let movement = assignment.movement.as_ref();
    let revoke = movement.filter(|it| it.phase == MovePhase::Revoking)?;
    revoke.target.first().copied()
}

pub(super) fn valid_owner(assignment: &Assignment) -> Option<MemberIndex> {
    let owner = assignment.owner?;
    is_live(owner.incarnation).then_some(owner.member)
}

/// Returns the replicas that belong to live processes.
pub(super) fn assigned(assignment: &Assignment) -> impl Iterator<Item = &Replica> {
    let replicas = assignment.replicas.iter();
    replicas.filter(|it| is_live(it.incarnation))
}

pub(super) fn ready(assignment: &Assignment) -> impl Iterator<Item = MemberIndex> {
    assigned(assignment)
        .filter(|it| it.is_ready())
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
        assigned(&self.assignment).find(|it| it.member == member)
    }

    pub(super) fn prepares(&self, member: MemberIndex) -> bool {
        self.assignment.movement.is_some() && self.replica(member).is_some_and(|it| !it.is_ready())
    }

    /// Returns whether a member cannot prepare, because it would have to open data that it has lost.
    pub(super) fn refuses(&self, member: MemberIndex) -> bool {
        self.member(member).is_wiped && self.owner().is_none()
    }

    /// Returns whether a member is on the owner's list.
    pub(super) fn follows(&self, member: MemberIndex) -> bool {
        let is_ready = self.replica(member).is_some_and(Replica::is_ready);
        self.holder() != Some(member) && (is_ready || self.prepares(member))
    }

    /// Returns whether the owner may acknowledge a write.
    pub(super) fn has_enough_followers(&self) -> bool {
        let followers = ready(&self.assignment).filter(|it| self.follows(*it));
        1 + followers.count() >= self.settings.minimum()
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
                member.has_prepared = true;
                member.is_current |= is_owned;
                member.is_wiped &= !is_owned;
            }
            Change::Wipe(member) => {
                let member = self.member_mut(member);
                (member.is_wiped, member.is_current) = (true, false);
            }
            Change::EndLease => {
                self.members.iter_mut().for_each(|it| it.serves = false);
                (self.is_fenced, self.lease_over) = (false, true);
            }
            Change::ElectLeader => self.lease_over = false,
            Change::Configure(settings) => self.settings = settings,
        }
        self.end_step(None);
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
        self.note_change(member);
        let own = self.incarnations().filter(|(it, _)| *it == member);
        for (_, incarnation) in own.filter(|(_, it)| **it != Replica::UNASSIGNED) {
            *incarnation = if *incarnation > MOVE {
                YOUNG_FORMER
            } else {
                FORMER
            };
        }
        let member = self.member_mut(member);
        (member.lives, member.is_young) = (lives, lives);
        member.has_prepared = false;
    }

    /// Lets the owner write to its list, apart from a follower that lags or was just withdrawn.
    fn write(&mut self, skipped: Option<MemberIndex>) {
        let is_written = self.members.iter().any(|it| it.serves) && self.has_enough_followers();
        self.count_writes(is_written);
        if !is_written {
            return;
        }
        for index in MEMBERS {
            let gets_it = self.follows(index) && skipped != Some(index);
            let member = self.member_mut(index);
            member.is_current &= member.serves || gets_it;
        }
        let disks = self.members.iter().filter(|it| it.is_current).count();
        if disks < self.settings.minimum() {
            self.broken = self
                .broken
                .or(Some("a write is acknowledged on too few disks"));
        }
    }

    /// Lets the owner write, and reduces the times and the zxids.
    pub(super) fn end_step(&mut self, skipped: Option<MemberIndex>) {
        self.write(skipped);
        self.reduce_ages();
        self.lease_over &= self.is_revoked();
        let next_owner = next_owner(&self.assignment);
        let movement = self.assignment.movement.as_ref();
        if self.settings.records_states()
            || movement.is_none_or(|it| it.id == NEW || it.is_catch_up())
        {
            self.members.iter_mut().for_each(|it| it.is_young = false);
            for (member, incarnation) in self.incarnations() {
                // Only for the next owner does a queued replica differ from one of a former process.
                *incarnation = if is_live(*incarnation) {
                    CURRENT
                } else if *incarnation == Replica::UNASSIGNED && next_owner == Some(member) {
                    Replica::UNASSIGNED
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
        let chosen = assignment.vacancy.iter_mut().flat_map(|it| &mut it.chosen);
        for member in replicas.chain(owner).chain(target).chain(chosen) {
            *member = MEMBERS[order.iter().take_while(|it| *it != member).count()];
        }
    }
}
