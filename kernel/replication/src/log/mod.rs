//! The write-ahead log, without I/O: it encodes records into segments, issues operations for a
//! [`Disk`], and reports which records are durable.
//!
//! Each write takes all queued records that fit into the segment, and forms one *write group*
//! (group commit), also called a run in the code. Only one write is pending at a time; the next
//! segment is prepared in parallel. `format` describes the bytes, and `recovery` how they are
//! checked after a crash.
//!
//! ```text
//! append(id, records)                      poll_op() → disk → handle_done(op, result)
//!                                          poll_durable() → the last id that is durable
//! ```

mod bytes;
mod disk;
mod evidence;
mod format;
mod history;
mod index;
mod mark;
mod read;
mod record;
mod recover_error;
mod recovered_log;
mod recovery;
mod segments;
mod tail;

use std::collections::VecDeque;

use folkmoot_proto::entry::Entry;
use folkmoot_proto::{ClusterId, Incarnation, LogIndex, ServerId};

pub use bytes::{Malformed, decode_state_meta, encode_state_meta};
pub use disk::{
    BLOCK_BYTES, Disk, DiskError, DiskOp, DiskOpKind, LogFile, LogReader, OpId, SegmentNumber,
};
pub use mark::{BootId, CommitMark, EntryPlace, MarkOwner, RecoveredMark};
pub use read::LogReadError;
pub use record::{LogRecord, PersistId};
pub use recover_error::RecoverError;
pub use recovered_log::RecoveredLog;
pub use recovery::{Recovered, SnapshotStep};

use format::{DurableMark, SegmentHeader, StoredRecord, WriteGroup};
use index::{RunIndex, RunSpan};
use segments::Segments;
use tail::Tail;

#[derive(Clone, Debug)]
pub struct LogConfig {
    pub cluster: ClusterId,
    pub server: ServerId,
    /// The identity of the server's data directory.
    pub incarnation: Incarnation,
    /// Bytes of a segment, a multiple of [`BLOCK_BYTES`]: 64 MiB in production, 8 MiB in `dev` and
    /// tests. Each entry must fit into one segment: see [`LogConfig::entry_bytes_max`].
    pub segment_bytes: u64,
    /// Maximum bytes of recent entries that recovery returns.
    pub recent_bytes_max: usize,
}

impl LogConfig {
    /// Returns the maximum payload of an entry in bytes, if the segment's header repeats a
    /// bootstrap entry of `bootstrap_bytes`.
    #[must_use]
    pub const fn entry_bytes_max(&self, bootstrap_bytes: usize) -> usize {
        let header = SegmentHeader::bytes_with(bootstrap_bytes, format::KNOWN_PEERS_MAX);
        (self.segment_bytes as usize)
            .saturating_sub(header + format::RUN_HEADER_BYTES + format::ENTRY_OVERHEAD_BYTES)
    }
}

/// The reason a log was created. Recovery returns it for as long as the log has no entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogOrigin {
    /// The server has not started before, so the cluster is probably new, and consensus appends
    /// entry 1 from the bootstrap file. Recovery reports the server as not admitted until the log
    /// contains a [`LogRecord::Admitted`] (rule R21).
    Bootstrap,
    /// The server's data directory was lost. Recovery reports this at every start (rule R21).
    Wiped,
}

/// A disk failure, which ends the process (rule R22). Nothing is retried. Records that were
/// appended but not reported as durable may or may not exist at the next start. A full disk that
/// has no space for the next segment is not a failure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot {operation}: {error}")]
pub struct LogFailed {
    pub operation: String,
    pub error: DiskError,
}

#[derive(Debug)]
enum Queued {
    Record(LogRecord),
    /// All records of this id come before this item.
    EndOf(PersistId),
}

