//! Clusters of three servers, all on the same disk and with fsync on.

use std::fs::DirEntry;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use folkmoot_bench::connection::PERMITS;
use folkmoot_e2e::{Cluster, Status, monitor, program, use_folkmoot, wait_until};
use tempfile::TempDir;

use crate::clients::use_context;
use crate::zones::Layout;
use crate::zookeeper::tls;

/// The number of servers of each cluster.
pub(crate) const SERVERS: usize = 3;
/// The ids of Folkmoot's servers.
pub(crate) const IDS: RangeInclusive<u64> = 1..=SERVERS as u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum System {
    Folkmoot,
    /// Another build of Folkmoot.
    Baseline,
    ZooKeeper,
    ZooKeeperTls,
    Etcd,
}

/// A running cluster. Its servers are killed and its files deleted when it is dropped.
pub(crate) trait Servers {
    fn system(&self) -> System;
    /// Makes new clients and commands use the certificates and the program of this cluster.
    fn select(&self) {}
    /// The version that the servers report.
    fn version(&self) -> String;
    /// The address of each server for clients.
    fn endpoints(&self) -> Vec<String>;
    /// The process ids of the running servers.
    fn processes(&mut self) -> Vec<u32>;
    /// Waits for a leader, and returns its place among the endpoints.
    fn leader(&self) -> usize;
    /// Kills a server with SIGKILL, and waits until it has ended.
    fn kill(&mut self, server: usize);
    /// Stops a server with SIGTERM, and waits until it has ended.
    fn terminate(&mut self, server: usize);
    /// Starts a server that has ended.
    fn launch(&mut self, server: usize);
    /// Waits until all servers follow a leader.
    fn wait_for_all(&mut self);
    /// Starts a server that has ended, and waits until all follow a leader.
    fn start(&mut self, server: usize) {
        self.launch(server);
        self.wait_for_all();
    }
    /// The highest term of the running servers, or ZooKeeper's epoch.
    fn term(&self) -> u64;
    /// The number of a server's connections, if it has a monitor.
    fn connections(&self, _server: usize) -> Option<u64> {
        None
    }
    /// Stops the servers, if killing them would lose something.
    fn stop(&mut self) {}
}

impl System {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Folkmoot => "Folkmoot",
            Self::Baseline => "baseline",
            Self::ZooKeeper => "ZooKeeper",
            Self::ZooKeeperTls => "ZooKeeper with TLS",
            Self::Etcd => "etcd",
        }
    }
}

/// A cluster of Folkmoot.
pub(crate) struct Own {
    system: System,
    program: PathBuf,
    cluster: Cluster,
    endpoints: Vec<String>,
    layout: Layout,
}

impl Own {
    /// Takes a running cluster on loopback.
    pub(crate) fn of(cluster: Cluster) -> Self {
        Self::in_layout(cluster, Layout::Loopback)
    }

    /// Takes a running cluster.
    pub(crate) fn in_layout(cluster: Cluster, layout: Layout) -> Self {
        let endpoints = IDS.map(|server| cluster.endpoint(server)).collect();
        Self {
            system: System::Folkmoot,
            program: program("folkmoot"),
            cluster,
            endpoints,
            layout,
        }
    }

    /// Starts a cluster with monitors. `for_zookeeper` makes clients use the gateway.
    pub(crate) fn with_monitors(disk: &Path, for_zookeeper: bool) -> Result<Self> {
        let mut cluster = Cluster::init_in(directory(disk)?, SERVERS, &[]);
        cluster.serve_monitor();
        let gateways = for_zookeeper.then(|| cluster.serve_zookeeper());
        use_context(cluster.folder().join("context.toml"));
        let mut own = Self::of(cluster.start_all());
        own.endpoints = gateways.unwrap_or(own.endpoints);
        Ok(own)
    }

