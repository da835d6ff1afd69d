//! Reads the configuration and the data of ZooKeeper's servers from their files.

mod config;
mod processes;
mod reader;
mod roles;
#[cfg(test)]
mod server_tests;
mod servers;
mod settings;
#[cfg(test)]
mod tests;

pub(crate) use self::config::is_config;
pub(crate) use self::roles::clients;
pub(crate) use self::servers::{Ensemble, Server};
