//! Servers in zones: each has a network namespace, and their packets to each other are delayed.
//! Clients reach every server without a delay, like those in its own zone.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use anyhow::Result;
use folkmoot_e2e::Address;
use folkmoot_e2e::links::Links;
use folkmoot_e2e::network::{Host, Network, run};

use crate::servers::SERVERS;

/// The time of a round trip between two zones.
pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(1);
pub(crate) const HOSTS: [Host; SERVERS] = [Host(1), Host(2), Host(3)];

/// Where the servers of all systems run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    Loopback,
    Zones,
}

impl Layout {
    pub(crate) fn address(self, server: usize) -> IpAddr {
        match self {
            Self::Loopback => Ipv4Addr::LOCALHOST.into(),
            Self::Zones => HOSTS[server].address(),
        }
    }

    /// Returns free addresses for the servers of Folkmoot.
    pub(crate) fn free_addresses(self) -> [Address; SERVERS] {
        std::array::from_fn(|server| Address {
            host: self.address(server),
            ..Address::free()
        })
    }

    /// Runs `start`, whose processes belong to the host of a server.
    pub(crate) fn on<T: Send>(self, server: usize, start: impl FnOnce() -> T + Send) -> T {
        match self {
            Self::Loopback => start(),
            Self::Zones => Network::on(HOSTS[server], start),
        }
    }
}

/// Creates the zones, at first without a delay. This process must have its own namespaces, with which they end.
pub(crate) fn create() -> Result<Links> {
    run("mount -t tmpfs run /run", "")?;
    Network::create(&HOSTS)?;
    Links::between(&HOSTS)
}
