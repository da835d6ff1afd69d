//! The errors of an operator's requests, each of which has a connection of its own.

use folkmoot_proto::servers::ChangeRefused;

use super::{AttemptError, ConfigError};

/// The reason a backup was not copied.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "released")]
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
#[expect(clippy::exhaustive_enums, reason = "released")]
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
#[expect(clippy::exhaustive_enums, reason = "released")]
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
