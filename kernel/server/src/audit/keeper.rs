//! The thread that writes the audit log. No other thread waits for it, and none of its failures stops
//! the server.
//!
//! Entries arrive in a bounded queue. Those that the queue has left out, or that were committed
//! before a crash, are read from the log. That keeps the entries since the header of the last file,
//! whose state is the one from which their lines can be made again.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use folkmoot_core::audit::Auditor;
use folkmoot_core::state::State;
use folkmoot_proto::entry::Entry;
use folkmoot_proto::{ClusterId, LogIndex, ServerId};
use folkmoot_replication::log::BLOCK_BYTES;
use folkmoot_storage::LogCommand;
use tokio::runtime::Runtime;

use super::chain::{Chain, Found};
use super::files::Cursor;
use crate::config::Audit;
use crate::data::log::LogLink;
use crate::parts::Parts;
use crate::problems::{ProblemKind, Problems};
use crate::services::Services;
use crate::store::{LogFeed, Queue, Reporter, Store, StoreError, blocking, supervise};

const WRITE: &str = "write the audit log";
/// The size of the entries from which a file is complete, so that little of the log is kept for it.
const FILE_LOG_BYTES: usize = 64 * 1024 * 1024;
/// The size of the lines from which an object is complete. Each write uploads it again.
const OBJECT_BYTES: usize = 256 * 1024;
/// The time between two requests for a state that a snapshot is about to replace.
const STATE_PAUSE: Duration = Duration::from_millis(100);

/// Writes the audit log of one server.
pub(crate) struct AuditKeeper<S = ServerSource> {
    pub(super) config: Audit,
    pub(super) owner: (ClusterId, ServerId),
    pub(super) source: S,
    pub(super) queue: Queue,
    pub(super) problems: Problems,
    pub(super) reporter: Reporter,
    pub(super) auditor: Auditor,
    /// The auditor of a later entry, while `auditor` repeats those since a header. It takes over at
    /// that entry, because the header of an earlier release lacks the access document.
    pub(super) later: Option<Auditor>,
    /// The last cursor that this process has written.
    pub(super) cursor: Option<Cursor>,
}

/// The log and the state of a server.
pub(crate) trait Source {
    fn applied(&self) -> LogIndex;
    /// Returns committed entries from `from` on, at most up to `to`; none if the log lacks `from`.
    async fn read(&self, from: LogIndex, to: LogIndex) -> Result<Vec<Entry>, Interrupted>;
    /// Returns an auditor for the entries after the applied ones.
    async fn auditor(&self) -> Result<Auditor, Interrupted>;
    /// Keeps the entries after this one, within the limit of the log.
    fn keep_after(&self, index: LogIndex);
}

/// The reason why the keeper must open its files again, or end.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Interrupted {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the server is stopping")]
    Stopping,
}

pub(crate) struct ServerSource {
    services: Services,
    log: LogLink,
}

impl Source for ServerSource {
    fn applied(&self) -> LogIndex {
        self.services.view.status().applied_index
    }

    async fn read(&self, from: LogIndex, to: LogIndex) -> Result<Vec<Entry>, Interrupted> {
        let (answer, answered) = crossbeam_channel::bounded(1);
        self.log.send(LogCommand::ReadForAudit { from, to, answer });
        let entries = blocking(move || Ok(answered.recv().ok())).await;
        entries.ok().flatten().ok_or(Interrupted::Stopping)
    }

    async fn auditor(&self) -> Result<Auditor, Interrupted> {
        let auditor = self.services.state().auditor().await;
        auditor.ok_or(Interrupted::Stopping)
    }

    fn keep_after(&self, index: LogIndex) {
        self.log.send(LogCommand::KeepForAudit(index));
    }
}

