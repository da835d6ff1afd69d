//! Lets a case begin only while few adapters are starting.
//!
//! A JVM computes for seconds before it opens its session. Dozens at a time would occupy a small machine for so
//! long that other cases, and the tests beside them, would miss their time limits.

use std::sync::{Condvar, Mutex};

const STARTS_MAX: usize = 2;

static STARTS: Mutex<usize> = Mutex::new(0);
static ENDED: Condvar = Condvar::new();

/// The start of an adapter, which ends when this is dropped.
pub(crate) struct Start(());

impl Start {
    /// Waits until there is room for the first adapter of a case.
    pub(crate) fn in_turn() -> Self {
        let starts = STARTS.lock().expect("no earlier panic");
        let starts = ENDED.wait_while(starts, |starts| *starts >= STARTS_MAX);
        *starts.expect("no earlier panic") += 1;
        Self(())
    }

    /// Counts a further adapter. It does not wait, because the leases of its case are running.
    pub(crate) fn now() -> Self {
        *STARTS.lock().expect("no earlier panic") += 1;
        Self(())
    }
}

impl Drop for Start {
    fn drop(&mut self) {
        *STARTS.lock().expect("no earlier panic") -= 1;
        ENDED.notify_all();
    }
}