/// The pending write.
#[derive(Debug)]
struct Writing {
    op: OpId,
    span: RunSpan,
    segment: SegmentNumber,
    /// The start of the write group, and its length in bytes with padding.
    offset: u64,
    bytes: usize,
    /// The durable end of the log once this write is done.
    durable: DurableMark,
    /// The last id whose records are all in this write group or before it.
    completes: Option<PersistId>,
    /// Entries of `unwritten` up to this sequence number are in this write group.
    up_to: u64,
}

#[derive(Debug)]
pub struct Log {
    config: LogConfig,
    /// Operations that must complete, one after the other, before the log is started (rule R22).
    startup: VecDeque<DiskOpKind>,
    segments: Segments,
    index: RunIndex,
    /// The end of the submitted records.
    tail: Tail,
    durable: DurableMark,
    last: LogIndex,
    queue: VecDeque<Queued>,
    /// Entries that are not durable yet, with their sequence number among all appended records.
    unwritten: VecDeque<(u64, Entry)>,
    appended: u64,
    drained: u64,
    writing: Option<Writing>,
    maintaining: Option<OpId>,
    starting: Option<OpId>,
    next_op: OpId,
    completed: Option<PersistId>,
    /// The entry of the newest durable checkpoint.
    covered: LogIndex,
    /// The entries after this one may still be read, even if a checkpoint covers them.
    kept_after: LogIndex,
    /// The last entry of a segment that was removed, until `poll_removed` reports it.
    forgotten: Option<LogIndex>,
    failed: bool,
}

impl Log {
    /// Creates a log in an empty directory, or in one where an earlier creation was interrupted
    /// ([`RecoverError::NoLog`]). The log is started once its first segment exists.
    #[must_use]
    pub fn create(config: LogConfig, origin: LogOrigin) -> (Self, RecoveredLog) {
        let first = SegmentNumber(1);
        let file = LogFile::Segment(first);
        let tail = Tail::empty(origin == LogOrigin::Wiped);
        let header = tail.segment_header(&config, first, DurableMark::default());
        let (data, chain) = header.encode();
        let mut segments = Segments::new(config.segment_bytes, first, VecDeque::new());
        segments.current.begin(data.len() as u64, chain);
        let startup = VecDeque::from([
            DiskOpKind::CreateZeroed {
                file,
                bytes: config.segment_bytes,
            },
            DiskOpKind::Write {
                file,
                offset: 0,
                data,
            },
        ]);
        let state = recovery::recovered_empty(&tail);
        (
            Self::new(config, startup, segments, RunIndex::default(), tail),
            state,
        )
    }

    fn new(
        config: LogConfig,
        startup: VecDeque<DiskOpKind>,
        segments: Segments,
        index: RunIndex,
        tail: Tail,
    ) -> Self {
        assert!(
            config.segment_bytes.is_multiple_of(BLOCK_BYTES as u64)
                && config.entry_bytes_max(tail.bootstrap.len()) >= BLOCK_BYTES,
            "segments of {} bytes are too short, or not a multiple of the block size",
            config.segment_bytes
        );
        Self {
            config,
            startup,
            segments,
            index,
            durable: DurableMark {
                run: tail.run,
                last: tail.last,
            },
            last: tail.last,
            tail,
            queue: VecDeque::new(),
            unwritten: VecDeque::new(),
            appended: 0,
            drained: 0,
            writing: None,
            maintaining: None,
            starting: None,
            next_op: OpId(1),
            completed: None,
            covered: LogIndex::ZERO,
            kept_after: LogIndex(u64::MAX),
            forgotten: None,
            failed: false,
        }
    }

    /// Returns whether everything that was recovered is durable. The server must not send any
    /// message before (rule R22).
    #[must_use]
    pub fn is_started(&self) -> bool {
        self.startup.is_empty() && self.starting.is_none()
    }

    /// Returns the last entry that was appended, durable or not.
    #[must_use]
    pub const fn last_index(&self) -> LogIndex {
        self.last
    }

