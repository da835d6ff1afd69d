//! The arguments of the commands for nodes and calls.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use folkmoot_client::Zxid;
use folkmoot_io::units::{Unit, parse_duration};
use folkmoot_proto::limits::TTL_MS_MAX;

use super::watch::Watch;
use crate::args::{duration, guard};
use crate::commands::migration::import::Import;
use crate::commands::migration::to_snapshot::ToSnapshot;

const TXN_EXAMPLE: &str = r#"Example of FILE:
  {"if":   [{"path": "/app/state", "data": "idle"}],
   "then": [{"op": "put", "path": "/app/state", "data": "busy"},
            {"op": "create", "path": "/app/job-", "data": "{}", "sequential": true}],
   "else": [{"op": "get", "path": "/app/state"}]}"#;

#[derive(Debug, Subcommand)]
pub(crate) enum Node {
    /// Print the value of a node, or several nodes as of one zxid.
    Get(Get),
    /// Set the value of a node.
    Set(Set),
    /// Create a node and print its path.
    Create(Create),
    /// Set the value of a node, or create the node if it does not exist.
    Put(Put),
    /// Delete a node without children, or a whole subtree.
    Delete(Delete),
    /// Execute several operations on nodes in one transaction, or none of them.
    ///
    /// The JSON is that of POST /v1/multi. The operations are check, create, set, put, delete and get.
    /// If a comparison in "if" fails, the command executes "else", prints its results, and exits with 5.
    #[command(after_help = TXN_EXAMPLE)]
    Txn {
        /// File with the operations as JSON; `-` reads them from stdin.
        #[arg(default_value = "-")]
        file: PathBuf,
        #[command(flatten)]
        guards: Guards,
    },
    /// List the children of a node.
    Ls(Ls),
    /// Print the metadata of a node: versions, zxids, times and sizes.
    Stat {
        /// Path of the node.
        path: String,
        #[command(flatten)]
        read: ReadOptions,
    },
    /// Print the changes of a node, or run a command after them, until interrupted.
    Watch(Watch),
    /// Write a node and everything below it as JSON or for ZooKeeper, as of one zxid.
    ///
    /// The file has paths, values and TTLs. It leaves out ephemeral nodes, the nodes of
    /// mounts, and /folkmoot.
    ///
    /// With --to-snapshot, the command writes a data directory from which ZooKeeper starts, with all
    /// stats and access control lists. This needs permission to read backups.
    Export {
        /// Path of the node.
        path: String,
        /// File to write, which is replaced only by a complete export. [default: stdout]
        file: Option<PathBuf>,
        #[command(flatten)]
        options: ToSnapshot,
        /// Export nothing, and let clients write to a subtree again after --close.
        #[arg(long, conflicts_with_all = ["file", "ToSnapshot"])]
        reopen: bool,
    },
    /// Create the nodes of an exported file, or copy those of a ZooKeeper.
    ///
    /// Nothing is written before all nodes are checked, and you can repeat the command.
    ///
    /// The nodes of a ZooKeeper appear below /zk, where its clients find them under the same paths
    /// and with the same stats. Ephemeral nodes are not copied, because their sessions stay in
    /// ZooKeeper. With --from-zookeeper, the command follows the changes until interrupted.
    Import(Import),
    /// Call an operation of a plugin and print its reply.
    Call {
        /// Path at which the plugin is mounted.
        mount: String,
        /// Name of the operation.
        operation: String,
        /// Arguments of the operation, usually JSON; `-` reads them from stdin.
        #[arg(default_value = "{}", allow_negative_numbers = true)]
        payload: String,
        /// Seconds for which the call can wait in the cluster, for example for a lock that another
        /// session holds. After that, the call is cancelled. [default: no limit]
        #[arg(long, value_name = "SECONDS", value_parser = duration)]
        wait: Option<Duration>,
        #[command(flatten)]
        guards: Guards,
    },
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct ReadOptions {
    /// Fail if the cluster has no leader, instead of printing an answer that can be stale.
    #[arg(long)]
    pub(crate) linearizable: bool,
    /// If the server has no leader, print its stale answer without waiting for an election.
    #[arg(long, conflicts_with = "linearizable")]
    pub(crate) stale: bool,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("part").args(["prefix", "after", "limit"]).multiple(true).requires("recursive"))]
