//! The owner of a partition executes requests, and sends its data to the followers.

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use folkmoot_client::{PartitionId, PartitionOwner, Zxid, key_hash};
use tokio::sync::OwnedMutexGuard;

use super::{AGAIN_AFTER, ANSWER_WITHIN, Store, lock};
use crate::wire::{Answer, Connections, PageRequest, Request, Update, Versioned};

/// The limit of [`Shard::settled`]. A forgotten hash only costs another update.
const SETTLED_MAX: usize = 100_000;

/// The owner's state of a partition, for one token.
#[derive(Default)]
pub(super) struct Shard {
    token: Zxid,
    sequence: u64,
    /// The hashes in which no follower differs from the owner. It begins empty, because a former owner
    /// can have sent a write to only some replicas.
    settled: HashSet<u64>,
    connections: Connections,
}

impl Store {
    /// Waits for the earlier requests of a partition. Returns `None` unless this member owns it throughout.
    async fn shard(
        &self,
        owner: &PartitionOwner,
        partition: PartitionId,
    ) -> Option<OwnedMutexGuard<Shard>> {
        let token = owner.token(partition)?;
        let shard = Arc::clone(lock(&self.shards).entry(partition).or_default());
        // Clients give up and connect again, so waiting requests would use up the file descriptors.
        let turn = tokio::time::timeout(super::TURN_WITHIN, shard.lock_owned());
        let mut shard = turn.await.ok()?;
        owner.token(partition).filter(|now| *now == token)?;
        if shard.token != token {
            *shard = Shard {
                token,
                ..Shard::default()
            };
        }
        Some(shard)
    }

    /// Reads a key, or writes a value if the key has the expected version.
    pub(super) async fn execute(
        &self,
        owner: &PartitionOwner,
        key: String,
        write: Option<(String, Option<u64>)>,
    ) -> Result<Answer> {
        let Some(partition) = owner.owns_key(&key).map(|grant| grant.partition) else {
            return Ok(Answer::Moved);
        };
        let Some(mut shard) = self.shard(owner, partition).await else {
            return Ok(Answer::Moved);
        };
        owner.record_key(&key, 1);
        let hash = key_hash(key.as_bytes());
        let mut update = self.next_update(&mut shard, partition, hash..=hash);
        let found = update.buckets.get(&hash).and_then(|it| it.get(&key));
        let answer = match write {
            None => Answer::Value(found.cloned()),
            Some((_, expected)) if expected != found.map(|it| it.version) => Answer::Conflict,
            Some((value, expected)) => {
                self.disk.depend_on(shard.token);
                let version = expected.map_or(0, |version| version + 1);
                let bucket = update.buckets.entry(hash).or_default();
                bucket.insert(key, Versioned { value, version });
                shard.settled.remove(&hash);
                self.disk.replace(&update.hashes, &update.buckets);
                Answer::Written { version }
            }
        };
        // This applies to a read too: the next owner must not contradict the answer.
        if !shard.settled.contains(&hash) {
            let placement = self.placement(partition, shard.token);
            for follower in placement.context("the token has ended")?.followers.keys() {
                self.replicate(&mut shard, *follower, &update).await?;
            }
            if shard.settled.len() == SETTLED_MAX {
                shard.settled.clear();
            }
            shard.settled.insert(hash);
        }
        ensure!(
            owner.token(partition) == Some(shard.token),
            "the lease has ended"
        );
        Ok(answer)
    }

    /// Sends one page of a copy. Writes run between the pages, and reach the new replica too.
    pub(super) async fn send_page(
        &self,
        owner: &PartitionOwner,
        page: &PageRequest,
    ) -> Result<Answer> {
        let Some(mut shard) = self.shard(owner, page.partition).await else {
            return Ok(Answer::Moved);
        };
        // With an older map than the follower's, later writes could leave the follower out.
        let placement = self.placement(page.partition, page.token);
        let placement = placement.filter(|it| it.movement == Some(page.movement));
        if !placement.is_some_and(|it| it.followers.contains_key(&page.follower)) {
            return Ok(Answer::Moved);
        }
        let update = self.next_update(
            &mut shard,
            page.partition,
            self.disk.first_page(&page.hashes),
        );
        self.replicate(&mut shard, page.follower, &update).await
    }

    fn next_update(
        &self,
        shard: &mut Shard,
        partition: PartitionId,
        hashes: RangeInclusive<u64>,
    ) -> Update {
        shard.sequence += 1;
        let buckets = self.disk.read(&hashes).collect();
        Update {
            partition,
            token: shard.token,
            sequence: shard.sequence,
            hashes,
            buckets,
        }
    }

    /// Repeats an update until the follower has stored it, or the map no longer lists that incarnation.
    /// A timeout must not end the wait: the cluster could still promote the follower.
    async fn replicate(
        &self,
        shard: &mut Shard,
        follower: Zxid,
        update: &Update,
    ) -> Result<Answer> {
        let request = Request::Replicate {
            follower,
            update: update.clone(),
        };
        loop {
            let placement = self.placement(update.partition, update.token);
            let followers = placement.context("the token has ended")?.followers;
            let Some(address) = followers.get(&follower) else {
                return Ok(Answer::Moved);
            };
            let answer = shard.connections.exchange(address, &request, ANSWER_WITHIN);
            if let Ok(stored @ Answer::Stored { .. }) = answer.await {
                return Ok(stored);
            }
            tokio::time::sleep(AGAIN_AFTER).await;
        }
    }
}
