//! Connections to servers.

pub(crate) mod connector;
pub(crate) mod link;
pub(crate) mod links;
pub(crate) mod renewal;
pub(crate) mod silence;
pub(crate) mod stream;
pub(crate) mod tls;
