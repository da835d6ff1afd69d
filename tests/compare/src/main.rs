//! `cargo xtask compare`: measures Folkmoot, ZooKeeper and etcd beside each other, and writes
//! `docs/reference/performance.md`.

#![allow(
    clippy::indexing_slicing,
    reason = "a defect ends the comparison, and harms nobody"
)]

mod answers;
mod connection;
#[cfg(feature = "etcd")]
mod etcd;
mod folkmoot;
mod machine;
mod other;
mod report;
mod servers;
mod situation;
mod workload;
mod zookeeper;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Parser, ValueEnum};
use folkmoot_e2e::{Cli, use_folkmoot};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};

use other::{Other, Program};
use report::{Place, Report, Sample};
use servers::{Servers, System, start_folkmoot};
use situation::{Figure, Situation};
use workload::{LOADS, Load, Measured, Target, Workload};

/// Measure Folkmoot, ZooKeeper and etcd beside each other, and write `docs/reference/performance.md`.
#[derive(Parser)]
#[command(bin_name = "cargo xtask compare")]
struct Arguments {
    /// Measure only these, and print the tables instead of writing the document.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(names()))]
    only: Vec<String>,
    /// Measure Folkmoot alone, with clients on all servers, for example under a profiler.
    #[arg(long, requires = "only")]
    alone: bool,
    /// Number of measurements for each figure, which is their median.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    repeats: u32,
    /// Duration of a measurement in seconds.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Number of nodes for measuring memory and restarts.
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
    /// Program `folkmoot` to measure. [default: a build with the profile `optimised`]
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

    /// Returns the directory for the data of all servers.
    fn disk(&self) -> Result<PathBuf> {
        let this = std::env::current_exe()?;
        let here = this.parent().context("a program is in a directory")?;
        Ok(self.directory.as_deref().unwrap_or(here).to_path_buf())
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
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let tasks = tokio::task::LocalSet::new();
    tasks.block_on(&runtime, async {
        let mut terminated = signal(SignalKind::terminate())?;
        // Returning stops the servers, and deletes their data.
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => bail!("interrupted"),
            _ = terminated.recv() => bail!("terminated"),
            result = compare(&arguments) => result,
        }
    })
}

async fn compare(arguments: &Arguments) -> Result<()> {
    if let Some(requests) = arguments.answers {
        if let Some(program) = &arguments.folkmoot {
            use_folkmoot(program);
        }
        let program = Program::zookeeper(arguments.zookeeper.as_deref())?;
        return answers::compare(program, &arguments.disk()?, requests, arguments.seed);
    }
    let mut comparison = Comparison::start(arguments)?;
    comparison.measure_loads().await;
    comparison.observe_situations().await;
    let report = comparison.report;
    if arguments.only.is_empty() {
        let document =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/performance.md");
        std::fs::write(&document, report.document())?;
        eprintln!("wrote {}", document.canonicalize()?.display());
    } else {
        print!("{}", report.tables());
    }
    // This comes last, so that a server that cannot be stopped does not cost the results.
    comparison.clusters.into_iter().for_each(Servers::stop);
    Ok(())
}

struct Comparison<'a> {
    arguments: &'a Arguments,
    /// The directory for the data of all servers.
    disk: PathBuf,
    /// They all run until the end, so that the systems can be measured in turn.
    clusters: Vec<Servers>,
    report: Report,
}

impl<'a> Comparison<'a> {
    /// Starts a cluster of each system that is installed.
    fn start(arguments: &'a Arguments) -> Result<Self> {
        if let Some(program) = &arguments.folkmoot {
            use_folkmoot(program);
        }
        let disk = &arguments.disk()?;
        // Each of thousands of clients needs a socket, also in the servers.
        let mut files = getrlimit(Resource::Nofile);
        files.current = files.maximum;
        setrlimit(Resource::Nofile, files)?;

        eprintln!("starting Folkmoot");
        let needs = |plugin: &str| arguments.needs(plugin);
        let mut clusters = vec![start_folkmoot(disk, needs, arguments.gateway)?];
        let zookeeper = Program::zookeeper(arguments.zookeeper.as_deref());
        let etcd = Program::etcd(arguments.etcd.as_deref());
        for (system, program) in [(System::ZooKeeper, zookeeper), (System::Etcd, etcd)] {
            match program {
                _ if arguments.alone || (arguments.gateway && system == System::Etcd) => {}
                Ok(program) => {
                    eprintln!("starting {}", system.name());
                    clusters.push(Servers::Other(Other::start_all(program, disk)?));
                }
                Err(error) => eprintln!("skipping {}: {error:#}", system.name()),
            }
        }
        let systems = clusters
            .iter()
            .map(|cluster| (cluster.system(), cluster.version()));
        Ok(Self {
            arguments,
            disk: disk.to_path_buf(),
            report: Report {
                systems: systems.collect(),
                repeats: arguments.repeats,
                seconds: arguments.seconds,
                nodes: arguments.nodes,
                samples: Vec::new(),
                figures: Vec::new(),
            },
            clusters,
        })
    }

