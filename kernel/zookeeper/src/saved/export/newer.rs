//! Finds the changes in ZooKeeper that the cluster lacks.
//!
//! After an import, both sides issue zxids of their own, and those of the cluster are usually higher.
//! So the test is whether writes to the cluster can have turned ZooKeeper's node into the cluster's.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use folkmoot_core::state::{View, is_within};
use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::import::{IMPORTS, Record, floor_above};
use folkmoot_proto::zookeeper::Life;

use super::{Node, OWN_NODES, Route, Stored, parent};

/// The top of an import by ZooKeeper's path, and the zxids that it has left to ZooKeeper.
pub(super) type Import = (String, Range<i64>);

/// Returns the recorded imports that overlap the subtree.
pub(super) fn imports(cluster: &impl View, route: Route<'_>) -> Vec<Import> {
    let names = cluster.children(IMPORTS, None, usize::MAX).into_iter();
    let nodes = names.filter_map(|name| cluster.node(&format!("{IMPORTS}/{name}")));
    let records = nodes.filter_map(|node| serde_json::from_slice::<Record>(node.data).ok());
    let records =
        records.filter(|it| is_within(route.from, &it.root) || is_within(&it.root, route.from));
    let import = |Record { root, begun, .. }: Record| {
        let left = begun.next().0.cast_signed()..floor_above(begun).0.cast_signed();
        (route.target(&root), left)
    };
    records.map(import).collect()
}

/// Returns the paths in `zookeeper` with such changes. Both trees are the subtrees at `top`.
pub(super) fn find<'a>(
    zookeeper: &'a Stored,
    cluster: &Stored,
    top: &str,
    imports: &[Import],
) -> BTreeSet<&'a str> {
    // The children that only the cluster has, by their parents, and the time of its earliest change.
    let (mut added, mut used_since) = (BTreeMap::<_, i32>::new(), i64::MAX);
    for (path, new) in cluster.iter().filter(|(path, _)| !is_own(path)) {
        match zookeeper.get(path).filter(|old| is_same_node(old, new)) {
            Some(old) if old.mzxid < new.mzxid => used_since = used_since.min(new.mtime),
            None if path != top && !can_vanish(new) => {
                *added.entry(parent(path)).or_default() += 1;
                let old_parent = parent(path).and_then(|path| zookeeper.get(path));
                if old_parent.is_some_and(|old| old.pzxid < new.czxid) {
                    used_since = used_since.min(new.ctime);
                }
            }
            _ => {}
        }
    }
    let both = |path: &str| zookeeper.get(path).zip(cluster.get(path));
    // The roots of all ZooKeepers look the same.
    let is_copy = top != "/" && both(top).is_some_and(|(old, new)| is_same_node(old, new));
    let after_import = |path: &str| {
        let covering = imports.iter().filter(|(top, _)| is_within(path, top));
        let last = covering.max_by_key(|(_, left)| left.start);
        last.map_or(0..0, |(_, left)| left.clone())
    };
    // One application can have used the cluster before another one was imported.
    let is_late =
        |path: &str, old: &Node| old.mtime > used_since && old.mzxid >= after_import(path).start;
    let is_newer = |path: &str, old: &Node| match cluster.get(path) {
        new if after_import(path).contains(&old.mzxid)
            && new.is_none_or(|new| new.mzxid != old.mzxid) =>
        {
            true
        }
        Some(new) if is_same_node(old, new) => {
            // This also shows a deletion in ZooKeeper, because the cluster has not created that child.
            let added = added.get(&Some(path)).copied().unwrap_or(0);
            old.cversion.saturating_add(added) > new.cversion
                || !can_become(old, new)
                || (old.mzxid != new.mzxid && is_late(path, old))
        }
        Some(new) if path == top => {
            (!value(old).is_empty() && value(old) != value(new))
                || (!old.acl.is_empty() && old.acl != new.acl)
                || old.cversion > new.cversion
        }
        // The node can belong to an application that has never moved.
        _ if parent(path) == Some(top) && !is_copy => true,
        _ => {
            let new_parent = parent(path).and_then(|path| cluster.get(path));
            is_late(path, old) || new_parent.is_some_and(|new| old.mzxid > new.pzxid)
        }
    };
    let is_checked = |path: &str| !is_own(path) && !mutation::is_on(Mutation::ExportOverNewer);
    let newer = zookeeper
        .iter()
        .filter(|(path, old)| is_checked(path) && is_newer(path, old));
    newer.map(|(path, _)| path.as_str()).collect()
}

/// Returns whether ZooKeeper writes this node without a transaction.
fn is_own(path: &str) -> bool {
    OWN_NODES.contains(&path)
        || (path.starts_with("/zookeeper/quota/") && path.ends_with("/zookeeper_stats"))
}

fn is_same_node(old: &Node, new: &Node) -> bool {
    (old.czxid, old.ctime) == (new.czxid, new.ctime)
}

/// Returns whether ZooKeeper can have removed the original by itself. An import from a running
/// ZooKeeper turns a container into a permanent parent without a value.
fn can_vanish(node: &Node) -> bool {
    node.life != Life::Unlimited || (node.cversion > 0 && value(node).is_empty())
}

/// Returns whether the value and the list of `new` are those of `old`, or later ones.
fn can_become(old: &Node, new: &Node) -> bool {
    let value_follows = match new.version.wrapping_sub(old.version) {
        0 => old.mzxid == new.mzxid && value(old) == value(new),
        writes => writes > 0 && old.mzxid < new.mzxid,
    };
    let acl_follows = match new.aversion.wrapping_sub(old.aversion) {
        0 => old.acl == new.acl,
        writes => writes > 0,
    };
    value_follows && acl_follows
}

fn value(node: &Node) -> &[u8] {
    node.data.as_deref().unwrap_or_default()
}
