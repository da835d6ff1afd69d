//! The keys that an overlay has changed. They are found by hash, because each transaction looks up
//! a dozen of them, and iterated in order, to list children and due times. They are never iterated
//! in hash order.

use core::hash::{Hash, Hasher};
use core::ops::Bound;
use std::collections::BTreeSet;

use folkmoot_proto::Zxid;
use hashbrown::HashTable;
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
    by_key: HashTable<(Key, Slot)>,
    /// The same keys in order, except those of replies, which nothing lists.
    order: BTreeSet<Key>,
}

impl Slots {
    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(super) fn get(&self, key: &Key) -> Option<&Slot> {
        if self.by_key.is_empty() {
            return None;
        }
        let found = self.by_key.find(hash(key), |(of, _)| of == key)?;
        Some(&found.1)
    }

    /// Returns the slot of a node, without allocating its key.
    pub(super) fn get_node(&self, path: &str) -> Option<&Slot> {
        self.get_at(
            path,
            |key| matches!(key, Key::Node(of) if of.as_str() == path),
        )
    }

    /// The same for the attributes of a node.
    pub(super) fn get_attributes(&self, path: &str) -> Option<&Slot> {
        self.get_at(
            path,
            |key| matches!(key, Key::Attributes(of) if of.as_str() == path),
        )
    }

    fn get_at(&self, path: &str, is_it: impl Fn(&Key) -> bool) -> Option<&Slot> {
        if self.by_key.is_empty() {
            return None;
        }
        let hashed = xxh3_64(path.as_bytes());
        Some(&self.by_key.find(hashed, |(key, _)| is_it(key))?.1)
    }

    /// Inserts a slot and returns the one that it replaces.
    pub(super) fn insert(&mut self, key: Key, slot: Slot) -> Option<Slot> {
        let hashed = hash(&key);
        if let Some((_, present)) = self.by_key.find_mut(hashed, |(of, _)| *of == key) {
            return Some(core::mem::replace(present, slot));
        }
        if is_ordered(&key) {
            self.order.insert(key.clone());
        }
        self.by_key
            .insert_unique(hashed, (key, slot), |(of, _)| hash(of));
        None
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<Slot> {
        let found = self.by_key.find_entry(hash(key), |(of, _)| of == key);
        let ((_, slot), _) = found.ok()?.remove();
        if is_ordered(key) {
            self.order.remove(key);
        }
        Some(slot)
    }

    /// Returns the slots from `from` on, in the order of their keys.
    pub(super) fn range_from<'a>(
        &'a self,
        from: Bound<&Key>,
    ) -> impl Iterator<Item = (&'a Key, &'a Slot)> + use<'a> {
        let keys = self.order.range((from, Bound::Unbounded));
        keys.filter_map(|key| Some((key, self.get(key)?)))
    }
}

fn is_ordered(key: &Key) -> bool {
    !matches!(key, Key::Reply(..))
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
            assert!(slots.insert(key(path), slot(at)).is_none());
        }
        let before = slots.insert(key("/a"), slot(9)).map(|slot| slot.zxid);
        assert_eq!(before, Some(Zxid(3)));
        assert_eq!(slots.get(&key("/a")).map(|slot| slot.zxid), Some(Zxid(9)));
        assert_eq!(slots.get_node("/a").map(|slot| slot.zxid), Some(Zxid(9)));
        assert!(slots.remove(&key("/b")).is_some());
        assert!(slots.remove(&key("/b")).is_none());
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
