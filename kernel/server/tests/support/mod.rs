//! Helpers for the tests of a server: certificates, clusters in one process, and a low-level
//! client.

pub(crate) mod certificates;
pub(crate) mod client;
pub(crate) mod cluster;
