//! `cargo xtask compare`: measures Folkmoot, ZooKeeper and etcd beside each other, and updates the
//! tables in `docs/reference/performance.md`.

#![allow(
    clippy::indexing_slicing,
    reason = "a defect ends the comparison, and harms nobody"
)]

mod access;
mod answers;
mod clients;
#[cfg(feature = "etcd")]
mod etcd;
mod large_maps;
mod load;
mod maintenance;
mod monitor;
mod neighbours;
mod other;
mod overhead;
mod report;
mod scale;
mod servers;
mod situation;
mod storm;
mod zones;
mod zookeeper;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Parser, ValueEnum};
use folkmoot_bench::{Folkmoot, Workload, machine};
use folkmoot_e2e::network::isolated;
use folkmoot_e2e::use_folkmoot;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};

use clients::Dial;
use load::{LOADS, Load};
use other::{Other, Program};
use report::{Figure, Report, SYNCS, Sample};
use servers::{Own, Servers, System};
use situation::Situation;
use zones::Layout;
use zookeeper::ZooKeeper;

/// The shortest measurement for the page. In less, one pause of the machine decides a figure.
const SECONDS_MIN: u64 = 3;
/// The name for `--only` of the storms, which have clusters and tables of their own.
const STORM: &str = "storm";
const FLEETS: &str = "current:4500,current:10000,released:4500,gateway:4500,zookeeper:4500";

/// Measure Folkmoot, ZooKeeper and etcd beside each other, and update the tables in
/// `docs/reference/performance.md`.
#[derive(Parser)]
#[command(bin_name = "cargo xtask compare")]
struct Arguments {
    /// Measure only these, and leave the page as it is.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(names()))]
    only: Vec<String>,
    /// Measure Folkmoot alone, also during a backup, a replacement and beside another team, and leave the page as it is.
    #[arg(long)]
    alone: bool,
    /// Connect the clients of loads to the leader instead of all servers.
    #[arg(long, requires = "only")]
    leader: bool,
    /// Number of measurements for each figure, which is their median. [default: 3, and 5 for storms]
    #[arg(
        long,
        default_value_t = 3,
        hide_default_value = true,
        default_value_if("only", STORM, "5")
    )]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    repeats: u32,
    /// Duration of a measurement in seconds.
    #[arg(long, default_value_t = SECONDS_MIN)]
    seconds: u64,
    /// Measure only with each server in a network namespace, and 1 ms between them and back.
    #[arg(long, conflicts_with_all = ["gateway", "answers"])]
    zones: bool,
    /// This process has the namespaces for zones.
    #[arg(long, hide = true)]
    isolated: bool,
    /// Number of clients that watch one node, or follow one partition map.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    watchers: u32,
    /// Number of connections that these share at most. One thread keeps up with a few thousand.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    connections: u32,
    /// Number of idle clients for `--only clients`.
    #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u32).range(1..))]
    clients: u32,
    /// Idle clients for `--only storm`, each as LIBRARY:CLIENTS. `gateway` and `zookeeper` use the Java client.
    #[arg(long, value_delimiter = ',', default_value = FLEETS)]
    fleets: Vec<storm::Fleet>,
    /// Events of a storm. [default: all]
    #[arg(long, value_delimiter = ',')]
    events: Vec<storm::Event>,
    /// Number of partitions in the map. Each client keeps a copy.
    #[arg(long, default_value_t = 256)]
    partitions: u32,
    /// Number of nodes for measuring memory, restarts, backups and replacements; 0 skips these.
    #[arg(long, default_value_t = 1_000_000)]
    nodes: usize,
    /// Measure Folkmoot with ZooKeeper's client and ZooKeeper's recipes, through the gateway.
    #[arg(long, requires = "only")]
    gateway: bool,
    /// Measure nothing, but compare the answers of ZooKeeper and of Folkmoot's gateway to this
    /// number of random requests.
    #[arg(long, value_name = "REQUESTS")]
    answers: Option<usize>,
    /// Number that determines these requests.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Program `folkmoot` to measure. [default: a build like that of `cargo install`]
    #[arg(long)]
    folkmoot: Option<PathBuf>,
    /// Directory of another ZooKeeper release, or of its jars. [default: Debian's package]
    #[arg(long)]
    zookeeper: Option<PathBuf>,
    /// Program `etcd` to measure. [default: the one in PATH]
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// Directory for the data of all servers, on the disk to measure. [default: the directory of
    /// this program]
    #[arg(long)]
    directory: Option<PathBuf>,
}

/// Returns the names for `--only`.
fn names() -> Vec<PossibleValue> {
    let workloads = Workload::value_variants().iter();
    let situations = Situation::value_variants().iter();
    let workloads = workloads.filter_map(ValueEnum::to_possible_value);
    workloads
        .chain(situations.filter_map(ValueEnum::to_possible_value))
        .chain([PossibleValue::new(STORM)])
        .collect()
}

