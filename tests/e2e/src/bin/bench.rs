//! `cargo xtask bench`: measures three servers with fsync on and clients connected to the leader,
//! and prints ratios within the run. The targets are not tests, since machines differ.

#![allow(clippy::expect_used, reason = "failures end the benchmark")]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Parser;
use comfy_table::{Table, presets};
use folkmoot_e2e::{Cluster, Process, Signal, Usage};
use serde::Deserialize;
use tempfile::TempDir;

/// Measure three servers with fsync on, and print ratios within the run.
#[derive(Parser)]
#[command(bin_name = "cargo xtask bench")]
struct Arguments {
    /// Duration of each measurement in seconds.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Number of nodes for measuring memory, a restart, a backup and a replacement; 0 skips these
    /// measurements.
    #[arg(long, default_value_t = 1_000_000)]
    nodes: u64,
    /// Directory for the data of the servers, on the disk to measure. [default: the directory of
    /// this program]
    #[arg(long)]
    directory: Option<PathBuf>,
}

/// The fields used here of the output of `folkmoot bench --output json`.
#[derive(Deserialize)]
struct Measured {
    operations: u64,
    errors: u64,
    first_error: Option<String>,
    per_second: f64,
    latency: Option<Latency>,
    processes: Vec<Used>,
    replan: Option<Disturbed>,
    beside: Option<Disturbed>,
}

impl Measured {
    fn latency(&self) -> &Latency {
        self.latency.as_ref().expect("a successful operation")
    }
}

/// The same workload during a disturbance.
#[derive(Deserialize)]
struct Disturbed {
    p99_ratio: f64,
}

#[derive(Deserialize)]
struct Latency {
    p50: u64,
    p99: u64,
    max: u64,
}

/// The use of the machine by a server during a measurement.
#[derive(Deserialize)]
struct Used {
    cores: f64,
    written_bytes: u64,
    resident_bytes: u64,
}

/// The time limit for a measurement. Loading many nodes takes minutes.
const LONGEST: Duration = Duration::from_secs(1200);
/// The maximum number of runs until log segments are recycled. Needing more is a defect.
const RECYCLING_RUNS_MAX: usize = 20;
/// The load during a backup and a replacement.
const WRITERS: [&str; 2] = ["--clients", "4"];
/// The number of backups, whose median is reported: the p99 of one run varies as much as its target
/// permits.
const BACKUP_ROUNDS: usize = 5;
/// The number of clients of an observer, each with a connection of its own.
const OBSERVER_CLIENTS: &str = "2000";

fn main() {
    let arguments = Arguments::parse();
    let program = std::env::current_exe().expect("the path of this program");
    let directory = arguments.directory.unwrap_or_else(|| {
        let directory = program.parent();
        directory.expect("a program in a directory").to_path_buf()
    });
    let mut bench = Bench::begin(directory, arguments.seconds);
    bench.replanning();
    // Continue with a new cluster: the map of 100,000 partitions would distort the next results.
    bench.cluster = start_cluster(&bench.directory);
    bench.throughput();
    bench.neighbours();
    bench.disk_bytes();
    if arguments.nodes > 0 {
        bench.memory(arguments.nodes);
        bench.backup();
        bench.replacement();
    }
    bench.cluster = start_cluster(&bench.directory);
    bench.observer();
    println!("{}\n{}", bench.figures, bench.ratios);
    println!(
        "Rates on small machines vary by a quarter from hour to hour: compare ratios, not rates."
    );
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    *values.get(values.len() / 2).expect("a value")
}

fn folder_in(directory: &Path) -> TempDir {
    let folder = tempfile::Builder::new()
        .prefix("folkmoot-bench-")
        .tempdir_in(directory);
    folder.expect("a directory")
}

fn start_cluster(directory: &Path) -> Cluster {
    let cluster = Cluster::init_in(folder_in(directory), 3, &[]).start_all();
    cluster.cli().install_standard_plugins();
    cluster.cli().install("policies/sticky-balanced");
    cluster
}

struct Bench {
    directory: PathBuf,
    seconds: String,
    cluster: Cluster,
    figures: Table,
    ratios: Table,
}

