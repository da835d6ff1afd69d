//! The log clock of a leader, and the record of its stalls, which failure detectors receive.

use folkmoot_proto::{LogTime, Tick};
use folkmoot_replication::clock::PULSE_MS;

/// The longest time without a transaction while a deadline is pending. A leader change loses at most this.
pub(super) const RECORD_MS: u64 = 2_000;

/// The log clock (rule R9): the last applied log time, plus the leader's monotonic time since its
/// first apply of the term. It stands still while there is no leader, so that a change of leader
/// never shortens a duration. It is independent of wall clocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogClock {
    base: LogTime,
    since: Tick,
}

impl LogClock {
    /// Creates a clock that continues from `base`. `now` is the time of the first apply of the
    /// term.
    pub(super) fn starting(base: LogTime, now: Tick) -> Self {
        Self { base, since: now }
    }

    /// Returns the log time at `now`.
    pub(super) fn at(self, now: Tick) -> LogTime {
        self.base.plus_millis(now.millis_since(self.since))
    }

    /// Returns the first tick at which the log time is `time` or later.
    pub(super) fn tick_of(self, time: LogTime) -> Tick {
        self.since.plus_millis(time.0.saturating_sub(self.base.0))
    }
}

/// Recent delays and stalls of a leader's process. Times are those of the active clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Health {
    /// The longest recent delay in milliseconds, and the time at which it was noticed.
    lag: Option<(u64, Tick)>,
    /// The length of the last stall in milliseconds, and the time at which it ended.
    stall: Option<(u64, Tick)>,
}

/// The time for which a delay is reported, in milliseconds.
const LAG_MS: u64 = 10_000;

impl Health {
    /// Returns the longest delay of the last 10 s.
    pub(super) fn lag_ms(self, active: Tick) -> u64 {
        let lag = self.lag.filter(|(_, at)| active.millis_since(*at) < LAG_MS);
        lag.map_or(0, |(lag_ms, _)| lag_ms)
    }

    /// Returns the length of the last stall, or 0 if there was none.
    pub(super) fn stall_ms(self) -> u64 {
        self.stall.map_or(0, |(stall_ms, _)| stall_ms)
    }

    /// Returns the time since the end of the last stall, or `u64::MAX` if there was none.
    pub(super) fn since_stall_ms(self, active: Tick) -> u64 {
        let since = |(_, at)| active.millis_since(at);
        self.stall.map_or(u64::MAX, since)
    }

    /// Records the time between two readings of the clock.
    pub(super) fn record_interval(&mut self, gap_ms: u64, active: Tick) {
        let lag_ms = gap_ms.saturating_sub(PULSE_MS / 2);
        if lag_ms > 0 && lag_ms >= self.lag_ms(active) {
            self.lag = Some((lag_ms, active));
        }
        if gap_ms > PULSE_MS {
            self.stall = Some((gap_ms, active));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_clock_continues_from_the_last_applied_time() {
        let clock = LogClock::starting(LogTime(700), Tick(5_000_000));
        assert_eq!(clock.at(Tick(5_000_000)), LogTime(700));
        assert_eq!(clock.at(Tick(5_030_999)), LogTime(730));
        assert_eq!(clock.tick_of(LogTime(730)), Tick(5_030_000));
        assert_eq!(clock.tick_of(LogTime(1)), Tick(5_000_000));
    }

    #[test]
    fn delays_and_stalls_are_recorded() {
        let mut health = Health::default();
        health.record_interval(50, Tick(50_000));
        assert_eq!((health.lag_ms(Tick(50_000)), health.stall_ms()), (0, 0));
        assert_eq!(health.since_stall_ms(Tick(50_000)), u64::MAX);
        health.record_interval(80, Tick(130_000));
        let active = Tick(230_000);
        health.record_interval(4_000, active);
        assert_eq!((health.lag_ms(active), health.stall_ms()), (3_950, 4_000));
        assert_eq!(health.since_stall_ms(active.plus_millis(7)), 7);
        assert_eq!(health.lag_ms(active.plus_millis(LAG_MS)), 0);
    }
}
