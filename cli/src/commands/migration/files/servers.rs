//! Chooses the newest among the files of several servers, as ZooKeeper's election does.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::thread;

use folkmoot_core::state::is_within;
use folkmoot_proto::WallTime;
use folkmoot_zookeeper::saved::{Kind, Tree};
use serde::Serialize;

use super::config::{self, Config, is_config, resolved};
use super::processes;
use super::reader::{READS_MAX, Report, WRITE_TIME, current_epoch, inner, read, wrong};
use super::roles::{self, Role};
use super::settings;
use crate::commands::session::time;
use crate::failure::{Code, Failure};
use crate::ui::progress::Progress;

/// The files of one server.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Server {
    directory: String,
    current_epoch: Option<i64>,
    /// `None` if the files are damaged.
    last_zxid: Option<i64>,
    last_time_ms: Option<i64>,
    chosen: bool,
    /// The reason why the server can have had later transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
    #[serde(skip)]
    is_whole: bool,
}

impl Server {
    pub(crate) fn line(&self) -> String {
        let parts = [
            self.current_epoch.map(|epoch| format!("epoch {epoch}")),
            self.last_zxid.map(|zxid| format!("last zxid {zxid:#x}")),
            self.last_time_ms
                .map(|millis| format!("written at {}", time(WallTime(millis.cast_unsigned())))),
            (!self.is_whole).then(|| "incomplete".to_owned()),
            self.chosen.then(|| "chosen as the newest".to_owned()),
        ];
        format!(
            "{}: {}",
            self.directory,
            Vec::from_iter(parts.into_iter().flatten()).join(", ")
        )
    }

    fn epoch(&self) -> Option<i64> {
        self.current_epoch
            .max(self.last_zxid.map(|zxid| zxid >> 32))
    }

    fn vote(&self) -> Option<(i64, i64, bool)> {
        let (epoch, zxid) = (self.epoch()?, self.last_zxid?);
        // All servers of an epoch have the state with which it begins.
        Some((
            epoch,
            if zxid == epoch << 32 { 0 } else { zxid },
            self.is_whole,
        ))
    }
}

/// The directories of some servers of an ensemble.
#[derive(Default)]
pub(crate) struct Ensemble {
    /// Each `dataDir`, with the directory of its logs if that was stated.
    directories: Vec<(PathBuf, Option<PathBuf>)>,
    findings: Vec<(Kind, String)>,
    /// The ports for clients that the configurations name.
    addresses: BTreeSet<String>,
    voters: usize,
}

fn voters(servers: &[String]) -> usize {
    servers
        .iter()
        .filter(|it| !it.contains(":observer"))
        .count()
}

impl Ensemble {
    /// Takes the values of `--from-snapshot`, `--from-config` and `--data-log-dir`.
    pub(crate) fn find(
        data: &[PathBuf],
        configs: &[PathBuf],
        logs: &[PathBuf],
    ) -> Result<Self, Failure> {
        let (misplaced, data): (Vec<_>, Vec<_>) = data.iter().partition(|path| is_config(path));
        let configs = configs
            .iter()
            .chain(misplaced)
            .map(|path| Config::read(path));
        let configs = configs.collect::<Result<Vec<_>, _>>()?;
        let wanted = if data.is_empty() {
            configs.len()
        } else {
            data.len()
        };
        if ![0, wanted].contains(&logs.len()) {
            return Err(Failure::configuration(
                "the logs cannot be assigned to the servers: pass one --data-log-dir for each \
                 server in the same order, with the dataDir if it has no dataLogDir",
            ));
        }
        let (mut ensemble, mut logs) = (Self::default(), logs.iter().cloned());
        for directory in &data {
            ensemble.add(directory, logs.next());
        }
        for config in &configs {
            ensemble.addresses.extend(config.addresses());
            ensemble.voters = ensemble.voters.max(voters(&config.servers()));
            match config.directories()? {
                Some((directory, own)) => ensemble.add(&directory, logs.next().or(Some(own))),
                None if data.is_empty() => return Err(config.lacks_files()),
                None => {
                    let text = format!(
                        "{}: its dataDir has no snapshot on this machine",
                        config.path.display()
                    );
                    ensemble.findings.push((Kind::OtherServers, text));
                }
            }
            ensemble
                .findings
                .extend(settings::findings(&config.settings()?));
        }
        Ok(ensemble)
    }

