//! The socket, which can also report the hosts that refuse its packets.
//!
//! A host refuses packets for a port that no process uses, so this is the quickest sign of a crash.
//! Linux sends each other host six such errors, and then one per second. QUIC's own packets use them
//! up within milliseconds, so the errors for exactly these packets must be read (`IP_RECVERR`).

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd as _;

use nix::errno::Errno;
use nix::libc::{sock_extended_err, sockaddr_in6};
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt,
};
use quinn_proto::Transmit;
use quinn_udp::{EcnCodepoint, RecvMeta, UdpSocketState};

/// Too short for a QUIC packet, so that a running server ignores it.
const PROBE: [u8; 1] = [0];
/// Attempts to send a packet. An error for an earlier packet fails the next one, whatever its
/// destination.
const SEND_ATTEMPTS: usize = 3;

/// The socket's buffer has no room for a packet.
pub(crate) struct Full;

pub(crate) struct Socket {
    pub(crate) io: UdpSocket,
    pub(crate) state: UdpSocketState,
    pub(crate) is_ipv6: bool,
}

impl Socket {
    pub(crate) fn new(io: UdpSocket) -> io::Result<Self> {
        Ok(Self {
            state: UdpSocketState::new((&io).into())?,
            is_ipv6: io.local_addr()?.is_ipv6(),
            io,
        })
    }

    pub(crate) fn report_refusals(&self) {
        // Without these options, an election waits for its timeout.
        let _ = setsockopt(&self.io, sockopt::Ipv4RecvErr, &true);
        let _ = setsockopt(&self.io, sockopt::Ipv6RecvErr, &true);
    }

    pub(crate) fn probe(&self, address: SocketAddr) {
        // The next probe follows after a heartbeat interval.
        let _ = self.io.send_to(&PROBE, address);
    }

    pub(crate) fn send(&self, transmit: &Transmit, buffer: &[u8]) -> Result<(), Full> {
        let packets = quinn_udp::Transmit {
            destination: transmit.destination,
            ecn: transmit
                .ecn
                .and_then(|ecn| EcnCodepoint::from_bits(ecn as u8)),
            contents: buffer.split_at(transmit.size).0,
            segment_size: transmit.segment_size,
            src_ip: transmit.src_ip,
        };
        for _ in 0..SEND_ATTEMPTS {
            match self.state.try_send((&self.io).into(), &packets) {
                Ok(()) => break,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(Full),
                Err(_) => {}
            }
        }
        // QUIC treats a packet that was not sent as lost.
        Ok(())
    }

    /// Sends an answer that belongs to no connection. If it does not fit, the other side asks again.
    pub(crate) fn answer(&self, transmit: &Transmit, buffer: &[u8]) {
        let _ = self.send(transmit, buffer);
    }

    /// Returns the number of buffers that it has filled, or none if the call must be repeated.
    pub(crate) fn receive(
        &self,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Option<usize> {
        match self.state.recv((&self.io).into(), buffers, meta) {
            Ok(count) => Some(count),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Some(0),
            // Other errors concern packets that were sent, and wait for `take_error`.
            Err(_) => None,
        }
    }

    /// Takes the next error. Returns none for other errors than a refusal.
    pub(crate) fn take_error(&self) -> io::Result<Option<SocketAddr>> {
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
        Ok(address.map(|address| SocketAddr::new(address.ip().to_canonical(), address.port())))
    }
}
