//! Counts packets, sleeps and system calls. Unlike times, these hold on a noisy machine.

use std::collections::HashMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use folkmoot_bench::Workload;
use procfs_core::FromRead as _;
use procfs_core::process::{Schedstat, Status};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::time::sleep;

use crate::clients::{Dial, close};
use crate::generators::Share;
use crate::load::{clients_for, endpoints_for};
use crate::report::{Figure, Report, table};
use crate::servers::Servers;
use crate::tables::{compared, rows};

/// The page leaves this out, because the loads and the idle cluster have figures for CPU.
pub(crate) const CPU: &str = "server CPU per operation while counting, µs";
const FIGURES: [&str; 4] = [
    "packets per operation",
    "sleeps of server threads per operation",
    "system calls of servers per operation",
    CPU,
];
/// The tracepoints for a sent packet and for a system call. The counters of the network interface would
/// include the other clusters.
const EVENTS: [&str; 2] = ["net:net_dev_queue", "raw_syscalls:sys_enter"];
pub(crate) const UNAVAILABLE: &str =
    "not available: counting needs `perf`, `/proc` and the permission to trace";
const WINDOW: Duration = Duration::from_secs(2);

/// An operation. Unless that is idleness, it has a workload, a number of clients, and whether these
/// use only the leader.
#[derive(Clone, Copy)]
pub(crate) struct Case(pub(crate) &'static str, Option<(Workload, usize, bool)>);

#[rustfmt::skip]
pub(crate) const CASES: [Case; 5] = [
    Case("write at the leader", Some((Workload::Write, 1, true))),
    Case("write at a follower", Some((Workload::Write, 1, false))),
    Case("write among 64 clients", Some((Workload::Write, 64, false))),
    Case("local read at a follower", Some((Workload::LocalRead, 1, false))),
    Case("second without clients", None),
];

pub(crate) fn is_case(task: &str) -> bool {
    CASES.iter().any(|case| case.0 == task)
}

impl Case {
    pub(crate) async fn measure<C: Dial>(self, cluster: &mut dyn Servers) -> Result<Vec<Figure>> {
        let servers = cluster.processes();
        let Some((workload, clients, on_leader)) = self.1 else {
            // The servers finish the work for the last clients.
            sleep(WINDOW / 2).await;
            let idle = async {
                let began = Instant::now();
                sleep(2 * WINDOW).await;
                Ok(began.elapsed().as_secs_f64())
            };
            return count(&servers, idle).await;
        };
        let endpoints = endpoints_for(cluster, on_leader);
        let clients = clients_for::<C>(&endpoints, workload, (clients, 1), Share::ALL).await?;
        let work = async {
            let running = clients.start(workload);
            sleep(WINDOW).await;
            let measured = running.finish().await;
            if let Some(error) = measured.first_error {
                bail!("{error}");
            }
            Ok(measured.operations as f64)
        };
        let figures = count(&servers, work).await;
        close(&clients.connections).await;
        figures
    }
}

/// Counts during `work`, which returns its number of operations. An unavailable counter gives NaN.
async fn count(servers: &[u32], work: impl Future<Output = Result<f64>>) -> Result<Vec<Figure>> {
    // `perf` is slow to start and to end. The servers' one runs within the other, because they never rest.
    let for_clients = attach(&[std::process::id()]).await;
    let for_servers = attach(servers).await;
    let before = threads(servers);
    let operations = work.await?;
    let after = threads(servers);
    let [packets, calls] = detach(for_servers).await;
    let [client_packets, _] = detach(for_clients).await;
    let [sleeps, nanos] = [0, 1].map(|at| {
        let earlier = |thread: &PathBuf| before.get(thread).map_or(0.0, |then| then[at]);
        let added = after.iter().map(|(thread, now)| now[at] - earlier(thread));
        added.reduce(|sum, one| sum + one).unwrap_or(f64::NAN)
    });
    let sums = [packets + client_packets, sleeps, calls, nanos / 1000.0];
    let values = sums.map(|sum| sum / operations);
    Ok(FIGURES.into_iter().zip(values).collect())
}

/// Returns the voluntary context switches and the CPU nanoseconds of each thread.
fn threads(processes: &[u32]) -> HashMap<PathBuf, [f64; 2]> {
    let list = |id: &u32| std::fs::read_dir(format!("/proc/{id}/task")).ok();
    let entries = processes.iter().filter_map(list).flatten().flatten();
    let counted = entries.filter_map(|entry| {
        let thread = entry.path();
        let time = Schedstat::from_file(thread.join("schedstat"));
        let nanos = time.map_or(f64::NAN, |time| time.sum_exec_runtime as f64);
        let status = Status::from_file(thread.join("status")).ok()?;
        Some((thread, [status.voluntary_ctxt_switches? as f64, nanos]))
    });
    counted.collect()
}

/// Starts `perf`, which counts as long as its `cat` runs. The echo shows that it has begun.
async fn attach(processes: &[u32]) -> Option<Child> {
    let ids = Vec::from_iter(processes.iter().map(u32::to_string)).join(",");
    let mut perf = Command::new("perf")
        .args(["stat", "-x,", "-e", &EVENTS.join(",")])
        .args(["-p", &ids, "--", "cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .ok()?;
    perf.stdin.as_mut()?.write_all(b"\n").await.ok()?;
    perf.stdout.as_mut()?.read_u8().await.ok()?;
    Some(perf)
}

/// Ends `perf`, and returns the counts of the [`EVENTS`].
async fn detach(perf: Option<Child>) -> [f64; 2] {
    let Some(mut perf) = perf else {
        return [f64::NAN; 2];
    };
    drop(perf.stdin.take());
    let output = perf.wait_with_output().await;
    let text = output.map(|output| output.stderr).unwrap_or_default();
    EVENTS.map(|event| parse(&String::from_utf8_lossy(&text), event).unwrap_or(f64::NAN))
}

fn parse(output: &str, event: &str) -> Option<f64> {
    // Without permission, `perf` can append `:u` to the name, and miss the events in Linux.
    let name = format!(",,{event},");
    match output.lines().find_map(|line| line.split_once(&name))?.0 {
        // No thread has run.
        "<not counted>" => Some(0.0),
        number => number.parse().ok(),
    }
}

/// Returns a table for each counter, or nothing if the run has no counts.
pub(crate) fn tables(report: &Report) -> String {
    if !report.series.iter().any(|one| is_case(&one.0)) {
        return String::new();
    }
    let one = |figure: &str| {
        let found = rows(report, |row| row.figure == figure);
        if found.is_empty() {
            return table(&[figure], vec![vec![UNAVAILABLE.to_owned()]]);
        }
        compared(Some(figure), &found)
    };
    let [counters @ .., _cpu] = FIGURES;
    counters.map(one).concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_counter_is_not_zero() {
        let output = "301,,a,2165,100.00,,\n<not counted>,,b,0,100.00,,\n\
                      <not supported>,,c,0,100.00,,\n0,,d:u,2165,100.00,,\n";
        let counts = ["a", "b", "c", "d"].map(|event| parse(output, event));
        assert_eq!(counts, [Some(301.0), Some(0.0), None, None]);

        let mut report = Report::default();
        let figures = FIGURES.into_iter().zip([f64::NAN, 28.0, f64::NAN, 700.0]);
        report.add(CASES[0].0, "Folkmoot", figures);
        let text = tables(&report);
        assert!(text.contains("| write at the leader | 28 |"));
        assert_eq!(text.matches("not available").count(), 2);
    }
}