impl Bench {
    fn begin(directory: PathBuf, seconds: u64) -> Self {
        let table = |header: &[&str]| {
            let mut table = Table::new();
            table
                .load_preset(presets::UTF8_FULL_CONDENSED)
                .set_header(header);
            table
        };
        Self {
            seconds: seconds.to_string(),
            cluster: start_cluster(&directory),
            directory,
            figures: table(&[
                "workload",
                "operations/s",
                "p50 µs",
                "p99 µs",
                "servers' cores",
            ]),
            ratios: table(&["ratio", "measured", "target"]),
        }
    }

    /// Measures writes next to a map of 100,000 partitions while its group loses members.
    fn replanning(&mut self) {
        let rates = [
            (
                "4",
                "p99 of writes, 1 of 1,000 members lost : before",
                "≤ 2",
            ),
            ("1", "p99 of writes, 1 member lost per second : before", ""),
        ];
        for (every, ratio, target) in rates {
            let options = ["--clients", "8", "--loss-every", every];
            let replan = self.measure("replan", &options).replan;
            self.ratio(ratio, replan.expect("the field `replan`").p99_ratio, target);
        }
    }

    fn throughput(&mut self) {
        let directory = self.directory.to_string_lossy().into_owned();
        let disk = self.measure("disk", &["--directory", &directory]);
        let alone = self.measure("write", &[]);
        let wide = self.measure("write", &["--clients", "64"]);
        let many = self.measure("write", &["--clients", "64", "--pipeline", "16"]);
        let plain = self.measure("write", &["--clients", "64", "--pipeline", "4"]);
        let counter = self.measure("counter", &["--clients", "64", "--pipeline", "4"]);
        let lock = self.measure("lock", &["--clients", "64"]);
        let read = self.measure("read", &["--clients", "64", "--pipeline", "4"]);
        let p50 = |measured: &Measured| measured.latency().p50 as f64;
        let mut rates = |name, dividend: &Measured, divisor: &Measured, target| {
            self.ratio(name, dividend.per_second / divisor.per_second, target);
        };
        rates("writes, 64 × 16 : 1 × 1", &many, &alone, "≥ 40");
        rates("writes, 64 × 1 : 1 × 1", &wide, &alone, "");
        rates(
            "lock pairs of 64 contenders : writes at 1 × 1",
            &lock,
            &alone,
            "≥ 0.65",
        );
        rates(
            "counter, 64 × 4 : writes, 64 × 4",
            &counter,
            &plain,
            "≥ 0.5",
        );
        rates("local reads : writes, 64 × 4", &read, &plain, "");
        self.ratio(
            "p50 of a write at 1 × 1 : of an fdatasync",
            p50(&alone) / p50(&disk),
            "≤ 4",
        );
    }

