//! The kind of each error.

use folkmoot_proto::ErrorKind;
use folkmoot_proto::released::{denial_in, rejection_kind};

use super::{
    AttemptError, BackupError, CallError, ChangeError, ConfigError, ConnectError, InstallError,
    MapError, NoResponse, ReadError, RenewError, WriteError,
};
use crate::GrantError;
use crate::access::AccessError;

impl ConfigError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        ErrorKind::Configuration
    }
}

impl AttemptError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self.denial() {
            Some(_) => ErrorKind::AccessDenied,
            None => ErrorKind::NoServerReachable,
        }
    }
}

impl ConnectError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            _ if self.denial().is_some() => ErrorKind::AccessDenied,
            Self::Config(error) => error.kind(),
            Self::NoServerReachable { .. } => ErrorKind::NoServerReachable,
            Self::NoLeader { .. } => ErrorKind::NoLeader,
            Self::Refused(_) => ErrorKind::SessionRefused,
        }
    }
}

impl NoResponse {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            _ if self.outcome_is_unknown() => ErrorKind::OutcomeUnknown,
            Self::HeldBack { .. } => ErrorKind::NoAnswer,
            _ => ErrorKind::SessionEnded,
        }
    }
}

impl WriteError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Refused(refusal) => refusal.kind(),
            Self::NoResponse(unanswered) => unanswered.kind(),
        }
    }
}

impl CallError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Rejected { code, details, .. } => rejection_kind(code, details),
            Self::Fault { .. } => ErrorKind::PluginFault,
            Self::Refused(refusal) => refusal.kind(),
            Self::BadReply { .. } => ErrorKind::BadReply,
            Self::NoResponse(unanswered) => unanswered.kind(),
        }
    }
}

impl ReadError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Refused(refusal) => refusal.kind(),
            Self::NoResponse(NoResponse::UnexpectedReply { .. }) => ErrorKind::InternalError,
            // A read has no effect, so its outcome is never unknown.
            Self::NoResponse(_) => ErrorKind::NoAnswer,
        }
    }
}

impl MapError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Refused { reason, .. } if denial_in(reason) == Some(reason) => {
                ErrorKind::AccessDenied
            }
            Self::Refused { .. } => ErrorKind::MapRefused,
            Self::NoMap { .. } => ErrorKind::UnknownMap,
            Self::NoPartition { .. } => ErrorKind::UnknownPartition,
            Self::Members(error) => error.kind(),
            Self::Left { .. } => ErrorKind::MemberLeft,
            Self::TimedOut { .. } => ErrorKind::NoAnswer,
            Self::SessionEnded { .. } | Self::RuntimeStopped => ErrorKind::SessionEnded,
        }
    }
}

impl InstallError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::TooLarge { .. } => ErrorKind::TooLarge,
            Self::Write(error) => error.kind(),
        }
    }
}

impl GrantError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotHeld { .. } => ErrorKind::NotHeld,
            Self::Call(error) => error.kind(),
        }
    }
}

impl AccessError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::UpgradeNeeded => ErrorKind::UpgradeNeeded,
            Self::Changed => ErrorKind::DocumentChanged,
            Self::Read(error) => error.kind(),
            Self::Replace(error) => error.kind(),
        }
    }
}

impl ChangeError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Config(error) => error.kind(),
            Self::NoLeader => ErrorKind::NoLeader,
            Self::Attempt(attempt) if attempt.denial().is_some() => ErrorKind::AccessDenied,
            Self::Attempt(_) => ErrorKind::OutcomeUnknown,
            Self::Refused { .. } => ErrorKind::ServersNotChanged,
        }
    }
}

impl BackupError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Attempt(attempt) if attempt.denial().is_some() => ErrorKind::AccessDenied,
            _ => ErrorKind::BackupFailed,
        }
    }
}

impl RenewError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Config(error) => error.kind(),
            Self::Attempt(attempt) if attempt.denial().is_some() => ErrorKind::AccessDenied,
            Self::Attempt(_) | Self::Refused { .. } => ErrorKind::CertificatesNotRenewed,
        }
    }
}