    /// Returns the directories with the snapshots and the logs.
    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        let pairs = self.directories.iter().cloned();
        pairs
            .flat_map(|(data, logs)| logs.into_iter().chain([data]))
            .collect()
    }

    /// Adds a server, unless it was already named.
    fn add(&mut self, data: &Path, logs: Option<PathBuf>) {
        let place = resolved(&inner(data));
        match self
            .directories
            .iter_mut()
            .find(|(known, _)| resolved(&inner(known)) == place)
        {
            Some((_, known)) => *known = known.take().or(logs),
            None => self.directories.push((data.to_owned(), logs)),
        }
    }

    /// Returns the newest tree. Reports the servers that run, and files that can be behind them.
    pub(crate) fn read(&self, traces: bool) -> Result<(Tree, Report, Vec<Server>), Failure> {
        let running = roles::ask_all(self.addresses.iter().cloned());
        let mut reads = 1;
        loop {
            let (tree, mut report, servers) = self.read_newest(traces)?;
            // The zxid with which a leader begins is in no log.
            let epoch = servers
                .iter()
                .filter(|it| it.chosen)
                .find_map(Server::epoch);
            let reached = tree.zxid.max(epoch.unwrap_or(0) << 32);
            let ahead = running.iter().find(|role| role.zxid > Some(reached));
            if ahead.is_some() && reads < READS_MAX {
                // A server can apply a transaction before its own disk has it.
                thread::sleep(WRITE_TIME);
                reads += 1;
                continue;
            }
            let doubt = match ahead {
                Some(Role { address, .. }) => Some(format!(
                    "{address} has later transactions than {reached:#x}"
                )),
                None if running.iter().any(|role| role.leads) || self.is_serverless(&report) => {
                    None
                }
                None => self.minority(&tree),
            };
            report
                .findings
                .extend(doubt.map(|text| (Kind::StaleFiles, text)));
            let runs = |role: &Role| (Kind::ZookeeperRuns, format!("{} answers", role.address));
            report.findings.extend(running.iter().map(runs));
            // An answer is the better evidence, because it also shows a server's role.
            if running.is_empty() {
                for process in processes::running_on(&self.paths()) {
                    let text = format!("the process {process} runs on these files");
                    report.findings.push((Kind::ZookeeperRuns, text));
                }
            }
            return Ok((tree, report, servers));
        }
    }

    /// Returns whether nothing shows a server, as in a fresh export. An installed one can also lack a
    /// log, while the other servers have written.
    fn is_serverless(&self, report: &Report) -> bool {
        let has_id = |data: &Path| resolved(&inner(data)).with_file_name("myid").exists();
        report.logged.is_none()
            && self.voters == 0
            && !self.directories.iter().any(|(data, _)| has_id(data))
    }

    /// Returns whether the files can be those of a running server whose address is unknown.
    pub(crate) fn is_unasked(&self, report: &Report) -> bool {
        let is_found = report.findings.iter().any(|it| it.0 == Kind::ZookeeperRuns);
        let is_fresh_export = self.is_serverless(report) && report.is_whole();
        self.addresses.is_empty() && !is_found && !is_fresh_export
    }

    /// Returns why ZooKeeper can be ahead of files that have an export's marker. The export's own
    /// directory has it, too.
    pub(crate) fn doubt_of_return(&self, report: &Report) -> Option<(Kind, &'static str)> {
        self.addresses.is_empty().then(|| match self.is_serverless(report) {
            true => (Kind::StaleFiles, "no ZooKeeper has run on these files: if the export was never installed, use `folkmoot export --reopen`"),
            false => (Kind::Unasked, "the import opens a closed subtree"),
        })
    }

    /// Returns the evidence that a majority can have written without these servers.
    fn minority(&self, tree: &Tree) -> Option<String> {
        let saved = tree
            .nodes
            .get("/zookeeper/config")
            .and_then(|node| node.data.as_deref());
        let saved = config::properties(&String::from_utf8_lossy(saved.unwrap_or_default()));
        let all = match self.voters {
            0 if self.addresses.is_empty() => voters(&config::servers(&saved)),
            listed => listed,
        };
        let given = self.directories.len();
        (2 * given < all).then(|| {
            format!("the files are those of {given} of {all} servers, and no leader confirms them")
        })
    }

    /// Only one tree is in memory at a time, so the newest one can be read twice.
    fn read_newest(&self, traces: bool) -> Result<(Tree, Report, Vec<Server>), Failure> {
        let mut progress = Progress::new();
        let mut read_one = |(data, logs): &(PathBuf, Option<PathBuf>)| {
            read(data, logs.as_deref(), traces, &mut |done, all| {
                let (done, all) = (done >> 20, all >> 20);
                progress.show(|| format!("{}: read {done} of {all} MiB", data.display()));
            })
        };
        let (mut servers, mut last, mut has_changed) = (Vec::new(), None, false);
        for place in &self.directories {
            drop(last.take());
            let mut server = Server {
                directory: place.0.display().to_string(),
                // Only a choice depends on it.
                current_epoch: match current_epoch(&place.0) {
                    Err(_) if self.directories.len() == 1 => None,
                    epoch => epoch?,
                },
                ..Server::default()
            };
            let (result, mut history) = (read_one(place), History::default());
            match &result {
                Ok((tree, report)) => {
                    let logged = report.logged.filter(|(zxid, _)| *zxid == tree.zxid);
                    server.last_zxid = Some(tree.zxid);
                    server.last_time_ms = logged.map(|(_, millis)| millis);
                    server.problem.clone_from(&report.lost_end);
                    server.is_whole = report.is_whole();
                    has_changed |= report.has_changed;
                    if self.directories.len() > 1 {
                        history = History::new(tree);
                    }
                }
                Err(failure) if failure.code == Code::Zookeeper => {
                    server.problem = Some(failure.to_string())
                }
                Err(failure) => return Err(failure.clone()),
            }
            servers.push((server, history, place));
            last = Some((place, result));
        }
        let Some((newest, history, place)) =
            servers.iter().max_by_key(|(server, ..)| server.vote())
        else {
            return Err(Failure::configuration(
                "no directory is named: pass ZooKeeper's dataDir",
            ));
        };
        let (mut findings, mut listed) = (self.findings.clone(), Vec::new());
        for (server, own, other) in &servers {
            let chosen = other == place;
            if !chosen {
                findings.extend(compare((server, own), (newest, history))?);
            }
            listed.push(Server {
                chosen,
                ..server.clone()
            });
        }
        let kept = last.filter(|(last, _)| last == place);
        let (tree, mut report) = kept.map_or_else(|| read_one(place), |(_, result)| result)?;
        report.has_changed |= has_changed || newest.last_zxid != Some(tree.zxid);
        report.findings.append(&mut findings);
        Ok((tree, report, listed))
    }
}

