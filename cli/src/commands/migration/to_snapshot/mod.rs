//! `folkmoot export --to-snapshot`: writes a data directory for ZooKeeper.
//!
//! The nodes come from a backup in memory. It has all attributes as of one transaction, a follower
//! serves it, and its right already covers the hashes of passwords.

mod args;
mod directory;
mod report;

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use folkmoot_client::{Session, WallTime, Zxid};
use folkmoot_core::state::{State, View as _};
use folkmoot_zookeeper::saved::export::{Export, ExportError, Finding, Route};
use serde::Serialize;

pub(crate) use self::args::ToSnapshot;
use self::report::Report;
use super::files::Ensemble;
use crate::args::Global;
use crate::commands::backup;
use crate::commands::session::time;
use crate::failure::{Code, Failure, no_node};
use crate::ui::progress::{Progress, noting};
use crate::ui::{Output, nodes, note};

/// The attempts to read the state. Together they outlast an election.
const ATTEMPTS_MAX: u32 = 10;
const RETRY: Duration = Duration::from_secs(1);

#[derive(Serialize)]
struct Exported<'a> {
    /// The cluster's last transaction in the export.
    zxid: Zxid,
    snapshot_zxid: i64,
    /// The last transaction in the files of `--merge`.
    merged_zxid: Option<i64>,
    path: &'a str,
    to: &'a str,
    directory: String,
    nodes: usize,
    /// The number of those that were left out.
    ephemeral_nodes: usize,
    settings: Vec<Setting>,
    findings: Report,
}

#[derive(Serialize)]
struct Setting {
    setting: String,
    reason: &'static str,
}

pub(crate) async fn run(
    global: &Global,
    session: &Session,
    path: &str,
    directory: &Path,
    options: &ToSnapshot,
    out: Output,
) -> Result<(), Failure> {
    let route = Route::new(path, options.to.as_deref()).map_err(failure)?;
    directory::check_empty(directory)?;
    let ensemble = Ensemble::find(&options.merge, &[], &options.data_log_dir)?;
    let merged = ensemble.paths();
    let changed = || Vec::from_iter(merged.iter().map(|path| directory::last_change(path)));
    let (mut findings, mut zookeeper, before) = (Report::default(), None, changed());
    if !options.merge.is_empty() {
        let mut progress = Progress::new();
        let mut show = |_: &Path, done: u64, all: u64| {
            progress.show(|| format!("read {} of {} MiB", done >> 20, all >> 20));
        };
        let (tree, report, servers) = ensemble.read(&mut show)?;
        if servers.len() > 1 {
            servers.iter().for_each(|server| note(server.line()));
        }
        let when = report
            .logged
            .map(|(_, millis)| time(WallTime(millis.cast_unsigned())));
        let when = when.as_deref().unwrap_or("an unknown time");
        note(format!(
            "ZooKeeper's last zxid is {:#x}, written at {when}",
            tree.zxid
        ));
        findings.add_files(report.findings);
        zookeeper = Some(tree);
    }
    let state = noting("reading the cluster", read_state(global, session)).await?;
    if changed() != before {
        let text = "ZooKeeper is writing to the files of --merge: stop all its servers first";
        return Err(Code::Zookeeper.because(text));
    }
    let (zxid, merged_zxid) = (state.zxid(), zookeeper.as_ref().map(|tree| tree.zxid));
    let now = WallTime(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
    let mut export = Export::new(&state, route, zookeeper, now).map_err(failure)?;
    drop(state);
    let ephemeral_nodes = export.findings.get(&Finding::Ephemeral).map_or(0, Vec::len);
    findings.add_nodes(std::mem::take(&mut export.findings));
    findings.check(options, out)?;
    let settings = export.settings().into_iter();
    let exported = Exported {
        zxid,
        snapshot_zxid: export.zxid,
        merged_zxid,
        path,
        to: route.to(),
        directory: directory.display().to_string(),
        nodes: export.exported,
        ephemeral_nodes,
        settings: settings
            .map(|it| Setting {
                setting: it.option,
                reason: it.reason,
            })
            .collect(),
        findings,
    };
    directory::write(directory, export.zxid, &export.encode()).await?;
    out.print_lines(exported.lines(), &exported)
}

impl Exported<'_> {
    fn lines(&self) -> Vec<String> {
        let Self {
            zxid,
            snapshot_zxid,
            directory,
            ..
        } = self;
        let mut lines = vec![
            format!("exported {} as of zxid {:#x} to {directory}", nodes(self.nodes), zxid.0),
            format!("{} becomes {} in ZooKeeper", self.path, self.to),
            format!("ZooKeeper continues at zxid {snapshot_zxid:#x}"),
            "on every ZooKeeper server, move version-2 out of dataDir and dataLogDir, and copy the new one into dataDir".to_owned(),
            "give all servers this same export: ZooKeeper does not notice if two exports differ".to_owned(),
        ];
        if self.merged_zxid.is_some() {
            let text = "if ZooKeeper is still running, stop it and export again: its later writes would be lost";
            lines.push(text.to_owned());
        }
        let line = |it: &Setting| format!("start ZooKeeper with {} ({})", it.setting, it.reason);
        lines.extend(self.settings.iter().map(line));
        lines
    }
}

/// Returns a state with every write that was acknowledged before the call.
async fn read_state(global: &Global, session: &Session) -> Result<State, Failure> {
    // A backup relies on the status of a leader, which can have been deposed.
    let (synced, mut attempts) = (session.sync().await?, 1);
    loop {
        let failure = match backup::in_memory(global, Path::new("the copy of the state")).await {
            Ok(state) if state.zxid() >= synced => return Ok(state),
            Ok(_) => Code::BackupFailed.because("the server lacks the latest writes"),
            Err(failure) => failure,
        };
        if failure.code != Code::BackupFailed || attempts == ATTEMPTS_MAX {
            return Err(failure);
        }
        note(format!("{failure}: reading again"));
        tokio::time::sleep(RETRY).await;
        attempts += 1;
    }
}

fn failure(error: ExportError) -> Failure {
    match error {
        ExportError::NoNode(path) => no_node(&path),
        ExportError::Owned(_) => Code::Reserved.because(error),
        ExportError::NoEpoch(_) => Code::Zookeeper.because(error),
        ExportError::BadSource(_) | ExportError::BadTarget(_) => Failure::configuration(error),
    }
}
