//! Nodes in the form in which Python receives them, and the arguments of a put.

use std::time::Duration;

use folkmoot_client as client;
use folkmoot_client::{FoundNode, Nodes, Put};

/// The fields of `folkmoot.Stat`, in their order.
type Stat = (u64, u64, u64, u64, u64, u64, u64, Option<u64>, u64, u32);

/// A node's path, value, stat, and time to live in seconds.
pub(crate) type Found = (String, Vec<u8>, Stat, Option<f64>);

pub(crate) fn stat(stat: &client::Stat) -> Stat {
    (
        stat.czxid.0,
        stat.mzxid.0,
        stat.pzxid.0,
        stat.ctime.0,
        stat.mtime.0,
        stat.version,
        stat.cversion,
        stat.ephemeral_owner.map(|session| session.0),
        stat.num_children,
        stat.data_length,
    )
}

pub(crate) fn found(node: FoundNode) -> Found {
    let ttl = node.ttl_ms.map(Duration::from_millis);
    let seconds = ttl.map(|ttl| ttl.as_secs_f64());
    (node.path, node.data, stat(&node.stat), seconds)
}

/// Returns the nodes, their zxid, and whether a limit has left out further ones.
pub(crate) fn read(read: Nodes) -> (Vec<Found>, u64, bool) {
    let nodes = read.nodes.into_iter().map(found);
    (nodes.collect(), read.zxid.0, read.is_truncated)
}

pub(crate) fn put(path: &str, data: Vec<u8>, parents: bool, ttl: Option<Duration>) -> Put {
    let mut put = Put::new(path, data);
    if parents {
        put = put.with_parents();
    }
    if let Some(ttl) = ttl {
        put = put.with_ttl(ttl);
    }
    put
}
