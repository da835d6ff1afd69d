//! The commands, in one folder for each noun.

pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod cluster;
pub(crate) mod detector;
pub(crate) mod job;
pub(crate) mod member;
pub(crate) mod mount;
pub(crate) mod node;
pub(crate) mod partition;
pub(crate) mod plugin;
pub(crate) mod server;
pub(crate) mod session;
