//! The nodes in which the leader notes what a map's records have no place for. Each contains JSON, and
//! exists only while that is neither empty nor the default.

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

/// Returns the path of a map's [`OnLoss`].
#[must_use]
pub fn on_loss_path(group: &str) -> String {
    format!("{}/on-loss", group_path(group))
}

/// The behaviour of a map when the member with a partition's newest data has not returned in time.
#[derive(
    Clone,
    Copy,
    Default,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum OnLoss {
    /// An outdated replica becomes the owner, or else an empty one.
    #[default]
    Continue,
    /// The partition has no owner until that member returns, or an operator accepts the loss.
    Wait,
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
    /// `recovery`, `repair`, `catch-up`, `drain` or `balance`; empty for `unplaced`.
    pub class: String,
    /// `max-moves`, `max-moves-per-member`, `budget`, `residence`, `permit`, `room`, `room-cycle`,
    /// `slow-copies` or `unplaced`.
    pub reason: String,
    /// A member that has reached its limit, the members of a cycle, or the policy's words.
    pub detail: String,
    pub partitions: u64,
}
