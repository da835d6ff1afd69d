//! The calls and events of mounted recipes, and their limits.

pub(super) mod calls;
pub(super) mod events;
pub(super) mod examinations;
pub(super) mod handler_writes;
pub(super) mod health;
pub(super) mod usage;
