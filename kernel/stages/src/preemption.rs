//! Whether a thread that wakes up takes the core of a running one.
//!
//! If no core is idle, Linux usually interrupts a running thread for a woken one. A lone request needs that.
//! Under load, it lets each packet interrupt the work on the others, and then be handled alone. With the
//! policy `SCHED_BATCH`, the woken thread waits for an idle core or the end of a time slice, and finds several
//! packets. Its share of the processors stays the same.
//!
//! A thread that is started meanwhile inherits the policy. Stages start threads only for slow, blocking calls.

use std::ffi::c_int;
use std::sync::Mutex;

use libc::{SCHED_BATCH, SCHED_OTHER, pid_t};

use crate::lock;

/// The threads whose policy the pool may change.
#[derive(Debug, Default)]
pub(crate) struct Preemption(Mutex<Vec<pid_t>>);

impl Preemption {
    /// Adds the calling thread, unless an operator has chosen another policy for it.
    pub(crate) fn enter(&self) {
        if policy(own_id()) == SCHED_OTHER {
            lock(&self.0).push(own_id());
        }
    }

    /// Removes the calling thread, whose id another process can get after its end.
    pub(crate) fn leave(&self) {
        lock(&self.0).retain(|thread| *thread != own_id());
    }

    pub(crate) fn set(&self, preempts: bool) {
        let (former, next) = match preempts {
            true => (SCHED_BATCH, SCHED_OTHER),
            false => (SCHED_OTHER, SCHED_BATCH),
        };
        for &thread in &*lock(&self.0) {
            // An operator can have given the running thread a third policy, such as that for real time.
            if policy(thread) == former {
                set_policy(thread, next);
            }
        }
    }
}

fn own_id() -> pid_t {
    rustix::thread::gettid().as_raw_pid()
}

/// Returns -1 if a sandbox refuses the call.
#[expect(unsafe_code, reason = "this call has no safe wrapper")]
fn policy(thread: pid_t) -> c_int {
    // SAFETY: The call takes no pointer.
    unsafe { libc::sched_getscheduler(thread) }
}

/// Keeps the thread's niceness. If a sandbox refuses the call, only some speed is lost.
#[expect(unsafe_code, reason = "this call has no safe wrapper")]
fn set_policy(thread: pid_t, policy: c_int) {
    // SAFETY: The structure has only integers, and outlives the call that reads it.
    unsafe { libc::sched_setscheduler(thread, policy, &std::mem::zeroed()) };
}

#[cfg(test)]
mod tests {
    use libc::SCHED_IDLE;

    use super::*;

    /// Returns the policies of a thread under load and after it. It `begins` with one, and can get a `later` one.
    fn policies(begins: c_int, later: Option<c_int>) -> [c_int; 2] {
        let thread = std::thread::spawn(move || {
            let preemption = Preemption::default();
            set_policy(own_id(), begins);
            preemption.enter();
            if let Some(later) = later {
                set_policy(own_id(), later);
            }
            [false, true].map(|preempts| {
                preemption.set(preempts);
                policy(own_id())
            })
        });
        thread.join().unwrap()
    }

    #[test]
    fn only_the_default_policy_follows_the_load() {
        assert_eq!(policies(SCHED_OTHER, None), [SCHED_BATCH, SCHED_OTHER]);
        assert_eq!(policies(SCHED_BATCH, None), [SCHED_BATCH; 2]);
        assert_eq!(policies(SCHED_OTHER, Some(SCHED_IDLE)), [SCHED_IDLE; 2]);
    }
}
