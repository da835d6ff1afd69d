//! Work that continues across the ends of sessions.

use std::error::Error;
use std::pin::pin;
use std::time::Duration;

use folkmoot_proto::Retry;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::transport::connector::secure_bytes;
use crate::{
    CallError, Client, ErrorKind, GrantError, MapError, ReadError, Session, SessionState,
    WatchError, WriteError,
};

const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_LAST: Duration = Duration::from_secs(4);
/// After work that has lasted this long, the pauses are short again.
const STEADY: Duration = Duration::from_secs(30);

/// Any error of a service's work. [`Client::run`] looks for this crate's errors in it, and among its
/// sources.
pub type ServiceError = Box<dyn Error + Send + Sync>;

/// The request that a service's work returns: its session has ended, or the service shuts down.
/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct Stop(watch::Receiver<()>);

impl Stop {
    /// Waits until the work must return, or has returned. Cancel safe.
    pub async fn requested(&self) {
        // The sender sends nothing, and is dropped.
        let _ = self.0.clone().changed().await;
    }

    /// Returns the result of `work`, or drops it and returns `None` when the stop is requested.
    pub async fn or<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.requested() => None,
            result = work => Some(result),
        }
    }
}

impl Client {
    /// Runs `work` with a session, and again with a new one whenever that has expired. It returns
    /// after `shutdown` has completed, or when the work is done while its session lives.
    ///
    /// The work must return when its [`Stop`] is requested. Only then is its session closed, so two
    /// runs never overlap. The pauses between them grow from 0.1 to 4 s. The work also runs again
    /// after an error that a new session can cure: an outage, an unknown outcome, a lost grant, a
    /// watch that has ended, or a member's id that is still in use.
    ///
    /// Dropping this future drops the work, and leaves its session to expire.
    ///
    /// ```no_run
    /// # use folkmoot_client::{Client, Group, MemberSpec, ServiceError};
    /// # async fn example(client: Client) -> Result<(), ServiceError> {
    /// let service = client.run(tokio::signal::ctrl_c(), |session, stop| async move {
    ///     let spec = MemberSpec::at("10.0.0.7:9000");
    ///     let me = Group::new(&session, "web").join("w1", spec).await?;
    ///     stop.requested().await;
    ///     me.leave().await?;
    ///     Ok(())
    /// });
    /// service.await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Any other error of the work while its session lives, or a
    /// [`ConnectError`](crate::ConnectError) that is not retryable.
    pub async fn run<Work: Future<Output = Result<(), ServiceError>>>(
        &self,
        shutdown: impl Future,
        mut work: impl FnMut(Session, Stop) -> Work,
    ) -> Result<(), ServiceError> {
        let mut shutdown = pin!(async {
            shutdown.await;
        });
        let mut pause = Duration::ZERO;
        loop {
            let wait = jitter(pause);
            let opening = async {
                tokio::time::sleep(wait).await;
                self.open_session().await
            };
            let opened = tokio::select! {
                biased;
                () = &mut shutdown => return Ok(()),
                opened = opening => opened,
            };
            pause = (pause * 2).clamp(PAUSE_FIRST, PAUSE_LAST);
            let session = match opened {
                Ok(session) => session,
                Err(error) if error.is_retryable() && !self.is_closed() => {
                    tracing::warn!(%error, "cannot open a session: trying again");
                    continue;
                }
                Err(error) => return Err(error.into()),
            };

            let began = Instant::now();
            let (running, stop) = watch::channel(());
            let mut working = pin!(work(session.clone(), Stop(stop)));
            let (result, is_last) = tokio::select! {
                result = &mut working => (Some(result), false),
                () = &mut shutdown => (None, true),
                () = ended(&session) => (None, false),
            };
            drop(running);
            let result = match result {
                Some(result) => result,
                None => working.await,
            };
            let has_expired = matches!(session.state(), SessionState::Ended { expired: true });
            // After an error, the session has ended already, or expires.
            let _ = session.close().await;

            match result {
                Err(error) if !has_expired && !is_curable(&*error) => return Err(error),
                _ if is_last => return Ok(()),
                Ok(()) if !has_expired => return Ok(()),
                Ok(()) => tracing::warn!("the session has expired: opening another"),
                Err(error) => tracing::warn!(%error, "the work has failed: running it again"),
            }
            if began.elapsed() >= STEADY {
                pause = PAUSE_FIRST;
            }
        }
    }
}

async fn ended(session: &Session) {
    let mut states = session.state_changes();
    while states.next().await.is_some() {}
}

/// Returns a random time between half the pause and all of it, so that clients do not act together.
fn jitter(pause: Duration) -> Duration {
    let [random, ..] = secure_bytes();
    pause * (257 + u32::from(random)) / 512
}

fn can_pass(kind: ErrorKind) -> bool {
    let kind = match kind {
        // This client's released name for a lost grant.
        ErrorKind::NotHeld => ErrorKind::GrantLost,
        other => other,
    };
    kind.facts().retry != Retry::Never
}

fn is_curable(error: &(dyn Error + 'static)) -> bool {
    macro_rules! decide {
        ($($family:ty),*) => {$(
            if let Some(error) = error.downcast_ref::<$family>() {
                return can_pass(error.kind());
            }
        )*};
    }
    decide!(
        WriteError, ReadError, CallError, GrantError, WatchError, MapError
    );
    error.source().is_some_and(is_curable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Zxid;

    #[derive(Debug, thiserror::Error)]
    #[error("cannot serve")]
    struct Wrapped(#[source] MapError);

    #[test]
    fn only_errors_that_can_pass_are_curable() {
        let (after, group) = (Duration::ZERO, "g".to_owned());
        assert!(is_curable(&WatchError::Compacted { floor: Zxid(7) }));
        assert!(is_curable(&Wrapped(MapError::TimedOut { after })));
        assert!(!is_curable(&Wrapped(MapError::NoMap { group })));
        assert!(!is_curable(&std::fmt::Error));
        let (path, token) = ("/a".to_owned(), Zxid(7));
        assert!(is_curable(&GrantError::NotHeld { path, token }));
    }
}
