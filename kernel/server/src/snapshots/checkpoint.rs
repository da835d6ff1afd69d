//! The checkpoint thread. It regularly writes the changes of the state (rule R26), and receives
//! snapshots from peers (rule R25). It owns the store, and no other thread waits for it.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Select, Sender};
use folkmoot_core::state::{Delta, State};
use folkmoot_proto::LogIndex;
use folkmoot_proto::record::{RecordChange, StateMeta};
use folkmoot_replication::checkpoint::{CheckpointError, CheckpointStore};
use folkmoot_storage::{LogGrowth, LogSpace, Reserve};
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};

use crate::error::RunError;
use crate::options::CheckpointPolicy;
use crate::services::Services;
use crate::snapshots::incoming::{IncomingId, Receiving, SnapshotRefused};

/// The longest interval at which the conditions for a checkpoint are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The same while no entry is applied. Other programs can still fill the disk.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// The pause between two attempts to get space on a full disk.
const SPACE_PAUSE: Duration = Duration::from_secs(1);
/// The wait for another transfer. The connection of a crashed sender ends earlier. Without a limit, the
/// waiting leader could send no snapshot to its other peers.
const TURN_WAIT: Duration = Duration::from_secs(5);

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
    /// Check now whether a checkpoint is due.
    Wake,
}

/// The queue of the checkpoint thread. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct CheckpointQueue {
    jobs: Sender<Job>,
    /// The number of snapshots that were begun, used as their ids. Locked while one is being received.
    begun: Arc<Mutex<u64>>,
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

    /// Begins to receive a snapshot. Waits for the end of another transfer, because its sender can be a
    /// leader that has crashed. Fails while a complete snapshot is neither installed nor discarded.
    pub(crate) async fn begin_snapshot(
        &self,
        meta: StateMeta,
    ) -> Result<IncomingSnapshot, SnapshotRefused> {
        let turn = tokio::time::timeout(TURN_WAIT, self.begun.clone().lock_owned()).await;
        let mut turn = turn.map_err(|_| SnapshotRefused::Busy)?;
        *turn += 1;
        let id = IncomingId(*turn);
        self.ask(|done| Job::Begin(id, meta, done)).await?;
        Ok(IncomingSnapshot {
            queue: self.clone(),
            id,
            finished: false,
            _turn: turn,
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

    /// Makes the thread check now whether a checkpoint is due.
    pub(crate) fn wake(&self) {
        let _ = self.jobs.send(Job::Wake);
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
    _turn: OwnedMutexGuard<u64>,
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
    /// Called when a checkpoint is durable, with the entry up to which the log may remove segments.
    pub(crate) compact: Box<dyn Fn(LogIndex) + Send>,
    pub(crate) services: Services,
}

impl CheckpointThread {
    /// Runs until the server stops.
    pub(crate) fn run(mut self) {
        if let Err(reason) = self.serve() {
            self.services.fatal.report(reason);
        }
    }

    fn serve(&mut self) -> Result<(), RunError> {
        let mut snapshot = Snapshot::None;
        let mut last = Instant::now();
        let mut asked = last;
        let mut covered = self.current();
        let mut policy = self.next_policy();
        loop {
            match self.next_job() {
                Ok(job) => snapshot = self.job(job, snapshot)?,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            if self.is_due(policy, last, covered) {
                let began = Instant::now();
                covered = self.checkpoint(covered)?;
                policy = self.next_policy();
                last = Instant::now();
                if let Some(metrics) = &self.services.metrics {
                    metrics.figures().checkpoints.observe(last - began);
                }
            }
            self.measure_disk();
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

    /// Waits for a job, until the conditions must be checked again.
    fn next_job(&self) -> Result<Job, RecvTimeoutError> {
        let (jobs, applied) = (&self.jobs.0, self.services.view.applied_signal());
        if self.reserve.is_whole() && self.unwritten.is_none() && !self.space.is_wanted() {
            let mut either = Select::new();
            either.recv(jobs);
            either.recv(applied);
            if either.ready_timeout(IDLE_INTERVAL).is_err() {
                return Err(RecvTimeoutError::Timeout);
            }
        }
        let _ = applied.try_recv();
        // The same entry wakes all servers, and fast writes pass all of their limits in one interval.
        jobs.recv_timeout(CHECK_INTERVAL / 512 * (512 - u32::from(dice())))
    }

    /// Returns the conditions for one checkpoint. All servers apply the same entries, so equal ones
    /// would occupy the disks of a majority at the same time.
    fn next_policy(&self) -> CheckpointPolicy {
        self.policy.lowered(dice())
    }

    /// This thread waits for the disk anyway, and a scrape must not.
    fn measure_disk(&self) {
        let [_, log] = &*self.services.directories;
        if let Some(metrics) = &self.services.metrics
            && let Ok(disk) = rustix::fs::statvfs(log)
        {
            let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
            metrics.figures().disk = Some((bytes(disk.f_bavail), bytes(disk.f_blocks)));
        }
    }

    fn current(&self) -> LogIndex {
        self.store
            .current()
            .map_or(LogIndex::ZERO, |meta| meta.index)
    }

    fn is_due(&self, policy: CheckpointPolicy, last: Instant, covered: LogIndex) -> bool {
        let grown = self.growth.bytes() >= policy.log_bytes
            || self.services.view.dirty_bytes() >= policy.dirty_bytes
            || self.services.view.needs_checkpoint();
        let changed = self.services.view.status().applied_index > covered;
        if self.unwritten.is_some() || (changed && self.space.is_wanted()) {
            return last.elapsed() >= SPACE_PAUSE;
        }
        changed && (grown || last.elapsed() >= policy.interval)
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
        let taken = taken.or_else(|| Some((self.services.state().take_delta()?, grown)));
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
            (Job::Abandon(_) | Job::Wake, snapshot) => snapshot,
            (Job::Install(meta), Snapshot::Prepared(prepared, state)) if prepared == meta => {
                self.write(|store| store.install_prepared()).map_err(disk)?;
                self.unwritten = None;
                self.growth.cover(self.growth.bytes());
                (self.compact)(meta.index);
                self.services.state().replace(state);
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

fn dice() -> u8 {
    let [dice, ..] = RandomState::new().hash_one(0_u8).to_le_bytes();
    dice
}

fn disk(error: CheckpointError) -> RunError {
    RunError::Disk {
        reason: error.to_string(),
    }
}

#[cfg(test)]
mod tests;
