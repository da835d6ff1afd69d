//! The commands, in one folder for each noun. The nouns import in one direction, in the order of
//! `xtask/tests/conventions.rs`.

pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod cluster;
pub(crate) mod detector;
pub(crate) mod group;
pub(crate) mod job;
pub(crate) mod manual;
pub(crate) mod member;
mod migration;
pub(crate) mod mount;
pub(crate) mod node;
pub(crate) mod partition;
pub(crate) mod plugin;
pub(crate) mod quota;
mod reference;
pub(crate) mod server;
pub(crate) mod session;
mod usage;

use std::path::PathBuf;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::args::Global;
use crate::failure::Failure;
use crate::ui::Output;
use backup::{Backup, restore};
use cluster::args::{Certificate, ClusterOptions, Init};
use cluster::{certificate, init, servers};
use server::{dev, join};
use usage::overview::with_overview;
use usage::paths::TypedPath;

/// Coordinate distributed systems: locks, leader election, membership, configuration, partitions.
#[derive(Debug, Parser)]
#[command(name = "folkmoot", version = folkmoot_commit::VERSION)]
#[command(after_help = crate::failure::help(), max_term_width = usage::HELP_COLUMNS_MAX)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
    #[arg(skip)]
    pub(crate) path: Option<TypedPath>,
}

