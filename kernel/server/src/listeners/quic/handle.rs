//! The connection of a client: over QUIC, or over pipes from this process.

use std::net::SocketAddr;
use std::time::Duration;

use folkmoot_io::pipes;

use crate::transport;
use crate::transport::close::{Close, close_quietly};
use crate::transport::stream::{Sink, Source};

#[derive(Clone, Debug)]
pub(super) enum Handle {
    Quic(quinn::Connection),
    /// With the address of the client for which this process acts.
    Pipes(pipes::Connection, SocketAddr),
}

impl Handle {
    pub(super) fn quic(&self) -> Option<&quinn::Connection> {
        match self {
            Self::Quic(connection) => Some(connection),
            Self::Pipes(..) => None,
        }
    }

    pub(super) fn address(&self) -> SocketAddr {
        transport::canonical(match self {
            Self::Quic(connection) => connection.remote_address(),
            Self::Pipes(_, address) => *address,
        })
    }

    pub(super) fn rtt(&self) -> Duration {
        self.quic().map(quinn::Connection::rtt).unwrap_or_default()
    }

    /// Waits for the client's next stream. Returns none once the connection is closed.
    pub(super) async fn accept(&self) -> Option<(Sink, Source)> {
        Some(match self {
            Self::Quic(connection) => {
                let (send, receive) = connection.accept_bi().await.ok()?;
                (Sink::Quic(send), Source::Quic(receive))
            }
            Self::Pipes(connection, _) => {
                let (writer, reader) = connection.accept().await?;
                (Sink::Pipe(writer), Source::Pipe(reader))
            }
        })
    }

    /// Closes the connection, and reports the reason only to the client.
    pub(super) fn close(&self, reason: &Close) {
        match self {
            Self::Quic(connection) => close_quietly(connection, reason),
            Self::Pipes(connection, _) => connection.close(&reason.to_string()),
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        match self {
            Self::Quic(connection) => connection.close_reason().is_some(),
            Self::Pipes(connection, _) => connection.close_reason().is_some(),
        }
    }

    /// Returns whether the client itself ends its streams, which gives up their leases. An HTTP
    /// client keeps its lease when this process drops a pipe.
    pub(super) fn is_direct(&self) -> bool {
        self.quic().is_some()
    }

    /// Returns whether the client closed the connection. If not, it was lost.
    pub(super) fn is_closed_by_client(&self) -> bool {
        let reason = self.quic().and_then(quinn::Connection::close_reason);
        matches!(reason, Some(quinn::ConnectionError::ApplicationClosed(_)))
    }
}
