//! The request that creates or configures a map in one transaction (rule R68).

use serde::{Deserialize, Serialize};

use super::{Layout, MapConfig, OnLoss, PolicyConfig};
use crate::client::KernelOperation;

/// Settings of a map. `None` keeps the present value, or gives a new map the default.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct MapSettings {
    /// See [`MapConfig::replicas`].
    pub replicas: Option<u32>,
    /// See [`MapConfig::readiness`].
    pub readiness: Option<bool>,
    /// See [`MapConfig::offline_delay_ms`].
    pub offline_delay_ms: Option<u64>,
    /// See [`MapConfig::prepare_timeout_ms`].
    pub prepare_timeout_ms: Option<u64>,
    /// See [`MapConfig::revoke_timeout_ms`].
    pub revoke_timeout_ms: Option<u64>,
    /// See [`MapConfig::min_residence_ms`].
    pub min_residence_ms: Option<u64>,
    /// See [`MapConfig::moves_in_flight_max`].
    pub moves_in_flight_max: Option<u32>,
    /// See [`MapConfig::member_moves_in_flight_max`].
    pub member_moves_in_flight_max: Option<u32>,
    /// See [`MapConfig::balance_per_minute`].
    pub balance_per_minute: Option<u32>,
    /// See [`MapConfig::recovery_per_minute`].
    pub recovery_per_minute: Option<u32>,
    /// See [`MapConfig::approval_percent`].
    pub approval_percent: Option<u32>,
    /// The action when the member with a partition's newest data does not return in time.
    pub on_loss: Option<OnLoss>,
    /// The number of ranges down to which the policy may merge. A map has both limits or none.
    pub min_partitions: Option<u32>,
    /// The number of ranges up to which the policy may split.
    pub max_partitions: Option<u32>,
    /// Whether to remove both limits.
    pub fixed_ranges: bool,
}

/// The arguments of [`KernelOperation::EnsureMap`]. [`PolicyConfig::kernel`] stands for no policy.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct EnsureMap {
    pub group: String,
    /// The partitions of a new map. Without them, the map must exist.
    pub layout: Option<Layout>,
    /// Whether an existing map is a reason to refuse the request.
    pub only_new: bool,
    pub settings: MapSettings,
    /// `None` keeps the policy and its configuration.
    pub policy: Option<PolicyConfig>,
    /// The policy from which the client has derived `policy`. If the map has neither, nothing changes.
    pub if_policy: Option<PolicyConfig>,
}

impl EnsureMap {
    /// Creates a request that changes nothing.
    #[must_use]
    pub fn new(group: &str) -> Self {
        Self {
            group: group.to_owned(),
            ..Self::default()
        }
    }

    /// Returns the configuration that follows the one `before`.
    #[must_use]
    pub fn config(&self, before: &MapConfig) -> MapConfig {
        let new = &self.settings;
        let policy = self.policy.as_ref().or(before.policy.as_ref());
        MapConfig {
            policy: policy.filter(|it| **it != PolicyConfig::kernel()).cloned(),
            replicas: new.replicas.unwrap_or(before.replicas),
            readiness: new.readiness.unwrap_or(before.readiness),
            offline_delay_ms: new.offline_delay_ms.unwrap_or(before.offline_delay_ms),
            prepare_timeout_ms: new.prepare_timeout_ms.unwrap_or(before.prepare_timeout_ms),
            revoke_timeout_ms: new.revoke_timeout_ms.unwrap_or(before.revoke_timeout_ms),
            min_residence_ms: new.min_residence_ms.unwrap_or(before.min_residence_ms),
            moves_in_flight_max: new
                .moves_in_flight_max
                .unwrap_or(before.moves_in_flight_max),
            member_moves_in_flight_max: new
                .member_moves_in_flight_max
                .unwrap_or(before.member_moves_in_flight_max),
            balance_per_minute: new.balance_per_minute.unwrap_or(before.balance_per_minute),
            recovery_per_minute: new
                .recovery_per_minute
                .unwrap_or(before.recovery_per_minute),
            approval_percent: new.approval_percent.unwrap_or(before.approval_percent),
        }
    }
}

impl From<EnsureMap> for KernelOperation {
    fn from(call: EnsureMap) -> Self {
        Self::EnsureMap(Box::new(call))
    }
}

/// The reply to an [`EnsureMap`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Ensured {
    Changed,
    Unchanged,
    /// Nothing has changed, because the map has this policy instead of [`EnsureMap::if_policy`].
    OtherPolicy(PolicyConfig),
}
