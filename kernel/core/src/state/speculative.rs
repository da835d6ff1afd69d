//! The state that a leader executes on: the committed state, and an overlay with the transactions
//! that were executed and not yet applied.

mod past;

use core::cell::Cell;
use core::ops::{Bound, ControlFlow};
use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::batch::Txn;
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::client::Stat;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::import::History;
use folkmoot_proto::limits::Limits;
use folkmoot_proto::zookeeper::Attributes;
use folkmoot_proto::{LogTime, Zxid};

use crate::mutation::{self, Mutation};

pub(crate) use self::past::Records;
use super::apply::{ApplyError, Stamp, apply_effect, finish_txn};
use super::committed::State;
use super::key::{Key, PathKey};
use super::slots::{Listing, Slot, Slots};
use super::store::{Store, write};
use super::usage;
use super::value::{Counters, Directory, Node, NodeFixed, NodeRecord, Space, Value};
use super::view::View;

/// The state with the overlay: the applied state, and on top of it the effects of the transactions that
/// the leader has executed and not yet applied. Comments call the whole "the overlay", and the applied
/// state its *base*. While the overlay is empty, reads return the applied state.
#[derive(Debug)]
pub struct Speculative {
    base: State,
    overlay: Overlay,
    /// The number of keys read or written, as a measure of what a request costs.
    touched: Cell<u64>,
}

/// The changed keys of transactions that were executed and not yet applied, and how to undo each
/// change.
#[derive(Debug, Default)]
struct Overlay {
    slots: Slots,
    /// All writes, oldest first.
    writes: VecDeque<Write>,
    /// The number of writes removed because their transactions were applied.
    forgotten: u64,
    /// The last transaction begun, its log time, and the counters after it.
    tip: Option<Tip>,
    /// Transactions that were executed and not yet applied, oldest first.
    txns: VecDeque<Zxid>,
    /// Whether its sums build on those of the committed state before a repair.
    is_stale: bool,
}

#[derive(Debug)]
struct Write {
    zxid: Zxid,
    key: Key,
    before: Option<Slot>,
}

#[derive(Clone, Copy, Debug)]
struct Tip {
    zxid: Zxid,
    log_time: LogTime,
    counters: Counters,
    /// Whether the transaction is complete.
    finished: bool,
}

/// A point that the overlay can be rolled back to.
#[derive(Debug)]
#[must_use]
pub struct Savepoint {
    writes: u64,
    tip: Option<Tip>,
    txns: usize,
}

impl Speculative {
    #[must_use]
    pub fn new(base: State) -> Self {
        Self {
            base,
            overlay: Overlay::default(),
            touched: Cell::new(0),
        }
    }

    #[must_use]
    pub fn base(&self) -> &State {
        &self.base
    }

    /// Returns the committed state, to apply entries, take deltas and open views. Call
    /// [`Speculative::commit_through`] after each applied entry.
    pub fn base_mut(&mut self) -> &mut State {
        &mut self.base
    }

    /// Returns the number of transactions in the overlay.
    #[must_use]
    pub fn overlay_txns(&self) -> usize {
        self.overlay.txns.len()
    }

    /// Returns the number of writes in the overlay, which determines its memory.
    #[must_use]
    pub fn overlay_writes(&self) -> usize {
        self.overlay.writes.len()
    }

    /// Returns how many keys were read or written since this state was created. The difference
    /// between two calls is the cost of a request, however few bytes it has.
    #[must_use]
    pub fn touched(&self) -> u64 {
        self.touched.get()
    }

    /// Counts other work as if it had read this many keys.
    pub fn touch(&self, keys: usize) {
        self.touched.set(self.touched.get() + keys as u64);
    }

    /// Applies one effect of the transaction at `stamp`: either the next transaction, or the one
    /// that an earlier effect began and that is not finished.
    ///
    /// # Errors
    ///
    /// If a precondition does not hold. The effect may be partly applied: roll back to a savepoint.
    pub fn apply_effect(&mut self, stamp: Stamp, effect: &Effect) -> Result<(), ApplyError> {
        self.begin(stamp)?;
        apply_effect(self, stamp, effect, &mut Vec::new())
    }

