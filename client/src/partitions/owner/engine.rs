//! Calls the handler of an owner, and reports the results to the cluster.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use folkmoot_client_core::{Grant, HolderEnd, OwnerEvent, SessionState, SharedTable};
use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::group_call::{DeclineKind, DeclinePartitions};
use folkmoot_proto::limits::MAP_NAMED_MAX;
use folkmoot_proto::partition::{MapOperation, PartitionId, PartitionKey};
use folkmoot_proto::{Tick, Zxid};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinError, JoinSet};

use super::callbacks::{Call, CallbackQueue, Running};
use super::overruns::Overruns;
use super::signals::Signals;
use super::start::Start;
use super::{PartitionHandler, Preparation, PrepareError, State};
use crate::error::{MapError, WriteError};
use crate::groups::group::Member;
use crate::session::Session;
use crate::session::clock;
use crate::session::driver::Command;

/// The pause before a failed `prepare` or `assigned` is repeated. It doubles up to the last value.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_LAST: Duration = Duration::from_secs(10);
/// The number of failures of `assigned` from which the partition is reported as unserved.
const UNSERVED_AFTER: u32 = 3;
/// The pause after a cluster has refused to take declines, before failed partitions are assigned again.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// An order from a handle to the engine.
#[derive(Debug)]
pub(super) enum Order {
    /// Sends the declines that are due.
    Report,
    /// Counts the `assigned` with this token as failed.
    Unserved(PartitionId, Zxid),
    /// Ends all work, and then drops `done`. A callback that is the `caller` cannot be waited for.
    Stop {
        caller: Option<tokio::task::Id>,
        done: oneshot::Sender<()>,
    },
}

/// Calls the handler, and reports the results to the cluster.
pub(super) struct Engine<H> {
    handler: Arc<H>,
    session: Session,
    group: String,
    member: String,
    table: SharedTable,
    queues: HashMap<PartitionId, CallbackQueue>,
    /// The partitions whose `assigned` has begun, and whose work no callback has ended since. Each has
    /// the arguments of its `Assign`.
    working: HashMap<PartitionId, (Grant, u32)>,
    overruns: Overruns,
    /// The waits for the end of all work. `None` until the owner stops.
    stops: Option<Vec<oneshot::Sender<()>>>,
    /// The tasks that have asked for the stop.
    stoppers: HashSet<tokio::task::Id>,
    calls: JoinSet<Result<(), PrepareError>>,
    called: HashMap<tokio::task::Id, PartitionId>,
    start: Start,
    state: watch::Sender<State>,
    pub(super) signals: Signals,
    /// Whether the cluster may have executed a decline.
    has_declined: bool,
    /// Whether the last request had declines. Reports then come first, so that neither starves.
    reports_first: bool,
}

impl<H: PartitionHandler> Engine<H> {
    /// Creates the engine for a member. It publishes its own state through `state`.
    pub(super) fn new(
        handler: H,
        member: &Member,
        table: SharedTable,
        state: watch::Sender<State>,
    ) -> Self {
        Self {
            handler: Arc::new(handler),
            session: member.group().session().clone(),
            group: member.group().name().to_owned(),
            member: member.id().to_owned(),
            table,
            queues: HashMap::new(),
            working: HashMap::new(),
            overruns: Overruns::default(),
            stops: None,
            stoppers: HashSet::new(),
            calls: JoinSet::new(),
            called: HashMap::new(),
            start: Start::default(),
            state,
            signals: Signals::default(),
            has_declined: false,
            reports_first: false,
        }
    }

