//! `folkmoot export --to-snapshot`: writes a data directory for ZooKeeper.
//!
//! The nodes come from a backup in memory. It has all attributes as of one transaction, a follower
//! serves it, and its right already covers the hashes of passwords.

mod args;
mod directory;

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use folkmoot_client::{Session, WallTime, Zxid};
use folkmoot_core::state::{State, View as _};
use folkmoot_proto::import::{Side, Transfer};
use folkmoot_zookeeper::saved::Kind;
use folkmoot_zookeeper::saved::export::{Export, ExportError, Route, Setting, closed};
use serde::Serialize;

pub(crate) use self::args::ToSnapshot;
use super::files::Ensemble;
use super::findings::Findings;
use super::import::transfer;
use crate::args::Global;
use crate::commands::backup;
use crate::commands::session::time;
use crate::failure::{Code, Failure, bad_node, no_node};
use crate::ui::progress::noting;
use crate::ui::{Output, nodes, note};

/// The attempts to read the state. Together they outlast an election.
const ATTEMPTS_MAX: u32 = 10;
const RETRY: Duration = Duration::from_secs(1);
const REPLACE: &str = "while all ZooKeeper servers stay stopped, move version-2 out of each dataDir \
                       and dataLogDir, and copy the new one into dataDir";
const BEGIN: &str = "the directory has only these nodes, so use it only as the dataDir of a new \
                     ensemble: for an existing one, export again with --merge";
const NOT_CLOSED: &str = "warning: the cluster keeps the subtree: only --close excludes later writes, \
                          and lets the next export check that it includes this one";
const POSSIBLE_WRITER: &str = "warning: open sessions can have written to the subtree, unless they belong to other applications";
const OUTDATED: &str = "warning: the files of --merge lack the cluster's writes to the following nodes: \
                        if you have exported them before, pass that export to --merge";
/// The number of paths below [`OUTDATED`].
const OUTDATED_MAX: usize = 10;
const SAME: &str =
    "give all servers this same export: ZooKeeper does not notice if two exports differ";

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
    findings: Findings,
    /// The nodes outside the export whose later writes ZooKeeper does not get.
    #[serde(skip)]
    outdated: Vec<String>,
    dry_run: bool,
    closed: bool,
}

#[derive(Serialize)]
struct Reopened<'a> {
    path: &'a str,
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
    directory::check_writable(directory)?;
    if options.close {
        transfer(session, Transfer::new(path, None)).await?;
    }
    if options.close && !options.dry_run {
        // A refusal must not disturb an application that still runs.
        prepare(global, session, route, directory, options, out).await?;
        transfer(session, Transfer::new(path, Some(Side::ZooKeeper))).await?;
        note(format!(
            "closed {path} to clients: `folkmoot export {path} --reopen` opens it again"
        ));
    }
    let (export, exported) = prepare(global, session, route, directory, options, out).await?;
    exported.findings.warn();
    exported.warn_of_outdated();
    if !options.close {
        note(NOT_CLOSED);
    }
    if !options.dry_run {
        directory::write(directory, export.zxid, &export.encode()).await?;
    }
    out.print_lines(exported.lines(), &exported)
}

pub(crate) async fn reopen(session: &Session, path: &str, out: Output) -> Result<(), Failure> {
    Route::new(path, None).map_err(failure)?;
    session
        .linearizable()
        .exists(path)
        .await?
        .ok_or_else(|| no_node(path))?;
    transfer(session, Transfer::new(path, Some(Side::Cluster))).await?;
    out.print(&format!("clients can write to {path}"), &Reopened { path })
}

