//! Authentication with certificates, whose names contain the role of their owner.
//!
//! A server's certificate has the names `server.folkmoot.internal` and
//! `server-<ID>.folkmoot.internal`, and comes from the cluster's authority. A client's certificate
//! has an identity instead, and can come from an outside authority. So neither is accepted in place
//! of the other, and certificates of another cluster are rejected. The first release's certificates
//! have `member` in place of `server`, which is accepted too.

pub(crate) mod authorities;
pub(crate) mod clients;
pub(crate) mod expiry;
pub(crate) mod foreign;
pub(crate) mod http;
pub(crate) mod revoked;

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use folkmoot_io::pem::{self, PemError};
pub(crate) use folkmoot_io::verifier::provider;
use folkmoot_io::verifier::{ServerVerifier, native_provider};
use folkmoot_proto::handshake::{Protocol, SERVER_NAME, Version, server_name};
use folkmoot_proto::renamed::former_server_name;
use folkmoot_proto::{Digest, ServerId};
use ring::hmac;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_name;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};

use self::authorities::Authorities;
use self::clients::ClientVerifier;
use self::expiry::Expiry;
use crate::config;
pub use crate::error::CertificateError;
use crate::private_file::sync_parent;

/// The time between two looks at the files of certificates.
pub(crate) const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The server's certificate and key and the cluster's authority, all verified.
#[derive(Debug)]
pub struct Identity {
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    /// The outside authorities of clients, each with its prefix.
    outside: Vec<(String, Arc<RootCertStore>)>,
    /// Both kinds of authorities, one by one.
    pub(crate) trusted: Authorities,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    key_path: PathBuf,
    /// Those of this server's certificates and of the authority which has issued them.
    pub(crate) expiries: Expiries,
    /// The newest version of the protocols to offer.
    pub(crate) protocol: Version,
    /// The times at which the files had changed before they were read.
    pub(crate) modified: Modified,
}

/// The times of the last changes of the authorities' certificates, this server's, and its key.
pub(crate) type Modified = Vec<Option<SystemTime>>;

/// The ends of certificates, each with its file.
pub(crate) type Expiries = Vec<(PathBuf, Expiry)>;

pub(crate) fn modified(tls: &config::Tls) -> Modified {
    let time = |file: &PathBuf| file.metadata().and_then(|meta| meta.modified()).ok();
    let outside = tls.client_authority.iter().map(|outside| &outside.file);
    let own = [&tls.ca, &tls.certificate, &tls.key];
    own.into_iter().chain(outside).map(time).collect()
}

/// Replaces the certificate and the key, if they belong to this server. New connections use them as
/// soon as the server looks at the files again. Returns the hash of the key.
pub(crate) fn replace(
    tls: &config::Tls,
    (server, protocol): (ServerId, Version),
    [certificate, key]: [&[u8]; 2],
    is_revoked: impl Fn(Digest) -> bool,
) -> Result<Option<Digest>, CertificateError> {
    let new = config::Tls {
        ca: tls.ca.clone(),
        certificate: new_name(&tls.certificate),
        key: new_name(&tls.key),
        client_authority: Vec::new(),
    };
    let write = |path: &PathBuf, content: &[u8]| {
        let mut options = OpenOptions::new();
        let options = options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(path)?;
        file.write_all(content)?;
        file.sync_all()?;
        sync_parent(path)
    };
    // The key first: a certificate without one counts as a replacement that must be completed.
    let written = match new.certificate == new.key {
        true => write(&new.key, &[certificate, key].concat()),
        false => write(&new.key, key).and_then(|()| write(&new.certificate, certificate)),
    };
    written.map_err(|error| CertificateError::Unwritable {
        path: new.certificate.clone(),
        reason: error.to_string(),
    })?;
    let loaded = Identity::load(&new, server, protocol);
    let checked = loaded.and_then(|identity| identity.unrevoked_key(is_revoked));
    if checked.is_err() {
        // The certificate first: without its key, it would complete another replacement.
        let _ = fs::remove_file(&new.certificate);
        let _ = fs::remove_file(&new.key);
        return checked;
    }
    rename(&new.key, &tls.key)?;
    finish_replacing(tls).and(checked)
}

