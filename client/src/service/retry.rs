//! Decides whether a service tries again after an error, and when.

use std::error::Error;
use std::time::Duration;

use folkmoot_proto::Retry;
use tokio::time::Instant;

use crate::access::AccessError;
use crate::transport::connector::secure_bytes;
use crate::{
    Attempt, AttemptError, CacheError, CallError, ConnectError, ErrorKind, GrantError,
    InstallError, MapError, ReadError, Refusal, WatchError, WriteError,
};

const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_LAST: Duration = Duration::from_secs(4);
/// After an attempt that has lasted this long, the pauses are short again.
const STEADY: Duration = Duration::from_secs(30);

/// Growing pauses between attempts.
pub(super) struct Pauses {
    next: Duration,
    attempted: Instant,
}

impl Pauses {
    pub(super) fn new() -> Self {
        Self {
            next: PAUSE_FIRST,
            attempted: Instant::now(),
        }
    }

    /// Waits for a random time between half the pause and all of it, so that clients do not act together.
    pub(super) async fn wait(&mut self) {
        if self.attempted.elapsed() >= STEADY {
            self.next = PAUSE_FIRST;
        }
        let [random, ..] = secure_bytes();
        tokio::time::sleep(self.next * (257 + u32::from(random)) / 512).await;
        (self.next, self.attempted) = ((self.next * 2).min(PAUSE_LAST), Instant::now());
    }
}

/// Returns whether to try again. Only what `has_worked` waits for an operator.
pub(super) fn can_pass(error: &(dyn Error + 'static), has_worked: bool) -> bool {
    match row(error).map(|kind| kind.facts().retry) {
        None | Some(Retry::Never) => false,
        Some(Retry::Operator) => has_worked,
        Some(_) => true,
    }
}

/// Returns whether only servers of another cluster answer. The program then needs a new client.
pub(super) fn is_replaced(error: &ConnectError) -> bool {
    let is_other = |attempt: &Attempt| matches!(attempt.error, AttemptError::OtherCluster { .. });
    matches!(error, ConnectError::NoServerReachable { attempts }
        if !error.is_retryable() && attempts.iter().any(is_other))
}

/// Finds the row of the table of errors, for this error or one of its sources. A plugin's rejection
/// has the row of its code.
pub(super) fn row(error: &(dyn Error + 'static)) -> Option<ErrorKind> {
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
        [false, true].map(|has_worked| can_pass(&error, has_worked))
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