    /// Returns the bytes on disk of the durable entries after this one, including records between
    /// them.
    #[must_use]
    pub fn bytes_after(&self, index: LogIndex) -> u64 {
        self.index.bytes_after(index)
    }

    /// Returns whether some appended records are not durable yet.
    #[must_use]
    pub fn has_unwritten(&self) -> bool {
        self.writing.is_some() || !self.queue.is_empty()
    }

    /// Queues records. [`Log::poll_durable`] reports `id` when they are all on disk, in the order
    /// of the calls.
    ///
    /// # Panics
    ///
    /// Panics if a record does not continue the log: an entry that does not follow the last one, a
    /// truncation to a missing entry or below a checkpoint (rule R24), or an entry that is too
    /// large for a segment.
    pub fn append(&mut self, id: PersistId, records: Vec<LogRecord>) {
        for record in records {
            self.check_record(&record);
            self.queue.push_back(Queued::Record(record));
        }
        self.queue.push_back(Queued::EndOf(id));
    }

    fn check_record(&mut self, record: &LogRecord) {
        let bytes = format::encoded_bytes(record);
        let bytes_max = self.config.entry_bytes_max(self.tail.bootstrap.len());
        assert!(
            bytes <= bytes_max + format::ENTRY_OVERHEAD_BYTES,
            "a record of {bytes} bytes does not fit into a segment of {} bytes",
            self.config.segment_bytes
        );
        self.appended += 1;
        match record {
            LogRecord::Entry(entry) => {
                assert!(
                    entry.index == self.last.next(),
                    "entry {} does not follow entry {}",
                    entry.index,
                    self.last
                );
                self.last = entry.index;
                self.unwritten.push_back((self.appended, entry.clone()));
            }
            LogRecord::Truncate { last } => {
                assert!(
                    self.covered <= *last && *last <= self.last,
                    "cannot truncate to entry {last}: the log ends at entry {}, and a checkpoint covers entry {}",
                    self.last,
                    self.covered
                );
                self.last = *last;
                while self
                    .unwritten
                    .back()
                    .is_some_and(|(_, entry)| entry.index > *last)
                {
                    self.unwritten.pop_back();
                }
            }
            LogRecord::SnapshotInstalled { meta } => {
                self.last = meta.index;
                self.unwritten.clear();
            }
            LogRecord::HardState { .. }
            | LogRecord::Repaired { .. }
            | LogRecord::Admitted
            | LogRecord::PeerIncarnation { .. } => {}
        }
    }

    /// Allows segments to be reused or removed, because a durable checkpoint contains all entries
    /// up to `up_to` (rule R24). For a snapshot, call this once [`LogRecord::SnapshotInstalled`] is
    /// durable and the snapshot is the current state.
    pub fn compact(&mut self, up_to: LogIndex) {
        self.covered = self.covered.max(up_to);
    }

    /// Keeps the entries after `after` for a peer, even if a checkpoint covers them, up to
    /// [`folkmoot_proto::limits::LOG_KEPT_BYTES_MAX`] of segments. `None` ends this.
    pub fn keep_after(&mut self, after: Option<LogIndex>) {
        self.kept_after = after.unwrap_or(LogIndex(u64::MAX));
    }

    /// Returns the last entry of the segments that were removed since the last call, if any.
    /// Entries up to it can no longer be read.
    pub fn poll_removed(&mut self) -> Option<LogIndex> {
        self.forgotten.take()
    }

    /// Returns the next operation for the disk, if there is one. Submit it, and report its result
    /// with [`Log::handle_done`].
    pub fn poll_op(&mut self) -> Option<DiskOp> {
        if self.failed || self.starting.is_some() {
            return None;
        }
        if let Some(kind) = self.startup.pop_front() {
            let op = self.number(kind);
            self.starting = Some(op.id);
            return Some(op);
        }
        if self.writing.is_none()
            && let Some(op) = self.drain()
        {
            return Some(op);
        }
        if self.maintaining.is_some() {
            return None;
        }
        let released = self.segments.released(self.covered, self.kept_after);
        let maintenance = self.segments.poll_maintenance(released)?;
        if let Some(removed) = maintenance.removes {
            self.forgotten = self.index.forget_segment(removed).or(self.forgotten);
        }
        let op = self.number(maintenance.kind);
        self.maintaining = Some(op.id);
        Some(op)
    }

