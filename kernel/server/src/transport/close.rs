//! The reasons a connection is closed, as a text for people and as a code for programs.

use std::net::SocketAddr;
use std::time::Duration;

use folkmoot_proto::access::Denial;
use folkmoot_proto::client::Closure;
use folkmoot_proto::handshake::Version;
use folkmoot_proto::{ClusterId, Digest, ServerId};
use folkmoot_quic::VarInt;

use crate::error::RunError;
use crate::shares::BeyondShare;

/// Sent to clients and peers when the server stops.
pub(crate) const STOPPING: &str = "the server is stopping";
/// The time in which a server that is stopping sends its last messages.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(300);

/// The reason a connection is closed. Other connections are not affected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Close {
    /// The other side closed the connection, or it was lost.
    #[error("the connection was closed")]
    Gone,
    #[error("malformed frame: {reason}")]
    Malformed { reason: String },
    /// The first frame is not a hello, or did not arrive in time.
    #[error("the first frame must be a hello")]
    NoHello,
    #[error(
        "no common version of the protocol: this server supports versions {} to {}",
        Version::OLDEST,
        Version::NEWEST
    )]
    Version,
    #[error("{}", self.closure())]
    OtherCluster { theirs: ClusterId, ours: ClusterId },
    #[error(
        "this server and server {server} have different bootstrap files: use the same file for all \
         servers. On a server that had another one, delete the data directory, and the file next to \
         the bootstrap file whose name contains `begun-by`, before you start it again"
    )]
    OtherBootstrap { server: ServerId },
    /// The server in the hello does not match the certificate, or is not in the cluster.
    #[error("the certificate does not belong to server {server} of this cluster")]
    NotThatServer {
        /// The server in the hello.
        server: ServerId,
    },
    /// The peer is no longer part of the cluster.
    #[error("server {server} was removed from the cluster")]
    Removed { server: ServerId },
    #[error("the client does not read the data that it is sent")]
    TooSlow,
    /// The other side begins too many frames without finishing them.
    #[error("{bytes} bytes of unfinished frames were received, but the limit is {bytes_max}")]
    Unfinished { bytes: usize, bytes_max: usize },
    /// Too many bytes wait to be sent to a peer.
    #[error("the peer does not receive messages fast enough")]
    Overloaded,
    /// The peer has forgotten votes or acknowledgements (rule R52).
    #[error("server {server} runs on an old copy or a clone of its data directory")]
    Copied { server: ServerId },
    #[error("the key {key} of the other server is revoked")]
    Revoked { key: Digest },
    #[error("the buffers of this server are full, and this connection has the largest")]
    Evicted,
    #[error(transparent)]
    BeyondShare(#[from] BeyondShare),
    #[error("the request must be logged for the audit first, which needs a leader: try again")]
    NotLogged,
    /// The client is not admitted, or lacks the right for a control request (rule R54).
    #[error("{}", self.closure())]
    Denied(String),
    /// The same, by a document that can be outdated. Clients try again.
    #[error("{}", self.closure())]
    NotYetAdmitted(String),
}

/// The code of [`Close::Removed`].
const REMOVED: u32 = 10;
/// The code of [`Close::Copied`].
const COPIED: u32 = 11;
/// The code of [`Close::Revoked`]. The text of the close is the hash of the key.
const REVOKED: u32 = 20;

/// Closes a connection that a peer has made with a revoked key. That peer can have a new one by now,
/// so it gets the hash.
pub(crate) fn close_revoked(connection: &folkmoot_quic::Connection, key: Digest) {
    let reason = Close::Revoked { key };
    reason.log(None, super::canonical(connection.remote_address()));
    close_quietly(connection, &reason, &key.to_string());
}

/// Returns the key for which a peer has called [`close_revoked`].
pub(crate) fn revoked_key(error: &folkmoot_quic::ConnectionError) -> Option<Digest> {
    match error {
        folkmoot_quic::ConnectionError::ApplicationClosed(close)
            if close.error_code == VarInt::from_u32(REVOKED) =>
        {
            std::str::from_utf8(&close.reason).ok()?.parse().ok()
        }
        _ => None,
    }
}

/// Returns the reason why this server must stop, if a peer has closed a connection with one.
pub(crate) fn verdict(error: &folkmoot_quic::ConnectionError, by: ServerId) -> Option<RunError> {
    let folkmoot_quic::ConnectionError::ApplicationClosed(close) = error else {
        return None;
    };
    match u32::try_from(close.error_code.into_inner()) {
        Ok(REMOVED) => Some(RunError::Removed),
        Ok(COPIED) => Some(RunError::Copied { by }),
        _ => None,
    }
}

impl Close {
    /// Logs that a connection is closed, which can have the identity of a client.
    pub(crate) fn log(&self, identity: Option<&str>, from: SocketAddr) {
        if *self != Self::Gone {
            tracing::warn!(identity, %from, reason = self.to_string(), "closed a connection");
        }
    }

    /// Returns the reason as a client gets it.
    pub(crate) fn closure(&self) -> Closure {
        match self {
            Self::Denied(denial) => Closure::AccessDenied(Denial::new(denial)),
            Self::NotYetAdmitted(denial) => Closure::NotCaughtUp(Denial::new(denial)),
            &Self::OtherCluster { theirs, ours } => Closure::OtherCluster {
                actual: ours,
                expected: theirs,
            },
            other => Closure::Other(other.to_string()),
        }
    }

    /// Returns the code, which is part of the protocol.
    fn code(&self) -> u32 {
        match self {
            Self::Gone => 0,
            Self::Malformed { .. } => 1,
            Self::NoHello => 2,
            Self::Version => 3,
            Self::OtherCluster { .. } => 4,
            Self::NotThatServer { .. } => 5,
            Self::TooSlow | Self::Evicted => 6,
            Self::Overloaded | Self::NotLogged | Self::BeyondShare(_) => 7,
            Self::Unfinished { .. } => 8,
            Self::OtherBootstrap { .. } => 9,
            Self::Removed { .. } => REMOVED,
            Self::Copied { .. } => COPIED,
            Self::Revoked { .. } => REVOKED,
            Self::Denied(_) => 12,
            Self::NotYetAdmitted(_) => 13,
        }
    }
}

/// Closes the connection, and reports the reason to the other side and in the log.
pub(crate) fn close(connection: &folkmoot_quic::Connection, reason: Close) {
    reason.log(None, super::canonical(connection.remote_address()));
    close_quietly(connection, &reason, &reason.to_string());
}

/// Closes the connection, and sends the code of the reason and `text` to the other side.
pub(crate) fn close_quietly(connection: &folkmoot_quic::Connection, reason: &Close, text: &str) {
    connection.close(VarInt::from_u32(reason.code()), text.as_bytes());
}

/// Closes all connections of an endpoint, because the server is stopping.
pub(crate) async fn close_endpoint(endpoint: &folkmoot_quic::Endpoint) {
    // Gives the writers time to send queued messages, but does not wait for clients that do not read.
    tokio::time::sleep(CLOSE_TIMEOUT / 3).await;
    endpoint.close(VarInt::from_u32(0), STOPPING.as_bytes());
    // Without the limit, this would wait for an unreachable peer until its connection times out.
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, endpoint.wait_idle()).await;
}
