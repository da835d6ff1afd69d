//! A state in a fjall database.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fjall::compaction::filter::Factory;
use fjall::config::{CompressionPolicy, FilterPolicy};
use fjall::{AnyTree, Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use folkmoot_proto::record::{RecordChange, StateMeta};
use folkmoot_replication::checkpoint::CheckpointError;
use folkmoot_replication::log::{decode_state_meta, encode_state_meta};

use rustix::fs::{Advice, fadvise};

use super::io_error;
use super::tables::{Flush, Tables};
use crate::files::{lacks_files, patiently_while};
use crate::steps::SyncSteps;

/// fjall's defaults (32 and 64 MiB, twice that while a memtable is flushed) would double a server's
/// memory. The data is read only once, from beginning to end.
const CACHE_BYTES: u64 = 8 * 1024 * 1024;
const MEMTABLE_BYTES: u64 = 8 * 1024 * 1024;
/// The pause between two looks at a flush. fjall has no event for its progress or its end, and
/// writes a step in a few milliseconds.
const FLUSH_PAUSE: Duration = Duration::from_millis(2);
/// The longest time for which a checkpoint stays to sync its flush in steps. On a slow disk, or behind
/// a compaction, the flush must overlap with the next changes.
const FLUSH_STEPS_WITHIN: Duration = Duration::from_millis(250);
/// fjall would keep 900 files open, of the 1,024 that a process usually has. This is its minimum.
const CACHED_FILES: usize = 10;
/// The minimum that fjall accepts, because every start replays the journals.
const JOURNALS_BYTES: u64 = 64 * 1024 * 1024;
/// The version of the value at [`POSITION_KEY`].
const POSITION_VERSION: u8 = 1;
/// The key of the log position. It is in the same keyspace as the records: fjall keeps and replays
/// its journals until every keyspace in them has been flushed, which would never happen to a small
/// one.
const POSITION_KEY: &[u8] = &[0];
/// The first byte of each record's key.
const RECORD_TAG: u8 = 1;

pub(super) struct StateDatabase {
    pub(super) tree: Arc<AnyTree>,
    database: Database,
    keyspace: Keyspace,
    tables: Tables,
}

impl StateDatabase {
    /// Opens the database at `path`, or creates it.
    pub(super) fn open(path: &Path) -> Result<Self, CheckpointError> {
        let is_new = !path.exists();
        let open = || {
            match is_new {
                // An earlier attempt may have left a part of the database.
                true => _ = fs::remove_dir_all(path),
                false => forget_cached_journals(path)?,
            }
            let tables = Tables::default();
            let filter: Arc<dyn Factory> = Arc::new(tables.clone());
            let database = Database::builder(path)
                .cache_size(CACHE_BYTES)
                .max_cached_files(Some(CACHED_FILES))
                .max_journaling_size(JOURNALS_BYTES)
                .worker_threads(1)
                .with_compaction_filter_factories(Arc::new(move |_: &str| Some(filter.clone())))
                .open()?;
            let keyspace = database.keyspace("state", options)?;
            tables.locate(&keyspace);
            Ok(Self {
                tree: Arc::new(keyspace.tree.clone()),
                database,
                keyspace,
                tables,
            })
        };
        patiently_while(open, fjall_lacks_files).map_err(fjall_error)
    }

    /// Returns the log position of the state; none if nothing was written yet.
    pub(super) fn meta(&self) -> Result<Option<StateMeta>, CheckpointError> {
        let Some(value) = self.keyspace.get(POSITION_KEY).map_err(fjall_error)? else {
            return Ok(None);
        };
        match value.split_first() {
            Some((&POSITION_VERSION, meta)) => decode_state_meta(Bytes::copy_from_slice(meta))
                .map(Some)
                .map_err(|error| CheckpointError::Damaged {
                    reason: format!("its log position is invalid: {error}"),
                }),
            Some((version, _)) => {
                let reason = format!(
                    "its format is {version}, but this program reads format {POSITION_VERSION}"
                );
                Err(CheckpointError::Damaged { reason })
            }
            None => Err(CheckpointError::Damaged {
                reason: "its log position is empty".to_owned(),
            }),
        }
    }

    /// Changes the state and its log position together. Both are durable when this returns.
    pub(super) fn write(
        &self,
        meta: &StateMeta,
        changes: &[RecordChange],
    ) -> Result<(), CheckpointError> {
        self.make_room().map_err(fjall_error)?;
        let mut batch = self.database.batch().durability(Some(PersistMode::SyncAll));
        for RecordChange { key, value } in changes {
            match value {
                Some(value) => batch.insert(&self.keyspace, tagged(key), &**value),
                None => batch.remove(&self.keyspace, tagged(key)),
            }
        }
        batch.insert(&self.keyspace, POSITION_KEY, position(meta));
        batch.commit().map_err(fjall_error)?;
        self.begin_flush().map_err(fjall_error)?;
        self.sync_flush_in_steps(FLUSH_STEPS_WITHIN)
            .map_err(|error| io_error(&error))
    }

    /// Syncs the table of a full memtable while fjall's thread writes it. If the flush fails, the
    /// changes are still in the journal, and the next write returns the error.
    fn sync_flush_in_steps(&self, within: Duration) -> io::Result<()> {
        let (began, mut flush) = (Instant::now(), Flush::begin(&self.tables));
        while self.has_full_memtable() && began.elapsed() < within {
            flush.look(File::sync_data)?;
            std::thread::sleep(FLUSH_PAUSE);
        }
        Ok(())
    }

    /// Returns true from the write that fills a memtable until the end of its flush.
    fn has_full_memtable(&self) -> bool {
        self.database.write_buffer_size() > MEMTABLE_BYTES
    }

    /// Begins the flush of a full memtable. fjall would wait for the larger size that is stored in a database
    /// of the first release.
    fn begin_flush(&self) -> fjall::Result<()> {
        if self.has_full_memtable() {
            self.keyspace.rotate_memtable()?;
        }
        Ok(())
    }

    /// Waits until a full memtable is on disk. While its thread compacts or waits for the disk, fjall
    /// would keep all further changes in memory.
    fn make_room(&self) -> fjall::Result<()> {
        self.begin_flush()?;
        let mut flush = Flush::begin(&self.tables);
        while self.keyspace.sealed_memtable_count() > 0 {
            flush.look(File::sync_data)?;
            // This returns an error if the flush has failed.
            self.database.persist(PersistMode::Buffer)?;
            std::thread::sleep(FLUSH_PAUSE);
        }
        Ok(())
    }

    /// Returns the records in the order of their keys.
    pub(super) fn records(
        &self,
    ) -> impl Iterator<Item = Result<RecordChange, CheckpointError>> + Send + use<> {
        self.keyspace.range([RECORD_TAG]..).map(|guard| {
            let (key, value) = guard.into_inner().map_err(fjall_error)?;
            let key = key.get(1..).unwrap_or_default();
            Ok(RecordChange {
                key: Bytes::copy_from_slice(key),
                value: Some(Bytes::copy_from_slice(&value)),
            })
        })
    }

    /// Writes a full state to a new database. The records must be in ascending order of their keys.
    pub(super) fn ingest(
        &self,
        meta: &StateMeta,
        records: impl IntoIterator<Item = RecordChange>,
    ) -> Result<(), CheckpointError> {
        let mut ingestion = self.keyspace.start_ingestion().map_err(fjall_error)?;
        ingestion
            .write(POSITION_KEY, position(meta))
            .map_err(fjall_error)?;
        let mut steps = SyncSteps::new();
        for RecordChange { key, value } in records {
            let value = value.unwrap_or_default();
            steps
                .before_write(key.len() + value.len(), || self.tables.sync_newest())
                .map_err(|error| io_error(&error))?;
            ingestion
                .write(tagged(&key), &*value)
                .map_err(fjall_error)?;
        }
        ingestion.finish().map_err(fjall_error)
    }
}

fn tagged(key: &[u8]) -> Vec<u8> {
    let mut tagged = Vec::with_capacity(key.len() + 1);
    tagged.push(RECORD_TAG);
    tagged.extend_from_slice(key);
    tagged
}

fn position(meta: &StateMeta) -> Vec<u8> {
    let mut position = vec![POSITION_VERSION];
    position.extend(encode_state_meta(meta));
    position
}

/// Returns the options of a new keyspace. fjall stores them with the keyspace.
fn options() -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .max_memtable_size(MEMTABLE_BYTES)
        .filter_policy(FilterPolicy::disabled())
        .data_block_compression_policy(CompressionPolicy::disabled())
}