/// The zxids and times of the writes that the persistent nodes show, in order. ZooKeeper's files have
/// no id of their ensemble, but its servers agree on these.
#[derive(Default)]
struct History(Vec<(i64, i64)>);

impl History {
    fn new(tree: &Tree) -> Self {
        let mut writes = Vec::new();
        for (path, node) in &tree.nodes {
            if node.czxid != 0 && node.ephemeral_owner == 0 && !is_within(path, "/zookeeper") {
                writes.extend([(node.czxid, node.ctime), (node.mzxid, node.mtime)]);
            }
        }
        writes.sort_unstable();
        writes.dedup();
        Self(writes)
    }

    fn has(&self, write: &(i64, i64)) -> bool {
        self.0.binary_search(write).is_ok()
    }

    /// Returns a zxid that stands for different writes. After an export, several can share one.
    fn contradiction(&self, other: &Self) -> Option<i64> {
        let mut transactions = self.0.chunk_by(|one, next| one.0 == next.0);
        transactions.find_map(|writes| {
            let zxid = writes.first()?.0;
            other.0.binary_search_by_key(&zxid, |write| write.0).ok()?;
            (!writes.iter().any(|write| other.has(write))).then_some(zxid)
        })
    }
}

/// Returns the finding for a server that is not chosen.
fn compare(
    (server, own): (&Server, &History),
    (newest, history): (&Server, &History),
) -> Result<Option<(Kind, String)>, Failure> {
    let (name, chosen) = (&server.directory, &newest.directory);
    if let Some(zxid) = own.contradiction(history) {
        let problem = format!(
            "the files are of another ensemble than {chosen}, because the transaction {zxid:#x} \
             differs: import one ensemble at a time"
        );
        return Err(wrong(Path::new(name), problem));
    }
    let is_outvoted = server.current_epoch.is_some() && server.epoch() < newest.epoch();
    Ok(
        if !own.0.is_empty() && !own.0.iter().any(|write| history.has(write)) {
            let text =
                format!("{name} shares no node with {chosen}, and can be of another ensemble");
            Some((Kind::DoubtfulServer, text))
        } else if let Some(problem) = &server.problem {
            let kind = if is_outvoted {
                Kind::OtherServers
            } else {
                Kind::DoubtfulServer
            };
            Some((kind, problem.clone()))
        } else if is_outvoted && server.last_zxid > newest.last_zxid {
            let text = format!(
                "{name} has a higher zxid than {chosen}, but an earlier epoch: the next leader has \
             discarded these transactions"
            );
            Some((Kind::OtherServers, text))
        } else {
            None
        },
    )
}
