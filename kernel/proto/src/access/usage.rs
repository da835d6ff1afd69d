//! The use of quotas (rule R55).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ServerId;

/// The quotas and limited roles that an identity may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Usages {
    /// The server that has answered. Watches are counted for it alone.
    pub server: ServerId,
    pub quotas: BTreeMap<String, QuotaUsage>,
    pub roles: BTreeMap<String, RoleUsage>,
}

impl Usages {
    /// Creates an empty list.
    #[must_use]
    pub fn new(server: ServerId) -> Self {
        Self {
            server,
            quotas: BTreeMap::new(),
            roles: BTreeMap::new(),
        }
    }
}

/// The space that the targets of a quota take.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaUsage {
    pub on: Vec<String>,
    pub nodes: Gauge,
    pub bytes: Gauge,
    pub mounts: Gauge,
}

/// The activity of a role. It is only counted where it has a limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleUsage {
    pub sessions: Option<Gauge>,
    /// Without those of ZooKeeper's clients.
    pub watches: Option<Gauge>,
    /// The writes of the last full second, including deletions, whatever their size.
    pub writes_per_second: Option<Gauge>,
}

/// An amount and its limit, which it can exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gauge {
    pub used: u64,
    pub limit: Option<u64>,
}
