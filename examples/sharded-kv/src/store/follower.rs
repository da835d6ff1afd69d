//! The life of a replica: it copies, applies the owner's updates, and is deleted.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use folkmoot_client::{
    DataState, Grant, PartitionHandler, PartitionId, PartitionKey, Preparation, PrepareError,
    Source, Zxid,
};

use super::{AGAIN_AFTER, ANSWER_WITHIN, Store, lock};
use crate::wire::{Answer, Connections, PageRequest, Request, Update};

/// The pause after each deleted page, which leaves the thread and the disk to requests.
const FREE_PAUSE: Duration = Duration::from_millis(100);

type Replica = (PartitionId, PartitionKey);

impl Store {
    /// Stores an update, unless it is late, from a former owner, or for another incarnation.
    pub(super) fn apply(&self, follower: Zxid, update: &Update) -> Answer {
        let placement = self.placement(update.partition, update.token);
        let follows = placement.is_some_and(|it| it.followers.contains_key(&follower));
        let position = (update.token, update.sequence);
        let is_late = lock(&self.applied).get(&update.partition) > Some(&position);
        if follower != self.incarnation || !follows || is_late {
            return Answer::Moved;
        }
        lock(&self.applied).insert(update.partition, position);
        self.disk.replace(&update.hashes, &update.buckets);
        Answer::Stored {
            last: *update.hashes.end(),
        }
    }

    /// Copies a range. Nothing is deleted in advance: if the owner fails, this can be the best copy left.
    async fn copy(
        &self,
        partition: PartitionId,
        hashes: &RangeInclusive<u64>,
        source: &Source,
    ) -> Result<(), PrepareError> {
        let mut rest = hashes.clone();
        let mut connections = Connections::default();
        loop {
            let placement = self.placement(partition, source.token);
            let movement = placement.and_then(|it| it.movement);
            let request = Request::Copy(PageRequest {
                partition,
                token: source.token,
                movement: movement.ok_or("the ownership or the move has ended")?,
                follower: self.incarnation,
                hashes: rest.clone(),
            });
            let answer = connections.exchange(&source.address, &request, ANSWER_WITHIN);
            match answer.await {
                Ok(Answer::Stored { last }) if last == *rest.end() => return Ok(()),
                Ok(Answer::Stored { last }) => rest = last + 1..=*rest.end(),
                _ => tokio::time::sleep(AGAIN_AFTER).await,
            }
        }
    }

    /// Returns whether the partition's last owner wrote to this directory.
    fn was_owned_here(&self, partition: PartitionId) -> Result<bool, PrepareError> {
        let map = self.map.view()?;
        let owner = map.partition(partition).and_then(|it| it.owner.as_ref());
        let owner = owner.filter(|it| !it.lives).ok_or("the map has changed")?;
        let name = format!("incarnation {}", owner.incarnation);
        Ok(self.disk.fact::<()>(&name).is_some())
    }

    /// Deletes the data of former replicas. In a callback, this would use up the prepare timeout.
    pub(super) async fn collect_garbage(self: Arc<Self>) -> anyhow::Result<()> {
        loop {
            self.has_garbage.notified().await;
            let (mut next, mut freed) = (Some(0), 0);
            while let Some(page) = next.and_then(|first| self.garbage_from(first)) {
                freed += self.disk.replace(&page, &BTreeMap::new());
                next = page.end().checked_add(1);
                tokio::time::sleep(FREE_PAUSE).await;
            }
            if freed > 0 {
                println!("freed keys: {freed}");
            }
        }
    }

    /// Returns the next page outside this member's replicas, by the present map: a replica can have returned.
    fn garbage_from(&self, first: u64) -> Option<RangeInclusive<u64>> {
        let map = self.map.view().ok()?;
        let mut foreign: Vec<_> = map
            .partitions
            .iter()
            .filter(|it| it.replicas.iter().all(|it| it.member != self.id))
            .filter_map(|it| hashes(&it.key).filter(|it| *it.end() >= first))
            .map(|it| first.max(*it.start())..=*it.end())
            .collect();
        foreign.sort_by_key(|it| *it.start());
        let garbage = foreign.into_iter().find(|it| self.disk.has_data(it))?;
        self.disk.depend_on(map.zxid);
        Some(self.disk.first_page(&garbage))
    }

    fn retire(&self, partition: PartitionId) {
        lock(&self.shards).remove(&partition);
        lock(&self.applied).remove(&partition);
        self.has_garbage.notify_one();
    }
}

fn hashes(key: &PartitionKey) -> Option<RangeInclusive<u64>> {
    match *key {
        PartitionKey::Range { first, last } => Some(first..=last),
        PartitionKey::Name(_) => None,
    }
}

pub(super) struct Handler {
    pub(super) store: Arc<Store>,
}

impl PartitionHandler for Handler {
    async fn started(&self, _: &[Replica]) {
        self.store.has_garbage.notify_one();
    }

    async fn prepare(
        &self,
        partition: PartitionId,
        key: &PartitionKey,
    ) -> Result<(), PrepareError> {
        let hashes = hashes(key).ok_or("the map must consist of ranges")?;
        let preparation = Preparation::current().ok_or("the preparation was cancelled")?;
        let is_intact = match (preparation.source, preparation.data) {
            (Some(owner), _) => {
                self.store.copy(partition, &hashes, &owner).await?;
                true
            }
            (None, DataState::Current) => self.store.was_owned_here(partition)?,
            (None, DataState::Behind) => self.store.disk.was_prepared(&hashes),
            // The cluster decides whether an empty replica is good enough.
            (None, _) => true,
        };
        if !is_intact {
            eprintln!(
                "this directory lacks partition {partition}: use the right one, or add a worker"
            );
            return Err("the data directory was replaced".into());
        }
        self.store.disk.add_prepared(&hashes);
        Ok(())
    }

    async fn assigned(&self, grant: &Grant) {
        println!("gained {} with token {}", grant.partition, grant.token);
    }

    // There is nothing to hand over: the followers have every acknowledged write.
    async fn revoked(&self, partition: PartitionId) {
        println!("released {partition}");
    }

    async fn lost(&self, partition: PartitionId) {
        println!("lost {partition}");
    }

    async fn replica_dropped(&self, partition: PartitionId, _: &PartitionKey) {
        self.store.retire(partition);
    }

    async fn replica_split(&self, partition: PartitionId, _: &PartitionKey, _: &[Replica]) {
        self.store.retire(partition);
    }

    async fn replica_merged(&self, partition: PartitionId, _: &PartitionKey, _: &Replica) {
        self.store.retire(partition);
    }
}
