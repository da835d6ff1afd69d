//! The partitions of a session's members.
//!
//! The session watches the map on its own stream, like the Rust client, so that the position in an
//! acknowledgement refers to this copy (rule R35). The copy has only the duties of the
//! session's own members: a server can relay for thousands.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::Zxid;
use folkmoot_proto::partition::{
    FullBody, MapUpdate, MemberIndex, MovePhase, PartitionId, PartitionRecord,
};

use crate::{Duty, Holding, Partition};

/// The approximate memory of a duty.
const DUTY_BYTES: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct MapCopy {
    /// The ids of the members whose duties are kept.
    ids: BTreeSet<String>,
    /// Whether the first part of the whole map has arrived.
    has_begun: bool,
    /// The last transaction that the copy reflects; zero until the whole map has arrived.
    through: Zxid,
    /// Whether further parts of a difference follow. Until then, a range can lack its successor.
    is_partial: bool,
    layout: Zxid,
    /// The incarnations of those that are alive.
    members: BTreeMap<MemberIndex, Zxid>,
    /// The duties of each incarnation.
    duties: BTreeMap<Zxid, BTreeMap<PartitionId, Partition>>,
    refusal: Option<String>,
}

impl MapCopy {
    /// Keeps the duties of these members. Returns whether the whole map must be requested.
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
        self.duties.values().map(BTreeMap::len).sum::<usize>() * DUTY_BYTES
    }

    pub(crate) fn refuse(&mut self, reason: String) {
        *self = Self {
            refusal: Some(reason),
            ..Self::default()
        };
    }

    pub(crate) fn apply(&mut self, update: &MapUpdate) -> Result<(), String> {
        match update.base {
            None => {
                self.has_begun = true;
                self.members.clear();
                self.duties.clear();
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
            let own = member.incarnation.filter(|_| self.ids.contains(&member.id));
            match own {
                Some(incarnation) => self.members.insert(member.member, incarnation),
                None => self.members.remove(&member.member),
            };
        }
        let members = &self.members;
        (self.duties).retain(|incarnation, _| members.values().any(|alive| alive == incarnation));
        for (&member, &incarnation) in members {
            let duties = self.duties.entry(incarnation).or_default();
            for id in removed.iter().flatten() {
                duties.remove(id);
            }
            for &(id, ref record) in &body.partitions {
                match duty(record, (member, incarnation)) {
                    Some(duty) => {
                        let key = record.key.clone();
                        duties.insert(id, Partition { id, key, duty })
                    }
                    None => duties.remove(&id),
                };
            }
        }
        Ok(())
    }

    pub(crate) fn refusal(&self) -> Option<&str> {
        self.refusal.as_deref()
    }

    /// Returns whether the copy has every revoke that precedes an acknowledgement with this position.
    pub(crate) fn has_reached(&self, id: &str, position: Zxid) -> bool {
        let has_reached = self.through >= position || mutation::is_on(Mutation::ListBeforePosition);
        self.ids.contains(id) && self.through > Zxid::ZERO && !self.is_partial && has_reached
    }

    /// Lists the partitions of an incarnation.
    pub(crate) fn holding(&self, incarnation: Zxid) -> Holding {
        let duties = self.duties.get(&incarnation).into_iter();
        let partitions = duties.flat_map(BTreeMap::values).cloned();
        Holding::Listed {
            incarnation,
            layout: self.layout,
            partitions: partitions.collect(),
        }
    }
}

fn duty(record: &PartitionRecord, me: (MemberIndex, Zxid)) -> Option<Duty> {
    let assignment = &record.assignment;
    let movement = assignment.movement.as_ref();
    if let Some(owner) = assignment.owner
        && (owner.member, owner.incarnation) == me
    {
        let token = owner.token;
        return Some(
            match movement.filter(|of| of.phase == MovePhase::Revoking) {
                Some(revoke) => Duty::Release {
                    token,
                    movement: revoke.id,
                },
                None => Duty::Own { token },
            },
        );
    }
    let mut replicas = assignment.replicas.iter();
    let replica = replicas.find(|of| (of.member, of.incarnation) == me)?;
    match replica.ready {
        true => Some(Duty::Follow),
        // A replica can wait for a former lease without a move. Outside the list, it would count as dropped.
        false => Some(Duty::Prepare {
            movement: movement.map_or(Zxid::ZERO, |of| of.id),
        }),
    }
}
