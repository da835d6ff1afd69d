//! The connection of a client: over QUIC, over TCP, or over pipes from this process.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use folkmoot_io::pipes;
use folkmoot_proto::handshake::{Protocol, Version};
use rustls::pki_types::CertificateDer;

use super::tcp;
use crate::transport;
use crate::transport::close::{Close, close_quietly};
use crate::transport::stream::{Sink, Source};

/// The time after which a stream counts as lost alone.
const REASON_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub(super) enum Handle {
    Quic(folkmoot_quic::Connection),
    Tcp(Arc<tcp::Connection>),
    /// With the address of the client for which this process acts.
    Pipes(pipes::Connection, SocketAddr),
}

impl Handle {
    pub(super) fn address(&self) -> SocketAddr {
        transport::canonical(match self {
            Self::Quic(connection) => connection.remote_address(),
            Self::Tcp(connection) => connection.address,
            Self::Pipes(_, address) => *address,
        })
    }

    /// Returns the version of the protocol, or none if the client supports no common one.
    pub(super) fn version(&self) -> Option<Version> {
        match self {
            Self::Quic(connection) => transport::version(connection, Protocol::Client),
            Self::Tcp(connection) => connection.version,
            Self::Pipes(..) => Some(Version::NEWEST),
        }
    }

    /// Returns the client's certificates, which the handshake has verified.
    pub(super) fn chain(&self) -> Option<Vec<CertificateDer<'static>>> {
        match self {
            Self::Quic(connection) => {
                let chain = connection.peer_identity()?;
                Some(*chain.downcast::<Vec<CertificateDer<'_>>>().ok()?)
            }
            Self::Tcp(connection) => connection.chain.clone(),
            Self::Pipes(..) => None,
        }
    }

    pub(super) fn rtt(&self) -> Duration {
        match self {
            Self::Quic(connection) => connection.rtt(),
            Self::Tcp(connection) => connection.activity.rtt(),
            Self::Pipes(..) => Duration::ZERO,
        }
    }

    /// Limits the buffers that the transport itself keeps for the client to about `bytes`.
    pub(super) fn set_windows(&self, bytes: usize) {
        match self {
            Self::Quic(connection) => transport::set_windows(connection, bytes),
            Self::Tcp(connection) => connection.set_window(transport::window(bytes)),
            Self::Pipes(..) => {}
        }
    }

    /// Waits for the client's next stream. Returns none once the connection is closed.
    pub(super) async fn accept(&self) -> Option<(Sink, Source)> {
        Some(match self {
            Self::Quic(connection) => {
                let (send, receive) = connection.accept_bi().await.ok()?;
                (Sink::Quic(send), Source::Quic(receive))
            }
            Self::Tcp(connection) => {
                let (writer, reader) = connection.accept().await?;
                (Sink::Tcp(writer), Source::Tcp(reader))
            }
            Self::Pipes(connection, _) => {
                let (writer, reader) = connection.accept().await?;
                (Sink::Pipe(writer), Source::Pipe(reader))
            }
        })
    }

    /// Closes the connection, and reports the reason only to the client.
    pub(super) fn close(&self, reason: &Close) {
        let version = self.version().unwrap_or(Version::OLDEST);
        let text = reason.closure().encode(version);
        match self {
            Self::Quic(connection) => close_quietly(connection, reason, &text),
            Self::Tcp(connection) => connection.close(text),
            Self::Pipes(connection, _) => connection.close(&text),
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        match self {
            Self::Quic(connection) => connection.close_reason().is_some(),
            Self::Tcp(connection) => connection.is_closed(),
            Self::Pipes(connection, _) => connection.close_reason().is_some(),
        }
    }

    /// Waits for the reason why a stream was lost. Over TCP, its reader can be faster than the task that
    /// records the end of the connection.
    pub(super) async fn wait_for_reason(&self) {
        if let Self::Tcp(connection) = self {
            let _ = tokio::time::timeout(REASON_TIMEOUT, connection.ended()).await;
        }
    }

    /// Returns whether the client itself ends its streams, which gives up their leases. An HTTP
    /// client keeps its lease when this process drops a pipe.
    pub(super) fn is_direct(&self) -> bool {
        !matches!(self, Self::Pipes(..))
    }

    /// Returns whether the client closed the connection. If not, it was lost.
    pub(super) fn is_closed_by_client(&self) -> bool {
        match self {
            Self::Quic(connection) => matches!(
                connection.close_reason(),
                Some(folkmoot_quic::ConnectionError::ApplicationClosed(_))
            ),
            Self::Tcp(connection) => connection.is_closed_by_client(),
            Self::Pipes(..) => false,
        }
    }
}
