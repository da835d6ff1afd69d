//! The table `[monitor]`.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The listener for metrics and probes. It serves plain HTTP to anyone who can reach it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Monitor {
    /// The local address, `IP:PORT`.
    pub listen: SocketAddr,
    /// Whether the metrics show the paths of mounts and the names of groups.
    #[serde(default)]
    pub names: bool,
}
