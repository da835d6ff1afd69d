//! Compares the file of an import with the cluster, and finds the writes that are needed.

use std::collections::{BTreeMap, HashSet};

use folkmoot_admin::inspect::unless_missing;
use folkmoot_client::{FoundNode, NodeKind, Nodes, Session, Subtree, Zxid};
use folkmoot_core::state::{is_within, kernel_nodes};
use folkmoot_proto::client::{TreeOperation, WriteMode, sequence_of};
use folkmoot_proto::split_last;
use futures_util::{StreamExt as _, stream};
use serde::Serialize;

use super::file::{Content, Tree};
use crate::commands::migration::import::Load;
use crate::commands::node::subtree;
use crate::failure::{Code, Failure, bad_node};
use crate::ui::progress::Progress;

/// The reads that are in flight together. Each can return a whole value.
const READS_MAX: usize = 128;
/// The number of paths that a message lists.
const LISTED_MAX: usize = 10;

#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Counts {
    pub(super) created: usize,
    pub(super) changed: usize,
    pub(super) deleted: usize,
    pub(super) unchanged: usize,
    /// The nodes that differ from the file.
    pub(super) kept: usize,
}

#[derive(Default)]
pub(super) struct Plan {
    /// The deletions come last, so that an interrupted import has lost as little as possible.
    pub(super) writes: Vec<TreeOperation>,
    /// With `--delete`, the checks that the other nodes of the file are still as they were read.
    pub(super) checks: Vec<TreeOperation>,
    pub(super) counts: Counts,
    /// The ephemeral nodes and the mounts that `--delete` leaves.
    pub(super) spared: Vec<String>,
    /// The ephemeral nodes at paths of the file.
    in_the_way: Vec<String>,
    /// The nodes that differ, while no option decides about them.
    undecided: Vec<String>,
}

impl Plan {
    /// Returns the plan of an import that deletes nothing. It reads only the nodes that the file names,
    /// because the subtree can be much larger.
    pub(super) async fn to_add(
        session: &Session,
        tree: &Tree,
        load: &Load,
    ) -> Result<Self, Failure> {
        check(session, tree).await?;
        let ttls = session.ttls(tree.top.as_str(), true).await?.into_iter();
        let ttls: BTreeMap<_, _> = ttls.map(|node| (node.path, node.ttl_ms)).collect();
        let mut found = stream::iter(&tree.nodes)
            .map(|(path, content)| async move {
                let found = match content {
                    Some(_) => unless_missing(session.get(path.as_str()).await)
                        .map(|node| node.map(|node| (node.stat, node.data))),
                    // This needs no right to read the parent.
                    None => (session.exists(path.as_str()).await)
                        .map(|stat| stat.map(|stat| (stat, Vec::new()))),
                };
                (path.as_str(), content, found)
            })
            .buffered(READS_MAX)
            .enumerate();
        let mut plan = Self::default();
        let mut progress = Progress::new();
        while let Some((done, (path, content, found))) = found.next().await {
            progress.show(|| format!("compared {done} of {} nodes", tree.nodes.len()));
            let ttl_ms = ttls.get(path).copied();
            let node = found?.map(|(stat, data)| FoundNode::new(path.into(), data, stat, ttl_ms));
            plan.compare(path, content.as_ref(), node.as_ref(), load);
        }
        plan.unless_refused()
    }

    /// Returns the plan that makes the subtree equal to the file.
    pub(super) async fn to_replace(
        session: &Session,
        tree: &Tree,
        load: &Load,
    ) -> Result<Self, Failure> {
        check(session, tree).await?;
        let top = tree.top.as_str();
        let present = subtree::read(session, top, Subtree::new(top)).await?;
        let load = &Load {
            overwrite: !load.keep_existing,
            ..load.clone()
        };
        let empty = Content::default();
        let mut plan = Self::default();
        for (path, content) in &tree.nodes {
            let path = path.as_str();
            if !is_within(path, top) {
                let stat = session.exists(path).await?;
                let ancestor = stat.map(|stat| FoundNode::new(path.into(), Vec::new(), stat, None));
                plan.compare(path, None, ancestor.as_ref(), load);
                continue;
            }
            // A parent that the file only implies becomes empty, as if the import had created it.
            let content = content.as_ref().unwrap_or(&empty);
            let node = present.get(path);
            let earlier_writes = plan.writes.len();
            plan.compare(path, Some(content), node, load);
            if let Some(node) = node.filter(|_| plan.writes.len() == earlier_writes) {
                let version = Some(node.stat.version);
                plan.checks.push(TreeOperation::check(path, version));
            }
        }
        let Surplus { deletable, spared } = Surplus::find(session, tree, &present).await?;
        let paths = || deletable.iter().map(|node| node.path.as_str());
        let guards = paths().filter(|path| load.guards.iter().any(|guard| guard.path == *path));
        let problem = "the import would delete its own guard: choose another guard than";
        refuse(Code::Configuration, problem, guards)?;
        let deletions = paths().map(|path| TreeOperation::delete(path, None));
        plan.writes.extend(deletions);
        plan.counts.deleted = deletable.len();
        plan.spared = spared;
        plan.unless_refused()
    }

    /// Adds what one path needs. Without a content, its node must only exist.
    fn compare(
        &mut self,
        path: &str,
        content: Option<&Content>,
        node: Option<&FoundNode>,
        load: &Load,
    ) {
        let Some(node) = node else {
            self.counts.created += 1;
            let write = creation(path, content.unwrap_or(&Content::default()));
            return self.writes.push(write);
        };
        if node.stat.ephemeral_owner.is_some() {
            return self.in_the_way.push(path.to_owned());
        }
        let Some(content) = content else { return };
        let is_same_ttl = content.ttl_ms == node.ttl_ms;
        if is_same_ttl && content.data == node.data {
            self.counts.unchanged += 1;
        } else if load.overwrite {
            self.counts.changed += 1;
            let write = change(path, content, node.stat.version, is_same_ttl);
            self.writes.push(write);
        } else if load.keep_existing {
            self.counts.kept += 1;
        } else {
            self.undecided.push(path.to_owned());
        }
    }

