//! Gives tests in other languages a [`Cluster`], or reserved ports.

use std::io::{copy, sink, stdin};
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{Args, Parser};
use folkmoot_e2e::{Cluster, bug_in, free_ports, use_folkmoot};
use serde_json::json;

/// Run servers on loopback until standard input ends, so that they end with the test
///
/// When the cluster has a leader, one line of JSON gives its `folder` and the `addresses` of the
/// interface. The input `kill ID` kills a server, and is printed back when the server has ended.
/// At its end, the log of each server goes to standard error.
#[derive(Parser)]
enum Command {
    /// Start servers that serve plain HTTP
    Http(Servers),
    /// Start servers that serve ZooKeeper's clients
    Zookeeper(Servers),
    /// Reserve ports for other programs, and print them as a JSON array
    Ports { count: usize },
}

#[derive(Args)]
struct Servers {
    /// Start a server for each of these, with these further lines in the section of the interface
    #[arg(required = true)]
    keys: Vec<toml::Table>,
    /// Run this binary
    #[arg(long, env = "FOLKMOOT_PROGRAM")]
    folkmoot: PathBuf,
    /// Create the files below this directory, and do not delete them
    #[arg(long)]
    keep_in: Option<PathBuf>,
}

fn main() -> Result<()> {
    match Command::parse() {
        Command::Http(servers) => {
            let cluster = servers.init()?;
            cluster.serve_http("");
            let ids = 1..=servers.keys.len() as u64;
            let addresses = Vec::from_iter(ids.map(|id| cluster.endpoint(id)));
            servers.run(cluster, "http", &addresses)
        }
        Command::Zookeeper(servers) => {
            let mut cluster = servers.init()?;
            let addresses = cluster.serve_zookeeper();
            servers.run(cluster, "zookeeper", &addresses)
        }
        Command::Ports { count } => {
            println!("{}", json!(free_ports(count)));
            copy(&mut stdin(), &mut sink())?;
            Ok(())
        }
    }
}

impl Servers {
    fn init(&self) -> Result<Cluster> {
        use_folkmoot(&self.folkmoot);
        let Some(parent) = &self.keep_in else {
            return Ok(Cluster::init(self.keys.len()));
        };
        std::fs::create_dir_all(parent)?;
        let mut folder = tempfile::TempDir::with_prefix_in("run-", parent)?;
        folder.disable_cleanup(true);
        let options = ["--segment-bytes", "8MiB"];
        Ok(Cluster::init_in(folder, self.keys.len(), &options))
    }

    fn run(self, cluster: Cluster, section: &str, addresses: &[String]) -> Result<()> {
        for (id, keys) in (1..).zip(self.keys) {
            cluster.configure(id, |config| {
                if let Some(toml::Value::Table(section)) = config.get_mut(section) {
                    section.extend(keys);
                }
            });
        }
        let mut cluster = cluster.start_all();
        let started = json!({"folder": cluster.folder(), "addresses": addresses});
        println!("{started}");
        for line in stdin().lines() {
            let line = line?;
            let id = line.strip_prefix("kill ").and_then(|id| id.parse().ok());
            let id = id.with_context(|| format!("unknown input {line:?}: write `kill ID`"))?;
            let log = cluster.kill(id).to_string();
            eprintln!("{log}");
            if let Some(bug) = bug_in(&log) {
                anyhow::bail!("server {id} has met a bug: {bug}");
            }
            println!("{line}");
        }
        cluster.print_logs();
        Ok(())
    }
}
