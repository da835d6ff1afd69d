//! The TLS and QUIC settings of a client.

use std::sync::Arc;
use std::time::Duration;

use folkmoot_proto::handshake::{Protocol, Version};
use quinn::crypto::rustls::{HandshakeData, QuicClientConfig};
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::ClientConfig;
use crate::error::ConfigError;
use crate::verifier::ServerVerifier;

/// The minimum idle timeout. A shorter one would close connections while a busy machine pauses.
const IDLE_MIN: Duration = Duration::from_millis(1500);

/// The flow control windows: 16 MiB of unread events and replies for a connection, 4 MiB for a
/// stream.
const CONNECTION_WINDOW: u32 = 16 * 1024 * 1024;
const STREAM_WINDOW: u32 = 4 * 1024 * 1024;

/// Returns the QUIC configuration for all connections of a client.
pub(crate) fn client_config(config: &ClientConfig) -> Result<quinn::ClientConfig, ConfigError> {
    let refuse = |what| {
        move |error: String| ConfigError::Tls {
            what,
            reason: error,
        }
    };
    let mut roots = rustls::RootCertStore::empty();
    for certificate in certificates(&config.ca).map_err(refuse("CA"))? {
        roots
            .add(certificate)
            .map_err(|error| refuse("CA")(error.to_string()))?;
    }
    let chain = certificates(&config.certificate).map_err(refuse("certificate"))?;
    let key = PrivateKeyDer::from_pem_slice(&config.key)
        .map_err(|error| refuse("key")(error.to_string()))?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone())
        .build()
        .map_err(|error| refuse("CA")(error.to_string()))?;
    let mut tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| refuse("CA")(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier(verifier)))
        .with_client_auth_cert(chain, key)
        .map_err(|error| refuse("certificate")(error.to_string()))?;
    tls.alpn_protocols = Protocol::Client.names(Version::NEWEST);
    let crypto =
        QuicClientConfig::try_from(tls).map_err(|error| refuse("CA")(error.to_string()))?;
    let mut quic = quinn::ClientConfig::new(Arc::new(crypto));
    quic.transport_config(Arc::new(transport(config.session_timeout)));
    Ok(quic)
}

/// Returns the protocol version that the handshake has selected, or `None` if client and server
/// have no common version.
pub(crate) fn version(connection: &quinn::Connection) -> Option<Version> {
    let data = connection.handshake_data()?.downcast::<HandshakeData>();
    Protocol::Client.selected(data.ok()?.protocol.as_deref()?)
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match parsed {
        Ok(list) if list.is_empty() => Err("it contains no certificate".to_owned()),
        Ok(list) => Ok(list),
        Err(error) => Err(error.to_string()),
    }
}

/// Returns the transport settings. Only the idle timeout detects a server that was killed. It is
/// therefore much shorter than the session timeout, and keep-alives are sent after a quarter of it.
fn transport(session_timeout: Duration) -> quinn::TransportConfig {
    let idle = (session_timeout / 5).max(IDLE_MIN);
    let mut frequency = quinn::AckFrequencyConfig::default();
    // Measured with many clients: 8–11 % more requests than with the defaults.
    frequency
        .ack_eliciting_threshold(quinn::VarInt::from_u32(10))
        .max_ack_delay(Some(Duration::from_millis(5)));
    let mut transport = quinn::TransportConfig::default();
    transport
        .initial_mtu(1452)
        .initial_rtt(Duration::from_millis(10))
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
