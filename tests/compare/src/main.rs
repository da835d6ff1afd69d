//! `cargo xtask compare`: measures Folkmoot, ZooKeeper and etcd beside each other, and updates the
//! figures in `docs/reference/performance.md`.

#![allow(
    clippy::indexing_slicing,
    reason = "a defect ends the comparison, and harms nobody"
)]

mod access;
mod answers;
mod arguments;
mod clients;
mod counts;
mod disks;
#[cfg(feature = "etcd")]
mod etcd;
mod generators;
mod holders;
mod instructions;
mod large_maps;
mod load;
mod maintenance;
mod monitor;
mod neighbours;
mod networks;
mod other;
mod overhead;
mod page;
mod released;
mod report;
mod rounds;
mod scale;
mod servers;
mod several_nodes;
mod situation;
mod skew;
mod storm;
mod tables;
mod variants;
mod verdict;
mod writers;
mod zones;
mod zookeeper;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser as _;
use folkmoot_e2e::links::{Links, Uplink};
use folkmoot_e2e::network::isolated;
use folkmoot_e2e::use_folkmoot;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};

use arguments::{Arguments, DISKS, INSTRUCTIONS, NETWORKS, SECONDS_MIN, SKEW, STORM, name};
use other::Program;

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    ensure!(
        arguments.seconds >= SECONDS_MIN || !arguments.updates_page() || arguments.trial,
        "the page needs --seconds {SECONDS_MIN} or more: for a shorter run, pass --only or --alone without --update"
    );
    ensure!(
        !arguments.has_networks() || (arguments.only.len() == 1 && !arguments.zones),
        "slow networks run alone: pass only {NETWORKS} to --only, and omit --zones"
    );
    if arguments.isolated {
        return run(&arguments, Some(&zones::create()?));
    }
    if arguments.zones || arguments.has_networks() {
        let probe = isolated()
            .args(["ip", "tuntap", "add", "mode", "tun"])
            .output();
        ensure!(
            probe.is_ok_and(|probe| probe.status.success()),
            "cannot create links between the servers: they need network namespaces, /dev/net/tun and `iproute2`"
        );
        let mut again = isolated();
        again.arg(std::env::current_exe()?).arg("--isolated");
        let status = again.args(std::env::args_os().skip(1)).status()?;
        ensure!(status.success(), "the run in network namespaces has failed");
        return Ok(());
    }
    run(&arguments, None)
}

fn run(arguments: &Arguments, links: Option<&Links>) -> Result<()> {
    folkmoot_bench::block_on(async {
        let mut terminated = signal(SignalKind::terminate())?;
        // Returning stops the servers, and deletes their data.
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => bail!("interrupted"),
            _ = terminated.recv() => bail!("terminated"),
            result = compare(arguments, links) => result,
        }
    })?
}

async fn compare(arguments: &Arguments, links: Option<&Links>) -> Result<()> {
    if let Some(program) = &arguments.folkmoot {
        use_folkmoot(program);
    }
    let this = std::env::current_exe()?;
    let disk = arguments.directory.as_deref().or(this.parent());
    let disk = disk.context("a program is in a directory")?;
    if let Some(links) = links {
        if arguments.has_networks() {
            return networks::compare(arguments, disk, links).await;
        }
        eprintln!("measuring between zones");
        links.shape_all(Uplink::with_round_trip(zones::ROUND_TRIP));
    }
    if let Some(requests) = arguments.answers {
        let program = Program::zookeeper(arguments.zookeeper.as_deref(), false)?;
        return answers::compare(program, disk, requests, arguments.seed);
    }
    if arguments.updates_page() {
        return page::update(arguments, disk).await;
    }
    if arguments.only.iter().any(|name| name == SKEW) {
        ensure!(
            arguments.only.len() == 1,
            "the simulation runs alone: pass only {SKEW} to --only"
        );
        return skew::simulate(arguments);
    }
    if arguments.only.iter().any(|name| name == DISKS) {
        ensure!(
            arguments.only.len() == 1,
            "slow disks run alone: pass only {DISKS} to --only"
        );
        return disks::compare(arguments, disk).await;
    }
    if arguments.only.iter().any(|name| name == INSTRUCTIONS) {
        ensure!(
            arguments.only.len() == 1,
            "instructions are counted alone: pass only {INSTRUCTIONS} to --only"
        );
        return instructions::compare(arguments, disk);
    }
    // Each of thousands of clients needs a socket, also in the servers.
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files)?;
    if arguments.only.iter().any(|name| name == STORM) {
        ensure!(
            arguments.only.len() == 1,
            "storms run alone: pass only {STORM} to --only"
        );
        return storm::compare(arguments, disk).await;
    }
    rounds::compare(arguments, disk).await
}
