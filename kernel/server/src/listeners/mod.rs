//! The listeners, which serve the clients of this server.

pub(crate) mod buffers;
pub(crate) mod quic;
pub(crate) mod zookeeper;
