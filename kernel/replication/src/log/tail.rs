//! The end of the log: everything that the next write group's header or the next segment's header
//! repeats.

use std::collections::BTreeMap;

use bytes::Bytes;
use folkmoot_proto::entry::EntryKind;
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term};

use super::bytes::Malformed;
use super::format::{DurableMark, KNOWN_PEERS_MAX, SegmentHeader, StoredRecord, WriteGroupHeader};
use super::{LogConfig, LogRecord, SegmentNumber};
use crate::mutation::{self, Mutation};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tail {
    pub(crate) term: Term,
    pub(crate) vote: Option<ServerId>,
    pub(crate) last: LogIndex,
    /// The number of the last write group, 0 before the first.
    pub(crate) run: u64,
    /// The hash of that write group, 0 before the first.
    pub(crate) hash: u64,
    pub(crate) damaged_up_to: Option<LogIndex>,
    pub(crate) wiped: bool,
    pub(crate) admitted: bool,
    pub(crate) bootstrap: Bytes,
    pub(crate) known_incarnations: BTreeMap<ServerId, Incarnation>,
}

impl Tail {
    /// Returns the end of a new log.
    pub(crate) const fn empty(wiped: bool) -> Self {
        Self {
            term: Term::ZERO,
            vote: None,
            last: LogIndex::ZERO,
            run: 0,
            hash: 0,
            damaged_up_to: None,
            wiped,
            admitted: false,
            bootstrap: Bytes::new(),
            known_incarnations: BTreeMap::new(),
        }
    }

    /// Returns the end of the log before the segment with this header.
    pub(crate) fn before(header: &SegmentHeader) -> Self {
        Self {
            term: header.term,
            vote: header.vote,
            last: header.last,
            run: header.last_run,
            hash: header.last_hash,
            damaged_up_to: header.damaged_up_to,
            wiped: header.wiped,
            admitted: header.admitted,
            bootstrap: header.bootstrap.clone(),
            known_incarnations: header.known_incarnations.clone(),
        }
    }

    /// Returns whether the segment continues this log without a gap (rule R23).
    pub(crate) fn is_continued_by(&self, header: &SegmentHeader) -> bool {
        let follows = header.last_hash == self.hash || mutation::is_on(Mutation::ContinueByNumber);
        header.last_run == self.run && follows
    }

    /// Applies the log's next record.
    pub(crate) fn apply(&mut self, record: &StoredRecord) -> Result<(), Malformed> {
        match record {
            StoredRecord::Consensus(LogRecord::HardState { term, vote }) => {
                self.term = *term;
                self.vote = *vote;
            }
            StoredRecord::Consensus(LogRecord::Entry(entry)) => {
                if entry.index != self.last.next() {
                    return Err(Malformed(
                        "it contains an entry that does not follow the last one",
                    ));
                }
                self.last = entry.index;
                if entry.kind == EntryKind::Bootstrap {
                    self.bootstrap = Bytes::copy_from_slice(&entry.payload);
                }
            }
            StoredRecord::Consensus(LogRecord::Truncate { last }) => {
                if *last > self.last {
                    return Err(Malformed("it truncates to an entry that does not exist"));
                }
                self.last = *last;
            }
            StoredRecord::Consensus(LogRecord::SnapshotInstalled { meta }) => {
                self.last = meta.index;
                self.bootstrap = meta.bootstrap.clone();
            }
            StoredRecord::Consensus(LogRecord::Repaired { up_to }) => {
                self.damaged_up_to = self.damaged_up_to.filter(|damaged| damaged > up_to);
            }
            StoredRecord::Consensus(LogRecord::Admitted) => self.admitted = true,
            StoredRecord::Consensus(LogRecord::PeerIncarnation {
                server,
                incarnation,
            }) => {
                self.known_incarnations.insert(*server, *incarnation);
                if self.known_incarnations.len() > KNOWN_PEERS_MAX {
                    return Err(Malformed("it contains more peers than a cluster can have"));
                }
            }
            StoredRecord::Damaged { up_to } => {
                self.damaged_up_to = self.damaged_up_to.max(Some(*up_to));
            }
        }
        Ok(())
    }

    /// Returns the header of a segment that begins here (rule R24).
    pub(crate) fn segment_header(
        &self,
        config: &LogConfig,
        number: SegmentNumber,
        durable: DurableMark,
    ) -> SegmentHeader {
        let (term, vote) = self.stated_hard_state();
        SegmentHeader {
            cluster: config.cluster,
            server: config.server,
            incarnation: config.incarnation,
            number,
            term,
            vote,
            last_run: self.run,
            last_hash: self.hash,
            last: self.last,
            durable,
            damaged_up_to: self.damaged_up_to,
            wiped: self.wiped,
            admitted: self.admitted,
            bootstrap: self.bootstrap.clone(),
            known_incarnations: self.known_incarnations.clone(),
        }
    }

    /// Returns the header of the write group that ends here and follows `previous_hash`.
    pub(crate) fn run_header(
        &self,
        segment: SegmentNumber,
        offset: u64,
        previous_hash: u64,
        durable: DurableMark,
    ) -> WriteGroupHeader {
        let (term, vote) = self.stated_hard_state();
        WriteGroupHeader {
            segment,
            offset,
            run: self.run,
            previous_hash,
            durable,
            term,
            vote,
            last: self.last,
        }
    }

    fn stated_hard_state(&self) -> (Term, Option<ServerId>) {
        if mutation::is_on(Mutation::HeaderWithoutVote) {
            return (Term::ZERO, None);
        }
        (self.term, self.vote)
    }
}
