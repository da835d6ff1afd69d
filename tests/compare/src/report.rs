//! The samples of a measurement, with their medians and ranges.

use std::path::Path;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

/// A figure and its name with the unit.
pub(crate) type Figure = (&'static str, f64);

// The figures of a load. Those of costs are for one operation, and for all servers together.
pub(crate) const RATE: &str = "operations per second";
pub(crate) const P50: &str = "median latency, ms";
pub(crate) const P99: &str = "p99 latency, ms";
pub(crate) const P999: &str = "p99.9 latency, ms";
pub(crate) const REQUESTS: &str = "requests per operation";
pub(crate) const CPU: &str = "server CPU per operation, ms";
pub(crate) const CLIENT_CPU: &str = "client CPU per operation, ms";
pub(crate) const IDLE: &str = "idle CPU, % of a core";
pub(crate) const BYTES: &str = "bytes to disk per operation";
pub(crate) const SYNCS: &str = "`fdatasync` calls per second, between the loads";
pub(crate) const OTHERS: &str =
    "CPU of idle clusters and other programs during the loads, % of a core";
pub(crate) const STOLEN: &str = "CPU taken by other virtual machines during the loads, % of a core";
/// The figure that names the variant from which the other figures of a task come.
pub(crate) const THREADS: &str = "generator threads";
/// The figure that has a sample for each failed measurement.
pub(crate) const FAILED: &str = "failed";

/// A task, a figure, a system, and their samples in the order of the rounds.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Series(
    pub(crate) String,
    pub(crate) String,
    pub(crate) String,
    pub(crate) Vec<f64>,
);

/// The samples of one command.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) versions: Vec<String>,
    pub(crate) series: Vec<Series>,
}

impl Report {
    /// Adds samples, with five significant digits. Leaves out NaN, which JSON cannot hold.
    pub(crate) fn add(
        &mut self,
        task: &str,
        system: &str,
        figures: impl IntoIterator<Item = Figure>,
    ) {
        for (figure, value) in figures.into_iter().filter(|(_, value)| value.is_finite()) {
            let value = format!("{value:.4e}").parse().unwrap_or(value);
            match self.position(task, figure, system) {
                Some(at) => self.series[at].3.push(value),
                None => self.series.push(Series(
                    task.into(),
                    figure.into(),
                    system.into(),
                    vec![value],
                )),
            }
        }
    }

    fn position(&self, task: &str, figure: &str, system: &str) -> Option<usize> {
        self.series
            .iter()
            .position(|one| one.0 == task && one.1 == figure && one.2 == system)
    }

    pub(crate) fn values(&self, task: &str, figure: &str, system: &str) -> Values {
        let samples = self
            .position(task, figure, system)
            .map(|at| self.series[at].3.clone());
        Values {
            has_failures: self.position(task, FAILED, system).is_some(),
            ..Values::of(samples.unwrap_or_default())
        }
    }

    /// Returns the ratios of two systems' samples from the same round. A noisy machine changes both alike.
    pub(crate) fn ratios(&self, task: &str, figure: &str, systems: [&str; 2]) -> Values {
        // After a failure, the samples at one place come from different rounds.
        let has_failed = |system: &&str| self.position(task, FAILED, system).is_some();
        let ratios = match systems.map(|system| self.position(task, figure, system)) {
            [Some(own), Some(other)] if !systems.iter().any(has_failed) => {
                let pairs = self.series[own].3.iter().zip(&self.series[other].3);
                let ratios = pairs.map(|(own, other)| own / other);
                ratios.filter(|ratio| ratio.is_finite()).collect()
            }
            _ => Vec::new(),
        };
        Values::of(ratios)
    }

    /// Returns a figure over all tasks and systems.
    pub(crate) fn overall(&self, figure: &str) -> Values {
        let series = self.series.iter().filter(|one| one.1 == figure);
        Values::of(series.flat_map(|one| one.3.clone()).collect())
    }

