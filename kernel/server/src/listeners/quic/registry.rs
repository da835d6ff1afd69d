//! The open connections and streams of clients, as the network thread's loop knows them.

use std::collections::{BTreeSet, HashMap};

use folkmoot_core::driver::ExecutionInput;
use folkmoot_core::execution::{ClientEvent, ConnectionId, StreamId};
use folkmoot_proto::client::{ClientFrame, Closure, ControlReply, ServerFrame};
use folkmoot_proto::{ServerId, frame};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::AbortHandle;

use super::output::{Frames, StreamOutput};
use super::pacing::Pacing;
use super::{Client, ClientsEvent, Drained, Handle};
use crate::buffers::Meter;
use crate::services::ToExecution;
use crate::transport::close::Close;
use crate::transport::stream::Outgoing;

/// Maximum bytes that wait for a client that does not read its session's stream. Watches end long
/// before, by their own limits, and stored replies are limited too, so only a faulty client reaches
/// this.
const STREAM_WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum bytes that wait for a client on all streams of a connection, which can carry thousands:
/// twice the limit of one stream.
const CONNECTION_WAITING_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Maximum bytes that wait for a client that does not read its control stream.
const CONTROL_WAITING_BYTES_MAX: usize = 1024 * 1024;

/// The open connections and streams.
#[derive(Debug)]
pub(crate) struct Clients {
    /// The bytes that the windows of all connections share.
    windows_bytes: usize,
    /// The share of each connection.
    window_bytes: usize,
    connections: HashMap<ConnectionId, Connection>,
    streams: HashMap<StreamId, SessionStream>,
    of_connection: BTreeSet<(ConnectionId, StreamId)>,
    pacing: Pacing,
}

#[derive(Debug)]
pub(crate) struct Connection {
    pub(super) client: Client,
    pub(super) control: Outgoing,
    /// Bytes that wait for the client on all its streams.
    pub(super) unread: Meter,
}

impl Connection {
    /// Checks that the client reads the data that it is sent. Otherwise closes the connection and
    /// returns false.
    fn check(&self, control_waiting: usize) -> bool {
        let is_read = control_waiting <= CONTROL_WAITING_BYTES_MAX
            && self.unread.bytes() <= CONNECTION_WAITING_BYTES_MAX;
        if !is_read && !self.client.handle.is_closed() {
            self.client.close(Close::TooSlow);
        }
        is_read
    }
}

#[derive(Debug)]
pub(crate) struct SessionStream {
    pub(super) connection: ConnectionId,
    pub(super) outgoing: Outgoing,
    pub(super) tasks: [AbortHandle; 2],
    /// Whether execution needs to learn what was sent. Otherwise, each reply would wake it again.
    pub(super) is_metered: bool,
}

impl SessionStream {
    /// Closes the stream once the queued frames are sent, and stops reading from it.
    fn end(&self) {
        self.outgoing.finish();
        let [reading, _] = &self.tasks;
        reading.abort();
    }

