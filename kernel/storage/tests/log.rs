//! The log stage on real files.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use crossbeam_channel::{Receiver, Select, Sender, TryRecvError};
use folkmoot_proto::bootstrap::{Bootstrap, BootstrapServer};
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{ClusterId, Incarnation, LogIndex, LogTime, ServerId, Term, WallTime, Zxid};
use folkmoot_replication::checkpoint::CheckpointStore;
use folkmoot_replication::consensus::{LogReadId, LogReadRequest, PersistId, RecoveredLog};
use folkmoot_replication::log::{LogConfig, LogOrigin, LogRecord, RecoverError};
use folkmoot_storage::{FjallStore, LogCommand, LogDone, LogOpenError, LogService, LogStopped};

const SEGMENT_BYTES: u64 = 256 * 1024;

fn config() -> LogConfig {
    LogConfig {
        cluster: ClusterId([1; 16]),
        server: ServerId(1),
        incarnation: Incarnation(77),
        segment_bytes: SEGMENT_BYTES,
        recent_bytes_max: 64 * 1024,
    }
}

fn bootstrap(servers: u64) -> Bytes {
    let servers = (1..=servers).map(|id| BootstrapServer {
        id: ServerId(id),
        peer_address: String::new(),
        client_address: String::new(),
    });
    let bootstrap = Bootstrap {
        cluster: config().cluster,
        created: WallTime(0),
        servers: servers.collect(),
        limits: folkmoot_proto::limits::Limits::default(),
        restored: None,
        feature_level: None,
        grants_from: None,
    };
    bootstrap.to_bytes().into()
}

fn entry(index: u64, payload: impl Into<Bytes>) -> LogRecord {
    LogRecord::Entry(Entry {
        index: LogIndex(index),
        term: Term(1),
        last_zxid: Zxid(index),
        kind: if index == 1 {
            EntryKind::Bootstrap
        } else {
            EntryKind::Batch
        },
        payload: payload.into(),
    })
}

fn vote(term: u64) -> LogRecord {
    LogRecord::HardState {
        term: Term(term),
        vote: Some(ServerId(2)),
    }
}

fn meta(index: u64) -> StateMeta {
    StateMeta {
        cluster: config().cluster,
        index: LogIndex(index),
        term: Term(1),
        zxid: Zxid(index),
        log_time: LogTime(index),
        state_hash: 0,
        feature_level: 1,
        bootstrap: bootstrap(3),
        members: Bytes::new(),
    }
}

type Opened = Result<(LogService, RecoveredLog), LogOpenError>;

struct DataDir(tempfile::TempDir);

impl DataDir {
    fn new() -> Self {
        // Next to the build, where the file system supports O_DIRECT; /tmp may be in memory.
        Self(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap())
    }

    fn log(&self) -> PathBuf {
        self.0.path().join("log")
    }

    fn store(&self) -> FjallStore {
        FjallStore::open(&self.0.path().join("checkpoint")).unwrap()
    }

    fn open(&self, config: LogConfig) -> Opened {
        let origin = Some(LogOrigin::Bootstrap);
        LogService::open(&self.log(), config, origin, false, &mut self.store())
    }

    /// Opens the log beside this store, or creates it if there is none.
    fn create(&self, origin: LogOrigin, store: &mut FjallStore) -> Opened {
        LogService::open(&self.log(), config(), Some(origin), false, store)
    }

    fn start(&self) -> Running {
        Running::new(self.open(config()).unwrap().0)
    }

    fn segments(&self) -> Vec<PathBuf> {
        segments_of(&self.log())
    }

    /// Returns all files of the log with their content.
    fn content(&self) -> Vec<(PathBuf, Vec<u8>)> {
        self.segments()
            .into_iter()
            .map(|path| (path.clone(), fs::read(path).unwrap()))
            .collect()
    }
}

fn segments_of(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut segments: Vec<_> = entries
        .filter(|path| path.extension().is_some_and(|end| end == "log"))
        .collect();
    segments.sort_unstable();
    segments
}

/// A log on its running thread.
struct Running {
    commands: Option<Sender<LogCommand>>,
    done: Receiver<LogDone>,
    thread: JoinHandle<Result<(), LogStopped>>,
}

impl Running {
    fn new(log: LogService) -> Self {
        let (commands, inbox) = crossbeam_channel::unbounded();
        let (out, done) = crossbeam_channel::unbounded();
        let thread = thread::spawn(move || run(log, &inbox, |event| out.send(event).unwrap()));
        Self {
            commands: Some(commands),
            done,
            thread,
        }
    }

    fn send(&self, command: LogCommand) {
        self.commands.as_ref().unwrap().send(command).unwrap();
    }

    fn append(&self, id: u64, records: Vec<LogRecord>) {
        self.send(LogCommand::Append {
            id: PersistId(id),
            records,
        });
    }

