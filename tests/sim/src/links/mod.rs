//! Links with a rate, a queue, a delay and loss. In a world that has them, the data between servers travels in
//! packets, so its size matters. Each complete message then passes the faults of the [network](crate::network).
//!
//! A server has one link, which its connections share. A packet waits in the queue of its sender's link, and has
//! the delays of both links. Acknowledgements wait in the queue too, but take no room, and are never lost.

mod flow;

use std::collections::BTreeMap;

use folkmoot_proto::ServerId;

pub(crate) use self::flow::Lane;
use self::flow::{Flow, Packet};
use crate::dice::Dice;
use crate::network::Parcel;
use crate::server::SnapshotParcel;
use crate::time::Moment;

/// The time in which a sender notices a loss, beyond the round trip: its next heartbeat reveals it.
const NOTICE_MS: u64 = 50;
/// Other traffic lengthens a queue by one millisecond in so many.
const CROWDING_DIVISOR: u64 = 4;

/// The link of one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) megabits: u64,
    /// The longest wait in its queue. A packet that would wait longer is dropped.
    pub(crate) queue_ms: u64,
    /// The round trip between two such links.
    pub(crate) round_trip_ms: u64,
    /// Packets lost per thousand.
    pub(crate) loss: u64,
    /// The further wait that the traffic of other programs builds up in the queue.
    pub(crate) crowded_ms: u64,
}

impl Link {
    pub(crate) const QUICK: Self = Self {
        megabits: 10_000,
        queue_ms: 10,
        round_trip_ms: 0,
        loss: 0,
        crowded_ms: 0,
    };

    pub(crate) fn draw(dice: &mut Dice) -> Self {
        Self {
            megabits: dice.one_of(&[1, 5, 20, 100, 1_000, 10_000]),
            queue_ms: dice.one_of(&[20, 100, 600, 2_000]),
            round_trip_ms: dice.one_of(&[0, 0, 20, 80, 160, 300]),
            loss: dice.one_of(&[0, 0, 1, 10, 20, 50]),
            crowded_ms: 0,
        }
    }
}

/// The content of a stream.
#[derive(Debug)]
pub(crate) enum Cargo {
    Message(Parcel),
    Snapshot(Box<SnapshotParcel>),
}

/// The next event of a packet.
#[derive(Debug)]
pub(crate) struct Transit {
    pair: Pair,
    /// The number of its flow, which ends with its connection.
    flow: u64,
    packet: Packet,
    step: Step,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Arrives,
    IsAcknowledged,
    IsMissed,
}

/// A sender and a receiver.
type Pair = (ServerId, ServerId);

#[derive(Debug)]
pub(crate) struct Links {
    dice: Dice,
    /// The link of each server, and the end of the last packet in its queue.
    links: Vec<(Link, Moment)>,
    changed_at: Moment,
    flows: BTreeMap<Pair, (u64, Flow)>,
    last_flow: u64,
    /// The events that the caller has yet to schedule.
    due: Vec<(Moment, Transit)>,
}

impl Links {
    pub(crate) fn new(seed: u64, links: Vec<Link>) -> Self {
        Self {
            dice: Dice::new(seed, "packets"),
            links: links
                .into_iter()
                .map(|link| (link, Moment::START))
                .collect(),
            changed_at: Moment::START,
            flows: BTreeMap::new(),
            last_flow: 0,
            due: Vec::new(),
        }
    }

    /// Returns the links of an ordinary world, which only some have.
    pub(crate) fn draw(seed: u64, servers: u64) -> Option<Self> {
        let mut dice = Dice::new(seed, "links");
        let links = |dice: &mut Dice| (0..servers).map(|_| Link::draw(dice)).collect();
        dice.chance(120).then(|| Self::new(seed, links(&mut dice)))
    }

    pub(crate) fn set(&mut self, now: Moment, server: ServerId, link: Link) {
        self.links[place(server)].0 = link;
        self.changed_at = now;
    }

    /// Makes all links quick.
    pub(crate) fn calm(&mut self) {
        for (link, _) in &mut self.links {
            *link = Link::QUICK;
        }
    }

    pub(crate) fn send(&mut self, now: Moment, pair: Pair, lane: Lane, bytes: usize, cargo: Cargo) {
        let (_, flow) = self.flows.entry(pair).or_insert_with(|| {
            self.last_flow += 1;
            (self.last_flow, Flow::new(now))
        });
        flow.push(lane, bytes as u64, cargo);
        self.transmit(now, pair);
    }

    /// Handles an event, and returns the cargo that has arrived completely with it.
    pub(crate) fn handle(&mut self, now: Moment, transit: Transit) -> Vec<Cargo> {
        let (pair, packet) = (transit.pair, transit.packet);
        let Some((_, flow)) = self.flows.get_mut(&pair).filter(|it| it.0 == transit.flow) else {
            return Vec::new();
        };
        match transit.step {
            Step::Arrives => {
                let arrived = flow.arrived(packet);
                let step = Step::IsAcknowledged;
                let back = now.plus_micros(self.travel_micros(now, (pair.1, pair.0)));
                self.due.push((back, Transit { step, ..transit }));
                return arrived;
            }
            Step::IsAcknowledged => flow.acknowledged(now, packet),
            Step::IsMissed => flow.missed(now, packet),
        }
        self.transmit(now, pair);
        Vec::new()
    }

