//! The authorities that a port trusts, one by one, so that a chain can be traced to its issuer.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use folkmoot_io::certificate::key_hash;
use folkmoot_proto::Digest;
use folkmoot_proto::trust::TrustedAuthority;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;

use super::clients::{Claim, trusting};
use super::{CertificateError, read_certificates};

/// A port at which a server asks for certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Port {
    Peer,
    /// QUIC, its fallback to TCP, and HTTP, which all have the authorities of `[tls]`.
    Client,
    ZooKeeper,
}

impl Port {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Peer => "peer",
            Self::Client => "client",
            Self::ZooKeeper => "zookeeper",
        }
    }
}

/// The authorities of a port. There are none if the port asks for no certificate.
#[derive(Clone, Debug, Default)]
pub(crate) struct Authorities(Vec<(TrustedAuthority, Arc<dyn ClientCertVerifier>)>);

impl PartialEq for Authorities {
    fn eq(&self, other: &Self) -> bool {
        self.names().eq(other.names())
    }
}

impl Authorities {
    /// Reads the authorities of the ZooKeeper port, if it has a file with any.
    pub(crate) fn read(file: Option<&Path>) -> Result<Self, CertificateError> {
        let mut authorities = Self::default();
        if let Some(file) = file {
            authorities.add(file, &read_certificates(file)?, None)?;
        }
        Ok(authorities)
    }

    /// Adds the `certificates` of a file. External authorities have a `prefix`.
    pub(crate) fn add(
        &mut self,
        file: &Path,
        certificates: &[CertificateDer<'static>],
        prefix: Option<&str>,
    ) -> Result<(), CertificateError> {
        for certificate in certificates {
            // TLS accepts a root of X.509 version 1, whose key `key_hash` cannot find.
            let key = key_hash(certificate).unwrap_or_else(|| Digest::sha256(certificate));
            let name = TrustedAuthority::new(key, prefix.map(str::to_owned));
            let verifier = trusting(file, std::slice::from_ref(certificate))?;
            self.0.push((name, verifier));
        }
        Ok(())
    }

    /// Returns the authorities of the cluster itself, which alone can issue the certificate of a server.
    pub(crate) fn without_external(&self) -> Self {
        let own = self.0.iter().filter(|(name, _)| name.prefix.is_none());
        Self(own.cloned().collect())
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &TrustedAuthority> {
        self.0.iter().map(|(name, _)| name)
    }

    pub(crate) fn asks_for_certificate(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns the key of the authority by which the port would have accepted a client's chain `at` a time.
    pub(crate) fn issuer(
        &self,
        port: Port,
        chain: &[CertificateDer<'_>],
        at: SystemTime,
    ) -> Option<Digest> {
        let (own, intermediates) = chain.split_first()?;
        // ZooKeeper's clients need no identity of Folkmoot in their certificates.
        let claim = match port {
            Port::Client => Some(Claim::read(own, at).ok()?),
            Port::Peer | Port::ZooKeeper => None,
        };
        let since_epoch = at.duration_since(SystemTime::UNIX_EPOCH);
        let at = UnixTime::since_unix_epoch(since_epoch.unwrap_or(Duration::ZERO));
        let at = claim.as_ref().map_or(at, |it| it.time_to_verify(at));
        let issuer = self.0.iter().find(|(name, verifier)| {
            let prefix = name.prefix.as_deref();
            let may_issue = claim.as_ref().is_none_or(|it| it.may_come_from(prefix));
            may_issue && verifier.verify_client_cert(own, intermediates, at).is_ok()
        });
        issuer.map(|(name, _)| name.key)
    }
}
