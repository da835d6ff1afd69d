//! A server's data directory. This file loads it at the start: the checkpoint and the end of the log,
//! verified.

pub(crate) mod bootstrap;
pub(crate) mod directory;
pub(crate) mod log;
pub(crate) mod mark;
mod read_ahead;
pub(crate) mod rescue;
pub(crate) mod restored;
pub(crate) mod servers_file;

use std::panic::resume_unwind;
use std::thread::JoinHandle;

use bytes::Bytes;
use folkmoot_core::state::{RestoreError, State};
use folkmoot_proto::LogIndex;
use folkmoot_proto::bootstrap::{Bootstrap, BootstrapError};
use folkmoot_proto::servers::Servers;
use folkmoot_replication::checkpoint::{CheckpointError, CheckpointStore};
use folkmoot_replication::consensus::RecoveredLog;
use folkmoot_replication::log::{DiskError, LogConfig, LogFailed, LogOrigin, RecoverError};
use folkmoot_storage::{FjallStore, LogOpenError, LogService, Reserve, StoredState};

use crate::config::ServerConfig;
use crate::data::directory::{DataDir, Origin};
use crate::data::read_ahead::read_ahead;
use crate::error::StartError;

/// Maximum bytes of recent entries to load: as many as consensus keeps in memory.
const RECENT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The open files of a server.
pub(crate) struct Data {
    pub(crate) directory: DataDir,
    pub(crate) store: FjallStore,
    pub(crate) log: LogService,
    pub(crate) reserve: Reserve,
    /// The bootstrap file, or the bootstrap entry if the log has it (rule R21).
    pub(crate) bootstrap: Bootstrap,
    pub(crate) bootstrap_bytes: Bytes,
    /// The servers to connect to at first.
    pub(crate) servers: Servers,
}

/// The content with which consensus and execution begin.
pub(crate) struct Loaded {
    pub(crate) log: RecoveredLog,
    /// The state of the checkpoint, or the empty state.
    pub(crate) state: State,
}

/// The reason no state can be loaded from the files of a server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error("cannot load the checkpoint: {0}")]
    UnreadableRecord(CheckpointError),
    #[error("cannot load the checkpoint: {0}")]
    InvalidRecords(#[from] RestoreError),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    Log(#[from] RecoverError),
    #[error("entry {index} cannot be applied: {reason}")]
    Entry { index: LogIndex, reason: String },
}

/// Opens the data directory and loads its content.
pub(crate) fn open(
    config: &ServerConfig,
    bootstrap: &Bootstrap,
    bootstrap_bytes: &Bytes,
) -> Result<(Data, Loaded), StartError> {
    let mut directory = DataDir::open(
        &config.data,
        bootstrap.cluster,
        config.id,
        (&config.bootstrap, !bootstrap.voters().contains(&config.id)),
    )?;
    let servers = servers_file::read(&config.bootstrap);
    let servers = servers.unwrap_or_else(|| Servers::from_bootstrap(bootstrap));
    let damaged = |reason: String| StartError::damaged(&config.data, reason);
    let is_first_start = directory.is_fresh() && directory.origin() == Origin::Bootstrap;
    if is_first_start && bootstrap.restored.is_some() {
        restored::import(config, bootstrap_bytes, &mut directory, |directory| {
            let mut store = open_store(config, directory)?;
            let (log, _) = open_log(config, bootstrap, directory, &servers, &mut store)?;
            Ok((store, log))
        })?;
    }
    // A start writes two segments: a copy of the last one, and the next one.
    let mut reserve = Reserve::released(&directory.reserve(), 2 * config.log.segment_bytes)
        .map_err(|error| StartError::unusable(&config.data, error))?;
    let opened = open_store(config, &directory).and_then(|mut store| {
        let open = |store: &mut _| open_log(config, bootstrap, &directory, &servers, store);
        let (log, state) = load_beside(&mut store, open);
        Ok((store, log?, state))
    });
    let (store, (log, recovered), state) = match opened {
        Ok(opened) => opened,
        Err(error) => {
            // The next start needs the space too.
            let _ = reserve.restore();
            return Err(error);
        }
    };
    directory.log_created()?;
    if let Err(error) = reserve.restore() {
        let bytes = reserve.bytes();
        tracing::error!(
            %error,
            bytes,
            "the disk is full, so no space can be reserved for a checkpoint, and client writes are refused: free some space"
        );
    }
    log.space().set_reserved(reserve.is_whole());
    if !recovered.admitted {
        match directory.origin() {
            Origin::Bootstrap => {}
            Origin::Joined => tracing::info!("this server joins the cluster"),
            Origin::Wiped => tracing::warn!(
                "the data of this server was lost: it does not vote until it has received all data \
                 from the others"
            ),
        }
    }
    let bootstrap_bytes = match recovered.bootstrap.is_empty() {
        true => bootstrap_bytes.clone(),
        false => recovered.bootstrap.clone(),
    };
    let bootstrap =
        Bootstrap::from_bytes(&bootstrap_bytes).map_err(|error| damaged(error.to_string()))?;
    let state = state.unwrap_or_else(|| load(&store, &bootstrap_bytes));
    let state = state.map_err(|error| damaged(error.to_string()))?;
    let data = Data {
        directory,
        store,
        log,
        reserve,
        bootstrap,
        bootstrap_bytes,
        servers,
    };
    let log = recovered;
    Ok((data, Loaded { log, state }))
}

