//! The encoding of assignments. Up to feature level 3 and protocol 4, a replica is only ready or not.
//!
//! Decoding migrates such a record. An assignment that the migration restores exactly keeps these bytes,
//! so the hash of a state does not change. Any other has its states and its vacancy before its last field.
//!
//! Feature level 5 and protocol 6 add the ages of replicas, and an operator's choice among them. These come
//! before the states, and only if one is set.

use crate::codec::{Compact, DecodeError, Input};
use crate::handshake::Version;
use crate::partition::{
    Assignment, FullBody, MapData, MapUpdate, MemberIndex, Move, MovePhase, MoveReason, Replica,
    ReplicaState, Vacancy,
};
use crate::{LogTime, Zxid};

/// The byte before the states. No [`MoveReason`] has it as its tag.
const STATES: u8 = 0;
/// The byte before the ages. No [`MoveReason`] has it either.
const AGES: u8 = 127;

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

struct FormerVacancy {
    since: LogTime,
    restart_delay_ms: Option<u64>,
    accepted: Option<LogTime>,
}

crate::compact_struct!(FormerVacancy {
    since,
    restart_delay_ms,
    accepted
});

impl Assignment {
    /// Leaves out what feature level 4 and protocol 5 cannot express.
    pub fn forget_ages(&mut self) {
        for replica in &mut self.replicas {
            replica.behind_since = LogTime(0);
        }
        if let Some(vacancy) = &mut self.vacancy {
            vacancy.chosen = None;
        }
    }

    /// Leaves out what feature level 3 and protocol 4 cannot express.
    pub fn forget_states(&mut self) {
        self.forget_ages();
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

    fn chosen(&self) -> Option<MemberIndex> {
        self.vacancy.as_ref()?.chosen
    }

    fn needs_ages(&self) -> bool {
        self.chosen().is_some() || self.replicas.iter().any(|it| it.fell_behind().is_some())
    }

    /// Decodes the states and the vacancy, which follow their byte.
    fn decode_states(&mut self, input: &mut Input<'_>) -> Result<(), DecodeError> {
        let mut agrees = true;
        for replica in &mut self.replicas {
            let was_ready = replica.is_ready();
            replica.state = Compact::decode(input)?;
            agrees &= was_ready == replica.is_ready();
        }
        self.vacancy = Option::<FormerVacancy>::decode(input)?.map(|former| {
            Box::new(Vacancy {
                since: former.since,
                restart_delay_ms: former.restart_delay_ms,
                accepted: former.accepted,
                chosen: None,
            })
        });
        // Each record has one encoding.
        match agrees && self.needs_states() {
            true => Ok(()),
            false => Err(DecodeError::Contradiction {
                what: "the states of replicas",
            }),
        }
    }

    /// Adds the decoded ages, of which there is one for each replica, and the operator's choice.
    fn set_ages(
        &mut self,
        ages: &[LogTime],
        chosen: Option<MemberIndex>,
    ) -> Result<(), DecodeError> {
        for (replica, age) in self.replicas.iter_mut().zip(ages) {
            replica.behind_since = *age;
        }
        if let Some(vacancy) = &mut self.vacancy {
            vacancy.chosen = chosen;
        }
        match self.chosen() == chosen && self.needs_ages() {
            true => Ok(()),
            false => Err(DecodeError::Contradiction {
                what: "the ages of replicas",
            }),
        }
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
        if self.needs_ages() {
            out.push(AGES);
            let ages = self.replicas.iter().map(|it| it.behind_since);
            ages.for_each(|it| it.encode(out));
            self.chosen().encode(out);
        }
        if self.needs_states() {
            out.push(STATES);
            self.replicas.iter().for_each(|it| it.state.encode(out));
            let vacancy = self.vacancy.as_ref().map(|it| FormerVacancy {
                since: it.since,
                restart_delay_ms: it.restart_delay_ms,
                accepted: it.accepted,
            });
            vacancy.encode(out);
        }
        self.why.encode(out);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let replica = |former: FormerReplica| {
            let state = match former.ready {
                true => ReplicaState::Ready,
                false => ReplicaState::Empty,
            };
            Replica::new(former.member, former.incarnation, state)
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
        let mut tag = input.byte()?;
        let mut ages = None;
        if tag == AGES {
            let times = assignment.replicas.iter().map(|_| LogTime::decode(input));
            let times = times.collect::<Result<Vec<_>, _>>()?;
            ages = Some((times, Compact::decode(input)?));
            tag = input.byte()?;
        }
        if tag == STATES {
            assignment.decode_states(input)?;
            tag = input.byte()?;
        } else {
            assignment.forget_states();
        }
        assignment.why = MoveReason::from_compact(&[tag])?;
        if let Some((times, chosen)) = ages {
            assignment.set_ages(&times, chosen)?;
        }
        Ok(assignment)
    }
}

impl FullBody {
    /// Leaves out what a version of the protocol cannot express. Returns whether there was any.
    pub fn restrict_to(&mut self, version: Version) -> bool {
        if version >= Version::V6 {
            return false;
        }
        let mut is_changed = false;
        if let Some(map) = &mut self.map {
            is_changed = core::mem::take(&mut map.data) != MapData::default();
        }
        for (_, record) in &mut self.partitions {
            let assignment = &mut record.assignment;
            is_changed |= assignment.needs_ages();
            assignment.forget_ages();
            if version < Version::V5 {
                is_changed |= assignment.needs_states();
                assignment.forget_states();
            }
        }
        is_changed
    }
}

impl MapUpdate {
    /// Returns the update for a client of an earlier version, if that differs.
    pub(crate) fn to_former(&self, version: Version) -> Option<Self> {
        if version >= Version::V6 || self.detail != crate::partition::MapDetail::Full {
            return None;
        }
        let (mut full, removed) = self.decode::<FullBody>().ok()?;
        if !full.restrict_to(version) {
            return None;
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
