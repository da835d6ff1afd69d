//! The arguments of `init`, `certificate` and `cluster`.

use std::path::PathBuf;

use crate::commands::server::config::Setting;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use folkmoot_admin::addresses::{Addresses, ServerSpec};
use folkmoot_admin::certificates::Owner;
use folkmoot_admin::init::SEGMENT_BYTES;
use folkmoot_proto::expected::Service;

use crate::args::{Lifetime, size, whole_seconds};

/// The servers of a new cluster, and the directory for their files.
#[derive(Debug, Args)]
pub(crate) struct NewCluster {
    /// The 1, 3 or 5 servers: ID=HOST:PEERPORT/CLIENTPORT, separated by commas.
    #[arg(
        long,
        required = true,
        value_delimiter = ',',
        value_name = "ID=HOST:PEER/CLIENT"
    )]
    pub(crate) servers: Vec<ServerSpec>,
    /// Directory to create. If it exists, it must be empty.
    #[arg(long, value_name = "DIR")]
    pub(crate) out: PathBuf,
    /// Make each server write an audit log to this URL or directory, which is relative to its
    /// server.toml. Without a value, it is `audit`.
    #[arg(
        long,
        value_name = "DIR",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "audit",
        value_parser = clap::builder::NonEmptyStringValueParser::new()
    )]
    pub(crate) audit: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Init {
    #[command(flatten)]
    pub(crate) new: NewCluster,
    /// The first release's name of `--servers`. The files then have its names too.
    #[arg(long, hide = true, value_delimiter = ',', conflicts_with = "servers")]
    pub(crate) members: Vec<ServerSpec>,
    /// Size of a log segment, in bytes or such as 64MiB.
    #[arg(long, value_name = "BYTES", default_value_t = SEGMENT_BYTES, value_parser = size::<u64>)]
    pub(crate) segment_bytes: u64,
    /// Succeed without a change if the directory already has a cluster of these servers.
    #[arg(long)]
    pub(crate) keep_existing: bool,
}

#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
pub(crate) struct Certificate {
    #[command(subcommand)]
    pub(crate) command: Option<CertificateCommand>,
    /// `client`, or the id of a server.
    #[arg(value_name = "OWNER", required = true)]
    pub(crate) owner: Option<Owner>,
    /// Identity of the client, such as pay/api. [default: `client`, which all can share]
    #[arg(long, value_name = "IDENTITY")]
    pub(crate) name: Option<String>,
    /// Time after which the client's certificate expires, such as 90d. [default: a century]
    #[arg(long, value_name = "DURATION", value_parser = Lifetime::parse::<3_155_760_000>)]
    pub(crate) valid_for: Option<Lifetime>,
    /// Directory with ca.pem and ca.key, such as that of `folkmoot init`. [default: that of the context]
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) authority: Option<PathBuf>,
    /// Directory for the files. Existing ones are replaced.
    #[arg(long, value_name = "DIR", required = true)]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CertificateCommand {
    /// List the certificates that the certificate authority has issued. This needs no cluster.
    List,
}

#[derive(Debug, Args)]
pub(crate) struct ClusterOptions {
    /// Directory with ca.pem and ca.key: act as `root`, which always has all permissions.
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) authority: Option<PathBuf>,
    #[command(subcommand)]
    pub(crate) command: Cluster,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    /// Show the status of each server. Works without a leader.
    ///
    /// Waits within --timeout if no server answers, one is busy, or an election runs. The exit code
    /// is 0 if the cluster has a leader.
    Status {
        /// Exit with 1 if the cluster has a leader, but needs attention. Problems of a team do not count.
        #[arg(long)]
        require_healthy: bool,
    },
    /// Check whether a server can be stopped for an upgrade. The exit code is 0 if so.
    UpgradeCheck {
        /// The next server.toml, which must be valid. With [auto], it must list all voters.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Value of a key, in place of that file's.
        #[arg(long, value_name = "KEY=VALUE", requires = "config")]
        set: Vec<Setting>,
        /// Accept that a restart locks out connected clients whose CA was removed, as after a leak.
        #[arg(long)]
        lock_out_clients: bool,
        /// The present server.toml. If it does not exist, as before a first installation, no server is asked.
        // Only the chart's hook needs it.
        #[arg(long, hide = true, value_name = "FILE", requires = "config")]
        present: Option<PathBuf>,
    },
    /// Add a server. It votes once it has received all data, and once the number of voters is odd.
    Add(AddServer),
    /// Replace a server, which may have failed. It leaves once the new one has received all data.
    Replace {
        /// Id of the server to replace.
        server: u64,
        #[command(flatten)]
        by: AddServer,
    },
    /// Remove a server.
    Remove {
        /// Id of the server.
        server: u64,
        /// Remove it even if the cluster survives fewer failures afterwards.
        #[arg(long)]
        accept_fewer_failures: bool,
    },
    /// Accept the loss of backups, a port or another service, which the status reports as a problem.
    Retire {
        /// Service that the problem names.
        #[arg(value_parser = service_parser())]
        service: Service,
    },
    /// Change the addresses of a server.
    Move {
        /// Id of the server.
        server: u64,
        /// Its new addresses.
        #[arg(value_name = "HOST:PEER/CLIENT")]
        to: Addresses,
    },
    /// Raise a maximum of bootstrap.json, or lower a minimum, without a restart. You cannot undo it.
    RaiseLimit {
        /// Name of the limit, as in `folkmoot get /folkmoot/limits`.
        name: String,
        /// Its new value: a number, a size such as 2MiB, or a duration such as 10m.
        value: String,
    },
    /// Transfer the leadership, for example before maintenance.
    Transfer {
        /// Id of the next leader. [default: the server with the most recent data]
        #[arg(long, value_name = "ID")]
        to: Option<u64>,
    },
    /// Let a restored cluster grant locks now, because all clients of the former cluster have stopped.
    ///
    /// If one of them still runs, a lock can have two holders.
    EndWait,
    /// Give each server a new key and certificate, without a restart.
    RotateCertificates {
        /// Directory with ca.pem and ca.key, such as that of `folkmoot init`. [default: that of the context]
        #[arg(long, value_name = "DIR")]
        authority: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AddServer {
    /// Addresses of the new server.
    #[arg(value_name = "HOST:PEER/CLIENT")]
    pub(crate) address: Addresses,
    /// Add a server that serves clients and never votes.
    #[arg(long)]
    pub(crate) observer: bool,
    /// Directory with ca.pem and ca.key, such as that of `folkmoot init`. [default: that of the context]
    #[arg(long, value_name = "DIR")]
    pub(crate) authority: Option<PathBuf>,
    /// File for the new server's join token. [default: server-ID.join]
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// Seconds after which the join token expires; an hour at most.
    #[arg(long, value_name = "SECONDS", default_value_t = 3600)]
    #[arg(value_parser = whole_seconds::<3600>)]
    pub(crate) valid_for: u64,
    /// Size of the new server's log segments, in bytes or such as 64MiB.
    #[arg(long, value_name = "BYTES", default_value_t = SEGMENT_BYTES, value_parser = size::<u64>)]
    pub(crate) segment_bytes: u64,
}

fn service_parser() -> impl TypedValueParser<Value = Service> {
    PossibleValuesParser::new(Service::ALL.map(Service::name))
        .try_map(|name: String| serde_json::from_value::<Service>(name.into()))
}
