//! The limit of the state, which is the lowest of all servers: each of them holds the whole state
//! (rule R51).

use std::collections::BTreeMap;

use folkmoot_proto::handshake::Version;
use folkmoot_proto::peer::PeerMessage;
use folkmoot_proto::{ServerId, Tick};

use super::dial::Peers;
use crate::views::StateLimit;

/// The time between two reports to the peers.
const REPORT_EVERY_MS: u64 = 250;
/// The time after which the report of a silent peer no longer counts.
const REPORT_LASTS_MS: u64 = 5000;

#[derive(Debug)]
pub(crate) struct Room {
    own: StateLimit,
    reported_at: Tick,
    /// Set once this process has applied all that it knows to be committed.
    has_state: bool,
    peers: BTreeMap<ServerId, (u64, Tick)>,
}

impl Room {
    pub(crate) fn new(own: StateLimit) -> Self {
        Self {
            own,
            reported_at: Tick::ZERO,
            has_state: false,
            peers: BTreeMap::new(),
        }
    }

    pub(crate) fn reported(&mut self, peer: ServerId, state_bytes_max: u64, now: Tick) {
        self.peers.insert(peer, (state_bytes_max, now));
    }

    /// Reports this server's limit if that is due. All peers get it, so that the next leader has it.
    pub(crate) fn report(&mut self, peers: &Peers, now: Tick, has_state: impl FnOnce() -> bool) {
        self.has_state = self.has_state || has_state();
        if now.millis_since(self.reported_at) >= REPORT_EVERY_MS {
            self.reported_at = now;
            if self.has_state {
                let state_bytes_max = self.own.bytes();
                peers.broadcast(Version::V3, &PeerMessage::Room { state_bytes_max });
            }
            self.peers
                .retain(|_, (_, at)| now.millis_since(*at) < REPORT_LASTS_MS);
        }
    }

    pub(crate) fn lowest(&self) -> u64 {
        let limits = self.peers.values().map(|(limit, _)| *limit);
        limits.fold(self.own.bytes(), u64::min)
    }
}
