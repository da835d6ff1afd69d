//! TLS for ZooKeeper's clients, whose certificates are not those of the cluster.

use std::sync::Arc;

use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::config::ZooKeeperTls;
use crate::tls::{CertificateError, provider, read_certificates, read_key, roots};

/// Returns the configuration of accepted connections.
pub(super) fn server(tls: &ZooKeeperTls) -> Result<rustls::ServerConfig, CertificateError> {
    let key_error = |error: rustls::Error| CertificateError::Key {
        path: tls.key.clone(),
        reason: error.to_string(),
    };
    let provider = Arc::new(provider());
    let builder = rustls::ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(key_error)?;
    let builder = match &tls.ca {
        None => builder.with_no_client_auth(),
        Some(ca) => {
            let roots = roots(ca, &read_certificates(ca)?)?;
            let clients = WebPkiClientVerifier::builder_with_provider(roots, provider);
            let clients = clients
                .build()
                .map_err(|error| CertificateError::Authority {
                    path: ca.clone(),
                    reason: error.to_string(),
                })?;
            builder.with_client_cert_verifier(clients)
        }
    };
    let key = builder
        .crypto_provider()
        .key_provider
        .load_private_key(read_key(&tls.key)?);
    let own = CertifiedKey::new(
        read_certificates(&tls.certificate)?,
        key.map_err(key_error)?,
    );
    // rustls cannot parse certificates of X.509 version 1, but ZooKeeper's clients accept them.
    if let Err(error @ rustls::Error::InconsistentKeys(_)) = own.keys_match() {
        return Err(key_error(error));
    }
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    // A resumed session presents no certificate, so an expired one would remain usable.
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(config)
}
