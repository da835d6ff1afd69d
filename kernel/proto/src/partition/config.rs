//! The configuration of maps and of their partitions.

use super::MemberIndex;
use crate::codec::{Compact, DecodeError, Input};
use crate::group::check_name;
use crate::limits::{
    MAP_DELAY_MS_MAX, MAP_PARTITIONS_MAX, MAP_REPLICAS_MAX, MOVES_IN_FLIGHT_MAX,
    POLICY_CONFIG_BYTES_MAX, PREPARE_MS_MIN,
};
use crate::{Digest, InvalidValue};

/// A policy and its configuration.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    serde::Serialize,
    serde::Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(deny_unknown_fields)]
pub struct PolicyConfig {
    /// The digest of an installed component.
    pub digest: Digest,
    /// The argument of the policy's `configure`, JSON by convention; empty for its defaults.
    #[serde(default)]
    pub configuration: String,
}

/// The configuration of a map. Durations are in milliseconds on the log clock.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    serde::Serialize,
    serde::Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(default, deny_unknown_fields)]
pub struct MapConfig {
    /// The number of replicas of each partition, including the owner.
    pub replicas: u32,
    /// The rebalancer. If there is none, the kernel assigns partitions without an owner to the
    /// members with the fewest partitions, and does not balance.
    pub policy: Option<PolicyConfig>,
    /// Whether members report when a new replica is ready, and only ready replicas are promoted
    /// (rule R40). Otherwise a replica counts as ready immediately.
    pub readiness: bool,
    /// The time for which the partitions of an absent member wait for its return, unless the member
    /// has announced another one (rule R38).
    pub offline_delay_ms: u64,
    /// The time within which a new replica must be ready; otherwise the move is abandoned.
    pub prepare_timeout_ms: u64,
    /// The time within which an owner must release a partition. After that, the cluster takes the
    /// partition by force once the owner's lease has expired (rule R35).
    pub revoke_timeout_ms: u64,
    /// The time for which a partition stays with its owner before it can be moved for balance.
    #[serde(alias = "residence_ms")]
    pub min_residence_ms: u64,
    /// The maximum number of moves in progress in the map.
    pub moves_in_flight_max: u32,
    /// The maximum number of moves in progress to or from one member.
    pub member_moves_in_flight_max: u32,
    /// The maximum number of moves for balance that begin per minute.
    pub balance_per_minute: u32,
    /// The maximum number of moves per minute that give an owner to partitions without one.
    pub recovery_per_minute: u32,
    /// The first plan of a new policy needs approval if it moves more than this percentage of the
    /// partitions.
    pub approval_percent: u32,
}

impl Default for MapConfig {
    fn default() -> Self {
        Self {
            replicas: 1,
            policy: None,
            readiness: true,
            offline_delay_ms: 30_000,
            prepare_timeout_ms: 60_000,
            revoke_timeout_ms: 10_000,
            min_residence_ms: 0,
            moves_in_flight_max: 256,
            member_moves_in_flight_max: 32,
            balance_per_minute: 1_000,
            recovery_per_minute: 100_000,
            approval_percent: 30,
        }
    }
}

impl PolicyConfig {
    /// Returns the choice that stands for the kernel's own plan. No component is empty.
    #[doc(hidden)]
    #[must_use]
    pub fn kernel() -> Self {
        Self {
            digest: Digest::sha256(&[]),
            configuration: String::new(),
        }
    }
}

impl MapConfig {
    /// Checks the limits.
    ///
    /// # Errors
    ///
    /// A value is out of bounds.
    pub fn validate(&self) -> Result<(), InvalidValue> {
        let within = |what: &'static str, value: u64, min: u64, max: u64| match value {
            _ if (min..=max).contains(&value) => Ok(()),
            _ => Err(InvalidValue::OutOfRange {
                what,
                value,
                min,
                max,
            }),
        };
        let day = MAP_DELAY_MS_MAX;
        let moves = u64::from(MOVES_IN_FLIGHT_MAX);
        let rate = 1_000_000;
        within("replicas", self.replicas.into(), 1, MAP_REPLICAS_MAX as u64)?;
        within("offline_delay_ms", self.offline_delay_ms, 0, day)?;
        within(
            "prepare_timeout_ms",
            self.prepare_timeout_ms,
            PREPARE_MS_MIN,
            day,
        )?;
        within("revoke_timeout_ms", self.revoke_timeout_ms, 0, day)?;
        within("min_residence_ms", self.min_residence_ms, 0, day)?;
        let in_flight = u64::from(self.moves_in_flight_max);
        within("moves_in_flight_max", in_flight, 1, moves)?;
        let of_member = u64::from(self.member_moves_in_flight_max);
        within("member_moves_in_flight_max", of_member, 1, moves)?;
        let balance = u64::from(self.balance_per_minute);
        within("balance_per_minute", balance, 0, rate)?;
        let recovery = u64::from(self.recovery_per_minute);
        within("recovery_per_minute", recovery, 1, rate)?;
        let percent = u64::from(self.approval_percent);
        within("approval_percent", percent, 0, 100)?;
        let configuration = self.policy.as_ref().map_or(0, |it| it.configuration.len());
        within(
            "the size of a policy's configuration in bytes",
            configuration as u64,
            0,
            POLICY_CONFIG_BYTES_MAX as u64,
        )
    }
}

/// The partitions of a new map.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    serde::Serialize,
    serde::Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum Layout {
    /// This number of equal ranges of the 64-bit key hash.
    Ranges(u32),
    /// One partition for each name.
    Names(Vec<String>),
}

impl Layout {
    /// Returns the number of partitions.
    #[must_use]
    pub fn count(&self) -> usize {
        match self {
            Self::Ranges(count) => *count as usize,
            Self::Names(names) => names.len(),
        }
    }

