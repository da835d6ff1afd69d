//! The cluster's record of itself, and the changes that operators make to it. Since feature level 4.

use serde::{Deserialize, Serialize};

use crate::ClusterId;
use crate::expected::{Expected, Service};

/// The node with the [`ClusterRecord`], as JSON. It exists from the first change of the record.
pub const CLUSTER: &str = "/folkmoot/cluster";

/// The facts about the whole cluster that can change after its creation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterRecord {
    pub expected: Expected,
    /// The highest `zookeeper.timeout_max_ms` that a server has had beyond the cluster's limit, or 0.
    pub gateway_timeout_ms: u32,
    /// The cluster whose wait for former leases an operator has ended. A successor inherits this record,
    /// and must wait again (rule R73).
    pub wait_ended_in: Option<ClusterId>,
}

/// An operator's change of the [`ClusterRecord`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum Amendment {
    /// Stops expecting a service where it is missing.
    Retire(Service),
    /// Ends the wait for the leases of the former cluster.
    EndWait,
    /// Records that ZooKeeper's clients can get a session timeout of this many milliseconds.
    GatewayTimeout(u32),
    /// Sets one of the [`Limits`](crate::limits::Limits), which have a node of their own.
    RaiseLimit { name: String, value: u64 },
}

impl Amendment {
    /// Returns the text for the audit log.
    #[must_use]
    pub fn describe(&self) -> String {
        match self {
            Self::Retire(service) => format!("retire {}", service.name()),
            Self::EndWait => "end-wait".to_owned(),
            Self::GatewayTimeout(millis) => format!("gateway-timeout {millis}"),
            Self::RaiseLimit { name, value } => format!("raise {name:.64} to {value}"),
        }
    }
}
