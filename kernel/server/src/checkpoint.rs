//! The checkpoint thread. It regularly writes the changes of the state (rule R26), and receives
//! snapshots from peers (rule R25). It owns the store, and no other thread waits for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use folkmoot_core::checkpoint::{CheckpointError, CheckpointStore};
use folkmoot_core::state::{Delta, State};
use folkmoot_proto::LogIndex;
use folkmoot_proto::record::{RecordChange, StateMeta};
use folkmoot_storage::{LogGrowth, LogSpace, Reserve};
use tokio::sync::oneshot;

use crate::execution::ExecutionView;
use crate::fatal::Fatal;
use crate::incoming::{IncomingId, Receiving, SnapshotRefused};
use crate::state_access::StateAccess;
use crate::{CheckpointPolicy, RunError};

/// The interval at which the conditions for a checkpoint are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The pause between two attempts to get space on a full disk.
const SPACE_PAUSE: Duration = Duration::from_secs(1);

type Done = oneshot::Sender<Result<(), SnapshotRefused>>;

#[derive(Debug)]
enum Job {
    Begin(IncomingId, StateMeta, Done),
    Write(IncomingId, Vec<RecordChange>, Done),
    Finish(IncomingId, Done),
    Abandon(IncomingId),
    /// Make the prepared snapshot current, because the log now names it, and pass its state to
    /// execution.
    Install(StateMeta),
    /// Discard the prepared snapshot, because the log does not need it.
    Discard(StateMeta),
}

/// The queue of the checkpoint thread. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct CheckpointQueue {
    jobs: Sender<Job>,
    /// The number of snapshots that were begun, used as their ids.
    begun: Arc<AtomicU64>,
}

impl CheckpointQueue {
    pub(crate) fn new() -> (Self, CheckpointJobs) {
        let (sender, receiver) = crossbeam_channel::unbounded();
        let queue = Self {
            jobs: sender,
            begun: Arc::default(),
        };
        (queue, CheckpointJobs(receiver))
    }

    /// Begins to receive a snapshot. Another one is refused until this one is installed or
    /// discarded.
    pub(crate) async fn begin_snapshot(
        &self,
        meta: StateMeta,
    ) -> Result<IncomingSnapshot, SnapshotRefused> {
        let id = IncomingId(self.begun.fetch_add(1, Ordering::Relaxed));
        self.ask(|done| Job::Begin(id, meta, done)).await?;
        Ok(IncomingSnapshot {
            queue: self.clone(),
            id,
            finished: false,
        })
    }

    /// Installs the prepared snapshot, because the log now names it.
    pub(crate) fn install(&self, meta: StateMeta) {
        // This fails only if the thread has ended, which reports the reason itself.
        let _ = self.jobs.send(Job::Install(meta));
    }

    /// Discards the prepared snapshot, because the log does not need it.
    pub(crate) fn discard(&self, meta: StateMeta) {
        let _ = self.jobs.send(Job::Discard(meta));
    }

    async fn ask(&self, job: impl FnOnce(Done) -> Job) -> Result<(), SnapshotRefused> {
        let (done, answer) = oneshot::channel();
        self.jobs
            .send(job(done))
            .map_err(|_| SnapshotRefused::Stopping)?;
        answer.await.map_err(|_| SnapshotRefused::Stopping)?
    }
}

/// The receiver of the queue, for the checkpoint thread.
#[derive(Debug)]
pub(crate) struct CheckpointJobs(Receiver<Job>);

/// A snapshot that is being received. If it is dropped before it is finished, its data is removed.
#[derive(Debug)]
pub(crate) struct IncomingSnapshot {
    queue: CheckpointQueue,
    id: IncomingId,
    finished: bool,
}

impl IncomingSnapshot {
    pub(crate) async fn write(&self, records: Vec<RecordChange>) -> Result<(), SnapshotRefused> {
        let id = self.id;
        self.queue.ask(|done| Job::Write(id, records, done)).await
    }

