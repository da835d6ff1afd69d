//! Helpers for the tests of a server: certificates, clusters in one process, and a low-level
//! client.

#![allow(dead_code, reason = "each test crate uses a part of it")]
pub(crate) mod certificates;
pub(crate) mod client;
pub(crate) mod cluster;