    pub(super) async fn run(
        mut self,
        mut events: mpsc::UnboundedReceiver<OwnerEvent>,
        mut orders: mpsc::UnboundedReceiver<Order>,
    ) {
        let mut reporting = None;
        let mut end = None;
        while end.is_none() || !self.calls.is_empty() {
            if reporting.is_none() && end.is_none() {
                reporting = self.report();
            }
            let may_report = reporting.is_none() && end.is_none();
            let wake = may_report.then(|| self.table.read().reports_at());
            tokio::select! {
                event = events.recv(), if end.is_none() => match event {
                    Some(OwnerEvent::Ended(why)) => end = Some(self.error(why)),
                    Some(event) => self.handle(event),
                    None => end = Some(MapError::RuntimeStopped),
                },
                Some(called) = self.calls.join_next_with_id() => self.finish(called),
                result = answered(&mut reporting) => {
                    reporting = None;
                    self.reported(result);
                }
                Some(order) = orders.recv() => self.obey(order),
                () = clock::sleep_until(wake.flatten()) => {}
            }
            if end.is_some() {
                // The data can belong to the member's next incarnation.
                self.start.abort();
                self.signals.notify_all();
            }
            if let Some(stops) = &mut self.stops
                && self
                    .called
                    .keys()
                    .chain(&self.start.running())
                    .all(|id| self.stoppers.contains(id))
            {
                stops.clear();
            }
        }
        // From now on, the member can have another owner.
        drop(orders);
        self.state.send_modify(|state| state.end = end);
    }

    fn obey(&mut self, order: Order) {
        match order {
            Order::Report => {}
            Order::Unserved(partition, token) => {
                let attempt = self.working.get(&partition).cloned();
                let queue = self.queues.entry(partition).or_default();
                if let Some((grant, failed)) = attempt
                    && grant.token == token
                    && queue.calls().all(|call| matches!(call, Call::Assign(..)))
                {
                    queue.waiting.push_back(Call::Fail(grant, failed));
                }
                self.advance(partition);
            }
            Order::Stop { caller, done } => {
                let is_first = self.stops.is_none();
                self.stops.get_or_insert_default().push(done);
                self.stoppers.extend(caller);
                if is_first {
                    self.stop();
                }
            }
        }
    }

    fn start(&mut self, replicas: Vec<(PartitionId, PartitionKey)>) {
        // After a stop, the data can belong to the member's next incarnation.
        self.start.is_cancelled = self.stops.is_some();
        if !self.start.is_cancelled {
            let handler = Arc::clone(&self.handler);
            let started = async move { handler.started(&replicas).await };
            self.start.spawn(&mut self.calls, started);
        }
    }

    /// Revokes all partitions. As in a move, a running `assigned` returns first.
    fn stop(&mut self) {
        for queue in self.queues.values_mut() {
            queue.stop(|call| matches!(call, Call::Prepare { .. } | Call::Pause(..)));
        }
        let working = Vec::from_iter(self.working.keys().copied());
        self.table
            .write()
            .keep_only(working.iter().copied().collect());
        self.signals.notify_all();
        for partition in working {
            let queue = self.queues.entry(partition).or_default();
            queue.waiting.push_back(Call::Stop);
            self.advance(partition);
        }
    }

    fn error(&self, why: HolderEnd) -> MapError {
        match why {
            HolderEnd::Session { expired } => MapError::SessionEnded { expired },
            HolderEnd::Left => MapError::Left {
                group: self.group.clone(),
                member: self.member.clone(),
            },
            HolderEnd::Refused { reason } => MapError::Refused {
                group: self.group.clone(),
                reason,
            },
        }
    }

