//! Splits and merges of ranges, since feature level 3.
//!
//! The records of a map are released types without room for more, so the leader keeps the rest in nodes
//! of the group, as JSON.

use serde::{Deserialize, Serialize};

use super::PartitionId;
use crate::Zxid;
use crate::group::group_path;

/// The maximum number of samples of one range.
pub const SAMPLES_MAX: usize = 64;
/// The maximum number of ranges in one report of samples. An owner sends those of its hottest ranges.
pub const SAMPLED_RANGES_MAX: usize = 32;
/// The maximum number of points of one split.
pub const SPLIT_POINTS_MAX: usize = 15;

/// Returns the path of a map's [`RangeLimits`].
#[must_use]
pub fn range_limits_path(group: &str) -> String {
    format!("{}/range-limits", group_path(group))
}

/// Returns the parent of the nodes with an [`Origin`], each named by the id of its range.
#[must_use]
pub fn origins_path(group: &str) -> String {
    format!("{}/origins", group_path(group))
}

/// Returns the path of a group's list of [`Merging`].
#[must_use]
pub fn merging_path(group: &str) -> String {
    format!("{}/merging", group_path(group))
}

/// Returns the path of a group's last abandoned merges: pairs of a [`Merging`] and the cause, oldest first.
#[must_use]
pub fn abandoned_merges_path(group: &str) -> String {
    format!("{}/abandoned-merges", group_path(group))
}

/// Returns the path of a group's list of [`HotKey`].
#[must_use]
pub fn hot_keys_path(group: &str) -> String {
    format!("{}/hot-keys", group_path(group))
}

/// The numbers of partitions between which a policy can split and merge. Without them, it cannot.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub struct RangeLimits {
    pub min: u32,
    pub max: u32,
}

/// The split or merge that has created a range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// One range for a split, and two for a merge.
    pub from: Vec<PartitionId>,
    /// The policy's words, or `None` for an operator's request.
    pub reason: Option<String>,
}

/// A merge that waits until two neighbours have the same ready replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merging {
    /// The range that moves.
    pub partition: PartitionId,
    /// The range whose replicas stay.
    pub into: PartitionId,
    /// As in [`Origin`].
    pub reason: Option<String>,
}

/// A key whose load the policy finds too high for any member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HotKey {
    pub hash: u64,
    pub load: u64,
    pub reason: String,
}

/// The places of the load within a range. Like a load, this is a hint from the current owner.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct RangeSamples {
    pub partition: PartitionId,
    pub token: Zxid,
    /// At most [`SAMPLES_MAX`], in ascending order of their hashes.
    pub samples: Vec<KeySample>,
}

impl RangeSamples {
    /// Returns whether a report keeps the limits, and has its samples in order.
    #[must_use]
    pub fn are_valid(ranges: &[Self]) -> bool {
        let is_valid = |it: &Self| {
            it.samples.len() <= SAMPLES_MAX && it.samples.is_sorted_by(|a, b| a.hash < b.hash)
        };
        ranges.len() <= SAMPLED_RANGES_MAX && ranges.iter().all(is_valid)
    }
}

/// A step in the distribution of a range's load. Weights count relative to their sum in the range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct KeySample {
    pub hash: u64,
    /// The weight of this hash alone.
    pub weight: u32,
    /// The weight of all hashes between the previous sample and this one.
    pub before: u32,
}
