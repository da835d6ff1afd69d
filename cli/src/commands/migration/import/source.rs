//! The options of `folkmoot import`, and the source that they name.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use folkmoot_core::state::is_within;
use folkmoot_proto::{NodePath, PathError};
use folkmoot_zookeeper::saved::Kind;

use super::live::{Live, Marks, addresses};
use super::scope::{Scope, join};
use super::tree::Tree;
use crate::args::{guard, top};
use crate::commands::migration::files::{Ensemble, clients};
use crate::failure::{Code, Failure};
use crate::ui::note;

/// The pause before another connection to ZooKeeper.
pub(super) const RETRY: Duration = Duration::from_secs(1);
/// The attempts to read a running ZooKeeper, unless the command follows its changes.
const ATTEMPTS_MAX: u32 = 10;

#[derive(Clone, Debug, Args)]
#[command(group = ArgGroup::new("source").required(true).multiple(true))]
pub(crate) struct Import {
    /// File that `folkmoot export` has written; `-` reads it from stdin.
    #[arg(group = "source", conflicts_with_all = ["data_log_dir", "auth", "once", "accept_loss", "verify"])]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) load: Load,
    /// Addresses of the ZooKeeper servers: HOST:PORT, separated by commas.
    #[arg(
        long,
        value_name = "HOST:PORT",
        group = "source",
        conflicts_with = "file"
    )]
    pub(super) from_zookeeper: Option<String>,
    /// Read the files in ZooKeeper's dataDir, which also show container and TTL nodes. Repeat it
    /// for several servers, to take the newest.
    #[arg(long, value_name = "DIR", group = "source", conflicts_with_all = ["file", "from_zookeeper"])]
    from_snapshot: Vec<PathBuf>,
    /// Read the directories that a zoo.cfg names, and report its settings. Can be repeated, and
    /// combined with --from-snapshot.
    #[arg(long, value_name = "FILE", group = "source")]
    #[arg(conflicts_with_all = ["file", "from_zookeeper", "auth", "keep_existing", "guards"])]
    from_config: Vec<PathBuf>,
    /// ZooKeeper's dataLogDir, if it has one. For several servers, repeat it in their order.
    #[arg(long, value_name = "DIR", conflicts_with = "from_zookeeper")]
    data_log_dir: Vec<PathBuf>,
    /// User of the scheme `digest` who may read all nodes and their access control lists, for
    /// example ZooKeeper's superuser.
    #[arg(long, value_name = "USER:PASSWORD", conflicts_with = "from_snapshot")]
    auth: Option<String>,
    /// Copy only this node of ZooKeeper and the nodes below it, such as /app. Can be repeated.
    #[arg(long, value_name = "PATH", value_parser = top, conflicts_with = "file")]
    subtree: Vec<NodePath>,
    /// Leave out this node of ZooKeeper and the nodes below it. Can be repeated.
    #[arg(long, value_name = "PATH", value_parser = top, conflicts_with = "file")]
    exclude: Vec<NodePath>,
    /// Exit after the copy, and do not follow changes.
    #[arg(long)]
    once: bool,
    /// Delete nodes within the copied tree that FILE or ZooKeeper does not have. With FILE, also
    /// replace nodes that differ, and write one transaction if the changes fit into it.
    #[arg(long)]
    pub(crate) delete: bool,
    /// Continue although data can be lost. Pass the names from the error, separated by commas, or
    /// none to accept every loss.
    #[arg(long, value_name = "NAME", num_args = 0..=1, require_equals = true)]
    #[arg(value_delimiter = ',')]
    pub(super) accept_loss: Option<Vec<Kind>>,
    /// Change nothing, and list the differences between both trees.
    #[arg(long, conflicts_with_all = ["delete", "overwrite", "dry_run"])]
    pub(super) verify: bool,
    /// Whether only a refusal is reported.
    #[arg(skip)]
    pub(super) is_quiet: bool,
}

/// The options for a file.
#[derive(Clone, Debug, Args)]
pub(crate) struct Load {
    /// Import at this path instead of the original one. For ZooKeeper's nodes, it is within /zk.
    #[arg(long, value_name = "PATH", value_parser = destination)]
    pub(crate) to: Option<Destination>,
    /// Replace existing nodes that differ from FILE. From ZooKeeper, also undo what clients or other
    /// sources have written.
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// Keep existing nodes that differ from FILE.
    #[arg(long, conflicts_with = "overwrite", conflicts_with_all = ["from_zookeeper", "from_snapshot"])]
    pub(crate) keep_existing: bool,
    /// Check the source and report the changes, but write nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Fail if the grant at PATH with the fencing token TOKEN has ended. For any other node, TOKEN
    /// is its czxid. Can be repeated.
    #[arg(long = "guard", value_name = "PATH=TOKEN", value_parser = guard, conflicts_with_all = ["from_zookeeper", "from_snapshot"])]
    pub(crate) guards: Vec<folkmoot_client::Guard>,
}

