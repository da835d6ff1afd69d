//! The formats that are exchanged between processes or stored on disk.
//!
//! - [`handshake`]: the versions of the protocols, and the names in certificates.
//! - [`released`]: the forms of earlier releases, and their conversions.
//! - [`ids`]: distinct types for ids, positions, times and hashes, in place of `u64`.
//! - [`client`]: the frames between a client and a server.
//! - [`peer`]: the frames between servers.
//! - [`reply`]: outcomes and refusals of writes.
//! - [`entry`], [`batch`] and [`effect`]: the entries of the log, in a compact encoding.
//! - [`session`]: sessions as operators see them, and revocations. [`ended`]: why they ended.
//! - [`access`]: identities, rights and quotas.
//! - [`capability`]: what an operator allows the recipe of a mount to do.
//! - [`intent`]: descriptions of requests, for the audit log.
//! - [`group`]: members of groups. [`group_call`]: later operations on groups and their maps.
//! - [`partition`]: partition maps.
//! - [`detector`]: the configured failure detectors.
//! - [`bootstrap`]: the first entry of the log. [`servers`]: the servers since then.
//! - [`cluster`]: the cluster's record of itself. [`expected`]: the parts that it should have.
//! - [`join`]: the certificates of new servers.
//! - [`zookeeper`]: requests of the gateway for ZooKeeper's clients. [`import`]: copies of its nodes.
//! - [`codec`]: the primitives of the compact encoding.
//! - [`record`]: the records of checkpoints and snapshots.
//! - [`limits`]: every limit, with its reason.
//!
//! Frames between processes are encoded with rkyv, and validated with bytecheck before they are
//! read.

pub mod access;
pub mod batch;
pub mod bootstrap;
pub mod calendar;
pub mod capability;
pub mod client;
pub mod cluster;
pub mod codec;
pub mod detector;
pub mod effect;
pub mod ended;
pub mod entry;
pub mod expected;
pub mod frame;
pub mod group;
pub mod group_call;
pub mod handshake;
pub mod health;
pub mod ids;
pub mod import;
pub mod intent;
mod invalid;
pub mod join;
mod kind;
pub mod limits;
pub mod partition;
pub mod path;
pub mod peer;
pub mod plugin_history;
pub mod record;
pub mod redundancy;
pub mod released;
pub mod renamed;
pub mod replacement;
pub mod reply;
pub mod servers;
pub mod session;
pub mod trust;
pub mod zookeeper;

pub use ids::*;
pub use invalid::InvalidValue;
pub use kind::{ErrorFacts, ErrorKind, Retry};
pub use path::{NodePath, PathError, split_last};
pub use renamed::MemberId;
