use core::ops::ControlFlow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use folkmoot_proto::bootstrap::{Bootstrap, BootstrapError};
use folkmoot_proto::codec::Input;
use folkmoot_proto::import::History;
use folkmoot_proto::limits::{LIMITS, Limits, REQUEST_BYTES_MAX};
use folkmoot_proto::servers::Servers;
use folkmoot_proto::zookeeper::Attributes;
use folkmoot_proto::{LogIndex, LogTime, RequestId, SecretHash, SessionId, Term, WallTime, Zxid};
use xxhash_rust::xxh3::xxh3_64;

use super::apply::Stamp;
use super::delta::Copying;
use super::kernel_nodes;
use super::key::{Key, PathKey, encode_node_key};
use super::record::{
    RestoreError, decode_node, decode_value, encode_node, hash_buffer, hash_record,
};
use super::replies::{KeptReply, Replies};
use super::store::{Store, indexes, write};
use super::tree::{NodeId, Tree};
use super::usage;
use super::value::{Counters, Directory, Node, NodeFixed, Value};
use super::view::View;
use super::views::Views;
use crate::mutation::{self, Mutation};

/// The size from which a parent's value is hashed once for a batch, and not for each child.
const LARGE_PARENT_BYTES: usize = 4096;

/// The replicated state, as far as this server has applied the log.
#[derive(Debug)]
pub struct State {
    pub(super) bootstrap: Bootstrap,
    bootstrap_bytes: Bytes,
    bootstrap_hash: u64,
    /// The decoded [`kernel_nodes::recorded_limits`].
    limits: Limits,
    /// The servers as of the last applied entry (rule R45).
    servers: Servers,
    /// The payload of the entry with these servers; empty if they have never changed.
    servers_bytes: Bytes,
    pub(super) feature_level: u32,
    position: Position,
    pub(super) counters: Counters,
    pub(super) tree: Tree,
    pub(super) replies: Replies,
    /// All other records, and the indexes.
    pub(super) records: BTreeMap<Key, Value>,
    /// The wrapping sum of the hashes of all records, nodes included (rule R27).
    pub(super) records_hash: u64,
    /// The large parents that `records_hash` lacks until the end of the present batch.
    unhashed: BTreeSet<String>,
    /// The keys that changed since the last delta (rule R26). Of the nodes and replies, only
    /// deleted ones: their own tables mark those that changed.
    pub(super) dirty: BTreeMap<Key, Dirty>,
    pub(super) dirty_bytes: usize,
    pub(super) copying: Option<Copying>,
    pub(super) views: Views,
    buffer: Vec<u8>,
}

/// A key that has changed since the last delta.
#[derive(Clone, Copy, Debug)]
pub(super) enum Dirty {
    /// The checkpoint has no such record. If it is removed before the next delta, the delta leaves
    /// it out.
    New { bytes: usize },
    /// The checkpoint has a record, which the next delta replaces or removes.
    Stored,
}

/// A position in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The last applied entry.
    pub index: LogIndex,
    pub term: Term,
    /// The last applied transaction.
    pub zxid: Zxid,
    /// The log time of that transaction (rule R9).
    pub log_time: LogTime,
}

impl State {
    /// Creates the state before entry 1, whose payload is `bootstrap`.
    ///
    /// # Errors
    ///
    /// If `bootstrap` is invalid.
    pub fn new(bootstrap: Bytes) -> Result<Self, BootstrapError> {
        let cluster = Bootstrap::from_bytes(&bootstrap)?;
        let mut state = Self::empty(cluster.clone(), bootstrap, cluster.supported_level()?);
        if Bootstrap::is_from_first_release(&state.bootstrap_bytes) {
            kernel_nodes::make_first(&mut state, &cluster, kernel_nodes::MEMBERS);
            state.add_missing_servers();
        } else {
            kernel_nodes::make_first(&mut state, &cluster, kernel_nodes::SERVERS);
        }
        Ok(state)
    }

    #[must_use]
    pub fn position(&self) -> Position {
        self.position
    }

