//! The clocks of the process.

use std::time::{Duration, Instant};

use folkmoot_proto::ids::Now;
use folkmoot_proto::{Tick, WallTime};
use rustix::time::{ClockId, clock_gettime};

/// Returns the monotonic and the wall time. Call this after dequeuing the input (rule R8).
///
/// The monotonic clock continues while the machine is suspended (`CLOCK_BOOTTIME`), so that leases
/// expire in that time.
#[must_use]
pub(crate) fn now() -> Now {
    let boot = clock_gettime(ClockId::Boottime);
    let wall = clock_gettime(ClockId::Realtime);
    let micros = |seconds: i64, nanos: i64| {
        let micros = seconds
            .saturating_mul(1_000_000)
            .saturating_add(nanos / 1000);
        u64::try_from(micros).unwrap_or(0)
    };
    Now {
        tick: Tick(micros(boot.tv_sec, boot.tv_nsec)),
        wall: WallTime(micros(wall.tv_sec, wall.tv_nsec) / 1000),
    }
}

/// Returns the time for a timer: `due`, but at most `longest` from now.
pub(crate) fn instant(due: Option<Tick>, longest: Duration) -> Instant {
    let wait = due.map(|due| Duration::from_micros(due.0.saturating_sub(now().tick.0)));
    Instant::now() + wait.map_or(longest, |wait| wait.min(longest))
}
