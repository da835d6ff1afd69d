//! The owner of a partition executes requests, and sends its data to the followers.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};

use anyhow::{Context as _, Result, bail, ensure};
use folkmoot_client::{Follower, Grant, PartitionId, PartitionOwner, Zxid, key_hash};
use tokio::sync::Mutex as Turns;

use super::{ANSWER_WITHIN, Store, TURN_WITHIN, hashes, lock};
use crate::wire::{Answer, Connections, Hashes, PageRequest, Request, Update, Versioned};

/// The limit of [`Shard::settled`]. A forgotten hash only costs another update.
const SETTLED_MAX: usize = 100_000;

/// The owner's state of a partition, for one token.
pub(super) struct Shard {
    partition: PartitionId,
    token: Zxid,
    range: Hashes,
    /// The hashes in which no follower differs from the owner. It begins empty, because a former owner
    /// can have sent a write to only some replicas. A client's request holds this lock until its answer.
    settled: Turns<HashSet<u64>>,
    /// Each follower gets one update at a time, so that none overtakes another, and none waits for
    /// another follower.
    links: Mutex<HashMap<String, Arc<Turns<Connections>>>>,
}

impl Shard {
    fn check_owned(&self, owner: &PartitionOwner) -> Result<()> {
        let is_owned = owner.token(self.partition) == Some(self.token);
        ensure!(is_owned, "the lease has ended");
        Ok(())
    }
}

impl Store {
    fn shard(&self, grant: &Grant) -> Result<Arc<Shard>> {
        let mut shards = lock(&self.shards);
        let known = shards.get(&grant.partition);
        if let Some(shard) = known.filter(|it| it.token == grant.token) {
            return Ok(Arc::clone(shard));
        }
        let shard = Arc::new(Shard {
            partition: grant.partition,
            token: grant.token,
            range: hashes(&grant.key).context("the map must consist of ranges")?,
            settled: Turns::default(),
            links: Mutex::default(),
        });
        shards.insert(grant.partition, Arc::clone(&shard));
        Ok(shard)
    }

    /// Reads a key, or writes a value if the key has the expected version.
    pub(super) async fn execute(
        &self,
        owner: &PartitionOwner,
        key: String,
        write: Option<(String, Option<u64>)>,
    ) -> Result<Answer> {
        let Some(grant) = owner.owns_key(&key) else {
            return Ok(Answer::Moved);
        };
        let shard = self.shard(&grant)?;
        // Clients give up and connect again, so waiting requests would use up the file descriptors.
        let Ok(mut settled) = tokio::time::timeout(TURN_WITHIN, shard.settled.lock()).await else {
            return Ok(Answer::Moved);
        };
        let hash = key_hash(key.as_bytes());
        // `replicate` would fail, and leave the outcome of a write unknown.
        let has_replicas = (owner.followers(grant.partition)).is_some_and(|it| it.are_enough());
        if !has_replicas && (write.is_some() || !settled.contains(&hash)) {
            return Ok(Answer::Moved);
        }
        owner.record_key(&key, 1);
        let mut update = self.read(&shard, hash..=hash)?;
        let found = update.buckets.get(&hash).and_then(|it| it.get(&key));
        let answer = match write {
            None => Answer::Value(found.cloned()),
            Some((_, expected)) if expected != found.map(|it| it.version) => Answer::Conflict,
            Some((value, expected)) => {
                let version = expected.map_or(0, |version| version + 1);
                let bucket = update.buckets.entry(hash).or_default();
                bucket.insert(key, Versioned { value, version });
                settled.remove(&hash);
                self.apply(&update)?;
                Answer::Written { version }
            }
        };
        // This applies to a read too: the next owner must not contradict the answer.
        if !settled.contains(&hash) {
            self.replicate(owner, &grant, &shard, hash).await?;
            if settled.len() == SETTLED_MAX {
                settled.clear();
            }
            settled.insert(hash);
        }
        shard.check_owned(owner)?;
        Ok(answer)
    }

    /// Passes the data of a hash to the followers, and records the map that allows an answer.
    async fn replicate(
        &self,
        owner: &PartitionOwner,
        grant: &Grant,
        shard: &Shard,
        hash: u64,
    ) -> Result<()> {
        let lacking = &Mutex::new(HashSet::new());
        let send = |follower: Follower| async move {
            let incarnation = follower.incarnation;
            lock(lacking).insert(incarnation);
            let sent = self.send(owner, shard, follower, hash..=hash).await;
            sent.inspect(|()| _ = lock(lacking).remove(&incarnation))
        };
        owner.replicate(grant, send).await?;
        self.depend_on_map();
        // The reply to a withdrawal can arrive before the map that shows it.
        if !lock(lacking).is_empty() {
            self.disk.depend_on(self.session.sync().await?);
        }
        Ok(())
    }

    /// Sends one page of a copy. Writes run between the pages, and reach the new replica too.
    pub(super) async fn send_page(
        &self,
        owner: &PartitionOwner,
        page: &PageRequest,
    ) -> Result<Answer> {
        let follower = owner.admit_copy(page.partition, &page.ticket).await?;
        let grant = owner.grant(page.partition).context("the lease has ended")?;
        let (shard, hashes) = (self.shard(&grant)?, self.disk.first_page(&page.hashes));
        let last = *hashes.end();
        self.send(owner, &shard, follower, hashes).await?;
        Ok(Answer::Stored { last })
    }

    /// Lets a follower store the present data of these hashes.
    async fn send(
        &self,
        owner: &PartitionOwner,
        shard: &Shard,
        to: Follower,
        hashes: Hashes,
    ) -> Result<()> {
        let link = Arc::clone(lock(&shard.links).entry(to.member).or_default());
        let mut link = link.lock().await;
        let request = Request::Replicate {
            follower: to.incarnation,
            update: self.read(shard, hashes)?,
        };
        // During the wait, this member can have handed the partition over, and freed its data.
        shard.check_owned(owner)?;
        match link.exchange(&to.address, &request, ANSWER_WITHIN).await {
            Ok(Answer::Stored { .. }) => Ok(()),
            _ => bail!("{} has not stored the update", to.address),
        }
    }

    /// Reads data under a new stamp, so that no update of a former owner changes it afterwards.
    fn read(&self, shard: &Shard, hashes: Hashes) -> Result<Update> {
        Ok(Update {
            range: shard.range.clone(),
            stamp: lock(&self.stamps).next(&shard.range, shard.token)?,
            buckets: self.disk.read(&hashes).collect(),
            hashes,
        })
    }
}
