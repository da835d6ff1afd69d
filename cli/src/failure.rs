//! Errors of the command: an exit code, an error code for programs, and a message.

use folkmoot_client::{
    CallError, ChangeError, ConnectError, InstallError, MapError, NoResponse, ReadError,
    ReadRefusal, RecordingEnd, WatchEnd, WatchError, WriteError,
};
use folkmoot_io::escape;
use serde_json::json;

use crate::args::Format;
use crate::ui::note;

/// The cluster refused the request, or a server failed.
pub(crate) const REFUSED: u8 = 1;
/// Invalid usage or configuration.
pub(crate) const CONFIGURATION: u8 = 2;
/// No server can be reached, or the cluster has no leader.
pub(crate) const NO_CLUSTER: u8 = 3;
/// The request may have taken effect.
pub(crate) const UNKNOWN: u8 = 4;
/// A decision in `plugin replay` differs from the recorded one.
pub(crate) const DIFFERENT: u8 = 5;
/// Nothing was granted in time, or a grant or membership was lost (`EX_TEMPFAIL`).
pub(crate) const NO_LOCK: u8 = 75;
/// The reader closed the output: the exit code that shells use for SIGPIPE.
pub(crate) const BROKEN_PIPE: u8 = 141;
/// The error code if no server can be reached.
pub(crate) const NO_SERVER_REACHABLE: &str = "no-server-reachable";
/// The exit code that shells use for SIGINT.
pub(crate) const INTERRUPTED: u8 = 130;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) exit: u8,
    /// The code of the refusal, or another error code of the same style.
    pub(crate) code: String,
    /// Empty if nothing is to be printed.
    pub(crate) message: String,
    /// Further lines. A line break inside the message, or inside one of these, is printed escaped.
    details: Vec<String>,
}

impl Failure {
    pub(crate) fn new(exit: u8, code: &str, message: impl std::fmt::Display) -> Self {
        Self {
            exit,
            code: code.to_owned(),
            message: message.to_string(),
            details: Vec::new(),
        }
    }

    /// Adds a line.
    pub(crate) fn and(self, line: impl Into<String>) -> Self {
        self.and_all([line.into()])
    }

    pub(crate) fn and_all(mut self, lines: impl IntoIterator<Item = String>) -> Self {
        self.details.extend(lines);
        self
    }

    /// Prints the error to stderr.
    pub(crate) fn report(&self, format: Format) {
        match format {
            _ if self.message.is_empty() => {}
            Format::Text => {
                note(format!("folkmoot: {}", self.message));
                self.details.iter().for_each(note);
            }
            Format::Json => {
                let lines = [std::slice::from_ref(&self.message), &self.details].concat();
                let document =
                    json!({ "error": self.code, "message": lines.join("\n"), "exit": self.exit });
                note(escape::json(&document.to_string()));
            }
        }
    }

    pub(crate) fn configuration(message: impl std::fmt::Display) -> Self {
        Self::new(CONFIGURATION, "configuration", message)
    }

    /// A file that cannot be read or written.
    pub(crate) fn file(path: &std::path::Path, error: &std::io::Error) -> Self {
        Self::configuration(format!("{}: {error}", path.display()))
    }

    pub(crate) fn interrupted() -> Self {
        Self::new(INTERRUPTED, "interrupted", "")
    }
}

/// All lines as one, for a note.
impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)?;
        self.details
            .iter()
            .try_for_each(|line| write!(f, " {}", line.trim()))
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        let (exit, code) = match &error {
            ConnectError::Config(_) => (CONFIGURATION, "configuration"),
            ConnectError::NoServerReachable { .. } => (NO_CLUSTER, NO_SERVER_REACHABLE),
            ConnectError::NoLeader { .. } => (NO_CLUSTER, "no-leader"),
            ConnectError::Refused(_) => (REFUSED, "session-refused"),
        };
        let (ConnectError::NoServerReachable { .. } | ConnectError::NoLeader { .. }) = error else {
            return Self::new(exit, code, error);
        };
        // Each attempt has a line.
        let text = error.to_string();
        let mut lines = text.lines().map(str::to_owned);
        Self::new(exit, code, lines.next().unwrap_or_default()).and_all(lines)
    }
}

impl From<ChangeError> for Failure {
    fn from(error: ChangeError) -> Self {
        let (exit, code) = match &error {
            ChangeError::Config(_) => (CONFIGURATION, "configuration"),
            ChangeError::NoLeader => (NO_CLUSTER, "no-leader"),
            ChangeError::Attempt(_) => (UNKNOWN, "outcome-unknown"),
            ChangeError::Refused { .. } => (REFUSED, "servers-not-changed"),
        };
        Self::new(exit, code, error)
    }
}

impl From<folkmoot_client::ConfigError> for Failure {
    fn from(error: folkmoot_client::ConfigError) -> Self {
        ConnectError::from(error).into()
    }
}

