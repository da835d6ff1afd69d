//! Ownership of partitions by a member of a group.

mod callbacks;
mod engine;
mod followers;
mod overruns;
mod owners;
mod preparation;
mod signals;
mod start;
#[cfg(test)]
mod tests;
mod withdrawals;

use std::sync::Arc;
use std::time::Duration;

use folkmoot_client_core::{Grant, LeaseView, SessionState, SharedTable};
use folkmoot_proto::client::Guard;
use folkmoot_proto::group_call::DeclineKind;
use folkmoot_proto::partition::{PartitionId, PartitionKey};
use folkmoot_proto::{Tick, Zxid};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;

use self::engine::{Engine, Order};
use self::owners::Stop;
pub(crate) use self::owners::{Handover, Owners};
pub use self::preparation::Preparation;
use self::signals::Signals;
use self::withdrawals::Withdrawer;
use crate::error::MapError;
use crate::groups::group::Member;
use crate::session::Session;
use crate::session::clock;
use crate::session::driver::{Command, Holding, Key};

/// The reason a replica is not up to date yet.
pub type PrepareError = Box<dyn std::error::Error + Send + Sync>;

/// The callbacks of a program that owns partitions.
///
/// The callbacks of one partition run one after the other. Those of different partitions run
/// concurrently, each in its own task. If a callback panics, other partitions are not affected:
/// `prepare` and `assigned` count as failed, and any other callback as finished.
///
/// A replica is prepared first, if the map requires that. Then it follows the owner, or the partition is
/// assigned, and later revoked or lost. After either, it follows, is assigned again, or is dropped.
///
/// At a split or a merge, an owner gets `lost` for each former range, and beside it `assigned` for each new
/// one. A new range is neither prepared, followed, dropped nor released before the callbacks of the former
/// ones have returned.
pub trait PartitionHandler: Send + Sync + 'static {
    /// Lists the replicas that the map records under this member's id, including those from before a
    /// restart. You can delete the data of all other keys. **Compare keys, not ids**: a range can have been
    /// split or merged since you stored it.
    ///
    /// This is called once, as soon as the group has a map. No other callback runs, and the member owns
    /// nothing, until it has returned. That time counts towards the map's prepare timeout. Each listed
    /// replica that ends later gets `replica_dropped`, `replica_split` or `replica_merged`. Without this
    /// method, you get those only for replicas that the cluster has given to the present incarnation. A
    /// wrapper that passes this call to a handler without the method also counts as having none.
    ///
    /// If the session or the membership ends first, the future is dropped, and no other callback runs.
    fn started(&self, replicas: &[(PartitionId, PartitionKey)]) -> impl Future<Output = ()> + Send {
        let _ = replicas;
        async { self.ignore_started() }
    }

    /// Lets the running `started` count as not implemented, for a handler that calls another program.
    #[doc(hidden)]
    fn ignore_started(&self) {
        start::ignore();
    }

    /// Brings a replica up to date. After `Ok`, the member can be promoted to owner. After an
    /// error, this is called again, with pauses from 100 ms to 10 s. If the replica is no longer
    /// needed, the future is dropped.
    ///
    /// [`Preparation::current`] returns the state of your data, and the owner to copy from. If you use it,
    /// and that owner ends or changes, the future is dropped, and this is called again.
    fn prepare(
        &self,
        partition: PartitionId,
        key: &PartitionKey,
    ) -> impl Future<Output = Result<(), PrepareError>> + Send {
        let _ = (partition, key);
        async { Ok(()) }
    }

    /// The member now owns the partition. Serve it, and use [`PartitionOwner::guard`] for its
    /// writes.
    ///
    /// You must implement this. The default calls the method by its former name.
    fn assigned(&self, grant: &Grant) -> impl Future<Output = ()> + Send {
        #[allow(deprecated, reason = "handlers of the first release implement it")]
        self.gain(grant)
    }

    /// Implement this in place of [`assigned`](Self::assigned) if taking over can fail. After an error,
    /// `lost` is called, and then this again, with pauses from 100 ms to 10 s. After the third error, the
    /// cluster moves the partition if another member can take it. `revoked` is not called then, and no data
    /// is given up.
    fn try_assigned(&self, grant: &Grant) -> impl Future<Output = Result<(), PrepareError>> + Send {
        async {
            self.assigned(grant).await;
            Ok(())
        }
    }

    /// The partition will move to another member. Finish or reject the requests in progress, and
    /// hand over the data. The partition is released when this returns, and
    /// [`PartitionOwner::owns`] is false from then on. The time for this is limited by the map's
    /// `revoke_timeout_ms` and by the lease. [`Member::leave`] and [`Session::close`] call this too.
    ///
    /// You must implement this. The default calls the method by its former name.
    fn revoked(&self, partition: PartitionId) -> impl Future<Output = ()> + Send {
        #[allow(deprecated, reason = "handlers of the first release implement it")]
        self.revoke(partition)
    }

    /// The lease has expired, or another member owns the partition. Stop serving it immediately. A
    /// running `assigned` or `revoked` is aborted before this is called.
    fn lost(&self, partition: PartitionId) -> impl Future<Output = ()> + Send;

    /// The member has a ready replica that it does not own. Begin to keep it up to date, and return. This
    /// also follows `revoked` or `lost` if the member keeps its replica.
    fn keep_following(
        &self,
        partition: PartitionId,
        key: &PartitionKey,
    ) -> impl Future<Output = ()> + Send {
        let _ = (partition, key);
        async {}
    }

    /// The member no longer has a replica: stop following, and free its data. The end of the member
    /// drops nothing, because its next incarnation can use the data.
    fn replica_dropped(
        &self,
        partition: PartitionId,
        key: &PartitionKey,
    ) -> impl Future<Output = ()> + Send {
        let _ = (partition, key);
        async {}
    }

    /// The partition was split, and the member's replica now counts for these parts. Their `assigned` can
    /// run before this. After several changes in one update, a part can reach beyond the partition, and
    /// hashes can be in no part: free only the data of those.
    fn replica_split(
        &self,
        partition: PartitionId,
        key: &PartitionKey,
        parts: &[(PartitionId, PartitionKey)],
    ) -> impl Future<Output = ()> + Send {
        let _ = (partition, key, parts);
        async {}
    }

    /// The partition was merged, and the member's replica now counts for `whole`: keep its data. This is
    /// called for each former range. The `assigned` of the whole can run before it.
    fn replica_merged(
        &self,
        partition: PartitionId,
        key: &PartitionKey,
        whole: &(PartitionId, PartitionKey),
    ) -> impl Future<Output = ()> + Send {
        let _ = (partition, key, whole);
        async {}
    }

    #[doc(hidden)]
    #[deprecated(note = "implement `assigned`")]
    fn gain(&self, grant: &Grant) -> impl Future<Output = ()> + Send {
        let _ = grant;
        async { panic!("the partition handler does not implement `assigned`") }
    }

    #[doc(hidden)]
    #[deprecated(note = "implement `revoked`")]
    fn revoke(&self, partition: PartitionId) -> impl Future<Output = ()> + Send {
        let _ = partition;
        async { panic!("the partition handler does not implement `revoked`") }
    }
}

