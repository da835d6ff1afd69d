//! Sessions and their operations.

pub(crate) mod check;
pub(crate) mod clock;
mod close;
pub(crate) mod closing;
pub(crate) mod driver;
pub(crate) mod multi;
mod nodes;
pub(crate) mod overrun;
pub(crate) mod pending;
pub(crate) mod put;
pub(crate) mod sessions;
pub(crate) mod shutdown;
pub(crate) mod state;
pub(crate) mod stopping;
pub(crate) mod subtree;
pub(crate) mod txn;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use folkmoot_client_core::{Guards, LeaseView, SessionState};
use folkmoot_proto::client::{Guard, KernelOperation, Operation, Query};
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::{SessionId, Tick, Zxid};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

pub use self::nodes::{Children, Created, Node, SetResult};
use crate::error::{CallError, NoResponse, WriteError};
use crate::partitions::owner::Owners;
use crate::plugins::call::{self, Call};
use crate::recipes::grant::{Holders, TimedReplies};
use crate::recipes::lock::LockTurns;
use crate::session::closing::Closing;
use crate::session::driver::{BACKLOG_MAX, Command, Key, Opened, ReadResult, RequestResult};
use crate::session::pending::{OnAbandoned, PendingRequest, ReplyHandle};
use crate::session::shutdown::Shutdown;
use crate::session::state::StateChanges;
use crate::session::stopping::Stopping;

/// A session with the cluster. Cheap to clone: all clones are handles of the same session.
///
/// - **Writes**, which include calls to plugins, take effect in the order in which their futures
///   are first polled. Their replies arrive in the same order, except for calls that wait. Many can
///   be in flight at the same time. While the session lives, each one is either refused or takes
///   effect exactly once, even if connections are lost or the leader fails. Dropping a future does
///   not withdraw its request.
/// - **Reads** see every write that was submitted before them on any handle, and are never older
///   than what the session has seen. They do not wait for calls that wait in the cluster, such as
///   `acquire` on a held lock.
///
/// Limits are 32 KiB for a path, 16 guards for a request and, by default, 1 MiB for a value
/// and 4 MiB for a transaction. A larger request is refused with an error that names the limit.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use folkmoot_client::NodeKind;
///
/// session.create("/config", "", NodeKind::PERSISTENT).await?;
/// // Both are in flight at the same time, and take effect in this order.
/// let (first, second) = tokio::join!(
///     session.set("/config", "old", Some(0)),
///     session.set("/config", "new", Some(1)),
/// );
/// assert!(first?.zxid < second?.zxid);
/// assert_eq!(session.get("/config").await?.data, b"new");
/// // Only a linearizable read is certain to see what other sessions have written.
/// let everything = session.linearizable().children("/").await?;
/// println!("{:?} as of {}", everything.names, everything.zxid);
/// session.close().await?; // deletes ephemeral nodes and releases locks immediately
/// # Ok(()) }
/// ```
///
/// When the last handle is dropped, heartbeats stop, and the session expires after its timeout.
/// [`Session::close`] ends it immediately.
#[derive(Clone)]
pub struct Session {
    shared: Arc<Shared>,
    guards: Guards,
    linearizable: bool,
    /// Whether reads wait for the writes that were submitted before them.
    ordered: bool,
}

struct Shared {
    id: SessionId,
    timeout: Duration,
    request_timeout: Option<Duration>,
    runtime: Option<tokio::runtime::Id>,
    commands: mpsc::UnboundedSender<Command>,
    permits: Arc<Semaphore>,
    lease: watch::Receiver<LeaseView>,
    denial: watch::Receiver<Option<String>>,
    behind_since: watch::Receiver<Option<Tick>>,
    next_key: AtomicU64,
    lock_turns: Mutex<LockTurns>,
    timed_replies: TimedReplies,
    holders: Holders,
    owners: Owners,
    closing: Closing,
    stopping: Stopping,
    shutdown: watch::Sender<Shutdown>,
}