    /// Closes the stream immediately.
    fn cut(&self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

impl Clients {
    pub(crate) fn new(windows_bytes: usize) -> Self {
        Self {
            windows_bytes,
            window_bytes: 0,
            connections: HashMap::new(),
            streams: HashMap::new(),
            of_connection: BTreeSet::new(),
            pacing: Pacing::default(),
        }
    }

    /// Gives a new connection its share of the windows. The shares of the others change only when
    /// their number has doubled, or fallen to a quarter.
    fn share_windows(&mut self, new: &Handle) {
        let share = self.windows_bytes / (self.connections.len() + 1).next_power_of_two();
        if !(self.window_bytes..4 * self.window_bytes).contains(&share) {
            self.window_bytes = share;
            for other in self.connections.values() {
                other.client.handle.set_windows(share);
            }
        }
        new.set_windows(self.window_bytes);
    }

    /// Handles an event, and adds inputs for execution to `inputs`. `leader` is sent to new
    /// connections.
    pub(crate) fn handle(
        &mut self,
        event: ClientsEvent,
        leader: Option<ServerId>,
        inputs: &mut Vec<ToExecution>,
    ) {
        match event {
            ClientsEvent::Opened(connection, opened) => {
                let reply = ControlReply::Leader { leader };
                let _ = opened.control.push_frame(&reply, opened.client.version);
                if opened.client.handle.is_direct() {
                    self.share_windows(&opened.client.handle);
                }
                self.connections.insert(connection, opened);
            }
            ClientsEvent::StreamOpened(stream, opened) => {
                self.of_connection.insert((opened.connection, stream));
                self.streams.insert(stream, opened);
            }
            ClientsEvent::Frames {
                connection,
                stream,
                frames,
                permit,
            } => self.frames(connection, stream, frames, permit, inputs),
            ClientsEvent::StreamClosed { stream, by_client } => {
                if let Some(closed) = self.remove(stream) {
                    closed.outgoing.finish();
                    let event = ClientEvent::StreamClosed { stream, by_client };
                    inputs.push(ExecutionInput::Client(event).into());
                }
            }
            ClientsEvent::Heartbeat(event, permit) => {
                inputs.push(ToExecution::Input(ExecutionInput::Client(*event), permit));
            }
            ClientsEvent::Closed {
                connection,
                by_client,
            } => self.closed(connection, by_client, inputs),
        }
    }

    fn frames(
        &self,
        connection: ConnectionId,
        stream: StreamId,
        frames: Vec<ClientFrame>,
        permit: Option<OwnedSemaphorePermit>,
        inputs: &mut Vec<ToExecution>,
    ) {
        let is_open = self.streams.contains_key(&stream);
        let Some(Connection { client, .. }) = self.connections.get(&connection).filter(|_| is_open)
        else {
            return;
        };
        // The permit covers all frames, so it is passed on with the last one.
        let mut frames = frames.into_iter().peekable();
        let mut permit = permit;
        while let Some(frame) = frames.next() {
            let event = ClientEvent::Frame {
                connection,
                stream,
                credential: client.authenticated.credential.clone(),
                frame,
            };
            let permit = permit.take_if(|_| frames.peek().is_none());
            inputs.push(ToExecution::Input(ExecutionInput::Client(event), permit));
        }
    }

    fn closed(&mut self, connection: ConnectionId, by_client: bool, inputs: &mut Vec<ToExecution>) {
        if let Some(closed) = self.connections.remove(&connection) {
            // Its writer would wait for ever, and keep the memory of the connection.
            closed.control.finish();
        }
        let all = (connection, StreamId(0))..=(connection, StreamId(u64::MAX));
        for (_, stream) in self.of_connection.extract_if(all, |_| true) {
            if let Some(session) = self.streams.remove(&stream) {
                session.cut();
                let event = ClientEvent::StreamClosed { stream, by_client };
                inputs.push(ExecutionInput::Client(event).into());
            }
        }
        let event = ClientEvent::ConnectionClosed { connection };
        inputs.push(ExecutionInput::Client(event).into());
    }

    fn remove(&mut self, stream: StreamId) -> Option<SessionStream> {
        let removed = self.streams.remove(&stream)?;
        self.of_connection.remove(&(removed.connection, stream));
        Some(removed)
    }

    /// Sends the waiting events of some streams. Returns whether others are left.
    pub(crate) fn send_events(&mut self) -> bool {
        self.pacing.turn()
    }

    /// Reports the bytes that were sent since the last call to execution.
    pub(crate) fn drained(&self, drained: &Drained, inputs: &mut Vec<ToExecution>) {
        for (stream, bytes) in drained.take() {
            if self
                .streams
                .get(&stream)
                .is_some_and(|session| session.is_metered)
            {
                let event = ClientEvent::Drained { stream, bytes };
                inputs.push(ExecutionInput::Client(event).into());
            }
        }
    }

    /// Sends the frames of a turn of execution.
    pub(crate) fn send(&mut self, frames: &Frames, inputs: &mut Vec<ToExecution>) {
        for stream in frames.streams.values() {
            self.send_on_stream(stream, inputs);
        }
        for (connection, reply) in &frames.controls {
            self.send_on_controls(*connection, reply);
        }
    }

    fn send_on_stream(&mut self, output: &StreamOutput, inputs: &mut Vec<ToExecution>) {
        let stream = output.stream;
        let Some(session) = self.streams.get_mut(&stream) else {
            return;
        };
        session.is_metered |= output.is_metered;
        let connection = self.connections.get(&session.connection);
        let client = connection.map(|connection| &connection.client);
        for reason in &output.denials {
            let identity = client.map(Client::identity);
            tracing::warn!(identity, "refused a read or a watch: {reason}");
        }
        let waiting = match output.frames.is_empty() {
            true => 0,
            false => (self.pacing).push(&session.outgoing, &output.frames, output.has_reply),
        };
        let is_read = waiting <= STREAM_WAITING_BYTES_MAX
            && connection.is_none_or(|connection| connection.check(0));
        if !is_read {
            tracing::warn!(
                identity = client.map(Client::identity),
                stream = stream.0,
                waiting,
                "closed the stream of a client that does not read its replies"
            );
            session.cut();
            let event = ClientEvent::StreamClosed {
                stream,
                by_client: false,
            };
            inputs.push(ExecutionInput::Client(event).into());
        } else if output.close {
            session.end();
        } else {
            return;
        }
        self.remove(stream);
    }

    /// Sends a frame on the control stream of one connection, or of all connections.
    pub(crate) fn send_on_controls(&self, connection: Option<ConnectionId>, reply: &ControlReply) {
        let one = connection.map(|connection| self.connections.get(&connection));
        let all = one.is_none().then(|| self.connections.values());
        for connection in one.flatten().into_iter().chain(all.into_iter().flatten()) {
            match connection
                .control
                .push_frame(reply, connection.client.version)
            {
                Ok(waiting) => _ = connection.check(waiting),
                Err(error) => tracing::error!(%error, "cannot encode a control frame"),
            }
        }
    }

    /// Closes all streams with a reason, because the server is stopping. The sessions continue to
    /// exist.
    pub(crate) fn stop(&mut self, reason: &str) {
        let frame = ServerFrame::Closing {
            reason: Closure::Other(reason.to_owned()),
        };
        for (stream, session) in self.streams.drain() {
            let mut frames = Vec::new();
            let _ = frame::encode(&frame, super::output::stream_version(stream), &mut frames);
            session.outgoing.push(&frames);
            session.end();
        }
        let closing = ControlReply::Closing {
            reason: reason.to_owned(),
        };
        for connection in self.connections.values() {
            let _ = connection
                .control
                .push_frame(&closing, connection.client.version);
            connection.control.finish();
        }
    }
}
