//! A model of the log for clusters of consensus alone. It keeps records in memory, and
//! distinguishes durable ones from those that a crash may lose. The kernel's log runs on a
//! simulated disk instead.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term, Zxid};
use folkmoot_replication::consensus::{LogReadRequest, PersistId, RecoveredLog};
use folkmoot_replication::log::LogRecord;

use crate::dice::Dice;

/// A server's durable log, and the pending records behind it.
#[derive(Debug, Default)]
pub(crate) struct ModelLog {
    term: Term,
    vote: Option<ServerId>,
    base: Option<StateMeta>,
    bootstrap: Bytes,
    /// Entries up to the base are kept only for peers.
    entries: VecDeque<Entry>,
    kept_after: Option<LogIndex>,
    admitted: bool,
    known_incarnations: BTreeMap<ServerId, Incarnation>,
    pending: VecDeque<(PersistId, Vec<LogRecord>)>,
}

impl ModelLog {
    pub(crate) fn is_empty(&self) -> bool {
        self.bootstrap.is_empty()
    }

    /// Returns the entry on whose state the log continues.
    pub(crate) fn base_index(&self) -> LogIndex {
        self.base.as_ref().map_or(LogIndex::ZERO, |base| base.index)
    }

    pub(crate) fn append(&mut self, id: PersistId, records: Vec<LogRecord>) {
        self.pending.push_back((id, records));
    }

    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Makes all pending records durable, and returns the id of the last write.
    pub(crate) fn sync(&mut self) -> Option<PersistId> {
        let mut last = None;
        while let Some((id, records)) = self.pending.pop_front() {
            records.into_iter().for_each(|record| self.keep(record));
            last = Some(id);
        }
        last
    }

    /// Loses pending records, except for a random number of the first ones. Returns whether any
    /// were lost.
    pub(crate) fn crash(&mut self, dice: &mut Dice) -> bool {
        let records: Vec<_> = self
            .pending
            .drain(..)
            .flat_map(|(_, records)| records)
            .collect();
        let kept = dice.below(records.len() as u64 + 1) as usize;
        let lost = records.len() - kept;
        for record in records.into_iter().take(kept) {
            self.keep(record);
        }
        self.kept_after = None;
        lost > 0
    }

    pub(crate) fn wipe(&mut self) {
        *self = Self::default();
    }

    /// Records that a checkpoint covers the entries up to `meta`.
    pub(crate) fn compact(&mut self, meta: StateMeta) {
        if meta.index > self.base_index() {
            self.base = Some(meta);
        }
    }

    /// Keeps the entries after this one for a peer.
    pub(crate) fn keep_after(&mut self, after: Option<LogIndex>) {
        self.kept_after = after;
    }

    /// Removes entries that are covered and not kept. Returns the last of them, if there was any.
    pub(crate) fn forget(&mut self) -> Option<LogIndex> {
        let covered = self.base_index();
        let up_to = self.kept_after.unwrap_or(covered).min(covered);
        let stay = self.entries.partition_point(|entry| entry.index <= up_to);
        self.entries
            .drain(..stay)
            .next_back()
            .map(|entry| entry.index)
    }

    pub(crate) fn read(&self, read: LogReadRequest) -> Vec<Entry> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut bytes = 0;
        for entry in self.written() {
            let expected = LogIndex(read.from.0 + entries.len() as u64);
            if entry.index != expected || entry.index > read.to {
                continue;
            }
            bytes += entry.payload.len();
            if bytes > read.bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        entries
    }

    /// Returns what a new process recovers.
    pub(crate) fn recover(&self, applied: LogIndex, wiped: bool) -> RecoveredLog {
        let base = self.base.as_ref();
        let last = self.entries().last();
        let mut term_runs: Vec<(LogIndex, Term)> = Vec::new();
        for entry in self.entries() {
            if term_runs.last().is_none_or(|(_, term)| *term != entry.term) {
                term_runs.push((entry.index, entry.term));
            }
        }
        let base_index = base.map_or(LogIndex::ZERO, |base| base.index);
        let base_zxid = base.map_or(Zxid::ZERO, |base| base.zxid);
        let listings = self.entries();
        let listings = listings.filter(|entry| entry.kind == EntryKind::Servers);
        RecoveredLog {
            is_new: self.is_empty(),
            term: self.term,
            vote: self.vote,
            base: self.base.clone(),
            bootstrap: self.bootstrap.clone(),
            applied,
            recent: self.entries().rev().take(8).rev().cloned().collect(),
            term_runs,
            covered_runs: Vec::new(),
            last_index: last.map_or(base_index, |entry| entry.index),
            last_zxid: last.map_or(base_zxid, |entry| entry.last_zxid),
            servers: listings.cloned().collect(),
            damaged_up_to: None,
            wiped,
            admitted: self.admitted,
            known_incarnations: self.known_incarnations.clone(),
        }
    }

    /// Returns all entries, including those that are not durable yet.
    fn written(&self) -> Vec<&Entry> {
        let mut written: Vec<&Entry> = self.entries.iter().collect();
        for record in self.pending.iter().flat_map(|(_, records)| records) {
            match record {
                LogRecord::Entry(entry) => written.push(entry),
                LogRecord::Truncate { last } => written.retain(|entry| entry.index <= *last),
                LogRecord::SnapshotInstalled { .. } => written.clear(),
                LogRecord::HardState { .. }
                | LogRecord::Repaired { .. }
                | LogRecord::Admitted
                | LogRecord::PeerIncarnation { .. } => {}
            }
        }
        written
    }

    /// Returns the durable entries after the base.
    pub(crate) fn entries(&self) -> impl DoubleEndedIterator<Item = &Entry> + ExactSizeIterator {
        let base = self.base_index();
        let covered = self.entries.partition_point(|entry| entry.index <= base);
        self.entries.range(covered..)
    }

    fn keep(&mut self, record: LogRecord) {
        match record {
            LogRecord::HardState { term, vote } => (self.term, self.vote) = (term, vote),
            LogRecord::Entry(entry) => {
                if entry.kind == EntryKind::Bootstrap {
                    self.bootstrap = entry.payload.clone();
                }
                self.entries.push_back(entry);
            }
            LogRecord::Truncate { last } => {
                while self.entries.back().is_some_and(|entry| entry.index > last) {
                    self.entries.pop_back();
                }
            }
            LogRecord::SnapshotInstalled { meta } => {
                self.entries.clear();
                self.bootstrap = meta.bootstrap.clone();
                self.base = Some(meta);
            }
            LogRecord::Admitted => self.admitted = true,
            LogRecord::PeerIncarnation {
                server,
                incarnation,
            } => drop(self.known_incarnations.insert(server, incarnation)),
            LogRecord::Repaired { .. } => {}
        }
    }
}
