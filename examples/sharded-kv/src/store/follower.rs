//! The life of a replica: it copies or opens its data, and is deleted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use folkmoot_client::{
    DataState, Grant, PartitionHandler, PartitionId, PartitionKey, Preparation, PrepareError,
    Source,
};

use super::{ANSWER_WITHIN, Store, hashes, lock};
use crate::wire::{Answer, Connections, Hashes, PageRequest, Request};

/// The pause before the request for a page is repeated.
const AGAIN_AFTER: Duration = Duration::from_millis(20);
/// The pause after each deleted page, which leaves the thread and the disk to requests.
const FREE_PAUSE: Duration = Duration::from_millis(100);

type Replica = (PartitionId, PartitionKey);

impl Store {
    /// Copies a range. Nothing is deleted in advance: if the owner fails, this can be the best copy left.
    async fn copy(partition: PartitionId, mut rest: Hashes, source: &Source, ticket: String) {
        let mut connections = Connections::default();
        loop {
            let request = Request::Copy(PageRequest {
                partition,
                ticket: ticket.clone(),
                hashes: rest.clone(),
            });
            let answer = connections.exchange(&source.address, &request, ANSWER_WITHIN);
            match answer.await {
                Ok(Answer::Stored { last }) if last == *rest.end() => return,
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
    fn garbage_from(&self, first: u64) -> Option<Hashes> {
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
        self.has_garbage.notify_one();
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
        let is_intact = match (preparation.source.zip(preparation.ticket), preparation.data) {
            (Some((owner, ticket)), _) => {
                self.store.depend_on_map();
                Store::copy(partition, hashes.clone(), &owner, ticket).await;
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
