//! The UDP sockets of a client.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, OnceLock};

/// The size of a socket's buffers: enough for a burst of replies to many sessions.
const SOCKET_BUFFER_BYTES: usize = 4 * 1024 * 1024;

/// One socket for each address family, bound on first use.
#[derive(Default)]
pub(super) struct Sockets {
    v4: OnceLock<quinn::Endpoint>,
    v6: OnceLock<quinn::Endpoint>,
}

impl Sockets {
    /// Returns the socket for a server's address, unless this host lacks its family.
    pub(super) fn towards(&self, server: SocketAddr) -> Option<quinn::Endpoint> {
        let (cell, any) = match server {
            SocketAddr::V4(_) => (&self.v4, (Ipv4Addr::UNSPECIFIED, 0).into()),
            SocketAddr::V6(_) => (&self.v6, (Ipv6Addr::UNSPECIFIED, 0).into()),
        };
        if cell.get().is_none() {
            // Another thread may have been faster.
            let _ = cell.set(bind(any).ok()?);
        }
        cell.get().cloned()
    }

    pub(super) fn bound(&self) -> impl Iterator<Item = &quinn::Endpoint> {
        self.v4.get().into_iter().chain(self.v6.get())
    }
}

fn bind(any: SocketAddr) -> std::io::Result<quinn::Endpoint> {
    let domain = socket2::Domain::for_address(any);
    let socket = socket2::Socket::new(domain, socket2::Type::DGRAM, None)?;
    // The system may grant smaller buffers, which only reduces the throughput.
    let _ = socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES);
    let _ = socket.set_send_buffer_size(SOCKET_BUFFER_BYTES);
    if any.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&any.into())?;
    let socket: UdpSocket = socket.into();
    let runtime = Arc::new(quinn::TokioRuntime);
    quinn::Endpoint::new(quinn::EndpointConfig::default(), None, socket, runtime)
}
