//! The latencies of one server beside those of a majority.

use folkmoot_proto::peer::Latencies;

use crate::mutation::{self, Mutation};

/// A delay must exceed so many writes of a majority. An election or a client's move takes about five.
const WRITES: u64 = 8;
/// A smaller difference between two disks is not worth an election.
const NEGLIGIBLE_MS: u64 = 25;
/// The longest delay that a slow or silent majority explains.
const TOLERANCE_MS_MAX: u64 = 30_000;

/// Returns whether a delay is twice that of a peer, which can have grown since its report.
pub(super) fn is_outdone(own_ms: u64, reported_ms: u64) -> bool {
    own_ms / 2 > reported_ms.saturating_add(super::REPORT_EVERY_MS)
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Comparison {
    own_spike_ms: u64,
    /// The times within which a majority of the voters writes: at present, and on average.
    latest_ms: u64,
    mean_ms: u64,
}

impl Comparison {
    /// `voters` includes this server if it votes, and has none for a silent one. So a server that each
    /// commit waits for is never slower than the majority.
    pub(super) fn new(own: Latencies, voters: &[Option<Latencies>]) -> Self {
        let majority = |time: fn(Latencies) -> u64| {
            let mut times = Vec::from_iter(voters.iter().map(|it| it.map_or(u64::MAX, time)));
            times.sort_unstable();
            let place = if mutation::is_on(Mutation::CompareWithQuickest) {
                0
            } else {
                times.len() / 2
            };
            times.get(place).copied().unwrap_or(0)
        };
        Self {
            own_spike_ms: own.spike_ms,
            latest_ms: majority(|it| it.latest_ms),
            mean_ms: majority(|it| it.mean_ms),
        }
    }

    /// Returns the time after which a stall of this server makes the other one better. Spikes that both
    /// have had do not.
    pub(super) fn patience_ms(self, other: Latencies) -> u64 {
        let shared_ms = match mutation::is_on(Mutation::ForgetSpikes) {
            true => 0,
            false => self.own_spike_ms.min(other.spike_ms),
        };
        self.latest_ms
            .saturating_mul(WRITES)
            .max(shared_ms + shared_ms / 2)
    }

    /// Returns the same for clients. Their moves need no majority that this server can see.
    pub(super) fn tolerance_ms(self, other: Latencies) -> u64 {
        self.patience_ms(other).min(TOLERANCE_MS_MAX)
    }

    /// Returns whether a disk with this time for a write is far slower than those of a majority.
    pub(super) fn is_slow(self, write_ms: u64) -> bool {
        write_ms.saturating_sub(NEGLIGIBLE_MS)
            > self.mean_ms.max(self.latest_ms).saturating_mul(WRITES)
    }
}
