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

mod batching;
mod bounds;
mod ended;
mod groups;
mod imports;
mod large_writes;
mod listeners;
mod migrations;
mod partitions;
mod policy_requests;
mod r01_r09_log;
mod r10_r13_waits;
mod r14_r16_sessions;
mod r15_attachments;
mod r16_expiry_under_load;
mod r20_r32_reads_components;
mod r28_streams;
mod r43_detectors;
mod r49_r50_revocations;
mod r51_memory;
mod r53_outages;
mod r54_access;
mod r55_quotas;
mod r56_plugins;
mod r57_audit;
mod r62_recounts;
mod r63_panics;
mod random;
mod recordings;
mod shadow;
mod ttl;
mod upgrades;
mod usage;
mod zookeeper;
