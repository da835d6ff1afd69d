//! Reading entries from disk.

use bytes::Bytes;
use folkmoot_proto::entry::Entry;
use folkmoot_proto::{Incarnation, LogIndex};

use super::format::{StoredRecord, WriteGroup};
use super::index::RunPlace;
use super::{DiskError, Log, LogReader, LogRecord, SegmentNumber};

/// The reason a durable entry cannot be read. The process must stop, and recovery handles the
/// damage at the next start (rule R23).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogReadError {
    #[error("cannot read the log: {0}")]
    Disk(#[from] DiskError),
    /// The bytes differ from those that were written.
    #[error("segment {segment} of the log is damaged at byte {offset}")]
    Damaged {
        segment: SegmentNumber,
        /// The start of the damaged write group.
        offset: u64,
    },
}

impl Log {
    /// Reads the entries `from..=to`, in order, up to `bytes_max` bytes of payload, but at least
    /// one entry. Returns nothing if the log does not have `from`, or has damage there that a
    /// checkpoint covers.
    ///
    /// # Errors
    ///
    /// Fails if entries that no checkpoint covers are damaged or cannot be read.
    pub fn read(
        &self,
        reader: &dyn LogReader,
        from: LogIndex,
        to: LogIndex,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, LogReadError> {
        let to = to.min(self.last);
        let mut taken = Taken {
            next: from,
            to,
            bytes_left: bytes_max,
            is_full: false,
            entries: Vec::new(),
        };
        // Entries that are not durable yet are in memory, and replace those in the index.
        let unwritten = self
            .unwritten
            .front()
            .map_or(LogIndex(u64::MAX), |(_, first)| first.index);
        if from < unwritten {
            for place in self.index.from(from) {
                if taken.is_full || taken.next >= unwritten || place.first > taken.next {
                    break;
                }
                let run = match read_run(reader, place, self.config.incarnation) {
                    Ok(run) => run,
                    // A checkpoint covers these entries, so a peer can receive them in a snapshot.
                    Err(_) if place.last <= self.covered => break,
                    Err(error) => return Err(error),
                };
                for entry in run {
                    if entry.index < unwritten && entry.index <= place.last {
                        taken.take(entry);
                    }
                }
            }
        }
        for (_, entry) in &self.unwritten {
            taken.take(entry.clone());
        }
        Ok(taken.entries)
    }
}

/// Collects entries without gaps: at least one, then as many as fit into `bytes_left`.
struct Taken {
    next: LogIndex,
    to: LogIndex,
    bytes_left: usize,
    is_full: bool,
    entries: Vec<Entry>,
}

impl Taken {
    fn take(&mut self, entry: Entry) {
        if self.is_full || entry.index != self.next || entry.index > self.to {
            return;
        }
        if entry.payload.len() > self.bytes_left && !self.entries.is_empty() {
            self.is_full = true;
            return;
        }
        self.bytes_left = self.bytes_left.saturating_sub(entry.payload.len());
        self.next = entry.index.next();
        self.is_full = self.next > self.to;
        self.entries.push(entry);
    }
}

/// Returns the entries that a write group adds, without those that it truncates itself.
fn read_run(
    reader: &dyn LogReader,
    place: &RunPlace,
    incarnation: Incarnation,
) -> Result<Vec<Entry>, LogReadError> {
    let damaged = LogReadError::Damaged {
        segment: place.segment,
        offset: place.offset,
    };
    let bytes = Bytes::from(reader.read(place.segment, place.offset, place.bytes)?);
    let Some(run) = WriteGroup::decode(place.segment, place.offset, &bytes, incarnation) else {
        return Err(damaged);
    };
    let Ok(records) = run.decode_records() else {
        return Err(damaged);
    };
    let mut entries: Vec<Entry> = Vec::new();
    for record in records {
        match record {
            StoredRecord::Consensus(LogRecord::Entry(entry)) => entries.push(entry),
            StoredRecord::Consensus(LogRecord::Truncate { last }) => {
                entries.retain(|entry| entry.index <= last);
            }
            StoredRecord::Consensus(LogRecord::SnapshotInstalled { .. }) => entries.clear(),
            StoredRecord::Consensus(
                LogRecord::HardState { .. }
                | LogRecord::Repaired { .. }
                | LogRecord::Admitted
                | LogRecord::PeerIncarnation { .. },
            )
            | StoredRecord::Damaged { .. } => {}
        }
    }
    Ok(entries)
}
