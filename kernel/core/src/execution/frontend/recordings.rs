//! Forwards reads of recordings to the leader, which alone has them, and its replies to the clients.

use std::collections::BTreeSet;

use folkmoot_proto::client::{ReadOutcome, ReadRefusal, RecordingPart};
use folkmoot_proto::peer::{LeaderMessage, RecordingReader};
use folkmoot_proto::{ReadId, SessionId};

use super::Frontend;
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
}

impl Frontend {
    pub(super) fn read_recording(
        &mut self,
        cx: &mut Context,
        (stream, read): (StreamId, ReadId),
        session: SessionId,
        part: RecordingPart,
    ) {
        if self.known_leader.is_none() {
            return self.send_read(cx, stream, read, Err(ReadRefusal::NoLeader));
        }
        let reader = RecordingReader {
            session,
            stream: stream.0,
            read,
        };
        let of_stream = |other: &&RecordingReader| other.stream == stream.0;
        if self.recordings.0.iter().filter(of_stream).count() >= OF_STREAM_MAX {
            return self.send_read(cx, stream, read, Err(ReadRefusal::TooManyReads));
        }
        self.recordings.0.insert(reader);
        let read = Box::new((reader, part));
        self.send_to_leader(cx, LeaderMessage::ReadRecording(read));
    }

    /// Handles the leader's reply.
    pub(super) fn recorded(
        &mut self,
        cx: &mut Context,
        reader: RecordingReader,
        result: Result<ReadOutcome, ReadRefusal>,
    ) {
        if self.recordings.0.remove(&reader) {
            self.send_read(cx, StreamId(reader.stream), reader.read, result);
        }
    }

    /// Asks the clients to repeat their reads, because messages to or from the leader may be lost.
    pub(super) fn repeat_recordings(&mut self, cx: &mut Context) {
        for reader in core::mem::take(&mut self.recordings.0) {
            let stream = StreamId(reader.stream);
            self.send_read(cx, stream, reader.read, Err(ReadRefusal::NoLeader));
        }
    }
}