/// Completes a replacement of which only the key is in place, because the server was killed.
pub(crate) fn finish_replacing(tls: &config::Tls) -> Result<(), CertificateError> {
    let new = new_name(&tls.certificate);
    if !new.exists() || new_name(&tls.key).exists() {
        return Ok(());
    }
    rename(&new, &tls.certificate)
}

/// Renames a file durably. After a power failure, a new certificate must not be beside the former
/// key.
fn rename(from: &Path, to: &Path) -> Result<(), CertificateError> {
    let renamed = fs::rename(from, to).and_then(|()| sync_parent(to));
    renamed.map_err(|error| CertificateError::Unwritable {
        path: to.to_owned(),
        reason: error.to_string(),
    })
}

fn new_name(file: &Path) -> PathBuf {
    file.with_added_extension("new")
}

impl Identity {
    /// Reads the files, and checks that the other servers will accept them.
    pub(crate) fn load(
        tls: &config::Tls,
        server: ServerId,
        protocol: Version,
    ) -> Result<Self, CertificateError> {
        let identity = Self::load_any(tls, protocol)?;
        let name = server_name(server);
        match identity
            .chain
            .first()
            .is_some_and(|own| has_name(own, &name))
        {
            true => Ok(identity),
            false => Err(CertificateError::NotThisServer {
                path: tls.certificate.clone(),
                server,
                name,
            }),
        }
    }

    /// The same for the certificate of any server.
    pub(crate) fn load_any(tls: &config::Tls, protocol: Version) -> Result<Self, CertificateError> {
        let modified = modified(tls);
        let provider = Arc::new(provider());
        let (authorities, chain) = (
            read_certificates(&tls.ca)?,
            read_certificates(&tls.certificate)?,
        );
        let mut trusted = Authorities::default();
        trusted.add(&tls.ca, &authorities, None)?;
        let read_outside = |config::ClientAuthority { file, prefix }: &config::ClientAuthority| {
            let certificates = read_certificates(file)?;
            if certificates.iter().any(|one| authorities.contains(one)) {
                return Err(CertificateError::NotOutside { path: file.clone() });
            }
            trusted.add(file, &certificates, Some(prefix))?;
            Ok((prefix.clone(), roots(file, &certificates)?))
        };
        let outside = tls.client_authority.iter().map(read_outside);
        let outside = outside.collect::<Result<_, _>>()?;
        let identity = Self {
            outside,
            trusted,
            expiries: expiries(tls, &authorities, &chain, &provider),
            provider,
            roots: roots(&tls.ca, &authorities)?,
            chain,
            key: read_key(&tls.key)?,
            key_path: tls.key.clone(),
            protocol,
            modified,
        };
        identity.check(tls)?;
        Ok(identity)
    }

    /// Returns the hash of the key, or an error if any key of the chain is revoked.
    pub(crate) fn unrevoked_key(
        &self,
        is_revoked: impl Fn(Digest) -> bool,
    ) -> Result<Option<Digest>, CertificateError> {
        match keys_of(&self.chain)
            .into_iter()
            .find(|key| is_revoked(*key))
        {
            Some(key) => Err(CertificateError::Revoked { key }),
            None => Ok(owners_key(&self.chain)),
        }
    }

    /// Returns the hashes of the keys of the authorities in the chain.
    pub(crate) fn issuers(&self) -> Vec<Digest> {
        keys_of(self.chain.get(1..).unwrap_or_default())
    }

