//! The ranges of a map in the order of their hashes, with their loads, splits and merges.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

#[cfg(feature = "_schemas")]
use folkmoot_client::schemas;
use folkmoot_client::{
    Merging, Origin, PartitionId, PartitionKey, PartitionMap, RangeLimits, ReadError,
};
use folkmoot_proto::partition::MemberIndex;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::maps::{FullMap, live_owner};

/// The time for which a document waits for loads. Only the leader has them, and it may be absent.
const LOADS_WITHIN: Duration = Duration::from_secs(2);

/// The hash of a key. Its text and its JSON are 16 hexadecimal digits, which JavaScript does not round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct KeyHash(pub u64);

#[derive(Debug, thiserror::Error)]
#[error("a hash has 16 hexadecimal digits, such as 4000000000000000")]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct InvalidHash;

impl FromStr for KeyHash {
    type Err = InvalidHash;

    fn from_str(text: &str) -> Result<Self, InvalidHash> {
        match u64::from_str_radix(text, 16) {
            Ok(hash) if text.len() == 16 && !text.starts_with('+') => Ok(Self(hash)),
            _ => Err(InvalidHash),
        }
    }
}

impl fmt::Display for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl Serialize for KeyHash {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> Deserialize<'de> for KeyHash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

/// Returns the hashes of a partition, unless it has a name.
pub fn hashes(key: &PartitionKey) -> Option<RangeInclusive<u64>> {
    match *key {
        PartitionKey::Range { first, last } => Some(first..=last),
        PartitionKey::Name(_) => None,
    }
}

/// Describes the split or merge that has created a range.
pub fn origin_text(origin: &Origin) -> String {
    let verb = if origin.from.len() == 1 {
        "split"
    } else {
        "merged"
    };
    let from = Vec::from_iter(origin.from.iter().map(PartitionId::to_string)).join(" and ");
    format!("{verb} from {from}{}", cause(origin.reason.as_deref()))
}

/// Describes a merge that waits.
pub fn merging_text(merge: &Merging) -> String {
    let cause = cause(merge.reason.as_deref());
    format!(
        "partition {} is being merged with {}{cause}",
        merge.partition, merge.into
    )
}

fn cause(reason: Option<&str>) -> String {
    match reason {
        None => " by an operator".to_owned(),
        Some("") => " by the policy".to_owned(),
        Some(reason) => format!(": {reason}"),
    }
}

/// The ranges within some hashes. A map of names has none.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Ranges {
    /// The numbers of partitions between which the policy can split and merge.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::ByHand"))]
    pub range_limits: Option<RangeLimits>,
    pub ranges: Vec<Span>,
    /// The merges that wait for their moves.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::ByHand"))]
    pub merging: Vec<Merging>,
    /// The keys that the policy finds too hot for any member.
    pub hot_keys: Vec<PlacedKey>,
}

/// A range, or several neighbours.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Span {
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::KeyHash"))]
    pub first: KeyHash,
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::KeyHash"))]
    pub last: KeyHash,
    /// Its part of all hashes, from 0 to 1.
    pub share: f64,
    /// The number of its ranges. The further fields describe the busiest one.
    pub count: usize,
    #[cfg_attr(feature = "_schemas", schemars(with = "u32"))]
    pub partition: PartitionId,
    pub owner: Option<String>,
    /// `None` without a report, or if the leader does not answer.
    #[cfg_attr(feature = "_schemas", schemars(with = "Option<schemas::Large>"))]
    pub load: Option<u64>,
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::ByHand"))]
    pub origin: Option<Origin>,
}

/// A key that is too hot for any member, and its range.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PlacedKey {
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::KeyHash"))]
    pub hash: KeyHash,
    #[cfg_attr(feature = "_schemas", schemars(with = "u32"))]
    pub partition: PartitionId,
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Large"))]
    pub load: u64,
    pub reason: String,
}

/// The facts about ranges that are not in the copy of a map.
#[derive(Default)]
pub struct RangeNotes {
    limits: Option<RangeLimits>,
    origins: BTreeMap<PartitionId, Origin>,
    merging: Vec<Merging>,
    hot_keys: Vec<folkmoot_client::HotKey>,
    loads: BTreeMap<PartitionId, u64>,
}

struct Range {
    first: u64,
    last: u64,
    id: PartitionId,
    owner: Option<MemberIndex>,
    load: Option<u64>,
}

impl RangeNotes {
    /// Reads the notes. They have no loads if the leader does not answer.
    pub async fn read(map: &PartitionMap) -> Result<Self, ReadError> {
        let (limits, origins) = (map.range_limits().await?, map.origins().await?);
        let (merging, hot_keys) = (map.merging().await?, map.hot_keys().await?);
        let loads = match tokio::time::timeout(LOADS_WITHIN, map.loads()).await {
            Ok(Ok(loads)) => loads.iter().map(|it| (it.partition, it.load)).collect(),
            _ => BTreeMap::new(),
        };
        Ok(Self {
            limits,
            origins,
            merging,
            hot_keys,
            loads,
        })
    }

