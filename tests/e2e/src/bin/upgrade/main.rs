//! Upgrades three servers from the last release to the working tree, under load from old and new
//! clients, as `docs/operate/upgrade.md` describes it. One server goes back before the last is
//! upgraded.

mod load;
mod release;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use folkmoot_client::NodeKind;
use folkmoot_e2e::{Cli, Cluster, Process, Ran, Signal, Status, program, use_folkmoot, wait_until};

use crate::load::Load;
use crate::release::RELEASE;

/// Nodes of 1 MB each. More than 4 MiB of changed state cause a checkpoint.
const BALLAST: [&str; 5] = ["/a", "/b", "/c", "/d", "/e"];

/// Upgrade three servers from the last release to the working tree, under load.
#[derive(Debug, Parser)]
struct Arguments {
    /// Use this program of the release instead of building it.
    #[arg(long, value_name = "FILE")]
    old: Option<PathBuf>,
}

/// The program of the release or of the working tree.
#[derive(Clone, Debug)]
struct Version {
    /// `old` or `new`.
    name: &'static str,
    program: String,
    cli: Cli,
}

impl Version {
    fn start(&self, arguments: &[&str]) -> Process {
        let options = ["--output", "json", "--timeout", "30"];
        let arguments = [&options, arguments].concat();
        Process::start_waiting(&mut self.cli.command_of(&self.program, &arguments))
    }

    fn run(&self, arguments: &[&str]) -> Ran {
        self.start(arguments).end()
    }

    /// Runs a command that must succeed.
    fn ask(&self, arguments: &[&str]) -> Result<Ran> {
        let ran = self.run(arguments);
        ensure!(ran.code == Some(0), "a request failed: {ran}");
        Ok(ran)
    }

    /// Repeats an operator's command until it succeeds.
    fn insist(&self, arguments: &[&str]) {
        let succeeds = || (self.run(arguments).code == Some(0)).then_some(());
        let describe = || self.run(arguments).to_string();
        wait_until(&arguments.join(" "), succeeds, describe);
    }
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let new = program("folkmoot");
    let old = match arguments.old {
        Some(old) => old.canonicalize().context("cannot find the old program")?,
        None => {
            println!("Building release {RELEASE}, which takes some minutes the first time");
            release::build(new.ancestors().nth(2).context("no target directory")?)?
        }
    };
    // The release writes the cluster's files, and reports the status of the servers.
    use_folkmoot(&old);
    let cluster = Cluster::init(3);
    let [old, new] = [("old", old), ("new", new)].map(|(name, program)| Version {
        name,
        program: program.to_string_lossy().into_owned(),
        cli: cluster.cli(),
    });
    let mut servers = Servers {
        running: BTreeMap::new(),
        cluster,
    };
    let upgraded = upgrade(&mut servers, &old, &new);
    if upgraded.is_err() {
        servers.print_logs();
    }
    upgraded
}

