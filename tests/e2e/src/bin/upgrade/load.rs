//! The clients. A client is a thread that repeats a round of requests, and ends at its first
//! failure, or a command that keeps one session through the whole upgrade.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use folkmoot_client::{Client, ContextChoice, Session};
use folkmoot_e2e::{Cluster, PATIENCE, Process, wait_until};
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::Version;
use crate::http::{self, HttpSession};

/// The rounds that each thread completes between two steps.
const ROUNDS: u64 = 5;
/// A job that records its token. It fails if another job runs under the same lock.
const JOB: &str = "mkdir busy && echo $FOLKMOOT_FENCING_TOKEN >> cluster/tokens && rmdir busy";
/// The timeout of the sessions that last, which is long enough for a busy machine.
const SESSION_SECONDS: &str = "30";

/// The state that the threads share.
#[derive(Default)]
struct Shared {
    /// Each round holds this for reading.
    running: RwLock<()>,
    stopped: AtomicBool,
    failure: OnceLock<String>,
}

struct Worker {
    rounds: Arc<AtomicU64>,
    thread: JoinHandle<()>,
}

impl Worker {
    fn rounds(&self) -> u64 {
        self.rounds.load(Ordering::SeqCst)
    }
}

/// The clients of one version.
struct Clients {
    version: Version,
    writer: Worker,
    adder: Worker,
    locker: Worker,
    watcher: Process,
    holder: Process,
}

pub(crate) struct Load {
    shared: Arc<Shared>,
    clients: Vec<Clients>,
    /// A session of the new library, which nearly always has a write in flight.
    library: Worker,
    http: Arc<Mutex<HttpSession>>,
    http_writer: Worker,
    folder: PathBuf,
}

impl Load {
    pub(crate) fn start(versions: [&Version; 2], cluster: &Cluster) -> Result<Self> {
        let folder = cluster.folder();
        let shared = Arc::new(Shared::default());
        let [old, _] = versions;
        old.ask(&["create", "/writes"])?;
        old.ask(&["create", "/library"])?;
        old.ask(&["create", http::NODE])?;
        let http = Arc::new(Mutex::new(HttpSession::open(cluster)?));
        let clients = versions.map(|version| Clients::start(version, &shared));
        Ok(Self {
            clients: clients.into(),
            library: start_library(&folder, &shared)?,
            http: Arc::clone(&http),
            http_writer: shared.repeat(move |_| locked(&http).round()),
            shared,
            folder,
        })
    }

    fn workers(&self) -> impl Iterator<Item = &Worker> {
        let clients = self.clients.iter();
        let commands = clients.flat_map(|client| [&client.writer, &client.adder, &client.locker]);
        commands.chain([&self.library, &self.http_writer])
    }

    pub(crate) fn requests(&self) -> u64 {
        self.workers().map(Worker::rounds).sum()
    }

    /// Waits until each thread has completed further rounds. Fails if a request has failed.
    pub(crate) fn await_progress(&self) -> Result<()> {
        let goals: Vec<_> = self
            .workers()
            .map(|worker| (worker, worker.rounds() + ROUNDS))
            .collect();
        let reached = || {
            let reached = goals.iter().all(|(worker, goal)| worker.rounds() >= *goal);
            (reached || self.shared.failure.get().is_some()).then_some(())
        };
        wait_until("progress of all clients", reached, String::new);
        self.shared.check()
    }

    /// Returns the errors and notes of the commands that hold a lock throughout.
    pub(crate) fn notes_of_holders(&self) -> String {
        let notes = |of: &Clients| format!("{} holder: {}", of.version.name, of.holder.stderr());
        Vec::from_iter(self.clients.iter().map(notes)).join("\n")
    }

    /// Runs `during` while no request is in flight.
    pub(crate) fn paused<T>(&self, during: impl FnOnce() -> T) -> T {
        let _paused = self.shared.running.write();
        during()
    }

