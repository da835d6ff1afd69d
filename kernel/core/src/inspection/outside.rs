//! The part of a recording that a mount's capabilities add: the capabilities, the wall clock, and the
//! nodes outside the mount.
//!
//! It has all nodes that the recipe may read, because a candidate can read others than the recorded
//! recipe. It has none that the mount's team may not read (rule R84).

use std::collections::BTreeSet;

use folkmoot_proto::capability::{Capability, MountCapabilities};
use folkmoot_proto::{MountId, WallTime, split_last};

use super::recording::Item;
use crate::access::capabilities::{Allowed, allowed, readable_subtrees};
use crate::state::{Key, Mount, PathKey, Speculative, View, encode_recorded};

/// Records of the initial state that are read in one step. This takes about 1 ms.
pub(super) const STEP_RECORDS_MAX: usize = 1024;
/// Bytes of these records after which the step ends.
pub(super) const STEP_BYTES_MAX: usize = 256 * 1024;

#[derive(Debug)]
pub(super) struct Outside {
    mount: MountId,
    /// The path of the mount, whose own nodes the recording has anyway.
    root: String,
    /// The path of the node with its capabilities.
    record: String,
    allowed: Vec<Allowed>,
    tops: Vec<PathKey>,
    /// The first node that is not recorded yet. The changes of those before it are recorded.
    next: Option<PathKey>,
    /// The last recorded time.
    time: Option<WallTime>,
}

impl Outside {
    /// Creates the part for a mount without capabilities. [`Outside::update`] reads them.
    pub(super) fn new(mount: &Mount) -> Self {
        Self {
            mount: mount.id,
            root: mount.path.clone(),
            record: MountCapabilities::path(mount.id),
            allowed: Vec::new(),
            tops: Vec::new(),
            next: None,
            time: None,
        }
    }

    /// Returns whether all nodes are recorded, so that a call can be replayed on them.
    pub(super) fn is_complete(&self) -> bool {
        self.next.is_none()
    }

    /// Reads the mount's capabilities. If they have changed, returns them, and begins again with the
    /// nodes.
    pub(super) fn update(&mut self, view: &impl View) -> Option<Item> {
        let allowed = allowed(view, self.mount, &self.root).unwrap_or_default();
        if allowed == self.allowed {
            return None;
        }
        self.tops = readable_subtrees(&allowed);
        self.next = self.tops.first().cloned();
        self.allowed.clone_from(&allowed);
        Some(Item::Capabilities { allowed })
    }

    /// Returns the next part of the nodes.
    pub(super) fn read_nodes(&mut self, view: &Speculative) -> Option<Item> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        for _ in 0..STEP_RECORDS_MAX {
            let Some(path) = self.next.take_if(|_| bytes < STEP_BYTES_MAX) else {
                break;
            };
            self.next = self.node_after(view, &path);
            if !path.is_within(&self.root) {
                let record = encode_recorded(view, &Key::Node(path));
                bytes += record.0.len() + record.1.as_ref().map_or(0, Vec::len);
                records.push(record);
            }
        }
        (!records.is_empty()).then_some(Item::OutsideNodes { records })
    }

    /// Returns the changes of the last transaction.
    pub(super) fn committed(&mut self, view: &Speculative) -> Option<Item> {
        let decides_capabilities = |key: &Key| match key {
            Key::Node(path) => path.as_str() == self.record,
            key => *key == Key::Access,
        };
        if view.last_written().any(decides_capabilities)
            && let Some(capabilities) = self.update(view)
        {
            return Some(capabilities);
        }
        let is_changed = |key: &&Key| matches!(key, Key::Node(path) if self.is_changed(view, path));
        let keys: BTreeSet<&Key> = view.last_written().filter(is_changed).collect();
        let records = Vec::from_iter(keys.into_iter().map(|key| encode_recorded(view, key)));
        (!records.is_empty()).then_some(Item::OutsideNodes { records })
    }

    /// Returns the time of a call, if the recipe can see it and the recording lacks it.
    pub(super) fn clock(&mut self, time: WallTime) -> Option<Item> {
        let mut allowed = self.allowed.iter();
        let has_clock = allowed.any(|it| it.capability == Capability::Clock);
        (has_clock && self.time.replace(time) != Some(time)).then_some(Item::Clock { time })
    }

    /// Returns whether the last transaction, which has written a node, has changed what the recording
    /// has of it.
    fn is_changed(&self, view: &Speculative, path: &PathKey) -> bool {
        let is_recorded = self.tops.iter().any(|top| path.is_within(top.as_str()))
            && !path.is_within(&self.root)
            && self.next.as_ref().is_none_or(|next| path < next);
        // Each new child changes its parent, but not in a way that the recipe can see.
        let has_only_other_children = || {
            let stat = view.node(path.as_str()).map(|node| node.stat);
            stat.is_some_and(|stat| stat.pzxid == view.zxid() && stat.mzxid != view.zxid())
        };
        is_recorded && !has_only_other_children()
    }

    fn node_after(&self, view: &Speculative, path: &PathKey) -> Option<PathKey> {
        let mut tops = self.tops.iter();
        let top = tops.find(|top| path.is_within(top.as_str()))?;
        next_node(view, top.as_str(), path.as_str()).or_else(|| tops.next().cloned())
    }
}

/// Returns the node after `path` in the order of [`PathKey`], if it is below `top`.
pub(super) fn next_node(view: &Speculative, top: &str, path: &str) -> Option<PathKey> {
    let child = |parent: &str, after: Option<&str>| {
        let names = view.children(parent, after, 1);
        names.first().map(|name| PathKey::child(parent, name))
    };
    let mut next = child(path, None);
    let mut at = path;
    while next.is_none() && at != top {
        let (parent, name) = split_last(at)?;
        next = child(parent, Some(name));
        at = parent;
    }
    next
}
