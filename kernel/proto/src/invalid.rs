//! The error of the checks that clients and servers make on groups and partition maps.

use crate::limits::{
    GROUP_NAME_BYTES_MAX, MAP_PARTITIONS_MAX, MEMBER_CAPACITIES_MAX, MEMBER_META_BYTES_MAX,
    MEMBER_META_MAX, MEMBER_TEXT_BYTES_MAX, RETENTION_MS_MAX,
};
use crate::partition::WEIGHT_MAX;

/// The reason why a name or a setting of a group, a member, a map or a partition is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidValue {
    #[error(
        "invalid {what} name {name:?}: use 1 to {GROUP_NAME_BYTES_MAX} letters, digits, '-', '_', \
         '.' and ':'"
    )]
    Name {
        /// The kind of name, such as `group`.
        what: &'static str,
        /// The name, cut at the limit.
        name: String,
    },
    #[error("{what} can have at most {MEMBER_TEXT_BYTES_MAX} bytes")]
    TextTooLong { what: &'static str, bytes: usize },
    #[error("{what} must not contain control characters")]
    ControlCharacter { what: &'static str },
    #[error(
        "retention_ms can be at most {RETENTION_MS_MAX}, not {millis}: choose a shorter time, or \
         keep members forever"
    )]
    RetentionTooLong { millis: u64 },
    #[error("invalid zone {zone:?}: use a name, or names separated by '/', such as zone/rack")]
    Zone { zone: String },
    #[error("a member can have at most {MEMBER_CAPACITIES_MAX} capacities")]
    TooManyCapacities { count: usize },
    #[error("a capacity must be at least 1")]
    ZeroCapacity,
    #[error("a member can have at most {MEMBER_META_MAX} entries of metadata")]
    TooManyMetadataEntries { count: usize },
    #[error("the metadata of a member can have at most {MEMBER_META_BYTES_MAX} bytes, not {bytes}")]
    MetadataTooLarge { bytes: usize },
    #[error("{what} must be between {min} and {max}, not {value}")]
    OutOfRange {
        /// The setting of a map.
        what: &'static str,
        value: u64,
        min: u64,
        max: u64,
    },
    #[error("a map can have 1 to {MAP_PARTITIONS_MAX} partitions, not {count}")]
    PartitionCount { count: usize },
    #[error("the partition {name} is named twice")]
    DuplicatePartition { name: String },
    #[error("a partition must have 1 to {MEMBER_CAPACITIES_MAX} weights")]
    WeightCount { count: usize },
    #[error("a weight can be at most {WEIGHT_MAX}")]
    WeightTooLarge { weight: u64 },
    #[error("the cost of a move can be at most {WEIGHT_MAX}")]
    MoveCostTooLarge { cost: u64 },
    #[error("a partition cannot be pinned to {pin}, which is not among its allowed members")]
    PinNotAllowed { pin: String },
}