impl From<NoResponse> for Failure {
    fn from(error: NoResponse) -> Self {
        let (exit, code) = match &error {
            error if error.outcome_is_unknown() => (UNKNOWN, "outcome-unknown"),
            NoResponse::HeldBack { .. } => (NO_CLUSTER, "no-answer"),
            _ => (NO_CLUSTER, "session-ended"),
        };
        Self::new(exit, code, error)
    }
}

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Refused(refusal) => {
                let code = match &refusal {
                    folkmoot_client::Refusal::Rejected { code, .. } => code.clone(),
                    refusal => refusal.code().to_owned(),
                };
                Self::new(REFUSED, &code, refusal)
            }
            WriteError::NoResponse(unanswered) => unanswered.into(),
        }
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Rejected {
                code,
                message,
                details,
            } => {
                let details: Vec<_> = details
                    .iter()
                    .map(|(key, value)| format!(" {key}={value}"))
                    .collect();
                let text = format!("{code}: {message}{}", details.concat());
                Self::new(REFUSED, &code, text)
            }
            CallError::Fault { .. } => Self::new(REFUSED, "plugin-fault", error),
            CallError::Refused(refusal) => WriteError::Refused(refusal).into(),
            // The call may have taken effect.
            CallError::BadReply { .. } => Self::new(UNKNOWN, "bad-reply", error),
            CallError::NoResponse(unanswered) => unanswered.into(),
        }
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        let (exit, code) = match &error {
            ReadError::Refused(ReadRefusal::NoNode { .. }) => (REFUSED, "no-node"),
            ReadError::Refused(ReadRefusal::BadPath { .. }) => (REFUSED, "bad-path"),
            ReadError::Refused(ReadRefusal::TooManyViews) => (REFUSED, "too-many-views"),
            ReadError::Refused(ReadRefusal::TooManyReads) => (REFUSED, "too-many-reads"),
            ReadError::Refused(ReadRefusal::NoLeader) => (NO_CLUSTER, "no-leader"),
            ReadError::Refused(ReadRefusal::Forbidden { .. }) => (REFUSED, "forbidden"),
            ReadError::Refused(ReadRefusal::NotRecorded { reason }) => match reason {
                RecordingEnd::UnknownMount { .. } => (REFUSED, "unknown-mount"),
                RecordingEnd::Busy => (REFUSED, "recording-in-progress"),
                RecordingEnd::LeaderChanged => (REFUSED, "leader-changed"),
                RecordingEnd::TooSlow { .. } => (REFUSED, "too-slow"),
            },
            // A read has no effect, so its outcome is never unknown.
            ReadError::NoResponse(_) => (NO_CLUSTER, "no-answer"),
        };
        Self::new(exit, code, error)
    }
}

impl From<WatchError> for Failure {
    fn from(error: WatchError) -> Self {
        let (exit, code) = match &error {
            WatchError::Compacted { .. } => (REFUSED, "compacted"),
            WatchError::Ended(WatchEnd::BadPath { .. }) => (REFUSED, "bad-path"),
            WatchError::Ended(_) | WatchError::ConsumerTooSlow { .. } => (REFUSED, "watch-ended"),
            WatchError::TimedOut { .. } => (NO_CLUSTER, "no-answer"),
            WatchError::SessionEnded { .. } | WatchError::RuntimeStopped => {
                (NO_CLUSTER, "session-ended")
            }
        };
        Self::new(exit, code, error)
    }
}

impl From<MapError> for Failure {
    fn from(error: MapError) -> Self {
        let (exit, code) = match error {
            MapError::Members(error) => return error.into(),
            MapError::Refused { .. } => (REFUSED, "map-refused"),
            MapError::NoMap { .. } => (REFUSED, "unknown-map"),
            MapError::NoPartition { .. } => (REFUSED, "unknown-partition"),
            MapError::Left { .. } => (REFUSED, "member-left"),
            MapError::TimedOut { .. } => (NO_CLUSTER, "no-answer"),
            MapError::SessionEnded { .. } | MapError::RuntimeStopped => {
                (NO_CLUSTER, "session-ended")
            }
        };
        Self::new(exit, code, error)
    }
}

impl From<InstallError> for Failure {
    fn from(error: InstallError) -> Self {
        match error {
            InstallError::TooLarge { .. } => Self::new(REFUSED, "too-large", error),
            InstallError::Write(error) => error.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use folkmoot_client::Refusal;

    #[test]
    fn refusals_and_unknown_outcomes_have_different_exit_codes() {
        let refused = WriteError::Refused(Refusal::NotEmpty {
            path: "/a".to_owned(),
        });
        assert_eq!(
            Failure::from(refused),
            Failure::new(REFUSED, "not-empty", "/a has children: delete them first")
        );
        let sent = NoResponse::SessionEnded {
            expired: true,
            sent: true,
        };
        assert_eq!(Failure::from(WriteError::NoResponse(sent)).exit, UNKNOWN);
        let unsent = NoResponse::SessionEnded {
            expired: true,
            sent: false,
        };
        assert_eq!(
            Failure::from(WriteError::NoResponse(unsent)).exit,
            NO_CLUSTER
        );
        let unreadable = CallError::BadReply {
            reason: "it is not JSON".to_owned(),
        };
        assert!(unreadable.outcome_is_unknown());
        assert_eq!(Failure::from(unreadable).exit, UNKNOWN);
    }
}
