//! A queue in which keys, such as teams, take turns (round robin).

use core::marker::PhantomData;
use std::collections::{BTreeSet, VecDeque};

/// The charged work after which the next key follows, in bytes.
const SLICE_BYTES: usize = 64 * 1024;
/// The work that each charged item counts for besides its own, in bytes.
const ITEM_BYTES: usize = 256;

/// The items of one key.
pub trait Items<T>: Default + Extend<T> {
    fn head(&self) -> Option<&T>;
    fn keep(&mut self, wanted: impl FnMut(&T) -> bool);
}

impl<T> Items<T> for VecDeque<T> {
    fn head(&self) -> Option<&T> {
        self.front()
    }

    fn keep(&mut self, wanted: impl FnMut(&T) -> bool) {
        self.retain(wanted);
    }
}

impl<T: Ord> Items<T> for BTreeSet<T> {
    fn head(&self) -> Option<&T> {
        self.first()
    }

    fn keep(&mut self, wanted: impl FnMut(&T) -> bool) {
        self.retain(wanted);
    }
}

/// Items that wait under their keys. A new key goes to the back, and so does a key that has had its
/// turn. The items of a key keep their order. Finding a key takes time in proportion to the waiting keys.
#[derive(Debug)]
pub struct FairQueue<K, T, C = VecDeque<T>> {
    /// Each key occurs once, and has an item.
    keys: VecDeque<(K, C)>,
    /// The key of the last popped item, until it is charged.
    popped: Option<K>,
    /// The charged work of the current turn.
    spent: usize,
    item: PhantomData<T>,
}

/// A queue for work of many steps. The items of a key are distinct and sorted, and stay until they are
/// removed.
pub type FairSet<K, T> = FairQueue<K, T, BTreeSet<T>>;

impl<K, T, C> Default for FairQueue<K, T, C> {
    fn default() -> Self {
        Self {
            keys: VecDeque::new(),
            popped: None,
            spent: 0,
            item: PhantomData,
        }
    }
}

impl<K: Eq, T, C: Items<T>> FairQueue<K, T, C> {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns the keys that have items, in the order of their turns.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.keys.iter().map(|(key, _)| key)
    }

    pub fn push(&mut self, key: K, item: T) {
        match self.items_mut(&key) {
            Some(items) => items.extend([item]),
            None => {
                let mut items = C::default();
                items.extend([item]);
                self.keys.push_back((key, items));
            }
        }
    }

    /// Returns the key that has the turn, and its first item.
    #[must_use]
    pub fn peek(&self) -> Option<(&K, &T)> {
        let (key, items) = self.keys.front()?;
        Some((key, items.head()?))
    }

    /// Passes the turn to the next key, and removes nothing.
    pub fn rotate(&mut self) {
        let first = self.keys.pop_front();
        self.keys.extend(first);
    }

    pub fn retain(&mut self, mut wanted: impl FnMut(&K, &T) -> bool) {
        self.keys.retain_mut(|(key, items)| {
            items.keep(|item| wanted(key, item));
            items.head().is_some()
        });
    }

    fn items_mut(&mut self, key: &K) -> Option<&mut C> {
        let found = self.keys.iter_mut().rfind(|(other, _)| other == key);
        found.map(|(_, items)| items)
    }
}

impl<K: Clone + Eq, T> FairQueue<K, T> {
    pub fn items(&self) -> impl Iterator<Item = &T> {
        self.keys.iter().flat_map(|(_, items)| items)
    }

    /// Takes the next item, and passes the turn on.
    pub fn pop(&mut self) -> Option<T> {
        self.pop_where(|_| true)
    }

    /// Takes the next item of the first key that is ready. The keys before it keep their places.
    pub fn pop_where(&mut self, is_ready: impl FnMut(&K) -> bool) -> Option<T> {
        let place = self.keys().position(is_ready)?;
        let (key, mut items) = self.keys.remove(place)?;
        let item = items.pop_front();
        if !items.is_empty() {
            self.keys.push_back((key.clone(), items));
        }
        self.popped = Some(key);
        item
    }

    /// Records the bytes of work for the popped item, and returns what it counts for. Its key gets the
    /// turn back until it has used a slice, so that many cheap items equal an expensive one.
    pub fn charge(&mut self, work: usize) -> usize {
        self.spent += ITEM_BYTES + work;
        if let Some(key) = self.popped.take()
            && self.spent < SLICE_BYTES
            && let Some(place) = self.keys.iter().rposition(|(other, _)| *other == key)
            && let Some(entry) = self.keys.remove(place)
        {
            self.keys.push_front(entry);
        } else {
            self.spent = 0;
        }
        ITEM_BYTES + work
    }
}

