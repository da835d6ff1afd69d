//! How long a client waits for a server before it tries another, and how long between its attempts.
//!
//! An overloaded server is slow for all its clients. With fixed times, they would all add handshakes to
//! its load at once.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::transport::connector::secure_bytes;

/// The longest wait that slow answers cause, and the divisor of the session timeout for a shorter one.
const PATIENCE_MAX: Duration = Duration::from_secs(1);
const TIMEOUT_DIVISOR: u32 = 8;
/// The time in which the memory of a slow answer fades to half.
const HALF_LIFE: Duration = Duration::from_secs(2);
/// The turns of this process that an answer needs from its socket to the task that waits for it.
const TURNS_FOR_ANSWER: u32 = 4;
/// The first and the longest pause between attempts, on average.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_LAST: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Patience {
    /// The slowest recent answer of any server, with its time.
    slowest: Mutex<Option<(Duration, Instant)>>,
    longest: Duration,
}

impl Patience {
    pub(crate) fn new(session_timeout: Duration) -> Self {
        Self {
            slowest: Mutex::default(),
            longest: (session_timeout / TIMEOUT_DIVISOR).min(PATIENCE_MAX),
        }
    }

    /// Records the time that a probe or a handshake has taken.
    pub(crate) fn observe(&self, taken: Duration, now: Instant) {
        let slowest = self.slowest(now).max(taken.min(self.longest));
        *self.slowest.lock().unwrap_or_else(PoisonError::into_inner) = Some((slowest, now));
    }

    fn slowest(&self, now: Instant) -> Duration {
        let last = *self.slowest.lock().unwrap_or_else(PoisonError::into_inner);
        last.map_or(Duration::ZERO, |(taken, at)| {
            let age = now.saturating_duration_since(at);
            taken.mul_f64(0.5_f64.powf(age.div_duration_f64(HALF_LIFE)))
        })
    }

    /// Returns the time for an answer: `usual`, or twice as much as recent ones have taken.
    fn time(&self, usual: Duration, now: Instant) -> Duration {
        usual.max((2 * self.slowest(now)).min(self.longest))
    }

    /// Waits for that time, and longer if the answer can be waiting in this process.
    pub(crate) async fn wait(&self, usual: Duration) {
        lapse(self.time(usual, Instant::now()), TURNS_FOR_ANSWER).await;
    }
}

/// Waits for a time, and for this number of turns of the runtime. In a process that is busy or was
/// paused, these take longer, and the delay is then no fault of a server.
pub(crate) async fn lapse(time: Duration, turns: u32) {
    let began = Instant::now();
    for turn in 1..=turns {
        let soonest = Instant::now() + Duration::from_millis(1);
        sleep_until(soonest.max(began + time * turn / turns)).await;
    }
}

/// Runs a future with a time limit, which leaves it at least this number of turns.
pub(crate) async fn limit<T>(
    time: Duration,
    turns: u32,
    run: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        result = run => Some(result),
        () = lapse(time, turns) => None,
    }
}

/// Returns a random time from half to one and a half of `mean`.
pub(crate) fn jitter(mean: Duration) -> Duration {
    let [high, low, ..] = secure_bytes();
    mean.mul_f64(0.5 + f64::from(u16::from_be_bytes([high, low])) / 65_536.0)
}

/// Returns the pause after this number of failures in a row.
pub(crate) fn pause_after(failures: u32) -> Duration {
    match failures {
        0 => Duration::ZERO,
        _ => jitter((PAUSE_FIRST * (1 << (failures - 1).min(6))).min(PAUSE_LAST)),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn patience_grows_with_a_slow_answer_and_returns_to_normal() {
        let (patience, now) = (Patience::new(Duration::from_secs(10)), Instant::now());
        let time_ms = |seconds| {
            let later = now + Duration::from_secs(seconds);
            patience.time(Duration::from_millis(90), later).as_millis()
        };
        patience.observe(Duration::from_millis(30), now);
        assert_eq!(time_ms(0), 90);
        patience.observe(Duration::from_millis(250), now);
        patience.observe(Duration::from_millis(1), now);
        assert_eq!([0, 2, 4, 6].map(time_ms), [500, 250, 125, 90]);
        patience.observe(Duration::from_secs(3600), now);
        assert_eq!([0, 10].map(time_ms), [1000, 90]);
        let hurried = Patience::new(Duration::from_secs(1));
        hurried.observe(Duration::from_secs(1), now);
        assert_eq!(hurried.time(Duration::ZERO, now).as_millis(), 125);
    }

    #[tokio::test]
    async fn a_limit_that_has_passed_still_leaves_its_turns() {
        let turns = async |count| {
            for _ in 0..count {
                tokio::task::yield_now().await;
            }
        };
        assert_eq!(limit(Duration::ZERO, 12, turns(5)).await, Some(()));
        let endless = std::future::pending::<()>();
        assert_eq!(limit(Duration::ZERO, 12, endless).await, None);
    }

    #[test]
    fn pauses_double_up_to_a_second_and_differ_between_clients() {
        assert_eq!(pause_after(0), Duration::ZERO);
        for (failures, mean_ms) in [(1, 50), (2, 100), (5, 800), (6, 1000), (u32::MAX, 1000)] {
            let pauses: BTreeSet<_> = (0..100).map(|_| pause_after(failures)).collect();
            let range = mean_ms / 2..=3 * mean_ms / 2;
            assert!(
                pauses
                    .iter()
                    .all(|pause| range.contains(&pause.as_millis()))
            );
            assert!(pauses.len() > 50);
        }
    }
}
