//! The partitions that wait for their newest data (rule R38).

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::time::UNIX_EPOCH;

use folkmoot_client::{MemberInfo, OnLoss, PartitionId, WallTime};
pub use folkmoot_proto::partition::{Awaited, WaitEnd};
use serde::Serialize;

use super::maps::{FullMap, lives};

/// Partitions with the same wait.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct AwaitedData {
    #[serde(flatten)]
    pub wait: Awaited,
    /// In ascending order.
    pub partitions: Vec<PartitionId>,
    /// The wait for people, after the words "wait for".
    pub text: String,
}

/// Lists the waits of the partitions in `ids`. Returns `None` if the group has no map.
pub fn awaited(
    full: &FullMap,
    ids: impl RangeBounds<PartitionId>,
    members: &[MemberInfo],
    on_loss: OnLoss,
) -> Option<Vec<AwaitedData>> {
    let map = full.map.as_ref()?;
    let mut waits = BTreeMap::new();
    for (id, record) in full.partitions.range(ids) {
        // With a ready replica, it only waits for the end of a former lease.
        let mut replicas = record.assignment.replicas.iter();
        if let Some(vacancy) = &record.assignment.vacancy
            && !replicas.any(|it| it.is_ready() && lives(full, it.member, it.incarnation))
        {
            let holder = record
                .assignment
                .owner
                .and_then(|it| full.members.get(&it.member));
            let wait = (holder.map(|it| &it.id), vacancy.accepted.is_some());
            let end = vacancy.delay_end(&map.config);
            let (first_end, partitions) = waits.entry(wait).or_insert((end, Vec::new()));
            *first_end = end.min(*first_end);
            partitions.push(*id);
        }
    }
    let now = WallTime(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
    let described = waits
        .into_iter()
        .map(|((holder, is_accepted), (end, partitions))| {
            let member = members.iter().find(|it| Some(&it.id) == holder);
            let holder = (holder.cloned(), member.map(|it| &it.record));
            let wait = Awaited::new(holder, (is_accepted, end), (&map.config, on_loss), now);
            AwaitedData {
                text: wait.text(&map.group),
                wait,
                partitions,
            }
        });
    Some(described.collect())
}