impl AuditKeeper {
    /// Returns the keeper and its input, if this server has an audit log. `state` is the one with
    /// which the server starts.
    pub(crate) fn new(
        parts: &Parts,
        services: &Services,
        log: &LogLink,
        state: &State,
    ) -> Option<(Self, LogFeed)> {
        let (feed, queue) = LogFeed::new();
        let keeper = Self {
            config: parts.config.audit.clone()?,
            owner: (parts.data.bootstrap.cluster, services.server),
            source: ServerSource {
                services: services.clone(),
                log: log.clone(),
            },
            queue,
            problems: services.problems.clone(),
            reporter: reporter(services.problems.clone()),
            auditor: Auditor::after(state),
            later: None,
            cursor: None,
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
}

impl<S: Source> AuditKeeper<S> {
    /// Writes lines until the last entry is written.
    pub(super) async fn keep(&mut self) {
        loop {
            match self.write_all().await {
                Ok(()) => return,
                Err(Interrupted::Stopping) => {}
                Err(error) => self.reporter.failed(WRITE, &error),
            }
            if self.queue.pause(self.reporter.retry).await.is_break() {
                return;
            }
        }
    }

    async fn write_all(&mut self) -> Result<(), Interrupted> {
        let mut writer = self.open().await?;
        loop {
            let keeper = &mut *writer.keeper;
            // Read before the queue is: the entries up to this one were queued before.
            let applied = keeper.source.applied();
            let (entries, is_last) = keeper.queue.take();
            writer.rotate().await?;
            for entry in entries {
                writer.catch_up(LogIndex(entry.index.0 - 1)).await?;
                // After a restart, the server receives some entries again.
                if entry.index > writer.keeper.auditor.index() {
                    writer.write(&entry).await?;
                }
            }
            writer.catch_up(applied).await?;
            writer.flush().await?;
            writer.seal().await?;
            let keeper = &mut *writer.keeper;
            keeper.reporter.succeeded(WRITE);
            if is_last {
                return Ok(());
            }
            keeper.queue.rest(keeper.config.every()).await;
        }
    }

    async fn open(&mut self) -> Result<Writer<'_, S>, StoreError> {
        let (cluster, server) = self.owner;
        let open = async {
            let store = Store::open_aside(PathBuf::from(&self.config.directory)).await?;
            let store = store.directory(&cluster.to_string());
            let store = store.directory(&format!("server-{server}"));
            Chain::open(store, self.owner, self.cursor.clone()).await
        };
        let (chain, found) = self.reporter.watch(WRITE, 0, open).await?;
        let mut kept_after = self.auditor.index();
        let mut shows_documents = false;
        match found {
            Found::Nothing => {}
            Found::Intact(begin) => {
                kept_after = kept_after.min(begin.index());
                shows_documents = begin.shows_documents();
                if chain.written() < Some(self.auditor.zxid()) {
                    let later = std::mem::replace(&mut self.auditor, begin);
                    if later.document().is_some() {
                        self.later.get_or_insert(later);
                    }
                }
            }
            Found::Damaged(file) => self.report(format!(
                "the audit file {} was changed or removed: run `folkmoot audit verify`",
                chain.store().name_of(&file)
            )),
        }
        self.source.keep_after(kept_after);
        let entries = self.auditor.index().0.saturating_sub(kept_after.0);
        Ok(Writer {
            log_bytes: usize::try_from(entries).map_or(0, |count| count * BLOCK_BYTES),
            keeper: self,
            chain,
            lines: Vec::new(),
            shows_documents,
        })
    }

    /// Reports a failure that has ended. The status shows it for some time.
    fn report(&self, message: String) {
        const SUBJECT: &str = "the lines";
        tracing::warn!("{message}");
        self.problems.begin(ProblemKind::Audit, SUBJECT, message);
        self.problems.end(ProblemKind::Audit, SUBJECT);
    }
}

/// A keeper with open files.
struct Writer<'a, S> {
    keeper: &'a mut AuditKeeper<S>,
    chain: Chain,
    /// The lines that are not written yet. The last one is that of the auditor's zxid.
    lines: Vec<u8>,
    /// The space that the entries of the last file take in the log, at most.
    log_bytes: usize,
    /// Whether the last file shows each version of the access document.
    shows_documents: bool,
}

