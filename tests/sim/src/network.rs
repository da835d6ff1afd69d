//! The network between servers. Each pair has one connection, with an ordered stream and a priority
//! stream each way. Each stream keeps its order, and streams overtake each other; a connection that
//! breaks loses the tail of all four. A direction can be blocked. Messages sent into it are held,
//! as QUIC would retransmit them, and arrive late or are lost with the connection.

use std::collections::BTreeMap;

use folkmoot_proto::ServerId;
use folkmoot_proto::handshake::Version;
use folkmoot_proto::peer::PeerMessage;

use crate::dice::Dice;
use crate::time::{Fifo, Moment};

/// How many of a thousand starts run the former release.
const FORMER_RELEASES: u64 = 250;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerStream {
    Ordered,
    Priority,
}

/// A message in transit. The epoch is that of the connection on which it was sent.
#[derive(Clone, Debug)]
pub(crate) struct Parcel {
    pub(crate) from: ServerId,
    pub(crate) to: ServerId,
    pub(crate) stream: PeerStream,
    pub(crate) epoch: u64,
    pub(crate) message: PeerMessage,
}

/// A broken connection, with the time at which each end notices.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Break {
    pub(crate) detected: [(ServerId, ServerId, Moment); 2],
}

/// The ordinary conditions in the network of one world; drawn once.
#[derive(Clone, Copy, Debug)]
struct Conditions {
    /// Typical one-way delay, in microseconds.
    delay: u64,
    /// Packets lost per thousand. Each costs its stream a retransmission.
    loss: u64,
    /// Messages per thousand that arrive twice.
    duplicates: u64,
    /// A firewall accepts the connections, but refuses the packets that check a silent leader.
    refuses_checks: bool,
}

/// One direction of a connection.
#[derive(Debug, Default)]
struct Direction {
    ordered: Fifo,
    priority: Fifo,
    blocked: bool,
    held: Vec<Parcel>,
}

/// The connection of a pair. After a break, it is down until `up_at`.
#[derive(Clone, Copy, Debug, Default)]
struct Connection {
    epoch: u64,
    up_at: Moment,
}

#[derive(Debug)]
pub(crate) struct Network {
    dice: Dice,
    servers: u64,
    conditions: Conditions,
    storm: bool,
    directions: Vec<Direction>,
    connections: Vec<Connection>,
    /// The newest protocol version that each server supports.
    versions: BTreeMap<ServerId, Version>,
}

impl Network {
    pub(crate) fn new(seed: u64, servers: u64) -> Self {
        let mut dice = Dice::new(seed, "network");
        let delays = [150, 400, 1_000, 4_000, 15_000];
        let conditions = Conditions {
            delay: dice.pick(&delays).copied().unwrap_or(400),
            loss: dice.pick(&[0, 1, 5, 20]).copied().unwrap_or(0),
            duplicates: dice.pick(&[0, 0, 2, 10]).copied().unwrap_or(0),
            refuses_checks: dice.chance(200),
        };
        let pairs = (servers * servers) as usize;
        Self {
            dice,
            servers,
            conditions,
            storm: false,
            directions: std::iter::repeat_with(Direction::default)
                .take(pairs)
                .collect(),
            connections: vec![Connection::default(); pairs],
            versions: BTreeMap::new(),
        }
    }

    /// Draws the release that a server runs from its next start on: the present one, or the one
    /// before it.
    pub(crate) fn draw_release(&mut self, server: ServerId) {
        let version = match self.dice.chance(FORMER_RELEASES) {
            true => Version::OLDEST,
            false => Version::NEWEST,
        };
        self.set_version(server, version);
    }

    pub(crate) fn set_version(&mut self, server: ServerId, version: Version) {
        self.versions.insert(server, version);
    }

    pub(crate) fn version(&self, server: ServerId) -> Version {
        let version = self.versions.get(&server).copied();
        version.unwrap_or(Version::NEWEST)
    }

    /// Returns the parcel for a message, or none while the connection is down.
    pub(crate) fn pack(
        &mut self,
        now: Moment,
        stream: PeerStream,
        (from, to): (ServerId, ServerId),
        message: PeerMessage,
    ) -> Option<Parcel> {
        let connection = *self.connection(from, to);
        (now >= connection.up_at).then_some(Parcel {
            from,
            to,
            stream,
            epoch: connection.epoch,
            message,
        })
    }

    /// Returns the typical round trip.
    pub(crate) fn round_trip_micros(&self) -> u64 {
        2 * self.delay_and_loss().0
    }

    fn delay_and_loss(&self) -> (u64, u64) {
        match self.storm {
            true => (self.conditions.delay * 4, self.conditions.loss + 80),
            false => (self.conditions.delay, self.conditions.loss),
        }
    }

    pub(crate) fn refuses_checks(&self) -> bool {
        self.conditions.refuses_checks
    }

    /// Returns the epoch of a pair's connection. It changes when the connection breaks.
    pub(crate) fn epoch(&mut self, a: ServerId, b: ServerId) -> u64 {
        self.connection(a, b).epoch
    }

    /// Returns an arriving parcel, unless its connection has broken or its direction is blocked.
    pub(crate) fn arrive(&mut self, parcel: Parcel) -> Option<Parcel> {
        if parcel.epoch != self.connection(parcel.from, parcel.to).epoch {
            return None;
        }
        let direction = self.direction(parcel.from, parcel.to);
        if direction.blocked {
            direction.held.push(parcel);
            return None;
        }
        Some(parcel)
    }