/// The partitions that this member owns, by its own clock. Cheap to clone.
///
/// When the last clone is dropped, running callbacks are aborted, and this process owns no
/// partitions from then on. The cluster assigns them to other members only once this member is
/// drained, leaves the group, or its session ends.
///
/// ```no_run
/// use folkmoot_client::{Grant, Group, MemberSpec, PartitionHandler, PartitionId};
///
/// struct Shards;
///
/// impl PartitionHandler for Shards {
///     async fn assigned(&self, grant: &Grant) {
///         println!("serving {} with token {}", grant.partition, grant.token);
///     }
///     async fn revoked(&self, partition: PartitionId) {
///         println!("flushing {partition}");
///     }
///     async fn lost(&self, partition: PartitionId) {
///         println!("dropping {partition}");
///     }
/// }
///
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// let me = Group::new(&session, "shards").join("w-1", MemberSpec::at("10.0.0.7:9000")).await?;
/// let owner = me.partitions(Shards).await?;
/// // When a request for a key arrives:
/// if let Some(grant) = owner.owns_key("user:17") {
///     session.guarded_by(grant.guard()).set("/users/17", "fenced", None).await?;
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct PartitionOwner {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    session: Session,
    key: Key,
    table: SharedTable,
    lease: watch::Receiver<LeaseView>,
    state: watch::Receiver<State>,
    engine: AbortHandle,
    orders: mpsc::UnboundedSender<Order>,
    signals: Signals,
    withdrawer: Arc<Withdrawer>,
}

