//! Links between [hosts](crate::network), with a rate, a queue, a delay and loss.
//!
//! Many kernels lack `netem`, so threads of this process carry the IP packets between TUN devices.
//! TCP and QUIC thus meet the same network, and each reacts with its own congestion control. The
//! packets pass the filters of the hosts but not their bridge, so [`Network::unplug`] does not drop them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use std::{fmt, thread};

use anyhow::{Context as _, Result};
use tun_rs::{DeviceBuilder, SyncDevice};

use crate::network::{Host, Network, run};

/// The name of the device on each host.
const DEVICE: &str = "shaped";
/// The default MTU of a device.
const PACKET_BYTES: usize = 1500;
/// The place of the last byte of the destination in an IPv4 header.
const DESTINATION: usize = 19;

/// The link from one host to all others. The default passes each packet immediately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Uplink {
    /// The host's share of each round trip. A round trip between two hosts takes the sum of their shares.
    pub distance: Duration,
    /// The part of the host's packets that is lost at random.
    pub lost_percent: u8,
    pub bottleneck: Option<Bottleneck>,
}

/// A router through which a host sends all its packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bottleneck {
    pub megabits_per_second: u32,
    /// The longest time that a packet waits. The router drops a packet that would wait longer.
    pub queue: Duration,
}

impl Uplink {
    /// Returns the uplink with which any two hosts are this far apart.
    #[must_use]
    pub fn with_round_trip(round_trip: Duration) -> Self {
        Self {
            distance: round_trip / 2,
            ..Self::default()
        }
    }

    #[must_use]
    pub fn losing(self, lost_percent: u8) -> Self {
        Self {
            lost_percent,
            ..self
        }
    }

    #[must_use]
    pub fn limited_to(self, megabits_per_second: u32, queue: Duration) -> Self {
        let bottleneck = Some(Bottleneck {
            megabits_per_second,
            queue,
        });
        Self { bottleneck, ..self }
    }
}

impl fmt::Display for Uplink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(bottleneck) = self.bottleneck {
            let rate = bottleneck.megabits_per_second;
            let queue = bottleneck.queue.as_millis();
            write!(f, "{rate} Mbit/s, a queue of {queue} ms, ")?;
        }
        let distance = self.distance.as_millis();
        let lost = self.lost_percent;
        write!(f, "{distance} ms of each round trip, {lost} % loss")
    }
}

/// The links between some hosts. Packets from and to other hosts take the bridge. The links last until
/// [`Links::remove`], or else as long as the hosts.
pub struct Links(Arc<[Port]>);

/// The end of the links at one host.
struct Port {
    host: Host,
    device: SyncDevice,
    uplink: Mutex<Uplink>,
    delivered_bytes: AtomicU64,
}

/// A packet on its way.
struct Flight {
    arrival: Instant,
    /// The place of its destination among the ports.
    to: usize,
    packet: Vec<u8>,
}

impl Links {
    /// Connects hosts of a [`Network`], at first with the default [`Uplink`].
    pub fn between(hosts: &[Host]) -> Result<Self> {
        let ports = hosts
            .iter()
            .map(|host| Network::on(*host, || Port::open(*host)));
        let links = Self(ports.collect::<Result<_>>()?);
        links.route("")?;
        for from in 0..hosts.len() {
            let (departures, flights) = mpsc::channel();
            let ports = Arc::clone(&links.0);
            thread::spawn(move || send(&ports, from, &departures));
            let ports = Arc::clone(&links.0);
            thread::spawn(move || deliver(&ports, &flights));
        }
        Ok(links)
    }

    /// Changes the uplink of a host. Packets that are on their way keep their time of arrival.
    pub fn shape(&self, host: Host, uplink: Uplink) {
        let port = self.0.iter().find(|port| port.host == host);
        *port.expect("a host of these links").uplink() = uplink;
    }

    /// Gives all hosts the same uplink.
    pub fn shape_all(&self, uplink: Uplink) {
        self.0.iter().for_each(|port| *port.uplink() = uplink);
    }

    /// Selects the congestion control of new TCP connections over these links, such as `cubic`.
    pub fn select_for_tcp(&self, algorithm: &str) -> Result<()> {
        self.route(&format!("congctl {algorithm}"))
    }

