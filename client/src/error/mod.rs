//! The errors: one enum for each family of operations.
//!
//! Three methods show callers what to do next:
//!
//! - `kind()`: the cause. The enums here never change, so only this method names later causes.
//! - `is_retryable()`: the same call can succeed later, and it is safe to repeat it even if the
//!   first one took effect.
//! - `outcome_is_unknown()`: the request may have taken effect, although no reply confirms it.

mod kinds;
#[cfg(test)]
mod tests;

use std::time::Duration;

use folkmoot_client_core::WatchError;
use folkmoot_proto::ClusterId;
use folkmoot_proto::client::{self, AttachRefused, Closure, RecordingEnd};
use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::released::{ReadRefusal, Refusal, denial_in, is_not_caught_up};
use folkmoot_proto::reply;
use folkmoot_proto::servers::ChangeRefused;

/// The reason a client configuration is not usable. Retrying does not help: correct the
/// configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The list of endpoints is empty.
    #[error("no endpoints are configured: give the address of at least one server, as HOST:PORT")]
    NoEndpoints,
    /// An endpoint is not of the form `HOST:PORT`.
    #[error("{endpoint:?} is not an address of the form HOST:PORT")]
    BadEndpoint {
        /// The endpoint, as configured.
        endpoint: String,
    },
    /// A file cannot be read.
    #[error("cannot read {path}: {reason}")]
    File {
        /// The path of the file.
        path: String,
        /// The error of the operating system.
        reason: String,
    },
    /// The CA, the certificate or the key is not valid PEM, or the key does not belong to the
    /// certificate.
    #[error("cannot use the {what}: {reason}")]
    Tls {
        /// `CA`, `certificate`, `key` or `token`.
        what: &'static str,
        /// The error of the parser or of the TLS library.
        reason: String,
    },
    /// A context file has invalid syntax, a missing key or an unknown key.
    #[error("{path} is not a valid context file: {reason}")]
    Context {
        /// The path of the file.
        path: String,
        /// The error of the parser.
        reason: String,
    },
    /// Neither endpoints nor a context file are configured.
    #[error(
        "no cluster is configured: pass --endpoints, --ca, --certificate and --key (or set FOLKMOOT_ENDPOINTS, FOLKMOOT_CA, FOLKMOOT_CERTIFICATE and FOLKMOOT_KEY), name a context file in FOLKMOOT_CONTEXT, or start `folkmoot dev`, which writes {default}"
    )]
    NoContext {
        /// The path of the default context file, which does not exist.
        default: String,
    },
}

/// The reason a backup was not copied.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The client configuration is not usable.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The leader cannot be reached, or there is none. Others may lack acknowledged writes.
    #[error("the leader cannot be reached")]
    NoLeader,
    /// No server has applied the log of the leader, which may contain acknowledged writes.
    #[error("the cluster does not commit its latest writes: check the disks of the servers")]
    NotCommitted,
    /// The server did not answer, or has denied access.
    #[error("{}", .0.after("the server did not answer"))]
    Attempt(#[from] AttemptError),
    /// The connection was lost, or the server could not read its state.
    #[error("the backup is incomplete, because its stream was lost: {0}")]
    Lost(#[from] quinn::ReadError),
    /// The bytes could not be written.
    #[error("cannot write the backup: {0}")]
    Write(#[from] std::io::Error),
}

/// The reason the servers of the cluster were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The client configuration is not usable.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// No server can be reached, or none leads.
    #[error("none of the reachable servers is the leader")]
    NoLeader,
    /// The leader did not answer. It may have begun the change, unless it has denied access.
    #[error("{}", .0.after("the leader did not answer"))]
    Attempt(#[from] AttemptError),
    /// The leader refuses the change.
    #[error("{refused}")]
    Refused {
        /// The reason.
        refused: ChangeRefused,
    },
}

impl ChangeError {
    /// Returns whether the same change can succeed later, and did not begin.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        let refused = match self {
            Self::NoLeader => return true,
            Self::Refused { refused } => refused,
            Self::Config(_) | Self::Attempt(_) => return false,
        };
        matches!(
            refused,
            ChangeRefused::InProgress | ChangeRefused::NotLeading { .. }
        )
    }
}

