//! `cargo xtask chaos`: real servers and clients, each on a host of its own, while servers are
//! killed, paused and replaced, packets are lost, links and disks are slow, disks and the memory are
//! full, and logs and name servers hang. Afterwards, the histories of all clients are checked.
//!
//! The hosts are network namespaces within one namespace of this program, so they need no rights on
//! the machine, and end with the program.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "failures end the run"
)]

mod alerts;
mod clients;
mod counter;
mod endurance;
mod failover;
mod faults;
mod headlines;
mod holders;
mod kubernetes;
mod names;
mod processes;
mod prometheus;
mod record;
mod snapshots;

use std::num::NonZero;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use clap::builder::ArgPredicate;
use clap::{Parser, ValueEnum};
use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use folkmoot_client::{Client, ClientConfig, Counter, NodeKind, Zxid};
use folkmoot_conformance::{Api, Language, Program};
use folkmoot_e2e::network::{Host, Network, isolated, run};
use folkmoot_e2e::{Cluster, use_folkmoot};
use folkmoot_sim::Dice;

use alerts::Case;
use clients::{COUNTER, Clients, Load, REGISTERS, ROOT, nodes, padding, value};
use faults::{Fault, Servers, address};
use names::NameServer;
use processes::{Launcher, Processes};
use record::{Record, Violations};

const SERVERS: [Host; 3] = [Host(1), Host(2), Host(3)];
const FIVE_SERVERS: [Host; 5] = [Host(1), Host(2), Host(3), Host(4), Host(5)];
const CLIENTS: [Host; 6] = [Host(11), Host(12), Host(13), Host(14), Host(15), Host(16)];
/// The size at which a server ends a page of a read.
const PAGE_BYTES: usize = 64 * 1024;

/// Run real servers under faults of processes, disks and the network, and check the histories of
/// their clients.
#[derive(Parser)]
#[command(bin_name = "cargo xtask chaos")]
struct Arguments {
    /// Time with faults, in seconds. [default: 130, and 3600 with --endurance]
    #[arg(long, default_value_t = 130, hide_default_value = true)]
    #[arg(default_value_if("endurance", ArgPredicate::IsPresent, "3600"))]
    seconds: u64,
    /// Number of runs, each with a new cluster.
    #[arg(long, default_value_t = 1)]
    runs: u64,
    /// Number that determines the faults of the first run. [default: the current time]
    #[arg(long)]
    seed: Option<u64>,
    /// Number of servers. [default: 3 for an even seed, and 5 for an odd one]
    #[arg(long, conflicts_with_all = ["failover", "alerts", "headlines"])]
    voters: Option<Voters>,
    /// Cause only these faults. [default: all]
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["failover", "alerts", "headlines"])]
    faults: Vec<Fault>,
    /// Run processes of only these clients, and one of Rust. [default: each language whose tools are
    /// installed]
    #[arg(long, value_name = "CLIENTS", value_delimiter = ',')]
    #[arg(conflicts_with_all = ["failover", "alerts", "headlines", "endurance"])]
    processes: Vec<Api>,
    /// Measure instead how long the slowest client waits when a server fails, for this number of
    /// faults of each kind.
    #[arg(long, value_name = "FAULTS", num_args = 0..=1, default_missing_value = "20")]
    failover: Option<NonZero<usize>>,
    /// Check instead that each fault raises the alerts of docs/operate/alerts.md in a real
    /// Prometheus, and that ten quiet minutes raise none. [default: all cases]
    #[arg(long, value_name = "CASE", num_args = 0.., value_parser = Case::parse)]
    #[arg(conflicts_with_all = ["failover", "runs", "seconds"])]
    alerts: Option<Vec<Case>>,
    /// Check instead the headline of the status during each fault. [default: all cases]
    #[arg(long, value_name = "CASE", num_args = 0.., value_parser = Case::parse)]
    #[arg(conflicts_with_all = ["failover", "runs", "seconds", "alerts"])]
    headlines: Option<Vec<Case>>,
    /// Check instead that memory, descriptors, disk and latency stop growing in a long run with a large
    /// state. This directory gets the plot, the samples and the logs, and the data during the run.
    #[arg(long, value_name = "DIR")]
    #[arg(conflicts_with_all = ["failover", "runs", "alerts", "headlines", "voters", "faults"])]
    endurance: Option<PathBuf>,
    /// Size of the state for --endurance, in MiB.
    #[arg(
        long,
        value_name = "MIB",
        default_value = "1024",
        requires = "endurance"
    )]
    state_mib: NonZero<u16>,
    /// Number of clusters that --alerts or --headlines runs at a time.
    #[arg(long, default_value = "6")]
    parallel: NonZero<usize>,
    /// Run `cargo xtask kubernetes` instead, with the packages in this directory.
    #[arg(long, value_name = "DIR", hide = true)]
    kubernetes: Option<PathBuf>,
    /// Program of the servers. [default: the one that was just built]
    #[arg(long, value_name = "FILE")]
    folkmoot: Option<PathBuf>,
    /// Run in the namespaces of this process.
    #[arg(long, hide = true)]
    isolated: bool,
    /// Start a process of a client in this way.
    #[arg(long, value_name = "JSON", hide = true, value_parser = Launcher::parse)]
    launcher: Vec<Launcher>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Voters {
    #[value(name = "3")]
    Three,
    #[value(name = "5")]
    Five,
}