    fn check(&self, tls: &config::Tls) -> Result<(), CertificateError> {
        let not_trusted = |reason: String| CertificateError::NotTrusted {
            path: tls.certificate.clone(),
            reason,
        };
        let Some((own, intermediates)) = self.chain.split_first() else {
            return Err(not_trusted("the file is empty".to_owned()));
        };
        self.peer_verifier()
            .and_then(|verifier| verifier.verify_client_cert(own, intermediates, UnixTime::now()))
            .map_err(|error| not_trusted(error.to_string()))?;
        // A server is on both sides of connections, and its certificate can be limited to one.
        ServerVerifier::new(self.roots.clone(), self.provider.clone())
            .and_then(|verifier| verifier.check(&self.chain, UnixTime::now()))
            .map_err(|error| not_trusted(error.to_string()))?;
        self.peer_client().map(drop)
    }

    /// Returns the configuration of the endpoint for clients.
    pub(crate) fn client_server(&self) -> Result<rustls::ServerConfig, CertificateError> {
        self.server(self.client_verifier()?, Protocol::Client)
    }

    fn client_verifier(&self) -> Result<ClientVerifier, CertificateError> {
        let trusting = |roots| self.trusting(roots).map_err(|error| self.key_error(&error));
        let mut verifier = ClientVerifier {
            own: trusting(&self.roots)?,
            outside: Vec::new(),
            hints: Vec::new(),
        };
        for (prefix, roots) in &self.outside {
            verifier.outside.push((prefix.clone(), trusting(roots)?));
        }
        Ok(verifier)
    }

    /// Returns the configuration of the endpoint for other servers.
    pub(crate) fn peer_server(&self) -> Result<rustls::ServerConfig, CertificateError> {
        let verifier = self.peer_verifier();
        self.server(
            verifier.map_err(|error| self.key_error(&error))?,
            Protocol::Peer,
        )
    }

    /// Returns the configuration for connections to other servers.
    pub(crate) fn peer_client(&self) -> Result<rustls::ClientConfig, CertificateError> {
        let verifier = ServerVerifier::new(self.roots.clone(), self.provider.clone())
            .map_err(|error| self.key_error(&error))?;
        let mut config = rustls::ClientConfig::builder_with_provider(native_provider().into())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| self.key_error(&error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key())
            .map_err(|error| self.key_error(&error))?;
        config.alpn_protocols = Protocol::Peer.names(self.protocol);
        Ok(config)
    }

    /// Returns a secret for a purpose. It is the same at each start, and does not reveal the
    /// private key.
    pub(crate) fn secret(&self, purpose: &str) -> [u8; 32] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.key.secret_der());
        let mut secret = [0; 32];
        for (byte, signed) in secret
            .iter_mut()
            .zip(hmac::sign(&key, purpose.as_bytes()).as_ref())
        {
            *byte = *signed;
        }
        secret
    }

    fn server(
        &self,
        verifier: impl ClientCertVerifier + 'static,
        protocol: Protocol,
    ) -> Result<rustls::ServerConfig, CertificateError> {
        let mut config = rustls::ServerConfig::builder_with_provider(native_provider().into())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| self.key_error(&error))?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_single_cert(self.chain.clone(), self.key.clone_key())
            .map_err(|error| self.key_error(&error))?;
        config.alpn_protocols = protocol.names(self.protocol);
        // An attacker who recorded early data could replay it.
        config.max_early_data_size = 0;
        // A resumed session presents no certificate, so an expired one would remain usable.
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    fn peer_verifier(&self) -> Result<PeerVerifier, rustls::Error> {
        let inner = self.trusting(&self.roots)?;
        Ok(PeerVerifier { inner })
    }

    fn trusting(
        &self,
        roots: &Arc<RootCertStore>,
    ) -> Result<Arc<dyn ClientCertVerifier>, rustls::Error> {
        WebPkiClientVerifier::builder_with_provider(roots.clone(), self.provider.clone())
            .build()
            .map_err(|error| rustls::Error::General(error.to_string()))
    }

    fn key_error(&self, error: &rustls::Error) -> CertificateError {
        CertificateError::Key {
            path: self.key_path.clone(),
            reason: error.to_string(),
        }
    }
}

