//! The size of the log after the last checkpoint.

use std::sync::atomic::{AtomicU64, Ordering};

/// Bytes of the log that no checkpoint covers. The next start must read them, and their segments
/// cannot be recycled. Bytes are counted as on disk, where a small write uses a whole block. The
/// log stage increases the value, and the checkpoint thread reduces it.
#[derive(Debug)]
pub struct LogGrowth(AtomicU64);

impl LogGrowth {
    /// Starts with the bytes that were found at the start.
    #[must_use]
    pub const fn new(bytes: u64) -> Self {
        Self(AtomicU64::new(bytes))
    }

    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Adds bytes that were written to the log.
    pub(crate) fn add(&self, bytes: u64) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Subtracts bytes that a checkpoint now covers.
    pub fn cover(&self, bytes: u64) {
        self.0.fetch_sub(bytes, Ordering::Relaxed);
    }
}
