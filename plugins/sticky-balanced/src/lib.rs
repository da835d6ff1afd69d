//! The standard policy `sticky-balanced`: equal shares by capacity, with the fewest moves.
//!
//! Replicas stay where they can. Missing ones go to the member that lacks most, in the zone that
//! lacks most. Then members with more than their share give replicas to members with less, and
//! nothing else moves:
//!
//! - If all partitions have the same weight, shares are whole numbers. Remainders are assigned so
//!   that the fewest replicas move. Each move then takes a replica from a member with too many to
//!   one with too few, which is the minimum. Only if zones or allowed members are in the way does a
//!   replica move to make room for another.
//! - If weights differ, nothing moves while every member is within the slack. Otherwise all members
//!   come within half of it, so that small changes afterwards move nothing.
//!
//! Leaders are balanced last. They change only among existing replicas, which moves no data.
//!
//! With `spread_labels`, members also exchange replicas, and then leaders, until each has its share
//! of each label. With `require`, the partitions of a label are only on members with certain metadata.

mod labels;
mod leaders;
mod levels;
mod replicas;
mod shares;
mod spread;

use std::collections::BTreeMap;

use folkmoot_sdk::rebalancer::prelude::*;
use serde::Deserialize;
use serde_json::json;

use crate::labels::Labels;
use crate::replicas::Balancer;

/// The maximum number of balancing rounds in a plan. One is enough unless limits are in the way:
/// then the moves of one round can make room for those of the next.
const ROUNDS_MAX: usize = 16;

/// Equal shares by capacity, with the fewest moves.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StickyBalanced {
    /// If weights differ: the part by which a member can deviate from its share.
    slack: f64,
    /// Whether each member also gets its share of the partitions of each label.
    spread_labels: bool,
    /// By label, the metadata that a member needs for its partitions.
    require: BTreeMap<String, BTreeMap<String, String>>,
}

impl Default for StickyBalanced {
    fn default() -> Self {
        Self {
            slack: 0.1,
            spread_labels: false,
            require: BTreeMap::new(),
        }
    }
}

impl Rebalancer for StickyBalanced {
    fn describe() -> PolicyDescription {
        let summary = "Equal shares by capacity, with the fewest moves.";
        PolicyDescription::new("sticky-balanced", env!("CARGO_PKG_VERSION"), summary)
            .needs("partitions.replicas")
            .configured_by(json!({
                "type": "object",
                "properties": {
                    "slack": {"type": "number", "minimum": 0, "maximum": 1, "default": 0.1},
                    "spread_labels": {"type": "boolean", "default": false},
                    "require": {
                        "type": "object",
                        "additionalProperties": {"type": "object", "additionalProperties": {"type": "string"}},
                    },
                },
                "additionalProperties": false,
            }))
    }

    fn configure(&mut self, bytes: &[u8]) -> Result<(), Rejection> {
        *self = configuration(bytes)?;
        if (0.0..=1.0).contains(&self.slack) {
            return Ok(());
        }
        Err(Rejection::new(
            "bad-configuration",
            "slack must be between 0 and 1",
        ))
    }

    fn plan(&self, input: &Input) -> Result<Plan, Rejection> {
        let suits = |label: &str, member| {
            let mut required = self.require.get(label).into_iter().flatten();
            required.all(|(name, value)| input.meta(member, name) == Some(value))
        };
        let restricted = (!self.require.is_empty()).then(|| input.restricted(suits));
        let input = restricted.as_ref().unwrap_or(input);
        let labels = self.spread_labels.then(|| Labels::new(input)).flatten();
        let labels = labels.as_ref();
        let mut balancer = Balancer::new(Draft::keep(input), self.slack, labels);
        let before = balancer.imbalance();
        balancer.fill();
        if input.request.mode == Mode::Full {
            for _ in 0..ROUNDS_MAX * (1 + usize::from(labels.is_some())) {
                if !balancer.level() && !balancer.spread_labels() {
                    break;
                }
                balancer = Balancer::new(balancer.into_draft(), self.slack, labels);
                balancer.fill();
            }
        } else {
            balancer.spread_labels();
        }
        let after = balancer.imbalance();
        let mut draft = balancer.into_draft();
        leaders::balance(&mut draft, input.request.mode, labels);
        let mut plan = draft.into_plan(match labels {
            None => "a member has more than its share",
            Some(_) => "a member has more than its share, in all or of a label",
        });
        plan.score("imbalance", before, after);
        Ok(plan)
    }
}

folkmoot_sdk::export_rebalancer!(StickyBalanced);
