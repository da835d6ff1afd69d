//! Writes during a backup, and during the replacement of a server. Only Folkmoot is measured, on a
//! cluster of its own. Its commands block this thread, so `folkmoot bench` sends the writes.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use folkmoot_e2e::{Cluster, Process, Signal, wait_until};

use crate::report::Figure;
use crate::servers::{SERVERS, directory};

/// The time limit of each step. Loading many nodes takes minutes.
const LONGEST: Duration = Duration::from_secs(1200);
const WRITE: &str = "write --clients 4";

pub(crate) fn backup(
    disk: &Path,
    nodes: usize,
    backups: u32,
    window_seconds: u64,
) -> Result<Vec<Figure>> {
    let cluster = loaded(disk, nodes)?;
    let file = |round| format!("{}/{round}.backup", cluster.folder().display());
    let mut figures = Vec::new();
    for round in 0..backups {
        let (before, _) = latencies(bench(
            &cluster,
            &format!("{WRITE} --seconds {window_seconds}"),
        ))?;
        let (mut writing, began) = (writers(&cluster), Instant::now());
        let creating = cluster.cli().start(&["backup", "create", &file(round)]);
        let _ = creating.end_within(LONGEST).succeeded();
        figures.push((
            "duration of `backup create`, s",
            began.elapsed().as_secs_f64(),
        ));
        writing.signal(Signal::TERM);
        let (p99, longest) = latencies(writing)?;
        figures.push(("p99 of writes during a backup, ratio", p99 / before));
        figures.push(("longest write during a backup, ms", longest));
    }
    for round in 0..backups {
        let began = Instant::now();
        let _restored = Cluster::restore_in(directory(disk)?, SERVERS, &file(round));
        figures.push(("duration of `restore`, s", began.elapsed().as_secs_f64()));
    }
    Ok(figures)
}

pub(crate) fn replacement(disk: &Path, nodes: usize, window_seconds: u64) -> Result<Vec<Figure>> {
    let mut cluster = loaded(disk, nodes)?;
    let failed = cluster.leader() % SERVERS as u64 + 1;
    cluster.kill(failed);
    let (_, before) = latencies(bench(
        &cluster,
        &format!("{WRITE} --seconds {window_seconds}"),
    ))?;
    let (mut writing, began) = (writers(&cluster), Instant::now());
    let added = cluster.add_server(&["cluster", "replace", &failed.to_string()]);
    let added = cluster.process(added);
    added.note_within(LONGEST, "its vote", |line| line.contains("is now: voter"));
    let seconds = began.elapsed().as_secs_f64();
    writing.signal(Signal::TERM);
    let (_, longest) = latencies(writing)?;
    Ok(vec![
        ("replacement of a failed server, s", seconds),
        ("longest write during the replacement, ms", longest),
        ("longest write before the replacement, ms", before),
    ])
}

/// Starts a cluster, and creates the nodes.
fn loaded(disk: &Path, nodes: usize) -> Result<Cluster> {
    let cluster = Cluster::init_in(directory(disk)?, SERVERS, &[]).start_all();
    let load = format!("load --clients 8 --pipeline 64 --value-size 100 --nodes {nodes}");
    let report = bench(&cluster, &load).end_within(LONGEST).succeeded();
    ensure!(report.json()["operations"] == nodes, "{report}");
    cluster.wait_for_agreement();
    Ok(cluster)
}

/// Starts the clients, and waits until they write. From then on, a signal makes them report.
fn writers(cluster: &Cluster) -> Process {
    let options = format!("{WRITE} --seconds {}", LONGEST.as_secs());
    let writers = bench(cluster, &options);
    let node = format!("/bench-{}/0", writers.id());
    let has_written = || {
        let stat = cluster.cli().run(&["stat", &node]);
        (stat.code == Some(0) && stat.json()["version"] != 0).then_some(())
    };
    wait_until("a write", has_written, || writers.stderr());
    writers
}

/// Starts `folkmoot bench` with clients on the leader.
fn bench(cluster: &Cluster, options: &str) -> Process {
    let arguments: Vec<_> = ["bench"].into_iter().chain(options.split(' ')).collect();
    cluster.cli_of(cluster.leader()).start(&arguments)
}

/// Waits for the writers, and returns their p99 and their longest latency in milliseconds.
fn latencies(writers: Process) -> Result<(f64, f64)> {
    let report = writers.end().succeeded().json();
    ensure!(report["errors"] == 0, "{}", report["first_error"]);
    let millis = |name| Some(report["latency"][name].as_f64()? / 1000.0);
    millis("p99")
        .zip(millis("max"))
        .context("nothing was written")
}