    fn handle(&mut self, event: OwnerEvent) {
        let no_pause = Duration::ZERO;
        let (partition, call) = match event {
            OwnerEvent::Began => {
                self.state.send_modify(|state| state.began = true);
                return;
            }
            OwnerEvent::Started(replicas) => return self.start(replicas),
            OwnerEvent::Ended(_) => return,
            OwnerEvent::FollowersChanged(partitions) => {
                return partitions.iter().for_each(|it| self.signals.notify(*it));
            }
            OwnerEvent::Prepare {
                partition,
                key,
                movement,
            } => (
                partition,
                Call::Prepare {
                    key,
                    movement,
                    pause: no_pause,
                },
            ),
            OwnerEvent::SourceChanged { partition } => {
                if let Some(queue) = self.queues.get_mut(&partition) {
                    queue.restart_prepare();
                }
                return;
            }
            OwnerEvent::CancelPrepare { partition } => {
                let queue = self.queues.entry(partition).or_default();
                queue.stop(|call| matches!(call, Call::Prepare { .. }));
                self.advance(partition);
                return;
            }
            OwnerEvent::Follow { partition, key } => (partition, Call::Follow(key)),
            OwnerEvent::Dropped { partition, key } => (partition, Call::Dropped(key)),
            OwnerEvent::Split {
                partition,
                key,
                parts,
            } => (partition, Call::Split(key, parts)),
            OwnerEvent::Merged {
                partition,
                key,
                whole,
            } => (partition, Call::Merged(key, whole)),
            OwnerEvent::Assign(grant) => (grant.partition, Call::Assign(grant, 0)),
            OwnerEvent::Revoke {
                partition,
                token,
                gains,
            } => {
                self.table.write().end_unserved(partition);
                let queue = self.queues.entry(partition).or_default();
                queue.stop(|call| matches!(call, Call::Pause(..)));
                (partition, Call::Revoke { token, gains })
            }
            OwnerEvent::Release {
                partition,
                token,
                gains,
            } => (partition, Call::Release { token, gains }),
            OwnerEvent::Lost {
                partition,
                token,
                gains,
            } => {
                self.table.write().end_unserved(partition);
                let queue = self.queues.entry(partition).or_default();
                // A split, a merge or `fail` also causes a loss, even during a revocation, but the
                // lease then still lasts. After those, the table has no grant for any time.
                let has_run_out = self.table.read().owned(partition, Tick::ZERO).is_some();
                let is_taken = self.table.read().is_taken(partition, token);
                let has_no_lease =
                    has_run_out || is_taken || self.session.state() >= SessionState::LeaseExpired;
                if has_no_lease && self.working.contains_key(&partition) {
                    self.overruns
                        .lease_ended(&self.session, &self.group, partition);
                }
                queue.stop(Call::ends_with_loss);
                (partition, Call::Lost { token, gains })
            }
        };
        self.queues
            .entry(partition)
            .or_default()
            .waiting
            .push_back(call);
        self.advance(partition);
    }

    /// Continues after an event or a callback, each of which can have begun or ended the ownership.
    fn advance(&mut self, partition: PartitionId) {
        self.start_next(partition);
        self.signals.notify(partition);
    }

    /// Starts the next callback of a partition, if none is running.
    fn start_next(&mut self, partition: PartitionId) {
        let Some(queue) = self.queues.get_mut(&partition) else {
            return;
        };
        while queue.running.is_none() {
            let Some(call) = queue.waiting.pop_front() else {
                self.queues.remove(&partition);
                return;
            };
            let is_working = self.working.contains_key(&partition);
            let is_over = self.stops.is_some() || self.start.is_cancelled;
            match (&call, is_working) {
                (Call::Release { token, gains }, _)
                | (Call::Revoke { token, gains } | Call::Lost { token, gains }, false) => {
                    self.table.write().release(partition, *token, *gains);
                    continue;
                }
                (Call::Stop, false) => continue,
                _ if is_over && call.begins_work() => continue,
                _ if self.start.running().is_some() => return queue.waiting.push_front(call),
                _ if call.is_about_replica() && self.table.read().has_predecessor(partition) => {
                    return queue.waiting.push_front(call);
                }
                (Call::Assign(grant, failed), _) => {
                    self.working.insert(partition, (grant.clone(), *failed));
                }
                _ => {}
            }
            let (handler, table) = (Arc::clone(&self.handler), self.table.clone());
            // A handler does not expect the end of a replica that it has never received.
            let is_unexpected = call.ends_replica()
                && (self.start.is_cancelled
                    || (self.start.is_ignored()
                        && table.read().has_retired_as_inherited(partition)));
            let task = match is_unexpected {
                true => self.calls.spawn(async { Ok(()) }),
                false => self
                    .calls
                    .spawn(run(handler, table, partition, call.clone())),
            };
            self.called.insert(task.id(), partition);
            queue.running = Some(Running {
                call,
                task,
                stopped: false,
            });
        }
    }

