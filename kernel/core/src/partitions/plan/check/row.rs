//! Checks one row of a rebalancer's plan.

use std::borrow::Cow;

use folkmoot_proto::partition::{MapRecord, MemberIndex, Owner, PartitionId, PartitionRecord};
use folkmoot_proto::{MapId, Zxid};

use super::{PlanCheck, same_members};
use crate::mutation::{self, Mutation};
use crate::partitions::invariants::{MemberFacts, PartitionFacts, Placement};
use crate::partitions::moves::urgency::{Class, Members};
use crate::partitions::plan::Target;
use crate::partitions::roster::{MemberCache, MemberView};
use crate::state::View;

/// The present placement of a map.
pub(super) struct InState<'a, V: View> {
    pub(super) view: &'a V,
    pub(super) map: MapId,
    pub(super) record: &'a MapRecord,
    pub(super) roster: &'a mut MemberCache,
}

impl<V: View> Placement for InState<'_, V> {
    fn replicas(&self) -> usize {
        self.record.config.replicas as usize
    }

    fn member(&mut self, member: MemberIndex) -> MemberFacts<'_> {
        self.facts(member).into()
    }
}

impl<'a, V: View> InState<'a, V> {
    /// Returns a partition that exists, and is not being dropped.
    fn planned(&self, partition: PartitionId) -> Option<&'a PartitionRecord> {
        let record = self.view.partition(self.map, partition);
        record.filter(|record| !record.assignment.is_dropping())
    }

    fn facts(&mut self, member: MemberIndex) -> &MemberView {
        self.roster.member(self.view, self.record, member)
    }

    fn owns(&mut self, owner: Option<Owner>) -> bool {
        owner.is_some_and(|owner| self.facts(owner.member).incarnation == Some(owner.incarnation))
    }
}

impl PlanCheck {
    /// Returns the target that a row describes. `owner` is the partition's owner at the time of the
    /// question. Returns none if the row changes nothing, or if the state has changed since the
    /// question, which is not a fault of the policy.
    pub(super) fn target(
        &mut self,
        state: &mut InState<'_, impl View>,
        partition: PartitionId,
        owner: Option<Owner>,
        seen: Vec<(MemberIndex, Option<Zxid>)>,
    ) -> Result<Option<Target>, String> {
        let Some(record) = state.planned(partition) else {
            return Ok(None);
        };
        let assignment = &record.assignment;
        let mut as_seen = seen.iter();
        let as_seen = as_seen.all(|(member, seen)| {
            let facts = state.facts(*member);
            // An offline member can have been removed since.
            facts.incarnation == *seen && !facts.name.is_empty()
        });
        let members: Vec<MemberIndex> = seen.into_iter().map(|(member, _)| member).collect();
        if (!as_seen || assignment.owner != owner) && !mutation::is_on(Mutation::StalePlan) {
            // Other rows can count on the room that this one would have made.
            self.invariants.plans(partition, &record.spec, &members);
            self.checked.left_out = true;
            return Ok(None);
        }
        let owner = assignment.owner.map(|owner| owner.member);
        let owns = state.owns(assignment.owner);
        let kept: Vec<MemberIndex> = assignment
            .replicas
            .iter()
            .map(|replica| replica.member)
            .collect();
        let mut spec = Cow::Borrowed(&record.spec);
        let replicas = state.record.config.replicas;
        let is_thawed = spec.frozen
            && !state
                .roster
                .is_frozen((partition, record), replicas, self.now);
        if is_thawed {
            spec.to_mut().frozen = false;
        }
        if spec.allowed.is_empty() && !state.roster.decliners(partition).is_empty() {
            // The policy has seen a list of allowed members, which frees it from the rule for zones.
            spec.to_mut().allowed = state.roster.known().keys().copied().collect();
        }
        let facts = PartitionFacts {
            partition,
            spec: &spec,
            members: &kept,
            owner: owner.filter(|_| owns),
        };
        let checked = self.invariants.check(state, facts, &members);
        checked.map_err(|broken| broken.to_string())?;
        // Offline members that may return get nothing new.
        let mut lives = members.clone();
        lives.retain(|member| state.facts(*member).lives());
        let mut all = Members {
            view: state.view,
            record: state.record,
            roster: &mut *state.roster,
        };
        let standing = all.standing((partition, assignment), self.now);
        if let Some(movement) = assignment
            .movement
            .as_ref()
            .filter(|_| standing.stalled.is_none() && all.is_moving(assignment))
        {
            self.checked.left_out |= !same_members(&movement.target, &lives);
            return Ok(None);
        }
        let mut now = kept.clone();
        now.sort_by_key(|member| Some(*member) != owner);
        let is_same = owns && same_members(&now, &members);
        let admitted = all
            .admit(&standing, (&lives, &record.spec.allowed))
            .filter(|_| !is_same);
        let is_held = is_thawed && matches!(admitted, Some((Class::Balance, _)));
        let next = lives.first().filter(|it| Some(**it) != owner);
        self.checked.is_overruled |= is_held || next.is_some_and(|it| all.facts(*it).cordoned);
        self.checked.is_overruled |= standing.waits || !standing.lagging.is_empty();
        let Some((class, admitted)) = admitted.filter(|_| !is_held) else {
            return Ok(None);
        };
        self.checked.is_overruled |= admitted.len() > lives.len();
        self.checked.is_partial |= class != Class::Balance && !same_members(&admitted, &lives);
        for member in members.iter().filter(|member| !kept.contains(member)) {
            self.invariants.gets_partitions(*member);
        }
        self.take_room(admitted.iter().filter(|it| !kept.contains(it)), record);
        let incarnations = admitted.iter().filter_map(|it| all.facts(*it).incarnation);
        Ok(Some(Target {
            incarnations: incarnations.collect(),
            members: admitted,
            owner: assignment.owner,
            class,
            stalled: standing.stalled,
            replicas: members.len(),
        }))
    }
}