impl Arguments {
    /// Returns the hosts of the servers in the run with this seed.
    fn hosts(&self, seed: u64) -> &'static [Host] {
        let needs_three =
            self.failover.is_some() || self.alerts.is_some() || self.headlines.is_some();
        match self.voters {
            Some(Voters::Five) => &FIVE_SERVERS,
            None if seed % 2 == 1 && !needs_three => &FIVE_SERVERS,
            _ => &SERVERS,
        }
    }

    /// Builds the adapters of the processes, at most one for each language.
    fn build_adapters(&self) -> Vec<(Api, Program)> {
        if self.failover.is_some() || self.endurance.is_some() {
            return Vec::new();
        }
        let choose = |language: Language| {
            let is_in_language = |api: &Api| api.language() == language;
            match self.processes.is_empty() || language == Language::Rust {
                true => Api::ALL
                    .into_iter()
                    .find(is_in_language)
                    .filter(|_| language.is_installed()),
                false => self.processes.iter().copied().find(is_in_language),
            }
        };
        let chosen = Language::ALL.into_iter().filter_map(choose);
        chosen.map(|api| (api, api.adapter())).collect()
    }
}

/// Returns an option with its value, for the command line of a run.
fn option(name: &str, value: &impl ValueEnum) -> String {
    let value = value.to_possible_value().expect("a name");
    format!("--{name}={}", value.get_name())
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let seed = arguments.seed.unwrap_or(now.as_secs());
    if let Some(program) = &arguments.folkmoot {
        let found = program.metadata();
        found.with_context(|| format!("cannot use {} as --folkmoot", program.display()))?;
        use_folkmoot(program);
    }
    match &arguments.kubernetes {
        Some(packages) if arguments.isolated => return kubernetes::check(packages, seed),
        Some(packages) => return kubernetes::isolate(packages, seed),
        None => {}
    }
    if arguments.isolated {
        return match &arguments.endurance {
            Some(directory) => endurance::run(
                directory,
                seed,
                Duration::from_secs(arguments.seconds),
                arguments.state_mib.get(),
            ),
            None => run_once(seed, &arguments),
        };
    }
    // The packet filter is the last thing that can be missing.
    let probe = isolated().args(["nft", "flush", "ruleset"]).output();
    let missing = match probe {
        Ok(output) if output.status.success() => None,
        Ok(output) => Some(String::from_utf8_lossy(&output.stderr).into_owned()),
        Err(error) => Some(format!("`setpriv` did not start: {error}")),
    };
    if let Some(missing) = missing {
        anyhow::bail!(
            "this needs network namespaces, and the packages `iproute2` and `nftables`: {}",
            missing.trim()
        );
    }
    // Each run has new namespaces, so that nothing remains of the previous one.
    let again = |seed: u64| {
        let mut command = isolated();
        command.arg(std::env::current_exe()?);
        command.args(["--isolated", "--seed", &seed.to_string()]);
        if let Some(program) = &arguments.folkmoot {
            command.arg("--folkmoot").arg(program);
        }
        if let Some(directory) = &arguments.endurance {
            command.arg("--endurance").arg(directory);
            command.arg(format!("--state-mib={}", arguments.state_mib));
        }
        anyhow::Ok(command)
    };
    if let Some(cases) = &arguments.alerts {
        println!("seed {seed}");
        let version = std::process::Command::new("prometheus")
            .arg("--version")
            .output();
        version.context("this needs the package `prometheus`")?;
        println!("each case takes 3 to 15 minutes");
        return alerts::run_all("--alerts", cases, arguments.parallel.get(), || again(seed));
    }
    if let Some(cases) = &arguments.headlines {
        println!("seed {seed}");
        return alerts::run_all("--headlines", cases, arguments.parallel.get(), || {
            again(seed)
        });
    }
    let adapters = arguments.build_adapters();
    let launchers = adapters.iter().map(|(api, program)| {
        let launcher = serde_json::to_string(&Launcher::new(*api, program))?;
        Ok(format!("--launcher={launcher}"))
    });
    let launchers: Vec<_> = launchers.collect::<Result<_>>()?;
    for seed in seed..seed + arguments.runs {
        let status = again(seed)?
            .args(&launchers)
            .args(["--seconds", &arguments.seconds.to_string()])
            .args(arguments.voters.map(|voters| option("voters", &voters)))
            .args(arguments.faults.iter().map(|fault| option("faults", fault)))
            .args(
                arguments
                    .failover
                    .map(|times| format!("--failover={times}")),
            )
            .status()?;
        ensure!(status.success(), "the run with seed {seed} failed");
    }
    Ok(())
}

