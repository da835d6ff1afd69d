//! Decides whether a service tries again after an error, and when.

use std::error::Error;
use std::time::Duration;

use folkmoot_proto::Retry;
use tokio::task::JoinError;
use tokio::time::Instant;

use super::ServiceError;
use crate::access::AccessError;
use crate::transport::connector::secure_bytes;
use crate::{
    Attempt, AttemptError, CacheError, CallError, ConfigError, ConnectError, ErrorKind, GrantError,
    InstallError, MapError, NoResponse, ReadError, Refusal, WatchError, WriteError,
};

const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_LAST: Duration = Duration::from_secs(4);
/// An operator takes longer, and each attempt of a denied fleet costs the servers a handshake.
const PAUSE_FOR_OPERATOR: Duration = Duration::from_secs(30);
/// After an attempt that has lasted this long, the pauses are short again.
const STEADY: Duration = Duration::from_secs(30);

/// Growing pauses between attempts.
#[derive(Debug)]
pub struct Pauses {
    next: Duration,
    limit: Duration,
    attempted: Instant,
}

impl Default for Pauses {
    fn default() -> Self {
        Self::new()
    }
}

impl Pauses {
    /// Begins with the shortest pause.
    #[must_use]
    pub fn new() -> Self {
        Self {
            next: PAUSE_FIRST,
            limit: PAUSE_LAST,
            attempted: Instant::now(),
        }
    }

    /// Limits the next pauses by the cure of the last attempt's error.
    pub(super) fn adapt(&mut self, cure: Retry) {
        self.limit = if matches!(cure, Retry::Operator) {
            PAUSE_FOR_OPERATOR
        } else {
            PAUSE_LAST
        };
    }

    fn advance(&mut self) -> Duration {
        let pause = self.next.min(self.limit);
        self.next = pause * 2;
        pause
    }

    /// Waits for a random time between half the pause and all of it, so that clients do not act together.
    pub async fn wait(&mut self) {
        if self.attempted.elapsed() >= STEADY {
            self.next = PAUSE_FIRST;
        }
        let [random, ..] = secure_bytes();
        tokio::time::sleep(self.advance() * (257 + u32::from(random)) / 512).await;
        self.attempted = Instant::now();
    }
}

/// How far a service has come when an attempt ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// It has never had a session.
    Starting,
    Working,
    /// The work's session has expired, which can be the cause of any result.
    Expired,
    /// The program has closed the client.
    Closed,
}

/// Returns whether a service tries again, after a success or after an error with this cure.
pub(super) fn repeats(stage: Stage, outcome: Result<(), Retry>) -> bool {
    match (stage, outcome) {
        (Stage::Expired, _) => true,
        (Stage::Closed, _) | (_, Ok(()) | Err(Retry::Never)) => false,
        (_, Err(Retry::Operator)) => stage == Stage::Working,
        (_, Err(_)) => true,
    }
}