/// The value of `--to`.
#[derive(Clone, Debug)]
pub(crate) struct Destination {
    pub(crate) path: NodePath,
    /// Whether it was typed with a slash at its end.
    pub(crate) has_last_slash: bool,
}

fn destination(text: &str) -> Result<Destination, PathError> {
    Ok(Destination {
        path: top(text)?,
        has_last_slash: text.ends_with('/'),
    })
}

impl Import {
    /// Returns whether the command runs until an interrupt, and then copies the last changes.
    pub(crate) fn follows(&self) -> bool {
        self.from_zookeeper.is_some() && !self.once && !self.verify && !self.load.dry_run
    }

    /// Returns the cluster's path of the copy's top.
    pub(super) fn root(&self) -> String {
        self.scope().to
    }

    pub(super) fn scope(&self) -> Scope {
        let subtree = self.subtree.first().map_or("/", NodePath::as_str);
        let to = self.load.to.as_ref().map(|to| to.path.as_str());
        let chroot = self.address().1;
        let mut scope = Scope::new(&chroot, subtree, to);
        let excluded = self.exclude.iter().map(|path| join(&chroot, path.as_str()));
        scope.excluded = excluded.filter_map(|path| scope.target(&path)).collect();
        scope
    }

    /// Returns the options for each subtree.
    pub(super) fn parts(&self) -> Result<Vec<Self>, Failure> {
        let is_below = |path: &NodePath| match &self.subtree[..] {
            [] => !path.is_root(),
            tops => {
                !tops.contains(path)
                    && tops
                        .iter()
                        .any(|top| is_within(path.as_str(), top.as_str()))
            }
        };
        if let Some(path) = self.exclude.iter().find(|path| !is_below(path)) {
            let text = format!("{path} is not below the top of the copy: correct --exclude");
            return Err(Failure::configuration(text));
        }
        if self.subtree.len() > 1 && (self.follows() || self.load.to.is_some()) {
            let text = "several subtrees cannot be followed or renamed: pass --once, and no --to";
            return Err(Failure::configuration(text));
        }
        let part = |tops: &[NodePath]| Self {
            subtree: tops.to_vec(),
            ..self.clone()
        };
        Ok(match self.subtree.is_empty() {
            true => vec![self.clone()],
            false => self.subtree.chunks(1).map(part).collect(),
        })
    }

    /// Returns whether ZooKeeper can be running, so that the source's sessions can be alive.
    pub(super) fn can_run(&self, tree: &Tree) -> bool {
        let runs = |(kind, _): &(Kind, String)| matches!(kind, Kind::Running | Kind::ZookeeperRuns);
        // A part usually comes from a running ZooKeeper, whose files need not show that.
        let is_part = !self.subtree.is_empty() || !self.exclude.is_empty();
        self.from_zookeeper.is_some() || is_part || tree.findings.iter().any(runs)
    }

    /// Returns both parts of `HOST:PORT,HOST:PORT/CHROOT`.
    fn address(&self) -> (String, String) {
        let address = self.from_zookeeper.as_deref().unwrap_or_default();
        let mut servers = address.replace("tcp://", "");
        let chroot = servers.split_off(servers.find('/').unwrap_or(servers.len()));
        (servers, chroot)
    }

    pub(super) fn source(&self) -> String {
        let paths = self.from_snapshot.iter().chain(&self.from_config);
        let paths = Vec::from_iter(paths.map(|path| path.display().to_string()));
        match &paths[..] {
            [] => self.from_zookeeper.clone().unwrap_or_default(),
            [path] => path.clone(),
            _ => format!("the newest of {}", paths.join(", ")),
        }
    }

    pub(super) async fn connect(&self) -> Result<Live, Failure> {
        Live::connect(&self.address().0, self.auth.as_deref(), self.scope()).await
    }

    /// Reads the nodes to copy. A running source stays connected in `live`, and sends only the nodes
    /// that differ from `earlier`.
    pub(super) async fn read(
        &self,
        live: &mut Option<Live>,
        mut earlier: Tree,
    ) -> Result<Tree, Failure> {
        if self.from_zookeeper.is_none() {
            let tree = self.read_files(!self.verify)?;
            if tree.servers.len() > 1 {
                tree.servers.iter().for_each(|server| note(server.line()));
            }
            return Ok(tree);
        }
        let read = async |live: &mut Live| live.read_all(std::mem::take(&mut earlier)).await;
        let tree = self.ask(live, read).await?;
        // ZooKeeper does not tell whether or where a client writes. One of them is this command.
        if !self.verify
            && !self.is_quiet
            && let count @ 2.. = clients(addresses(&self.address().0))
        {
            note(format!(
                "warning: later writes of ZooKeeper's other clients are not copied (connections: {})",
                count - 1
            ));
        }
        Ok(tree)
    }

