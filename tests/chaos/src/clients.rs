//! The clients: threads on hosts of their own, which write registers, add to a counter, compete for
//! locks and watch all of it.

mod registers;

use std::cell::Cell;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Result;
use folkmoot_client::{
    Client, ClientConfig, Counter, Lock, Session, SessionState, Watch, WatchError, WatchOptions,
    Zxid,
};
use folkmoot_e2e::network::{Host, enter};
use folkmoot_e2e::wait_until;
use folkmoot_sim::Dice;

use crate::processes::{PARTITIONS, partition_name};
use crate::record::{GUARDED, Record, Watched};

pub(crate) const REGISTERS: usize = 10;
/// The last two registers, which change only together. The second gets the value after that of the first.
pub(crate) const TWINS: [usize; 2] = [REGISTERS - 2, REGISTERS - 1];
pub(crate) const LOCKS: u64 = 3;
/// All nodes that the clients write are below this one.
pub(crate) const ROOT: &str = "/chaos";
pub(crate) const COUNTER: &str = "/counter";

/// A short timeout, so that some sessions expire during faults.
pub(crate) const SESSION_TIMEOUT: Duration = Duration::from_secs(3);
/// Shorter than some faults, so that the outcome of some requests stays unknown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause between two requests under full load, and before a task retries a failed one.
pub(crate) const PAUSE: Duration = Duration::from_millis(10);

/// The work of each client.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    /// The pause between two requests of a task.
    pub(crate) pause: Duration,
    /// Whether it also uses the counter and the locks.
    pub(crate) with_recipes: bool,
}

impl Load {
    pub(crate) const FULL: Self = Self {
        pause: PAUSE,
        with_recipes: true,
    };
}

/// All clients of a run.
pub(crate) struct Clients {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Result<()>>>,
}

struct Shared {
    record: Arc<Mutex<Record>>,
    /// A [`Phase`].
    phase: AtomicU8,
    each: Vec<State>,
    /// The last value that was written to a register. Each value is written only once.
    value: AtomicU64,
    trouble: Mutex<Trouble>,
}

/// The disturbances that the clients have noticed.
#[derive(Debug, Default)]
pub(crate) struct Trouble {
    /// The errors of requests, and the ends of sessions.
    pub(crate) failures: Vec<String>,
    /// The longest time between two replies to the same client.
    pub(crate) longest_pause: Duration,
}

/// The state of one client.
struct State {
    /// The time in milliseconds for which the client must stop, as if its process were paused.
    pause: AtomicU64,
    /// The number of its requests that succeeded.
    replies: AtomicU64,
    /// The time of its last reply.
    replied_at: Mutex<Instant>,
    /// Whether it has replies to all of its writes.
    is_idle: AtomicBool,
    /// What its watch has reported.
    watched: Mutex<Watched>,
}