    pub(crate) fn take_due(&mut self) -> Vec<(Moment, Transit)> {
        std::mem::take(&mut self.due)
    }

    /// Ends the connection of two servers, and returns the cargo that is lost with it.
    pub(crate) fn disconnect(&mut self, a: ServerId, b: ServerId) -> Vec<Cargo> {
        let flows = [(a, b), (b, a)].map(|pair| self.flows.remove(&pair));
        let flows = flows.into_iter().flatten();
        flows.flat_map(|(_, flow)| flow.into_cargo()).collect()
    }

    /// Returns the round trip that a sender has measured.
    pub(crate) fn round_trip_micros(&self, pair: Pair) -> Option<u64> {
        self.flows.get(&pair)?.1.round_trip_micros()
    }

    /// Sends the packets that the flow's window permits.
    fn transmit(&mut self, now: Moment, pair: Pair) {
        while let Some((number, flow)) = self.flows.get_mut(&pair)
            && let Some(packet) = flow.next_packet(now)
        {
            let flow = *number;
            let (link, busy_until) = &mut self.links[place(pair.0)];
            let fits = busy_until.micros_since(now) <= link.queue_ms * 1000;
            if fits {
                let micros = (packet.wire_bytes() * 8).div_ceil(link.megabits);
                *busy_until = now.max(*busy_until).plus_micros(micros);
            }
            let is_lost = self.dice.chance(link.loss) || !fits;
            let arrival = now.plus_micros(self.travel_micros(now, pair));
            let (at, step) = match is_lost {
                true => {
                    let back = self.travel_micros(now, (pair.1, pair.0));
                    (
                        arrival.plus_micros(back).plus_millis(NOTICE_MS),
                        Step::IsMissed,
                    )
                }
                false => (arrival, Step::Arrives),
            };
            self.due.push((
                at,
                Transit {
                    pair,
                    flow,
                    packet,
                    step,
                },
            ));
        }
    }

    /// Returns the time that the end of the sender's queue needs to the receiver.
    fn travel_micros(&self, now: Moment, (from, to): Pair) -> u64 {
        let (link, busy_until) = self.links[place(from)];
        let built_up = now.micros_since(self.changed_at) / CROWDING_DIVISOR;
        let waits = busy_until.micros_since(now) + built_up.min(link.crowded_ms * 1000);
        let round_trips_ms = link.round_trip_ms + self.links[place(to)].0.round_trip_ms;
        waits + round_trips_ms * 1000 / 4
    }
}

fn place(server: ServerId) -> usize {
    server.0 as usize - 1
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::peer::PeerMessage;

    use super::*;
    use crate::network::PeerStream;
    use crate::time::Queue;

    const PAIR: Pair = (ServerId(1), ServerId(2));

    /// Sends a megabyte, and then a small message on each lane. Returns their numbers and times of arrival.
    fn arrivals_ms(link: Link) -> Vec<(u64, u64)> {
        let mut links = Links::new(1, vec![link; 2]);
        let sent = [
            (Lane::Ordered, 1_000_000),
            (Lane::Ordered, 50),
            (Lane::Priority, 50),
        ];
        for (round, (lane, bytes)) in (0..).zip(sent) {
            let parcel = Parcel {
                from: PAIR.0,
                to: PAIR.1,
                stream: PeerStream::Ordered,
                epoch: round,
                message: PeerMessage::AskReport { round },
            };
            links.send(Moment::START, PAIR, lane, bytes, Cargo::Message(parcel));
        }
        let mut queue = Queue::new();
        let mut arrivals = Vec::new();
        loop {
            links
                .take_due()
                .into_iter()
                .for_each(|(at, it)| queue.push(at, it));
            let Some((now, transit)) = queue.pop() else {
                return arrivals;
            };
            for cargo in links.handle(now, transit) {
                if let Cargo::Message(parcel) = cargo {
                    arrivals.push((parcel.epoch, now.0 / 1000));
                }
            }
        }
    }

    #[test]
    fn a_thin_link_is_used_fully_and_a_heartbeat_overtakes() {
        let thin = Link {
            megabits: 1,
            queue_ms: 2_000,
            ..Link::QUICK
        };
        let arrivals = arrivals_ms(thin);
        assert!(
            matches!(arrivals[..], [(2, ..200), (0, 8_000..9_000), (1, _)]),
            "{arrivals:?}"
        );
    }

    #[test]
    fn loss_slows_a_distant_link_and_keeps_the_order() {
        let distant = Link {
            round_trip_ms: 80,
            ..Link::QUICK
        };
        let [sound, lossy] = [0, 20].map(|loss| arrivals_ms(Link { loss, ..distant }));
        assert!(
            matches!(sound[..], [(2, _), (0, 40..1_000), (1, _)]),
            "{sound:?}"
        );
        assert!(
            matches!(lossy[..], [(2, _), (0, 3_000..12_000), (1, _)]),
            "{lossy:?}"
        );
    }
}
