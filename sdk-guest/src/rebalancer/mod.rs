//! Rebalancers: policies that decide which members hold which partitions.
//!
//! A rebalancer returns a plan, and the kernel carries it out move by move. Authors work with
//! partitions and members. A [`Draft`] keeps the replicas that can stay where they are, and knows
//! which changes are allowed:
//!
//! ```
//! use folkmoot_sdk::rebalancer::prelude::*;
//!
//! /// Gives each missing replica to the member with the fewest replicas.
//! #[derive(Default)]
//! struct LeastLoaded;
//!
//! impl Rebalancer for LeastLoaded {
//!     fn describe() -> PolicyDescription {
//!         PolicyDescription::new("least-loaded", "0.1.0", "Fills vacancies.")
//!     }
//!
//!     fn plan(&self, input: &Input) -> Result<Plan, Rejection> {
//!         let mut draft = Draft::keep(input);
//!         for partition in input.partitions() {
//!             while draft.lacks(partition.row) {
//!                 let member = draft.candidates(partition.row).min_by_key(|m| draft.held(*m).count);
//!                 let Some(member) = member else { break };
//!                 draft.place(partition.row, member);
//!             }
//!         }
//!         Ok(draft.into_plan("placed"))
//!     }
//! }
//! folkmoot_sdk::export_rebalancer!(LeastLoaded);
//!
//! // And its test:
//! use folkmoot_test_kernel::TestCluster;
//!
//! TestCluster::new(3, 12).lose("b").check(&LeastLoaded);
//! ```

mod draft;
mod hash;
mod input;
mod lists;
mod plan;
mod rows;

pub use draft::{Draft, Held};
pub use hash::mix;
pub use input::{
    DIMENSIONS, HashRange, Input, Intent, Liveness, Load, Member, MemberDetails, Mode, Move,
    MoveState, Partition, PartitionDetails, PartitionSpec, RangeLimits, Replica, Request, Role,
    Sample, WEIGHT_MAX, Weights,
};
pub use plan::{Assignment, HotKey, Merge, Plan, SPLIT_POINTS_MAX, Score, Split, Unplaced};
pub use rows::{Each, MemberRow, PartitionRow, Row, ZoneRow};

use crate::policy::{PolicyDescription, no_configuration};
use crate::rejection::Rejection;

/// Tests the examples of the documentation.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/extend/policies.md")]
struct Documentation;

/// Everything that a rebalancer needs in scope.
pub mod prelude {
    pub use super::{
        Draft, Each, Input, Intent, Liveness, Member, MemberRow, Mode, Partition, PartitionRow,
        Plan, Rebalancer, Row, ZoneRow, mix,
    };
    pub use crate::policy::{PolicyDescription, configuration};
    pub use crate::rejection::Rejection;
    #[cfg(feature = "schemas")]
    pub use crate::schemas::schema;
}

/// A policy for partition maps. The struct holds its configuration; it keeps nothing between calls.
///
/// Plans must be deterministic and stable: the same input yields the same plan, and once a plan has
/// been carried out, the next one moves nothing.
pub trait Rebalancer: Default + 'static {
    /// Describes the policy. Must return the same value every time.
    fn describe() -> PolicyDescription;

    /// Receives the configuration, which is empty if there is none.
    ///
    /// The kernel calls this before anything else on each new instance, and also when the policy is
    /// chosen. The default implementation accepts only an empty configuration.
    ///
    /// # Errors
    ///
    /// After a rejection, the policy is not chosen.
    fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        no_configuration(configuration)
    }

    /// Decides where the partitions should be.
    ///
    /// # Errors
    ///
    /// A rejection counts as a fault: the kernel calls the policy again later. After three faults
    /// in a row, it does so only once an operator has approved the policy again.
    fn plan(&self, input: &Input) -> Result<Plan, Rejection>;
}
