//! What the drain of a member waits for. It deletes no replica before another one is ready (rule R38).

use folkmoot_client::{MemberInfo, MemberState, PartitionId};
use folkmoot_proto::partition::{MapRecord, MemberIndex, PartitionRecord};
use serde::Serialize;

use super::delays::Delays;
use super::maps::{FullMap, lives};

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
pub fn drain(full: &FullMap, id: &str, members: &[MemberInfo], delays: &Delays) -> Option<Drain> {
    let map = full.map.as_ref()?;
    let number = |id: &str| Some(full.members.values().find(|it| it.id == id)?.member);
    let numbers = |passes: &dyn Fn(&MemberInfo) -> bool| {
        let others = members.iter().filter(|it| it.id != id && passes(it));
        Vec::from_iter(others.filter_map(|it| number(&it.id)))
    };
    let (staying, takers) = (numbers(&|it| stays(it, delays)), numbers(&takes_partitions));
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
    let (mut is_restricted, mut fewest_elsewhere) = (false, usize::MAX);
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
            fewest_elsewhere = fewest_elsewhere.min(ready_elsewhere(full, record, own));
        }
    }
    if !drain.blocked.is_empty() {
        let remedies = remedies(&map.group, needed, is_restricted);
        drain.advice = Some(remedies + &about_stopping(map, id, fewest_elsewhere));
    }
    Some(drain)
}

fn has(record: &PartitionRecord, member: MemberIndex) -> bool {
    (record.assignment.replicas.iter()).any(|it| it.member == member)
}

fn ready_elsewhere(full: &FullMap, record: &PartitionRecord, own: MemberIndex) -> usize {
    let others = (record.assignment.replicas.iter()).filter(|it| it.member != own);
    others
        .filter(|it| it.is_ready() && lives(full, it.member, it.incarnation))
        .count()
}

/// An absent member keeps its places for its delay.
fn stays(MemberInfo { id, record, .. }: &MemberInfo, delays: &Delays) -> bool {
    !record.draining && (record.incarnation.is_some() || delays.is_awaited(id))
}

fn takes_partitions(MemberInfo { record, .. }: &MemberInfo) -> bool {
    let is_shunned = record.why == "cordoned" || record.why.starts_with("avoided-");
    record.state == MemberState::Alive && record.healthy && !is_shunned
}

fn remedies(group: &str, needed: usize, is_restricted: bool) -> String {
    let mut remedies = vec!["add a member".to_owned()];
    if is_restricted {
        remedies.push("lift their `partition pin` or `partition set --allow`".to_owned());
    }
    if needed > 1 {
        remedies.push(format!(
            "lower --replicas with `folkmoot partition configure {group}`"
        ));
    }
    remedies.join(", or ")
}

/// Offers to stop the member, or says what that would cost. `ready` is the least number of ready replicas that
/// a blocked partition has on other members.
fn about_stopping(map: &MapRecord, id: &str, ready: usize) -> String {
    let has_data = map.config.readiness && !map.data.is_stateless();
    let min = match has_data || map.data.min_replicas.is_some() {
        true => map.min_replicas() as usize,
        false => 1,
    };
    let consequence = match ready {
        _ if ready >= min => return format!(", or stop {id} and do without these replicas"),
        0 if has_data => "lose their only current copy, and their owner".to_owned(),
        0 => "lose their owner".to_owned(),
        _ => {
            format!("have fewer than the {min} ready replicas that a write needs (--min-replicas)")
        }
    };
    format!("; if you stop {id} now, partitions {consequence}")
}

#[cfg(test)]
mod tests {
    use folkmoot_client::{WallTime, Zxid};
    use folkmoot_proto::partition::{Replica, ReplicaState};

    use super::*;
    use crate::inspect::delays::tests::gone;
    use crate::inspect::maps::tests::map_of;

    #[test]
    fn an_absent_member_keeps_its_place_only_during_its_delay() {
        let mut full = map_of(&[(0, None)]);
        full.map.as_mut().unwrap().config.replicas = 2;
        let replica = |member| Replica::new(MemberIndex(member), Zxid(1), ReplicaState::Ready);
        let record = full.partitions.values_mut().next().unwrap();
        record.assignment.replicas.extend([1, 2].map(replica));
        let member = |id: &str, incarnation| {
            let mut record = gone();
            record.incarnation = incarnation;
            MemberInfo {
                id: id.to_owned(),
                record,
                spec: None,
            }
        };
        let members = [member("w1", Some(Zxid(1))), member("w2", None)];
        let blocked = |end| {
            let ends = [("w2".to_owned(), WallTime(end))].into();
            drain(&full, "w0", &members, &Delays { ends })
                .unwrap()
                .blocked
        };
        assert_eq!(blocked(u64::MAX), []);
        assert_eq!(blocked(0), [PartitionId(0)]);
    }
}
