//! The queue of the execution stage. [`ExecutionQueue::admit`] limits the input from clients, which
//! therefore never delays that from consensus (rule R7).

use std::sync::Arc;
use std::task::{Context, Poll};

use crossbeam_channel::{Receiver, Sender};
use folkmoot_core::driver::ExecutionInput;
use folkmoot_core::fairness::queue_share;
use folkmoot_proto::access::{Credential, Team};
use folkmoot_proto::intent::{Intent, Refused};
use futures_util::task::AtomicWaker;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::state_access::StateRequest;
use crate::shares::TeamSemaphores;

/// Maximum bytes of client frames that wait for execution. Beyond it, their streams are not read,
/// and QUIC's flow control slows the clients down.
const CLIENT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The same for heartbeats, which thus never wait for the room that requests take.
const HEARTBEAT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes that a frame is counted for in addition to its size, for its place in the queue.
const FRAME_BYTES_MIN: usize = 256;

/// Space in the queue, until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    _in_team_queue: Option<OwnedSemaphorePermit>,
    _in_queue: OwnedSemaphorePermit,
}

/// The parts of the queue that the clients of one team share (rule R55). Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct QueueShare {
    pub(crate) team: Team,
    requests: Arc<Semaphore>,
    heartbeats: Arc<Semaphore>,
}

/// An item in the queue of the execution stage.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all items are inputs, which a box would slow down"
)]
pub(crate) enum ToExecution {
    /// An input, with its permit for space in the queue.
    Input(ExecutionInput, Option<Permit>),
    /// A request to read or replace the state.
    State(StateRequest),
    Announce(Box<Announce>),
    /// A refused control request, for the audit log.
    Refused(Box<(Credential, Intent, Refused)>),
    /// Failed logins wait in the services.
    FailedLogins,
    Stop,
}

impl From<ExecutionInput> for ToExecution {
    fn from(input: ExecutionInput) -> Self {
        Self::Input(input, None)
    }
}

/// A request to the execution stage to log a control request.
#[derive(Debug)]
pub(crate) struct Announce {
    pub(crate) credential: Credential,
    pub(crate) intent: Intent,
    /// Gets a signal once it is committed. It is dropped at once if there is no leader.
    pub(crate) logged: oneshot::Sender<()>,
}

/// The queue of the execution stage. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ExecutionQueue {
    sender: Sender<Vec<ToExecution>>,
    receives: Arc<AtomicWaker>,
    budget: Budget,
    heartbeat_budget: Budget,
}

/// The other end of the queue.
#[derive(Debug)]
pub(crate) struct ExecutionInbox {
    receiver: Receiver<Vec<ToExecution>>,
    receives: Arc<AtomicWaker>,
}

impl ExecutionInbox {
    /// Is ready if items or a pulse are queued. Only one task may wait.
    pub(crate) fn poll_ready(&self, cx: &Context<'_>) -> Poll<()> {
        self.receives.register(cx.waker());
        match self.receiver.is_empty() {
            true => Poll::Pending,
            false => Poll::Ready(()),
        }
    }

    /// Takes all queued items.
    pub(crate) fn take(&self) -> Vec<ToExecution> {
        let mut items = self.receiver.try_recv().unwrap_or_default();
        items.extend(self.receiver.try_iter().flatten());
        items
    }
}

impl ExecutionQueue {
    /// Returns the queue, and its receiver for the execution stage.
    pub(crate) fn new() -> (Self, ExecutionInbox) {
        let (sender, receiver) = crossbeam_channel::unbounded();
        let receives = Arc::new(AtomicWaker::new());
        let queue = Self {
            sender,
            receives: receives.clone(),
            budget: Budget::new(CLIENT_BYTES_MAX),
            heartbeat_budget: Budget::new(HEARTBEAT_BYTES_MAX),
        };
        (queue, ExecutionInbox { receiver, receives })
    }

    /// Waits until the queue has space for `frames` frames with a total of `bytes` bytes. Drop the
    /// permit once they are handled. Returns none if the server stops.
    pub(crate) async fn admit(
        &self,
        team_queue: Option<&QueueShare>,
        frames: usize,
        bytes: usize,
    ) -> Option<Permit> {
        let team_queue = team_queue.map(|team_queue| &team_queue.requests);
        self.budget
            .admit(team_queue, bytes + frames * FRAME_BYTES_MIN)
            .await
    }