/// The state of the engine.
#[derive(Clone, Debug, Default)]
struct State {
    began: bool,
    end: Option<MapError>,
}

impl Member {
    /// Tracks the partitions that this member owns, and calls `handler` when one is assigned,
    /// revoked or lost. Returns once the server has sent the group's map, or has reported that
    /// there is none yet.
    ///
    /// A member that joins again with a new session is a new incarnation: call this again for it.
    ///
    /// # Errors
    ///
    /// The server refused to send the map, it did not arrive within
    /// [`ClientConfig::request_timeout`](crate::ClientConfig::request_timeout), the member has left
    /// the group, or the session ended. [`MapError::Refused`] also if the member has an owner that was
    /// neither dropped nor has ended: clone that one.
    pub async fn partitions(
        &self,
        handler: impl PartitionHandler,
    ) -> Result<PartitionOwner, MapError> {
        let session = self.group().session().clone();
        let (table, key) = (SharedTable::default(), session.key());
        table.write().begin_start();
        let (orders, ordered) = mpsc::unbounded_channel();
        session.owners().add(self, &table, &orders)?;
        let (sender, events) = mpsc::unbounded_channel();
        session.command(Command::Hold {
            key,
            holding: Holding {
                group: self.group().name().to_owned(),
                member: self.id().to_owned(),
                incarnation: self.incarnation(),
                table: table.clone(),
                events: sender,
            },
        })?;
        let (published, mut state) = watch::channel(State::default());
        let engine = Engine::new(handler, self, table.clone(), published);
        let signals = engine.signals.clone();
        let engine = tokio::spawn(engine.run(events, ordered)).abort_handle();
        let lease = session.lease();
        let owner = PartitionOwner {
            inner: Arc::new(Inner {
                session,
                key,
                table,
                lease,
                state: state.clone(),
                engine,
                orders,
                signals,
                withdrawer: Withdrawer::new(self),
            }),
        };
        let began = state.wait_for(|state| state.began || state.end.is_some());
        let bound = owner.inner.session.request_timeout();
        let state = match bound {
            None => began.await,
            Some(after) => tokio::time::timeout(after, began)
                .await
                .map_err(|_| MapError::TimedOut { after })?,
        };
        match state.map_err(|_| MapError::RuntimeStopped)?.end.clone() {
            Some(error) => Err(error),
            None => Ok(owner),
        }
    }
}

impl PartitionOwner {
    /// Returns whether this member owns the partition now. While this is true, no other member owns
    /// it.
    ///
    /// This does not ask the cluster, and is cheap enough to call for every request. The process
    /// can be paused between this check and a write: use [`PartitionOwner::guard`] for writes.
    #[must_use]
    pub fn owns(&self, partition: PartitionId) -> bool {
        self.grant(partition).is_some()
    }

    /// Returns this member's grant for a partition, or `None` if it does not own the partition.
    #[must_use]
    pub fn grant(&self, partition: PartitionId) -> Option<Grant> {
        let now = self.safe_now()?;
        self.inner.table.read().owned(partition, now).cloned()
    }