    /// Returns whether the next segment cannot be created because the disk is full. The log
    /// continues in the current segment, and then in segments that a checkpoint covers. Call
    /// [`Log::try_space_again`] after a pause.
    #[must_use]
    pub const fn lacks_space(&self) -> bool {
        self.segments.lacks_space()
    }

    /// Returns whether the disk is full and the log has only one segment. A checkpoint cannot free
    /// any other, so the log needs the space that is reserved for checkpoints.
    #[must_use]
    pub fn needs_reserve(&self) -> bool {
        self.segments.is_alone()
    }

    /// Returns whether the disk is full and less than a quarter of a segment is left. That space is
    /// reserved for votes and for the kernel's own entries.
    #[must_use]
    pub const fn is_short(&self) -> bool {
        self.segments.is_short()
    }

    /// Returns whether records cannot be written until the disk has space.
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        let at_rest = self.writing.is_none() && self.maintaining.is_none();
        at_rest && !self.queue.is_empty() && self.segments.lacks_space()
    }

    /// Sets whether the disk space is needed elsewhere. While it is, the log removes all segments
    /// that a checkpoint covers, instead of keeping them for reuse.
    pub const fn set_space_needed(&mut self, frees_space: bool) {
        self.segments.set_space_needed(frees_space);
    }

    /// Retries to create the next segment, because the disk may have space now.
    pub const fn try_space_again(&mut self) {
        self.segments.try_again();
    }

    /// Handles the result of an operation.
    ///
    /// # Errors
    ///
    /// Fails if the operation failed. The process must then end (rule R22), and `poll_op` returns
    /// no further operation.
    ///
    /// # Panics
    ///
    /// Panics if the operation is not pending.
    pub fn handle_done(
        &mut self,
        id: OpId,
        result: Result<(), DiskError>,
    ) -> Result<(), LogFailed> {
        if self.starting == Some(id) {
            self.starting = None;
            return result.map_err(|error| self.fail("prepare the log's segments", error));
        }
        if self.maintaining == Some(id) {
            self.maintaining = None;
            if result == Err(DiskError::Full) {
                self.segments.found_no_space();
                return Ok(());
            }
            result.map_err(|error| self.fail("prepare a log segment", error))?;
            self.segments.maintenance_done();
            return Ok(());
        }
        let Some(writing) = self.writing.take_if(|writing| writing.op == id) else {
            panic!("operation {} is not pending", id.0);
        };
        result.map_err(|error| self.fail("write to the log", error))?;
        self.written(&writing);
        Ok(())
    }

    fn fail(&mut self, operation: &str, error: DiskError) -> LogFailed {
        self.failed = true;
        LogFailed {
            operation: operation.to_owned(),
            error,
        }
    }

    fn written(&mut self, writing: &Writing) {
        self.segments.current.begun = true;
        self.index.add(
            &writing.span,
            writing.segment,
            writing.offset,
            writing.bytes,
        );
        while self
            .unwritten
            .front()
            .is_some_and(|(sequence, _)| *sequence <= writing.up_to)
        {
            self.unwritten.pop_front();
        }
        self.durable = writing.durable;
        self.completed = writing.completes.or(self.completed);
    }

    /// Returns the last id for which all records up to it are durable, once. It refers to the log
    /// at the time of the write: the caller must account for later truncations.
    pub fn poll_durable(&mut self) -> Option<PersistId> {
        self.completed.take()
    }

    fn number(&mut self, kind: DiskOpKind) -> DiskOp {
        let id = self.next_op;
        self.next_op = OpId(id.0 + 1);
        DiskOp { id, kind }
    }

    /// Writes the queued records that fit into the segment as one group. Returns none if nothing is
    /// queued, or if the next segment is not prepared yet.
    fn drain(&mut self) -> Option<DiskOp> {
        while let Some(Queued::EndOf(id)) = self.queue.front() {
            self.completed = Some(*id);
            self.queue.pop_front();
        }
        let Some(Queued::Record(first)) = self.queue.front() else {
            return None;
        };
        let first_bytes = format::encoded_bytes(first);
        if self.records_room() < first_bytes && !self.segments.advance() {
            return None;
        }
        let room = self.records_room();
        assert!(
            first_bytes <= room,
            "a record of {first_bytes} bytes does not fit into the {room} bytes of an empty segment"
        );
        Some(self.write_run(room))
    }

    /// Returns the bytes of records that still fit into the current segment.
    fn records_room(&self) -> usize {
        let header = if self.segments.current.end == 0 {
            SegmentHeader::bytes_with(
                self.tail.bootstrap.len(),
                self.tail.known_incarnations.len(),
            )
        } else {
            0
        };
        (self.segments.room() as usize).saturating_sub(header + format::RUN_HEADER_BYTES)
    }

    fn write_run(&mut self, room: usize) -> DiskOp {
        let segment = self.segments.current.number;
        let write_offset = self.segments.current.end;
        let mut data = Vec::with_capacity(BLOCK_BYTES);
        if write_offset == 0 {
            let header = self
                .tail
                .segment_header(&self.config, segment, self.durable);
            (data, self.segments.current.chain) = header.encode();
        }
        let offset = write_offset + data.len() as u64;
        let start = WriteGroup::begin(&mut data);
        let (span, completes) = self.take_queued(room, &mut data);
        self.tail.run += 1;
        let header =
            self.tail
                .run_header(segment, offset, self.segments.current.chain, self.durable);
        self.tail.hash = WriteGroup::finish(&header, self.config.incarnation, start, &mut data);
        let current = &mut self.segments.current;
        current.chain = self.tail.hash;
        current.end = write_offset + data.len() as u64;
        current.highest = current.highest.max(span.highest);
        let durable = DurableMark {
            run: self.tail.run,
            last: self.tail.last,
        };
        let bytes = data.len() - start;
        let file = LogFile::Segment(segment);
        let op = self.number(DiskOpKind::Write {
            file,
            offset: write_offset,
            data,
        });
        let (op_id, up_to) = (op.id, self.drained);
        self.writing = Some(Writing {
            op: op_id,
            span,
            segment,
            offset,
            bytes,
            durable,
            completes,
            up_to,
        });
        op
    }

    /// Moves up to `room` bytes of records from the queue to the end of `data`.
    fn take_queued(&mut self, room: usize, data: &mut Vec<u8>) -> (RunSpan, Option<PersistId>) {
        let end_max = data.len() + room;
        let mut span = RunSpan::default();
        let mut completes = None;
        while let Some(queued) = self.queue.pop_front() {
            match queued {
                Queued::EndOf(id) => completes = Some(id),
                Queued::Record(record) => {
                    let end = data.len() + format::encoded_bytes(&record);
                    if end > end_max {
                        self.queue.push_front(Queued::Record(record));
                        break;
                    }
                    // The padding must fit, too, so that it does not cause a copy.
                    data.reserve(end.next_multiple_of(BLOCK_BYTES) - data.len());
                    let record = StoredRecord::Consensus(record);
                    record.encode(data);
                    span.record(&record);
                    if let Err(error) = self.tail.apply(&record) {
                        panic!("a queued record does not continue the log: {error}");
                    }
                    self.drained += 1;
                }
            }
        }
        (span, completes)
    }
}
