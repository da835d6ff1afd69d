//! The command line, and the measurements that it selects.

use std::path::PathBuf;

use anyhow::{Result, anyhow};
use clap::builder::{ArgPredicate, PossibleValue, PossibleValuesParser};
use clap::{Parser, ValueEnum};
use folkmoot_bench::Workload;
use folkmoot_e2e::release::RELEASE;

use crate::holders::Contender;
use crate::load::{LOADS, Load};
use crate::situation::Situation;
use crate::zones::Layout;
use crate::{disks, networks, storm};

/// The shortest measurement for the page. In less, one pause of the machine decides a figure.
pub(crate) const SECONDS_MIN: u64 = 3;
/// The name for `--only` of the storms, which have clusters and tables of their own.
pub(crate) const STORM: &str = "storm";
/// The name for `--only` of the simulation of skewed loads.
pub(crate) const SKEW: &str = "skew";
/// The name for `--only` of the table of slow disks.
pub(crate) const DISKS: &str = "disks";
/// The name for `--only` of the table of slow networks.
pub(crate) const NETWORKS: &str = "networks";
/// The name for `--only` of the counts of packets, sleeps and system calls.
pub(crate) const COUNTS: &str = "counts";
/// The name for `--only` of the counts of instructions.
pub(crate) const INSTRUCTIONS: &str = "instructions";
const FLEETS: &str = "current:4500,current:10000,released:4500,gateway:4500,zookeeper:4500";

