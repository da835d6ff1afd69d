//! Early syncs of fjall's tables, which fjall itself syncs only after up to 64 MiB.
//!
//! A compaction filter runs on the writing thread before each record, so it can sync the table.
//! Unlike the size of tables, a filter is not stored, and so applies to every database.
//! A flush has no such hook, so another thread syncs its table as it grows.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use fjall::Keyspace;
use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};

use crate::steps::SyncSteps;

/// The directory of a keyspace's tables. fjall takes the filter before it opens the keyspace.
#[derive(Clone, Default)]
pub(super) struct Tables(Arc<OnceLock<PathBuf>>);

impl Tables {
    pub(super) fn locate(&self, keyspace: &Keyspace) {
        self.0.get_or_init(|| keyspace.path().join("tables"));
    }

    /// Syncs the table that is being written. Without a free file descriptor, fjall's own sync
    /// suffices.
    pub(super) fn sync_newest(&self) -> io::Result<()> {
        self.newest().map_or(Ok(()), |table| table.sync_data())
    }

    /// Opens the table with the highest number. Only one thread writes tables at a time.
    pub(super) fn newest(&self) -> Option<File> {
        let directory = self.0.get()?;
        let entries = fs::read_dir(directory).ok()?.flatten();
        let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u64>().ok());
        File::open(directory.join(numbers.max()?.to_string())).ok()
    }
}

impl Factory for Tables {
    fn name(&self) -> &str {
        "early syncs"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(Compaction {
            tables: self.clone(),
            steps: SyncSteps::new(),
        })
    }
}

struct Compaction {
    tables: Tables,
    steps: SyncSteps,
}

impl CompactionFilter for Compaction {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        let bytes = item.key().len() + item.value()?.len();
        self.steps
            .before_write(bytes, || self.tables.sync_newest())?;
        Ok(Verdict::Keep)
    }
}

/// The early syncs of a table that fjall's thread writes without a filter.
///
/// They cannot fail that table, but Linux also reports their errors to fjall's own sync, because its
/// file descriptor is older (rule R22).
pub(super) struct Flush {
    tables: Tables,
    steps: SyncSteps,
    /// The inode and the size of the newest table at the last look.
    seen: Option<(u64, u64)>,
}

impl Flush {
    /// Begins to count the bytes that are written from now on.
    pub(super) fn begin(tables: &Tables) -> Self {
        let newest = tables.newest().and_then(|table| table.metadata().ok());
        Self {
            tables: tables.clone(),
            steps: SyncSteps::new(),
            seen: newest.map(|newest| (newest.ino(), newest.len())),
        }
    }

    /// Calls `sync` for the newest table if it has grown by a step.
    pub(super) fn look(&mut self, sync: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        let Some(table) = self.tables.newest() else {
            return Ok(());
        };
        let metadata = table.metadata()?;
        let counted = match self.seen.replace((metadata.ino(), metadata.len())) {
            Some((inode, bytes)) if inode == metadata.ino() => bytes,
            _ => 0,
        };
        let grown = usize::try_from(metadata.len().saturating_sub(counted)).unwrap_or(usize::MAX);
        self.steps.after_write(grown, || sync(&table))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::STEP_BYTES;

    #[test]
    fn r22_a_flush_is_synced_once_its_table_has_a_step() {
        let directory = tempfile::tempdir().unwrap();
        let tables = Tables(Arc::new(OnceLock::from(directory.path().to_owned())));
        let write = |name: &str, bytes: usize| {
            fs::write(directory.path().join(name), vec![1_u8; bytes]).unwrap();
        };
        write("9", 2 * STEP_BYTES);
        let mut flush = Flush::begin(&tables);
        let mut look = || flush.look(|_| Err(io::Error::other("broken")));
        look().expect("an earlier table does not count");
        write("10", STEP_BYTES - 1);
        look().expect("no sync yet");
        look().expect("the table has not grown");
        write("10", STEP_BYTES);
        look().expect_err("a step is full");
    }
}
