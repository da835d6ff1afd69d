//! The TLS and QUIC settings of a client.

use std::sync::Arc;
use std::time::Duration;

use folkmoot_io::verifier::ServerVerifier;
use folkmoot_io::{pem, text};
use folkmoot_proto::access::BearerToken;
use folkmoot_proto::handshake::{Protocol, Version};
use quinn::crypto::rustls::{HandshakeData, QuicClientConfig};

use crate::ClientConfig;
use crate::config::is_token;
use crate::error::ConfigError;

/// The minimum idle timeout. A shorter one would close connections while a busy machine pauses.
const IDLE_MIN: Duration = Duration::from_millis(1500);

/// The flow control windows: 16 MiB of unread events and replies for a connection, 4 MiB for a
/// stream.
const CONNECTION_WINDOW: u32 = 16 * 1024 * 1024;
const STREAM_WINDOW: u32 = 4 * 1024 * 1024;

/// The time for which a server holds back the acknowledgement of a request, so that the reply can
/// carry it. A lost request is sent again after this time.
const ACK_DELAY: Duration = Duration::from_millis(15);
/// The bytes that are sent before the first acknowledgement. The default of ten packets would wait
/// for the delay.
const INITIAL_WINDOW: u64 = 64 * 1024;

/// The settings with which a client connects, and proves its identity.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) quic: quinn::ClientConfig,
    pub(crate) tcp: Arc<rustls::ClientConfig>,
    /// The time without data after which a connection ends.
    pub(crate) idle: Duration,
    /// The token for the hello, if the client has no certificate.
    pub(crate) token: Option<BearerToken>,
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
    let provider = Arc::new(rustls::crypto::ring::default_provider());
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
    let tcp = Arc::new(tls);
    let idle = (config.session_timeout / 5).max(IDLE_MIN);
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
/// either. It is much shorter than the session timeout, and keep-alives are sent after a quarter of
/// it.
fn transport(idle: Duration) -> quinn::TransportConfig {
    let mut frequency = quinn::AckFrequencyConfig::default();
    frequency
        .ack_eliciting_threshold(quinn::VarInt::from_u32(10))
        .max_ack_delay(Some(ACK_DELAY));
    let mut congestion = quinn::congestion::CubicConfig::default();
    congestion.initial_window(INITIAL_WINDOW);
    let mut transport = quinn::TransportConfig::default();
    transport
        .initial_rtt(Duration::from_millis(10))
        .congestion_controller_factory(Arc::new(congestion))
        .ack_frequency_config(Some(frequency))
        .keep_alive_interval(Some(idle / 4))
        .max_idle_timeout(quinn::IdleTimeout::try_from(idle).ok())
        // For a backup.
        .max_concurrent_uni_streams(quinn::VarInt::from_u32(1))
        .max_concurrent_bidi_streams(quinn::VarInt::from_u32(0))
        .stream_receive_window(quinn::VarInt::from_u32(STREAM_WINDOW))
        .receive_window(quinn::VarInt::from_u32(CONNECTION_WINDOW))
        .send_window(u64::from(CONNECTION_WINDOW));
    transport
}
