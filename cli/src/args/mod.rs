//! The options of all commands, and the values that several commands accept.

mod values;

use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, ValueEnum};
use folkmoot_client::{ClientConfig, ContextChoice, split_endpoints};

pub(crate) use values::{
    Lifetime, Moment, cluster_duration, duration, for_plugin, guard, json_error, plugin_text,
    seconds, size, top, whole_hours, whole_seconds,
};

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
    /// Private key of the client certificate, or a file with a bearer token, which needs no
    /// certificate.
    #[arg(long, env = "FOLKMOOT_KEY", global = true, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
    /// Format of results and errors.
    #[arg(long, short, global = true, value_enum, default_value_t = Format::Text)]
    pub(crate) output: Format,
    /// Seconds to wait for a connection or a response. Does not limit a call that waits in the
    /// cluster.
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 10.0, value_parser = seconds)]
    pub(crate) timeout: f64,
    /// Seconds without a heartbeat after which the cluster can expire the session.
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 10.0, value_parser = values::session_seconds)]
    pub(crate) session_timeout: f64,
    /// Log to stderr; repeat for more detail.
    #[arg(long, short, global = true, action = clap::ArgAction::Count)]
    pub(crate) verbose: u8,
    /// The options for the connection that are on the command line, and not from the environment.
    #[arg(skip)]
    pub(crate) typed: ContextChoice,
    /// `--timeout`, if it is on the command line.
    #[arg(skip)]
    pub(crate) typed_timeout: Option<Duration>,
    /// The credential of `--authority`, which replaces that of the options.
    #[arg(skip)]
    pub(crate) root: Option<ClientConfig>,
    /// Whether the command can use the reserve of a team that has used up its sessions.
    #[arg(skip)]
    pub(crate) may_use_reserve: bool,
    /// Whether a read does not wait for an election before it accepts a stale answer.
    #[arg(skip)]
    pub(crate) prefers_stale: bool,
}

impl Global {
    /// Splits the endpoints, and records which options are on the command line.
    pub(crate) fn complete(&mut self, matches: &ArgMatches) {
        self.endpoints = split_endpoints(&self.endpoints.join(","));
        let is_typed = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
        if is_typed("endpoints") {
            self.typed.endpoints.clone_from(&self.endpoints);
        }
        self.typed.context = self.context.clone().filter(|_| is_typed("context"));
        self.typed.ca = self.ca.clone().filter(|_| is_typed("ca"));
        self.typed.certificate = self.certificate.clone().filter(|_| is_typed("certificate"));
        self.typed.key = self.key.clone().filter(|_| is_typed("key"));
        self.typed_timeout = is_typed("timeout").then(|| Duration::from_secs_f64(self.timeout));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Text and tables.
    Text,
    /// JSON; a stream has one document per line.
    Json,
}
