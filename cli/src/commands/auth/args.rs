//! The arguments of `folkmoot auth`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use folkmoot_proto::access::{BadIdentity, BadTarget, Right, Target, check_identity};

use crate::args::Lifetime;

#[derive(Debug, Args)]
pub(crate) struct Auth {
    /// Directory with ca.pem and ca.key: act as `root`, which always has all permissions.
    #[arg(long, global = true, value_name = "DIR")]
    pub(super) authority: Option<PathBuf>,
    #[command(subcommand)]
    pub(super) command: AuthCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum AuthCommand {
    /// Replace all roles and quotas by those in TOML files, and print the difference.
    ///
    /// The tokens and revocations of the cluster remain. Sessions that lose their role, or the
    /// permission for something that they hold, are cut off and expire.
    Apply {
        /// Files, and directories whose .toml files are merged. Hidden files are skipped.
        #[arg(required = true, value_name = "PATH")]
        paths: Vec<PathBuf>,
        /// Print the difference and the sessions that it would cut off, and change nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Print the access document, with all roles and quotas, as TOML.
    ///
    /// For a cluster without one, this prints a document that permits what is permitted now.
    Export,
    /// Print your identity, and the permissions of its roles.
    Whoami,
    /// Explain whether an identity has a permission, and exit with 0 if it has, or else with 1.
    #[command(name = "can-i")]
    CanI(CanI),
    /// List the identities that have open sessions, with the hashes of their keys and tokens.
    ///
    /// Without read on cluster:access, this lists only your own identity.
    Sessions,
    /// Revoke identities, keys or tokens for ever, and cut their sessions off.
    ///
    /// The sessions then expire, so that their locks pass on only after their leases have ended.
    /// A server whose key is revoked stops. If anything cannot be revoked, nothing changes.
    Revoke {
        /// File with a certificate, a key or a token; or a token; or the hash of a key or token; or an
        /// identity, with all its keys and tokens.
        #[arg(required_unless_present = "unseen", value_name = "SECRET")]
        secrets: Vec<String>,
        /// Revoke this identity even if no role, token, recent session or issued certificate has its name.
        #[arg(long, value_name = "IDENTITY", value_parser = identity)]
        unseen: Vec<String>,
        /// Print the difference and the sessions that it would cut off, and change nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Create a bearer token, and print it once. The cluster stores only its hash.
    Token {
        /// Identity of its owner, such as ops/ann.
        #[arg(value_parser = identity)]
        identity: String,
        /// Time after which the token expires, such as 30d.
        #[arg(long, value_name = "DURATION", value_parser = Lifetime::parse::<315_576_000>)]
        valid_for: Lifetime,
    },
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
    /// Use the roles in these files or directories, and do not connect to a cluster.
    #[arg(long, value_name = "PATH", requires = "identity")]
    pub(super) file: Vec<PathBuf>,
}

fn target(text: &str) -> Result<String, BadTarget> {
    Target::parse(text).map(|_| text.to_owned())
}

fn identity(text: &str) -> Result<String, BadIdentity> {
    check_identity(text).map(|()| text.to_owned())
}
