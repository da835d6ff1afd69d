//! A local copy of a subtree, which outlives sessions.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use folkmoot_proto::Tick;
use tokio::sync::watch;

use crate::service::copy::{Feed, LocalCopy, Origin};
use crate::session::clock;
use crate::{
    ChangeKind, Client, ConnectError, ErrorKind, MapError, Session, Snapshot, Transaction, Watch,
    WatchError, WatchOptions, Zxid,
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

/// The reason why a client's cache, discovery or router cannot start, or gets no updates.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CacheError {
    /// The cluster refuses the client, or is another one.
    #[error(transparent)]
    Connect(ConnectError),
    /// The path is invalid, or the identity may not read it.
    #[error(transparent)]
    Watch(WatchError),
    /// The server refuses to send a router's map.
    #[error(transparent)]
    Map(MapError),
}

impl CacheError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Connect(error) => error.kind(),
            Self::Watch(error) => error.kind(),
            Self::Map(error) => error.kind(),
        }
    }

    pub(crate) fn into_watch(self) -> WatchError {
        match self {
            Self::Watch(error) => error,
            Self::Connect(_) | Self::Map(_) => WatchError::SessionEnded { expired: false },
        }
    }

    pub(crate) fn into_map(self) -> MapError {
        match self {
            Self::Map(error) => error,
            Self::Connect(_) => MapError::SessionEnded { expired: false },
            Self::Watch(_) => MapError::RuntimeStopped,
        }
    }
}

/// A local copy of a node and everything below it. It logs every error, resumes by itself,
/// and keeps its last state meanwhile.
///
/// Cheap to clone. It uses [`Client::session`], until the last clone is dropped.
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
pub struct Cache(LocalCopy<State>);

#[derive(Clone, Debug)]
struct State {
    view: CacheView,
    /// The view has every write that was acknowledged before this time.
    confirmed: Tick,
    /// The time for which the view counts as current after that. Zero without a watch.
    grace: Duration,
}

impl Client {
    /// Starts a cache of a subtree, which need not exist, and waits for its first state. That wait
    /// outlasts any outage: drop the future to give up.
    ///
    /// # Errors
    ///
    /// See [`CacheError`].
    pub async fn cache(&self, path: &str) -> Result<Cache, CacheError> {
        let origin = Origin::Client(self.clone());
        Ok(Cache(LocalCopy::start::<Subtree>(origin, path).await?))
    }
}

impl Cache {
    /// Returns the node with this full path, without asking the cluster.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<CachedNode> {
        self.0.view.borrow().view.nodes.get(path).cloned()
    }

    /// Returns all nodes. If you keep the view, the next change copies the paths.
    #[must_use]
    pub fn view(&self) -> CacheView {
        self.0.view.borrow().view.clone()
    }

    /// Returns zero while the copy follows the cluster, and otherwise the time since it was last
    /// certainly current. A silent failure shows after two thirds of the session timeout.
    #[must_use]
    pub fn age(&self) -> Duration {
        let state = self.0.view.borrow();
        let age = clock::elapsed_since(state.confirmed);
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
    /// The client is closed, or bound to a former cluster. The cache keeps its last state.
    pub async fn changed(&mut self) -> Result<(), CacheError> {
        self.0.changed().await
    }
}

struct Subtree {
    session: Session,
    path: String,
    changes: Watch,
}

impl Feed for Subtree {
    type View = State;

    async fn open(session: &Session, path: &str) -> Result<(Self, State), CacheError> {
        let (confirmed, grace) = (clock::now(), session.timeout() * 2 / 3);
        // A session that is already open can be on a server that lags. The watch reports any error.
        let is_current = session.linearizable().exists(path).await.is_ok();
        let options = WatchOptions::recursive(path).with_data();
        let (snapshot, changes) = session
            .watch_and_read(options)
            .await
            .map_err(CacheError::Watch)?;
        if !is_current {
            let after = clock::elapsed_since(confirmed);
            return Err(CacheError::Watch(WatchError::TimedOut { after }));
        }
        let (session, path, view) = (
            session.linearizable(),
            path.to_owned(),
            CacheView::read(snapshot),
        );
        let subtree = Self {
            session,
            path,
            changes,
        };
        Ok((
            subtree,
            State {
                view,
                confirmed,
                grace,
            },
        ))
    }

    async fn follow(mut self, state: &watch::Sender<State>) -> CacheError {
        let mut probing = pin!(probe(&self.session, &self.path));
        let error = loop {
            tokio::select! {
                // A probe counts only when the changes before its reply are applied (rule R28).
                biased;
                next = self.changes.next() => match next {
                    Some(Ok(transaction)) => state.send_modify(|it| it.view.apply(transaction)),
                    Some(Err(error)) => break error,
                    None => break WatchError::RuntimeStopped,
                },
                asked = &mut probing => {
                    note(state, |it| it.confirmed = asked);
                    probing.set(probe(&self.session, &self.path));
                }
            }
        };
        note(state, |it| it.grace = Duration::ZERO);
        CacheError::Watch(error)
    }
}

/// Returns the time at which a linearizable read began. An active session proves less, because its
/// watch can still be catching up.
async fn probe(session: &Session, path: &str) -> Tick {
    loop {
        tokio::time::sleep(session.timeout() / 5).await;
        let asked = clock::now();
        if session.exists(path).await.is_ok() {
            return asked;
        }
    }
}

/// Changes the state without waking [`Cache::changed`].
fn note(state: &watch::Sender<State>, change: impl FnOnce(&mut State)) {
    state.send_if_modified(|state| {
        change(state);
        false
    });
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
