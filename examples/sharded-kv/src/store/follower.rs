//! The life of a replica: it copies, applies the owner's updates, and is deleted.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use folkmoot_client::{
    DataState, Grant, PartitionHandler, PartitionId, PartitionKey, Preparation, PrepareError,
    Source, Zxid,
};

use super::{AGAIN_AFTER, ANSWER_WITHIN, Store, lock};
use crate::wire::{Answer, Connections, PageRequest, Request, Update};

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
        key: &PartitionKey,
        source: &Source,
    ) -> Result<(), PrepareError> {
        let mut rest = hashes(key).ok_or("the map must consist of ranges")?;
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

    /// Returns whether the partition's last owner wrote to another directory than this one.
    fn lacks_data(&self, partition: PartitionId) -> Result<bool, PrepareError> {
        let map = self.map.view()?;
        let owner = map.partition(partition).and_then(|it| it.owner.as_ref());
        let owner = owner.filter(|it| !it.lives).ok_or("the map has changed")?;
        Ok(!self.disk.was_used_by(owner.incarnation))
    }

    /// Deletes the data of the hashes that are in none of the `kept` replicas.
    async fn free(&self, mut rest: RangeInclusive<u64>, kept: &[Replica]) {
        let kept = Vec::from_iter(kept.iter().filter_map(|(_, key)| hashes(key)));
        let mut freed = 0;
        loop {
            let (first, end) = rest.into_inner();
            let last = match kept.iter().find(|it| it.contains(&first)) {
                Some(range) => *range.end(),
                None => {
                    let later = kept.iter().filter(|it| *it.start() > first);
                    let gap = first..=later.map(|it| it.start() - 1).fold(end, u64::min);
                    let page = self.disk.first_page(&gap);
                    freed += self.disk.replace(&page, &BTreeMap::new());
                    *page.end()
                }
            };
            if last >= end {
                break;
            }
            rest = last + 1..=end;
            // The session's heartbeats need this thread too.
            tokio::task::yield_now().await;
        }
        if freed > 0 {
            println!("freed keys: {freed}");
        }
    }

    /// Forgets a replica, except for the data of the replicas that replace it.
    async fn retire(&self, partition: PartitionId, key: &PartitionKey, heirs: &[Replica]) {
        lock(&self.shards).remove(&partition);
        lock(&self.applied).remove(&partition);
        if let Some(hashes) = hashes(key) {
            self.free(hashes, heirs).await;
        }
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
    async fn started(&self, replicas: &[Replica]) {
        self.store.free(0..=u64::MAX, replicas).await;
    }

    async fn prepare(
        &self,
        partition: PartitionId,
        key: &PartitionKey,
    ) -> Result<(), PrepareError> {
        let preparation = Preparation::current().ok_or("the preparation was cancelled")?;
        match (preparation.source, preparation.data) {
            (Some(owner), _) => self.store.copy(partition, key, &owner).await,
            (None, DataState::Current) if self.store.lacks_data(partition)? => {
                eprintln!("this directory lacks partition {partition}: use the right one");
                Err("the data directory was replaced".into())
            }
            // The cluster decides whether this data is good enough.
            (None, _) => Ok(()),
        }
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

    async fn replica_dropped(&self, partition: PartitionId, key: &PartitionKey) {
        self.store.retire(partition, key, &[]).await;
    }

    async fn replica_split(&self, partition: PartitionId, key: &PartitionKey, parts: &[Replica]) {
        self.store.retire(partition, key, parts).await;
    }

    async fn replica_merged(&self, partition: PartitionId, key: &PartitionKey, whole: &Replica) {
        let heirs = std::slice::from_ref(whole);
        self.store.retire(partition, key, heirs).await;
    }
}