impl State {
    fn new() -> Self {
        let versions = nodes().into_iter().map(|path| (path, 0));
        Self {
            pause: AtomicU64::new(0),
            replies: AtomicU64::new(0),
            replied_at: Mutex::new(Instant::now()),
            is_idle: AtomicBool::new(false),
            watched: Mutex::new(Watched::from_versions(Zxid::ZERO, versions.collect())),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
enum Phase {
    Run,
    /// The clients stop writing, and continue to watch.
    OnlyWatch,
    End,
}

/// Returns the path of a register.
pub(crate) fn register(number: usize) -> String {
    format!("{ROOT}/register-{number}")
}

/// Returns the path of a large node between the twins. A read of all registers thus has them on different
/// pages.
pub(crate) fn padding() -> String {
    format!("{}-padding", register(TWINS[0]))
}

/// Returns the path of the node that is written with a lock or a partition.
pub(crate) fn guarded(resource: &str) -> String {
    format!("{ROOT}/{GUARDED}-{resource}")
}

/// Returns the paths of all nodes that clients write.
pub(crate) fn nodes() -> Vec<String> {
    let registers = (0..REGISTERS).map(register);
    let locks = (0..LOCKS).map(|lock| lock.to_string());
    let resources = locks.chain((0..PARTITIONS).map(partition_name));
    registers
        .chain(resources.map(|name| guarded(&name)))
        .collect()
}

impl Clients {
    /// Starts a client on each host. All nodes already exist as of `created`.
    pub(crate) fn start(
        config: &ClientConfig,
        hosts: &[Host],
        created: Zxid,
        seed: u64,
        load: Load,
    ) -> Self {
        let mut config = config.clone().session_timeout(SESSION_TIMEOUT);
        config.request_timeout = Some(REQUEST_TIMEOUT);
        let shared = Arc::new(Shared {
            record: Arc::new(Mutex::new(Record::new(REGISTERS))),
            phase: AtomicU8::new(Phase::Run as u8),
            each: hosts.iter().map(|_| State::new()).collect(),
            value: AtomicU64::new(0),
            trouble: Mutex::default(),
        });
        let threads = hosts.iter().enumerate().map(|(number, host)| {
            let worker = Worker {
                shared: Arc::clone(&shared),
                number,
                created,
                load,
            };
            let (host, config) = (*host, config.clone());
            let dice = Dice::new(seed, &format!("client {number}"));
            std::thread::spawn(move || {
                enter(host)?;
                crate::runtime()?.block_on(worker.run(config, dice))
            })
        });
        Self {
            threads: threads.collect(),
            shared,
        }
    }

    pub(crate) fn record(&self) -> MutexGuard<'_, Record> {
        self.shared.record()
    }

    /// Returns the record for further clients, which must drop it before [`Clients::end`].
    pub(crate) fn share_record(&self) -> Arc<Mutex<Record>> {
        Arc::clone(&self.shared.record)
    }

    /// Returns the disturbances since the last call.
    pub(crate) fn take_trouble(&self) -> Trouble {
        std::mem::take(&mut lock(&self.shared.trouble))
    }

    /// Stops a client for a time, as if its process were paused.
    pub(crate) fn pause(&self, client: usize, time: Duration) {
        let millis = u64::try_from(time.as_millis()).expect("a short pause");
        self.shared.each[client]
            .pause
            .store(millis, Ordering::Relaxed);
    }

    /// Waits until every client has received replies to new requests.
    pub(crate) fn wait_for_progress(&self) {
        let replies = || -> Vec<u64> {
            let each = self.shared.each.iter();
            each.map(|one| one.replies.load(Ordering::Relaxed))
                .collect()
        };
        let before = replies();
        let progress = || {
            let pairs = before.iter().zip(replies());
            pairs
                .into_iter()
                .all(|(before, now)| now > before + 10)
                .then_some(())
        };
        wait_until("replies to every client", progress, || {
            format!("{before:?} before, {:?} now", replies())
        });
    }

    /// Waits until all clients have stopped writing. Their watches continue.
    pub(crate) fn stop_writing(&self) {
        self.shared.enter(Phase::OnlyWatch);
        let each = &self.shared.each;
        let idle = || each.iter().all(|one| one.is_idle.load(Ordering::SeqCst));
        wait_until("the last replies", || idle().then_some(()), String::new);
    }

    /// Waits until the watch of every client has reported the last change of each node.
    pub(crate) fn wait_for_watches(&self, versions: &[(String, u64)]) {
        let missing = || -> Vec<String> {
            let each = self.shared.each.iter().enumerate();
            let missing = each.flat_map(|(client, one)| {
                let watched = lock(&one.watched);
                let missing = versions.iter().filter_map(|(path, version)| {
                    let seen = watched.versions.get(path).copied().unwrap_or(0);
                    (seen != *version).then(|| {
                        format!("client {client}: version {seen} of {path} instead of {version}")
                    })
                });
                missing.collect::<Vec<_>>()
            });
            missing.collect()
        };
        let complete = || missing().is_empty().then_some(());
        wait_until("all changes at every watch", complete, || {
            missing().join(", ")
        });
    }

    /// Ends all clients, and returns what they have recorded.
    pub(crate) fn end(self) -> Result<Record> {
        self.shared.enter(Phase::End);
        for thread in self.threads {
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        let shared = Arc::into_inner(self.shared).expect("all clients have ended");
        let record = Arc::into_inner(shared.record).expect("all processes have ended");
        let record = record.into_inner();
        Ok(record.unwrap_or_else(PoisonError::into_inner))
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    fn record(&self) -> MutexGuard<'_, Record> {
        lock(&self.record)
    }

    fn enter(&self, phase: Phase) {
        self.phase.store(phase as u8, Ordering::SeqCst);
    }

    fn is_before(&self, phase: Phase) -> bool {
        self.phase.load(Ordering::SeqCst) < phase as u8
    }
}

struct Worker {
    shared: Arc<Shared>,
    number: usize,
    /// The zxid after which the watches begin.
    created: Zxid,
    load: Load,
}

impl Worker {
    async fn run(&self, config: ClientConfig, mut dice: Dice) -> Result<()> {
        let mut position = self.created;
        while self.shared.is_before(Phase::End) {
            let Ok(client) = Client::connect(config.clone()).await else {
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            while self.shared.is_before(Phase::End) {
                let Ok(session) = client.open_session().await else {
                    tokio::time::sleep(PAUSE).await;
                    continue;
                };
                let mut second = Dice::new(dice.bits(), "locks");
                let write = async {
                    self.state().is_idle.store(false, Ordering::SeqCst);
                    tokio::join!(
                        self.use_registers(&session, &mut dice),
                        self.count(&session),
                        self.use_locks(&session, &mut second),
                        self.pause(&session),
                    );
                    self.state().is_idle.store(true, Ordering::SeqCst);
                };
                tokio::join!(write, self.watch(&session, &mut position));
                if matches!(session.state(), SessionState::Ended { .. }) {
                    self.failed("a session has ended");
                }
                // The session may have expired.
                let _ = session.close().await;
            }
            client.close().await;
        }
        Ok(())
    }

    /// Returns whether the tasks of a session continue.
    fn continues(&self, session: &Session, until: Phase) -> bool {
        self.shared.is_before(until) && !matches!(session.state(), SessionState::Ended { .. })
    }

    fn state(&self) -> &State {
        &self.shared.each[self.number]
    }

    fn replied(&self) {
        let before = std::mem::replace(&mut *lock(&self.state().replied_at), Instant::now());
        let mut trouble = lock(&self.shared.trouble);
        trouble.longest_pause = trouble.longest_pause.max(before.elapsed());
        self.state().replies.fetch_add(1, Ordering::Relaxed);
    }

    fn failed(&self, error: impl Display) {
        let failure = format!("client {}: {error}", self.number);
        lock(&self.shared.trouble).failures.push(failure);
    }

    /// Records the error of a request.
    fn noted<T, E: Display>(&self, result: Result<T, E>) -> Result<T, E> {
        result.inspect_err(|error| self.failed(error))
    }

    async fn count(&self, session: &Session) {
        let counter = Counter::new(session, COUNTER);
        while self.load.with_recipes && self.continues(session, Phase::OnlyWatch) {
            let sent = self.shared.record().now();
            match self.noted(counter.add(1).await) {
                Ok(sum) => {
                    self.shared.record().added(sent, Some(sum));
                    self.replied();
                }
                Err(error) if error.outcome_is_unknown() => {
                    self.shared.record().added(sent, None);
                }
                // The addition had no effect.
                Err(_) => {}
            }
            tokio::time::sleep(self.load.pause).await;
        }
    }

    async fn use_locks(&self, session: &Session, dice: &mut Dice) {
        while self.load.with_recipes && self.continues(session, Phase::OnlyWatch) {
            let name = dice.below(LOCKS).to_string();
            if let Ok(guard) = self.noted(Lock::new(session, "/locks", &name).acquire().await) {
                let received = self.shared.record().replied();
                self.replied();
                let token = guard.token();
                let until = Cell::new(None);
                // The client relies on the lock until its lease has expired, even if the cluster
                // does not answer its writes.
                let rely = async {
                    loop {
                        let now = self.shared.record().now();
                        if matches!(
                            session.state(),
                            SessionState::Active | SessionState::Jeopardy
                        ) {
                            until.set(Some(now));
                        }
                        tokio::time::sleep(PAUSE).await;
                    }
                };
                let write = async {
                    for _ in 0..3 {
                        // A write with a lock that was lost is refused. The watches show whether it
                        // was.
                        let value = token.0.to_string();
                        let _ = self.noted(guard.session().set(&guarded(&name), value, None).await);
                    }
                };
                tokio::select! {
                    () = write => {}
                    () = rely => {}
                }
                if let Some(until) = until.get() {
                    self.shared
                        .record()
                        .holders
                        .held(&name, token, received, until);
                }
                // An error means that the lock was lost.
                let _ = self.noted(guard.release().await);
            }
            tokio::time::sleep(self.load.pause).await;
        }
    }

    /// Watches all nodes. After the end of a session, the next one continues from `position`.
    async fn watch(&self, session: &Session, position: &mut Zxid) {
        while self.continues(session, Phase::End) {
            let options = WatchOptions::recursive(ROOT).with_data();
            match session.watch(options.clone().from(*position)).await {
                Ok(watch) => self.follow(session, watch, position).await,
                Err(WatchError::Compacted { .. }) => {
                    if let Ok((snapshot, watch)) = session.watch_and_read(options).await {
                        let nodes = snapshot.nodes.iter();
                        let versions = nodes.map(|node| (node.path.clone(), node.stat.version));
                        *lock(&self.state().watched) =
                            Watched::from_versions(snapshot.zxid, versions.collect());
                        *position = snapshot.zxid;
                        self.follow(session, watch, position).await;
                    }
                }
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    async fn follow(&self, session: &Session, mut watch: Watch, position: &mut Zxid) {
        while self.continues(session, Phase::End) {
            // Look at the phase now and then, because no change may come.
            let next = tokio::time::timeout(PAUSE * 10, watch.next()).await;
            match next {
                Err(_) => {}
                Ok(Some(Ok(transaction))) => {
                    let mut watched = lock(&self.state().watched);
                    let mut record = self.shared.record();
                    record.reported(&mut watched, transaction.zxid, transaction.changes);
                }
                Ok(_) => break,
            }
            *position = watch.position();
        }
    }

    /// Blocks this thread when the run asks for it: the client library stands still, too.
    async fn pause(&self, session: &Session) {
        while self.continues(session, Phase::OnlyWatch) {
            let millis = self.state().pause.swap(0, Ordering::Relaxed);
            std::thread::sleep(Duration::from_millis(millis));
            tokio::time::sleep(self.load.pause).await;
        }
    }
}

/// Parses the value of a node.
pub(crate) fn value(data: &[u8]) -> u64 {
    let text = std::str::from_utf8(data).expect("a number");
    text.parse().expect("a number")
}
