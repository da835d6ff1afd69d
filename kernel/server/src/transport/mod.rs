//! QUIC endpoints and their tuning. The values were measured on loopback with mutual TLS.

pub(crate) mod close;
pub(crate) mod server_tls;
pub(crate) mod stream;
pub(crate) mod tcp;

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use folkmoot_io::congestion::PacedCubic;
use folkmoot_proto::ServerId;
use folkmoot_proto::handshake::{Protocol, Version};
use folkmoot_quic::crypto::rustls::{HandshakeData, QuicClientConfig, QuicServerConfig};
use folkmoot_quic::{AckFrequencyConfig, IdleTimeout, TransportConfig, VarInt};
use folkmoot_stages::Stage;
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};
use socket2::{Domain, Socket, Type};

use crate::error::EndpointError;
use crate::tls::Identity;

/// The requested size of each socket's buffers: a burst of a quarter of a second at 128 Mbit/s.
const SOCKET_BUFFER_BYTES: usize = 4 * 1024 * 1024;
/// Servers are a few milliseconds apart, so the first retransmission should not wait for QUIC's
/// default of 333 ms.
const INITIAL_RTT: Duration = Duration::from_millis(10);
/// The same for clients. A first answer is sent again after three times this, and each repetition adds
/// to the work of a client that is slow.
const CLIENT_INITIAL_RTT: Duration = Duration::from_millis(40);
/// With this step, QUIC tries only the packet size of Ethernet on a client's connection. A search for
/// the exact size would be half of the packets of a new connection.
const CLIENT_MTU_STEP: u16 = 200;
/// Twice the maximum size of a frame, so that transfer never pauses within a frame.
const STREAM_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// Maximum bytes in flight on a connection, over all its streams.
const CONNECTION_WINDOW_BYTES: u32 = 64 * 1024 * 1024;
/// The smallest window of a client's connection, with which it begins. See [`set_windows`].
pub(crate) const CLIENT_WINDOW_BYTES_MIN: u32 = 64 * 1024;
/// Bytes that QUIC buffers for sending before writers wait. For a client, this covers 1 Gbit/s at a
/// round trip of 30 ms; for a peer, the unacknowledged entries of consensus and a frame of maximum
/// size. The buffer of a watch comes in addition.
const CLIENT_SEND_BYTES: u64 = 4 * 1024 * 1024;
pub(crate) const PEER_SEND_BYTES: u64 = 16 * 1024 * 1024;
/// An acknowledgement costs almost as much as a request, so only every tenth packet gets one at once.
const ACK_THRESHOLD: u32 = 10;
/// The default of QUIC. With less, the first watchers acknowledge a change while the server still
/// sends it to the last ones, and a client that is briefly busy can get it again.
const CLIENT_ACK_DELAY: Duration = Duration::from_millis(25);
/// Single writes send ten packets to a peer within this time, so that no timer has to wake a server
/// for an acknowledgement. In return, the last packet of a burst is resent later if it is lost.
const PEER_ACK_DELAY: Duration = Duration::from_millis(15);

/// The time without a packet from a peer after which the server sends a keep-alive.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// The same for a client. Its heartbeats and its own keep-alives come earlier, unless it is of an
/// earlier release and has a very long session timeout.
const CLIENT_KEEP_ALIVE: Duration = Duration::from_secs(20);
/// A client's connection is closed after this time without a packet, or after the shorter one that the
/// client sets. Its sessions continue to exist.
const CLIENT_IDLE_MS: u32 = 60_000;
/// The same for a peer's connection. It is shorter, because forwarded requests wait for the next
/// connection.
const PEER_IDLE_MS: u32 = 3_000;
/// The longest pause of a server that its connections to peers are certain to survive.
pub(crate) const PEER_PAUSE_MAX: Duration =
    Duration::from_millis(PEER_IDLE_MS as u64).saturating_sub(KEEP_ALIVE);

/// The default of quinn.
const CONNECTION_ID_BYTES: usize = 8;

