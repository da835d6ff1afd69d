//! A real Prometheus with the files of `deploy/monitoring`, on the loopback of this namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use folkmoot_e2e::{Process, Signal, monitor};
use serde_json::Value;
use tempfile::TempDir;

const ADDRESS: &str = "127.0.0.1:9090";

/// The labels of a series.
pub(crate) type Labels = BTreeMap<String, String>;

/// Reads a file of the repository.
pub(crate) fn shipped(path: &str) -> Result<String> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(path);
    fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))
}

pub(crate) struct Prometheus {
    process: Process,
    folder: TempDir,
}

impl Prometheus {
    pub(crate) fn start(targets: &[String]) -> Result<Self> {
        let folder = tempfile::tempdir_in("/run")?;
        configure(folder.path(), targets)?;
        let mut command = Command::new("prometheus");
        command
            .args([
                "--config.file",
                "prometheus.yml",
                "--storage.tsdb.path",
                "data",
            ])
            .args(["--web.listen-address", ADDRESS]);
        let process = Process::start(command.current_dir(folder.path()));
        process.note("a Prometheus that is ready", |line| {
            line.contains("ready to receive web requests")
        });
        Ok(Self { process, folder })
    }

    pub(crate) fn set_targets(&mut self, targets: &[String]) -> Result<()> {
        configure(self.folder.path(), targets)?;
        self.process.signal(Signal::HUP);
        Ok(())
    }

    /// Returns the series of an expression.
    pub(crate) fn query(&self, expression: &str) -> Result<Vec<Labels>> {
        let mut path = "/api/v1/query?query=".to_owned();
        for byte in expression.bytes() {
            write!(path, "%{byte:02x}")?;
        }
        let reply = monitor::get(ADDRESS, &path);
        let (status, body) = reply.with_context(|| self.process.stderr())?;
        ensure!(status == 200, "`{expression}` failed: {body}");
        let reply: Value = serde_json::from_str(&body)?;
        let series = reply["data"]["result"].as_array().context("a vector")?;
        let labels = |one: &Value| Ok(serde_json::from_value(one["metric"].clone())?);
        series.iter().map(labels).collect()
    }

    /// Returns the names of the alerts that have fired and have these further labels, and the codes
    /// of their problems.
    pub(crate) fn raised(&self, labels: &str) -> Result<BTreeSet<String>> {
        let alerts = format!("last_over_time(ALERTS{{alertstate=\"firing\",{labels}}}[1h])");
        let names = self.query(&alerts)?.into_iter().flatten();
        let names = names.filter(|(label, _)| ["alertname", "code"].contains(&label.as_str()));
        Ok(names.map(|(_, name)| name).collect())
    }

    /// Checks that each query of the Grafana board finds data of the only cluster. Returns their
    /// number.
    pub(crate) fn check_board(&self) -> Result<usize> {
        let board: Value = serde_json::from_str(&shipped("deploy/monitoring/grafana.json")?)?;
        let server = self
            .query("folkmoot_build_info")?
            .pop()
            .context("a server")?;
        let panels = board["panels"].as_array().context("panels")?.iter();
        let targets = panels
            .filter_map(|panel| panel["targets"].as_array())
            .flatten();
        let (mut queries, mut empty) = (0, Vec::new());
        for target in targets {
            let query = target["expr"].as_str().context("a query")?;
            let query = query.replace("$cluster", &server["cluster_id"]);
            let query = query.replace("$__rate_interval", "1m");
            queries += 1;
            empty.extend(self.query(&query)?.is_empty().then_some(query));
        }
        ensure!(empty.is_empty(), "queries without data: {empty:#?}");
        Ok(queries)
    }
}

/// Writes the shipped files, with other targets.
fn configure(folder: &Path, targets: &[String]) -> Result<()> {
    let config = shipped("deploy/monitoring/prometheus.yml")?;
    let (before, _) = config.split_once("targets:").context("targets")?;
    let config = format!("{before}targets: {targets:?}\n");
    fs::write(folder.join("prometheus.yml"), config)?;
    let rules = shipped("deploy/monitoring/rules.yml")?;
    Ok(fs::write(folder.join("rules.yml"), rules)?)
}
