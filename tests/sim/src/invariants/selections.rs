//! A read of several nodes returns exactly the selected nodes of the tree at its zxid, in order, on all
//! pages together (rule R85).

use folkmoot_proto::client::{FoundNode, NodesPage, NodesQuery, PageEnd, Selection, WatchScope};
use folkmoot_proto::{NodePath, Zxid};

use super::reads::same;
use super::written::ttl_of;
use crate::oracle::Oracle;
use crate::oracle::tree::{NodeAt, Tree};
use crate::violation::{Checked, violation};

/// Checks the joined pages of a reply.
pub(crate) fn check(oracle: &Oracle, query: &NodesQuery, zxid: Zxid, pages: &NodesPage) -> Checked {
    let wrong = |what: String| violation!("reads", "{query:?} at zxid {zxid} {what}");
    let mut named = query.paths().iter().chain(&query.after);
    if named.any(|path| NodePath::check(path).is_err()) {
        return Err(wrong("has an invalid path, but succeeds".to_owned()));
    }
    let found = pages.nodes();
    let found = found.map_err(|error| wrong(format!("cannot be decoded: {error}")))?;
    let mut expected = selected(&oracle.tree, query, zxid);
    let limit = query.limit.map_or(usize::MAX, |limit| limit as usize);
    let end = match expected.len() > limit {
        true => PageEnd::Truncated,
        false => PageEnd::Complete,
    };
    expected.truncate(limit);
    let found_paths = Vec::from_iter(found.iter().map(|node| node.path.as_str()));
    let expected_paths = Vec::from_iter(expected.iter().map(|(path, _)| *path));
    if found_paths != expected_paths || pages.end != end {
        return Err(wrong(format!(
            "returns {found_paths:?} ({:?}) instead of {expected_paths:?} ({end:?})",
            pages.end
        )));
    }
    let value_bytes = query.value_bytes.map_or(usize::MAX, |bytes| bytes as usize);
    for (found, (path, node)) in found.iter().zip(expected) {
        let children = oracle.tree.children_at(path, zxid).len();
        if !is_node(found, node, children, value_bytes) {
            return Err(wrong(format!(
                "returns {found:?} instead of {node:?} with {children} children"
            )));
        }
    }
    Ok(())
}

/// Returns whether a read has found this node, with its value shortened to `value_bytes`.
pub(super) fn is_node(
    found: &FoundNode,
    node: &NodeAt,
    children: usize,
    value_bytes: usize,
) -> bool {
    same(node, &found.stat)
        && found.stat.mtime == node.mtime
        && found.stat.num_children == children as u64
        && found.stat.data_length as usize == node.data.len()
        && found.data == node.data[..node.data.len().min(value_bytes)]
        && found.ttl_ms == ttl_of(node.attributes.life)
}

/// Returns the nodes that a query selects before its limit applies, in the order of the reply.
fn selected<'a>(tree: &'a Tree, query: &'a NodesQuery, zxid: Zxid) -> Vec<(&'a str, &'a NodeAt)> {
    let existing = |path: &'a String| Some((path.as_str(), tree.at(path, zxid)?));
    let mut nodes: Vec<_> = match &query.selection {
        Selection::Paths(paths) => paths.iter().filter_map(existing).collect(),
        Selection::Tree {
            path: top,
            scope,
            prefix,
        } => {
            let depth_max = match scope {
                WatchScope::Node => 0,
                WatchScope::Children => 1,
                WatchScope::Recursive => usize::MAX,
            };
            let below = tree.below_at(top, zxid).filter(|(path, _)| {
                let below_top = &names(path)[names(top).len()..];
                below_top.len() <= depth_max && below_top[0].starts_with(prefix.as_str())
            });
            let top = existing(top).filter(|_| prefix.is_empty());
            below.chain(top).collect()
        }
    };
    if let Some(after) = &query.after {
        nodes.retain(|(path, _)| names(path) > names(after));
    }
    nodes.sort_by_cached_key(|(path, _)| names(path));
    nodes.dedup_by_key(|(path, _)| *path);
    nodes
}

fn names(path: &str) -> Vec<&str> {
    path.split('/').filter(|name| !name.is_empty()).collect()
}