/// Loads the state while `open_log` waits for the disk. Returns no state if there is no checkpoint,
/// or if the log may replace it with a prepared snapshot (rule R25).
fn load_beside<T>(
    store: &mut FjallStore,
    open_log: impl FnOnce(&mut FjallStore) -> T,
) -> (T, Option<Result<State, LoadError>>) {
    let stored = match store.prepared() {
        Ok(None) => store.read().ok().flatten(),
        _ => None,
    };
    let thread = std::thread::Builder::new().name("load".to_owned());
    let loading = stored.and_then(|stored| thread.spawn(|| build(stored)).ok());
    let log = open_log(store);
    let join = |thread: JoinHandle<_>| thread.join().unwrap_or_else(|panic| resume_unwind(panic));
    (log, loading.map(join))
}

fn open_store(config: &ServerConfig, directory: &DataDir) -> Result<FjallStore, StartError> {
    let path = config.data.clone();
    FjallStore::open(&directory.checkpoint()).map_err(|error| match error {
        CheckpointError::Damaged { reason } => StartError::Damaged { path, reason },
        CheckpointError::Full => StartError::DiskFull { path },
        error => StartError::unusable(&path, error),
    })
}

fn open_log(
    config: &ServerConfig,
    bootstrap: &Bootstrap,
    directory: &DataDir,
    servers: &Servers,
    store: &mut FjallStore,
) -> Result<(LogService, RecoveredLog), StartError> {
    let log_config = LogConfig {
        cluster: bootstrap.cluster,
        server: config.id,
        incarnation: directory.incarnation(),
        segment_bytes: config.log.segment_bytes,
        recent_bytes_max: RECENT_BYTES_MAX,
    };
    let if_missing = directory.is_fresh().then(|| match directory.origin() {
        Origin::Bootstrap => LogOrigin::Bootstrap,
        Origin::Wiped | Origin::Joined => LogOrigin::Wiped,
    });
    let is_alone = servers.voters() == [config.id];
    LogService::open(&directory.log(), log_config, if_missing, is_alone, store)
        .map_err(|error| log_error(config, error))
}

fn log_error(config: &ServerConfig, error: LogOpenError) -> StartError {
    let path = config.data.clone();
    let reason = error.to_string();
    match error {
        LogOpenError::Disk {
            source: DiskError::Full,
            ..
        }
        | LogOpenError::Failed(LogFailed {
            error: DiskError::Full,
            ..
        })
        | LogOpenError::Checkpoint(CheckpointError::Full) => StartError::DiskFull { path },
        // The log is intact, but belongs to another version of the program.
        LogOpenError::Recover {
            source: RecoverError::Version { .. },
            ..
        }
        | LogOpenError::Disk { .. }
        | LogOpenError::Failed(_)
        | LogOpenError::Checkpoint(_) => StartError::DataDir { path, reason },
        LogOpenError::Missing { .. }
        | LogOpenError::Recover { .. }
        | LogOpenError::DamagedAlone { .. } => StartError::Damaged { path, reason },
    }
}

/// Loads the state of the checkpoint, verified by its hash (rule R26).
pub(crate) fn load(store: &FjallStore, bootstrap: &Bytes) -> Result<State, LoadError> {
    match store.read()? {
        Some(stored) => build(stored),
        None => Ok(State::new(bootstrap.clone())?),
    }
}

fn build((meta, records): StoredState) -> Result<State, LoadError> {
    let mut unreadable = None;
    let state = read_ahead(records, |records| {
        let records = records.map_while(|record| match record {
            Ok(record) => Some((record.key, record.value.unwrap_or_default())),
            Err(error) => {
                unreadable = Some(error);
                None
            }
        });
        State::from_records(&meta, records)
    });
    match (unreadable, state) {
        (Some(error), _) => Err(LoadError::UnreadableRecord(error)),
        (None, state) => Ok(state?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::tests::empty_state;

    #[test]
    fn a_checkpoint_is_not_loaded_while_a_snapshot_may_replace_it() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut store = FjallStore::open(directory.path()).expect("a store");
        let early = |store: &mut _| Some(load_beside(store, |_| ()).1?.expect("valid").meta());
        let mut delta = empty_state().take_delta();
        assert_eq!(early(&mut store), None);
        let written = store.write_delta(delta.meta.clone(), &delta.changes);
        written.expect("a disk that works");
        assert_eq!(early(&mut store), Some(delta.meta.clone()));

        delta.meta.index = LogIndex(10);
        let mut snapshot = store.begin_full(delta.meta).expect("a disk that works");
        snapshot.write(delta.changes).expect("sorted records");
        snapshot.finish().expect("a whole state");
        assert_eq!(early(&mut store), None);
    }
}
