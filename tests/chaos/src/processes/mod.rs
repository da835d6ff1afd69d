//! A process for each language, on a host of its own. The processes compete with the other clients for
//! the locks, and own the partitions of one map.

mod adapter;
mod map;
mod worker;

use std::os::unix::fs::symlink;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use folkmoot_client::{Client, ClientConfig};
use folkmoot_e2e::network::{Host, enter};
use folkmoot_e2e::{Cluster, LOADING, wait_until};
use folkmoot_sim::Dice;

pub(crate) use self::adapter::Launcher;
pub(crate) use self::map::{PARTITIONS, partition_name};
use crate::clients::lock;
use crate::record::Record;

/// Some sessions expire during faults. It is longer than that of the other clients, because a new
/// process on a busy machine can be slow for seconds, and each expiry starts a new one.
pub(crate) const PROCESS_TIMEOUT: Duration = Duration::from_secs(6);
const FIRST_HOST: u8 = 31;
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Returns the hosts of this number of processes.
pub(crate) fn hosts(processes: usize) -> Vec<Host> {
    (FIRST_HOST..).take(processes).map(Host).collect()
}

/// All processes of a run.
pub(crate) struct Processes {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Result<()>>>,
}

struct Shared {
    record: Arc<Mutex<Record>>,
    /// The addresses of the present servers.
    endpoints: Mutex<String>,
    is_ending: AtomicBool,
    each: Vec<Mutex<State>>,
}

/// The state of one language, across its processes.
#[derive(Clone, Debug, Default)]
struct State {
    language: String,
    /// Its id in the group, while it can take a partition.
    member: Option<String>,
    /// Whether a pause is due or in progress.
    must_pause: bool,
    processes: u64,
    /// The pauses in which it has lost a lock and a partition.
    pauses: u64,
    /// The guarded writes that have succeeded, after it had confirmed their lock or partition.
    lock_writes: u64,
    partition_writes: u64,
    /// The writes that the cluster has refused for their guards.
    fenced_writes: u64,
    last_error: String,
}

impl State {
    fn is_rust(&self) -> bool {
        self.language == "rust"
    }

    /// Returns whether no write has shown yet that the language sends its guards. In Rust, a release
    /// consumes the grant.
    fn lacks_fenced_write(&self) -> bool {
        self.fenced_writes == 0 && !self.is_rust()
    }

    fn has_worked_since(&self, earlier: &Self) -> bool {
        self.lock_writes > earlier.lock_writes && self.partition_writes > earlier.partition_writes
    }
}

impl Shared {
    fn is_ending(&self) -> bool {
        self.is_ending.load(Ordering::SeqCst)
    }

    fn states(&self) -> Vec<State> {
        self.each.iter().map(|state| lock(state).clone()).collect()
    }

    fn members(&self) -> Vec<String> {
        let states = self.states().into_iter();
        states.filter_map(|state| state.member).collect()
    }
}

impl Processes {
    /// Creates the map, and starts the processes. They get ready while the first fault begins.
    pub(crate) fn start(
        launchers: &[Launcher],
        cluster: &Cluster,
        config: ClientConfig,
        record: Arc<Mutex<Record>>,
        seed: u64,
    ) -> Result<Self> {
        symlink(cluster.folder(), adapter::CERTIFICATES)?;
        let runtime = crate::runtime()?;
        runtime.block_on(map::create(config.clone()))?;
        let operator = runtime.block_on(Client::connect(config))?;
        let states = launchers.iter().map(|launcher| State {
            language: launcher.language.clone(),
            ..State::default()
        });
        let shared = Arc::new(Shared {
            record,
            endpoints: Mutex::new(endpoints(cluster)),
            is_ending: AtomicBool::new(false),
            each: states.map(Mutex::new).collect(),
        });
        let mut threads = Vec::new();
        for (number, host) in hosts(launchers.len()).into_iter().enumerate() {
            let (shared, launcher) = (Arc::clone(&shared), launchers[number].clone());
            let dice = Dice::new(seed, &launcher.language);
            threads.push(std::thread::spawn(move || {
                enter(host)?;
                worker::run(&launcher, &shared, &shared.each[number], dice)
                    .with_context(|| format!("the process of {} has failed", launcher.language))
            }));
        }
        let for_operator = Arc::clone(&shared);
        threads.push(std::thread::spawn(move || {
            runtime.block_on(map::rotate(operator, &for_operator));
            Ok(())
        }));
        Ok(Self { shared, threads })
    }

    pub(crate) fn hosts(&self) -> Vec<Host> {
        hosts(self.shared.each.len())
    }

    /// Lets new processes take over, which have the addresses of the present servers.
    pub(crate) fn follow_servers(&self, cluster: &Cluster) {
        *lock(&self.shared.endpoints) = endpoints(cluster);
    }

    /// Stops each process as soon as it holds a lock and a partition, until others have taken both.
    pub(crate) fn pause(&self) {
        self.pause_if(|_| true);
    }

    /// Does the same to the languages that have had no pause, because a run can end before that fault.
    pub(crate) fn pause_at_least_once(&self) {
        self.pause_if(|state| state.pauses == 0);
    }

    fn pause_if(&self, is_chosen: impl Fn(&State) -> bool) {
        for state in &self.shared.each {
            let mut state = lock(state);
            // The Rust process runs on, to take the partitions of the others.
            state.must_pause |= !state.is_rust() && is_chosen(&state);
        }
    }

    /// Waits until all pauses are over, and each language has written under a lock and a partition once
    /// more. Then ends the processes, and returns a table of their work.
    pub(crate) fn end(self) -> Result<Table> {
        let Self { shared, threads } = self;
        let (before, began) = (shared.states(), Instant::now());
        let late = || {
            let pairs = shared.states().into_iter().zip(&before);
            let late = pairs.filter(|(now, before)| {
                now.must_pause || now.lacks_fenced_write() || !now.has_worked_since(before)
            });
            Vec::from_iter(late.map(|(now, _)| now))
        };
        let has_failed = || threads.iter().any(JoinHandle::is_finished);
        while !late().is_empty() && !has_failed() {
            // A restarted server can still be loading the plugin of the locks.
            ensure!(
                began.elapsed() < LOADING,
                "some processes get no lock or no partition after the faults: {:#?}",
                late()
            );
            std::thread::sleep(LOOK_EVERY);
        }
        shared.is_ending.store(true, Ordering::SeqCst);
        let have_ended = || threads.iter().all(JoinHandle::is_finished).then_some(());
        wait_until("the end of the processes", have_ended, || {
            format!("{:#?}", shared.states())
        });
        for thread in threads {
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        Ok(table(shared.states()))
    }
}

fn endpoints(cluster: &Cluster) -> String {
    let servers = cluster.running().into_iter();
    Vec::from_iter(servers.map(|id| cluster.endpoint(id))).join(",")
}

fn table(states: Vec<State>) -> Table {
    let mut table = Table::new();
    table.load_style(UTF8_FULL_CONDENSED).set_header([
        "language",
        "processes",
        "pauses",
        "writes with a lock",
        "with a partition",
        "fenced",
    ]);
    for state in states {
        let counts = [
            state.processes,
            state.pauses,
            state.lock_writes,
            state.partition_writes,
            state.fenced_writes,
        ];
        let counts = counts.map(|count| count.to_string());
        table.add_row([state.language].into_iter().chain(counts));
    }
    table
}
