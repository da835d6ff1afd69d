//! Decides which members a plan must leave out of a partition, because they have declined it (rule R41).
//!
//! A member *declines* a partition in one of two ways, which a note of the group records for a while. If it has
//! *failed* at the partition, its replica is unusable. If it *gives the partition back*, the replica works, but
//! should move. A failure always excludes the member. A give-back does so only if the partition can do without
//! the member, because an unwilling member is better than none.
//!
//! A member is *avoided* for a while after it has missed the deadline of a move, or could not serve a partition.
//! It *flaps* if it is avoided because it keeps restarting.
//!
//! A *note* is a node that the kernel writes, so it is replicated. A member *lives* while it has a session. An
//! operator can *pin* a partition to a member, which is then the only one that may own it.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use std::collections::BTreeMap;

use folkmoot_proto::MapId;
use folkmoot_proto::partition::{
    Declined, MapRecord, MemberIndex, PartitionId, PartitionRecord, Replica,
};

use super::counts::Counts;
use crate::mutation::{self, Mutation};
use crate::partitions::assignment::replica_on;
use crate::partitions::readable::checked;
use crate::partitions::requests::declines;
use crate::partitions::roster::MemberView;
use crate::state::View;

/// The way in which a member has declined a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decline {
    Failed,
    GivenBack,
}

/// The members that have declined one partition.
type Declines = BTreeMap<MemberIndex, Decline>;

/// Returns the members that must not have each partition. `facts` has all members of the map. Each question to
/// a policy, each check of an answer and each plan of the kernel begins with this, so all follow one rule.
///
/// An empty list means the same as a missing one: no member is excluded.
pub(in crate::partitions) fn for_plan(
    view: &impl View,
    map: MapId,
    record: &MapRecord,
    facts: &BTreeMap<MemberIndex, MemberView>,
) -> BTreeMap<PartitionId, Vec<MemberIndex>> {
    let mut decliners = BTreeMap::new();
    // `checked` panics if the note cannot be decoded. A map with such a node makes no plans (rule R76).
    let note = checked(declines::read(view, &record.group));
    let flapping = facts.iter().filter(|(_, it)| it.flaps && it.lives());
    let flapping = Vec::from_iter(flapping.map(|(member, _)| *member));
    // This is the usual case, which must not pay for the count of capacities below.
    let has_no_declines = note.is_empty() && flapping.is_empty();
    if has_no_declines || mutation::is_on(Mutation::ForgetDeclines) {
        return decliners;
    }
    let declines = all_declines(view, map, facts, &flapping, &note);
    let mut counts = Counts::capacities_only(view, map, facts);
    for (partition, mut declines) in declines {
        let Some(stored) = view.partition(map, partition) else {
            // The note can outlast a partition that was dropped, split or merged.
            continue;
        };
        readmit_if_unserved(stored, facts, &mut declines);
        let has_replacement = reserve_replacement(stored, facts, &declines, &mut counts);
        let is_complete = has_all_replicas(stored, facts, record.config.replicas);
        declines.retain(|member, decline| {
            let is_dispensable = match has_replica(stored, *member) {
                // Without a replacement, the partition would lose a working replica, or its only one.
                true => has_replacement,
                // The member has already handed its replica over. It gets one again if one is missing.
                false => is_complete,
            };
            // Only the pinned member may own the partition, so its give-back does not count. Its failure does.
            let is_pinned = stored.spec.pin == Some(*member);
            *decline == Decline::Failed || (is_dispensable && !is_pinned)
        });
        decliners.insert(partition, declines.into_keys().collect());
    }
    decliners
}

