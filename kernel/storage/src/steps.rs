//! Early syncs of large files. The log's writes wait behind a sync on the same disk, so each one
//! must be small.

use std::io;
use std::time::{Duration, Instant};

/// The bytes between two syncs on a fast disk.
pub(crate) const STEP_BYTES: usize = 1024 * 1024;
/// The time that syncs may take for each [`STEP_BYTES`]. A slower sync lengthens the next step in
/// proportion, or a disk with slow syncs would take many times longer for a file.
const STEP_TIME: Duration = Duration::from_millis(10);
/// The longest step, in [`STEP_BYTES`]. On a disk with little bandwidth, a longer step makes the next
/// sync slower, so steps would grow without end.
const STEPS_MAX: usize = 8;

/// The schedule of a file's early syncs. The writer still syncs the file at its end.
pub(crate) struct SyncSteps {
    /// Bytes until the next sync.
    left: usize,
}

impl SyncSteps {
    pub(crate) const fn new() -> Self {
        Self { left: STEP_BYTES }
    }

    /// Counts bytes that are about to be written, and calls `sync` if the earlier ones fill a step.
    /// An error must fail the whole file, because a later sync need not repeat it (rule R22).
    pub(crate) fn before_write(
        &mut self,
        bytes: usize,
        sync: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        if self.left == 0 {
            let began = Instant::now();
            sync()?;
            self.left = step_after(began.elapsed());
        }
        self.left = self.left.saturating_sub(bytes);
        Ok(())
    }

    /// Counts bytes that another thread has written, and calls `sync` if they complete a step.
    pub(crate) fn after_write(
        &mut self,
        bytes: usize,
        sync: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        self.left = self.left.saturating_sub(bytes);
        self.before_write(0, sync)
    }
}

fn step_after(sync: Duration) -> usize {
    let steps = usize::try_from(sync.as_millis() / STEP_TIME.as_millis()).unwrap_or(usize::MAX);
    STEP_BYTES * steps.clamp(1, STEPS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r22_a_failed_early_sync_fails_the_write() {
        let mut steps = SyncSteps::new();
        let mut write = |bytes| steps.before_write(bytes, || Err(io::Error::other("broken")));
        write(STEP_BYTES - 1).expect("no sync yet");
        write(1).expect("no sync yet");
        write(1).expect_err("a step is full");
    }

    #[test]
    fn a_slow_disk_gets_fewer_syncs() {
        assert_eq!(step_after(Duration::ZERO), STEP_BYTES);
        assert_eq!(step_after(Duration::MAX), STEPS_MAX * STEP_BYTES);
        let (mut steps, mut syncs) = (SyncSteps::new(), 0);
        for _ in 0..5 {
            let sync = || {
                syncs += 1;
                std::thread::sleep(4 * STEP_TIME);
                Ok(())
            };
            steps.before_write(STEP_BYTES, sync).expect("synced");
        }
        assert_eq!(syncs, 1);
    }
}
