//! The standard policy `bounded-load`: consistent hashing with bounded loads.
//!
//! Members have points on a ring. A partition goes clockwise from its hash to the first member
//! below its bound, which is its fair share plus some slack (Mirrokni, Thorup and Zadimoghaddam,
//! 2018). Partitions are placed in the order of their hashes. This is nearly as stable as a plain
//! ring, and no member exceeds its bound unless a partition has no other place.

use folkmoot_sdk::rebalancer::prelude::*;
use serde::Deserialize;
use serde_json::json;

/// The number of points of an average member. With 100, shares differ by about 10 %, and the bound
/// limits them further.
const POINTS: f64 = 100.0;

/// Consistent hashing with bounded loads.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BoundedLoad {
    /// The fraction by which a member can exceed its share: 0.25 allows 25 % more.
    slack: f64,
}

impl Default for BoundedLoad {
    fn default() -> Self {
        Self { slack: 0.25 }
    }
}

impl Rebalancer for BoundedLoad {
    fn describe() -> PolicyDescription {
        let summary = "Consistent hashing in which no member gets much more than its share.";
        PolicyDescription::new("bounded-load", env!("CARGO_PKG_VERSION"), summary)
            .needs("partitions.key")
            .needs("members.key")
            .configured_by(json!({
                "type": "object",
                "properties": {
                    "slack": {
                        "type": "number", "exclusiveMinimum": 0, "maximum": 10, "default": 0.25,
                    },
                },
                "additionalProperties": false,
            }))
    }

    fn configure(&mut self, bytes: &[u8]) -> Result<(), Rejection> {
        *self = configuration(bytes)?;
        if self.slack > 0.0 && self.slack <= 10.0 {
            return Ok(());
        }
        let message = "slack must be above 0 and at most 10";
        Err(Rejection::new("bad-configuration", message))
    }

    fn plan(&self, input: &Input) -> Result<Plan, Rejection> {
        let mut draft = match input.request.mode {
            Mode::Full => Draft::from_scratch(input),
            Mode::Place => Draft::keep(input),
        };
        let ring = Ring::new(input, self.slack);
        let mut order: Vec<(u64, PartitionRow)> = input
            .partitions()
            .map(|partition| (partition.key, partition.row))
            .collect();
        order.sort_unstable();
        for (key, partition) in order {
            // The second pass ignores the bound: a partition may have no other eligible member.
            ring.place(&mut draft, key, partition, true);
            ring.place(&mut draft, key, partition, false);
            draft.settle_owner(partition);
        }
        Ok(draft.into_plan("next on the hash ring"))
    }
}

folkmoot_sdk::export_rebalancer!(BoundedLoad);

struct Ring {
    /// The members' points, sorted by hash.
    points: Vec<(u64, MemberRow)>,
    bounds: Each<MemberRow, u32>,
}

impl Ring {
    fn new(input: &Input, slack: f64) -> Self {
        let weights = weights(input);
        let sum: f64 = weights.values().iter().sum();
        let present = weights
            .values()
            .iter()
            .filter(|weight| **weight > 0.0)
            .count();
        let replicas: f64 = input.partitions().map(|it| f64::from(it.copies)).sum();
        let share = |weight: f64| if sum > 0.0 { weight / sum } else { 0.0 };
        let mut points = Vec::new();
        for (row, weight) in weights.iter() {
            if *weight <= 0.0 {
                continue;
            }
            // At least one: this can be the only member that is allowed to hold a partition.
            let count = whole((POINTS * present as f64 * share(*weight)).round()).max(1);
            let key = input.members()[row].key;
            points.extend((0..count).map(|point| (mix(u64::from(point), key), row)));
        }
        points.sort_unstable();
        let bound = |weight: &f64| whole((replicas * share(*weight) * (1.0 + slack)).ceil());
        let bounds = Each::of(weights.values().iter().map(bound).collect());
        Self { points, bounds }
    }

    /// Places replicas clockwise from the partition's hash. A member that is absent or cordoned
    /// gets no new replica, but keeps one that the ring assigns to it again.
    fn place(&self, draft: &mut Draft, key: u64, partition: PartitionRow, bounded: bool) {
        if !draft.lacks(partition) {
            return;
        }
        let start = self.points.partition_point(|(point, _)| *point < key);
        let (before, after) = self.points.split_at(start);
        for (_, member) in after.iter().chain(before) {
            if bounded && draft.held(*member).count >= self.bounds[*member] {
                continue;
            }
            if draft.can_place(partition, *member) {
                draft.place(partition, *member);
            } else {
                draft.retain(partition, *member);
            }
            if !draft.lacks(partition) {
                return;
            }
        }
    }
}

/// Returns the weights by which partitions are distributed: the capacities, or equal weights if one
/// of the members has no limit. Members that are gone or draining have weight 0 and do not count.
fn weights(input: &Input) -> Each<MemberRow, f64> {
    let present =
        |member: &Member| member.liveness != Liveness::Gone && member.intent != Intent::Drain;
    let members = input.members().values();
    let mut present_members = members.iter().filter(|member| present(member));
    let limited = present_members.all(|member| member.capacity[0] != u64::MAX);
    let weight = |member: &Member| match (present(member), limited) {
        (false, _) => 0.0,
        (true, true) => member.capacity[0] as f64,
        (true, false) => 1.0,
    };
    Each::of(members.iter().map(weight).collect())
}

fn whole(count: f64) -> u32 {
    count as u32
}
