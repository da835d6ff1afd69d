//! Hosts on one machine: network namespaces that are connected by a bridge, and whose incoming
//! packets can be dropped. [`Links`](crate::links::Links) make the network between them slow.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs::File;
use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// A host of the network, which has the address `10.77.0.HOST`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host(pub u8);

/// The host of the operator: the namespace of this process, which is never cut off.
pub const OPERATOR: Host = Host(254);

/// The smallest that IPv6 permits, as on some tunnels.
const MTU: u16 = 1280;

impl Host {
    #[must_use]
    pub fn address(self) -> IpAddr {
        Ipv4Addr::new(10, 77, 0, self.0).into()
    }

    fn name(self) -> String {
        format!("host{}", self.0)
    }
}

#[derive(Debug)]
pub struct Network {
    hosts: BTreeMap<Host, Incoming>,
    unplugged: Vec<Host>,
}

/// The packets that a host drops.
#[derive(Clone, Debug, Default)]
struct Incoming {
    blocked: BTreeSet<Host>,
    /// The part of all other packets that is lost.
    lost_percent: u8,
    is_udp_blocked: bool,
}

impl Network {
    /// Creates the hosts. This process must have its own namespaces for networks and mounts.
    pub fn create(hosts: &[Host]) -> Result<Self> {
        ip("link set lo up")?;
        // Without an address of its own, a bridge has the lowest of its ports. Unplugging that port
        // would change it, and cut all hosts off from the name server for half a minute.
        ip("link add name bridge address 02:00:00:00:00:fe type bridge")?;
        ip("link set bridge up")?;
        ip(&format!("addr add {}/24 dev bridge", OPERATOR.address()))?;
        for host in hosts {
            let (name, address) = (host.name(), host.address());
            ip(&format!("netns add {name}"))?;
            ip(&format!(
                "link add name {name} type veth peer name uplink netns {name}"
            ))?;
            ip(&format!("link set {name} mtu {MTU} master bridge up"))?;
            ip(&format!("-n {name} addr add {address}/24 dev uplink"))?;
            ip(&format!("-n {name} link set uplink mtu {MTU} up"))?;
            ip(&format!("-n {name} link set lo up"))?;
            // For the virtual addresses of Kubernetes.
            ip(&format!(
                "-n {name} route add 10.78.0.0/24 via {}",
                OPERATOR.address()
            ))?;
        }
        let hosts = hosts.iter().map(|host| (*host, Incoming::default()));
        Ok(Self {
            hosts: hosts.collect(),
            unplugged: Vec::new(),
        })
    }

    /// Runs `work` on a host. Processes and sockets that it creates stay there.
    pub fn on<T: Send>(host: Host, work: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let work = scope.spawn(|| {
                enter(host).expect("a host of this network");
                work()
            });
            work.join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Returns all hosts except the operator's.
    #[must_use]
    pub fn hosts(&self) -> Vec<Host> {
        self.hosts.keys().copied().collect()
    }

    /// Drops all packets from `from` to `to`, but none in the other direction.
    pub fn block(&mut self, from: Host, to: Host) {
        let incoming = self.hosts.get_mut(&to).expect("a host of this network");
        incoming.blocked.insert(from);
        apply(to, incoming);
    }

    /// Drops the UDP packets to a host, except the operator's, also after [`Network::heal`].
    pub fn block_udp(&mut self, to: Host) {
        let incoming = self.hosts.get_mut(&to).expect("a host of this network");
        incoming.is_udp_blocked = true;
        apply(to, incoming);
    }

    /// Drops all packets between two sets of hosts.
    pub fn split(&mut self, one: &[Host], other: &[Host]) {
        for (one, other) in one
            .iter()
            .flat_map(|one| other.iter().map(move |of| (*one, *of)))
        {
            self.block(one, other);
            self.block(other, one);
        }
    }

    /// Drops all packets from and to a host at the same moment, until [`Network::heal`].
    pub fn unplug(&mut self, host: Host) {
        ip(&format!("link set {} nomaster", host.name())).expect("a host of this network");
        self.unplugged.push(host);
    }

    /// Drops a random part of all packets.
    pub fn lose(&mut self, percent: u8) {
        for (host, incoming) in &mut self.hosts {
            incoming.lost_percent = percent;
            apply(*host, incoming);
        }
    }

    /// Delivers all packets again.
    pub fn heal(&mut self) {
        for host in self.unplugged.drain(..) {
            ip(&format!("link set {} master bridge", host.name())).expect("a host of this network");
        }
        for (host, incoming) in &mut self.hosts {
            *incoming = Incoming {
                is_udp_blocked: incoming.is_udp_blocked,
                ..Incoming::default()
            };
            apply(*host, incoming);
        }
    }
}

/// Returns a command that runs its arguments with their own network, mounts and processes, which
/// all end with this process.
#[must_use]
pub fn isolated() -> Command {
    let mut command = Command::new("setpriv");
    command.args([
        "--pdeathsig",
        "KILL",
        "unshare",
        "--user",
        "--map-root-user",
    ]);
    command.args(["--net", "--mount", "--pid"]);
    command.args(["--fork", "--kill-child", "--mount-proc"]);
    command
}

/// Moves this thread to a host.
pub fn enter(host: Host) -> Result<()> {
    let file = File::open(format!("/run/netns/{}", host.name()))?;
    move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))?;
    Ok(())
}

/// Replaces the packet filter of a host.
fn apply(host: Host, incoming: &Incoming) {
    let mut rules = String::new();
    for from in &incoming.blocked {
        let _ = writeln!(rules, "ip saddr {} drop", from.address());
    }
    if incoming.is_udp_blocked {
        let operator = OPERATOR.address();
        let _ = writeln!(rules, "ip saddr != {operator} ip protocol udp drop");
    }
    if incoming.lost_percent > 0 {
        let percent = incoming.lost_percent;
        let _ = writeln!(rules, "numgen random mod 100 < {percent} drop");
    }
    let filter = format!(
        "flush ruleset\ntable ip faults {{\nchain incoming {{\n\
         type filter hook input priority 0\n{rules}}}\n}}\n"
    );
    let result = Network::on(host, || run("nft -f -", &filter));
    result.expect("a packet filter");
}

fn ip(arguments: &str) -> Result<()> {
    run(&format!("ip {arguments}"), "")
}

/// Runs a command line without quotes, with this input.
pub fn run(line: &str, input: &str) -> Result<()> {
    let mut words = line.split_whitespace();
    let program = words.next().context("a command")?;
    let mut child = Command::new(program)
        .args(words)
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("`{program}` did not start"))?;
    let mut stdin = child.stdin.take().context("a pipe")?;
    stdin.write_all(input.as_bytes())?;
    drop(stdin);
    let output = child.wait_with_output()?;
    if !output.status.success() {
        bail!(
            "`{line}` failed: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(())
}
