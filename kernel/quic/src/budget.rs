//! The work after which a handle makes its task yield, because a stage interrupts no task.

use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};

/// The budget, in bytes that are copied.
pub(crate) const BYTES: usize = 256 << 10;
/// The cost of a read or a write, beyond its bytes.
const CALL: usize = BYTES / 128;
/// The cost of a new stream or connection.
const OPENING: usize = BYTES / 16;

/// The cost of the calls since the task last yielded. A race only moves the next yield.
#[derive(Debug, Default)]
pub(crate) struct Budget(AtomicUsize);

impl Budget {
    /// Pays for a call, or yields if nothing is left.
    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        if self.0.load(Relaxed) >= BYTES {
            self.refill();
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.spend(CALL);
        Poll::Ready(())
    }

    pub(crate) async fn pay_for_opening(&self) {
        poll_fn(|cx| self.poll(cx)).await;
        self.spend(OPENING);
    }

    pub(crate) fn spend(&self, bytes: usize) {
        self.0.store(self.0.load(Relaxed) + bytes, Relaxed);
    }

    pub(crate) fn refill(&self) {
        self.0.store(0, Relaxed);
    }
}