    /// Checks that all servers serve the HTTP session at the same time.
    pub(crate) fn check_http(&self) -> Result<()> {
        self.paused(|| {
            self.shared.check()?;
            locked(&self.http).check_sharing("old")
        })
    }

    /// Stops the clients, and checks that each acknowledged request took effect exactly once.
    pub(crate) fn finish(self) -> Result<String> {
        self.shared.stopped.store(true, Ordering::SeqCst);
        let ended = || {
            self.workers()
                .all(|worker| worker.thread.is_finished())
                .then_some(())
        };
        wait_until("the end of all clients", ended, String::new);
        self.shared.check()?;

        let total = |worker: fn(&Clients) -> &Worker| -> u64 {
            self.clients
                .iter()
                .map(|client| worker(client).rounds())
                .sum()
        };
        let (additions, jobs) = (
            total(|client| &client.adder),
            total(|client| &client.locker),
        );
        let updates = self.library.rounds();
        let http_updates = locked(&self.http).updates();
        let names = self.clients.iter().flat_map(|client| {
            (0..client.writer.rounds()).map(|round| node_name(&client.version, round))
        });
        let mut names: Vec<_> = names.collect();
        names.sort();
        let tokens = fs::read_to_string(self.folder.join("tokens"))?;
        let tokens = tokens.lines().map(str::parse::<u64>);
        let tokens = tokens.collect::<Result<Vec<_>, _>>()?;
        ensure!(
            tokens.len() as u64 == jobs && tokens.is_sorted_by(|one, next| one < next),
            "{jobs} jobs must have ascending tokens, but had {tokens:?}"
        );
        for clients in self.clients {
            let version = &clients.version;
            let listed = version.ask(&["ls", "/writes", "--linearizable"])?.json();
            let listed = listed.get("children").cloned().unwrap_or_default();
            expect_names("/writes", serde_json::from_value(listed)?, &names)?;
            expect(version, &["call", "/counter", "read"], "total", additions)?;
            let node = ["stat", "/library", "--linearizable"];
            expect(version, &node, "version", updates)?;
            let node = ["stat", http::NODE, "--linearizable"];
            expect(version, &node, "version", http_updates)?;
            clients.finish(&names)?;
        }
        Ok(format!(
            "{} nodes, {updates} updates, {http_updates} updates over HTTP, {additions} additions \
             and {jobs} jobs under a lock took effect once each",
            names.len()
        ))
    }
}

impl Shared {
    fn check(&self) -> Result<()> {
        match self.failure.get() {
            Some(failure) => bail!("{failure}"),
            None => Ok(()),
        }
    }

    /// Starts a thread that calls `round` with the numbers from 0.
    fn repeat(
        self: &Arc<Self>,
        mut round: impl FnMut(u64) -> Result<()> + Send + 'static,
    ) -> Worker {
        let rounds = Arc::new(AtomicU64::new(0));
        let (shared, done) = (Arc::clone(self), Arc::clone(&rounds));
        let thread = std::thread::spawn(move || {
            while !shared.stopped.load(Ordering::SeqCst) {
                let _running = shared
                    .running
                    .read()
                    .unwrap_or_else(PoisonError::into_inner);
                if let Err(error) = round(done.load(Ordering::SeqCst)) {
                    shared.failure.get_or_init(|| format!("{error:#}"));
                    return;
                }
                done.fetch_add(1, Ordering::SeqCst);
            }
        });
        Worker { rounds, thread }
    }
}