    pub(crate) fn require_no_failures(&self) -> Result<()> {
        let failed = self.series.iter().filter(|one| one.1 == FAILED);
        let tasks = distinct(failed.map(|one| one.0.as_str()));
        ensure!(
            tasks.is_empty(),
            "these measurements have failed: {}",
            tasks.join(", ")
        );
        Ok(())
    }

    pub(crate) fn systems(&self) -> Vec<&str> {
        distinct(self.series.iter().map(|one| one.2.as_str()))
    }

    /// Replaces the file in one step, because this process can be killed at any time.
    pub(crate) fn save(&self, file: Option<&Path>) -> Result<()> {
        if let Some(file) = file {
            let new = file.with_extension("new");
            std::fs::write(&new, serde_json::to_vec(self)?)?;
            std::fs::rename(new, file)?;
        }
        Ok(())
    }
}

/// Returns the items in their order, without repetitions.
pub(crate) fn distinct<T: PartialEq>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut found = Vec::new();
    for item in items {
        if !found.contains(&item) {
            found.push(item);
        }
    }
    found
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

/// Several measurements of one figure. All are NaN if there is none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Values {
    pub(crate) count: usize,
    pub(crate) has_failures: bool,
    pub(crate) lowest: f64,
    pub(crate) median: f64,
    pub(crate) highest: f64,
}

impl Values {
    pub(crate) fn of(mut values: Vec<f64>) -> Self {
        values.sort_unstable_by(f64::total_cmp);
        let at = |index: usize| values.get(index).copied().unwrap_or(f64::NAN);
        Self {
            count: values.len(),
            has_failures: false,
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
        let remark = if self.has_failures {
            ", with failures"
        } else {
            ""
        };
        match self.count {
            0 if self.has_failures => f.write_str(FAILED),
            _ if lowest == highest => write!(f, "{median}{remark}"),
            _ => write!(f, "{median} ({lowest}–{highest}){remark}"),
        }
    }
}

/// Formats a number with three significant digits, or as an integer with separators.
pub(crate) fn number(value: f64) -> String {
    if !value.is_finite() {
        return "–".to_owned();
    }
    let decimals = match value {
        _ if value.fract() == 0.0 => 0,
        0.0..0.000_5 => 0,
        0.0..0.1 => 3,
        0.0..10.0 => 2,
        0.0..100.0 => 1,
        _ => 0,
    };
    if value < 0.0 {
        return format!("−{}", number(-value));
    }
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
    fn ratios_compare_the_samples_of_one_round() {
        let mut report = Report::default();
        for (new, old) in [(12.0, 10.0), (22.0, 20.0), (20.0, 40.0)] {
            report.add("write", "new", [(RATE, new)]);
            report.add("write", "old", [(RATE, old)]);
        }
        let text = |report: &Report| report.ratios("write", RATE, ["new", "old"]).to_string();
        assert_eq!(text(&report), "1.10 (0.50–1.20)");
        report.add("write", "old", [(FAILED, 1.0)]);
        assert_eq!(text(&report), "–");
    }

    #[test]
    fn a_failure_marks_the_figures_of_its_task_and_system() {
        let mut report = Report::default();
        report.add(
            "write",
            "etcd",
            [(RATE, 7.0), (P99, f64::NAN), (FAILED, 1.0)],
        );
        let text = |figure, system| report.values("write", figure, system).to_string();
        assert_eq!(text(RATE, "etcd"), "7, with failures");
        assert_eq!(text(P99, "etcd"), "failed");
        assert_eq!(text(RATE, "Folkmoot"), "–");
    }

    #[test]
    fn a_strict_run_names_its_failed_tasks() {
        let mut report = Report::default();
        report.add("write", "Folkmoot", [(RATE, 7.0)]);
        report.require_no_failures().unwrap();
        report.add("lock", "Folkmoot", [(RATE, 7.0), (FAILED, 1.0)]);
        let error = report.require_no_failures().unwrap_err();
        assert_eq!(error.to_string(), "these measurements have failed: lock");
    }
}
