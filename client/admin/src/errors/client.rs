//! The codes of the client library's errors.

use folkmoot_client::access::AccessError;
use folkmoot_client::{
    BackupError, CallError, ChangeError, ConfigError, ConnectError, InstallError, MapError,
    NoResponse, ReadError, ReadRefusal, RecordingEnd, Refusal, Session, WatchEnd, WatchError,
    WriteError,
};
use folkmoot_proto::reply::DENIED;

use super::exit::NO_CLUSTER;
use super::{Code, Failure};

/// Returns the failure of a session that has ended without a refusal of the cluster.
fn session_ended(error: impl std::fmt::Display) -> Failure {
    Code::SessionEnded.because(error).with_exit(NO_CLUSTER)
}

/// Returns the failure of a request for which the identity lacks a right.
fn denied(error: impl std::fmt::Display) -> Failure {
    let hint = "`folkmoot auth whoami` lists your rights, and `folkmoot auth apply` changes them";
    Code::AccessDenied.because(error).and(hint)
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
            _ => Code::Rejected.because(error),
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
        let code = match &error {
            ConnectError::Config(_) => return Self::configuration(error),
            ConnectError::Refused(_) => return Code::SessionRefused.because(error),
            ConnectError::NoServerReachable { .. } => Code::NoServerReachable,
            ConnectError::NoLeader { .. } => Code::NoLeader,
        };
        // Each attempt has a line.
        let text = error.to_string();
        let mut lines = text.lines().map(str::to_owned);
        code.because(lines.next().unwrap_or_default())
            .and_all(lines)
    }
}

impl From<ChangeError> for Failure {
    fn from(error: ChangeError) -> Self {
        let code = match &error {
            ChangeError::Config(_) => Code::Configuration,
            ChangeError::NoLeader => Code::NoLeader,
            ChangeError::Attempt(attempt) if attempt.denial().is_some() => Code::AccessDenied,
            ChangeError::Attempt(_) => Code::OutcomeUnknown,
            ChangeError::Refused { .. } => Code::ServersNotChanged,
        };
        code.because(error)
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::configuration(error)
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        match &error {
            BackupError::Attempt(attempt) if attempt.denial().is_some() => {
                Code::AccessDenied.because(error)
            }
            _ => Code::BackupFailed.because(error),
        }
    }
}

impl From<NoResponse> for Failure {
    fn from(error: NoResponse) -> Self {
        match &error {
            _ if error.outcome_is_unknown() => Code::OutcomeUnknown.because(error),
            NoResponse::HeldBack { .. } => Code::NoAnswer.because(error),
            _ => session_ended(error),
        }
    }
}

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Self {
        match &error {
            WriteError::Refused(Refusal::Rejected { code, .. }) => Self::rejected(code, &error),
            WriteError::Refused(refusal) if refusal.is_access_denied() => denied(refusal),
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
                let details = details.iter().map(|(key, value)| format!(" {key}={value}"));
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
        let code = match &error {
            ReadError::Refused(refusal) if refusal.is_access_denied() => return denied(error),
            ReadError::Refused(ReadRefusal::NoNode { .. }) => Code::NoNode,
            ReadError::Refused(ReadRefusal::BadPath { .. }) => Code::BadPath,
            ReadError::Refused(ReadRefusal::TooManyViews) => Code::TooManyViews,
            ReadError::Refused(ReadRefusal::TooManyReads) => Code::TooManyReads,
            ReadError::Refused(ReadRefusal::NoLeader) => Code::NoLeader,
            ReadError::Refused(ReadRefusal::Forbidden { .. }) => Code::Forbidden,
            ReadError::Refused(ReadRefusal::NotRecorded { reason }) => match reason {
                RecordingEnd::UnknownMount { .. } => Code::UnknownMount,
                RecordingEnd::Busy => Code::RecordingInProgress,
                RecordingEnd::LeaderChanged => Code::LeaderChanged,
                RecordingEnd::TooSlow { .. } => Code::TooSlow,
            },
            // A read has no effect, so its outcome is never unknown.
            ReadError::NoResponse(_) => Code::NoAnswer,
        };
        code.because(error)
    }
}

impl From<WatchError> for Failure {
    fn from(error: WatchError) -> Self {
        let code = match &error {
            WatchError::Compacted { .. } => Code::Compacted,
            WatchError::Ended(end) if *end == WatchEnd::ACCESS_DENIED => return denied(error),
            WatchError::Ended(WatchEnd::BadPath { .. }) => Code::BadPath,
            WatchError::Ended(_) | WatchError::ConsumerTooSlow { .. } => Code::WatchEnded,
            WatchError::TimedOut { .. } => Code::NoAnswer,
            WatchError::SessionEnded { .. } | WatchError::RuntimeStopped => {
                return session_ended(error);
            }
        };
        code.because(error)
    }
}

impl From<MapError> for Failure {
    fn from(error: MapError) -> Self {
        let code = match error {
            MapError::Members(error) => return error.into(),
            MapError::Refused { ref reason, .. } if reason.starts_with(DENIED) => {
                return denied(error);
            }
            MapError::Refused { .. } => Code::MapRefused,
            MapError::NoMap { .. } => Code::UnknownMap,
            MapError::NoPartition { .. } => Code::UnknownPartition,
            MapError::Left { .. } => Code::MemberLeft,
            MapError::TimedOut { .. } => Code::NoAnswer,
            MapError::SessionEnded { .. } | MapError::RuntimeStopped => {
                return session_ended(error);
            }
        };
        code.because(error)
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
    use crate::errors::exit::UNKNOWN;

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
