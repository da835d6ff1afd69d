//! The state of a connection, which its handles share with its driver.

use std::collections::{BTreeMap, VecDeque};
use std::mem::{replace, take};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use bytes::Bytes;
use quinn_proto::{
    ConnectionError, ConnectionEvent, ConnectionHandle, Event, StreamEvent, StreamId, VarInt,
};
use tokio::sync::{Notify, oneshot};

use crate::inbox::Inbox;
use crate::lock;

/// The inputs of a driver at which the receiver leaves further packets in the socket.
const INPUTS_MAX: usize = 128;

/// The work of a driver.
#[derive(Default)]
pub(crate) struct Work {
    pub(crate) inputs: VecDeque<Input>,
    /// The connections that can have something to send, each at most once.
    pub(crate) dirty: VecDeque<Arc<Link>>,
}

impl Work {
    pub(crate) fn is_full(&self) -> bool {
        self.inputs.len() >= INPUTS_MAX
    }
}

#[allow(clippy::large_enum_variant, reason = "nearly all inputs are packets")]
pub(crate) enum Input {
    Packet(Arc<Link>, ConnectionEvent),
    /// Follows the packets that arrived before this time.
    ReadUntil(Instant),
    /// Belongs to a task that waits for the earlier inputs. Dropping it wakes that task.
    Waiter(oneshot::Sender<()>),
}

/// An event for which only one task can wait.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wait {
    Handshake,
    Read(StreamId),
    Write(StreamId),
}

pub(crate) struct Link {
    pub(crate) handle: ConnectionHandle,
    pub(crate) driver: Arc<Inbox<Work>>,
    /// Reports the rarer events, for which several tasks can wait: streams begin or end, or the
    /// connection ends.
    pub(crate) changed: Notify,
    state: Mutex<State>,
}

pub(crate) struct State {
    pub(crate) quic: quinn_proto::Connection,
    pub(crate) error: Option<ConnectionError>,
    pub(crate) is_connected: bool,
    /// It is in a list of dirty connections, or the driver is sending for it.
    pub(crate) is_dirty: bool,
    /// It is closed, but the packet with the reason has not had its turn.
    pub(crate) owes_close: bool,
    /// The router has released the handle, which can now belong to another connection.
    pub(crate) is_released: bool,
    /// Its place among the driver's deadlines.
    pub(crate) queued_at: Option<u64>,
    /// The window that a handle has set, which the state machine does not reveal.
    pub(crate) send_window: Option<u64>,
    waiting: BTreeMap<Wait, Waker>,
}

impl State {
    pub(crate) fn wait<T>(&mut self, event: Wait, cx: &Context<'_>) -> Poll<T> {
        self.waiting.insert(event, cx.waker().clone());
        Poll::Pending
    }

    pub(crate) fn cancel(&mut self, event: Wait) {
        self.waiting.remove(&event);
    }

    fn wake(&mut self, event: Wait) {
        if let Some(task) = self.waiting.remove(&event) {
            task.wake();
        }
    }
}

impl Link {
    pub(crate) fn new(
        handle: ConnectionHandle,
        quic: quinn_proto::Connection,
        driver: Arc<Inbox<Work>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            handle,
            driver,
            changed: Notify::new(),
            state: Mutex::new(State {
                quic,
                error: None,
                is_connected: false,
                is_dirty: false,
                owes_close: false,
                is_released: false,
                queued_at: None,
                send_window: None,
                waiting: BTreeMap::new(),
            }),
        })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Lets the driver send for this connection. Unlocks first, because the driver can start at once.
    pub(crate) fn flush(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if !replace(&mut state.is_dirty, true) {
            drop(state);
            self.driver.post(|work| work.dirty.push_back(self.clone()));
        }
    }

    pub(crate) fn close(self: &Arc<Self>, code: VarInt, reason: Bytes) {
        let mut state = self.lock();
        if state.error.is_none() {
            state.quic.close(Instant::now(), code, reason);
            state.owes_close = true;
        }
        self.fail(&mut state, ConnectionError::LocallyClosed);
        self.flush(state);
    }

    pub(crate) fn fail(&self, state: &mut State, error: ConnectionError) {
        state.error = Some(error);
        take(&mut state.waiting).into_values().for_each(Waker::wake);
        self.changed.notify_waiters();
    }

    /// Wakes the tasks for which the state machine has events.
    pub(crate) fn wake_tasks(&self, state: &mut State) {
        while let Some(event) = state.quic.poll() {
            match event {
                Event::Stream(StreamEvent::Readable { id }) => state.wake(Wait::Read(id)),
                Event::Stream(StreamEvent::Writable { id }) => state.wake(Wait::Write(id)),
                Event::Stream(StreamEvent::Stopped { id, .. }) => {
                    state.wake(Wait::Write(id));
                    self.changed.notify_waiters();
                }
                Event::Stream(_) => self.changed.notify_waiters(),
                Event::Connected => {
                    state.is_connected = true;
                    state.wake(Wait::Handshake);
                }
                Event::ConnectionLost { reason } => {
                    state.owes_close = true;
                    // A late answer to a close provokes a stateless reset, which must not hide the reason.
                    if state.error.is_none() {
                        self.fail(state, reason);
                    }
                }
                Event::HandshakeDataReady | Event::DatagramReceived | Event::DatagramsUnblocked => {
                }
            }
        }
    }
}
