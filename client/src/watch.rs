//! Watches, as streams of transactions.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use folkmoot_client_core::{WatchError, WatchEvent};
use folkmoot_proto::client::{Change, SnapshotNode, WatchScope};
use folkmoot_proto::{Tick, WatchId, Zxid};
use futures_core::Stream;
use tokio::sync::{mpsc, watch};

use crate::error::NoResponse;
use crate::session::driver::{Command, Key, WatchSink, event_bytes};
use crate::session::{Session, check, clock};

/// The time by which a watch that has timed out can delay its error, to find the cause.
const LATEST_ZXID_WITHIN: Duration = Duration::from_secs(1);

/// The path to watch, and the changes to report.
///
/// ```
/// use folkmoot_client::WatchOptions;
/// let below_jobs = WatchOptions::recursive("/jobs").with_data();
/// let one_node = WatchOptions::node("/config");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct WatchOptions {
    /// The path to watch.
    pub path: String,
    /// The nodes to watch: only the path itself, also its children, or also everything below it.
    pub scope: WatchScope,
    /// Reports changes after this zxid (exclusive). `None` starts with the changes after the watch
    /// has begun.
    pub from: Option<Zxid>,
    /// Whether changes and snapshots include the values of the nodes.
    pub data: bool,
}

impl WatchOptions {
    fn with_scope(path: &str, scope: WatchScope) -> Self {
        Self {
            path: path.to_owned(),
            scope,
            from: None,
            data: false,
        }
    }

    /// Watches the node itself. It need not exist yet.
    #[must_use]
    pub fn node(path: &str) -> Self {
        Self::with_scope(path, WatchScope::Node)
    }

    /// Watches the node and its children.
    #[must_use]
    pub fn children(path: &str) -> Self {
        Self::with_scope(path, WatchScope::Children)
    }

    /// Watches the node and everything below it.
    #[must_use]
    pub fn recursive(path: &str) -> Self {
        Self::with_scope(path, WatchScope::Recursive)
    }

    /// Resumes after this zxid, usually the [`Watch::position`] of an earlier watch.
    #[must_use]
    pub fn from(mut self, zxid: Zxid) -> Self {
        self.from = Some(zxid);
        self
    }

    /// Includes the values of the nodes in changes and snapshots.
    #[must_use]
    pub fn with_data(mut self) -> Self {
        self.data = true;
        self
    }
}

/// The changes that one transaction made to the watched nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Transaction {
    /// The zxid of the transaction.
    pub zxid: Zxid,
    /// The changes, in the order in which they were made.
    pub changes: Vec<Change>,
}

/// The watched nodes, as of one zxid.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Snapshot {
    /// The zxid of the snapshot. The watch reports every change after it.
    pub zxid: Zxid,
    /// The nodes. Each one comes before its children, and siblings are ordered by name. This is not
    /// the order of the paths as strings: `/a/b` comes before `/a-b`.
    pub nodes: Vec<SnapshotNode>,
}

/// A stream of the transactions that changed the watched nodes.
///
/// Transactions arrive complete, in order, without gaps and without duplicates, even across
/// reconnects (rule R29). A change arrives before any reply of the same session that reflects it
/// (rule R28).
///
/// The watch ends with an error or when it is dropped. If [`WatchError::is_retryable`] returns
/// true, start a new watch from [`Watch::position`].
#[derive(Debug)]
pub struct Watch {
    session: Session,
    key: Key,
    events: mpsc::UnboundedReceiver<WatchEvent>,
    unread_bytes: Arc<AtomicUsize>,
    /// The time of the last event. The channel closes when the watch ends.
    received_at: watch::Receiver<Tick>,
    position: Zxid,
    ended: bool,
}

