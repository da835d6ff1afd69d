//! Forwards reads of recordings to the leader, which alone has them, and its replies to the clients.

use std::collections::BTreeSet;

use folkmoot_proto::client::{ReadOutcome, ReadRefusal, RecordingPart};
use folkmoot_proto::peer::{LeaderMessage, RecordingReader};
use folkmoot_proto::{ReadId, ServerId, SessionId};

use crate::execution::StreamId;
use crate::execution::context::Context;

/// Reads of a stream that can wait. A client needs two: it can give up one and send the next.
const OF_STREAM_MAX: usize = 4;

/// The reads that were forwarded and have no reply.
#[derive(Debug, Default)]
pub(super) struct Recordings(BTreeSet<RecordingReader>);

impl Recordings {
    /// Removes the reads of a stream that ended.
    pub(super) fn forget(&mut self, stream: StreamId) {
        self.0.retain(|reader| reader.stream != stream.0);
    }

    /// Forwards a read to the leader.
    pub(super) fn read(
        &mut self,
        cx: &mut Context,
        leader: Option<ServerId>,
        (stream, read): (StreamId, ReadId),
        session: SessionId,
        part: RecordingPart,
    ) {
        let Some(leader) = leader else {
            return cx.send_read(stream, read, Err(ReadRefusal::NoLeader));
        };
        let reader = RecordingReader {
            session,
            stream: stream.0,
            read,
        };
        let of_stream = |other: &&RecordingReader| other.stream == stream.0;
        if self.0.iter().filter(of_stream).count() >= OF_STREAM_MAX {
            return cx.send_read(stream, read, Err(ReadRefusal::TooManyReads));
        }
        self.0.insert(reader);
        let read = Box::new((reader, part));
        cx.send_to_leader(leader, LeaderMessage::ReadRecording(read));
    }

    /// Handles the leader's reply.
    pub(super) fn answered(
        &mut self,
        cx: &mut Context,
        reader: RecordingReader,
        result: Result<ReadOutcome, ReadRefusal>,
    ) {
        if self.0.remove(&reader) {
            cx.send_read(StreamId(reader.stream), reader.read, result);
        }
    }

    /// Asks the clients to repeat their reads, because messages to or from the leader may be lost.
    pub(super) fn repeat(&mut self, cx: &mut Context) {
        for reader in core::mem::take(&mut self.0) {
            let stream = StreamId(reader.stream);
            cx.send_read(stream, reader.read, Err(ReadRefusal::NoLeader));
        }
    }
}
