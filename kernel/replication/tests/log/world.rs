//! A server's log on a model disk, with an oracle of its contents.

use std::collections::BTreeMap;

use bytes::Bytes;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{ClusterId, Incarnation, LogIndex, LogTime, ServerId, Term, Zxid};
use folkmoot_replication::consensus::{PersistId, RecoveredLog};
use folkmoot_replication::log::{
    Log, LogConfig, LogOrigin, LogRecord, RecoverError, Recovered, SnapshotStep,
};

use crate::log::disk::ModelDisk;

/// A header and nine blocks, so that the histories fill several segments.
pub(crate) const SEGMENT_BYTES: u64 = 10 * 4096;

pub(crate) fn config() -> LogConfig {
    LogConfig {
        cluster: ClusterId([7; 16]),
        server: ServerId(2),
        incarnation: Incarnation(0x1234_5678),
        segment_bytes: SEGMENT_BYTES,
        recent_bytes_max: 20_000,
    }
}

/// The contents of a log after a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) term: Term,
    pub(crate) vote: Option<ServerId>,
    pub(crate) admitted: bool,
    pub(crate) known_incarnations: BTreeMap<ServerId, Incarnation>,
    /// The entry of the snapshot that the entries follow, and its zxid.
    pub(crate) base: (LogIndex, Zxid),
    pub(crate) entries: Vec<Entry>,
}

impl Held {
    pub(crate) const fn empty() -> Self {
        Self {
            term: Term::ZERO,
            vote: None,
            admitted: false,
            known_incarnations: BTreeMap::new(),
            base: (LogIndex::ZERO, Zxid::ZERO),
            entries: Vec::new(),
        }
    }

    pub(crate) fn last(&self) -> LogIndex {
        self.entries.last().map_or(self.base.0, |entry| entry.index)
    }

    fn last_zxid(&self) -> Zxid {
        self.entries
            .last()
            .map_or(self.base.1, |entry| entry.last_zxid)
    }

    pub(crate) fn next_entry(&self, payload_bytes: usize) -> Entry {
        let index = self.last().next();
        let byte = (index.0 * 31 + self.term.0 * 7) as u8;
        Entry {
            index,
            term: self.term,
            last_zxid: Zxid(self.last_zxid().0 + 3),
            kind: EntryKind::Batch,
            payload: Bytes::from(vec![byte; payload_bytes]),
        }
    }

    fn apply(&mut self, record: &LogRecord) {
        match record {
            LogRecord::HardState { term, vote } => (self.term, self.vote) = (*term, *vote),
            LogRecord::Entry(entry) => self.entries.push(entry.clone()),
            LogRecord::Truncate { last } => self.entries.retain(|entry| entry.index <= *last),
            LogRecord::SnapshotInstalled { meta } => {
                self.base = (meta.index, meta.zxid);
                self.entries.clear();
            }
            LogRecord::Repaired { .. } => {}
            LogRecord::Admitted => self.admitted = true,
            LogRecord::PeerIncarnation {
                server,
                incarnation,
            } => drop(self.known_incarnations.insert(*server, *incarnation)),
        }
    }

    pub(crate) fn meta_at(&self, index: LogIndex) -> StateMeta {
        let entry = self
            .entries
            .iter()
            .find(|entry| entry.index == index)
            .unwrap();
        meta(index, entry.term, entry.last_zxid)
    }
}

pub(crate) fn meta(index: LogIndex, term: Term, zxid: Zxid) -> StateMeta {
    StateMeta {
        cluster: config().cluster,
        index,
        term,
        zxid,
        log_time: LogTime(index.0 * 10),
        state_hash: index.0 * 1000,
        feature_level: 1,
        bootstrap: Bytes::from_static(b"the members"),
        members: Bytes::new(),
    }
}

