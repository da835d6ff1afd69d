//! The segments that a log relies on. Writes to an open file still succeed after someone has deleted it.

use std::collections::BTreeSet;
use std::io::ErrorKind::{NotADirectory, NotFound};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The files of a running log, for a check from another thread. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct LogInventory(Arc<Mutex<Files>>);

#[derive(Debug, Default)]
struct Files {
    all: BTreeSet<PathBuf>,
    /// The file that is being written, and its inode. Some file systems renumber closed files.
    open: Option<(PathBuf, u64)>,
}

impl LogInventory {
    /// Returns a file that something other than the log has deleted, moved or replaced.
    #[must_use]
    pub fn lost(&self) -> Option<PathBuf> {
        // A write must not wait for this check, so the lock is not held during a system call.
        let all = self.lock().all.clone();
        all.into_iter().find(|path| {
            let (found, files) = (path.metadata(), self.lock());
            let open = files.open.as_ref().filter(|(open, _)| open == path);
            let is_lost = match found {
                Ok(found) => open.is_some_and(|(_, inode)| *inode != found.ino()),
                Err(error) => matches!(error.kind(), NotFound | NotADirectory),
            };
            is_lost && files.all.contains(path)
        })
    }

    pub(crate) fn add(&self, path: PathBuf) {
        self.lock().all.insert(path);
    }

    pub(crate) fn set_open(&self, path: PathBuf, inode: u64) {
        self.lock().open = Some((path, inode));
    }

    /// Records that the log is about to remove or replace a file.
    pub(crate) fn remove(&self, path: &Path) {
        let mut files = self.lock();
        files.all.remove(path);
        files.open.take_if(|(open, _)| open.as_path() == path);
    }

    fn lock(&self) -> MutexGuard<'_, Files> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
