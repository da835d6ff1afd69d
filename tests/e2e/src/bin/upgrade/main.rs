//! Upgrades three servers from the last release to the working tree, under load from old and new
//! clients, as `docs/operate/upgrade.md` describes it. The feature level is held at first, and all
//! servers go back once. If the working tree has no higher level, one server also goes back after the
//! hold. The cluster has an access document throughout. Then runs the release's tests of the Python
//! and Go clients.

mod http;
mod libraries;
mod load;
mod nodes;
mod rights;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use folkmoot_client::NodeKind;
use folkmoot_e2e::release::{self, RELEASE, RELEASE_LEVEL};
use folkmoot_e2e::{Cli, Cluster, Process, Ran, program, use_folkmoot, wait_until};
use folkmoot_proto::servers::FEATURE_LEVEL;
use serde_json::Value;

use crate::libraries::Libraries;
use crate::load::Load;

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
    /// `old`, `new`, or `held` for the new one that holds the feature level.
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

    fn start_server(&self, cluster: &mut Cluster, id: u64) {
        let mut logging = self.clone();
        let filter = "info,folkmoot_server::snapshots=debug";
        logging.cli = logging.cli.with("FOLKMOOT_LOG", filter);
        let config = format!("cluster/server-{id}/server.toml");
        cluster.adopt(id, logging.start(&["server", "--config", &config]));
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
    let libraries = Libraries::prepare()?;
    let old = match arguments.old {
        Some(old) => old.canonicalize().context("cannot find the old program")?,
        None => {
            println!("Building release {RELEASE}, which takes some minutes the first time");
            release::build(new.ancestors().nth(2).context("no target directory")?)?
        }
    };
    // The release writes the cluster's files, and reports the status of the servers.
    use_folkmoot(&old);
    let mut cluster = Cluster::init(3);
    cluster.serve_http("anonymous = 'client'");
    let [old, new] = [("old", old), ("new", new)].map(|(name, program)| Version {
        name,
        program: program.to_string_lossy().into_owned(),
        cli: cluster.cli(),
    });
    upgrade(&mut cluster, &old, &new).inspect_err(|_| cluster.print_logs())?;
    libraries.check(new.program.as_ref())
}

fn upgrade(cluster: &mut Cluster, old: &Version, new: &Version) -> Result<()> {
    let began = Instant::now();
    let report = |text: &str| println!("{:>4} s  {text}", began.elapsed().as_secs());
    report(&format!("Starting three servers of release {RELEASE}"));
    for id in 1..=3 {
        old.start_server(cluster, id);
    }
    let mut running = BTreeMap::from([1, 2, 3].map(|id| (id, old.name)));
    cluster.leader_of(3);
    // With the program of an earlier release, the holds below would not keep the way back open.
    await_level(old, RELEASE_LEVEL);
    let folder = cluster.folder();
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
    // The new command must do without the request that checks an upgrade.
    new.ask(&["mount", "upgrade", "/counter", "counter"])?;
    nodes::check(new)?;
    report("Starting old and new clients, which write, lock and watch");
    let load = Load::start([old, new], cluster)?;
    rights::apply(old, &folder)?;

    let holding = |version: &Version, name| Version {
        name,
        program: version.program.clone(),
        cli: version
            .cli
            .clone()
            .with("FOLKMOOT_FEATURE_LEVEL_MAX", RELEASE_LEVEL.to_string()),
    };
    let (held, back) = (holding(new, "held"), holding(old, "old"));
    let mut steps = vec![
        (1, &held, "Upgrading server 1"),
        (2, &held, "Upgrading server 2"),
        (3, &held, "Upgrading server 3"),
        (1, &back, "Taking server 1 back"),
        (2, &back, "Taking server 2 back"),
        (3, &back, "Taking server 3 back"),
        (1, &held, "Upgrading server 1 again"),
        (2, new, "Upgrading server 2 without a hold"),
        (3, new, "Upgrading server 3 without a hold"),
        (1, new, "Finalising the upgrade on server 1"),
        (2, new, "Restarting server 2 at the final level"),
    ];
    // Only a higher level ends the way back. Without one, the release must read all that the working
    // tree writes, even without a hold. This finds a change of a format that lacks its new level.
    if FEATURE_LEVEL == RELEASE_LEVEL {
        steps.extend([
            (3, old, "Taking server 3 back after the hold"),
            (3, new, "Upgrading server 3 for the last time"),
        ]);
    }
    for (id, version, step) in steps {
        report(step);
        version.insist(&["cluster", "upgrade-check"]);
        stop(cluster, id)?;
        // The server has to catch up with the entries of another version.
        load.await_progress()?;
        version.start_server(cluster, id);
        running.insert(id, version.name);
        // Each version leads the other one. The next server to stop is often the leader.
        for leader in [id, id % 3 + 1] {
            version.insist(&["cluster", "transfer", "--to", &leader.to_string()]);
            load.await_progress()?;
        }
        rights::check([old, new]).with_context(|| load.notes_of_holders())?;
        write_checkpoints(cluster)?;
        let (zxid, hash) = load.paused(|| cluster.wait_for_agreement());
        let can_go_back = running.values().any(|name| *name != new.name);
        let level = match can_go_back {
            true => RELEASE_LEVEL,
            false => FEATURE_LEVEL,
        };
        await_level(new, level);
        load.check_http()?;
        let versions = Vec::from_iter(running.values().copied()).join(" ");
        let requests = load.requests();
        report(&format!(
            "  servers {versions}: level {level}, hash {hash} at zxid {zxid}, after {requests} requests"
        ));
    }

    report("Changing the access document");
    rights::change(new, &folder)?;
    load.await_progress()?;
    rights::check([old, new]).with_context(|| load.notes_of_holders())?;

    report("Checking the writes, locks and watches");
    let summary = load.finish()?;
    cluster.wait_for_agreement();
    for id in 1..=3 {
        stop(cluster, id)?;
    }
    report(&format!("No request failed: {summary}"));
    Ok(())
}

/// Waits until all servers report this feature level. A level never falls, so one that has risen too
/// early fails here.
fn await_level(version: &Version, level: u32) {
    let status = || version.run(&["cluster", "status"]);
    let reached = || {
        let servers: [Value; 3] = serde_json::from_str(&status().stdout).ok()?;
        let has_level = |server: &Value| server.get("feature_level").is_some_and(|of| of == level);
        servers.iter().all(has_level).then_some(())
    };
    let what = format!("feature level {level} on all servers");
    wait_until(&what, reached, || status().to_string());
}

fn stop(cluster: &mut Cluster, id: u64) -> Result<()> {
    let ran = cluster.stop(id);
    ensure!(ran.code == Some(0), "server {id} failed: {ran}");
    Ok(())
}

/// Makes each server write a checkpoint, so that its next version has to read one.
fn write_checkpoints(cluster: &mut Cluster) -> Result<()> {
    let count = |server: &Process| server.stderr().matches("wrote a checkpoint").count();
    let before = [1, 2, 3].map(|id| (id, count(cluster.process(id))));
    let (runtime, session) = load::connect(&cluster.folder())?;
    for path in BALLAST {
        runtime.block_on(session.create(path, vec![0; 1_000_000], NodeKind::EPHEMERAL))?;
    }
    for (id, before) in before {
        let server = &*cluster.process(id);
        let written = || (count(server) > before).then_some(());
        wait_until("a checkpoint", written, || server.stderr());
    }
    Ok(runtime.block_on(session.close())?)
}
