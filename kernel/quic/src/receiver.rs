//! The task that reads the socket, and passes each packet to the driver of its connection.

use std::io::{self, IoSliceMut};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use folkmoot_stages::{Readiness, Ready, Stage};
use quinn_proto::{DatagramEvent, EcnCodepoint};
use quinn_udp::{BATCH_SIZE, RecvMeta};

use crate::inbox::Inbox;
use crate::link::{Input, Work};
use crate::router::{CatchUp, Running};

/// The largest datagram, also if Linux has joined several packets. Unused pages take no memory.
const DATAGRAM_BYTES: usize = 1 << 16;
/// The packets of one poll.
const PACKETS_MAX: usize = 128;
/// A packet without a connection counts as so many, because it needs keys or an answer.
const STRANGER_COST: usize = 12;
/// The errors of one poll.
const ERRORS_MAX: usize = 16;
/// The refusals that wait to be taken. The oldest give way.
const REFUSALS_MAX: usize = 64;
/// The time for which timeouts wait for a socket that does not become empty.
const PATIENCE: Duration = Duration::from_millis(10);

pub(crate) struct Receiver {
    router: Running,
    readiness: Readiness,
    unread: Ready,
    batch: Batch,
    requests: Vec<CatchUp>,
    /// A driver without room. It wakes this task when it takes its inputs.
    full: Option<Arc<Inbox<Work>>>,
}

/// The datagrams of one system call.
struct Batch {
    buffer: Vec<u8>,
    meta: [RecvMeta; BATCH_SIZE],
    read_at: Instant,
    left: Range<usize>,
    /// The position of the next packet in the first datagram that is left.
    offset: usize,
}

impl Batch {
    /// Copies each packet by itself, so that an unread one does not keep its neighbours in memory.
    #[expect(clippy::indexing_slicing, reason = "Linux stays within the buffers")]
    fn pop(&mut self) -> Option<(RecvMeta, BytesMut)> {
        let position = self.left.clone().next()?;
        let meta = self.meta[position];
        let end = meta.len.min(self.offset + meta.stride);
        let packet = self.buffer[position * DATAGRAM_BYTES..][self.offset..end].into();
        self.offset = end;
        if end == meta.len {
            (self.left.start, self.offset) = (position + 1, 0);
        }
        Some((meta, packet))
    }
}

impl Receiver {
    pub(crate) fn new(stage: &Stage, router: Running) -> io::Result<Self> {
        Ok(Self {
            readiness: Readiness::new(stage, &router.socket.io)?,
            router,
            unread: Ready::default(),
            batch: Batch {
                buffer: vec![0; BATCH_SIZE * DATAGRAM_BYTES],
                meta: [RecvMeta::default(); BATCH_SIZE],
                read_at: Instant::now(),
                left: 0..0,
                offset: 0,
            },
            requests: Vec::new(),
            full: None,
        })
    }

    fn read_errors(&mut self) {
        // An error cuts a batch short, and leaves packets behind.
        self.unread.has_packets = true;
        for _ in 0..ERRORS_MAX {
            let Ok(refusal) = self.router.socket.take_error() else {
                self.unread.has_errors = false;
                return;
            };
            if let Some(address) = refusal {
                let refusals = &mut self.router.lock().refusals;
                if refusals.len() == REFUSALS_MAX {
                    refusals.pop_front();
                }
                refusals.push_back(address);
                self.router.refused.notify_waiters();
            }
        }
    }

    fn read_packets(&mut self) {
        let (parts, _) = self.batch.buffer.as_chunks_mut::<DATAGRAM_BYTES>();
        let mut parts = parts.iter_mut().map(|part| &mut part[..]);
        let mut buffers: [_; BATCH_SIZE] =
            std::array::from_fn(|_| IoSliceMut::new(parts.next().unwrap_or_default()));
        if let Some(count) = self
            .router
            .socket
            .receive(&mut buffers, &mut self.batch.meta)
        {
            // Each later packet is reported, so no call is needed to find the socket empty.
            self.unread.has_packets = count == BATCH_SIZE;
            (self.batch.left, self.batch.read_at) = (0..count, Instant::now());
        }
    }

    fn route(&mut self) {
        let (mut table, mut cost, now) = (self.router.lock(), 0, self.batch.read_at);
        while cost < PACKETS_MAX
            && self.full.is_none()
            && !table.is_stopped
            && let Some((meta, packet)) = self.batch.pop()
        {
            let ecn = meta.ecn.and_then(|ecn| EcnCodepoint::from_bits(ecn as u8));
            let mut answer = Vec::new();
            let event = table
                .quic
                .handle(now, meta.addr, meta.dst_ip, ecn, packet, &mut answer);
            cost += match event {
                Some(DatagramEvent::ConnectionEvent(..)) => 1,
                _ => STRANGER_COST,
            };
            match event {
                Some(DatagramEvent::ConnectionEvent(handle, packet)) => {
                    if let Some(Some(link)) = table.links.get(handle.0) {
                        link.driver.post(|work| {
                            work.inputs.push_back(Input::Packet(link.clone(), packet));
                            self.full = work.is_full().then(|| link.driver.clone());
                        });
                    }
                }
                Some(DatagramEvent::NewConnection(incoming)) if table.close.is_some() => {
                    let transmit = table.quic.refuse(incoming, &mut answer);
                    self.router.socket.answer(&transmit, &answer);
                }
                Some(DatagramEvent::NewConnection(incoming)) => {
                    table.incoming.push_back(incoming);
                    self.router.changed.notify_waiters();
                }
                Some(DatagramEvent::Response(transmit)) => {
                    self.router.socket.answer(&transmit, &answer)
                }
                None => {}
            }
        }
    }
}

impl Future for Receiver {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        let Some(is_late) = this.router.receiver.watch(cx, |requests| {
            let is_late = requests.iter().any(|request| request.is_late);
            this.requests.append(requests);
            is_late
        }) else {
            return Poll::Ready(());
        };
        let ready = this.readiness.take(cx);
        this.unread.has_packets |= ready.has_packets || is_late;
        this.unread.has_errors |= ready.has_errors;
        if this.unread.has_errors {
            this.read_errors();
        }
        this.full
            .take_if(|driver| driver.with(|work| work.is_full()) != Some(true));
        if this.unread.has_packets && this.batch.left.is_empty() {
            this.read_packets();
        }
        if !this.batch.left.is_empty() {
            this.route();
        }

        let is_behind = this.unread.has_packets || !this.batch.left.is_empty();
        let is_served = |request: &mut CatchUp| !is_behind || request.until.elapsed() >= PATIENCE;
        for CatchUp { driver, until, .. } in this.requests.extract_if(.., is_served) {
            driver.post(|work| work.inputs.push_back(Input::ReadUntil(until)));
        }
        if this.unread.has_errors || (is_behind && this.full.is_none()) {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}
