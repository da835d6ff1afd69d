//! The samples and conditions of one run, as they are committed.

use std::path::Path;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::report::{FAILED, Report};
use crate::servers::System;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) build: String,
    pub(super) machine: String,
    pub(super) parts: Vec<Part>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) updates: Vec<Update>,
}

/// The conditions of a later run, whose samples have replaced those of some tasks, or of a whole part.
#[derive(Serialize, Deserialize)]
pub(super) struct Update {
    pub(super) tasks: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) part: Option<String>,
    pub(super) options: String,
    pub(super) is_complete: bool,
    pub(super) versions: Vec<String>,
    pub(super) build: String,
    pub(super) machine: String,
    /// The mean percentage of a core that other programs and virtual machines have used.
    pub(super) noise: f64,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) name: String,
    /// The options that measure this part alone.
    pub(super) options: String,
    pub(super) outcome: Outcome,
    pub(super) seconds: u32,
    /// The mean percentages of a core that other programs and other virtual machines have used.
    pub(super) others: f64,
    pub(super) stolen: f64,
    pub(super) report: Report,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Outcome {
    Complete,
    Failed,
    TimedOut,
    #[default]
    Skipped,
}

impl Record {
    pub(super) fn read(file: &Path) -> Result<Self> {
        let text =
            std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
        serde_json::from_slice(&text).with_context(|| format!("{} has no samples", file.display()))
    }

    /// Returns JSON with a line for each series.
    pub(super) fn to_json(&self) -> Result<String> {
        let text = serde_json::to_string(self)?
            .replace("]],[", "]],\n[")
            .replace(":[[", ":[\n[");
        Ok(text.replace("{\"name\"", "\n{\"name\"") + "\n")
    }

    pub(super) fn part(&self, name: &str) -> Option<&Part> {
        self.parts.iter().find(|part| part.name == name)
    }

    /// Returns the samples of a part, which are empty if it has not run.
    pub(super) fn report(&self, name: &str) -> &Report {
        static EMPTY: Report = Report {
            versions: Vec::new(),
            series: Vec::new(),
        };
        self.part(name).map_or(&EMPTY, |part| &part.report)
    }
}

impl Part {
    pub(super) fn has_failed(&self) -> bool {
        matches!(self.outcome, Outcome::Failed | Outcome::TimedOut)
            || self.report.overall(FAILED).count > 0
    }

    /// Returns the samples that the page shows and judges.
    pub(super) fn shown(&self) -> Report {
        let mut report = self.report.clone();
        // These parts end before ZooKeeper's JVM is warm.
        if ["zones", "gateway"].contains(&self.name.as_str()) {
            let cold = [System::ZooKeeper, System::ZooKeeperTls].map(System::name);
            report.series.retain(|one| !cold.contains(&one.2.as_str()));
        }
        report
    }

    /// Returns the value of a numeric option.
    pub(super) fn size(&self, option: &str) -> Option<f64> {
        self.options
            .split(' ')
            .skip_while(|word| *word != option)
            .nth(1)?
            .parse()
            .ok()
    }
}