pub(crate) struct Get {
    /// Path of the node. For several paths, the command prints a line with each path and value.
    #[arg(id = "path", value_name = "PATH", required = true)]
    pub(crate) paths: Vec<String>,
    /// Print the paths and values of the node and of everything below it, as of one zxid.
    #[arg(long, short, short_alias = 'R')]
    pub(crate) recursive: bool,
    #[command(flatten)]
    pub(crate) selection: Selection,
    #[command(flatten)]
    pub(crate) read: ReadOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Ls {
    /// Path of the node.
    #[arg(default_value = "/")]
    pub(crate) path: String,
    /// List the paths of the node and of everything below it, as of one zxid.
    #[arg(long, short, short_alias = 'R')]
    pub(crate) recursive: bool,
    #[command(flatten)]
    pub(crate) selection: Selection,
    #[command(flatten)]
    pub(crate) read: ReadOptions,
}

/// The part of a listing or of a subtree that is printed.
#[derive(Debug, Args)]
pub(crate) struct Selection {
    /// Print only the children whose names begin with this text, and with --recursive the nodes below them.
    #[arg(long, value_name = "TEXT", value_parser = prefix)]
    pub(crate) prefix: Option<String>,
    /// Begin after this node, such as the last one that a command with --limit has printed.
    #[arg(long, value_name = "NAME_OR_PATH")]
    pub(crate) after: Option<String>,
    /// Print at most this many nodes.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) limit: Option<u32>,
}

impl Selection {
    pub(crate) fn prefix(&self) -> &str {
        self.prefix.as_deref().unwrap_or_default()
    }
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Unchanged {
    /// Fail unless the node has this mzxid. Unlike a version, it never matches a node that was
    /// deleted and created again. A missing node has the mzxid 0.
    #[arg(long, value_name = "ZXID", value_parser = zxid)]
    pub(crate) expect_mzxid: Option<Zxid>,
}

#[derive(Debug, Args)]
pub(crate) struct Set {
    /// Path of the node.
    pub(crate) path: String,
    #[command(flatten)]
    pub(crate) value: Value,
    /// Fail unless the node has this version.
    #[arg(long, value_name = "VERSION")]
    pub(crate) expect: Option<u64>,
    #[command(flatten)]
    pub(crate) unchanged: Unchanged,
    #[command(flatten)]
    pub(crate) guards: Guards,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Value {
    /// New value; `-` reads it from stdin.
    #[arg(required_unless_present = "file", allow_negative_numbers = true)]
    pub(crate) value: Option<String>,
    /// Read the value from a file.
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    pub(crate) file: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Guards {
    /// Fail if the grant at PATH with the fencing token TOKEN has ended. For any other node, TOKEN
    /// is its czxid. Can be repeated.
    #[arg(long = "guard", value_name = "PATH=TOKEN", value_parser = guard)]
    pub(crate) guards: Vec<folkmoot_client::Guard>,
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Path of the node.
    pub(crate) path: String,
    /// Value of the node; `-` reads it from stdin.
    #[arg(default_value = "", allow_negative_numbers = true)]
    pub(crate) value: String,
    /// Append a counter of the parent to the path, in 20 digits.
    #[arg(long)]
    pub(crate) sequential: bool,
    /// Keep the session open until interrupted, and delete the node with the session.
    #[arg(long)]
    pub(crate) ephemeral: bool,
    /// Delete the node once it has no children, and its value was not set for this time.
    #[arg(long, value_name = "SECONDS", value_parser = ttl, conflicts_with = "ephemeral")]
    pub(crate) ttl: Option<Duration>,
    /// Create missing parents, each in its own transaction.
    #[arg(long, short)]
    pub(crate) parents: bool,
    #[command(flatten)]
    pub(crate) guards: Guards,
}

#[derive(Debug, Args)]
pub(crate) struct Put {
    /// Path of the node.
    pub(crate) path: String,
    #[command(flatten)]
    pub(crate) value: Value,
    /// Delete the node once it has no children, and its value was not set for this time.
    #[arg(long, value_name = "SECONDS", value_parser = ttl)]
    pub(crate) ttl: Option<Duration>,
    /// Remove the node's TTL, which otherwise begins again.
    #[arg(long, conflicts_with = "ttl")]
    pub(crate) remove_ttl: bool,
    /// Create missing parents, in the same transaction.
    #[arg(long, short)]
    pub(crate) parents: bool,
    #[command(flatten)]
    pub(crate) unchanged: Unchanged,
    #[command(flatten)]
    pub(crate) guards: Guards,
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Path of the node.
    pub(crate) path: String,
    /// Also delete everything below the node, in several transactions if there is much. Refuses /,
    /// /folkmoot and mounts.
    #[arg(long, short, short_alias = 'R', conflicts_with = "expect_mzxid")]
    pub(crate) recursive: bool,
    /// Fail unless the node has this version.
    #[arg(long, value_name = "VERSION")]
    pub(crate) expect: Option<u64>,
    #[command(flatten)]
    pub(crate) unchanged: Unchanged,
    #[command(flatten)]
    pub(crate) guards: Guards,
}

/// Refuses a path, which users of etcd pass out of habit.
fn prefix(text: &str) -> Result<String, &'static str> {
    match text.contains('/') {
        true => Err(
            "expected the beginning of a name, without a slash: '--recursive' reads everything below a \
             path, and `-r /app --prefix d` reads /app/db and /app/dns",
        ),
        false => Ok(text.to_owned()),
    }
}

fn zxid(text: &str) -> Result<Zxid, &'static str> {
    let number = text.parse().map(Zxid);
    number.map_err(|_| "expected the number that `folkmoot stat` prints as mzxid")
}

fn ttl(text: &str) -> Result<Duration, String> {
    let ttl = parse_duration(text, Unit::Seconds).map_err(|error| error.to_string())?;
    match (1..=TTL_MS_MAX.into()).contains(&ttl.as_millis()) {
        true => Ok(ttl),
        false => Err("expected 1 ms to 34 years".to_owned()),
    }
}
