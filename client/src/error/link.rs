//! The errors of connections inside the client.
//!
//! The public enums cannot get variants, so they have several causes only as texts. The client decides
//! by the types here, and converts them when it returns.

use std::fmt;
use std::time::Duration;

use folkmoot_proto::ClusterId;
use folkmoot_proto::access::Denial;
use folkmoot_proto::client::Closure;

use super::{Attempt, AttemptError, BackupError, ChangeError, ConnectError, RenewError};

/// The reason a connection to one endpoint failed. Programs get an [`AttemptError`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LinkError {
    Unresolved {
        reason: String,
    },
    NoAnswer {
        after: Duration,
    },
    /// The host refuses both transports, so no server runs there.
    PortClosed {
        after: Duration,
    },
    NotTrusted {
        reason: String,
    },
    CertificateRefused {
        reason: String,
    },
    OtherCluster {
        expected: ClusterId,
        actual: ClusterId,
    },
    /// The server lacks the time or the room for another connection.
    Busy,
    /// The server refuses the identity, or a request for which it lacks the right.
    Denied(Denial),
    /// The server cannot decide on the identity before it has a leader.
    NotCaughtUp(Denial),
    Failed {
        reason: String,
    },
}

impl LinkError {
    pub(crate) fn is_busy(&self) -> bool {
        matches!(self, Self::Busy)
    }

    pub(crate) fn is_unanswered(&self) -> bool {
        matches!(self, Self::NoAnswer { .. } | Self::PortClosed { .. })
    }

    pub(crate) fn is_denied(&self) -> bool {
        matches!(self, Self::Denied(_))
    }

    /// Returns whether the same endpoint can answer later.
    pub(crate) fn is_retryable(&self) -> bool {
        match self {
            Self::Unresolved { .. }
            | Self::NoAnswer { .. }
            | Self::PortClosed { .. }
            | Self::Busy
            | Self::NotCaughtUp(_)
            | Self::Failed { .. } => true,
            Self::NotTrusted { .. }
            | Self::CertificateRefused { .. }
            | Self::OtherCluster { .. }
            | Self::Denied(_) => false,
        }
    }
}

impl fmt::Display for LinkError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        AttemptError::from(self.clone()).fmt(out)
    }
}

impl From<Closure> for LinkError {
    fn from(closure: Closure) -> Self {
        match closure {
            Closure::AccessDenied(denial) => Self::Denied(denial),
            Closure::NotCaughtUp(denial) => Self::NotCaughtUp(denial),
            Closure::OtherCluster { actual, expected } => Self::OtherCluster { expected, actual },
            Closure::Other(reason) => Self::Failed { reason },
        }
    }
}

impl From<LinkError> for AttemptError {
    fn from(error: LinkError) -> Self {
        match error {
            LinkError::Unresolved { reason } => Self::Unresolved { reason },
            LinkError::NoAnswer { after } | LinkError::PortClosed { after } => {
                Self::NoAnswer { after }
            }
            LinkError::NotTrusted { reason } => Self::NotTrusted { reason },
            LinkError::CertificateRefused { reason } => Self::CertificateRefused { reason },
            LinkError::OtherCluster { expected, actual } => Self::OtherCluster { expected, actual },
            LinkError::Busy => Self::Failed {
                reason: "the server takes no further connections at present: try again, or see \
                         `folkmoot cluster status`"
                    .to_owned(),
            },
            LinkError::Denied(denial) => Closure::AccessDenied(denial).into(),
            LinkError::NotCaughtUp(denial) => Closure::NotCaughtUp(denial).into(),
            LinkError::Failed { reason } => Self::Failed { reason },
        }
    }
}

macro_rules! as_attempt {
    ($($public:ty),*) => {$(
        impl From<LinkError> for $public {
            fn from(error: LinkError) -> Self {
                Self::Attempt(error.into())
            }
        }
    )*};
}

as_attempt!(BackupError, ChangeError, RenewError);

/// The endpoints of a failed round of attempts, with their errors. Programs get a [`ConnectError`].
#[derive(Clone, Debug)]
pub(crate) struct Unreachable(pub(crate) Vec<(String, LinkError)>);

impl Unreachable {
    pub(crate) fn at(endpoint: &str, error: LinkError) -> Self {
        Self(vec![(endpoint.to_owned(), error)])
    }

    fn errors(&self) -> impl Iterator<Item = &LinkError> {
        self.0.iter().map(|(_, error)| error)
    }

    /// Returns the message of a server that refuses the identity.
    pub(crate) fn denial(&self) -> Option<String> {
        self.errors().find_map(|error| match error {
            LinkError::Denied(denial) => Some(Closure::AccessDenied(denial.clone()).to_string()),
            _ => None,
        })
    }

    pub(crate) fn awaits_leader(&self) -> bool {
        self.errors()
            .any(|error| matches!(error, LinkError::NotCaughtUp(_)))
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.errors().any(LinkError::is_busy)
    }

    pub(crate) fn is_retryable(&self) -> bool {
        self.0.is_empty() || self.errors().any(LinkError::is_retryable)
    }
}

impl fmt::Display for Unreachable {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        ConnectError::from(self.clone()).fmt(out)
    }
}

impl From<Unreachable> for ConnectError {
    fn from(Unreachable(failed): Unreachable) -> Self {
        let attempt = |(endpoint, error): (String, LinkError)| Attempt {
            endpoint,
            error: error.into(),
        };
        let attempts = failed.into_iter().map(attempt).collect();
        Self::NoServerReachable { attempts }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_without_a_public_variant_keeps_its_meaning() {
        let denial = || Denial::new("ann has no role");
        for (error, denied) in [
            (LinkError::Busy, None),
            (LinkError::NotCaughtUp(denial()), None),
            (
                LinkError::Denied(denial()),
                Some("access denied: ann has no role"),
            ),
        ] {
            let private = Unreachable::at("a:1", error);
            assert_eq!(private.denial().as_deref(), denied);
            assert_eq!(private.is_retryable(), denied.is_none());
            let public = ConnectError::from(private);
            assert_eq!(public.denial(), denied);
            assert_eq!(public.is_retryable(), denied.is_none());
        }
    }
}
