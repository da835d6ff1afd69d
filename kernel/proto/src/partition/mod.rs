//! Partition maps, which record the member that owns each partition of a group.
//!
//! A group can have one map. A partition is a range of key hashes, or a name. It has replicas on
//! members, and one of them owns it. Ownership is a record `{member, incarnation, token}`, which is
//! valid only while that member is alive in that incarnation. The token is the zxid of the
//! promotion, with which the owner guards its writes (rule R33).
//!
//! A move is identified by the zxid that began it. It first *prepares* new replicas, then *revokes*
//! the partition from its owner, and ends with a promotion. Once the revoke has begun, the old
//! token cannot become valid again (rule R36). A move without a target *drops* the partition: it
//! ends with the partition's removal (rule R59).

mod awaited;
mod config;
mod data;
mod ensure;
mod loads;
mod notes;
mod operation;
mod ranges;
mod record;
mod update;

use crate::codec::{Compact, DecodeError, Input};
use crate::group::GROUPS;

pub use self::awaited::{Awaited, WaitEnd};
pub use self::config::{
    Layout, MapConfig, PartitionKey, PartitionSpec, PolicyConfig, WEIGHT_MAX, key_hash,
};
pub use self::data::{
    ChooseReplica, DeclareMap, MapData, WithdrawFollowers, Withdrawal, Withdrawals, Withdrawn,
};
pub use self::ensure::{EnsureMap, Ensured, MapSettings};
pub use self::loads::{KeyLoad, LoadsPage, LoadsQuery, RangeLoad};
pub use self::notes::{Declined, OnLoss, Waiting, declined_path, on_loss_path, waiting_path};
pub use self::operation::{MapOperation, PartitionChange, PartitionLoad, PartitionReport};
pub use self::ranges::{
    HotKey, KeySample, Merging, Origin, RangeLimits, RangeSamples, SAMPLED_RANGES_MAX, SAMPLES_MAX,
    SPLIT_POINTS_MAX, abandoned_merges_path, hot_keys_path, merging_path, origins_path,
    range_limits_path,
};
pub use self::record::{
    Assignment, Breaker, Bucket, HiddenMap, MapLedger, MapRecord, Move, MovePhase, MoveReason,
    Owner, PartitionRecord, Permit, Replica, ReplicaState, Vacancy,
};
pub use self::update::{
    FullBody, MapDetail, MapUpdate, Removals, RoutedMember, RoutedPartition, RoutingBody,
};

/// The id of a partition within its map, from 0. New partitions get new ids, and none is reused.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    serde::Serialize,
    serde::Deserialize,
)]
#[serde(transparent)]
pub struct PartitionId(pub u32);

impl Compact for PartitionId {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        u32::decode(input).map(Self)
    }
}

impl Compact for MemberIndex {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        u32::decode(input).map(Self)
    }
}

impl core::fmt::Display for PartitionId {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        core::fmt::Display::fmt(&self.0, f)
    }
}

/// The number of a member in a map: its index in [`MapRecord::members`]. All incarnations of a
/// member have the same number.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    serde::Serialize,
    serde::Deserialize,
)]
#[serde(transparent)]
pub struct MemberIndex(pub u32);

/// Returns the path for guards of an owner. Such a guard holds only while the owner's promotion is
/// the latest one, and the owner is alive in the promoted incarnation (rules R13, R33). There is
/// never a node at this path.
#[must_use]
pub fn owner_path(group: &str, partition: PartitionId) -> String {
    format!("{GROUPS}/{group}/owners/{partition}")
}

