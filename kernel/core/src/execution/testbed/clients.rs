//! The clients of a testbed: the frames that they send and receive.

use std::sync::Arc;

use folkmoot_proto::access::Credential;
use folkmoot_proto::client::{ClientFrame, Guard, Operation, Request, ServerFrame};
use folkmoot_proto::{ConnEpoch, RequestId, ServerId, SessionId, SessionSecret, Tick};

use super::{Plugins, Testbed};
use crate::execution::{ClientEvent, ConnectionId, StreamId};

/// A client with one session at one server.
#[derive(Clone, Debug)]
pub struct Client {
    pub server: ServerId,
    pub stream: StreamId,
    pub secret: SessionSecret,
    pub session: SessionId,
    pub epoch: ConnEpoch,
    pub next: RequestId,
    pub acked: RequestId,
}

impl<P: Plugins> Testbed<P> {
    pub fn client_event(&mut self, at: ServerId, event: ClientEvent) {
        let now = self.now();
        self.server(at).execution.handle_client(now, event);
    }

    /// Sends a frame on a stream. Each stream has a connection of its own, with the same number.
    pub fn frame(&mut self, at: ServerId, stream: StreamId, frame: ClientFrame) {
        let credential = self.credentials.get(&stream).cloned();
        let event = ClientEvent::Frame {
            connection: ConnectionId(stream.0),
            credential: credential.unwrap_or_else(Credential::client),
            stream,
            frame,
        };
        self.client_event(at, event);
    }

    /// Sends a heartbeat that arrived at the server at `arrived`, and that it handles now.
    pub fn send_heartbeat(
        &mut self,
        client: &Client,
        sequence: u64,
        arrived: Tick,
        rtt_micros: u32,
    ) {
        let event = ClientEvent::Heartbeat {
            connection: ConnectionId(client.stream.0),
            sequence,
            arrived,
            rtt_micros,
            sessions: vec![(client.session, client.epoch)],
        };
        self.client_event(client.server, event);
    }

    /// Sets the credential of the next stream.
    pub fn connect_with(&mut self, credential: impl Into<Arc<Credential>>) {
        let next = StreamId(self.streams + 1);
        self.credentials.insert(next, credential.into());
    }

    pub fn new_stream(&mut self) -> StreamId {
        self.streams += 1;
        StreamId(self.streams)
    }

    pub fn new_secret(&mut self) -> SessionSecret {
        self.secrets += 1;
        let [low, high] = self.secrets.to_le_bytes();
        let mut secret = [low; 32];
        secret[0] ^= high;
        SessionSecret(secret)
    }

    /// Sends a request with the given id.
    pub fn send_as(&mut self, client: &Client, id: RequestId, operation: Operation) {
        self.send_guarded(client, id, Vec::new(), operation);
    }

    pub fn send_guarded(
        &mut self,
        client: &Client,
        id: RequestId,
        guards: Vec<Guard>,
        operation: Operation,
    ) {
        let request = Request {
            id,
            acked_up_to: client.acked,
            guards,
            operation,
        };
        self.frame(client.server, client.stream, ClientFrame::Request(request));
    }

    /// Sends the session's next request.
    pub fn send(&mut self, client: &mut Client, operation: Operation) -> RequestId {
        let id = client.next;
        client.next = id.next();
        self.send_as(client, id, operation);
        id
    }

    pub fn next_frame(&mut self, client: &Client) -> Option<ServerFrame> {
        self.frames.entry(client.stream).or_default().pop_front()
    }

    pub fn frames(&mut self, client: &Client) -> Vec<ServerFrame> {
        self.frames_of(client.stream)
    }

    pub fn frames_of(&mut self, stream: StreamId) -> Vec<ServerFrame> {
        self.frames.remove(&stream).unwrap_or_default().into()
    }
}
