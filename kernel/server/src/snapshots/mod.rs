//! Copies of the whole state: checkpoints on this server's disk, and snapshots on streams.

pub(crate) mod checkpoint;
pub(crate) mod incoming;
pub(crate) mod transfer;