    fn unless_refused(self) -> Result<Self, Failure> {
        let problem = "ephemeral nodes are in the way: stop the owners of";
        let paths = self.in_the_way.iter().map(String::as_str);
        refuse(Code::NodeExists, problem, paths)?;
        let problem = "existing nodes differ from the file: add --overwrite or --keep-existing for";
        let paths = self.undecided.iter().map(String::as_str);
        refuse(Code::NodeExists, problem, paths)?;
        Ok(self)
    }
}

/// The nodes of a subtree that the file lacks.
struct Surplus<'a> {
    /// Each comes after its children.
    deletable: Vec<&'a FoundNode>,
    /// The ephemeral nodes and the mounts, which no export has. Their ancestors stay too.
    spared: Vec<String>,
}

impl<'a> Surplus<'a> {
    async fn find(session: &Session, tree: &Tree, present: &'a Nodes) -> Result<Self, Failure> {
        // They are read after the nodes, so that no node of a new mount counts as deletable.
        let mounts = session.mounts().await?.into_iter();
        let mut mounts: Vec<_> = mounts.map(|mount| mount.path).collect();
        mounts.retain(|mount| is_within(mount, tree.top.as_str()));
        let mut deletable = Vec::new();
        let mut spared = Vec::new();
        let mut needed_parents = HashSet::new();
        for node in present.nodes.iter().rev() {
            let path = node.path.as_str();
            let mount = mounts.iter().find(|mount| is_within(path, mount));
            let is_below_mount = mount.is_some_and(|mount| mount != path);
            if is_below_mount || tree.has(path) {
                continue;
            }
            if mount.is_some() || node.stat.ephemeral_owner.is_some() {
                spared.push(path.to_owned());
            } else if !needed_parents.contains(path) {
                deletable.push(node);
                continue;
            }
            needed_parents.extend(split_last(path).map(|(parent, _)| parent));
        }
        spared.reverse();
        Ok(Self { deletable, spared })
    }
}

/// Returns whether another client has added a node between the comparison and the transaction `written`.
/// No operation can check that. A node that is newer than the import does not count.
pub(super) async fn has_missed_a_node(
    session: &Session,
    tree: &Tree,
    written: Zxid,
) -> Result<bool, Failure> {
    let top = tree.top.as_str();
    let present = subtree::read(session, top, Subtree::new(top).without_values()).await?;
    let surplus = Surplus::find(session, tree, &present).await?;
    Ok((surplus.deletable.iter()).any(|node| node.stat.czxid < written))
}

/// Checks the nodes against the limits and the mounts of the cluster.
async fn check(session: &Session, tree: &Tree) -> Result<(), Failure> {
    let node = kernel_nodes::limits();
    let limits = node
        .decode(&session.get(node.path()).await?.data)
        .map_err(bad_node)?;
    let limit = limits.value_bytes_max;
    let large = tree.nodes.iter().filter(|(_, content)| {
        (content.as_ref()).is_some_and(|content| content.data.len() > limit as usize)
    });
    let problem = format!("values can have at most {limit} bytes: shorten those of");
    refuse(
        Code::TooLarge,
        &problem,
        large.map(|(path, _)| path.as_str()),
    )?;
    // The file has the parents of all its nodes.
    let mounts = session.mounts().await?;
    let mounts = mounts.iter().map(|mount| mount.path.as_str());
    let mounts = mounts.filter(|mount| tree.has(mount));
    let problem = "only plugins write to their mounts: choose another path with --to, or unmount";
    refuse(Code::MountExists, problem, mounts)
}

/// Prefers the operations that clusters of earlier releases accept, as [`change`] does.
fn creation(path: &str, content: &Content) -> TreeOperation {
    let data = content.data.clone();
    let kind = NodeKind::PERSISTENT;
    match (sequence_of(path), content.ttl_ms) {
        (None, None) => TreeOperation::create(path, data, kind),
        (None, ttl_ms) => TreeOperation::write(path, data, WriteMode::Create(kind), ttl_ms),
        (Some(_), ttl_ms) => TreeOperation::write(path, data, WriteMode::Restore, ttl_ms),
    }
}

fn change(path: &str, content: &Content, version: u64, is_same_ttl: bool) -> TreeOperation {
    let data = content.data.clone();
    let expected = Some(version);
    match is_same_ttl {
        true => TreeOperation::set(path, data, expected),
        false => TreeOperation::write(path, data, WriteMode::Set { expected }, content.ttl_ms),
    }
}

/// Fails if there are paths with this problem.
fn refuse<'a>(
    code: Code,
    problem: &str,
    paths: impl Iterator<Item = &'a str>,
) -> Result<(), Failure> {
    match list(paths) {
        None => Ok(()),
        Some(listed) => Err(code.because(format!("{problem} {listed}"))),
    }
}

/// Lists the first paths for a message. Returns `None` if there are none.
pub(super) fn list<'a>(mut paths: impl Iterator<Item = &'a str>) -> Option<String> {
    let listed = Vec::from_iter(paths.by_ref().take(LISTED_MAX)).join(", ");
    match paths.count() {
        _ if listed.is_empty() => None,
        0 => Some(listed),
        more => Some(format!("{listed} and {more} more")),
    }
}
