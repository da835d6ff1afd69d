//! Checks one *row* of a policy's plan, which names the members that a partition should have, and turns it into
//! the *target* of a move (rules R37, R38, R41).
//!
//! The policy has planned for the state in its *question*, which can have changed since. So a row that cannot
//! be carried out is an error only if it breaks an invariant. Otherwise, the check records why the kernel
//! departs from it:
//!
//! - A row is *left out* if it can be possible later, and *partial* if only its urgent part may begin. In both
//!   cases, the policy is asked again after the other moves.
//! - A row is *overruled* if the kernel does something else. A policy is normally stopped if it still balances
//!   after its moves have ended. This flag prevents that, because the map is then not as the policy has planned.
//!
//! A member gets a new *incarnation* each time that it joins. A *cordoned* member keeps its partitions, but
//! gets no new ones. The *census* of a partition sorts its replicas by the states of their members.
//!
//! An operator can *freeze* a partition, so that it stays where it is. It is *thawed* while it needs a repair or a
//! drain, and may then move only for that.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use std::borrow::Cow;

use folkmoot_proto::partition::{
    Assignment, MemberIndex, Owner, PartitionId, PartitionRecord, PartitionSpec,
};
use folkmoot_proto::{MapId, Zxid};

use super::{PlanCheck, same_members};
use crate::mutation::{self, Mutation};
use crate::partitions::invariants::PartitionFacts;
use crate::partitions::moves::urgency::{Class, Members, ReplicaCensus};
use crate::partitions::plan::Target;
use crate::partitions::roster::MemberCache;
use crate::state::View;

/// A row of a plan, with the state that the question showed.
pub(super) struct Row {
    pub(super) partition: PartitionId,
    /// The partition's owner in the question.
    pub(super) shown_owner: Option<Owner>,
    /// The planned members, the next owner first. Each has its incarnation in the question, unless it was absent.
    pub(super) members: Vec<(MemberIndex, Option<Zxid>)>,
}

impl Row {
    /// Returns whether the partition's owner and the planned members are still as the question showed them.
    fn is_current(&self, assignment: &Assignment, members: &mut Members<'_, impl View>) -> bool {
        let are_members_current = self.members.iter().all(|(member, shown_incarnation)| {
            let facts = members.facts(*member);
            // An absent member can have been removed from the map since. It has no incarnation before or
            // after that, so only its empty name shows the change.
            facts.incarnation == *shown_incarnation && !facts.name.is_empty()
        });
        are_members_current && assignment.owner == self.shown_owner
    }
}

/// A row that keeps the invariants, with the present state of its partition.
struct ValidRow<'a> {
    partition: PartitionId,
    stored: &'a PartitionRecord,
    /// The planned members, the next owner first.
    planned: &'a [MemberIndex],
    /// The members that have a replica at present.
    present: &'a [MemberIndex],
    /// Whether the partition is frozen, but may move because it needs a repair or a drain.
    is_thawed: bool,
}

impl PlanCheck {
    /// Checks a row, and returns the target of its move. Returns none if the row leads to no move at present.
    /// An error names the broken invariant, and refuses the whole plan.
    pub(super) fn check_row(
        &mut self,
        map: MapId,
        members: &mut Members<'_, impl View>,
        row: &Row,
    ) -> Result<Option<Target>, String> {
        let partition = row.partition;
        let stored = members.view.partition(map, partition);
        let Some(stored) = stored.filter(|it| !it.assignment.is_dropping()) else {
            // The partition was dropped, split or merged since the question.
            return Ok(None);
        };
        let assignment = &stored.assignment;
        let planned = Vec::from_iter(row.members.iter().map(|(member, _)| *member));
        // If a planned member has crashed while the policy computed, the move would give the partition to a
        // dead process. If the owner has changed, the move could undo a failover or an operator's move.
        if !row.is_current(assignment, members) && !mutation::is_on(Mutation::StalePlan) {
            // Other rows can count on the capacity that this one frees. If the partition counted on its
            // present members, those rows would seem to exceed a capacity, and the plan would be refused.
            self.invariants.plans(partition, &stored.spec, &planned);
            self.checked.left_out = true;
            return Ok(None);
        }
        // An owner whose member has restarted or is gone no longer counts (rule R33).
        let owner = members.owner(assignment);
        let present = Vec::from_iter(assignment.replicas.iter().map(|replica| replica.member));
        // A frozen partition would otherwise stay with a draining or failing owner.
        let configured = members.record.config.replicas;
        let roster = &*members.roster;
        let is_thawed =
            stored.spec.frozen && !roster.is_frozen((partition, stored), configured, self.now);
        let facts = PartitionFacts {
            partition,
            spec: &spec_as_shown(roster, partition, &stored.spec, is_thawed),
            members: &present,
            owner,
        };
        let verdict = self.invariants.check(members, facts, &planned);
        verdict.map_err(|broken| broken.to_string())?;
        let row = ValidRow {
            partition,
            stored,
            planned: &planned,
            present: &present,
            is_thawed,
        };
        Ok(self.target(members, &row))
    }

