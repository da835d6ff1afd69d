//! The state of an endpoint, which its handles share with its tasks.

use std::collections::VecDeque;
use std::mem::take;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use bytes::Bytes;
use quinn_proto::{ConnectionError, ConnectionHandle, TransportError, TransportErrorCode, VarInt};
use tokio::sync::Notify;

use crate::inbox::Inbox;
use crate::link::{Link, State, Work};
use crate::lock;
use crate::socket::Socket;

/// A driver's request for the packets that arrived before a time.
pub(crate) struct CatchUp {
    pub(crate) driver: Arc<Inbox<Work>>,
    pub(crate) until: Instant,
    /// The process was probably paused, so the report of new packets can be late too.
    pub(crate) is_late: bool,
}

pub(crate) struct Router {
    pub(crate) socket: Socket,
    pub(crate) receiver: Inbox<Vec<CatchUp>>,
    pub(crate) drivers: Vec<Arc<Inbox<Work>>>,
    /// Reports an attempt to connect, the end of the last connection, and the end of the endpoint.
    pub(crate) changed: Notify,
    /// Reports a refusal, and the end of the endpoint.
    pub(crate) refused: Notify,
    table: Mutex<Table>,
}

pub(crate) struct Table {
    pub(crate) quic: quinn_proto::Endpoint,
    /// Indexed by the handles, which `quinn-proto` keeps dense.
    pub(crate) links: Vec<Option<Arc<Link>>>,
    /// Limited by `ServerConfig::max_incoming`.
    pub(crate) incoming: VecDeque<quinn_proto::Incoming>,
    pub(crate) refusals: VecDeque<SocketAddr>,
    pub(crate) close: Option<(VarInt, Bytes)>,
    pub(crate) has_handles: bool,
    pub(crate) is_stopped: bool,
}

impl Router {
    pub(crate) fn new(socket: Socket, quic: quinn_proto::Endpoint, drivers: usize) -> Self {
        Self {
            socket,
            receiver: Inbox::new(),
            drivers: (0..drivers).map(|_| Arc::new(Inbox::new())).collect(),
            changed: Notify::new(),
            refused: Notify::new(),
            table: Mutex::new(Table {
                quic,
                links: Vec::new(),
                incoming: VecDeque::new(),
                refusals: VecDeque::new(),
                close: None,
                has_handles: true,
                is_stopped: false,
            }),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Table> {
        lock(&self.table)
    }

    /// Gives a new connection to a driver.
    #[expect(clippy::indexing_slicing, reason = "both lengths are ensured here")]
    pub(crate) fn add(
        &self,
        mut table: MutexGuard<'_, Table>,
        (handle, quic): (ConnectionHandle, quinn_proto::Connection),
    ) -> Arc<Link> {
        let link = Link::new(
            handle,
            quic,
            self.drivers[handle.0 % self.drivers.len()].clone(),
        );
        if table.links.len() <= handle.0 {
            table.links.resize(handle.0 + 1, None);
        }
        table.links[handle.0] = Some(link.clone());
        let close = table.close.clone();
        drop(table);
        match close {
            Some((code, reason)) => link.close(code, reason),
            None => link.flush(link.lock()),
        }
        link
    }

    /// Issues and retires the ids of a connection, and releases it at its end. Returns whether it has
    /// new ids to send.
    pub(crate) fn update(&self, link: &Link, state: &mut State) -> bool {
        let mut has_new_ids = false;
        while !state.is_released
            && let Some(event) = state.quic.poll_endpoint_events()
        {
            state.is_released = event.is_drained();
            let mut table = self.lock();
            if let Some(ids) = table.quic.handle_event(link.handle, event) {
                state.quic.handle_event(ids);
                has_new_ids = true;
            }
            if state.is_released
                && let Some(place) = table.links.get_mut(link.handle.0)
            {
                *place = None;
                self.check_idle(&table);
            }
        }
        has_new_ids
    }

    /// Reports that no connection is left, and ends the tasks if no handle is left either.
    pub(crate) fn check_idle(&self, table: &Table) {
        if table.quic.open_connections() == 0 {
            self.changed.notify_waiters();
            if !table.has_handles {
                self.receiver.close();
            }
        }
    }
}

/// A task's share of the router. The endpoint needs all of its tasks, so it stops with the first.
pub(crate) struct Running(pub(crate) Arc<Router>);

impl Deref for Running {
    type Target = Router;

    fn deref(&self) -> &Router {
        &self.0
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut table = self.lock();
        table.is_stopped = true;
        while let Some(incoming) = table.incoming.pop_front() {
            table.quic.ignore(incoming);
        }
        let links = take(&mut table.links);
        drop(table);
        self.receiver.close();
        self.drivers.iter().for_each(|driver| driver.close());
        for link in links.into_iter().flatten() {
            let mut state = link.lock();
            if state.error.is_none() {
                link.fail(&mut state, stopped());
            }
        }
        self.changed.notify_waiters();
        self.refused.notify_waiters();
    }
}

/// Returns the error of the connections whose endpoint has lost its tasks.
pub(crate) fn stopped() -> ConnectionError {
    ConnectionError::TransportError(TransportError {
        code: TransportErrorCode::INTERNAL_ERROR,
        frame: None,
        reason: "endpoint driver future was dropped".to_owned(),
    })
}