impl Session {
    /// Starts a watch, and returns once it is in place: it reports every later change. It survives
    /// the loss of servers for as long as its session lives.
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// use folkmoot_client::WatchOptions;
    /// let mut watch = session.watch(WatchOptions::children("/workers")).await?;
    /// while let Some(transaction) = watch.next().await {
    ///     for change in transaction?.changes {
    ///         println!("{:?} {}", change.kind, change.path);
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`WatchError::Ended`]: the path is not valid, the session has too many watches, or its
    ///   identity may not read the nodes.
    /// - [`WatchError::Compacted`]: no server that can be reached still has the events after
    ///   [`WatchOptions::from`], or the cluster has not reached that zxid within the request timeout.
    /// - [`WatchError::TimedOut`]: no server started the watch within
    ///   [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout).
    /// - [`WatchError::SessionEnded`]: the session has expired or was closed.
    /// - [`WatchError::RuntimeStopped`]: the Tokio runtime of the session was shut down.
    pub async fn watch(&self, options: WatchOptions) -> Result<Watch, WatchError> {
        let from = options.from;
        let mut watch = self.begin_watch(options, false)?;
        let first = self.within_request_timeout(watch.first()).await;
        // A server waits until it has applied `from`. If that is a zxid of another cluster, a program
        // would repeat the watch for ever after a timeout.
        if let (Err(WatchError::TimedOut { .. }), Some(from)) = (&first, from)
            && let Some(latest) = self.latest_zxid().await
            && latest < from
        {
            return Err(WatchError::Compacted { floor: latest });
        }
        let WatchEvent::Began(zxid) = first? else {
            unreachable!("the first event of a watch is `Began`");
        };
        watch.position = zxid;
        Ok(watch)
    }

    /// Returns the cluster's last transaction, unless the cluster is slow or unavailable.
    async fn latest_zxid(&self) -> Option<Zxid> {
        let session = self.linearizable();
        let listing = session.children_page("/", None, 1);
        let listing = tokio::time::timeout(LATEST_ZXID_WITHIN, listing).await;
        Some(listing.ok()?.ok()?.zxid)
    }

    /// Reads the nodes as of one zxid, and watches for every later change. The whole snapshot is
    /// held in memory. `options.from` has no effect, because the watch begins at the snapshot.
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// use folkmoot_client::WatchOptions;
    /// let options = WatchOptions::recursive("/services").with_data();
    /// let (snapshot, mut changes) = session.watch_and_read(options).await?;
    /// println!("{} nodes", snapshot.nodes.len());
    /// while let Some(transaction) = changes.next().await {
    ///     println!("{:?}", transaction?);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Session::watch`].
    pub async fn watch_and_read(
        &self,
        options: WatchOptions,
    ) -> Result<(Snapshot, Watch), WatchError> {
        let mut watch = self.begin_watch(options, true)?;
        loop {
            if let WatchEvent::Snapshot { zxid, nodes } =
                self.within_request_timeout(watch.first()).await?
            {
                watch.position = zxid;
                return Ok((Snapshot { zxid, nodes }, watch));
            }
        }
    }

    /// Reads the nodes as of one zxid, without a watch. Unlike [`Session::watch_and_read`], this
    /// takes as long as a large tree needs, unless the session loses its cluster.
    ///
    /// # Errors
    ///
    /// See [`Session::watch`].
    pub async fn snapshot(&self, options: WatchOptions) -> Result<Snapshot, WatchError> {
        let mut watch = self.begin_watch(options, true)?;
        loop {
            let event = tokio::select! {
                event = watch.first() => event?,
                lost = self.unreachable() => return Err(match lost {
                    NoResponse::TimedOut { after } => WatchError::TimedOut { after },
                    NoResponse::SessionEnded { expired, .. } => WatchError::SessionEnded { expired },
                    _ => WatchError::RuntimeStopped,
                }),
            };
            if let WatchEvent::Snapshot { zxid, nodes } = event {
                return Ok(Snapshot { zxid, nodes });
            }
        }
    }

    /// Waits for the first event of a watch for at most `request_timeout`.
    async fn within_request_timeout(
        &self,
        first: impl Future<Output = Result<WatchEvent, WatchError>>,
    ) -> Result<WatchEvent, WatchError> {
        match self.request_timeout() {
            None => first.await,
            Some(after) => tokio::time::timeout(after, first)
                .await
                .unwrap_or(Err(WatchError::TimedOut { after })),
        }
    }

    fn begin_watch(&self, options: WatchOptions, snapshot: bool) -> Result<Watch, WatchError> {
        check::watch(&options.path)?;
        let (sender, events) = mpsc::unbounded_channel();
        let unread_bytes = Arc::new(AtomicUsize::new(0));
        let sink = WatchSink {
            events: sender,
            unread_bytes: Arc::clone(&unread_bytes),
            received_at: watch::Sender::new(clock::now()),
        };
        let received_at = sink.received_at.subscribe();
        let key = self.key();
        let watch = folkmoot_proto::client::Watch {
            id: WatchId::ZERO,
            path: options.path,
            scope: options.scope,
            from: options.from,
            with_snapshot: snapshot,
            with_data: options.data,
        };
        self.command(Command::Watch { key, watch, sink })
            .map_err(|error| match error {
                NoResponse::SessionEnded { expired, .. } => WatchError::SessionEnded { expired },
                _ => WatchError::RuntimeStopped,
            })?;
        let session = self.clone();
        let position = options.from.unwrap_or_default();
        Ok(Watch {
            session,
            key,
            events,
            unread_bytes,
            received_at,
            position,
            ended: false,
        })
    }
}

