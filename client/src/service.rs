//! Work that continues across the ends of sessions.

pub(crate) mod consume;
pub(crate) mod copy;
mod join;
pub(crate) mod lead;
pub(crate) mod retry;
pub(crate) mod shared;
mod staleness;

use std::error::Error;
use std::future::ready;
use std::pin::pin;
use std::time::Duration;

use folkmoot_proto::Retry;
use tokio::sync::watch;
use tokio::time::timeout;

use self::retry::{Pauses, Stage, cure, is_cancellation, is_denied, is_own, repeats, row};
use crate::session::overrun::Overrun;
use crate::session::shutdown::ShutdownCause;
use crate::{Client, ErrorKind, Session, SessionState};

/// The time in which the cluster can show that a loss has caused an error of the work.
const LOSS_CHECK: Duration = Duration::from_secs(1);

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

    fn is_requested(&self) -> bool {
        self.0.has_changed().is_err()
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
    /// After the session has expired, any result is logged, and the work runs again. After `shutdown`,
    /// the cluster gets the [shutdown timeout](Client::set_shutdown_timeout). Work that ignores the end
    /// of its session is an [overrun](Client::exit_on_overrun).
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
    /// a restore that the client [does not follow](Client::follow_restores). A
    /// [closed](Client::close) client also causes a `ConnectError`.
    pub async fn run<Work: Future<Output = Result<(), ServiceError>>>(
        &self,
        shutdown: impl Future,
        mut work: impl FnMut(Session, Stop) -> Work,
    ) -> Result<(), ServiceError> {
        let watched = |session: Session, stop: Stop| {
            let working = work(session.clone(), stop.clone());
            run_once(session, stop, working)
        };
        self.serve(shutdown, watched).await
    }

    /// Does the same as [`Client::run`], for work that detects its own losses and overruns.
    async fn serve<Work: Future<Output = Result<(), ServiceError>>>(
        &self,
        shutdown: impl Future,
        work: impl FnMut(Session, Stop) -> Work,
    ) -> Result<(), ServiceError> {
        // The signal's output is dropped at once, because it need not be `Send`.
        let signal = async {
            shutdown.await;
        };
        // In a box, because it would enlarge the future of every caller.
        let repeat = |shutdown: Stop| Box::pin(self.repeat(shutdown, work));
        let (result, _) = supervise(repeat, signal).await;
        result
    }

    async fn repeat<Work: Future<Output = Result<(), ServiceError>>>(
        &self,
        shutdown: Stop,
        mut work: impl FnMut(Session, Stop) -> Work,
    ) -> Result<(), ServiceError> {
        let mut pauses = Pauses::new();
        let mut stage = Stage::Starting;
        let mut is_repeat = false;
        let mut was_denied = false;
        // A session whose close the cluster has not confirmed. This handle keeps its task trying.
        let mut former: Option<Session> = None;
        loop {
            let opening = async {
                if is_repeat {
                    pauses.wait().await;
                }
                self.open_for_service(was_denied).await
            };
            let opened = tokio::select! {
                biased;
                () = shutdown.requested() => break,
                error = self.shared.until_closed() => Err(error),
                opened = opening => opened,
            };
            is_repeat = true;
            was_denied = false;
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
            if let Some(former) = former.take() {
                // The cluster answers, so the former session expires within this time at the latest.
                tokio::spawn(async move { timeout(former.timeout(), former.close()).await });
            }

            match self.attempt(&session, &shutdown, &mut work).await {
                Next::End(result) => return result,
                Next::Repeat { cure, is_denied } => {
                    pauses.adapt(cure);
                    was_denied = is_denied;
                }
            }
            former = Some(session).filter(|session| !has_ended(session));
        }
        if let Some(former) = former {
            former.begin_shutdown(ShutdownCause::Signal);
            let _ = former.close().await;
        }
        Ok(())
    }

    fn stage(&self, reached: Stage) -> Stage {
        if self.is_closed() {
            Stage::Closed
        } else {
            reached
        }
    }

    /// Runs [`work_and_close`], and limits its waits for the cluster once the service must end.
    async fn attempt<Work: Future<Output = Result<(), ServiceError>>>(
        &self,
        session: &Session,
        shutdown: &Stop,
        work: &mut impl FnMut(Session, Stop) -> Work,
    ) -> Next {
        let hurry = async {
            let cause = tokio::select! {
                biased;
                () = shutdown.requested() => ShutdownCause::Signal,
                // A closed client gets no replies, so the close of the session could wait for ever.
                _ = self.shared.until_closed() => ShutdownCause::Close,
            };
            session.begin_shutdown(cause);
        };
        let steps = work_and_close(session, shutdown, work);
        let (next, _) = supervise(|_: Stop| steps, hurry).await;
        next
    }
}

/// Runs the work once, and closes its session.
async fn work_and_close<Work: Future<Output = Result<(), ServiceError>>>(
    session: &Session,
    shutdown: &Stop,
    work: &mut impl FnMut(Session, Stop) -> Work,
) -> Next {
    let end = shutdown.or(ended(session));
    let (result, _) = supervise(|stop: Stop| work(session.clone(), stop), end).await;
    let is_lost = has_expired(session);
    let stage = if is_lost {
        Stage::Expired
    } else {
        Stage::Working
    };
    let outcome = result.as_ref().copied().map_err(|error| cure(&**error));
    let is_curable = repeats(stage, outcome);
    let is_shutdown = shutdown.is_requested();
    let has_timed_out = session.shutdown_time_left() == Some(Duration::ZERO);
    match &result {
        // The shutdown has logged that the cluster does not answer.
        Err(error) if has_timed_out && row(&**error) == Some(ErrorKind::OutcomeUnknown) => {}
        Err(error) if is_curable => tracing::warn!(%error, "the service's work has failed"),
        Ok(()) if is_lost => tracing::warn!("the service's session has expired"),
        _ => {}
    }
    if is_curable && !is_shutdown {
        session.retire(true).await;
        return Next::Repeat {
            cure: outcome.err().unwrap_or(Retry::NewSession),
            is_denied: result.is_err_and(|error| is_denied(&*error)),
        };
    }
    // After an error, the session has ended already, or expires.
    let _ = session.close().await;
    Next::End(match result {
        Err(error) if is_shutdown && (is_curable || is_cancellation(&*error)) => Ok(()),
        result => result,
    })
}

/// The step of a service after an attempt.
enum Next {
    Repeat { cure: Retry, is_denied: bool },
    End(Result<(), ServiceError>),
}

/// Runs the work of [`Client::run`]. Only the end of its session stops it, and not that of a lease.
async fn run_once(
    session: Session,
    stop: Stop,
    work: impl Future<Output = Result<(), ServiceError>>,
) -> Result<(), ServiceError> {
    let mut states = session.state_changes();
    let expired = async move {
        while let Some(state) = states.next().await {
            if state == (SessionState::Ended { expired: true }) {
                return;
            }
        }
        // The work has closed the session itself.
        std::future::pending::<()>().await;
    };
    let overrun = Overrun::new(&session, "the work of `run`".to_owned());
    let result = overrun.watch(expired, ready(())).during(work).await;
    if is_own(&result) && !stop.is_requested() {
        // The error may be caused by an expiry that the client has not detected yet, so ask the cluster.
        let _ = timeout(LOSS_CHECK, session.sync()).await;
    }
    result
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

fn has_ended(session: &Session) -> bool {
    matches!(session.state(), SessionState::Ended { .. })
}

fn has_expired(session: &Session) -> bool {
    session.state() == SessionState::Ended { expired: true }
}
