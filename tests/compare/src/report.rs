//! `docs/reference/performance.md`: medians, ranges, and how much they can be trusted.

use std::fmt::Write as _;
use std::process::Command;

use crate::servers::System;
use crate::situation::Figure;
use crate::workload::{LOADS, Load, Measured};

/// The servers to which the clients are connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    AllServers,
    Leader,
}

impl Place {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::AllServers => "clients on all servers",
            Self::Leader => "clients on the leader",
        }
    }
}

/// One measurement of one system.
pub(crate) struct Sample {
    pub(crate) load: Load,
    pub(crate) place: Place,
    pub(crate) system: System,
    /// None if the measurement has failed.
    pub(crate) measured: Option<Measured>,
    /// How often the disk could sync in one second just before.
    pub(crate) disk_rate: f64,
}

pub(crate) struct Report {
    /// The measured systems and their versions.
    pub(crate) systems: Vec<(System, String)>,
    pub(crate) repeats: u32,
    pub(crate) seconds: u64,
    /// The number of nodes for measuring memory and restarts.
    pub(crate) nodes: usize,
    pub(crate) samples: Vec<Sample>,
    pub(crate) figures: Vec<(System, Figure)>,
}

impl Report {
    /// Returns the whole document.
    pub(crate) fn document(&self) -> String {
        let introduction = include_str!("introduction.md");
        let limits = include_str!("limits.md");
        [introduction, &self.tables(), limits].concat()
    }

    /// Returns the conditions, and the tables of everything that was measured.
    pub(crate) fn tables(&self) -> String {
        let mut text = self.conditions();
        if !self.samples.is_empty() {
            for place in [Place::AllServers, Place::Leader] {
                if self.samples.iter().all(|sample| sample.place != place) {
                    continue;
                }
                let _ = write!(
                    text,
                    "\n## Rates with {}\n\n{}",
                    place.name(),
                    self.rates(place)
                );
            }
            text += include_str!("costs.md");
            text += &self.costs();
        }
        if !self.figures.is_empty() {
            text += "\n## Notifications, failures and memory\n\n";
            text += &self.situations();
        }
        text
    }

    /// Describes the versions, the machine and its noise.
    fn conditions(&self) -> String {
        let all = |pick: fn(&Sample) -> Option<f64>| {
            Values::of(self.samples.iter().filter_map(pick).collect())
        };
        let versions = self.systems.iter().map(|(_, version)| version.as_str());
        let others = all(|sample| Some(sample.measured?.others * 100.0));
        let stolen = all(|sample| Some(sample.measured?.stolen * 100.0));
        let processors = std::thread::available_parallelism().map_or(0, usize::from);
        let rows = [
            ("date", output("date", &["-u", "+%Y-%m-%d"])),
            ("versions", versions.collect::<Vec<_>>().join(", ")),
            (
                "figures",
                format!("median (range) of {} × {} s", self.repeats, self.seconds),
            ),
            ("nodes, for memory and restarts", number(self.nodes as f64)),
            (
                "machine",
                format!("{processors} processors, {}", processor()),
            ),
            (
                "`fdatasync` calls per second, without a cluster",
                all(|of| Some(of.disk_rate)).to_string(),
            ),
            (
                "% of a processor that other programs used, with the idle servers",
                others.to_string(),
            ),
            (
                "% of a processor that other virtual machines used",
                stolen.to_string(),
            ),
        ];
        let rows = rows.map(|(name, value)| format!("| {name} | {value} |\n"));
        format!("| | |\n|---|---|\n{}", rows.concat())
    }

    /// Returns the table of operations per second.
    fn rates(&self, place: Place) -> String {
        let mut table = format!(
            "| operation | clients | {} | Folkmoot : ZooKeeper |\n|---|---|{}---|\n",
            self.names(" | "),
            "---|".repeat(self.systems.len())
        );
        for load in self.loads() {
            let rate = |system| self.values(load, place, system, |of| of.per_second);
            let cells = self.systems.iter().map(|(system, _)| {
                let key = (load, place, *system);
                let mut failed = self.samples.iter().filter(|of| of.measured.is_none());
                match failed.any(|of| (of.load, of.place, of.system) == key) {
                    true => format!("{}, with failures", rate(*system)),
                    false => rate(*system).to_string(),
                }
            });
            let ratio = rate(System::Folkmoot).median / rate(System::ZooKeeper).median;
            let _ = writeln!(
                table,
                "| {} | {} | {} | {} |",
                load.operation(),
                load.size(),
                cells.collect::<Vec<_>>().join(" | "),
                number(ratio)
            );
        }
        table
    }

