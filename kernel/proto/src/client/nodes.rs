//! Reads of several nodes as of one zxid (rule R85). Since version 6.

use super::{Stat, WatchScope};
use crate::codec::{Compact, DecodeError, Input, put_byte_string};
use crate::limits::{PATH_BYTES_MAX, READ_PATH_BYTES_MAX, READ_PATHS_MAX};

/// A read of several nodes. The reply has each of them once: a node before its children, and siblings in
/// the order of their names. A node that does not exist is left out.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct NodesQuery {
    pub selection: Selection,
    /// Leaves out the nodes up to this path, in the order of the reply.
    pub after: Option<String>,
    /// The maximum number of nodes on all pages together.
    pub limit: Option<u64>,
    /// Shortens each value to this many bytes. The stat still has the whole length.
    pub value_bytes: Option<u32>,
}

/// The nodes that a [`NodesQuery`] reads.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum Selection {
    Paths(Vec<String>),
    /// The nodes that a watch with this path and scope has in its snapshot.
    Tree {
        path: String,
        scope: WatchScope,
        /// Unless it is empty, only the children whose names begin with it count, and the nodes below
        /// them. The node at `path` is then left out.
        prefix: String,
    },
}

/// A [`NodesQuery`] that exceeds [`READ_PATHS_MAX`] or [`READ_PATH_BYTES_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a read can name {READ_PATHS_MAX} paths with {READ_PATH_BYTES_MAX} bytes together, and this one \
     names {paths} with {bytes} bytes: read their subtree, or fewer at a time"
)]
#[non_exhaustive]
pub struct TooManyPaths {
    pub paths: usize,
    pub bytes: usize,
}

impl NodesQuery {
    /// Creates a read of all selected nodes, with their whole values.
    #[must_use]
    pub fn new(selection: Selection) -> Self {
        Self {
            selection,
            after: None,
            limit: None,
            value_bytes: None,
        }
    }

    /// Returns the paths on which the reader needs the right to read.
    #[must_use]
    pub fn paths(&self) -> &[String] {
        match &self.selection {
            Selection::Paths(paths) => paths,
            Selection::Tree { path, .. } => core::slice::from_ref(path),
        }
    }

    /// Returns the prefix of names, which is empty if there is none.
    #[must_use]
    pub fn prefix(&self) -> &str {
        match &self.selection {
            Selection::Paths(_) => "",
            Selection::Tree { prefix, .. } => prefix,
        }
    }

    /// Returns the size of all its texts.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let paths = self.paths().iter().chain(&self.after);
        paths.map(String::len).sum::<usize>() + self.prefix().len()
    }

    /// Checks the size of the query. A server closes the stream of a larger one.
    ///
    /// # Errors
    ///
    /// It has too many paths, or too long ones.
    pub fn check_size(&self) -> Result<(), TooManyPaths> {
        let paths = self.paths().len();
        let bytes = self.bytes();
        match paths <= READ_PATHS_MAX && bytes <= READ_PATH_BYTES_MAX {
            true => Ok(()),
            false => Err(TooManyPaths { paths, bytes }),
        }
    }
}

const _: () = assert!(
    READ_PATH_BYTES_MAX >= 3 * PATH_BYTES_MAX,
    "the longest path, prefix and `after` must fit into a read"
);

/// A node that a read or a transaction has found.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FoundNode {
    /// The absolute path.
    pub path: String,
    /// The value.
    pub data: Vec<u8>,
    /// The metadata: versions, times and number of children.
    pub stat: Stat,
    /// The time to live in milliseconds, which counts from the `mtime`.
    pub ttl_ms: Option<u64>,
}

impl FoundNode {
    #[doc(hidden)]
    #[must_use]
    pub fn new(path: String, data: Vec<u8>, stat: Stat, ttl_ms: Option<u64>) -> Self {
        Self {
            path,
            data,
            stat,
            ttl_ms,
        }
    }
}

// `NodesPage::push` writes the same bytes.
crate::compact_struct!(FoundNode {
    path,
    data,
    stat,
    ttl_ms
});

/// A part of the reply to a [`NodesQuery`]. The server sends all pages without a further request, as fast
/// as the client reads them. A refusal can follow instead of any page, and voids the earlier ones.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub struct NodesPage {
    /// One [`FoundNode`] after the other. In the compact encoding, a stat has a quarter of its size in a
    /// frame, and the server allocates nothing for a node.
    encoded: Vec<u8>,
    pub end: PageEnd,
}

/// What follows a [`NodesPage`].
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub enum PageEnd {
    /// Nothing: the reply has all selected nodes.
    #[default]
    Complete,
    /// Nothing, although there are further nodes: the reply has reached the query's limit.
    Truncated,
    /// Another page.
    More,
}

impl NodesPage {
    pub fn push(&mut self, path: &str, data: &[u8], stat: &Stat, ttl_ms: Option<u64>) {
        put_byte_string(&mut self.encoded, path.as_bytes());
        put_byte_string(&mut self.encoded, data);
        stat.encode(&mut self.encoded);
        ttl_ms.encode(&mut self.encoded);
    }

    /// Appends the nodes of the next page, and takes its end.
    pub fn append(&mut self, next: Self) {
        match self.encoded.is_empty() {
            true => self.encoded = next.encoded,
            false => self.encoded.extend_from_slice(&next.encoded),
        }
        self.end = next.end;
    }

    /// Returns the size of the encoded nodes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.encoded.len()
    }

    /// Decodes the nodes.
    ///
    /// # Errors
    ///
    /// The server has sent other bytes than those of nodes.
    pub fn nodes(&self) -> Result<Vec<FoundNode>, DecodeError> {
        let mut input = Input::new(&self.encoded);
        let mut nodes = Vec::new();
        while !input.is_empty() {
            nodes.push(FoundNode::decode(&mut input)?);
        }
        Ok(nodes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Zxid;

    #[test]
    fn joined_pages_decode_to_the_nodes_of_each() {
        let stat = Stat {
            mzxid: Zxid(300),
            ..Stat::default()
        };
        let nodes = [
            FoundNode::new("/a".into(), b"1".to_vec(), stat, None),
            FoundNode::new("/a/b".into(), Vec::new(), stat, Some(7)),
        ];
        let mut joined = NodesPage::default();
        for (node, end) in nodes.iter().zip([PageEnd::More, PageEnd::Truncated]) {
            let mut page = NodesPage::default();
            page.push(&node.path, &node.data, &node.stat, node.ttl_ms);
            page.end = end;
            joined.append(page);
        }
        assert_eq!(joined.nodes(), Ok(nodes.to_vec()));
        assert_eq!(joined.end, PageEnd::Truncated);
    }

    #[test]
    fn a_read_has_a_limit_of_paths_and_one_of_their_bytes() {
        let fits = |count: usize, bytes: usize| {
            let paths = vec!["p".repeat(bytes); count];
            NodesQuery::new(Selection::Paths(paths))
                .check_size()
                .is_ok()
        };
        assert!(fits(READ_PATHS_MAX, 1) && !fits(READ_PATHS_MAX + 1, 1));
        assert!(fits(1, READ_PATH_BYTES_MAX) && !fits(1, READ_PATH_BYTES_MAX + 1));
    }
}