    /// Returns the bytes of all packets that have arrived so far.
    #[must_use]
    pub fn delivered_bytes(&self) -> u64 {
        let ports = self.0.iter();
        ports.map(|port| port.delivered_bytes.load(Relaxed)).sum()
    }

    /// Returns the hosts to their bridge. Packets that are on their way are lost.
    pub fn remove(self) -> Result<()> {
        let delete = || run(&format!("ip link delete {DEVICE}"), "");
        let mut ports = self.0.iter();
        ports.try_for_each(|port| Network::on(port.host, delete))
    }

    fn route(&self, options: &str) -> Result<()> {
        for own in self.0.iter() {
            let from = own.host.address();
            for other in self.0.iter().filter(|other| other.host != own.host) {
                let to = other.host.address();
                let line = format!("ip route replace {to} dev {DEVICE} src {from} {options}");
                Network::on(own.host, || run(&line, ""))?;
            }
        }
        Ok(())
    }
}

impl Port {
    /// Creates the device on the host of this thread.
    fn open(host: Host) -> Result<Self> {
        let device = DeviceBuilder::new().name(DEVICE).build_sync();
        let device = device.context("cannot create a device with /dev/net/tun")?;
        // The device's own queue must not overflow while the reading thread waits for a core.
        run(&format!("ip link set {DEVICE} txqueuelen 10000 up"), "")?;
        Ok(Self {
            host,
            device,
            uplink: Mutex::default(),
            delivered_bytes: AtomicU64::new(0),
        })
    }

    fn uplink(&self) -> MutexGuard<'_, Uplink> {
        self.uplink.lock().expect("no earlier panic")
    }

    fn is_destination(&self, packet: &[u8]) -> bool {
        let is_ipv4 = packet[0] >> 4 == 4;
        is_ipv4 && packet[DESTINATION] == self.host.0
    }
}

/// Drops each packet of one host, or decides when it arrives. Returns when the device is deleted.
fn send(ports: &[Port], from: usize, departures: &mpsc::Sender<Flight>) {
    let mut buffer = [0; PACKET_BYTES];
    // The time at which the last packet leaves the queue.
    let mut busy_until = Instant::now();
    while let Ok(length) = ports[from].device.recv(&mut buffer) {
        let packet = &buffer[..length];
        let Some(to) = ports.iter().position(|port| port.is_destination(packet)) else {
            continue;
        };
        let uplink = *ports[from].uplink();
        let now = Instant::now();
        busy_until = busy_until.max(now);
        if let Some(bottleneck) = uplink.bottleneck {
            if busy_until - now > bottleneck.queue {
                continue;
            }
            // At 1 Mbit/s, a bit takes a microsecond.
            busy_until += Duration::from_micros(8 * length as u64) / bottleneck.megabits_per_second;
        }
        if fastrand::u8(..100) < uplink.lost_percent {
            continue;
        }
        let round_trip = uplink.distance + ports[to].uplink().distance;
        let flight = Flight {
            arrival: busy_until + round_trip / 2,
            to,
            packet: packet.to_vec(),
        };
        departures.send(flight).expect("a thread that delivers");
    }
}

/// Delivers the packets of one host, each at its time. A packet to a near host can overtake one to a
/// distant host.
fn deliver(ports: &[Port], flights: &mpsc::Receiver<Flight>) {
    // The number keeps the order of packets with the same time.
    let mut waiting = BTreeMap::<(Instant, u64), Flight>::new();
    for number in 0.. {
        while let Some(first) = waiting.first_entry()
            && first.get().arrival <= Instant::now()
        {
            let Flight { to, packet, .. } = first.remove();
            // This fails only while the links are removed.
            if let Ok(bytes) = ports[to].device.send(&packet) {
                ports[to].delivered_bytes.fetch_add(bytes as u64, Relaxed);
            }
        }
        let next = waiting.values().next();
        let pause = next.map_or(Duration::MAX, |flight| {
            flight.arrival.saturating_duration_since(Instant::now())
        });
        match flights.recv_timeout(pause) {
            Ok(flight) => drop(waiting.insert((flight.arrival, number), flight)),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// Returns a value that keeps its size on a link, because no compression shrinks it.
#[must_use]
pub fn random_value(bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    fastrand::fill(&mut value);
    value
}
