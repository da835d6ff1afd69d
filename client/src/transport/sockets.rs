//! The UDP sockets of a client.

#[cfg(target_os = "linux")]
mod linux;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, OnceLock};

use tokio::sync::broadcast;

/// The size of a socket's buffers: enough for a burst of replies to many sessions.
const SOCKET_BUFFER_BYTES: usize = 4 * 1024 * 1024;

/// The refusals that wait to be read. A lost one only delays the search for another server.
const REFUSALS_MAX: usize = 4;

/// The addresses whose hosts refuse the packets of a client. Only Linux reports them.
#[derive(Clone)]
pub(super) struct Refusals(broadcast::Sender<SocketAddr>);

impl Default for Refusals {
    fn default() -> Self {
        Self(broadcast::Sender::new(REFUSALS_MAX))
    }
}

impl Refusals {
    /// Waits until the next packet for this address is refused.
    pub(super) async fn next(&self, address: SocketAddr) {
        let mut all = self.0.subscribe();
        while all.recv().await != Ok(address) {}
    }
}

pub(super) struct Socket {
    pub(super) endpoint: quinn::Endpoint,
    pub(super) refusals: Refusals,
}

/// One socket for each address family, bound on first use.
#[derive(Default)]
pub(super) struct Sockets {
    v4: OnceLock<quinn::Endpoint>,
    v6: OnceLock<quinn::Endpoint>,
    pub(super) refusals: Refusals,
}

impl Sockets {
    /// Returns the socket for a server's address, unless this host lacks its family.
    pub(super) fn towards(&self, server: SocketAddr) -> Option<Socket> {
        let (cell, any) = match server {
            SocketAddr::V4(_) => (&self.v4, (Ipv4Addr::UNSPECIFIED, 0).into()),
            SocketAddr::V6(_) => (&self.v6, (Ipv6Addr::UNSPECIFIED, 0).into()),
        };
        if cell.get().is_none() {
            // Another thread may have been faster.
            let _ = cell.set(self.endpoint(any).ok()?);
        }
        Some(Socket {
            endpoint: cell.get()?.clone(),
            refusals: self.refusals.clone(),
        })
    }

    fn endpoint(&self, any: SocketAddr) -> std::io::Result<quinn::Endpoint> {
        let (config, runtime) = (quinn::EndpointConfig::default(), quinn::TokioRuntime);
        #[cfg(target_os = "linux")]
        let socket = linux::wrap(bind(any)?, self.refusals.clone())?;
        #[cfg(not(target_os = "linux"))]
        let socket = quinn::Runtime::wrap_udp_socket(&runtime, bind(any)?)?;
        quinn::Endpoint::new_with_abstract_socket(config, None, socket, Arc::new(runtime))
    }

    pub(super) fn bound(&self) -> impl Iterator<Item = &quinn::Endpoint> {
        self.v4.get().into_iter().chain(self.v6.get())
    }
}

fn bind(any: SocketAddr) -> std::io::Result<UdpSocket> {
    let domain = socket2::Domain::for_address(any);
    let socket = socket2::Socket::new(domain, socket2::Type::DGRAM, None)?;
    // The system may grant smaller buffers, which only reduces the throughput.
    let _ = socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES);
    let _ = socket.set_send_buffer_size(SOCKET_BUFFER_BYTES);
    if any.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&any.into())?;
    Ok(socket.into())
}
