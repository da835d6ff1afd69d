//! Write access to a state, for applying effects: the committed state or the overlay.

use folkmoot_proto::MapId;
use folkmoot_proto::import::History;
use folkmoot_proto::partition::{
    Assignment, MemberIndex, PartitionId, PartitionKey, PartitionRecord,
};
use folkmoot_proto::zookeeper::ROOT;

use super::apply::Stamp;
use super::key::{Due, Key, PathKey, is_within};
use super::size::{node_bytes, record_bytes};
use super::value::{Counters, Directory, NodeFixed, Value};
use super::view::View;

/// Writes one record at a time. The caller has checked the preconditions.
pub(crate) trait Store: View {
    /// Sets or removes the value of a key in any table except nodes, and updates the counters.
    fn put(&mut self, key: Key, value: Option<Value>);

    /// Creates a node without children, with version 0.
    fn insert_node(&mut self, path: &str, fixed: NodeFixed, data: &[u8]);

    /// Sets the value of a node.
    fn set_data(&mut self, path: &str, data: &[u8], version: u64, stamp: Stamp);

    /// Sets the zxids, times and versions of a node that is not ephemeral.
    fn set_history(&mut self, path: &str, history: &History);

    /// Sets the fields of a node that depend on its children.
    fn set_directory(&mut self, path: &str, directory: Directory);

    fn remove_node(&mut self, path: &str);

    /// Visits the paths and values of a subtree, in any order.
    fn visit_nodes(&self, top: &str, visit: &mut dyn FnMut(&str, &[u8]));

    /// Records that a sum would have fallen below zero, and so is wrong (rule R62).
    fn note_underflow(&mut self);
}

/// Sets or removes a record and updates the indexes that are derived from it.
pub(crate) fn write<S: Store>(store: &mut S, key: Key, value: Option<Value>) {
    let before = store.value(&key);
    let same_indexes = matches!(key, Key::Session(_)) && before.is_some() && value.is_some();
    if !same_indexes {
        let before = before.map(|value| indexes(&key, value)).unwrap_or_default();
        let after = value.as_ref().map(|value| indexes(&key, value));
        let after = after.unwrap_or_default();
        for (index, _) in before.iter().filter(|index| !after.contains(index)) {
            store.put(index.clone(), None);
        }
        for (index, value) in after {
            if store.value(&index) != Some(&value) {
                store.put(index, Some(value));
            }
        }
    }
    store.put(key, value);
}

/// Returns the index keys of a record, with their values.
pub(crate) fn indexes(key: &Key, value: &Value) -> Vec<(Key, Value)> {
    match (key, value) {
        (_, Value::Session(session)) => {
            let key = Key::SessionBySecret(session.secret);
            vec![(key, Value::SessionId(session.id))]
        }
        (_, Value::Wait(wait)) => {
            let mut keys = vec![
                (Key::WaitOf(wait.session, wait.ticket), Value::Present),
                (Key::WaitAt(wait.mount, wait.ticket), Value::Present),
            ];
            if let Some(deadline) = wait.deadline {
                keys.push((Key::Due(deadline, Due::Wait(wait.ticket)), Value::Present));
            }
            keys
        }
        (Key::Timer(mount, name), Value::Timer(timer)) => {
            let key = Key::Due(timer.due, Due::Timer(*mount, name.clone()));
            vec![(key, Value::Present)]
        }
        (_, Value::Mount(mount)) => {
            let key = Key::MountAt(PathKey::new(&mount.path));
            vec![(key, Value::MountId(mount.id))]
        }
        (&Key::Follow(session, mount), _) => {
            vec![(Key::FollowedBy(mount, session), Value::Present)]
        }
        (&Key::Upload(digest), Value::Upload(upload)) => {
            vec![(Key::UploadOf(upload.session, digest), Value::Present)]
        }
        (&Key::Map(map), Value::Map(record)) => {
            vec![(Key::MapOf(record.group.clone()), Value::MapId(map))]
        }
        (&Key::Partition(map, partition), Value::Partition(record)) => {
            partition_indexes(map, partition, record)
        }
        _ => Vec::new(),
    }
}

/// Returns whether a catch-up counts against the limits (rule R88). There can be any number of others: those
/// without an owner, those that are late, and those of feature level 4, whose replicas have no ages.
pub(crate) fn is_scheduled_catch_up(assignment: &Assignment) -> bool {
    let catch_up = assignment.movement.as_ref().filter(|it| it.is_catch_up());
    let Some(catch_up) = catch_up.filter(|_| assignment.vacancy.is_none()) else {
        return false;
    };
    let replicas = assignment.replicas.iter();
    let mut timed = replicas.filter(|it| catch_up.target.contains(&it.member));
    // A map without data records no vacancy. There, only the owner's replica tells a copy from an opening.
    let owner = assignment.owner.map(|it| it.member);
    let has_sender = timed
        .clone()
        .any(|it| Some(it.member) == owner && it.is_ready());
    has_sender && timed.any(|it| it.fell_behind().is_some())
}