    /// Returns the table of latencies and resources, with clients on all servers.
    fn costs(&self) -> String {
        let picks: [(&str, Pick); 5] = [
            ("p50, ms", |of| of.p50),
            ("p99, ms", |of| of.p99),
            ("requests", |of| of.requests),
            ("processor time, ms", |of| of.cpu),
            ("bytes to disk", |of| of.written),
        ];
        let columns = picks.map(|(name, _)| format!(" {name} |")).concat();
        let mut table = format!(
            "| operation | clients |{columns}\n|---|---|{}\n",
            "---|".repeat(5)
        );
        for load in self.loads() {
            let _ = write!(table, "| {} | {} |", load.operation(), load.size());
            for (_, pick) in picks {
                let median = |system| self.values(load, Place::AllServers, system, pick).median;
                let cells = self
                    .systems
                    .iter()
                    .map(|(system, _)| number(median(*system)));
                let _ = write!(table, " {} |", cells.collect::<Vec<_>>().join(" / "));
            }
            table.push('\n');
        }
        table
    }

    /// Returns the table of everything that is not a closed loop.
    fn situations(&self) -> String {
        let systems = self.systems.len();
        let mut table = format!(
            "| | {} |\n|---|{}\n",
            self.names(" | "),
            "---|".repeat(systems)
        );
        let mut names = Vec::new();
        for (_, (name, _)) in &self.figures {
            if !names.contains(name) {
                names.push(*name);
            }
        }
        for name in names {
            let _ = write!(table, "| {name} |");
            for (system, _) in &self.systems {
                let figures = self.figures.iter();
                let figures = figures.filter(|(of, (figure, _))| (of, *figure) == (system, name));
                let values = Values::of(figures.map(|(_, (_, value))| *value).collect());
                let _ = write!(table, " {values} |");
            }
            table.push('\n');
        }
        table
    }

    fn names(&self, separator: &str) -> String {
        let names = self.systems.iter().map(|(system, _)| system.name());
        names.collect::<Vec<_>>().join(separator)
    }

    /// Returns the loads that were measured.
    fn loads(&self) -> impl Iterator<Item = Load> {
        let measured = |load: &Load| self.samples.iter().any(|sample| sample.load == *load);
        LOADS.into_iter().filter(measured)
    }

    fn values(&self, load: Load, place: Place, system: System, pick: Pick) -> Values {
        let samples = self
            .samples
            .iter()
            .filter(|sample| (sample.load, sample.place, sample.system) == (load, place, system));
        Values::of(
            samples
                .filter_map(|sample| sample.measured.as_ref().map(pick))
                .collect(),
        )
    }
}

/// Selects a figure of a measurement.
type Pick = fn(&Measured) -> f64;

/// Several measurements of one figure. All are NaN if there is none.
#[derive(Clone, Copy, Debug)]
struct Values {
    lowest: f64,
    median: f64,
    highest: f64,
}

impl Values {
    fn of(mut values: Vec<f64>) -> Self {
        values.sort_unstable_by(f64::total_cmp);
        let at = |index: usize| values.get(index).copied().unwrap_or(f64::NAN);
        Self {
            lowest: at(0),
            // The lower one of two medians.
            median: at(values.len().saturating_sub(1) / 2),
            highest: at(values.len().saturating_sub(1)),
        }
    }
}

impl std::fmt::Display for Values {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [median, lowest, highest] = [self.median, self.lowest, self.highest].map(number);
        match lowest == highest {
            true => write!(f, "{median}"),
            false => write!(f, "{median} ({lowest}–{highest})"),
        }
    }
}

/// Formats a number with three significant digits, or as an integer with separators.
fn number(value: f64) -> String {
    if !value.is_finite() {
        return "–".to_owned();
    }
    let decimals = match value {
        0.0..0.000_5 => 0,
        0.0..0.1 => 3,
        0.0..10.0 => 2,
        0.0..100.0 => 1,
        _ => 0,
    };
    let text = format!("{value:.decimals$}");
    let mut separated = String::new();
    for (place, digit) in text.char_indices() {
        if decimals == 0 && place > 0 && (text.len() - place) % 3 == 0 {
            separated.push(',');
        }
        separated.push(digit);
    }
    separated
}

/// Returns the model of the processors.
fn processor() -> String {
    let info = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info.lines().find(|line| line.starts_with("model name"));
    let model = model.and_then(|line| line.split_once(": "));
    model.map_or("unknown model", |(_, model)| model).to_owned()
}

fn output(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    let text = output.map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&text).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_shown_with_their_range() {
        let text = |values: &[f64]| Values::of(values.to_vec()).to_string();
        assert_eq!(
            text(&[27_872.4, 7.25, 1_234_567.0]),
            "27,872 (7.25–1,234,567)"
        );
        assert_eq!(text(&[0.0421, 0.0421]), "0.042");
        assert_eq!(text(&[12.34]), "12.3");
        assert_eq!(text(&[0.0]), "0");
        assert_eq!(text(&[]), "–");
    }
}
