//! The tables of the comparison: medians, ranges, and how much they can be trusted.

use anyhow::{Context as _, Result};
use procfs_core::{CpuInfo, FromRead as _};

use crate::load::{LOADS, Load};
use crate::servers::System;
use crate::zones::Layout;

/// A figure and its name with the unit.
pub(crate) type Figure = (&'static str, f64);

// The figures of a load. Those of costs are for one operation, and for all servers together.
pub(crate) const RATE: &str = "per second";
pub(crate) const P50: &str = "p50, ms";
pub(crate) const P99: &str = "p99, ms";
pub(crate) const P999: &str = "p99.9, ms";
pub(crate) const REQUESTS: &str = "requests";
pub(crate) const CPU: &str = "processor time, ms";
pub(crate) const CLIENT_CPU: &str = "processor time of clients, ms";
pub(crate) const BYTES: &str = "bytes to disk";
pub(crate) const SYNCS: &str = "`fdatasync` calls per second, without a cluster";
pub(crate) const OTHERS: &str = "% of a processor that other programs used, with the idle servers";
pub(crate) const STOLEN: &str = "% of a processor that other virtual machines used";

/// Returns the lines of the page between which the tables of a layout stand.
fn markers(layout: Layout) -> [&'static str; 2] {
    match layout {
        Layout::Loopback => ["<!-- compare -->\n", "<!-- /compare -->\n"],
        Layout::Zones => ["<!-- zones -->\n", "<!-- /zones -->\n"],
    }
}

/// One measurement of one system.
pub(crate) struct Sample {
    pub(crate) system: System,
    /// None for a situation.
    pub(crate) load: Option<Load>,
    /// None if the measurement has failed.
    pub(crate) figures: Option<Vec<Figure>>,
}

pub(crate) struct Report {
    pub(crate) layout: Layout,
    pub(crate) systems: Vec<System>,
    /// The names and values of the settings.
    pub(crate) settings: Vec<[String; 2]>,
    pub(crate) samples: Vec<Sample>,
}

impl Report {
    /// Returns the conditions, the rates and the situations.
    pub(crate) fn tables(&self) -> String {
        [
            self.conditions(),
            self.rates(),
            self.latencies(),
            self.situations(),
        ]
        .concat()
    }

    /// Returns the page with these tables in place of its own.
    pub(crate) fn update(&self, page: &str) -> Result<String> {
        let [begin, end] = markers(self.layout);
        let (before, rest) = page.split_once(begin).context("the page has no marker")?;
        let (_, after) = rest
            .split_once(end)
            .context("the page has only one marker")?;
        Ok([before, begin, "\n", &self.tables(), end, after].concat())
    }

    /// Returns the table of the figures for which the page has no room.
    pub(crate) fn details(&self) -> String {
        let figures = [P50, REQUESTS, BYTES, CLIENT_CPU];
        self.loads(false, &figures, |load| {
            figures.map(|name| self.medians(load, name)).into()
        })
    }

    /// Returns the table of the loads at a fixed rate.
    fn latencies(&self) -> String {
        let figures = [RATE, P50, P99, P999];
        self.loads(true, &figures, |load| {
            figures.map(|name| self.medians(load, name)).into()
        })
    }

    /// Describes the settings, the machine and its noise.
    fn conditions(&self) -> String {
        let processors = std::thread::available_parallelism().map_or(0, usize::from);
        let info = CpuInfo::from_file("/proc/cpuinfo").ok();
        let model = info.as_ref().and_then(|info| info.model_name(0));
        let machine = format!("{processors} processors, {}", model.unwrap_or("unknown"));
        let mut rows = self.settings.clone();
        rows.push(["machine".to_owned(), machine]);
        for name in [SYNCS, OTHERS, STOLEN] {
            rows.push([name.to_owned(), values(&self.samples, name).to_string()]);
        }
        table(&["", ""], rows.into_iter().map(Vec::from).collect())
    }

    fn rates(&self) -> String {
        let headings = [self.names(), vec!["Folkmoot : ZooKeeper", P99, CPU]];
        self.loads(false, &headings.concat(), |load| {
            let rate = |system| values(self.samples(system, load), RATE);
            let cell = |system: &System| rate(*system).to_string() + self.failures(*system, load);
            let ratio = rate(System::Folkmoot).median / rate(System::ZooKeeper).median;
            let others = [
                number(ratio),
                self.medians(load, P99),
                self.medians(load, CPU),
            ];
            self.systems.iter().map(cell).chain(others).collect()
        })
    }

    /// Returns the table of everything that is not a load.
    fn situations(&self) -> String {
        let samples = self.samples.iter().filter(|sample| sample.load.is_none());
        let mut rows = Vec::<Vec<String>>::new();
        for &(name, _) in samples.flat_map(|sample| sample.figures.iter().flatten()) {
            let cell = |system: &System| values(self.samples(*system, None), name).to_string();
            if rows.iter().all(|row| row[0] != name) {
                let cells = self.systems.iter().map(cell);
                rows.push([name.to_owned()].into_iter().chain(cells).collect());
            }
        }
        table(&[vec![""], self.names()].concat(), rows)
    }

    /// Returns a table with a row for each measured load whose rate `is_fixed`, or is not.
    fn loads(
        &self,
        is_fixed: bool,
        headings: &[&str],
        cells: impl Fn(Option<Load>) -> Vec<String>,
    ) -> String {
        let measured = |load: &Load| self.samples.iter().any(|sample| sample.load == Some(*load));
        let row = |load: Load| [vec![load.0.to_owned(), load.size()], cells(Some(load))].concat();
        let loads = LOADS
            .into_iter()
            .filter(|load| load.4.is_some() == is_fixed);
        let rows = loads.filter(measured).map(row);
        table(
            &[&["operation", "clients"], headings].concat(),
            rows.collect(),
        )
    }

    /// Returns a figure of all systems, for one cell.
    fn medians(&self, load: Option<Load>, name: &str) -> String {
        let median = |system: &System| {
            let median = number(values(self.samples(*system, load), name).median);
            match name {
                RATE => median + self.failures(*system, load),
                _ => median,
            }
        };
        Vec::from_iter(self.systems.iter().map(median)).join("/")
    }

    /// Returns the remark for a rate whose failed rounds are missing in it.
    fn failures(&self, system: System, load: Option<Load>) -> &str {
        let mut samples = self.samples(system, load);
        match samples.any(|sample| sample.figures.is_none()) {
            true => ", with failures",
            false => "",
        }
    }

    fn names(&self) -> Vec<&str> {
        self.systems.iter().map(|system| system.name()).collect()
    }

    fn samples(&self, system: System, load: Option<Load>) -> impl Iterator<Item = &Sample> {
        let samples = self.samples.iter();
        samples.filter(move |sample| (sample.system, sample.load) == (system, load))
    }
}

/// Returns a table in Markdown and an empty line, or nothing if it has no rows.
pub(crate) fn table(headings: &[&str], rows: Vec<Vec<String>>) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let line = |cells: String| format!("| {cells} |\n").replace("  ", " ");
    let rows: String = rows.iter().map(|row| line(row.join(" | "))).collect();
    let rule = "|---".repeat(headings.len());
    format!("{}{rule}|\n{rows}\n", line(headings.join(" | ")))
}

