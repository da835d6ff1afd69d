//! The tree at every zxid, as the committed effects make it.

use std::collections::BTreeMap;

use folkmoot_proto::zookeeper::Attributes;
use folkmoot_proto::{SessionId, WallTime, Zxid};

/// A node at some zxid.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeAt {
    pub(crate) czxid: Zxid,
    pub(crate) mzxid: Zxid,
    pub(crate) version: u64,
    pub(crate) data: Vec<u8>,
    pub(crate) owner: Option<SessionId>,
    pub(crate) mtime: WallTime,
    pub(crate) attributes: Attributes,
}

/// The node at a path from `since` on, if there is one.
#[derive(Clone, Debug)]
struct Span {
    since: Zxid,
    node: Option<NodeAt>,
}

/// The history of all paths, without the kernel's own nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tree {
    paths: BTreeMap<String, Vec<Span>>,
}

/// Returns whether only the kernel writes `path`.
pub(crate) fn is_kernels(path: &str) -> bool {
    path == "/folkmoot" || path.starts_with("/folkmoot/")
}

/// Returns the ancestors of a path from the top down, without the root.
pub(crate) fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    let ends = path.match_indices('/').skip(1);
    ends.map(|(end, _)| &path[..end])
}

impl Tree {
    /// Returns the current node at `path`.
    pub(crate) fn now(&self, path: &str) -> Option<&NodeAt> {
        self.paths.get(path)?.last()?.node.as_ref()
    }

    /// Returns the node at `path` after transaction `zxid`.
    pub(crate) fn at(&self, path: &str, zxid: Zxid) -> Option<&NodeAt> {
        let spans = self.paths.get(path)?;
        let after = spans.partition_point(|span| span.since <= zxid);
        spans.get(after.checked_sub(1)?)?.node.as_ref()
    }

    /// Returns whether `path` exists now. The root always does.
    pub(crate) fn exists(&self, path: &str) -> bool {
        path == "/" || self.now(path).is_some()
    }

    /// Returns the names of the children of `path` after transaction `zxid`, sorted.
    pub(crate) fn children_at(&self, path: &str, zxid: Zxid) -> Vec<String> {
        let children = self.below(path).filter(|(name, _)| !name.contains('/'));
        children
            .filter(|(_, path)| self.at(path, zxid).is_some())
            .map(|(name, _)| name.to_owned())
            .collect()
    }

    /// Returns all nodes below `path` after transaction `zxid`, sorted by their paths.
    pub(crate) fn below_at(
        &self,
        path: &str,
        zxid: Zxid,
    ) -> impl Iterator<Item = (&str, &NodeAt)> + use<'_> {
        let below = self.below(path);
        below.filter_map(move |(_, path)| Some((path, self.at(path, zxid)?)))
    }

    pub(crate) fn has_children(&self, path: &str) -> bool {
        self.below(path).any(|(_, path)| self.now(path).is_some())
    }

    /// Returns the paths of the current nodes.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &str> {
        let paths = self.paths.keys().map(String::as_str);
        paths.filter(|path| self.now(path).is_some())
    }

    /// Returns the paths that `session` owns now.
    pub(crate) fn owned_by(&self, session: SessionId) -> impl Iterator<Item = &str> {
        let owned = self.paths.iter().filter(move |(_, spans)| {
            let node = spans.last().and_then(|span| span.node.as_ref());
            node.is_some_and(|node| node.owner == Some(session))
        });
        owned.map(|(path, _)| path.as_str())
    }

    /// Returns the paths that `session` owns at some zxid from `from` to `to`.
    pub(crate) fn owned_between(
        &self,
        session: SessionId,
        from: Zxid,
        to: Zxid,
    ) -> impl Iterator<Item = &str> {
        let owned = self.paths.iter().filter(move |(_, spans)| {
            let first = spans
                .partition_point(|span| span.since <= from)
                .saturating_sub(1);
            let spans = spans[first..].iter().take_while(|span| span.since <= to);
            spans
                .flat_map(|span| &span.node)
                .any(|node| node.owner == Some(session))
        });
        owned.map(|(path, _)| path.as_str())
    }

    pub(crate) fn put(&mut self, zxid: Zxid, path: &str, node: Option<NodeAt>) {
        let spans = match self.paths.get_mut(path) {
            Some(spans) => spans,
            None => self.paths.entry(path.to_owned()).or_default(),
        };
        match spans.last_mut() {
            Some(last) if last.since == zxid => last.node = node,
            _ => spans.push(Span { since: zxid, node }),
        }
    }

    fn below<'a>(&'a self, path: &str) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        let prefix = match path {
            "/" => "/".to_owned(),
            path => format!("{path}/"),
        };
        let range = self.paths.range(prefix.clone()..);
        range.map_while(move |(path, _)| Some((path.strip_prefix(&prefix)?, path.as_str())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(zxid: u64) -> NodeAt {
        NodeAt {
            czxid: Zxid(zxid),
            mzxid: Zxid(zxid),
            ..NodeAt::default()
        }
    }

    #[test]
    fn keeps_the_history_of_each_path() {
        let mut tree = Tree::default();
        tree.put(Zxid(2), "/a", Some(node(2)));
        tree.put(Zxid(3), "/a/b", Some(node(3)));
        tree.put(Zxid(5), "/a/b", None);
        assert!(tree.at("/a", Zxid(1)).is_none());
        assert!(tree.at("/a", Zxid(9)).is_some());
        assert_eq!(tree.children_at("/a", Zxid(4)), ["b"]);
        assert!(tree.children_at("/a", Zxid(5)).is_empty());
        assert!(!tree.has_children("/a"));
        assert!(tree.has_children("/"));
    }
}
