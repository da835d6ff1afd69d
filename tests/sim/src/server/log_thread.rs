//! The log stage: one sync covers everything that waits, and consensus learns what is durable.

use bytes::Bytes;
use folkmoot_proto::batch::Batch;
use folkmoot_proto::limits::{BATCH_BYTES_TARGET, TXN_BYTES_MIN};
use folkmoot_replication::consensus::LogRead;
use folkmoot_replication::driver::ConsensusInput;
use folkmoot_replication::log::{DiskError, DiskOpKind, LogRecord};

use super::start::LogPort;
use super::{Server, Thread, ToLog};
use crate::ctx::{Ctx, Happening};
use crate::faults::Fault;
use crate::seen::Event;
use crate::violation::Checked;

/// Time after which a full disk is asked for space again, in microseconds.
const SPACE_PAUSE: u64 = 1_000_000;

/// Holds a transaction of a size that all worlds permit.
const LARGE_SEGMENT_BYTES: u64 = 2 * TXN_BYTES_MIN as u64;
/// What the encoding of a full batch adds to its transactions, at most.
const BATCH_FRAMING_BYTES: usize = 4096;
/// The reason why a process ends before it gets such segments.
const SMALL_SEGMENTS: &str = "it needs larger segments";

impl Server {
    pub(super) fn log_turn(&mut self, ctx: &mut Ctx) -> Checked {
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        let inputs = std::mem::take(&mut process.to_log);
        let mut failed = None;
        for input in inputs {
            if let Err(reason) = self.log_input(ctx, input) {
                failed = Some(reason);
                break;
            }
        }
        if let Some(reason) = failed {
            self.end_process(ctx, &reason);
            return Ok(());
        }
        match self.process.as_ref().map(|process| &process.log) {
            Some(LogPort::Model) => {
                self.begin(ctx)?;
                self.start_sync(ctx);
            }
            Some(LogPort::Real(_)) => self.run_log(ctx)?,
            None => {}
        }
        Ok(())
    }

    /// Ends the process if a legal entry exceeds its segments, and gives the next one larger ones. The
    /// segments of worlds are small, so that they fill often. Any other entry that exceeds them fails
    /// the log's assertion.
    fn check_segment_size(&mut self, records: &[LogRecord]) -> Result<(), String> {
        let payloads = records.iter().filter_map(|record| match record {
            LogRecord::Entry(entry) => Some(&entry.payload),
            _ => None,
        });
        let is_legal = |payload: &Bytes| {
            payload.len() <= BATCH_BYTES_TARGET
                || (payload.len() <= TXN_BYTES_MIN as usize
                    && Batch::decode(payload).is_ok_and(|batch| batch.txns.len() == 1))
        };
        if self.personality.segment_bytes == LARGE_SEGMENT_BYTES {
            // The larger segments must not hide an entry that is too large.
            for payload in payloads.clone() {
                let bytes = payload.len();
                assert!(
                    bytes <= BATCH_BYTES_TARGET + BATCH_FRAMING_BYTES || is_legal(payload),
                    "an entry of {bytes} bytes exceeds the limits of a batch"
                );
            }
        }
        let Some(largest) = payloads.max_by_key(|payload| payload.len()) else {
            return Ok(());
        };
        let fits = largest.len() <= self.log_config().entry_bytes_max(self.bootstrap.len());
        let log = self.process.as_ref().map(|process| &process.log);
        if fits || !is_legal(largest) || !matches!(log, Some(LogPort::Real(_))) {
            return Ok(());
        }
        self.personality.segment_bytes = LARGE_SEGMENT_BYTES;
        Err(SMALL_SEGMENTS.to_owned())
    }

    /// Handles an input. An error ends the process (rule R22).
    fn log_input(&mut self, ctx: &mut Ctx, input: ToLog) -> Result<(), String> {
        if let ToLog::Append(_, records) = &input {
            self.check_segment_size(records)?;
        }
        let Self {
            process,
            disk,
            model,
            ..
        } = self;
        let Some(process) = process else {
            return Ok(());
        };
        match (&mut process.log, input) {
            (LogPort::Model, ToLog::Append(id, records)) => model.append(id, records),
            (LogPort::Real(log), ToLog::Append(id, records)) => log.append(id, records),
            (port, ToLog::Read(read)) => {
                let entries = match port {
                    LogPort::Model => model.read(read),
                    LogPort::Real(log) => log
                        .read(disk, read.from, read.to, read.bytes_max)
                        .map_err(|error| error.to_string())?,
                };
                let id = read.id;
                self.give_network(ctx, ConsensusInput::LogRead(LogRead { id, entries }));
            }
            (LogPort::Model, ToLog::Compact(meta)) => {
                model.compact(meta);
                self.forget_model(ctx);
            }
            (LogPort::Real(log), ToLog::Compact(meta)) => log.compact(meta.index),
            (LogPort::Model, ToLog::KeepAfter(after)) => {
                model.keep_after(after);
                self.forget_model(ctx);
            }
            (LogPort::Real(log), ToLog::KeepAfter(after)) => log.keep_after(after),
            (_, ToLog::Synced) => {
                process.syncing = false;
                if let Some(id) = model.sync() {
                    self.give_network(ctx, ConsensusInput::Durable(id));
                }
            }
            (LogPort::Real(log), ToLog::Done(op, result)) => {
                if result == Err(DiskError::Full) {
                    ctx.seen.count(Event::DiskFull);
                }
                log.handle_done(op, result)
                    .map_err(|error| error.to_string())?;
            }
            (LogPort::Model, ToLog::Done(..)) => {}
        }
        Ok(())
    }

