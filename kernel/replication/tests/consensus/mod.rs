//! Tests of the consensus machine: rules as inputs and expected actions, scripts on a small cluster
//! in memory, and random schedules that check Raft's safety properties at every step.

mod arbitrary;
mod cluster;
mod disk;
mod failover;
mod figures;
mod fixtures;
mod malformed;
mod mutants;
mod random;
mod role_changes;
mod rules_admission;
mod rules_commit;
mod rules_disk;
mod rules_election;
mod rules_reads;
mod rules_replication;
mod rules_servers;
mod rules_space;
mod schedule;
mod script;
mod slow_disks;
mod slow_links;
mod stories;