/// Maximum number of sessions on a connection. A proxy can have thousands.
pub(crate) const SESSION_STREAMS_MAX: u32 = 16 * 1024;
/// The same for a new connection. QUIC uses memory for each stream that a client may open, and most
/// clients open one. See [`more_streams`].
pub(crate) const SESSION_STREAMS_FIRST: u32 = 16;
/// Maximum number of streams from one server to another: the ordered and the priority stream, and
/// their replacements during a reconnect.
const PEER_UNI_STREAMS_MAX: u32 = 4;
/// Maximum number of snapshots that a server sends to another at the same time.
const PEER_BI_STREAMS_MAX: u32 = 1;

/// The configuration of connections to other servers.
pub(crate) type DialConfig = Arc<Mutex<folkmoot_quic::ClientConfig>>;

/// Returns the version that the handshake of a connection has selected. Returns none if the other
/// side supports no common one.
pub(crate) fn version(
    connection: &folkmoot_quic::Connection,
    protocol: Protocol,
) -> Option<Version> {
    let data = connection.handshake_data()?.downcast::<HandshakeData>();
    protocol.selected(data.ok()?.protocol.as_deref()?)
}

/// Allows a client to open more streams, once it has opened half of those that it may. Returns the
/// new maximum.
pub(crate) fn more_streams(
    connection: &folkmoot_quic::Connection,
    open: usize,
    allowed: u32,
) -> u32 {
    if open <= allowed as usize / 2 || allowed == SESSION_STREAMS_MAX {
        return allowed;
    }
    let more = (2 * allowed).min(SESSION_STREAMS_MAX);
    connection.set_max_concurrent_bi_streams(VarInt::from_u32(more));
    more
}

/// Returns the window of a client's connection whose share is `bytes`.
pub(crate) fn window(bytes: usize) -> u32 {
    let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    bytes.clamp(CLIENT_WINDOW_BYTES_MIN, CONNECTION_WINDOW_BYTES)
}

/// Limits the buffers that QUIC itself keeps for a client to about `bytes` in each direction.
pub(crate) fn set_windows(connection: &folkmoot_quic::Connection, bytes: usize) {
    let bytes = window(bytes);
    connection.set_receive_window(VarInt::from_u32(bytes));
    connection.set_send_window(CLIENT_SEND_BYTES.min(bytes.into()));
}

/// Returns an address in the form in which people write it. A socket for both families reports
/// IPv4 addresses as IPv6 ones.
pub(crate) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Completes the handshake of a peer or a client, or logs why it has failed. Calls `failed` unless
/// the other side has given it up.
pub(crate) async fn handshake(
    from: SocketAddr,
    accepted: Result<folkmoot_quic::Connecting, folkmoot_quic::ConnectionError>,
    who: &str,
    failed: impl FnOnce(&folkmoot_quic::ConnectionError),
) -> Option<folkmoot_quic::Connection> {
    let from = canonical(from);
    if accepted.as_ref().is_err_and(is_stray) {
        tracing::debug!(%from, "a packet of a {who} belongs to no handshake");
        return None;
    }
    match async { accepted?.await }.await {
        Ok(connection) => return Some(connection),
        // Clients try several servers at once, and keep the first that answers. A peer gives up an
        // attempt whose packets have waited for this server's start.
        Err(error) if is_abandoned(&error) => {
            tracing::debug!(%from, %error, "a {who} has given up a connection");
        }
        Err(error) => {
            tracing::warn!(%from, %error, "a {who} failed to connect");
            failed(&error);
        }
    }
    None
}

/// Returns whether a first packet was refused because it begins no handshake. After a restart, a server
/// still gets the later packets of handshakes with its former process, and cannot decrypt them.
fn is_stray(error: &folkmoot_quic::ConnectionError) -> bool {
    matches!(error, folkmoot_quic::ConnectionError::TransportError(error)
        if error.code == folkmoot_quic::TransportErrorCode::PROTOCOL_VIOLATION)
}

