//! The certificates beside the server's own: those of the gateway, of HTTP and of outside authorities.
//! Their listeners load them, and report the unusable ones.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use folkmoot_io::certificate::key_hash;
use folkmoot_proto::Digest;

use crate::config::ServerConfig;
use crate::lock::lock;
use crate::private_file::PrivateFile;
use crate::problems::{ProblemKind, Problems};
use crate::tls::expiry::Expiry;
use crate::tls::{Expiries, Modified, read_certificates};

/// The file with the keys of the authorities that the gateway has shared with the other ports.
const SHARED: &str = "shared-authorities";

pub(super) struct FurtherFiles {
    /// The chains that listeners show to their clients.
    chains: Vec<PathBuf>,
    own_authority: PathBuf,
    outside: Vec<PathBuf>,
    /// The authorities of the gateway, unless it uses the cluster's file.
    gateway: Option<PathBuf>,
    shared: PathBuf,
    seen: Mutex<(Modified, Expiries)>,
}

impl FurtherFiles {
    pub(super) fn new(config: &ServerConfig, data: &Path) -> Self {
        let gateway = config.zookeeper.as_ref().and_then(|it| it.tls.as_ref());
        let http = config.http.as_ref().and_then(|it| it.tls.as_ref());
        let chains = [
            gateway.map(|tls| tls.certificate.clone()),
            http.and_then(|tls| tls.certificate.clone()),
        ];
        let (chains, own) = (chains.into_iter().flatten(), &config.tls);
        Self {
            chains: chains.filter(|file| *file != own.certificate).collect(),
            own_authority: own.ca.clone(),
            outside: own
                .client_authority
                .iter()
                .map(|it| it.file.clone())
                .collect(),
            gateway: gateway
                .and_then(|tls| tls.ca.clone())
                .filter(|file| *file != own.ca),
            shared: data.join(SHARED),
            seen: Mutex::default(),
        }
    }

    pub(super) fn expiries(&self) -> Expiries {
        lock(&self.seen).1.clone()
    }

    /// Reads the files if they have changed. This can wait for a disk.
    pub(super) fn look(&self, problems: &Problems) {
        let authorities = || self.outside.iter().chain(&self.gateway);
        let compared = self
            .gateway
            .iter()
            .flat_map(|_| [&self.own_authority, &self.shared]);
        let files = self.chains.iter().chain(authorities()).chain(compared);
        let modified: Modified = files
            .map(|file| file.metadata().and_then(|meta| meta.modified()).ok())
            .collect();
        if lock(&self.seen).0 == modified {
            return;
        }
        let mut expiries = Expiries::new();
        for file in &self.chains {
            let chain = Expiry::read_chain(&read_certificates(file).unwrap_or_default());
            expiries.extend(chain.into_iter().map(|it| (file.clone(), it)));
        }
        for file in authorities() {
            // A bundle keeps a former root beside its successor.
            let roots = read_certificates(file).unwrap_or_default();
            let last = roots.iter().filter_map(Expiry::read).max_by_key(|it| it.at);
            expiries.extend(last.map(|it| (file.clone(), it)));
        }
        *lock(&self.seen) = (modified, expiries);
        if let Some(gateway) = &self.gateway {
            self.report_removed(gateway, problems);
        }
    }

    /// Reports an authority that the other ports no longer trust. The gateway would give its
    /// certificates new identities, to which revoked names do not apply.
    fn report_removed(&self, gateway: &Path, problems: &Problems) {
        let files = self.outside.iter().chain([&self.own_authority]);
        let trusted: Option<Vec<_>> = files.map(PathBuf::as_path).map(keys).collect();
        let (Some(trusted), Some(mut shared)) = (trusted, keys(gateway)) else {
            return;
        };
        let trusted = BTreeSet::from_iter(trusted.into_iter().flatten());
        let recorded = std::fs::read(&self.shared).unwrap_or_default();
        let recorded: BTreeSet<Digest> = serde_json::from_slice(&recorded).unwrap_or_default();
        shared.retain(|key| trusted.contains(key) || recorded.contains(key));
        if shared != recorded {
            // Hashes can always be encoded.
            let json = serde_json::to_vec(&shared).unwrap_or_default();
            if let Err(error) = PrivateFile::replace(&self.shared, &json) {
                tracing::warn!("cannot write {}: {error}", self.shared.display());
            }
        }
        if shared.is_subset(&trusted) {
            problems.end(ProblemKind::Certificate, SHARED);
            return;
        }
        let message = format!(
            "the ZooKeeper port still accepts a CA that was removed from the cluster: remove it \
             from {} (zookeeper.tls.ca), or delete {} to keep it",
            gateway.display(),
            self.shared.display()
        );
        if problems.begin(ProblemKind::Certificate, SHARED, &message) {
            tracing::warn!("{message}");
        }
    }
}

fn keys(file: &Path) -> Option<BTreeSet<Digest>> {
    let certificates = read_certificates(file).ok()?;
    Some(certificates.iter().filter_map(key_hash).collect())
}