/// Returns an export and its report, if the options accept the findings.
async fn prepare<'a>(
    global: &Global,
    session: &Session,
    route: Route<'a>,
    directory: &Path,
    options: &ToSnapshot,
    out: Output,
) -> Result<(Export, Exported<'a>), Failure> {
    let ensemble = Ensemble::find(&options.merge, &[], &options.data_log_dir)?;
    let merged = ensemble.paths();
    let changed = || Vec::from_iter(merged.iter().map(|path| directory::last_change(path)));
    let (mut findings, mut zookeeper, before) = (Findings::default(), None, changed());
    if !options.merge.is_empty() {
        let (tree, report, servers) = ensemble.read(false)?;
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
        if ensemble.is_unasked(&report) {
            findings.add_for_all(Kind::Unasked);
        }
        for (kind, text) in report.findings {
            match kind {
                // ZooKeeper keeps its settings.
                Kind::Setting | Kind::LostSetting => {}
                // Their texts have no advice.
                Kind::ZookeeperRuns | Kind::StaleFiles => findings.add_detail(kind, text),
                _ => _ = findings.add_message(kind, text),
            }
        }
        zookeeper = Some(tree);
    }
    let state = noting("reading the cluster", read_state(global, session)).await?;
    let is_writing = changed() != before;
    if is_writing {
        findings.add_detail(Kind::ZookeeperRuns, "its files have changed".to_owned());
    }
    let (zxid, merged_zxid) = (state.zxid(), zookeeper.as_ref().map(|tree| tree.zxid));
    let now = WallTime(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
    let mut outdated = Vec::new();
    if let Some(tree) = &zookeeper {
        for top in closed::missing_exports(&state, route.from, tree).map_err(bad_node)? {
            findings.add_for_all(Kind::MissingExport).paths.push(top);
        }
        let paths = closed::outdated_originals(&state, route.from, tree).map_err(bad_node)?;
        outdated.extend(paths);
    }
    if !options.close {
        let used = closed::in_use(&state, route.from, session.id()).map_err(bad_node)?;
        if used.is_possible && used.written.is_empty() {
            note(POSSIBLE_WRITER);
        }
        for path in used.written {
            findings.add_for_all(Kind::StillRunning).paths.push(path);
        }
    }
    let mut export = Export::new(&state, route, zookeeper, now).map_err(failure)?;
    drop(state);
    for (finding, paths) in std::mem::take(&mut export.findings) {
        findings
            .add_message(finding, message(finding).to_owned())
            .paths = paths;
    }
    // An ephemeral node in the cluster has a live session, whose later writes the export would lack.
    if findings.count(Kind::Ephemeral) > 0 {
        findings.add_for_all(Kind::StillRunning);
    }
    let accepted = options.accept_loss.as_deref();
    // If ZooKeeper has written to the files during the export, installing the result certainly loses writes. So
    // `--accept-loss` covers this only if it names the loss.
    let accepts_writes = accepted.is_some_and(|names| names.contains(&Kind::ZookeeperRuns));
    let has_conflict = findings.list().iter().any(|it| it.kind.is_conflict());
    let refused = if is_writing && !accepts_writes {
        let text = "ZooKeeper is writing to the files of --merge: stop all its servers first";
        Some(Code::Zookeeper.because(text))
    } else if has_conflict && !options.overwrite {
        let text = "the export would undo changes in ZooKeeper, and has written nothing: \
                        choose another path with --to, or pass --overwrite";
        Some(Code::NodeExists.because(text))
    } else {
        findings.loss("export", accepted)
    };
    if let Some(failure) = refused {
        return Err(findings.refusal(failure, (), out));
    }
    let exported = Exported {
        zxid,
        snapshot_zxid: export.zxid,
        merged_zxid,
        path: route.from,
        to: route.to,
        directory: directory.display().to_string(),
        nodes: export.exported,
        ephemeral_nodes: findings.count(Kind::Ephemeral),
        settings: export.settings(),
        findings,
        outdated,
        dry_run: options.dry_run,
        closed: options.close && !options.dry_run,
    };
    Ok((export, exported))
}

impl Exported<'_> {
    fn warn_of_outdated(&self) {
        if !self.outdated.is_empty() {
            note(OUTDATED);
        }
        for path in self.outdated.iter().take(OUTDATED_MAX) {
            note(format!("  {path}"));
        }
        if let more @ 1.. = self.outdated.len().saturating_sub(OUTDATED_MAX) {
            note(format!("  and {more} more"));
        }
    }

    fn lines(&self) -> Vec<String> {
        let Self {
            zxid,
            snapshot_zxid,
            directory,
            ..
        } = self;
        let verb = if self.dry_run {
            "would export"
        } else {
            "exported"
        };
        let mut lines = vec![
            format!(
                "{verb} {} as of zxid {:#x} to {directory}",
                nodes(self.nodes),
                zxid.0
            ),
            format!("{} becomes {} in ZooKeeper", self.path, self.to),
            format!("ZooKeeper continues at zxid {snapshot_zxid:#x}"),
        ];
        let step = match self.merged_zxid {
            Some(_) => REPLACE,
            None => BEGIN,
        };
        if !self.dry_run {
            lines.extend([step, SAME].map(str::to_owned));
        }
        let line = |it: &Setting| format!("start ZooKeeper with {} ({})", it.option, it.reason);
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

fn message(kind: Kind) -> &'static str {
    match kind {
        Kind::AssumedContainer => {
            "ZooKeeper no longer has these empty nodes, which can have been containers, and the \
             export creates them again: to avoid that, delete them in the cluster and export again"
        }
        _ => kind.message(),
    }
}

fn failure(error: ExportError) -> Failure {
    match error {
        ExportError::NoNode(path) => no_node(&path),
        ExportError::Owned(_) => Code::Reserved.because(error),
        ExportError::BadNode(bad) => bad_node(bad),
        ExportError::NoEpoch(_) => Code::Zookeeper.because(error),
        ExportError::BadSource(_) | ExportError::BadTarget(_) => Failure::configuration(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_says_that_it_recreates_assumed_containers() {
        let text = message(Kind::AssumedContainer);
        assert!(text.contains("creates them again") && !text.contains("--from-snapshot"));
    }
}
