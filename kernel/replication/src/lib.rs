//! Replication without I/O: Raft, the encoding and recovery of its log, and the health of a server.
//!
//! Consensus decodes only the entries that list the servers. Batches are opaque here, and
//! `folkmoot-core` gives them their meaning: nodes, sessions and plugins.
//!
//! A module imports only those before it in this list.
//!
//! - [`mutation`]: switches that turn off single rules, to prove that a check notices.
//! - [`clock`]: time without the server's own pauses, on which it judges others.
//! - [`log`]: how log records are encoded in segments, and how they are recovered.
//! - [`checkpoint`]: the interface to the storage that keeps the state between restarts.
//! - [`consensus`]: Raft, which elects a leader and commits entries.
//! - [`health`]: whether a server keeps its leadership and its clients.
//! - [`driver`]: the order in which a server passes inputs to consensus.
//!
//! Time, seeds and bytes are passed in as arguments, and work is returned as actions. Nothing here
//! reads a clock, draws random numbers, starts a thread, does I/O or iterates in hash order.

pub mod checkpoint;
pub mod clock;
pub mod consensus;
pub mod driver;
pub mod health;
pub mod log;

pub use folkmoot_mutation as mutation;