    /// Verifies the snapshot and makes it durable.
    pub(crate) async fn finish(mut self) -> Result<(), SnapshotRefused> {
        let id = self.id;
        self.queue.ask(|done| Job::Finish(id, done)).await?;
        self.finished = true;
        Ok(())
    }
}

impl Drop for IncomingSnapshot {
    fn drop(&mut self) {
        if !self.finished {
            let _ = self.queue.jobs.send(Job::Abandon(self.id));
        }
    }
}

pub(crate) struct CheckpointThread {
    pub(crate) store: Box<dyn CheckpointStore + Send>,
    pub(crate) jobs: CheckpointJobs,
    pub(crate) policy: CheckpointPolicy,
    pub(crate) growth: Arc<LogGrowth>,
    /// The last entry of the log at the start.
    pub(crate) recovered: LogIndex,
    pub(crate) space: Arc<LogSpace>,
    pub(crate) reserve: Reserve,
    /// The changes that did not fit on a full disk, and the size of the log when they were taken.
    pub(crate) unwritten: Option<(Delta, u64)>,
    pub(crate) state: StateAccess,
    pub(crate) view: Arc<ExecutionView>,
    /// Called when a checkpoint is durable, with the entry up to which the log may remove segments.
    pub(crate) compact: Box<dyn Fn(LogIndex) + Send>,
    pub(crate) fatal: Fatal,
}

impl CheckpointThread {
    /// Runs until the server stops.
    pub(crate) fn run(mut self) {
        if let Err(reason) = self.serve() {
            self.fatal.report(reason);
        }
    }

