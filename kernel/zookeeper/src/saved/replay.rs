//! Applies logs to a fuzzy snapshot.
//!
//! The snapshot may already contain a change, or a later state of the same node. So a change of a
//! missing node is no error, a node that exists is not created again, and the counters of a parent
//! only rise. The later transactions then lead to the state that ZooKeeper had.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use folkmoot_proto::zookeeper::{AclEntry, Identity, Life, permission};

use super::log::{self, Change, Incomplete, Transaction};
use super::snapshot::Snapshot;
use super::{Error, Node, Tree, parent};

/// A tree while its logs are applied.
///
/// Until [`Replay::finish`], two fields of a node are as ZooKeeper stores them: `cversion` counts
/// only the creations of children, and `ephemeral_owner` can stand for a [`Life`].
#[derive(Debug)]
pub struct Replay {
    state: Snapshot,
    /// The paths by their `ephemeral_owner`. A path stays here after the deletion of its node.
    owned: BTreeMap<i64, BTreeSet<String>>,
    applied: i64,
    logged: Option<(i64, i64)>,
    written: BTreeMap<i64, BTreeSet<String>>,
    /// The sessions of the snapshot whose beginning no log has shown yet.
    untraced: BTreeSet<i64>,
}

impl Replay {
    /// Begins with the tree of a new ZooKeeper.
    #[must_use]
    pub fn from_nothing() -> Self {
        let node = Node {
            data: Some(Vec::new()),
            ..Node::default()
        };
        let config = Node {
            acl: vec![AclEntry {
                permissions: permission::READ,
                identity: Identity::new("world", "anyone"),
            }],
            aversion: -1,
            ..node.clone()
        };
        let mut state = Snapshot::default();
        for path in ["/", "/zookeeper", "/zookeeper/quota"] {
            state.nodes.insert(path.to_owned(), node.clone());
        }
        state.nodes.insert("/zookeeper/config".to_owned(), config);
        Self::new(state, 0)
    }

    /// Begins with a snapshot that is not compressed. `zxid` is the one in the name of its file.
    pub fn from_snapshot(zxid: i64, input: &mut dyn Read) -> Result<Self, Error> {
        Ok(Self::new(Snapshot::read(input)?, zxid))
    }

    fn new(state: Snapshot, applied: i64) -> Self {
        let mut owned = BTreeMap::<_, BTreeSet<_>>::new();
        for (path, node) in &state.nodes {
            if node.ephemeral_owner != 0 {
                let paths = owned.entry(node.ephemeral_owner).or_default();
                paths.insert(path.clone());
            }
        }
        Self {
            untraced: state.timeouts.keys().copied().collect(),
            state,
            owned,
            applied,
            logged: None,
            written: BTreeMap::new(),
        }
    }

    /// Returns the zxid up to which the tree contains all transactions. If [`Tree::zxid`] is greater,
    /// the logs end before the snapshot does.
    #[must_use]
    pub fn applied(&self) -> i64 {
        self.applied
    }

    /// Returns the zxid of the latest change that the snapshot shows.
    #[must_use]
    pub fn latest(&self) -> i64 {
        self.state.latest
    }

    /// Returns the zxid and the time of the last transaction in the logs so far.
    #[must_use]
    pub fn logged(&self) -> Option<(i64, i64)> {
        self.logged
    }

    /// Applies the transactions of a log that follow [`Replay::applied`]. `first` is the zxid in the
    /// name of its file. The input should be buffered.
    pub fn log(&mut self, first: i64, input: &mut dyn Read) -> Result<Option<Incomplete>, Error> {
        self.check_gap(first)?;
        log::read(input, |transaction| {
            self.check_gap(transaction.zxid)?;
            self.state.sessions.insert(transaction.session);
            self.logged = self.logged.max(Some((transaction.zxid, transaction.time)));
            self.note_writes(&transaction);
            if transaction.zxid > self.applied {
                self.apply(transaction);
            }
            Ok(())
        })
    }

    /// Returns whether an open session can have written in earlier logs than those so far.
    #[must_use]
    pub fn has_older_sessions(&self) -> bool {
        self.untraced
            .iter()
            .any(|it| self.state.timeouts.contains_key(it))
    }

    /// Notes the writes of open sessions in a log from before the snapshot, and applies nothing.
    pub fn trace(&mut self, input: &mut dyn Read) -> Result<Option<Incomplete>, Error> {
        log::read(input, |transaction| {
            if self.state.timeouts.contains_key(&transaction.session) {
                self.note_writes(&transaction);
            }
            Ok(())
        })
    }

    /// Removes and returns the paths that each open session has written in the logs so far.
    pub fn take_written(&mut self) -> BTreeMap<i64, BTreeSet<String>> {
        let mut written = std::mem::take(&mut self.written);
        written.retain(|session, _| self.state.timeouts.contains_key(session));
        written
    }

    fn note_writes(&mut self, transaction: &Transaction) {
        for change in &transaction.changes {
            match change {
                Change::Create { path, .. }
                | Change::Delete(path)
                | Change::SetData { path, .. }
                | Change::SetAcl { path, .. } => {
                    let paths = self.written.entry(transaction.session).or_default();
                    paths.insert(path.clone());
                }
                Change::CloseSession => drop(self.written.remove(&transaction.session)),
                Change::OpenSession { .. } => _ = self.untraced.remove(&transaction.session),
            }
        }
    }

