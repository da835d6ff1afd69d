//! Metrics and probes. The threads of a server write their figures to shared memory, and a scrape
//! only reads them. It therefore succeeds while the data loads, and while any of these threads hangs.
//!
//! - `figures`: the shared memory. `sample`: one reading of it.
//! - `execution` observes the execution stage, with `staleness` and `plugins`. `owners` counts partitions.
//! - `series`: the names and meanings. `family`: their encoding. `probes`: the checks.
//! - `trends`: the problems that follow from the figures.

mod catch_ups;
mod execution;
mod family;
mod figures;
mod owners;
#[cfg(test)]
mod page;
mod plugins;
mod probes;
mod quotas;
mod sample;
mod series;
mod staleness;
mod trends;

use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, SystemTime};

use folkmoot_core::execution::DataLoss;
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::partition::OnLoss;

pub(crate) use self::execution::Observer;
pub(crate) use self::figures::{Figures, Peer, Process, Replication};
pub(crate) use self::owners::{Census, Owners};
pub use self::probes::Check;
use self::sample::Sample;
pub(crate) use self::sample::Sources;
use crate::config::ServerConfig;
use crate::lock::lock;
use crate::problems::Problems;

/// The mounts, and the groups, that have series of their own. The others share one.
const NAMES_MAX: usize = 100;

/// The metrics and probes of a server. Create them before the server starts, and pass them in its
/// [`ServerOptions`](crate::ServerOptions). Cheap to clone.
#[derive(Clone, Debug)]
pub struct Metrics(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The labels of all series.
    labels: [(&'static str, String); 2],
    commit: Option<&'static str>,
    shows_names: bool,
    backup_interval: Option<Duration>,
    started: SystemTime,
    problems: Problems,
    figures: Mutex<Figures>,
    trends: Mutex<trends::Trends>,
    /// Set once the data is loaded.
    sources: OnceLock<Sources>,
}

impl Metrics {
    pub(crate) fn set_census(&self, census: &[Census]) {
        let names_max = if self.0.shows_names { NAMES_MAX } else { 0 };
        self.figures().ownerless = owners::by_group(census, names_max, |of| of.ownerless);
        self.figures().below_minimum = owners::by_group(census, names_max, |of| of.below_minimum);
        self.figures().queued = owners::by_group(census, names_max, |of| of.queued);
        self.figures().hot_keys = owners::by_group(census, names_max, |of| of.hot_keys);
        self.figures().awaited = owners::by_awaited(census, names_max);
    }

    pub(crate) fn count_loss(&self, loss: &DataLoss) {
        let mut figures = self.figures();
        figures.data_losses += loss.partitions.len() as u64;
        let on_loss = if loss.on_loss == OnLoss::Wait {
            "wait"
        } else {
            "continue"
        };
        let groups = figures.last_losses.entry(on_loss).or_default();
        let has_room = groups.len() < NAMES_MAX || groups.contains_key(&loss.group);
        let name = (self.0.shows_names && has_room).then(|| loss.group.clone());
        groups.insert(name.unwrap_or_default(), Duration::from_millis(loss.at.0));
    }

    /// The media type of [`Metrics::text`].
    pub const CONTENT_TYPE: &str = prometheus_client::encoding::prometheus_text::CONTENT_TYPE;

    /// Creates the metrics of a server. Reads its bootstrap file, for the id of the cluster.
    #[must_use]
    pub fn new(config: &ServerConfig, problems: Problems, commit: Option<&'static str>) -> Self {
        // The start of the server reports an unusable file.
        let bytes = config.read_bootstrap().unwrap_or_default();
        let cluster = Bootstrap::from_bytes(&bytes).map(|bootstrap| bootstrap.cluster.to_string());
        let minutes = (config.backups.as_ref()).map(|backups| backups.every_minutes.get());
        Self(Arc::new(Shared {
            labels: [
                ("cluster_id", cluster.unwrap_or_default()),
                ("server_id", config.id.to_string()),
            ],
            commit,
            shows_names: config.monitor.as_ref().is_some_and(|monitor| monitor.names),
            backup_interval: minutes.map(|minutes| Duration::from_mins(minutes.into())),
            started: SystemTime::now(),
            problems,
            figures: Mutex::default(),
            trends: Mutex::default(),
            sources: OnceLock::new(),
        }))
    }

    /// Returns all series, in the text format of Prometheus.
    #[must_use]
    pub fn text(&self) -> String {
        let sections = series::sections(&Sample::take(&self.0)).into_iter();
        let families = sections.flat_map(|(_, families)| families);
        family::encode(families.collect(), &self.0.labels)
    }

    /// Returns the checks that fail only if a restart helps.
    #[must_use]
    pub fn liveness(&self) -> Vec<Check> {
        probes::liveness(&Sample::take(&self.0))
    }

    /// Returns the checks that succeed if clients should use this server.
    #[must_use]
    pub fn readiness(&self) -> Vec<Check> {
        probes::readiness(&Sample::take(&self.0))
    }

    /// Counts a response of the HTTP API.
    pub fn count_http(&self, status: u16) {
        let class = usize::from(status / 100).wrapping_sub(1);
        if let Some(count) = self.figures().http.get_mut(class) {
            *count += 1;
        }
    }

    /// Locks the figures. The caller must not wait for anything meanwhile.
    pub(crate) fn figures(&self) -> MutexGuard<'_, Figures> {
        lock(&self.0.figures)
    }

    /// Begins and ends the problems that follow from the figures. Call this every few seconds.
    pub(crate) fn review_trends(&self) {
        let sample = Sample::take(&self.0);
        for (kind, message) in lock(&self.0.trends).review(&sample) {
            self.0.problems.update(kind, message);
        }
    }

    /// Records that the data is loaded.
    pub(crate) fn loaded(&self, sources: Sources) {
        self.0.sources.get_or_init(|| sources);
    }
}