    fn serve(&mut self) -> Result<(), RunError> {
        let mut snapshot = Snapshot::None;
        let mut last = Instant::now();
        let mut asked = last;
        let mut covered = self.current();
        loop {
            match self.jobs.0.recv_timeout(CHECK_INTERVAL) {
                Ok(job) => snapshot = self.job(job, snapshot)?,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            if self.is_due(last, covered) {
                covered = self.checkpoint(covered)?;
                last = Instant::now();
            }
            if self.space.needs_reserve() && self.reserve.is_whole() {
                tracing::error!("the disk is full: using the reserved space for the log");
                self.release_reserve().map_err(disk)?;
            }
            if !self.reserve.is_whole()
                && self.unwritten.is_none()
                && asked.elapsed() >= SPACE_PAUSE
            {
                asked = Instant::now();
                self.restore_reserve();
            }
        }
    }

    fn current(&self) -> LogIndex {
        self.store
            .current()
            .map_or(LogIndex::ZERO, |meta| meta.index)
    }

    fn is_due(&self, last: Instant, covered: LogIndex) -> bool {
        let grown = self.growth.bytes() >= self.policy.log_bytes
            || self.view.dirty_bytes() >= self.policy.dirty_bytes;
        let changed = self.view.status().applied_index > covered;
        if self.unwritten.is_some() || (changed && self.space.is_wanted()) {
            return last.elapsed() >= SPACE_PAUSE;
        }
        changed && (grown || last.elapsed() >= self.policy.interval)
    }

    /// Reserves space for a checkpoint again, if the disk has any.
    fn restore_reserve(&mut self) {
        if self.reserve.restore().is_ok() {
            tracing::info!("the disk has space again");
            self.space.set_reserved(true);
        }
    }

    /// Writes to the store. If the disk is full, releases the reserved space and tries again.
    fn write<T>(
        &mut self,
        write: impl Fn(&mut dyn CheckpointStore) -> Result<T, CheckpointError>,
    ) -> Result<T, CheckpointError> {
        match write(&mut *self.store) {
            // The store may have closed because its background work lacked space.
            Err(error @ (CheckpointError::Full | CheckpointError::Closed))
                if self.reserve.is_whole() =>
            {
                tracing::error!(%error, "the disk is full: using the reserved space for a checkpoint");
                self.release_reserve()?;
                write(&mut *self.store)
            }
            result => result,
        }
    }

    fn release_reserve(&mut self) -> Result<(), CheckpointError> {
        self.space.set_reserved(false);
        self.reserve.release().map_err(|error| CheckpointError::Io {
            reason: error.to_string(),
        })
    }

    /// Returns whether a write failed because the disk is full. A closed store does not report the
    /// reason, so check whether space can be reserved.
    fn lacks_space(&mut self, error: &CheckpointError) -> bool {
        match error {
            CheckpointError::Full => true,
            CheckpointError::Closed => self.reserve.restore().is_err(),
            _ => false,
        }
    }

    /// Writes what changed since the checkpoint at `before`.
    fn checkpoint(&mut self, before: LogIndex) -> Result<LogIndex, RunError> {
        let grown = self.growth.bytes();
        let taken = self.unwritten.take();
        let taken = taken.or_else(|| Some((self.state.take_delta()?, grown)));
        let Some((delta, grown)) = taken else {
            return Ok(before);
        };
        let index = delta.meta.index;
        assert!(
            index >= self.current(),
            "the changes up to entry {index} are older than the checkpoint at entry {}",
            self.current()
        );
        let records = delta.changes.len();
        match self.write(|store| store.write_delta(delta.meta.clone(), &delta.changes)) {
            Ok(()) => {}
            Err(error) if self.lacks_space(&error) => {
                // These changes must be written before later ones, which depend on them.
                self.unwritten = Some((delta, grown));
                return Ok(before);
            }
            Err(error) => return Err(disk(error)),
        }
        tracing::debug!(%index, records, "wrote a checkpoint");
        // Until the log from before the start is applied, most of it comes after the checkpoint.
        if index >= self.recovered {
            self.growth.cover(grown);
        }
        (self.compact)(index);
        Ok(index)
    }

    fn job(&mut self, job: Job, snapshot: Snapshot) -> Result<Snapshot, RunError> {
        Ok(match (job, snapshot) {
            // A prepared snapshot is kept until consensus has decided on it. Its log record may be
            // on the way to the disk, and a server whose log continues a missing snapshot could
            // never start again.
            (Job::Begin(_, _, done), Snapshot::None) if !self.reserve.is_whole() => {
                answer(done, Err(CheckpointError::Full.into()), Snapshot::None)
            }
            (Job::Begin(id, meta, done), Snapshot::None) => {
                match Receiving::begin(&mut *self.store, id, meta) {
                    Ok(receiving) => answer(done, Ok(()), Snapshot::Receiving(receiving)),
                    Err(refused) => answer(done, Err(refused), Snapshot::None),
                }
            }
            (Job::Write(id, records, done), Snapshot::Receiving(mut receiving))
                if id == receiving.id =>
            {
                match receiving.write(records) {
                    Ok(()) => answer(done, Ok(()), Snapshot::Receiving(receiving)),
                    Err(refused) => {
                        drop(receiving);
                        answer(done, Err(refused), self.discard_prepared()?)
                    }
                }
            }
            (Job::Finish(id, done), Snapshot::Receiving(receiving)) if id == receiving.id => {
                match receiving.finish() {
                    // If the receiving task no longer waits, consensus will not decide on the
                    // snapshot either.
                    Ok((meta, state)) => match done.send(Ok(())) {
                        Ok(()) => Snapshot::Prepared(meta, Box::new(state)),
                        Err(_) => self.discard_prepared()?,
                    },
                    Err(refused) => answer(done, Err(refused), self.discard_prepared()?),
                }
            }
            (Job::Begin(_, _, done) | Job::Write(_, _, done) | Job::Finish(_, done), snapshot) => {
                answer(done, Err(SnapshotRefused::Busy), snapshot)
            }
            (Job::Abandon(id), Snapshot::Receiving(receiving)) if id == receiving.id => {
                drop(receiving);
                self.discard_prepared()?
            }
            (Job::Abandon(_), snapshot) => snapshot,
            (Job::Install(meta), Snapshot::Prepared(prepared, state)) if prepared == meta => {
                self.write(|store| store.install_prepared()).map_err(disk)?;
                self.unwritten = None;
                self.growth.cover(self.growth.bytes());
                (self.compact)(meta.index);
                self.state.replace(state);
                Snapshot::None
            }
            (Job::Discard(meta), Snapshot::Prepared(prepared, _)) if prepared == meta => {
                self.discard_prepared()?
            }
            (Job::Install(meta) | Job::Discard(meta), _) => panic!(
                "consensus decided on a snapshot at entry {} that is not prepared",
                meta.index
            ),
        })
    }

    /// Removes the files of a snapshot, complete or not, to free their space.
    fn discard_prepared(&mut self) -> Result<Snapshot, RunError> {
        self.store.discard_prepared().map_err(disk)?;
        Ok(Snapshot::None)
    }
}

/// The state of a snapshot from a peer.
enum Snapshot {
    None,
    Receiving(Receiving),
    /// Durable and verified, but not named by the log yet.
    Prepared(StateMeta, Box<State>),
}

/// Sends the result, which the receiver may no longer wait for, and returns `next`.
fn answer(done: Done, result: Result<(), SnapshotRefused>, next: Snapshot) -> Snapshot {
    let _ = done.send(result);
    next
}

fn disk(error: CheckpointError) -> RunError {
    RunError::Disk {
        reason: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use bytes::Bytes;
    use folkmoot_core::checkpoint::{FullWriter, Records};
    use folkmoot_core::execution::{Execution, ExecutionConfig};
    use folkmoot_core::state::Span;
    use folkmoot_proto::bootstrap::{Bootstrap, BootstrapServer};
    use folkmoot_proto::limits::{CHUNK_BYTES_MAX, Limits};
    use folkmoot_proto::{ClusterId, ServerId, WallTime};
    use folkmoot_storage::FjallStore;

    use super::*;
    use crate::execution::{ExecutionInbox, ExecutionQueue, ToExecution};
    use crate::state_access::StateRequest;

    fn empty_state() -> State {
        let bootstrap = Bootstrap {
            cluster: ClusterId([1; 16]),
            created: WallTime(0),
            servers: vec![BootstrapServer {
                id: ServerId(1),
                peer_address: "localhost:1".to_owned(),
                client_address: "localhost:2".to_owned(),
            }],
            limits: Limits::default(),
            restored: None,
        };
        State::new(Bytes::from(bootstrap.to_bytes())).expect("a state")
    }

    /// Returns a snapshot at entry `index`.
    fn snapshot(index: u64) -> (StateMeta, Vec<RecordChange>) {
        let mut state = empty_state();
        let view = state.open_view(Span::Everything).expect("a view");
        let mut meta = state.view_meta(view).expect("open").clone();
        meta.index = LogIndex(index);
        let mut records = Vec::new();
        loop {
            let read = state.read_view(view, CHUNK_BYTES_MAX).records;
            if read.is_empty() {
                return (meta, records);
            }
            records.extend(read.into_iter().map(|(key, value)| RecordChange {
                key,
                value: Some(value),
            }));
        }
    }

    /// A checkpoint thread whose jobs are called directly.
    struct Driven {
        thread: CheckpointThread,
        snapshot: Snapshot,
        execution: ExecutionInbox,
        directory: tempfile::TempDir,
    }

    impl Driven {
        fn new() -> Self {
            let directory = tempfile::tempdir().expect("a temporary directory");
            let (queue, execution) = ExecutionQueue::new();
            let config = ExecutionConfig::new(ServerId(1), 1);
            let idle = Execution::new(config, empty_state(), crate::clock::now());
            let reserve = directory.path().join("reserve");
            let mut reserve = Reserve::released(&reserve, 4096).expect("a directory");
            reserve.restore().expect("a disk with space");
            let thread = CheckpointThread {
                store: Box::new(FjallStore::open(directory.path()).expect("a store")),
                jobs: CheckpointQueue::new().1,
                policy: CheckpointPolicy::default(),
                growth: Arc::new(LogGrowth::new(0)),
                recovered: LogIndex::ZERO,
                space: Arc::default(),
                reserve,
                unwritten: None,
                state: StateAccess::new(queue),
                view: Arc::new(ExecutionView::new(&idle)),
                compact: Box::new(|_| {}),
                fatal: Fatal::default(),
            };
            Self {
                thread,
                snapshot: Snapshot::None,
                execution,
                directory,
            }
        }

        fn decide(&mut self, job: Job) {
            let snapshot = std::mem::replace(&mut self.snapshot, Snapshot::None);
            self.snapshot = self.thread.job(job, snapshot).expect("a disk that works");
        }

        /// Returns the entry of the state that execution has received.
        fn replaced(&self) -> Option<LogIndex> {
            match self.execution.receive(None)?.pop()? {
                ToExecution::State(StateRequest::Replace(state)) => Some(state.position().index),
                other => panic!("{other:?}"),
            }
        }

        fn ask(&mut self, job: impl FnOnce(Done) -> Job) -> Result<(), SnapshotRefused> {
            let (done, mut answer) = oneshot::channel();
            self.decide(job(done));
            answer.try_recv().expect("an answer")
        }

        /// Receives a whole snapshot.
        fn take(&mut self, index: u64) -> Result<(), SnapshotRefused> {
            let (id, (meta, records)) = (IncomingId(index), snapshot(index));
            self.ask(|done| Job::Begin(id, meta, done))?;
            self.ask(|done| Job::Write(id, records, done))?;
            self.ask(|done| Job::Finish(id, done))
        }
    }

    /// Rule R25: the log may name a prepared snapshot at any moment, so another one must not
    /// replace it.
    #[test]
    fn r25_a_prepared_snapshot_is_kept_until_consensus_decides() {
        let mut driven = Driven::new();
        driven.take(10).expect("received");
        assert_eq!(driven.take(20), Err(SnapshotRefused::Busy));
        driven.decide(Job::Install(snapshot(10).0));
        assert_eq!(driven.replaced(), Some(LogIndex(10)));
        assert_eq!(driven.thread.current(), LogIndex(10));
    }

    #[test]
    fn a_discarded_snapshot_makes_room_for_the_next() {
        let mut driven = Driven::new();
        driven.take(10).expect("received");
        driven.decide(Job::Discard(snapshot(10).0));
        assert_eq!(driven.thread.store.prepared(), Ok(None));
        driven.take(20).expect("received");
        driven.decide(Job::Install(snapshot(20).0));
        assert_eq!(driven.thread.current(), LogIndex(20));
    }

    /// The receiving task reports a snapshot to consensus. If the task has ended, consensus never
    /// decides on the snapshot.
    #[test]
    fn a_snapshot_without_a_receiving_task_makes_room_for_the_next() {
        let mut driven = Driven::new();
        let (id, (meta, records)) = (IncomingId(1), snapshot(10));
        driven
            .ask(|done| Job::Begin(id, meta, done))
            .expect("begun");
        driven
            .ask(|done| Job::Write(id, records, done))
            .expect("received");
        let (done, receiver) = oneshot::channel();
        drop(receiver);
        driven.decide(Job::Finish(id, done));
        assert_eq!(driven.thread.store.prepared(), Ok(None));
        driven.take(20).expect("received");
    }

    /// The remaining space of a full disk is for the checkpoint that frees log segments.
    #[test]
    fn a_full_disk_refuses_snapshots() {
        let mut driven = Driven::new();
        driven.thread.reserve.release().expect("a directory");
        assert_eq!(driven.take(10), Err(CheckpointError::Full.into()));
        driven.thread.reserve.restore().expect("a disk with space");
        driven.take(10).expect("received");
    }

    /// A store whose background work fails for as long as this file exists.
    struct Failing(PathBuf);

    impl CheckpointStore for Failing {
        fn current(&self) -> Option<&StateMeta> {
            None
        }

        fn prepared(&self) -> Result<Option<StateMeta>, CheckpointError> {
            Ok(None)
        }

        fn load(&self) -> Result<Option<(StateMeta, Records<'_>)>, CheckpointError> {
            Ok(None)
        }

        fn write_delta(&mut self, _: StateMeta, _: &[RecordChange]) -> Result<(), CheckpointError> {
            match self.0.exists() {
                true => Err(CheckpointError::Closed),
                false => Ok(()),
            }
        }

        fn begin_full(&mut self, _: StateMeta) -> Result<Box<dyn FullWriter>, CheckpointError> {
            Err(CheckpointError::Closed)
        }

        fn install_prepared(&mut self) -> Result<(), CheckpointError> {
            Err(CheckpointError::NotPrepared)
        }

        fn discard_prepared(&mut self) -> Result<(), CheckpointError> {
            Ok(())
        }
    }

    /// The store's background work needs space too, and its error does not mention the full disk.
    #[test]
    fn a_store_that_lacks_space_gets_the_reserved_space() {
        let mut driven = Driven::new();
        let (meta, changes) = snapshot(10);
        let delta = Delta { meta, changes };
        let thread = &mut driven.thread;
        thread.unwritten = Some((delta.clone(), 0));
        thread.store = Box::new(Failing(driven.directory.path().join("reserve")));
        let covered = thread.checkpoint(LogIndex::ZERO).expect("written");
        assert_eq!(covered, LogIndex(10));
        assert!(!thread.reserve.is_whole());

        // A missing directory behaves like a full disk: no space can be reserved.
        let gone = driven.directory.path().join("gone/reserve");
        thread.reserve = Reserve::released(&gone, 4096).expect("no reserve to remove");
        thread.unwritten = Some((delta, 0));
        thread.store = Box::new(Failing(driven.directory.path().to_owned()));
        let covered = thread.checkpoint(LogIndex::ZERO).expect("kept");
        assert_eq!(covered, LogIndex::ZERO);
        assert!(thread.unwritten.is_some(), "written once there is space");
        let there = driven.directory.path().join("reserve");
        thread.reserve = Reserve::released(&there, 4096).expect("a directory");
        assert!(
            thread.checkpoint(LogIndex::ZERO).is_err(),
            "the error had another cause"
        );
    }

    /// The log decides which entries it keeps for followers.
    #[test]
    fn the_log_is_notified_of_each_checkpoint() {
        let mut driven = Driven::new();
        let (compact, compacted) = crossbeam_channel::unbounded();
        driven.thread.compact = Box::new(move |index| {
            let _ = compact.send(index);
        });
        let (meta, changes) = snapshot(10);
        driven.thread.unwritten = Some((Delta { meta, changes }, 0));
        driven.thread.checkpoint(LogIndex(5)).expect("written");
        assert_eq!(compacted.try_recv(), Ok(LogIndex(10)));
    }

    /// A failed snapshot can be abandoned after the next one has begun.
    #[test]
    fn a_failed_snapshot_does_not_affect_the_next() {
        let mut driven = Driven::new();
        let (failed, next) = (IncomingId(1), IncomingId(2));
        let (meta, records) = snapshot(10);
        driven
            .ask(|done| Job::Begin(failed, meta.clone(), done))
            .expect("begun");
        let disordered = records.iter().rev().cloned().collect();
        let refused = driven.ask(|done| Job::Write(failed, disordered, done));
        assert_eq!(refused, Err(CheckpointError::Disordered.into()));
        let left = std::fs::read_dir(driven.directory.path()).expect("a directory");
        let left = left.filter(|entry| entry.as_ref().is_ok_and(|entry| entry.path().is_dir()));
        assert_eq!(left.count(), 0, "its files were removed");
        driven
            .ask(|done| Job::Begin(next, meta, done))
            .expect("begun");
        driven.decide(Job::Abandon(failed));
        driven
            .ask(|done| Job::Write(next, records, done))
            .expect("received");
        driven.ask(|done| Job::Finish(next, done)).expect("durable");
    }
}
