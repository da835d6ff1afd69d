//! The context that all parts of a world share: time, the event queue, the networks and the checks.

use std::collections::BTreeMap;

use folkmoot_core::execution::{ConnectionId, StreamId};
use folkmoot_core::mutation::{self, Mutation};
use folkmoot_proto::client::ServerFrame;
use folkmoot_proto::handshake::Version;
use folkmoot_proto::partition::MapDetail;
use folkmoot_proto::peer::PeerMessage;
use folkmoot_proto::{ServerId, SessionSecret, Term};
use folkmoot_relay::CallId;
use folkmoot_replication::log::OpId;

use crate::ambushes::{Ambushes, Opening};
use crate::bugs::PlantedBug;
use crate::carriage::{frame_bytes, map_without_states, round_trip};
use crate::dice::Dice;
use crate::faults::Fault;
use crate::history::History;
use crate::http::Answer;
use crate::http::exchanges::Exchanges;
use crate::invariants::Checks;
use crate::invariants::departures::Departures;
use crate::links::{Cargo, Lane, Links, Transit};
use crate::network::{Network, Parcel, PeerStream};
use crate::seen::{Event, Seen};
use crate::server::gateway_thread::ToGateway;
use crate::server::relay_thread::ToRelay;
use crate::server::{SnapshotParcel, Thread, ToExecution};
use crate::time::{Moment, Queue};
use crate::trace::Trace;
use crate::visitor::Roads;
use crate::wires::{ClientId, Down, Up, Wire, Wires};

/// An event in the queue of a world.
#[derive(Debug)]
pub(crate) enum Happening {
    /// A server's thread takes a turn.
    Turn {
        server: ServerId,
        life: u64,
        thread: Thread,
    },
    /// A message between servers arrives.
    Parcel(Parcel),
    /// A packet on a link takes its next step.
    Packet(Transit),
    /// A server notices that the connection to a peer broke.
    PeerLost { server: ServerId, peer: ServerId },
    /// A packet arrives that checks whether the leader's process still runs.
    LeaderChecked {
        by: ServerId,
        leader: ServerId,
        term: Term,
    },
    /// A snapshot arrives as a whole.
    Snapshot(Box<SnapshotParcel>),
    /// A server learns whether a peer has received its snapshot.
    SnapshotAnswered {
        server: ServerId,
        life: u64,
        peer: ServerId,
        taken: bool,
    },
    /// A sync of the model log ends.
    Synced { server: ServerId, life: u64 },
    /// A write of the commit mark ends.
    Marked { server: ServerId, life: u64 },
    /// An operation of a disk ends.
    DiskDone {
        server: ServerId,
        life: u64,
        op: OpId,
    },
    /// Work outside a server's threads is done.
    WorkDone {
        server: ServerId,
        life: u64,
        input: ToExecution,
    },
    /// A message from a client arrives at its server.
    Up(ConnectionId, Up),
    /// A message arrives at a client.
    Down(ClientId, ConnectionId, Down),
    /// A server notices that a client's connection is lost.
    WireLost {
        server: ServerId,
        life: u64,
        connection: ConnectionId,
    },
    /// A message of a ZooKeeper client arrives at the gateway of a server.
    ToGateway {
        server: ServerId,
        life: u64,
        stream: StreamId,
        input: ToGateway,
    },
    /// Bytes arrive at a ZooKeeper client, or its connection is closed.
    ToVisitor {
        visitor: usize,
        stream: StreamId,
        bytes: Option<Vec<u8>>,
    },
    /// A ZooKeeper client takes a turn.
    VisitorTurn { visitor: usize, turn: u64 },
    /// Something arrives at the relay of whichever process runs on a server.
    ToRelay(ServerId, ToRelay),
    /// A response arrives at an HTTP client.
    ToHttpClient(usize, CallId, Box<Answer>),
    /// An HTTP client takes a turn.
    HttpTurn(usize),
    /// A client takes a turn.
    ClientTurn { client: ClientId, turn: u64 },
    /// A fault begins or ends.
    Fault(Fault),
}

