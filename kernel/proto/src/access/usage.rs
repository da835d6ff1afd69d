//! The use of quotas (rule R55).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ServerId;

/// The quotas, limited roles and shares that an identity may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Usages {
    /// The server that has answered. Watches and [some shares](Self::SERVER_RESOURCES) are counted for it alone.
    pub server: ServerId,
    pub quotas: BTreeMap<String, QuotaUsage>,
    pub roles: BTreeMap<String, RoleUsage>,
    /// By quota: the roles that may write or call within its targets, except those of administrators.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub used_by: BTreeMap<String, Vec<String>>,
    /// By team and resource: the shares that are in use. A limit falls when other teams use more.
    ///
    /// The resources are `sessions`, `result_bytes`, `mounts`, `groups`, `partitions`, `moves`,
    /// `failure_detectors`, `uploads`, `components`, `component_bytes`, `policy_requests`, and the
    /// [`SERVER_RESOURCES`](Self::SERVER_RESOURCES). The fullest mounts and groups have `waits:PATH` and
    /// `live_members:GROUP`. Later releases can add others.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub shares: BTreeMap<String, BTreeMap<String, Gauge>>,
}

impl Usages {
    /// The resources of which each server has its own pool.
    pub const SERVER_RESOURCES: &'static [&'static str] =
        &["connections", "sockets", "reads", "views"];

    /// Creates an empty list.
    #[must_use]
    pub fn new(server: ServerId) -> Self {
        Self {
            server,
            quotas: BTreeMap::new(),
            roles: BTreeMap::new(),
            used_by: BTreeMap::new(),
            shares: BTreeMap::new(),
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
