//! The codes of the client library's errors.

use super::exit::NO_CLUSTER;
use super::{Code, Failure};
use crate::access::AccessError;
use crate::{
    BackupError, CallError, ChangeError, ConfigError, ConnectError, ErrorKind, InstallError,
    MapError, NoResponse, NodesError, ReadError, Refusal, Session, WatchError, WriteError,
};

/// Returns the failure for an error of a session's request, unless the cluster has refused a write.
fn failure(kind: ErrorKind, error: impl std::fmt::Display) -> Failure {
    let failure = Code::from(kind).because(error);
    match kind {
        ErrorKind::SessionEnded => failure.with_exit(NO_CLUSTER),
        ErrorKind::AccessDenied => failure.and(
            "`folkmoot auth whoami` lists your rights, and `folkmoot auth apply` changes them",
        ),
        _ => failure,
    }
}

impl Failure {
    /// Adds the cause if the servers refuse the session in which this failure has occurred.
    #[must_use]
    pub fn in_session(self, session: &Session) -> Self {
        match session.denial() {
            None => self,
            Some(denial) if self.exit == NO_CLUSTER || self.code == Code::AccessDenied => {
                Code::AccessDenied.because(denial)
            }
            // Scripts must still see that a grant was lost, or that an outcome is unknown.
            Some(denial) => self.and(denial),
        }
    }
}

impl From<AccessError> for Failure {
    fn from(error: AccessError) -> Self {
        match error {
            AccessError::UpgradeNeeded => Code::UpgradeNeeded.because(error),
            AccessError::Changed => Code::DocumentChanged.because(error),
            AccessError::Read(error) => error.into(),
            AccessError::Replace(error) => error.into(),
        }
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        if let Some(denial) = error.denial() {
            let stale = "Other servers do not answer, so this one can have an old document: see \
                         `folkmoot cluster status`";
            let stale = error.is_retryable().then(|| stale.to_owned());
            return Code::AccessDenied.because(denial).and_all(stale);
        }
        let code = Code::from(error.kind());
        if !matches!(error, ConnectError::NoServerReachable { .. }) {
            return code.because(error);
        }
        // Each attempt has a line.
        let text = error.to_string();
        let mut lines = text.lines().map(str::to_owned);
        code.because(lines.next().unwrap_or_default())
            .and_all(lines)
    }
}

impl From<ChangeError> for Failure {
    fn from(error: ChangeError) -> Self {
        Code::from(error.kind()).because(error)
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::configuration(error)
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        Code::from(error.kind()).because(error)
    }
}

impl From<NoResponse> for Failure {
    fn from(error: NoResponse) -> Self {
        failure(error.kind(), error)
    }
}

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Self {
        match &error {
            WriteError::Refused(Refusal::Rejected { code, .. }) => Self::rejected(code, &error),
            WriteError::Refused(refusal) if refusal.is_access_denied() => {
                failure(refusal.kind(), refusal)
            }
            WriteError::Refused(refusal) => Self::rejected(refusal.code(), refusal),
            WriteError::NoResponse(unanswered) => unanswered.clone().into(),
        }
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Rejected {
                ref code,
                ref details,
                ..
            } => {
                // The message of the kernel's own rejection has its facts.
                let details = details
                    .iter()
                    .filter(|_| error.kind() == ErrorKind::Rejected);
                let details = details.map(|(key, value)| format!(" {key}={value}"));
                Self::rejected(code, format!("{error}{}", details.collect::<String>()))
            }
            CallError::Fault { .. } => Code::PluginFault.because(error),
            CallError::Refused(refusal) => WriteError::Refused(refusal).into(),
            CallError::BadReply { .. } => Code::BadReply.because(error),
            CallError::NoResponse(unanswered) => unanswered.into(),
        }
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        failure(error.kind(), error)
    }
}

impl From<NodesError> for Failure {
    fn from(error: NodesError) -> Self {
        failure(error.kind(), error)
    }
}

impl From<WatchError> for Failure {
    fn from(error: WatchError) -> Self {
        failure(error.kind(), error)
    }
}

impl From<MapError> for Failure {
    fn from(error: MapError) -> Self {
        failure(error.kind(), error)
    }
}

impl From<crate::FollowerError> for Failure {
    fn from(error: crate::FollowerError) -> Self {
        match error {
            crate::FollowerError::Withdrawal(error) => error.into(),
            other => failure(other.kind(), other),
        }
    }
}

impl From<InstallError> for Failure {
    fn from(error: InstallError) -> Self {
        match error {
            InstallError::TooLarge { .. } => Code::TooLarge.because(error),
            InstallError::Write(error) => error.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::exit::UNKNOWN;

    #[test]
    fn refusals_and_unknown_outcomes_have_different_exit_codes() {
        let path = "/a".to_owned();
        let refused = Failure::from(WriteError::Refused(Refusal::NotEmpty { path }));
        let json =
            r#"{"error":"not-empty","exit":1,"message":"/a has children: delete them first"}"#;
        assert_eq!(serde_json::to_string(&refused).unwrap(), json);
        assert_eq!(serde_json::from_str::<Failure>(json).unwrap(), refused);
        for (sent, exit) in [(true, UNKNOWN), (false, NO_CLUSTER)] {
            let expired = true;
            let ended = WriteError::NoResponse(NoResponse::SessionEnded { expired, sent });
            assert_eq!(Failure::from(ended).exit, exit);
        }
        let reason = "it is not JSON".to_owned();
        let unreadable = CallError::BadReply { reason };
        assert!(unreadable.outcome_is_unknown());
        assert_eq!(Failure::from(unreadable).exit, UNKNOWN);
    }
}