/// Creates these hosts, and those of the clients.
fn create_hosts(hosts: &[Host]) -> Result<(Network, NameServer)> {
    let resolver = NameServer::configuration()?;
    // The files of `ip netns` and of the servers are in memory.
    run("mount -t tmpfs run /run", "")?;
    let network = Network::create(&[hosts, &CLIENTS].concat())?;
    Ok((network, NameServer::start(&resolver)?))
}

/// Runs a cluster with faults for a time, and checks the histories of its clients.
fn run_once(seed: u64, arguments: &Arguments) -> Result<()> {
    let hosts = arguments.hosts(seed);
    let launchers = &arguments.launcher;
    let network = create_hosts(&[hosts, &processes::hosts(launchers.len())].concat())?;
    let addresses: Vec<_> = hosts.iter().map(|host| address(*host, 0)).collect();
    let folder = tempfile::tempdir_in("/run")?;
    let mut cluster = Cluster::init_at(folder, &addresses, &["--segment-bytes", "8388608"]);
    let cases = arguments.alerts.iter().chain(&arguments.headlines);
    let case = cases.flatten().next().copied();
    if case.is_some() {
        let _ = cluster.serve_monitor();
    }
    let mut servers = Servers::new(cluster, network, hosts, &CLIENTS)?;
    servers.confine()?;
    if !launchers.is_empty() {
        servers.serve_https()?;
    }
    servers.start_all();
    if case.is_none_or(|case| case.load().with_recipes) {
        servers.cluster.cli().install_standard_plugins();
    }
    let config = servers.config()?;
    let runtime = runtime()?;
    let created = runtime.block_on(create_nodes(&config))?;
    if let Some(case) = case {
        let ran = match arguments.alerts {
            Some(_) => alerts::run(case, &mut servers, created, seed),
            None => headlines::run(case, &mut servers, created, seed),
        };
        return ran.with_context(|| format!("the case {case} failed"));
    }
    if let Some(times) = arguments.failover {
        println!(
            "{}",
            failover::measure(&mut servers, &CLIENTS, times.get())?
        );
        return Ok(());
    }

    let time = Duration::from_secs(arguments.seconds);
    println!(
        "seed {seed}: {} voters, {} s with faults",
        hosts.len(),
        time.as_secs()
    );
    let clients = Clients::start(&config, &CLIENTS, created, seed, Load::FULL);
    let record = clients.share_record();
    let processes = Processes::start(launchers, &servers.cluster, config, record, seed)?;
    servers.processes = Some(processes);
    clients.wait_for_progress();
    let kinds = match &arguments.faults[..] {
        [] => Fault::value_variants(),
        chosen => chosen,
    };
    let pauses = cause_faults(&mut servers, &clients, kinds, seed, time)?;
    let processes = servers.processes.take().expect("they were started");
    if kinds.contains(&Fault::PausedProcesses) {
        processes.pause_at_least_once();
    }
    println!(
        "{} s: each language must work once more",
        clients.record().now()
    );
    let languages = processes.end()?;
    let (record, violations) = judge(clients, servers.config()?)?;
    let (zxid, _) = servers.cluster.wait_for_agreement();
    servers.check_processes();

    println!("{pauses}\n{languages}");
    println!(
        "{}, and {zxid} as the last zxid of all servers",
        record.summary()
    );
    // A panic also prints the logs of the servers.
    assert!(
        violations.is_empty(),
        "seed {seed} violates guarantees:\n{}",
        violations.join("\n")
    );
    match record.with_stale_read().map(|history| history.check()) {
        Some(Err(found)) => println!(
            "the checker finds a planted stale read: {}",
            found.facts.lines().next().unwrap_or_default()
        ),
        Some(Ok(())) => anyhow::bail!("the checker misses a planted stale read"),
        None => anyhow::bail!("the history is too short for a planted stale read: raise --seconds"),
    }
    let torn = record.torn_read();
    let torn = torn.context("no two reads of all registers have different twins")?;
    ensure!(
        record.tear(&torn).is_some(),
        "the checker misses a planted torn read"
    );
    println!("the checker finds a planted torn read");
    println!("seed {seed}: no violation");
    Ok(())
}

