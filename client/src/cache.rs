//! A local copy of a subtree, which outlives sessions.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use folkmoot_proto::Tick;
use tokio::sync::watch;

use crate::session::clock;
use crate::{
    ChangeKind, Client, ConnectError, ErrorKind, ServiceError, Session, Snapshot, Stop,
    Transaction, WatchError, WatchOptions, Zxid,
};

/// A node in a [`Cache`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CachedNode {
    /// The value.
    pub data: Arc<[u8]>,
    /// The version, for a conditional write.
    pub version: u64,
}

/// All nodes of a [`Cache`], as of one transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheView {
    /// The transaction of the last change or snapshot.
    pub zxid: Zxid,
    /// The nodes, by their full paths.
    pub nodes: Arc<BTreeMap<String, CachedNode>>,
}

/// The reason why a [`Cache`] gets no updates, and no new session can change that.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CacheError {
    /// The cluster refuses the client, or is another one.
    #[error(transparent)]
    Connect(ConnectError),
    /// The path is invalid, or the identity may not read it.
    #[error(transparent)]
    Watch(WatchError),
}

impl CacheError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Connect(error) => error.kind(),
            Self::Watch(error) => error.kind(),
        }
    }
}

/// A local copy of a node and everything below it. It resumes by itself after outages, compactions
/// and the ends of its sessions, and keeps its last state meanwhile.
///
/// Cheap to clone. It has a session of its own, which it closes when the last clone is dropped.
///
/// ```no_run
/// # async fn example(client: folkmoot_client::Client) -> Result<(), folkmoot_client::CacheError> {
/// let mut settings = client.cache("/settings").await?;
/// loop {
///     println!("{:?}, {:?} old", settings.get("/settings/colour"), settings.age());
///     settings.changed().await?;
/// }
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Cache(watch::Receiver<State>);

#[derive(Debug)]
struct State {
    view: CacheView,
    /// The view has every write that was acknowledged before this time.
    confirmed: Tick,
    /// The time for which the view counts as current after that. Zero without a watch.
    grace: Duration,
    error: Option<CacheError>,
}

impl Client {
    /// Starts a cache of a subtree, which need not exist, and waits for its first state. That wait
    /// outlasts any outage: drop the future to give up.
    ///
    /// # Errors
    ///
    /// See [`CacheError`].
    pub async fn cache(&self, path: &str) -> Result<Cache, CacheError> {
        let (sender, receiver) = watch::channel(State {
            view: CacheView::default(),
            confirmed: Tick::ZERO,
            grace: Duration::ZERO,
            error: None,
        });
        let follower = Follower {
            path: path.to_owned(),
            state: sender,
        };
        tokio::spawn(follower.run(self.clone()));
        let mut cache = Cache(receiver);
        cache.changed().await?;
        Ok(cache)
    }
}

impl Cache {
    /// Returns the node with this full path, without asking the cluster.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<CachedNode> {
        self.0.borrow().view.nodes.get(path).cloned()
    }

    /// Returns all nodes. If you keep the view, the next change copies the paths.
    #[must_use]
    pub fn view(&self) -> CacheView {
        self.0.borrow().view.clone()
    }

    /// Returns zero while the copy follows the cluster, and otherwise the time since it was last
    /// certainly current. A silent failure shows after two thirds of the session timeout.
    #[must_use]
    pub fn age(&self) -> Duration {
        let state = self.0.borrow();
        let age = Duration::from_micros(clock::now().0.saturating_sub(state.confirmed.0));
        if age < state.grace {
            Duration::ZERO
        } else {
            age
        }
    }

    /// Waits until the copy has changed or was read again, since the last call on this clone.
    /// Cancel safe.
    ///
    /// # Errors
    ///
    /// The cache has ended. It keeps its last state, whose age grows.
    pub async fn changed(&mut self) -> Result<(), CacheError> {
        if self.0.changed().await.is_ok() {
            return Ok(());
        }
        let error = self.0.borrow().error.clone();
        Err(error.unwrap_or(CacheError::Watch(WatchError::RuntimeStopped)))
    }
}

#[derive(Clone)]
struct Follower {
    path: String,
    state: watch::Sender<State>,
}

impl Follower {
    async fn run(self, client: Client) {
        let follower = self.clone();
        let work = move |session: Session, stop: Stop| follower.clone().work(session, stop);
        let ended = client.run(self.state.closed(), work).await;
        if let Err(error) = ended {
            tracing::warn!(%error, path = %self.path, "the cache gets no more updates");
            let connect = error.downcast_ref::<ConnectError>().cloned();
            let watch = error.downcast_ref::<WatchError>().cloned();
            let error = connect
                .map(CacheError::Connect)
                .or(watch.map(CacheError::Watch));
            self.note(|state| state.error = error);
        }
    }

    async fn work(self, session: Session, stop: Stop) -> Result<(), ServiceError> {
        let ended = stop.or(self.follow(&session)).await;
        self.note(|state| state.grace = Duration::ZERO);
        ended.transpose()?;
        Ok(())
    }

    async fn follow(&self, session: &Session) -> Result<Infallible, WatchError> {
        let asked = clock::now();
        let options = WatchOptions::recursive(&self.path).with_data();
        let (snapshot, mut changes) = session.watch_and_read(options).await?;
        let view = CacheView::read(snapshot);
        self.state.send_modify(|state| {
            (state.view, state.confirmed) = (view, asked);
            state.grace = session.timeout() * 2 / 3;
        });
        let mut probe = pin!(self.probe(session));
        loop {
            tokio::select! {
                // A probe counts only when the changes before its reply are applied (rule R28).
                biased;
                next = changes.next() => {
                    let transaction = next.ok_or(WatchError::RuntimeStopped)??;
                    self.state.send_modify(|state| state.view.apply(transaction));
                }
                asked = &mut probe => {
                    self.note(|state| state.confirmed = asked);
                    probe.set(self.probe(session));
                }
            }
        }
    }

    /// Returns the time at which a linearizable read began. An active session proves less, because
    /// its watch can still be catching up.
    async fn probe(&self, session: &Session) -> Tick {
        let session = session.linearizable();
        loop {
            tokio::time::sleep(session.timeout() / 5).await;
            let asked = clock::now();
            if session.exists(&self.path).await.is_ok() {
                return asked;
            }
        }
    }

    /// Changes the state without waking [`Cache::changed`].
    fn note(&self, change: impl FnOnce(&mut State)) {
        self.state.send_if_modified(|state| {
            change(state);
            false
        });
    }
}

impl CacheView {
    fn read(snapshot: Snapshot) -> Self {
        let nodes = snapshot.nodes.into_iter().map(|node| {
            let (data, version) = (node.data.into(), node.stat.version);
            (node.path, CachedNode { data, version })
        });
        Self {
            zxid: snapshot.zxid,
            nodes: Arc::new(nodes.collect()),
        }
    }

    fn apply(&mut self, transaction: Transaction) {
        let nodes = Arc::make_mut(&mut self.nodes);
        for change in transaction.changes {
            if change.kind == ChangeKind::Deleted {
                nodes.remove(&change.path);
            } else {
                let (data, version) = (change.data.into(), change.version);
                nodes.insert(change.path, CachedNode { data, version });
            }
        }
        self.zxid = transaction.zxid;
    }
}