/// The log, its disk, its checkpoint store, and everything that was appended to it.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) log: Log,
    pub(crate) disk: ModelDisk,
    pub(crate) current: Option<StateMeta>,
    pub(crate) prepared: Option<StateMeta>,
    /// The expected contents after each record, beginning with an empty log.
    pub(crate) history: Vec<Held>,
    /// The number of records that were reported as durable.
    pub(crate) promised: usize,
    /// The position in the history at which each persist ends.
    persists: Vec<(PersistId, usize)>,
    next_persist: u64,
}

impl World {
    pub(crate) fn create() -> Self {
        let (log, state) = Log::create(config(), LogOrigin::Bootstrap);
        assert_eq!(state.last_index, LogIndex::ZERO);
        Self::with(log, ModelDisk::default(), vec![Held::empty()], 0)
    }

    fn with(log: Log, disk: ModelDisk, history: Vec<Held>, promised: usize) -> Self {
        Self {
            log,
            disk,
            current: None,
            prepared: None,
            history,
            promised,
            persists: Vec::new(),
            next_persist: 1,
        }
    }

    /// Returns the contents with all appended records.
    pub(crate) fn held(&self) -> &Held {
        self.history.last().unwrap()
    }

    /// Returns the contents with all durable records.
    pub(crate) fn durable(&self) -> &Held {
        &self.history[self.promised]
    }

    pub(crate) fn append(&mut self, records: Vec<LogRecord>) {
        for record in &records {
            let mut held = self.held().clone();
            held.apply(record);
            self.history.push(held);
        }
        let id = PersistId(self.next_persist);
        self.next_persist += 1;
        self.persists.push((id, self.history.len() - 1));
        self.log.append(id, records);
    }

    pub(crate) fn append_entries(&mut self, sizes: &[usize]) {
        let mut held = self.held().clone();
        let records = sizes.iter().map(|bytes| {
            let record = LogRecord::Entry(held.next_entry(*bytes));
            held.apply(&record);
            record
        });
        let records = records.collect();
        self.append(records);
    }

    /// Submits the operations that the log requests.
    pub(crate) fn submit(&mut self) -> bool {
        let mut any = false;
        while let Some(op) = self.log.poll_op() {
            self.disk.submit(op);
            any = true;
        }
        any
    }

    /// Completes the first open operation, or the last one if `last`.
    pub(crate) fn complete_one(&mut self, last: bool) -> bool {
        let open = self.disk.open();
        let Some(id) = (if last { open.last() } else { open.first() }) else {
            return false;
        };
        let result = self.disk.complete(*id);
        self.log.handle_done(*id, result).unwrap();
        if let Some(done) = self.log.poll_durable() {
            let (_, promised) = self.persists.iter().find(|(id, _)| *id == done).unwrap();
            self.promised = self.promised.max(*promised);
            self.install_if_logged();
        }
        true
    }

    fn install_if_logged(&mut self) {
        if let Some(prepared) = &self.prepared
            && self.history[..=self.promised]
                .iter()
                .any(|held| held.base.0 == prepared.index)
        {
            self.log.compact(prepared.index);
            self.current = self.prepared.take();
        }
    }

    /// Takes a durable checkpoint of an applied entry.
    pub(crate) fn checkpoint(&mut self, index: LogIndex) {
        self.current = Some(self.durable().meta_at(index));
        self.log.compact(index);
    }

    /// Completes operations until none is left.
    pub(crate) fn settle(&mut self) {
        while self.submit() || self.complete_one(false) {}
    }

    pub(crate) fn recover(&self, disk: &ModelDisk) -> Result<Recovered, RecoverError> {
        Log::recover(
            &config(),
            disk,
            self.current.as_ref(),
            self.prepared.as_ref(),
        )
    }

    /// Restarts the server on the disk that a crash has left. Its log must have all durable
    /// records, can have more of the appended ones, and nothing else.
    pub(crate) fn restart(&self, disk: ModelDisk) -> Self {
        let recovered = self.recover(&disk).unwrap();
        let found = self.recognize(&recovered, &disk);
        let mut world = Self::with(
            recovered.log,
            disk,
            self.history[..=found].to_vec(),
            self.promised,
        );
        world.current = self.current.clone();
        world.prepared = self.prepared.clone();
        world
    }

