//! QUIC on a [stage](folkmoot_stages), with the part of quinn's interface that the server uses.
//!
//! A connection is the state machine of `quinn-proto` behind a lock. It has no task, channel, timer or
//! buffer of its own. An endpoint has these tasks:
//!
//! - The *receiver* reads the socket, and finds the connection of each packet.
//! - Each *driver* decrypts, encrypts and sends for its share of the connections, and keeps their
//!   deadlines. There is one for each thread that the stage can occupy.
//!
//! The handles work on any thread and executor. They change the state machine, and leave the sending to
//! its driver.
//!
//! The order of the locks is: a connection, the router's table, an inbox.

#![cfg(target_os = "linux")]

mod budget;
mod connection;
mod deadlines;
mod driver;
mod endpoint;
mod inbox;
mod incoming;
mod link;
mod receiver;
mod recv_stream;
mod router;
mod send_stream;
mod socket;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use connection::{Connecting, Connection};
pub use endpoint::Endpoint;
pub use incoming::{Incoming, RetryError};
pub use quinn_proto::{
    AckFrequencyConfig, ApplicationClose, Chunk, ClientConfig, ClosedStream, ConnectError,
    ConnectionClose, ConnectionError, ConnectionId, ConnectionIdGenerator, EndpointConfig,
    IdleTimeout, MtuDiscoveryConfig, ServerConfig, Side, TransportConfig, TransportErrorCode,
    VarInt, congestion, crypto,
};
pub use recv_stream::{ReadError, RecvStream};
pub use send_stream::{SendStream, StoppedError, WriteError};
use tokio::sync::Notify;

/// After a driver's panic, the locks are still needed to fail its connections.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Repeats a check after each notification, until it has a result. Cancel safe.
async fn until<T>(changed: &Notify, mut check: impl FnMut() -> Option<T>) -> T {
    loop {
        // This already receives the notifications that are sent during the check.
        let notified = changed.notified();
        if let Some(result) = check() {
            return result;
        }
        notified.await;
    }
}
