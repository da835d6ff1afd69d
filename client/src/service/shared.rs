//! The session that a client shares among its users, and replaces when it has ended.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::{Attempt, AttemptError, Client, ConnectError, Session, SessionState};

/// The time for which a caller waits to learn whether a session without a lease still lives.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(2);

/// An attempt to open a session, and later its result.
type Opening = watch::Receiver<Option<Result<Session, ConnectError>>>;

#[derive(Clone, Default)]
pub(crate) struct SharedSession(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    opening: Option<Opening>,
    is_closed: bool,
}

impl Client {
    /// Returns the session that this client and its clones share, and opens another if that has
    /// ended. Call it for each request that your program handles. The grants of a former session stay
    /// lost. [`Client::close`] closes it. Cancel safe.
    ///
    /// # Errors
    ///
    /// See [`Client::open_session`]. Concurrent callers share one attempt, and its error.
    pub async fn session(&self) -> Result<Session, ConnectError> {
        if let Some(session) = self.shared.current() {
            // After a pause of this process, the news of the session's end is still on its way.
            let mut states = session.state_changes();
            let verdict =
                async { while states.next().await == Some(SessionState::LeaseExpired) {} };
            let _ = timeout(VERDICT_TIMEOUT, verdict).await;
        }
        let mut opening = self.opening()?;
        let result = opening.wait_for(Option::is_some).await.ok();
        result.and_then(|it| it.clone()).ok_or_else(closed)?
    }

    fn opening(&self) -> Result<Opening, ConnectError> {
        let mut state = self.shared.state();
        if state.is_closed {
            return Err(closed());
        }
        if let Some(opening) = state.opening.clone().filter(is_usable) {
            return Ok(opening);
        }
        let (client, (result, opening)) = (self.clone(), watch::channel(None));
        // A task of its own lets the attempt outlast a caller that gives up.
        tokio::spawn(async move {
            let opened = client.open_session().await;
            result.send_replace(Some(opened));
        });
        Ok(state.opening.insert(opening).clone())
    }
}

impl SharedSession {
    pub(crate) async fn close(&self) {
        self.state().is_closed = true;
        let session = self.current();
        self.state().opening = None;
        if let Some(session) = session {
            // Without the cluster, it is left to expire.
            let lease = session
                .state_changes()
                .time_until(SessionState::LeaseExpired);
            let _ = timeout(lease, session.close()).await;
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state().is_closed
    }

    fn current(&self) -> Option<Session> {
        self.state().opening.as_ref()?.borrow().clone()?.ok()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_usable(opening: &Opening) -> bool {
    match &*opening.borrow() {
        None => opening.has_changed().is_ok(),
        Some(Ok(session)) => {
            !matches!(session.state(), SessionState::Ended { .. })
                && !session.closing().has_begun()
                && session.lease().has_changed().is_ok()
        }
        Some(Err(_)) => false,
    }
}

fn closed() -> ConnectError {
    let (endpoint, reason) = ("any".to_owned(), "the client is closed".to_owned());
    let error = AttemptError::Failed { reason };
    let attempts = vec![Attempt { endpoint, error }];
    ConnectError::NoServerReachable { attempts }
}
