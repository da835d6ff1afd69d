//! The amount of work that one call does for its queues.

use super::FairQueue;
use crate::context::Context;

/// The number of entries and queues that one call examines before it leaves the rest to a timer.
/// With up to 18 host calls each, they stay below the 1,000 that a call can make.
pub(super) const STEPS_MAX: u32 = 50;
/// The size of a reply that counts as another step, so that large replies do not use up the fuel or
/// the transaction.
const STEP_BYTES: usize = 1024;

/// The number of entries that a call can still examine.
#[derive(Debug)]
pub(super) struct Steps(u32);

impl Default for Steps {
    fn default() -> Self {
        Self(STEPS_MAX)
    }
}

impl Steps {
    /// Takes a step, or returns false. The first one is always taken, so that each call makes progress.
    pub(super) fn take<Q: FairQueue + ?Sized>(&mut self, queue: &Q, cx: &Context) -> bool {
        if self.0 == 0 || (self.0 < STEPS_MAX && queue.should_pause(cx)) {
            return false;
        }
        self.0 -= 1;
        true
    }

    /// Counts the bytes of a reply.
    pub(super) fn spend(&mut self, bytes: usize) {
        let steps = u32::try_from(bytes / STEP_BYTES).unwrap_or(u32::MAX);
        self.0 = self.0.saturating_sub(steps);
    }
}
