//! Compares rebalancers under a skewed load, on a map whose ranges they can split and merge.
//!
//! Random requests follow a [`Trace`]. The members count and sample them as the client does, and the
//! kernel carries out the plans. A policy sees only the noisy reports, and is judged by the true load.
//!
//! The results depend only on the options, including the seed.

mod controller;
mod report;
mod slicer;
mod trace;

use folkmoot_auto_shard::AutoShard;
use folkmoot_load_aware::LoadAware;
use folkmoot_sdk::rebalancer::Rebalancer;
use folkmoot_sticky_balanced::StickyBalanced;

pub use self::controller::run;
pub use self::report::{HEADINGS, Measures, draw};
pub use self::trace::{Shape, TRACES, Trace};
use crate::rebalancing::Planner;

/// Creates a policy for one run.
pub type Policy = fn() -> Box<Planner<'static>>;

/// The standard policies and the models, by name.
pub const POLICIES: [(&str, Policy); 5] = [
    ("static", standard::<StickyBalanced>),
    ("load-aware", standard::<LoadAware>),
    ("auto-shard", standard::<AutoShard>),
    ("slicer-model", || slicer::model(1.0)),
    // It rests wherever `auto-shard` does, so that noise costs it no moves.
    ("slicer-model-band", || slicer::model(1.15)),
];

fn standard<R: Rebalancer>() -> Box<Planner<'static>> {
    Box::new(|input| R::default().plan(input))
}
