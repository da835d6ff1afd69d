//! Connects to one address: over QUIC, or over TCP if UDP gets no answer.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use folkmoot_io::urgency::Urgency;
use folkmoot_proto::ClusterId;
use folkmoot_proto::handshake::SERVER_NAME;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::error::LinkError;
use crate::transport::link::{self, Greeted};
use crate::transport::patience::{Patience, jitter, limit};
use crate::transport::progress::{self, Progress};
use crate::transport::sockets::Socket;
use crate::transport::tcp::{self, Obstacle};
use crate::transport::tls::Settings;
use crate::transport::wire::{Wire, failed};

/// The usual time for QUIC's handshake before TCP begins. QUIC sends its first packet again within
/// it, and it exceeds the round trip to another continent.
const HEAD_START: Duration = Duration::from_millis(300);
/// The further time for the hello, if the handshake has passed. Some firewalls drop only later packets.
pub(super) const HELLO_HEAD_START: Duration = Duration::from_millis(500);
/// The time without an answer after which a probe finds out whether the host refuses UDP.
const PROBE_AFTER: Duration = Duration::from_millis(20);
/// Too short for a QUIC packet, so that a server ignores it.
const PROBE: [u8; 1] = [0];
/// The first pause between attempts over TCP, while a server or a forwarder starts.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// A refusal counts as an answer that has taken this long: the other servers are probably busy too.
const BUSY_ANSWER: Duration = Duration::from_millis(400);
/// The turns of this process that a handshake and a hello need. Giving up earlier would waste the
/// server's work.
pub(super) const TURNS: u32 = 12;
/// The shortest time that QUIC gets after TCP has connected.
const LAST_CHANCE_MIN: Duration = Duration::from_millis(50);

/// The answer to a hello from a server whose certificate is trusted.
pub(super) type Answer = Result<Greeted, LinkError>;

/// An attempt to connect to an address.
pub(super) struct Dial {
    pub(super) address: SocketAddr,
    /// `None` if this machine has no UDP for the address's family.
    pub(super) socket: Option<Socket>,
    pub(super) settings: Settings,
    pub(super) urgency: Urgency,
    pub(super) patience: Arc<Patience>,
    /// The cluster to which the server must belong.
    pub(super) cluster: Option<ClusterId>,
    pub(super) closing: watch::Receiver<bool>,
}

impl Dial {
    /// Returns the first answer over either transport. Without one at the time `until`, the error
    /// says that there was none `within` the caller's limit.
    pub(super) async fn run(self, until: Instant, within: Duration) -> Result<Answer, LinkError> {
        let (has_handshake, mut obstacle) = (AtomicBool::new(false), Obstacle::Silence);
        let fallback = async {
            let is_refused = tokio::select! {
                () = self.refused() => true,
                () = self.patience.wait(HEAD_START) => false,
            };
            if !is_refused && has_handshake.load(Ordering::Relaxed) {
                self.patience.wait(HELLO_HEAD_START).await;
            }
            self.fall_back(is_refused, &mut obstacle).await
        };
        let first = async {
            tokio::select! {
                biased;
                answer = self.over_quic(&has_handshake) => answer,
                answer = fallback => answer,
            }
        };
        let left = until.saturating_duration_since(Instant::now());
        let first = limit(left, TURNS, first).await;
        if matches!(&first, Some(Err(error)) if error.is_busy()) {
            self.patience.observe(BUSY_ANSWER, Instant::now());
        }
        first.unwrap_or_else(|| {
            Err(match obstacle {
                Obstacle::Silence => LinkError::NoAnswer { after: within },
                Obstacle::PortClosed => LinkError::PortClosed { after: within },
                Obstacle::Error(LinkError::Failed { reason }) => {
                    failed(format!("no answer over UDP, and over TCP: {reason}"))
                }
                Obstacle::Error(error) => error,
            })
        })
    }

