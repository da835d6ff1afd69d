//! The options of `folkmoot import`, and the source that they name.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Args};
use folkmoot_proto::NodePath;

use super::files;
use super::live::Live;
use super::scope::Scope;
use super::tree::Tree;
use crate::commands::node::args::top;
use crate::commands::node::load::Load;
use crate::commands::node::progress::Progress;
use crate::failure::{Code, Failure};
use crate::ui::note;

/// The pause before another connection to ZooKeeper.
pub(super) const RETRY: Duration = Duration::from_secs(1);
/// The attempts to read a running ZooKeeper, unless the command follows its changes.
const ATTEMPTS_MAX: u32 = 10;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("source").required(true))]
pub(crate) struct Import {
    /// File that `folkmoot export` has written; `-` reads it from stdin.
    #[arg(group = "source", conflicts_with_all = ["data_log_dir", "auth", "once", "delete", "accept_loss", "verify"])]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) load: Load,
    /// Addresses of the ZooKeeper servers: HOST:PORT, separated by commas.
    #[arg(long, value_name = "HOST:PORT", group = "source")]
    pub(super) from_zookeeper: Option<String>,
    /// Read the files in ZooKeeper's dataDir, which also show containers and times to live.
    #[arg(long, value_name = "DIR", group = "source")]
    from_snapshot: Option<PathBuf>,
    /// ZooKeeper's dataLogDir, if it has one.
    #[arg(long, value_name = "DIR", conflicts_with = "from_zookeeper")]
    data_log_dir: Option<PathBuf>,
    /// User of the scheme `digest` who may read all nodes and their access control lists, for
    /// example ZooKeeper's superuser.
    #[arg(long, value_name = "USER:PASSWORD", conflicts_with = "from_snapshot")]
    auth: Option<String>,
    /// Copy only this node of ZooKeeper and the nodes below it, such as /app.
    #[arg(long, value_name = "PATH", value_parser = top, conflicts_with = "file")]
    pub(super) subtree: Option<NodePath>,
    /// Exit after the copy, and do not follow changes.
    #[arg(long)]
    once: bool,
    /// Delete nodes within the copied tree that ZooKeeper does not have.
    #[arg(long)]
    pub(super) delete: bool,
    /// Copy the rest if some nodes cannot be kept, or if logs are missing or cut off.
    #[arg(long)]
    pub(super) accept_loss: bool,
    /// Change nothing, and list the differences between both trees.
    #[arg(long, conflicts_with = "delete")]
    pub(super) verify: bool,
}

impl Import {
    /// Returns whether the command runs until an interrupt, and then copies the last changes.
    pub(crate) fn follows(&self) -> bool {
        self.from_zookeeper.is_some() && !self.once && !self.verify
    }

    /// Returns the cluster's path of the copy's top.
    pub(super) fn root(&self) -> String {
        self.scope().to
    }

    pub(super) fn scope(&self) -> Scope {
        let subtree = self.subtree.as_ref().map_or("/", NodePath::as_str);
        let to = self.load.to.as_ref().map(NodePath::as_str);
        Scope::new(&self.address().1, subtree, to)
    }

    /// Returns both parts of `HOST:PORT,HOST:PORT/CHROOT`.
    fn address(&self) -> (String, String) {
        let address = self.from_zookeeper.as_deref().unwrap_or_default();
        let mut servers = address.replace("tcp://", "");
        let chroot = servers.split_off(servers.find('/').unwrap_or(servers.len()));
        (servers, chroot)
    }

    pub(super) fn source(&self) -> String {
        let directory = self.from_snapshot.as_deref().map(Path::display);
        let directory = directory.map(|directory| directory.to_string());
        (self.from_zookeeper.clone().or(directory)).unwrap_or_default()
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
        if let Some(directory) = &self.from_snapshot {
            let mut progress = Progress::new();
            let mut show = |done: u64, all: u64| {
                progress.show(|| format!("read {} of {} MiB", done >> 20, all >> 20));
            };
            let (tree, report) = files::read(directory, self.data_log_dir.as_deref(), &mut show)?;
            let mut tree = Tree::cut(tree, &self.scope())?;
            tree.findings = report.findings;
            if let Some((zxid, millis)) = report.logged {
                tree.see_time(zxid, millis.cast_unsigned());
            }
            return Ok(tree);
        }
        let read = async |live: &mut Live| live.read_all(std::mem::take(&mut earlier)).await;
        self.ask(live, read).await
    }

    /// Sends requests to the running source, and repeats them if the connection is lost.
    pub(super) async fn ask<T>(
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