    /// Returns this state as that of a new cluster with this bootstrap entry. Its next transaction
    /// follows `zxid`, and clients of the former cluster cannot continue their sessions (rule R47).
    ///
    /// # Errors
    ///
    /// If `bootstrap` is invalid.
    ///
    /// # Panics
    ///
    /// If the state has already reached `zxid`.
    pub fn renewed(mut self, bootstrap: Bytes, zxid: Zxid) -> Result<Self, BootstrapError> {
        assert!(zxid >= self.position.zxid, "a zxid would be used again");
        self.bootstrap = Bootstrap::from_bytes(&bootstrap)?;
        self.feature_level = self.feature_level.max(self.bootstrap.supported_level()?);
        self.bootstrap_hash = xxh3_64(&bootstrap);
        self.bootstrap_bytes = bootstrap;
        self.load_limits();
        self.servers = Servers::from_bootstrap(&self.bootstrap);
        self.servers_bytes = Bytes::new();
        self.position.zxid = zxid;
        if !mutation::is_on(Mutation::RestoredSecrets) {
            self.change_secrets();
        }
        Ok(self)
    }

    /// Returns what this cluster stores for a session that had `secret` in the former cluster.
    pub(crate) fn renewed_secret(&self, mut secret: SecretHash) -> SecretHash {
        for (byte, other) in secret.0.iter_mut().zip(self.bootstrap.cluster.0) {
            *byte ^= other;
        }
        secret
    }

    /// Changes the secrets of all sessions, so that nobody has one for them.
    fn change_secrets(&mut self) {
        let sessions = self.records.iter().filter_map(|(key, value)| match value {
            Value::Session(session) => Some((key.clone(), session.clone())),
            _ => None,
        });
        for (key, mut session) in sessions.collect::<Vec<_>>() {
            session.secret = self.renewed_secret(session.secret);
            // The index changes only if the record is replaced.
            write(self, key.clone(), None);
            write(self, key, Some(Value::Session(session)));
        }
    }

    /// Returns the time of the last creation or change of a node, for reports. It visits all nodes.
    #[must_use]
    pub fn last_write(&self) -> WallTime {
        self.tree.last_write()
    }

    /// Returns the servers of the cluster (rule R45).
    #[must_use]
    pub fn servers(&self) -> &Servers {
        &self.servers
    }

    /// Returns the payload of the entry with these servers; empty if they have never changed.
    pub(super) fn servers_bytes(&self) -> &Bytes {
        &self.servers_bytes
    }

    /// Sets the servers from the payload of an entry.
    pub(super) fn set_servers(&mut self, payload: &Bytes) -> Result<(), serde_json::Error> {
        self.servers = Servers::from_bytes(payload)?;
        // A restored cluster keeps the level of its data.
        self.feature_level = self.feature_level.max(self.servers.feature_level());
        self.servers_bytes = Bytes::copy_from_slice(payload);
        Ok(())
    }

    /// Returns the payload of the bootstrap entry.
    #[must_use]
    pub fn bootstrap_bytes(&self) -> &Bytes {
        &self.bootstrap_bytes
    }

