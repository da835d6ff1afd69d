//! The open connections and streams of clients, as their loop has registered them.

use std::collections::{BTreeSet, HashSet};

use folkmoot_core::driver::ExecutionInput;
use folkmoot_core::execution::{ClientEvent, ConnectionId, StreamId};
use folkmoot_proto::client::{ClientFrame, Closure, ControlReply, ServerFrame};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::{ConnEpoch, ServerId, SessionId, Tick, frame};
use rustc_hash::FxHashMap;

use super::output::{Frames, StreamOutput};
use super::pacing::Pacing;
use super::{Client, ClientsEvent, Drained, Handle};
use crate::buffers::Meter;
use crate::clock;
use crate::fatal::Task;
use crate::services::{Permit, ToExecution};
use crate::transport::close::Close;
use crate::transport::stream::Outgoing;
use crate::views::Service;

/// Maximum bytes that wait for a client that does not read its session's stream. Watches end long
/// before, by their own limits, and stored replies are limited too, so only a faulty client reaches
/// this.
const STREAM_WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum bytes that wait for a client on all streams of a connection, which can carry thousands:
/// twice the limit of one stream.
const CONNECTION_WAITING_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Maximum bytes that wait for a client that does not read its control stream.
const CONTROL_WAITING_BYTES_MAX: usize = 1024 * 1024;
/// The age up to which a new leader gets a heartbeat that has no acknowledgement, in milliseconds. It
/// covers an election. An older one would keep the session of a dead client for much longer.
const REPEATED_AGE_MS_MAX: u64 = 2_000;

/// The open connections and streams.
#[derive(Debug)]
pub(super) struct Clients {
    /// The bytes that the windows of all connections share.
    windows_bytes: usize,
    /// The share of each connection.
    window_bytes: usize,
    /// The server counts these ids up, so no client can choose keys that collide.
    connections: FxHashMap<ConnectionId, Connection>,
    streams: FxHashMap<StreamId, SessionStream>,
    of_connection: BTreeSet<(ConnectionId, StreamId)>,
    pacing: Pacing,
    /// The leader that execution has last reported.
    leader: Option<ServerId>,
    service: Service,
}

/// The fields of [`ClientEvent::Heartbeat`].
#[derive(Clone, Debug)]
pub(super) struct Heartbeat {
    pub(super) sequence: u64,
    pub(super) arrived: Tick,
    pub(super) rtt_micros: u32,
    pub(super) sessions: Vec<(SessionId, ConnEpoch)>,
}

impl Heartbeat {
    fn is_recent(&self, now: Tick) -> bool {
        now.millis_since(self.arrived) <= REPEATED_AGE_MS_MAX
    }

    fn input(self, connection: ConnectionId) -> ExecutionInput {
        ExecutionInput::Client(ClientEvent::Heartbeat {
            connection,
            sequence: self.sequence,
            arrived: self.arrived,
            rtt_micros: self.rtt_micros,
            sessions: self.sessions,
        })
    }
}

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) client: Client,
    pub(super) control: Outgoing,
    /// Bytes that wait for the client on all its streams.
    pub(super) unread: Meter,
    /// See [`Handle::is_direct`].
    pub(super) is_direct: bool,
    /// The server had not caught up since its start.
    pub(super) is_early: bool,
    /// A heartbeat that may be lost with the leader.
    pub(super) unacknowledged: Option<Heartbeat>,
}

impl Connection {
    /// Returns whether the client looks for a better server by itself, and so can stay until it has one.
    fn leaves_by_itself(&self) -> bool {
        self.is_direct && self.client.version >= Version::V5
    }

    fn announce(&self, before: Service, service: Service) {
        let send = |notice| {
            let _ = self.control.push_frame(&notice, self.client.version);
            self.control.wake();
        };
        let is_present = service == Service::Waits;
        if self.is_direct
            && self.client.version >= Version::V4
            && is_present != (before == Service::Waits)
        {
            send(ControlReply::Outage { is_present });
        }
        let is_present = service.sends_away();
        if self.leaves_by_itself() && is_present != before.sends_away() {
            send(ControlReply::Unfit { is_present });
        }
    }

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
pub(super) struct SessionStream {
    pub(super) connection: ConnectionId,
    pub(super) outgoing: Outgoing,
    pub(super) tasks: [Task; 2],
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

    /// Does the same with a reason, after which the client tries another server.
    fn end_because(&self, stream: StreamId, reason: &str) {
        let reason = Closure::Other(reason.to_owned());
        let (version, mut bytes) = (super::output::stream_version(stream), Vec::new());
        let _ = frame::encode(&ServerFrame::Closing { reason }, version, &mut bytes);
        self.outgoing.push(&bytes);
        self.end();
    }

