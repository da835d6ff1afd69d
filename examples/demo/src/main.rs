//! `cargo xtask demo`: workers compete for a lock and own partitions, while servers and workers
//! fail. All of them are real processes. The demo ends with a table of checks.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "failures end the demo"
)]

mod hot_keys;
mod lock;
mod lock_worker;
mod map;
mod observations;
mod ownership;
mod partition_worker;
mod partitions;
mod workers;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use folkmoot_e2e::Cluster;

/// Run three servers on loopback, workers that compete for a lock and own partitions, and faults.
#[derive(Parser)]
#[command(bin_name = "cargo xtask demo", args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Number of workers that compete for the lock.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(3..=16))]
    workers: u8,
}

#[derive(Subcommand)]
enum Command {
    /// Show only partitions, in detail: twelve workers in three zones own 96 of them, which move
    /// after faults and changes.
    Partitions,
    /// Show two stores under the same skewed load: one with fixed ranges, and one whose ranges split and
    /// merge. This takes about two minutes.
    HotKeys,
    /// Run a worker that competes for the lock.
    #[command(hide = true)]
    LockWorker(lock_worker::Arguments),
    /// Run a worker that owns partitions.
    #[command(hide = true)]
    PartitionWorker(partition_worker::Arguments),
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let worker = match arguments.command {
        None => return demonstrate(|cluster| run_all(cluster, arguments.workers)),
        Some(Command::Partitions) => return demonstrate(partitions::run),
        Some(Command::HotKeys) => return demonstrate(hot_keys::run),
        Some(Command::LockWorker(arguments)) => lock_worker::run(&arguments),
        Some(Command::PartitionWorker(arguments)) => partition_worker::run(&arguments),
    };
    match worker {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Starts a cluster, runs the demo on it, and prints the checks.
fn demonstrate(demo: impl FnOnce(&mut Cluster) -> Vec<Row>) -> ExitCode {
    let began = now();
    if let Some(program) = std::env::var_os("FOLKMOOT_PROGRAM") {
        log(&format!("using {}", program.display()));
        folkmoot_e2e::use_folkmoot(program.as_ref());
    }
    log("starting three servers on loopback, with their own CA");
    let cluster = Cluster::init(3);
    cluster.serve_http("anonymous = 'client'");
    let mut cluster = cluster.start_all();
    // The demo kills the leader, so a follower's page is the better one to watch.
    let follower = cluster.leader_of(3) % 3 + 1;
    log(&format!(
        "watch the dashboard at {}/",
        cluster.url(follower)
    ));
    let rows = demo(&mut cluster);
    println!("\n{}", table(&rows));
    let passed = rows.iter().all(|row| row.passed);
    let (verdict, code) = match passed {
        true => ("all checks passed", ExitCode::SUCCESS),
        false => ("some checks FAILED", ExitCode::FAILURE),
    };
    println!("{verdict} in {:.0} s", (now() - began).as_secs_f64());
    code
}

/// Demonstrates a lock, and then a small partition map on the same cluster.
fn run_all(cluster: &mut Cluster, workers: u8) -> Vec<Row> {
    let mut rows = lock::run(cluster, workers);
    rows.extend(partitions::run_short(cluster));
    rows
}

/// A check in the final table.
struct Row {
    check: &'static str,
    result: String,
    passed: bool,
}

fn row(check: &'static str, result: impl ToString, passed: bool) -> Row {
    Row {
        check,
        result: result.to_string(),
        passed,
    }
}

fn table(rows: &[Row]) -> comfy_table::Table {
    let mut table = comfy_table::Table::new();
    table
        .load_style(comfy_table::presets::UTF8_FULL_CONDENSED)
        .set_header(["check", "result", "passed"]);
    for row in rows {
        let passed = if row.passed { "yes" } else { "NO" };
        table.add_row([row.check, &row.result, passed]);
    }
    table
}

/// Prints a line with the time since the start of the demo.
fn log(text: &str) {
    static BEGAN: std::sync::OnceLock<Duration> = std::sync::OnceLock::new();
    let began = *BEGAN.get_or_init(now);
    println!("[{:6.2} s] {text}", (now() - began).as_secs_f64());
}

/// Returns the time on a clock that all processes of this machine share.
fn now() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    Duration::try_from(time).expect("a clock that started at 0")
}