/// Everything in a world except its servers and clients.
#[derive(Debug)]
pub(crate) struct Ctx {
    pub(crate) now: Moment,
    pub(crate) queue: Queue<Happening>,
    pub(crate) network: Network,
    /// Without links, the size of a message delays nothing. They carry nothing to a server that is down.
    pub(crate) links: Option<Links>,
    pub(crate) wires: Wires,
    pub(crate) roads: Roads,
    pub(crate) exchanges: Exchanges,
    pub(crate) departures: Departures,
    /// What each running server does with its clients.
    pub(crate) services: BTreeMap<ServerId, folkmoot_replication::health::Service>,
    /// When a ZooKeeper client last got the lock.
    pub(crate) visitor_locked_at: Moment,
    pub(crate) dice: Dice,
    pub(crate) ambushes: Ambushes,
    pub(crate) seen: Seen,
    /// None once all faults have ended.
    pub(crate) bug: Option<PlantedBug>,
    pub(crate) trace: Trace,
    pub(crate) checks: Checks,
    pub(crate) history: History,
    /// A client may have gained or lost something that only one client can have, so that the world
    /// must compare all of them.
    pub(crate) claims_changed: bool,
    /// The administrator has sent a document that limits the sessions of HTTP clients.
    pub(crate) has_limited_sessions: bool,
    /// By member name, the secret of the session that joined last under that name.
    pub(crate) secrets: BTreeMap<String, SessionSecret>,
}

impl Ctx {
    pub(crate) fn send(&mut self, pair: (ServerId, ServerId), message: PeerMessage) {
        let version = self
            .network
            .version(pair.0)
            .min(self.network.version(pair.1));
        if version < Version::NEWEST {
            self.seen.count(Event::OlderProtocol);
        }
        let message = round_trip(&message, version);
        let is_held_up = mutation::is_on(Mutation::TouchesBehindBulk)
            && matches!(message, PeerMessage::Execution(_));
        let stream = match message.is_ordered(version) || is_held_up {
            true => PeerStream::Ordered,
            false => PeerStream::Priority,
        };
        let Some(parcel) = self.network.pack(self.now, stream, pair, message) else {
            return;
        };
        let Some(links) = self
            .links
            .as_mut()
            .filter(|_| self.services.contains_key(&pair.1))
        else {
            return self.deliver(Cargo::Message(parcel));
        };
        let lane = match stream {
            PeerStream::Ordered => Lane::Ordered,
            PeerStream::Priority => Lane::Priority,
        };
        let bytes = frame_bytes(&parcel.message, version);
        links.send(self.now, pair, lane, bytes, Cargo::Message(parcel));
        self.schedule_packets();
    }

    /// Sends a snapshot over the links. Without links, it `takes` so many microseconds.
    pub(crate) fn send_snapshot(&mut self, parcel: Box<SnapshotParcel>, takes: u64) {
        let Some(links) = self
            .links
            .as_mut()
            .filter(|_| self.services.contains_key(&parcel.to))
        else {
            return self
                .queue
                .push(self.now.plus_micros(takes), Happening::Snapshot(parcel));
        };
        let (pair, bytes) = ((parcel.from, parcel.to), parcel.bytes());
        links.send(
            self.now,
            pair,
            Lane::Snapshot,
            bytes,
            Cargo::Snapshot(parcel),
        );
        self.schedule_packets();
    }

    pub(crate) fn move_packet(&mut self, transit: Transit) {
        let links = self.links.as_mut().expect("only links have packets");
        for cargo in links.handle(self.now, transit) {
            self.deliver(cargo);
        }
        self.schedule_packets();
    }

    fn schedule_packets(&mut self) {
        for (at, transit) in self.links.iter_mut().flat_map(Links::take_due) {
            self.queue.push(at, Happening::Packet(transit));
        }
    }

    fn deliver(&mut self, cargo: Cargo) {
        match cargo {
            Cargo::Message(parcel) => {
                for (at, parcel) in self.network.carry(self.now, parcel) {
                    self.queue.push(at, Happening::Parcel(parcel));
                }
            }
            Cargo::Snapshot(parcel) => self.queue.push(self.now, Happening::Snapshot(parcel)),
        }
    }

    /// Returns the round trip that a server's transport would report for a peer.
    pub(crate) fn round_trip_ms(&self, pair: (ServerId, ServerId)) -> Option<u64> {
        let on_links = match &self.links {
            Some(links) => links.round_trip_micros(pair)?,
            None => 0,
        };
        Some((on_links + self.network.round_trip_micros()) / 1000)
    }

    /// Schedules the faults, if any, that this world has for such a moment.
    pub(crate) fn ambush(&mut self, opening: Opening) {
        for (after, fault) in self.ambushes.draw(self.now, opening) {
            let at = self.now.plus_micros(after);
            self.queue.push(at, Happening::Fault(fault));
        }
    }

