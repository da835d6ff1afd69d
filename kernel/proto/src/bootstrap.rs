//! The first entry of every log, which defines the cluster (rule R21).
//!
//! It is JSON, so that operators can read it. `folkmoot init` writes the file once, and every
//! server is started with a copy. The bytes of the file are the payload of entry 1.

use crate::limits::{Limits, TXN_BYTES_MIN};
use crate::servers::{FEATURE_LEVEL, FIRST_FEATURE_LEVEL};
use crate::{ClusterId, LogTime, ServerId, WallTime, Zxid};

/// The definition of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bootstrap {
    pub cluster: ClusterId,
    pub created: WallTime,
    /// The voters: 1, 3 or 5.
    #[serde(alias = "members")]
    pub servers: Vec<BootstrapServer>,
    #[serde(default)]
    pub limits: Limits,
    /// The first zxid, if the cluster begins with the state of a backup instead of an empty one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Zxid>,
    /// The feature level with which the cluster begins; `None` for the first one. A release that
    /// does not know this key refuses the file, as it must: it lacks that level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature_level: Option<u32>,
    /// The log time before which the cluster grants nothing, because leases of its predecessor can still
    /// run (rule R61).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grants_from: Option<LogTime>,
}

/// A voter of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootstrapServer {
    pub id: ServerId,
    /// The address for other servers, `host:port`.
    pub peer_address: String,
    /// The address for clients, `host:port`.
    pub client_address: String,
}

/// The reason why a bootstrap file is invalid.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    #[error("not a bootstrap file: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("a cluster must have 1, 3 or 5 voters, but this file names {0}")]
    Voters(usize),
    #[error("server ids must be distinct and greater than 0")]
    ServerIds,
    #[error("{0}")]
    Limits(#[from] crate::limits::BadLimit),
    #[error(
        "the cluster begins with feature level {0}, but this release supports 1 to {FEATURE_LEVEL}: \
         start the release that has created the cluster"
    )]
    FeatureLevel(u32),
}

impl Bootstrap {
    /// Returns the bytes of the file, which are also the payload of the entry.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = serde_json::to_vec_pretty(self).unwrap_or_default();
        bytes.push(b'\n');
        bytes
    }

    /// Decodes and checks a bootstrap file.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, BootstrapError> {
        let bootstrap: Self = serde_json::from_slice(bytes)?;
        if ![1, 3, 5].contains(&bootstrap.servers.len()) {
            return Err(BootstrapError::Voters(bootstrap.servers.len()));
        }
        let mut ids: Vec<_> = bootstrap.servers.iter().map(|server| server.id).collect();
        ids.sort_unstable();
        ids.dedup();
        if ids.len() != bootstrap.servers.len() || ids.first() == Some(&ServerId::ZERO) {
            return Err(BootstrapError::ServerIds);
        }
        match Self::is_from_first_release(bytes) {
            true => within_present_bounds(&bootstrap.limits).check()?,
            false => bootstrap.limits.check()?,
        }
        Ok(bootstrap)
    }

    /// Returns the feature level with which the cluster begins, if a server of this release
    /// supports it. Tools read the file of a later release without this check.
    pub fn supported_level(&self) -> Result<u32, BootstrapError> {
        match self.feature_level.unwrap_or(FIRST_FEATURE_LEVEL) {
            level @ FIRST_FEATURE_LEVEL..=FEATURE_LEVEL => Ok(level),
            level => Err(BootstrapError::FeatureLevel(level)),
        }
    }

    /// Returns whether a bootstrap file is that of a cluster that the first release has created.
    /// Only that release called the servers `members`.
    #[must_use]
    pub fn is_from_first_release(bytes: &[u8]) -> bool {
        serde_json::from_slice::<serde_json::Value>(bytes)
            .is_ok_and(|file| file.get("members").is_some())
    }

    /// Returns the ids of the voters in ascending order.
    #[must_use]
    pub fn voters(&self) -> Vec<ServerId> {
        let mut voters: Vec<_> = self.servers.iter().map(|server| server.id).collect();
        voters.sort_unstable();
        voters
    }
}

/// Returns limits that pass the check if the first release has accepted the given ones. It had
/// wider bounds for four limits, and the limits of an existing cluster cannot fall.
fn within_present_bounds(limits: &Limits) -> Limits {
    const FIRST_TXN_BYTES_MIN: u32 = 16 * 1024;
    Limits {
        txn_bytes_max: match limits.txn_bytes_max {
            FIRST_TXN_BYTES_MIN..TXN_BYTES_MIN => TXN_BYTES_MIN,
            bytes => bytes,
        },
        session_ephemerals_max: limits.session_ephemerals_max.min(1),
        session_waits_max: limits.session_waits_max.min(1),
        mounts_max: limits.mounts_max.min(1),
        ..limits.clone()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn file(key: &str, limits: &Value) -> Vec<u8> {
        let server = json!({"id": 1, "peer_address": "h:1", "client_address": "h:2"});
        let cluster = ClusterId([1; 16]);
        let file = json!({"cluster": cluster, "created": 0, key: [server], "limits": limits});
        file.to_string().into_bytes()
    }

    #[test]
    fn the_first_release_called_the_servers_members() {
        let (first, later) = (file("members", &json!({})), file("servers", &json!({})));
        let read = |bytes: &[u8]| Bootstrap::from_bytes(bytes).expect("valid");
        assert_eq!(read(&first), read(&later));
        assert!(Bootstrap::is_from_first_release(&first));
        assert!(!Bootstrap::is_from_first_release(&later));
    }

    #[test]
    fn a_server_supports_the_levels_up_to_its_own() {
        let mut bootstrap = Bootstrap::from_bytes(&file("servers", &json!({}))).expect("valid");
        let levels = [None, Some(0), Some(FEATURE_LEVEL), Some(FEATURE_LEVEL + 1)];
        let supported = levels.map(|level| {
            bootstrap.feature_level = level;
            bootstrap.supported_level().ok()
        });
        assert_eq!(supported, [Some(1), None, Some(FEATURE_LEVEL), None]);
    }

    #[test]
    fn only_clusters_of_the_first_release_keep_its_bounds() {
        for limits in [
            json!({"txn_bytes_max": 16 * 1024, "value_bytes_max": 1024}),
            json!({"session_ephemerals_max": 1_000_000}),
            json!({"session_waits_max": 1_000_000}),
            json!({"mounts_max": 1_000_000}),
        ] {
            let first = Bootstrap::from_bytes(&file("members", &limits)).expect("valid");
            let written: Limits = serde_json::from_value(limits.clone()).expect("limits");
            assert_eq!(first.limits, written);
            assert!(Bootstrap::from_bytes(&file("servers", &limits)).is_err());
        }
        for limits in [
            json!({"txn_bytes_max": 16 * 1024 - 1, "value_bytes_max": 1024}),
            json!({"mounts_max": 0}),
        ] {
            assert!(Bootstrap::from_bytes(&file("members", &limits)).is_err());
        }
    }
}
