//! Turns nodes of the cluster into a snapshot of ZooKeeper.
//!
//! An export replaces a subtree of ZooKeeper's tree, which is that of a new ZooKeeper by default.
//! `recorded` finds the changes that this would undo, `settings` lists what ZooKeeper needs for the
//! result, and `encode` produces the bytes.

pub mod closed;
mod encode;
pub mod excluded;
mod recorded;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use folkmoot_core::import_sides::arrivals;
use folkmoot_core::state::kernel_nodes::BadNode;
use folkmoot_core::state::{View, is_within};
use folkmoot_core::{ImportLedger, children_ever};
use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::import::History;
use folkmoot_proto::limits::TTL_MS_MAX;
use folkmoot_proto::zookeeper::{
    AclEntry, Attributes, CALL_RESULTS, CONFIG, Life, ROOT, check_characters,
};
use folkmoot_proto::{NodePath, WallTime, Zxid};

use self::closed::Markers;
pub use self::settings::Setting;
use super::{Kind, Node, Replay, Tree, next_children, parent};
use crate::records::{client_path, kernel_path};

/// The number of epochs by which ZooKeeper begins above the cluster. It refuses a client that has seen
/// a later zxid, and the cluster can go on: an epoch lasts for 2^32 of its transactions.
const EPOCHS_SKIPPED: u64 = 64;
const OWN: &str = "/zookeeper";
const OWN_CONFIG: &str = "/zookeeper/config";
/// The nodes that every ZooKeeper has below its root.
const OWN_NODES: [&str; 3] = [OWN, OWN_CONFIG, "/zookeeper/quota"];

/// Nodes by ZooKeeper's paths. As in a snapshot, `cversion` counts only the creations of children, and
/// thus is the next sequence number.
type Stored = BTreeMap<String, Node>;

/// The reason why there is no export.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExportError {
    #[error(
        "{0} is not a path of ZooKeeper's clients: export {ROOT}, or a node below it other than {ROOT}{OWN}"
    )]
    BadSource(String),
    #[error("ZooKeeper does not accept nodes at {0}: choose another path with --to")]
    BadTarget(String),
    #[error("{0} does not exist")]
    NoNode(String),
    #[error("{0} belongs to a session or a plugin: choose another path")]
    Owned(String),
    #[error("ZooKeeper has no epoch left above the zxid {0:#x}")]
    NoEpoch(u64),
    #[error(transparent)]
    BadNode(#[from] BadNode),
}

/// The top of a subtree in the cluster, and its path in ZooKeeper.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Route<'a> {
    pub from: &'a str,
    pub to: &'a str,
}

impl<'a> Route<'a> {
    /// Checks both paths. Without `to`, ZooKeeper's clients keep their paths.
    pub fn new(from: &'a str, to: Option<&'a str>) -> Result<Self, ExportError> {
        let own_path = client_path(from);
        if NodePath::check(from).is_err() || !is_within(from, ROOT) || is_within(own_path, OWN) {
            return Err(ExportError::BadSource(from.to_owned()));
        }
        let to = to.unwrap_or(own_path);
        if NodePath::check(to).is_err() || is_refused(to) || is_within(to, OWN) {
            return Err(ExportError::BadTarget(to.to_owned()));
        }
        Ok(Self { from, to })
    }

    /// Returns the cluster's path for one within ZooKeeper's subtree.
    fn source(&self, path: &str) -> String {
        let below = path
            .strip_prefix(self.to.trim_end_matches('/'))
            .unwrap_or_default();
        [self.from, below.trim_end_matches('/')].concat()
    }

    /// Returns ZooKeeper's path. Nodes above the subtree get that of its top.
    fn target(&self, path: &str) -> String {
        match path.strip_prefix(self.from).unwrap_or_default() {
            "" => self.to.to_owned(),
            below => [self.to.trim_end_matches('/'), below].concat(),
        }
    }
}

