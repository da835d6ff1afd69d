//! The work that the leader does by itself.

pub(super) mod due;
pub(super) mod hidden_maps;
pub(super) mod node_expiry;
pub(super) mod policy_requests;
pub(super) mod session_cleanup;
