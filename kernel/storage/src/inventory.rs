//! The files that a log or a checkpoint relies on. Writes to an open file still succeed after someone
//! has deleted it.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io;
use std::io::ErrorKind::{NotADirectory, NotFound};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use fjall::{AbstractTree as _, AnyTree};
use rustix::fs::{AtFlags, statat};
use rustix::io::Errno;

use crate::files::patiently;

/// The files that are in use in one directory, for a check from another thread. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Inventory {
    /// Still leads to the files after the directory was renamed.
    directory: Arc<File>,
    files: Arc<Mutex<Files>>,
}

#[derive(Debug, Default)]
struct Files {
    /// Each file with its size, which never shrinks.
    all: BTreeMap<PathBuf, u64>,
    /// The file that is being written, and its inode. Some file systems renumber closed files.
    open: Option<(PathBuf, u64)>,
    /// The tables of the checkpoint, while its database is open.
    tree: Weak<AnyTree>,
}

/// A file that a start would not find. The worse case is the greater one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Missing {
    /// A directory above it was renamed, so no data is lost.
    Moved(PathBuf),
    /// It was taken from its directory, shortened or replaced.
    Gone(PathBuf),
}

impl Inventory {
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        Ok(Self {
            directory: Arc::new(patiently(|| File::open(directory))?),
            files: Arc::default(),
        })
    }

    /// Returns the worst change that the owner of the files has not made. Needs no file descriptor.
    #[must_use]
    pub fn missing(&self) -> Option<Missing> {
        // First, so that the files below explain a table whose directory was only moved.
        let table = self.missing_table();
        // A write must not wait for this check, so the lock is not held during a system call.
        let all = self.lock().all.clone();
        all.into_iter()
            .filter_map(|(path, bytes)| self.check(path, bytes))
            .max()
            .or(table)
    }

    fn missing_table(&self) -> Option<Missing> {
        let tree = self.lock().tree.clone();
        // A compaction deletes a table only after the last version with it was dropped.
        let version = tree.upgrade()?.current_version();
        let mut paths = version.iter_tables().map(|table| table.path.to_path_buf());
        let path = paths.find(|path| matches!(path.try_exists(), Ok(false)))?;
        // The store closes a database before it removes the files.
        (tree.strong_count() > 0).then_some(Missing::Gone(path))
    }

    pub(crate) fn set_tree(&self, tree: &Arc<AnyTree>) {
        self.lock().tree = Arc::downgrade(tree);
    }

    fn check(&self, path: PathBuf, bytes: u64) -> Option<Missing> {
        let open = self.lock().open.clone().filter(|(open, _)| *open == path);
        let inode = open.map(|(_, inode)| inode);
        let is_gone = match path.metadata() {
            Ok(found) if found.len() < bytes || inode.is_some_and(|it| it != found.ino()) => true,
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => {
                let found = statat(&*self.directory, path.file_name()?, AtFlags::empty());
                matches!(found, Err(Errno::NOENT | Errno::STALE))
            }
            _ => return None,
        };
        let is_needed = self.lock().all.contains_key(&path);
        match (is_needed, is_gone) {
            (false, _) => None,
            (true, false) => Some(Missing::Moved(path)),
            (true, true) => Some(Missing::Gone(path)),
        }
    }

    /// Records a file or a directory that is complete.
    pub(crate) fn add(&self, path: PathBuf) {
        let file = path.metadata().ok().filter(Metadata::is_file);
        self.lock().all.insert(path, file.map_or(0, |it| it.len()));
    }

    pub(crate) fn set_open(&self, path: PathBuf, inode: u64) {
        self.lock().open = Some((path, inode));
    }

    /// Records that the owner is about to remove or replace a file.
    pub(crate) fn remove(&self, path: &Path) {
        let mut files = self.lock();
        files.all.remove(path);
        files.open.take_if(|(open, _)| open.as_path() == path);
    }

    fn lock(&self) -> MutexGuard<'_, Files> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