/// The reason a server keeps its certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RenewError {
    /// The client configuration is not usable.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The server did not answer. It may have replaced its certificate.
    #[error("{0}")]
    Attempt(#[from] AttemptError),
    /// The server refuses the new certificate.
    #[error("{reason}")]
    Refused {
        /// The server's explanation.
        reason: String,
    },
}

/// The reason a connection to one endpoint failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttemptError {
    /// The host name has no address.
    #[error("cannot resolve the host name: {reason}")]
    Unresolved {
        /// The error of the resolver.
        reason: String,
    },
    /// The server did not answer in time.
    #[error("no answer over UDP or TCP within {} ms", .after.as_millis())]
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
    fn after(&self, consequence: &str) -> String {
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
pub enum ConnectError {
    /// The configuration is not usable.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// No endpoint could be reached.
    #[error("cannot reach any server:{}", list(.attempts))]
    NoServerReachable {
        /// The attempts, one for each endpoint.
        attempts: Vec<Attempt>,
    },
    /// A server answered, but no session was opened in time. Most likely the cluster has no leader:
    /// retry, and check `folkmoot cluster status`.
    #[error(
        "a server answers, but no session was opened within {} ms: the cluster may have no leader, see `folkmoot cluster status`",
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

    /// Returns whether a server answers, but cannot decide on the identity before it has a leader.
    pub(crate) fn awaits_leader(&self) -> bool {
        let awaits = |attempt: &Attempt| match &attempt.error {
            AttemptError::Failed { reason } => is_not_caught_up(reason),
            _ => false,
        };
        matches!(self, Self::NoServerReachable { attempts } if attempts.iter().any(awaits))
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

/// The reason a request has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoResponse {
    /// The session ended before the reply arrived. Open a new session.
    #[error("the session {}{}", if *.expired { "expired" } else { "was closed" }, unknown(*.sent))]
    SessionEnded {
        /// True if the session expired, false if it was closed.
        expired: bool,
        /// Whether the request had been sent. If so, it may have taken effect.
        sent: bool,
    },
    /// No reply arrived within
    /// [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout). The request keeps
    /// its place in the session's order, and may still take effect.
    #[error("no reply within {} ms{}", .after.as_millis(), unknown(true))]
    TimedOut {
        /// How long the client waited.
        after: Duration,
    },
    /// The request was not sent, because 8,192 earlier requests and reads of the session had no
    /// reply for this long. Retry later, with fewer requests at the same time.
    #[error("not sent within {} ms, because too many earlier requests have no reply yet", .after.as_millis())]
    HeldBack {
        /// How long the client waited.
        after: Duration,
    },
    /// The session's background task was stopped, because its Tokio runtime was shut down.
    #[error("the session's runtime was shut down{}", unknown(true))]
    RuntimeStopped,
    /// The reply does not match the request, or says that a read has met a bug. This is a bug in the
    /// server or in the client: please report it.
    #[error("a bug has caused the reply {reply}: report this, with the server's log")]
    UnexpectedReply {
        /// The reply, in Rust's debug format.
        reply: String,
    },
}

const UNKNOWN: &str = ": check whether the request took effect before you repeat it";

fn unknown(sent: bool) -> &'static str {
    if sent {
        UNKNOWN
    } else {
        " before the request was sent"
    }
}

impl NoResponse {
    /// Returns whether the request may have taken effect.
    #[must_use]
    pub fn outcome_is_unknown(&self) -> bool {
        match self {
            Self::SessionEnded { sent, .. } => *sent,
            Self::HeldBack { .. } => false,
            Self::TimedOut { .. } | Self::RuntimeStopped | Self::UnexpectedReply { .. } => true,
        }
    }
}

/// The error of a write: the cluster refused it, or no reply arrived.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The cluster refused the write. Nothing changed.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// No reply arrived. See [`WriteError::outcome_is_unknown`].
    #[error(transparent)]
    NoResponse(#[from] NoResponse),
}

impl From<reply::Refusal> for WriteError {
    fn from(refusal: reply::Refusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl WriteError {
    /// Returns whether the same call can succeed later. It is false if the outcome is unknown,
    /// because a repeated write could take effect twice.
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) -> Result<(), folkmoot_client::WriteError> {
    /// if let Err(error) = session.set("/config", "new", Some(7)).await {
    ///     if error.outcome_is_unknown() {
    ///         println!("read /config to find out whether it was set: {error}");
    ///     } else if error.is_retryable() {
    ///         session.set("/config", "new", Some(7)).await?;
    ///     } else {
    ///         println!("not set: {error}");
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Refused(refusal) => refusal.is_retryable(),
            Self::NoResponse(unanswered) => matches!(unanswered, NoResponse::HeldBack { .. }),
        }
    }

    /// Returns whether the write may have taken effect. Read the state before you repeat it.
    #[must_use]
    pub fn outcome_is_unknown(&self) -> bool {
        match self {
            Self::Refused(_) => false,
            Self::NoResponse(unanswered) => unanswered.outcome_is_unknown(),
        }
    }

    /// Returns the refusal, if the cluster refused the write.
    #[must_use]
    pub fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Refused(refusal) => Some(refusal),
            Self::NoResponse(_) => None,
        }
    }
}

