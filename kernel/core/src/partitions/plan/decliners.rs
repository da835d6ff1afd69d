//! The members that a plan must leave out of a partition, because they have declined it (rule R41).

use std::collections::BTreeMap;

use folkmoot_proto::MapId;
use folkmoot_proto::partition::{
    Declined, MapRecord, MemberIndex, PartitionId, Replica, declined_path,
};

use super::counts::Counts;
use crate::mutation::{self, Mutation};
use crate::partitions::roster::MemberView;
use crate::state::View;
use crate::transaction::maps::read_note;

/// A failure always counts. A member that would only rather not have a partition is better than none.
pub(in crate::partitions) fn for_plan(
    view: &impl View,
    (map, record): (MapId, &MapRecord),
    facts: &BTreeMap<MemberIndex, MemberView>,
) -> BTreeMap<PartitionId, Vec<MemberIndex>> {
    let mut decliners = BTreeMap::new();
    let note: Vec<Declined> = read_note(view, &declined_path(&record.group));
    let flapping = || facts.iter().filter(|(_, it)| it.flaps && it.lives());
    if (note.is_empty() && flapping().next().is_none()) || mutation::is_on(Mutation::ForgetDeclines)
    {
        return decliners;
    }
    let numbers = BTreeMap::from_iter(facts.iter().map(|(at, it)| (&it.name, *at)));
    let mut entries = BTreeMap::<PartitionId, BTreeMap<MemberIndex, bool>>::new();
    // A member that flaps gives back all its replicas, so that they are copied while it runs.
    for (member, _) in flapping() {
        for partition in view.held_by(map, *member) {
            entries.entry(partition).or_default().insert(*member, false);
        }
    }
    for entry in &note {
        let member = numbers.get(&entry.member).map(|it| (*it, entry.failed));
        entries.entry(entry.partition).or_default().extend(member);
    }
    let is_avoided = |member: &MemberIndex| {
        let facts = facts.get(member);
        facts.is_some_and(|it| it.conduct.avoided_until().is_some())
    };
    let mut counts = Counts::room_only(view, map, facts);
    for (partition, mut members) in entries {
        let Some(stored) = view.partition(map, partition) else {
            continue;
        };
        let (spec, replicas) = (&stored.spec, &stored.assignment.replicas);
        let has = |member: &MemberIndex| replicas.iter().any(|it| it.member == *member);
        let owner = stored.assignment.owner.map(|owner| owner.member);
        if owner.is_some_and(|owner| members.contains_key(&owner) && is_avoided(&owner)) {
            // The owner may be unable to serve it.
            members.retain(|member, failed| *failed || has(member) || is_avoided(member));
        }
        let can_take = |member: &&MemberIndex| {
            counts.has_room(**member, spec)
                && !has(member)
                && !members.contains_key(member)
                && (spec.allowed.is_empty() || spec.allowed.contains(member))
        };
        let other = facts.keys().find(can_take);
        let other = other.filter(|_| members.keys().any(has));
        if let Some(other) = other {
            counts.carry(*other, spec);
        }
        let lives = |it: &&Replica| facts.get(&it.member).is_some_and(|it| it.lives());
        let is_complete = replicas.iter().filter(lives).any(|it| it.is_ready())
            && replicas.iter().filter(lives).count() >= record.config.replicas as usize;
        members.retain(|member, failed| {
            let is_spare = if has(member) {
                other.is_some()
            } else {
                is_complete
            };
            *failed || (is_spare && spec.pin != Some(*member))
        });
        decliners.insert(partition, members.into_keys().collect());
    }
    decliners
}
