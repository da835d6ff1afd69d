//! Clusters of real `folkmoot` processes on loopback, controlled through the command line, for
//! tests, the demo and benchmarks.
//!
//! [`Cluster`] starts, kills and pauses servers, [`Cli`] runs commands, and [`Process`] is a
//! process in the background. Callers wait for conditions, with a time limit. Failures panic, with
//! the output of the processes. Every process is killed when its handle is dropped.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "failures panic"
)]

mod cli;
mod cluster;
pub mod disks;
pub mod http;
pub mod links;
pub mod monitor;
pub mod network;
mod process;
pub mod projects;
pub mod proxy;
pub mod release;
pub mod valgrind;
pub mod zookeeper;

use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

pub use cli::Cli;
pub use cluster::{Address, Cluster, Status, bug_in, free_ports, server};
pub use process::{Blocked, Process, Ran};
pub use rustix::process::Signal;

/// The time limit for each condition that a caller waits for, generous enough for a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// The time limit for loading all plugins of a server. It compiles one after the other with a low
/// priority, and so gets little of a core beside a build.
pub const LOADING: Duration = Duration::from_secs(600);

/// The bounds of the pause between two checks of a condition. It grows with the wait, because many
/// checks start a process.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// The time limit that [`use_patience`] has set.
static OWN_PATIENCE: OnceLock<Duration> = OnceLock::new();

/// Replaces [`PATIENCE`] in the waits for conditions and processes, for clusters with a large state.
pub fn use_patience(limit: Duration) {
    OWN_PATIENCE.set(limit).expect("only one call");
}

fn patience() -> Duration {
    *OWN_PATIENCE.get().unwrap_or(&PATIENCE)
}

/// Calls `look` repeatedly until it returns a result. Panics after [`PATIENCE`], with the state
/// that `describe` returns.
pub fn wait_until<T>(
    what: &str,
    look: impl FnMut() -> Option<T>,
    describe: impl FnOnce() -> String,
) -> T {
    wait_within(patience(), what, look, describe)
}

fn wait_within<T>(
    limit: Duration,
    what: &str,
    mut look: impl FnMut() -> Option<T>,
    describe: impl FnOnce() -> String,
) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        if began.elapsed() > limit {
            panic!(
                "timed out after {} s waiting for {what}; {}",
                limit.as_secs(),
                describe()
            );
        }
        std::thread::sleep((began.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX));
    }
}

/// The program that [`use_folkmoot`] has set.
static FOLKMOOT: Mutex<Option<PathBuf>> = Mutex::new(None);

/// Runs this `folkmoot` instead of the one next to the current program. The last call counts.
pub fn use_folkmoot(program: &Path) {
    let program = program.canonicalize();
    let program = program.expect("the program `folkmoot` to use");
    *FOLKMOOT.lock().expect("no earlier panic") = Some(program);
}

/// Returns the path of a program of the project.
#[must_use]
pub fn program(name: &str) -> PathBuf {
    if name == "folkmoot"
        && let Some(program) = FOLKMOOT.lock().expect("no earlier panic").as_ref()
    {
        return program.clone();
    }
    let program = profile_directory().join(name);
    assert!(
        program.is_file(),
        "{} does not exist: run `cargo build --workspace --bins` first (`cargo xtask test` does)",
        program.display()
    );
    program
}

/// Returns the path of the component of a guest.
#[must_use]
pub fn guest(name: &str) -> PathBuf {
    let directory = profile_directory()
        .ancestors()
        .map(|directory| directory.join("guests"))
        .find(|directory| directory.is_dir());
    let directory = directory.expect("no guests: run `cargo xtask guests` first");
    let file = directory.join(format!("{name}.wasm"));
    assert!(
        file.is_file(),
        "{} does not exist: run `cargo xtask guests` first",
        file.display()
    );
    file
}

/// Returns the directory in which cargo puts the programs, such as `target/debug`. Test programs are
/// below it, in `build/PACKAGE/HASH/out`.
fn profile_directory() -> PathBuf {
    let this = std::env::current_exe().expect("the path of this program");
    let is_test = this.parent().is_some_and(|parent| parent.ends_with("out"));
    let directory = this.ancestors().nth(if is_test { 5 } else { 1 });
    directory.expect("a program in a directory").to_path_buf()
}
