//! The moves of a plan: when each may begin, and the transactions that carry them out.

pub(super) mod capacity;
pub(super) mod outcomes;
pub(super) mod run;
pub(super) mod slots;
pub(super) mod stalls;
pub(super) mod targets;
pub(super) mod urgency;
