//! The log stage: it writes all queued records together, and then reports them as durable.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use folkmoot_proto::LogIndex;
use folkmoot_proto::entry::Entry;
use folkmoot_replication::checkpoint::{CheckpointError, CheckpointStore};
use folkmoot_replication::consensus::{LogRead, LogReadRequest, PersistId, RecoveredLog};
use folkmoot_replication::log::{
    Disk as _, DiskError, DiskOpKind, Log, LogConfig, LogFailed, LogOrigin, LogReadError,
    LogRecord, RecoverError, Recovered, SnapshotStep,
};
use folkmoot_stages::hand_off;

use crate::disk::{FileDisk, sync_directory};
use crate::growth::LogGrowth;
use crate::inventory::Inventory;
use crate::space::LogSpace;

/// Maximum number of commands that are taken before the next write, so that a write does not wait
/// for a queue that fills as fast as it is emptied. One turn of the network stage sends fewer.
const COMMANDS_PER_TURN_MAX: usize = 1024;
/// The pause between two attempts to get space on a full disk.
const SPACE_PAUSE: Duration = Duration::from_secs(1);
/// The size of a read for the audit log. The next write waits for it.
const AUDIT_READ_BYTES: usize = 256 * 1024;

/// The reason a log cannot be opened. The files are unchanged, unless the disk failed.
#[derive(Debug, thiserror::Error)]
pub enum LogOpenError {
    /// The log was removed or lost: its data directory was in use, or the only server of a cluster
    /// has an empty one.
    #[error("the log in {} is missing", directory.display())]
    Missing { directory: PathBuf },
    #[error("{source} (in {})", directory.display())]
    Recover {
        directory: PathBuf,
        source: RecoverError,
    },
    /// Acknowledged data was lost, and the cluster has no other server to restore it from.
    #[error(
        "the log in {} has lost acknowledged data up to entry {up_to}, and the cluster has no other \
         voter to restore it from",
        directory.display()
    )]
    DamagedAlone {
        directory: PathBuf,
        /// The last entry that may be affected.
        up_to: LogIndex,
    },
    #[error("cannot use the log in {}: {source}", directory.display())]
    Disk {
        directory: PathBuf,
        source: DiskError,
    },
    /// An operation before the start of the log failed.
    #[error(transparent)]
    Failed(#[from] LogFailed),
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
}

/// A command for the log stage.
#[derive(Debug)]
pub enum LogCommand {
    /// Write records, in order.
    Append {
        /// Reported in [`LogDone::Durable`].
        id: PersistId,
        records: Vec<LogRecord>,
    },
    /// Read entries, and report them in [`LogDone::Read`].
    Read(LogReadRequest),
    /// Recycle or remove segments up to this entry, because a checkpoint at it is durable and
    /// current (rule R24).
    Compact { up_to: LogIndex },
    /// Keep the entries after this one for a peer, within the log's size limit. None if no peer
    /// needs entries.
    KeepAfter(Option<LogIndex>),
    /// See [`LogService::keep_for_audit`].
    KeepForAudit(LogIndex),
    /// Read the first of these committed entries. The answer is empty if the log lacks `from`.
    ReadForAudit {
        from: LogIndex,
        to: LogIndex,
        answer: Sender<Vec<Entry>>,
    },
}

/// A result of the log stage.
#[derive(Debug)]
pub enum LogDone {
    /// The records with this id, and all earlier ones, are durable.
    Durable(PersistId),
    Read(LogRead),
    /// The entries up to this one can no longer be read.
    Removed(LogIndex),
}