    pub(crate) fn check_leader(&mut self, by: ServerId, leader: ServerId, term: Term) {
        let at = self.now.plus_micros(self.dice.delay(1_000));
        let arrives = Happening::LeaderChecked { by, leader, term };
        self.queue.push(at, arrives);
    }

    /// Breaks the connection between two servers. Each end notices after a delay of its own.
    pub(crate) fn break_connection(&mut self, a: ServerId, b: ServerId) {
        let broken = self.network.break_connection(self.now, a, b);
        self.seen.count(Event::LinkBroken);
        let lost = self.links.as_mut().map(|links| links.disconnect(a, b));
        for cargo in lost.into_iter().flatten() {
            // Its receiver finds it incomplete, and its sender learns of that.
            if let Cargo::Snapshot(_) = cargo {
                self.deliver(cargo);
            }
        }
        for (server, peer, at) in broken.detected {
            self.queue.push(at, Happening::PeerLost { server, peer });
        }
    }

    /// Sends to a client on a stream, or on the control stream of its connection.
    pub(crate) fn send_down(
        &mut self,
        stream: Option<StreamId>,
        connection: Option<ConnectionId>,
        down: Down,
    ) {
        let connection = connection.or_else(|| self.wires.connection_of(stream?));
        let Some(connection) = connection else {
            return;
        };
        let Some(wire) = self.wires.wire(connection) else {
            return;
        };
        let (ends, version) = ((wire.client, wire.server), self.version_of(wire));
        // A large map takes its time, so that the acknowledgement of a heartbeat can overtake it.
        if matches!((ends.0, &down), (None, Down::Frame(_, ServerFrame::Map(_))))
            && self.dice.chance(200)
        {
            let until = self.now.plus_millis(self.dice.below(80));
            self.wires.stall(connection, until);
        }
        let down = match down {
            Down::Frame(stream, ServerFrame::Map(update))
                if version == Version::OLDEST && update.detail == MapDetail::Full =>
            {
                Down::Frame(
                    stream,
                    map_without_states(update, &mut self.checks.without_states),
                )
            }
            Down::Frame(stream, frame) => Down::Frame(stream, round_trip(&frame, version)),
            Down::Control(reply) => Down::Control(round_trip(&reply, version)),
            other => other,
        };
        if let Some(at) = self.wires.down(self.now, connection, stream) {
            self.queue.push(at, arrival(ends, connection, down));
        }
    }

    /// Returns the protocol version of a connection. A relay always has the newest.
    fn version_of(&self, wire: &Wire) -> Version {
        match wire.client {
            Some(_) => self.network.version(wire.server),
            None => Version::NEWEST,
        }
    }

    /// Returns the protocol version of a connection, unless it is broken.
    pub(crate) fn version_of_connection(&self, connection: ConnectionId) -> Option<Version> {
        Some(self.version_of(self.wires.wire(connection)?))
    }

    pub(crate) fn send_up(&mut self, connection: ConnectionId, up: Up) {
        let Some(wire) = self.wires.wire(connection) else {
            return;
        };
        let version = self.version_of(wire);
        let up = match up {
            Up::Frame(stream, frame) => Up::Frame(stream, round_trip(&frame, version)),
            other => other,
        };
        if let Some(at) = self.wires.up(self.now, connection, &up) {
            self.queue.push(at, Happening::Up(connection, up));
        }
    }

    /// Breaks a client's connection. Each end notices after a delay of its own.
    pub(crate) fn cut_wire(&mut self, connection: ConnectionId) {
        let Some((wire, detected)) = self.wires.cut(connection) else {
            return;
        };
        let server = wire.server;
        self.queue.push(
            self.now.plus_micros(detected[0]),
            Happening::WireLost {
                server,
                life: wire.life,
                connection,
            },
        );
        self.queue.push(
            self.now.plus_micros(detected[1]),
            arrival((wire.client, server), connection, Down::Lost),
        );
    }
}

/// Returns the arrival of a message at the client of a connection, or else at its server's relay.
fn arrival(ends: (Option<ClientId>, ServerId), connection: ConnectionId, down: Down) -> Happening {
    match ends {
        (Some(client), _) => Happening::Down(client, connection, down),
        (None, server) => Happening::ToRelay(server, ToRelay::Down(connection, down)),
    }
}
