//! Reads the counter of a process that runs under callgrind.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use folkmoot_e2e::valgrind::under_valgrind;

/// The instructions that a process has executed in some time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Count {
    pub(super) instructions: f64,
    pub(super) seconds: f64,
}

impl Count {
    /// Returns the instructions without those of an equally long idle time, such as those of heartbeats.
    /// Otherwise, an operation would seem dearer on a slower machine.
    pub(super) fn beyond(self, idle: Self) -> f64 {
        (self.instructions - idle.instructions / idle.seconds * self.seconds).max(0.0)
    }
}

/// The loop of the threads that carry a server's requests. Other threads have rare and large tasks, such as
/// the check of certificates, which only some counts would include.
pub(super) const STAGES: &str = "*folkmoot_stages::pool::Pool*::run";

/// jemalloc trims a thread's cache at most every 10 ms. Under valgrind, that would be once for each operation
/// instead of once for dozens.
const NO_COLLECTIONS: &str = "tcache_gc_incr_bytes:1099511627776";

/// Returns a command that runs another one under callgrind, which writes its profiles to a directory. With
/// `function`, only the work within that counts.
pub(super) fn counted(plain: &Command, directory: &Path, function: Option<&str>) -> Command {
    let output = format!("--callgrind-out-file={}/%p", directory.display());
    // Without fair turns, a busy thread could keep the one with the heartbeats from running.
    let mut options = vec!["--tool=callgrind", "--fair-sched=yes", &output];
    let only = function.map(|function| format!("--toggle-collect={function}"));
    options.extend(only.as_deref());
    let mut command = under_valgrind(&options, plain);
    command.env("_RJEM_MALLOC_CONF", NO_COLLECTIONS);
    command
}

/// The counter of a process that [`counted`] has started.
pub(super) struct Counter {
    process: u32,
    directory: PathBuf,
    profiles: u32,
    since: Instant,
}

impl Counter {
    pub(super) fn new(process: u32, directory: &Path) -> Self {
        Self {
            process,
            directory: directory.to_owned(),
            profiles: 0,
            since: Instant::now(),
        }
    }

    pub(super) fn reset(&mut self) -> Result<()> {
        self.order("zero")?;
        self.since = Instant::now();
        Ok(())
    }

    /// Returns the count since the reset.
    pub(super) fn read(&self) -> Result<Count> {
        let seconds = self.since.elapsed().as_secs_f64();
        let status = self.order("status internal")?;
        Ok(Count {
            instructions: total(&status).context("callgrind's status has no counts")?,
            seconds,
        })
    }

    /// Writes the profile since the reset to `file`. This can stop a leader for long enough to cause an
    /// election, so read all counts first.
    pub(super) fn save(&mut self, file: &Path) -> Result<()> {
        self.order("dump")?;
        self.profiles += 1;
        let name = format!("{}.{}", self.process, self.profiles);
        Ok(fs::rename(self.directory.join(name), file)?)
    }

    fn order(&self, order: &str) -> Result<String> {
        let process = format!("--pid={}", self.process);
        let output = Command::new("vgdb").args([&process, order]).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`vgdb {order}` failed: {error}");
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// Adds up the lines `events-THREAD: COUNT`. Those with `events-THREAD-FRAME` repeat parts of them.
fn total(status: &str) -> Option<f64> {
    let of_thread = |line: &str| {
        let (thread, count) = line.strip_prefix("events-")?.split_once(':')?;
        thread.parse::<u32>().ok()?;
        count.trim().parse::<f64>().ok()
    };
    let counts = status.lines().filter_map(of_thread);
    counts.reduce(|sum, count| sum + count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slower_machine_counts_the_same() {
        let count = |instructions, seconds| Count {
            instructions,
            seconds,
        };
        let idle = count(300.0, 3.0);
        let beyond = [count(5200.0, 2.0), count(5800.0, 8.0)].map(|busy| busy.beyond(idle));
        assert_eq!(beyond, [5000.0; 2]);
    }

    #[test]
    fn the_total_counts_each_thread_once() {
        let head = "instrumentation: on\nevents: Ir\nthreads: 1 2\n";
        assert_eq!(total(head), None);
        let threads = "events-1: 70\nframes-1: 1\nevents-1-0: 60\nevents-2: 5\n";
        assert_eq!(total(&format!("{head}{threads}")), Some(75.0));
    }
}