    /// Divides the ranges that overlap `within` into at most `spans_max` spans.
    pub fn ranges(&self, full: &FullMap, within: RangeInclusive<u64>, spans_max: usize) -> Ranges {
        let mut all = Vec::from_iter(full.partitions.iter().filter_map(|(&id, record)| {
            let (first, last) = hashes(&record.key)?.into_inner();
            (first <= *within.end() && last >= *within.start()).then(|| Range {
                first,
                last,
                id,
                owner: live_owner(full, record),
                load: self.loads.get(&id).copied(),
            })
        }));
        all.sort_unstable_by_key(|range| range.first);
        let hot_keys = self.hot_keys.iter().filter_map(|key| {
            let range = all.get(all.partition_point(|range| range.last < key.hash))?;
            (range.first <= key.hash).then(|| PlacedKey {
                hash: KeyHash(key.hash),
                partition: range.id,
                // The report is renewed only after a large change.
                load: range
                    .load
                    .filter(|_| range.first == range.last)
                    .unwrap_or(key.load),
                reason: key.reason.clone(),
            })
        });
        let ids = BTreeSet::from_iter(all.iter().map(|range| range.id));
        let is_within = |it: &&Merging| ids.contains(&it.partition) || ids.contains(&it.into);
        let runs = self.divide(&all, spans_max.max(1));
        Ranges {
            range_limits: self.limits,
            ranges: runs.iter().filter_map(|run| self.span(full, run)).collect(),
            merging: self.merging.iter().filter(is_within).cloned().collect(),
            hot_keys: hot_keys.collect(),
        }
    }

    /// Divides ranges into at most `most` runs. Ranges of one hash, busy ones and new ones stay alone.
    fn divide<'a>(&self, all: &'a [Range], most: usize) -> Vec<&'a [Range]> {
        if all.len() <= most {
            return all.chunks(1).collect();
        }
        let mut alone = Vec::from_iter(all.iter().enumerate());
        alone.retain(|(_, it)| {
            it.first == it.last || it.load > Some(0) || self.origins.contains_key(&it.id)
        });
        alone.sort_unstable_by_key(|(_, it)| Reverse((it.first == it.last, it.load, it.id)));
        alone.truncate(most / 3);
        // Each of them adds up to two cuts.
        let each = all.len().div_ceil(most - 2 * alone.len());
        let mut cuts = BTreeSet::from_iter((0..all.len()).step_by(each).chain([all.len()]));
        cuts.extend(alone.iter().flat_map(|&(place, _)| [place, place + 1]));
        let ends = cuts.iter().zip(cuts.iter().skip(1));
        ends.filter_map(|(&start, &end)| all.get(start..end))
            .collect()
    }

    fn span(&self, full: &FullMap, run: &[Range]) -> Option<Span> {
        let (first, last) = (run.first()?.first, run.last()?.last);
        let busiest = run.iter().max_by_key(|range| range.load)?;
        let owner = busiest.owner.and_then(|owner| full.members.get(&owner));
        Some(Span {
            first: KeyHash(first),
            last: KeyHash(last),
            share: ((last - first) as f64 + 1.0) / u64::MAX as f64,
            count: run.len(),
            partition: busiest.id,
            owner: owner.map(|owner| owner.id.clone()),
            load: busiest.load,
            origin: self.origins.get(&busiest.id).cloned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspect::maps::tests::map_of;

    #[test]
    fn a_busy_partition_and_one_of_a_single_hash_stay_alone_among_100_000() {
        let mut full = map_of(&vec![(0, None); 100_000]);
        // The ids fall while the hashes rise.
        let start = |place: u64| if place == 501 { 5001 } else { place * 10 };
        for (place, record) in (0..).zip(full.partitions.values_mut().rev()) {
            let (first, last) = (start(place), start(place + 1) - 1);
            record.key = PartitionKey::Range { first, last };
        }
        let loads = (0..100_000).map(|id| (PartitionId(id), u64::from(id % 77_777)));
        let (hash, load, reason) = (5000, 9, String::new());
        let notes = RangeNotes {
            loads: loads.collect(),
            hot_keys: vec![folkmoot_client::HotKey { hash, load, reason }],
            ..RangeNotes::default()
        };
        for most in [1, 2, 6, 200] {
            let spans = notes.ranges(&full, 0..=u64::MAX, most).ranges;
            assert!(spans.len() <= most);
            assert_eq!(spans.iter().map(|it| it.count).sum::<usize>(), 100_000);
            assert!(spans.is_sorted_by(|one, next| one.last.0 + 1 == next.first.0));
            let is_alone = |id| spans.iter().any(|it| (it.partition.0, it.count) == (id, 1));
            assert_eq!([77_776, 99_499].map(is_alone), [most >= 6; 2]);
        }
        let near = notes.ranges(&full, 4999..=5001, 3);
        assert_eq!(
            (near.ranges.len(), near.hot_keys[0].partition.0),
            (3, 99_499)
        );
        assert_eq!(Some(near.hot_keys[0].load), near.ranges[1].load);
        assert!(notes.ranges(&full, 5001..=6000, 3).hot_keys.is_empty());
    }

    #[test]
    fn a_hash_has_exactly_16_digits() {
        let text = "00ffffffffffffff";
        assert_eq!(serde_json::json!(text.parse::<KeyHash>().unwrap()), text);
        for text in [
            "",
            "40",
            "+000000000000000",
            "0x00000000000000",
            "00000000000000000",
        ] {
            assert!(text.parse::<KeyHash>().is_err(), "{text}");
        }
    }
}