    /// Handles the end of a callback, which has returned, panicked or been aborted.
    fn finish(&mut self, called: Result<(tokio::task::Id, Result<(), PrepareError>), JoinError>) {
        let (id, result) = match called {
            Ok((id, result)) => (id, result),
            Err(error) => (error.id(), Err(error.into())),
        };
        if self.start.finish(id) {
            if let Err(error) = result
                && !self.start.is_cancelled
            {
                tracing::warn!(call = "started", %error, "a callback failed");
            }
            self.table.write().end_start();
            return self.resume(self.queues.keys().copied().collect());
        }
        let Some(partition) = self.called.remove(&id) else {
            return;
        };
        let mut next = vec![partition];
        let queue = self.queues.get_mut(&partition);
        if let Some(queue) = queue
            && let Some(running) = queue.running.take()
        {
            if let Err(error) = &result
                && !running.stopped
            {
                tracing::warn!(%partition, call = running.call.name(), %error, "a callback failed");
            }
            match running.call {
                _ if running.stopped => {}
                Call::Prepare { movement, .. } if result.is_ok() => {
                    self.table.write().prepared(partition, movement);
                }
                Call::Prepare {
                    key,
                    movement,
                    pause,
                } => {
                    let pause = (pause * 2).clamp(PAUSE_FIRST, PAUSE_LAST);
                    queue.waiting.push_front(Call::Prepare {
                        key,
                        movement,
                        pause,
                    });
                }
                // A callback that panicked no longer serves the partition either.
                Call::Revoke { token, gains } | Call::Lost { token, gains } => {
                    self.working.remove(&partition);
                    self.table.write().release(partition, token, gains);
                }
                Call::Undo | Call::Stop => _ = self.working.remove(&partition),
                Call::Assign(..) if result.is_ok() => self.table.write().end_unserved(partition),
                Call::Assign(..) | Call::Fail(..) if queue.is_revoked() => {
                    queue.waiting.push_front(Call::Undo);
                }
                Call::Assign(grant, failed) | Call::Fail(grant, failed) => {
                    queue.waiting.retain(|call| !matches!(call, Call::Fail(..)));
                    // The work on a former range can be in the way, which is not this one's fault.
                    let counts = !self.table.read().has_predecessor(partition);
                    let failed = failed.saturating_add(u32::from(counts));
                    if failed >= UNSERVED_AFTER {
                        self.table.write().decline(partition, DeclineKind::Unserved);
                    }
                    queue.waiting.push_front(Call::Pause(grant, failed));
                    queue.waiting.push_front(Call::Undo);
                }
                Call::Pause(grant, failed) => queue.waiting.push_front(Call::Assign(grant, failed)),
                Call::Dropped(_) | Call::Split(..) | Call::Merged(..) => {
                    next.extend(self.table.write().end_retired(partition));
                }
                _ => {}
            }
            if !self.working.contains_key(&partition) {
                self.table.write().end_work(partition);
                self.overruns.work_ended(partition);
            }
        }
        self.resume(next);
    }

    /// Continues with the grants and the callbacks that have waited for a callback.
    fn resume(&mut self, partitions: Vec<PartitionId>) {
        if self.table.read().is_changed() {
            // This fails only if the session has ended.
            let _ = self.session.command(Command::Wake);
        }
        for partition in partitions {
            self.advance(partition);
        }
    }

