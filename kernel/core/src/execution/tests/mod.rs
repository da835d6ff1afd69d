//! Tests of execution: clusters of real execution machines over a fake consensus, which commits
//! proposals, refuses them or deposes the leader as a test requires.

/// Asserts that a value matches a pattern, and shows the value if it does not.
macro_rules! assert_matches {
    ($value:expr, $($pattern:tt)+) => {
        assert!(matches!($value, $($pattern)+), "{:?}", &$value)
    };
}

mod clients;
mod cluster;
mod mutants;
mod plugins;
mod policies;

mod access;
mod attachments;
mod audit;
mod batching;
mod bounds;
mod budgets;
mod capabilities;
mod conditional;
mod detectors;
mod ended;
mod expected;
mod expiry_under_load;
mod groups;
mod imports;
mod kernel_nodes;
mod large_writes;
mod listeners;
mod log;
mod memory;
mod migrations;
mod node_reads;
mod outages;
mod panics;
mod partitions;
mod plugin_rights;
mod policy_requests;
mod quotas;
mod random;
mod reads_and_components;
mod recordings;
mod recounts;
mod revocations;
mod sessions;
mod shadow;
mod streams;
mod trials;
mod ttl;
mod upgrades;
mod usage;
mod waits;
mod zookeeper;
