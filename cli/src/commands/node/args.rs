//! The arguments of the commands for nodes and calls.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::import::Import;
use super::watch::Watch;
use crate::args::duration;

#[derive(Debug, Subcommand)]
pub(crate) enum Node {
    /// Print the value of a node.
    Get {
        /// Path of the node.
        path: String,
        #[command(flatten)]
        read: ReadOptions,
    },
    /// Set the value of a node.
    Set {
        /// Path of the node.
        path: String,
        #[command(flatten)]
        value: Value,
        /// Fail unless the node has this version.
        #[arg(long, value_name = "VERSION")]
        expect: Option<u64>,
        #[command(flatten)]
        guards: Guards,
    },
    /// Create a node and print its path.
    Create(Create),
    /// Delete a node without children.
    Delete {
        /// Path of the node.
        path: String,
        /// Fail unless the node has this version.
        #[arg(long, value_name = "VERSION")]
        expect: Option<u64>,
        #[command(flatten)]
        guards: Guards,
    },
    /// List the children of a node.
    Ls {
        /// Path of the node.
        #[arg(default_value = "/")]
        path: String,
        #[command(flatten)]
        read: ReadOptions,
    },
    /// Print the metadata of a node: versions, zxids, times and sizes.
    Stat {
        /// Path of the node.
        path: String,
        #[command(flatten)]
        read: ReadOptions,
    },
    /// Print the changes of a node until interrupted.
    Watch(Watch),
    /// Copy the nodes of a ZooKeeper, and follow its changes until interrupted.
    ///
    /// The nodes appear below /zk, where ZooKeeper's clients find them under the same paths and
    /// with the same stats. Nothing is written before all nodes are checked.
    /// Ephemeral nodes are not copied, because their sessions stay in ZooKeeper.
    Import(Import),
    /// Call an operation of a plugin and print its reply.
    Call {
        /// Path at which the plugin is mounted.
        mount: String,
        /// Name of the operation.
        operation: String,
        /// Arguments of the operation, usually JSON; `-` reads them from stdin.
        #[arg(default_value = "{}")]
        payload: String,
        /// Seconds for which the call can wait in the cluster, for example for a lock that another
        /// session holds. Then the wait is cancelled. [default: no limit]
        #[arg(long, value_name = "SECONDS", value_parser = duration)]
        wait: Option<Duration>,
        #[command(flatten)]
        guards: Guards,
    },
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct ReadOptions {
    /// Reflect every write that was acknowledged before this command.
    #[arg(long)]
    pub(crate) linearizable: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Value {
    /// New value; `-` reads it from stdin.
    #[arg(required_unless_present = "file")]
    pub(crate) value: Option<String>,
    /// Read the value from a file.
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    pub(crate) file: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Guards {
    /// Fail unless the node at PATH has the czxid TOKEN, a fencing token. Can be repeated.
    #[arg(long = "guard", value_name = "PATH=TOKEN", value_parser = guard)]
    pub(crate) guards: Vec<folkmoot_client::Guard>,
}

fn guard(text: &str) -> Result<folkmoot_client::Guard, String> {
    let (path, token) = text.rsplit_once('=').ok_or("expected PATH=TOKEN")?;
    let token = token
        .parse()
        .map_err(|_| format!("{token:?} is not a fencing token"))?;
    Ok(folkmoot_client::Guard {
        path: path.to_owned(),
        token: folkmoot_client::Zxid(token),
    })
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Path of the node.
    pub(crate) path: String,
    /// Value of the node; `-` reads it from stdin.
    #[arg(default_value = "")]
    pub(crate) value: String,
    /// Append a counter of the parent to the path, in 20 digits.
    #[arg(long)]
    pub(crate) sequential: bool,
    /// Keep the session open until interrupted, and delete the node with the session.
    #[arg(long)]
    pub(crate) ephemeral: bool,
    /// Create missing parents, each in its own transaction.
    #[arg(long, short)]
    pub(crate) parents: bool,
    #[command(flatten)]
    pub(crate) guards: Guards,
}
