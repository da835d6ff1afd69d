//! The partitions of a session's members.
//!
//! The session watches the map on its own stream, like the Rust client, so that the position in an
//! acknowledgement refers to this copy (rule R35). The copy has only the replicas of the
//! session's own members: a server can relay for thousands.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::Zxid;
use folkmoot_proto::partition::{
    FullBody, MapUpdate, MemberIndex, MovePhase, Owner, PartitionId, PartitionKey, PartitionRecord,
    ReplicaState,
};

use crate::roster::{Entries, Roster};
use crate::{DataState, Duty, Holding, Partition, Preparation};

/// The approximate memory of a replica.
const REPLICA_BYTES: usize = 168;

#[derive(Debug, Default)]
pub(crate) struct MapCopy {
    /// The ids of the members whose replicas are kept.
    ids: BTreeSet<String>,
    /// Whether the first part of the whole map has arrived.
    has_begun: bool,
    /// The last transaction that the copy reflects; zero until the whole map has arrived.
    through: Zxid,
    /// Whether further parts of a difference follow. Until then, a range can lack its successor.
    is_partial: bool,
    layout: Zxid,
    roster: Roster,
    /// The replicas of those members, in any incarnation. A join does not send their records again.
    held: BTreeMap<MemberIndex, BTreeMap<PartitionId, Held>>,
    refusal: Option<String>,
}

impl MapCopy {
    /// Keeps the replicas of these members. Returns whether the whole map must be requested.
    pub(crate) fn follow(&mut self, ids: BTreeSet<String>) -> bool {
        let is_new = self.refusal.is_some() || !ids.is_subset(&self.ids);
        if is_new {
            *self = Self {
                ids,
                ..Self::default()
            };
        }
        is_new
    }

    pub(crate) fn bytes(&self) -> usize {
        let replicas: usize = self.held.values().map(BTreeMap::len).sum();
        replicas * REPLICA_BYTES + self.roster.bytes()
    }

    pub(crate) fn refuse(&mut self, reason: String) {
        *self = Self {
            refusal: Some(reason),
            ..Self::default()
        };
    }

    pub(crate) fn apply(
        &mut self,
        entries: &mut Entries,
        update: &MapUpdate,
    ) -> Result<(), String> {
        match update.base {
            None => {
                self.has_begun = true;
                self.roster = Roster::default();
                self.held.clear();
            }
            // The update precedes the whole map that was requested since.
            Some(_) if !self.has_begun => return Ok(()),
            Some(base) if base == self.through && base <= update.through => {}
            Some(_) => return Err(format!("the map of {} has a gap", update.group)),
        }
        let (body, removed) = update
            .decode::<FullBody>()
            .map_err(|error| format!("cannot decode the map of {}: {error}", update.group))?;
        (self.through, self.layout) = (update.through, body.layout);
        self.is_partial = update.base == Some(update.through) && !body.partitions.is_empty();
        for member in body.members {
            if self.ids.contains(&member.id) {
                self.held.entry(member.member).or_default();
            } else {
                self.held.remove(&member.member);
            }
            self.roster.put(entries, member);
        }
        for (&member, held) in &mut self.held {
            for id in removed.iter().flatten() {
                held.remove(id);
            }
            for (id, record) in &body.partitions {
                match Held::find(record, member) {
                    Some(replica) => held.insert(*id, replica),
                    None => held.remove(id),
                };
            }
        }
        Ok(())
    }

    pub(crate) fn through(&self) -> Zxid {
        self.through
    }

    pub(crate) fn refusal(&self) -> Option<&str> {
        self.refusal.as_deref()
    }

    /// Lists the partitions of a member. Returns `None` until the copy is complete, and has the member's join
    /// and every revoke that precedes an acknowledgement with this position.
    pub(crate) fn holding(&self, id: &str, incarnation: Zxid, position: Zxid) -> Option<Holding> {
        // Without a map, a join causes no update.
        let has_join = self.through >= incarnation || self.layout == Zxid::ZERO;
        let has_reached = self.through >= position || mutation::is_on(Mutation::ListBeforePosition);
        let is_whole = self.ids.contains(id) && self.through > Zxid::ZERO && !self.is_partial;
        if !(is_whole && has_join && has_reached) {
            return None;
        }
        let own = self.held.iter().find_map(|(index, held)| {
            let entry = self.roster.get(*index).filter(|it| it.id == id)?;
            Some((entry.incarnation, held))
        });
        // With an empty list, the member would delete the data that its next incarnation needs. A map has
        // all live members.
        if self.layout != Zxid::ZERO && own.is_none_or(|(live, _)| live != Some(incarnation)) {
            return Some(Holding::Gone);
        }
        let (mut partitions, mut idle) = (Vec::new(), Vec::new());
        for (&id, held) in own.into_iter().flat_map(|(_, held)| held) {
            let (key, duty) = (held.key.clone(), held.duty);
            if held.incarnation != incarnation {
                idle.push((id, key));
                continue;
            }
            let preparation = held.data.map(|data| Preparation {
                data,
                source: held.owner.and_then(|owner| self.roster.source(owner)),
            });
            partitions.push(Partition {
                id,
                key,
                duty,
                preparation,
            });
        }
        Some(Holding::Listed {
            incarnation,
            layout: self.layout,
            partitions,
            idle,
        })
    }
}

/// The part of a partition's record that concerns one member.
#[derive(Debug)]
struct Held {
    key: PartitionKey,
    /// The incarnation that has the duty.
    incarnation: Zxid,
    duty: Duty,
    /// `None` if the replica is ready.
    data: Option<DataState>,
    owner: Option<Owner>,
}

impl Held {
    fn find(record: &PartitionRecord, member: MemberIndex) -> Option<Self> {
        let assignment = &record.assignment;
        let movement = assignment.movement.as_ref();
        let replica = assignment.replicas.iter().find(|it| it.member == member);
        let held = |incarnation, duty, data| Self {
            key: record.key.clone(),
            incarnation,
            duty,
            data,
            owner: assignment.owner,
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
            return Some(held(owner.incarnation, duty, None));
        }
        let replica = replica?;
        let data = match replica.state {
            ReplicaState::Ready => return Some(held(replica.incarnation, Duty::Follow, None)),
            ReplicaState::Kept => DataState::Current,
            ReplicaState::Behind => DataState::Behind,
            ReplicaState::Empty => DataState::Empty,
        };
        // A replica can wait without a move. Outside the list, it would count as dropped.
        let movement = movement.map_or(Zxid::ZERO, |it| it.id);
        Some(held(
            replica.incarnation,
            Duty::Prepare { movement },
            Some(data),
        ))
    }
}
