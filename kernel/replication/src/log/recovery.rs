//! Recovery of the log when a process starts.
//!
//! Recovery follows the chain of write groups from the first segment on, until a write group or a
//! segment is missing. Readable data after that point shows how far the log had been durable. If it
//! was durable beyond the gap, data was lost; otherwise the gap is a torn tail, and is cut off
//! (rule R23). The loss of the very last write group cannot be distinguished from a torn tail,
//! because nothing after it proves that it was durable.
//!
//! Recovery itself writes nothing. Before the log is started, the valid part of the last segment is
//! written to a new file, which then replaces that segment, because the bytes that were read may
//! exist only in the page cache (rule R22). Earlier segments were all durable before the last one
//! was begun. New records go to a new segment. If data was lost, the copy ends with a record of the
//! damage, which persists until the log is repaired, and everything after the damage is removed.
//!
//! Damage to entries that a checkpoint covers is not a loss: the chain continues after them. A
//! block that the disk cannot read is treated as a damaged block.

use std::collections::VecDeque;

use bytes::Bytes;
use folkmoot_proto::entry::Entry;
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{LogIndex, Term, Zxid};

use super::evidence::{Evidence, first_run_from, run_at};
use super::format::{NoHeader, SegmentHeader, StoredRecord};
use super::history::History;
use super::index::{RunIndex, RunSpan};
use super::segments::{ClosedSegment, Segments};
use super::tail::Tail;
use super::{
    BLOCK_BYTES, DiskError, DiskOpKind, Log, LogConfig, LogFile, LogReadError, LogReader,
    LogRecord, RecoverError, SegmentNumber,
};
use crate::log::RecoveredLog;
use crate::mutation::{self, Mutation};

/// The action for the checkpoint store's prepared snapshot, to be taken once the log is started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotStep {
    /// The snapshot is valid: make it the current state before that state is loaded (rule R25).
    Install,
    /// The log does not name the snapshot: discard it, if it exists.
    Discard,
}

#[derive(Debug)]
pub struct Recovered {
    /// The log. Some operations must complete before it is started.
    pub log: Log,
    /// The initial state of consensus, once the log is started. The caller must report its
    /// `damaged_up_to`: a cluster with a single server cannot repair the damage, and should not
    /// continue.
    pub state: RecoveredLog,
    pub snapshot: SnapshotStep,
}

impl Log {
    /// Recovers a log from its files. `current` is the position of the checkpoint, and `prepared`
    /// that of a snapshot that may be about to replace it.
    ///
    /// # Errors
    ///
    /// Fails if the server cannot start with these files, which are unchanged.
    pub fn recover(
        config: &LogConfig,
        reader: &dyn LogReader,
        current: Option<&StateMeta>,
        prepared: Option<&StateMeta>,
    ) -> Result<Recovered, RecoverError> {
        let covered = current.map_or(LogIndex::ZERO, |meta| meta.index);
        let mut scan = Scan::new(config, current);
        let mut files = reader.segments()?;
        files.sort_unstable();
        for (number, bytes) in &files {
            let bytes = usize::try_from(*bytes).unwrap_or(usize::MAX);
            let content = read_damaged(reader, *number, bytes)?;
            scan.file(*number, Bytes::from(content))?;
        }
        let (base, state_meta, snapshot) = scan.base(current, prepared)?;
        let base_index = base.as_ref().map_or(LogIndex::ZERO, |meta| meta.index);
        let terms = scan.history.after(base_index);
        let covered_runs = scan.history.up_to(base_index);
        let servers = scan.history.listings_after(base_index);
        let mut log = scan.into_log(reader)?;
        log.compact(covered);
        let state = state(&log, reader, base, state_meta, terms)?;
        Ok(Recovered {
            log,
            state: RecoveredLog {
                covered_runs,
                servers,
                ..state
            },
            snapshot,
        })
    }
}

