//! The replicas of one member in a copy of a map, and their recent changes.
//!
//! Servers get the same changes in different portions, so a zxid cannot name the list that a client has.
//! The sum of the hashes of its entries can, and each server finds that sum in its own history.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::Zxid;
use folkmoot_proto::partition::{
    MemberIndex, MovePhase, Owner, PartitionId, PartitionKey, PartitionRecord, Replica,
    ReplicaState,
};

use crate::followers::Peer;
use crate::roster::Roster;
use crate::{DataState, Difference, Duty, Follower, Partition, Preparation};

/// The approximate memory of a replica, and of a change in the history.
const REPLICA_BYTES: usize = 192;
const CHANGE_BYTES: usize = 16;
/// The changes in the history beyond the number of replicas. With more, the whole list is hardly longer.
const SPARE_CHANGES: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Replicas {
    held: BTreeMap<PartitionId, Held>,
    sum: u64,
    /// The changed partitions, each with the sum before its change.
    history: VecDeque<(u64, PartitionId)>,
    /// Whether the entries of owned partitions have their followers.
    with_followers: bool,
    /// The number of peers in all entries.
    peers: usize,
}

impl Replicas {
    pub(crate) fn new(with_followers: bool) -> Self {
        Self {
            with_followers,
            ..Self::default()
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        let peers = self.peers * size_of::<Peer>();
        self.held.len() * REPLICA_BYTES + peers + self.history.len() * CHANGE_BYTES
    }

    pub(crate) fn sum(&self) -> u64 {
        self.sum
    }

    /// Applies an update of the map. If it `has_members`, the sources and followers of other partitions can have
    /// changed too.
    pub(crate) fn apply(
        &mut self,
        member: MemberIndex,
        (removed, changed): (&[PartitionId], &[(PartitionId, PartitionRecord)]),
        roster: &Roster,
        has_members: bool,
    ) {
        for id in removed {
            self.put(*id, None, roster);
        }
        for (id, record) in changed {
            self.put(*id, Held::find(record, member, self.with_followers), roster);
        }
        if has_members {
            let affected = self.held.iter().filter(|(_, it)| it.names_members());
            for (id, held) in Vec::from_iter(affected.map(|(id, it)| (*id, it.clone()))) {
                self.put(id, Some(held), roster);
            }
        }
        let excess = self
            .history
            .len()
            .saturating_sub(self.held.len() + SPARE_CHANGES);
        self.history.drain(..excess);
    }

    fn put(&mut self, id: PartitionId, new: Option<Held>, roster: &Roster) {
        let hash = new.as_ref().map_or(0, |it| it.hash(id, roster));
        self.peers += new.as_ref().map_or(0, |it| it.peers.len());
        let former = match new {
            Some(new) => self.held.insert(id, Held { hash, ..new }),
            None => self.held.remove(&id),
        };
        self.peers -= former.as_ref().map_or(0, |it| it.peers.len());
        let former = former.map_or(0, |it| it.hash);
        if hash != former {
            self.history.push_back((self.sum, id));
            self.sum = self.sum.wrapping_sub(former).wrapping_add(hash);
        }
    }

    /// Returns the partitions that have changed since the list had this sum, if the history reaches that far.
    fn changed_since(&self, sum: u64) -> Option<BTreeSet<PartitionId>> {
        let first = match sum == self.sum {
            true => self.history.len(),
            false => self
                .history
                .iter()
                .rposition(|(before, _)| *before == sum)?,
        };
        Some(self.history.range(first..).map(|(_, id)| *id).collect())
    }

    pub(crate) fn difference(
        &self,
        (layout, incarnation): (Zxid, Zxid),
        since: Option<u64>,
        roster: &Roster,
    ) -> Difference {
        let changed = since.and_then(|sum| self.changed_since(sum));
        let mut difference = Difference {
            layout,
            is_complete: changed.is_none(),
            changed: Vec::new(),
            idle: Vec::new(),
            removed: Vec::new(),
            followers: BTreeMap::new(),
            min_replicas: None,
        };
        for id in changed.unwrap_or_else(|| self.held.keys().copied().collect()) {
            match self.held.get(&id) {
                None if mutation::is_on(Mutation::DifferenceKeepsLost) => {}
                None => difference.removed.push(id),
                Some(held) if !held.is_task_for(incarnation) => {
                    difference.idle.push((id, held.key.clone()));
                }
                Some(held) => {
                    difference.changed.push(Partition {
                        id,
                        key: held.key.clone(),
                        duty: held.duty,
                        preparation: held.preparation(roster),
                    });
                    let followers = Vec::from_iter(held.followers(roster));
                    if !followers.is_empty() {
                        difference.followers.insert(id, followers);
                    }
                }
            }
        }
        difference
    }
}

/// The part of a partition's record that concerns one member.
#[derive(Clone, Debug)]
struct Held {
    key: PartitionKey,
    /// The incarnation that has the duty, or [`Replica::UNASSIGNED`].
    incarnation: Zxid,
    duty: Duty,
    /// `None` if the replica is ready.
    data: Option<DataState>,
    owner: Option<Owner>,
    /// Empty unless the member is the owner, and wants its followers.
    peers: Box<[Peer]>,
    /// The hash of its entry in the member's list.
    hash: u64,
}

impl Held {
    /// An unassigned replica is not idle, because its process can have had it before. A client that
    /// ignores idle replicas would then drop its data.
    fn is_task_for(&self, incarnation: Zxid) -> bool {
        [incarnation, Replica::UNASSIGNED].contains(&self.incarnation)
    }