    /// Returns the move that may begin for a valid row, if there is one, and counts its new replicas.
    fn target(
        &mut self,
        members: &mut Members<'_, impl View>,
        row: &ValidRow<'_>,
    ) -> Option<Target> {
        let partition = row.partition;
        let assignment = &row.stored.assignment;
        // A row may keep an absent member that is expected to return. That member cannot prepare, so a move
        // that included it would wait until its timeout.
        let mut live = row.planned.to_vec();
        live.retain(|member| members.facts(*member).lives());
        let census = members.census(partition, assignment, self.now);
        // A partition has only one move at a time. The exception is a stalled move, which waits for members
        // that do not get ready while the partition has no owner: a plan can give it other members.
        let is_busy = census.stalled.is_none() && members.is_moving(assignment);
        if is_busy && let Some(movement) = &assignment.movement {
            // If the row only repeats the move in progress, nothing remains to be asked for.
            self.checked.left_out |= !same_members(&movement.target, &live);
            return None;
        }
        // The row can be carried out in full only after the catch-up.
        self.checked.left_out |= census.catches_up;
        let (class, admitted) = self.admit(members, row, &census, &live)?;
        assert!(
            !census.waits,
            "a policy moves partition {partition}, which waits for the member with its data"
        );
        // The kernel keeps a replica that the row removes without a replacement.
        self.checked.is_overruled |= admitted.len() > live.len();
        // A move for balance must not use the limits of a repair or a drain, so it waits for the next plan.
        self.checked.is_partial |= class != Class::Balance && !same_members(&admitted, &live);
        // Only the capacities of members that gain a replica are checked. Otherwise, one member that is
        // already too full would make every plan invalid.
        let is_new = |member: &&MemberIndex| !row.present.contains(member);
        for member in row.planned.iter().filter(is_new) {
            self.invariants.gets_partitions(*member);
        }
        self.use_capacity(admitted.iter().filter(is_new), row.stored);
        let incarnation = |member: &MemberIndex| members.facts(*member).incarnation;
        let incarnations = Vec::from_iter(admitted.iter().filter_map(incarnation));
        assert_eq!(
            incarnations.len(),
            admitted.len(),
            "the target {admitted:?} of partition {partition} has a member that is not alive"
        );
        Some(Target {
            members: admitted,
            incarnations,
            owner: assignment.owner,
            class,
            stalled: census.stalled,
            last_resort: None,
            replicas: row.planned.len(),
        })
    }

    /// Returns the class and the members of the move towards a row's `live` members, or none if the row changes
    /// nothing or the partition must not move. Records whether that overrules the row.
    fn admit(
        &mut self,
        members: &mut Members<'_, impl View>,
        row: &ValidRow<'_>,
        census: &ReplicaCensus,
        live: &[MemberIndex],
    ) -> Option<(Class, Vec<MemberIndex>)> {
        let owner = row.stored.assignment.owner.map(|owner| owner.member);
        let mut owner_first = row.present.to_vec();
        owner_first.sort_by_key(|member| Some(*member) != owner);
        // Without a valid owner, even the same members need a move, which promotes one of them.
        let changes_nothing = census.owner.is_some() && same_members(&owner_first, row.planned);
        // The same rule admits the moves of the kernel's own plan.
        let admitted = members.admit(census, live, &row.stored.spec.allowed);
        let admitted = admitted.filter(|_| !changes_nothing);

        // The policy saw a thawed partition as not frozen, and can use that for a move for balance.
        let breaks_freeze = row.is_thawed && matches!(admitted, Some((Class::Balance, _)));
        // The invariants let a cordoned member keep its replica, but the kernel does not promote it.
        let new_owner = live.first().filter(|it| Some(**it) != owner);
        let promotes_cordoned = new_owner.is_some_and(|it| members.facts(*it).cordoned);
        // The question shows neither that a partition waits for the member with its data, nor the outdated
        // replicas that are still catching up. Both can keep the move from beginning.
        let has_hidden_obstacle = census.waits || !census.lagging.is_empty();
        self.checked.is_overruled |= breaks_freeze || promotes_cordoned || has_hidden_obstacle;
        admitted.filter(|_| !breaks_freeze)
    }
}

/// Returns the settings of a partition by which its row is judged. The question shows two of them differently
/// from the stored `spec`, and a policy that obeys its question must not be refused.
fn spec_as_shown<'a>(
    roster: &MemberCache,
    partition: PartitionId,
    spec: &'a PartitionSpec,
    is_thawed: bool,
) -> Cow<'a, PartitionSpec> {
    let mut spec = Cow::Borrowed(spec);
    if is_thawed {
        spec.to_mut().frozen = false;
    }
    if spec.allowed.is_empty() && !roster.decliners(partition).is_empty() {
        // The question hides members that have declined the partition by a list of allowed members, and such
        // a list frees a policy from spreading replicas over zones. This list has all members, because a row
        // that names a decliner is no fault: it only does not move the partition.
        spec.to_mut().allowed = roster.known().keys().copied().collect();
    }
    spec
}
