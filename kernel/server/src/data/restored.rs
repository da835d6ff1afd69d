//! The first start of a server of a restored cluster (rule R47).
//!
//! `folkmoot restore` writes the state as a backup beside the bootstrap file, and no data directory.
//! Its files can be handed out twice, and each start from them needs a new incarnation (rule R21).

use std::path::{Path, PathBuf};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use folkmoot_core::state::State;
use folkmoot_replication::checkpoint::{CheckpointError, CheckpointStore as _};
use folkmoot_replication::consensus::PersistId;
use folkmoot_replication::log::LogRecord;
use folkmoot_storage::{FjallStore, LogCommand, LogDone, LogService};

use crate::backups::file::{BackupError, Chunks, load_backup};
use crate::config::ServerConfig;
use crate::data::directory::DataDir;
use crate::error::StartError;

/// Returns the file with the state at which a restored cluster begins.
#[must_use]
pub fn restored_path(bootstrap: &Path) -> PathBuf {
    bootstrap.with_file_name("restored.backup")
}

/// Loads the state at which the cluster with this bootstrap file begins.
pub(crate) fn load(config: &ServerConfig, bootstrap: &Bytes) -> Result<State, StartError> {
    let path = restored_path(&config.bootstrap);
    let reason = match load_backup(&path, &|_| {}) {
        Ok(state) if state.bootstrap_bytes() == bootstrap => return Ok(state),
        Ok(_) => "it belongs to another bootstrap file".to_owned(),
        Err(BackupError::File { source, .. }) => source.to_string(),
        Err(error) => error.to_string(),
    };
    Err(StartError::Restored { path, reason })
}

/// Fills a data directory that has never been used with the restored state. `open` creates its
/// checkpoint and its log. After a crash, the directory is still fresh, and this begins again.
pub(crate) fn import(
    config: &ServerConfig,
    bootstrap: &Bytes,
    directory: &mut DataDir,
    open: impl FnOnce(&DataDir) -> Result<(FjallStore, LogService), StartError>,
) -> Result<(), StartError> {
    assert!(directory.is_fresh(), "a server's data would be replaced");
    let unusable = |reason: String| StartError::unusable(&config.data, reason);
    tracing::info!("creating the data of this server from the restored state");
    let mut state = load(config, bootstrap)?;
    for interrupted in [directory.log(), directory.checkpoint()] {
        match fs::remove_dir_all(interrupted) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(unusable(error.to_string()));
            }
            _ => {}
        }
    }
    let (mut store, mut log) = open(directory)?;
    prepare(&mut store, &mut state).map_err(|error| match error {
        CheckpointError::Full => StartError::DiskFull {
            path: config.data.clone(),
        },
        error => unusable(error.to_string()),
    })?;
    // The record makes the state valid (rule R25). The next opening of the log installs it.
    let meta = state.meta();
    let hard_state = LogRecord::HardState {
        term: meta.term,
        vote: None,
    };
    let records = vec![hard_state, LogRecord::SnapshotInstalled { meta }];
    let id = PersistId(1);
    let (mut command, mut is_durable) = (Some(LogCommand::Append { id, records }), false);
    // No stage runs yet, so nothing wakes this thread while the log creates a file.
    while log
        .poll(
            &mut Context::from_waker(Waker::noop()),
            |_| Poll::Ready(command.take()),
            |done| is_durable |= matches!(done, LogDone::Durable(_)),
        )
        .map_err(|error| unusable(error.to_string()))?
        .is_pending()
    {
        std::thread::sleep(Duration::from_millis(10));
    }
    log.end();
    if !is_durable {
        let path = config.data.clone();
        return Err(StartError::DiskFull { path });
    }
    directory.log_created()
}

/// Writes a state as the prepared snapshot of a store.
fn prepare(store: &mut FjallStore, state: &mut State) -> Result<(), CheckpointError> {
    let mut full = store.begin_full(state.meta())?;
    for records in Chunks::new(state) {
        full.write(records)?;
    }
    full.finish()
}
