//! Slow disks for any program that links the C library dynamically, also for a JVM. The program
//! preloads `disks.c`, which delays its durable writes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;

const LIBRARY: &str = "disks.so";

/// The time that a disk adds to durable writes.
#[derive(Clone, Copy, Debug)]
pub struct Delay {
    least_ms: u64,
    most_ms: u64,
    one_in: u64,
}

impl Delay {
    /// No write ends before [`Disks::heal`].
    pub const HANG: Self = Self::lasting(24 * 3_600_000);

    /// Delays each write by the same time.
    #[must_use]
    pub const fn lasting(millis: u64) -> Self {
        Self::between(millis, millis)
    }

    /// Delays each write by a random time.
    #[must_use]
    pub const fn between(least_ms: u64, most_ms: u64) -> Self {
        Self {
            least_ms,
            most_ms,
            one_in: 1,
        }
    }

    /// Delays one write in `one_in`, at regular intervals.
    #[must_use]
    pub const fn spikes(millis: u64, one_in: u64) -> Self {
        Self {
            one_in,
            ..Self::lasting(millis)
        }
    }
}

/// The disks of a cluster, by the ids of their servers.
#[derive(Debug)]
pub struct Disks {
    folder: TempDir,
    slow: Vec<u64>,
}

impl Disks {
    /// Compiles the library with `cc`, below a directory that is not mounted with `noexec`.
    pub fn create_in(directory: &Path) -> Result<Self> {
        let folder = tempfile::tempdir_in(directory)?;
        fs::write(folder.path().join("disks.c"), include_str!("disks.c"))?;
        let compiled = Command::new("cc")
            .args(["-shared", "-fPIC", "-o", LIBRARY, "disks.c", "-ldl"])
            .current_dir(&folder)
            .status()
            .context("slow disks need the C compiler `cc`")?;
        ensure!(compiled.success(), "`cc` cannot compile disks.c");
        Ok(Self {
            folder,
            slow: Vec::new(),
        })
    }

    /// Returns the environment variables with which a server must start.
    #[must_use]
    pub fn environment(&self, server: u64) -> Vec<(&'static str, PathBuf)> {
        vec![
            ("LD_PRELOAD", self.folder.path().join(LIBRARY)),
            ("SLOW_DISK", self.directory(server)),
        ]
    }

    /// Slows a sound disk down.
    pub fn slow_down(&mut self, server: u64, delay: Delay) -> Result<()> {
        let directory = self.directory(server);
        fs::create_dir_all(&directory)?;
        // It is missing if the server has not written.
        let _ = fs::remove_file(directory.join("used"));
        // The server must not read half a file.
        let draft = directory.join("draft");
        let numbers = format!("{} {} {}", delay.least_ms, delay.most_ms, delay.one_in);
        fs::write(&draft, numbers)?;
        fs::rename(draft, directory.join("delay"))?;
        self.slow.push(server);
        Ok(())
    }

    /// Returns whether a server has written to its slow disk. That never happens in a static binary,
    /// which ignores the library.
    #[must_use]
    pub fn are_used(&self) -> bool {
        let is_used = |server: &u64| self.directory(*server).join("used").exists();
        self.slow.iter().any(is_used)
    }

    /// Ends all delays, also those of writes that have begun.
    pub fn heal(&mut self) -> Result<()> {
        for server in std::mem::take(&mut self.slow) {
            let directory = self.directory(server);
            fs::remove_file(directory.join("delay"))?;
        }
        Ok(())
    }

    fn directory(&self, server: u64) -> PathBuf {
        self.folder.path().join(server.to_string())
    }
}
