//! The options that a process passes to its server.

use std::error::Error;
use std::fmt::Debug;
use std::net::UdpSocket;
use std::num::NonZeroU32;
use std::time::Duration;

use folkmoot_host::Compiler;
use folkmoot_proto::ServerId;
use folkmoot_proto::expected::Service;
use folkmoot_proto::servers::FEATURE_LEVEL;

use crate::config::ServerConfig;
use crate::metrics::Metrics;
use crate::problems::Problems;

/// Options of the process that runs the server, in addition to the configuration file.
#[derive(Debug, Default)]
pub struct ServerOptions {
    /// A bound socket for peers, to use instead of the configured address.
    pub peer_socket: Option<UdpSocket>,
    /// A bound socket for clients, to use instead of the configured address.
    pub client_socket: Option<UdpSocket>,
    pub checkpoint: CheckpointPolicy,
    /// The servers of a new cluster that have never started, and that need not be there for its
    /// first start. The only server of a new cluster can name itself, and then serves at once.
    pub never_started: Vec<ServerId>,
    /// The way to compile components. By default, they are compiled in this process, which can use
    /// gigabytes of memory for seconds; a production server should use a child process.
    pub compiler: Option<Compiler>,
    /// The failures in the server's status. The process can add its own, such as those of its log.
    pub problems: Problems,
    /// The metrics to update. Without them, the server measures nothing.
    pub metrics: Option<Metrics>,
    /// The services of the process, whose later loss is a problem. With `None`, the record stays as it is.
    pub services: Option<Vec<Service>>,
    /// The commit from which the program was built, for the status and the log.
    pub commit: Option<&'static str>,
    /// Without it, the server expects its next start to have the present configuration.
    pub config_source: Option<Box<dyn ConfigSource>>,
    /// The feature level above which this server keeps the cluster from rising (rule R5).
    pub feature_level_max: Option<NonZeroU32>,
}

/// The origin of a configuration. A server reads it regularly, to check that it could start again.
pub trait ConfigSource: Debug + Send + Sync {
    /// Returns the configuration with which this running server would start now.
    ///
    /// # Errors
    ///
    /// Fails if it is missing or invalid.
    fn next_config(&self, server: ServerId) -> Result<ServerConfig, Box<dyn Error>>;
}

impl ServerOptions {
    /// Returns the highest feature level to which this server agrees.
    pub(crate) fn offered_level(&self) -> u32 {
        let held = self.feature_level_max;
        held.map_or(FEATURE_LEVEL, |held| held.get().min(FEATURE_LEVEL))
    }
}

/// The conditions for a checkpoint. One is taken as soon as any of them is reached. A server lowers
/// them by up to a quarter, at random, so that servers do not all write at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointPolicy {
    /// Bytes of log on disk since the last checkpoint, including those from before a restart.
    pub log_bytes: u64,
    /// Bytes of changed state since the last checkpoint.
    pub dirty_bytes: u64,
    /// Time since the last checkpoint or the start, if the state has changed.
    pub interval: Duration,
}

impl Default for CheckpointPolicy {
    /// With these values, a restart reads at most 64 MiB of log, which takes about a second.
    fn default() -> Self {
        Self {
            log_bytes: 64 * 1024 * 1024,
            dirty_bytes: 4 * 1024 * 1024,
            interval: Duration::from_secs(60),
        }
    }
}

impl CheckpointPolicy {
    /// Returns this policy with a lower limit for changed state. A checkpoint then fits into the
    /// reserved space, together with the changes that follow until it is taken.
    pub(crate) fn within(mut self, reserved_bytes: u64) -> Self {
        self.dirty_bytes = self.dirty_bytes.min(reserved_bytes / 4);
        self
    }

    /// Returns this policy with limits that are lower by `dice` in 1,024.
    pub(crate) fn lowered(self, dice: u8) -> Self {
        let lower = |bytes: u64| bytes - bytes / 1024 * u64::from(dice);
        Self {
            log_bytes: lower(self.log_bytes),
            dirty_bytes: lower(self.dirty_bytes),
            interval: self
                .interval
                .saturating_sub(self.interval / 1024 * u32::from(dice)),
        }
    }
}