fn partition_indexes(
    map: MapId,
    partition: PartitionId,
    record: &PartitionRecord,
) -> Vec<(Key, Value)> {
    let assignment = &record.assignment;
    let mut members: Vec<MemberIndex> = assignment
        .replicas
        .iter()
        .map(|replica| replica.member)
        .collect();
    members.extend(assignment.owner.map(|owner| owner.member));
    let mut keys = vec![Key::ChangedAt(map, record.changed, partition)];
    if let Some(movement) = &assignment.movement {
        keys.push(Key::Moving(map, partition));
        if !movement.is_catch_up() || is_scheduled_catch_up(assignment) {
            keys.push(Key::Handover(map, partition));
        }
        members.extend(&movement.target);
    }
    if let PartitionKey::Name(name) = &record.key {
        keys.push(Key::Named(map, name.as_str().into(), partition));
    }
    members.sort_unstable();
    members.dedup();
    let held = members.into_iter();
    keys.extend(held.map(|member| Key::HeldBy(map, member, partition)));
    keys.into_iter().map(|key| (key, Value::Present)).collect()
}

impl Counters {
    /// Updates the counters for a change of a node, whose value is `None` where it does not exist.
    pub(crate) fn count_node(&mut self, path: &str, before: Option<&[u8]>, after: Option<&[u8]>) {
        let (values, wrong) = ([before, after], &mut self.has_underflowed);
        shift(&mut self.nodes, values, |_| 1, wrong);
        shift(
            &mut self.bytes,
            values,
            |data| node_bytes(path, data),
            wrong,
        );
        if is_within(path, ROOT) {
            let bytes = |data: &[u8]| (path.len() - ROOT.len() + data.len()) as u64;
            shift(&mut self.zookeeper.nodes, values, |_| 1, wrong);
            shift(&mut self.zookeeper.bytes, values, bytes, wrong);
        }
    }

    /// Updates the counters for a change of one record.
    pub(crate) fn count(&mut self, key: &Key, before: Option<&Value>, after: Option<&Value>) {
        let (values, wrong) = ([before, after], &mut self.has_underflowed);
        shift(&mut self.bytes, values, |of| record_bytes(key, of), wrong);
        let chunk_bytes = |value: &Value| match value {
            Value::Chunk(bytes) => bytes.len() as u64,
            _ => 0,
        };
        let counter = match key {
            Key::Node(_) => &mut self.nodes,
            Key::Session(_) => &mut self.sessions,
            Key::Wait(_) => &mut self.waits,
            Key::Mount(_) => &mut self.mounts,
            Key::Map(_) => &mut self.maps,
            Key::Partition(..) => &mut self.partitions,
            Key::Attributes(_) => &mut self.attributes,
            Key::SpaceOf(_) => &mut self.quotas,
            Key::TeamSum(..) => &mut self.team_sums,
            Key::Due(..) => &mut self.deadlines,
            Key::Upload(_) => &mut self.uploads,
            Key::EventQueue(_) => &mut self.event_queues,
            Key::HiddenMap(_) => &mut self.hidden_maps,
            Key::Ending(_) => &mut self.ending_sessions,
            Key::EphemeralOf(_, path) if path.is_within(ROOT) => &mut self.zookeeper.ephemerals,
            Key::Chunk(..) => return shift(&mut self.component_bytes, values, chunk_bytes, wrong),
            _ => return,
        };
        shift(counter, values, |_| 1, wrong);
    }
}

/// Replaces the share of a former value in a sum by that of a new one. A sum that is too small for
/// this stops no server, because each of them would stop at the same entry (rule R62).
fn shift<T>(
    sum: &mut u64,
    [before, after]: [Option<T>; 2],
    share: impl Fn(T) -> u64,
    has_underflowed: &mut bool,
) {
    let next = (*sum + after.map_or(0, &share)).checked_sub(before.map_or(0, &share));
    *has_underflowed |= next.is_none();
    *sum = next.unwrap_or_default();
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::partition::ReplicaState::{Behind, Kept, Ready};
    use folkmoot_proto::partition::{Move, MovePhase, MoveReason, Owner, Replica};
    use folkmoot_proto::{LogTime, Zxid};

    use super::*;

    /// After a restart of all stateless members, every partition has an opening, and each turn would visit it.
    #[test]
    fn r88_an_opening_without_a_vacancy_is_no_scheduled_catch_up() {
        let (owner, follower) = (MemberIndex(0), MemberIndex(1));
        let mut outdated = Replica::new(follower, Zxid(3), Behind);
        outdated.behind_since = LogTime(5);
        // The owner serves, has returned, or is absent.
        for (state, target, is_scheduled) in [
            (Ready, vec![owner, follower], true),
            (Kept, vec![owner, follower], false),
            (Ready, vec![follower], false),
        ] {
            let assignment = Assignment {
                owner: Some(Owner {
                    member: owner,
                    incarnation: Zxid(1),
                    token: Zxid(2),
                }),
                replicas: vec![Replica::new(owner, Zxid(1), state), outdated],
                movement: Some(Move {
                    id: Zxid(4),
                    phase: MovePhase::Preparing,
                    target,
                    reason: MoveReason::Rejoin,
                    deadline: LogTime(9),
                }),
                ..Assignment::default()
            };
            assert_eq!(
                is_scheduled_catch_up(&assignment),
                is_scheduled,
                "{assignment:?}"
            );
        }
    }
}
