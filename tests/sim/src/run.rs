//! Runs seeds, one or many, and reports the results.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, Once, PoisonError};

use crate::Options;
use crate::reach::Reached;
use crate::seen::Seen;
use crate::violation::Violation;
use crate::world::World;

/// The result of one seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub seed: u64,
    /// A hash of everything that happened.
    pub trace_hash: u64,
    /// The number of events in the trace.
    pub events: u64,
    /// How often each notable event occurred.
    pub seen: Seen,
    pub reached: Reached,
    /// The invariant that did not hold, if any.
    pub violation: Option<Violation>,
}

/// Runs the world of one seed.
#[must_use]
pub fn run_seed(seed: u64, options: &Options) -> Report {
    catch_quietly();
    let mut world = World::new(seed, options);
    let result = catch_unwind(AssertUnwindSafe(|| world.run()));
    // A later panic on this thread, such as that of a test, must be printed.
    IN_WORLD.set(false);
    let violation = match result {
        Ok(Ok(())) => None,
        Ok(Err(violation)) => Some(violation),
        Err(_) => Some(Violation::new(
            "assertion",
            PANIC.with_borrow_mut(std::mem::take),
        )),
    };
    Report {
        seed,
        trace_hash: world.ctx.trace.hash(),
        events: world.ctx.trace.events(),
        seen: world.ctx.seen,
        reached: world.ctx.checks.reached,
        violation,
    }
}

/// Runs the worlds of `seeds` on `threads` threads and passes each report to `done`, in no
/// particular order. After `done` has returned false, no further world starts; those in progress
/// are finished and reported.
pub fn run_seeds(
    seeds: impl Iterator<Item = u64> + Send,
    options: &Options,
    threads: usize,
    done: impl FnMut(Report) -> bool + Send,
) {
    let seeds = Mutex::new(seeds);
    let keep_going = AtomicBool::new(true);
    let done = Mutex::new(done);
    let work = || {
        while keep_going.load(Ordering::Relaxed) {
            let Some(seed) = seeds.lock().unwrap_or_else(PoisonError::into_inner).next() else {
                return;
            };
            let report = run_seed(seed, options);
            let mut done = done.lock().unwrap_or_else(PoisonError::into_inner);
            if !done(report) {
                keep_going.store(false, Ordering::Relaxed);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..threads {
            scope.spawn(work);
        }
        work();
    });
}

thread_local! {
    /// The message of the last panic on this thread.
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
    /// Whether this thread runs a world.
    static IN_WORLD: RefCell<bool> = const { RefCell::new(false) };
}

/// Keeps the message of a panic inside a world instead of printing it: a failed assertion of the
/// kernel is a finding.
fn catch_quietly() {
    static HOOK: Once = Once::new();
    IN_WORLD.set(true);
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if IN_WORLD.with_borrow(|in_world| *in_world) {
                PANIC.set(info.to_string().replace('\n', " "));
            } else {
                before(info);
            }
        }));
    });
}
