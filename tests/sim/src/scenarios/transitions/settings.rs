//! The settings of the map and of the cluster. They are a part of each state.

use folkmoot_core::state::FEATURE_LEVEL;
use folkmoot_proto::partition::{MapConfig, MapData};

pub(super) const TIMEOUT_MS: u64 = 100;
pub(super) const DELAY_MS: u64 = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Settings {
    pub(super) replicas: u32,
    min_replicas: u32,
    pub(super) readiness: bool,
    pub(super) is_stateless: bool,
    pub(super) level: u32,
}

impl Settings {
    /// Returns the settings of a store that writes even without a follower, so that the most copies get outdated.
    pub(super) fn new(replicas: u32) -> Self {
        Self {
            replicas,
            min_replicas: 1,
            readiness: true,
            is_stateless: false,
            level: FEATURE_LEVEL,
        }
    }

    pub(super) fn with_minimum(self, min_replicas: u32) -> Self {
        Self {
            min_replicas,
            ..self
        }
    }

    pub(super) fn without_readiness(self) -> Self {
        Self {
            readiness: false,
            ..self
        }
    }

    pub(super) fn stateless(self) -> Self {
        Self {
            is_stateless: true,
            ..self
        }
    }

    pub(super) fn at_level(self, level: u32) -> Self {
        Self { level, ..self }
    }

    /// Returns the number of ready replicas that a write needs.
    pub(super) fn minimum(self) -> usize {
        self.min_replicas.min(self.replicas) as usize
    }

    pub(super) fn holds_data(self) -> bool {
        self.readiness && !self.is_stateless
    }

    pub(super) fn records_states(self) -> bool {
        self.level >= 4
    }

    /// Returns whether outdated replicas have ages, wait for their turn, and can be withdrawn.
    pub(super) fn has_queues(self) -> bool {
        self.readiness && self.level >= 5
    }

    pub(super) fn config(self) -> MapConfig {
        MapConfig {
            replicas: self.replicas,
            readiness: self.readiness,
            prepare_timeout_ms: TIMEOUT_MS,
            revoke_timeout_ms: TIMEOUT_MS,
            offline_delay_ms: if self.is_stateless { 0 } else { DELAY_MS },
            ..MapConfig::default()
        }
    }

    pub(super) fn data(self) -> MapData {
        let mut data = MapData::default();
        data.holds_data = self.is_stateless.then_some(false);
        data.min_replicas = Some(self.min_replicas);
        data
    }
}
