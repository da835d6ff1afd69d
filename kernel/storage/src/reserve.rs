//! Disk space that is reserved for essential files.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use crate::disk::{allocate, write_zeros};
use crate::steps::SyncSteps;

/// A file that only occupies space. Without it, a full disk would stay full: there would be no
/// space for the checkpoint that frees log segments, nor for the copy of the last segment that the
/// next start writes.
#[derive(Debug)]
pub struct Reserve {
    path: PathBuf,
    bytes: u64,
    whole: bool,
}

impl Reserve {
    /// Returns a reserve of `bytes` at `path`. Releases the space that an earlier process reserved,
    /// because the start may need it.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be removed.
    pub fn released(path: &Path, bytes: u64) -> io::Result<Self> {
        let mut reserve = Self {
            path: path.to_owned(),
            bytes,
            whole: true,
        };
        reserve.release()?;
        Ok(reserve)
    }

    /// Returns the size of the reserve.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns whether the space is reserved at present.
    #[must_use]
    pub const fn is_whole(&self) -> bool {
        self.whole
    }

    /// Releases the space, for files that need it now.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be removed.
    pub fn release(&mut self) -> io::Result<()> {
        self.whole = false;
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Reserves the space again.
    ///
    /// # Errors
    ///
    /// Fails if the disk does not have the space. Nothing is reserved then.
    pub fn restore(&mut self) -> io::Result<()> {
        if self.whole {
            return Ok(());
        }
        let created = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&self.path);
        let taken = created.and_then(|file| match allocate(&file, self.bytes)? {
            true => Ok(()),
            false => write_zeros(&file, self.bytes, Some(SyncSteps::new()))
                .and_then(|()| file.sync_all()),
        });
        if let Err(error) = taken {
            self.release()?;
            return Err(error);
        }
        self.whole = true;
        Ok(())
    }
}