/// Ends the clients, and checks their histories against the cluster's last state.
fn judge(clients: Clients, config: ClientConfig) -> Result<(Record, Violations)> {
    clients.wait_for_progress();
    clients.stop_writing();
    let last = runtime()?.block_on(read_all(config))?;
    clients.wait_for_watches(&last.versions);
    let mut record = clients.end()?;
    record.read_finally(&last.registers);
    println!("checking the histories");
    let began = Instant::now();
    let violations = record.check(last.counter);
    println!("checked in {:.1} s", began.elapsed().as_secs_f64());
    Ok((record, violations))
}

/// Causes one fault after another, all kinds in random order, and returns a table of them.
fn cause_faults(
    servers: &mut Servers,
    clients: &Clients,
    kinds: &[Fault],
    seed: u64,
    time: Duration,
) -> Result<Table> {
    let mut dice = Dice::new(seed, "faults");
    let mut table = Table::new();
    table
        .load_style(UTF8_FULL_CONDENSED)
        .set_header(["fault", "time", "replies", "longest pause"]);
    let end = Instant::now() + time;
    let mut faults = Vec::new();
    while Instant::now() < end {
        if faults.is_empty() {
            faults = kinds.to_vec();
            dice.shuffle(&mut faults);
        }
        let fault = faults.pop().expect("it is not empty");
        let (begin, replies) = {
            let record = clients.record();
            (record.now(), record.replies())
        };
        println!("{begin} s: {}", fault.describe());
        servers.cause(fault, clients, &mut dice, None)?;
        servers.cluster.leader_of(servers.cluster.running().len());
        servers.check_processes();
        let record = clients.record();
        let now = record.now();
        table.add_row([
            fault.describe().to_owned(),
            format!("{:.1} s", now.micros_since(begin) as f64 / 1e6),
            (record.replies() - replies).to_string(),
            format!("{:.1} s", record.longest_pause(begin, now) as f64 / 1e6),
        ]);
    }
    Ok(table)
}

/// Creates the nodes that the clients write, and returns the zxid of the last one.
async fn create_nodes(config: &ClientConfig) -> Result<Zxid> {
    let client = Client::connect(config.clone()).await?;
    let session = client.open_session().await?;
    session.create(ROOT, "", NodeKind::PERSISTENT).await?;
    let page = vec![0; PAGE_BYTES];
    let mut created = session
        .create(&padding(), page, NodeKind::PERSISTENT)
        .await?;
    for path in nodes() {
        created = session.create(&path, "0", NodeKind::PERSISTENT).await?;
    }
    session.close().await?;
    client.close().await;
    Ok(created.zxid)
}

/// The state after the last write.
struct Last {
    versions: Vec<(String, u64)>,
    /// The value of each register.
    registers: Vec<u64>,
    counter: i64,
}

async fn read_all(config: ClientConfig) -> Result<Last> {
    let client = Client::connect(config.request_timeout(folkmoot_e2e::LOADING)).await?;
    let session = client.open_session().await?.linearizable();
    let counter = Counter::new(&session, COUNTER).read().await?;
    let mut last = Last {
        versions: Vec::new(),
        registers: Vec::new(),
        counter,
    };
    for path in nodes() {
        let node = session.get(&path).await?;
        if last.registers.len() < REGISTERS {
            last.registers.push(value(&node.data));
        }
        last.versions.push((path, node.stat.version));
    }
    session.close().await?;
    client.close().await;
    Ok(last)
}

/// Creates a runtime for the clients of one thread.
fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build()
}