/// Makes fjall read its journals from the disk. After a failed sync, the page cache can hold bytes
/// that the disk lacks, and fjall would append to them (rule R22).
fn forget_cached_journals(database: &Path) -> io::Result<()> {
    for entry in fs::read_dir(database)? {
        let path = entry?.path();
        if path.extension().is_some_and(|ending| ending == "jnl") {
            let journal = File::open(path)?;
            // Only pages that count as written can be dropped.
            journal.sync_data()?;
            fadvise(&journal, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}

fn fjall_lacks_files(error: &fjall::Error) -> bool {
    matches!(error, fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error))
        if lacks_files(error))
}

pub(super) fn fjall_error(error: fjall::Error) -> CheckpointError {
    match error {
        // Opening the database again waits for a file descriptor.
        error if fjall_lacks_files(&error) => CheckpointError::Closed,
        fjall::Error::Io(error) => io_error(&error),
        fjall::Error::Storage(fjall::LsmError::Io(error)) => io_error(&error),
        // An earlier background task of fjall has failed, and the error contains no details.
        fjall::Error::Poisoned => CheckpointError::Closed,
        fjall::Error::JournalRecovery(_)
        | fjall::Error::InvalidVersion(_)
        | fjall::Error::InvalidTrailer
        | fjall::Error::InvalidTag(_)
        | fjall::Error::Storage(_)
        | fjall::Error::Unrecoverable => CheckpointError::Damaged {
            reason: error.to_string(),
        },
        _ => CheckpointError::Io {
            reason: error.to_string(),
        },
    }
}

#[cfg(test)]
mod tests {
    use fjall::AbstractTree as _;
    use folkmoot_proto::{ClusterId, LogIndex, LogTime, Term, Zxid};

    use super::*;

    /// Returns a checkpoint that just fills a memtable.
    fn filling_checkpoint() -> (StateMeta, Vec<RecordChange>) {
        let meta = StateMeta {
            cluster: ClusterId([3; 16]),
            index: LogIndex(1),
            term: Term(1),
            zxid: Zxid(1),
            log_time: LogTime(1),
            state_hash: 1,
            feature_level: 1,
            bootstrap: Bytes::from_static(b"the servers"),
            members: Bytes::new(),
        };
        let changes = Vec::from_iter((0..MEMTABLE_BYTES / 4096).map(|key| RecordChange {
            key: Bytes::copy_from_slice(&key.to_be_bytes()),
            value: Some(Bytes::from_static(&[1; 4096])),
        }));
        (meta, changes)
    }

    #[test]
    fn a_database_with_a_larger_memtable_is_flushed_as_early() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state");
        let former = Database::builder(&path).open().unwrap();
        let larger = || options().max_memtable_size(2 * MEMTABLE_BYTES);
        former.keyspace("state", larger).unwrap();
        drop(former);
        let state = StateDatabase::open(&path).unwrap();
        let (meta, changes) = filling_checkpoint();

        let _stalled = state.tree.get_flush_lock();
        state.write(&meta, &changes).unwrap();
        assert_eq!(state.keyspace.sealed_memtable_count(), 1);
    }

    #[test]
    fn a_checkpoint_follows_its_flush_but_ends_without_a_slow_one() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDatabase::open(&directory.path().join("state")).unwrap();
        let (meta, changes) = filling_checkpoint();
        let stalled = state.tree.get_flush_lock();
        let began = Instant::now();
        state.write(&meta, &changes).unwrap();
        assert!(began.elapsed() >= FLUSH_STEPS_WITHIN);
        assert!(state.has_full_memtable());
        assert_eq!(state.meta().unwrap(), Some(meta));

        drop(stalled);
        state.sync_flush_in_steps(Duration::MAX).unwrap();
        assert_eq!(state.keyspace.table_count(), 1);
    }

    /// fjall does not promise the names of its files.
    #[test]
    fn early_syncs_find_the_table_that_is_being_written() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDatabase::open(&directory.path().join("state")).unwrap();
        let mut ingestion = state.keyspace.start_ingestion().unwrap();
        for key in [b"a", b"b"] {
            ingestion.write(tagged(key), vec![1_u8; 200_000]).unwrap();
        }
        let table = state.tables.newest().expect("a table");
        assert!(table.metadata().unwrap().len() >= 200_000);
        state.tables.sync_newest().unwrap();
    }

    #[test]
    fn a_deleted_table_is_missing_but_a_compacted_one_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDatabase::open(&directory.path().join("state")).unwrap();
        let inventory = crate::Inventory::open(directory.path()).unwrap();
        inventory.set_tree(&state.tree);
        for value in [1_u8, 2] {
            let mut ingestion = state.keyspace.start_ingestion().unwrap();
            ingestion.write(tagged(b"a"), vec![value]).unwrap();
            ingestion.finish().unwrap();
        }
        state.keyspace.major_compact().unwrap();
        assert_eq!(inventory.missing(), None);
        fs::rename(
            state.keyspace.path().join("tables"),
            directory.path().join("aside"),
        )
        .unwrap();
        assert!(matches!(inventory.missing(), Some(crate::Missing::Gone(_))));
        drop(state);
        assert_eq!(inventory.missing(), None);
    }
}