    /// Starts a recovered log. From then on, all of its contents are durable.
    pub(crate) fn start(&mut self) {
        while !self.log.is_started() {
            self.submit();
            self.complete_one(false);
        }
        self.promised = self.history.len() - 1;
        self.install_if_logged();
    }

    fn recognize(&self, recovered: &Recovered, disk: &ModelDisk) -> usize {
        let state = &recovered.state;
        assert_eq!(
            state.damaged_up_to, None,
            "a crash was reported as a loss of data"
        );
        let held = found(recovered, disk);
        let place = self
            .history
            .iter()
            .enumerate()
            .rev()
            .find(|(place, promised)| *place >= self.promised && is_same(&held, promised, state));
        let Some((place, _)) = place else {
            panic!(
                "expected at least {:?} (after {} records), found {:?}",
                brief(self.durable()),
                self.promised,
                brief(&held)
            );
        };
        if recovered.snapshot == SnapshotStep::Install {
            assert_eq!(
                Some(state.applied),
                self.prepared.as_ref().map(|meta| meta.index)
            );
        } else {
            assert_eq!(
                state.applied,
                self.current
                    .as_ref()
                    .map_or(LogIndex::ZERO, |meta| meta.index)
            );
        }
        place
    }
}

/// Returns the contents of a recovered log, read entry by entry.
pub(crate) fn found(recovered: &Recovered, disk: &ModelDisk) -> Held {
    let state = &recovered.state;
    let base = state
        .base
        .as_ref()
        .map_or((LogIndex::ZERO, Zxid::ZERO), |meta| (meta.index, meta.zxid));
    let mut entries: Vec<Entry> = Vec::new();
    while entries.last().map_or(base.0, |entry| entry.index) < state.last_index {
        let from = entries.last().map_or(base.0, |entry| entry.index).next();
        let read = recovered
            .log
            .read(disk, from, state.last_index, 5000)
            .unwrap();
        assert_eq!(read.first().map(|entry| entry.index), Some(from));
        entries.extend(read);
    }
    check_state(state, &entries);
    Held {
        term: state.term,
        vote: state.vote,
        admitted: state.admitted,
        known_incarnations: state.known_incarnations.clone(),
        base,
        entries,
    }
}

fn check_state(state: &RecoveredLog, entries: &[Entry]) {
    let recent = &entries[entries.len() - state.recent.len()..];
    assert_eq!(
        state.recent, recent,
        "the recent entries must be the last ones"
    );
    let mut terms: Vec<(LogIndex, Term)> = Vec::new();
    for entry in entries {
        if terms.last().is_none_or(|(_, term)| *term != entry.term) {
            terms.push((entry.index, entry.term));
        }
    }
    assert_eq!(state.term_runs, terms);
    let base_zxid = state.base.as_ref().map_or(Zxid::ZERO, |meta| meta.zxid);
    assert_eq!(
        state.last_zxid,
        entries.last().map_or(base_zxid, |entry| entry.last_zxid)
    );
}

/// Returns whether the contents are the expected ones, except for what a checkpoint covers.
fn is_same(found: &Held, promised: &Held, state: &RecoveredLog) -> bool {
    let visible: Vec<_> = promised
        .entries
        .iter()
        .filter(|entry| entry.index > found.base.0)
        .collect();
    let base = promised.base.0 == found.base.0
        || (promised.base.0 < found.base.0 && found.base.0 == state.applied);
    base && (found.term, found.vote) == (promised.term, promised.vote)
        && (found.admitted, &found.known_incarnations)
            == (promised.admitted, &promised.known_incarnations)
        && found.last() == promised.last().max(found.base.0)
        && found.entries.iter().eq(visible)
}

fn brief(held: &Held) -> (Term, Option<ServerId>, LogIndex, LogIndex) {
    (held.term, held.vote, held.base.0, held.last())
}
