//! Calls the handler of an owner, and reports the results to the cluster.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use folkmoot_client_core::{Grant, HolderEnd, OwnerEvent, SharedTable};
use folkmoot_proto::Zxid;
use folkmoot_proto::client::Operation;
use folkmoot_proto::limits::MAP_NAMED_MAX;
use folkmoot_proto::partition::{MapOperation, PartitionId, PartitionKey, PartitionReport};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinError, JoinSet};

use super::{PartitionHandler, PrepareError, State};
use crate::error::{MapError, WriteError};
use crate::groups::group::Member;
use crate::session::Session;
use crate::session::clock;

/// The pause before a failed preparation is repeated. It doubles up to the last value.
const PREPARE_PAUSE_FIRST: Duration = Duration::from_millis(100);
const PREPARE_PAUSE_LAST: Duration = Duration::from_secs(10);

/// A callback to run.
#[derive(Clone, Debug)]
enum Call {
    Prepare {
        key: PartitionKey,
        movement: Zxid,
        pause: Duration,
    },
    Assign(Grant),
    Revoke {
        token: Zxid,
        gains: u64,
    },
    Lost {
        token: Zxid,
        gains: u64,
    },
    /// Releases a partition that was never served, without a callback.
    Release {
        token: Zxid,
        gains: u64,
    },
}

/// The callbacks of one partition. They run one after the other.
#[derive(Debug, Default)]
struct CallbackQueue {
    running: Option<Running>,
    waiting: VecDeque<Call>,
}

#[derive(Debug)]
struct Running {
    call: Call,
    task: AbortHandle,
    /// Whether the callback was aborted, so that its result does not count.
    stopped: bool,
}

/// Calls the handler, and reports the results to the cluster.
pub(super) struct Engine<H> {
    handler: Arc<H>,
    session: Session,
    group: String,
    member: String,
    table: SharedTable,
    queues: HashMap<PartitionId, CallbackQueue>,
    calls: JoinSet<Result<(), PrepareError>>,
    called: HashMap<tokio::task::Id, PartitionId>,
    state: watch::Sender<State>,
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
            calls: JoinSet::new(),
            called: HashMap::new(),
            state,
        }
    }

    pub(super) async fn run(mut self, mut events: mpsc::UnboundedReceiver<OwnerEvent>) {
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
                    if let Err(error) = result {
                        tracing::debug!(%error, "the cluster did not accept a report");
                    }
                }
                () = clock::sleep_until(wake.flatten()) => {}
            }
        }
        self.state.send_modify(|state| state.end = end);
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
            OwnerEvent::Ended(_) => return,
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
            OwnerEvent::CancelPrepare { partition } => {
                let queue = self.queues.entry(partition).or_default();
                queue.stop(|call| matches!(call, Call::Prepare { .. }));
                self.advance(partition);
                return;
            }
            OwnerEvent::Assign(grant) => (grant.partition, Call::Assign(grant)),
            OwnerEvent::Revoke {
                partition,
                token,
                gains,
            } => (partition, Call::Revoke { token, gains }),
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
                let queue = self.queues.entry(partition).or_default();
                (partition, queue.lose(token, gains))
            }
        };
        self.queues
            .entry(partition)
            .or_default()
            .waiting
            .push_back(call);
        self.advance(partition);
    }

    /// Starts the next callback of a partition, if none is running.
    fn advance(&mut self, partition: PartitionId) {
        let Some(queue) = self.queues.get_mut(&partition) else {
            return;
        };
        while queue.running.is_none() {
            let Some(call) = queue.waiting.pop_front() else {
                self.queues.remove(&partition);
                return;
            };
            if let Call::Release { token, gains } = call {
                self.table.write().release(partition, token, gains);
                continue;
            }
            let handler = Arc::clone(&self.handler);
            let task = self.calls.spawn(run(handler, partition, call.clone()));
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
        let Some(partition) = self.called.remove(&id) else {
            return;
        };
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
                    let pause = (pause * 2).clamp(PREPARE_PAUSE_FIRST, PREPARE_PAUSE_LAST);
                    queue.waiting.push_front(Call::Prepare {
                        key,
                        movement,
                        pause,
                    });
                }
                // A callback that panicked no longer serves the partition either.
                Call::Revoke { token, gains } | Call::Lost { token, gains } => {
                    self.table.write().release(partition, token, gains);
                }
                Call::Assign(_) | Call::Release { .. } => {}
            }
        }
        self.advance(partition);
    }

    /// Sends the reports that are due, if there are any.
    fn report(&self) -> Option<Reporting> {
        let reports = self.table.write().take_reports(clock::now(), MAP_NAMED_MAX);
        if reports.is_empty() {
            return None;
        }
        Some(Box::pin(report(
            self.session.clone(),
            self.group.clone(),
            self.member.clone(),
            reports,
        )))
    }
}

type Reporting = std::pin::Pin<Box<dyn Future<Output = Result<(), WriteError>> + Send>>;

/// Sends the reports, and waits for the reply. The wait has no time limit, so that at most one
/// request is in flight.
async fn report(
    session: Session,
    group: String,
    member: String,
    reports: Vec<PartitionReport>,
) -> Result<(), WriteError> {
    let operation = Operation::Map {
        group,
        operation: MapOperation::Report { member, reports },
    };
    let mut handle = session.submit(operation, Vec::new())?;
    handle.reply(None).await?;
    Ok(())
}

async fn answered(reporting: &mut Option<Reporting>) -> Result<(), WriteError> {
    match reporting {
        Some(reporting) => reporting.await,
        None => std::future::pending().await,
    }
}

async fn run<H: PartitionHandler>(
    handler: Arc<H>,
    partition: PartitionId,
    call: Call,
) -> Result<(), PrepareError> {
    match call {
        Call::Prepare { key, pause, .. } => {
            tokio::time::sleep(pause).await;
            handler.prepare(partition, &key).await?;
        }
        Call::Assign(grant) => handler.assigned(&grant).await,
        Call::Revoke { .. } => handler.revoked(partition).await,
        Call::Lost { .. } => handler.lost(partition).await,
        Call::Release { .. } => {}
    }
    Ok(())
}

impl Call {
    fn name(&self) -> &'static str {
        match self {
            Self::Prepare { .. } => "prepare",
            Self::Assign(_) => "assigned",
            Self::Revoke { .. } => "revoked",
            Self::Lost { .. } => "lost",
            Self::Release { .. } => "release",
        }
    }
}

impl CallbackQueue {
    /// Removes the waiting callbacks for which `selected` returns true, and aborts the running one
    /// if it does.
    fn stop(&mut self, selected: impl Fn(&Call) -> bool) {
        self.waiting.retain(|call| !selected(call));
        if let Some(running) = &mut self.running
            && selected(&running.call)
        {
            running.stopped = true;
            running.task.abort();
        }
    }

    /// Stops the callbacks of a lost partition. Returns the next one: `lost`, or none if `assigned`
    /// was not called yet.
    fn lose(&mut self, token: Zxid, gains: u64) -> Call {
        let is_assign = |call: &Call| matches!(call, Call::Assign(grant) if grant.token == token);
        let never_assigned = self.waiting.iter().any(is_assign);
        self.stop(|call| !matches!(call, Call::Lost { .. } | Call::Release { .. }));
        if never_assigned {
            Call::Release { token, gains }
        } else {
            Call::Lost { token, gains }
        }
    }
}
