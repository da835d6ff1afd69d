//! The cluster's paths of ZooKeeper's nodes.

use folkmoot_core::state::is_within;
pub(super) use folkmoot_proto::zookeeper::{CALL_RESULTS as CALLS, CONFIG};
pub(super) use folkmoot_zookeeper::client_path as shown;

/// ZooKeeper's own node. The gateway adds children to it, so its stat does not stay the same.
pub(super) const OWN: &str = "/zk/zookeeper";
pub(super) const QUOTA: &str = "/zk/zookeeper/quota";

/// Returns whether only the gateway writes this node.
pub(super) fn is_reserved(path: &str) -> bool {
    is_within(path, CONFIG) || is_within(path, CALLS)
}
