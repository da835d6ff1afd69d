//! Data that is still readable after the end of the chain of write groups.

use bytes::Bytes;
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term};

use super::format::{DurableMark, SegmentHeader, StoredRecord, WriteGroup, WriteGroupHeader};
use super::tail::Tail;
use super::{BLOCK_BYTES, LogConfig, LogRecord, SegmentNumber};
use crate::mutation::{self, Mutation};

/// The evidence that this data gives: how far the log was durable, and the last vote.
#[derive(Default)]
pub(crate) struct Evidence {
    pub(crate) found: bool,
    pub(crate) durable_run: u64,
    /// The highest entry that is mentioned.
    last: LogIndex,
    /// The newest term and vote, with the number of their write group.
    hard_state: (u64, Term, Option<ServerId>),
}

impl Evidence {
    pub(crate) fn search(
        &mut self,
        number: SegmentNumber,
        content: &Bytes,
        from: usize,
        incarnation: Incarnation,
    ) {
        for offset in (from..content.len()).step_by(BLOCK_BYTES) {
            if let Some(run) = run_at(number, content, offset as u64, incarnation) {
                self.run(&run.header);
            }
        }
    }

    fn run(&mut self, header: &WriteGroupHeader) {
        self.take(
            header.durable,
            header.last,
            (header.run, header.term, header.vote),
        );
    }

    pub(crate) fn header(&mut self, header: &SegmentHeader) {
        self.take(
            header.durable,
            header.last,
            (header.last_run, header.term, header.vote),
        );
    }

    fn take(
        &mut self,
        durable: DurableMark,
        last: LogIndex,
        hard_state: (u64, Term, Option<ServerId>),
    ) {
        self.found = true;
        self.durable_run = self.durable_run.max(durable.run);
        self.last = self.last.max(durable.last).max(last);
        if hard_state.0 >= self.hard_state.0 {
            self.hard_state = hard_state;
        }
    }

    /// Ends the log with a write group that records the loss and raises the highest known term by
    /// one. Both are in the same write, so each loss raises the term only once, however often the
    /// process starts before the log is repaired. The new term deposes a leader whose election
    /// depended on the lost data (rule R23). If the checkpoint is ahead of the rest of the log, the
    /// log continues from it, as from a snapshot (rule R25).
    pub(crate) fn record_loss(
        &self,
        config: &LogConfig,
        checkpoint: Option<&StateMeta>,
        tail: &mut Tail,
        (segment, chain): (SegmentNumber, u64),
        data: &mut Vec<u8>,
    ) {
        let offset = data.len() as u64;
        let start = WriteGroup::begin(data);
        let (_, mut term, mut vote) = self.hard_state;
        let mut records = Vec::new();
        let mut last = self.last.max(tail.last);
        if let Some(meta) = checkpoint.cloned() {
            last = last.max(meta.index);
            if meta.term > term {
                (term, vote) = (meta.term, None);
            }
            records.push(StoredRecord::Consensus(LogRecord::SnapshotInstalled {
                meta,
            }));
        }
        records.push(StoredRecord::Damaged { up_to: last });
        if !mutation::is_on(Mutation::DamagedKeepsTerm) {
            (term, vote) = (term.next(), None);
        }
        if term > tail.term {
            records.push(StoredRecord::Consensus(LogRecord::HardState { term, vote }));
        }
        for record in &records {
            record.encode(data);
            if let Err(error) = tail.apply(record) {
                panic!("cannot record the loss of log data: {error}");
            }
        }
        let durable = DurableMark {
            run: tail.run,
            last: tail.last,
        };
        tail.run += 1;
        let header = tail.run_header(segment, offset, chain, durable);
        tail.hash = WriteGroup::finish(&header, config.incarnation, start, data);
    }
}

/// Returns the write group that begins at `offset` of a segment, if it is valid.
pub(crate) fn run_at(
    segment: SegmentNumber,
    content: &Bytes,
    offset: u64,
    incarnation: Incarnation,
) -> Option<WriteGroup> {
    let start = usize::try_from(offset)
        .ok()
        .filter(|start| *start < content.len())?;
    WriteGroup::decode(segment, offset, &content.slice(start..), incarnation)
}

/// Returns the first valid write group at or after `offset`.
pub(crate) fn first_run_from(
    segment: SegmentNumber,
    content: &Bytes,
    offset: u64,
    incarnation: Incarnation,
) -> Option<WriteGroup> {
    let mut places = (offset..content.len() as u64).step_by(BLOCK_BYTES);
    places.find_map(|place| run_at(segment, content, place, incarnation))
}