    /// Starts a cluster with some of the standard recipes. `for_zookeeper` makes clients use the
    /// gateway.
    pub(crate) fn start_all(
        system: System,
        (disk, layout): (&Path, Layout),
        needs: impl Fn(&str) -> bool,
        for_zookeeper: bool,
    ) -> Result<Self> {
        let mut cluster = Cluster::init_at(directory(disk)?, &layout.free_addresses(), &[]);
        let endpoints = match for_zookeeper {
            true => cluster.serve_zookeeper(),
            false => IDS.map(|server| cluster.endpoint(server)).collect(),
        };
        for (server, id) in IDS.enumerate() {
            layout.on(server, || cluster.start_server(id));
        }
        cluster.leader_of(SERVERS);
        tls::use_certificates(&cluster.folder())?;
        use_context(cluster.folder().join("context.toml"));
        let mounts = [
            ("lock", "/locks", ""),
            ("election", "/elections", ""),
            ("queue", "/queues", ""),
            ("barrier", "/barriers", ""),
            ("latch", "/latches", ""),
            ("counter", "/counter", ""),
            (
                "semaphore",
                "/semaphores",
                &format!(r#"{{"permits": {PERMITS}}}"#),
            ),
            // A limit that is never reached.
            ("rate-limit", "/rate-limits", r#"{"permits": 1000000000}"#),
        ];
        let cli = cluster.cli();
        let mounts = Vec::from_iter(mounts.into_iter().filter(|(plugin, ..)| needs(plugin)));
        for &(plugin, mount, config) in &mounts {
            cli.install(plugin);
            cli.run_ok(&["mount", "add", mount, plugin, "--config", config]);
        }
        wait_for_compilers(&cluster, mounts.len());
        Ok(Self {
            system,
            program: program("folkmoot"),
            cluster,
            endpoints,
            layout,
        })
    }
}

/// Waits until each server has compiled this number of plugins. An installation waits only for the
/// leader, and the followers' compilers would take the processors from the first measurement.
pub(crate) fn wait_for_compilers(cluster: &Cluster, plugins: usize) {
    let compiled = |server| {
        let files = std::fs::read_dir(cluster.data(server).join("compiled"));
        // A compiler's last file is the checksum.
        let is_sum = |file: &DirEntry| file.path().extension() == Some("sum".as_ref());
        files.map_or(0, |files| files.flatten().filter(is_sum).count())
    };
    for server in IDS {
        // Each plugin has its own time limit, because a server compiles one after the other.
        for count in 1..=plugins {
            let has_code = || (compiled(server) >= count).then_some(());
            wait_until("a compiled plugin", has_code, || format!("server {server}"));
        }
    }
}

impl Servers for Own {
    fn system(&self) -> System {
        self.system
    }

    fn select(&self) {
        use_folkmoot(&self.program);
        use_context(self.cluster.folder().join("context.toml"));
    }

    fn version(&self) -> String {
        self.select();
        let text = self.cluster.cli().text(&["--version"]);
        match self.system {
            System::Baseline => format!("baseline {}", text.trim()),
            _ => text.trim().to_owned(),
        }
    }

    fn endpoints(&self) -> Vec<String> {
        self.endpoints.clone()
    }

    fn processes(&mut self) -> Vec<u32> {
        IDS.map(|id| self.cluster.process(id).id()).collect()
    }

    fn leader(&self) -> usize {
        // One server can be down.
        self.cluster.leader_of(SERVERS - 1) as usize - 1
    }

    fn kill(&mut self, server: usize) {
        self.cluster.kill(server as u64 + 1);
    }

    fn terminate(&mut self, server: usize) {
        drop(self.cluster.stop(server as u64 + 1));
    }

    fn launch(&mut self, server: usize) {
        let cluster = &mut self.cluster;
        (self.layout).on(server, || cluster.start_server(server as u64 + 1));
    }

    /// Also waits until each has the writes that any had at first.
    fn wait_for_all(&mut self) {
        let highest = |all: &[Status]| all.iter().map(|one| one.applied_zxid).max();
        let zxid = self.cluster.wait_for("a status", highest);
        self.cluster
            .wait_for("servers that follow a leader", |all| {
                let term = all.iter().find(|one| one.role == "leader")?.term;
                let follows = |one: &&Status| one.term == term && one.applied_zxid >= zxid;
                (all.iter().filter(follows).count() == SERVERS).then_some(())
            });
    }

    fn term(&self) -> u64 {
        let highest = |statuses: &[Status]| statuses.iter().map(|status| status.term).max();
        self.cluster.wait_for("a term", highest)
    }

    fn connections(&self, server: usize) -> Option<u64> {
        let address = self.cluster.monitor(server as u64 + 1);
        let (_, metrics) = monitor::get(&address, "/metrics").ok()?;
        monitor::value(&metrics, "folkmoot_connections", &[]).map(|count| count as u64)
    }

    /// Sends SIGTERM, so that the servers of `cargo xtask release` write their profiles.
    fn stop(&mut self) {
        IDS.for_each(|server| drop(self.cluster.stop(server)));
    }
}

/// Creates a directory for the files of a cluster, which is deleted when this is dropped.
pub(crate) fn directory(disk: &Path) -> Result<TempDir> {
    let directory = tempfile::Builder::new().prefix("compare-").tempdir_in(disk);
    directory.with_context(|| format!("cannot write to {}", disk.display()))
}