fn values<'a>(samples: impl IntoIterator<Item = &'a Sample>, name: &str) -> Values {
    let figures = samples.into_iter().flat_map(|sample| &sample.figures);
    let named = figures.flatten().filter(|figure| figure.0 == name);
    Values::of(named.map(|(_, value)| *value).collect())
}

/// Several measurements of one figure. All are NaN if there is none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Values {
    lowest: f64,
    pub(crate) median: f64,
    highest: f64,
}

impl Values {
    pub(crate) fn of(mut values: Vec<f64>) -> Self {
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
pub(crate) fn number(value: f64) -> String {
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

    #[test]
    fn only_the_tables_of_the_page_are_replaced() {
        let page = include_str!("../../../docs/reference/performance.md");
        let report = Report {
            layout: Layout::Loopback,
            systems: vec![System::Folkmoot],
            settings: Vec::new(),
            samples: vec![Sample {
                system: System::Folkmoot,
                load: None,
                figures: Some(vec![("s of a test", 7.0)]),
            }],
        };
        let updated = report.update(page).unwrap();
        let [before, after] = markers(report.layout).map(|marker| page.find(marker));
        assert!(updated.starts_with(&page[..before.unwrap()]));
        let end = format!("| s of a test | 7.00 |\n\n{}", &page[after.unwrap()..]);
        assert!(updated.ends_with(&end) && !updated.contains(LOADS[3].0));
    }
}
