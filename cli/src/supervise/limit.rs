//! The end of a job whose leases can end before that of its session.

use std::time::Duration;

use tokio::sync::watch;

use super::messages::Deadlines;
use super::system::now;

/// The time by which a job must have ended. The caller of [`run`](super::Supervisor::run) moves it,
/// and the keeper enforces it even while this process is paused.
pub(crate) struct Limit {
    session_timeout: Duration,
    /// A time of [`now`], or none if only the session limits the job.
    end: watch::Sender<Option<Duration>>,
    /// The last end that was sent to the keeper.
    sent: watch::Sender<Option<Duration>>,
    is_stopped: watch::Sender<bool>,
}

impl Limit {
    pub(crate) fn new(session_timeout: Duration) -> Self {
        Self {
            session_timeout,
            end: watch::Sender::new(None),
            sent: watch::Sender::new(None),
            is_stopped: watch::Sender::new(false),
        }
    }

    pub(crate) fn end(&self) -> Option<Duration> {
        *self.end.borrow()
    }

    /// Moves the end, and returns when it has been sent to the keeper.
    pub(crate) async fn set(&self, end: Option<Duration>) {
        self.end.send_replace(end);
        // The wait cannot fail, because this type has the sender.
        let _ = self.sent.subscribe().wait_for(|sent| *sent == end).await;
    }

    /// Returns whether a job with this end must get SIGTERM already.
    pub(crate) fn is_near(&self, end: Duration) -> bool {
        self.before(end).stop <= now()
    }

    /// Stops the job: SIGTERM immediately, and SIGKILL after the grace period or before the end.
    pub(crate) fn stop(&self) {
        self.is_stopped.send_replace(true);
    }

    pub(super) async fn stopped(&self) {
        let _ = self.is_stopped.subscribe().wait_for(|is| *is).await;
    }

    /// Waits for an end that the keeper lacks. Cancel safe.
    pub(super) async fn changed(&self) -> Option<Duration> {
        let sent = *self.sent.borrow();
        let _ = self.end.subscribe().wait_for(|end| *end != sent).await;
        self.end()
    }

    pub(super) fn was_sent(&self, end: Option<Duration>) {
        self.sent.send_replace(end);
    }

    /// Returns the deadlines of the job, if the lease of its session ends at `expiry`.
    pub(super) fn deadlines(&self, expiry: Duration) -> Deadlines {
        self.before(self.end().map_or(expiry, |end| end.min(expiry)))
    }

    /// Leaves the job a third of the timeout to stop, as jeopardy does. Killing takes time too.
    fn before(&self, end: Duration) -> Deadlines {
        Deadlines {
            stop: end.saturating_sub(self.session_timeout / 3),
            kill: end.saturating_sub(self.session_timeout / 50),
        }
    }
}