/// Reads the first `bytes` bytes of a segment, with zeros in place of blocks that the disk cannot
/// read.
fn read_damaged(
    reader: &dyn LogReader,
    segment: SegmentNumber,
    bytes: usize,
) -> Result<Vec<u8>, DiskError> {
    match reader.read(segment, 0, bytes) {
        Err(DiskError::Unreadable { .. }) => {}
        result => return result,
    }
    let mut content = vec![0; bytes];
    for (block, place) in (0..).zip(content.chunks_mut(BLOCK_BYTES)) {
        match reader.read(segment, block * BLOCK_BYTES as u64, place.len()) {
            Ok(read) => place.copy_from_slice(&read),
            Err(DiskError::Unreadable { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(content)
}

/// Returns the initial state of consensus for a log without entries.
pub(crate) fn recovered_empty(tail: &Tail) -> RecoveredLog {
    RecoveredLog {
        is_new: tail.run == 0,
        term: tail.term,
        vote: tail.vote,
        base: None,
        bootstrap: tail.bootstrap.clone(),
        applied: LogIndex::ZERO,
        recent: Vec::new(),
        term_runs: Vec::new(),
        covered_runs: Vec::new(),
        last_index: tail.last,
        last_zxid: Zxid::ZERO,
        servers: Vec::new(),
        damaged_up_to: tail.damaged_up_to,
        wiped: tail.wiped,
        admitted: tail.admitted,
        known_incarnations: tail.known_incarnations.clone(),
    }
}

fn state(
    log: &Log,
    reader: &dyn LogReader,
    base: Option<StateMeta>,
    state_meta: Option<StateMeta>,
    term_runs: Vec<(LogIndex, Term)>,
) -> Result<RecoveredLog, RecoverError> {
    let base_index = base.as_ref().map_or(LogIndex::ZERO, |meta| meta.index);
    let recent = log.recent(reader, base_index)?;
    let last_zxid = if log.last_index() == base_index {
        base.as_ref().map_or(Zxid::ZERO, |meta| meta.zxid)
    } else if let Some(entry) = recent.last() {
        entry.last_zxid
    } else {
        let last = log.read(reader, log.last_index(), log.last_index(), 0)?;
        last.last().map_or(Zxid::ZERO, |entry| entry.last_zxid)
    };
    let mut state = recovered_empty(&log.tail);
    if let Some(meta) = &state_meta {
        state.applied = meta.index;
        state.bootstrap = meta.bootstrap.clone();
    }
    Ok(RecoveredLog {
        base,
        recent,
        term_runs,
        last_zxid,
        ..state
    })
}

impl Log {
    /// Returns the last entries after `base`, up to `recent_bytes_max`.
    fn recent(&self, reader: &dyn LogReader, base: LogIndex) -> Result<Vec<Entry>, LogReadError> {
        let mut from = self.last_index().next();
        let mut bytes = 0_usize;
        for place in self.index.backwards() {
            if bytes >= self.config.recent_bytes_max || place.last <= base {
                break;
            }
            bytes = bytes.saturating_add(place.bytes);
            from = place.first.max(base.next());
        }
        let mut entries = self.read(reader, from, self.last_index(), usize::MAX)?;
        let mut bytes = 0;
        let kept = entries.iter().rev().take_while(|entry| {
            bytes += entry.payload.len();
            bytes <= self.config.recent_bytes_max
        });
        let dropped = entries.len() - kept.count();
        entries.drain(..dropped);
        Ok(entries)
    }
}

/// The state of recovery while it follows the chain through the files.
struct Scan<'a> {
    config: &'a LogConfig,
    /// The current checkpoint.
    checkpoint: Option<&'a StateMeta>,
    /// None before the first segment with a header.
    tail: Option<Tail>,
    /// The last entry before the first segment.
    log_after: LogIndex,
    /// The segments of the chain; the last one may end before its file does.
    chain: VecDeque<ClosedSegment>,
    /// The end of the chain in the last segment, and the hash that the next write group would
    /// continue.
    end: ChainEnd,
    /// Segments with a header that the chain does not reach.
    beyond: Vec<SegmentNumber>,
    /// Files without a valid header of their own: prepared segments, or interrupted ones.
    unused: Vec<SegmentNumber>,
    evidence: Evidence,
    index: RunIndex,
    history: History,
    snapshot: Option<StateMeta>,
    highest_number: SegmentNumber,
}

#[derive(Clone, Copy, Default)]
struct ChainEnd {
    offset: u64,
    hash: u64,
}

impl<'a> Scan<'a> {
    fn new(config: &'a LogConfig, checkpoint: Option<&'a StateMeta>) -> Self {
        Self {
            config,
            checkpoint,
            tail: None,
            log_after: LogIndex::ZERO,
            chain: VecDeque::new(),
            end: ChainEnd::default(),
            beyond: Vec::new(),
            unused: Vec::new(),
            evidence: Evidence::default(),
            index: RunIndex::default(),
            history: History::default(),
            snapshot: None,
            highest_number: SegmentNumber(0),
        }
    }

    fn file(&mut self, number: SegmentNumber, content: Bytes) -> Result<(), RecoverError> {
        self.highest_number = number;
        let (header, header_bytes, hash) = match SegmentHeader::decode(&content) {
            Ok(decoded) if decoded.0.number == number => decoded,
            Err(NoHeader::Version(found)) => {
                return Err(RecoverError::Version {
                    segment: number,
                    found,
                });
            }
            Ok(_) | Err(NoHeader::Invalid) => {
                self.unused.push(number);
                self.evidence
                    .search(number, &content, 0, self.config.incarnation);
                return Ok(());
            }
        };
        self.check_owner(&header)?;
        let tail = match self.tail.take() {
            None => {
                self.log_after = header.last;
                Tail::before(&header)
            }
            Some(tail) if tail.is_continued_by(&header) => tail,
            Some(_) if header.last <= self.covered() => {
                self.restart_after_checkpoint();
                self.log_after = header.last;
                Tail::before(&header)
            }
            Some(tail) => {
                self.tail = Some(tail);
                self.beyond.push(number);
                self.evidence.header(&header);
                self.evidence
                    .search(number, &content, header_bytes, self.config.incarnation);
                return Ok(());
            }
        };
        self.end = ChainEnd {
            offset: header_bytes as u64,
            hash,
        };
        let (tail, highest) = self.follow(number, &content, tail)?;
        self.tail = Some(tail);
        let bytes = content.len() as u64;
        self.chain.push_back(ClosedSegment {
            number,
            bytes,
            highest,
            is_half_empty: self.end.offset < bytes / 2,
        });
        let searched_from = usize::try_from(self.end.offset).unwrap_or(usize::MAX);
        self.evidence
            .search(number, &content, searched_from, self.config.incarnation);
        Ok(())
    }

    fn covered(&self) -> LogIndex {
        self.checkpoint.map_or(LogIndex::ZERO, |meta| meta.index)
    }

    /// Discards the log read so far. A checkpoint covers its entries, and the following header
    /// repeats everything else that must be kept (rule R24). Damage to covered entries is not a
    /// loss.
    fn restart_after_checkpoint(&mut self) {
        let former = std::mem::replace(self, Self::new(self.config, self.checkpoint));
        self.highest_number = former.highest_number;
        self.beyond = former.beyond;
        self.beyond
            .extend(former.chain.iter().map(|segment| segment.number));
        self.unused = former.unused;
    }

    fn check_owner(&self, header: &SegmentHeader) -> Result<(), RecoverError> {
        let (found, expected) = (header.cluster, self.config.cluster);
        if found != expected {
            return Err(RecoverError::OtherCluster { found, expected });
        }
        let (found, expected) = (header.server, self.config.server);
        if found != expected {
            return Err(RecoverError::OtherServer { found, expected });
        }
        let (found, expected) = (header.incarnation, self.config.incarnation);
        if found != expected {
            return Err(RecoverError::OtherIncarnation { found, expected });
        }
        Ok(())
    }

    /// Reads the write groups of a segment as long as each continues the chain. Returns the end of
    /// the log and the highest index in the segment.
    fn follow(
        &mut self,
        number: SegmentNumber,
        content: &Bytes,
        mut tail: Tail,
    ) -> Result<(Tail, LogIndex), RecoverError> {
        let mut highest = LogIndex::ZERO;
        loop {
            let ChainEnd { offset, hash } = self.end;
            let run = run_at(number, content, offset, self.config.incarnation)
                .filter(|run| run.header.run == tail.run + 1 && run.header.previous_hash == hash);
            let Some(run) = run else {
                if self.skip_covered(number, content, &mut tail) {
                    continue;
                }
                break;
            };
            let malformed = |error| RecoverError::Malformed {
                segment: number,
                offset,
                error,
            };
            let mut span = RunSpan::default();
            for record in run.decode_records().map_err(malformed)? {
                tail.apply(&record).map_err(malformed)?;
                span.record(&record);
                self.history.record(&record);
                if let StoredRecord::Consensus(LogRecord::SnapshotInstalled { meta }) = record {
                    self.snapshot = Some(meta);
                }
            }
            tail.run = run.header.run;
            tail.hash = run.hash;
            if !mutation::is_on(Mutation::HeaderWithoutVote) {
                assert!(
                    (tail.term, tail.vote) == (run.header.term, run.header.vote),
                    "the header of write group {} has another vote than its records",
                    tail.run
                );
            }
            highest = highest.max(span.highest);
            self.index.add(&span, number, offset, run.bytes());
            self.end = ChainEnd {
                offset: offset + run.bytes() as u64,
                hash: run.hash,
            };
        }
        Ok((tail, highest))
    }

    /// Skips a damaged part of a segment if the checkpoint covers all entries up to the next
    /// readable write group. That write group was begun when everything before it was durable, so
    /// the damage is not a torn tail. Its header repeats the term and the vote.
    fn skip_covered(&mut self, number: SegmentNumber, content: &Bytes, tail: &mut Tail) -> bool {
        let incarnation = self.config.incarnation;
        let next = first_run_from(number, content, self.end.offset, incarnation);
        let (Some(checkpoint), Some(run)) = (self.checkpoint, next) else {
            return false;
        };
        let Some(before) = run.last_before().filter(|last| *last <= checkpoint.index) else {
            return false;
        };
        self.restart_after_checkpoint();
        self.log_after = before;
        self.end = ChainEnd {
            offset: run.header.offset,
            hash: run.header.previous_hash,
        };
        tail.term = run.header.term;
        tail.vote = run.header.vote;
        tail.last = before;
        tail.run = run.header.run - 1;
        tail.bootstrap = checkpoint.bootstrap.clone();
        true
    }

    /// Returns whether data was lost that had been durable (rule R23).
    fn has_lost(&self, tail: &Tail) -> bool {
        self.evidence.durable_run > tail.run && !mutation::is_on(Mutation::LostIsTorn)
    }

    /// Returns the state that the log continues, the state to load, and the action for a prepared
    /// snapshot.
    fn base(
        &self,
        current: Option<&StateMeta>,
        prepared: Option<&StateMeta>,
    ) -> Result<(Option<StateMeta>, Option<StateMeta>, SnapshotStep), RecoverError> {
        let Some(tail) = &self.tail else {
            return Err(match self.unused.first() {
                Some(segment) if self.evidence.found => {
                    RecoverError::HeaderLost { segment: *segment }
                }
                _ => RecoverError::NoLog,
            });
        };
        let current_index = current.map_or(LogIndex::ZERO, |meta| meta.index);
        let (state_meta, step) = match &self.snapshot {
            Some(snapshot) if snapshot.index > current_index => {
                if prepared != Some(snapshot) {
                    return Err(RecoverError::SnapshotMissing {
                        index: snapshot.index,
                    });
                }
                (Some(snapshot), SnapshotStep::Install)
            }
            _ => (current, SnapshotStep::Discard),
        };
        let state_index = state_meta.map_or(LogIndex::ZERO, |meta| meta.index);
        let ahead = state_index > tail.last;
        if ahead && !self.has_lost(tail) && !mutation::is_on(Mutation::CheckpointAheadStarts) {
            return Err(RecoverError::CheckpointAhead {
                checkpoint: state_index,
                log: tail.last,
            });
        }
        if self.log_after > state_index && self.snapshot.is_none() {
            return Err(RecoverError::Gap {
                log_after: self.log_after,
                checkpoint: state_index,
            });
        }
        if let Some(meta) = state_meta
            && let Some(log) = self
                .history
                .term(meta.index)
                .filter(|term| *term != meta.term)
            && !ahead
        {
            let (index, checkpoint) = (meta.index, meta.term);
            return Err(RecoverError::CheckpointDiffers {
                index,
                checkpoint,
                log,
            });
        }
        let recycled = self.log_after > LogIndex::ZERO;
        let base = match &self.snapshot {
            Some(snapshot) if !ahead => Some(snapshot),
            _ => state_meta.filter(|_| recycled || ahead),
        };
        Ok((base.cloned(), state_meta.cloned(), step))
    }

    /// Returns the recovered log, including the operations that must complete before it is started.
    fn into_log(mut self, reader: &dyn LogReader) -> Result<Log, RecoverError> {
        let config = self.config;
        let (Some(mut tail), Some(mut last)) = (self.tail.take(), self.chain.pop_back()) else {
            return Err(RecoverError::NoLog);
        };
        let mut startup = VecDeque::new();
        let lost = self.has_lost(&tail);
        if lost || !mutation::is_on(Mutation::TrustPageCache) {
            let end = usize::try_from(self.end.offset).unwrap_or(usize::MAX);
            let bytes = usize::try_from(last.bytes).unwrap_or(usize::MAX).min(end);
            let mut data = read_damaged(reader, last.number, bytes)?;
            data.resize(data.len().next_multiple_of(BLOCK_BYTES), 0);
            if lost {
                // If the log ends before the checkpoint, it continues from the checkpoint.
                let ahead = self.checkpoint.filter(|meta| meta.index > tail.last);
                if ahead.is_some() {
                    self.index = RunIndex::default();
                }
                let place = (last.number, self.end.hash);
                self.evidence
                    .record_loss(config, ahead, &mut tail, place, &mut data);
            }
            // Of full length, so that it can be recycled: a full disk has no space for another
            // segment.
            last.bytes = config.segment_bytes.max(data.len() as u64);
            let (from, to) = (LogFile::Copy, LogFile::Segment(last.number));
            startup.push_back(DiskOpKind::CreateZeroed {
                file: from,
                bytes: last.bytes,
            });
            startup.push_back(DiskOpKind::Write {
                file: from,
                offset: 0,
                data,
            });
            startup.push_back(DiskOpKind::Rename { from, to });
        }
        self.chain.push_back(last);
        // Unused files are removed instead of reused, because their content may not be durable
        // either. On a full disk, the copy needs their space. If data was lost, however, they are
        // the evidence, so they are removed only after the loss is recorded.
        let unused = self.beyond.into_iter().chain(self.unused);
        let removals = unused.map(|segment| DiskOpKind::Remove {
            file: LogFile::Segment(segment),
        });
        let place = if lost { startup.len() } else { 0 };
        let after = startup.split_off(place);
        startup.extend(removals);
        startup.extend(after);
        let current = self.highest_number.next();
        startup.push_back(DiskOpKind::CreateZeroed {
            file: LogFile::Segment(current),
            bytes: config.segment_bytes,
        });
        let segments = Segments::new(config.segment_bytes, current, self.chain);
        Ok(Log::new(
            config.clone(),
            startup,
            segments,
            self.index,
            tail,
        ))
    }
}
