//! Work that continues across the ends of sessions.

pub(crate) mod consume;
pub(crate) mod copy;
pub(crate) mod lead;
pub(crate) mod retry;
pub(crate) mod shared;

use std::error::Error;
use std::pin::pin;

use folkmoot_proto::Retry;
use tokio::sync::watch;

use self::retry::{Pauses, Stage, cure, is_denied, repeats};
use crate::{Client, Session, SessionState};

/// Any error of a service's work. [`Client::run`] looks for this crate's errors in it, and among its
/// sources.
pub type ServiceError = Box<dyn Error + Send + Sync>;

/// The request that a service's work returns: see [`Client::run`], [`Client::lead`] and
/// [`Client::consume`]. Cheap to clone.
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
    /// runs never overlap. The pauses between them grow from 0.1 to 4 s, or to 30 s for an operator.
    /// The work also runs again
    /// after an error that time or an operator can cure, such as an outage, a lost grant, a missing
    /// mount or a withdrawn right. Each one is logged.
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
    /// [`ConnectError`](crate::ConnectError) that is not retryable, before the first session or after
    /// a restore that the client [does not follow](Client::follow_restores).
    pub async fn run<Work: Future<Output = Result<(), ServiceError>>>(
        &self,
        shutdown: impl Future,
        mut work: impl FnMut(Session, Stop) -> Work,
    ) -> Result<(), ServiceError> {
        let mut shutdown = pin!(async {
            shutdown.await;
        });
        let mut pauses = Pauses::new();
        let (mut is_repeat, mut stage, mut was_denied) = (false, Stage::Starting, false);
        loop {
            let opening = async {
                if is_repeat {
                    pauses.wait().await;
                }
                self.open_for_service(was_denied).await
            };
            let opened = tokio::select! {
                biased;
                () = &mut shutdown => return Ok(()),
                error = self.shared.until_closed() => Err(error),
                opened = opening => opened,
            };
            (is_repeat, was_denied) = (true, false);
            let session = match opened {
                Ok(session) => session,
                Err(error) if repeats(self.stage(stage), Err(cure(&error))) => {
                    tracing::warn!(%error, "cannot open a session: trying again");
                    pauses.adapt(cure(&error));
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            stage = Stage::Working;

            let end = async {
                tokio::select! {
                    () = &mut shutdown => true,
                    () = ended(&session) => false,
                }
            };
            let (result, is_last) = supervise(|stop| work(session.clone(), stop), end).await;
            let has_expired = matches!(session.state(), SessionState::Ended { expired: true });
            // After an error, the session has ended already, or expires.
            let _ = session.close().await;

            let reached = if has_expired { Stage::Expired } else { stage };
            let outcome = result.as_ref().copied().map_err(|error| cure(&**error));
            if !repeats(reached, outcome) {
                return result;
            }
            pauses.adapt(outcome.err().unwrap_or(Retry::NewSession));
            match result {
                Ok(()) => tracing::warn!("the service's session has expired"),
                Err(error) => {
                    was_denied = is_denied(&*error);
                    tracing::warn!(%error, "the service's work has failed");
                }
            }
            if is_last == Some(true) {
                return Ok(());
            }
        }
    }

    fn stage(&self, reached: Stage) -> Stage {
        if self.is_closed() {
            Stage::Closed
        } else {
            reached
        }
    }
}

/// Runs work until it returns, and requests its stop when `end` completes. Returns both results.
async fn supervise<T, Cause, Work: Future<Output = T>>(
    work: impl FnOnce(Stop) -> Work,
    end: impl Future<Output = Cause>,
) -> (T, Option<Cause>) {
    let (running, stop) = watch::channel(());
    let mut working = pin!(work(Stop(stop)));
    let cause = tokio::select! {
        biased;
        cause = end => cause,
        result = &mut working => return (result, None),
    };
    drop(running);
    (working.await, Some(cause))
}

async fn ended(session: &Session) {
    let mut states = session.state_changes();
    while states.next().await.is_some() {}
}