    fn wait_durable(&self, id: u64) {
        loop {
            if let LogDone::Durable(done) = self.done.recv().unwrap()
                && done >= PersistId(id)
            {
                return;
            }
        }
    }

    fn read(&self, from: u64, to: u64) -> Vec<Entry> {
        let (from, to) = (LogIndex(from), LogIndex(to));
        self.send(LogCommand::Read(LogReadRequest {
            id: LogReadId(9),
            from,
            to,
            bytes_max: usize::MAX,
        }));
        loop {
            if let LogDone::Read(read) = self.done.recv().unwrap() {
                return read.entries;
            }
        }
    }

    fn stop(mut self) -> Result<(), LogStopped> {
        self.commands = None;
        self.thread.join().unwrap()
    }
}

fn payload(index: u64) -> Vec<u8> {
    vec![(index % 251) as u8; 3000]
}

/// Appends the entries `from..=to`, each with its own command, and waits until they are durable.
fn append_entries(log: &Running, from: u64, to: u64) {
    for index in from..=to {
        let bytes = if index == 1 {
            bootstrap(3)
        } else {
            payload(index).into()
        };
        log.append(index, vec![entry(index, bytes)]);
    }
    log.wait_durable(to);
}

#[test]
fn appends_read_back_and_restart() {
    let data = DataDir::new();
    let (log, state) = data.open(config()).unwrap();
    assert_eq!((state.last_index, state.wiped), (LogIndex(0), false));
    let log = Running::new(log);
    log.append(1, vec![vote(1), entry(1, bootstrap(3))]);
    append_entries(&log, 2, 300);
    let read = log.read(2, 250);
    assert_eq!(read.len(), 249);
    assert!(
        read.iter()
            .all(|entry| entry.payload == payload(entry.index.0))
    );
    assert!(data.segments().len() >= 4, "{:?}", data.segments());
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&data.log()), 0o700);
    for segment in data.segments() {
        assert_eq!(mode(&segment), 0o600, "{}", segment.display());
    }
    log.stop().unwrap();

    let (log, state) = data.open(config()).unwrap();
    assert_eq!((state.term, state.vote), (Term(1), Some(ServerId(2))));
    assert_eq!(
        (state.last_index, state.last_zxid),
        (LogIndex(300), Zxid(300))
    );
    assert_eq!(state.bootstrap, bootstrap(3));
    assert_eq!(state.damaged_up_to, None);
    assert_eq!(
        state.recent.last().map(|entry| entry.index),
        Some(LogIndex(300))
    );
    let log = Running::new(log);
    append_entries(&log, 301, 310);
    assert_eq!(log.read(299, 310).len(), 12);
    log.stop().unwrap();
}

#[test]
fn stops_after_writing_queued_records() {
    let data = DataDir::new();
    let log = data.start();
    log.append(1, vec![entry(1, bootstrap(3))]);
    for index in 2..=200 {
        log.append(index, vec![entry(index, payload(index))]);
    }
    log.stop().unwrap();
    let (_, state) = data.open(config()).unwrap();
    assert_eq!(state.last_index, LogIndex(200));
}

/// Rule R24: segments are recycled once a checkpoint covers them.
#[test]
fn segments_are_recycled_after_a_checkpoint() {
    let data = DataDir::new();
    let mut store = data.store();
    let (log, _) = data.create(LogOrigin::Bootstrap, &mut store).unwrap();
    let log = Running::new(log);
    append_entries(&log, 1, 400);
    let before = data.segments();
    store.write_delta(meta(390), &[]).unwrap();
    log.send(LogCommand::Compact {
        up_to: LogIndex(390),
    });
    append_entries(&log, 401, 800);
    assert_eq!(log.read(1, 10), []);
    assert_eq!(log.read(795, 800).len(), 6);
    log.stop().unwrap();
    let after = data.segments();
    assert!(
        !before.iter().take(3).any(|path| after.contains(path)),
        "{after:?}"
    );

    let (_, state) = LogService::open(&data.log(), config(), None, false, &mut store).unwrap();
    assert_eq!(state.applied, LogIndex(390));
    assert_eq!(state.base, Some(meta(390)));
    assert_eq!(state.last_index, LogIndex(800));
}

