//! Connections to servers.

pub(crate) mod connector;
mod dialler;
mod endpoints;
mod fallback;
mod handshakes;
pub(crate) mod link;
pub(crate) mod links;
pub(crate) mod patience;
mod progress;
pub(crate) mod renewal;
pub(crate) mod silence;
mod sockets;
pub(crate) mod stream;
mod tcp;
pub(crate) mod tls;
pub(crate) mod wire;
