//! A server's disk in memory, with synced and unsynced records.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::servers::Servers;
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term, Zxid};
use folkmoot_replication::consensus::{PersistId, RecoveredLog};
use folkmoot_replication::log::LogRecord;

use crate::consensus::fixtures::bootstrap;

/// The records of the log: those that survive a crash, and those that wait for a sync.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    synced: Vec<LogRecord>,
    pending: VecDeque<(PersistId, Vec<LogRecord>)>,
    /// The checkpoint. The log no longer has the entries up to it.
    pub(crate) checkpoint: Option<StateMeta>,
    pub(crate) wiped: bool,
    pub(crate) damaged_up_to: Option<LogIndex>,
}

/// The log that results from the records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Replayed {
    pub(crate) term: Term,
    pub(crate) vote: Option<ServerId>,
    pub(crate) base: (LogIndex, Term, Zxid),
    pub(crate) bootstrap: Bytes,
    pub(crate) entries: Vec<Entry>,
    pub(crate) repaired: bool,
    pub(crate) admitted: bool,
    pub(crate) known_incarnations: BTreeMap<ServerId, Incarnation>,
    pub(crate) installed: Option<StateMeta>,
}

impl Disk {
    /// Creates the disk of an admitted server with these records.
    pub(crate) fn with_records(mut synced: Vec<LogRecord>) -> Self {
        synced.insert(0, LogRecord::Admitted);
        Self {
            synced,
            ..Self::default()
        }
    }

    /// Returns an empty disk in place of one that had data.
    pub(crate) fn wiped() -> Self {
        Self {
            wiped: true,
            ..Self::default()
        }
    }

    pub(crate) fn write(&mut self, id: PersistId, records: Vec<LogRecord>) {
        self.pending.push_back((id, records));
    }

    pub(crate) fn sync_one(&mut self) -> Option<PersistId> {
        let (id, records) = self.pending.pop_front()?;
        self.synced.extend(records);
        Some(id)
    }

    /// Loses the unsynced records, except for the `kept` oldest ones.
    pub(crate) fn crash(&mut self, kept: usize) {
        let pending = std::mem::take(&mut self.pending);
        let records = pending.into_iter().flat_map(|(_, records)| records);
        self.synced.extend(records.take(kept));
    }

    /// Loses the last synced entries: at most `lost`, and none that the checkpoint covers. As in
    /// the real log, this records the loss and raises the term.
    pub(crate) fn damage(&mut self, lost: usize) {
        let log = self.written();
        let kept = log
            .entries
            .len()
            .saturating_sub(lost)
            .max(usize::from(log.base.0.0 == 0));
        let last = LogIndex(log.base.0.0 + kept as u64);
        self.damaged_up_to = log.entries.last().map(|entry| entry.index);
        let (term, vote) = (log.term.next(), None);
        let raised = LogRecord::HardState { term, vote };
        self.synced.extend([LogRecord::Truncate { last }, raised]);
    }

    pub(crate) fn pending_writes(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn pending_records(&self) -> usize {
        self.pending.iter().map(|(_, records)| records.len()).sum()
    }

    /// Returns the log as written by the running machine, including unsynced records.
    pub(crate) fn written(&self) -> Replayed {
        let pending = self.pending.iter().flat_map(|(_, records)| records);
        self.replay(self.synced.iter().chain(pending))
    }

    /// Returns the servers as of the end of the log.
    pub(crate) fn servers(&self, voters: u64) -> Servers {
        let log = self.written();
        let mut entries = log.entries.iter().rev();
        let changed = entries.find(|entry| entry.kind == EntryKind::Servers);
        let base = [log.installed, self.checkpoint.clone()];
        let base = base.into_iter().flatten().max_by_key(|meta| meta.index);
        let of_base = base.map_or(Bytes::new(), |meta| meta.members);
        let payload = changed.map_or(of_base, |entry| entry.payload.clone());
        match payload.is_empty() {
            true => Servers::from_bootstrap(&Bootstrap::from_bytes(&bootstrap(voters)).unwrap()),
            false => Servers::from_bytes(&payload).unwrap(),
        }
    }

    /// Returns whether the entry would survive a crash now.
    pub(crate) fn has(&self, entry: &Entry) -> bool {
        let log = self.replay(self.synced.iter());
        entry.index <= log.base.0 || log.entries.contains(entry)
    }

    /// Returns the log that a restarted server recovers.
    pub(crate) fn recover(&self) -> RecoveredLog {
        let log = self.replay(self.synced.iter());
        let (base_index, _, base_zxid) = log.base;
        let mut term_runs: Vec<(LogIndex, Term)> = Vec::new();
        for entry in &log.entries {
            if term_runs.last().is_none_or(|(_, term)| *term != entry.term) {
                term_runs.push((entry.index, entry.term));
            }
        }
        let base = [log.installed.clone(), self.checkpoint.clone()];
        let base = base
            .into_iter()
            .flatten()
            .find(|meta| meta.index == base_index);
        let applied = self
            .checkpoint
            .as_ref()
            .map_or(LogIndex::ZERO, |meta| meta.index);
        let listed = log.entries.iter();
        let listed = listed.filter(|entry| entry.kind == EntryKind::Servers);
        RecoveredLog {
            is_new: self.synced.is_empty(),
            term: log.term,
            vote: log.vote,
            base,
            bootstrap: log.bootstrap,
            applied: applied.max(base_index),
            // Only the last two, so that the server must read older ones from the log.
            recent: log.entries.iter().rev().take(2).rev().cloned().collect(),
            term_runs,
            covered_runs: Vec::new(),
            last_index: log.entries.last().map_or(base_index, |entry| entry.index),
            last_zxid: log
                .entries
                .last()
                .map_or(base_zxid, |entry| entry.last_zxid),
            servers: listed.cloned().collect(),
            damaged_up_to: self.damaged_up_to.filter(|_| !log.repaired),
            wiped: self.wiped,
            admitted: log.admitted,
            known_incarnations: log.known_incarnations,
        }
    }

    fn replay<'a>(&'a self, records: impl Iterator<Item = &'a LogRecord>) -> Replayed {
        let mut log = Replayed::default();
        for record in records {
            match record.clone() {
                LogRecord::HardState { term, vote } => (log.term, log.vote) = (term, vote),
                LogRecord::Entry(entry) => {
                    if entry.index == LogIndex(1) {
                        log.bootstrap = entry.payload.clone();
                    }
                    log.entries.push(entry);
                }
                LogRecord::Truncate { last } => log.entries.retain(|entry| entry.index <= last),
                LogRecord::SnapshotInstalled { meta } => {
                    log.base = (meta.index, meta.term, meta.zxid);
                    log.bootstrap = meta.bootstrap.clone();
                    log.entries.clear();
                    log.installed = Some(meta);
                }
                LogRecord::Repaired { .. } => log.repaired = true,
                LogRecord::Admitted => log.admitted = true,
                LogRecord::PeerIncarnation {
                    server,
                    incarnation,
                } => drop(log.known_incarnations.insert(server, incarnation)),
            }
        }
        if let Some(checkpoint) = self
            .checkpoint
            .as_ref()
            .filter(|meta| meta.index > log.base.0)
        {
            log.base = (checkpoint.index, checkpoint.term, checkpoint.zxid);
            log.entries.retain(|entry| entry.index > checkpoint.index);
        }
        log
    }
}