/// The content of a snapshot, and the report on it.
#[derive(Debug)]
pub struct Export {
    /// The zxid for the name of the snapshot. It begins an epoch.
    pub zxid: i64,
    /// The number of the cluster's nodes, without those that every ZooKeeper has below its root.
    pub exported: usize,
    /// Each path is that of the side which has the node.
    pub findings: BTreeMap<Kind, Vec<String>>,
    nodes: Stored,
    sessions: BTreeMap<i64, i32>,
}

impl Export {
    /// Replaces a subtree of `zookeeper` with one of the cluster. Missing parents get the time `now`.
    pub fn new(
        cluster: &impl View,
        route: Route<'_>,
        zookeeper: Option<Tree>,
        now: WallTime,
    ) -> Result<Self, ExportError> {
        let is_merge = zookeeper.is_some();
        let tree = zookeeper.unwrap_or_else(new_tree);
        let markers = Markers::read(&tree).after(cluster, route)?;
        let ledger = ImportLedger::read(cluster)?;
        let mut export = Self {
            zxid: first_zxid(cluster.zxid(), tree.zxid)?,
            exported: 0,
            findings: BTreeMap::new(),
            nodes: stored(tree.nodes),
            sessions: tree.sessions,
        };
        export.nodes.remove(Markers::PATH);
        export.check_imports(cluster, &ledger, route, Zxid(tree.zxid.cast_unsigned()));
        let mut subtree = export.read(cluster, route)?;
        export.exported = subtree
            .keys()
            .filter(|path| !OWN_NODES.contains(&path.as_str()))
            .count();
        if route.to == "/" {
            export.add_own_nodes(&mut subtree);
        }
        let replaced = export
            .nodes
            .extract_if(.., |path, _| is_within(path, route.to));
        let mut replaced: Stored = replaced.collect();
        if is_merge {
            let arrivals = arrivals(cluster)?;
            export.keep_excluded(
                cluster,
                &ledger,
                &arrivals,
                route,
                &mut replaced,
                &mut subtree,
            );
            let newer = export.changes(cluster, &ledger, &arrivals, route, &replaced, &subtree);
            export.supersede(&replaced, &mut subtree, &newer);
        }
        if replaced.is_empty() {
            // The list of a parent decides who can delete the subtree.
            let acl = |path: &str| match client_path(route.from) == route.to {
                true => cluster.acl(&kernel_path(path)).to_vec(),
                false => Vec::new(),
            };
            export.add_parents(route.to, acl, now)?;
            if let Some(root) = export.nodes.get_mut("/").filter(|_| !is_merge) {
                root.acl = acl("/");
            }
        }
        export.nodes.append(&mut subtree);
        if let Some(node) = markers {
            // As with ZooKeeper's own nodes, the parent does not count the creation.
            export.nodes.entry(OWN.to_owned()).or_default();
            export.nodes.insert(Markers::PATH.to_owned(), node);
        }
        for path in settings::with_rare_digests(&export.nodes) {
            export.report(Kind::MixedDigests, &path);
        }
        export
            .findings
            .values_mut()
            .for_each(|paths| paths.sort_unstable());
        Ok(export)
    }

    fn report(&mut self, finding: Kind, path: &str) {
        self.findings
            .entry(finding)
            .or_default()
            .push(path.to_owned());
    }

    /// Reports what earlier imports show about the subtree, and about ZooKeeper's tree at `zxid`.
    fn check_imports(
        &mut self,
        cluster: &impl View,
        ledger: &ImportLedger,
        route: Route<'_>,
        zxid: Zxid,
    ) {
        let mut originals = BTreeMap::new();
        for (path, node) in self.nodes.iter().filter(|(_, node)| node.czxid != 0) {
            let creation = (node.czxid.cast_unsigned(), node.ctime.cast_unsigned());
            // The nodes of one transaction share their creation.
            if path == route.to || !originals.contains_key(&creation) {
                originals.insert(creation, path.as_str());
            }
        }
        let original = |it: History| originals.get(&(it.czxid.0, it.ctime.0)).copied();
        let ahead = ledger.ahead_of(cluster, zxid, |it| original(it).is_some());
        let top = cluster
            .node(route.from)
            .and_then(|node| original(History::from_stat(&node.stat)));
        if let Some(path) = top.filter(|path| *path != route.to).map(str::to_owned) {
            self.report(Kind::OtherPath, &path);
        }
        for path in ahead {
            self.report(Kind::OldFiles, path);
        }
        for path in ledger.unfinished(route.from) {
            self.report(Kind::UnfinishedImport, path);
        }
    }

