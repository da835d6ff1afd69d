//! Writes the archive of a server, as `server.toml` configures it. It has a thread of its own, for
//! which no other thread waits, and none of its failures stops the server.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use folkmoot_proto::{ClusterId, LogIndex};
use tokio::runtime::Runtime;
use tokio::sync::{Mutex, Notify, watch};

use super::backups::{KeptBackups, LIST};
use super::files::{BackupName, LogName};
use super::log::{Ended, Log, LogProgress};
use super::place::Place;
use super::reader::time;
use crate::config::{Backups, ServerConfig};
use crate::lock::lock;
use crate::problems::{ProblemKind, Problems};
use crate::services::Services;
use crate::services::state_access::{StateAccess, StateRequest};
use crate::store::{LogFeed, Queue, Reporter, Store, Waiting, supervise};

/// The longest pause of the log after a raise of the permitted session timeout.
const RAISE_WITHIN: Duration = Duration::from_millis(500);

const OPEN: &str = "open the archive";

/// Keeps the archive of one server.
#[derive(Debug)]
pub(crate) struct Keeper {
    config: Backups,
    cluster: ClusterId,
    /// The server's data directory.
    data: PathBuf,
    services: Services,
    reporter: Reporter,
    queue: Queue,
}

/// The things that the writers of the backups and of the log share.
pub(super) struct Shared {
    pub(super) store: Store,
    pub(super) reporter: Reporter,
    pub(super) log: watch::Sender<LogProgress>,
    /// The first entry of each file of the log that the store should have.
    pub(super) log_files: std::sync::Mutex<BTreeSet<LogIndex>>,
    /// Signals that the store works again after a failure, in which it may have lost its files.
    pub(super) recovered: Notify,
    /// Signals that the log has a file beyond those that this process has written.
    pub(super) overtaken: Notify,
    /// Held for deletions in the log. During a merge, a file has more entries than the name of the
    /// next one shows.
    pub(super) deleting: Mutex<()>,
}

impl Shared {
    pub(super) fn new(store: Store, reporter: Reporter) -> Self {
        Self {
            store,
            reporter,
            log: watch::Sender::default(),
            log_files: std::sync::Mutex::default(),
            recovered: Notify::new(),
            overtaken: Notify::new(),
            deleting: Mutex::new(()),
        }
    }

    /// Returns whether the store still has the last backup, and each file of the log after it.
    /// Returns none after a failure, which it reports.
    pub(super) async fn has_all_from(&self, backup: LogIndex) -> Option<bool> {
        // Not watched, because the many requests of a merge take long in a healthy store too.
        let _deleting = self.deleting.lock().await;
        // Read before the listing, which can lack a file that is written meanwhile.
        let mut needed = self.log_files_from(backup.next());
        let list = async {
            self.store.create().await?;
            self.store.list().await
        };
        let names = self.reporter.attempt(LIST, 0, list).await?.files;
        for log in names.iter().filter_map(|name| LogName::parse(name)) {
            needed.remove(&log.first);
            if log.first > self.log.borrow().next {
                self.overtaken.notify_one();
            }
        }
        // A loss counts once, and is a gap from then on. Otherwise a server whose state stays
        // behind its archive would write the same backup again and again.
        if let Some(lost) = needed.last() {
            let mut files = lock(&self.log_files);
            files.retain(|file| file > lost);
            self.log.send_modify(|log| {
                log.begins = log.begins.max(files.first().copied().unwrap_or(log.next));
            });
        }
        let mut backups = names.iter().filter_map(|name| BackupName::parse(name));
        Some(needed.is_empty() && backups.any(|found| found.index == backup))
    }

    /// Returns the files with the entries from `first` on, and drops the record of earlier ones.
    fn log_files_from(&self, first: LogIndex) -> BTreeSet<LogIndex> {
        let is_archived = first < self.log.borrow().next;
        let mut files = lock(&self.log_files);
        let containing = files.range(..=first).next_back().copied();
        let from = containing.filter(|_| is_archived).unwrap_or(first);
        files.retain(|file| *file >= from);
        files.clone()
    }
}