fn upgrade(servers: &mut Servers, old: &Version, new: &Version) -> Result<()> {
    let began = Instant::now();
    let report = |text: &str| println!("{:>4} s  {text}", began.elapsed().as_secs());
    report(&format!("Starting three servers of release {RELEASE}"));
    for id in 1..=3 {
        servers.start(id, old);
    }
    servers.cluster.leader_of(3);
    let folder = servers.cluster.folder();
    release::unpack_components(&folder)?;
    for (plugin, mount) in [("lock", "/locks"), ("counter", "/counter")] {
        let file = format!("cluster/components/{plugin}.wasm");
        old.ask(&["plugin", "install", &file])?;
        old.ask(&["mount", "add", mount, plugin])?;
    }
    // Each server compiles the plugins with a low priority. In a cluster that is due for an upgrade,
    // this has long ended.
    for leader in ["3", "2", "1"] {
        old.insist(&["cluster", "transfer", "--to", leader]);
        old.insist(&["call", "/counter", "read"]);
        old.insist(&["lock", "/locks/jobs", "--", "true"]);
    }
    report("Starting old and new clients, which write, lock and watch");
    let load = Load::start([old, new], &folder)?;

    for (id, version, step) in [
        (1, new, "Upgrading server 1"),
        (2, new, "Upgrading server 2"),
        (2, old, "Taking server 2 back"),
        (2, new, "Upgrading server 2 again"),
        (3, new, "Upgrading server 3"),
        (1, new, "Restarting server 1 with all servers upgraded"),
    ] {
        report(step);
        version.insist(&["cluster", "upgrade-check"]);
        servers.stop(id)?;
        // The server has to catch up with the entries of another version.
        load.await_progress()?;
        servers.start(id, version);
        // Each version leads the other one. The next server to stop is often the leader.
        for leader in [id, id % 3 + 1] {
            version.insist(&["cluster", "transfer", "--to", &leader.to_string()]);
            load.await_progress()?;
        }
        servers.write_checkpoints()?;
        let (zxid, hash) = load.paused(|| servers.await_agreement());
        let (versions, requests) = (servers.versions(), load.requests());
        report(&format!(
            "  servers {versions}: hash {hash} at zxid {zxid}, after {requests} requests"
        ));
    }

    report("Checking the writes, locks and watches");
    let summary = load.finish()?;
    servers.await_agreement();
    for id in 1..=3 {
        servers.stop(id)?;
    }
    report(&format!("No request failed: {summary}"));
    Ok(())
}

/// The servers, each with the name of its version. [`Cluster`] can start only one program.
struct Servers {
    running: BTreeMap<u64, (&'static str, Process)>,
    cluster: Cluster,
}

impl Servers {
    fn start(&mut self, id: u64, version: &Version) {
        let mut logging = version.clone();
        let filter = "info,folkmoot_server::checkpoint=debug,folkmoot_server::snapshots=debug";
        logging.cli = logging.cli.with("FOLKMOOT_LOG", filter);
        let config = format!("cluster/server-{id}/server.toml");
        let process = logging.start(&["server", "--config", &config]);
        process.note("a server that serves clients", |line| {
            line.contains("serves clients")
        });
        self.running.insert(id, (version.name, process));
    }

    fn stop(&mut self, id: u64) -> Result<()> {
        let (_, mut process) = self.running.remove(&id).context("no such server")?;
        process.signal(Signal::TERM);
        let ran = process.end();
        ensure!(ran.code == Some(0), "server {id} failed: {ran}");
        Ok(())
    }

    /// Makes each server write a checkpoint, so that its next version has to read one.
    fn write_checkpoints(&self) -> Result<()> {
        let count = |server: &Process| server.stderr().matches("wrote a checkpoint").count();
        let servers = || self.running.values().map(|(_, server)| server);
        let before: Vec<_> = servers().map(count).collect();
        let (runtime, session) = load::connect(&self.cluster.folder())?;
        for path in BALLAST {
            runtime.block_on(session.create(path, vec![0; 1_000_000], NodeKind::EPHEMERAL))?;
        }
        for (server, before) in servers().zip(before) {
            let written = || (count(server) > before).then_some(());
            wait_until("a checkpoint", written, || server.stderr());
        }
        Ok(runtime.block_on(session.close())?)
    }

    /// Waits until all servers have the same zxid and state hash, and returns these.
    fn await_agreement(&self) -> (u64, String) {
        let state = |status: &Status| (status.applied_zxid, status.state_hash.clone());
        self.cluster.wait_for("equal state hashes", |statuses| {
            let [first, second, third] = statuses else {
                return None;
            };
            (state(first) == state(second) && state(first) == state(third)).then(|| state(first))
        })
    }

    fn versions(&self) -> String {
        let names: Vec<_> = self.running.values().map(|(name, _)| *name).collect();
        names.join(" ")
    }

    fn print_logs(&self) {
        for (id, (name, server)) in &self.running {
            eprintln!("--- server {id} ({name})\n{}---", server.stderr());
        }
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_logs();
        }
    }
}