    /// Finishes a transaction whose effects were applied: records the request id, the reply, the
    /// client's acknowledgement and the completions.
    ///
    /// # Errors
    ///
    /// As [`Speculative::apply_effect`].
    pub fn finish_txn(&mut self, stamp: Stamp, txn: &Txn) -> Result<(), ApplyError> {
        self.begin(stamp)?;
        finish_txn(self, stamp, txn)?;
        if let Some(tip) = &mut self.overlay.tip {
            tip.finished = true;
        }
        Ok(())
    }

    /// Applies a whole transaction, with the same code as every server (rule R5).
    ///
    /// # Errors
    ///
    /// If a precondition does not hold. Nothing of the transaction is applied then.
    pub fn apply_txn(&mut self, stamp: Stamp, txn: &Txn) -> Result<(), ApplyError> {
        let savepoint = self.savepoint();
        let mut effects = txn.effects.iter();
        let applied = effects
            .try_for_each(|effect| self.apply_effect(stamp, effect))
            .and_then(|()| self.finish_txn(stamp, txn));
        if applied.is_err() {
            self.rollback(savepoint);
        }
        applied
    }

    pub fn savepoint(&self) -> Savepoint {
        Savepoint {
            writes: self.overlay.forgotten + self.overlay.writes.len() as u64,
            tip: self.overlay.tip,
            txns: self.overlay.txns.len(),
        }
    }

    /// Undoes everything executed since the savepoint. This invalidates later savepoints;
    /// [`Speculative::commit_through`] invalidates earlier ones.
    pub fn rollback(&mut self, savepoint: Savepoint) {
        let overlay = &mut self.overlay;
        while overlay.forgotten + overlay.writes.len() as u64 > savepoint.writes {
            super::progress::report(overlay.writes.len());
            let Some(Write { key, before, .. }) = overlay.writes.pop_back() else {
                break;
            };
            match before {
                Some(slot) => _ = overlay.slots.insert(&key, slot, Listing::Unaffected),
                None => overlay.slots.remove_if(&key, |_| true),
            }
        }
        overlay.tip = savepoint.tip;
        overlay.txns.truncate(savepoint.txns);
    }

    /// Removes the transactions up to `zxid` from the overlay, after the committed state has
    /// applied them.
    pub fn commit_through(&mut self, zxid: Zxid) {
        let overlay = &mut self.overlay;
        while overlay.txns.front().is_some_and(|&txn| txn <= zxid) {
            overlay.txns.pop_front();
        }
        let kept = u64::from(mutation::is_on(Mutation::OverlayKeepsApplied));
        let is_applied = |write: &mut Write| write.zxid.0 + kept <= zxid.0;
        while let Some(write) = overlay.writes.pop_front_if(is_applied) {
            overlay.forgotten += 1;
            super::progress::report(overlay.writes.len());
            overlay
                .slots
                .remove_if(&write.key, |slot| slot.zxid <= zxid);
        }
        if overlay.txns.is_empty() {
            (overlay.tip, overlay.is_stale) = (None, false);
            assert!(
                overlay.writes.is_empty() && overlay.slots.is_empty(),
                "everything up to {zxid} is applied, but the overlay still has {} changes",
                overlay.writes.len()
            );
        }
    }

    /// Rebuilds the sums and indexes of the committed state (rule R62). See
    /// [`Speculative::is_stale`].
    pub(crate) fn repair(&mut self) {
        self.base.repair();
        self.overlay.is_stale = !self.overlay.txns.is_empty();
    }

    /// Returns whether the overlay must be applied before the next transaction. Under load, it
    /// would otherwise carry a wrong sum on for ever.
    pub(crate) fn is_stale(&self) -> bool {
        self.overlay.is_stale
    }

    /// Discards the overlay (rules R3, R4).
    pub fn reset(&mut self) {
        self.overlay = Overlay::default();
    }

    /// Returns the keys that the last transaction wrote, some of them repeatedly.
    pub(crate) fn last_written(&self) -> impl Iterator<Item = &Key> {
        let zxid = self.zxid();
        let writes = self.overlay.writes.iter().rev();
        let writes = writes.take_while(move |write| write.zxid == zxid);
        writes.map(|write| &write.key)
    }

