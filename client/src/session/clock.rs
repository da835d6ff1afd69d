//! The clock for leases. It is monotonic, and continues while the machine is suspended (rule R16).
//!
//! Otherwise, a laptop that wakes up would still rely on a lock that has expired. Each operating
//! system has a different clock for this, so the library compiles only for those listed here.

use std::pin::Pin;
use std::time::Duration;

use folkmoot_proto::Tick;

use crate::gate::Gate;

/// Returns the microseconds since the machine started, including the time it was suspended.
#[cfg(unix)]
pub(crate) fn now() -> Tick {
    use rustix::time::{ClockId, clock_gettime};

    // clock_gettime(2): Linux stops `CLOCK_MONOTONIC` while the system is suspended.
    #[cfg(any(target_os = "linux", target_os = "android"))]
    const CLOCK: ClockId = ClockId::Boottime;
    // clock_gettime(3): on macOS, `CLOCK_MONOTONIC` continues while the system is asleep.
    #[cfg(target_vendor = "apple")]
    const CLOCK: ClockId = ClockId::Monotonic;

    let time = clock_gettime(CLOCK);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let micros = u64::try_from(time.tv_nsec).unwrap_or(0) / 1000;
    Tick(seconds.saturating_mul(1_000_000).saturating_add(micros))
}

/// Returns the microseconds since the first call, including the time the machine was suspended.
///
/// `Instant` reads `QueryPerformanceCounter`, which "includes the time when the machine was in a
/// sleep state" (Microsoft, *Acquiring high-resolution time stamps*).
#[cfg(windows)]
pub(crate) fn now() -> Tick {
    use std::sync::LazyLock;
    use std::time::Instant;

    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    Tick(u64::try_from(START.elapsed().as_micros()).unwrap_or(u64::MAX))
}

/// Returns the time that has passed since `then`, or zero.
pub(crate) fn elapsed_since(then: Tick) -> Duration {
    Duration::from_micros(now().0.saturating_sub(then.0))
}

/// Sleeps until `at`, or forever if it is `None`. If the machine is suspended, this returns late.
pub(crate) async fn sleep_until(at: Option<Tick>) {
    match at {
        Some(at) => {
            let left = at.0.saturating_sub(now().0);
            tokio::time::sleep(Duration::from_micros(left)).await;
        }
        None => std::future::pending().await,
    }
}

/// One timer for all turns of a loop, which is cheaper than a new one for each.
#[derive(Default)]
pub(crate) struct Alarm {
    sleep: Option<Pin<Box<tokio::time::Sleep>>>,
    gate: Gate,
}

impl Alarm {
    /// Sleeps until `at`, or until an earlier time that a former call has asked for.
    pub(crate) async fn by(&mut self, at: Option<tokio::time::Instant>) {
        let Some(at) = at else {
            return std::future::pending().await;
        };
        let new = || Box::pin(tokio::time::sleep_until(at));
        let sleep = self.sleep.get_or_insert_with(new);
        if sleep.is_elapsed() || at < sleep.deadline() {
            sleep.as_mut().reset(at);
            self.gate = Gate::default();
        }
        self.gate.wait(|cx| sleep.as_mut().poll(cx)).await;
    }
}