    /// Returns the names of a node's children that are after `after`, in order.
    pub(crate) fn child_names(
        &self,
        path: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = &str> {
        let parent = self.tree.find(path);
        let children = parent.map(|id| self.tree.children_after(id, after));
        children.into_iter().flatten().map(|id| self.tree.name(id))
    }

    /// Returns the number of nodes below a node.
    pub(crate) fn count_below(&self, path: &str) -> u64 {
        let id = self.tree.find(path);
        id.map_or(0, |id| self.tree.count_below(id))
    }

    pub(super) fn bootstrap_hash(&self) -> u64 {
        self.bootstrap_hash
    }

    pub(super) fn records_hash(&self) -> u64 {
        self.records_hash
    }

    /// Changes the hash, as an error in memory does when a record is written.
    #[cfg(test)]
    pub(crate) fn damage(&mut self) {
        self.records_hash ^= 1;
    }

    /// Creates a state without a root node.
    pub(super) fn empty(bootstrap: Bootstrap, bootstrap_bytes: Bytes, feature_level: u32) -> Self {
        Self {
            feature_level,
            limits: bootstrap.limits.clone(),
            views: Views::new(),
            servers: Servers::from_bootstrap(&bootstrap),
            servers_bytes: Bytes::new(),
            bootstrap,
            bootstrap_hash: xxh3_64(&bootstrap_bytes),
            bootstrap_bytes,
            position: Position::default(),
            counters: Counters::default(),
            tree: Tree::default(),
            replies: Replies::default(),
            records: BTreeMap::new(),
            records_hash: 0,
            unhashed: BTreeSet::new(),
            dirty: BTreeMap::new(),
            dirty_bytes: 0,
            copying: None,
            buffer: Vec::new(),
        }
    }

    pub(super) fn load_limits(&mut self) {
        // A bad value must not stop each server that applies or loads it (rule R76). Limits are only
        // raised, so those of the bootstrap entry permit nothing new, and all servers agree on them.
        let recorded = kernel_nodes::recorded_limits(&*self);
        self.limits = recorded.unwrap_or_else(|_| Limits {
            // A session can have as many waits and nodes as a raised limit has permitted. Its end must
            // still fit into a transaction, or it would keep its locks (rule R32).
            txn_bytes_max: u32::try_from(REQUEST_BYTES_MAX).unwrap_or(u32::MAX),
            ..self.bootstrap.limits.clone()
        });
    }

    pub(super) fn move_to(&mut self, position: Position) {
        self.position = position;
    }

    /// Restores a record of a checkpoint, with its indexes. Records arrive in ascending order of
    /// their keys, so that a node's parent exists before it.
    pub(super) fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), RestoreError> {
        let decoded = Key::decode(key)?;
        if let Key::Node(path) = decoded {
            return self.restore_node(path, key, value);
        }
        let value = decode_value(&decoded, value)?;
        for (index, value) in indexes(&decoded, &value) {
            self.put(index, Some(value));
        }
        self.put(decoded, Some(value));
        Ok(())
    }

    fn restore_node(
        &mut self,
        path: PathKey,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RestoreError> {
        let mut input = Input::new(value);
        let decoded = decode_node(&mut input);
        let decoded = decoded.and_then(|decoded| input.finish().map(|()| decoded));
        let (record, data) = match decoded {
            Ok(decoded) => decoded,
            Err(error) => {
                let key = Key::Node(path);
                return Err(RestoreError::Value { key, error });
            }
        };
        if !self.tree.restore(path.as_str(), &record, data) {
            let path = path.as_str().to_owned();
            return Err(RestoreError::BrokenTree { path });
        }
        if let Some(owner) = record.fixed.owner {
            self.put(Key::EphemeralOf(owner, path.clone()), Some(Value::Present));
        }
        self.counters.count_node(path.as_str(), None, Some(data));
        // A value has only one encoding, so that these bytes equal those of the restored node.
        self.buffer.clear();
        self.buffer.extend_from_slice(key);
        self.buffer.extend_from_slice(value);
        let hash = hash_buffer(key.len(), &mut self.buffer);
        self.records_hash = self.records_hash.wrapping_add(hash);
        Ok(())
    }

    /// Adds or removes the reply to a request.
    fn put_reply(&mut self, session: SessionId, request: RequestId, value: Option<Value>) {
        let key = Key::Reply(session, request);
        if self.views.any_open() {
            let before = || self.replies.get(session, request).cloned();
            self.views.keep(&key, before);
            if value.is_none() {
                self.views.deleted(&key);
            }
        }
        if let Some(value) = value {
            let hash = hash_record(&key, &value, &mut self.buffer);
            self.records_hash = self.records_hash.wrapping_add(hash);
            self.dirty_bytes += self.buffer.len();
            let reply = KeptReply {
                request,
                value,
                hash,
                unwritten: Some(self.buffer.len()),
            };
            self.replies.insert(session, reply);
        } else if let Some(removed) = self.replies.remove(session, request) {
            if !mutation::is_on(Mutation::HashKeepsRemoved) {
                self.records_hash = self.records_hash.wrapping_sub(removed.hash);
            }
            match removed.unwritten {
                Some(bytes) => self.dirty_bytes -= bytes,
                None => _ = self.dirty.insert(key, Dirty::Stored),
            }
        }
    }

    fn node_to_change(&mut self, path: &str) -> NodeId {
        let Some(id) = self.tree.find_to_change(path) else {
            panic!("no node at {path} to change");
        };
        id
    }

    /// Subtracts a node from the hash, and keeps it for a delta and for views, before it changes.
    fn before_node(&mut self, path: &str, id: NodeId) {
        if self.unhashed.remove(path) {
            return;
        }
        let hash = self.hash_node(path, id);
        self.records_hash = self.records_hash.wrapping_sub(hash);
        if self.tree.is_dirty(id) {
            self.dirty_bytes -= self.buffer.len();
        }
        if let Some(copying) = &mut self.copying {
            copying.keep_node(&mut self.tree, id);
        }
        if self.views.any_open() {
            let node = self.tree.node(id);
            let before = || Some(Value::Node(Box::new(node.to_record())));
            self.views.keep(&Key::Node(PathKey::new(path)), before);
        }
    }

    /// Adds a node to the hash and to the next delta, after it has changed.
    fn after_node(&mut self, path: &str, id: NodeId) {
        let hash = self.hash_node(path, id);
        self.records_hash = self.records_hash.wrapping_add(hash);
        self.tree.mark_dirty(id);
        self.dirty_bytes += self.buffer.len();
    }

    /// Adds the parents to the hash whose large values were left out while their children changed.
    pub(super) fn hash_large_parents(&mut self) {
        while let Some(path) = self.unhashed.pop_first() {
            let id = self.node_to_change(&path);
            self.after_node(&path, id);
        }
    }

    pub(super) fn shared_attributes(&self, path: &str) -> Option<&Arc<Attributes>> {
        if self.counters.attributes == 0 || !self.tree.has_attributes(self.tree.find(path)?) {
            return None;
        }
        match self.records.get(&Key::Attributes(PathKey::new(path)))? {
            Value::Attributes(attributes) => Some(attributes),
            _ => None,
        }
    }

    /// Returns the hash of a node's record, and leaves the record in `buffer`.
    fn hash_node(&mut self, path: &str, id: NodeId) -> u64 {
        self.buffer.clear();
        encode_node_key(path, &mut self.buffer);
        let key_bytes = self.buffer.len();
        encode_node(&self.tree.node(id), &mut self.buffer);
        hash_buffer(key_bytes, &mut self.buffer)
    }
}

impl View for State {
    fn zxid(&self) -> Zxid {
        self.position.zxid
    }

