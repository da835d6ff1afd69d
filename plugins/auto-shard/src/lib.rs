//! The standard policy `auto-shard`: splits hot ranges, moves their parts, and merges cold ones.
//!
//! Like Slicer (Adya and others, 2016), it prefers the moves that shift the most load with the fewest
//! keys. Slicer halves all hot ranges in advance. This policy finds the load in the owners' samples,
//! and cuts out only the pieces that it wants to move. One plan splits, and the next one moves.
//!
//! Balancing begins near the edge of a band around the mean, and ends far inside it, so that noise
//! moves nothing afterwards. Only the owner of a range has its load, and only load that lasts counts.
//! Followers move to balance the data.

mod balance;
mod cuts;
mod followers;
mod loads;
mod merges;
mod piece;
mod placement;

use folkmoot_sdk::rebalancer::prelude::*;
use serde::Deserialize;
use serde_json::json;

use crate::balance::Balancer;
use crate::cuts::Cuts;
use crate::followers::Followers;
use crate::loads::{Loads, REPORTS_MAX};
use crate::placement::Placement;

/// The time in milliseconds after which the policy continues its changes at the latest.
const AGAIN_MS: u64 = 5_000;

/// Splits hot ranges, moves their parts, and merges cold ones.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AutoShard {
    /// The part by which a member's load can exceed its share.
    band: f64,
    /// Small counts vary by chance, so the band is at least this over the root of a member's mean load.
    noise: f64,
    /// The number of reports in a row that must show an imbalance.
    reports: usize,
    /// The age at which reports are ignored, in milliseconds.
    stale_ms: u64,
    /// The age at which a range can be merged, in milliseconds.
    merge_after_ms: u64,
}

impl Default for AutoShard {
    fn default() -> Self {
        Self {
            band: 0.2,
            noise: 4.0,
            reports: 5,
            stale_ms: 30_000,
            merge_after_ms: 60_000,
        }
    }
}

impl Rebalancer for AutoShard {
    fn describe() -> PolicyDescription {
        let summary = "Splits hot ranges, moves their parts, and merges cold ones.";
        PolicyDescription::new("auto-shard", env!("CARGO_PKG_VERSION"), summary)
            .needs_ranges().wants_earlier_loads()
            .needs("partitions.since")
            .configured_by(json!({
                "type": "object",
                "properties": {
                    "band": {"type": "number", "minimum": 0.01, "maximum": 10, "default": 0.2},
                    "noise": {"type": "number", "minimum": 0, "default": 4.0},
                    "reports": {"type": "integer", "minimum": 1, "maximum": REPORTS_MAX, "default": 5},
                    "stale_ms": {"type": "integer", "minimum": 0, "default": 30_000},
                    "merge_after_ms": {"type": "integer", "minimum": 0, "default": 60_000},
                },
                "additionalProperties": false,
            }))
    }

    fn configure(&mut self, bytes: &[u8]) -> Result<(), Rejection> {
        *self = configuration(bytes)?;
        let message = if !(0.01..=10.0).contains(&self.band) {
            "band must be between 0.01 and 10"
        } else if self.noise < 0.0 {
            "noise must not be negative"
        } else if !(1..=REPORTS_MAX).contains(&self.reports) {
            "reports must be between 1 and 6"
        } else {
            return Ok(());
        };
        Err(Rejection::new("bad-configuration", message))
    }

    fn plan(&self, input: &Input) -> Result<Plan, Rejection> {
        let loads = Loads::read(input, self.stale_ms, self.reports);
        let mut placement = Placement::keep(input, &loads);
        placement.fill(|_| true);
        if input.request.mode != Mode::Full {
            return Ok(placement.draft.into_plan(reason(false, false)));
        }
        if !loads.are_known {
            let followers = Followers::balance(&mut placement, &Cuts::new(input));
            let mut plan = placement
                .draft
                .into_plan(reason(false, followers.have_moved));
            plan.again_ms = (followers.have_moved || followers.must_wait).then_some(AGAIN_MS);
            return Ok(plan);
        }
        let band = self.band.max(self.noise / loads.unit.sqrt());
        let before = placement.hottest();
        let mut balancer = Balancer::new(placement, band);
        let hot_keys = balancer.isolate_hot_keys();
        balancer.balance();
        let Balancer {
            mut placement,
            mut cuts,
            has_given,
            ..
        } = balancer;
        // The moves can have made room for missing replicas. A plan cannot assign a range that it splits.
        placement.fill(|row| !cuts.contains(row));
        let followers = Followers::balance(&mut placement, &cuts);
        if !has_given {
            followers.halve_wide_ranges(&placement, &mut cuts);
        }
        let merges = merges::choose(&mut placement, &cuts, band, self.merge_after_ms);
        let after = placement.hottest();

        let mut plan = placement
            .draft
            .into_plan(reason(has_given, followers.have_moved));
        cuts.write(&mut plan);
        for (partition, into, reason) in merges {
            plan.merge(partition, into, reason);
        }
        plan.clear_hot_keys();
        for (hash, load) in hot_keys {
            let reason = "this key alone exceeds the share of any member: cache it, or spread it over several keys";
            plan.report_hot_key(hash, load * loads.unit, reason);
        }
        plan.score("hottest-to-mean", before, after);
        plan.again_ms = (!plan.is_empty() || followers.must_wait).then_some(AGAIN_MS);
        Ok(plan)
    }
}

/// Explains the moves of a plan that neither repair nor drain.
fn reason(moves_owners: bool, moves_followers: bool) -> &'static str {
    match (moves_owners, moves_followers) {
        (false, false) => "it cannot stay where it is",
        (true, false) => "the next owner has less load",
        (false, true) => "the next follower has less data",
        (true, true) => "the next owner has less load, or the next follower less data",
    }
}

folkmoot_sdk::export_rebalancer!(AutoShard);
