//! The changes since the last checkpoint (rule R26).
//!
//! They are copied in steps, between which the state applies further entries. A record that changes
//! before its step is copied first, so that the delta is that of the moment at which it began.

use core::ops::Range;
use std::collections::BTreeMap;

use bytes::Bytes;
use folkmoot_proto::record::{RecordChange, StateMeta};

use super::committed::{Dirty, State};
use super::key::{Key, encode_node_key};
use super::record::{encode_node, encode_value};
use super::tree::{NodeId, Tree};
use super::value::Value;
use super::view::View;

/// Counted for each record besides its bytes, so that a step of small records is short too.
const FINDING_BYTES: usize = 128;
/// The steps are at least this many times as fast as new changes, so that deltas do not grow.
const LEAD: usize = 8;

/// The changes that a checkpoint writes in one atomic batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    /// The position and hash of the state with these changes.
    pub meta: StateMeta,
    /// The records that changed since the last delta, in ascending order of their keys.
    pub changes: Vec<RecordChange>,
}

/// A delta in the order in which it was copied. Another thread can sort it.
#[derive(Debug)]
pub struct UnsortedDelta {
    meta: StateMeta,
    bytes: Vec<u8>,
    /// The place of each key in `bytes`, and the end of the value after it.
    records: Vec<(Range<usize>, Option<usize>)>,
}

impl UnsortedDelta {
    #[must_use]
    pub fn sort(self) -> Delta {
        let bytes = Bytes::from(self.bytes);
        let change = |(key, end): (Range<usize>, Option<usize>)| RecordChange {
            value: end.map(|end| bytes.slice(key.end..end)),
            key: bytes.slice(key),
        };
        let mut changes: Vec<_> = self.records.into_iter().map(change).collect();
        // A node that was deleted and created again appears twice, and its value counts.
        changes.sort_unstable_by(|a, b| a.key.cmp(&b.key).then_with(|| b.value.cmp(&a.value)));
        changes.dedup_by(|a, b| a.key == b.key);
        let meta = self.meta;
        Delta { meta, changes }
    }

    fn push(&mut self, key: &Key, value: Option<&Value>) {
        let start = self.bytes.len();
        key.encode(&mut self.bytes);
        let key = start..self.bytes.len();
        value.inspect(|value| encode_value(value, &mut self.bytes));
        self.records.push((key, value.map(|_| self.bytes.len())));
    }
}

/// A delta that has begun, and the nodes and other records that it still lacks.
#[derive(Debug)]
pub(super) struct Copying {
    delta: UnsortedDelta,
    nodes: std::vec::IntoIter<NodeId>,
    keys: BTreeMap<Key, Dirty>,
    /// The number of nodes and keys that the steps have taken.
    taken: usize,
}

impl Copying {
    /// Copies a node if the delta lacks it.
    pub(super) fn keep_node(&mut self, tree: &mut Tree, id: NodeId) {
        if tree.take_for_delta(id) {
            let UnsortedDelta { bytes, records, .. } = &mut self.delta;
            let start = bytes.len();
            encode_node_key(&tree.path(id), bytes);
            let key = start..bytes.len();
            encode_node(&tree.node(id), bytes);
            records.push((key, Some(bytes.len())));
        }
    }

    /// Copies another record if the delta lacks it.
    pub(super) fn keep(&mut self, key: &Key, value: Option<&Value>) {
        if self.keys.remove(key).is_some() {
            self.delta.push(key, value);
        }
    }

    fn cost(&self) -> usize {
        self.delta.bytes.len() + self.taken * FINDING_BYTES
    }
}

impl State {
    /// Returns the approximate size of the next delta in bytes.
    #[must_use]
    pub fn dirty_bytes(&self) -> usize {
        self.dirty_bytes
    }

    /// Returns all changes since the last delta, or since the state was created or restored. Call
    /// it between two entries.
    #[must_use]
    pub fn take_delta(&mut self) -> Delta {
        loop {
            if let Some(delta) = self.copy_delta(usize::MAX) {
                return delta.sort();
            }
        }
    }

    /// Does the same in steps of about `bytes` bytes. The last step returns the changes up to the
    /// first one.
    #[must_use]
    pub fn copy_delta(&mut self, bytes: usize) -> Option<UnsortedDelta> {
        let mut copying = self.copying.take().unwrap_or_else(|| self.begin_delta());
        let until = copying.cost().saturating_add(bytes);
        while copying.cost() < until.max(LEAD * self.dirty_bytes) {
            copying.taken += 1;
            if let Some(id) = copying.nodes.next() {
                copying.keep_node(&mut self.tree, id);
            } else if let Some((key, _)) = copying.keys.pop_first() {
                // The nodes and replies among these keys were deleted, and `records` has neither.
                copying.delta.push(&key, self.records.get(&key));
            } else {
                return Some(copying.delta);
            }
        }
        self.copying = Some(copying);
        None
    }

    fn begin_delta(&mut self) -> Copying {
        let (nodes, keys) = (self.tree.begin_delta(), core::mem::take(&mut self.dirty));
        let replies = self.replies.take_unwritten();
        let bytes = core::mem::take(&mut self.dirty_bytes);
        let mut delta = UnsortedDelta {
            meta: self.meta(),
            // The count lacks the keys of deleted records, and one byte too many would double the buffer.
            bytes: Vec::with_capacity(bytes + bytes / 8),
            records: Vec::with_capacity(nodes.len() + keys.len() + replies.len()),
        };
        for key in replies {
            delta.push(&key, self.value(&key));
        }
        Copying {
            delta,
            nodes: nodes.into_iter(),
            keys,
            taken: 0,
        }
    }
}