    fn log_time(&self) -> LogTime {
        self.position.log_time
    }

    fn bootstrap(&self) -> &Bootstrap {
        &self.bootstrap
    }

    fn limits(&self) -> &Limits {
        &self.limits
    }

    fn feature_level(&self) -> u32 {
        self.feature_level
    }

    fn counters(&self) -> Counters {
        self.counters
    }

    fn value(&self, key: &Key) -> Option<&Value> {
        match *key {
            Key::Reply(session, request) => self.replies.get(session, request),
            _ => self.records.get(key),
        }
    }

    fn scan<'a>(
        &'a self,
        from: &Key,
        visit: &mut dyn FnMut(&'a Key, &'a Value) -> ControlFlow<()>,
    ) {
        let _ = self
            .records
            .range(from..)
            .try_for_each(|(key, value)| visit(key, value));
    }

    fn node(&self, path: &str) -> Option<Node<'_>> {
        Some(self.tree.node(self.tree.find(path)?))
    }

    fn children(&self, path: &str, after: Option<&str>, limit: usize) -> Vec<String> {
        let names = self.child_names(path, after).take(limit);
        names.map(str::to_owned).collect()
    }

    fn attributes(&self, path: &str) -> Option<&Attributes> {
        self.shared_attributes(path).map(Arc::as_ref)
    }
}

