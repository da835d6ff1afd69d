//! The streams of clients, and the sessions and identities that they have.

pub(super) mod admission;
pub(super) mod attach;
pub(super) mod heartbeats;
pub(super) mod shared;
pub(super) mod streams;
