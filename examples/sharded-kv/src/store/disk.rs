//! The data directory. Values are stored by hash, so that a split or a merge moves no data.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use folkmoot_client::Zxid;

use crate::wire::Bucket;

/// The number of hashes that are copied or deleted in one step.
const PAGE: usize = 64;

/// An open data directory. Each change is atomic, and durable when its method returns.
#[derive(Clone)]
pub(crate) struct Disk {
    database: Database,
    buckets: Keyspace,
    /// The member's name, and each incarnation that has used this directory.
    users: Keyspace,
}

impl Disk {
    /// Opens or creates the directory of a member.
    pub(crate) fn open(directory: &Path, member: &str) -> Result<Self> {
        let name = directory.display();
        let database = Database::builder(directory).open();
        let database = database.with_context(|| format!("cannot open {name}"))?;
        let buckets = database.keyspace("buckets", KeyspaceCreateOptions::default)?;
        let users = database.keyspace("users", KeyspaceCreateOptions::default)?;
        // Another member would delete the data, because the map does not list it for that member.
        match users.get("member")? {
            Some(user) => ensure!(
                *user == *member.as_bytes(),
                "{name} belongs to {}: give each worker its own directory",
                String::from_utf8_lossy(&user)
            ),
            None => users.insert("member", member)?,
        }
        Ok(Self {
            database,
            buckets,
            users,
        })
    }

    pub(super) fn add_user(&self, incarnation: Zxid) {
        or_exit(self.users.insert(incarnation.to_string(), ""));
        or_exit(self.database.persist(PersistMode::SyncAll));
    }

    pub(super) fn was_used_by(&self, incarnation: Zxid) -> bool {
        or_exit(self.users.contains_key(incarnation.to_string()))
    }

    pub(super) fn read(&self, hashes: &RangeInclusive<u64>) -> impl Iterator<Item = (u64, Bucket)> {
        let keys = hashes.start().to_be_bytes()..=hashes.end().to_be_bytes();
        self.buckets.range(keys).map(|entry| {
            let (hash, bucket) = or_exit(entry.into_inner());
            let hash = u64::from_be_bytes(or_exit((*hash).try_into()));
            (hash, or_exit(serde_json::from_slice(&bucket)))
        })
    }

    /// Returns the beginning of `hashes` that fits into a page.
    pub(super) fn first_page(&self, hashes: &RangeInclusive<u64>) -> RangeInclusive<u64> {
        let last = self.read(hashes).nth(PAGE - 1);
        *hashes.start()..=last.map_or(*hashes.end(), |(hash, _)| hash)
    }

    /// Makes `new` the only data of these hashes. Returns the number of deleted hashes.
    pub(super) fn replace(
        &self,
        hashes: &RangeInclusive<u64>,
        new: &BTreeMap<u64, Bucket>,
    ) -> usize {
        let mut old = BTreeMap::from_iter(self.read(hashes));
        let mut batch = self.database.batch().durability(Some(PersistMode::SyncAll));
        for (hash, bucket) in new {
            if old.remove(hash).as_ref() != Some(bucket) {
                let bucket = or_exit(serde_json::to_vec(bucket));
                batch.insert(&self.buckets, hash.to_be_bytes(), bucket);
            }
        }
        for hash in old.keys() {
            batch.remove(&self.buckets, hash.to_be_bytes());
        }
        or_exit(batch.commit());
        old.len()
    }
}

/// Ends the process after an error of the disk. Followers then take over. `PartitionOwner::fail` would
/// give up even the last copy, although the disk may only be full.
fn or_exit<T>(result: Result<T, impl std::fmt::Display>) -> T {
    result.unwrap_or_else(|error| {
        eprintln!("the data directory has failed: {error}");
        std::process::exit(1)
    })
}