fn name<T: ValueEnum>(value: &T) -> String {
    let value = value.to_possible_value();
    value.map_or_else(String::new, |value| value.get_name().to_owned())
}

impl Arguments {
    fn selects<T: ValueEnum>(&self, value: &T) -> bool {
        self.only.is_empty() || self.only.contains(&name(value))
    }

    fn updates_page(&self) -> bool {
        self.only.is_empty() && !self.alone
    }

    fn layout(&self) -> Layout {
        match self.isolated {
            true => Layout::Zones,
            false => Layout::Loopback,
        }
    }

    fn measures(&self, load: Load) -> bool {
        match self.layout() {
            Layout::Zones if self.only.is_empty() => load.is_in_zones(),
            _ => self.selects(&load.1),
        }
    }

    /// Returns how often a situation is measured.
    fn repeats_of(&self, situation: Situation) -> u32 {
        use Situation::{Access, Backup, Failover, Monitor, Neighbours, Nodes, Replacement, Watch};
        match situation {
            _ if !self.selects(&situation) => 0,
            _ if self.isolated && self.only.is_empty() && situation != Watch => 0,
            Nodes | Backup | Replacement if self.nodes == 0 => 0,
            // The other systems have no such figures.
            Access | Monitor | Backup | Replacement | Neighbours if self.updates_page() => 0,
            Situation::Routers | Situation::Maps | Situation::Checkpoints
                if self.updates_page() =>
            {
                0
            }
            Watch | Failover | Neighbours | Situation::Connections => self.repeats,
            // They take long, or fill the servers.
            _ => 1,
        }
    }

    /// Returns whether a plugin of Folkmoot is needed. The names of its workloads begin with its
    /// own.
    fn needs(&self, plugin: &str) -> bool {
        let clients = plugin == "lock" && self.selects(&Situation::Clients);
        clients || self.only.is_empty() || self.only.iter().any(|name| name.starts_with(plugin))
    }
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    ensure!(
        arguments.seconds >= SECONDS_MIN
            || !arguments.updates_page()
            || arguments.answers.is_some(),
        "the page needs --seconds {SECONDS_MIN} or more: pass --only or --alone for a shorter run"
    );
    if arguments.isolated {
        zones::create()?;
        return run(&arguments);
    }
    if !arguments.zones {
        run(&arguments)?;
    }
    if arguments.zones || (arguments.updates_page() && arguments.answers.is_none()) {
        eprintln!("measuring between zones");
        let mut again = isolated();
        again.arg(std::env::current_exe()?).arg("--isolated");
        let status = again.args(std::env::args_os().skip(1)).status();
        ensure!(
            status.is_ok_and(|status| status.success()),
            "the run between zones has failed: it needs network namespaces, /dev/net/tun and `iproute2`"
        );
    }
    Ok(())
}

fn run(arguments: &Arguments) -> Result<()> {
    folkmoot_bench::block_on(async {
        let mut terminated = signal(SignalKind::terminate())?;
        // Returning stops the servers, and deletes their data.
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => bail!("interrupted"),
            _ = terminated.recv() => bail!("terminated"),
            result = compare(arguments) => result,
        }
    })?
}

