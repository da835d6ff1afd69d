//! What the drain of a member waits for. It deletes no replica before another one is ready (rule R38).

use folkmoot_client::{MemberInfo, MemberState, PartitionId};
use folkmoot_proto::partition::{MemberIndex, PartitionRecord};
use serde::Serialize;

use super::maps::FullMap;

/// The replicas that a member still has.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Drain {
    pub member: String,
    /// The number of its replicas, including those that it owns.
    pub replicas: usize,
    /// The partitions that no other member can take from it, in ascending order. Capacities are not
    /// considered.
    pub blocked: Vec<PartitionId>,
    /// What the operator can do about these.
    pub advice: Option<String>,
}

/// Examines the drain of the member `id`, among the `members` of the group. Returns `None` if the group has
/// no map.
pub fn drain(full: &FullMap, id: &str, members: &[MemberInfo]) -> Option<Drain> {
    let map = full.map.as_ref()?;
    let number = |id: &str| Some(full.members.values().find(|it| it.id == id)?.member);
    let numbers = |passes: fn(&MemberInfo) -> bool| {
        let others = members.iter().filter(|it| it.id != id && passes(it));
        Vec::from_iter(others.filter_map(|it| number(&it.id)))
    };
    let (staying, takers) = (numbers(stays), numbers(takes_partitions));
    // Without data, followers go unreplaced, and only an owner needs a successor.
    let needed = match map.data.is_stateless() || !map.config.readiness {
        true => 1,
        false => map.config.replicas as usize,
    };
    let mut drain = Drain {
        member: id.to_owned(),
        ..Drain::default()
    };
    let Some(own) = number(id) else {
        return Some(drain);
    };
    let is_alive = |it: &MemberIndex| {
        full.members
            .get(it)
            .is_some_and(|it| it.incarnation.is_some())
    };
    let mut is_restricted = false;
    for (partition, record) in full.partitions.iter().filter(|(_, it)| has(it, own)) {
        drain.replicas += 1;
        let spec = &record.spec;
        let is_allowed = |it: &MemberIndex| spec.allowed.is_empty() || spec.allowed.contains(it);
        let kept = staying.iter().filter(|it| has(record, **it));
        let new = takers
            .iter()
            .filter(|it| !has(record, **it) && is_allowed(it));
        let mut others = kept.chain(new);
        let is_short = others.clone().take(needed).count() < needed || !others.any(is_alive);
        if (is_short || spec.pin == Some(own)) && !record.assignment.is_dropping() {
            drain.blocked.push(*partition);
            is_restricted |= spec.pin == Some(own) || !spec.allowed.is_empty();
        }
    }
    if !drain.blocked.is_empty() {
        drain.advice = Some(advice(&map.group, id, needed, is_restricted));
    }
    Some(drain)
}

fn has(record: &PartitionRecord, member: MemberIndex) -> bool {
    (record.assignment.replicas.iter()).any(|it| it.member == member)
}

/// An absent member keeps its places for its delay.
fn stays(MemberInfo { record, .. }: &MemberInfo) -> bool {
    record.why != "left" && !record.draining
}

fn takes_partitions(MemberInfo { record, .. }: &MemberInfo) -> bool {
    let is_shunned = record.why == "cordoned" || record.why.starts_with("avoided-");
    record.state == MemberState::Alive && record.healthy && !is_shunned
}

fn advice(group: &str, id: &str, needed: usize, is_restricted: bool) -> String {
    let mut remedies = vec!["add a member".to_owned()];
    if is_restricted {
        remedies.push("lift their `partition pin` or `partition set --allow`".to_owned());
    }
    if needed > 1 {
        remedies.push(format!(
            "lower --replicas with `folkmoot partition configure {group}`"
        ));
    }
    format!(
        "{}, or stop {id} and do without these replicas",
        remedies.join(", ")
    )
}
