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

    /// Returns the count since the reset, and moves its profile to `file`.
    pub(super) fn read(&mut self, file: &Path) -> Result<Count> {
        let seconds = self.since.elapsed().as_secs_f64();
        self.order("dump")?;
        self.profiles += 1;
        let name = format!("{}.{}", self.process, self.profiles);
        fs::rename(self.directory.join(name), file)?;
        let instructions = total(&fs::read_to_string(file)?);
        Ok(Count {
            instructions: instructions.context("callgrind's profile has no total")?,
            seconds,
        })
    }

    fn order(&self, order: &str) -> Result<()> {
        let process = format!("--pid={}", self.process);
        let output = Command::new("vgdb").args([&process, order]).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`vgdb {order}` failed: {error}");
        Ok(())
    }
}

fn total(profile: &str) -> Option<f64> {
    let mut lines = profile.lines().rev();
    let total = lines.find_map(|line| line.strip_prefix("totals:"))?;
    total.trim().parse().ok()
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
    fn an_unfinished_profile_has_no_total() {
        let unfinished = "events: Ir\nsummary: 70\n\nfn=(1) main\n0 70\n";
        assert_eq!(total(unfinished), None);
        assert_eq!(total(&format!("{unfinished}\ntotals: 70\n")), Some(70.0));
    }
}
