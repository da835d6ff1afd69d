//! The part of the server's log that the plugins of one team can fill (rule R55).

use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Instant;

use folkmoot_core::fairness::TokenBuckets;
use folkmoot_proto::Tick;
use folkmoot_proto::access::Team;

/// The lines that a team gets at once: all those of a call, and a fifth of the log's queue.
const LINES_MAX: u64 = 200;
/// The time in which it gets as many again.
const REFILL_NANOS: u64 = 10_000_000_000;

/// Counts a line of a plugin, and returns whether to log it.
#[must_use]
pub fn may_log(team: Option<&Team>) -> bool {
    // A process has one log.
    static LINES: LazyLock<Mutex<Lines>> = LazyLock::new(Mutex::default);
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    team.is_none_or(|team| {
        let mut lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
        lines.admit(team, Tick(START.elapsed().as_micros() as u64))
    })
}

#[derive(Default)]
struct Lines {
    logged: TokenBuckets<Team, REFILL_NANOS>,
    /// The notices about dropped lines, which must not flood the log either.
    notices: TokenBuckets<Team, REFILL_NANOS>,
}

impl Lines {
    fn admit(&mut self, team: &Team, now: Tick) -> bool {
        let cost = REFILL_NANOS / LINES_MAX;
        let fits = self.logged.try_take(team.clone(), now, cost);
        if !fits && self.notices.try_take(team.clone(), now, REFILL_NANOS) {
            tracing::info!(target: "folkmoot::plugin", %team, "this team's plugins log too much: some lines are left out");
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r55_a_team_that_floods_the_log_loses_only_its_own_lines() {
        let (mut lines, now) = (Lines::default(), Tick::ZERO);
        let [shop, pay] = ["shop", "pay"].map(Team::from);
        assert!((0..LINES_MAX).all(|_| lines.admit(&shop, now)));
        assert!(!lines.admit(&shop, now));
        assert!(lines.admit(&pay, now));
        let later = now.plus_millis(10_000);
        assert!((0..LINES_MAX).all(|_| lines.admit(&shop, later)));
        assert!(!lines.admit(&shop, later));
    }
}
