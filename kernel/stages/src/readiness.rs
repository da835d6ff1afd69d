//! The arrival of packets at a socket.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};

use nix::sys::epoll::{EpollEvent, EpollFlags};
use slab::Slab;

use crate::pool::{EDGE, Shared};
use crate::{Stage, lock};

/// The arrivals at a socket since its reader last asked. Either can be a false alarm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ready {
    pub has_packets: bool,
    pub has_errors: bool,
}

#[derive(Debug)]
struct Socket {
    ready: Ready,
    reader: Waker,
}

#[derive(Debug, Default)]
pub(crate) struct Sockets(Mutex<Slab<Socket>>);

impl Sockets {
    pub(crate) fn wake(&self, event: &EpollEvent) {
        if let Some(socket) = lock(&self.0).get_mut(event.data() as usize) {
            socket.ready.has_packets |= event.events().contains(EpollFlags::EPOLLIN);
            socket.ready.has_errors |= event.events().contains(EpollFlags::EPOLLERR);
            socket.reader.wake_by_ref();
        }
    }
}

/// Wakes the one task that reads a socket, and keeps the socket open.
#[derive(Debug)]
pub struct Readiness {
    pool: Arc<Shared>,
    socket: OwnedFd,
    key: usize,
}

impl Readiness {
    /// Begins to watch a socket. Packets that wait there count as arrivals.
    ///
    /// # Errors
    ///
    /// The process has no descriptors left.
    pub fn new(stage: &Stage, socket: impl AsFd) -> io::Result<Self> {
        let (ready, reader) = (Ready::default(), Waker::noop().clone());
        let this = Self {
            socket: socket.as_fd().try_clone_to_owned()?,
            key: lock(&stage.pool.sockets.0).insert(Socket { ready, reader }),
            pool: stage.pool.clone(),
        };
        this.pool
            .epoll
            .add(&this.socket, EpollEvent::new(EDGE, this.key as u64))?;
        Ok(this)
    }

    /// Takes the arrivals, and wakes the task for each later one. An arrival is reported only once, so
    /// the caller must remember it until a read has emptied the socket.
    pub fn take(&mut self, cx: &Context<'_>) -> Ready {
        let mut sockets = lock(&self.pool.sockets.0);
        sockets
            .get_mut(self.key)
            .map_or_else(Ready::default, |socket| {
                socket.reader.clone_from(cx.waker());
                std::mem::take(&mut socket.ready)
            })
    }
}

impl Drop for Readiness {
    fn drop(&mut self) {
        // This fails only if the socket was never added.
        let _ = self.pool.epoll.delete(&self.socket);
        lock(&self.pool.sockets.0).remove(self.key);
    }
}
