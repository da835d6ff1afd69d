//! A socket for QUIC that reports refused packets, and needs fewer system calls than quinn's own.

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use folkmoot_io::refusals::{self, SendErrors};
use quinn::udp::{BATCH_SIZE, RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::task::AbortHandle;
use tokio::time::{Sleep, sleep};

use super::Refusals;

const FULL_PAUSE: Duration = Duration::from_millis(1);

#[derive(Debug)]
struct Socket {
    io: Arc<AsyncFd<UdpSocket>>,
    state: UdpSocketState,
    /// The last packet did not fit. Its connection asks for [`Writable`] next.
    was_full: AtomicBool,
    errors: Arc<SendErrors>,
    reading_errors: AbortHandle,
}

pub(super) fn wrap(socket: UdpSocket, refusals: Refusals) -> io::Result<Arc<dyn AsyncUdpSocket>> {
    refusals::report(&socket);
    let state = UdpSocketState::new((&socket).into())?;
    // With an interest in writing, each packet that leaves would wake the runtime.
    let interest = Interest::READABLE | Interest::ERROR;
    #[expect(unsafe_code, reason = "tokio's own socket has no choice of interest")]
    // SAFETY: The socket owns its descriptor, and nothing closes or replaces it behind the `Arc`.
    let io = Arc::new(unsafe { AsyncFd::register_with_interest(socket, interest) }?);
    let errors = Arc::new(SendErrors::default());
    let reading_errors = tokio::spawn(read_errors(io.clone(), errors.clone(), refusals));
    Ok(Arc::new(Socket {
        errors,
        reading_errors: reading_errors.abort_handle(),
        io,
        state,
        was_full: AtomicBool::new(false),
    }))
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.reading_errors.abort();
    }
}

/// Reads errors even while nothing waits for one, because they take the room of received packets.
async fn read_errors(io: Arc<AsyncFd<UdpSocket>>, errors: Arc<SendErrors>, refusals: Refusals) {
    while let Ok(refused) = io.async_io(Interest::ERROR, |io| errors.take(io)).await {
        if let Some(address) = refused {
            let _ = refusals.0.send(address);
        }
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Writable {
            socket: self,
            pause: None,
        })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let attempt = || self.state.try_send(self.io.get_ref().into(), transmit);
        self.errors
            .send(transmit.destination, attempt)
            .inspect_err(|_| self.was_full.store(true, Ordering::Relaxed))
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut ready = ready!(self.io.poll_read_ready(cx))?;
            let received = ready.try_io(|io| self.state.recv(io.get_ref().into(), buffers, meta));
            // Other errors concern packets that were sent, and wait for `read_errors`.
            if let Ok(Ok(count)) = received {
                // A further call would find nothing, and the next packet causes a new event.
                if count < buffers.len().min(BATCH_SIZE) {
                    ready.clear_ready();
                }
                return Poll::Ready(Ok(count));
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.get_ref().local_addr()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }
}

/// Lets a connection pause after it has found the socket's buffer full. tokio cannot say when there
/// is room again: after an error, it reports a socket as writable for ever.
#[derive(Debug)]
struct Writable {
    socket: Arc<Socket>,
    pause: Option<Pin<Box<Sleep>>>,
}

impl UdpPoller for Writable {
    fn poll_writable(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.socket.was_full.swap(false, Ordering::Relaxed) {
            self.pause = Some(Box::pin(sleep(FULL_PAUSE)));
        }
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        Poll::Ready(Ok(()))
    }
}