/// The reason the log stage stopped by itself. The process must end (rule R22).
#[derive(Debug, thiserror::Error)]
pub enum LogStopped {
    #[error(transparent)]
    Failed(#[from] LogFailed),
    /// A durable entry could not be read.
    #[error(transparent)]
    Read(#[from] LogReadError),
}

#[derive(Debug)]
pub struct LogService {
    log: Log,
    disk: FileDisk,
    pace: Arc<LogPace>,
    growth: Arc<LogGrowth>,
    space: Arc<LogSpace>,
    /// The time of the next attempt to get space on a full disk.
    space_due: Option<Instant>,
    reads: VecDeque<Read>,
    /// The entries after which a peer, and the audit log, need the log.
    kept_after: [Option<LogIndex>; 2],
}

#[derive(Debug)]
enum Read {
    ForConsensus(LogReadRequest),
    ForAudit(LogIndex, LogIndex, Sender<Vec<Entry>>),
}

/// The duration of the log's writes, including their sync, for other threads.
#[derive(Debug)]
pub struct LogPace {
    start: Instant,
    /// The start of the pending write, in microseconds since `start`, plus one; 0 if no write is
    /// pending.
    began: AtomicU64,
    /// The duration of the last write in microseconds.
    last: AtomicU64,
    /// See [`LogPace::take_time`], in microseconds.
    untaken: AtomicU64,
}

impl LogPace {
    fn new() -> Self {
        Self {
            start: Instant::now(),
            began: AtomicU64::new(0),
            last: AtomicU64::new(0),
            untaken: AtomicU64::new(0),
        }
    }

    /// Returns the duration of the last write in milliseconds, or the duration of the pending write
    /// so far, if that is longer.
    #[must_use]
    pub fn millis(&self) -> u64 {
        let last = self.last.load(Ordering::Relaxed);
        let pending = match self.began.load(Ordering::Relaxed) {
            0 => 0,
            began => (self.elapsed() + 1).saturating_sub(began),
        };
        last.max(pending) / 1000
    }

    /// Takes the duration of the writes that have ended since the last call, if there are any.
    pub fn take_time(&self) -> Option<Duration> {
        let micros = self.untaken.swap(0, Ordering::Relaxed);
        (micros > 0).then(|| Duration::from_micros(micros))
    }

    fn elapsed(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn time<T>(&self, write: impl FnOnce() -> T) -> T {
        let began = self.elapsed();
        self.began.store(began + 1, Ordering::Relaxed);
        let done = write();
        let micros = self.elapsed() - began;
        self.last.store(micros, Ordering::Relaxed);
        self.untaken.fetch_add(micros, Ordering::Relaxed);
        self.began.store(0, Ordering::Relaxed);
        done
    }
}

impl LogService {
    /// Opens the log in `directory`: recovers it, makes the recovered data durable (rule R22), and
    /// installs or discards a snapshot that `store` has prepared (rule R25). When this returns,
    /// messages may be sent, and the store's current state is the one to load.
    ///
    /// `if_missing` is the origin of a new log if there is none yet; pass none if the data
    /// directory was in use before. `is_alone` is set if no other server can restore the data,
    /// which a damaged log may not contain.
    ///
    /// # Errors
    ///
    /// Fails if the server cannot start with these files.
    pub fn open(
        directory: &Path,
        config: LogConfig,
        if_missing: Option<LogOrigin>,
        is_alone: bool,
        store: &mut dyn CheckpointStore,
    ) -> Result<(Self, RecoveredLog), LogOpenError> {
        let disk_error = |source| LogOpenError::Disk {
            directory: directory.to_owned(),
            source,
        };
        let mut disk = FileDisk::open(directory).map_err(disk_error)?;
        if let Some(parent) = directory.parent() {
            sync_directory(parent).map_err(|error| {
                disk_error(DiskError::Io {
                    reason: error.to_string(),
                })
            })?;
        }
        let prepared = store.prepared()?;
        let recovered = Log::recover(&config, &disk, store.current(), prepared.as_ref());
        let Recovered {
            mut log,
            state,
            snapshot,
        } = match (recovered, if_missing) {
            (Ok(recovered), _) => recovered,
            (Err(RecoverError::NoLog), Some(origin))
                if store.current().is_none() && (origin == LogOrigin::Bootstrap || !is_alone) =>
            {
                let (log, state) = Log::create(config, origin);
                Recovered {
                    log,
                    state,
                    snapshot: SnapshotStep::Discard,
                }
            }
            (Err(RecoverError::NoLog), _) => {
                return Err(LogOpenError::Missing {
                    directory: directory.to_owned(),
                });
            }
            (Err(source), _) => {
                return Err(LogOpenError::Recover {
                    directory: directory.to_owned(),
                    source,
                });
            }
        };
        if let Some(up_to) = state.damaged_up_to {
            if is_alone {
                return Err(LogOpenError::DamagedAlone {
                    directory: directory.to_owned(),
                    up_to,
                });
            }
            tracing::error!(%up_to, "the log has lost acknowledged data: this server does not vote until the others have restored it");
        }
        while !log.is_started() {
            if let Some(op) = log.poll_op() {
                disk.submit(op);
            }
            let (id, result) = disk.wait_done();
            log.handle_done(id, result)?;
        }
        match snapshot {
            SnapshotStep::Install => {
                store.install_prepared()?;
                log.compact(state.applied);
            }
            SnapshotStep::Discard => store.discard_prepared()?,
        }
        let reads = VecDeque::new();
        let pace = Arc::new(LogPace::new());
        let growth = Arc::new(LogGrowth::new(log.bytes_after(state.applied)));
        let service = Self {
            log,
            disk,
            pace,
            growth,
            space: Arc::default(),
            space_due: None,
            reads,
            kept_after: [None; 2],
        };
        Ok((service, state))
    }

    /// Returns the duration of the log's writes, updated while the log runs.
    #[must_use]
    pub fn pace(&self) -> Arc<LogPace> {
        Arc::clone(&self.pace)
    }

    /// Returns the size of the log that no checkpoint covers, updated while the log runs.
    #[must_use]
    pub fn growth(&self) -> Arc<LogGrowth> {
        Arc::clone(&self.growth)
    }

    /// Returns the files of the log, updated while it runs.
    #[must_use]
    pub fn inventory(&self) -> Inventory {
        self.disk.inventory.clone()
    }

    /// Returns the state of the disk space, updated while the log runs.
    #[must_use]
    pub fn space(&self) -> Arc<LogSpace> {
        Arc::clone(&self.space)
    }

    /// Keeps the entries after this one for the audit log, within the log's size limit.
    pub fn keep_for_audit(&mut self, after: LogIndex) {
        let [for_peer, _] = self.kept_after;
        self.keep_after([for_peer, Some(after)]);
    }

    fn keep_after(&mut self, after: [Option<LogIndex>; 2]) {
        self.kept_after = after;
        self.log.keep_after(after.into_iter().flatten().min());
    }

    /// Handles commands from `inbox`, and blocks while the disk works. Calls `done` in the order in
    /// which operations finish. Is ready once `inbox` has ended, and the remaining records are written as
    /// far as the disk has space. Until then, call it when the task is woken, and at [`Self::due`].
    ///
    /// # Errors
    ///
    /// Fails if the disk fails. The process must then end (rule R22).
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        mut inbox: impl FnMut(&mut Context<'_>) -> Poll<Option<LogCommand>>,
        mut done: impl FnMut(LogDone),
    ) -> Poll<Result<(), LogStopped>> {
        self.disk.set_waiter(cx.waker());
        loop {
            let (mut taken, mut has_ended) = (0, false);
            while taken < COMMANDS_PER_TURN_MAX && !has_ended {
                match inbox(cx) {
                    Poll::Ready(Some(command)) => self.take(command),
                    Poll::Ready(None) => has_ended = true,
                    Poll::Pending => break,
                }
                taken += 1;
            }
            // Make one read after each write, so that acknowledgements do not wait for reads.
            let wrote = self.turn(&mut done)?;
            let read = self.read_one(&mut done)?;
            if !wrote && !read && taken < COMMANDS_PER_TURN_MAX {
                return match has_ended && (!self.log.has_unwritten() || self.log.is_stuck()) {
                    true => Poll::Ready(Ok(())),
                    false => Poll::Pending,
                };
            }
        }
    }

    /// Returns the time of the next attempt to get space on a full disk.
    #[must_use]
    pub fn due(&self) -> Option<Instant> {
        self.space_due
    }

    /// Waits until the files no longer change.
    pub fn end(self) {
        self.disk.end();
    }

    /// Carries out the log's operations. Returns false if there were none.
    fn turn(&mut self, done: &mut impl FnMut(LogDone)) -> Result<bool, LogStopped> {
        let mut worked = false;
        self.update_space();
        while let Some(op) = self.log.poll_op() {
            hand_off();
            match &op.kind {
                DiskOpKind::Write { data, .. } => {
                    self.growth.add(data.len() as u64);
                    self.pace.time(|| self.disk.submit(op));
                }
                _ => self.disk.submit(op),
            }
            worked = true;
        }
        while let Some((id, result)) = self.disk.poll_done() {
            self.log.handle_done(id, result)?;
            worked = true;
        }
        if let Some(id) = self.log.poll_durable() {
            done(LogDone::Durable(id));
        }
        if let Some(up_to) = self.log.poll_removed() {
            done(LogDone::Removed(up_to));
        }
        Ok(worked)
    }

    /// Lets the log retry from time to time to get space on a full disk, and updates the state for
    /// other threads.
    fn update_space(&mut self) {
        if self.space_due.is_some_and(|due| due <= Instant::now()) {
            self.space_due = None;
            if self.space.is_reserved() || self.log.needs_reserve() {
                self.log.try_space_again();
            }
        }
        self.log.set_space_needed(!self.space.is_reserved());
        if self.log.lacks_space() && self.space_due.is_none() {
            self.space_due = Some(Instant::now() + SPACE_PAUSE);
        }
        self.space.set_log(&self.log);
    }

    /// Carries out the oldest read. Returns false if there is none.
    fn read_one(&mut self, done: &mut impl FnMut(LogDone)) -> Result<bool, LogStopped> {
        let Self { log, disk, .. } = self;
        match self.reads.pop_front().inspect(|_| hand_off()) {
            None => return Ok(false),
            Some(Read::ForConsensus(read)) => {
                let entries = log.read(disk, read.from, read.to, read.bytes_max)?;
                let id = read.id;
                done(LogDone::Read(LogRead { id, entries }));
            }
            Some(Read::ForAudit(from, to, answer)) => {
                // This fails only while the server stops.
                let _ = answer.try_send(log.read(disk, from, to, AUDIT_READ_BYTES)?);
            }
        }
        Ok(true)
    }

    fn take(&mut self, command: LogCommand) {
        match command {
            LogCommand::Append { id, records } => self.log.append(id, records),
            LogCommand::Read(read) => self.reads.push_back(Read::ForConsensus(read)),
            LogCommand::ReadForAudit { from, to, answer } => {
                self.reads.push_back(Read::ForAudit(from, to, answer));
            }
            LogCommand::Compact { up_to } => self.log.compact(up_to),
            LogCommand::KeepAfter(after) => {
                let [_, for_audit] = self.kept_after;
                self.keep_after([after, for_audit]);
            }
            LogCommand::KeepForAudit(after) => self.keep_for_audit(after),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use folkmoot_proto::{ClusterId, Incarnation, ServerId};

    use super::*;
    use crate::FjallStore;

    #[test]
    fn the_pace_is_the_duration_of_the_pending_or_last_write() {
        let pace = LogPace::new();
        assert_eq!(pace.millis(), 0);
        let pending = pace.time(|| {
            while pace.millis() < 2 {
                std::thread::yield_now();
            }
            pace.millis()
        });
        assert!(pace.millis() >= pending);
        pace.time(|| ());
        assert_eq!(pace.millis(), 0);
    }

    /// Without its worker thread, the log could loop forever without writing or ending.
    #[test]
    #[should_panic(expected = "has ended unexpectedly")]
    fn the_log_ends_with_its_worker_thread() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut store = FjallStore::open(&directory.path().join("checkpoint")).expect("a store");
        let config = LogConfig {
            cluster: ClusterId([1; 16]),
            server: ServerId(1),
            incarnation: Incarnation(2),
            segment_bytes: 256 * 1024,
            recent_bytes_max: 0,
        };
        let origin = Some(LogOrigin::Bootstrap);
        let (mut log, _) = LogService::open(
            &directory.path().join("log"),
            config,
            origin,
            true,
            &mut store,
        )
        .expect("a log");
        log.disk.lose_worker();
        let _ = log.poll(
            &mut Context::from_waker(Waker::noop()),
            |_| Poll::Pending,
            |_| {},
        );
    }
}
