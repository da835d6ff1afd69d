//! Forwards reads of recordings, loads and logs to the leader, which alone has them, and its replies to
//! the clients.

use std::collections::BTreeMap;

use folkmoot_proto::access::{CLIENT, Credential};
use folkmoot_proto::client::{Query, ReadOutcome, ReadRefusal, RecordingPart};
use folkmoot_proto::intent::{Intent, Refused};
use folkmoot_proto::peer::{LeaderMessage, RecordingReader};
use folkmoot_proto::{ReadId, ServerId, SessionId, Tick};

use crate::access;
use crate::execution::StreamId;
use crate::execution::context::Context;
use crate::execution::frontend::writes::announcements::Announcements;
use crate::state::View;

/// Reads of a stream that can wait. A client needs two: it can give up one and send the next.
const OF_STREAM_MAX: usize = 4;

/// The leader's work for a page of loads or lines, as bytes of reads. It counts at the reader's server (rule R55).
const PAGE_BYTES: usize = 256 * 1024;

/// The time after which an announcement counts as lost, in milliseconds. A leader whose queue is
/// full drops it without an answer.
const ANNOUNCEMENT_MS: u64 = 2_000;

/// The reads without a reply.
#[derive(Debug, Default)]
pub(super) struct Recordings(BTreeMap<RecordingReader, Option<Unannounced>>);

/// A read that is forwarded after its announcement is applied.
#[derive(Debug)]
struct Unannounced {
    number: u64,
    sent_at: Tick,
    part: RecordingPart,
}

impl Recordings {
    /// Removes the reads of a stream that ended.
    pub(super) fn forget(&mut self, stream: StreamId) {
        self.0.retain(|reader, _| reader.stream != stream.0);
    }

    /// Checks a read, and forwards it to the leader. With an access document, the first read of a
    /// recording is logged before (rule R57).
    pub(super) fn read(
        &mut self,
        cx: &mut Context,
        leader: Option<ServerId>,
        (stream, read): (StreamId, ReadId),
        (session, part): (SessionId, RecordingPart),
        announcements: &mut Announcements,
    ) {
        let intent = || Intent::new("record", "", &part.mount);
        let client = |cx: &Context| {
            let credential = cx.state().credential(session).cloned();
            (
                credential.unwrap_or_else(|| Credential::named(CLIENT)),
                Some(session),
            )
        };
        if let Err(denial) = access::recording(cx.state(), session, &part.mount) {
            let client = client(cx);
            announcements.refuse(cx, leader, client, (intent(), Refused::denied(&denial)));
            return cx.send_read(stream, read, Err(denial.into()));
        }
        let (leader, reader) = match self.admit(leader, (stream, read), session) {
            Ok(admitted) => admitted,
            Err(refusal) => return cx.send_read(stream, read, Err(refusal)),
        };
        if part.from == 0 && cx.state().access().is_some() {
            let client = client(cx);
            let number = announcements.send(cx, leader, client, intent());
            let sent_at = cx.tick();
            self.0.insert(
                reader,
                Some(Unannounced {
                    number,
                    sent_at,
                    part,
                }),
            );
            return;
        }
        self.0.insert(reader, None);
        let read = Box::new((reader, part));
        cx.send_to_leader(leader, LeaderMessage::ReadRecording(read));
    }

    /// Checks a read of loads or lines, and forwards it to the leader.
    pub(super) fn read_page(
        &mut self,
        cx: &mut Context,
        leader: Option<ServerId>,
        read: (StreamId, ReadId),
        (session, query): (SessionId, Query),
    ) -> Result<(), ReadRefusal> {
        let (query, _) = access::read(cx.state(), session.into(), query)?.into_inner();
        let (leader, reader) = self.admit(leader, read, session)?;
        let message = match query {
            Query::Loads(query) => LeaderMessage::ReadLoads(Box::new((reader, *query))),
            Query::PluginLog(query) => LeaderMessage::ReadPluginLog(Box::new((reader, *query))),
            other => unreachable!("{other:?} is not for the leader"),
        };
        self.0.insert(reader, None);
        cx.search_bytes += PAGE_BYTES;
        cx.send_to_leader(leader, message);
        Ok(())
    }

    fn admit(
        &self,
        leader: Option<ServerId>,
        (stream, read): (StreamId, ReadId),
        session: SessionId,
    ) -> Result<(ServerId, RecordingReader), ReadRefusal> {
        let (leader, stream) = (leader.ok_or(ReadRefusal::NoLeader)?, stream.0);
        if self.0.keys().filter(|it| it.stream == stream).count() >= OF_STREAM_MAX {
            return Err(ReadRefusal::TooManyReads);
        }
        Ok((
            leader,
            RecordingReader {
                session,
                stream,
                read,
            },
        ))
    }

    /// Returns the read that has waited for this announcement, to be forwarded.
    pub(super) fn announced(&mut self, number: u64) -> Option<LeaderMessage> {
        self.0.iter_mut().find_map(|(reader, held)| {
            let part = held.take_if(|held| held.number == number)?.part;
            Some(LeaderMessage::ReadRecording(Box::new((*reader, part))))
        })
    }

    /// Asks clients to repeat the reads that wait for an announcement, which may be lost.
    pub(super) fn repeat_unannounced(&mut self, cx: &mut Context) {
        self.repeat_older(cx, 0);
    }

    /// The same for the announcements that have taken too long.
    pub(super) fn repeat_overdue(&mut self, cx: &mut Context) {
        self.repeat_older(cx, ANNOUNCEMENT_MS);
    }

    fn repeat_older(&mut self, cx: &mut Context, age_ms: u64) {
        let now = cx.tick();
        let is_old = |held: &Unannounced| now.millis_since(held.sent_at) >= age_ms;
        for (reader, _) in self
            .0
            .extract_if(.., |_, held| held.as_ref().is_some_and(is_old))
        {
            let stream = StreamId(reader.stream);
            cx.send_read(stream, reader.read, Err(ReadRefusal::NoLeader));
        }
    }

    /// Handles the leader's reply. If the stream is held back, the reply would overtake events (rule
    /// R28), so the client is asked to repeat its read.
    pub(super) fn answered(
        &mut self,
        cx: &mut Context,
        reader: RecordingReader,
        result: Result<ReadOutcome, ReadRefusal>,
        is_held: bool,
    ) {
        let result = match result {
            Ok(_) if is_held => Err(ReadRefusal::BehindWatch),
            result => result,
        };
        if self.0.remove(&reader).is_some() {
            cx.send_read(StreamId(reader.stream), reader.read, result);
        }
    }

    /// Asks the clients to repeat their reads, because messages to or from the leader may be lost.
    pub(super) fn repeat(&mut self, cx: &mut Context) {
        for reader in core::mem::take(&mut self.0).into_keys() {
            let stream = StreamId(reader.stream);
            cx.send_read(stream, reader.read, Err(ReadRefusal::NoLeader));
        }
    }
}