impl Keeper {
    /// Returns the keeper and its input, if this server makes backups.
    pub(crate) fn new(
        config: &ServerConfig,
        cluster: ClusterId,
        services: &Services,
    ) -> Option<(Self, LogFeed)> {
        let (feed, queue) = LogFeed::new();
        let keeper = Self {
            config: config.backups.clone()?,
            cluster,
            data: config.data.clone(),
            services: services.clone(),
            reporter: reporter(services.problems.clone()),
            queue,
        };
        Some((keeper, feed))
    }

    /// Runs until the server stops.
    pub(crate) fn run(mut self, runtime: Runtime) {
        let (reporter, running) = (self.reporter.clone(), self.queue.running());
        supervise(&runtime, &reporter, &running, async || self.keep().await);
        // Does not wait for a directory that does not answer.
        runtime.shutdown_background();
    }

    /// Writes backups and the log, until the last entry is written.
    async fn keep(&mut self) {
        let open = async || Store::open_aside(PathBuf::from(&self.config.directory)).await;
        let store = self.reporter.insist(OPEN, 0, open).await;
        let cluster = store.directory(&self.cluster.to_string());
        let (server, problems) = (self.services.server, self.services.problems.clone());
        let mut place = Place::find(cluster, server, &self.data, self.reporter.clone()).await;
        loop {
            let store = place.store();
            let ended = tokio::select! {
                ended = self.keep_in(store.clone()) => ended,
                () = place.report_others(&problems) => Ended::Stopped,
            };
            match ended {
                Ended::Stopped => return,
                Ended::OtherWriter => tracing::warn!("another process writes to {store}"),
                Ended::OtherHistory(proof) => {
                    tracing::error!("{store} has another history of this cluster: {proof}");
                    place.fork().await;
                }
            }
        }
    }

    /// Continues the archive in `store`, if it has this server's history.
    async fn keep_in(&mut self, store: Store) -> Ended {
        let create = async || store.create().await;
        self.reporter.insist(OPEN, 0, create).await;
        let shared = Shared::new(store, self.reporter.clone());
        let services = &self.services;
        let every = Duration::from_millis(self.config.log_every_ms.get().into());
        let mut log = Log::new(&shared, every, || services.view.status().applied_index);
        let tail = log.open().await;
        let last = &services.last_backup;
        last.set(tail.backup.map(|backup| time(backup.at).into()));
        let leader_commit = || services.leader_commit.get().copied();
        if let Err(ended) = log.catch_up(&tail, &mut self.queue, leader_commit).await {
            return ended;
        }
        let state = services.state();
        let Some(position) = state.position().await else {
            return Ended::Stopped;
        };
        if let Some(proof) = tail.disprove_state(position) {
            return Ended::OtherHistory(proof);
        }
        drop(tail);
        let clean = async || shared.store.delete_partial().await;
        self.reporter.insist(OPEN, 0, clean).await;
        let waiting = self.queue.waiting();
        let backups = KeptBackups {
            shared: &shared,
            config: &self.config,
            state: &state,
            last,
            waiting: self.queue.waiting(),
        };
        tokio::select! {
            ended = log.keep(&mut self.queue) => ended,
            () = shared.overtaken.notified() => Ended::OtherWriter,
            () = backups.keep() => Ended::Stopped,
            () = hurry_raises(&state, &waiting), if every > RAISE_WITHIN => Ended::Stopped,
        }
    }
}

/// Ends the log's pause whenever the permitted session timeout changes, because a restore derives its
/// wait from that timeout (rule R73). An applied entry is already in the queue.
async fn hurry_raises(state: &StateAccess, waiting: &Waiting) {
    let mut known = None;
    loop {
        let permitted = Some(state.list(StateRequest::PermittedTimeout).await);
        if permitted != known {
            known = permitted;
            waiting.hurry();
        }
        tokio::time::sleep(RAISE_WITHIN).await;
    }
}

pub(super) fn reporter(problems: Problems) -> Reporter {
    Reporter::new(
        problems,
        ProblemKind::BackupStore,
        "backups",
        "keep the archive",
    )
}