/// Measure Folkmoot, ZooKeeper and etcd beside each other, and update all figures in
/// `docs/reference/performance.md`.
#[derive(Parser)]
#[command(bin_name = "cargo xtask compare")]
pub(crate) struct Arguments {
    /// Measure only these, and leave the page as it is.
    #[arg(long, value_delimiter = ',', value_parser = known_name, long_help = only_help())]
    pub(crate) only: Vec<String>,
    /// Measure Folkmoot alone, also during a backup, a replacement and beside another team, and leave the page as it is.
    #[arg(long)]
    pub(crate) alone: bool,
    /// Replace the rows of `--only` on the page, and name their versions there.
    #[arg(long, requires = "only")]
    #[arg(conflicts_with_all = ["zones", "gateway", "leader", "answers", "watchers", "render", "trial"])]
    pub(crate) update: bool,
    /// Measure nothing, but write the page, its charts and the README's table from saved samples.
    /// FILE replaces the committed samples.
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = crate::page::SAMPLES)]
    #[arg(conflicts_with_all = ["only", "alone", "zones", "answers"])]
    pub(crate) render: Option<PathBuf>,
    /// Save the samples of the page's run for `--render`, and leave the page as it is. Fail if a part is skipped.
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["only", "alone", "zones", "answers", "render"])]
    pub(crate) save: Option<PathBuf>,
    /// Try the page's run with tiny sizes, and write only below `target/compare/trial`.
    #[arg(long, conflicts_with_all = ["only", "alone", "zones", "answers"])]
    pub(crate) trial: bool,
    /// Measure only these parts of the page, replace them there, and name their versions. With --trial, try them.
    #[arg(long, value_delimiter = ',', value_parser = crate::page::part_names())]
    #[arg(conflicts_with_all = ["only", "alone", "zones", "answers"])]
    pub(crate) parts: Vec<String>,
    /// Time limit of the page's run. It skips the parts that do not fit.
    #[arg(long, default_value_t = 95)]
    pub(crate) minutes: u32,
    /// Fail if a measurement of `--only` or `--alone` fails, instead of only marking it in its table.
    #[arg(long)]
    pub(crate) strict: bool,
    /// Number of rounds that warm up the JVM, and are not counted.
    #[arg(long, default_value_t = 1)]
    pub(crate) warm_ups: usize,
    /// This process measures a part of the page, and saves its samples in this file.
    #[arg(long, hide = true)]
    pub(crate) samples: Option<PathBuf>,
    /// Connect the clients of loads to the leader instead of all servers.
    #[arg(long, requires = "only")]
    pub(crate) leader: bool,
    /// Number of measurements for each figure, which is their median. [default: 3, 5 for storms, for --update and for the main loads and longest writes of the page, and 9 with --baseline]
    #[arg(
        long,
        default_value_t = 3,
        hide_default_value = true,
        default_value_if("only", STORM, "5"),
        default_value_if("baseline", ArgPredicate::IsPresent, "9")
    )]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) repeats: u32,
    /// Duration of a measurement in seconds.
    #[arg(long, default_value_t = SECONDS_MIN)]
    pub(crate) seconds: u64,
    /// Run many clients on this number of threads. [default: both 1 and 2, and each system gets its better result; 1 with --baseline]
    #[arg(long, value_name = "THREADS", value_parser = clap::value_parser!(u8).range(1..=2))]
    // Both programs of a pair must have the same client.
    #[arg(default_value_if("baseline", ArgPredicate::IsPresent, "1"))]
    generators: Option<u8>,
    /// Measure only with each server in a network namespace, and 1 ms between them and back. Leave the page as it is.
    #[arg(long, conflicts_with_all = ["gateway", "answers"])]
    pub(crate) zones: bool,
    /// This process has the namespaces for zones or slow networks.
    #[arg(long, hide = true)]
    pub(crate) isolated: bool,
    /// Number of clients that watch one node, or follow one partition map.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) watchers: u32,
    /// Number of connections that these share at most. One thread keeps up with a few thousand.
    /// `--only connections` opens this many.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) connections: u32,
    /// Number of idle clients for `--only clients`.
    #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) clients: u32,
    /// Idle clients for `--only storm`, each as LIBRARY:CLIENTS. `gateway` and `zookeeper` use the Java client.
    #[arg(long, value_delimiter = ',', default_value = FLEETS)]
    pub(crate) fleets: Vec<storm::Fleet>,
    /// Events of a storm. [default: all]
    #[arg(long, value_delimiter = ',')]
    pub(crate) events: Vec<storm::Event>,
    /// Rows for `--only disks` or `--only networks`. [default: all]
    #[arg(long, value_delimiter = ',', requires = "only", value_parser = row_names())]
    rows: Vec<String>,
    /// Systems for `--only disks` or `--only networks`. [default: both]
    #[arg(long, value_delimiter = ',', requires = "only")]
    systems: Vec<Contender>,
    /// Number of partitions in the map. Each client keeps a copy.
    #[arg(long, default_value_t = 256)]
    pub(crate) partitions: u32,
    /// Number of nodes for measuring memory, restarts, backups and replacements; 0 skips these.
    #[arg(long, default_value_t = 1_000_000)]
    pub(crate) nodes: usize,
    /// Measure Folkmoot with ZooKeeper's client and ZooKeeper's recipes, through the gateway.
    #[arg(long, requires = "only")]
    pub(crate) gateway: bool,
    /// Measure nothing, but compare the answers of ZooKeeper and of Folkmoot's gateway to this
    /// number of random requests.
    #[arg(long, value_name = "REQUESTS")]
    pub(crate) answers: Option<usize>,
    /// Number that determines these requests.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Program `folkmoot` to measure. [default: a build like that of `cargo install`]
    #[arg(long)]
    pub(crate) folkmoot: Option<PathBuf>,
    /// Second program `folkmoot` to measure in the same rounds, with the same client. Report the ratios of these
    /// pairs. Without PROGRAM, build the last release.
    #[arg(long, value_name = "PROGRAM", num_args = 0..=1, default_missing_value = RELEASE)]
    #[arg(requires = "only")]
    pub(crate) baseline: Option<PathBuf>,
    /// Directory of another ZooKeeper release, or of its jars. [default: Debian's package]
    #[arg(long)]
    pub(crate) zookeeper: Option<PathBuf>,
    /// Program `etcd` to measure. [default: the one in PATH]
    #[arg(long)]
    pub(crate) etcd: Option<PathBuf>,
    /// Directory for the data of all servers, on the disk to measure. [default: the directory of
    /// this program]
    #[arg(long)]
    pub(crate) directory: Option<PathBuf>,
}

/// Returns the names for `--only`.
fn names() -> Vec<String> {
    let workloads = Workload::value_variants().iter().map(name);
    workloads
        .chain(Situation::value_variants().iter().map(name))
        .chain([COUNTS, INSTRUCTIONS, STORM, SKEW, DISKS, NETWORKS].map(String::from))
        .chain(LOADS.map(Load::id))
        .collect()
}

