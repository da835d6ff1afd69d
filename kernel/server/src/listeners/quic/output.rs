//! The frames of one turn of execution, encoded and sorted by stream, so that each stream needs one
//! write.

use std::collections::BTreeMap;
use std::sync::Arc;

use folkmoot_core::execution::{ConnectionId, ExecutionAction, StreamId};
use folkmoot_proto::client::{ControlReply, ServerFrame};
use folkmoot_proto::frame;
use folkmoot_proto::handshake::Version;

use crate::listeners::admission::denied_read;
use crate::listeners::{Ids, Listener, mailbox};
use crate::views::ExecutionView;

/// Counted for each stream and control frame of a turn, in addition to the encoded bytes.
const FIXED_BYTES: usize = 128;

/// More than the number of the newest version.
const VERSIONS: u64 = Version::NEWEST.number() as u64 + 1;

/// Returns an unused id for a stream of this version. The id contains the version, so that execution
/// encodes the stream's frames without a table that it would have to share with the listener.
pub(super) fn new_stream(ids: &Ids, version: Version) -> StreamId {
    let first = ids.next_block(VERSIONS);
    StreamId(first + (u64::from(version.number()) + VERSIONS - first % VERSIONS) % VERSIONS)
}

pub(super) fn stream_version(stream: StreamId) -> Version {
    let mut all = Version::ALL.into_iter();
    let version = all.find(|version| u64::from(version.number()) == stream.0 % VERSIONS);
    version.unwrap_or_else(|| panic!("{stream:?} is no id of this listener"))
}

/// The frames of one turn.
#[derive(Debug, Default)]
pub(super) struct Frames {
    /// Frames for session streams.
    pub(super) streams: BTreeMap<StreamId, StreamOutput>,
    /// Frames for control streams, in order. None means all connections.
    pub(super) controls: Vec<(Option<ConnectionId>, ControlReply)>,
}

#[derive(Debug)]
pub(super) struct StreamOutput {
    pub(super) stream: StreamId,
    pub(super) frames: Vec<u8>,
    /// Whether execution limits some of the frames by what the client has read.
    pub(super) is_metered: bool,
    /// The bytes that execution has counted, and that the stream's version leaves out. They must count
    /// as sent, or they would add up until the client gets no more updates.
    pub(super) omitted: usize,
    pub(super) has_reply: bool,
    /// Close the stream after these frames.
    pub(super) close: bool,
    /// The reasons why reads and watches were denied.
    pub(super) denials: Vec<String>,
}

/// Execution's end of the mailbox.
#[derive(Debug)]
pub(crate) struct TurnSender {
    turn: Frames,
    mailbox: mailbox::Sender<Frames>,
}

/// The loop's end of the mailbox.
#[derive(Debug)]
pub(crate) struct TurnReceiver(pub(super) mailbox::Receiver<Frames>);

pub(crate) fn mailbox(view: Arc<ExecutionView>) -> (TurnSender, TurnReceiver) {
    let (turn, (mailbox, receiver)) = (Frames::default(), mailbox::channel(view));
    (TurnSender { turn, mailbox }, TurnReceiver(receiver))
}

impl Listener for TurnSender {
    fn push(&mut self, action: ExecutionAction) {
        let turn = &mut self.turn;
        match action {
            ExecutionAction::ToStream { stream, frame } => turn.send_on_stream(stream, &frame),
            ExecutionAction::CloseStream { stream } => turn.close_stream(stream),
            ExecutionAction::ToControl { connection, reply } => {
                turn.controls.push((Some(connection), reply));
            }
            ExecutionAction::ToAllControls { reply } => turn.controls.push((None, reply)),
            other => panic!("the listener for QUIC has not asked for {other:?}"),
        }
    }

    fn end_turn(&mut self) {
        let turn = std::mem::take(&mut self.turn);
        if let bytes @ 1.. = turn.bytes() {
            self.mailbox.send(turn, bytes);
        }
    }
}

impl Frames {
    fn bytes(&self) -> usize {
        let encoded = self.streams.values().map(|stream| stream.frames.len());
        encoded.sum::<usize>() + FIXED_BYTES * (self.streams.len() + self.controls.len())
    }

