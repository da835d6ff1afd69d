//! The standard recipes, and the grants that they share with those of users.

pub(crate) mod barrier;
pub(crate) mod counter;
pub(crate) mod election;
pub(crate) mod grant;
pub(crate) mod latch;
pub(crate) mod lock;
pub(crate) mod queue;
pub(crate) mod rate_limit;
pub(crate) mod semaphore;