    /// Returns the grant for the partition that contains a key, or `None` if this member does not
    /// own it. In a map of ranges, a key belongs to the range that contains its hash. In a map of
    /// names, it belongs to the partition with that name.
    #[must_use]
    pub fn owns_key(&self, key: impl AsRef<[u8]>) -> Option<Grant> {
        let now = self.safe_now()?;
        let table = self.inner.table.read();
        table.owned_key(key.as_ref(), now).cloned()
    }

    /// Returns the fencing token of a partition, or `None` if this member does not own it.
    #[must_use]
    pub fn token(&self, partition: PartitionId) -> Option<Zxid> {
        Some(self.grant(partition)?.token)
    }

    /// Returns a guard for writes, or `None` if this member does not own the partition. The writes
    /// take effect only while the current promotion lasts (rules R13, R33).
    #[must_use]
    pub fn guard(&self, partition: PartitionId) -> Option<Guard> {
        Some(self.grant(partition)?.guard())
    }

    /// Returns all partitions that this member owns now, ordered by id.
    #[must_use]
    pub fn owned(&self) -> Vec<Grant> {
        let Some(now) = self.safe_now() else {
            return Vec::new();
        };
        self.inner.table.read().grants(now).cloned().collect()
    }

    /// Returns the state and the source of a replica by the latest map, or `None` if this member does not
    /// have to prepare it. Inside `prepare`, [`Preparation::current`] needs no handle.
    #[must_use]
    pub fn preparation(&self, partition: PartitionId) -> Option<Preparation> {
        Preparation::read(&self.inner.table, partition)
    }