    fn preparation(&self, roster: &Roster) -> Option<Preparation> {
        self.data.map(|data| Preparation {
            data,
            source: self.owner.and_then(|owner| roster.source(owner)),
        })
    }

    fn followers(&self, roster: &Roster) -> impl Iterator<Item = Follower> {
        self.peers.iter().filter_map(|it| it.follower(roster))
    }

    /// Returns whether its entry depends on the roster.
    fn names_members(&self) -> bool {
        self.data.is_some() || !self.peers.is_empty()
    }

    /// Leaves out the key, which never changes. Releases that hash differently only send each other's clients whole lists.
    fn hash(&self, id: PartitionId, roster: &Roster) -> u64 {
        let mut hasher = DefaultHasher::new();
        (id.0, self.incarnation, self.duty, self.preparation(roster)).hash(&mut hasher);
        for follower in self.followers(roster) {
            follower.hash(&mut hasher);
        }
        hasher.finish()
    }

    fn find(record: &PartitionRecord, member: MemberIndex, with_followers: bool) -> Option<Self> {
        let assignment = &record.assignment;
        let movement = assignment.movement.as_ref();
        let replica = assignment.replicas.iter().find(|it| it.member == member);
        let held = |incarnation, duty, data| Self {
            key: record.key.clone(),
            incarnation,
            duty,
            data,
            owner: assignment.owner,
            peers: Box::default(),
            hash: 0,
        };
        // A restarted owner stays in the record, while its replica passes to the next incarnation.
        if let Some(owner) = assignment.owner.filter(|it| it.member == member)
            && replica.is_none_or(|it| it.incarnation <= owner.incarnation)
        {
            let token = owner.token;
            let duty = match movement.filter(|it| it.phase == MovePhase::Revoking) {
                Some(revoke) => Duty::Release {
                    token,
                    movement: revoke.id,
                },
                None => Duty::Own { token },
            };
            let mut owned = held(owner.incarnation, duty, None);
            if with_followers {
                owned.peers = Peer::find_all(assignment, member);
            }
            return Some(owned);
        }
        let replica = replica?;
        let data = match replica.state {
            ReplicaState::Ready => return Some(held(replica.incarnation, Duty::Follow, None)),
            ReplicaState::Kept => DataState::Current,
            ReplicaState::Behind => DataState::Behind,
            ReplicaState::Empty => DataState::Empty,
        };
        // A queued replica has no part in the move of others, and no source yet (rule R88).
        if replica.incarnation == Replica::UNASSIGNED {
            let movement = Zxid::ZERO;
            let queued = held(replica.incarnation, Duty::Prepare { movement }, Some(data));
            return Some(Self {
                owner: None,
                ..queued
            });
        }
        // A replica can wait without a move. Outside the list, it would count as dropped.
        let movement = movement.map_or(Zxid::ZERO, |it| it.id);
        Some(held(
            replica.incarnation,
            Duty::Prepare { movement },
            Some(data),
        ))
    }
}