async fn compare(arguments: &Arguments) -> Result<()> {
    if let Some(program) = &arguments.folkmoot {
        use_folkmoot(program);
    }
    let this = std::env::current_exe()?;
    let disk = arguments.directory.as_deref().or(this.parent());
    let disk = disk.context("a program is in a directory")?;
    if let Some(requests) = arguments.answers {
        let program = Program::zookeeper(arguments.zookeeper.as_deref(), false)?;
        return answers::compare(program, disk, requests, arguments.seed);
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
    // They all run until the end, so that the systems can be measured in turn.
    let mut clusters = start(arguments, disk)?;
    let plain = clusters
        .iter()
        .filter(|cluster| cluster.system() != System::ZooKeeperTls);
    let versions: Vec<_> = plain.map(|cluster| cluster.version()).collect();
    let (repeats, seconds) = (arguments.repeats, arguments.seconds);
    let settings = [
        ("versions", versions.join(", ")),
        (
            "figures",
            format!("median (range) of {repeats} × {seconds} s"),
        ),
        ("watchers", report::number(arguments.watchers.into())),
        ("idle clients", report::number(arguments.clients.into())),
        match arguments.layout() {
            Layout::Loopback => (
                "nodes, for memory and restarts",
                report::number(arguments.nodes as f64),
            ),
            Layout::Zones => (
                "added round trip between servers",
                format!("{:?}", zones::ROUND_TRIP),
            ),
        },
    ];
    let mut report = Report {
        layout: arguments.layout(),
        systems: clusters.iter().map(|cluster| cluster.system()).collect(),
        settings: settings
            .map(|(name, value)| [name.to_owned(), value])
            .into(),
        samples: Vec::new(),
    };
    for (round, task) in tasks(arguments) {
        let samples = task
            .run_on_all(round, &mut clusters, arguments, disk)
            .await?;
        if round > 0 {
            report.samples.extend(samples);
        }
    }
    print!("{}{}", report.tables(), report.details());
    if arguments.updates_page() {
        let page =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/performance.md");
        std::fs::write(&page, report.update(&std::fs::read_to_string(&page)?)?)?;
        eprintln!("updated {}", page.canonicalize()?.display());
    }
    // This comes last, so that a server that cannot be stopped does not cost the results.
    clusters.iter_mut().for_each(|cluster| cluster.stop());
    Ok(())
}

/// Starts a cluster of each system that is installed.
fn start(arguments: &Arguments, disk: &Path) -> Result<Vec<Box<dyn Servers>>> {
    eprintln!("starting Folkmoot");
    let place = (disk, arguments.layout());
    let own = Own::start_all(place, |plugin| arguments.needs(plugin), arguments.gateway)?;
    let mut clusters: Vec<Box<dyn Servers>> = vec![Box::new(own)];
    let zookeeper = |has_tls| Program::zookeeper(arguments.zookeeper.as_deref(), has_tls);
    let etcd = Program::etcd(arguments.etcd.as_deref());
    for (system, program) in [
        (System::ZooKeeper, zookeeper(false)),
        (System::ZooKeeperTls, zookeeper(true)),
        (System::Etcd, etcd),
    ] {
        match program {
            _ if arguments.alone || (arguments.gateway && system != System::ZooKeeper) => {}
            Ok(program) => {
                eprintln!("starting {}", system.name());
                clusters.push(Box::new(Other::start_all(program, place)?));
            }
            Err(error) => eprintln!("skipping {}: {error:#}", system.name()),
        }
    }
    Ok(clusters)
}

/// Returns what is measured, in its order and with its round. Round 0 warms up the JVM, and is
/// not counted.
fn tasks(arguments: &Arguments) -> Vec<(u32, Task)> {
    let mut tasks = Vec::new();
    for round in u32::from(arguments.alone)..=arguments.repeats {
        let loads = LOADS.into_iter().filter(|load| arguments.measures(*load));
        tasks.extend(loads.map(|load| (round, Task::Load(load))));
    }
    for &situation in Situation::value_variants() {
        let rounds = 1..=arguments.repeats_of(situation);
        tasks.extend(rounds.map(|round| (round, Task::Situation(situation))));
    }
    tasks
}

#[derive(Clone, Copy)]
enum Task {
    Load(Load),
    Situation(Situation),
}

impl Task {
    /// Measures all systems, one immediately after the other.
    async fn run_on_all(
        self,
        round: u32,
        clusters: &mut [Box<dyn Servers>],
        arguments: &Arguments,
        disk: &Path,
    ) -> Result<Vec<Sample>> {
        let (load, title) = match self {
            Self::Load(load) => (Some(load), format!("{}, {}", load.0, load.size())),
            Self::Situation(situation) => (None, name(&situation)),
        };
        let syncs = load.map(|_| machine::disk(disk, Duration::from_millis(200)));
        let syncs = syncs.transpose()?.map(|syncs| (SYNCS, syncs.per_second()));
        let mut samples = Vec::new();
        for cluster in clusters {
            let (system, cluster) = (cluster.system(), cluster.as_mut());
            let figures = match system {
                System::Folkmoot | System::Etcd if round == 0 => continue,
                System::Folkmoot if !arguments.gateway => {
                    self.run::<Folkmoot>(cluster, arguments, disk).await
                }
                System::Etcd if load.is_some_and(|load| !load.is_in_etcd()) => continue,
                #[cfg(feature = "etcd")]
                System::Etcd => self.run::<etcd::Etcd>(cluster, arguments, disk).await,
                _ => self.run::<ZooKeeper>(cluster, arguments, disk).await,
            };
            let result = match figures.as_deref() {
                Ok([(name, value), ..]) => format!("{value:.1} {name}"),
                Ok([]) => continue,
                Err(error) => format!("failed: {error:#}"),
            };
            eprintln!("round {round}, {title}, {}: {result}", system.name());
            let figures = figures.map(|figures| figures.into_iter().chain(syncs).collect());
            samples.push(Sample {
                system,
                load,
                figures: figures.ok(),
            });
        }
        Ok(samples)
    }

    async fn run<C: Dial>(
        self,
        cluster: &mut dyn Servers,
        arguments: &Arguments,
        disk: &Path,
    ) -> Result<Vec<Figure>> {
        let duration = Duration::from_secs(arguments.seconds);
        match self {
            Self::Load(load) => load.measure::<C>(cluster, duration, arguments.leader).await,
            Self::Situation(Situation::Access) if cluster.system() == System::Folkmoot => {
                access::cost(disk, arguments.repeats, duration).await
            }
            Self::Situation(Situation::Monitor) if cluster.system() == System::Folkmoot => {
                monitor::cost(disk, arguments.repeats, duration).await
            }
            Self::Situation(situation) => {
                situation::observe::<C>(situation, cluster, disk, arguments).await
            }
        }
    }
}
