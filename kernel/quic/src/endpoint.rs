//! The handle of an endpoint.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Instant;
use std::{fmt, io};

use bytes::Bytes;
use folkmoot_stages::Stage;
use quinn_proto::{ClientConfig, ConnectError, EndpointConfig, ServerConfig, VarInt};
use tokio::sync::oneshot;

use crate::budget::Budget;
use crate::driver::Driver;
use crate::link::Input;
use crate::receiver::Receiver;
use crate::router::{Router, Running};
use crate::socket::Socket;
use crate::{Connecting, Incoming, until};

/// A socket with its connections. Cheap to clone.
///
/// It *stops* when one of its tasks is dropped or panics, which fails its connections. It also stops
/// when it has neither handles nor connections.
#[derive(Clone)]
pub struct Endpoint(Arc<Owner>);

struct Owner {
    router: Arc<Router>,
    budget: Budget,
}

impl Endpoint {
    /// Serves a bound socket with tasks on this stage.
    ///
    /// # Errors
    ///
    /// The socket rejects an option, or the process has no descriptors left.
    pub fn new(
        stage: &Stage,
        socket: UdpSocket,
        config: EndpointConfig,
        serving: Option<ServerConfig>,
    ) -> io::Result<Self> {
        let socket = Socket::new(socket)?;
        let can_probe_mtu = !socket.state.may_fragment();
        let quic = quinn_proto::Endpoint::new(
            Arc::new(config),
            serving.map(Arc::new),
            can_probe_mtu,
            None,
        );
        let router = Arc::new(Router::new(socket, quic, stage.width()));
        stage.spawn(Receiver::new(stage, Running(router.clone()))?);
        let (now, budget) = (Instant::now(), Budget::default());
        for inbox in &router.drivers {
            stage.spawn(Driver::new(
                stage,
                Running(router.clone()),
                inbox.clone(),
                now,
            ));
        }
        Ok(Self(Arc::new(Owner { router, budget })))
    }

    /// Waits for an attempt to connect. Returns none if the endpoint is closed or has stopped. Cancel
    /// safe.
    pub async fn accept(&self) -> Option<Incoming> {
        self.0.budget.pay_for_opening().await;
        let next = || {
            let mut table = self.router().lock();
            let next = table.incoming.pop_front();
            (next.is_some() || table.is_stopped || table.close.is_some()).then_some(next)
        };
        let attempt = until(&self.router().changed, next).await?;
        Some(Incoming::new(self.clone(), attempt))
    }

    /// Begins a handshake with a server whose certificate must have this name.
    ///
    /// # Errors
    ///
    /// The endpoint is closed or has stopped, or cannot use the address or the name.
    pub fn connect_with(
        &self,
        config: ClientConfig,
        address: SocketAddr,
        name: &str,
    ) -> Result<Connecting, ConnectError> {
        let mut table = self.router().lock();
        if table.is_stopped || table.close.is_some() {
            return Err(ConnectError::EndpointStopping);
        }
        let address = match (address, self.router().socket.is_ipv6) {
            (SocketAddr::V6(_), false) => return Err(ConnectError::InvalidRemoteAddress(address)),
            // The answers come from the mapped address.
            (SocketAddr::V4(v4), true) => (v4.ip().to_ipv6_mapped(), v4.port()).into(),
            _ => address,
        };
        let new = table.quic.connect(Instant::now(), config, address, name)?;
        Ok(Connecting::new(self.router().add(table, new)))
    }

    /// Replaces the configuration for later attempts to connect.
    pub fn set_server_config(&self, config: Option<ServerConfig>) {
        self.router()
            .lock()
            .quic
            .set_server_config(config.map(Arc::new));
    }

    /// Returns the address of the socket, or the system's error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.router().socket.io.local_addr()
    }

    /// [Closes](crate::Connection::close) all connections, and refuses new ones.
    pub fn close(&self, code: VarInt, reason: &[u8]) {
        let reason = Bytes::copy_from_slice(reason);
        let mut table = self.router().lock();
        table.close = Some((code, reason.clone()));
        let links = table.links.clone();
        drop(table);
        for link in links.into_iter().flatten() {
            link.close(code, reason.clone());
        }
        self.router().changed.notify_waiters();
    }

    /// Waits until all connections have ended and sent their last packets, or the endpoint has stopped.
    pub async fn wait_idle(&self) {
        let idle = || {
            let table = self.router().lock();
            (table.is_stopped || table.quic.open_connections() == 0).then_some(())
        };
        until(&self.router().changed, idle).await;
    }

    /// Waits until the connections have handled the packets that were passed to them, or the endpoint
    /// has stopped. A plain yield lets each driver handle only one batch.
    pub async fn yield_to_packets(&self) {
        let waits = Vec::from_iter(self.router().drivers.iter().map(|driver| {
            let (waiter, dropped) = oneshot::channel();
            driver.post(|work| work.inputs.push_back(Input::Waiter(waiter)));
            dropped
        }));
        for dropped in waits {
            let _ = dropped.await;
        }
    }

    /// Begins to collect addresses for [`refused`](Self::refused).
    pub fn report_refusals(&self) {
        self.router().socket.report_refusals();
    }

    /// Waits until a host refuses a packet, and returns the packet's canonical destination. Returns none
    /// if the endpoint has stopped. Only the latest refusals are kept. Cancel safe.
    pub async fn refused(&self) -> Option<SocketAddr> {
        let next = || {
            let mut table = self.router().lock();
            let next = table.refusals.pop_front();
            (next.is_some() || table.is_stopped).then_some(next)
        };
        until(&self.router().refused, next).await
    }

    /// Returns the last error of sending to an address, if there was one after `since`.
    #[must_use]
    pub fn send_error(&self, address: SocketAddr, since: Instant) -> Option<io::Error> {
        self.router().socket.errors.last(address, since)
    }

    /// Sends a packet that has no effect unless the host refuses it.
    pub fn probe(&self, address: SocketAddr) {
        self.router().socket.probe(address);
    }

    pub(crate) fn router(&self) -> &Router {
        &self.0.router
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Endpoint")
            .field(&self.router().socket.io)
            .finish()
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let mut table = self.router.lock();
        table.has_handles = false;
        self.router.check_idle(&table);
    }
}