fn row_names() -> PossibleValuesParser {
    fn all<T: ValueEnum>() -> Vec<PossibleValue> {
        let rows = T::value_variants().iter();
        rows.filter_map(T::to_possible_value).collect()
    }
    PossibleValuesParser::new([all::<disks::Row>(), all::<networks::Row>()].concat())
}

fn only_help() -> String {
    format!(
        "Measure only these, and leave the page as it is: {}",
        names().join(", ")
    )
}

fn known_name(text: &str) -> Result<String, String> {
    let found = names().into_iter().find(|name| name == text);
    found.ok_or_else(|| format!("choose from {}", names().join(", ")))
}

pub(crate) fn name<T: ValueEnum>(value: &T) -> String {
    let value = value.to_possible_value();
    value.map_or_else(String::new, |value| value.get_name().to_owned())
}

impl Arguments {
    pub(crate) fn selects<T: ValueEnum>(&self, value: &T) -> bool {
        self.only.is_empty() || self.only.contains(&name(value))
    }

    /// Returns the chosen rows of the table of slow disks or networks.
    pub(crate) fn rows<T: ValueEnum>(&self) -> Result<Vec<T>> {
        if self.rows.is_empty() {
            return Ok(T::value_variants().to_vec());
        }
        let find = |row: &String| {
            T::from_str(row, false).map_err(|_| {
                let names = Vec::from_iter(T::value_variants().iter().map(name)).join(", ");
                anyhow!("{row} is a row of another table: choose from {names}")
            })
        };
        self.rows.iter().map(find).collect()
    }

    pub(crate) fn systems(&self) -> &[Contender] {
        match &self.systems[..] {
            [] => Contender::value_variants(),
            chosen => chosen,
        }
    }

    /// Returns the numbers of generator threads for a task with many clients, in their order in a round.
    pub(crate) fn generators_in(&self, round: u32) -> Vec<usize> {
        match self.generators {
            Some(threads) => vec![usize::from(threads)],
            // One variant warms up a JVM for both.
            None if round == 0 => vec![1],
            None if round % 2 == 1 => vec![1, 2],
            None => vec![2, 1],
        }
    }

    pub(crate) fn has_networks(&self) -> bool {
        self.only.iter().any(|name| name == NETWORKS)
    }

    pub(crate) fn updates_page(&self) -> bool {
        self.update
            || (self.only.is_empty() && !self.alone && !self.zones && self.answers.is_none())
    }

    pub(crate) fn layout(&self) -> Layout {
        match self.isolated {
            true => Layout::Zones,
            false => Layout::Loopback,
        }
    }

    pub(crate) fn measures(&self, load: Load) -> bool {
        match self.layout() {
            Layout::Zones if self.only.is_empty() => load.is_in_zones(),
            _ => self.selects(&load.1) || self.only.contains(&load.id()),
        }
    }

    /// Returns how often a situation is measured.
    pub(crate) fn repeats_of(&self, situation: Situation) -> u32 {
        use Situation::{Access, Backup, Idle, Monitor, Neighbours, Nodes, Replacement, Watch};
        match situation {
            _ if !self.selects(&situation) => 0,
            _ if self.isolated && self.only.is_empty() && situation != Watch => 0,
            Nodes | Backup | Replacement if self.nodes == 0 => 0,
            // They have rounds of their own.
            Idle | Backup | Neighbours | Access | Monitor => 1,
            _ => self.repeats,
        }
    }

    /// Returns whether a plugin of Folkmoot is needed. The names of its workloads begin with its
    /// own.
    pub(crate) fn needs(&self, plugin: &str) -> bool {
        let clients = plugin == "lock" && self.selects(&Situation::Clients);
        clients || self.only.is_empty() || self.only.iter().any(|name| name.starts_with(plugin))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trial_of_parts_accepts_the_options_of_the_last_release() {
        for option in ["--save", "--render"] {
            let line = [
                "compare",
                "--trial",
                "--parts",
                "maps",
                option,
                "samples.json",
            ];
            assert!(Arguments::try_parse_from(line).is_ok(), "{option}");
        }
    }
}