/// Rule R25: if the log names a prepared snapshot, the next start installs it.
#[test]
fn prepared_snapshot_is_installed_at_start_if_the_log_names_it() {
    for counts in [false, true] {
        let data = DataDir::new();
        let mut store = data.store();
        let (log, _) = data.create(LogOrigin::Bootstrap, &mut store).unwrap();
        let log = Running::new(log);
        append_entries(&log, 1, 20);
        store.begin_full(meta(100)).unwrap().finish().unwrap();
        if counts {
            log.append(21, vec![LogRecord::SnapshotInstalled { meta: meta(100) }]);
        }
        log.stop().unwrap();
        drop(store);

        let mut store = data.store();
        let (_, state) = LogService::open(&data.log(), config(), None, false, &mut store).unwrap();
        assert_eq!(store.prepared().unwrap(), None);
        assert_eq!(store.current().cloned(), counts.then(|| meta(100)));
        assert_eq!(state.last_index, LogIndex(if counts { 100 } else { 20 }));
        assert_eq!(state.base, counts.then(|| meta(100)));
    }
}

/// Rule R25: a checkpoint ahead of the log is refused, and the files are unchanged.
#[test]
fn checkpoint_ahead_of_the_log_is_refused() {
    let data = DataDir::new();
    let log = data.start();
    append_entries(&log, 1, 20);
    log.stop().unwrap();
    data.store().write_delta(meta(21), &[]).unwrap();
    let before = data.content();
    let refused = data.open(config()).map(|_| ()).unwrap_err();
    let LogOpenError::Recover { source, .. } = &refused else {
        panic!("{refused}")
    };
    let (checkpoint, log) = (LogIndex(21), LogIndex(20));
    assert_eq!(*source, RecoverError::CheckpointAhead { checkpoint, log });
    assert_eq!(data.content(), before);
}

#[test]
fn log_of_another_owner_is_refused_and_unchanged() {
    let data = DataDir::new();
    let log = data.start();
    append_entries(&log, 1, 20);
    log.stop().unwrap();
    let before = data.content();
    let others = [
        LogConfig {
            cluster: ClusterId([2; 16]),
            ..config()
        },
        LogConfig {
            server: ServerId(3),
            ..config()
        },
        LogConfig {
            incarnation: Incarnation(78),
            ..config()
        },
    ];
    for other in others {
        let refused = data.open(other).map(|_| ()).unwrap_err();
        assert!(matches!(refused, LogOpenError::Recover { .. }), "{refused}");
        assert_eq!(data.content(), before);
    }
}

#[test]
fn missing_log_of_a_used_data_directory_is_refused() {
    let data = DataDir::new();
    let refused = LogService::open(&data.log(), config(), None, false, &mut data.store());
    assert!(matches!(refused, Err(LogOpenError::Missing { .. })));
    // A checkpoint proves that the data directory was in use, even if the caller passes an origin.
    data.store().write_delta(meta(5), &[]).unwrap();
    let refused = data.open(config());
    assert!(matches!(refused, Err(LogOpenError::Missing { .. })));
}

/// Rule R21: a wiped server does not vote, so a cluster without another voter would never work.
#[test]
fn wiped_log_of_the_only_server_is_refused() {
    let data = DataDir::new();
    let origin = Some(LogOrigin::Wiped);
    let refused = LogService::open(&data.log(), config(), origin, true, &mut data.store());
    assert!(matches!(refused, Err(LogOpenError::Missing { .. })));
}

/// Rule R21: the log of a wiped server is reported as wiped at every start.
#[test]
fn wiped_log_stays_wiped() {
    let data = DataDir::new();
    let open = || data.create(LogOrigin::Wiped, &mut data.store());
    assert!(open().unwrap().1.wiped);
    let (log, state) = open().unwrap();
    assert!(state.wiped);
    let log = Running::new(log);
    append_entries(&log, 1, 5);
    log.stop().unwrap();
    assert!(open().unwrap().1.wiped);
}

/// Rule R23: lost data is reported at every start until it is repaired. A cluster with one server
/// cannot repair it, and the files are unchanged.
#[test]
fn lost_data_is_reported_until_repaired() {
    // Entry 1, in the first block after the header, contains the number of servers.
    for (servers, damaged) in [(1, 10), (1, 1), (3, 10), (3, 1)] {
        let data = DataDir::new();
        let log = data.start();
        log.append(1, vec![entry(1, bootstrap(servers as u64))]);
        // Each entry in its own write, so that readable ones follow the damage.
        for index in 2..=20 {
            append_entries(&log, index, index);
        }
        log.stop().unwrap();
        damage(&data.segments()[0], damaged * 4096);
        let before = data.content();
        let open = || {
            let mut store = data.store();
            LogService::open(&data.log(), config(), None, servers == 1, &mut store)
        };
        let opened = open();
        if servers == 1 {
            let refused = opened.map(|_| ()).unwrap_err();
            assert!(
                matches!(refused, LogOpenError::DamagedAlone { .. }),
                "{refused}"
            );
            assert_eq!(data.content(), before);
            continue;
        }
        assert_eq!(opened.unwrap().1.damaged_up_to, Some(LogIndex(20)));
        let (log, state) = open().unwrap();
        assert_eq!(state.damaged_up_to, Some(LogIndex(20)));
        assert!(state.last_index < LogIndex(20));
        let log = Running::new(log);
        append_entries(&log, state.last_index.0 + 1, 21);
        log.append(
            22,
            vec![LogRecord::Repaired {
                up_to: LogIndex(20),
            }],
        );
        log.wait_durable(22);
        log.stop().unwrap();
        assert_eq!(open().unwrap().1.damaged_up_to, None);
    }
}

