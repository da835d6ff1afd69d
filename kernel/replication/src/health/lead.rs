//! When a leader gives way, and to which server.

use folkmoot_proto::peer::Latencies;
use folkmoot_proto::{ServerId, Tick};

use super::comparison::{Comparison, is_outdone};
use crate::consensus::Handicap;
use crate::mutation::{self, Mutation};

/// The election timeouts for which a leader keeps its place despite a delay. On a machine with too few
/// cores, no leader would otherwise get any work done.
const TENURE_TIMEOUTS: u64 = 4;
/// The time for which a leader loads plugins before it gives way. Code from the disk takes less.
const LOADING_MS: u64 = 1000;
/// The longest wait for execution. Unlike a disk, it holds up the heartbeats of all clients.
const EXECUTION_MS_MAX: u64 = 2000;
/// A leader is late if a majority takes longer than this to answer it. The renewal of a lease takes about
/// twice as long, and a session of 4 s is then in jeopardy.
const LATE_MS: u64 = 1000;
/// The time for which it must be late without a break. The repair of lost packets takes less.
const LATE_LASTS_MS: u64 = 2000;
/// The pause after the first transfer, and the longest one. It grows fourfold with each transfer, and
/// begins again after twice the longest.
const PAUSE_MS: (u64, u64) = (1000, 300_000);

/// What holds a leader back.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Burden {
    /// The age of its present write, if the others have committed without it.
    pub(super) write_ms: u64,
    pub(super) execution_ms: u64,
    /// The usual time of its writes, or that of the latest if it is less.
    pub(super) usual_ms: u64,
    /// The age of the newest round that a majority has answered.
    pub(super) lateness_ms: u64,
    /// Whether it is paused again and again.
    pub(super) has_pauses: bool,
    pub(super) is_loading: bool,
    pub(super) lacks_plugin: bool,
}

/// A voter that follows this leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) server: ServerId,
    pub(super) latencies: Latencies,
    /// The round trip within which it reaches a majority.
    pub(super) round_trip_ms: Option<u64>,
    pub(super) is_loading: bool,
    /// Whether it is slow or behind.
    pub(super) is_poor: bool,
}

#[derive(Debug, Default)]
pub(super) struct Lead {
    /// The last time at which this server did not lead, and did not lead while it loaded plugins.
    followed_at: Tick,
    loaded_at: Tick,
    /// The last time at which it was not late.
    in_time_at: Tick,
    /// The recent attempts, and the time of the last one.
    attempts: Option<(u32, Tick)>,
    /// The attempts since this server was elected.
    failures: usize,
}

impl Lead {
    pub(super) fn follows(&mut self, now: Tick) {
        self.followed_at = now;
        self.loaded_at = now;
        self.in_time_at = now;
        self.failures = 0;
    }

    pub(super) fn review(
        &mut self,
        (now, election_ms): (Tick, u64),
        own: Burden,
        comparison: Comparison,
        candidates: &[Candidate],
    ) -> Option<(ServerId, Handicap)> {
        if !own.is_loading {
            self.loaded_at = now;
        }
        if own.lateness_ms <= LATE_MS {
            self.in_time_at = now;
        }
        self.attempts
            .take_if(|(_, at)| now.millis_since(*at) > 2 * PAUSE_MS.1);
        let (count, last) = self.attempts.unzip();
        let has_paused = |millis| last.is_none_or(|at| now.millis_since(at) >= millis);
        let pause_ms =
            (PAUSE_MS.0 * 4_u64.pow(count.unwrap_or(0).saturating_sub(1).min(8))).min(PAUSE_MS.1);
        let is_rested = has_paused(pause_ms) || mutation::is_on(Mutation::TransferWithoutPause);
        let is_settled = now.millis_since(self.followed_at) >= TENURE_TIMEOUTS * election_ms;
        let loads_long = now.millis_since(self.loaded_at) >= LOADING_MS;
        let is_late = now.millis_since(self.in_time_at) >= LATE_LASTS_MS
            && !mutation::is_on(Mutation::LateLeaderStays);
        let has_pauses = own.has_pauses && !mutation::is_on(Mutation::PausedLeaderStays);
        if !has_paused(PAUSE_MS.0) || mutation::is_on(Mutation::KeepLead) {
            return None;
        }
        let mut ranked = Vec::from_iter(
            candidates
                .iter()
                .filter_map(|it| Some((it, it.latencies.delay_ms?))),
        );
        // Loading ends by itself and delays only calls, whereas a leader's stall delays everything.
        let is_risky = |it: &Candidate| {
            let patience_ms = comparison.patience_ms(it.latencies).max(election_ms);
            own.is_loading
                && it.latencies.spike_ms > patience_ms
                && !mutation::is_on(Mutation::LoadingIgnoresStalls)
        };
        ranked.sort_by_key(|&(it, _)| (it.is_loading, is_risky(it), it.latencies.mean_ms));
        ranked.retain(|(it, _)| !it.is_poor || candidates.iter().all(|it| it.is_poor));
        // If the whole network is slow, an election would only add to the delay.
        let is_quicker = |it: &Candidate| {
            is_late
                && it
                    .round_trip_ms
                    .is_some_and(|its_ms| is_outdone(own.lateness_ms, its_ms))
        };
        if ranked.iter().any(|(it, _)| is_quicker(it)) {
            ranked.retain(|(it, _)| is_quicker(it));
        }
        // A server that has not taken over may have a fault that it does not report.
        let (next, delay_ms) = *ranked.iter().cycle().nth(self.failures)?;
        let patience_ms = comparison.patience_ms(next.latencies);
        let stalls = |millis, patience_ms: u64| {
            is_settled && millis > patience_ms.max(election_ms) && is_outdone(millis, delay_ms)
        };
        let is_ready = !next.is_poor && !next.is_loading;
        // Nothing works during a stall, so its back-off is the patience, and not the pause.
        let (reason, counts) = if stalls(own.execution_ms, patience_ms.min(EXECUTION_MS_MAX)) {
            (Handicap::Execution, false)
        } else if stalls(own.write_ms, patience_ms) {
            (Handicap::Disk, false)
        } else if is_rested && is_quicker(next) {
            (Handicap::Network, true)
        } else if is_rested && has_pauses && !next.is_poor {
            (Handicap::Pauses, true)
        } else if is_rested && is_settled && is_ready && comparison.is_slow(own.usual_ms) {
            (Handicap::Disk, true)
        } else if is_rested && (own.lacks_plugin || (loads_long && is_ready && !is_risky(next))) {
            (Handicap::Plugin, true)
        } else {
            return None;
        };
        self.attempts = Some((count.unwrap_or(0).saturating_add(counts.into()), now));
        self.failures += 1;
        Some((next.server, reason))
    }
}