/// The error of a call to a plugin: it was rejected, it failed, or no reply arrived.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The plugin rejected the call. Nothing changed. The plugin's documentation lists its codes.
    #[error("{code}: {message}")]
    Rejected {
        /// The code, for programs.
        code: String,
        /// The message, for people.
        message: String,
        /// Further details, as keys and values.
        details: Vec<(String, String)>,
    },
    /// The plugin trapped, exceeded a limit or violated its contract. The cluster undid everything
    /// that the call had written.
    #[error("plugin fault ({kind}): {message}")]
    Fault {
        /// The kind of fault, such as `out-of-fuel`, `timeout`, `memory` or `panic`.
        kind: String,
        /// The description from the plugin host.
        message: String,
    },
    /// The kernel refused the call, or ended its wait.
    #[error(transparent)]
    Refused(Refusal),
    /// The reply is not the JSON that this client expects. The call may have taken effect. Check
    /// that the right plugin is mounted there.
    #[error("cannot parse the plugin's reply: {reason}")]
    BadReply {
        /// The error of the JSON parser.
        reason: String,
    },
    /// No reply arrived. See [`CallError::outcome_is_unknown`].
    #[error(transparent)]
    NoResponse(#[from] NoResponse),
}

impl From<WriteError> for CallError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Refused(Refusal::Rejected {
                code,
                message,
                details,
            }) => Self::Rejected {
                code,
                message,
                details,
            },
            WriteError::Refused(Refusal::PluginFault { kind, message }) => {
                Self::Fault { kind, message }
            }
            WriteError::Refused(refusal) => Self::Refused(refusal),
            WriteError::NoResponse(unanswered) => Self::NoResponse(unanswered),
        }
    }
}

impl CallError {
    /// Returns whether the same call can succeed later. It is false if the outcome is unknown, and
    /// after a rejection, because only the caller knows what a plugin's codes mean.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Refused(refusal) => refusal.is_retryable(),
            Self::NoResponse(unanswered) => matches!(unanswered, NoResponse::HeldBack { .. }),
            Self::Rejected { .. } | Self::Fault { .. } | Self::BadReply { .. } => false,
        }
    }

    /// Returns whether the call may have taken effect.
    #[must_use]
    pub fn outcome_is_unknown(&self) -> bool {
        match self {
            Self::Rejected { .. } | Self::Fault { .. } | Self::Refused(_) => false,
            Self::BadReply { .. } => true,
            Self::NoResponse(unanswered) => unanswered.outcome_is_unknown(),
        }
    }
}

/// The reason a read failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The server refused the read.
    #[error(transparent)]
    Refused(#[from] ReadRefusal),
    /// No reply arrived.
    #[error("{}", without_warning(.0))]
    NoResponse(NoResponse),
}

/// Removes the warning about an unknown outcome: a read has no effect.
fn without_warning(unanswered: &NoResponse) -> String {
    let text = unanswered.to_string();
    text.strip_suffix(UNKNOWN).unwrap_or(&text).to_owned()
}

impl From<NoResponse> for ReadError {
    fn from(unanswered: NoResponse) -> Self {
        Self::NoResponse(unanswered)
    }
}

impl From<client::ReadRefusal> for ReadError {
    fn from(refusal: client::ReadRefusal) -> Self {
        match refusal {
            bug @ client::ReadRefusal::InternalError => {
                crate::session::unexpected_reply(&bug).into()
            }
            other => Self::Refused(other.into()),
        }
    }
}

