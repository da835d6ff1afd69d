//! Servers in zones: each has a network namespace, and their packets to each other are delayed.
//! Clients reach every server without a delay, like those in its own zone.
//!
//! Many kernels lack `netem`, so threads of this process carry the packets between TUN devices.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use folkmoot_e2e::network::{Host, Network, run};
use tun_rs::{DeviceBuilder, SyncDevice};

use crate::servers::SERVERS;

/// The time of a round trip between two zones.
pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(1);
const HOSTS: [Host; SERVERS] = [Host(1), Host(2), Host(3)];
/// The default MTU of a device.
const PACKET_BYTES: usize = 1500;
/// The place of the last byte of the destination in an IPv4 header.
const DESTINATION: usize = 19;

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

    /// Runs `start`, whose processes belong to the host of a server.
    pub(crate) fn on<T: Send>(self, server: usize, start: impl FnOnce() -> T + Send) -> T {
        match self {
            Self::Loopback => start(),
            Self::Zones => Network::on(HOSTS[server], start),
        }
    }
}

/// Creates the zones. This process must have its own namespaces, with which they end.
pub(crate) fn create() -> Result<()> {
    run("mount -t tmpfs run /run", "")?;
    Network::create(&HOSTS)?;
    let devices = HOSTS.map(|host| Network::on(host, || route_through_device(host)));
    let devices = devices.into_iter().collect::<Result<Arc<[_]>>>()?;
    for from in 0..SERVERS {
        let (sent, travelling) = mpsc::channel();
        let (sources, sinks) = (Arc::clone(&devices), Arc::clone(&devices));
        std::thread::spawn(move || {
            let mut packet = [0; PACKET_BYTES];
            while let Ok(length) = sources[from].recv(&mut packet) {
                let due = Instant::now() + ROUND_TRIP / 2;
                let _ = sent.send((due, packet[..length].to_vec()));
            }
        });
        std::thread::spawn(move || {
            for (due, packet) in travelling {
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                let is_to = |host: &Host| packet[0] >> 4 == 4 && packet[DESTINATION] == host.0;
                if let Some(to) = HOSTS.iter().position(is_to) {
                    // A network may lose a packet.
                    let _ = sinks[to].send(&packet);
                }
            }
        });
    }
    Ok(())
}

/// Returns a device that gets the packets of this thread's host for the other servers.
fn route_through_device(own: Host) -> Result<SyncDevice> {
    let device = DeviceBuilder::new().name("zones").build_sync();
    let device = device.context("cannot create a device with /dev/net/tun")?;
    run("ip link set zones txqueuelen 10000 up", "")?;
    for other in HOSTS.into_iter().filter(|other| *other != own) {
        let (to, from) = (other.address(), own.address());
        run(&format!("ip route add {to} dev zones src {from}"), "")?;
    }
    Ok(device)
}
