//! Distinguishes a busy server, which gains by collecting requests, from one whose requests come alone.
//!
//! The rate of requests cannot tell, because one client alone can send thousands per second. So this counts
//! the requests that *overlap*: those that a turn of execution finds behind its first.

use folkmoot_core::driver::ExecutionInput;
use folkmoot_core::execution::ClientEvent;
use folkmoot_proto::Tick;

/// The least time for which a verdict holds.
const PERIOD_MS: u64 = 20;
/// The overlapping requests per second from which on a server is busy.
const BUSY_PER_SECOND: u64 = 400;

#[derive(Debug)]
pub(super) struct Load {
    since: Tick,
    overlaps: u64,
    is_busy: bool,
}

/// Returns whether a client waits for this input. Heartbeats do not count, because they are held back to
/// share a turn.
pub(super) fn is_request(input: &ExecutionInput) -> bool {
    matches!(
        input,
        ExecutionInput::Client(ClientEvent::Frame { .. } | ClientEvent::Reads(_))
    )
}

impl Load {
    pub(super) fn new(now: Tick) -> Self {
        Self {
            since: now,
            overlaps: 0,
            is_busy: false,
        }
    }

    /// Counts the requests of a turn. Returns whether the server is busy, if that has changed.
    pub(super) fn count_turn(&mut self, now: Tick, requests: u64) -> Option<bool> {
        self.overlaps += requests.saturating_sub(1);
        let elapsed_ms = now.millis_since(self.since);
        if elapsed_ms < PERIOD_MS {
            return None;
        }
        let is_busy = self.overlaps * 1000 >= BUSY_PER_SECOND * elapsed_ms;
        (self.since, self.overlaps) = (now, 0);
        (std::mem::replace(&mut self.is_busy, is_busy) != is_busy).then_some(is_busy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the changes during some turns, each with its time in milliseconds and its requests.
    fn changes(turns: impl IntoIterator<Item = (u64, u64)>) -> Vec<(u64, bool)> {
        let mut load = Load::new(Tick(0));
        let count = |(millis, requests)| {
            let is_busy = load.count_turn(Tick(0).plus_millis(millis), requests)?;
            Some((millis, is_busy))
        };
        turns.into_iter().filter_map(count).collect()
    }

    #[test]
    fn lone_requests_are_no_load_at_any_rate() {
        assert_eq!(changes((0..100_000).map(|turn| (turn / 100, 1))), []);
    }

    #[test]
    fn rare_bursts_are_no_load() {
        assert_eq!(changes((1..100).map(|turn| (turn * 100, 30))), []);
    }

    #[test]
    fn a_server_is_busy_from_overlapping_requests_until_a_quiet_period() {
        let busy = (1..=100).map(|millis| (millis, 2));
        let turns = busy.chain([(190, 0), (280, 1)]);
        assert_eq!(changes(turns), [(20, true), (190, false)]);
    }
}