impl ReadError {
    /// Returns whether the same call can succeed later.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Refused(refusal) => match refusal {
                ReadRefusal::TooManyViews | ReadRefusal::TooManyReads | ReadRefusal::NoLeader => {
                    true
                }
                ReadRefusal::NotRecorded { reason } => *reason == RecordingEnd::Busy,
                ReadRefusal::NoNode { .. }
                | ReadRefusal::BadPath { .. }
                | ReadRefusal::Forbidden { .. } => false,
            },
            Self::NoResponse(unanswered) => match unanswered {
                NoResponse::TimedOut { .. } | NoResponse::HeldBack { .. } => true,
                NoResponse::SessionEnded { .. }
                | NoResponse::RuntimeStopped
                | NoResponse::UnexpectedReply { .. } => false,
            },
        }
    }

    /// Returns false: a read has no effect.
    #[must_use]
    pub fn outcome_is_unknown(&self) -> bool {
        false
    }
}

/// The reason a partition map cannot be read or watched.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MapError {
    /// The server refused to send the map: the group's name is not valid, the session watches too
    /// many maps, or its identity may not read the group.
    #[error("cannot watch the partition map of {group}: {reason}")]
    Refused {
        /// The group.
        group: String,
        /// The reason, for people.
        reason: String,
    },
    /// The group has no partition map.
    #[error("{group} has no partition map")]
    NoMap {
        /// The group.
        group: String,
    },
    /// The map has no such partition. A split replaces a partition by two with new ids.
    #[error("{group} has no partition {partition}")]
    NoPartition {
        /// The group.
        group: String,
        /// The partition.
        partition: PartitionId,
    },
    /// The members of the group could not be read.
    #[error(transparent)]
    Members(#[from] WatchError),
    /// The member has left the group, or has sent its request to leave. It owns no partitions. Join
    /// again to own some.
    #[error("{member} has left {group}: join again to own partitions")]
    Left {
        /// The group.
        group: String,
        /// The id of the member.
        member: String,
    },
    /// The map did not arrive within
    /// [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout).
    #[error("the partition map did not arrive within {} ms", .after.as_millis())]
    TimedOut {
        /// How long the client waited.
        after: Duration,
    },
    /// The session ended. Open a new session.
    #[error("the session {}", if *.expired { "expired" } else { "was closed" })]
    SessionEnded {
        /// True if the session expired, false if it was closed.
        expired: bool,
    },
    /// The session's background task was stopped, because its Tokio runtime was shut down.
    #[error("the session's runtime was shut down")]
    RuntimeStopped,
}

impl MapError {
    /// Returns whether the same call can succeed later.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::TimedOut { .. } => true,
            Self::Members(error) => error.is_retryable(),
            Self::Refused { .. }
            | Self::NoMap { .. }
            | Self::NoPartition { .. }
            | Self::Left { .. }
            | Self::SessionEnded { .. }
            | Self::RuntimeStopped => false,
        }
    }
}

impl From<NoResponse> for MapError {
    fn from(error: NoResponse) -> Self {
        match error {
            NoResponse::SessionEnded { expired, .. } => Self::SessionEnded { expired },
            NoResponse::TimedOut { after } | NoResponse::HeldBack { after } => {
                Self::TimedOut { after }
            }
            NoResponse::RuntimeStopped | NoResponse::UnexpectedReply { .. } => Self::RuntimeStopped,
        }
    }
}

/// The reason a component was not installed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InstallError {
    /// The component is larger than any cluster accepts. Nothing was sent.
    #[error("the component has {bytes} bytes, and the limit is {limit}")]
    TooLarge {
        /// The size of the component, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// The cluster refused the component, or no reply arrived.
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl InstallError {
    /// Returns whether the same call can succeed later. That includes a timeout, because installing
    /// the same component twice does no harm.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::TooLarge { .. } => false,
            Self::Write(WriteError::NoResponse(NoResponse::TimedOut { .. })) => true,
            Self::Write(error) => error.is_retryable(),
        }
    }

    /// Returns whether the component may have been installed.
    #[must_use]
    pub fn outcome_is_unknown(&self) -> bool {
        match self {
            Self::TooLarge { .. } => false,
            Self::Write(error) => error.outcome_is_unknown(),
        }
    }
}
