//! The pace of a connection (rule R79). This module has no I/O, and the simulator's links use it too.
//!
//! A congestion controller sends faster until packets are lost, so it first fills the queue of the slowest
//! router. Heartbeats then wait in that queue for seconds, whatever the priority of their stream. [`Pace`]
//! limits the unacknowledged data to what the path delivers in little more than a round trip. The rest waits in
//! the sender, where priorities apply. *Urgent* data, such as heartbeats, comes in addition to the limit.
//!
//! It decides once in each *round*, which ends when a packet that was sent in it is acknowledged:
//!
//! - While the round trip is near its *base*, the time without a queue of our own, the limit grows.
//! - Beyond that, the limit *drains* the queue.
//! - If draining does not help, the queue is that of other traffic. The base then rises, or that traffic
//!   would starve this connection.

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::Tick;

/// The wait in a queue that this connection may cause on a short path, in microseconds.
const QUEUE_MICROS: u64 = 100_000;
/// The first burst of a connection that was idle. It takes 0.13 s at 1 Mbit/s, and has enough packets to be
/// acknowledged immediately.
const BURST_BYTES: u64 = 16 * 1024;
/// The limit while a queue drains is at least this.
const DRAINING_BYTES_MIN: u64 = 4 * 1024;
/// The limit is at most so many times the bytes of one round. A router can pass a short burst much faster
/// than a long one. A round shows the limit of the one before it, so this doubles the limit in each round.
const GROWTH_MAX: u64 = 4;
/// The rounds of draining after which a queue is that of other traffic. A server's connections share its
/// uplink, and the others need up to three rounds to notice the queue and drain their part.
const DRAINING_ROUNDS_MAX: u32 = 4;
/// A limit that is not used lasts for one to two such periods, in milliseconds. The path can have become
/// slower since, and a large burst would then look like a failure to the peer.
const MEMORY_MS: u64 = 1_000;
/// The headers of a packet, which each small write can need.
const PACKET_OVERHEAD_BYTES: u64 = 70;

/// The limit of one connection, in one direction.
#[derive(Clone, Debug)]
pub struct Pace {
    limit_bytes: u64,
    round: Round,
    /// The urgent bytes of the previous round. Some of them can be unacknowledged.
    former_urgent_bytes: u64,
    base_micros: u64,
    draining: Option<Draining>,
    /// The highest limits that rounds have justified: in this period, and in the previous one.
    justified_bytes: [u64; 2],
    period_began: Tick,
}

#[derive(Clone, Copy, Debug)]
struct Round {
    began: Tick,
    is_complete: bool,
    delivered_bytes: u64,
    urgent_bytes: u64,
    /// The shortest round trip. A longer one can be due to a delayed acknowledgement or a busy peer.
    shortest_micros: u64,
}

