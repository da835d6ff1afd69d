//! Evaluates failure detectors offline, on traces of heartbeats: how fast they detect crashes, and
//! how often they are wrong. This is measured for their suspicion alone, and for expiry within the
//! kernel's bounds.
//!
//! [`judge`] plays a [`trace`](trace::Trace) to the kernel, which asks the policy.
//! `docs/use/failure-detection.md` explains the results.

pub mod expiry;
pub mod plot;
pub mod recorded;
pub mod report;
pub mod suspicion;
pub mod trace;
pub mod worlds;

mod client;
pub(crate) mod dice;
mod leader;

use folkmoot_sdk::detector::{Assessment, FailureDetector, Verdict};

use crate::detection::expiry::Expiries;
use crate::detection::suspicion::{Curve, SuspicionWatcher};
use crate::detection::trace::Trace;

/// The quality of a policy on a trace.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub struct Quality {
    #[serde(flatten)]
    pub suspicion: Curve,
    pub expiry: Expiries,
}

/// Evaluates a policy on a trace. `range` is the range of thresholds for its suspicion.
pub fn judge<D: FailureDetector + Sync>(trace: &Trace, policy: &D, range: (f64, f64)) -> Quality {
    let (suspicion, expiry) = both(
        || suspicion(trace, policy, range),
        || expiries(trace, policy),
    );
    Quality { suspicion, expiry }
}

/// Evaluates a policy that `assess` calls, such as a component. The range of its suspicion is unknown, so
/// the result has no curve.
pub fn judge_calls(trace: &Trace, mut assess: impl FnMut(&Assessment) -> Vec<Verdict>) -> Quality {
    let mut suspicion = curve(trace, &mut assess, (1.0, 2.0));
    suspicion.points.clear();
    let expiry = Expiries::measure(trace, &leader::run(trace, false, assess, |_, _, _| {}));
    Quality { suspicion, expiry }
}

/// Evaluates the suspicion of a policy. In this run, every session is held up to the kernel's
/// ceiling, so that thresholds beyond the timeout are measured too.
pub fn suspicion<D: FailureDetector>(trace: &Trace, policy: &D, range: (f64, f64)) -> Curve {
    curve(trace, |assessment| policy.assess(assessment), range)
}

fn curve(
    trace: &Trace,
    mut policy: impl FnMut(&Assessment) -> Vec<Verdict>,
    range: (f64, f64),
) -> Curve {
    let assess = |assessment: &Assessment| {
        let hold = |verdict| Verdict {
            hold_ms: u64::MAX,
            ..verdict
        };
        policy(assessment).into_iter().map(hold).collect()
    };
    let mut watcher = SuspicionWatcher::new(trace, range);
    leader::run(trace, true, assess, |session, at_ms, verdict| {
        watcher.judged(session, at_ms, verdict);
    });
    watcher.curve()
}

/// Evaluates the expiry of sessions with a policy, within the kernel's bounds.
pub fn expiries<D: FailureDetector>(trace: &Trace, policy: &D) -> Expiries {
    let expiries = leader::run(
        trace,
        false,
        |assessment| policy.assess(assessment),
        |_, _, _| {},
    );
    Expiries::measure(trace, &expiries)
}

/// Runs two functions at the same time.
fn both<A: Send, B>(one: impl FnOnce() -> A + Send, other: impl FnOnce() -> B) -> (A, B) {
    std::thread::scope(|scope| {
        let (one, other) = (scope.spawn(one), other());
        (
            one.join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            other,
        )
    })
}
