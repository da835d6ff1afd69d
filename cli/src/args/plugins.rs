//! The arguments of `dev`, `plugin` and `mount`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub(crate) struct Dev {
    /// Data directory, which also contains the certificates. It is created at the first start.
    #[arg(long, value_name = "DIR", default_value = "./folkmoot-data")]
    pub(crate) data: PathBuf,
    /// Directory with components to install, some of them in a subdirectory `policies`. Those of
    /// the standard recipes are also mounted, such as `lock.wasm` at /locks. [default: none]
    #[arg(long, value_name = "DIR")]
    pub(crate) plugins: Option<PathBuf>,
    /// Install all standard plugins, and mount the recipes at their paths if these are unused.
    /// Otherwise, each command installs the one that it needs.
    #[arg(long)]
    pub(crate) standard: bool,
    /// Port for clients on 127.0.0.1. Later starts use the port of the first one.
    #[arg(long, default_value_t = 7201)]
    pub(crate) client_port: u16,
    /// Port for other servers on 127.0.0.1. Later starts use the port of the first one.
    #[arg(long, default_value_t = 7101)]
    pub(crate) peer_port: u16,
    /// Also serve ZooKeeper's clients. They see the nodes below /zk.
    #[arg(
        long,
        value_name = "IP:PORT",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "127.0.0.1:2181"
    )]
    pub(crate) zookeeper: Option<SocketAddr>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Plugin {
    #[command(flatten)]
    Project(crate::commands::plugin::project::Project),
    /// Install a component and print its digest, or install all standard plugins.
    ///
    /// This program contains the standard plugins. A command that names one, or calls its standard
    /// path, installs it if the cluster has no plugin of that name. Your own programs do not: run
    /// `folkmoot plugin install --standard` once for them.
    Install {
        /// File of the component, or of the module that `cargo build` creates for
        /// wasm32-unknown-unknown. If there is no such file: the name of a standard plugin. With
        /// --name, it is installed even if the cluster has another plugin of its name.
        #[arg(required_unless_present = "standard")]
        file: Option<PathBuf>,
        /// Install the standard plugins that the cluster lacks, and mount the recipes at their
        /// paths, such as /locks. Existing plugins, mounts and nodes do not change.
        #[arg(long, conflicts_with_all = ["file", "name"])]
        standard: bool,
        /// Name of the plugin. [default: the file name without its extension]
        #[arg(long)]
        name: Option<String>,
    },
    /// List the installed plugins.
    List,
    /// Check whether a policy accepts a configuration, without applying it.
    Check {
        /// Standard or installed policy: NAME, NAME@VERSION, or the first digits of its digest.
        plugin: String,
        /// Configuration to check.
        #[arg(long, default_value = "", hide_default_value = true, value_parser = super::plugin_text)]
        config: String,
    },
    /// Show the calls of each plugin and what they use, as measured by the leader.
    Top(crate::commands::plugin::top::Top),
    /// Compare a candidate with the active plugin, on live calls and without any effect.
    ///
    /// A recipe is compared with that of a mount. The leader makes each call with the candidate
    /// first, undoes its effects, and makes the real call. The candidate gets at most a tenth of
    /// the leader's time, so that under load some calls are not compared. It runs first, with cold
    /// caches: to compare costs, look at the fuel.
    ///
    /// A rebalancer is compared with the one that plans for a group's partition map, now and after
    /// every change, and a failure detector with the one that assesses a group's members, while a
    /// client is silent. If there is none, the candidate is compared with the kernel's own
    /// decisions.
    ///
    /// The candidate gets the configuration of the active plugin. The comparison ends if the leader
    /// changes.
    #[command(
        after_help = "Examples:\n  folkmoot plugin shadow /stock stock.wasm\n  folkmoot plugin shadow shards load-aware"
    )]
    Shadow(crate::commands::plugin::shadow::Shadow),
    /// Record the live calls of a mount in a file, for `plugin replay`.
    ///
    /// The file also contains the nodes of the mount and all changes to them. This is the data of
    /// your users, so protect the file accordingly. If the leader changes, the recording ends with
    /// an error, and the file contains the calls until then.
    Record(crate::commands::plugin::record::Record),
    /// Remove a plugin that is not in use.
    Remove {
        /// Installed plugin: NAME, NAME@VERSION, or the first digits of its digest.
        plugin: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Mount {
    /// Mount a plugin, or change the plugin or configuration of a mount.
    ///
    /// The nodes of an existing mount are migrated in the same transaction. If the migration fails,
    /// nothing changes. To roll back, mount the previous plugin again.
    Add {
        /// Path of the mount.
        path: String,
        /// Standard or installed plugin: NAME, NAME@VERSION, or the first digits of its digest.
        plugin: String,
        /// Configuration of the plugin. [default: that of the existing mount, or empty]
        #[arg(long, value_parser = super::plugin_text)]
        config: Option<String>,
    },
    /// Replace the plugin of a mount, and keep the configuration.
    ///
    /// The nodes are migrated in the same transaction. If the migration fails, nothing changes. To
    /// go back, upgrade to the previous plugin.
    Upgrade(Upgrade),
    /// Remove a mount, but keep its nodes.
    Remove {
        /// Path of the mount.
        path: String,
    },
    /// List the mounts.
    List,
    /// Print the holders, the waiting requests and the other nodes of a mount.
    #[command(
        after_help = "Examples:\n  folkmoot mount show /locks\n  folkmoot mount show /locks/nightly"
    )]
    Show {
        /// Path of the mount, or MOUNT/NAME for one lock, election or semaphore.
        path: String,
        /// Number of rows in each table.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Upgrade {
    /// Path of the mount.
    pub(crate) path: String,
    /// The new plugin: a file, which is installed under the name of the present plugin, or a
    /// standard or installed plugin as NAME, NAME@VERSION, or the first digits of its digest.
    pub(crate) plugin: String,
    /// Take the standard plugin of this name from this program, even if the cluster has another
    /// plugin of that name, such as the one of an earlier release.
    #[arg(long)]
    pub(crate) standard: bool,
    /// Check the upgrade and print what it would change. Nothing changes.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Upgrade even if the new plugin cannot convert its nodes back for the present one.
    #[arg(long)]
    pub(crate) no_way_back: bool,
}