impl Cli {
    /// Parses the arguments and the environment of this process, or exits. An empty variable counts
    /// as not set.
    pub(crate) fn from_process() -> Self {
        let is_empty = |name| std::env::var_os(name).is_some_and(|value| value.is_empty());
        // Clap counts a variable as an argument, and would not print the help.
        let is_bare = std::env::args_os().len() == 1;
        let command = Self::command().mut_args(|option| match option.get_env() {
            Some(name) if is_bare || is_empty(name.to_owned()) => option.env(None),
            _ => option,
        });
        let matches = with_overview(command).try_get_matches();
        let parsed = matches.and_then(|matches| {
            let path = TypedPath::find(&matches);
            let mut cli = Self::from_arg_matches(&matches)?;
            cli.global.complete(&matches);
            Ok(Self { path, ..cli })
        });
        parsed.unwrap_or_else(|error| usage::exit(error, &Self::command()))
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create the files of a new cluster: certificates, and a directory for each server.
    Init(Init),
    /// Run a server.
    Server {
        #[command(flatten)]
        config: server::config::ConfigFile,
        /// At the first start of a new cluster, do not wait for these servers, which must never
        /// have started. If the cluster has only one server, pass its id to start two seconds
        /// sooner.
        #[arg(long, value_delimiter = ',', value_name = "ID")]
        never_started: Vec<u64>,
    },
    /// Start a new server with the join token from `cluster add` or `cluster replace`.
    Join(join::JoinCluster),
    /// Set a stopped server's data aside, and start it with a new copy from the others.
    Rebuild {
        #[command(flatten)]
        config: server::config::ConfigFile,
        /// Do not start the server, for example because systemd does.
        #[arg(long)]
        only_files: bool,
        /// Directory with ca.pem and ca.key: act as `root`, which always has all permissions.
        #[arg(long, value_name = "DIR")]
        authority: Option<PathBuf>,
    },
    /// Run a cluster of one server for development.
    Dev(dev::Dev),
    #[command(flatten)]
    Node(node::args::Node),
    #[command(flatten)]
    Job(job::args::Grants),
    /// List, inspect and end the sessions of clients.
    #[command(subcommand)]
    Session(session::SessionCommand),
    /// Manage identities and their permissions.
    Auth(auth::args::Auth),
    /// Show how much of their quotas teams use.
    #[command(subcommand)]
    Quota(quota::Quota),
    /// Create, test, install, observe, compare and remove plugins.
    #[command(subcommand)]
    Plugin(plugin::args::Plugin),
    /// Mount plugins at paths.
    #[command(subcommand)]
    Mount(mount::Mount),
    /// List the groups.
    #[command(subcommand)]
    Group(group::Group),
    /// Join groups and manage their members.
    #[command(subcommand)]
    Member(member::args::Member),
    /// Copy the whole state of the cluster to a file.
    #[command(subcommand)]
    Backup(Backup),
    /// Create a new cluster with the state of a backup.
    Restore(restore::Restore),
    /// Read and verify the audit log.
    #[command(subcommand)]
    Audit(audit::Audit),
    /// Issue a key and a certificate from the cluster's certificate authority.
    Certificate(Certificate),
    /// Inspect the cluster, and change its servers.
    Cluster(ClusterOptions),
    /// Manage partition maps: which member of a group owns which partition.
    #[command(subcommand)]
    Partition(partition::args::Partition),
    /// Choose and compare failure detectors.
    #[command(subcommand)]
    Detector(detector::Detector),
    /// Measure the throughput and latency of a cluster.
    Bench(bench::Bench),
    /// Print a script with which a shell completes commands and options.
    ///
    /// In bash, zsh and fish, it also completes the paths, groups and mounts of the cluster.
    #[command(after_help = "Example:\n  source <(folkmoot completions bash)")]
    Completions {
        /// Name of the shell.
        shell: clap_complete::Shell,
    },
    /// Print the names in the cluster that can end a command line. The scripts of `completions` run this.
    #[command(hide = true)]
    CompleteLine(manual::candidates::CompleteLine),
    /// Write the man pages of all commands.
    Man {
        /// Directory for the pages, such as ~/.local/share/man/man1.
        directory: PathBuf,
    },
    /// Compile a component. Servers run this as a child process.
    #[command(hide = true)]
    CompileComponent {
        /// File of the component.
        component: PathBuf,
        /// File to write the compiled code to.
        compiled: PathBuf,
    },
}

impl Command {
    /// Runs the command, and returns its exit code.
    pub(crate) async fn run(self, global: &Global) -> Result<u8, Failure> {
        let global = &Global {
            may_use_reserve: self.relieves_quotas(),
            ..global.clone()
        };
        let out = Output::new(global.output);
        match self {
            Self::Init(arguments) => init::run(&arguments, out)?,
            Self::Server {
                config,
                never_started,
            } => server::run(&config, never_started).await?,
            Self::Join(options) => join::run(global, options).await?,
            Self::Rebuild {
                config,
                only_files,
                authority,
            } => {
                let global = certificate::as_root(global, authority.as_deref())?;
                servers::rebuild(&global, &config, only_files).await?;
            }
            Self::Dev(arguments) => dev::run(arguments).await?,
            Self::Node(command) => node::run(global, command, out).await?,
            Self::Job(command) => return job::run(global, command, out).await,
            Self::Session(command) => session::run(global, command).await?,
            Self::Auth(arguments) => return auth::run(global, &arguments, out).await,
            Self::Quota(command) => quota::run(global, command, out).await?,
            Self::Plugin(command) => plugin::run(global, command, out).await?,
            Self::Mount(command) => mount::run(global, command).await?,
            Self::Group(command) => group::run(global, command).await?,
            Self::Member(command) => return member::run(global, command).await,
            Self::Backup(command) => backup::run(global, command, out).await?,
            Self::Audit(command) => audit::run(command, out).await?,
            Self::Restore(options) => restore::run(global, &options, out).await?,
            Self::Certificate(options) => certificate::run(global, &options, out)?,
            Self::Cluster(command) => cluster::run(global, command, out).await?,
            Self::Partition(command) => partition::run(global, command, out).await?,
            Self::Detector(command) => detector::run(global, command, out).await?,
            Self::Bench(arguments) => bench::run(global, &arguments, out)?,
            Self::Completions { shell } => manual::completions(Cli::command(), shell, out)?,
            Self::CompleteLine(line) => {
                return manual::candidates::run(Cli::command(), global, &line, out).await;
            }
            Self::Man { directory } => manual::man(Cli::command(), &directory, out)?,
            Self::CompileComponent { .. } => unreachable!("`main` runs it before any thread"),
        }
        Ok(0)
    }

    /// Returns whether a team at its limits needs the command, to find their cause or to free something.
    fn relieves_quotas(&self) -> bool {
        use mount::Mount;
        use node::args::Node;
        use partition::args::Partition;
        use plugin::args::Plugin;
        matches!(
            self,
            Self::Session(_)
                | Self::Quota(_)
                | Self::Auth(_)
                | Self::Node(Node::Delete(_) | Node::Get(_) | Node::Ls(_) | Node::Stat { .. })
                | Self::Mount(Mount::Remove { .. } | Mount::List)
                | Self::Plugin(Plugin::Remove { .. } | Plugin::List)
                | Self::Partition(Partition::Remove { .. } | Partition::List)
        )
    }

    /// Returns whether the command supervises a job, and passes signals on to it.
    pub(crate) fn has_job(&self) -> bool {
        match self {
            Self::Job(command) => command.has_job(),
            command => matches!(command, Self::Member(member::args::Member::Join(_))),
        }
    }
}
