//! The keys that an overlay has changed. They are found by hash, because each transaction looks up
//! a dozen of them, and iterated in order, to list children and due times. They are never iterated
//! in hash order.

use core::hash::{Hash, Hasher};
use core::ops::Bound;
use std::collections::BTreeSet;

use folkmoot_proto::Zxid;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use xxhash_rust::xxh3::xxh3_64;

use super::key::Key;
use super::value::Value;

#[derive(Clone, Debug)]
pub(super) struct Slot {
    /// The last transaction that wrote it.
    pub(super) zxid: Zxid,
    /// `None` if the key was removed.
    pub(super) value: Option<Value>,
}

#[derive(Debug, Default)]
pub(super) struct Slots {
    by_key: HashTable<Row>,
    /// The keys that listings need, in order.
    order: BTreeSet<Key>,
}

#[derive(Debug)]
struct Row {
    key: Key,
    slot: Slot,
    /// Whether the key is in `order`.
    is_listed: bool,
}

/// Whether [`Slots::range_from`] must return a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Listing {
    Listed,
    /// No listing depends on this write. The key stays listed if it already is.
    Unaffected,
}

impl Slots {
    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(super) fn get(&self, key: &Key) -> Option<&Slot> {
        if self.by_key.is_empty() {
            return None;
        }
        let found = self.by_key.find(hash(key), |row| row.key == *key)?;
        Some(&found.slot)
    }

    /// Returns the slot of a node, without allocating its key.
    pub(super) fn get_node(&self, path: &str) -> Option<&Slot> {
        self.get_at(
            path,
            |key| matches!(key, Key::Node(other) if other.as_str() == path),
        )
    }

    /// The same for the attributes of a node.
    pub(super) fn get_attributes(&self, path: &str) -> Option<&Slot> {
        self.get_at(
            path,
            |key| matches!(key, Key::Attributes(other) if other.as_str() == path),
        )
    }

    fn get_at(&self, path: &str, is_it: impl Fn(&Key) -> bool) -> Option<&Slot> {
        if self.by_key.is_empty() {
            return None;
        }
        let hashed = xxh3_64(path.as_bytes());
        Some(&self.by_key.find(hashed, |row| is_it(&row.key))?.slot)
    }

    /// Inserts a slot and returns the one that it replaces.
    pub(super) fn insert(&mut self, key: &Key, slot: Slot, listing: Listing) -> Option<Slot> {
        let entry = self
            .by_key
            .entry(hash(key), |row| row.key == *key, |row| hash(&row.key));
        let (row, before) = match entry {
            Entry::Occupied(entry) => {
                let row = entry.into_mut();
                let before = core::mem::replace(&mut row.slot, slot);
                (row, Some(before))
            }
            Entry::Vacant(entry) => {
                let row = Row {
                    key: key.clone(),
                    slot,
                    is_listed: false,
                };
                (entry.insert(row).into_mut(), None)
            }
        };
        if listing == Listing::Listed && !core::mem::replace(&mut row.is_listed, true) {
            self.order.insert(key.clone());
        }
        before
    }

    /// Removes the slot of a key if `is_obsolete` returns true for it.
    pub(super) fn remove_if(&mut self, key: &Key, is_obsolete: impl FnOnce(&Slot) -> bool) {
        if let Ok(found) = self.by_key.find_entry(hash(key), |row| row.key == *key)
            && is_obsolete(&found.get().slot)
            && found.remove().0.is_listed
        {
            self.order.remove(key);
        }
    }

    /// Returns the listed slots from `from` on, in the order of their keys.
    pub(super) fn range_from<'a>(
        &'a self,
        from: Bound<&Key>,
    ) -> impl Iterator<Item = (&'a Key, &'a Slot)> + use<'a> {
        let keys = self.order.range((from, Bound::Unbounded));
        keys.filter_map(|key| Some((key, self.get(key)?)))
    }
}

fn hash(key: &Key) -> u64 {
    if let Key::Node(path) | Key::Attributes(path) = key {
        return xxh3_64(path.as_str().as_bytes());
    }
    let mut hasher = KeyHasher::default();
    key.hash(&mut hasher);
    hasher.finish()
}

/// Hashes paths with xxh3, and numbers with a multiplication. Keys that collide on purpose gain
/// nothing: an overlay has thousands of keys, not millions.
#[derive(Debug, Default)]
struct KeyHasher(u64);

impl KeyHasher {
    /// The golden ratio's digits: an odd number without a pattern.
    const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

    fn add(&mut self, number: u64) {
        self.0 = (self.0.rotate_left(26) ^ number).wrapping_mul(Self::FACTOR);
    }
}

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.add(xxh3_64(bytes));
    }

    fn write_u8(&mut self, number: u8) {
        self.add(u64::from(number));
    }

    fn write_u32(&mut self, number: u32) {
        self.add(u64::from(number));
    }

    fn write_u64(&mut self, number: u64) {
        self.add(number);
    }

    fn write_usize(&mut self, number: usize) {
        self.add(number as u64);
    }

    fn write_isize(&mut self, number: isize) {
        self.add(number as u64);
    }

    fn finish(&self) -> u64 {
        // The table uses the low bits for its buckets and the high ones for its tags.
        self.0 ^ (self.0 >> 32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::key::PathKey;

    fn slot(zxid: u64) -> Slot {
        Slot {
            zxid: Zxid(zxid),
            value: None,
        }
    }

    #[test]
    fn slots_are_found_and_walked_in_order() {
        let mut slots = Slots::default();
        let key = |path: &str| Key::Node(PathKey::new(path));
        let paths = ["/b", "/a/x", "/a", "/c/d", "/", "/a-"];
        for (at, path) in (1..).zip(paths) {
            assert!(
                slots
                    .insert(&key(path), slot(at), Listing::Listed)
                    .is_none()
            );
        }
        let before = slots.insert(&key("/a"), slot(9), Listing::Unaffected);
        assert_eq!(before.map(|slot| slot.zxid), Some(Zxid(3)));
        slots.insert(&key("/unlisted"), slot(9), Listing::Unaffected);
        assert_eq!(slots.get(&key("/a")).map(|slot| slot.zxid), Some(Zxid(9)));
        assert_eq!(slots.get_node("/a").map(|slot| slot.zxid), Some(Zxid(9)));
        slots.remove_if(&key("/a"), |_| false);
        slots.remove_if(&key("/b"), |_| true);
        assert!(slots.get(&key("/b")).is_none());
        let walked = |from: Bound<&Key>| -> Vec<Key> {
            slots.range_from(from).map(|(key, _)| key.clone()).collect()
        };
        let all: Vec<Key> = ["/", "/a", "/a/x", "/a-", "/c/d"].map(key).into();
        assert_eq!(walked(Bound::Unbounded), all);
        assert_eq!(walked(Bound::Included(&key("/a"))), all[1..]);
        assert_eq!(walked(Bound::Excluded(&key("/a"))), all[2..]);
    }

    #[test]
    fn consecutive_numbers_have_different_hashes() {
        let marks: BTreeSet<u64> = (0..1024_u64)
            .map(|request| hash(&Key::Event(folkmoot_proto::MountId(7), request)) & 4095)
            .collect();
        assert!(marks.len() > 800, "{} of 4,096 hashes", marks.len());
    }
}
