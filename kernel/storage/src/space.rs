//! The state of a server's disk space.

use std::sync::atomic::{AtomicBool, Ordering};

use folkmoot_replication::log::Log;

/// The state of the disk space, shared by the log stage, the checkpoint thread and the network
/// stage.
#[derive(Debug, Default)]
pub struct LogSpace {
    is_unreserved: AtomicBool,
    is_wanted: AtomicBool,
    is_short: AtomicBool,
    needs_reserve: AtomicBool,
}

impl LogSpace {
    /// Returns whether there is room for client writes: space for a checkpoint is reserved, and the
    /// log has its next segment or more than a quarter of the current one.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.is_reserved() && !self.is_short.load(Ordering::Relaxed)
    }

    /// Returns whether the log is waiting for disk space, which a checkpoint can free.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.is_wanted.load(Ordering::Relaxed)
    }

    /// Returns whether the log can continue only in the space that is reserved for checkpoints.
    #[must_use]
    pub fn needs_reserve(&self) -> bool {
        self.needs_reserve.load(Ordering::Relaxed)
    }

    /// Sets whether space for a checkpoint is reserved. While it is not, the log removes every
    /// segment that a checkpoint covers, to free space for the next checkpoint.
    pub fn set_reserved(&self, is_reserved: bool) {
        self.is_unreserved.store(!is_reserved, Ordering::Relaxed);
    }

    pub(crate) fn is_reserved(&self) -> bool {
        !self.is_unreserved.load(Ordering::Relaxed)
    }

    pub(crate) fn set_log(&self, log: &Log) {
        self.is_wanted.store(log.lacks_space(), Ordering::Relaxed);
        self.is_short.store(log.is_short(), Ordering::Relaxed);
        self.needs_reserve
            .store(log.needs_reserve(), Ordering::Relaxed);
    }
}