impl Watch {
    /// Returns the zxid up to which this watch has delivered everything. A new watch can resume
    /// from there.
    #[must_use]
    pub fn position(&self) -> Zxid {
        self.position
    }

    /// Returns how old the received state may be. This is zero until the session has been out of touch
    /// for two thirds of its timeout. It is then the time since the last acknowledged heartbeat was
    /// sent, and grows until the session has reconnected and its watches have caught up.
    ///
    /// A watch that has ended is at least as old as its last transaction or position, even before
    /// you read its error. Transactions that wait for [`Watch::next`] count as received.
    #[must_use]
    pub fn age(&self) -> Duration {
        self.age_reader()()
    }

    /// Returns [`Watch::age`] as a function, for use while another task waits for changes.
    #[doc(hidden)]
    pub fn age_reader(&self) -> impl Fn() -> Duration + Send + Sync + use<> {
        let (session, received_at) = (self.session.clone(), self.received_at.clone());
        // The error can arrive just before the channel closes.
        let ended = self.ended;
        move || {
            let is_broken = ended || received_at.has_changed().is_err();
            session.age_of_copy(is_broken.then(|| *received_at.borrow()))
        }
    }

    /// Returns the next transaction, or `None` after the watch has ended. Cancel safe.
    ///
    /// Read the transactions promptly: the watch ends with [`WatchError::ConsumerTooSlow`] when
    /// more than 16 MiB of events are waiting.
    pub async fn next(&mut self) -> Option<Result<Transaction, WatchError>> {
        std::future::poll_fn(|context| self.poll(context)).await
    }

    async fn first(&mut self) -> Result<WatchEvent, WatchError> {
        match self.events.recv().await {
            None => Err(WatchError::RuntimeStopped),
            Some(WatchEvent::Ended(error)) => Err(error),
            Some(event) => {
                self.unread_bytes
                    .fetch_sub(event_bytes(&event), Ordering::Relaxed);
                Ok(event)
            }
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Transaction, WatchError>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        loop {
            let event = std::task::ready!(self.events.poll_recv(context));
            let bytes = event.as_ref().map_or(0, event_bytes);
            self.unread_bytes.fetch_sub(bytes, Ordering::Relaxed);
            match event {
                Some(WatchEvent::Events { zxid, changes }) => {
                    self.position = zxid;
                    return Poll::Ready(Some(Ok(Transaction { zxid, changes })));
                }
                Some(WatchEvent::Progress(zxid) | WatchEvent::Began(zxid)) => {
                    self.position = self.position.max(zxid);
                }
                Some(WatchEvent::Snapshot { .. }) => {}
                Some(WatchEvent::Ended(error)) => {
                    self.ended = true;
                    return Poll::Ready(Some(Err(error)));
                }
                None => {
                    self.ended = true;
                    return Poll::Ready(Some(Err(WatchError::RuntimeStopped)));
                }
            }
        }
    }
}

impl Stream for Watch {
    type Item = Result<Transaction, WatchError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll(context)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if !self.ended {
            let _ = self.session.command(Command::EndWatch { key: self.key });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::tests::{unattended, without_lease};

    #[tokio::test]
    async fn a_watch_ages_without_a_lease() {
        let passed = Duration::from_micros(clock::now().0);
        let (session, _inbox) = without_lease(None);
        let watch = session.begin_watch(WatchOptions::node("/a"), false);
        assert!(watch.unwrap().age() >= passed);
    }

    #[tokio::test]
    async fn an_ended_watch_ages_from_its_last_event_without_being_read() {
        let passed = Duration::from_micros(clock::now().0);
        let (session, mut inbox) = unattended(None);
        let watch = session
            .begin_watch(WatchOptions::node("/a"), false)
            .unwrap();
        let Ok(Command::Watch { sink, .. }) = inbox.try_recv() else {
            panic!("the watch was not sent");
        };
        sink.received_at.send_replace(Tick::ZERO);
        assert_eq!(watch.age(), Duration::ZERO);
        drop(sink);
        assert!(watch.age() >= passed);
    }
}
