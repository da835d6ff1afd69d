//! The sessions of the cluster: their opening, attachments, heartbeats and expiry.

pub(super) mod attachments;
pub(super) mod expiry;
pub(super) mod rate_limiter;
pub(super) mod touches;
