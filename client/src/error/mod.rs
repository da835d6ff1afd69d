//! The errors: one enum for each family of operations.
//!
//! Three methods show callers what to do next:
//!
//! - `kind()`: the cause. The enums here never change, so only this method names later causes.
//! - `is_retryable()`: the same call can succeed later, and it is safe to repeat it even if the
//!   first one took effect.
//! - `outcome_is_unknown()`: the request may have taken effect, although no reply confirms it.

mod connection;
mod followers;
mod kinds;
mod link;
mod operator;
#[cfg(test)]
mod tests;

use std::time::Duration;

use folkmoot_client_core::WatchError;
use folkmoot_proto::client;
use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::released::{ReadRefusal, Refusal};
use folkmoot_proto::reply;

pub use self::connection::{Attempt, AttemptError, ConnectError};
pub use self::followers::FollowerError;
pub(crate) use self::link::{LinkError, Unreachable};
pub use self::operator::{BackupError, ChangeError, RenewError};

/// The reason a client configuration is not usable. Retrying does not help: correct the
/// configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum ConfigError {
    /// The list of endpoints is empty.
    #[error("no endpoints are configured: give the address of at least one server, as HOST:PORT")]
    NoEndpoints,
    /// An endpoint is not of the form `HOST:PORT`.
    #[error("{endpoint:?} is not an address of the form HOST:PORT{}", advice_for_url(.endpoint))]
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

/// Returns the end of the message about an endpoint that is a URL, as those of etcd are.
fn advice_for_url(endpoint: &str) -> String {
    let Some((_, rest)) = endpoint.split_once("://") else {
        return String::new();
    };
    let address = rest.split('/').next().unwrap_or(rest);
    match address.contains(':') {
        true => format!(": write {address:?}, if that is the server's port for clients"),
        false => ": write the host and its port for clients, without a scheme".to_owned(),
    }
}

/// The reason a request has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{}", self.cause_text(), self.warning())]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum NoResponse {
    /// The session ended before the reply arrived. Open a new session.
    SessionEnded {
        /// True if the session expired, false if it was closed.
        expired: bool,
        /// Whether the request had been sent. If so, it may have taken effect.
        sent: bool,
    },
    /// No reply arrived within
    /// [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout). The request keeps
    /// its place in the session's order, and may still take effect.
    TimedOut {
        /// How long the client waited.
        after: Duration,
    },
    /// The request was not sent, because 8,192 earlier requests and reads of the session had no
    /// reply for this long. Retry later, with fewer requests at the same time.
    HeldBack {
        /// How long the client waited.
        after: Duration,
    },
    /// The session's background task was stopped, because its Tokio runtime was shut down.
    RuntimeStopped,
    /// The reply does not match the request, or says that a read has met a bug. This is a bug in the
    /// server or in the client: please report it.
    UnexpectedReply {
        /// The reply, in Rust's debug format.
        reply: String,
    },
}

impl NoResponse {
    /// Returns the message without its warning, which does not apply to a read.
    fn cause_text(&self) -> String {
        match self {
            Self::SessionEnded { expired, sent } => {
                let end = if *expired { "expired" } else { "was closed" };
                let time = if *sent {
                    ""
                } else {
                    " before the request was sent"
                };
                format!("the session {end}{time}")
            }
            Self::TimedOut { after } => format!("no reply within {} ms", after.as_millis()),
            Self::HeldBack { after } => format!(
                "not sent within {} ms, because too many earlier requests have no reply yet",
                after.as_millis()
            ),
            Self::RuntimeStopped => "the session's runtime was shut down".to_owned(),
            Self::UnexpectedReply { reply } => {
                format!("a bug has caused the reply {reply}: report this, with the server's log")
            }
        }
    }

    const fn warning(&self) -> &'static str {
        match self {
            Self::SessionEnded { sent: true, .. }
            | Self::TimedOut { .. }
            | Self::RuntimeStopped => {
                ": check whether the request took effect before you repeat it"
            }
            Self::SessionEnded { sent: false, .. }
            | Self::HeldBack { .. }
            | Self::UnexpectedReply { .. } => "",
        }
    }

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
#[expect(clippy::exhaustive_enums, reason = "released")]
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
        self.kind().is_retryable()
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
#[expect(clippy::exhaustive_enums, reason = "released")]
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
    /// after a plugin's rejection, because only the caller can interpret its codes.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.kind().is_retryable()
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
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum ReadError {
    /// The server refused the read.
    #[error(transparent)]
    Refused(#[from] ReadRefusal),
    /// No reply arrived.
    #[error("{}", .0.cause_text())]
    NoResponse(NoResponse),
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
            Self::Refused(refusal) => refusal.kind().is_retryable(),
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
#[expect(clippy::exhaustive_enums, reason = "released")]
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
    #[error(
        "{group} has no partition {partition}: read the map, because a split or a merge gives new ids"
    )]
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
            Self::Members(error) => error.is_retryable(),
            other => other.kind().is_retryable(),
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
#[expect(clippy::exhaustive_enums, reason = "released")]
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
