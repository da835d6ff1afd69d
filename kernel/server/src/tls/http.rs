//! TLS for HTTP. Clients prove the same identities as over QUIC, and the server can have another
//! certificate, which browsers trust.

use std::sync::Arc;

use folkmoot_proto::ServerId;
use folkmoot_proto::handshake::Version;
use rustls::server::NoServerSessionStorage;

use super::foreign::ForeignTls;
use super::{CertificateError, Identity, Modified, read_certificates, read_key};
use crate::config::{self, HttpTls, ServerConfig};

/// The files for the TLS of HTTP.
#[derive(Clone, Debug)]
pub struct HttpCertificates {
    cluster: config::Tls,
    /// The same with the certificate and the key that clients of HTTP see.
    shown: config::Tls,
    server: ServerId,
}

impl HttpCertificates {
    #[must_use]
    pub fn new(config: &ServerConfig, section: &HttpTls) -> Self {
        let mut shown = config.tls.clone();
        if let (Some(certificate), Some(key)) = (&section.certificate, &section.key) {
            (shown.certificate, shown.key) = (certificate.clone(), key.clone());
        }
        Self {
            cluster: config.tls.clone(),
            shown,
            server: config.id,
        }
    }

    /// Returns a value that changes with the files.
    #[must_use]
    pub fn modified(&self) -> Modified {
        super::modified(&self.shown)
    }

    /// Reads the files, and returns the configuration of accepted connections.
    ///
    /// # Errors
    ///
    /// A file is unusable, or the key does not belong to the certificate.
    pub fn load(&self) -> Result<ForeignTls, CertificateError> {
        let identity = Identity::load(&self.cluster, self.server, Version::NEWEST)?;
        let mut clients = identity.client_verifier()?;
        // Without hints, a browser offers any of its certificates, and the handshake fails.
        let outside = identity.outside.iter().map(|(_, roots)| roots);
        let authorities = outside.chain([&identity.roots]);
        clients.hints = authorities.flat_map(|roots| roots.subjects()).collect();
        let key_error = |error: rustls::Error| CertificateError::Key {
            path: self.shown.key.clone(),
            reason: error.to_string(),
        };
        let chain = read_certificates(&self.shown.certificate)?;
        let key = read_key(&self.shown.key)?;
        let clients = Arc::new(clients);
        let tls = ForeignTls::new(|provider| {
            let mut config = rustls::ServerConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()?
                .with_client_cert_verifier(clients.clone())
                .with_single_cert(chain.clone(), key.clone_key())?;
            config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
            // A resumed session skips the verifier, so a removed authority would remain usable.
            config.send_tls13_tickets = 0;
            config.session_storage = Arc::new(NoServerSessionStorage {});
            Ok(config)
        });
        tls.map_err(key_error)
    }
}
