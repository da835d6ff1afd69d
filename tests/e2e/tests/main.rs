//! All integration tests of the crate, in one program that is linked once.

#![cfg(test)]

mod audit;
mod auto;
mod backups;
mod bad_input;
mod calls;
mod certificates;
mod changing_maps;
mod cluster;
mod detection;
mod dev;
mod documented_commands;
mod examples;
mod fallback;
mod first_release;
mod go;
mod grants;
mod groups;
mod hosts;
mod http;
mod jobs;
mod loads;
mod lost_data;
mod manual;
mod memory_errors;
mod monitor;
mod new_servers;
mod nodes;
mod partitions;
mod projects;
mod python;
mod recipes;
mod recordings;
mod rights;
mod s3;
mod servers;
mod sharded_kv;
mod standard_plugins;
mod support;
mod text;
mod top;
mod upgrades;
mod versions;
mod workers;
mod zookeeper;
