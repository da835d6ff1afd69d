//! The command line, except `partition`, `detector` and `bench`, which have their own modules.

mod jobs;
mod plugins;
mod servers;
mod values;

use std::path::PathBuf;

use clap::error::ContextValue;
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use folkmoot_io::escape;

use crate::commands::partition::args::Partition;

use jobs::{GRANT_HELP, JOB_HELP};
pub(crate) use jobs::{Hold, Join, Lock, WhileHeld};
pub(crate) use plugins::{Dev, Mount, Plugin, Upgrade};
pub(crate) use servers::{AddServer, Backup, Certificate, Cluster, Init, JoinCluster, Restore};
pub(crate) use values::{Moment, for_plugin, json_error, plugin_text, seconds, size, whole_hours};

/// Coordinate distributed systems: locks, leader election, membership, configuration, partitions.
#[derive(Debug, Parser)]
#[command(name = "folkmoot", version, after_help = crate::failure::help(), max_term_width = 100)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// Parses the arguments and the environment of this process, or exits. An empty variable counts
    /// as not set.
    pub(crate) fn from_process() -> Self {
        let is_empty = |name| std::env::var_os(name).is_some_and(|value| value.is_empty());
        let command = Self::command().mut_args(|option| match option.get_env() {
            Some(name) if is_empty(name.to_owned()) => option.env(None),
            _ => option,
        });
        let matches = command.try_get_matches();
        let parsed = matches.and_then(|matches| Self::from_arg_matches(&matches));
        let mut cli = parsed.unwrap_or_else(|error| escaped(error).exit());
        cli.global.endpoints = folkmoot_client::split_endpoints(&cli.global.endpoints.join(","));
        cli
    }
}

