//! The socket, which can also report the hosts that refuse its packets.

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};

use folkmoot_io::refusals::{self, SendErrors};
use quinn_proto::Transmit;
use quinn_udp::{EcnCodepoint, RecvMeta, UdpSocketState};

/// Too short for a QUIC packet, so that a running server ignores it.
const PROBE: [u8; 1] = [0];

/// The socket's buffer has no room for a packet.
pub(crate) struct Full;

pub(crate) struct Socket {
    pub(crate) io: UdpSocket,
    pub(crate) state: UdpSocketState,
    pub(crate) is_ipv6: bool,
    pub(crate) errors: SendErrors,
}

impl Socket {
    pub(crate) fn new(io: UdpSocket) -> io::Result<Self> {
        Ok(Self {
            state: UdpSocketState::new((&io).into())?,
            is_ipv6: io.local_addr()?.is_ipv6(),
            errors: SendErrors::default(),
            io,
        })
    }

    pub(crate) fn report_refusals(&self) {
        refusals::report(&self.io);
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
        let attempt = || self.state.try_send((&self.io).into(), &packets);
        self.errors
            .send(transmit.destination, attempt)
            .map_err(|_| Full)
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
        self.errors.take(&self.io)
    }
}