    /// Returns the quotas whose usage the transaction at `zxid` has changed, with their former usage.
    pub(crate) fn spaces_before(&self, zxid: Zxid) -> BTreeMap<&str, Space> {
        let mut spaces = BTreeMap::new();
        let writes = self.overlay.writes.iter().rev();
        for write in writes.take_while(|write| write.zxid == zxid) {
            if let Key::SpaceOf(quota) = &write.key {
                let before = match &write.before {
                    Some(slot) => slot.value.as_ref(),
                    None => self.base.value(&write.key),
                };
                spaces.insert(&**quota, usage::space_in(before));
            }
        }
        spaces
    }

    /// Moves to the given position, for the replay of a recorded call or a jump of the zxid.
    pub(crate) fn move_to(&mut self, zxid: Zxid, log_time: LogTime) {
        self.overlay.tip = Some(Tip {
            zxid,
            log_time,
            counters: self.counters(),
            finished: true,
        });
    }

    /// Changes a record outside of a transaction, after [`Speculative::move_to`]. The committed
    /// state must not have the record.
    pub(crate) fn restore(&mut self, key: Key, value: Option<Value>) {
        self.put_record(key, value);
        // Nothing is undone, and no slot has to hide a committed record.
        let overlay = &mut self.overlay;
        for Write { key, .. } in overlay.writes.drain(..) {
            overlay.slots.remove_if(&key, |slot| slot.value.is_none());
        }
    }

    /// Writes a record with its indexes, and checks nothing.
    fn put_record(&mut self, key: Key, value: Option<Value>) {
        if let Key::Node(path) = &key {
            let former = self.node(path.as_str());
            if let Some(owner) = former.and_then(|node| node.stat.ephemeral_owner) {
                self.put(Key::EphemeralOf(owner, path.clone()), None);
            }
            if let Some(Value::Node(node)) = &value
                && let Some(owner) = node.fixed.owner
            {
                self.put(Key::EphemeralOf(owner, path.clone()), Some(Value::Present));
            }
            let before = self.node(path.as_str()).map(|node| node.data);
            let after = match &value {
                Some(Value::Node(node)) => Some(&*node.data),
                _ => None,
            };
            let mut counters = self.counters();
            counters.count_node(path.as_str(), before, after);
            self.write_slot(key, value, counters, Listing::Listed);
        } else {
            write(self, key, value);
        }
    }

    fn begin(&mut self, stamp: Stamp) -> Result<(), ApplyError> {
        let (zxid, log_time) = (self.zxid(), self.log_time());
        let open = self.overlay.tip.filter(|tip| !tip.finished);
        if open.is_some_and(|tip| tip.zxid == stamp.zxid) {
            return Ok(());
        }
        if open.is_some() || stamp.zxid != zxid.next() {
            return Err(ApplyError::NotNextTxn {
                expected: zxid.next(),
                got: stamp.zxid,
            });
        }
        if stamp.log_time < log_time {
            return Err(ApplyError::TimeWentBack {
                applied: log_time,
                got: stamp.log_time,
            });
        }
        self.overlay.tip = Some(Tip {
            zxid: stamp.zxid,
            log_time: stamp.log_time,
            counters: self.counters(),
            finished: false,
        });
        self.overlay.txns.push_back(stamp.zxid);
        Ok(())
    }
}

impl View for Speculative {
    fn zxid(&self) -> Zxid {
        self.overlay.tip.map_or(self.base.zxid(), |tip| tip.zxid)
    }

    fn log_time(&self) -> LogTime {
        self.overlay
            .tip
            .map_or(self.base.log_time(), |tip| tip.log_time)
    }

    fn bootstrap(&self) -> &Bootstrap {
        self.base.bootstrap()
    }

    fn limits(&self) -> &Limits {
        self.base.limits()
    }

    fn feature_level(&self) -> u32 {
        self.base.feature_level()
    }

    fn counters(&self) -> Counters {
        self.overlay
            .tip
            .map_or(self.base.counters(), |tip| tip.counters)
    }

    fn value(&self, key: &Key) -> Option<&Value> {
        self.touch(1);
        match self.overlay.slots.get(key) {
            Some(slot) => slot.value.as_ref(),
            None => self.base.value(key),
        }
    }

