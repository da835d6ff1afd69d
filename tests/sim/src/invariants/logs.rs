//! The contents of each server's log, according to the records that it has written. The invariants
//! of consensus are based on them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use folkmoot_proto::entry::Entry;
use folkmoot_proto::{LogIndex, ServerId, Term};
use folkmoot_replication::consensus::PersistId;
use folkmoot_replication::log::LogRecord;
use xxhash_rust::xxh3::xxh3_64;

/// The fingerprint of an entry: equal entries have equal prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Print {
    pub(crate) term: Term,
    pub(crate) payload: u64,
}

impl Print {
    pub(crate) fn of(entry: &Entry) -> Self {
        Self {
            term: entry.term,
            payload: xxh3_64(&entry.payload) ^ entry.last_zxid.0 ^ ((entry.kind as u64) << 56),
        }
    }
}

/// One server's log: the entries after `base`.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServerLog {
    base: LogIndex,
    base_term: Term,
    entries: Vec<Print>,
    /// The last entry that the disk has reported as durable.
    durable: LogIndex,
    /// Writes in flight, each with the last entry that it makes durable.
    in_flight: VecDeque<(PersistId, LogIndex)>,
}

impl ServerLog {
    pub(crate) fn last(&self) -> LogIndex {
        LogIndex(self.base.0 + self.entries.len() as u64)
    }

    pub(crate) fn base(&self) -> LogIndex {
        self.base
    }

    /// Returns the entry at `index`, or none if the log does not have it or it is not after the
    /// base.
    pub(crate) fn at(&self, index: LogIndex) -> Option<Print> {
        let place = index.0.checked_sub(self.base.0 + 1)?;
        self.entries.get(place as usize).copied()
    }

    /// Returns the term at `index`, which may be the base.
    pub(crate) fn term_at(&self, index: LogIndex) -> Option<Term> {
        match index == self.base {
            true => Some(self.base_term),
            false => self.at(index).map(|print| print.term),
        }
    }

    fn restart(&mut self, base: LogIndex, base_term: Term) {
        *self = Self {
            base,
            base_term,
            entries: Vec::new(),
            durable: base,
            in_flight: VecDeque::new(),
        };
    }

    fn truncate(&mut self, last: LogIndex) {
        let keep = last.0.saturating_sub(self.base.0);
        self.entries.truncate(keep as usize);
        self.durable = self.durable.min(last);
        for (_, durable) in &mut self.in_flight {
            *durable = (*durable).min(last);
        }
    }

    fn write(&mut self, record: &LogRecord) {
        match record {
            LogRecord::Entry(entry) => {
                self.entries.push(Print::of(entry));
                assert!(
                    self.last() == entry.index,
                    "entry {} is written after entry {}",
                    entry.index,
                    self.last().0 - 1
                );
            }
            LogRecord::Truncate { last } => self.truncate(*last),
            LogRecord::SnapshotInstalled { meta } => {
                let in_flight = std::mem::take(&mut self.in_flight);
                self.restart(meta.index, meta.term);
                self.durable = LogIndex::ZERO;
                self.in_flight = in_flight
                    .into_iter()
                    .map(|(id, _)| (id, LogIndex::ZERO))
                    .collect();
            }
            LogRecord::HardState { .. }
            | LogRecord::Repaired { .. }
            | LogRecord::Admitted
            | LogRecord::PeerIncarnation { .. } => {}
        }
    }
}

/// The logs of all servers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Logs {
    logs: BTreeMap<ServerId, ServerLog>,
    /// Each server's log at the time when its disk last lost data.
    lost: BTreeMap<ServerId, ServerLog>,
    /// Servers whose data directory was emptied. Their acknowledgements do not count until they
    /// have joined again (rules R21, R46).
    wiped: BTreeSet<ServerId>,
}

impl Logs {
    pub(crate) fn of(&self, server: ServerId) -> Option<&ServerLog> {
        self.logs.get(&server)
    }

    /// Records that a disk loses data. The entries that it had still count as stored, because the
    /// other disks of the majority have them.
    pub(crate) fn lose(&mut self, server: ServerId) {
        if let Some(log) = self.logs.get(&server) {
            self.lost.insert(server, log.clone());
        }
    }

    /// Records that a server's data directory is emptied.
    pub(crate) fn wipe(&mut self, server: ServerId) {
        self.lose(server);
        self.wiped.insert(server);
    }

    /// Returns whether a server's data directory was emptied, and it has not joined again.
    pub(crate) fn is_wiped(&self, server: ServerId) -> bool {
        self.wiped.contains(&server)
    }

    /// Returns the servers whose disks have the entry `print` at `index`, or had it before they
    /// lost data.
    pub(crate) fn disks_with(&self, index: LogIndex, print: Print) -> Vec<ServerId> {
        let has = |log: &ServerLog| {
            log.durable >= index && (log.base >= index || log.at(index) == Some(print))
        };
        let holders = self.logs.iter().filter(|(server, log)| {
            (has(log) && !self.wiped.contains(server)) || self.lost.get(server).is_some_and(has)
        });
        holders.map(|(server, _)| *server).collect()
    }

    /// Returns whether a majority of disks has all of `server`'s log without that server.
    pub(crate) fn covered_without(&self, server: ServerId) -> bool {
        let Some(mine) = self.logs.get(&server) else {
            return false;
        };
        let last = mine.last();
        let holders = self.logs.iter().filter(|(other, log)| {
            **other != server && log.durable >= last && log.term_at(last) == mine.term_at(last)
        });
        holders.count() > self.logs.len() / 2
    }

    /// Records the log that a server has recovered.
    pub(crate) fn recovered(
        &mut self,
        server: ServerId,
        base: (LogIndex, Term),
        entries: &[Print],
    ) {
        let log = self.logs.entry(server).or_default();
        log.restart(base.0, base.1);
        log.entries.extend_from_slice(entries);
        log.durable = log.last();
    }

    /// Adds a record to a server's log. The write can have more records until `written` is called.
    pub(crate) fn write(&mut self, server: ServerId, record: &LogRecord) {
        if *record == LogRecord::Admitted {
            self.wiped.remove(&server);
        }
        self.logs.entry(server).or_default().write(record);
    }

    /// Records the end of the write `id`.
    pub(crate) fn written(&mut self, server: ServerId, id: PersistId) {
        let log = self.logs.entry(server).or_default();
        log.in_flight.push_back((id, log.last()));
    }

    /// Records that all writes up to `id` are durable.
    pub(crate) fn durable(&mut self, server: ServerId, id: PersistId) {
        let log = self.logs.entry(server).or_default();
        while log.in_flight.front().is_some_and(|(first, _)| *first <= id) {
            if let Some((_, durable)) = log.in_flight.pop_front() {
                log.durable = log.durable.max(durable);
            }
        }
    }
}