impl Clients {
    fn start(version: &Version, shared: &Arc<Shared>) -> Self {
        let lasting = |arguments: &[&str]| {
            version.start(&[&["--session-timeout", SESSION_SECONDS], arguments].concat())
        };
        // The zxid is from before the first write, whenever the watch begins.
        let watcher = lasting(&["watch", "/writes", "--children", "--from", "1"]);
        let lock = format!("/locks/{}", version.name);
        let holder = lasting(&["lock", &lock, "--", "sh", "-c", "echo held && read end"]);
        holder.line("the start of the job", |line| line == "held");
        let repeat = |round: fn(&Version, u64) -> Result<_>| {
            let version = version.clone();
            shared.repeat(move |number| round(&version, number).map(drop))
        };
        Self {
            version: version.clone(),
            writer: repeat(|version, round| {
                version.ask(&["create", &format!("/writes/{}", node_name(version, round))])
            }),
            adder: repeat(|version, _| {
                version.ask(&["call", "/counter", "add", r#"{"amount":1}"#])
            }),
            locker: repeat(|version, _| {
                version.ask(&["lock", "/locks/jobs", "--", "sh", "-c", JOB])
            }),
            watcher,
            holder,
        }
    }

    /// Checks that the holder has kept its lock, and that the watch has reported each node once.
    fn finish(mut self, names: &[String]) -> Result<()> {
        if !self.holder.has_ended() {
            self.holder.type_in("\n");
        }
        let holder = self.holder.end();
        ensure!(holder.code == Some(0), "a lock was lost: {holder}");

        let reported = || {
            let lines = self.watcher.lines_after(0);
            let transactions = lines.lines().filter_map(|line| line.parse::<Value>().ok());
            let created = transactions.filter_map(|transaction| {
                let path = transaction.pointer("/changes/0/path")?.as_str()?;
                let name = path.strip_prefix("/writes/")?.to_owned();
                Some((transaction.get("zxid")?.as_u64()?, name))
            });
            Some(created.collect::<Vec<_>>()).filter(|created| created.len() >= names.len())
        };
        let created = wait_until("all events", reported, || self.watcher.stderr());
        let version = self.version.name;
        let ordered = created.is_sorted_by(|(one, _), (next, _)| one < next);
        ensure!(ordered, "the {version} watch is out of order: {created:?}");
        let created = created.into_iter().map(|(_, name)| name).collect();
        expect_names(&format!("the {version} watch"), created, names)
    }
}

fn locked(session: &Mutex<HttpSession>) -> MutexGuard<'_, HttpSession> {
    session.lock().unwrap_or_else(PoisonError::into_inner)
}

fn node_name(version: &Version, round: u64) -> String {
    format!("{}-{round}", version.name)
}

/// Checks that `found` contains each of the sorted `names` once, and nothing else.
fn expect_names(what: &str, mut found: Vec<String>, names: &[String]) -> Result<()> {
    found.sort();
    let is_missing = |name: &&String| found.binary_search(name).is_err();
    let missing: Vec<_> = names.iter().filter(is_missing).collect();
    let (count, acknowledged) = (found.len(), names.len());
    ensure!(
        found == names,
        "{what} has {count} nodes for {acknowledged} acknowledged writes, and lacks {missing:?}"
    );
    Ok(())
}

/// Checks a key in the output of a command.
fn expect(version: &Version, command: &[&str], key: &str, value: impl Into<Value>) -> Result<()> {
    let (ran, value) = (version.ask(command)?, value.into());
    let found = ran.json();
    ensure!(
        found.get(key) == Some(&value),
        "{key} must be {value}: {ran}"
    );
    Ok(())
}

/// Opens a session of the new library. It sends heartbeats only while its runtime blocks a thread.
pub(crate) fn connect(folder: &Path) -> Result<(Runtime, Session)> {
    let choice = ContextChoice {
        context: Some(folder.join("context.toml")),
        ..ContextChoice::default()
    };
    let config = choice.resolve()?.session_timeout(2 * PATIENCE);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let session = runtime.block_on(async {
        let client = Client::connect(config.request_timeout(Duration::from_secs(30))).await?;
        client.open_session().await
    })?;
    Ok((runtime, session))
}

/// Starts a thread that updates one node. Each update expects the version of the one before, so
/// that it fails after a lost or repeated write.
fn start_library(folder: &Path, shared: &Arc<Shared>) -> Result<Worker> {
    let (runtime, session) = connect(folder)?;
    Ok(shared.repeat(move |round| {
        let update = session.set("/library", round.to_string(), Some(round));
        runtime.block_on(update).context("an update failed")?;
        Ok(())
    }))
}
