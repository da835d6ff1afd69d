//! Writes the archive of a server, as `server.toml` configures it. It has a thread of its own, for
//! which no other thread waits, and none of its failures stops the server.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::{Mutex, Notify, watch};

use super::backups::KeptBackups;
use super::log::{Log, LogFeed, LogProgress, Queue};
use super::place::{Place, PlaceError};
use super::reporter::Reporter;
use crate::config::Backups;
use crate::threads::{Parts, Services};

/// The time in which a server that is stopping writes the last entries.
const LAST_WRITE: Duration = Duration::from_secs(2);

/// Keeps the archive of one server.
#[derive(Debug)]
pub(crate) struct Keeper {
    config: Backups,
    /// The directory of the cluster, and that of this server in it.
    directories: [String; 2],
    services: Services,
    reporter: Reporter,
    queue: Queue,
}

/// The things that the writers of the backups and of the log share.
pub(super) struct Shared {
    pub(super) place: Place,
    pub(super) reporter: Reporter,
    pub(super) log: watch::Sender<LogProgress>,
    /// Signals that the place works again after a failure, in which it may have lost its files.
    pub(super) recovered: Notify,
    /// Held for deletions in the log. During a merge, a file has more entries than the name of the
    /// next one shows.
    pub(super) deleting: Mutex<()>,
}

impl Shared {
    pub(super) fn new(place: Place, reporter: Reporter) -> Self {
        Self {
            place,
            reporter,
            log: watch::Sender::default(),
            recovered: Notify::new(),
            deleting: Mutex::new(()),
        }
    }
}

impl Keeper {
    /// Returns the keeper and its input, if this server makes backups.
    pub(crate) fn new(parts: &Parts, services: &Services) -> Option<(Self, LogFeed)> {
        let (feed, queue) = LogFeed::new();
        let cluster = parts.data.bootstrap.cluster;
        let keeper = Self {
            config: parts.config.backups.clone()?,
            directories: [cluster.to_string(), format!("server-{}", services.server)],
            services: services.clone(),
            reporter: Reporter::new(services.problems.clone()),
            queue,
        };
        Some((keeper, feed))
    }

    /// Runs until the server stops.
    pub(crate) fn run(mut self, runtime: Runtime) {
        let (reporter, running) = (self.reporter.clone(), self.queue.running.clone());
        supervise(&runtime, &reporter, &running, async || self.keep().await);
        // Does not wait for a directory that does not answer.
        runtime.shutdown_background();
    }

    /// Writes backups and the log, until the last entry is written.
    async fn keep(&mut self) {
        let [cluster, server] = &self.directories;
        let open = async || {
            let directory = PathBuf::from(&self.config.directory);
            let place = Place::open_aside(directory).await?;
            let place = place.directory(cluster).directory(server);
            place.create().await?;
            place.delete_partial().await?;
            Ok::<_, PlaceError>(place)
        };
        let place = self.reporter.insist("open the archive", 0, open).await;
        let shared = Shared::new(place, self.reporter.clone());
        let every = Duration::from_millis(self.config.log_every_ms.get().into());
        let log = Log::new(&shared, every, || self.services.view.status().applied_index);
        let backups = KeptBackups {
            shared: &shared,
            config: &self.config,
            state: &self.services.state(),
            last: &self.services.last_backup,
            waiting: self.queue.waiting.clone(),
        };
        tokio::select! {
            () = log.keep(&mut self.queue) => {}
            () = backups.keep() => {}
        }
    }
}

/// Runs `keep` until it returns or the server stops, and again after each panic.
pub(crate) fn supervise(
    runtime: &Runtime,
    reporter: &Reporter,
    running: &watch::Receiver<()>,
    mut keep: impl AsyncFnMut(),
) {
    let mut pause = Duration::ZERO;
    loop {
        let mut running = running.clone();
        let stopped = async {
            stop(&mut running).await;
            tokio::time::sleep(LAST_WRITE).await;
        };
        let kept = async {
            tokio::time::sleep(pause).await;
            keep().await;
        };
        let healthy = async {
            tokio::time::sleep(pause + 2 * reporter.patience).await;
            reporter.succeeded(reporter.task);
            std::future::pending().await
        };
        let run = async {
            tokio::select! {
                () = kept => {}
                () = stopped => {}
                () = healthy => {}
            }
        };
        // Each run reads its position from the archive, and notices the entries that were lost.
        let Err(panic) = catch_unwind(AssertUnwindSafe(|| runtime.block_on(run))) else {
            return;
        };
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        reporter.failed(
            reporter.task,
            &format!("panic: {}", text.unwrap_or_default()),
        );
        if running.has_changed().is_err() {
            return;
        }
        pause = reporter.retry;
    }
}

/// Waits until the server stops.
pub(super) async fn stop(running: &mut watch::Receiver<()>) {
    while running.changed().await.is_ok() {}
}
