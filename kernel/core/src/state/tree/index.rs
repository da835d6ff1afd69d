use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::NodeId;

/// The number of hash tables of a tree. A single table with a million nodes takes 100 ms to grow;
/// each of 256 takes less than 1 ms.
const SHARDS: usize = 256;

/// Finds children by parent and name. The tree stores the names.
#[derive(Debug)]
pub(super) struct Index {
    shards: Vec<HashTable<NodeId>>,
}

impl Default for Index {
    fn default() -> Self {
        Self {
            shards: (0..SHARDS).map(|_| HashTable::new()).collect(),
        }
    }
}

impl Index {
    /// Returns the child for which `is_it` returns true.
    pub(super) fn find(
        &self,
        parent: NodeId,
        name: &[u8],
        mut is_it: impl FnMut(NodeId) -> bool,
    ) -> Option<NodeId> {
        let hash = hash(parent, name);
        let shard = self.shards.get(shard_of(hash))?;
        shard.find(hash, |&id| is_it(id)).copied()
    }

    /// Adds a child. `key_of` returns the parent and name of any node, to rehash a table that grows.
    pub(super) fn insert<'a>(&mut self, id: NodeId, key_of: impl Fn(NodeId) -> (NodeId, &'a [u8])) {
        let hash_of = |&id: &NodeId| {
            let (parent, name) = key_of(id);
            hash(parent, name)
        };
        let hash = hash_of(&id);
        if let Some(shard) = self.shards.get_mut(shard_of(hash)) {
            shard.insert_unique(hash, id, hash_of);
        }
    }

    /// Creates the index of these children. No table grows, which would read nodes in random order.
    pub(super) fn build<'a>(
        ids: impl Iterator<Item = NodeId> + Clone,
        key_of: impl Fn(NodeId) -> (NodeId, &'a [u8]),
    ) -> Self {
        let mut sizes = [0; SHARDS];
        for (parent, name) in ids.clone().map(&key_of) {
            if let Some(size) = sizes.get_mut(shard_of(hash(parent, name))) {
                *size += 1;
            }
        }
        let shards = sizes.into_iter().map(HashTable::with_capacity).collect();
        let mut index = Self { shards };
        ids.for_each(|id| index.insert(id, &key_of));
        index
    }

    pub(super) fn remove(&mut self, parent: NodeId, name: &[u8], id: NodeId) {
        let hash = hash(parent, name);
        let Some(shard) = self.shards.get_mut(shard_of(hash)) else {
            return;
        };
        match shard.find_entry(hash, |&found| found == id) {
            Ok(entry) => drop(entry.remove()),
            Err(_) => panic!("a node is missing from the tree's index"),
        }
    }
}

/// The seed is fixed, so that runs can be repeated. This is safe because only authenticated clients
/// choose names.
fn hash(parent: NodeId, name: &[u8]) -> u64 {
    xxh3_64_with_seed(name, u64::from(parent.0))
}

/// Selects a table by hash bits that the tables use neither for buckets nor for tags. Tables with
/// equal shares would all grow within a few batches, so the last gets twice as much as the first.
fn shard_of(hash: u64) -> usize {
    const ONE: u64 = 1 << 16;
    let x = (hash >> 40) % ONE;
    // From 0 to 1, x (4 - x) / 3 rises from 0 to 1, and its slope halves.
    (SHARDS as u64 * x * (4 * ONE - x) / (3 * ONE * ONE)) as usize
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn the_tables_do_not_grow_together() {
        const BATCH: u32 = 5_000;
        let (mut index, reads) = (Index::default(), Cell::new(0));
        let key_of = |id| {
            reads.set(reads.get() + 1);
            (id, &b"name"[..])
        };
        for first in (0..1_000_000).step_by(BATCH as usize) {
            (first..first + BATCH).for_each(|id| index.insert(NodeId(id), key_of));
            let reads = reads.take();
            assert!(reads < 8 * BATCH, "{reads} nodes were read after {first}");
        }
        let sizes = index.shards.iter().map(HashTable::len);
        assert_eq!(sizes.sum::<usize>(), 1_000_000);
    }
}
