//! Reads of the loads that the leader keeps in memory.

use super::PartitionId;

/// A request for one page of a map's loads.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct LoadsQuery {
    pub group: String,
    /// The lowest id on the page.
    pub from: PartitionId,
}

/// The known loads of some partitions, in the order of their ids.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub struct LoadsPage {
    pub loads: Vec<RangeLoad>,
    /// The beginning of the next page, if there is one.
    pub next: Option<PartitionId>,
}

/// The load of a partition: reported by an owner, or inherited from the ranges that it has replaced.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    serde::Serialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub struct RangeLoad {
    pub partition: PartitionId,
    pub load: u64,
    /// The time since the report.
    pub age_ms: u64,
    /// The sampled key with the highest load, if the leader has samples of the range.
    pub hottest: Option<KeyLoad>,
}

/// The part of a range's load that one key causes.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    serde::Serialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
pub struct KeyLoad {
    pub hash: u64,
    pub load: u64,
}
