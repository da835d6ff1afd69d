//! Detects work that outlasts its lease.

use std::sync::{Arc, Once};
use std::time::Duration;

use tokio::task::AbortHandle;

use crate::session::Session;
use crate::session::stopping::{Incident, Stopping};

/// The time that work has to obey its stop.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// A last guarded write can fail exactly at the end of the lease. The work has this time to return.
const LEASE_GRACE: Duration = Duration::from_millis(250);
const GRACE_STEP: Duration = Duration::from_millis(50);

/// The report that some work outlasts its lease. It and its clones are logged at most once.
#[derive(Clone)]
pub(crate) struct Overrun {
    stopping: Stopping,
    work: String,
    once: Arc<Once>,
}

impl Overrun {
    /// Prepares the report. `work` becomes the subject of its sentence.
    pub(crate) fn new(session: &Session, work: String) -> Self {
        Self {
            stopping: session.stopping().clone(),
            work,
            once: Arc::new(Once::new()),
        }
    }

    /// Reports the overrun unless the watchdog is dropped first. It has a task of its own, because the
    /// work may block its thread.
    pub(crate) fn watch(
        self,
        stop_requested: impl Future<Output = ()> + Send + 'static,
        lease_ended: impl Future<Output = ()> + Send + 'static,
    ) -> Watchdog {
        let task = tokio::spawn(async move {
            stop_requested.await;
            let after_lease = async {
                lease_ended.await;
                grace(LEASE_GRACE).await;
            };
            tokio::join!(grace(STOP_GRACE), after_lease);
            let incident = Incident::Overrun(self.work);
            self.once.call_once(|| self.stopping.report(incident));
        });
        Watchdog(task.abort_handle())
    }
}

/// Waits in short steps, so that a pause of the process cannot use up the time.
async fn grace(mut left: Duration) {
    while !left.is_zero() {
        tokio::time::sleep(GRACE_STEP).await;
        left = left.saturating_sub(GRACE_STEP);
    }
}

/// The watch over running work. Drop it when the work has returned.
#[must_use]
pub(crate) struct Watchdog(AbortHandle);

impl Watchdog {
    /// Runs the work, and ends with it.
    pub(crate) async fn during<T>(self, work: impl Future<Output = T>) -> T {
        let _watchdog = self;
        work.await
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::session::tests::unattended;

    #[tokio::test(start_paused = true)]
    async fn an_overrun_needs_an_ignored_stop_and_the_end_of_the_lease() {
        let (session, _commands) = unattended(None);
        let mut incidents = session.stopping().record();
        let overrun = Overrun::new(&session, "it".to_owned());
        let slow = || sleep(Duration::from_secs(60));
        let never_stopped = overrun.clone().watch(pending(), ready(()));
        never_stopped.during(slow()).await;
        let with_lease = overrun.clone().watch(ready(()), pending());
        with_lease.during(slow()).await;
        let obedient = overrun.clone().watch(ready(()), ready(()));
        obedient.during(sleep(Duration::from_millis(900))).await;
        slow().await;
        assert!(incidents.is_empty());

        for _ in 0..2 {
            let deaf = overrun.clone().watch(ready(()), ready(()));
            deaf.during(slow()).await;
        }
        assert_eq!(incidents.try_recv(), Ok(Incident::Overrun("it".to_owned())));
        assert!(incidents.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn an_overrun_is_reported_when_both_graces_have_passed() {
        let (session, _commands) = unattended(None);
        let mut incidents = session.stopping().record();
        for (lease_millis, report_millis) in [(0, 1000), (900, 1150), (3000, 3250)] {
            let began = Instant::now();
            let lease = sleep(Duration::from_millis(lease_millis));
            let watchdog = Overrun::new(&session, "it".to_owned()).watch(ready(()), lease);
            watchdog.during(incidents.recv()).await;
            assert_eq!(began.elapsed(), Duration::from_millis(report_millis));
        }
    }
}