impl Session {
    pub(crate) fn new(
        opened: Opened,
        commands: mpsc::UnboundedSender<Command>,
        lease: watch::Receiver<LeaseView>,
        request_timeout: Option<Duration>,
        stopping: Stopping,
    ) -> Self {
        let shared = Shared {
            id: opened.session,
            timeout: opened.timeout,
            request_timeout,
            runtime: opened.runtime,
            commands,
            permits: Arc::new(Semaphore::new(BACKLOG_MAX)),
            lease,
            denial: opened.denial,
            behind_since: opened.behind_since,
            next_key: AtomicU64::new(1),
            lock_turns: Mutex::default(),
            timed_replies: TimedReplies::default(),
            holders: Holders::default(),
            owners: Owners::default(),
            closing: Closing::default(),
            stopping,
            shutdown: watch::Sender::default(),
        };
        Self {
            shared: Arc::new(shared),
            guards: Guards::default(),
            linearizable: false,
            ordered: true,
        }
    }

    /// Returns the session's id, which is the zxid of the transaction that opened it.
    #[must_use]
    pub fn id(&self) -> SessionId {
        self.shared.id
    }

    /// Returns the timeout that the cluster granted.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.shared.timeout
    }

    /// Returns a handle of the same session that adds the guard to every write. The writes take
    /// effect only while a node with that `czxid` exists at that path (rule R13); afterwards they
    /// fail with [`Refusal::GuardFailed`](crate::Refusal::GuardFailed).
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// use folkmoot_client::{Guard, NodeKind};
    /// let leader = session.create("/leader", "me", NodeKind::EPHEMERAL).await?;
    /// let as_leader = session.guarded_by(Guard { path: leader.path, token: leader.zxid });
    /// as_leader.set("/config", "new", None).await?; // refused once /leader was replaced
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn guarded_by(&self, guard: Guard) -> Self {
        Self {
            guards: self.guards.with(guard),
            ..self.clone()
        }
    }

    /// Returns a handle of the same session without guards.
    pub(crate) fn unguarded(&self) -> Self {
        Self {
            guards: Guards::default(),
            ..self.clone()
        }
    }

    /// Returns a handle of the same session whose reads are linearizable: they reflect every write
    /// that was acknowledged to any client before the read began. They need a leader and cost a
    /// round trip to a majority. Other reads are served by the connected server, which can lag
    /// behind.
    #[must_use]
    pub fn linearizable(&self) -> Self {
        Self {
            linearizable: true,
            ..self.clone()
        }
    }

    /// Returns a handle of the same session whose reads do not wait for writes without a reply.
    /// Independent HTTP requests share a session in this way.
    #[doc(hidden)]
    #[must_use]
    pub fn unordered(&self) -> Self {
        Self {
            ordered: false,
            ..self.clone()
        }
    }

    /// Returns the state of the session by this machine's clock, without asking the cluster.
    #[must_use]
    pub fn state(&self) -> SessionState {
        self.shared.lease.borrow().state_at(clock::now())
    }

    /// Returns the reason why the servers refuse this session, if they do: its key is revoked, or
    /// its identity has lost a role or a right. Its watches then end, and it ends with its lease.
    #[must_use]
    pub fn denial(&self) -> Option<String> {
        self.shared.denial.borrow().clone()
    }

    /// Returns zero while the session is active, and otherwise the time since the last acknowledged
    /// heartbeat was sent.
    pub(crate) fn unacknowledged_for(&self) -> Duration {
        let renewed = self.renewed_at();
        if self.state() == SessionState::Active {
            return Duration::ZERO;
        }
        clock::elapsed_since(renewed)
    }

    /// Returns the time at which the last acknowledged heartbeat was sent.
    fn renewed_at(&self) -> Tick {
        let until_jeopardy = self.until_jeopardy().as_micros();
        let until_jeopardy = u64::try_from(until_jeopardy).unwrap_or(u64::MAX);
        let jeopardy_at = self.shared.lease.borrow().jeopardy_at;
        Tick(jeopardy_at.0.saturating_sub(until_jeopardy))
    }

    /// Returns the time from the sending of a heartbeat to jeopardy.
    fn until_jeopardy(&self) -> Duration {
        self.shared.timeout * 2 / 3
    }

    /// Returns how long the watches have lacked changes, if they have not caught up after a reconnect. Like
    /// a silence, this counts only beyond the time until jeopardy, so that a quick failover goes unnoticed.
    fn behind_for(&self) -> Duration {
        let since = *self.shared.behind_since.borrow();
        let behind_for = since.map(clock::elapsed_since);
        let is_noticeable = |time: &Duration| *time >= self.until_jeopardy();
        behind_for.filter(is_noticeable).unwrap_or_default()
    }

    /// Returns how old a copy may be that a watch updates, or has updated until `broken_at`.
    pub(crate) fn age_of_copy(&self, broken_at: Option<Tick>) -> Duration {
        let broken_for = broken_at.map(clock::elapsed_since).unwrap_or_default();
        self.unacknowledged_for()
            .max(self.behind_for())
            .max(broken_for)
    }

    /// Returns a receiver for the lease. Partitions are owned only while it is valid.
    pub(crate) fn lease(&self) -> watch::Receiver<LeaseView> {
        self.shared.lease.clone()
    }

    /// Returns the session's state and all later changes of it. Use it to stop work that relies on
    /// the session: jeopardy begins after two thirds of the session's timeout without an
    /// acknowledged heartbeat.
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) {
    /// let mut changes = session.state_changes();
    /// while let Some(state) = changes.next().await {
    ///     println!("now {state:?}");
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn state_changes(&self) -> StateChanges {
        StateChanges::new(self.shared.lease.clone())
    }

    /// Waits until the connected server has applied everything that the cluster had accepted before
    /// this call. Later reads of this session reflect it.
    ///
    /// # Errors
    ///
    /// The session ended, or no reply arrived in time.
    pub async fn sync(&self) -> Result<Zxid, WriteError> {
        match self.request(Operation::Sync).await? {
            (zxid, Outcome::Synced) => Ok(zxid),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Calls a plugin and waits for its reply.
    ///
    /// A call can wait in the cluster, for example to acquire a lock that is held. That wait has no
    /// time limit; [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout) only
    /// limits the time until the cluster confirms that the call waits. Dropping the future cancels
    /// the wait, but does not undo what the plugin has already done. If that matters, use
    /// [`Session::begin_call`].
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// let reply = session.call("/counters", "add", r#"{"name": "visits", "amount": 1}"#).await?;
    /// println!("{}", String::from_utf8_lossy(&reply));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The plugin rejected the call or failed, the kernel refused it, or no reply arrived.
    pub async fn call(
        &self,
        mount: &str,
        operation: &str,
        payload: impl Into<Vec<u8>>,
    ) -> Result<Vec<u8>, CallError> {
        self.begin_call(mount, operation, payload)
            .await?
            .reply()
            .await
    }

    /// Does the same as [`Session::call`], with arguments and a reply in JSON. Their types can be
    /// those of the plugin's own crate.
    ///
    /// # Errors
    ///
    /// Those of [`Session::call`], a rejection `bad-arguments` if JSON cannot represent the
    /// arguments, and [`CallError::BadReply`] if the reply is not an `R`.
    pub async fn call_json<R: serde::de::DeserializeOwned>(
        &self,
        mount: &str,
        operation: &str,
        arguments: &impl serde::Serialize,
    ) -> Result<R, CallError> {
        let payload = serde_json::to_vec(arguments).map_err(call::bad_arguments)?;
        call::parse(&self.call(mount, operation, payload).await?)
    }

    /// Submits a call to a plugin, and returns before the reply arrives. [`Call::cancel`] reports
    /// whether the call took effect.
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use folkmoot_client::CancelOutcome;
    ///
    /// let mut call = session.begin_call("/locks", "acquire", r#"{"name": "deploy"}"#).await?;
    /// match tokio::time::timeout(Duration::from_secs(5), call.reply()).await {
    ///     Ok(reply) => println!("{}", String::from_utf8_lossy(&reply?)),
    ///     Err(_) => match call.cancel().await? {
    ///         CancelOutcome::Cancelled => println!("cancelled"),
    ///         CancelOutcome::Completed(reply) => println!("completed: {reply:?}"),
    ///     },
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The payload exceeds the limit, too many earlier requests have no reply yet, or the session
    /// ended.
    pub async fn begin_call(
        &self,
        mount: &str,
        operation: &str,
        payload: impl Into<Vec<u8>>,
    ) -> Result<Call, CallError> {
        let operation = Operation::call(mount.to_owned(), operation.to_owned(), payload.into());
        self.submit_call(operation, None).await
    }

    /// Sends an operation of the kernel, like [`Session::begin_call`].
    #[doc(hidden)]
    pub async fn begin_kernel_operation(
        &self,
        operation: KernelOperation,
    ) -> Result<Call, CallError> {
        self.submit_call(operation.into(), None).await
    }

    /// Executes an operation of the kernel, and returns its reply.
    #[doc(hidden)]
    pub async fn kernel_operation(&self, operation: KernelOperation) -> Result<Vec<u8>, CallError> {
        self.begin_kernel_operation(operation).await?.reply().await
    }

    /// Submits a write, and waits for its reply.
    pub(crate) async fn request(&self, operation: Operation) -> RequestResult {
        self.request_with(operation, self.guards.followed_by(Vec::new()))
            .await
    }

    /// Does the same with another timeout, for a rare request that takes long.
    pub(crate) async fn request_within(
        &self,
        operation: Operation,
        timeout: Option<Duration>,
    ) -> RequestResult {
        let mut handle = self.submit(operation, self.guards.followed_by(Vec::new()))?;
        handle.reply(timeout).await
    }

    /// Submits any write with exactly these guards, and waits for its reply or the end of its wait.
    #[doc(hidden)]
    pub async fn request_with(&self, operation: Operation, guards: Vec<Guard>) -> RequestResult {
        check::request(&operation, &guards)?;
        let is_native = match &operation {
            Operation::Tree(_) | Operation::Multi(_) => true,
            Operation::Kernel(operation) => matches!(**operation, KernelOperation::Txn(_)),
            _ => false,
        };
        let permit = self.permit().await?;
        let (pending, mut handle) = PendingRequest::new(None, None);
        self.command(Command::Request {
            operation,
            guards,
            pending: pending.holding(permit),
        })?;
        match handle.reply(self.request_timeout()).await {
            Err(WriteError::Refused(refusal)) if is_native => {
                Err(folkmoot_proto::reply::Refusal::from(refusal)
                    .for_native_write()
                    .into())
            }
            result => result,
        }
    }

    /// Waits for a permit. A permit is returned when the reply arrives, not when the caller gives
    /// up, so that the number of waiting requests stays bounded during an outage.
    async fn permit(&self) -> Result<OwnedSemaphorePermit, NoResponse> {
        match Arc::clone(&self.shared.permits).try_acquire_owned() {
            Ok(permit) => Ok(permit),
            // In a box, because its timer would enlarge the future of every request.
            Err(_) => Box::pin(self.wait_for_permit()).await,
        }
    }

    async fn wait_for_permit(&self) -> Result<OwnedSemaphorePermit, NoResponse> {
        let permits = Arc::clone(&self.shared.permits).acquire_owned();
        let permit = match self.request_timeout() {
            None => permits.await,
            Some(after) => match tokio::time::timeout(after, permits).await {
                Ok(permit) => permit,
                Err(_) => return Err(NoResponse::HeldBack { after }),
            },
        };
        permit.map_err(|_| NoResponse::RuntimeStopped)
    }

    /// Returns the time limit for a reply, or for the confirmation that a call waits.
    pub(crate) fn request_timeout(&self) -> Option<Duration> {
        self.shared.request_timeout
    }

    /// Submits a write, and returns before the reply arrives.
    pub(crate) fn submit(
        &self,
        operation: Operation,
        guards: Vec<Guard>,
    ) -> Result<ReplyHandle, WriteError> {
        check::request(&operation, &guards)?;
        let (pending, handle) = PendingRequest::new(None, None);
        self.command(Command::Request {
            operation,
            guards,
            pending,
        })?;
        Ok(handle)
    }

    /// Submits a call. `on_abandoned` decides what follows if the caller gives up before the reply.
    pub(crate) async fn submit_call(
        &self,
        operation: Operation,
        on_abandoned: Option<OnAbandoned>,
    ) -> Result<Call, CallError> {
        let guards = self.guards.followed_by(Vec::new());
        check::request(&operation, &guards).map_err(WriteError::from)?;
        let permit = self.permit().await?;
        let key = self.key();
        let (pending, handle) = PendingRequest::new(Some(key), on_abandoned);
        let asked = clock::now();
        self.command(Command::Request {
            operation,
            guards,
            pending: pending.holding(permit),
        })?;
        Ok(Call::new(self.clone(), key, handle, asked))
    }

    /// Waits until the session has ended, or has had no valid lease for `request_timeout`.
    pub(crate) async fn unreachable(&self) -> NoResponse {
        let Some(after) = self.request_timeout() else {
            return std::future::pending().await;
        };
        let mut changes = self.state_changes();
        loop {
            if let SessionState::Ended { expired } =
                changes.wait_for(SessionState::LeaseExpired).await
            {
                return NoResponse::SessionEnded {
                    expired,
                    sent: false,
                };
            }
            let changed = tokio::time::timeout(after, changes.next()).await;
            if !matches!(changed, Ok(Some(_))) {
                return NoResponse::TimedOut { after };
            }
        }
    }

    pub(crate) async fn read(&self, query: Query) -> ReadResult {
        check::query(&query)?;
        let permit = self.permit().await?;
        let (answer, receiver) = oneshot::channel();
        let linearizable = self.linearizable;
        let can_be_large = matches!(query, Query::Nodes(_));
        self.command(Command::Read {
            linearizable,
            ordered: self.ordered,
            query,
            answer: (answer, permit),
        })?;
        // The session's task keeps the time limit, but another runtime may be blocked or idle.
        let is_in_other_runtime = driver::current_runtime() != self.shared.runtime;
        let answer = match self.request_timeout() {
            // A large read can outlast the limit, but an idle runtime lets the lease end.
            Some(_) if is_in_other_runtime && can_be_large => tokio::select! {
                biased;
                answer = receiver => answer,
                lost = Box::pin(self.unreachable()) => return Err(lost.into()),
            },
            Some(after) if is_in_other_runtime => {
                let limited = Box::pin(tokio::time::timeout(after, receiver));
                limited.await.map_err(|_| NoResponse::TimedOut { after })?
            }
            _ => receiver.await,
        };
        answer.map_err(|_| NoResponse::RuntimeStopped)?
    }

    /// Sends a command to the session's task.
    pub(crate) fn command(&self, command: Command) -> Result<(), NoResponse> {
        self.shared
            .commands
            .send(command)
            .map_err(|_| match self.state() {
                SessionState::Ended { expired } => NoResponse::SessionEnded {
                    expired,
                    sent: false,
                },
                _ => NoResponse::RuntimeStopped,
            })
    }

    /// Returns the turns in which the tasks of this session acquire exclusive locks.
    pub(crate) fn lock_turns(&self) -> MutexGuard<'_, LockTurns> {
        self.shared
            .lock_turns
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn timed_replies(&self) -> &TimedReplies {
        &self.shared.timed_replies
    }

    pub(crate) fn holders(&self) -> &Holders {
        &self.shared.holders
    }

    pub(crate) fn closing(&self) -> &Closing {
        &self.shared.closing
    }

    pub(crate) fn stopping(&self) -> &Stopping {
        &self.shared.stopping
    }

    pub(crate) fn owners(&self) -> &Owners {
        &self.shared.owners
    }

    /// Returns a new key for a call or a watch.
    pub(crate) fn key(&self) -> Key {
        self.shared.next_key.fetch_add(1, Ordering::Relaxed)
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session")
            .field("id", &self.shared.id)
            .finish_non_exhaustive()
    }
}

/// Returns the path of a created node, including the 20 digits of a sequential node.
pub(crate) fn numbered(path: &str, sequence: Option<u64>) -> String {
    match sequence {
        Some(sequence) => format!("{path}{sequence:020}"),
        None => path.to_owned(),
    }
}

pub(crate) fn unexpected_reply(reply: &impl std::fmt::Debug) -> NoResponse {
    NoResponse::UnexpectedReply {
        reply: format!("{reply:?}"),
    }
}

/// Decodes the value of one of the kernel's nodes. The error names the node, so that an operator can repair it.
pub(crate) fn decode_kernel_node<T: serde::de::DeserializeOwned>(
    path: &str,
    value: &[u8],
) -> Result<T, NoResponse> {
    serde_json::from_slice(value)
        .map_err(|error| unexpected_reply(&format!("a bad value in {path}: {error}")))
}

#[cfg(test)]
pub(crate) mod tests;
