//! The options of `folkmoot export --to-snapshot`.

use std::path::PathBuf;

use clap::Args;
use folkmoot_zookeeper::saved::Kind;

#[derive(Debug, Args)]
#[group(requires = "to_snapshot", conflicts_with = "file")]
pub(crate) struct ToSnapshot {
    /// Write a dataDir for ZooKeeper to this new or empty directory. PATH must be within /zk.
    #[arg(long, value_name = "DIR")]
    pub(crate) to_snapshot: Option<PathBuf>,
    /// Path of the node in ZooKeeper. [default: PATH without /zk]
    #[arg(long, value_name = "PATH")]
    pub(super) to: Option<String>,
    /// Take all other nodes and the sessions from the dataDir or zoo.cfg of a stopped ZooKeeper, which
    /// is only read. Repeat it for each server, and the newest is taken.
    // The reader's errors name the option of `import`.
    #[arg(long, value_name = "DIR", alias = "from-config")]
    pub(super) merge: Vec<PathBuf>,
    /// That ZooKeeper's dataLogDir, if it has one. Repeat it in the order of --merge.
    #[arg(long, value_name = "DIR", requires = "merge")]
    pub(super) data_log_dir: Vec<PathBuf>,
    /// Replace that ZooKeeper's subtree even if it has newer changes or ephemeral nodes.
    #[arg(long, requires = "merge")]
    pub(super) overwrite: bool,
    /// Continue although data can be lost. Pass the names from the error, separated by commas, or
    /// none to accept every loss.
    #[arg(long, value_name = "NAME", num_args = 0..=1, require_equals = true)]
    #[arg(value_delimiter = ',')]
    pub(super) accept_loss: Option<Vec<Kind>>,
    /// Make all checks, but write nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Refuse all later writes of clients to the subtree, until --reopen or its next import.
    #[arg(long)]
    pub(super) close: bool,
}
