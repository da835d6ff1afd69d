//! The followers of the partitions that a member owns.
//!
//! They are read from the session's copy of the map when the program asks, so that other programs pay
//! nothing for them. That copy is never older than the table, and so has the list for each grant.

use std::sync::atomic::{AtomicBool, Ordering};

use folkmoot_proto::Tick;
use folkmoot_proto::partition::{MapRecord, PartitionId};

use super::{OwnerEvent, OwnershipTracker, Table};
use crate::copies::{ChangedPartitions, FullMap, SharedCopy};
use crate::followers::Followers;

#[derive(Debug)]
pub(super) struct Lists {
    copy: SharedCopy,
    /// The map's setting as of the last update. It is a part of each list.
    min_replicas: Option<u32>,
    /// Whether the program has read a list. The table's lock orders the accesses.
    are_read: AtomicBool,
}

impl Table {
    /// Returns the followers of a partition, if it is [owned](Self::owned) at `now`.
    pub fn followers(&self, partition: PartitionId, now: Tick) -> Option<Followers> {
        let lists = self.lists.as_ref()?;
        lists.are_read.store(true, Ordering::Relaxed);
        let token = self.owned(partition, now)?.token;
        let copy = lists.copy.read();
        let map = copy.full()?;
        let followers = Followers::find(map, &map.partitions.get(&partition)?.assignment);
        followers.filter(|it| it.token == token)
    }
}

impl OwnershipTracker {
    /// Reports the lists that an update may have changed. `map` is the content of `copy`.
    pub(crate) fn handle_followers(
        &mut self,
        copy: &SharedCopy,
        map: &FullMap,
        changed: &ChangedPartitions,
    ) {
        let mut table = self.table.write();
        let min_replicas = map.map.as_ref().map(MapRecord::min_replicas);
        let lists = table.lists.get_or_insert_with(|| Lists {
            copy: copy.clone(),
            min_replicas,
            are_read: AtomicBool::new(false),
        });
        let before = std::mem::replace(&mut lists.min_replicas, min_replicas);
        if !*lists.are_read.get_mut() {
            return;
        }
        let partitions: Vec<PartitionId> = match changed {
            ChangedPartitions::Some(changed) if before == min_replicas => {
                let held = changed.iter().filter(|it| table.held.contains_key(it));
                held.copied().collect()
            }
            _ => table.held.keys().copied().collect(),
        };
        if !partitions.is_empty() {
            self.events.push(OwnerEvent::FollowersChanged(partitions));
        }
    }
}
