//! Files with the data of a cluster, outside its data directories. They contain the secrets of
//! sessions and everything that clients have written.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

/// The extension of a file that is being written.
pub(crate) const PARTIAL: &str = "partial";

/// A file that only its owner can read, and that gets its name once it is complete. Each write is
/// synced, because one sync of a large file would stall the log of a server on the same disk.
#[derive(Debug)]
pub(crate) struct PrivateFile {
    file: File,
    partial: PathBuf,
    path: PathBuf,
}

impl PrivateFile {
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        // The rename would replace a device or a pipe.
        if fs::metadata(path).is_ok_and(|existing| !existing.is_file()) {
            return Err(io::Error::other("it is not a regular file"));
        }
        let partial = path.with_added_extension(PARTIAL);
        // An existing file would keep its mode. If it stays, the next step fails.
        let _ = fs::remove_file(&partial);
        let mut options = File::options();
        options.write(true).create_new(true).mode(0o600);
        options.custom_flags(OFlags::DSYNC.bits().cast_signed());
        Ok(Self {
            file: options.open(&partial)?,
            partial,
            path: path.to_owned(),
        })
    }

    /// Writes a file, or replaces it, in one step.
    pub(crate) fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
        let mut file = Self::create(path)?;
        let written = file.write_all(content).and_then(|()| file.publish());
        written.inspect_err(|_| file.discard())
    }

    /// Returns the name of the file until it is complete.
    pub(crate) fn partial(&self) -> &Path {
        &self.partial
    }

    /// Gives the file its name, durably.
    pub(crate) fn publish(&self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.partial, &self.path)?;
        sync_parent(&self.path)
    }

    /// Removes the file, unless it was published.
    pub(crate) fn discard(&self) {
        // The caller reports the failure that made the file useless.
        let _ = fs::remove_file(&self.partial);
    }
}

impl Write for PrivateFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the directory that contains a file.
pub(crate) fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    }
}

/// Makes the name of a file or directory durable.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent(path))?.sync_all()
}
