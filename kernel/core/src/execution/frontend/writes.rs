//! Requests on their way to the leader, and their results.

pub(super) mod announcements;
pub(super) mod forward;
pub(super) mod refusals;