/// Escapes the arguments that an error repeats.
fn escaped(mut error: clap::Error) -> clap::Error {
    let texts = error.context().filter_map(|(kind, value)| match value {
        ContextValue::String(text) => Some((kind, escape::line(text).into_owned())),
        _ => None,
    });
    for (kind, text) in texts.collect::<Vec<_>>() {
        if error.get(kind) != Some(&ContextValue::String(text.clone())) {
            error.insert(kind, ContextValue::String(text));
            // Its suggestion repeats the argument.
            error.remove(clap::error::ContextKind::Suggested);
        }
    }
    error
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Client addresses of the servers: HOST:PORT, separated by commas.
    #[arg(long, env = "FOLKMOOT_ENDPOINTS", global = true, value_delimiter = ',')]
    pub(crate) endpoints: Vec<String>,
    /// Context file: the endpoints and certificates of a cluster.
    #[arg(long, env = "FOLKMOOT_CONTEXT", global = true, value_name = "FILE")]
    pub(crate) context: Option<PathBuf>,
    /// Certificate of the cluster's certificate authority.
    #[arg(long, env = "FOLKMOOT_CA", global = true, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Client certificate.
    #[arg(long, env = "FOLKMOOT_CERTIFICATE", global = true, value_name = "FILE")]
    pub(crate) certificate: Option<PathBuf>,
    /// Private key of the client certificate.
    #[arg(long, env = "FOLKMOOT_KEY", global = true, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
    /// Format of results and errors.
    #[arg(long, global = true, value_enum, default_value_t = Format::Text)]
    pub(crate) output: Format,
    /// Seconds to wait for a connection or a response. Does not limit a call that waits in the
    /// cluster.
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 10.0, value_parser = seconds)]
    pub(crate) timeout: f64,
    /// Seconds without a heartbeat after which the cluster can expire the session.
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 10.0, value_parser = seconds)]
    pub(crate) session_timeout: f64,
    /// Log to stderr; repeat for more detail.
    #[arg(long, short, global = true, action = clap::ArgAction::Count)]
    pub(crate) verbose: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Text and tables.
    Text,
    /// JSON; a stream has one document per line.
    Json,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create the files of a new cluster: certificates, and a directory for each server.
    Init(Init),
    /// Run a server.
    Server {
        /// Configuration of the server: the server.toml that `folkmoot init` created.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// Servers of a new cluster that have never started: its first start does not wait for
        /// them. The only server of a new cluster starts two seconds sooner with its own id.
        #[arg(long, value_delimiter = ',', value_name = "ID")]
        never_started: Vec<u64>,
    },
    /// Start a new server with the join token from `cluster add` or `cluster replace`.
    Join(JoinCluster),
    /// Set the data of a stopped server aside, and start it: it gets new data from the others.
    Rebuild {
        /// Configuration of the server.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// Do not start the server, for example because systemd does.
        #[arg(long)]
        only_files: bool,
    },
    /// Run a cluster of one server for development.
    Dev(Dev),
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
    /// Copy the nodes of a running ZooKeeper, and follow its changes until interrupted.
    ///
    /// The nodes appear below /zk, where ZooKeeper's clients find them under the same paths.
    /// Ephemeral nodes are not copied, because their sessions stay in ZooKeeper.
    Import(crate::commands::node::import::Import),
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
        #[arg(long, value_name = "SECONDS", value_parser = seconds)]
        wait: Option<f64>,
        #[command(flatten)]
        guards: Guards,
    },
    /// Run a command while holding what a plugin grants, such as a lock or permits.
    ///
    /// OPERATION must reply with a token and a guard, as `acquire` of the standard recipes does,
    /// and the plugin must have an operation `release`, which takes that reply.
    #[command(after_long_help = format!("{GRANT_HELP}\n\n{JOB_HELP}"))]
    Hold(Hold),
    /// Run a command while holding a lock.
    ///
    /// This is the short form of `folkmoot hold MOUNT acquire '{"name": NAME}'`. Inside a job that
    /// holds the same lock, it fails instead of waiting for itself. `folkmoot mount show MOUNT/NAME`
    /// prints who holds the lock.
    #[command(after_long_help = format!("{GRANT_HELP}\n\n{JOB_HELP}"))]
    Lock(Lock),
    /// Take a lock, a leadership or permits away from their holders.
    ///
    /// The holder is asked to stop. The next one gets the grant after its release, or once the
    /// holder's lease has certainly ended, which takes at most about two of its session timeouts. A
    /// holder that has not released by then loses its whole session.
    #[command(
        after_help = "Examples:\n  folkmoot revoke /locks/nightly\n  folkmoot revoke /semaphores/database --token 57"
    )]
    Revoke(crate::commands::job::revoke::Revoke),
    /// List, inspect and end the sessions of clients.
    #[command(subcommand)]
    Session(crate::commands::session::SessionCommand),
    /// Create, test, install, observe, compare and remove plugins.
    #[command(subcommand)]
    Plugin(Plugin),
    /// Mount plugins at paths.
    #[command(subcommand)]
    Mount(Mount),
    /// Join groups and manage their members.
    #[command(subcommand)]
    Member(Member),
    /// Copy the whole state of the cluster to a file.
    #[command(subcommand)]
    Backup(Backup),
    /// Create a new cluster with the state of a backup.
    Restore(Restore),
    /// Write a new key, with a certificate of the cluster's authority.
    Certificate(Certificate),
    /// Inspect the cluster, and change its servers.
    #[command(subcommand)]
    Cluster(Cluster),
    /// Manage partition maps: which member of a group owns which partition.
    #[command(subcommand)]
    Partition(Partition),
    /// Choose and compare failure detectors.
    #[command(subcommand)]
    Detector(crate::commands::detector::Detector),
    /// Measure the throughput and latency of a cluster.
    Bench(crate::commands::bench::Bench),
    /// Compile a component. Servers run this as a child process.
    #[command(hide = true)]
    CompileComponent {
        /// File of the component.
        component: PathBuf,
        /// File to write the compiled code to.
        compiled: PathBuf,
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

#[derive(Debug, Args)]
pub(crate) struct Watch {
    /// Path of the node.
    pub(crate) path: String,
    /// Also watch the children of the node.
    #[arg(long, conflicts_with = "recursive")]
    pub(crate) children: bool,
    /// Also watch everything below the node.
    #[arg(long, short)]
    pub(crate) recursive: bool,
    /// Print the changes after this zxid.
    #[arg(long, value_name = "ZXID", conflicts_with = "read")]
    pub(crate) from: Option<u64>,
    /// Print the existing nodes first, as of one zxid.
    #[arg(long)]
    pub(crate) read: bool,
    /// Print the values of the nodes.
    #[arg(long)]
    pub(crate) data: bool,
    /// Exit after this many transactions.
    #[arg(long, value_name = "TRANSACTIONS")]
    pub(crate) count: Option<u64>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Member {
    /// Run a command as a member of a group.
    ///
    /// The member joins before COMMAND starts, and stays in the group while this command's session
    /// lives. The environment of COMMAND contains FOLKMOOT_GROUP, FOLKMOOT_MEMBER,
    /// FOLKMOOT_INCARNATION, and FOLKMOOT_GUARD in the form PATH=TOKEN, a guard that holds while
    /// this incarnation of the member lives.
    ///
    /// When COMMAND exits, the processes that it left get SIGTERM, and SIGKILL after the grace
    /// period. The session is closed when all have ended. When the lease of the session expires,
    /// other members may take over the work: the whole job is then stopped in the same way.
    #[command(after_long_help = JOB_HELP)]
    Join(Join),
    /// List the members of a group.
    List {
        /// Name of the group.
        group: String,
        /// Omit members that are gone.
        #[arg(long)]
        live: bool,
    },
    /// Print the members of a group, and then their changes, until interrupted.
    Watch {
        /// Name of the group.
        group: String,
        /// Exit after this many changes.
        #[arg(long, value_name = "CHANGES")]
        count: Option<u64>,
    },
    /// Drain a member: move its partitions away, and assign no new ones, even after a restart.
    Drain(OneMember),
    /// Undo `drain`: allow partitions on the member again.
    Undrain(OneMember),
    /// Remove the record of a member that is gone.
    #[command(alias = "forget")]
    Remove(OneMember),
    /// Check whether members can be stopped together, and reserve a permit for it.
    ///
    /// They can if each of their partitions keeps a ready replica on another member. Members with a
    /// valid permit count as stopped. Otherwise, the reasons are printed, and the exit code is 1.
    #[command(after_help = "Example: folkmoot member safe-to-stop shards w1 w2 --for 120")]
    SafeToStop {
        /// Name of the group, which must have a partition map.
        group: String,
        /// Ids of the members.
        #[arg(required = true)]
        ids: Vec<String>,
        /// Seconds for which the permit is valid; at most 3600.
        #[arg(long = "for", value_name = "SECONDS", default_value_t = 60.0, value_parser = seconds)]
        ttl: f64,
    },
}

#[derive(Clone, Debug, Args)]
pub(crate) struct OneMember {
    /// Name of the group.
    pub(crate) group: String,
    /// Id of the member.
    pub(crate) id: String,
}