    /// Closes the stream immediately.
    fn cut(&self) {
        self.tasks.iter().for_each(Task::abort);
    }
}

impl Clients {
    pub(super) fn new(windows_bytes: usize) -> Self {
        Self {
            windows_bytes,
            window_bytes: 0,
            connections: FxHashMap::default(),
            streams: FxHashMap::default(),
            of_connection: BTreeSet::new(),
            pacing: Pacing::default(),
            leader: None,
            service: Service::Serves,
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

    /// Returns whether execution must get an event at once. An HTTP client waits for its heartbeat.
    pub(super) fn is_urgent(&self, event: &ClientsEvent) -> bool {
        let ClientsEvent::Heartbeat(connection, ..) = event else {
            return true;
        };
        let connection = self.connections.get(connection);
        connection.is_some_and(|open| !open.is_direct)
    }

    /// Handles an event, and adds inputs for execution to `inputs`.
    pub(super) fn handle(&mut self, event: ClientsEvent, inputs: &mut Vec<ToExecution>) {
        match event {
            ClientsEvent::Opened(connection, opened) => {
                // A client leaves a working server for this one only if it reports a leader.
                let is_unfit = opened.is_early || self.service != Service::Serves;
                let leader = self.leader.filter(|_| !(opened.is_direct && is_unfit));
                let reply = ControlReply::Leader { leader };
                let _ = opened.control.push_frame(&reply, opened.client.version);
                opened.announce(Service::Serves, self.service);
                if opened.is_direct {
                    self.share_windows(&opened.client.handle);
                }
                self.connections.insert(connection, opened);
            }
            ClientsEvent::StreamOpened(stream, opened)
                if self.service.refuses() && !self.may_stay(opened.connection) =>
            {
                opened.end_because(stream, &self.service.reason().unwrap_or_default());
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
            ClientsEvent::Heartbeat(connection, heartbeat, permit) => {
                self.keep(connection, &heartbeat);
                inputs.push(ToExecution::Input(heartbeat.input(connection), permit));
            }
            ClientsEvent::Reply(connection, reply) => self.send_on_controls(connection, &reply),
            ClientsEvent::Closed {
                connection,
                by_client,
            } => self.closed(connection, by_client, inputs),
        }
    }

    /// Keeps a heartbeat for all sessions of a connection until it is acknowledged. That of a new
    /// session has only this one, and a faulty client could name any number.
    fn keep(&mut self, id: ConnectionId, heartbeat: &Heartbeat) {
        let named = heartbeat.sessions.len();
        let streams = (id, StreamId(0))..=(id, StreamId(u64::MAX));
        let streams = self.of_connection.range(streams).take(named).count();
        if let Some(connection) = self.connections.get_mut(&id)
            && connection.is_direct
            && named == streams
        {
            let kept = connection.unacknowledged.as_ref();
            if kept.is_none_or(|kept| {
                kept.sessions.len() <= named || !kept.is_recent(heartbeat.arrived)
            }) {
                connection.unacknowledged = Some(heartbeat.clone());
            }
        }
    }

    /// Gives a new leader the heartbeats that were lost with the former one, or arrived without one.
    /// Their clients would otherwise all move to other servers, although this one works. The relay of
    /// HTTP repeats its own.
    fn leader_changed(&mut self, leader: Option<ServerId>, inputs: &mut Vec<ToExecution>) {
        self.leader = leader;
        let (notice, now) = (ControlReply::Leader { leader }, clock::tick());
        for (&id, connection) in &self.connections {
            let kept = connection.unacknowledged.as_ref();
            let repeated = kept.filter(|kept| leader.is_some() && kept.is_recent(now));
            inputs.extend(repeated.map(|kept| kept.clone().input(id).into()));
            // The libraries only log the notice, so it leaves with the next acknowledgement.
            let mut bytes = Vec::new();
            let _ = frame::encode(&notice, connection.client.version, &mut bytes);
            connection.check(connection.control.push_quietly(&bytes));
            if !connection.is_direct {
                connection.control.wake();
            }
        }
    }

    fn frames(
        &self,
        connection: ConnectionId,
        stream: StreamId,
        frames: Vec<ClientFrame>,
        permit: Option<Permit>,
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
    pub(super) fn send_events(&mut self) -> bool {
        self.pacing.turn()
    }

    /// Reports the bytes that were sent since the last call to execution.
    pub(super) fn drained(&self, drained: &Drained, inputs: &mut Vec<ToExecution>) {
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

    /// Sends the frames of a turn of execution. Returns whether it expects a report on some of them.
    pub(super) fn send(&mut self, frames: &Frames, inputs: &mut Vec<ToExecution>) -> bool {
        let is_metered = frames.streams.values().any(|stream| stream.is_metered);
        // The progress of idle watches shares the packet of an acknowledgement.
        let answered = frames.controls.iter().filter(|_| is_metered);
        let answered = answered.filter_map(|(connection, _)| *connection).collect();
        for stream in frames.streams.values() {
            self.send_on_stream(stream, &answered, inputs);
        }
        for (connection, reply) in &frames.controls {
            match (*connection, reply) {
                (None, &ControlReply::Leader { leader }) => {
                    self.leader_changed(leader, inputs);
                    continue;
                }
                (Some(id), ControlReply::HeartbeatAck { sequence, .. }) => {
                    if let Some(open) = self.connections.get_mut(&id) {
                        open.unacknowledged
                            .take_if(|kept| kept.sequence == *sequence);
                    }
                }
                _ => {}
            }
            self.send_on_controls(*connection, reply);
        }
        is_metered
    }

    fn send_on_stream(
        &mut self,
        output: &StreamOutput,
        answered: &HashSet<ConnectionId>,
        inputs: &mut Vec<ToExecution>,
    ) {
        let stream = output.stream;
        let Some(session) = self.streams.get_mut(&stream) else {
            return;
        };
        session.is_metered |= output.is_metered;
        if let bytes @ 1.. = output.omitted {
            inputs.push(ExecutionInput::Client(ClientEvent::Drained { stream, bytes }).into());
        }
        let connection = self.connections.get(&session.connection);
        let client = connection.map(|connection| &connection.client);
        for reason in &output.denials {
            let identity = client.map(Client::identity);
            tracing::warn!(identity, "refused a read or a watch: {reason}");
        }
        let leaves_now = output.has_reply || answered.contains(&session.connection);
        let waiting = match output.frames.is_empty() {
            true => 0,
            false => (self.pacing).push(&session.outgoing, &output.frames, leaves_now),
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
    fn send_on_controls(&self, connection: Option<ConnectionId>, reply: &ControlReply) {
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
            // The notice of a new leader can be in the queue, without having woken the writer.
            connection.control.wake();
        }
    }

    fn may_stay(&self, connection: ConnectionId) -> bool {
        self.connections
            .get(&connection)
            .is_some_and(Connection::leaves_by_itself)
    }

    /// Sends the sessions to other servers, or asks them to stay. The connections remain for operators.
    pub(super) fn set_service(&mut self, service: Service, inputs: &mut Vec<ToExecution>) {
        let before = std::mem::replace(&mut self.service, service);
        (self.connections.values()).for_each(|open| open.announce(before, service));
        let Some(reason) = service.reason() else {
            return;
        };
        let leaving = self
            .of_connection
            .iter()
            .filter(|(connection, _)| !self.may_stay(*connection));
        for (_, stream) in Vec::from_iter(leaving.copied()) {
            let Some(session) = self.remove(stream) else {
                continue;
            };
            session.end_because(stream, &reason);
            let by_client = false;
            let event = ClientEvent::StreamClosed { stream, by_client };
            inputs.push(ExecutionInput::Client(event).into());
        }
    }

    /// Closes all streams with a reason, because the server is stopping. The sessions continue to
    /// exist.
    pub(super) fn stop(&mut self, reason: &str) {
        for (stream, session) in self.streams.drain() {
            session.end_because(stream, reason);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listeners::admission::Authenticated;
    use crate::listeners::quic::Tenant;

    const ID: ConnectionId = ConnectionId(1);

    fn with_one_session() -> Clients {
        let from = "127.0.0.1:1".parse().unwrap();
        let client = Client {
            handle: Handle::Pipes(folkmoot_io::pipes::Connection::pair().0, from),
            version: Version::NEWEST,
            authenticated: Authenticated::anonymous("client", from),
            tenant: Tenant::new(None),
        };
        let connection = Connection {
            client,
            control: Outgoing::default(),
            unread: Meter::default(),
            is_direct: true,
            is_early: false,
            unacknowledged: None,
        };
        let mut clients = Clients::new(1 << 20);
        clients.handle(ClientsEvent::Opened(ID, connection), &mut Vec::new());
        clients.of_connection.insert((ID, StreamId(1)));
        clients
    }

    /// Passes on a control frame, and returns the number of inputs that it causes.
    fn send(clients: &mut Clients, to: Option<ConnectionId>, reply: ControlReply) -> usize {
        let (mut frames, mut inputs) = (Frames::default(), Vec::new());
        frames.controls.push((to, reply));
        clients.send(&frames, &mut inputs);
        inputs.len()
    }

    #[test]
    fn a_new_leader_gets_the_heartbeats_that_have_no_acknowledgement() {
        let mut clients = with_one_session();
        let heartbeat = Heartbeat {
            sequence: 7,
            // No pause of this test makes it too old.
            arrived: clock::tick().plus_millis(3_600_000),
            rtt_micros: 0,
            sessions: vec![(SessionId(1), ConnEpoch(1))],
        };
        assert!(!heartbeat.is_recent(heartbeat.arrived.plus_millis(REPEATED_AGE_MS_MAX + 1)));
        clients.handle(
            ClientsEvent::Heartbeat(ID, heartbeat, None),
            &mut Vec::new(),
        );
        let elect =
            |clients: &mut Clients, leader| send(clients, None, ControlReply::Leader { leader });
        assert_eq!(elect(&mut clients, None), 0);
        for (sequence, repeated) in [(6, 1), (7, 0)] {
            let sessions = Vec::new();
            send(
                &mut clients,
                Some(ID),
                ControlReply::HeartbeatAck { sequence, sessions },
            );
            assert_eq!(elect(&mut clients, Some(ServerId(2))), repeated);
        }
    }
}
