//! The invariants that every plan must keep. The unit tests of policies check the same ones, with
//! another [`Placement`].

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::limits::MEMBER_CAPACITIES_MAX;
use folkmoot_proto::partition::{MemberIndex, PartitionId, PartitionSpec};

/// The facts that the invariants depend on: the members of a map, and its number of replicas.
pub trait Placement {
    /// Returns the number of replicas that each partition should have.
    fn replicas(&self) -> usize;
    fn member(&mut self, member: MemberIndex) -> MemberFacts<'_>;
}

/// A member, as far as the invariants are concerned.
#[derive(Clone, Copy, Debug)]
pub struct MemberFacts<'a> {
    pub name: &'a str,
    /// The outermost part of its zone.
    pub zone: &'a str,
    /// Its capacity in each dimension. Missing dimensions have no limit.
    pub capacity: &'a [u64],
    pub lives: bool,
    pub accepts_partitions: bool,
}

/// The present state of a partition.
#[derive(Clone, Copy, Debug)]
pub struct PartitionFacts<'a> {
    pub partition: PartitionId,
    pub spec: &'a PartitionSpec,
    /// The members with a replica.
    pub members: &'a [MemberIndex],
    /// The owner, if it is alive.
    pub owner: Option<MemberIndex>,
}

/// The invariant that a plan breaks. The message becomes part of the map's record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BrokenInvariant {
    #[error("partition {0}: it is assigned to no member")]
    Unassigned(PartitionId),
    #[error("partition {0}: two replicas are on one member")]
    DuplicateMember(PartitionId),
    #[error("partition {0}: it has more replicas than it should")]
    TooManyReplicas(PartitionId),
    #[error("partition {partition}: {member} is not allowed to have it")]
    NotAllowed {
        partition: PartitionId,
        member: String,
    },
    #[error("partition {partition}: {member} does not accept partitions at the moment")]
    NotAccepting {
        partition: PartitionId,
        member: String,
    },
    #[error("partition {0}: it is pinned to another member")]
    Pinned(PartitionId),
    #[error("partition {0}: it is frozen")]
    Frozen(PartitionId),
    #[error("partition {partition}: {replicas} replicas are in one zone")]
    SameZone {
        partition: PartitionId,
        replicas: usize,
    },
    #[error("{member} would exceed its capacity")]
    OverCapacity { member: String },
}

/// The check of one plan.
#[derive(Debug)]
pub struct Invariants {
    /// Number of zones whose members can get partitions.
    zones: usize,
    planned: BTreeSet<PartitionId>,
    /// The weights on each member after the plan.
    carried: BTreeMap<MemberIndex, [u64; MEMBER_CAPACITIES_MAX]>,
    /// Members that get partitions from the plan.
    gains: BTreeSet<MemberIndex>,
}

impl Invariants {
    /// Begins a check, with all members of the map.
    pub fn new<'a>(members: impl Iterator<Item = MemberFacts<'a>>) -> Self {
        let takers = members.filter(|member| member.accepts_partitions);
        let zones: BTreeSet<&str> = takers.map(|member| member.zone).collect();
        Self {
            zones: zones.len(),
            planned: BTreeSet::new(),
            carried: BTreeMap::new(),
            gains: BTreeSet::new(),
        }
    }

    /// Checks the planned members of a partition; the first one would own it.
    ///
    /// # Errors
    ///
    /// The broken invariant.
    pub fn check(
        &mut self,
        placement: &mut impl Placement,
        before: PartitionFacts<'_>,
        members: &[MemberIndex],
    ) -> Result<(), BrokenInvariant> {
        let partition = before.partition;
        let distinct: BTreeSet<&MemberIndex> = members.iter().collect();
        if members.is_empty() {
            return Err(BrokenInvariant::Unassigned(partition));
        }
        if distinct.len() != members.len() {
            return Err(BrokenInvariant::DuplicateMember(partition));
        }
        if members.len() > placement.replicas() {
            return Err(BrokenInvariant::TooManyReplicas(partition));
        }
        let spec = before.spec;
        for member in members {
            if before.members.contains(member) {
                continue;
            }
            let allowed = spec.allowed.is_empty() || spec.allowed.binary_search(member).is_ok();
            let facts = placement.member(*member);
            if !allowed {
                let member = facts.name.to_owned();
                return Err(BrokenInvariant::NotAllowed { partition, member });
            }
            if !facts.accepts_partitions {
                let member = facts.name.to_owned();
                return Err(BrokenInvariant::NotAccepting { partition, member });
            }
        }
        let owner = members.first().copied();
        let pinned = spec.pin.filter(|pin| placement.member(*pin).lives);
        if pinned.is_some() && owner != pinned {
            return Err(BrokenInvariant::Pinned(partition));
        }
        if spec.frozen && before.owner.is_some() && before.owner != owner {
            return Err(BrokenInvariant::Frozen(partition));
        }
        self.check_zones(placement, before, members)?;
        self.plans(partition, spec, members);
        Ok(())
    }

    /// Counts a partition on its planned members, without a check.
    pub(super) fn plans(
        &mut self,
        partition: PartitionId,
        spec: &PartitionSpec,
        members: &[MemberIndex],
    ) {
        self.holds(partition, spec, members);
        self.planned.insert(partition);
    }

    /// Checks that replicas are in distinct zones if there are enough, and otherwise spread evenly.
    /// Partitions whose members an operator restricts are exempt.
    fn check_zones(
        &self,
        placement: &mut impl Placement,
        before: PartitionFacts<'_>,
        members: &[MemberIndex],
    ) -> Result<(), BrokenInvariant> {
        let is_bound = before.spec.frozen || !before.spec.allowed.is_empty();
        if members.len() < 2 || self.zones == 0 || is_bound {
            return Ok(());
        }
        let most = placement.replicas().div_ceil(self.zones);
        let mut of_zone: BTreeMap<String, usize> = BTreeMap::new();
        for member in members {
            let zone = placement.member(*member).zone.to_owned();
            let count = of_zone.entry(zone).or_default();
            *count += 1;
            if *count > most {
                return Err(BrokenInvariant::SameZone {
                    partition: before.partition,
                    replicas: *count,
                });
            }
        }
        Ok(())
    }

    /// Records that a member gets partitions from the plan.
    pub fn gets_partitions(&mut self, member: MemberIndex) {
        self.gains.insert(member);
    }

    /// Counts a partition on these members, unless [`Invariants::check`] has counted it. Call it for each
    /// partition, after those checks and before [`Invariants::check_capacities`].
    pub fn holds(&mut self, partition: PartitionId, spec: &PartitionSpec, members: &[MemberIndex]) {
        if self.planned.contains(&partition) {
            return;
        }
        for member in members {
            let carried = self.carried.entry(*member).or_default();
            for (sum, weight) in carried.iter_mut().zip(&spec.weights) {
                *sum = sum.saturating_add(*weight);
            }
        }
    }

    /// Checks that no member that gets partitions exceeds its capacity after the plan.
    ///
    /// # Errors
    ///
    /// Names such a member.
    pub fn check_capacities(&self, placement: &mut impl Placement) -> Result<(), BrokenInvariant> {
        for &member in &self.gains {
            let carried = self.carried.get(&member).copied().unwrap_or_default();
            let facts = placement.member(member);
            let mut both = carried.iter().zip(facts.capacity);
            if both.any(|(carried, capacity)| carried > capacity) {
                let member = facts.name.to_owned();
                return Err(BrokenInvariant::OverCapacity { member });
            }
        }
        Ok(())
    }
}
