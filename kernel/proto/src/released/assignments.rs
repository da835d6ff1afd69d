//! The encoding of assignments. Up to feature level 3 and protocol 4, a replica is only ready or not.
//!
//! Decoding migrates such a record. An assignment that the migration restores exactly keeps these bytes,
//! so the hash of a state does not change. Any other has its states and its vacancy before its last field.

use crate::Zxid;
use crate::codec::{Compact, DecodeError, Input};
use crate::partition::{
    Assignment, FullBody, MapUpdate, MemberIndex, Move, MovePhase, MoveReason, Replica,
    ReplicaState,
};

/// The byte before the states. No [`MoveReason`] has it as its tag.
const STATES: u8 = 0;

struct FormerReplica {
    member: MemberIndex,
    incarnation: Zxid,
    ready: bool,
}

crate::compact_struct!(FormerReplica {
    member,
    incarnation,
    ready
});

impl Assignment {
    /// Leaves out what feature level 3 and protocol 4 cannot express.
    pub fn forget_states(&mut self) {
        let mut replicas = core::mem::take(&mut self.replicas);
        for replica in &mut replicas {
            replica.state = self.migrated(replica);
        }
        (self.replicas, self.vacancy) = (replicas, None);
    }

    /// Returns the state that the former record implies. This is part of the format, and must not change.
    fn migrated(&self, replica: &Replica) -> ReplicaState {
        let has_created = |movement: &Move| {
            let is_owned = self
                .owner
                .is_some_and(|it| movement.target.contains(&it.member));
            let is_late = movement.reason == MoveReason::Recovery && !is_owned;
            movement.phase == MovePhase::Preparing
                && movement.reason != MoveReason::Rejoin
                && replica.incarnation < movement.id
                && (movement.target.contains(&replica.member) || is_late)
        };
        if replica.is_ready() {
            ReplicaState::Ready
        } else if self.owner.is_some_and(|it| it.member == replica.member) {
            ReplicaState::Kept
        } else if self.movement.as_ref().is_some_and(has_created) {
            ReplicaState::Empty
        } else {
            ReplicaState::Behind
        }
    }

    fn needs_states(&self) -> bool {
        self.vacancy.is_some() || self.replicas.iter().any(|it| it.state != self.migrated(it))
    }
}

impl Compact for Assignment {
    fn encode(&self, out: &mut Vec<u8>) {
        self.owner.encode(out);
        (self.replicas.len() as u64).encode(out);
        for replica in &self.replicas {
            let former = FormerReplica {
                member: replica.member,
                incarnation: replica.incarnation,
                ready: replica.is_ready(),
            };
            former.encode(out);
        }
        self.movement.encode(out);
        self.since.encode(out);
        if self.needs_states() {
            out.push(STATES);
            self.replicas.iter().for_each(|it| it.state.encode(out));
            self.vacancy.encode(out);
        }
        self.why.encode(out);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let replica = |former: FormerReplica| Replica {
            member: former.member,
            incarnation: former.incarnation,
            state: if former.ready {
                ReplicaState::Ready
            } else {
                ReplicaState::Empty
            },
        };
        let mut assignment = Self {
            owner: Compact::decode(input)?,
            replicas: Vec::<FormerReplica>::decode(input)?
                .into_iter()
                .map(replica)
                .collect(),
            movement: Compact::decode(input)?,
            since: Compact::decode(input)?,
            ..Self::default()
        };
        let tag = input.byte()?;
        if tag != STATES {
            assignment.why = MoveReason::from_compact(&[tag])?;
            assignment.forget_states();
            return Ok(assignment);
        }
        let mut agrees = true;
        for replica in &mut assignment.replicas {
            let was_ready = replica.is_ready();
            replica.state = Compact::decode(input)?;
            agrees &= was_ready == replica.is_ready();
        }
        assignment.vacancy = Compact::decode(input)?;
        assignment.why = Compact::decode(input)?;
        // Each record has one encoding.
        match agrees && assignment.needs_states() {
            true => Ok(assignment),
            false => Err(DecodeError::Contradiction {
                what: "the states of replicas",
            }),
        }
    }
}

impl MapUpdate {
    /// Returns the update for a client before protocol 5, if that differs.
    pub(crate) fn without_states(&self) -> Option<Self> {
        if self.detail != crate::partition::MapDetail::Full {
            return None;
        }
        let (mut full, removed) = self.decode::<FullBody>().ok()?;
        if !full
            .partitions
            .iter()
            .any(|(_, it)| it.assignment.needs_states())
        {
            return None;
        }
        for (_, record) in &mut full.partitions {
            record.assignment.forget_states();
        }
        let mut body = full.to_compact();
        if let Some(removed) = removed {
            removed.encode(&mut body);
        }
        Some(Self {
            group: self.group.clone(),
            body,
            ..*self
        })
    }
}

/// The field that [`Replica`] had. Programs can reach it through the `FullMap` of `folkmoot-admin`.
#[derive(Debug)]
#[non_exhaustive]
pub struct Readiness {
    pub ready: bool,
}

impl core::ops::Deref for Replica {
    type Target = Readiness;

    fn deref(&self) -> &Readiness {
        match self.is_ready() {
            true => &Readiness { ready: true },
            false => &Readiness { ready: false },
        }
    }
}