    pub(crate) fn break_connection(&mut self, now: Moment, a: ServerId, b: ServerId) -> Break {
        let detected = [self.dice.delay(4_000), self.dice.delay(4_000)];
        let reconnect = detected[0].max(detected[1]) + self.dice.delay(8_000);
        let connection = self.connection(a, b);
        connection.epoch += 1;
        connection.up_at = now.plus_micros(reconnect);
        for (from, to) in [(a, b), (b, a)] {
            self.direction(from, to).held.clear();
        }
        Break {
            detected: [
                (a, b, now.plus_micros(detected[0])),
                (b, a, now.plus_micros(detected[1])),
            ],
        }
    }

    pub(crate) fn block(&mut self, from: ServerId, to: ServerId) {
        self.direction(from, to).blocked = true;
    }

    /// Delays all further messages on the ordered streams from a server until this time.
    pub(crate) fn stall_ordered(&mut self, from: ServerId, until: Moment) {
        for to in (1..=self.servers).map(ServerId) {
            self.direction(from, to).ordered.arrival(until);
        }
    }

    /// Returns whether at least one direction between two servers is blocked.
    pub(crate) fn is_cut(&mut self, a: ServerId, b: ServerId) -> bool {
        self.direction(a, b).blocked || self.direction(b, a).blocked
    }

    /// Unblocks all directions, and returns the arrivals of the messages that were held.
    pub(crate) fn open_all(&mut self, now: Moment) -> Vec<(Moment, Parcel)> {
        let mut arrivals = Vec::new();
        for place in 0..self.directions.len() {
            self.directions[place].blocked = false;
            for parcel in std::mem::take(&mut self.directions[place].held) {
                arrivals.extend(self.carry(now, parcel));
            }
        }
        arrivals
    }

    /// Begins or ends a storm, in which delays and losses are much worse.
    pub(crate) fn set_storm(&mut self, storm: bool) {
        self.storm = storm;
    }

    /// Ends all faults of the network.
    pub(crate) fn calm(&mut self) {
        self.storm = false;
        self.conditions.loss = 0;
        self.conditions.duplicates = 0;
        self.conditions.delay = self.conditions.delay.min(4_000);
    }

    /// Returns the arrivals of a parcel: none if it is held, and two if it is duplicated.
    pub(crate) fn carry(&mut self, now: Moment, parcel: Parcel) -> Vec<(Moment, Parcel)> {
        let (delay, loss) = self.delay_and_loss();
        let mut delay = self.dice.delay(delay);
        if self.dice.chance(loss) {
            delay += self.dice.between(10_000, 300_000);
        }
        let again = self.dice.chance(self.conditions.duplicates)
            && matches!(parcel.message, PeerMessage::Consensus(_));
        let later = self.dice.between(1_000, 400_000);
        let direction = self.direction(parcel.from, parcel.to);
        if direction.blocked {
            direction.held.push(parcel);
            return Vec::new();
        }
        let stream = match parcel.stream {
            PeerStream::Ordered => &mut direction.ordered,
            PeerStream::Priority => &mut direction.priority,
        };
        let at = stream.arrival(now.plus_micros(delay));
        let mut arrivals = Vec::with_capacity(1);
        if again {
            arrivals.push((at.plus_micros(later), parcel.clone()));
        }
        arrivals.push((at, parcel));
        arrivals
    }

    fn direction(&mut self, from: ServerId, to: ServerId) -> &mut Direction {
        &mut self.directions[((from.0 - 1) * self.servers + to.0 - 1) as usize]
    }

    fn connection(&mut self, a: ServerId, b: ServerId) -> &mut Connection {
        let (low, high) = (a.0.min(b.0) - 1, a.0.max(b.0) - 1);
        &mut self.connections[(low * self.servers + high) as usize]
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::Term;
    use folkmoot_proto::peer::ConsensusMessage;

    use super::*;

    const PAIR: (ServerId, ServerId) = (ServerId(1), ServerId(2));

    fn message(term: u64) -> PeerMessage {
        PeerMessage::Consensus(ConsensusMessage::TimeoutNow { term: Term(term) })
    }

    impl Network {
        fn send(
            &mut self,
            now: Moment,
            stream: PeerStream,
            pair: (ServerId, ServerId),
            message: PeerMessage,
        ) -> Vec<(Moment, Parcel)> {
            let parcel = self.pack(now, stream, pair, message);
            self.carry(now, parcel.expect("the connection is up"))
        }
    }

    fn calm_network() -> Network {
        let mut network = Network::new(3, 3);
        network.calm();
        network
    }

    #[test]
    fn a_stream_keeps_its_order_and_a_break_loses_its_tail() {
        let mut network = calm_network();
        let mut arrivals = Vec::new();
        for term in 0..50 {
            let now = Moment(term);
            arrivals.extend(network.send(now, PeerStream::Ordered, PAIR, message(term)));
        }
        assert_eq!(arrivals.len(), 50);
        assert!(arrivals.is_sorted_by_key(|(at, _)| *at));
        network.break_connection(Moment(60), PAIR.1, PAIR.0);
        for (_, parcel) in arrivals {
            assert!(network.arrive(parcel).is_none());
        }
    }

    #[test]
    fn only_the_blocked_direction_holds_messages() {
        let mut network = calm_network();
        network.block(PAIR.0, PAIR.1);
        assert!(
            network
                .send(Moment(1), PeerStream::Priority, PAIR, message(1))
                .is_empty()
        );
        let back = (PAIR.1, PAIR.0);
        let arrivals = network.send(Moment(1), PeerStream::Priority, back, message(2));
        assert_eq!(arrivals.len(), 1);
        let late = network.open_all(Moment(9));
        assert_eq!(late.len(), 1);
        assert!(late[0].0 > Moment(9));
    }
}
