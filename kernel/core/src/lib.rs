//! Execution without I/O: the state machine that turns requests into transactions, and applies those
//! that [`folkmoot_replication`] has committed. Bounded queues connect the two (rule R7).
//!
//! A module imports only those before it in this list.
//!
//! - [`mutation`]: switches that turn off single rules, to prove that a check notices.
//! - [`fairness`]: the queue, the token bucket and the pool with which teams share a server.
//! - [`state`]: the replicated state, the leader's overlay, and how effects are applied.
//! - [`access`]: the rights that each request needs.
//! - [`policy`]: the interface through which execution calls a policy.
//! - `transaction`: what each operation checks and changes.
//! - [`audit`]: the line of the audit log for each transaction.
//! - [`archive`]: whether a log and the archives of backups belong to one history.
//! - [`plugin`]: the interface through which execution calls a recipe.
//! - `turn`: the interface through which the next three modules work for the leader.
//! - [`partitions`]: the controllers of partition maps.
//! - [`detection`]: failure detectors, and the statistics of heartbeats that they get.
//! - [`inspection`]: recordings of plugins, their replay, and candidates that run beside them.
//! - [`execution`]: the leader, which executes requests, and the frontend, which serves clients.
//! - [`driver`]: the order in which a server passes inputs to execution.
//!
//! Time, seeds and bytes are passed in as arguments, and work is returned as actions. Nothing here
//! reads a clock, draws random numbers, starts a thread, does I/O or iterates in hash order.

pub mod access;
pub mod archive;
pub mod audit;
pub mod detection;
pub mod driver;
pub mod execution;
pub mod fairness;
pub mod inspection;
pub mod partitions;
pub mod plugin;
pub mod policy;
pub mod state;
mod transaction;
mod turn;

pub use folkmoot_mutation as mutation;

pub use transaction::import::can_import;
pub use transaction::import::{
    ledger::Ledger as ImportLedger, plan as import_plan, sides as import_sides,
};
pub use transaction::zookeeper::children_ever;