/// Returns whether a handshake failed only because the other side stopped answering, or gave it up.
fn is_abandoned(error: &folkmoot_quic::ConnectionError) -> bool {
    use folkmoot_quic::ConnectionError::{ApplicationClosed, ConnectionClosed, Reset, TimedOut};
    match error {
        ConnectionClosed(close) => {
            close.error_code == folkmoot_quic::TransportErrorCode::APPLICATION_ERROR
        }
        error => matches!(error, TimedOut | Reset | ApplicationClosed(_)),
    }
}

/// Returns a bound socket with large buffers. `[::]` stands for all addresses of both families,
/// also on a host without IPv6.
///
/// # Errors
///
/// Returns the system's error, which is `AddrInUse` if the port is already in use.
pub(crate) fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let is_any = address.ip() == Ipv6Addr::UNSPECIFIED;
    let socket = match Socket::new(Domain::for_address(address), Type::DGRAM, None) {
        Err(_) if is_any => return bind((Ipv4Addr::UNSPECIFIED, address.port()).into()),
        socket => socket?,
    };
    if is_any {
        socket.set_only_v6(false)?;
    }
    let _ = socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES);
    let _ = socket.set_send_buffer_size(SOCKET_BUFFER_BYTES);
    // Linux reports twice the size that it has granted.
    let granted = socket.recv_buffer_size()? / 2;
    if granted < SOCKET_BUFFER_BYTES && !address.ip().is_loopback() {
        tracing::info!(
            %address,
            granted,
            "the socket's buffer is small, so bursts of packets can be lost: raise \
             net.core.rmem_max and net.core.wmem_max to {SOCKET_BUFFER_BYTES}"
        );
    }
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Returns an endpoint on a bound socket.
pub(crate) fn endpoint(
    stage: &Stage,
    socket: UdpSocket,
    reset_keys: &ResetKeys,
    tls: rustls::ServerConfig,
    protocol: Protocol,
) -> Result<folkmoot_quic::Endpoint, EndpointError> {
    Ok(folkmoot_quic::Endpoint::new(
        stage,
        socket,
        resetting(reset_keys, protocol),
        Some(serving(tls, protocol)?),
    )?)
}

/// Returns the configuration of accepted connections.
pub(crate) fn serving(
    tls: rustls::ServerConfig,
    protocol: Protocol,
) -> Result<folkmoot_quic::ServerConfig, EndpointError> {
    let crypto = QuicServerConfig::try_from(tls)?;
    let mut config = folkmoot_quic::ServerConfig::with_crypto(Arc::new(crypto));
    config.transport_config(Arc::new(transport(protocol)));
    config.migration(protocol == Protocol::Client);
    Ok(config)
}

/// The keys of the reset tokens of clients and of peers.
pub(crate) type ResetKeys = [[u8; 32]; 2];

/// Returns the keys for a new data directory. They are those of a former one with the same private
/// key and id.
pub(crate) fn first_reset_keys(identity: &Identity, server: ServerId) -> ResetKeys {
    let purposes = [
        "folkmoot stateless reset of clients",
        "folkmoot stateless reset of peers",
    ];
    // Servers can share a key. One of them would otherwise reset the connections of the others.
    purposes.map(|purpose| identity.secret(&format!("{purpose} by server {server}")))
}

/// Returns an endpoint configuration with stable reset tokens. After a process was killed, the next
/// one uses these tokens to reset its old connections immediately (RFC 9000 §10.3), so that peers
/// and clients need not wait for a timeout. Each endpoint has its own key, so that it does not
/// reveal tokens for connections of the other (RFC 9000 §21.11).
fn resetting([clients, peers]: &ResetKeys, protocol: Protocol) -> folkmoot_quic::EndpointConfig {
    let key = match protocol {
        Protocol::Client => clients,
        Protocol::Peer => peers,
    };
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    let mut config = folkmoot_quic::EndpointConfig::new(Arc::new(key));
    // All connections are stale at once. A reset is smaller than the packet that it answers, so it
    // amplifies nothing.
    config.min_reset_interval(Duration::ZERO);
    config.cid_generator(|| Box::new(RandomIds(SystemRandom::new())));
    config
}

