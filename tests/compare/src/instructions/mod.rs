//! Counts the instructions of an operation in the leader, a follower and the client. Unlike times, these
//! show a change of a few percent on a noisy machine. They leave out the work of Linux.

mod callgrind;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use folkmoot_e2e::{Cluster, LOADING, Process, program, use_folkmoot};

use self::callgrind::{Count, Counter, STAGES, counted};
use crate::arguments::Arguments;
use crate::released;
use crate::report::Report;
use crate::servers::{IDS, Own, SERVERS, Servers as _, System, directory, wait_for_compilers};
use crate::tables::by_figure;

const CLIENT: &str = "counted-client";
/// The name of each counted process in the names of profiles, and its figure.
const ROLES: [(&str, &str); 3] = [
    ("leader", "instructions per operation in the leader"),
    ("follower", "instructions per operation in a follower"),
    ("client", "instructions per operation in the client"),
];
/// The time in which the cost of idleness is counted.
const IDLE: Duration = Duration::from_secs(4);
/// The attempts for one count. Valgrind stops a server while it translates code, which can cause an election.
const ATTEMPTS: usize = 3;

struct Operation {
    /// Its name for the client.
    name: &'static str,
    title: &'static str,
    repetitions: u32,
    /// Whether the leader and the follower each carry out half of the client's operations.
    is_shared: bool,
}

#[rustfmt::skip]
const OPERATIONS: [Operation; 5] = [
    Operation { name: "write", title: "write", repetitions: 1000, is_shared: false },
    Operation { name: "lock", title: "acquire and release a lock", repetitions: 500, is_shared: false },
    Operation { name: "read", title: "linearizable read", repetitions: 1500, is_shared: false },
    Operation { name: "local-read", title: "local read", repetitions: 4000, is_shared: false },
    Operation { name: "event", title: "watch event", repetitions: 100, is_shared: true },
];

/// Counts for this tree and for the baseline, and prints the tables.
pub(crate) fn compare(arguments: &Arguments, disk: &Path) -> Result<()> {
    let valgrind = Command::new("valgrind").arg("--version").output();
    valgrind.context("counting instructions needs `valgrind`: install it")?;
    let mut builds = vec![(System::Folkmoot, program("folkmoot"), program(CLIENT))];
    if let Some(baseline) = &arguments.baseline {
        let server = released::baseline_program(baseline)?;
        let client = match released::is_release(baseline) {
            true => released::client_program(CLIENT, "instructions/counted_client.rs")?,
            false => program(CLIENT),
        };
        builds.push((System::Baseline, server, client));
    }
    let profiles = released::target_directory()?.join("compare/instructions");
    let mut report = Report::default();
    for (system, server, client) in builds {
        eprintln!("starting {} under callgrind", system.name());
        use_folkmoot(&server);
        let mut bench = Bench::start(disk, client, profiles.join(system.name()))?;
        for operation in &OPERATIONS {
            let counts = bench.count(operation)?;
            eprintln!("{}, {}: {counts:.0?}", operation.title, system.name());
            let figures = ROLES.map(|(_, figure)| figure).into_iter().zip(counts);
            report.add(operation.title, system.name(), figures);
        }
    }
    print!("{}", by_figure(&report, &ROLES.map(|(_, figure)| figure)));
    let place = profiles.display();
    println!("`callgrind_annotate` reads the profiles in {place}");
    Ok(())
}

/// A cluster whose servers run under callgrind.
struct Bench {
    cluster: Own,
    folder: PathBuf,
    /// One for each server.
    counters: Vec<Counter>,
    client: PathBuf,
    profiles: PathBuf,
}

