//! Keeps the local copies of caches, discoveries and routers up to date, through every error.

use std::sync::Arc;
use std::time::Duration;

use folkmoot_proto::Tick;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::retry::{Pauses, Stage, cure, is_denied, is_replaced, repeats};
use super::staleness::Staleness;
use crate::session::clock;
use crate::{CacheError, Client, ErrorKind, Session, SessionState, WatchError};

/// The changes of a subtree, a group or a map.
pub(crate) trait Feed: Sized + Send + 'static {
    type View: Send + Sync + 'static;

    /// Reads the present state, and begins to watch it.
    fn open(
        session: &Session,
        name: &str,
    ) -> impl Future<Output = Result<(Self, Self::View), CacheError>> + Send;

    /// Applies changes until the watch ends.
    fn follow(self, view: &watch::Sender<Self::View>) -> impl Future<Output = CacheError> + Send;
}

/// The source of a copy's sessions. The copy ends with it.
pub(crate) enum Origin {
    Session(Session),
    Client(Client),
}

impl Origin {
    async fn open<F: Feed>(&self, name: &str) -> Result<(F, F::View, Session), CacheError> {
        let session = match self {
            Self::Session(session) => session.clone(),
            Self::Client(client) => client.session().await.map_err(CacheError::Connect)?,
        };
        let (feed, view) = F::open(&session, name).await?;
        Ok((feed, view, session))
    }

    /// Reads the state again, and follows it until the next error. The shared session keeps the
    /// credentials of its connection, and others hold grants on it. So if it is denied, the copy tries
    /// a session of its own.
    async fn resume<F: Feed>(
        &self,
        name: &str,
        view: &watch::Sender<F::View>,
        health: &watch::Sender<Health>,
    ) -> CacheError {
        let publish = |current: F::View, session: Session| {
            // Under the view's lock, so that nobody sees the new age with the former view.
            view.send_modify(|view| {
                *view = current;
                health.send_replace(Health::new(session));
            });
        };
        let error = match self.open::<F>(name).await {
            Ok((feed, current, session)) => {
                publish(current, session);
                return feed.follow(view).await;
            }
            Err(error) => error,
        };
        let client = match self {
            Self::Client(client) if is_denied(&error) => client,
            _ => return error,
        };
        let own = match client.open_for_service(true).await {
            Ok(own) => own,
            Err(error) => return CacheError::Connect(error),
        };
        let error = match F::open(&own, name).await {
            Ok((feed, current)) => {
                publish(current, own.clone());
                feed.follow(view).await
            }
            Err(error) => error,
        };
        tokio::spawn(async move { tokio::time::timeout(own.timeout(), own.close()).await });
        error
    }

    /// Ends the updates when the client closes, even if their session never learns of its end.
    async fn until_closed(&self, updates: impl Future<Output = CacheError>) -> CacheError {
        let Self::Client(client) = self else {
            return updates.await;
        };
        tokio::select! {
            error = updates => error,
            error = client.shared.until_closed() => CacheError::Connect(error),
        }
    }

    /// Waits before the next attempt, unless the client closes.
    async fn pause(&self, pauses: &mut Pauses) {
        let Self::Client(client) = self else {
            return pauses.wait().await;
        };
        tokio::select! {
            () = pauses.wait() => {}
            _ = client.shared.until_closed() => {}
        }
    }

    fn has_ended(&self, error: &CacheError) -> bool {
        match self {
            Self::Session(_) => error.kind() == ErrorKind::SessionEnded,
            Self::Client(client) => client.is_closed(),
        }
    }

    /// Returns whether `changed` reports an error, although the attempts continue.
    fn reports(&self, error: &CacheError) -> bool {
        match error {
            CacheError::Connect(error) => is_replaced(error),
            // `Group::router` promises to report a refusal.
            CacheError::Map(_) => matches!(self, Self::Session(_)),
            CacheError::Watch(_) => false,
        }
    }
}

#[derive(Debug)]
struct Health {
    /// The session that has last updated the copy.
    session: Session,
    broken_at: Option<Tick>,
    reported: Option<CacheError>,
}

impl Health {
    fn new(session: Session) -> Self {
        Self {
            session,
            broken_at: None,
            reported: None,
        }
    }

    fn mark_broken(&mut self) {
        self.broken_at.get_or_insert_with(clock::now);
    }

    fn age(&self) -> Duration {
        self.session.age_of_copy(self.broken_at)
    }
}

#[derive(Debug)]
struct Follower {
    task: JoinHandle<()>,
    health: watch::Sender<Health>,
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.task.abort();
        self.health.send_modify(Health::mark_broken);
    }
}

/// A copy that is updated until its last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct LocalCopy<V> {
    pub(crate) view: watch::Receiver<V>,
    follower: Arc<Follower>,
}