    fn scan<'a>(
        &'a self,
        from: &Key,
        visit: &mut dyn FnMut(&'a Key, &'a Value) -> ControlFlow<()>,
    ) {
        let visit = &mut |key: &'a Key, value: &'a Value| {
            self.touch(1);
            visit(key, value)
        };
        let mut over = self
            .overlay
            .slots
            .range_from(Bound::Included(from))
            .peekable();
        let mut stopped = false;
        self.base.scan(from, &mut |key, value| {
            while let Some((over_key, slot)) = over.next_if(|(over_key, _)| *over_key < key) {
                if let Some(value) = &slot.value
                    && visit(over_key, value).is_break()
                {
                    stopped = true;
                    return ControlFlow::Break(());
                }
            }
            let flow = match over.next_if(|(over_key, _)| *over_key == key) {
                Some((_, slot)) => match &slot.value {
                    Some(value) => visit(key, value),
                    None => ControlFlow::Continue(()),
                },
                None => visit(key, value),
            };
            stopped = flow.is_break();
            flow
        });
        if !stopped {
            let rest = over.filter_map(|(key, slot)| Some((key, slot.value.as_ref()?)));
            let _ = { rest }.try_for_each(|(key, value)| visit(key, value));
        }
    }

    fn node(&self, path: &str) -> Option<Node<'_>> {
        self.touch(1);
        match self.overlay.slots.get_node(path) {
            Some(slot) => match &slot.value {
                Some(Value::Node(node)) => Some(node.as_node()),
                _ => None,
            },
            None => self.base.node(path),
        }
    }

    fn children(&self, path: &str, after: Option<&str>, limit: usize) -> Vec<String> {
        let mut base = self.base.child_names(path, after).peekable();
        let mut over = changed_children(&self.overlay.slots, path, after).peekable();
        let mut names = Vec::new();
        while names.len() < limit {
            let name = match (base.peek(), over.peek()) {
                (None, None) => break,
                (Some(name), changed) if changed.is_none_or(|(changed, _)| name < changed) => {
                    base.next()
                }
                _ => over.next().and_then(|(name, exists)| {
                    base.next_if_eq(&name);
                    exists.then_some(name)
                }),
            };
            names.extend(name.map(str::to_owned));
        }
        self.touch(names.len());
        names
    }

    fn attributes(&self, path: &str) -> Option<&Attributes> {
        if self.counters().attributes == 0 {
            return None;
        }
        self.touch(1);
        match self.overlay.slots.get_attributes(path) {
            Some(slot) => match &slot.value {
                Some(Value::Attributes(attributes)) => Some(attributes),
                _ => None,
            },
            None => self.base.attributes(path),
        }
    }
}

impl Store for Speculative {
    fn put(&mut self, key: Key, value: Option<Value>) {
        usage::count_record(self, &key, value.as_ref());
        let mut counters = self.counters();
        if let Key::Reply(..) = key {
            // Replies are neither counted nor listed.
            return self.write_slot(key, value, counters, Listing::Unaffected);
        }
        counters.count(&key, self.value(&key), value.as_ref());
        self.write_slot(key, value, counters, Listing::Listed);
    }

    fn insert_node(&mut self, path: &str, fixed: NodeFixed, data: &[u8]) {
        usage::count_node(self, path, fixed.owner, Some(data));
        let node = Value::Node(Box::new(NodeRecord::new(fixed, data)));
        let mut counters = self.counters();
        counters.count_node(path, None, Some(data));
        self.write_slot(
            Key::Node(PathKey::new(path)),
            Some(node),
            counters,
            Listing::Listed,
        );
    }

    fn set_data(&mut self, path: &str, data: &[u8], version: u64, stamp: Stamp) {
        usage::count_node(self, path, None, Some(data));
        let Some(node) = self.node(path) else {
            panic!("no node at {path} to change");
        };
        let stat = Stat {
            version,
            mzxid: stamp.zxid,
            mtime: stamp.wall_time,
            ..node.stat
        };
        let mut counters = self.counters();
        counters.count_node(path, Some(node.data), Some(data));
        self.replace_node(path, Node { data, stat, ..node }.to_record(), counters);
    }

