//! Early syncs of fjall's tables, which fjall itself syncs only after up to 64 MiB.
//!
//! A compaction filter runs on the writing thread before each record, so it can sync the table.
//! Unlike the size of tables, a filter is not stored, and so applies to every database.

use std::fs::{self, File};
use std::io;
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
