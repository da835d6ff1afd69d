//! Reads in the caller's shared session, with limits that keep each reply within one page.
//!
//! A longer reply would wait for a view, and behind the caller's other long ones.

use folkmoot_client::{FoundNode, Nodes, Session};
use folkmoot_proto::client::NodesQuery;
use folkmoot_proto::limits::CHUNK_BYTES_MAX;

use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::reads::reader;

/// The bytes of each value in the first attempt. About 150 nodes then fit into a page.
const FIRST_VALUE_BYTES: u32 = 256;
/// The encoded size of a node's stat and time to live, generously.
const STAT_BYTES: usize = 80;
/// The expected bytes of a path below the top of a subtree. With much longer paths, the first attempt takes
/// several pages, but its limit still bounds them.
const BELOW_TOP_BYTES: usize = 96;

/// Returns the whole result of a read, unless it is large.
pub(super) async fn read(
    caller: &Caller,
    query: &NodesQuery,
    stale: bool,
) -> Result<Option<Nodes>, ApiError> {
    let session = reader(caller, stale).await?;
    let first = Bound::first(query);
    let nodes = first.read(&session, query).await?;
    if first.has_left_out_nodes(query, &nodes) {
        return Ok(None);
    }
    if has_whole_values(query, &nodes) {
        return Ok(Some(nodes));
    }
    // The stats show whether the whole values fit too.
    let Some(second) = Bound::around(query, &nodes) else {
        return Ok(None);
    };
    let nodes = second.read(&session, query).await?;
    let is_whole = !second.has_left_out_nodes(query, &nodes) && has_whole_values(query, &nodes);
    Ok(is_whole.then_some(nodes))
}

/// The limits of an attempt, which are at most those of its query.
struct Bound {
    nodes: u64,
    value_bytes: u32,
}

impl Bound {
    fn first(query: &NodesQuery) -> Self {
        let value_bytes = FIRST_VALUE_BYTES.min(query.value_bytes.unwrap_or(u32::MAX));
        let longest_path = query.paths().iter().map(String::len).max().unwrap_or(0);
        let path_bytes = longest_path + query.prefix().len() + BELOW_TOP_BYTES;
        let node_bytes = path_bytes + value_bytes as usize + STAT_BYTES;
        Self::new(query, CHUNK_BYTES_MAX / node_bytes, value_bytes)
    }

    /// Returns the limits for these nodes with their whole values, if those fit into a page.
    fn around(query: &NodesQuery, read: &Nodes) -> Option<Self> {
        let values = || read.nodes.iter().map(|node| wanted_bytes(query, node));
        let others = read.nodes.iter().map(|node| node.path.len() + STAT_BYTES);
        let bytes = values().map(|bytes| bytes as usize).chain(others);
        let longest = values().max()?;
        let fits = bytes.sum::<usize>() < CHUNK_BYTES_MAX;
        fits.then(|| Self::new(query, read.nodes.len(), longest))
    }

    fn new(query: &NodesQuery, nodes: usize, value_bytes: u32) -> Self {
        // At least one, even if the longest path fills a page.
        let nodes = (nodes as u64 + 1).min(query.limit.unwrap_or(u64::MAX));
        Self { nodes, value_bytes }
    }

    async fn read(&self, session: &Session, query: &NodesQuery) -> Result<Nodes, ApiError> {
        let bounded = NodesQuery {
            limit: Some(self.nodes),
            value_bytes: Some(self.value_bytes),
            ..query.clone()
        };
        Ok(session.read_nodes(bounded).await?)
    }

    fn has_left_out_nodes(&self, query: &NodesQuery, read: &Nodes) -> bool {
        read.is_truncated && query.limit != Some(self.nodes)
    }
}

/// Returns the bytes of a node's value that a query asks for.
fn wanted_bytes(query: &NodesQuery, node: &FoundNode) -> u32 {
    let whole = node.stat.data_length;
    query.value_bytes.map_or(whole, |bytes| bytes.min(whole))
}

fn has_whole_values(query: &NodesQuery, read: &Nodes) -> bool {
    let mut nodes = read.nodes.iter();
    nodes.all(|node| node.data.len() == wanted_bytes(query, node) as usize)
}
