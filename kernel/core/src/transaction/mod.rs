//! Transactions: each operation of a client is checked against the state that it sees, and becomes
//! effects. Only the leader executes them; every server applies the effects.
//!
//! - `builder`: a transaction during its execution. `bounds`: how much it can write.
//! - [`detectors`]: the failure detector of each group. [`maps`]: the record of a partition map.
//! - [`servers`]: the nodes that list the servers. [`cluster`]: the cluster's record.
//! - [`tree`]: nodes and guards. [`groups`]: members. [`sessions`]: the end of a session.
//! - [`shares`]: the part of a pool that a team can hold. `component_pool`: the room for components.
//! - [`group_pool`]: the creation and the removal of groups.
//! - `kernel_nodes`: the writes of the kernel's JSON nodes, and the deletion of a bad one.
//! - [`succession`]: the recipes that can take over a mount.
//! - [`capabilities`]: what an operator allows the recipe of a mount.
//! - `ttl`: writes with a time to live. [`conditional`]: puts, and transactions that compare and read.
//! - [`below_mounts`]: writes to the nodes of plugins. [`revocations`]: demands of operators.
//! - [`zookeeper`]: what ZooKeeper adds to the operations of the tree. [`import`]: copies of its nodes.
//! - [`components`]: uploads and installed components. [`policies`]: questions to policies.
//! - [`previous`]: the plugins to which rollbacks return. `installations`: when each name was installed.

pub(crate) mod access;
mod achievement;
pub(crate) mod below_mounts;
mod bounds;
mod builder;
pub(crate) mod capabilities;
pub(crate) mod cluster;
mod component_names;
pub(crate) mod component_pool;
pub(crate) mod components;
pub(crate) mod conditional;
pub(crate) mod detectors;
pub(crate) mod failures;
pub(crate) mod group_pool;
pub(crate) mod groups;
pub(crate) mod import;
mod installations;
mod kernel_nodes;
pub(crate) mod maps;
pub(crate) mod policies;
pub(crate) mod previous;
pub(crate) mod revocations;
pub(crate) mod servers;
pub(crate) mod sessions;
pub(crate) mod shares;
pub(crate) mod succession;
pub(crate) mod suspensions;
pub(crate) mod tree;
mod ttl;
pub(crate) mod zookeeper;

pub use self::builder::MEMO_BYTES_MAX;
pub(crate) use self::builder::{KERNEL_MOUNT, Mark, TransactionBuilder};
