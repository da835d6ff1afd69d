//! The resources that local processes use, and the disk on its own.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use procfs_core::FromRead as _;
use procfs_core::process::{Io, Stat, Status};

use crate::Measured;

/// The resources that processes have used. Those of a process that has exited are 0.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// User and system time, in seconds.
    pub cpu: f64,
    /// Bytes written to the disk.
    pub written: u64,
    /// Current resident memory in bytes.
    pub resident: u64,
}

impl Usage {
    /// Returns the sum of the processes since they started.
    pub fn of(processes: &[u32]) -> Self {
        let mut sum = Self::default();
        for id in processes {
            let file = |name| format!("/proc/{id}/{name}");
            let ticks = Stat::from_file(file("stat")).map_or(0, |stat| stat.utime + stat.stime);
            let status = Status::from_file(file("status")).ok();
            sum.cpu += seconds(ticks);
            sum.written += Io::from_file(file("io")).map_or(0, |io| io.write_bytes);
            sum.resident += status.and_then(|status| status.vmrss).unwrap_or(0) * 1024;
        }
        sum
    }

    /// Returns the time and the writes since an earlier usage, and the current memory.
    #[must_use]
    pub fn since(self, before: Self) -> Self {
        Self {
            cpu: (self.cpu - before.cpu).max(0.0),
            written: self.written.saturating_sub(before.written),
            resident: self.resident,
        }
    }
}

/// Converts a processor time of `/proc`.
pub fn seconds(ticks: u64) -> f64 {
    ticks as f64 / rustix::param::clock_ticks_per_second() as f64
}

/// Measures appends of 4 KiB to a growing file in `directory`, each with a call of `fdatasync`.
pub fn disk(directory: &Path, duration: Duration) -> std::io::Result<Measured> {
    let path = directory.join(format!("folkmoot-bench-{}", std::process::id()));
    let mut file = File::create_new(&path)?;
    let measured = append_and_sync(&mut file, duration);
    std::fs::remove_file(&path)?;
    measured
}

fn append_and_sync(file: &mut File, duration: Duration) -> std::io::Result<Measured> {
    let block = [0x5a; 4096];
    file.write_all(&block)?;
    file.sync_all()?;
    let (mut measured, began) = (Measured::default(), Instant::now());
    while began.elapsed() < duration {
        let at = Instant::now();
        file.write_all(&block)?;
        file.sync_data()?;
        measured.succeeded(at.elapsed());
    }
    Ok(measured.end())
}
