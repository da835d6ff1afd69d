//! The session that a client shares among its users, and replaces when it has ended.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use folkmoot_io::urgency::Urgency;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::retry::is_replaced_at;
use crate::session::shutdown::ShutdownCause;
use crate::transport::links::Links;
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
    is_closed: watch::Sender<bool>,
    /// The connections to the cluster that has replaced the client's first one.
    successor: Option<Links>,
    follows_restores: bool,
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

    /// Lets services, copies and the shared session continue in a restored cluster, once it answers at
    /// all configured endpoints. Versions and counters can go back there, so the program must keep none
    /// from one session to the next. [`Client::open_session`] stays bound to the first cluster.
    pub fn follow_restores(&self) {
        self.shared.state().follows_restores = true;
    }

    /// Opens a session in the present cluster. After a denial, it gets a new connection, for which
    /// the files of the credentials are read again.
    pub(super) async fn open_for_service(&self, was_denied: bool) -> Result<Session, ConnectError> {
        let client = self.in_present_cluster();
        let (links, config) = (&client.links, self.links.config());
        if was_denied && let Ok(former) = links.link(None, Urgency::New).await {
            // After a failure, the former connection stays in use.
            let _ = links.link(Some(former.generation), Urgency::New).await;
        }
        let opened = client.open_session().await;
        let follows = self.shared.state().follows_restores;
        let is_replaced = matches!(&opened, Err(error) if is_replaced_at(error, &config.endpoints));
        if !follows || !is_replaced {
            return opened;
        }
        tracing::warn!("the cluster was replaced: continuing there after a session timeout");
        // The new cluster does not wait for the leases of this service's other processes.
        sleep(config.session_timeout).await;
        self.replace_links(links)?;
        self.in_present_cluster().open_session().await
    }

    fn in_present_cluster(&self) -> Self {
        let state = self.shared.state();
        Self {
            links: state.successor.as_ref().unwrap_or(&self.links).clone(),
            ..self.clone()
        }
    }

    /// The sessions of the former cluster keep their connector, so none of them reaches the new one.
    fn replace_links(&self, former: &Links) -> Result<(), ConnectError> {
        let mut state = self.shared.state();
        if *state.is_closed.borrow() {
            return Err(closed());
        }
        let present = state.successor.as_ref().unwrap_or(&self.links);
        if let (Links::Cluster(former), Links::Cluster(present)) = (former, present)
            && Arc::ptr_eq(former, present)
        {
            state.successor = Some(Links::Cluster(Arc::new(former.successor())));
        }
        Ok(())
    }

    fn opening(&self) -> Result<Opening, ConnectError> {
        let mut state = self.shared.state();
        if *state.is_closed.borrow() {
            return Err(closed());
        }
        if let Some(opening) = state.opening.clone().filter(is_usable) {
            return Ok(opening);
        }
        let (client, (result, opening)) = (self.clone(), watch::channel(None));
        // A task of its own lets the attempt outlast a caller that gives up.
        tokio::spawn(async move {
            let opened = client.open_for_service(false).await;
            result.send_replace(Some(opened));
        });
        Ok(state.opening.insert(opening).clone())
    }
}

impl SharedSession {
    pub(crate) async fn close(&self) {
        self.state().is_closed.send_replace(true);
        let session = self.current();
        self.state().opening = None;
        if let Some(session) = session {
            session.begin_shutdown(ShutdownCause::Close);
            // Without the cluster, it is left to expire.
            let _ = session.close().await;
        }
        let successor = self.state().successor.take();
        if let Some(links) = successor {
            links.close().await;
        }
    }

    pub(super) async fn until_closed(&self) -> ConnectError {
        let mut is_closed = self.state().is_closed.subscribe();
        let _ = is_closed.wait_for(|it| *it).await;
        closed()
    }

    pub(crate) fn is_closed(&self) -> bool {
        *self.state().is_closed.borrow()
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

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::net::UdpSocket;

    use tokio::time::Instant;

    use super::*;
    use crate::service::{Next, ServiceError, Stop};
    use crate::session::tests::without_lease;
    use crate::transport::connector::Connector;
    use crate::transport::connector::tests::credentials;

    /// Returns a client, and the socket of its server, which never answers.
    fn cut_off() -> (Client, UdpSocket) {
        let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
        let mut config = credentials();
        config.endpoints = vec![silent.local_addr().unwrap().to_string()];
        let connector = Arc::new(Connector::new(config).unwrap());
        (Client::new(Links::Cluster(connector)), silent)
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_without_a_lease_gets_time_to_close() {
        let (session, _commands) = without_lease(None);
        let shared = SharedSession::default();
        shared.state().opening = Some(watch::channel(Some(Ok(session))).1);
        let began = Instant::now();
        shared.close().await;
        assert_eq!(began.elapsed().as_secs(), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn a_service_ends_as_soon_as_its_client_closes() {
        let (client, _silent) = cut_off();
        let run = || client.run(pending::<()>(), |_, _| async { Ok(()) });
        let mut service = Box::pin(run());
        let outage = timeout(Duration::from_secs(60), &mut service).await;
        assert!(outage.is_err(), "{outage:?}");
        client.close().await;
        assert!(client.links.is_closed());
        for service in [service, Box::pin(run())] {
            let ended = timeout(Duration::ZERO, service).await.expect("it ends");
            assert!(ended.unwrap_err().is::<ConnectError>());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_closed_client_does_not_stop_the_work_but_limits_the_close_of_its_session() {
        let (client, _silent) = cut_off();
        let (session, _unanswered) = without_lease(None);
        let (_running, shutdown) = watch::channel(());
        let shutdown = Stop(shutdown);
        let mut work = |_: Session, stop: Stop| async move {
            let finished = stop.or(sleep(Duration::from_secs(60))).await;
            finished.ok_or_else(|| ServiceError::from("stopped"))
        };
        let began = Instant::now();
        let attempt = client.attempt(&session, &shutdown, &mut work);
        let attempt = timeout(Duration::from_secs(600), attempt);
        let (next, ()) = tokio::join!(attempt, client.shared.close());
        assert!(matches!(next, Ok(Next::End(Ok(())))));
        assert_eq!(began.elapsed().as_secs(), 65);
    }

    #[test]
    fn a_service_is_send_whatever_its_signal_returns_and_without_shared_work() {
        fn is_send(_: impl Send) {}
        let _ = |client: Client| {
            let signal = || async { std::rc::Rc::new(()) };
            let work = || {
                let calls = std::cell::Cell::new(0);
                move || {
                    calls.set(calls.get() + 1);
                    async { Ok(()) }
                }
            };
            let [run, lead, consume] = [work(), work(), work()];
            let campaign = crate::Campaign::new("/elections", "e", "a");
            let consumer = crate::Consumer::new("/queues", "q");
            is_send(client.run(signal(), move |_, _| run()));
            is_send(client.lead(campaign, signal(), move |_, _| lead()));
            is_send(client.consume(consumer, signal(), move |_, _| consume()));
            is_send(client.close());
        };
    }
}