impl<S: Source> Writer<'_, S> {
    /// Takes the entries up to this one from the log.
    async fn catch_up(&mut self, to: LogIndex) -> Result<(), Interrupted> {
        while self.keeper.auditor.index() < to {
            let from = self.keeper.auditor.index().next();
            let entries = self.keeper.source.read(from, to).await?;
            if entries.is_empty() {
                self.skip().await?;
            }
            for entry in entries {
                if entry.index > self.keeper.auditor.index() {
                    self.write(&entry).await?;
                }
            }
        }
        Ok(())
    }

    async fn write(&mut self, entry: &Entry) -> Result<(), Interrupted> {
        let written = self.chain.written().unwrap_or_default();
        let auditor = &mut self.keeper.auditor;
        if let Err(error) = auditor.write(entry, written, &mut self.lines) {
            tracing::error!(%error, "the audit log does not match the log of this server");
            return self.skip().await;
        }
        let reached = self
            .keeper
            .later
            .take_if(|later| later.index() <= entry.index);
        if let Some(later) = reached.filter(|later| later.index() == entry.index) {
            self.keeper.auditor = later;
        }
        self.log_bytes += entry.payload.len() + BLOCK_BYTES;
        let piece_bytes = self.chain.store().piece_bytes();
        let is_due = self.lines.len() >= piece_bytes.min(self.file_bytes())
            || self.needs_header()
            || self.chain.open_bytes().is_none();
        match is_due {
            true => Ok(self.flush().await?),
            false => Ok(()),
        }
    }

    /// Continues after the applied state, because the entries before it are gone.
    async fn skip(&mut self) -> Result<(), Interrupted> {
        self.flush().await?;
        let applied = self.keeper.source.auditor().await?;
        if applied.index() <= self.keeper.auditor.index() {
            tokio::time::sleep(STATE_PAUSE).await;
            return Ok(());
        }
        self.keeper.auditor = applied;
        match self.chain.written() < Some(self.keeper.auditor.zxid()) {
            true => Ok(self.begin().await?),
            false => Ok(self.rotate().await?),
        }
    }

    /// Writes the waiting lines, however long the store fails, unless it has lost the file.
    async fn flush(&mut self) -> Result<(), StoreError> {
        if !self.lines.is_empty() {
            let lines = Bytes::from(std::mem::take(&mut self.lines));
            let (reporter, zxid) = (&self.keeper.reporter, self.keeper.auditor.zxid());
            loop {
                let append = self.chain.append(lines.clone(), zxid);
                match reporter.watch(WRITE, lines.len(), append).await {
                    Ok(()) => break,
                    Err(error) if error.is_missing() => return Err(error),
                    Err(error) => reporter.failed(WRITE, &error),
                }
                tokio::time::sleep(reporter.retry).await;
            }
            // The memory is used again, so that the next lines cause no page faults.
            self.lines = lines.into();
            self.lines.clear();
        }
        self.rotate().await
    }

    /// Returns whether a new header would free much of the log, or lets readers follow the access
    /// document after an upgrade.
    fn needs_header(&self) -> bool {
        self.log_bytes >= FILE_LOG_BYTES
            || !self.shows_documents && self.keeper.auditor.shows_documents()
    }

    fn file_bytes(&self) -> usize {
        usize::try_from(self.keeper.config.file_bytes).unwrap_or(usize::MAX)
    }

    /// Begins a file if the last one is complete, or cannot grow. No lines may wait.
    async fn rotate(&mut self) -> Result<(), StoreError> {
        let limit = match self.chain.store().can_append() {
            true => self.file_bytes(),
            false => self.file_bytes().min(OBJECT_BYTES),
        };
        // With very many sessions or a large document, headers would otherwise take most of the space.
        let is_complete = self.chain.open_bytes().is_none_or(|(header, lines)| {
            lines >= limit.max(header) || lines > 0 && self.needs_header()
        });
        match is_complete && self.chain.written() <= Some(self.keeper.auditor.zxid()) {
            true => self.begin().await,
            false => Ok(()),
        }
    }

    async fn begin(&mut self) -> Result<(), StoreError> {
        let (keeper, written) = (&*self.keeper, self.chain.written());
        let begin = self.chain.begin(&keeper.auditor);
        keeper.reporter.watch(WRITE, 0, begin).await?;
        let after = keeper.auditor.zxid();
        if let Some(written) = written.filter(|written| *written < after) {
            keeper.report(format!(
                "the audit log of this server has a gap from zxid {} to {after}: run `folkmoot \
                 audit verify` with the directories of all servers",
                written.next()
            ));
        }
        keeper.source.keep_after(keeper.auditor.index());
        self.shows_documents = keeper.auditor.shows_documents();
        self.log_bytes = 0;
        self.seal().await
    }

    async fn seal(&mut self) -> Result<(), StoreError> {
        let seal = self.chain.seal(self.keeper.config.keep_bytes);
        self.keeper.reporter.watch(WRITE, 0, seal).await?;
        self.keeper.cursor = self.chain.cursor().cloned();
        Ok(())
    }
}

pub(super) fn reporter(problems: Problems) -> Reporter {
    Reporter::new(problems, ProblemKind::Audit, "audit", "keep the audit log")
}
