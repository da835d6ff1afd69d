//! TLS for ZooKeeper's clients, whose certificates need not be those of the cluster.

use std::sync::{Arc, Mutex};

use folkmoot_io::certificate::key_hash;
use folkmoot_zookeeper::Certificate;
use rustls::pki_types::CertificateDer;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::subject::distinguished_name;
use crate::config::{Tls, ZooKeeperTls};
use crate::lock::lock;
use crate::problems::{ProblemKind, Problems};
use crate::services::trust::Trust;
use crate::tls::authorities::Authorities;
use crate::tls::clients::{ClientVerifier, trusting_file};
use crate::tls::foreign::ForeignTls;
use crate::tls::{CertificateError, LOOK_EVERY, Modified, provider, read_certificates, read_key};

/// The content of the files.
pub(super) struct Settings {
    pub(super) server: ForeignTls,
    /// The authorities of this port.
    authorities: Vec<CertificateDer<'static>>,
    /// The same, one by one.
    trusted: Authorities,
    /// The verifier of the cluster's other ports.
    cluster: ClientVerifier,
}

impl Settings {
    fn load((own, cluster): &(ZooKeeperTls, Tls)) -> Result<Self, CertificateError> {
        let authorities = own.ca.as_deref().map(read_certificates).transpose()?;
        let mut trusted = Authorities::default();
        if let Some((file, certificates)) = own.ca.as_deref().zip(authorities.as_deref()) {
            trusted.add(file, certificates, None)?;
        }
        Ok(Self {
            server: server(own)?,
            authorities: authorities.unwrap_or_default(),
            trusted,
            cluster: ClientVerifier::load(cluster)?,
        })
    }

    /// Describes a chain that the handshake has verified.
    pub(super) fn certificate(&self, chain: &[CertificateDer<'static>]) -> Option<Certificate> {
        let (own, sent) = chain.split_first()?;
        // This port can trust an intermediate authority. Omitting it must not give a second identity.
        let intermediates = [&self.authorities[..], sent].concat();
        Some(Certificate {
            subject: distinguished_name(own)?,
            key: key_hash(own)?,
            name: self.cluster.name(own, &intermediates),
        })
    }
}

/// The certificates for new connections.
#[derive(Clone)]
pub(super) struct Certificates {
    files: (ZooKeeperTls, Tls),
    /// The times of the files before they were first read.
    modified: Modified,
    settings: Arc<Mutex<Arc<Settings>>>,
}

impl Certificates {
    pub(super) fn load(own: &ZooKeeperTls, cluster: &Tls) -> Result<Self, CertificateError> {
        let files = &(own.clone(), cluster.clone());
        Ok(Self {
            files: files.clone(),
            modified: modified(files),
            settings: Arc::new(Mutex::new(Arc::new(Settings::load(files)?))),
        })
    }

    pub(super) fn settings(&self) -> Arc<Settings> {
        lock(&self.settings).clone()
    }

    /// Reads the files again whenever they have changed.
    pub(super) async fn renew(self, problems: Problems, trust: Trust) {
        trust.set_gateway(&self.settings().trusted);
        let mut seen = self.modified;
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let (files, known) = (self.files.clone(), seen.clone());
            // The files can be on a disk that does not answer.
            let look = tokio::task::spawn_blocking(move || {
                let modified = modified(&files);
                (modified != known).then(|| (modified, Settings::load(&files)))
            });
            let Ok(Some((modified, read))) = look.await else {
                continue;
            };
            seen = modified;
            match read {
                Ok(config) => {
                    trust.set_gateway(&config.trusted);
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

fn modified((tls, cluster): &(ZooKeeperTls, Tls)) -> Modified {
    let files = [&tls.certificate, &tls.key, &cluster.ca]
        .into_iter()
        .chain(&tls.ca);
    let files = files.chain(cluster.client_authority.iter().map(|outside| &outside.file));
    let times = files.map(|file| file.metadata().and_then(|meta| meta.modified()).ok());
    times.collect()
}

/// Returns the configuration of accepted connections.
fn server(tls: &ZooKeeperTls) -> Result<ForeignTls, CertificateError> {
    let key_error = |error: rustls::Error| CertificateError::Key {
        path: tls.key.clone(),
        reason: error.to_string(),
    };
    let clients = match &tls.ca {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(ca) => trusting_file(ca)?,
    };
    let key = provider()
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
    let own = Arc::new(SingleCertAndKey::from(own));
    let settings = ForeignTls::new(|provider| {
        let mut config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(clients.clone())
            .with_cert_resolver(own.clone());
        // A resumed session presents no certificate, so an expired one would remain usable.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(config)
    });
    settings.map_err(key_error)
}