/// Returns the hashes of all keys of a chain, in its order. It is empty if one cannot be read.
pub(crate) fn keys_of(chain: &[CertificateDer<'_>]) -> Vec<Digest> {
    let keys = chain.iter().map(folkmoot_io::certificate::key_hash);
    keys.collect::<Option<Vec<_>>>().unwrap_or_default()
}

/// Returns the hash of the key in the first certificate of a chain.
pub(crate) fn owners_key(chain: &[CertificateDer<'_>]) -> Option<Digest> {
    folkmoot_io::certificate::key_hash(chain.first()?)
}

/// Returns whether the certificate is valid for `name`, or for the first release's form of it.
pub(crate) fn has_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    check_name(certificate, name).is_ok()
}

fn check_name(certificate: &CertificateDer<'_>, name: &str) -> Result<(), rustls::Error> {
    let parsed = ParsedCertificate::try_from(certificate)?;
    let check = |name: &str| match ServerName::try_from(name) {
        Ok(name) => verify_server_name(&parsed, &name),
        Err(error) => Err(rustls::Error::General(error.to_string())),
    };
    check(name).or_else(|error| match former_server_name(name) {
        Some(former) if check(&former).is_ok() => Ok(()),
        _ => Err(error),
    })
}

pub(crate) fn not_after(certificate: &CertificateDer<'_>) -> Option<SystemTime> {
    Expiry::read(certificate).map(|expiry| expiry.at)
}

fn expiries(
    tls: &config::Tls,
    authorities: &[CertificateDer<'static>],
    chain: &[CertificateDer<'static>],
    provider: &Arc<CryptoProvider>,
) -> Expiries {
    // Names do not suffice, because all authorities of `folkmoot init` have the same one.
    let has_issued = |authority: &&CertificateDer<'static>| {
        let alone = roots(&tls.ca, std::slice::from_ref(authority)).ok();
        let verifier = alone.and_then(|roots| ServerVerifier::new(roots, provider.clone()).ok());
        verifier.is_some_and(|verifier| verifier.check(chain, UnixTime::now()).is_ok())
    };
    let own = Expiry::read_chain(chain);
    let issuers = authorities.iter().filter(has_issued);
    let authority = issuers.filter_map(Expiry::read).max_by_key(|it| it.at);
    let authority = authority
        .zip(own.first())
        .map(|(it, own)| (tls.ca.clone(), it.above(*own)));
    let own = own.into_iter().map(|it| (tls.certificate.clone(), it));
    own.chain(authority).collect()
}

pub(crate) fn roots(
    path: &Path,
    authorities: &[CertificateDer<'static>],
) -> Result<Arc<RootCertStore>, CertificateError> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots
            .add(authority.clone())
            .map_err(|error| CertificateError::Authority {
                path: path.to_owned(),
                reason: error.to_string(),
            })?;
    }
    Ok(Arc::new(roots))
}

pub(crate) fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, CertificateError> {
    read(path, "a private key", pem::key)
}

pub(crate) fn read_certificates(
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    read(path, "a certificate", pem::certificates)
}

fn read<T>(
    path: &Path,
    what: &'static str,
    parse: fn(&[u8]) -> Result<T, PemError>,
) -> Result<T, CertificateError> {
    let unreadable = |reason: String| CertificateError::Unreadable {
        what,
        path: path.to_owned(),
        reason,
    };
    let file = folkmoot_io::input::read(path).map_err(|error| unreadable(error.to_string()))?;
    parse(&file).map_err(|error| unreadable(error.to_string()))
}

/// Requires a chain to the cluster's authority, and the name of a server.
#[derive(Debug)]
struct PeerVerifier {
    inner: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for PeerVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self
            .inner
            .verify_client_cert(end_entity, intermediates, now)?;
        check_name(end_entity, SERVER_NAME)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests;
