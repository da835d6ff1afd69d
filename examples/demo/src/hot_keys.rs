//! Two stores of the example `sharded-kv` get the same skewed load and the same faults. One has fixed
//! ranges, and the other one the policy `auto-shard`.

use std::collections::BTreeMap;

use folkmoot_e2e::{Cli, Cluster, Process, wait_until};
use serde::Deserialize;

use crate::map::Map;
use crate::{Row, log, row};

const WORKERS: usize = 6;
const RANGES: usize = 12;

// All times are seconds of the load.
const REPORT_EVERY: usize = 5;
const MOVE_EVERY: usize = 45;
const KILL_WORKER: usize = 65;
const KILL_LEADER: usize = 100;
const RESTART_SERVER: usize = KILL_LEADER + REPORT_EVERY;
const END: usize = 3 * MOVE_EVERY;

pub(crate) fn run(cluster: &mut Cluster) -> Vec<Row> {
    let cli = cluster.cli();
    let limits = format!("--min-partitions {RANGES} --max-partitions 96");
    // By default, no range merges in its first minute. And this load is steadier than a random one.
    let config = r#"{"merge_after_ms":20000,"noise":2,"reports":1}"#;
    let groups = [
        ("fixed", "sticky-balanced".to_owned()),
        ("auto", format!("auto-shard --config {config} {limits}")),
    ];
    let groups = groups.map(|(group, policy)| (group, start_group(&cli, group, &policy)));
    let mut stores = groups.map(|(group, workers)| Store::load(&cli, group, workers));
    log("eight of a thousand keys get 60 % of the requests");
    log(
        "the imbalance is how far the busiest worker is above the mean, as the clients count answers",
    );
    println!("\n{:8}{:40}auto-shard", "", "fixed ranges");
    let headings = format!("{:40}", "answers/s  imbalance");
    println!("  time  {headings}{headings}ranges");
    let mut leader = 0;
    for seconds in (REPORT_EVERY..=END).step_by(REPORT_EVERY) {
        let [Some(fixed), Some(auto)] = stores.each_mut().map(|store| store.measure(seconds))
        else {
            break;
        };
        let ranges = map(&cli, "auto").partitions.len();
        println!("{seconds:4} s  {fixed:40}{auto:40}{ranges:6}");
        let event = match seconds {
            KILL_WORKER => {
                for store in &mut stores {
                    store.workers.pop().expect("a worker").kill();
                }
                format!("killed w{WORKERS} of both stores")
            }
            KILL_LEADER => {
                leader = cluster.leader_of(3);
                cluster.kill(leader);
                format!("killed server {leader}, the leader")
            }
            RESTART_SERVER => {
                cluster.start_server(leader);
                format!("restarted server {leader}")
            }
            ..END if seconds.is_multiple_of(MOVE_EVERY) => "eight other keys become hot".to_owned(),
            _ => continue,
        };
        println!("        -- {event}");
    }
    println!("\n{}", cli.text(&["partition", "map", "auto"]));
    let [without, with] = stores.each_ref().map(Store::mean_imbalance);
    let [fixed, auto] = stores;
    vec![
        fixed.finish("values in fixed ranges"),
        auto.finish("values in ranges that split and merge"),
        origins(&cli.ask(&["partition", "map", "auto"])),
        row(
            "mean imbalance: fixed ranges, then auto-shard",
            format!("{without:.0} %, then {with:.0} %"),
            with < without,
        ),
    ]
}

/// Checks that the values have gone through both splits and merges.
fn origins(map: &serde_json::Value) -> Row {
    let [split, merged] = [1, 2].map(|former| {
        let ranges = map["ranges"].as_array().into_iter().flatten();
        let origins = ranges.filter_map(|range| range["origin"]["from"].as_array());
        origins.filter(|from| from.len() == former).count()
    });
    let result = format!("{split} and {merged}");
    row(
        "ranges from splits, and from merges",
        result,
        split > 0 && merged > 0,
    )
}

fn map(cli: &Cli, group: &str) -> Map {
    serde_json::from_value(cli.ask(&["partition", "map", group])).expect("a partition map")
}

fn sharded_kv(cli: &Cli, arguments: &str) -> Process {
    Process::start(&mut cli.command_of("sharded-kv", &Vec::from_iter(arguments.split(' '))))
}

/// Starts the workers of a group, and returns them when they own its ranges.
fn start_group(cli: &Cli, group: &str, policy: &str) -> Vec<Process> {
    log(&format!("starting {WORKERS} workers in the group {group}"));
    let workers = Vec::from_iter((1..=WORKERS).map(|number| {
        // The last worker is killed. The sessions of the others must survive an election.
        let timeout = if number == WORKERS { 3 } else { 15 };
        let options = format!("--id w{number} --root /{group} --session-timeout {timeout}");
        let worker = sharded_kv(cli, &format!("worker --group {group} {options}"));
        worker.line("a worker that serves", |line| line.ends_with(" serves"));
        worker
    }));
    let create =
        format!("partition create {group} --ranges {RANGES} --offline-delay 0 --policy {policy}");
    log(&format!("folkmoot {create}"));
    cli.run_ok(&Vec::from_iter(create.split(' ')));
    wait_until(
        "an owner of every range",
        || map(cli, group).is_settled().then_some(()),
        || cli.text(&["partition", "map", group]),
    );
    workers
}

/// A line of `sharded-kv load`.
#[derive(Deserialize)]
struct Report {
    seconds: usize,
    answers: BTreeMap<String, usize>,
}

/// A store under load.
struct Store {
    workers: Vec<Process>,
    load: Process,
    /// One percentage for each report with answers.
    imbalances: Vec<f64>,
}

impl Store {
    fn load(cli: &Cli, group: &str, workers: Vec<Process>) -> Self {
        let load = format!("load --group {group} --seconds {END} --move-every {MOVE_EVERY}");
        Self {
            workers,
            load: sharded_kv(cli, &load),
            imbalances: Vec::new(),
        }
    }

    /// Waits for a report, and returns its columns. Returns `None` if the load has ended without it.
    fn measure(&mut self, seconds: usize) -> Option<String> {
        let look = || {
            let (has_ended, output) = (self.load.has_ended(), self.load.stdout());
            let mut reports = output.lines().flat_map(serde_json::from_str::<Report>);
            let report = reports.find(|report| report.seconds == seconds);
            (report.is_some() || has_ended).then_some(report)
        };
        let answers = wait_until("a report of the load", look, String::new)?.answers;
        let Some(most) = answers.values().max() else {
            return Some(format!("{:9}", 0));
        };
        let all: usize = answers.values().sum();
        // A worker without any answer counts too.
        let above = (100 * most * self.workers.len() / all).saturating_sub(100);
        self.imbalances.push(above as f64);
        let bar = "█".repeat(above.div_ceil(10).min(20));
        Some(format!("{:9}  {above:3} % {bar}", all / REPORT_EVERY))
    }

    fn mean_imbalance(&self) -> f64 {
        self.imbalances.iter().sum::<f64>() / self.imbalances.len() as f64
    }

    /// Waits until the load has read all its keys back.
    fn finish(self, check: &'static str) -> Row {
        let ran = self
            .load
            .end_within(std::time::Duration::from_secs(END as u64));
        match ran.code {
            Some(0) => row(check, ran.stdout.lines().last().unwrap_or_default(), true),
            _ => row(check, ran.stderr.trim(), false),
        }
    }
}
