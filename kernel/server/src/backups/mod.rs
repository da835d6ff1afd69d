//! Copies of the state outside the cluster, and the ways back from them.

pub(crate) mod archive;
pub(crate) mod download;
pub(crate) mod file;
