//! The clocks of the process.

use std::time::{Duration, Instant};

use folkmoot_proto::ids::Now;
use folkmoot_proto::{Tick, WallTime};
use rustix::time::{ClockId, clock_gettime};

/// Returns the monotonic and the wall time. Call this after dequeuing the input (rule R8).
#[must_use]
pub(crate) fn now() -> Now {
    Now {
        tick: tick(),
        wall: WallTime(read_micros(ClockId::Realtime) / 1000),
    }
}

/// Returns only the monotonic time.
///
/// This clock continues while the machine is suspended (`CLOCK_BOOTTIME`), so that leases expire in
/// that time.
#[must_use]
pub(crate) fn tick() -> Tick {
    Tick(read_micros(ClockId::Boottime))
}

fn read_micros(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    let micros = time
        .tv_sec
        .saturating_mul(1_000_000)
        .saturating_add(time.tv_nsec / 1000);
    u64::try_from(micros).unwrap_or(0)
}

/// Returns the time for a timer: `due`, but at most `longest` from now.
pub(crate) fn instant(due: Option<Tick>, longest: Duration) -> Instant {
    let wait = due.map(|due| Duration::from_micros(due.0.saturating_sub(tick().0)));
    Instant::now() + wait.map_or(longest, |wait| wait.min(longest))
}
