//! The TLS and QUIC settings of a client.

use std::sync::Arc;
use std::time::Duration;

use folkmoot_io::congestion::PacedCubic;
use folkmoot_io::urgency::Urgency;
use folkmoot_io::verifier::{ServerVerifier, native_provider};
use folkmoot_io::{pem, tcp, text};
use folkmoot_proto::access::BearerToken;
use folkmoot_proto::handshake::{Protocol, Version};
use quinn::crypto::rustls::{HandshakeData, QuicClientConfig};

use crate::ClientConfig;
use crate::config::is_token;
use crate::error::ConfigError;
use crate::transport::connector::secure_bytes;

/// The minimum idle timeout. A shorter one would close connections while a busy machine pauses.
const IDLE_MIN: Duration = Duration::from_millis(1500);

/// The most that QUIC permits. After the mark, 14 random bytes are left, and RFC 9000 §7.2 asks for 8.
const CONNECTION_ID_BYTES: usize = 20;

/// The flow control windows: 16 MiB of unread events and replies for a connection, 4 MiB for a
/// stream.
pub(super) const CONNECTION_WINDOW: u32 = 16 * 1024 * 1024;
const STREAM_WINDOW: u32 = 4 * 1024 * 1024;

/// The time for which a server holds back the acknowledgement of a request, so that the reply can
/// carry it. A lost request is sent again after this time.
const ACK_DELAY: Duration = Duration::from_millis(15);

/// The first packet is sent again after three times this, which is more than its longest wait in a busy
/// server.
const INITIAL_RTT: Duration = Duration::from_millis(40);
/// With this step, QUIC tries only the packet size of Ethernet. A search for the exact size would be half
/// of the packets of a new connection.
const MTU_STEP: u16 = 200;

/// The settings with which a client connects, and proves its identity.
#[derive(Clone)]
pub(crate) struct Settings {
    quic: quinn::ClientConfig,
    tcp: Arc<rustls::ClientConfig>,
    /// The time without data after which a connection ends.
    pub(crate) idle: Duration,
    /// The token for the hello, if the client has no certificate.
    pub(crate) token: Option<BearerToken>,
}

impl Settings {
    /// Returns the configuration of QUIC, with a mark in the first connection id.
    pub(crate) fn quic(&self, urgency: Urgency) -> quinn::ClientConfig {
        let marked = move || {
            let bytes = urgency.mark().iter().copied().chain(secure_bytes());
            quinn::ConnectionId::new(&bytes.take(CONNECTION_ID_BYTES).collect::<Vec<_>>())
        };
        let mut config = self.quic.clone();
        config.initial_dst_cid_provider(Arc::new(marked));
        config
    }

    /// Returns the configuration of TLS over TCP, with a mark that no server selects as the protocol.
    pub(crate) fn tcp(&self, urgency: Urgency) -> rustls::ClientConfig {
        let mut config = rustls::ClientConfig::clone(&self.tcp);
        config.alpn_protocols.push(urgency.mark().into());
        config
    }
}

/// Checks the certificates, or the token, and returns the settings with them.
pub(crate) fn settings(config: &ClientConfig) -> Result<Settings, ConfigError> {
    let refuse = |what| {
        move |error: String| ConfigError::Tls {
            what,
            reason: error,
        }
    };
    let mut roots = rustls::RootCertStore::empty();
    let authorities = pem::certificates(&config.ca);
    for certificate in authorities.map_err(|error| refuse("CA")(error.to_string()))? {
        roots
            .add(certificate)
            .map_err(|error| refuse("CA")(error.to_string()))?;
    }
    let provider = Arc::new(native_provider());
    let verifier = ServerVerifier::new(Arc::new(roots), provider.clone())
        .map_err(|error| refuse("CA")(error.to_string()))?;
    let tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| refuse("CA")(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let has_only_key = config.certificate.is_empty() && !config.key.is_empty();
    let (mut tls, token) =
        if is_token(&config.key) || (has_only_key && pem::key(&config.key).is_err()) {
            let token = text::decode(&config.key).unwrap_or_default().parse();
            let token = token.map_err(|error: &str| refuse("token")(error.to_owned()))?;
            (tls.with_no_client_auth(), Some(token))
        } else {
            let chain = pem::certificates(&config.certificate)
                .map_err(|error| refuse("certificate")(error.to_string()))?;
            let key = pem::key(&config.key).map_err(|error| refuse("key")(error.to_string()))?;
            let tls = tls.with_client_auth_cert(chain, key);
            (
                tls.map_err(|error| refuse("certificate")(error.to_string()))?,
                None,
            )
        };
    tls.alpn_protocols = Protocol::Client.names(Version::NEWEST);
    let idle = (config.session_timeout / 2).clamp(IDLE_MIN, tcp::IDLE_MAX);
    let tcp = Arc::new(tls);
    let crypto =
        QuicClientConfig::try_from(tcp.clone()).map_err(|error| refuse("CA")(error.to_string()))?;
    let mut quic = quinn::ClientConfig::new(Arc::new(crypto));
    quic.transport_config(Arc::new(transport(idle)));
    Ok(Settings {
        quic,
        tcp,
        idle,
        token,
    })
}

/// Returns the protocol version that the handshake has selected, or `None` if client and server
/// have no common version.
pub(crate) fn version(connection: &quinn::Connection) -> Option<Version> {
    let data = connection.handshake_data()?.downcast::<HandshakeData>();
    Protocol::Client.selected(data.ok()?.protocol.as_deref()?)
}

/// Returns the transport settings. The idle timeout ends a connection if no other server answers
/// either. It is half of the session timeout, so that the server notices a dead client before
/// its session expires. With a timeout of up to 75 s, heartbeats come before a keep-alive is due.
fn transport(idle: Duration) -> quinn::TransportConfig {
    let mut frequency = quinn::AckFrequencyConfig::default();
    frequency
        .ack_eliciting_threshold(quinn::VarInt::from_u32(10))
        .max_ack_delay(Some(ACK_DELAY));
    let mut discovery = quinn::MtuDiscoveryConfig::default();
    discovery.minimum_change(MTU_STEP);
    let mut transport = quinn::TransportConfig::default();
    transport
        .initial_rtt(INITIAL_RTT)
        .mtu_discovery_config(Some(discovery))
        .congestion_controller_factory(Arc::new(PacedCubic::default()))
        .ack_frequency_config(Some(frequency))
        .keep_alive_interval(Some(idle / 2))
        .max_idle_timeout(quinn::IdleTimeout::try_from(idle).ok())
        // For a backup.
        .max_concurrent_uni_streams(quinn::VarInt::from_u32(1))
        .max_concurrent_bidi_streams(quinn::VarInt::from_u32(0))
        .stream_receive_window(quinn::VarInt::from_u32(STREAM_WINDOW))
        .receive_window(quinn::VarInt::from_u32(CONNECTION_WINDOW))
        .send_window(u64::from(CONNECTION_WINDOW));
    transport
}
