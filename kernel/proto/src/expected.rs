//! The parts that a cluster should have.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// An optional job of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[non_exhaustive]
pub enum Service {
    Backups,
}

impl Service {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Backups => "backups",
        }
    }
}

/// The parts that a cluster has had, and that no operator has retired.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Expected {
    pub services: BTreeSet<Service>,
}

impl Expected {
    /// Stops expecting a service.
    pub fn retire(&mut self, service: Service) {
        self.services.remove(&service);
    }
}
