//! The state of a session, and its changes.

use std::time::Duration;

use folkmoot_client_core::{LeaseView, SessionState};
use folkmoot_proto::Tick;
use tokio::sync::watch;

use crate::session::clock;

/// The maximum time between two readings of the clock. Timers stop while the machine is suspended,
/// but the lease continues to run. The client must notice soon after a suspension that it has
/// expired.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// The current state of a session, and its changes.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) {
/// use folkmoot_client::SessionState;
/// let mut changes = session.state_changes();
/// let state = changes.wait_for(SessionState::Jeopardy).await;
/// println!("stop the work that relies on the session: {state:?}");
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct StateChanges {
    lease: watch::Receiver<LeaseView>,
    last: Option<SessionState>,
}

impl StateChanges {
    pub(crate) fn new(lease: watch::Receiver<LeaseView>) -> Self {
        Self { lease, last: None }
    }

    /// Returns the current state at first, then each change, and `None` after the session has
    /// ended. States that have already passed are skipped. After a suspension of the machine, a
    /// change is reported within 250 ms. Cancel safe.
    pub async fn next(&mut self) -> Option<SessionState> {
        if matches!(self.last, Some(SessionState::Ended { .. })) {
            return None;
        }
        loop {
            let view = *self.lease.borrow_and_update();
            let now = clock::now();
            let state = view.state_at(now);
            if self.last != Some(state) {
                self.last = Some(state);
                return Some(state);
            }
            let next = match state {
                SessionState::Active => Some(view.jeopardy_at),
                SessionState::Jeopardy => Some(view.expires_at),
                SessionState::LeaseExpired | SessionState::Ended { .. } => None,
            };
            let pause = next.map(|at| pause(now, at));
            tokio::select! {
                changed = self.lease.changed() => changed.ok()?,
                () = sleep(pause) => {}
            }
        }
    }

    /// Waits until the session's state is `at_best` or worse.
    pub async fn wait_for(&mut self, at_best: SessionState) -> SessionState {
        while let Some(state) = self.next().await {
            if state >= at_best {
                return state;
            }
        }
        // The session's task was stopped, so that nothing renews the lease.
        self.last
            .unwrap_or(SessionState::LeaseExpired)
            .max(SessionState::LeaseExpired)
    }

    /// Returns the time until the session's state is `at_best` or worse, if no further heartbeat is
    /// acknowledged. Pass it to a watchdog that stops your work even if this process hangs. For
    /// [`SessionState::Ended`], this is the time until the lease expires.
    #[must_use]
    pub fn time_until(&self, at_best: SessionState) -> Duration {
        time_until(&self.lease.borrow(), at_best, clock::now())
    }

    /// Waits until [`StateChanges::time_until`] has a new deadline, usually because a heartbeat was
    /// acknowledged. Waits forever once the session's task has stopped. Cancel safe.
    pub async fn lease_changed(&mut self) {
        if self.lease.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

fn time_until(view: &LeaseView, at_best: SessionState, now: Tick) -> Duration {
    let at = match at_best {
        _ if view.state >= at_best => now,
        SessionState::Jeopardy => view.jeopardy_at,
        _ => view.expires_at,
    };
    Duration::from_micros(at.0.saturating_sub(now.0))
}

/// Returns the time to sleep: until `at`, but at most [`PAUSE_MAX`].
fn pause(now: Tick, at: Tick) -> Duration {
    Duration::from_micros(at.0.saturating_sub(now.0)).min(PAUSE_MAX)
}

async fn sleep(pause: Option<Duration>) {
    match pause {
        Some(pause) => tokio::time::sleep(pause).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_time_is_left_after_a_deadline_or_the_end_of_the_session() {
        let mut view = LeaseView {
            state: SessionState::Active,
            jeopardy_at: Tick(600),
            expires_at: Tick(990),
        };
        let left = |view: &LeaseView, now| {
            [SessionState::Jeopardy, SessionState::LeaseExpired]
                .map(|state| time_until(view, state, Tick(now)).as_micros())
        };
        assert_eq!(left(&view, 100), [500, 890]);
        assert_eq!(left(&view, 700), [0, 290]);
        view.state = SessionState::Ended { expired: false };
        assert_eq!(left(&view, 100), [0, 0]);
    }

    /// Rule R16: the lease runs out while the machine is suspended, but timers stand still.
    #[test]
    fn the_clock_is_read_often_enough_to_notice_a_suspension() {
        let now = Tick(1_000_000);
        assert_eq!(pause(now, Tick(60_000_000)), PAUSE_MAX);
        assert_eq!(pause(now, Tick(1_002_000)), Duration::from_millis(2));
        assert_eq!(pause(now, Tick(0)), Duration::ZERO);
    }
}
