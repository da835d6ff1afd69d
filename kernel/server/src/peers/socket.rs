//! The socket for peers, which also reports the hosts that refuse its packets.
//!
//! A host refuses packets for a port that no process uses, so this is the quickest sign of a crash.
//! Linux sends each other host six such errors, and then one per second. QUIC's own packets use them
//! up within milliseconds, so the errors for exactly these packets must be read (`IP_RECVERR`).

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use nix::errno::Errno;
use nix::libc::{sock_extended_err, sockaddr_in6};
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt,
};
use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::time::{Sleep, sleep};

use crate::transport::canonical;

/// Too short for a QUIC packet, so that a running server ignores it.
const PROBE: [u8; 1] = [0];
/// Attempts to send a packet. An error for an earlier packet fails the next one, whatever its
/// destination.
const SEND_ATTEMPTS: usize = 3;
const FULL_PAUSE: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct PeerSocket {
    io: UdpSocket,
    state: UdpSocketState,
    /// The last packet did not fit. Its connection asks for [`Writable`] next.
    was_full: AtomicBool,
}

impl PeerSocket {
    /// Must be called within the runtime.
    pub(crate) fn new(socket: std::net::UdpSocket) -> io::Result<Self> {
        // Without these options, an election waits for its timeout.
        let _ = setsockopt(&socket, sockopt::Ipv4RecvErr, &true);
        let _ = setsockopt(&socket, sockopt::Ipv6RecvErr, &true);
        Ok(Self {
            state: UdpSocketState::new((&socket).into())?,
            io: UdpSocket::from_std(socket)?,
            was_full: AtomicBool::new(false),
        })
    }

    /// Sends a packet that has no effect unless the host refuses it.
    pub(crate) fn probe(&self, address: SocketAddr) {
        // The next probe follows after a heartbeat interval.
        let _ = self.io.try_send_to(&PROBE, address);
    }

    /// Waits until a host refuses a packet, and returns the packet's destination.
    pub(crate) async fn refused(&self) -> io::Result<SocketAddr> {
        loop {
            let error = self.io.async_io(Interest::ERROR, || self.take_error());
            if let Some(address) = error.await? {
                return Ok(address);
            }
        }
    }

    /// Takes the next error. Returns none for other errors than a refusal.
    fn take_error(&self) -> io::Result<Option<SocketAddr>> {
        // The options of QUIC add control messages of their own.
        let mut control = nix::cmsg_space!(sock_extended_err, sockaddr_in6, [u8; 256]);
        let flags = MsgFlags::MSG_ERRQUEUE | MsgFlags::MSG_DONTWAIT;
        let socket = self.io.as_raw_fd();
        let error = recvmsg::<SockaddrStorage>(socket, &mut [], Some(&mut control), flags)?;
        let is_refusal = |message| {
            matches!(message, ControlMessageOwned::Ipv4RecvErr(error, _)
                | ControlMessageOwned::Ipv6RecvErr(error, _)
                if error.ee_errno == Errno::ECONNREFUSED as u32)
        };
        let is_refused = error.cmsgs().is_ok_and(|mut all| all.any(is_refusal));
        let address = error.address.filter(|_| is_refused).and_then(|address| {
            let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::from(*v4));
            v4.or(address.as_sockaddr_in6().map(|v6| SocketAddr::from(*v6)))
        });
        Ok(address.map(canonical))
    }
}

impl AsyncUdpSocket for PeerSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Writable {
            socket: self,
            pause: None,
        })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        for _ in 0..SEND_ATTEMPTS {
            match self.state.try_send((&self.io).into(), transmit) {
                Ok(()) => break,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.was_full.store(true, Ordering::Relaxed);
                    return Err(error);
                }
                Err(_) => {}
            }
        }
        // QUIC treats a packet that was not sent as lost. An error would end the connection's task.
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.io.poll_recv_ready(cx))?;
            let receive = || self.state.recv((&self.io).into(), buffers, meta);
            // Other errors concern packets that were sent, and wait for `refused`.
            if let Ok(received) = self.io.try_io(Interest::READABLE, receive) {
                return Poll::Ready(Ok(received));
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.local_addr()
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
    socket: Arc<PeerSocket>,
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
