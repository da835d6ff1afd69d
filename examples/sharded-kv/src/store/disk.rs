//! The data directory. Values are stored by hash, so that a split or a merge moves no data.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Context as _, Result};
use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use folkmoot_client::Zxid;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::wire::Bucket;

/// The number of hashes that are copied or deleted in one step.
const PAGE: usize = 64;

/// An open data directory. Each change is atomic, and durable when its method returns.
#[derive(Clone)]
pub(crate) struct Disk {
    database: Database,
    buckets: Keyspace,
    /// The origin of the data, as JSON values by name.
    facts: Keyspace,
}

impl Disk {
    /// Opens or creates the directory of a member.
    pub(crate) fn open(directory: &Path) -> Result<Self> {
        let name = directory.display();
        let database = Database::builder(directory).open();
        let database = database.with_context(|| format!("cannot open {name}"))?;
        let buckets = database.keyspace("buckets", KeyspaceCreateOptions::default)?;
        let facts = database.keyspace("facts", KeyspaceCreateOptions::default)?;
        Ok(Self {
            database,
            buckets,
            facts,
        })
    }

    pub(super) fn fact<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        or_exit(self.facts.get(name)).map(|json| or_exit(serde_json::from_slice(&json)))
    }

    pub(super) fn record(&self, name: &str, fact: impl Serialize) {
        or_exit(self.facts.insert(name, or_exit(serde_json::to_vec(&fact))));
        or_exit(self.database.persist(PersistMode::SyncAll));
    }

    /// Returns the zxid of the newest map on which the data depends.
    pub(super) fn map_zxid(&self) -> Zxid {
        self.fact("map").unwrap_or_default()
    }

    pub(super) fn depend_on(&self, map: Zxid) {
        if map > self.map_zxid() {
            self.record("map", map);
        }
    }

    fn prepared(&self) -> BTreeSet<(u64, u64)> {
        self.fact("prepared").unwrap_or_default()
    }

    pub(super) fn add_prepared(&self, hashes: &RangeInclusive<u64>) {
        let mut ranges = self.prepared();
        if ranges.insert((*hashes.start(), *hashes.end())) {
            self.record("prepared", ranges);
        }
    }

    /// Returns whether each of these hashes was ever prepared here. Ranges can have split or merged since.
    pub(super) fn was_prepared(&self, hashes: &RangeInclusive<u64>) -> bool {
        let mut missing = Some(*hashes.start());
        for (first, last) in self.prepared() {
            if missing.is_some_and(|hash| (first..=last).contains(&hash)) {
                missing = last.checked_add(1);
            }
        }
        missing.is_none_or(|hash| hash > *hashes.end())
    }

    pub(super) fn has_data(&self, hashes: &RangeInclusive<u64>) -> bool {
        self.read(hashes).next().is_some()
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
