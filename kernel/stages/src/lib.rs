//! Stages, and the threads that carry requests through them.
//!
//! A *stage* is a queue of tasks, such as those of consensus or of the log. No thread belongs to a stage.
//! All idle threads wait in one `epoll`, and the one that receives a packet runs the stage of its socket.
//! If that wakes another stage, the same thread continues there. A lone request thus wakes no second
//! thread on its way to the disk and back.
//!
//! A thread never waits for a stage that others occupy: it leaves the task to them. Under load, each stage
//! therefore keeps its thread, as in a pipeline.
//!
//! Two rules keep a slow stage from delaying the others (rule R7):
//!
//! - The pool has one thread more than the stages can occupy, so packets and timers always find one.
//! - A thread calls another one for the stages that it has woken, before it runs a task that may block.
//!   It does the same when brief tasks have kept it for 200 µs.

mod pool;
mod preemption;
mod readiness;
mod scheduler;
mod stage;
mod timers;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use pool::{Pool, hand_off};
pub use readiness::{Readiness, Ready};
pub use scheduler::Kind;
pub use stage::{OwnedStage, Stage, yield_now};
pub use timers::Timer;

/// No task runs under a lock of this crate, so a panic leaves nothing half done.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
