//! The cluster's paths of ZooKeeper's nodes.

use folkmoot_core::state::is_within;

pub(super) use crate::commands::migration::findings::shown;

/// ZooKeeper's own node. The gateway adds children to it, so its stat does not stay the same.
pub(super) const OWN: &str = "/zk/zookeeper";
pub(super) const QUOTA: &str = "/zk/zookeeper/quota";
/// Clients connect to the servers that this node lists.
pub(super) const CONFIG: &str = "/zk/zookeeper/config";
pub(super) const CALLS: &str = "/zk/zookeeper/calls";

/// Returns whether only the gateway writes this node.
pub(super) fn is_reserved(path: &str) -> bool {
    is_within(path, CONFIG) || is_within(path, CALLS)
}
