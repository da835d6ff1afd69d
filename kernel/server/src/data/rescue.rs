//! Reads the state from the data directory of a stopped server. That directory can be the last copy
//! of the data, on a failing disk, so nothing in it is changed.

use std::cell::Cell;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use folkmoot_core::state::State;
use folkmoot_proto::LogIndex;
use folkmoot_replication::checkpoint::{CheckpointError, CheckpointStore as _};
use folkmoot_replication::log::{
    BLOCK_BYTES, DiskError, Log, LogConfig, LogReader, RecoverError, Recovered, SegmentNumber,
    SnapshotStep,
};
use folkmoot_storage::{FjallStore, LogFiles, create_private_dir};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::backups::file::BackupError;
use crate::config::ServerConfig;
use crate::data::{self, LoadError, directory, restored};
use crate::error::StartError;

/// Maximum bytes of entries in memory.
const ENTRIES_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The size of each read of a file that is copied.
const COPY_BYTES: usize = 1024 * 1024;

/// The state of a stopped server, with everything in its log. The last entries may not have been
/// committed.
#[derive(Debug)]
pub struct Rescued {
    pub state: State,
    /// The damage that was found. The state can then lack entries that the server had.
    pub damage: Vec<String>,
}

/// Reads the data of a stopped server. A temporary copy of its checkpoint is made beside `output`.
///
/// # Errors
///
/// The server runs, or has no data from which a state can be loaded.
pub fn rescue(config: &ServerConfig, output: &Path) -> Result<Rescued, BackupError> {
    let (bytes, bootstrap) = data::bootstrap::read(config)?;
    let _lock = lock(&config.data)?;
    let empty = || BackupError::NoData {
        path: config.data.clone(),
    };
    let Some(incarnation) =
        directory::used_incarnation(&config.data, bootstrap.cluster, config.id)?
    else {
        if bootstrap.restored.is_none() {
            return Err(empty());
        }
        let state = restored::load(config, &bytes)?;
        let text = "this server has no data directory: the copy has the state of the restore";
        let damage = vec![text.to_owned()];
        return Ok(Rescued { state, damage });
    };
    let log_config = LogConfig {
        cluster: bootstrap.cluster,
        server: config.id,
        incarnation,
        segment_bytes: config.log.segment_bytes,
        recent_bytes_max: 0,
    };
    let mut damage = Vec::new();
    // The database writes to its files when it is opened.
    let copy = Scratch(output.with_added_extension(format!("copy-{}", std::process::id())));
    // In a container, a process that was killed here had the same id.
    drop(Scratch(copy.0.clone()));
    copy_directory(&config.data.join("checkpoint"), &copy.0, &mut damage)?;
    let log = config.data.join("log");
    // Recovery would take a missing permission for damage.
    let segments = tolerate(fs::read_dir(&log), &log, &mut damage)?;
    for segment in segments.into_iter().flatten().flatten() {
        tolerate(File::open(segment.path()), &segment.path(), &mut damage)?;
    }
    let files = Segments {
        files: LogFiles(&log),
        has_failed: Cell::new(false),
    };
    let store = FjallStore::open(&copy.0).map_err(LoadError::from);
    let read = |store, damage: &mut _| read(store, &log_config, &files, &bytes, damage);
    let mut lost = Vec::new();
    let state = match store.and_then(|store| read(Some(store), &mut lost)) {
        Ok(state) => state,
        // The log is enough if it still begins with the first entry.
        Err(reason) => match read(None, &mut lost) {
            Ok(state) => {
                damage.push(format!("only the log was used: {reason}"));
                state
            }
            // The data may be intact.
            Err(_)
                if matches!(
                    reason,
                    LoadError::Checkpoint(CheckpointError::Full | CheckpointError::Closed)
                        | LoadError::Log(RecoverError::Version { .. })
                ) =>
            {
                return Err(BackupError::file(&config.data)(io::Error::other(
                    reason.to_string(),
                )));
            }
            Err(_) => {
                damage.push(reason.to_string());
                let (path, reason) = (config.data.clone(), damage.join("; "));
                return Err(BackupError::Damaged { path, reason });
            }
        },
    };
    if files.has_failed.get() {
        damage.push(format!("{} has unreadable blocks", log.display()));
    }
    damage.append(&mut lost);
    if state.position().index == LogIndex::ZERO {
        return Err(empty());
    }
    Ok(Rescued { state, damage })
}

/// Keeps a server from starting, without creating the lock file.
fn lock(data: &Path) -> Result<Option<File>, BackupError> {
    let path = data.join("lock");
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(BackupError::File { path, source }),
    };
    match flock(&file, FlockOperation::NonBlockingLockShared) {
        Err(Errno::WOULDBLOCK) => {
            let path = data.to_owned();
            Err(StartError::DataDirInUse { path }.into())
        }
        // No server runs on a file system without locks.
        _ => Ok(Some(file)),
    }
}

