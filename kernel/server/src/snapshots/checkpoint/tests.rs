use std::path::PathBuf;

use folkmoot_replication::checkpoint::{FullWriter, Records};
use folkmoot_storage::FjallStore;

use super::*;
use crate::backups::file::Chunks;
use crate::services::state_access::StateRequest;
use crate::services::tests::empty_state;
use crate::services::{ExecutionInbox, ToExecution};

/// Returns a snapshot at entry `index`.
fn snapshot(index: u64) -> (StateMeta, Vec<RecordChange>) {
    let mut state = empty_state();
    let mut meta = state.meta();
    meta.index = LogIndex(index);
    (meta, Chunks::new(&mut state).flatten().collect())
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
        let (services, execution) = Services::idle();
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
            compact: Box::new(|_| {}),
            services,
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
        match self.execution.take().pop()? {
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

#[test]
fn the_limits_of_checkpoints_vary_below_those_of_the_policy() {
    let driven = Driven::new();
    let most = driven.thread.policy.dirty_bytes;
    let limits = Vec::from_iter((0..32).map(|_| driven.thread.next_policy().dirty_bytes));
    assert!(
        limits
            .iter()
            .all(|limit| (most / 4 * 3..=most).contains(limit))
    );
    assert!(limits.iter().any(|limit| *limit != limits[0]));
}

/// After a refusal, a new leader would pause for seconds, perhaps without a quorum that can commit.
#[tokio::test]
async fn a_snapshot_waits_for_the_end_of_a_broken_transfer() {
    use futures_util::FutureExt as _;
    let (queue, CheckpointJobs(jobs)) = CheckpointQueue::new();
    let [mut first, mut second] =
        [10, 20].map(|index| Box::pin(queue.begin_snapshot(snapshot(index).0)));
    assert!(first.as_mut().now_or_never().is_none());
    let Ok(Job::Begin(_, _, done)) = jobs.try_recv() else {
        panic!("the first snapshot has not begun");
    };
    done.send(Ok(())).unwrap();
    let broken = first.now_or_never().unwrap();
    assert!(second.as_mut().now_or_never().is_none() && jobs.is_empty());
    drop(broken);
    assert!(second.as_mut().now_or_never().is_none());
    let jobs = Vec::from_iter(jobs.try_iter());
    assert!(matches!(jobs[..], [Job::Abandon(_), Job::Begin(..)]));
}
