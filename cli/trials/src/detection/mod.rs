//! Evaluates failure detectors offline, on traces of heartbeats: how fast they detect crashes, and
//! how often they are wrong. This is measured for their suspicion alone, and for expiry within the
//! kernel's bounds.
//!
//! [`judge`] runs a policy on a [`trace`](trace::Trace), with a model of the kernel. The policy is
//! called through the same trait as in the kernel. `docs/use/failure-detection.md` explains the
//! results.

pub mod expiry;
pub mod leader;
pub mod plot;
pub mod recorded;
pub mod report;
pub mod suspicion;
pub mod trace;
pub mod worlds;

mod client;
mod dice;

use folkmoot_sdk::detector::FailureDetector;

use crate::detection::expiry::{Expiries, ExpiryWatcher};
use crate::detection::leader::Expiring;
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
pub fn judge<D: FailureDetector>(trace: &Trace, policy: &D, range: (f64, f64)) -> Quality {
    Quality {
        suspicion: suspicion(trace, policy, range),
        expiry: expiries(trace, policy),
    }
}

/// Evaluates the suspicion of a policy. Sessions of live clients never expire in this run.
pub fn suspicion<D: FailureDetector>(trace: &Trace, policy: &D, range: (f64, f64)) -> Curve {
    let mut watcher = SuspicionWatcher::new(trace, range);
    leader::run(trace, policy, Expiring::No, &mut watcher);
    watcher.curve()
}

/// Evaluates the expiry of sessions with a policy, within the kernel's bounds.
pub fn expiries<D: FailureDetector>(trace: &Trace, policy: &D) -> Expiries {
    let mut watcher = ExpiryWatcher::new(trace);
    leader::run(trace, policy, Expiring::Yes, &mut watcher);
    watcher.expiries()
}
