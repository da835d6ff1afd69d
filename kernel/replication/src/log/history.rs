//! The terms of the log's entries, and the entries that change the servers. Consensus needs both
//! for the whole log when it starts.

use bytes::Bytes;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::{LogIndex, Term};

use super::LogRecord;
use super::format::StoredRecord;
use crate::mutation::{self, Mutation};

#[derive(Default)]
pub(crate) struct History {
    /// (First index, term) of each run of entries with equal terms, in ascending order.
    runs: Vec<(LogIndex, Term)>,
    last: LogIndex,
    /// The entries with servers (rule R45).
    listings: Vec<Entry>,
}

impl History {
    pub(crate) fn record(&mut self, record: &StoredRecord) {
        match record {
            StoredRecord::Consensus(LogRecord::Entry(entry)) => {
                if self.runs.last().is_none_or(|(_, term)| *term != entry.term) {
                    self.runs.push((entry.index, entry.term));
                }
                if entry.kind == EntryKind::Servers {
                    // A copy, so that the entry does not keep its whole segment in memory.
                    let payload = Bytes::copy_from_slice(&entry.payload);
                    let entry = entry.clone();
                    self.listings.push(Entry { payload, ..entry });
                }
                self.last = entry.index;
            }
            StoredRecord::Consensus(LogRecord::Truncate { last }) => {
                if !mutation::is_on(Mutation::RecoverTruncatedServers) {
                    self.listings.retain(|entry| entry.index <= *last);
                }
                while self.runs.pop_if(|(first, _)| *first > *last).is_some() {}
                self.last = *last;
            }
            StoredRecord::Consensus(LogRecord::SnapshotInstalled { meta }) => {
                self.runs.clear();
                self.listings.clear();
                self.last = meta.index;
            }
            StoredRecord::Consensus(
                LogRecord::HardState { .. }
                | LogRecord::Repaired { .. }
                | LogRecord::Admitted
                | LogRecord::PeerIncarnation { .. },
            )
            | StoredRecord::Damaged { .. } => {}
        }
    }

    pub(crate) fn term(&self, index: LogIndex) -> Option<Term> {
        let run = self.runs.iter().rev().find(|(first, _)| *first <= index)?;
        (index <= self.last).then_some(run.1)
    }

    /// Returns the entries after `base` with servers.
    pub(crate) fn listings_after(&self, base: LogIndex) -> Vec<Entry> {
        let after = self.listings.iter().filter(|entry| entry.index > base);
        after.cloned().collect()
    }

    /// Returns the runs that cover the entries up to `base`; none if the log lacks that entry.
    pub(crate) fn up_to(&self, base: LogIndex) -> Vec<(LogIndex, Term)> {
        if base > self.last {
            return Vec::new();
        }
        let runs = self.runs.iter().copied();
        runs.take_while(|(first, _)| *first <= base).collect()
    }

    /// Returns the runs that cover the entries after `base`.
    pub(crate) fn after(&self, base: LogIndex) -> Vec<(LogIndex, Term)> {
        let first = base.next();
        let before = self.term(first).map(|term| (first, term));
        let after = self
            .runs
            .iter()
            .copied()
            .filter(|(start, _)| *start > first);
        before.into_iter().chain(after).collect()
    }
}
