//! The arguments of `folkmoot auth`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use folkmoot_proto::access::{Right, Target, check_identity};

#[derive(Debug, Args)]
pub(crate) struct Auth {
    #[command(subcommand)]
    pub(super) command: AuthCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum AuthCommand {
    /// Replace all roles and quotas by those in TOML files, and print the difference.
    ///
    /// The tokens and revocations of the cluster remain. Sessions that lose their role, or the right
    /// to something that they hold, are cut off and expire.
    Apply {
        /// Files, and directories whose .toml files are merged. Hidden files are skipped.
        #[arg(required = true, value_name = "PATH")]
        paths: Vec<PathBuf>,
        /// Print the difference and the sessions that it would cut off, and change nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Print the access document as TOML.
    ///
    /// For a cluster without one, this prints a document that permits what is permitted now.
    Export,
    /// Print your identity, and the rights of its roles.
    Whoami,
    /// Explain whether an identity has a right, and exit with 0 if it has, or else with 1.
    #[command(name = "can-i")]
    CanI(CanI),
}

#[derive(Debug, Args)]
pub(super) struct CanI {
    /// One of read, call, write and manage.
    pub(super) right: Right,
    /// A path, group:NAME, plugin:NAME, or cluster:servers, backups, access or detector.
    #[arg(value_parser = target)]
    pub(super) target: String,
    /// Identity to ask about. [default: yours]
    #[arg(long = "as", value_name = "IDENTITY", value_parser = identity)]
    pub(super) identity: Option<String>,
    /// Ask these files or directories, without a cluster.
    #[arg(long, value_name = "PATH", requires = "identity")]
    pub(super) file: Vec<PathBuf>,
}

fn target(text: &str) -> Result<String, String> {
    Target::parse(text).map(|_| text.to_owned())
}

fn identity(text: &str) -> Result<String, String> {
    check_identity(text).map(|()| text.to_owned())
}