impl<V: Send + Sync + 'static> LocalCopy<V> {
    /// Waits for the first state. With a client, that outlasts the errors that time can cure.
    pub(crate) async fn start<F: Feed<View = V>>(
        origin: Origin,
        name: &str,
    ) -> Result<Self, CacheError> {
        let mut pauses = Pauses::new();
        let waits = matches!(origin, Origin::Client(_));
        let (feed, first, session) = loop {
            match origin.open::<F>(name).await {
                Ok(opened) => break opened,
                Err(error)
                    if waits
                        && !origin.has_ended(&error)
                        && repeats(Stage::Starting, Err(cure(&error))) =>
                {
                    tracing::warn!(%error, of = %name, "cannot read a copy: trying again");
                }
                Err(error) => return Err(error),
            }
            origin.pause(&mut pauses).await;
        };
        let (sender, view) = watch::channel(first);
        let health = watch::Sender::new(Health::new(session));
        let task = tokio::spawn(keep(origin, name.to_owned(), feed, sender, health.clone()));
        let follower = Arc::new(Follower { task, health });
        Ok(Self { view, follower })
    }

    /// Waits until the view has changed since the last call. Cancel safe.
    pub(crate) async fn changed(&mut self) -> Result<(), CacheError> {
        let changed = self.view.changed().await;
        match self.follower.health.borrow().reported.clone() {
            Some(error) => Err(error),
            None => changed.map_err(|_| CacheError::Watch(WatchError::RuntimeStopped)),
        }
    }

    pub(crate) fn age_reader(&self) -> impl Fn() -> Duration + Send + Sync + use<V> {
        let health = self.follower.health.clone();
        move || health.borrow().age()
    }
}

async fn keep<F: Feed>(
    origin: Origin,
    name: String,
    feed: F,
    view: watch::Sender<F::View>,
    health: watch::Sender<Health>,
) {
    let staleness = Staleness::new(&name);
    tokio::select! {
        () = update(&origin, &name, feed, view, &health, &staleness) => {}
        () = follow_health(&health, &staleness) => {}
    }
}

/// Reports outages that cause no error: a watch waits for as long as its session may live.
async fn follow_health(health: &watch::Sender<Health>, staleness: &Staleness) {
    let mut changes = health.subscribe();
    loop {
        let mut states = changes.borrow_and_update().session.state_changes();
        let following = async {
            while let Some(state) = states.next().await {
                let is_broken = health.borrow().broken_at.is_some();
                match state {
                    SessionState::Active if !is_broken => staleness.end(),
                    SessionState::Jeopardy | SessionState::LeaseExpired => staleness.silence(),
                    SessionState::Active | SessionState::Ended { .. } => {}
                }
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            _ = changes.changed() => {}
            () = following => {}
        }
    }
}

async fn update<F: Feed>(
    origin: &Origin,
    name: &str,
    feed: F,
    view: watch::Sender<F::View>,
    health: &watch::Sender<Health>,
    staleness: &Staleness,
) {
    let mut pauses = Pauses::new();
    let mut error = origin.until_closed(feed.follow(&view)).await;
    loop {
        health.send_modify(Health::mark_broken);
        pauses.adapt(cure(&error));
        if origin.has_ended(&error) {
            tracing::info!(%error, of = %name, "a copy has ended with its session or client");
            health.send_modify(|health| health.reported = Some(error));
            return;
        }
        staleness.failure(&error);
        if origin.reports(&error) {
            health.send_modify(|health| health.reported = Some(error));
            view.send_modify(|_| {});
        }
        origin.pause(&mut pauses).await;
        // In a box, because most copies never need its memory.
        let resuming = Box::pin(origin.resume::<F>(name, &view, health));
        error = origin.until_closed(resuming).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::tests::{unattended, without_lease};
    use crate::transport::connector::Connector;
    use crate::transport::connector::tests::credentials;
    use crate::transport::links::Links;

    #[tokio::test(start_paused = true)]
    async fn a_pause_ends_when_its_client_closes() {
        let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let mut config = credentials();
        config.endpoints = vec![silent.local_addr().unwrap().to_string()];
        let client = Client::new(Links::Cluster(Arc::new(Connector::new(config).unwrap())));
        let (origin, mut pauses) = (Origin::Client(client.clone()), Pauses::new());
        let began = tokio::time::Instant::now();
        tokio::join!(origin.pause(&mut pauses), client.shared.close());
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_without_an_error_is_reported_until_the_copy_recovers() {
        let health = watch::Sender::new(Health::new(without_lease(None).0));
        let staleness = Staleness::new("/a");
        let follow =
            || tokio::time::timeout(Duration::from_secs(1), follow_health(&health, &staleness));
        let _ = follow().await;
        assert!(staleness.is_reported());
        health.send_replace(Health::new(unattended(None).0));
        let _ = follow().await;
        assert!(!staleness.is_reported());
    }

    #[tokio::test]
    async fn a_view_ages_from_the_loss_of_its_lease_or_its_watch() {
        let passed = Duration::from_micros(clock::now().0);
        assert!(Health::new(without_lease(None).0).age() >= passed);
        let mut health = Health::new(unattended(None).0);
        health.broken_at = Some(Tick::ZERO);
        health.mark_broken();
        assert!(health.age() >= passed);
    }
}
