//! The round trips to the peers, and the timeouts that follow them (rule R19).
//!
//! A lost packet holds up all later messages of its stream for a round trip. So on a distant or crowded link,
//! a peer that works is often silent for longer than the election timeout of a quick network.

use std::collections::BTreeMap;

use folkmoot_proto::ServerId;

use super::configuration::Configuration;
use crate::mutation::{self, Mutation};

/// A timeout outlasts the loss of one packet so many times in a row.
const LOSSES: u64 = 5;
/// The time in which QUIC notices a loss, beyond the round trip: the next heartbeat reveals it.
const NOTICE_MS: u64 = 60;
/// The election timeouts that a slow link can justify at most.
const TIMEOUTS_MAX: u64 = 10;
/// The round trips of an election. Timeouts that differ by more let one server finish before the next begins.
const ELECTION_ROUND_TRIPS: u64 = 2;

#[derive(Debug)]
pub(super) struct RoundTrips {
    own: ServerId,
    election_timeout_ms: u64,
    /// The last measure for each peer. It outlasts the connection, since the next one takes the same path.
    millis: BTreeMap<ServerId, u64>,
}

impl RoundTrips {
    pub(super) const fn new(own: ServerId, election_timeout_ms: u64) -> Self {
        Self {
            own,
            election_timeout_ms,
            millis: BTreeMap::new(),
        }
    }

    pub(super) fn set(&mut self, peer: ServerId, millis: u64) {
        self.millis.insert(peer, millis);
    }

    /// Returns the round trip to a peer, or 0 if it is unknown.
    pub(super) fn to_peer(&self, peer: ServerId) -> u64 {
        self.millis.get(&peer).copied().unwrap_or(0)
    }

    /// Returns the round trip within which this server reaches a majority, among the peers that `are_up`.
    pub(super) fn to_majority(
        &self,
        configuration: &Configuration,
        are_up: impl Fn(ServerId) -> bool,
    ) -> Option<u64> {
        let of_voter = |voter| match voter == self.own {
            true => Some(0),
            false => self.millis.get(&voter).copied().filter(|_| are_up(voter)),
        };
        // A quorum's value is the highest that a majority reaches, so the order is reversed.
        let quickness = |voter| Some(of_voter(voter).map(core::cmp::Reverse));
        let reached = configuration.quorum_value(quickness).flatten();
        reached.map(|millis| millis.0)
    }

    /// Returns the silence after which a peer counts as failed.
    pub(super) fn patience_ms(&self, peer: ServerId) -> u64 {
        self.timeout_ms(self.to_peer(peer))
    }

    /// Returns the same for any path with this round trip.
    pub(super) fn timeout_ms(&self, round_trip_ms: u64) -> u64 {
        if mutation::is_on(Mutation::FixedTimeouts) {
            return self.election_timeout_ms;
        }
        let repairs_ms = LOSSES.saturating_mul(round_trip_ms.saturating_add(NOTICE_MS));
        let longest_ms = TIMEOUTS_MAX * self.election_timeout_ms;
        repairs_ms.clamp(self.election_timeout_ms, longest_ms)
    }

    /// Returns the range of the random time that a server adds to its timeout before an election (Raft §5.2).
    pub(super) fn spread_ms(&self, round_trip_ms: u64) -> u64 {
        let election_ms = ELECTION_ROUND_TRIPS.saturating_mul(round_trip_ms);
        election_ms.clamp(self.election_timeout_ms, self.timeout_ms(round_trip_ms))
    }
}
