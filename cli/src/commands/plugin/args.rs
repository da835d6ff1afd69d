//! The arguments of `folkmoot plugin`.

use std::path::PathBuf;

use clap::Subcommand;
use folkmoot_client::Digest;

use crate::args::plugin_text;

#[derive(Debug, Subcommand)]
pub(crate) enum Plugin {
    #[command(flatten)]
    Project(super::project::Project),
    /// Install a component and print its digest, or install all standard plugins.
    ///
    /// This binary contains the standard plugins. A command that names one, or calls its standard
    /// path, installs it if the cluster has no plugin of that name. Your own programs do not: run
    /// `folkmoot plugin install --standard` once for them.
    Install {
        /// File of the component, or of the module that `cargo build` creates for
        /// wasm32-unknown-unknown. If there is no such file: the name of a standard plugin. If the
        /// cluster already has another plugin of that name, add --name to install the standard one
        /// beside it.
        #[arg(required_unless_present = "standard")]
        file: Option<PathBuf>,
        /// Install the standard plugins that the cluster lacks, and mount the recipes at their
        /// paths, such as /locks. Existing plugins, mounts and nodes do not change.
        #[arg(long, conflicts_with_all = ["file", "name"])]
        standard: bool,
        /// Name of the plugin. [default: the file name without its extension]
        #[arg(long)]
        name: Option<String>,
        /// Install nothing unless the component has this SHA-256 digest, in 64 hexadecimal digits. For a
        /// component, that is the output of `sha256sum`.
        #[arg(long, conflicts_with = "standard", value_parser = digest)]
        digest: Option<Digest>,
    },
    /// List the installed plugins.
    ///
    /// NAME@VERSION stands for the latest installation of that version. Earlier ones are `superseded`.
    List,
    /// Check whether a plugin and its schema accept a configuration, without applying it.
    Check {
        /// Standard or installed plugin: NAME, NAME@VERSION, or the first digits of its digest.
        plugin: String,
        /// Configuration to check.
        #[arg(long, default_value = "", hide_default_value = true, value_parser = plugin_text)]
        config: String,
    },
    /// Show the calls of each plugin and what they use, as measured by the leader.
    Top(super::top::Top),
    /// Show the lines that plugins have logged, and their faults with tracebacks.
    ///
    /// The leader keeps the last lines since its election. You need the right `manage` on the mount
    /// or the group.
    Logs(super::logs::Logs),
    /// Compare a candidate with the active plugin, on live calls and without any effect.
    ///
    /// A recipe is compared with that of a mount. After each real call, the leader makes the same
    /// call with the candidate, on the same state, and undoes it. The candidate gets at most a tenth
    /// of the leader's time, so that under load some calls are not compared. The two find different
    /// CPU caches: to compare costs, look at the fuel. If it has another state version, the nodes are
    /// migrated before each of its calls, which is undone too.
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
    Shadow(super::shadow::Shadow),
    /// Record the live calls of a mount in a file, for `plugin replay`.
    ///
    /// The file also contains the nodes of the mount and all changes to them. This is the data of
    /// your users, so protect the file accordingly. If the leader changes, the recording ends with
    /// an error, and the file contains the calls until then.
    Record(super::record::Record),
    /// Remove a plugin that is not in use.
    ///
    /// If several teams have installed it, this removes only the given name. A digest removes all
    /// names that you manage. The command names each `rollback` that needs the removed plugin.
    Remove {
        /// Installed plugin: NAME, NAME@VERSION, or the first digits of its digest.
        plugin: String,
    },
}

/// Parses a digest, also as registries write it.
fn digest(text: &str) -> Result<Digest, &'static str> {
    let digits = text
        .trim()
        .trim_start_matches("sha256:")
        .to_ascii_lowercase();
    digits.parse().or(Err("expected 64 hexadecimal digits"))
}