    /// Returns the time for which all these grants last if no further heartbeat is acknowledged, or
    /// `None` if one of them has ended. Pass it to a watchdog that stops your work even if this
    /// process hangs.
    ///
    /// The time can be shorter than the session's lease, because heartbeats do not extend the lease
    /// of a revoked partition (rule R35).
    #[must_use]
    pub fn time_left<'a>(&self, grants: impl IntoIterator<Item = &'a Grant>) -> Option<Duration> {
        let now = self.safe_now()?;
        let mut end = self.inner.lease.borrow().expires_at;
        let table = self.inner.table.read();
        for grant in grants {
            let (owned, until) = table.owned_until(grant.partition, now)?;
            if owned.token != grant.token {
                return None;
            }
            end = end.min(until);
        }
        Some(Duration::from_micros(end.0.saturating_sub(now.0)))
    }

    /// Reports the load of a partition: a whole number in a unit that the group chooses, such as
    /// requests per second. Policies such as `load-aware` distribute partitions by it. If this
    /// member does not own the partition, the report is ignored.
    ///
    /// Call this when the load changes, or at regular intervals, with an average over some seconds.
    /// The client sends the latest value of each partition every 5 s. Loads are hints: they are not
    /// logged and can be lost, and they cause a new plan at most every 10 s.
    ///
    /// Slicer assigns work by load in a similar way (Adya and others, "Slicer: Auto-Sharding for
    /// Datacenter Applications", OSDI 2016).
    pub fn report_load(&self, partition: PartitionId, load: u64) {
        let Some(now) = self.safe_now() else { return };
        let is_first = self.inner.table.write().measured(partition, load, now);
        if is_first {
            // This fails only if the session has ended.
            let _ = self.inner.session.command(Command::Wake);
        }
    }

    /// Records work for a key, so that a policy such as `auto-shard` can find where to split a hot range.
    /// Call it for each request, with a `cost` in a unit that the group chooses: 1, bytes or microseconds.
    /// A key that this member does not own is ignored.
    ///
    /// From the first call on, each owned partition reports its cost per second as its load, unless it has
    /// one from [`report_load`](Self::report_load). An idle partition reports 0. The call does no I/O,
    /// and only hashes of keys leave the process.
    pub fn record_key(&self, key: impl AsRef<[u8]>, cost: u64) {
        let is_first = self
            .inner
            .table
            .read()
            .record_key(key.as_ref(), cost, clock::now());
        if is_first {
            // This fails only if the session has ended.
            let _ = self.inner.session.command(Command::Wake);
        }
    }

    /// Reports the load of this member as a whole, such as its use of the processor, for policies that
    /// need `members.load`. It is sent like [the loads of partitions](Self::report_load).
    pub fn report_member_load(&self, load: u64) {
        if self.inner.table.write().member_load.replace(load).is_none() {
            // This fails only if the session has ended.
            let _ = self.inner.session.command(Command::Wake);
        }
    }

    /// Reports that this member's replica is useless, as after an error of its disk. The member no longer
    /// owns the partition from now on. Once `lost` has returned, the cluster removes the replica, **even if
    /// it is the last one**, and avoids this member for a while.
    ///
    /// This and the next two methods return at once, and do nothing if the member has no such replica, or
    /// while a server has an earlier release. A failed partition is then assigned again. For a range that
    /// was split or merged, they apply to the new ranges until `replica_split` or `replica_merged` has
    /// returned.
    pub fn fail(&self, partition: PartitionId) {
        self.decline(partition, DeclineKind::Failed);
    }

    /// Asks for this member's replica to move to another member, as in a drain. The member keeps it until
    /// one can take it, and then does not get it back for ten minutes, unless the partition lacks a replica.
    pub fn give_back(&self, partition: PartitionId) {
        self.decline(partition, DeclineKind::GiveBack);
    }

    /// Withdraws the readiness of a follower that lags, so that it is not promoted. `prepare` is then called
    /// again, and has the map's prepare timeout to catch up. This does nothing while `prepare` runs.
    pub fn unready(&self, partition: PartitionId) {
        self.decline(partition, DeclineKind::Unready);
    }

    /// Reports that the work which `assigned` has started for this grant has failed. That counts as an
    /// error of [`PartitionHandler::try_assigned`]. This does nothing if the work is already being ended.
    pub fn unserved(&self, grant: &Grant) {
        // This fails only if the owner has ended.
        let _ = self
            .inner
            .orders
            .send(Order::Unserved(grant.partition, grant.token));
    }

    /// Ends all work as [`Member::leave`] does, but stays in the group. Returns when the callbacks have.
    #[doc(hidden)]
    pub async fn stop(&self) {
        let inner = &self.inner;
        let stop = Stop::begin(&inner.session, &inner.table, &inner.orders);
        let _ = stop.done.await;
    }

    fn decline(&self, partition: PartitionId, kind: DeclineKind) {
        self.inner.table.write().decline(partition, kind);
        // These fail only if the owner or the session has ended.
        let _ = self.inner.orders.send(Order::Report);
        let _ = self.inner.session.command(Command::Wake);
    }

    /// Returns the zxid of the map's layout, or zero if the group has no map. Reject requests that
    /// carry another layout: their key may belong to another partition (rule R39).
    #[must_use]
    pub fn layout(&self) -> Zxid {
        self.inner.table.read().layout
    }

    /// Waits until this member can no longer own partitions, and returns the reason: the session
    /// ended or is being closed, the member left or is leaving, or the server stopped sending the
    /// map. All callbacks have returned by then. Cancel safe.
    pub async fn ended(&self) -> MapError {
        let mut state = self.inner.state.clone();
        match state.wait_for(|state| state.end.is_some()).await {
            Ok(state) => state.end.clone().unwrap_or(MapError::RuntimeStopped),
            Err(_) => MapError::RuntimeStopped,
        }
    }

    /// Returns the current time, or `None` if the session's lease has expired.
    fn safe_now(&self) -> Option<Tick> {
        let now = clock::now();
        let state = self.inner.lease.borrow().state_at(now);
        (state < SessionState::LeaseExpired).then_some(now)
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.engine.abort();
        // This fails only if the session has ended.
        let _ = self.session.command(Command::EndHold { key: self.key });
    }
}