impl<K: Eq, T: Ord> FairSet<K, T> {
    #[must_use]
    pub fn contains(&self, key: &K, item: &T) -> bool {
        let mut keys = self.keys.iter();
        keys.any(|(other, items)| other == key && items.contains(item))
    }

    /// Returns whether the item was waiting.
    pub fn remove(&mut self, key: &K, item: &T) -> bool {
        let was_waiting = self.items_mut(key).is_some_and(|items| items.remove(item));
        self.keys.retain(|(_, items)| !items.is_empty());
        was_waiting
    }

    /// Moves the items of some keys here.
    pub fn take_from(&mut self, other: &mut Self, which: impl Fn(&K) -> bool) {
        for (key, mut items) in core::mem::take(&mut other.keys) {
            if !which(&key) {
                other.keys.push_back((key, items));
            } else if let Some(own) = self.items_mut(&key) {
                own.append(&mut items);
            } else {
                self.keys.push_back((key, items));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// A step pushes an item for its key, or pops one of any other key.
        #[test]
        fn items_keep_their_order_and_no_key_overtakes_a_ready_one_twice(
            steps in vec((0..4_usize, any::<bool>()), 0..200),
        ) {
            let mut queue = FairQueue::<usize, (usize, usize)>::default();
            let mut waiting: [VecDeque<usize>; 4] = Default::default();
            let mut overtaken_by: [BTreeSet<usize>; 4] = Default::default();
            for (number, (key, pushes)) in steps.into_iter().enumerate() {
                if pushes {
                    queue.push(key, (key, number));
                    waiting[key].push_back(number);
                    continue;
                }
                let ready = Vec::from_iter((0..4).filter(|&it| it != key && !waiting[it].is_empty()));
                let popped = queue.pop_where(|other| *other != key);
                prop_assert_eq!(popped.is_none(), ready.is_empty());
                if let Some((served, item)) = popped {
                    prop_assert!(ready.contains(&served));
                    prop_assert_eq!(waiting[served].pop_front(), Some(item));
                    for other in ready {
                        prop_assert!(overtaken_by[other].insert(served));
                    }
                    overtaken_by[served].clear();
                }
            }
        }

        #[test]
        fn a_charged_turn_lasts_for_one_slice(works in vec(0..2 * SLICE_BYTES, 2..5)) {
            let mut queue = FairQueue::<usize, usize>::default();
            (0..works.len()).for_each(|key| queue.push(key, key));
            for (key, work) in works.iter().enumerate().cycle().take(12) {
                for _ in 0..SLICE_BYTES.div_ceil(ITEM_BYTES + work) {
                    prop_assert_eq!(queue.pop(), Some(key));
                    queue.push(key, key);
                    queue.charge(*work);
                }
            }
        }

        #[test]
        fn a_round_of_a_set_has_the_least_item_of_each_key(
            steps in vec((0..5_u8, 0..3_u8, 0..4_u8), 0..100),
        ) {
            let [mut set, mut aside] = <[FairSet<u8, u8>; 2]>::default();
            let [mut model, mut model_aside] = <[BTreeSet<(u8, u8)>; 2]>::default();
            for (kind, key, item) in steps {
                prop_assert_eq!(set.contains(&key, &item), model.contains(&(key, item)));
                match kind {
                    0 => prop_assert_eq!(set.remove(&key, &item), model.remove(&(key, item))),
                    1 => {
                        set.retain(|_, other| *other != item);
                        model.retain(|(_, other)| *other != item);
                    }
                    2 => {
                        set.take_from(&mut aside, |other| *other == key);
                        model.extend(model_aside.extract_if(.., |(other, _)| *other == key));
                    }
                    _ => {
                        aside.push(key, item);
                        model_aside.insert((key, item));
                    }
                }
                let (mut round, mut least) = (Vec::new(), Vec::from_iter(model.clone()));
                for _ in 0..set.keys().count() {
                    round.push(set.peek().map(|(key, item)| (*key, *item)).unwrap());
                    set.rotate();
                }
                round.sort_unstable();
                least.dedup_by_key(|(key, _)| *key);
                prop_assert_eq!(round, least);
            }
        }
    }
}