    /// Does the same for a heartbeat.
    pub(crate) async fn admit_heartbeat(
        &self,
        team_queue: Option<&QueueShare>,
        bytes: usize,
    ) -> Option<Permit> {
        let team_queue = team_queue.map(|team_queue| &team_queue.heartbeats);
        self.heartbeat_budget
            .admit(team_queue, bytes + FRAME_BYTES_MIN)
            .await
    }

    pub(crate) fn team_queue(&self, team: Team) -> QueueShare {
        QueueShare {
            requests: self.budget.team_semaphores.get(&team),
            heartbeats: self.heartbeat_budget.team_semaphores.get(&team),
            team,
        }
    }

    /// Sends items, in order. Drops them if the execution stage has ended, which reports the reason
    /// itself.
    pub(crate) fn send(&self, items: Vec<ToExecution>) {
        if !items.is_empty() {
            let _ = self.sender.send(items);
            self.receives.wake();
        }
    }

    /// Lets execution make a turn without input.
    pub(crate) fn pulse(&self) {
        if self.sender.is_empty() {
            let _ = self.sender.send(Vec::new());
            self.receives.wake();
        }
    }
}

#[derive(Clone, Debug)]
struct Budget {
    bytes_max: usize,
    free: Arc<Semaphore>,
    team_semaphores: TeamSemaphores,
}

impl Budget {
    fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            free: Arc::new(Semaphore::new(bytes_max)),
            team_semaphores: TeamSemaphores::new(queue_share(bytes_max)),
        }
    }

    async fn admit(&self, team_queue: Option<&Arc<Semaphore>>, bytes: usize) -> Option<Permit> {
        Some(Permit {
            _in_team_queue: match team_queue {
                Some(team_queue) => {
                    acquire(team_queue, bytes.min(queue_share(self.bytes_max))).await
                }
                None => None,
            },
            _in_queue: acquire(&self.free, bytes.min(self.bytes_max)).await?,
        })
    }
}

async fn acquire(budget: &Arc<Semaphore>, bytes: usize) -> Option<OwnedSemaphorePermit> {
    let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
    budget.clone().acquire_many_owned(permits).await.ok()
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use folkmoot_proto::ServerId;

    use super::*;

    const ITEMS: usize = 10_000;
    /// The maximum time for one item, also on a busy machine.
    const PATIENCE: Duration = Duration::from_secs(20);

    #[test]
    fn a_heartbeat_passes_requests_that_fill_the_queue() {
        use futures_util::FutureExt as _;
        let queue = ExecutionQueue::new().0;
        let full = queue.admit(None, 1, CLIENT_BYTES_MAX).now_or_never();
        assert!(full.is_some() && queue.admit(None, 1, 1).now_or_never().is_none());
        assert!(queue.admit_heartbeat(None, 1).now_or_never().is_some());
    }

    /// Two threads wait for each other in turn. A lost wake-up stops both, and so their reports.
    #[test]
    fn each_item_wakes_the_receiver() {
        let (first, first_inbox) = ExecutionQueue::new();
        let (second, second_inbox) = ExecutionQueue::new();
        let item = || vec![ExecutionInput::PeerStreamLost(ServerId(1)).into()];
        first.send(item());
        let (report, received) = crossbeam_channel::unbounded();
        for (inbox, other) in [(first_inbox, second), (second_inbox, first)] {
            let report = report.clone();
            std::thread::spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .build()
                    .unwrap();
                for _ in 0..ITEMS {
                    runtime.block_on(poll_fn(|cx| inbox.poll_ready(cx)));
                    assert_eq!(inbox.take().len(), 1);
                    other.send(item());
                    let _ = report.send(());
                }
            });
        }
        for _ in 0..2 * ITEMS {
            received.recv_timeout(PATIENCE).expect("no wake-up is lost");
        }
    }

    #[test]
    fn r55_a_team_fills_only_its_part_of_the_queue_of_execution() {
        use futures_util::FutureExt as _;
        let queue = ExecutionQueue::new().0;
        let team_queue = |team: &str| queue.team_queue(team.into());
        let bytes = (1 << 20) - FRAME_BYTES_MIN;
        let request = |team| {
            queue
                .admit(Some(&team_queue(team)), 1, bytes)
                .now_or_never()
        };
        let heartbeat = |team| {
            queue
                .admit_heartbeat(Some(&team_queue(team)), bytes)
                .now_or_never()
        };
        let requests = Vec::from_iter(std::iter::from_fn(|| request("shop")));
        let heartbeats = Vec::from_iter(std::iter::from_fn(|| heartbeat("shop")));
        assert_eq!((requests.len(), heartbeats.len()), (8, 2));
        assert!(request("pay").is_some() && heartbeat("pay").is_some());
    }
}
