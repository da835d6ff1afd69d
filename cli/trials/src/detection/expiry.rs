//! The quality of expiry: sessions that expired although their clients were alive, and the time
//! from a crash to the end of the session.

use folkmoot_core::detection::CEILING_TIMEOUTS;

use crate::detection::leader::Expiry;
use crate::detection::suspicion::percentile;
use crate::detection::trace::{Leaders, Session, Trace};

/// The time that the kernel can take to expire a session, in milliseconds: it checks a held session
/// every 100 ms, and then waits for a quorum round.
const SLACK_MS: u64 = 400;

/// The quality of expiry on a trace.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub struct Expiries {
    /// Crashes after which the session expired.
    pub crashes: u64,
    /// Sessions that expired although their client was alive.
    pub mistaken: u64,
    /// The median time from a crash to the expiry, in timeouts.
    pub p50_timeouts: f64,
    /// The 99th percentile of the same time.
    pub p99_timeouts: f64,
    /// Sessions that expired before their timeout. If this or one of the next two numbers is not 0,
    /// the kernel has a bug.
    pub before_floor: u64,
    /// Sessions that expired after the ceiling.
    pub after_ceiling: u64,
    /// Sessions that expired although a server had received a heartbeat in time, or less than a
    /// timeout after the leader's election. The fault was the observer's, not the client's.
    pub by_sick_observer: u64,
}

impl Expiries {
    pub(crate) fn measure(trace: &Trace, expiries: &[Expiry]) -> Self {
        let mut seen = Self::default();
        // The time from each crash to the expiry, in thousandths of the timeout.
        let mut detections = Vec::new();
        for expiry in expiries {
            let Some(session) = trace.sessions.get(expiry.session) else {
                continue;
            };
            let timeout_ms = session.timeout_ms;
            let silent_ms = expiry.silent_ms.min(expiry.led_ms);
            seen.before_floor += u64::from(silent_ms < timeout_ms);
            let is_after = silent_ms > CEILING_TIMEOUTS * timeout_ms + SLACK_MS;
            seen.after_ceiling += u64::from(is_after);
            let is_ignored = ignored_touch(session, &trace.leaders, expiry.at_ms);
            seen.by_sick_observer += u64::from(is_ignored || expiry.led_ms < timeout_ms);
            match session.died_ms.filter(|died_ms| *died_ms <= expiry.at_ms) {
                Some(died_ms) => detections.push((expiry.at_ms - died_ms) * 1000 / timeout_ms),
                None => seen.mistaken += 1,
            }
        }
        Self {
            crashes: detections.len() as u64,
            p50_timeouts: percentile(&mut detections, 50) as f64 / 1000.0,
            p99_timeouts: percentile(&mut detections, 99) as f64 / 1000.0,
            ..seen
        }
    }
}

/// Returns whether a server had received a heartbeat before the session's deadline, but the leader
/// had not.
fn ignored_touch(session: &Session, leaders: &Leaders, at_ms: u64) -> bool {
    let known = session
        .touches
        .partition_point(|touch| touch.known_ms <= at_ms);
    let last = known
        .checked_sub(1)
        .and_then(|last| session.touches.get(last));
    let next = session.touches.get(known);
    last.zip(next).is_some_and(|(last, next)| {
        let after_ms = leaders.active_ms(next.arrived_ms) - leaders.active_ms(last.arrived_ms);
        next.arrived_ms <= at_ms && after_ms < session.timeout_ms
    })
}