    /// Sends either the declines or the reports that are due, if there are any. The wait has no time limit,
    /// so that at most one request is in flight.
    fn report(&self) -> Option<Reporting> {
        let (mut table, now) = (self.table.write(), clock::now());
        let (group, member) = (self.group.clone(), self.member.clone());
        let mut reports = Vec::new();
        if self.reports_first {
            reports = table.take_reports(now, MAP_NAMED_MAX);
        }
        let declines = match reports.is_empty() {
            true => table.take_declines(now),
            false => Vec::new(),
        };
        let is_decline = !declines.is_empty();
        let operation = if is_decline {
            KernelOperation::DeclinePartitions(DeclinePartitions {
                group,
                member,
                declines,
            })
            .into()
        } else {
            if reports.is_empty() {
                reports =
                    Some(table.take_reports(now, MAP_NAMED_MAX)).filter(|it| !it.is_empty())?;
            }
            let operation = MapOperation::Report { member, reports };
            Operation::Map { group, operation }
        };
        let session = self.session.clone();
        Some(Box::pin(async move {
            let result = request(session, operation).await;
            if is_decline && matches!(result, Err(WriteError::Refused(_))) {
                tokio::time::sleep(REFUSED_PAUSE).await;
            }
            (is_decline, result)
        }))
    }

    fn reported(&mut self, (is_decline, result): Reported) {
        self.reports_first = is_decline;
        match result {
            Err(error @ WriteError::Refused(_)) if error.is_retryable() || is_bug(&error) => {
                return tracing::debug!(%error, "the cluster did not accept a report");
            }
            Err(WriteError::Refused(refusal)) if is_decline && !self.has_declined => {
                tracing::warn!(%refusal, "the cluster does not let this member decline partitions");
                self.table.write().withdraw_declines();
                // This fails only if the session has ended.
                let _ = self.session.command(Command::Wake);
                return;
            }
            Err(error) => tracing::debug!(%error, "the cluster did not accept a report"),
            Ok(()) => {}
        }
        self.has_declined |= is_decline;
    }
}

/// Returns whether the leader has panicked. That can depend on the state, or end with the leader.
fn is_bug(error: &WriteError) -> bool {
    error.kind().code() == "internal-error"
}

/// Whether a request had declines, and its result.
type Reported = (bool, Result<(), WriteError>);
type Reporting = std::pin::Pin<Box<dyn Future<Output = Reported> + Send>>;

async fn request(session: Session, operation: Operation) -> Result<(), WriteError> {
    let mut handle = session.submit(operation, Vec::new())?;
    handle.reply(None).await?;
    Ok(())
}

async fn answered(reporting: &mut Option<Reporting>) -> Reported {
    match reporting {
        Some(reporting) => reporting.await,
        None => std::future::pending().await,
    }
}

async fn run<H: PartitionHandler>(
    handler: Arc<H>,
    table: SharedTable,
    partition: PartitionId,
    call: Call,
) -> Result<(), PrepareError> {
    match call {
        Call::Prepare { key, pause, .. } => {
            tokio::time::sleep(pause).await;
            // A handler can read the preparation before it returns its future.
            let attempt = async { handler.prepare(partition, &key).await };
            Preparation::scope(&table, partition, attempt).await?;
        }
        Call::Assign(grant, _) => handler.try_assigned(&grant).await?,
        Call::Fail(..) => return Err("the partition is reported as unserved".into()),
        Call::Pause(_, failed) => {
            let factor = 2_u32.saturating_pow(failed.saturating_sub(1));
            tokio::time::sleep(PAUSE_LAST.min(PAUSE_FIRST * factor)).await;
        }
        Call::Follow(key) => handler.keep_following(partition, &key).await,
        Call::Dropped(key) => handler.replica_dropped(partition, &key).await,
        Call::Split(key, parts) => handler.replica_split(partition, &key, &parts).await,
        Call::Merged(key, whole) => handler.replica_merged(partition, &key, &whole).await,
        Call::Revoke { .. } | Call::Stop => handler.revoked(partition).await,
        Call::Lost { .. } | Call::Undo => handler.lost(partition).await,
        Call::Release { .. } => {}
    }
    Ok(())
}