    /// Waits for ever unless a server answers. A refusal does not end this, because the server may be
    /// about to start.
    async fn over_quic(&self, has_handshake: &AtomicBool) -> Result<Answer, LinkError> {
        let Some(socket) = &self.socket else {
            return std::future::pending().await;
        };
        let (began, config) = (Instant::now(), self.settings.quic(self.urgency));
        let connecting = socket
            .endpoint
            .connect_with(config, self.address, SERVER_NAME);
        let connection = match connecting.map_err(|error| failed(error.to_string()))?.await {
            Err(quinn::ConnectionError::TimedOut) => return std::future::pending().await,
            connected => connected.map_err(link::connection_error)?,
        };
        has_handshake.store(true, Ordering::Relaxed);
        let answer = self.greet(Wire::Quic(connection)).await;
        self.patience.observe(began.elapsed(), Instant::now());
        Ok(answer)
    }

    /// Tries TCP until a server answers. Records the last failure in `obstacle`.
    async fn fall_back(
        &self,
        refuses_udp: bool,
        obstacle: &mut Obstacle,
    ) -> Result<Answer, LinkError> {
        let mut pause = RETRY_AFTER;
        loop {
            let (began, settings) = (Instant::now(), (&self.settings, self.urgency));
            match tcp::Connection::open(self.address, settings, self.closing.clone()).await {
                Ok(connection) => {
                    let answer = self.greet(Wire::Tcp(connection)).await;
                    return Ok(self.last_chance(began.elapsed()).await.unwrap_or(answer));
                }
                Err(Obstacle::Error(error @ LinkError::CertificateRefused { .. })) => {
                    return Err(error);
                }
                Err(Obstacle::Error(error)) if error.is_busy() => return Err(error),
                // Another program can have the TCP port, so QUIC keeps its time.
                Err(Obstacle::Error(error @ LinkError::NotTrusted { .. })) => {
                    *obstacle = Obstacle::Error(error);
                    return std::future::pending().await;
                }
                // A firewall can refuse TCP in front of a busy server.
                Err(Obstacle::PortClosed) if !refuses_udp => *obstacle = Obstacle::Silence,
                Err(error) => *obstacle = error,
            }
            // A forwarded port refuses only UDP, and keeps its head start.
            if refuses_udp && matches!(obstacle, Obstacle::Silence | Obstacle::PortClosed) {
                progress::report(Progress::Doubtful);
            }
            sleep(jitter(pause)).await;
            pause += pause / 2;
        }
    }

    /// Tries QUIC again, for as long as TCP has taken with twice the round trips. A server that has
    /// just started would otherwise get its clients over TCP, because QUIC's pauses grow.
    async fn last_chance(&self, taken: Duration) -> Option<Answer> {
        let (has_handshake, within) = (
            AtomicBool::new(false),
            taken.clamp(LAST_CHANCE_MIN, HEAD_START),
        );
        tokio::select! {
            biased;
            answer = self.over_quic(&has_handshake) => answer.ok().filter(Result::is_ok),
            () = self.refused() => None,
            () = sleep(within) => None,
        }
    }

    async fn greet(&self, wire: Wire) -> Answer {
        progress::report(Progress::Answering);
        Greeted::new(wire, self.settings.token.clone(), self.cluster).await
    }

    /// Returns if this machine or the network refuses UDP for the address.
    async fn refused(&self) {
        let Some(socket) = &self.socket else {
            return self.probe_is_refused().await;
        };
        tokio::select! {
            () = socket.refusals.next(self.address) => {}
            () = self.probe_is_refused() => {}
        }
    }

    /// Only a connected socket gets all errors on all systems, and QUIC's is shared.
    async fn probe_is_refused(&self) {
        self.patience.wait(PROBE_AFTER).await;
        let any: IpAddr = match self.address {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let probe = async {
            let socket = UdpSocket::bind((any, 0)).await?;
            socket.connect(self.address).await?;
            socket.send(&PROBE).await?;
            socket.recv(&mut [0; 64]).await?;
            io::Result::Ok(())
        };
        if probe.await.is_ok() {
            std::future::pending().await
        }
    }
}