    /// Returns the nodes of the cluster that ZooKeeper can have.
    fn read(&mut self, cluster: &impl View, route: Route<'_>) -> Result<Stored, ExportError> {
        let (mut nodes, mut pending) = (Stored::new(), vec![route.from.to_owned()]);
        while let Some(path) = pending.pop() {
            if path == CALL_RESULTS || path == CONFIG {
                continue;
            }
            let Some(mut node) = convert(cluster, &path) else {
                return Err(ExportError::NoNode(path));
            };
            let target = route.target(&path);
            let obstacle = if cluster.mount_covering(&path).is_some() {
                Some(Kind::Mounted)
            } else if node.ephemeral_owner != 0 {
                Some(Kind::Ephemeral)
            } else {
                (is_refused(&target) || target == OWN_CONFIG).then_some(Kind::BadPath)
            };
            if let Some(finding) = obstacle {
                let Some(parent) = parent(&target).and_then(|path| nodes.get_mut(path)) else {
                    return Err(ExportError::Owned(path));
                };
                // To a client, the node was deleted, as at the end of a session.
                parent.pzxid = self.zxid;
                self.report(finding, &path);
                continue;
            }
            if !can_have_life(&target, node.life) {
                node.life = Life::Unlimited;
                self.report(Kind::BadLife, &path);
            }
            if node.acl.iter().any(is_unusable) {
                self.report(Kind::BadAcl, &path);
            }
            let names = cluster.children(&path, None, usize::MAX).into_iter();
            pending.extend(names.rev().map(|name| format!("{path}/{name}")));
            nodes.insert(target, node);
        }
        Ok(nodes)
    }

    /// Completes a whole tree with the nodes that ZooKeeper needs.
    fn add_own_nodes(&self, tree: &mut Stored) {
        if !tree.contains_key(OWN)
            && let Some(root) = tree.get_mut("/")
        {
            root.cversion = root.cversion.saturating_add(1);
        }
        for (path, node) in OWN_NODES
            .iter()
            .filter_map(|path| self.nodes.get_key_value(*path))
        {
            tree.entry(path.clone()).or_insert_with(|| node.clone());
        }
    }

    /// Reports what `subtree` undoes in `replaced`, and raises its counters so that none goes back.
    fn supersede(&mut self, replaced: &Stored, subtree: &mut Stored, newer: &BTreeSet<String>) {
        for path in newer {
            self.report(Kind::Newer, path);
        }
        for (path, old) in replaced {
            let is_newer = newer.contains(path.as_str());
            if old.ephemeral_owner != 0 {
                self.report(Kind::InUse, path);
            } else if !is_newer && !subtree.contains_key(path) {
                self.report(Kind::Removed, path);
            }
            let Some(node) = subtree.get_mut(path).filter(|_| is_newer) else {
                continue;
            };
            if (old.mzxid, &old.data) != (node.mzxid, &node.data) {
                node.version = node.version.max(old.version.saturating_add(1));
                (node.mzxid, node.mtime) = (self.zxid, node.mtime.max(old.mtime));
            }
            let aversion = old.aversion.saturating_add((old.acl != node.acl).into());
            node.aversion = node.aversion.max(aversion);
            // Each child of the cluster can be a further creation for ZooKeeper's clients.
            if old.pzxid != node.pzxid {
                (node.cversion, node.pzxid) =
                    (node.cversion.saturating_add(old.cversion), self.zxid);
            }
        }
    }

