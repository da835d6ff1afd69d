//! Clusters of three servers on loopback, all on the same disk and with fsync on.

use std::path::Path;

use anyhow::{Context as _, Result};
use folkmoot_e2e::Cluster;
use tempfile::TempDir;

use crate::other::Other;

/// The number of servers of each cluster.
pub(crate) const SERVERS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum System {
    Folkmoot,
    ZooKeeper,
    Etcd,
}

impl System {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Folkmoot => "Folkmoot",
            Self::ZooKeeper => "ZooKeeper",
            Self::Etcd => "etcd",
        }
    }
}

/// A running cluster. Its servers are killed and its files deleted when it is dropped.
pub(crate) enum Servers {
    Folkmoot {
        cluster: Cluster,
        /// The addresses for ZooKeeper's clients, if these are measured.
        gateways: Vec<String>,
    },
    Other(Other),
}

impl Servers {
    pub(crate) fn system(&self) -> System {
        match self {
            Self::Folkmoot { .. } => System::Folkmoot,
            Self::Other(other) => other.system(),
        }
    }

    /// The version that the servers report.
    pub(crate) fn version(&self) -> String {
        match self {
            Self::Folkmoot { cluster, .. } => cluster.cli().text(&["--version"]).trim().to_owned(),
            Self::Other(other) => other.version(),
        }
    }

    /// The address of each server for clients.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        match self {
            Self::Folkmoot { gateways, .. } if !gateways.is_empty() => gateways.clone(),
            Self::Folkmoot { cluster, .. } => (1..=SERVERS as u64)
                .map(|server| cluster.endpoint(server))
                .collect(),
            Self::Other(other) => other.endpoints(),
        }
    }

    /// The process ids of the running servers.
    pub(crate) fn processes(&mut self) -> Vec<u32> {
        match self {
            Self::Folkmoot { cluster, .. } => (1..=SERVERS as u64)
                .map(|server| cluster.process(server).id())
                .collect(),
            Self::Other(other) => other.processes(),
        }
    }

    /// Waits for a leader, and returns its place among the endpoints.
    pub(crate) fn leader(&self) -> usize {
        match self {
            Self::Folkmoot { cluster, .. } => cluster.leader_of(SERVERS) as usize - 1,
            Self::Other(other) => other.leader(),
        }
    }

    /// Kills a server with SIGKILL, and waits until it has ended.
    pub(crate) fn kill(&mut self, server: usize) {
        match self {
            Self::Folkmoot { cluster, .. } => drop(cluster.kill(server as u64 + 1)),
            Self::Other(other) => other.kill(server),
        }
    }

    /// Stops the servers of Folkmoot with SIGTERM, so that those of `cargo xtask release` write their
    /// profiles. Kills all others.
    pub(crate) fn stop(self) {
        if let Self::Folkmoot { mut cluster, .. } = self {
            (1..=SERVERS as u64).for_each(|server| drop(cluster.stop(server)));
        }
    }

    /// Starts a server that was killed, and waits until all follow a leader.
    pub(crate) fn start(&mut self, server: usize) {
        match self {
            Self::Folkmoot { cluster, .. } => {
                cluster.start_server(server as u64 + 1);
                cluster.leader_of(SERVERS);
            }
            Self::Other(other) => other.start(server),
        }
    }
}

/// Starts a Folkmoot cluster with some of the standard recipes. `for_zookeeper` makes clients use the
/// gateway.
pub(crate) fn start_folkmoot(
    disk: &Path,
    needs: impl Fn(&str) -> bool,
    for_zookeeper: bool,
) -> Result<Servers> {
    let mut cluster = Cluster::init_in(directory(disk)?, SERVERS, &[]);
    let gateways = match for_zookeeper {
        true => cluster.serve_zookeeper(),
        false => Vec::new(),
    };
    let cluster = cluster.start_all();
    crate::folkmoot::CONTEXT.get_or_init(|| cluster.folder().join("context.toml"));
    let cli = cluster.cli();
    let mounts = crate::folkmoot::mounts().into_iter();
    for (plugin, mount, configuration) in mounts.filter(|(plugin, ..)| needs(plugin)) {
        cli.install(plugin);
        cli.run_ok(&["mount", "add", mount, plugin, "--config", &configuration]);
    }
    Ok(Servers::Folkmoot { cluster, gateways })
}

/// Creates a directory for the files of a cluster, which is deleted when this is dropped.
pub(crate) fn directory(disk: &Path) -> Result<TempDir> {
    let directory = tempfile::Builder::new().prefix("compare-").tempdir_in(disk);
    directory.with_context(|| format!("cannot write to {}", disk.display()))
}