pub(super) fn cure(error: &(dyn Error + 'static)) -> Retry {
    row(error).map_or(Retry::Never, |kind| kind.facts().retry)
}

/// Returns whether the work has failed with an error that the library cannot cure.
pub(super) fn is_own(result: &Result<(), ServiceError>) -> bool {
    matches!(result, Err(error) if matches!(cure(&**error), Retry::Never))
}

/// Returns whether the error, or one of its sources, only reports that a task was aborted.
pub(super) fn is_cancellation(error: &(dyn Error + 'static)) -> bool {
    match error.downcast_ref::<JoinError>() {
        Some(error) => error.is_cancelled(),
        None => error.source().is_some_and(is_cancellation),
    }
}

/// Returns whether other credentials could help an open connection.
pub(super) fn is_denied(error: &(dyn Error + 'static)) -> bool {
    matches!(
        row(error),
        Some(ErrorKind::AccessDenied | ErrorKind::Forbidden)
    )
}

fn is_other(attempt: &Attempt) -> bool {
    matches!(attempt.error, AttemptError::OtherCluster { .. })
}

/// Returns whether all known servers belong to another cluster.
pub(super) fn is_replaced(error: &ConnectError) -> bool {
    matches!(error, ConnectError::NoServerReachable { attempts }
        if !attempts.is_empty() && attempts.iter().all(is_other))
}

/// Returns whether all `configured` endpoints belong to another cluster. With fewer, one can be wrong.
pub(super) fn is_replaced_at(error: &ConnectError, configured: &[String]) -> bool {
    let ConnectError::NoServerReachable { attempts } = error else {
        return false;
    };
    let is_taken = |own: &String| {
        attempts
            .iter()
            .any(|it| it.endpoint == *own && is_other(it))
    };
    !configured.is_empty() && configured.iter().all(is_taken)
}

/// Returns whether the program uses a session that it has closed, or a malformed endpoint. These
/// share their codes with errors that can pass.
fn is_mistake(error: &(dyn Error + 'static)) -> bool {
    use {ConfigError::BadEndpoint, ConfigError::NoEndpoints, NoResponse::SessionEnded};
    macro_rules! is {
        ($pattern:pat) => {
            matches!(error.downcast_ref(), Some(&$pattern))
        };
    }
    is!(WriteError::NoResponse(SessionEnded { expired: false, .. }))
        || is!(ReadError::NoResponse(SessionEnded { expired: false, .. }))
        || is!(CallError::NoResponse(SessionEnded { expired: false, .. }))
        || is!(WatchError::SessionEnded { expired: false })
        || is!(MapError::SessionEnded { expired: false })
        || is!(ConnectError::Config(NoEndpoints | BadEndpoint { .. }))
}

/// Finds the row of the table of errors, for this error or one of its sources. A plugin's rejection
/// has the row of its code. A program's own error has none.
pub(super) fn row(error: &(dyn Error + 'static)) -> Option<ErrorKind> {
    if is_mistake(error) {
        return None;
    }
    if let Some(CacheError::Connect(error)) = error.downcast_ref::<CacheError>() {
        return row(error);
    }
    if let Some(GrantError::Call(error)) = error.downcast_ref::<GrantError>() {
        return row(error);
    }
    if let Some(CallError::Rejected { code, .. }) = error.downcast_ref::<CallError>() {
        return ErrorKind::from_code(code);
    }
    if let Some(WriteError::Refused(Refusal::Rejected { code, .. })) =
        error.downcast_ref::<WriteError>()
    {
        return ErrorKind::from_code(code);
    }
    if let Some(error) = error.downcast_ref::<ConnectError>() {
        // Its own kind does not tell an outage from a wrong certificate.
        return Some(match (error.is_retryable(), is_replaced(error)) {
            (true, _) => ErrorKind::NoServerReachable,
            (false, true) => ErrorKind::OtherCluster,
            (false, false) => ErrorKind::Unauthenticated,
        });
    }
    macro_rules! by_kind {
        ($($family:ty),*) => {$(
            if let Some(error) = error.downcast_ref::<$family>() {
                return Some(error.kind());
            }
        )*};
    }
    by_kind!(WriteError, ReadError, CallError, GrantError, WatchError);
    by_kind!(MapError, CacheError, InstallError, AccessError);
    error.source().and_then(row)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Zxid;

    #[derive(Debug, thiserror::Error)]
    #[error("cannot serve")]
    struct Wrapped(#[source] MapError);

    fn passes(error: impl Error + 'static) -> [bool; 2] {
        [Stage::Starting, Stage::Working].map(|stage| repeats(stage, Err(cure(&error))))
    }

    #[test]
    fn every_state_repeats_or_ends() {
        let stages = [
            Stage::Starting,
            Stage::Working,
            Stage::Expired,
            Stage::Closed,
        ];
        for (outcome, expected) in [
            (Ok(()), [false, false, true, false]),
            (Err(Retry::Never), [false, false, true, false]),
            (Err(Retry::Operator), [false, true, true, false]),
            (Err(Retry::NewSession), [true, true, true, false]),
            (Err(Retry::Later), [true, true, true, false]),
        ] {
            assert_eq!(
                stages.map(|stage| repeats(stage, outcome)),
                expected,
                "{outcome:?}"
            );
        }
    }

    #[test]
    fn a_mistake_of_the_program_ends_its_service() {
        for expired in [false, true] {
            let ended = || NoResponse::SessionEnded {
                expired,
                sent: false,
            };
            assert_eq!(passes(WriteError::NoResponse(ended())), [expired; 2]);
            assert_eq!(passes(ReadError::NoResponse(ended())), [expired; 2]);
            let call = CallError::NoResponse(ended());
            assert_eq!(passes(GrantError::Call(call)), [expired; 2]);
            assert_eq!(passes(WatchError::SessionEnded { expired }), [expired; 2]);
            assert_eq!(
                passes(Wrapped(MapError::SessionEnded { expired })),
                [expired; 2]
            );
        }
        assert_eq!(
            passes(ConnectError::Config(ConfigError::NoEndpoints)),
            [false; 2]
        );
    }

    #[test]
    fn a_wait_that_the_program_has_limited_is_not_repeated() {
        for kind in [
            ErrorKind::DeadlineExceeded,
            ErrorKind::Held,
            ErrorKind::WaitEnded,
        ] {
            assert!(!repeats(Stage::Working, Err(kind.facts().retry)));
        }
    }

    #[test]
    fn only_the_pauses_for_an_operator_grow_long() {
        let mut pauses = Pauses::new();
        for (cure, seconds) in [
            (Retry::Later, 4),
            (Retry::Operator, 30),
            (Retry::NewSession, 4),
        ] {
            pauses.adapt(cure);
            let longest = (0..20).map(|_| pauses.advance()).max();
            assert_eq!(longest, Some(Duration::from_secs(seconds)));
        }
    }

    #[test]
    fn one_wrong_endpoint_is_no_restore() {
        let [expected, actual] = [[1; 16], [2; 16]].map(folkmoot_proto::ClusterId);
        let (endpoint, error) = (
            "a".to_owned(),
            AttemptError::OtherCluster { expected, actual },
        );
        let attempts = vec![Attempt { endpoint, error }];
        let error = ConnectError::NoServerReachable { attempts };
        assert!(is_replaced_at(&error, &["a".into()]));
        assert!(!is_replaced_at(&error, &["a".into(), "b".into()]));
    }

    #[test]
    fn only_errors_that_can_pass_are_curable() {
        let (after, group) = (Duration::ZERO, "g".to_owned());
        assert_eq!(passes(WatchError::Compacted { floor: Zxid(7) }), [true; 2]);
        assert_eq!(passes(Wrapped(MapError::TimedOut { after })), [true; 2]);
        assert_eq!(passes(Wrapped(MapError::NoMap { group })), [false, true]);
        assert_eq!(passes(std::fmt::Error), [false; 2]);
        let (path, token) = ("/a".to_owned(), Zxid(7));
        assert_eq!(passes(GrantError::NotHeld { path, token }), [true; 2]);
        for (code, expected) in [("not-holder", true), ("bad-name", false), ("mine", false)] {
            let (code, message, details) = (code.to_owned(), String::new(), Vec::new());
            let error = GrantError::Call(CallError::Rejected {
                code,
                message,
                details,
            });
            assert_eq!(passes(error), [expected; 2]);
        }
        let (endpoint, reason) = (String::new(), String::new());
        let error = AttemptError::CertificateRefused { reason };
        let attempts = vec![Attempt { endpoint, error }];
        assert_eq!(
            passes(ConnectError::NoServerReachable { attempts }),
            [false, true]
        );
    }
}
