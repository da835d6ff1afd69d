//! The frames of one turn of execution, encoded and sorted by stream, so that each stream needs one
//! write.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, PoisonError};

use folkmoot_core::execution::{ConnectionId, ExecutionAction, StreamId};
use folkmoot_proto::client::{ControlReply, ServerFrame};
use folkmoot_proto::frame;
use folkmoot_proto::handshake::Version;
use tokio::sync::Notify;

use crate::listeners::admission::denied_read;
use crate::listeners::{Ids, Listener};
use crate::lock::lock;
use crate::views::ExecutionView;

/// The bytes that wait for the loop of clients before execution waits too. A limit in turns would let a
/// short delay of that loop stop the commits.
const WAITING_BYTES_MAX: usize = 16 * 1024 * 1024;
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
    pub(super) has_reply: bool,
    /// Close the stream after these frames.
    pub(super) close: bool,
    /// The reasons why reads and watches were denied.
    pub(super) denials: Vec<String>,
}

/// The turns on their way from execution to the loop of clients.
#[derive(Debug, Default)]
struct Mailbox {
    waiting: Mutex<Waiting>,
    arrived: Notify,
    emptied: Condvar,
}

#[derive(Debug, Default)]
struct Waiting {
    turns: Vec<Frames>,
    bytes: usize,
    is_closed: bool,
}

/// Execution's end of the mailbox.
#[derive(Debug)]
pub(crate) struct TurnSender {
    turn: Frames,
    mailbox: Arc<Mailbox>,
    view: Arc<ExecutionView>,
}

/// The loop's end of the mailbox.
#[derive(Debug)]
pub(crate) struct TurnReceiver(Arc<Mailbox>);

pub(crate) fn mailbox(view: Arc<ExecutionView>) -> (TurnSender, TurnReceiver) {
    let (turn, mailbox) = (Frames::default(), Arc::<Mailbox>::default());
    let receiver = TurnReceiver(mailbox.clone());
    (
        TurnSender {
            turn,
            mailbox,
            view,
        },
        receiver,
    )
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
        let (turn, mailbox) = (std::mem::take(&mut self.turn), &self.mailbox);
        let bytes = turn.bytes();
        if bytes == 0 {
            return;
        }
        let is_full = |waiting: &mut Waiting| waiting.bytes > WAITING_BYTES_MAX;
        let mut waiting = lock(&mailbox.waiting);
        if is_full(&mut waiting) {
            let emptied = self
                .view
                .while_busy(|| mailbox.emptied.wait_while(waiting, is_full));
            waiting = emptied.unwrap_or_else(PoisonError::into_inner);
        }
        if !waiting.is_closed {
            waiting.bytes += bytes;
            waiting.turns.push(turn);
            drop(waiting);
            mailbox.arrived.notify_one();
        }
    }
}

impl TurnReceiver {
    /// Waits until a turn may have arrived. Cancel safe.
    pub(super) async fn arrived(&self) {
        self.0.arrived.notified().await;
    }

    pub(super) fn take(&self) -> Vec<Frames> {
        let mut waiting = lock(&self.0.waiting);
        if std::mem::take(&mut waiting.bytes) > WAITING_BYTES_MAX {
            self.0.emptied.notify_one();
        }
        std::mem::take(&mut waiting.turns)
    }
}

impl Drop for TurnReceiver {
    fn drop(&mut self) {
        lock(&self.0.waiting).is_closed = true;
        self.take();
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
        output.is_metered |= !is_reply;
        output.denials.extend(denied_read(frame));
        if let Err(error) = frame::encode(frame, stream_version(stream), &mut output.frames) {
            // Execution keeps replies and pages below the size limit, so this is a bug. The client
            // finds its stream closed, and resumes the session.
            tracing::error!(stream = stream.0, %error, "cannot encode a frame: the session's stream is closed");
            output.close = true;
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
            has_reply: false,
            close: false,
            denials: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::client::Closure;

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
    fn execution_waits_only_for_many_bytes_and_counts_as_busy_meanwhile() {
        let view = crate::services::Services::idle().0.view;
        let (mut sender, receiver) = mailbox(view.clone());
        let mut send = move |reason: &str| {
            let (stream, frame) = (StreamId(1), closing(reason));
            sender.push(ExecutionAction::ToStream { stream, frame });
            sender.end_turn();
        };
        (0..10_000).for_each(|_| send("small"));
        assert_eq!(receiver.take().len(), 10_000);
        let large = "x".repeat(WAITING_BYTES_MAX / 16);
        let execution = std::thread::spawn(move || (0..64).for_each(|_| send(&large)));
        let is_blocked = || {
            let is_full = lock(&receiver.0.waiting).bytes > WAITING_BYTES_MAX;
            view.busy_since().filter(|_| is_full)
        };
        for _ in 0..2 {
            folkmoot_e2e::wait_until("a full mailbox", is_blocked, String::new);
            assert_eq!(receiver.take().len(), 16);
        }
        drop(receiver);
        let has_ended = || execution.is_finished().then_some(());
        folkmoot_e2e::wait_until("the last turn", has_ended, String::new);
        assert_eq!(view.busy_since(), None);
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
