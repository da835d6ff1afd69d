//! The errors of connecting to a server, and of opening a session.

use std::time::Duration;

use folkmoot_proto::ClusterId;
use folkmoot_proto::client::{AttachRefused, Closure};
use folkmoot_proto::released::denial_in;

use super::ConfigError;

/// The reason a connection to one endpoint failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum AttemptError {
    /// The host name has no address.
    #[error("cannot resolve the host name: {reason}")]
    Unresolved {
        /// The error of the resolver.
        reason: String,
    },
    /// The server did not answer in time.
    #[error(
        "no answer over UDP or TCP within {} ms: check that a server runs and listens at that port",
        .after.as_millis()
    )]
    NoAnswer {
        /// How long the client waited.
        after: Duration,
    },
    /// The server's certificate was not issued by the configured CA, or not for a server. Check
    /// that the CA and the endpoint belong to the same cluster.
    #[error(
        "the server's certificate is not trusted ({reason}): {}",
        validity_advice(reason).unwrap_or("check that the CA and the endpoint belong to the same cluster")
    )]
    NotTrusted {
        /// The error of the TLS library.
        reason: String,
    },
    /// The server rejected this client's certificate. Use a client certificate that the cluster's
    /// CA has issued.
    #[error(
        "the server rejected this client's certificate ({reason}): {}",
        validity_advice(reason).unwrap_or("use a client certificate that the cluster's CA has issued")
    )]
    CertificateRefused {
        /// The error that the server sent.
        reason: String,
    },
    /// The server belongs to another cluster. Correct the endpoints. If the cluster was replaced,
    /// drop everything that was read from it, and connect a new client.
    #[error(
        "the server belongs to cluster {actual}, not to {expected}: correct the endpoints, or restart this client if its cluster was replaced"
    )]
    OtherCluster {
        /// The cluster to which this client was connected first.
        expected: ClusterId,
        /// The cluster of the server.
        actual: ClusterId,
    },
    /// The connection failed for another reason.
    #[error("the connection failed: {reason}")]
    Failed {
        /// The error of the transport, or the reason that the server sent.
        reason: String,
    },
}

/// Returns the advice for a certificate that is not valid at this time. A server sends only the text
/// of its TLS library's error.
fn validity_advice(reason: &str) -> Option<&'static str> {
    if reason.contains("certificate expired") {
        return Some("it has expired, so replace it, or correct the clock that checks it");
    }
    let is_early = reason.contains("certificate not valid yet");
    is_early.then_some("it is not valid yet, so compare the clocks of the machines")
}

impl From<Closure> for AttemptError {
    fn from(closure: Closure) -> Self {
        match closure {
            Closure::OtherCluster { actual, expected } => Self::OtherCluster { expected, actual },
            other => Self::Failed {
                reason: other.to_string(),
            },
        }
    }
}

impl AttemptError {
    /// Returns the reason if the server refuses this client's identity, or a request for which it
    /// lacks the right.
    #[must_use]
    pub fn denial(&self) -> Option<&str> {
        match self {
            Self::Failed { reason } => denial_in(reason),
            _ => None,
        }
    }

    /// Returns the message after its consequence. A denial needs none.
    pub(super) fn after(&self, consequence: &str) -> String {
        let denial = self.denial();
        denial.map_or_else(|| format!("{consequence}: {self}"), str::to_owned)
    }

    /// Returns whether the same endpoint can answer later. An untrusted certificate or a server of
    /// another cluster needs another configuration.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Unresolved { .. } | Self::NoAnswer { .. } => true,
            Self::Failed { reason } => denial_in(reason).is_none(),
            Self::NotTrusted { .. }
            | Self::CertificateRefused { .. }
            | Self::OtherCluster { .. } => false,
        }
    }
}

/// A failed attempt to connect to one endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Attempt {
    /// The endpoint, as `HOST:PORT`.
    pub endpoint: String,
    /// The reason it failed.
    pub error: AttemptError,
}

fn list(attempts: &[Attempt]) -> String {
    let lines: Vec<_> = attempts
        .iter()
        .map(|attempt| format!("{}: {}", attempt.endpoint, attempt.error))
        .map(|line| format!("\n  {}", folkmoot_io::escape::line(&line)))
        .collect();
    lines.concat()
}

/// The reason a client could not connect, or could not open a session.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum ConnectError {
    /// The configuration is not usable.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// No endpoint could be reached.
    #[error("cannot reach any server:{}", list(.attempts))]
    NoServerReachable {
        /// The attempts, one for each endpoint. Beside a busy server, silent ones can be missing.
        attempts: Vec<Attempt>,
    },
    /// A server answered, but no session was opened in time. Most likely the cluster has no leader:
    /// retry, and check `folkmoot cluster status`.
    #[error(
        "a server answers, but no session was opened within {} ms: the cluster may have no leader, or very slow disks or links, see `folkmoot cluster status`",
        .after.as_millis()
    )]
    NoLeader {
        /// How long the client waited.
        after: Duration,
    },
    /// The cluster refused to open the session. Nothing was created.
    #[error("the cluster refused the session: {0}")]
    Refused(#[from] AttachRefused),
}

impl ConnectError {
    /// Returns the reason if a server refuses the identity: it has no role, or its key is revoked.
    #[must_use]
    pub fn denial(&self) -> Option<&str> {
        let Self::NoServerReachable { attempts } = self else {
            return None;
        };
        attempts.iter().find_map(|attempt| attempt.error.denial())
    }

    /// Returns whether the same call can succeed later.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Config(_) => false,
            Self::NoServerReachable { attempts } => {
                attempts.is_empty() || attempts.iter().any(|attempt| attempt.error.is_retryable())
            }
            Self::NoLeader { .. } => true,
            Self::Refused(refused) => match refused {
                AttachRefused::TooManySessions | AttachRefused::NoLeader => true,
                AttachRefused::UnknownSession
                | AttachRefused::WrongSecret
                | AttachRefused::BadTimeout { .. } => false,
            },
        }
    }
}