impl Bench {
    fn start(disk: &Path, client: PathBuf, profiles: PathBuf) -> Result<Self> {
        if profiles.exists() {
            fs::remove_dir_all(&profiles)?;
        }
        fs::create_dir_all(&profiles)?;
        let mut cluster = Cluster::init_in(directory(disk)?, SERVERS, &[]);
        let (cli, mut counters) = (cluster.cli(), Vec::new());
        for id in IDS {
            let config = cluster.config(id);
            let server = cli.command(&["server", "--config", &config.to_string_lossy()]);
            let process = Process::start(&mut counted(&server, &profiles, Some(STAGES)));
            counters.push(Counter::new(process.id(), &profiles));
            cluster.adopt(id, process);
        }
        cluster.leader();
        cli.install("lock");
        cli.run_ok(&["mount", "add", "/locks", "lock"]);
        wait_for_compilers(&cluster, 1);
        Ok(Self {
            folder: cluster.folder(),
            cluster: Own::of(cluster),
            counters,
            client,
            profiles,
        })
    }

    /// Returns the instructions of one operation for each of the [`ROLES`].
    fn count(&mut self, operation: &Operation) -> Result<Vec<f64>> {
        for _ in 0..ATTEMPTS {
            if let Some(counts) = self.attempt(operation)? {
                return Ok(counts);
            }
            eprintln!("{}: an election has spoilt the count", operation.title);
        }
        bail!("elections have spoilt {ATTEMPTS} counts in a row: stop other work on this machine")
    }

    /// Returns none after an election. The client uses the leader, and waits for each reply, so that the
    /// machine's speed cannot change the size of batches.
    fn attempt(&mut self, operation: &Operation) -> Result<Option<Vec<f64>>> {
        let (leader, term) = (self.cluster.leader(), self.cluster.term());
        let mut command = Command::new(&self.client);
        let endpoints = self.cluster.endpoints();
        let pair = [leader, (leader + 1) % SERVERS];
        command.arg(&self.folder);
        command.args(pair.map(|server| &endpoints[server]));
        command.arg(operation.name);
        let mut client = Process::start_waiting(&mut counted(&command, &self.profiles, None));
        let mut client_counter = Counter::new(client.id(), &self.profiles);
        let [of_leader, of_follower] = self.counters.get_disjoint_mut(pair)?;
        let mut counters = [of_leader, of_follower, &mut client_counter];

        // The first operations fill tables and buffers, and valgrind translates their code.
        repeat(&mut client, operation.repetitions / 5)?;
        reset(&mut counters)?;
        std::thread::sleep(IDLE);
        let idle = read(&counters)?;
        reset(&mut counters)?;
        let operations = repeat(&mut client, operation.repetitions)?;
        let busy = read(&counters)?;
        // Compare the leader too: the first term may already be that of the election that then replaced it.
        let has_same_leader = (self.cluster.leader(), self.cluster.term()) == (leader, term);
        if has_same_leader {
            for (counter, (role, _)) in counters.into_iter().zip(ROLES) {
                counter.save(&self.profiles.join(format!("{}-{role}", operation.name)))?;
            }
        }

        client.type_in("");
        drop(client.end().succeeded());
        ensure!(
            busy.iter().all(|count| count.instructions > 0.0),
            "callgrind has not found {STAGES}: use a program with symbols, of 0.1.2 or later"
        );
        let of_server = operations / if operation.is_shared { 2.0 } else { 1.0 };
        let counts = busy
            .into_iter()
            .zip(idle)
            .map(|(busy, idle)| busy.beyond(idle));
        let each = counts.zip([of_server, of_server, operations]);
        let each = each.map(|(instructions, operations)| (instructions / operations).round());
        Ok(has_same_leader.then(|| each.collect()))
    }
}

/// Lets the client repeat its operation. Returns the number of operations, in which each event counts.
fn repeat(client: &mut Process, repetitions: u32) -> Result<f64> {
    client.enter(&repetitions.to_string());
    let done = format!("done {repetitions} ");
    let line = client.line_within(LOADING, "the operations", |line| line.starts_with(&done));
    Ok(line.trim_start_matches(&done).parse()?)
}

fn reset(counters: &mut [&mut Counter]) -> Result<()> {
    counters.iter_mut().try_for_each(|counter| counter.reset())
}

fn read(counters: &[&mut Counter]) -> Result<Vec<Count>> {
    counters.iter().map(|counter| counter.read()).collect()
}