    /// Each leader counts from 1 in the lower half of the zxid. Nothing records where it stopped.
    fn check_gap(&self, next: i64) -> Result<(), Error> {
        let last = self.applied;
        let begins_epoch = next >> 32 > last >> 32 && next & 0xffff_ffff <= 1;
        match next <= last.saturating_add(1) || begins_epoch {
            true => Ok(()),
            false => Err(Error::Gap { last, next }),
        }
    }

    fn apply(&mut self, transaction: Transaction) {
        let (session, zxid) = (transaction.session, transaction.zxid);
        for change in transaction.changes {
            match change {
                Change::Create {
                    path,
                    node,
                    children,
                } => self.create(path, node, children),
                Change::Delete(path) => self.delete(&path, zxid),
                Change::SetData {
                    path,
                    data,
                    version,
                } => {
                    if let Some(node) = self.state.nodes.get_mut(&path) {
                        (node.data, node.version) = (data, version);
                        (node.mzxid, node.mtime) = (zxid, transaction.time);
                    }
                }
                Change::SetAcl { path, acl, version } => {
                    if let Some(node) = self.state.nodes.get_mut(&path) {
                        (node.acl, node.aversion) = (acl, version);
                        self.state.unknown_acls.remove(&path);
                    }
                }
                Change::OpenSession { timeout_ms } => {
                    self.state.timeouts.insert(session, timeout_ms);
                }
                Change::CloseSession => {
                    self.state.timeouts.remove(&session);
                    for path in self.owned.remove(&session).unwrap_or_default() {
                        let node = self.state.nodes.get(&path);
                        if node.is_some_and(|node| node.ephemeral_owner == session) {
                            self.delete(&path, zxid);
                        }
                    }
                }
            }
        }
        self.applied = zxid;
    }

    fn parent_mut(&mut self, path: &str) -> Option<&mut Node> {
        self.state.nodes.get_mut(parent(path)?)
    }

    fn create(&mut self, path: String, node: Node, children: Option<i32>) {
        let Some(parent) = self.parent_mut(&path) else {
            return;
        };
        let children = children.unwrap_or(parent.cversion.wrapping_add(1));
        if children > parent.cversion {
            (parent.cversion, parent.pzxid) = (children, node.czxid);
        }
        if node.ephemeral_owner != 0 {
            let paths = self.owned.entry(node.ephemeral_owner).or_default();
            paths.insert(path.clone());
        }
        self.state.unknown_acls.remove(&path);
        match self.state.nodes.entry(path) {
            Entry::Occupied(existing) => existing.into_mut().acl = node.acl,
            Entry::Vacant(place) => drop(place.insert(node)),
        }
    }

    fn delete(&mut self, path: &str, zxid: i64) {
        // The snapshot can have the parent from before the deletion, and yet lack the node.
        if let Some(parent) = self.parent_mut(path) {
            parent.pzxid = parent.pzxid.max(zxid);
            self.state.nodes.remove(path);
            self.state.unknown_acls.remove(path);
        }
    }

    /// Returns the tree as clients see it.
    pub fn finish(self) -> Result<Tree, Error> {
        let (mut nodes, last) = (self.state.nodes, self.applied);
        for path in count_children(&mut nodes) {
            nodes.remove(&path);
        }
        let mut unknown = self.state.unknown_acls.into_iter();
        if let Some(path) = unknown.find(|path| nodes.contains_key(path)) {
            return Err(Error::UnknownAcl { path, last });
        }
        for node in nodes.values_mut() {
            // The session ids of the servers 128 and 255 can look like a time to live.
            if let Some(life) = life(node.ephemeral_owner)
                && !self.state.sessions.contains(&node.ephemeral_owner)
            {
                (node.life, node.ephemeral_owner) = (life, 0);
            }
        }
        let zxid = last.max(self.state.latest);
        Ok(Tree {
            zxid,
            nodes,
            sessions: self.state.timeouts,
        })
    }
}

/// Returns the life that a snapshot encodes as the owner of a node.
fn life(owner: i64) -> Option<Life> {
    let owner = owner.cast_unsigned();
    match (owner >> 40, owner & 0xff_ffff_ffff) {
        (0x80_0000, 0) => Some(Life::Container),
        // The second one is the encoding of 3.5.3.
        (0xff_0000 | 0x80_0000, millis) => Some(Life::TimeToLive { millis }),
        _ => None,
    }
}

/// Adds the deletions of children to each `cversion`: all that were created and do not exist.
/// Returns the nodes that lack an ancestor, which happens if the logs end before the snapshot does.
fn count_children(nodes: &mut BTreeMap<String, Node>) -> Vec<String> {
    let mut orphans = Vec::new();
    // The nodes whose paths are prefixes of the present one, the shortest first.
    let mut prefixes: Vec<(&str, &mut Node)> = Vec::new();
    for (path, node) in nodes {
        while (prefixes.pop_if(|(prefix, _)| !path.starts_with(*prefix))).is_some() {}
        if path != "/" {
            let mut nearest = prefixes.iter_mut().rev();
            let wanted = parent(path);
            let Some((_, parent)) = nearest.find(|(prefix, _)| Some(*prefix) == wanted) else {
                orphans.push(path.clone());
                continue;
            };
            parent.cversion = parent.cversion.wrapping_sub(1);
        }
        node.cversion = node.cversion.wrapping_mul(2);
        prefixes.push((path, node));
    }
    orphans
}