impl Store for State {
    fn put(&mut self, key: Key, value: Option<Value>) {
        match &key {
            Key::Reply(session, request) => return self.put_reply(*session, *request, value),
            Key::Attributes(path) => self.tree.mark_attributes(path.as_str(), value.is_some()),
            _ => {}
        }
        usage::count_record(self, &key, value.as_ref());
        let record = self.records.entry(key);
        let key = record.key();
        let before = match &record {
            Entry::Occupied(record) => Some(record.get()),
            Entry::Vacant(_) => None,
        };
        self.counters.count(key, before, value.as_ref());
        if key.is_record() {
            let is_kept = value.is_none() && mutation::is_on(Mutation::HashKeepsRemoved);
            if let Some(before) = before
                && !is_kept
            {
                let hash = hash_record(key, before, &mut self.buffer);
                self.records_hash = self.records_hash.wrapping_sub(hash);
            }
            if let Some(copying) = &mut self.copying
                && !mutation::is_on(Mutation::CheckpointWithLaterChanges)
            {
                copying.keep(key, before);
            }
            if self.views.any_open() {
                let before = || before.cloned();
                self.views.keep(key, before);
                if value.is_none() {
                    self.views.deleted(key);
                }
            }
            let mut bytes = 0;
            if let Some(value) = &value {
                let hash = hash_record(key, value, &mut self.buffer);
                self.records_hash = self.records_hash.wrapping_add(hash);
                bytes = self.buffer.len();
            }
            let is_left_out = matches!(key, Key::Completion(..))
                && mutation::is_on(Mutation::CheckpointWithoutCompletions);
            match self.dirty.entry(key.clone()) {
                Entry::Vacant(_) if is_left_out => {}
                Entry::Vacant(dirty) => {
                    dirty.insert(before.map_or(Dirty::New { bytes }, |_| Dirty::Stored));
                    self.dirty_bytes += bytes;
                }
                Entry::Occupied(dirty) => {
                    if let (Dirty::New { bytes }, None) = (*dirty.get(), &value) {
                        dirty.remove();
                        self.dirty_bytes -= bytes;
                    }
                }
            }
        }
        match (record, value) {
            (record, Some(value)) => _ = record.insert_entry(value),
            (Entry::Occupied(record), None) => _ = record.remove(),
            (Entry::Vacant(_), None) => {}
        }
    }

    fn insert_node(&mut self, path: &str, fixed: NodeFixed, data: &[u8]) {
        usage::count_node(self, path, fixed.owner, Some(data));
        if self.views.any_open() {
            self.views.keep(&Key::Node(PathKey::new(path)), || None);
        }
        let id = self.tree.insert(path, fixed, data);
        self.counters.count_node(path, None, Some(data));
        self.after_node(path, id);
    }

    fn set_data(&mut self, path: &str, data: &[u8], version: u64, stamp: Stamp) {
        usage::count_node(self, path, None, Some(data));
        let id = self.node_to_change(path);
        self.before_node(path, id);
        let before = self.tree.node(id).data;
        self.counters.count_node(path, Some(before), Some(data));
        self.tree.set_data(id, data, version, stamp);
        self.after_node(path, id);
        if path == LIMITS {
            self.load_limits();
        }
    }

    fn set_history(&mut self, path: &str, history: &History) {
        let id = self.node_to_change(path);
        self.before_node(path, id);
        self.tree.set_history(id, history);
        self.after_node(path, id);
    }

    fn set_directory(&mut self, path: &str, directory: Directory) {
        let id = self.node_to_change(path);
        self.before_node(path, id);
        self.tree.set_directory(id, directory);
        if self.tree.node(id).data.len() < LARGE_PARENT_BYTES {
            self.after_node(path, id);
        } else {
            self.unhashed.insert(path.to_owned());
        }
    }

    fn remove_node(&mut self, path: &str) {
        usage::count_node(self, path, None, None);
        let id = self.node_to_change(path);
        self.before_node(path, id);
        if self.views.any_open() {
            self.views.deleted(&Key::Node(PathKey::new(path)));
        }
        if self.tree.is_stored(id) {
            self.dirty
                .insert(Key::Node(PathKey::new(path)), Dirty::Stored);
        }
        let before = self.tree.node(id).data;
        self.counters.count_node(path, Some(before), None);
        self.tree.remove(id);
    }

    fn note_underflow(&mut self) {
        self.counters.has_underflowed = true;
    }

    fn visit_nodes(&self, top: &str, visit: &mut dyn FnMut(&str, &[u8])) {
        let Some(id) = self.tree.find(top) else {
            return;
        };
        visit(top, self.tree.node(id).data);
        let mut path = top.trim_end_matches('/').to_owned();
        // The remaining children of each ancestor, with the length of its path.
        let mut ancestors = vec![(self.tree.children_after(id, None), path.len())];
        while let Some((children, length)) = ancestors.last_mut() {
            let Some(id) = children.next() else {
                ancestors.pop();
                continue;
            };
            path.truncate(*length);
            path.extend(["/", self.tree.name(id)]);
            visit(&path, self.tree.node(id).data);
            ancestors.push((self.tree.children_after(id, None), path.len()));
        }
    }
}