/// Returns the declines of each partition: those in the group's `note`, and those of `flapping` members.
fn all_declines(
    view: &impl View,
    map: MapId,
    facts: &BTreeMap<MemberIndex, MemberView>,
    flapping: &[MemberIndex],
    note: &[Declined],
) -> BTreeMap<PartitionId, Declines> {
    let mut all = BTreeMap::<PartitionId, Declines>::new();
    // No partition waits for a member that flaps, so its data could be lost with its next crash. It gives
    // back all its replicas, so that they are copied while it runs.
    for member in flapping {
        for partition in view.held_by(map, *member) {
            let declines = all.entry(partition).or_default();
            declines.insert(*member, Decline::GivenBack);
        }
    }
    // The note comes second, so that a failure in it replaces such a give-back.
    let by_name = BTreeMap::from_iter(facts.iter().map(|(member, it)| (&it.name, *member)));
    for entry in note {
        let declines = all.entry(entry.partition).or_default();
        // The member can have been removed from the map since.
        if let Some(member) = by_name.get(&entry.member) {
            let decline = match entry.failed {
                true => Decline::Failed,
                false => Decline::GivenBack,
            };
            declines.insert(*member, decline);
        }
    }
    all
}

/// Forgets the give-backs of healthy former holders, if the present owner may be unable to serve the partition:
/// it has declined the partition too, and is avoided.
///
/// For example, A gives a partition back, and B gets it but cannot serve it. If A stayed excluded, B would have
/// no replacement, and would keep a partition that nobody serves.
///
/// An owner that reports `Unserved` becomes avoided. Unless a healthy follower takes over, it stays the owner, and
/// the note records an ordinary give-back. Only the avoidance tells it from an owner that gives back and still
/// serves. That one can keep the partition, so the other give-backs stay in force.
fn readmit_if_unserved(
    stored: &PartitionRecord,
    facts: &BTreeMap<MemberIndex, MemberView>,
    declines: &mut Declines,
) {
    // A transaction removes `avoided_until` when it has passed, so this needs no comparison with the time.
    let is_avoided = |member: &MemberIndex| {
        let facts = facts.get(member);
        facts.is_some_and(|it| it.failure_history.avoided_until().is_some())
    };
    let owner = stored.assignment.owner.map(|owner| owner.member);
    if owner.is_some_and(|owner| declines.contains_key(&owner) && is_avoided(&owner)) {
        declines.retain(|member, decline| {
            // A member that still has a replica is no replacement, and an avoided one may fail as the owner has.
            let is_healthy_former_holder = !has_replica(stored, *member) && !is_avoided(member);
            *decline == Decline::Failed || !is_healthy_former_holder
        });
    }
}

/// Returns whether a decliner still has a replica, and another member can take it. It reserves that member's
/// capacity in `counts`, so that two partitions do not count on the same free capacity. The plan can still
/// choose a different member.
///
/// It looks for only one replacement, even if several decliners have replicas. The result holds for all of them.
fn reserve_replacement(
    stored: &PartitionRecord,
    facts: &BTreeMap<MemberIndex, MemberView>,
    declines: &Declines,
    counts: &mut Counts,
) -> bool {
    if !declines.keys().any(|member| has_replica(stored, *member)) {
        return false;
    }
    let spec = &stored.spec;
    let can_replace = |member: &MemberIndex| {
        let is_new = !has_replica(stored, *member) && !declines.contains_key(member);
        // An empty list allows all members.
        let is_allowed = spec.allowed.is_empty() || spec.allowed.contains(member);
        // `can_take` also refuses a member that accepts no partitions, such as an absent or draining one.
        is_new && is_allowed && counts.can_take(*member, spec)
    };
    let Some(replacement) = facts.keys().copied().find(can_replace) else {
        return false;
    };
    counts.use_capacity(replacement, spec);
    true
}

/// Returns whether a partition has the `configured` number of replicas on live members, and one is ready.
fn has_all_replicas(
    stored: &PartitionRecord,
    facts: &BTreeMap<MemberIndex, MemberView>,
    configured: u32,
) -> bool {
    let lives = |replica: &&Replica| facts.get(&replica.member).is_some_and(|it| it.lives());
    let live = || stored.assignment.replicas.iter().filter(lives);
    live().any(|it| it.is_ready()) && live().count() >= configured as usize
}

/// Returns whether a member has a replica of the partition, in any state.
fn has_replica(stored: &PartitionRecord, member: MemberIndex) -> bool {
    replica_on(&stored.assignment, member).is_some()
}