    /// Creates the missing parents of a new node, and counts it as a child.
    fn add_parents(
        &mut self,
        path: &str,
        acl: impl Fn(&str) -> Vec<AclEntry>,
        now: WallTime,
    ) -> Result<(), ExportError> {
        for path in successors(parent(path), |path| parent(path)) {
            if let Some(node) = self.nodes.get_mut(path) {
                if node.ephemeral_owner != 0 {
                    return Err(ExportError::Owned(path.to_owned()));
                }
                (node.cversion, node.pzxid) = (node.cversion.saturating_add(1), self.zxid);
                break;
            }
            let node = Node {
                data: Some(Vec::new()),
                acl: acl(path),
                czxid: self.zxid,
                mzxid: self.zxid,
                pzxid: self.zxid,
                ctime: now.0.cast_signed(),
                mtime: now.0.cast_signed(),
                cversion: 1,
                ..Node::default()
            };
            self.nodes.insert(path.to_owned(), node);
        }
        Ok(())
    }
}

fn new_tree() -> Tree {
    // Only files can have an unknown access control list.
    Replay::from_nothing().finish().unwrap_or_default()
}

/// Returns the zxid at which ZooKeeper continues, so that fencing tokens keep rising (rule R13).
fn first_zxid(cluster: Zxid, zookeeper: i64) -> Result<i64, ExportError> {
    let last = match mutation::is_on(Mutation::ExportBelowCluster) {
        true => zookeeper.cast_unsigned(),
        false => cluster.0.max(zookeeper.cast_unsigned()),
    };
    let epoch = i32::try_from((last >> 32) + EPOCHS_SKIPPED);
    Ok(i64::from(epoch.map_err(|_| ExportError::NoEpoch(last))?) << 32)
}

/// Converts each `cversion` from the number that clients see.
fn stored(mut nodes: BTreeMap<String, Node>) -> Stored {
    for (next, node) in next_children(&nodes).into_iter().zip(nodes.values_mut()) {
        node.cversion = next.cast_signed();
    }
    nodes
}

/// Returns a node of the cluster as ZooKeeper stores it.
fn convert(cluster: &impl View, path: &str) -> Option<Node> {
    let (node, none) = (cluster.node(path)?, Attributes::default());
    let (stat, attributes) = (node.stat, cluster.attributes(path).unwrap_or(&none));
    // ZooKeeper derives `cversion` and the next sequence number from one counter. Neither may go back.
    let created = (stat.cversion.wrapping_add(stat.num_children) as u32).div_ceil(2);
    let next = children_ever(path, &stat).wrapping_add(attributes.earlier_children);
    Some(Node {
        data: (!attributes.is_null || !node.data.is_empty()).then(|| node.data.to_vec()),
        acl: attributes.acl.clone(),
        life: attributes.life,
        ephemeral_owner: stat
            .ephemeral_owner
            .map_or(0, |owner| owner.0.cast_signed()),
        czxid: stat.czxid.0.cast_signed(),
        mzxid: stat.mzxid.0.cast_signed(),
        pzxid: stat.pzxid.0.cast_signed(),
        ctime: stat.ctime.0.cast_signed(),
        mtime: stat.mtime.0.cast_signed(),
        version: stat.version as i32,
        cversion: created.cast_signed().max(next.cast_signed()),
        aversion: attributes.acl_version.cast_signed(),
    })
}

fn is_refused(path: &str) -> bool {
    check_characters(path).is_err() || path.contains(char::is_control)
}

fn can_have_life(path: &str, life: Life) -> bool {
    match life {
        Life::Unlimited => true,
        Life::TimeToLive { millis } if !(1..=TTL_MS_MAX).contains(&millis) => false,
        _ => path != "/" && !OWN_NODES.contains(&path),
    }
}

/// ZooKeeper 3.8 matches no IPv6 address, and garbles characters beyond U+FFFF in its next snapshot.
fn is_unusable(AclEntry { identity, .. }: &AclEntry) -> bool {
    (identity.scheme == "ip" && identity.id.contains(':'))
        || identity.id.contains(|c| c > '\u{ffff}')
}