    fn set_history(&mut self, path: &str, history: &History) {
        let mut node = self.node_to_change(path);
        (node.fixed.czxid, node.mzxid) = (history.czxid, history.mzxid);
        (node.fixed.ctime, node.mtime) = (history.ctime, history.mtime);
        node.version = history.version.into();
        node.directory.pzxid = history.pzxid;
        node.directory.cversion = history.cversion.into();
        self.replace_node(path, node, self.counters());
    }

    fn set_directory(&mut self, path: &str, directory: Directory) {
        let mut node = self.node_to_change(path);
        node.directory = directory;
        self.replace_node(path, node, self.counters());
    }

    fn remove_node(&mut self, path: &str) {
        usage::count_node(self, path, None, None);
        let mut counters = self.counters();
        counters.count_node(path, self.node(path).map(|node| node.data), None);
        self.write_slot(
            Key::Node(PathKey::new(path)),
            None,
            counters,
            Listing::Listed,
        );
    }

    // The committed state notices the same when it applies the transaction.
    fn note_underflow(&mut self) {}

    fn visit_nodes(&self, top: &str, visit: &mut dyn FnMut(&str, &[u8])) {
        let slots = &self.overlay.slots;
        self.base.visit_nodes(top, &mut |path, data| match slots
            .get_node(path)
            .map(|slot| &slot.value)
        {
            None => visit(path, data),
            Some(Some(Value::Node(node))) => visit(path, &node.data),
            Some(_) => {}
        });
        for (key, slot) in slots.range_from(Bound::Included(&Key::Node(PathKey::new(top)))) {
            match (key, &slot.value) {
                (Key::Node(path), Some(Value::Node(node)))
                    if path.is_within(top) && self.base.node(path.as_str()).is_none() =>
                {
                    visit(path.as_str(), &node.data);
                }
                _ => {}
            }
        }
    }
}

impl Speculative {
    /// Writes a node that exists. Its parent's children stay the same.
    fn replace_node(&mut self, path: &str, node: NodeRecord, counters: Counters) {
        let (key, node) = (Key::Node(PathKey::new(path)), Value::Node(Box::new(node)));
        self.write_slot(key, Some(node), counters, Listing::Unaffected);
    }

    fn write_slot(&mut self, key: Key, value: Option<Value>, counters: Counters, listing: Listing) {
        self.touch(1);
        let Some(tip) = &mut self.overlay.tip else {
            panic!("{key:?} was written outside a transaction");
        };
        tip.counters = counters;
        let zxid = tip.zxid;
        let before = self
            .overlay
            .slots
            .insert(&key, Slot { zxid, value }, listing);
        self.overlay.writes.push_back(Write { zxid, key, before });
    }

    /// Returns a copy of a node, to be changed and written.
    fn node_to_change(&self, path: &str) -> NodeRecord {
        if let Some(slot) = self.overlay.slots.get_node(path)
            && let Some(Value::Node(node)) = &slot.value
        {
            return NodeRecord::clone(node);
        }
        let Some(node) = self.node(path) else {
            panic!("no node at {path} to change");
        };
        node.to_record()
    }
}

/// Returns the names of a node's children that the overlay may have added or removed, in order,
/// and whether they still exist.
fn changed_children<'a>(
    slots: &'a Slots,
    path: &'a str,
    after: Option<&str>,
) -> impl Iterator<Item = (&'a str, bool)> + use<'a> {
    let behind = |key: PathKey| slots.range_from(Bound::Excluded(&Key::Node(key)));
    let mut changed = behind(match after {
        Some(name) => PathKey::child(path, name).after_subtree(),
        None => PathKey::child(path, ""),
    });
    core::iter::from_fn(move || {
        while let Some((Key::Node(found), slot)) = changed.next()
            && found.is_within(path)
        {
            match found.split_last() {
                Some((parent, name)) if parent == path => {
                    return Some((name, slot.value.is_some()));
                }
                // Skips the nodes below a child.
                Some(_) => changed = behind(found.child_of(path).after_subtree()),
                None => {}
            }
        }
        None
    })
}