    async fn measure_loads(&mut self) {
        let loads = LOADS.into_iter();
        let loads: Vec<_> = loads
            .filter(|load| self.arguments.selects(&load.workload))
            .collect();
        // Round 0 warms up the JVM and all caches, and is not counted.
        let (first, places) = match self.arguments.alone {
            true => (1, &[Place::AllServers][..]),
            false => (0, &[Place::AllServers, Place::Leader][..]),
        };
        for round in first..=self.arguments.repeats {
            for load in &loads {
                let disk_rate = fsyncs_per_second(&self.disk);
                for &place in places {
                    let samples = self.measure(*load, place, disk_rate, round).await;
                    if round > 0 {
                        self.report.samples.extend(samples);
                    }
                }
            }
        }
    }

    /// Measures all systems, one immediately after the other.
    async fn measure(
        &mut self,
        load: Load,
        place: Place,
        disk_rate: f64,
        round: u32,
    ) -> Vec<Sample> {
        let (operation, size, place_name) = (load.operation(), load.size(), place.name());
        eprint!("round {round}, {operation}, {size}, {place_name}:");
        let mut samples = Vec::new();
        for cluster in &mut self.clusters {
            let system = cluster.system();
            if system == System::Etcd && !load.is_in_etcd() {
                continue;
            }
            let mut endpoints = cluster.endpoints();
            let leader = endpoints.remove(cluster.leader());
            if place == Place::Leader {
                endpoints.clear();
            }
            // The leader comes last, so that a single client uses a follower in each system.
            endpoints.push(leader);
            let target = Target {
                endpoints,
                processes: cluster.processes(),
                duration: Duration::from_secs(self.arguments.seconds),
            };
            let measured = match system {
                System::Folkmoot if self.arguments.gateway => {
                    workload::measure::<zookeeper::ZooKeeper>(load, &target).await
                }
                system => measure(system, load, &target).await,
            };
            match &measured {
                Ok(measured) => eprint!(" {} {:.0}/s", system.name(), measured.per_second),
                Err(error) => eprint!(" {} failed: {error:#}", system.name()),
            }
            samples.push(Sample {
                load,
                place,
                system,
                measured: measured.ok(),
                disk_rate,
            });
        }
        eprintln!();
        samples
    }

    async fn observe_situations(&mut self) {
        let situations = Situation::value_variants().iter();
        for situation in situations.filter(|of| self.arguments.selects(*of)) {
            let repeats = match situation {
                // It fills the servers.
                Situation::Nodes => 1,
                // They take long, and vary little.
                Situation::Idle | Situation::Clients | Situation::Sessions => 1,
                _ => self.arguments.repeats,
            };
            for round in 1..=repeats {
                for cluster in &mut self.clusters {
                    let system = cluster.system();
                    eprint!("round {round}, {}, {}:", name(situation), system.name());
                    let nodes = self.arguments.nodes;
                    let observed = match system {
                        System::Folkmoot if self.arguments.gateway => {
                            situation::observe::<zookeeper::ZooKeeper>(*situation, cluster, nodes)
                                .await
                        }
                        _ => observe(*situation, cluster, nodes).await,
                    };
                    match observed {
                        Ok(figures) => {
                            for (name, value) in figures {
                                eprint!(" {value:.1} {name};");
                                self.report.figures.push((system, (name, value)));
                            }
                        }
                        Err(error) => eprint!(" failed: {error:#}"),
                    }
                    eprintln!();
                }
            }
        }
    }
}

async fn measure(system: System, load: Load, target: &Target) -> Result<Measured> {
    match system {
        System::Folkmoot => workload::measure::<folkmoot::Folkmoot>(load, target).await,
        System::ZooKeeper => workload::measure::<zookeeper::ZooKeeper>(load, target).await,
        #[cfg(feature = "etcd")]
        System::Etcd => workload::measure::<etcd::Etcd>(load, target).await,
        #[cfg(not(feature = "etcd"))]
        System::Etcd => bail!("this program was built without etcd's client"),
    }
}

async fn observe(of: Situation, cluster: &mut Servers, nodes: usize) -> Result<Vec<Figure>> {
    match cluster.system() {
        System::Folkmoot => situation::observe::<folkmoot::Folkmoot>(of, cluster, nodes).await,
        System::ZooKeeper => situation::observe::<zookeeper::ZooKeeper>(of, cluster, nodes).await,
        #[cfg(feature = "etcd")]
        System::Etcd => situation::observe::<etcd::Etcd>(of, cluster, nodes).await,
        #[cfg(not(feature = "etcd"))]
        System::Etcd => bail!("this program was built without etcd's client"),
    }
}

/// Measures how often the disk can sync 4 KiB in one second.
fn fsyncs_per_second(disk: &Path) -> f64 {
    let bench = ["bench", "disk", "--seconds", "1", "--directory", "."];
    let measured = Cli::at_home(disk).ask(&bench);
    measured["per_second"].as_f64().unwrap_or(f64::NAN)
}