    /// Returns the nodes that have changed in the source since they were read.
    pub(super) async fn changed(
        &self,
        live: &mut Option<Live>,
        marks: &Marks,
    ) -> Result<Vec<String>, Failure> {
        if self.from_zookeeper.is_none() {
            return Ok(marks.changed_in(&self.read_files(false)?));
        }
        self.ask(live, async |live: &mut Live| live.changed(marks).await)
            .await
    }

    fn read_files(&self, traces: bool) -> Result<Tree, Failure> {
        let ensemble = Ensemble::find(&self.from_snapshot, &self.from_config, &self.data_log_dir)?;
        let (tree, report, servers) = ensemble.read(traces)?;
        let scope = self.scope();
        let sessions = tree.sessions.len();
        let is_unasked = ensemble.is_unasked(&report);
        let mut tree = Tree::cut(tree, &scope)?;
        tree.doubt = ensemble.doubt_of_return(&report);
        (tree.findings, tree.servers) = (report.findings, servers);
        let answers = tree.findings.iter().any(|it| it.0 == Kind::ZookeeperRuns);
        // While ZooKeeper runs, a session that has written to the subtree can write again after the import,
        // and the cluster would never get that write.
        let is_running = answers || report.has_changed;
        if is_running && traces {
            for (session, paths) in &report.written {
                if let Some(path) = paths.iter().find(|path| scope.target(path).is_some()) {
                    let text = format!("the open session {session:#x} has written {path}");
                    tree.findings.push((Kind::StillRunning, text));
                }
            }
        }
        // ZooKeeper does not record which nodes a session reads, or will write.
        if (is_running || is_unasked) && sessions > 0 && traces && !self.is_quiet {
            let doubt = match is_running {
                true => "",
                false => "; pass its zoo.cfg to check whether it still runs",
            };
            note(format!(
                "warning: later writes of ZooKeeper's clients are not copied (open sessions: \
                 {sessions}{doubt})"
            ));
        }
        // While only a part of the tree moves, ZooKeeper must keep running for the other applications, so that
        // alone is no loss. Nor is it for `--verify`, which copies nothing.
        let is_part = scope.from != "/" || !self.exclude.is_empty();
        if is_part || self.verify {
            tree.findings
                .retain(|(kind, _)| !matches!(kind, Kind::Running | Kind::ZookeeperRuns));
        }
        // If the whole tree moves, any write during the read can be missing. For a part, the write can be
        // another application's.
        if report.has_changed && !is_part {
            tree.findings
                .push((Kind::Changed, "a log has changed".to_owned()));
        }
        if let Some((zxid, millis)) = report.logged {
            tree.see_time(zxid, millis.cast_unsigned());
        }
        Ok(tree)
    }

    /// Sends requests to the running source, and repeats them if the connection is lost.
    async fn ask<T>(
        &self,
        kept: &mut Option<Live>,
        mut requests: impl AsyncFnMut(&mut Live) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut attempts = 1;
        let mut live = Ok(match kept.take() {
            Some(live) => live,
            None => self.connect().await?,
        });
        loop {
            let failure = match live {
                Ok(mut live) => match requests(&mut live).await {
                    Err(failure) if failure.code == Code::ZookeeperDisconnected => failure,
                    result => {
                        *kept = Some(live);
                        return result;
                    }
                },
                Err(failure) => failure,
            };
            if attempts == ATTEMPTS_MAX {
                return Err(failure);
            }
            note(format!("{failure}: connecting again"));
            tokio::time::sleep(RETRY).await;
            (live, attempts) = (self.connect().await, attempts + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches as _};

    use super::*;

    #[test]
    fn a_subtree_of_quiet_files_is_checked_after_the_copy() {
        let checks_again = |flags: &str| {
            let line = format!("import --from-snapshot data {flags}");
            let command = Import::augment_args(Command::new("import"));
            let matches = command.try_get_matches_from(line.split_whitespace());
            let options = Import::from_arg_matches(&matches.unwrap()).unwrap();
            options.can_run(&Tree::default())
        };
        assert!(checks_again("--subtree /app"));
        assert!(checks_again("--subtree /app --dry-run"));
        assert!(!checks_again(""));
    }
}