    fn send_on_stream(&mut self, stream: StreamId, frame: &ServerFrame) {
        let output = self.stream(stream);
        // After a missing frame, later ones would hide the gap from the client.
        if output.close {
            return;
        }
        let is_reply = matches!(
            frame,
            ServerFrame::Attached { .. }
                | ServerFrame::Reply { .. }
                | ServerFrame::ReadReply { .. }
                | ServerFrame::Completion { .. }
        );
        output.has_reply |= is_reply;
        output.is_metered |= !is_reply || frame.is_page_with_more();
        output.denials.extend(denied_read(frame));
        let before = output.frames.len();
        if let Err(error) = frame::encode(frame, stream_version(stream), &mut output.frames) {
            // Execution keeps replies and pages below the size limit, so this is a bug. The client
            // finds its stream closed, and resumes the session.
            tracing::error!(stream = stream.0, %error, "cannot encode a frame: the session's stream is closed");
            output.close = true;
        } else if let ServerFrame::Map(update) = frame {
            let encoded = output.frames.len() - before;
            output.omitted += update.backlog_bytes().saturating_sub(encoded);
        }
    }

    fn close_stream(&mut self, stream: StreamId) {
        self.stream(stream).close = true;
    }

    fn stream(&mut self, stream: StreamId) -> &mut StreamOutput {
        self.streams.entry(stream).or_insert_with(|| StreamOutput {
            stream,
            frames: Vec::new(),
            is_metered: false,
            omitted: 0,
            has_reply: false,
            close: false,
            denials: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::Zxid;
    use folkmoot_proto::client::Closure;
    use folkmoot_proto::codec::Compact as _;
    use folkmoot_proto::partition::{
        Assignment, FullBody, MapDetail, MapUpdate, PartitionId, PartitionKey, PartitionRecord,
        PartitionSpec,
    };

    use super::*;

    fn closing(reason: &str) -> ServerFrame {
        ServerFrame::Closing {
            reason: Closure::Other(reason.to_owned()),
        }
    }

    #[test]
    fn frames_of_one_stream_are_one_write_in_order() {
        let mut output = Frames::default();
        output.send_on_stream(StreamId(1), &closing("a"));
        output.send_on_stream(StreamId(2), &closing("b"));
        output.send_on_stream(StreamId(1), &closing("c"));
        output.close_stream(StreamId(1));
        // A frame of an earlier turn may be missing, so nothing follows.
        output.send_on_stream(StreamId(1), &closing("d"));
        let mut expected = Vec::new();
        frame::encode(&closing("a"), Version::V1, &mut expected).expect("encodes");
        frame::encode(&closing("c"), Version::V1, &mut expected).expect("encodes");
        assert_eq!(output.streams.len(), 2);
        assert_eq!(output.streams[&StreamId(1)].frames, expected);
        assert!(output.streams[&StreamId(1)].close);
        assert!(!output.streams[&StreamId(2)].close);
    }

    #[test]
    fn an_update_that_shrinks_for_a_released_client_leaves_no_backlog() {
        let record = PartitionRecord {
            key: PartitionKey::Name("a".to_owned()),
            spec: PartitionSpec::default(),
            assignment: Assignment {
                vacancy: Some(Box::default()),
                ..Assignment::default()
            },
            created: Zxid(1),
            changed: Zxid(1),
        };
        let body = FullBody {
            partitions: vec![(PartitionId(0), record); 1000],
            ..FullBody::default()
        };
        let update = MapUpdate {
            group: "g".to_owned(),
            detail: MapDetail::Full,
            base: None,
            through: Zxid(1),
            body: body.to_compact(),
        };
        let (counted, mut output) = (update.backlog_bytes(), Frames::default());
        output.send_on_stream(StreamId(4), &ServerFrame::Map(update));
        let sent = &output.streams[&StreamId(4)];
        assert!(sent.frames.len() < counted);
        assert_eq!(sent.frames.len() + sent.omitted, counted);
    }

    #[test]
    fn the_id_of_a_stream_has_its_version() {
        let ids = Ids::new(folkmoot_core::execution::ListenerId(3));
        let mut last = 0;
        for version in Version::ALL.repeat(5) {
            let stream = new_stream(&ids, version);
            assert_eq!(stream_version(stream), version);
            assert!(stream.0 > last);
            last = ids.next();
            assert!(stream.0 < last);
        }
    }
}
