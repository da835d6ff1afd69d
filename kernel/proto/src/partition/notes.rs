//! The nodes in which the leader notes what a map's records have no place for. Each is a list in JSON, and
//! exists only while that has entries.

use serde::{Deserialize, Serialize};

use super::PartitionId;
use crate::LogTime;
use crate::group::group_path;

/// Returns the path of a group's list of [`Declined`].
#[must_use]
pub fn declined_path(group: &str) -> String {
    format!("{}/declined", group_path(group))
}

/// Returns the path of a group's list of [`Waiting`].
#[must_use]
pub fn waiting_path(group: &str) -> String {
    format!("{}/waiting", group_path(group))
}

/// A partition that a member does not get for a while.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declined {
    pub member: String,
    pub partition: PartitionId,
    /// Whether the member has failed at it. Otherwise, it has given it back.
    pub failed: bool,
    pub until: LogTime,
}

/// Partitions whose planned moves have not begun for the same reason, or that have no plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// `recovery`, `repair`, `drain` or `balance`; empty for `unplaced`.
    pub class: String,
    /// `max-moves`, `max-moves-per-member`, `budget`, `residence` or `unplaced`.
    pub reason: String,
    /// A member that has reached its limit, or the policy's words.
    pub detail: String,
    pub partitions: u64,
}