/// Loads the checkpoint, and applies the log after it up to the first damage. Fails with the reason
/// if there is no state to begin with.
fn read(
    mut store: Option<FjallStore>,
    config: &LogConfig,
    files: &dyn LogReader,
    bootstrap: &Bytes,
    damage: &mut Vec<String>,
) -> Result<State, LoadError> {
    let current = store.as_ref().and_then(|store| store.current());
    let prepared = store.as_ref().map(FjallStore::prepared).transpose();
    let prepared = prepared?.flatten();
    let recovered = Log::recover(config, files, current, prepared.as_ref());
    let (recovered, store) = match (recovered, &mut store) {
        (Ok(recovered), store) => (recovered, store),
        (Err(error @ RecoverError::Version { .. }), _) => return Err(error.into()),
        (Err(error), Some(store)) if store.current().is_some() => {
            let state = data::load(store, bootstrap)?;
            damage.push(format!("only the checkpoint was used: {error}"));
            return Ok(state);
        }
        (Err(error), _) => return Err(error.into()),
    };
    let Recovered {
        log,
        state: recovered,
        snapshot,
    } = recovered;
    // The log has the file with which the cluster began (rule R21).
    let bootstrap = match recovered.bootstrap.is_empty() {
        true => bootstrap,
        false => &recovered.bootstrap,
    };
    let mut state = match store {
        Some(store) => {
            if snapshot == SnapshotStep::Install {
                store.install_prepared()?;
            }
            data::load(store, bootstrap)?
        }
        None => State::new(bootstrap.clone())?,
    };
    if let Some(up_to) = recovered.damaged_up_to {
        damage.push(format!("the log is damaged, and had entries up to {up_to}"));
    }
    while state.position().index < recovered.last_index {
        let from = state.position().index.next();
        let entries = log.read(files, from, recovered.last_index, ENTRIES_BYTES_MAX);
        let Some(entries) = entries.ok().filter(|entries| !entries.is_empty()) else {
            damage.push(format!("the log cannot be read from entry {from} on"));
            break;
        };
        for entry in entries {
            let applied = state.apply_entry(&entry);
            applied.map_err(|error| LoadError::Entry {
                index: entry.index,
                reason: error.to_string(),
            })?;
        }
    }
    Ok(state)
}

/// The files of a log. Recovery takes unreadable blocks at its end for an interrupted write, so
/// they are recorded here.
struct Segments<'a> {
    files: LogFiles<'a>,
    has_failed: Cell<bool>,
}

impl LogReader for Segments<'_> {
    fn segments(&self) -> Result<Vec<(SegmentNumber, u64)>, DiskError> {
        self.files.segments()
    }

    fn read(
        &self,
        segment: SegmentNumber,
        offset: u64,
        bytes: usize,
    ) -> Result<Vec<u8>, DiskError> {
        let read = self.files.read(segment, offset, bytes);
        if matches!(read, Err(DiskError::Unreadable { .. })) {
            self.has_failed.set(true);
        }
        read
    }
}

/// A directory that is removed when this value is dropped.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        // The backup is just as good if the copy stays.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Copies what is readable in a directory, which need not exist.
fn copy_directory(from: &Path, to: &Path, damage: &mut Vec<String>) -> Result<(), BackupError> {
    create_private_dir(to).map_err(BackupError::file(to))?;
    let entries = fs::read_dir(from).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let Some(entries) = tolerate(entries, from, damage)? else {
        return Ok(());
    };
    for entry in entries {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy_directory(&from, &to, damage)?;
            continue;
        }
        let opened = File::open(&from).and_then(|file| Ok((file.metadata()?.len(), file)));
        let Some((bytes, file)) = tolerate(opened, &from, damage)? else {
            continue;
        };
        let read = |block: &mut [u8], offset| file.read_exact_at(block, offset);
        let copied = File::create(&to).and_then(|copy| copy_readable(read, bytes, &copy));
        if !copied.map_err(BackupError::file(&to))? {
            damage.push(format!("{} has unreadable blocks", from.display()));
        }
    }
    Ok(())
}

/// Records the error of a failing disk as damage. Other errors have a cure, such as a permission.
fn tolerate<T>(
    result: io::Result<T>,
    path: &Path,
    damage: &mut Vec<String>,
) -> Result<Option<T>, BackupError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            Err(BackupError::file(path)(error))
        }
        Err(error) => {
            damage.push(format!("{}: {error}", path.display()));
            Ok(None)
        }
    }
}

/// Copies a file, with zeros in place of unreadable blocks. Returns whether there were none.
fn copy_readable(
    read: impl Fn(&mut [u8], u64) -> io::Result<()>,
    bytes: u64,
    copy: &File,
) -> io::Result<bool> {
    let mut is_whole = true;
    for offset in (0..bytes).step_by(COPY_BYTES) {
        let rest = usize::try_from(bytes - offset).unwrap_or(usize::MAX);
        let mut part = vec![0; rest.min(COPY_BYTES)];
        if read(&mut part, offset).is_err() {
            for (offset, block) in (offset..)
                .step_by(BLOCK_BYTES)
                .zip(part.chunks_mut(BLOCK_BYTES))
            {
                if read(block, offset).is_err() {
                    block.fill(0);
                    is_whole = false;
                }
            }
        }
        // The database has large files with holes, which need no space in the copy either.
        if part.iter().any(|byte| *byte != 0) {
            copy.write_all_at(&part, offset)?;
        }
    }
    copy.set_len(bytes)?;
    Ok(is_whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unreadable_blocks_are_missing_in_a_copy() {
        let bad = (COPY_BYTES + BLOCK_BYTES) as u64;
        let read = |block: &mut [u8], offset: u64| {
            block.fill(7);
            match (offset..offset + block.len() as u64).contains(&bad) {
                true => Err(Errno::IO.into()),
                false => Ok(()),
            }
        };
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("copy");
        let mut expected = vec![7; 2 * COPY_BYTES + 5];
        let copy = File::create(&path).unwrap();
        assert!(!copy_readable(read, expected.len() as u64, &copy).unwrap());
        expected[COPY_BYTES + BLOCK_BYTES..][..BLOCK_BYTES].fill(0);
        assert!(fs::read(path).unwrap() == expected);
    }
}