impl Round {
    const fn beginning(now: Tick) -> Self {
        Self {
            began: now,
            is_complete: false,
            delivered_bytes: 0,
            urgent_bytes: 0,
            shortest_micros: u64::MAX,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Draining {
    rounds: u32,
    /// The limit before, which applies again if the queue is that of other traffic.
    former_limit_bytes: u64,
}

impl Pace {
    /// Creates the pace of a new connection. Its times are those of the real clock.
    #[must_use]
    pub const fn new(now: Tick) -> Self {
        Self {
            limit_bytes: BURST_BYTES,
            round: Round::beginning(now),
            former_urgent_bytes: 0,
            base_micros: u64::MAX,
            draining: None,
            justified_bytes: [0; 2],
            period_began: now,
        }
    }

    /// Returns the unacknowledged bytes beyond which the sender must wait.
    #[must_use]
    pub fn window_bytes(&self) -> u64 {
        match mutation::is_on(Mutation::BulkUnpaced) {
            true => u64::MAX,
            false => self.limit_bytes + self.former_urgent_bytes + self.round.urgent_bytes,
        }
    }

    /// Makes room for urgent bytes, which the caller sends before all others.
    pub fn wrote_urgent(&mut self, bytes: u64) {
        if !mutation::is_on(Mutation::HeartbeatsPaced) {
            self.round.urgent_bytes += bytes + PACKET_OVERHEAD_BYTES;
        }
    }

    /// Records the acknowledgement of a packet. Call [`Pace::review`] after all that have arrived together.
    pub fn acknowledged(&mut self, now: Tick, sent: Tick, bytes: u64) {
        let round = &mut self.round;
        round.delivered_bytes += bytes;
        round.shortest_micros = round.shortest_micros.min(now.0.saturating_sub(sent.0));
        round.is_complete |= sent >= round.began;
    }

    /// Sets the limit for the next round, if the present one is complete.
    pub fn review(&mut self, now: Tick) {
        if !self.round.is_complete {
            return;
        }
        let round = core::mem::replace(&mut self.round, Round::beginning(now));
        self.former_urgent_bytes = round.urgent_bytes;
        self.base_micros = self.base_micros.min(round.shortest_micros);
        let length_micros = now.0.saturating_sub(round.began.0).max(1);
        let delivered_in = |micros: u64| {
            let bytes = round.delivered_bytes.saturating_mul(micros) / length_micros;
            bytes.min(GROWTH_MAX * round.delivered_bytes)
        };
        // A long path may have a longer queue, because the limit takes longer to grow back there.
        let tolerated_micros = QUEUE_MICROS + self.base_micros / 4;
        let has_queue = round.shortest_micros > self.base_micros + tolerated_micros;
        if has_queue {
            // Half of the base empties the queue even if the base has risen by mistake, which corrects it.
            let drained_bytes = delivered_in(self.base_micros / 2);
            self.drain(drained_bytes, round.shortest_micros);
        } else {
            // This aims beyond the tolerated queue. One that never drained could hide a wrong base.
            self.grow(now, delivered_in(self.base_micros + 2 * tolerated_micros));
        }
    }

    fn grow(&mut self, now: Tick, justified_bytes: u64) {
        self.draining = None;
        let period_ms = now.millis_since(self.period_began);
        if period_ms >= MEMORY_MS {
            let [ended, _] = self.justified_bytes;
            let is_recent = period_ms < 2 * MEMORY_MS;
            self.justified_bytes = [0, if is_recent { ended } else { 0 }];
            self.period_began = now;
        }
        let [present, previous] = &mut self.justified_bytes;
        *present = justified_bytes.max(*present);
        self.limit_bytes = BURST_BYTES.max(*present).max(*previous);
    }

    fn drain(&mut self, drained_bytes: u64, round_trip_micros: u64) {
        let draining = self.draining.get_or_insert(Draining {
            rounds: 0,
            former_limit_bytes: self.limit_bytes,
        });
        draining.rounds += 1;
        self.justified_bytes = [0; 2];
        let is_of_others = draining.rounds > DRAINING_ROUNDS_MAX;
        if is_of_others && !mutation::is_on(Mutation::PaceYieldsForEver) {
            self.base_micros = round_trip_micros;
            self.limit_bytes = draining.former_limit_bytes;
            // The next round still shows the drained limit, and must not take this one back.
            self.justified_bytes = [self.limit_bytes; 2];
            self.draining = None;
        } else {
            self.limit_bytes = drained_bytes.clamp(DRAINING_BYTES_MIN, self.limit_bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A path whose sender always has data.
    struct Path {
        pace: Pace,
        now: Tick,
        bytes_per_second: u64,
        base_ms: u64,
    }

    impl Path {
        fn new(bytes_per_second: u64, base_ms: u64) -> Self {
            Self {
                pace: Pace::new(Tick::ZERO),
                now: Tick::ZERO,
                bytes_per_second,
                base_ms,
            }
        }

        /// Delivers one window, and returns its round trip.
        fn round(&mut self) -> u64 {
            let bytes = self.pace.window_bytes();
            let round_trip_ms = self.base_ms.max(bytes * 1000 / self.bytes_per_second);
            let sent = self.now;
            self.now = sent.plus_millis(round_trip_ms);
            self.pace.acknowledged(self.now, sent, bytes);
            self.pace.review(self.now);
            round_trip_ms
        }
    }

    #[test]
    fn r79_the_queue_of_a_thin_link_stays_short() {
        let mut path = Path::new(2_500_000, 10);
        let longest_ms = (0..200).map(|_| path.round()).max();
        assert!(matches!(longest_ms, Some(100..250)), "{longest_ms:?}");
    }

    #[test]
    fn a_wide_link_gets_a_large_window_in_few_rounds() {
        let mut path = Path::new(1_250_000_000, 1);
        (0..4).for_each(|_| _ = path.round());
        assert_eq!(path.pace.window_bytes(), 4 * 1024 * 1024);
    }

    #[test]
    fn r79_the_queue_of_other_traffic_lowers_the_limit_only_briefly() {
        let mut path = Path::new(2_500_000, 10);
        (0..3).for_each(|_| _ = path.round());
        let before = path.pace.window_bytes();
        path.base_ms = 800;
        path.round();
        assert_eq!(path.pace.window_bytes(), DRAINING_BYTES_MIN);
        (0..DRAINING_ROUNDS_MAX).for_each(|_| _ = path.round());
        assert_eq!(path.pace.window_bytes(), before);
    }

    #[test]
    fn an_unused_limit_is_forgotten() {
        let mut path = Path::new(1_250_000_000, 1);
        (0..4).for_each(|_| _ = path.round());
        let sent = path.now.plus_millis(2 * MEMORY_MS);
        let now = sent.plus_millis(1);
        path.pace.acknowledged(now, sent, 100);
        path.pace.review(now);
        assert_eq!(path.pace.window_bytes(), BURST_BYTES);
    }
}
