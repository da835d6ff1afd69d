//! A connection to a server, whatever its transport.

use std::fmt;
use std::time::Duration;

use folkmoot_io::pipes;
use folkmoot_proto::client::Closure;
use folkmoot_proto::handshake::Version;

use crate::error::LinkError;
use crate::transport::link::connection_error;
use crate::transport::stream::FrameStream;
use crate::transport::{tcp, tls};

/// The reason with which a client ends a connection that it no longer needs.
pub(crate) const CLOSED: &str = "the client closed the connection";
/// The reason if a port answers with another protocol.
pub(crate) const NOT_FOR_CLIENTS: &str =
    "this port does not accept clients: use the server's client address";
/// The time in which the close of a connection should reach the server.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

/// The protocol that carries a client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Transport {
    /// QUIC over UDP, which each new connection tries first.
    Quic,
    /// The fallback where UDP gets no answer.
    Tcp,
}

impl fmt::Display for Transport {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Quic => "QUIC",
            Self::Tcp => "TCP",
        })
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Wire {
    Quic(quinn::Connection),
    Tcp(tcp::Connection),
    Pipes(pipes::Connection),
}

impl Wire {
    /// Returns the transport, unless the server is in this process.
    pub(crate) fn transport(&self) -> Option<Transport> {
        match self {
            Self::Quic(_) => Some(Transport::Quic),
            Self::Tcp(_) => Some(Transport::Tcp),
            Self::Pipes(_) => None,
        }
    }

    /// Returns the protocol version, or `None` if client and server have no common one.
    pub(crate) fn version(&self) -> Option<Version> {
        match self {
            Self::Quic(connection) => tls::version(connection),
            Self::Tcp(connection) => connection.version(),
            Self::Pipes(_) => Some(Version::NEWEST),
        }
    }

    /// Returns the count of received packets, or of reads over TCP.
    pub(crate) fn packets(&self) -> u64 {
        match self {
            Self::Quic(connection) => connection.stats().udp_rx.datagrams,
            Self::Tcp(connection) => connection.activity().reads(),
            Self::Pipes(_) => 0,
        }
    }

    /// Opens a stream. The first one is the control stream.
    pub(crate) async fn open(&self, version: Version) -> Result<FrameStream, LinkError> {
        Ok(match self {
            Self::Quic(connection) => {
                let halves = connection.open_bi().await.map_err(connection_error)?;
                FrameStream::new(version, halves)
            }
            Self::Tcp(connection) => {
                let halves = connection.request(folkmoot_io::tcp::FRAMES);
                FrameStream::over_tcp(version, halves.map_err(failed)?)
            }
            Self::Pipes(connection) => FrameStream::open(connection),
        })
    }

    pub(crate) fn close(&self, reason: &str) {
        match self {
            Self::Quic(connection) => connection.close(0_u32.into(), reason.as_bytes()),
            Self::Tcp(connection) => connection.close(reason),
            Self::Pipes(connection) => connection.close(reason),
        }
    }

    /// Returns the reason if the connection is closed.
    pub(crate) fn close_reason(&self) -> Option<LinkError> {
        match self {
            Self::Quic(connection) => connection.close_reason().map(connection_error),
            Self::Tcp(connection) => connection.close_reason().map(failed),
            Self::Pipes(connection) => connection.close_reason().map(failed),
        }
    }

    /// Waits until the connection is closed, and returns the reason.
    pub(crate) async fn closed(&self) -> LinkError {
        match self {
            Self::Quic(connection) => connection_error(connection.closed().await),
            Self::Tcp(connection) => failed(connection.closed().await),
            Self::Pipes(connection) => failed(connection.closed().await),
        }
    }

    /// Returns why a stream was `lost` that the server ends only together with its connection.
    pub(crate) async fn explain(&self, lost: impl ToString) -> LinkError {
        if let Self::Tcp(connection) = self {
            // The reason has a stream of its own, and can arrive later.
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, connection.closed()).await;
        }
        self.close_reason()
            .unwrap_or_else(|| failed(lost.to_string()))
    }
}

/// Returns the error for the reason of a connection's end, which can be the server's.
pub(crate) fn failed(reason: String) -> LinkError {
    Closure::decode(reason).into()
}