    /// Checks the limits, and that no name occurs twice.
    ///
    /// # Errors
    ///
    /// The layout is invalid.
    pub fn validate(&self) -> Result<(), InvalidValue> {
        let count = self.count();
        if !(1..=MAP_PARTITIONS_MAX).contains(&count) {
            return Err(InvalidValue::PartitionCount { count });
        }
        let Self::Names(names) = self else {
            return Ok(());
        };
        names
            .iter()
            .try_for_each(|name| check_name("partition", name))?;
        // Hashes sort several times faster than names, and other writes wait meanwhile.
        let mut sorted = Vec::from_iter(names.iter().map(|name| (key_hash(name.as_bytes()), name)));
        sorted.sort_unstable();
        match sorted.chunk_by(PartialEq::eq).find_map(|same| same.get(1)) {
            Some(&(_, name)) => Err(InvalidValue::DuplicatePartition { name: name.clone() }),
            None => Ok(()),
        }
    }

    /// Returns the bytes of all names.
    #[must_use]
    pub fn name_bytes(&self) -> usize {
        match self {
            Self::Ranges(_) => 0,
            Self::Names(names) => names.iter().map(String::len).sum(),
        }
    }

    /// Returns the keys of the partitions, in the order of their ids.
    #[must_use]
    pub fn keys(&self) -> Vec<PartitionKey> {
        self.keys_from(0, usize::MAX)
    }

    /// Returns up to `most` of these keys, from the id `first` on.
    #[must_use]
    pub fn keys_from(&self, first: usize, most: usize) -> Vec<PartitionKey> {
        match self {
            Self::Names(names) => names
                .iter()
                .skip(first)
                .take(most)
                .cloned()
                .map(PartitionKey::Name)
                .collect(),
            Self::Ranges(count) => {
                let count = u128::from(*count);
                // The first hash of a range; 2^64 for the range after the last one.
                let begin = |place: u128| (place << 64) / count;
                let range = |place: u128| PartitionKey::Range {
                    first: u64::try_from(begin(place)).unwrap_or(u64::MAX),
                    last: u64::try_from(begin(place + 1) - 1).unwrap_or(u64::MAX),
                };
                (first as u128..count).take(most).map(range).collect()
            }
        }
    }
}

/// The keys that a partition contains.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    serde::Serialize,
    serde::Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum PartitionKey {
    /// The keys with a hash in `first..=last`.
    Range { first: u64, last: u64 },
    /// A name, to which the application gives a meaning.
    Name(String),
}

/// Returns the hash that assigns a key to a range: xxh3 with 64 bits and seed 0. It must never
/// change.
#[must_use]
pub fn key_hash(key: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(key)
}

/// The maximum weight, and the maximum cost of a move. The sum of a million such values fits into
/// 63 bits.
pub const WEIGHT_MAX: u64 = 1 << 42;

/// The operator's settings for a partition.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct PartitionSpec {
    /// The weight of each replica, in up to 4 dimensions.
    pub weights: Vec<u64>,
    /// The cost of moving a replica, in a unit that the application defines.
    pub move_cost: u64,
    /// The only member that may own the partition.
    pub pin: Option<MemberIndex>,
    /// The only members that may have the partition, in ascending order; empty for all.
    pub allowed: Vec<MemberIndex>,
    /// Whether the policy must not move the partition.
    pub frozen: bool,
    /// A text to which the application gives a meaning, such as a tenant; empty for none.
    pub label: String,
}

impl Default for PartitionSpec {
    fn default() -> Self {
        Self {
            weights: vec![1],
            move_cost: 1,
            pin: None,
            allowed: Vec::new(),
            frozen: false,
            label: String::new(),
        }
    }
}

/// The bits of the byte in which [`PartitionSpec::frozen`] is encoded.
const FROZEN: u8 = 1;
const LABELLED: u8 = 2;

/// The fields in their order. The label follows only if there is one, so that the records of other
/// partitions are the same as before labels existed.
impl Compact for PartitionSpec {
    fn encode(&self, out: &mut Vec<u8>) {
        self.weights.encode(out);
        self.move_cost.encode(out);
        self.pin.encode(out);
        self.allowed.encode(out);
        let is_labelled = !self.label.is_empty();
        out.push(u8::from(self.frozen) * FROZEN + u8::from(is_labelled) * LABELLED);
        if is_labelled {
            self.label.encode(out);
        }
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let weights = Compact::decode(input)?;
        let move_cost = Compact::decode(input)?;
        let pin = Compact::decode(input)?;
        let allowed = Compact::decode(input)?;
        let flags = input.byte()?;
        if flags > FROZEN + LABELLED {
            return Err(DecodeError::BadNumber);
        }
        let is_labelled = flags & LABELLED != 0;
        let label = match is_labelled {
            true => String::decode(input)?,
            false => String::new(),
        };
        if is_labelled && label.is_empty() {
            return Err(DecodeError::Contradiction { what: "a label" });
        }
        Ok(Self {
            weights,
            move_cost,
            pin,
            allowed,
            frozen: flags & FROZEN != 0,
            label,
        })
    }
}

crate::compact_struct!(MapConfig {
    replicas,
    policy,
    readiness,
    offline_delay_ms,
    prepare_timeout_ms,
    revoke_timeout_ms,
    min_residence_ms,
    moves_in_flight_max,
    member_moves_in_flight_max,
    balance_per_minute,
    recovery_per_minute,
    approval_percent,
});

crate::compact_struct!(PolicyConfig {
    digest,
    configuration
});

crate::compact_enum!(Layout {
    1 = Ranges(count),
    2 = Names(names),
});

crate::compact_enum!(PartitionKey {
    1 = Range { first, last },
    2 = Name(name),
});