/// Returns the group and the partition that an owner's path refers to.
#[must_use]
pub fn partition_of_owner_path(path: &str) -> Option<(&str, PartitionId)> {
    let below = path.strip_prefix(GROUPS)?.strip_prefix('/')?;
    let (group, rest) = below.split_once('/')?;
    let partition = rest.strip_prefix("owners/")?;
    let number = partition.parse().ok()?;
    let id = PartitionId(number);
    (number.to_string() == partition).then_some((group, id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LogTime, Zxid};

    #[test]
    fn ranges_cover_every_hash_once() {
        for count in [1, 2, 3, 7, 96, 1000] {
            let keys = Layout::Ranges(count).keys();
            let mut next = 0_u128;
            for key in &keys {
                let PartitionKey::Range { first, last } = key else {
                    panic!("{key:?}");
                };
                assert_eq!(u128::from(*first), next);
                assert!(first <= last);
                next = u128::from(*last) + 1;
            }
            assert_eq!((keys.len(), next), (count as usize, 1 << 64));
        }
    }

    #[test]
    fn an_owners_path_names_group_and_partition() {
        let path = owner_path("shards", PartitionId(17));
        let named = partition_of_owner_path(&path);
        assert_eq!(named, Some(("shards", PartitionId(17))));
        for other in [
            "/folkmoot/groups/g/owners/x",
            "/folkmoot/groups/g/owners/01",
            "/a",
        ] {
            assert_eq!(partition_of_owner_path(other), None, "{other}");
        }
    }

    /// Records without a label are as they were before labels existed, and each record has one
    /// encoding.
    #[test]
    fn only_a_label_changes_the_encoding_of_settings() {
        let spec = |frozen, label: &str| PartitionSpec {
            frozen,
            label: label.to_owned(),
            ..PartitionSpec::default()
        };
        for (spec, bytes) in [
            (spec(false, ""), [1, 1, 1, 0, 0, 0].as_slice()),
            (spec(true, ""), &[1, 1, 1, 0, 0, 1]),
            (spec(false, "eu"), &[1, 1, 1, 0, 0, 2, 2, b'e', b'u']),
            (spec(true, "eu"), &[1, 1, 1, 0, 0, 3, 2, b'e', b'u']),
        ] {
            assert_eq!(spec.to_compact(), bytes);
            assert_eq!(PartitionSpec::from_compact(bytes), Ok(spec));
        }
        for invalid in [[1, 1, 1, 0, 0, 2, 0].as_slice(), &[1, 1, 1, 0, 0, 4]] {
            assert!(PartitionSpec::from_compact(invalid).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn configurations_and_layouts_are_checked() {
        assert_eq!(MapConfig::default().validate(), Ok(()));
        let config = MapConfig::default();
        let bad = [
            MapConfig {
                replicas: 0,
                ..config.clone()
            },
            MapConfig {
                replicas: 100,
                ..config.clone()
            },
            MapConfig {
                approval_percent: 101,
                ..config.clone()
            },
            MapConfig {
                moves_in_flight_max: 0,
                ..config
            },
        ];
        for config in bad {
            assert!(config.validate().is_err(), "{config:?}");
        }
        let twice = Layout::Names(vec!["a".to_owned(), "a".to_owned()]);
        for layout in [Layout::Ranges(0), Layout::Ranges(u32::MAX), twice] {
            assert!(layout.validate().is_err());
        }
        let change = PartitionChange {
            pin: Some(Some("a".to_owned())),
            allowed: Some(vec!["b".to_owned()]),
            ..PartitionChange::default()
        };
        assert!(change.validate().is_err());
        let heavy = PartitionChange {
            weights: Some(vec![u64::MAX]),
            ..PartitionChange::default()
        };
        assert!(heavy.validate().is_err());
    }

    #[test]
    fn a_changed_partition_takes_at_most_8_bytes_in_a_routers_update() {
        let body = |partitions: Vec<RoutedPartition>| {
            let body = RoutingBody {
                layout: Zxid(1 << 40),
                partitions,
                ..RoutingBody::default()
            };
            let mut bytes = Vec::new();
            body.encode(&mut bytes);
            bytes.len()
        };
        let changed = |partition: u32| RoutedPartition {
            partition: PartitionId(99_000 + partition),
            key: None,
            owner: Some(MemberIndex(999)),
            followers: Vec::new(),
        };
        let (none, some) = (body(Vec::new()), body((0..100).map(changed).collect()));
        assert!(none <= 32, "{none}");
        assert!(some <= none + 8 * 100, "{some}");
    }

    /// A large map logs a promotion for each partition, so these sizes must not grow unnoticed.
    #[test]
    fn a_promotion_takes_few_bytes_in_the_log() {
        let zxid = Zxid(1 << 30);
        let member =
            |number: u32| Replica::new(MemberIndex(900 + number), zxid, ReplicaState::Ready);
        let promoted = |replicas: u32| {
            let effect = crate::effect::Effect::Assign {
                map: crate::MapId(1000),
                partition: PartitionId(99_000),
                assignment: Box::new(Assignment {
                    owner: Some(Owner {
                        member: MemberIndex(900),
                        incarnation: zxid,
                        token: zxid,
                    }),
                    replicas: (0..replicas).map(member).collect(),
                    movement: None,
                    since: LogTime(1 << 35),
                    why: MoveReason::Balance,
                    vacancy: None,
                }),
            };
            effect.to_compact().len()
        };
        let sizes = (promoted(1), promoted(3));
        assert_eq!(sizes, (36, 52));
    }
}
