//! The replicas that wait for their turn to catch up (rule R88), and the partitions that have too few ready
//! ones for a write (rule R89).

use std::collections::BTreeMap;

use folkmoot_client::PartitionId;
use folkmoot_proto::partition::{MapConfig, MapData, PartitionRecord, RoutedMember};
use serde::Serialize;

use super::maps::{FullMap, live_owner, lives};

/// A map's settings for data, and the state of the replicas of some partitions.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ReplicaReport {
    /// Whether the members hold the only copies of the data. `None` if the map does not say.
    pub holds_data: Option<bool>,
    /// The ready replicas, including the owner's, that a write needs.
    pub min_replicas: u32,
    /// The outdated replicas of live members that wait for their turn to catch up, among the listed
    /// partitions. Their `lives` is false.
    pub queued_replicas: Vec<QueuedReplicas>,
    /// The listed partitions that have an owner, but fewer ready replicas than `min_replicas`. Empty
    /// unless the map holds data, or sets a minimum.
    #[cfg_attr(feature = "_schemas", schemars(with = "Vec<u32>"))]
    pub partitions_below_minimum: Vec<PartitionId>,
}

/// The replicas of one member that wait to catch up.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct QueuedReplicas {
    pub member: String,
    /// In ascending order.
    #[cfg_attr(feature = "_schemas", schemars(with = "Vec<u32>"))]
    pub partitions: Vec<PartitionId>,
}

/// Reports on these partitions, which must be ordered by id. Returns `None` if the group has no map.
pub fn report<'a>(
    full: &FullMap,
    partitions: impl Iterator<Item = (&'a PartitionId, &'a PartitionRecord)>,
) -> Option<ReplicaReport> {
    let map = full.map.as_ref()?;
    let (mut queues, mut partitions_below_minimum) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for (id, record) in partitions {
        for member in queued(full, record) {
            queues.entry(&member.id).or_default().push(*id);
        }
        if is_below_minimum(full, record) {
            partitions_below_minimum.push(*id);
        }
    }
    let queue = |(member, partitions): (&String, _)| QueuedReplicas {
        member: member.clone(),
        partitions,
    };
    Some(ReplicaReport {
        holds_data: map.data.holds_data,
        min_replicas: map.min_replicas(),
        queued_replicas: queues.into_iter().map(queue).collect(),
        partitions_below_minimum,
    })
}

/// Returns the members for whose replicas [`MapView::is_queued`](folkmoot_client::MapView::is_queued) holds.
pub(super) fn queued<'a>(
    full: &'a FullMap,
    record: &PartitionRecord,
) -> impl Iterator<Item = &'a RoutedMember> {
    let owner = record.assignment.owner.map(|it| it.member);
    let replicas = record.assignment.replicas.iter();
    replicas.filter_map(move |replica| {
        let member = full.members.get(&replica.member)?;
        let is_assigned = member.incarnation? == replica.incarnation;
        (!is_assigned && Some(replica.member) != owner).then_some(member)
    })
}

/// Returns the ready replicas that a write needs, unless nothing shows that the members use a minimum.
fn minimum(data: MapData, config: &MapConfig) -> Option<u32> {
    let applies = data.holds_data == Some(true) || data.min_replicas.is_some();
    applies.then(|| data.min_replicas(config))
}

/// Returns whether the owner of a partition must refuse writes.
pub(super) fn is_below_minimum(full: &FullMap, record: &PartitionRecord) -> bool {
    let min = (full.map.as_ref()).and_then(|it| minimum(it.data, &it.config));
    min.is_some_and(|min| has_fewer(full, record, min))
}

fn has_fewer(full: &FullMap, record: &PartitionRecord, min: u32) -> bool {
    let replicas = record.assignment.replicas.iter();
    let ready = replicas.filter(|it| it.is_ready() && lives(full, it.member, it.incarnation));
    ready.count() < min as usize
        && live_owner(full, record).is_some()
        && !record.assignment.is_dropping()
}

/// Returns a warning if a new configuration and the `requested` settings raise the minimum above the ready
/// replicas of a partition that takes writes.
#[must_use]
pub fn raised_minimum(full: &FullMap, config: &MapConfig, requested: MapData) -> Option<String> {
    let map = full.map.as_ref()?;
    let (before, after) = (
        map.min_replicas(),
        minimum(requested.applied_to(map.data), config)?,
    );
    let stops = |it: &&PartitionRecord| has_fewer(full, it, after) && !has_fewer(full, it, before);
    let count = full.partitions.values().filter(stops).count();
    (count > 0).then(|| {
        format!(
            "a write now needs {after} ready replicas, so {count} of the partitions take none until their \
             copies are done: to write meanwhile, run `folkmoot partition configure {} --min-replicas \
             {before}`, and set it to {after} afterwards",
            map.group
        )
    })
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::partition::{MemberIndex, Replica, ReplicaState};

    use super::*;
    use crate::inspect::maps::tests::map_of;

    #[test]
    fn only_a_live_member_queues_and_only_a_store_has_a_minimum() {
        let mut full = map_of(&[(0, None), (0, None), (2, None)]);
        for (record, member) in full.partitions.values_mut().zip([1, 2]) {
            let replica = Replica::new(
                MemberIndex(member),
                Replica::UNASSIGNED,
                ReplicaState::Behind,
            );
            record.assignment.replicas.push(replica);
        }
        let mut report = |holds_data| {
            let map = full.map.as_mut().unwrap();
            (map.config.replicas, map.data.holds_data) = (2, holds_data);
            report(&full, full.partitions.iter()).unwrap()
        };
        let queue = QueuedReplicas {
            member: "w1".to_owned(),
            partitions: vec![PartitionId(0)],
        };
        assert_eq!(report(None).queued_replicas, [queue]);
        assert_eq!(report(None).partitions_below_minimum, []);
        assert_eq!(report(Some(false)).partitions_below_minimum, []);
        let owned = [0, 1].map(PartitionId);
        assert_eq!(report(Some(true)).partitions_below_minimum, owned);

        let data = &mut full.map.as_mut().unwrap().data;
        (data.holds_data, data.min_replicas) = (None, Some(2));
        let report = super::report(&full, full.partitions.iter()).unwrap();
        assert_eq!(report.partitions_below_minimum, owned);
    }
}