    /// Removes the entries that the model log no longer needs.
    fn forget_model(&mut self, ctx: &mut Ctx) {
        if let Some(up_to) = self.model.forget() {
            self.give_network(ctx, ConsensusInput::LogRemoved(up_to));
        }
    }

    /// Passes the log's operations to the disk, and its progress to consensus.
    fn run_log(&mut self, ctx: &mut Ctx) -> Checked {
        let mut durable = None;
        let mut forgotten = None;
        let mut started = false;
        let mut has_room = true;
        let mut lacks_space = false;
        if let Some(process) = &mut self.process
            && let LogPort::Real(log) = &mut process.log
        {
            started = log.is_started();
            if process.space_due.is_some_and(|due| due <= ctx.now) {
                process.space_due = None;
                log.try_space_again();
            }
            while let Some(op) = log.poll_op() {
                let id = op.id;
                if let DiskOpKind::Remove { .. } | DiskOpKind::Rename { .. } = op.kind
                    && started
                {
                    ctx.seen.count(Event::SegmentDropped);
                }
                let takes = self.disk.begin(op);
                let (server, life) = (self.id, self.life);
                ctx.queue.push(
                    ctx.now.plus_micros(takes),
                    Happening::DiskDone {
                        server,
                        life,
                        op: id,
                    },
                );
            }
            durable = log.poll_durable();
            forgotten = log.poll_removed();
            started = log.is_started();
            lacks_space = log.lacks_space();
            has_room = !log.is_short();
        }
        if lacks_space {
            self.ask_for_space_later(ctx);
        }
        self.report_room(ctx, has_room);
        if let Some(id) = durable {
            self.give_network(ctx, ConsensusInput::Durable(id));
        }
        if let Some(up_to) = forgotten {
            self.give_network(ctx, ConsensusInput::LogRemoved(up_to));
        }
        if started {
            self.begin(ctx)?;
        }
        Ok(())
    }

    fn ask_for_space_later(&mut self, ctx: &mut Ctx) {
        let Some(process) = &mut self.process else {
            return;
        };
        let due = ctx.now.plus_micros(SPACE_PAUSE);
        let due = *process.space_due.get_or_insert(due);
        self.wake_at(ctx, Thread::Log, due);
    }

    /// Reports to consensus when the log runs out of room for clients' writes, and when it has room
    /// again.
    fn report_room(&mut self, ctx: &mut Ctx, has_room: bool) {
        if let Some(process) = &mut self.process
            && std::mem::replace(&mut process.has_room, has_room) != has_room
        {
            self.give_network(ctx, ConsensusInput::Room(has_room));
        }
    }

    fn start_sync(&mut self, ctx: &mut Ctx) {
        let Some(process) = &mut self.process else {
            return;
        };
        if process.syncing || !self.model.has_pending() {
            return;
        }
        process.syncing = true;
        let takes = self.disk.duration(self.personality.sync);
        let (server, life) = (self.id, self.life);
        ctx.queue.push(
            ctx.now.plus_micros(takes),
            Happening::Synced { server, life },
        );
    }

    /// Ends the process because its disk failed (rule R22), and schedules its restart.
    fn end_process(&mut self, ctx: &mut Ctx, reason: &str) {
        let is_full = reason.contains(&DiskError::Full.to_string());
        if !is_full && reason != SMALL_SEGMENTS {
            ctx.seen.count(Event::SyncFailed);
        }
        ctx.trace.note(ctx.now, "fails", [self.id.0], || {
            format!("{}: {reason}", self.id)
        });
        ctx.queue
            .push(ctx.now, Happening::Fault(Fault::End(self.id)));
        let again = self.dice.between(100_000, 2_000_000);
        ctx.queue.push(
            ctx.now.plus_micros(again),
            Happening::Fault(Fault::Start(self.id)),
        );
        if let Some(process) = &mut self.process {
            process.to_log.clear();
        }
    }
}
