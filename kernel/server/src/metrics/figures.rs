//! The figures that the threads of a server write.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use folkmoot_core::state::Counters;
use folkmoot_proto::servers::ConsensusRole;
use folkmoot_proto::{LogIndex, ServerId, Term, Tick};

use super::plugins::Uses;
use super::quotas::Quotas;

/// The upper bounds of the buckets of all histograms, in microseconds.
const BOUNDS: [u64; 16] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000,
];

/// All figures, grouped by their writers. An option is `None` until its first value.
#[derive(Clone, Debug, Default)]
pub(crate) struct Figures {
    // The network stage.
    pub(crate) network_turned: Option<Tick>,
    pub(crate) replication: Option<Replication>,
    pub(crate) leader_changes: u64,
    /// The lost packets, and all packets, of the messages to each peer.
    pub(crate) losses: BTreeMap<ServerId, (u64, u64)>,
    pub(crate) certificate_expires: Option<SystemTime>,

    // The threads of clients.
    pub(crate) clients_turned: Option<Tick>,
    /// By [`Urgency`](folkmoot_io::urgency::Urgency).
    pub(crate) handshakes: [u64; 4],
    pub(crate) refused_handshakes: [u64; 4],

    // The execution stage.
    pub(super) execution_turned: Option<Tick>,
    /// The state contains every write that was acknowledged before this time.
    pub(super) current_at: Option<Tick>,
    /// Whether the server has not had all plugins in use since its start.
    pub(crate) is_loading_plugins: bool,
    /// The staleness that the disks of the majority explain.
    pub(crate) tolerance_ms: u64,
    pub(super) counters: Option<Counters>,
    pub(super) turns: Histogram,
    pub(super) commits: Histogram,
    pub(super) writes: u64,
    pub(super) reads: u64,
    pub(super) expiries: u64,
    pub(super) mismatches: u64,
    pub(super) refusals: Tally,
    pub(super) not_admitted: Tally,
    pub(super) ended_watches: Tally,
    pub(super) plugins: Uses,
    pub(super) quotas: Quotas,
    /// By group. The empty name stands for the groups without a series of their own.
    pub(super) ownerless: Vec<(String, u64)>,
    pub(super) below_minimum: Vec<(String, u64)>,
    pub(super) queued: Vec<(String, u64)>,
    pub(super) hot_keys: Vec<(String, u64)>,
    /// By group, member and end of the wait.
    pub(super) awaited: Vec<(Vec<String>, u64)>,
    pub(super) data_losses: u64,
    /// The Unix time of the last loss, by the map's setting and its group.
    pub(super) last_losses: BTreeMap<&'static str, BTreeMap<String, Duration>>,
    pub(super) range_changes: folkmoot_core::execution::RangeChanges,

    // The other threads.
    pub(crate) log_syncs: Histogram,
    pub(crate) checkpoints: Histogram,
    /// The free bytes and all bytes of the log's file system.
    pub(crate) disk: Option<(u64, u64)>,
    pub(crate) process: Option<Process>,
    /// The responses with a status from 1xx to 5xx.
    pub(super) http: [u64; 5],
}

/// The state of consensus.
#[derive(Clone, Debug)]
pub(crate) struct Replication {
    pub(crate) role: ConsensusRole,
    pub(crate) has_leader: bool,
    /// Whether the committed servers name this one as an observer, or as a voter that may vote.
    pub(crate) is_admitted: bool,
    pub(crate) term: Term,
    pub(crate) last_index: LogIndex,
    pub(crate) commit_index: LogIndex,
    pub(crate) feature_level: u32,
    /// The number of servers with each role.
    pub(crate) servers: [(&'static str, usize); 3],
    pub(crate) failures_survived: Option<u32>,
    pub(crate) peers: Vec<Peer>,
}

/// A peer of the leader.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) server: ServerId,
    pub(crate) silence: Duration,
    pub(crate) lag_entries: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Process {
    pub(crate) resident_bytes: Option<u64>,
    pub(crate) open_files: u64,
    pub(crate) files_max: u64,
}

/// Counters by the value of a label.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally(BTreeMap<&'static str, u64>);

impl Tally {
    pub(super) fn count(&mut self, value: &'static str) {
        *self.0.entry(value).or_default() += 1;
    }

    /// Returns the counters, with zeros for these values: Prometheus sees no increase in the first
    /// sample of a series.
    pub(super) fn with(&self, values: &[&'static str]) -> BTreeMap<&'static str, u64> {
        let zeros = values.iter().map(|value| (*value, 0));
        zeros.chain(self.0.clone()).collect()
    }
}

/// A histogram of durations.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Histogram {
    /// The last bucket has no upper bound.
    counts: [u64; BOUNDS.len() + 1],
    pub(super) sum: Duration,
}

impl Histogram {
    pub(crate) fn observe(&mut self, duration: Duration) {
        let micros = duration.as_micros();
        let bucket = BOUNDS.partition_point(|bound| u128::from(*bound) < micros);
        if let Some(count) = self.counts.get_mut(bucket) {
            *count += 1;
        }
        self.sum += duration;
    }

    /// Returns the number of durations in the buckets that begin at a limit or above it.
    pub(super) fn count_above(&self, limit: Duration) -> u64 {
        let buckets = [0].into_iter().chain(BOUNDS).zip(self.counts);
        let above = buckets.filter(|(from, _)| u128::from(*from) >= limit.as_micros());
        above.map(|(_, count)| count).sum()
    }

    /// Returns an upper bound of the shortest duration; zero if there is none.
    pub(super) fn shortest(&self) -> Duration {
        let first = BOUNDS
            .into_iter()
            .zip(self.counts)
            .find(|(_, count)| *count > 0);
        first.map_or(Duration::ZERO, |(bound, _)| Duration::from_micros(bound))
    }

    /// Returns the upper bound of each bucket in seconds, and its own count.
    pub(super) fn buckets(&self) -> Vec<(f64, u64)> {
        let bounds = BOUNDS.iter().map(|micros| *micros as f64 / 1e6);
        bounds.chain([f64::INFINITY]).zip(self.counts).collect()
    }
}

/// Returns the time between two ticks, or zero if `to` is the earlier one.
pub(super) fn between(from: Tick, to: Tick) -> Duration {
    Duration::from_micros(to.0.saturating_sub(from.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_includes_its_upper_bound() {
        let mut histogram = Histogram::default();
        for micros in [100, 101, 10_000_000, 10_000_001] {
            histogram.observe(Duration::from_micros(micros));
        }
        let mut buckets = histogram.buckets();
        buckets.retain(|(_, count)| *count > 0);
        let bounds = [0.0001, 0.00025, 10.0, f64::INFINITY];
        assert_eq!(buckets, bounds.map(|bound| (bound, 1)));
    }
}
