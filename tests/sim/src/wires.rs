//! The connections of clients: a control stream and one stream for each session, each with an order
//! of its own. A connection that breaks loses its tail, and each end notices after a delay of its
//! own.

use std::collections::BTreeMap;
use std::sync::Arc;

use folkmoot_core::execution::{ConnectionId, StreamId};
use folkmoot_proto::access::Credential;
use folkmoot_proto::client::{ClientFrame, ControlReply, ServerFrame};
use folkmoot_proto::{ConnEpoch, ServerId, SessionId};

use crate::dice::Dice;
use crate::time::{Fifo, Moment};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClientId(pub(crate) usize);

/// A message from a client.
#[derive(Clone, Debug)]
pub(crate) enum Up {
    Frame(StreamId, ClientFrame),
    StreamClosed(StreamId),
    Heartbeat(u64, Vec<(SessionId, ConnEpoch)>),
    /// The client has read this many bytes of a stream, as the server's transport reports it.
    Drained(StreamId, usize),
}

/// A message to a client.
#[derive(Clone, Debug)]
pub(crate) enum Down {
    Frame(StreamId, ServerFrame),
    StreamClosed(StreamId),
    Control(ControlReply),
    /// The connection is lost.
    Lost,
}

/// A client's connection to one process of a server.
#[derive(Debug)]
pub(crate) struct Wire {
    /// None for the relay in the same process.
    pub(crate) client: Option<ClientId>,
    pub(crate) credential: Arc<Credential>,
    pub(crate) server: ServerId,
    pub(crate) life: u64,
    control: [Fifo; 2],
    streams: BTreeMap<StreamId, [Fifo; 2]>,
    /// Messages that do not get through. They are lost, and the ends later give up the connection.
    blocked: Blocked,
}

/// The messages that a connection drops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blocked {
    Nothing,
    /// Messages to the client on the streams of its sessions. Heartbeats continue.
    Streams,
    Everything,
}

/// All open connections.
#[derive(Debug)]
pub(crate) struct Wires {
    dice: Dice,
    delay: u64,
    /// Typical time until a server learns that a client has read something, in microseconds.
    taking: u64,
    wires: BTreeMap<ConnectionId, Wire>,
    of_stream: BTreeMap<StreamId, ConnectionId>,
    connections: u64,
    streams: u64,
}

impl Wires {
    pub(crate) fn new(seed: u64) -> Self {
        let mut dice = Dice::new(seed, "wires");
        Self {
            delay: dice.pick(&[100, 500, 3_000]).copied().unwrap_or(500),
            taking: dice.pick(&[500, 500, 200_000]).copied().unwrap_or(500),
            dice,
            wires: BTreeMap::new(),
            of_stream: BTreeMap::new(),
            connections: 0,
            streams: 0,
        }
    }

    /// Connects a client to one process of a server.
    pub(crate) fn connect(
        &mut self,
        (client, credential): (Option<ClientId>, Arc<Credential>),
        server: ServerId,
        life: u64,
    ) -> ConnectionId {
        self.connections += 1;
        let connection = ConnectionId(self.connections);
        let wire = Wire {
            client,
            credential,
            server,
            life,
            control: [Fifo::default(); 2],
            streams: BTreeMap::new(),
            blocked: Blocked::Nothing,
        };
        self.wires.insert(connection, wire);
        connection
    }

    pub(crate) fn open_stream(&mut self, connection: ConnectionId) -> StreamId {
        self.streams += 1;
        let stream = StreamId(self.streams);
        if let Some(wire) = self.wires.get_mut(&connection) {
            wire.streams.insert(stream, [Fifo::default(); 2]);
            self.of_stream.insert(stream, connection);
        }
        stream
    }

    pub(crate) fn wire(&self, connection: ConnectionId) -> Option<&Wire> {
        self.wires.get(&connection)
    }

    pub(crate) fn connection_of(&self, stream: StreamId) -> Option<ConnectionId> {
        self.of_stream.get(&stream).copied()
    }

    pub(crate) fn to_server(&self, server: ServerId) -> Vec<ConnectionId> {
        let to = self.wires.iter().filter(|(_, wire)| wire.server == server);
        to.map(|(connection, _)| *connection).collect()
    }

    /// Returns when a message that a client sends now arrives, or none if it is lost.
    pub(crate) fn up(&mut self, now: Moment, connection: ConnectionId, up: &Up) -> Option<Moment> {
        let stream = match up {
            Up::Frame(stream, _) | Up::StreamClosed(stream) => Some(*stream),
            Up::Heartbeat(..) => None,
            Up::Drained(..) => {
                let gets_through = self
                    .wires
                    .get(&connection)
                    .is_some_and(|wire| wire.blocked == Blocked::Nothing);
                return gets_through.then(|| now.plus_micros(self.dice.delay(self.taking)));
            }
        };
        self.arrival(now, connection, stream, 0)
    }

    /// Returns when a message that a server sends now arrives, or none if it is lost.
    pub(crate) fn down(
        &mut self,
        now: Moment,
        connection: ConnectionId,
        stream: Option<StreamId>,
    ) -> Option<Moment> {
        self.arrival(now, connection, stream, 1)
    }

    /// Drops these messages on a connection from now on.
    pub(crate) fn block(&mut self, connection: ConnectionId, what: Blocked) {
        if let Some(wire) = self.wires.get_mut(&connection) {
            wire.blocked = what;
        }
    }

    /// Delays all further messages to the client on the open streams of its sessions until this time.
    pub(crate) fn stall(&mut self, connection: ConnectionId, until: Moment) {
        let wire = self.wires.get_mut(&connection);
        for [_, down] in wire.into_iter().flat_map(|wire| wire.streams.values_mut()) {
            down.arrival(until);
        }
    }

    /// Breaks a connection, which loses everything in transit. Returns it, and the delays in
    /// microseconds after which the server and the client notice.
    pub(crate) fn cut(&mut self, connection: ConnectionId) -> Option<(Wire, [u64; 2])> {
        let wire = self.wires.remove(&connection)?;
        for stream in wire.streams.keys() {
            self.of_stream.remove(stream);
        }
        let detected = [self.dice.delay(3_000), self.dice.delay(20_000)];
        Some((wire, detected))
    }

    /// Makes all delays short. Returns the connections that drop messages, because they cannot
    /// continue.
    pub(crate) fn calm(&mut self) -> Vec<ConnectionId> {
        self.delay = self.delay.min(500);
        self.taking = self.taking.min(500);
        let wires = self.wires.iter();
        let blocked = wires.filter(|(_, wire)| wire.blocked != Blocked::Nothing);
        blocked.map(|(connection, _)| *connection).collect()
    }

    fn arrival(
        &mut self,
        now: Moment,
        connection: ConnectionId,
        stream: Option<StreamId>,
        direction: usize,
    ) -> Option<Moment> {
        let delay = self.dice.delay(self.delay);
        let wire = self.wires.get_mut(&connection)?;
        match wire.blocked {
            Blocked::Everything => return None,
            Blocked::Streams if stream.is_some() && direction == 1 => return None,
            Blocked::Streams | Blocked::Nothing => {}
        }
        let fifos = match stream {
            Some(stream) => wire.streams.get_mut(&stream)?,
            None => &mut wire.control,
        };
        Some(fifos[direction].arrival(now.plus_micros(delay)))
    }
}