/// Generates random connection ids. A process recognises quinn's default ids only if it has created
/// them itself, and would silently drop packets with the ids of an earlier process.
struct RandomIds(SystemRandom);

impl folkmoot_quic::ConnectionIdGenerator for RandomIds {
    fn generate_cid(&mut self) -> folkmoot_quic::ConnectionId {
        let mut bytes = [0; CONNECTION_ID_BYTES];
        let filled = self.0.fill(&mut bytes);
        assert!(filled.is_ok(), "the system provides no random numbers");
        folkmoot_quic::ConnectionId::new(&bytes)
    }

    fn cid_len(&self) -> usize {
        CONNECTION_ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

/// Returns the configuration for dialling another server.
pub(crate) fn dialler(
    tls: rustls::ClientConfig,
) -> Result<folkmoot_quic::ClientConfig, EndpointError> {
    let crypto = QuicClientConfig::try_from(tls)?;
    let mut config = folkmoot_quic::ClientConfig::new(Arc::new(crypto));
    config.transport_config(Arc::new(transport(Protocol::Peer)));
    Ok(config)
}

fn transport(protocol: Protocol) -> TransportConfig {
    let (idle_ms, send_bytes, ack_delay) = match protocol {
        Protocol::Client => (CLIENT_IDLE_MS, CLIENT_SEND_BYTES, CLIENT_ACK_DELAY),
        Protocol::Peer => (PEER_IDLE_MS, PEER_SEND_BYTES, PEER_ACK_DELAY),
    };
    let mut acknowledgements = AckFrequencyConfig::default();
    acknowledgements
        .ack_eliciting_threshold(VarInt::from_u32(ACK_THRESHOLD))
        .max_ack_delay(Some(ack_delay));
    let (bidirectional, unidirectional) = match protocol {
        Protocol::Client => (SESSION_STREAMS_FIRST, 0),
        Protocol::Peer => (PEER_BI_STREAMS_MAX, PEER_UNI_STREAMS_MAX),
    };
    let window = match protocol {
        Protocol::Client => CLIENT_WINDOW_BYTES_MIN,
        Protocol::Peer => CONNECTION_WINDOW_BYTES,
    };
    let mut config = TransportConfig::default();
    config
        .initial_rtt(INITIAL_RTT)
        .congestion_controller_factory(Arc::new(PacedCubic::default()))
        .enable_segmentation_offload(true)
        .ack_frequency_config(Some(acknowledgements))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW_BYTES))
        .receive_window(VarInt::from_u32(window))
        .send_window(send_bytes)
        .keep_alive_interval(Some(KEEP_ALIVE))
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(idle_ms))))
        .max_concurrent_bidi_streams(VarInt::from_u32(bidirectional))
        .max_concurrent_uni_streams(VarInt::from_u32(unidirectional))
        .datagram_receive_buffer_size(None);
    if protocol == Protocol::Client {
        let mut discovery = folkmoot_quic::MtuDiscoveryConfig::default();
        discovery.minimum_change(CLIENT_MTU_STEP);
        config
            .initial_rtt(CLIENT_INITIAL_RTT)
            .mtu_discovery_config(Some(discovery))
            .keep_alive_interval(Some(CLIENT_KEEP_ALIVE));
    }
    config
}

#[cfg(test)]
mod tests {
    use folkmoot_quic::{ConnectionError, TransportErrorCode};

    use super::*;

    #[tokio::test]
    async fn a_stray_packet_is_no_failed_handshake() {
        let no_common_protocol = TransportErrorCode::crypto(120);
        for (code, is_failure) in [
            (TransportErrorCode::PROTOCOL_VIOLATION, false),
            (no_common_protocol, true),
        ] {
            let (from, mut has_failed) = ((Ipv4Addr::LOCALHOST, 1).into(), false);
            let refused = Err(ConnectionError::TransportError(code.into()));
            handshake(from, refused, "peer", |_| has_failed = true).await;
            assert_eq!(has_failed, is_failure, "{code:?}");
        }
    }
}
