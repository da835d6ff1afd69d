//! TLS for ZooKeeper's clients, whose certificates are not those of the cluster.

use std::sync::{Arc, Mutex};

use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::config::ZooKeeperTls;
use crate::lock::lock;
use crate::problems::{ProblemKind, Problems};
use crate::tls::{
    CertificateError, LOOK_EVERY, Modified, provider, read_certificates, read_key, roots,
};
use crate::transport::tcp::Settings;

/// The certificates for new connections.
#[derive(Clone)]
pub(super) struct Certificates {
    files: ZooKeeperTls,
    /// The times of the files before they were first read.
    modified: Modified,
    settings: Settings,
}

impl Certificates {
    pub(super) fn load(files: &ZooKeeperTls) -> Result<Self, CertificateError> {
        Ok(Self {
            files: files.clone(),
            modified: modified(files),
            settings: Arc::new(Mutex::new(Arc::new(server(files)?))),
        })
    }

    pub(super) fn settings(&self) -> Arc<rustls::ServerConfig> {
        lock(&self.settings).clone()
    }

    /// Reads the files again whenever they have changed.
    pub(super) async fn renew(self, problems: Problems) {
        let mut seen = self.modified;
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let (files, known) = (self.files.clone(), seen.clone());
            // The files can be on a disk that does not answer.
            let look = tokio::task::spawn_blocking(move || {
                let modified = modified(&files);
                (modified != known).then(|| (modified, server(&files)))
            });
            let Ok(Some((modified, read))) = look.await else {
                continue;
            };
            seen = modified;
            match read {
                Ok(config) => {
                    *lock(&self.settings) = Arc::new(config);
                    tracing::info!(
                        "new connections of ZooKeeper's clients use the new certificates"
                    );
                    problems.end(ProblemKind::Certificate, "zookeeper");
                }
                Err(error) => {
                    let message = format!("the former certificates remain in use: {error}");
                    tracing::warn!("{message}");
                    problems.begin(ProblemKind::Certificate, "zookeeper", message);
                }
            }
        }
    }
}

fn modified(tls: &ZooKeeperTls) -> Modified {
    let files = [&tls.certificate, &tls.key].into_iter().chain(&tls.ca);
    let times = files.map(|file| file.metadata().and_then(|meta| meta.modified()).ok());
    times.collect()
}

/// Returns the configuration of accepted connections.
fn server(tls: &ZooKeeperTls) -> Result<rustls::ServerConfig, CertificateError> {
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
