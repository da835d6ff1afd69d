//! The parts that a cluster should have. A server that loses a setting cannot report the loss, so the
//! cluster records the services of all its servers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ServerId;
use crate::servers::{ServerRecord, ServerRole, Servers, VOTERS_MAX};

/// An optional job of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum Service {
    Backups,
    Audit,
    /// The history of `[auto]`.
    History,
    Zookeeper,
    ZookeeperTls,
    Http,
    HttpTls,
    Monitor,
}

impl Service {
    pub const ALL: [Self; 8] = [
        Self::Backups,
        Self::Audit,
        Self::History,
        Self::Zookeeper,
        Self::ZookeeperTls,
        Self::Http,
        Self::HttpTls,
        Self::Monitor,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Backups => "backups",
            Self::Audit => "audit",
            Self::History => "history",
            Self::Zookeeper => "zookeeper",
            Self::ZookeeperTls => "zookeeper-tls",
            Self::Http => "http",
            Self::HttpTls => "http-tls",
            Self::Monitor => "monitor",
        }
    }

    /// Returns whether one server does the job for all. Each port, in contrast, can have its own clients.
    const fn needs_one_server(self) -> bool {
        matches!(self, Self::Backups | Self::Audit | Self::History)
    }
}

/// The services that a cluster has, and those that it has had.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Expected {
    /// The number of servers that should have each service.
    pub services: BTreeMap<Service, usize>,
    /// The last report of each server that has a service, even if the server is down.
    pub servers: BTreeMap<ServerId, Vec<Service>>,
}

impl Expected {
    /// Returns the recorded services of a server.
    #[must_use]
    pub fn provided_by(&self, server: ServerId) -> &[Service] {
        self.servers.get(&server).map_or(&[], Vec::as_slice)
    }

    /// Returns the servers that have a service.
    #[must_use]
    pub fn providers(&self, service: Service) -> Vec<ServerId> {
        let all = self.servers.keys().copied();
        all.filter(|server| self.provided_by(*server).contains(&service))
            .collect()
    }

    /// Returns the servers that do not have a service.
    #[must_use]
    pub fn lacking(&self, servers: &Servers, service: Service) -> Vec<ServerId> {
        let all = counted(servers).map(|server| server.id);
        all.filter(|server| !self.provided_by(*server).contains(&service))
            .collect()
    }

    /// Records the `reports` of the present servers, and removes all other servers.
    pub fn update(&mut self, servers: &Servers, reports: &BTreeMap<ServerId, Vec<Service>>) {
        let counted = Vec::from_iter(counted(servers).map(|server| server.id));
        self.servers.extend(reports.clone());
        self.servers
            .retain(|server, services| counted.contains(server) && !services.is_empty());
        for wanted in self.services.values_mut() {
            *wanted = counted.len().min(*wanted);
        }
        self.expect_present();
    }

    /// Stops expecting a service where it is missing.
    pub fn retire(&mut self, service: Service) {
        self.services.remove(&service);
        self.expect_present();
    }

    fn expect_present(&mut self) {
        for service in Service::ALL {
            let present = match self.providers(service).len() {
                0 => continue,
                _ if service.needs_one_server() => 1,
                count => count,
            };
            let wanted = self.services.entry(service).or_default();
            *wanted = present.max(*wanted);
        }
    }

    /// Returns the services that too few servers have, each with the number that should have it.
    #[must_use]
    pub fn missing(&self) -> Vec<(Service, usize)> {
        let all = self
            .services
            .iter()
            .map(|(service, wanted)| (*service, *wanted));
        all.filter(|(service, wanted)| self.providers(*service).len() < *wanted)
            .collect()
    }
}

/// Returns the number of voters that a cluster should have. A voter that has lost its data stays a
/// learner until it votes again, so only an operator's removal lowers this number.
#[must_use]
pub fn wanted_voters(servers: &Servers) -> usize {
    let should_vote =
        |server: &&ServerRecord| !matches!(server.role, ServerRole::Observer | ServerRole::Leaving);
    voters_among(counted(servers).filter(should_vote).count())
}

/// Returns how many of so many servers become voters: an odd number.
#[must_use]
pub fn voters_among(servers: usize) -> usize {
    (servers.saturating_sub(1) | 1).min(VOTERS_MAX)
}

/// Returns the servers without those that wait to replace another one, so that no place counts twice.
fn counted(servers: &Servers) -> impl Iterator<Item = &ServerRecord> {
    let all = servers.servers.iter();
    all.filter(move |server| server.replaces.and_then(|id| servers.get(id)).is_none())
}