    /// Measures the calls of a mount while those of another one use up their budget.
    fn neighbours(&mut self) {
        let cli = self.cluster.cli();
        cli.install("for-tests/hostile");
        cli.run_ok(&["mount", "add", "/busy", "hostile"]);
        let busy = [
            ("use their fuel", "work", r#"{"steps": 1300000}"#),
            ("copy for some ms", "copies", r#"{"count": 40}"#),
            ("exceed their fuel", "spin", "{}"),
        ];
        for (what, operation, payload) in busy {
            let options = ["--clients", "8", "--beside", "/busy", operation, payload];
            let beside = self.measure("counter", &options).beside;
            self.ratio(
                &format!("p99 of calls, beside a mount whose calls {what} : alone"),
                beside.expect("the field `beside`").p99_ratio,
                "≤ 2",
            );
        }
    }

    /// Measures the bytes written to disk for each write. A new log segment is zeroed once, which
    /// costs as much as filling it; after that, segments are recycled. That is the normal state of
    /// a cluster, so the measurement is repeated until no server has created a new segment.
    fn disk_bytes(&mut self) {
        let options = ["--clients", "8", "--pipeline", "32"];
        for _ in 0..RECYCLING_RUNS_MAX {
            let files = self.log_files();
            let measured = self.measure("write", &options);
            if self.log_files() == files {
                let written = measured.processes.iter().map(|usage| usage.written_bytes);
                let written: u64 = written.sum();
                self.ratio(
                    "bytes to disk per write of 128 B, 8 × 32, three servers",
                    written as f64 / measured.operations.max(1) as f64,
                    "≤ 750",
                );
                return;
            }
        }
        panic!("the log still created new segments after {RECYCLING_RUNS_MAX} runs")
    }

    /// Returns the number of log files of all servers.
    fn log_files(&self) -> usize {
        let files = (1..=3).map(|server| {
            let files = std::fs::read_dir(self.cluster.data(server).join("log"));
            files.expect("a log").count()
        });
        files.sum()
    }

    fn memory(&mut self, nodes: u64) {
        let count = nodes.to_string();
        let options = "--clients 8 --pipeline 64 --value-size 100 --nodes";
        let options: Vec<_> = options.split(' ').chain([count.as_str()]).collect();
        let loaded = self.measure("load", &options);
        assert_eq!(loaded.operations, nodes, "created nodes");
        let mebibytes = |bytes: u64| bytes as f64 / (1024.0 * 1024.0);
        let resident = loaded.processes.iter().map(|usage| usage.resident_bytes);
        self.ratio(
            &format!("MiB resident after loading {nodes} nodes of 100 B (largest server)"),
            mebibytes(resident.max().unwrap_or(0)),
            "≤ 350 for 1,000,000",
        );
        let (zxid, _) = self.cluster.wait_for_agreement();
        let leader = self.cluster.leader();
        let follower = (1..=3).find(|server| *server != leader).unwrap_or(1);
        self.cluster.kill(follower);
        let began = Instant::now();
        self.cluster.start_server(follower);
        self.cluster.wait_for("the restarted server", |statuses| {
            let back = statuses.iter().find(|status| status.server == follower)?;
            (back.applied_zxid >= zxid).then_some(())
        });
        self.ratio(
            "seconds from a start after kill -9 until the server has caught up",
            began.elapsed().as_secs_f64(),
            "≤ 3",
        );
        let resident = Usage::of(self.cluster.process(follower).id()).resident;
        self.ratio(
            "MiB resident after that restart",
            mebibytes(resident),
            "≤ 350 for 1,000,000",
        );
    }

    /// Measures writes from the beginning to the end of backups, and the restore of the last one.
    fn backup(&mut self) {
        let cli = self.cluster.cli();
        let mut name = String::new();
        let mut rounds = Vec::new();
        for round in 0..BACKUP_ROUNDS {
            let file = self.cluster.folder().join(format!("{round}.backup"));
            name = file.to_string_lossy().into_owned();
            let before = self.measure("write", &WRITERS);
            let (during, took) = self.writes_during("write, during a backup", |_| {
                let creating = cli.start(&["backup", "create", &name]);
                let _ = creating.end_within(LONGEST).succeeded();
            });
            rounds.push([
                during.latency().p99 as f64 / before.latency().p99 as f64,
                during.latency().max as f64 / 1000.0,
                took.as_secs_f64(),
            ]);
        }
        let figures = [
            ("p99 of writes, during `backup create` : before", "≤ 1.5"),
            ("ms of the longest write during `backup create`", ""),
            ("seconds for `backup create`", ""),
        ];
        for (place, (figure, target)) in figures.into_iter().enumerate() {
            let values = rounds.iter().filter_map(|round| round.get(place).copied());
            self.ratio(figure, median(values.collect()), target);
        }
        let began = Instant::now();
        let _restored = Cluster::restore_in(folder_in(&self.directory), 3, &name);
        self.ratio(
            "seconds for `restore` to three servers",
            began.elapsed().as_secs_f64(),
            "≤ 10 for 1,000,000",
        );
    }

    /// Measures writes while a new server takes the place of a failed one.
    fn replacement(&mut self) {
        let failed = self.cluster.leader() % 3 + 1;
        self.cluster.kill(failed);
        let before = self.measure("write", &WRITERS);
        let (during, took) = self.writes_during("write, during a replacement", |cluster| {
            let added = cluster.add_server(&["cluster", "replace", &failed.to_string()]);
            let votes = |line: &str| line.contains("is now: voter");
            cluster
                .process(added)
                .note_within(LONGEST, "its vote", votes);
        });
        self.ratio(
            "seconds until a new server votes in place of a failed one",
            took.as_secs_f64(),
            "≤ 60 for 1,000,000",
        );
        for (name, measured, target) in [
            ("ms of the longest write meanwhile", during, "≤ 50"),
            ("ms of the longest write before", before, ""),
        ] {
            self.ratio(name, measured.latency().max as f64 / 1000.0, target);
        }
    }

    /// Measures an observer with thousands of clients.
    fn observer(&mut self) {
        let observer = self.cluster.add_server(&["cluster", "add", "--observer"]);
        self.cluster.wait_for_agreement();
        let process = self.cluster.process(observer).id().to_string();
        for workload in ["read", "write"] {
            let bench = [
                "bench",
                workload,
                "--output",
                "json",
                "--seconds",
                &self.seconds,
            ];
            let clients = [
                "--clients",
                OBSERVER_CLIENTS,
                "--connections",
                OBSERVER_CLIENTS,
            ];
            let arguments = [&bench[..], &clients, &["--processes", &process]].concat();
            let bench = self.cluster.cli_of(observer).start(&arguments);
            let name = format!("{workload}, {OBSERVER_CLIENTS} clients of an observer");
            self.finish(&name, bench);
        }
    }

    /// Measures writes for as long as `work` takes, and returns that time too.
    fn writes_during(
        &mut self,
        name: &str,
        work: impl FnOnce(&mut Cluster),
    ) -> (Measured, Duration) {
        let mut writing = self.start("write", &WRITERS, &LONGEST.as_secs().to_string());
        let began = Instant::now();
        work(&mut self.cluster);
        let took = began.elapsed();
        writing.signal(Signal::TERM);
        (self.finish(name, writing), took)
    }

    /// Runs `folkmoot bench WORKLOAD …` against the leader, and adds a row to the figures.
    fn measure(&mut self, workload: &str, options: &[&str]) -> Measured {
        let running = self.cluster.statuses().into_iter();
        let processes: Vec<_> = running
            .map(|status| self.cluster.process(status.server).id().to_string())
            .collect();
        let processes = processes.join(",");
        let name = format!("{workload} {}", options.join(" ").replace("--", ""));
        let options = [&["--processes", &processes], options].concat();
        let bench = self.start(workload, &options, &self.seconds);
        self.finish(&name, bench)
    }

    /// Starts `folkmoot bench WORKLOAD …` against the leader.
    fn start(&self, workload: &str, options: &[&str], seconds: &str) -> Process {
        let common = ["bench", workload, "--output", "json", "--seconds", seconds];
        let cli = self.cluster.cli_of(self.cluster.leader());
        Process::start(&mut cli.command(&[&common, options].concat()))
    }

    /// Waits for a measurement, and adds a row to the figures.
    fn finish(&mut self, name: &str, bench: Process) -> Measured {
        eprintln!("measuring {name}");
        let measured = bench.end_within(LONGEST).succeeded().json();
        let measured: Measured = serde_json::from_value(measured).expect("a measurement");
        if let Some(error) = &measured.first_error {
            panic!(
                "{} operations of {name} failed; the first: {error}",
                measured.errors
            );
        }
        let latency = |pick: fn(&Latency) -> u64| {
            let latency = measured.latency.as_ref();
            latency.map_or_else(String::new, |latency| pick(latency).to_string())
        };
        let cores = measured.processes.iter().map(|usage| usage.cores);
        let cores = cores.reduce(|sum, cores| sum + cores);
        self.figures.add_row([
            name.to_owned(),
            format!("{:.0}", measured.per_second),
            latency(|latency| latency.p50),
            latency(|latency| latency.p99),
            cores.map_or_else(String::new, |cores| format!("{cores:.2}")),
        ]);
        measured
    }

    fn ratio(&mut self, name: &str, measured: f64, target: &str) {
        eprintln!("{name}: {measured:.2} {target}");
        self.ratios
            .add_row([name, &format!("{measured:.2}"), target]);
    }
}