fn damage(segment: &Path, at: usize) {
    let mut bytes = fs::read(segment).unwrap();
    for byte in bytes.iter_mut().skip(at).take(4096) {
        *byte ^= 0x55;
    }
    fs::write(segment, bytes).unwrap();
}

/// Reads wait for writes, but writes do not wait for reads.
#[test]
fn a_write_does_not_wait_for_earlier_reads() {
    let data = DataDir::new();
    let log = data.start();
    log.append(1, vec![entry(1, bootstrap(3))]);
    append_entries(&log, 2, 20);
    log.stop().unwrap();
    let (log, _) = data.open(config()).unwrap();
    let (commands, inbox) = crossbeam_channel::unbounded();
    for read in 1..=1000 {
        let read = LogCommand::Read(LogReadRequest {
            id: LogReadId(read),
            from: LogIndex(2),
            to: LogIndex(20),
            bytes_max: 1 << 20,
        });
        commands.send(read).unwrap();
    }
    let id = PersistId(1);
    let records = vec![entry(21, vec![1])];
    commands.send(LogCommand::Append { id, records }).unwrap();
    drop(commands);
    let mut reads_before = 0;
    let mut is_durable = false;
    run(log, &inbox, |done| match done {
        LogDone::Durable(_) => is_durable = true,
        LogDone::Read(_) if !is_durable => reads_before += 1,
        LogDone::Read(_) | LogDone::Removed(_) => {}
    })
    .unwrap();
    assert!(is_durable && reads_before < 10, "{reads_before} reads");
}

/// Group commit: many small records share the blocks of one write.
#[test]
fn queued_records_share_blocks() {
    let data = DataDir::new();
    let (log, _) = data.open(config()).unwrap();
    let (commands, inbox) = crossbeam_channel::unbounded();
    for index in 1..=200 {
        let records = vec![entry(index, vec![1_u8; 150])];
        commands
            .send(LogCommand::Append {
                id: PersistId(index),
                records,
            })
            .unwrap();
    }
    drop(commands);
    run(log, &inbox, |_| ()).unwrap();
    let used: usize = data
        .content()
        .iter()
        .map(|(_, bytes)| {
            bytes
                .chunks(4096)
                .filter(|block| block.iter().any(|b| *b != 0))
                .count()
        })
        .sum();
    assert!(used <= 1 + 11, "{used} blocks for 200 records of 180 bytes");
}

/// A long queue, or one that fills as fast as it is emptied, does not delay writes.
#[test]
fn a_long_queue_is_written_in_turns() {
    let data = DataDir::new();
    let (log, _) = data.open(config()).unwrap();
    let (commands, inbox) = crossbeam_channel::unbounded();
    for index in 1..=3000 {
        let payload = if index == 1 {
            bootstrap(3)
        } else {
            Bytes::new()
        };
        let append = LogCommand::Append {
            id: PersistId(index),
            records: vec![entry(index, payload)],
        };
        commands.send(append).unwrap();
    }
    drop(commands);
    let mut durable = Vec::new();
    run(log, &inbox, |done| match done {
        LogDone::Durable(id) => durable.push(id.0),
        LogDone::Read(_) | LogDone::Removed(_) => {}
    })
    .unwrap();
    assert!(durable[0] < 1500, "{durable:?}");
    assert_eq!(durable.last(), Some(&3000));
}

struct Signal(Sender<()>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        let _ = self.0.send(());
    }
}

/// Runs the log on this thread, until the senders are dropped.
fn run(
    mut log: LogService,
    inbox: &Receiver<LogCommand>,
    mut done: impl FnMut(LogDone),
) -> Result<(), LogStopped> {
    let (signal, woken) = crossbeam_channel::unbounded();
    let waker = Waker::from(Arc::new(Signal(signal)));
    let next = |_: &mut Context<'_>| match inbox.try_recv() {
        Err(TryRecvError::Empty) => Poll::Pending,
        command => Poll::Ready(command.ok()),
    };
    while log
        .poll(&mut Context::from_waker(&waker), next, &mut done)?
        .is_pending()
    {
        let timer = log
            .due()
            .map_or_else(crossbeam_channel::never, crossbeam_channel::at);
        let mut any = Select::new();
        any.recv(inbox);
        any.recv(&woken);
        any.recv(&timer);
        any.ready();
        woken.try_iter().for_each(drop);
    }
    log.end();
    Ok(())
}
