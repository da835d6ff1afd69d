//! The identities in the certificates of clients (rule R54).
//!
//! The content of a certificate alone determines its identity, and with that the authorities that
//! must have issued it. So the handshake and the listener cannot disagree on either.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use folkmoot_io::certificate::{JOIN_SUBJECT, OPERATOR_NAME, OWN_SCHEME};
use folkmoot_proto::access::{CLIENT, JOIN, ROOT, check_identity, is_built_in, is_join_identity};
use folkmoot_proto::handshake::{CLIENT_NAME, SERVER_NAME};
use folkmoot_proto::trust::is_within;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, SignatureScheme};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use super::{CertificateError, has_name, not_after, provider, read_certificates, roots};
use crate::config;

/// The time that a certificate of `root` may have left. Nobody can revoke it.
const ROOT_LIFETIME_MAX: Duration = Duration::from_secs(3600);

/// The identity that a certificate names.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) identity: String,
    pub(crate) expires: Option<SystemTime>,
    /// Whether an outside authority must have issued it, and not the cluster's.
    is_outside: bool,
}

/// The reason a certificate names no identity of a client. The message is for its owner.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ClaimError {
    #[error("it has both an identity and the name {CLIENT_NAME}")]
    Ambiguous,
    #[error("it belongs to a server")]
    Server,
    #[error("it needs exactly one URI, or the name {CLIENT_NAME}, as its subject alternative name")]
    NotOneUri,
    #[error("a certificate of root must expire within an hour")]
    LongLivedRoot,
    #[error("{reason}")]
    InvalidIdentity { reason: String },
    #[error("the identity {identity} is built in")]
    BuiltIn { identity: String },
}

impl Claim {
    /// Reads a certificate, without verifying it.
    pub(crate) fn read(
        certificate: &CertificateDer<'_>,
        now: SystemTime,
    ) -> Result<Self, ClaimError> {
        // This parser refuses some certificates that TLS accepts. They can still be shared ones.
        let parsed = x509_parser::parse_x509_certificate(certificate).ok();
        let parsed = parsed.as_ref().map(|(_, parsed)| parsed);
        let (uris, expires) = (parsed.map(uris).unwrap_or_default(), not_after(certificate));
        let claim = |identity: &str, is_outside| Self {
            identity: identity.to_owned(),
            expires,
            is_outside,
        };
        if has_name(certificate, CLIENT_NAME) {
            // Its issuer means to limit it, but earlier releases would give it all rights.
            if uris.iter().any(|uri| uri.starts_with(OWN_SCHEME)) {
                return Err(ClaimError::Ambiguous);
            }
            let subject = parsed.and_then(|parsed| parsed.subject().iter_common_name().next());
            let join = subject.and_then(|name| name.as_str().ok()?.strip_prefix(JOIN_SUBJECT));
            let server = join.and_then(|rest| rest.strip_prefix(' ')?.parse::<u64>().ok());
            return Ok(match server {
                Some(server) => claim(&format!("{JOIN}:{server}"), false),
                None if join == Some("") => claim(JOIN, false),
                None if parsed.is_some_and(is_operator) => claim(ROOT, false),
                None => claim(CLIENT, false),
            });
        }
        if has_name(certificate, SERVER_NAME) {
            return Err(ClaimError::Server);
        }
        let [uri] = uris[..] else {
            return Err(ClaimError::NotOneUri);
        };
        let own = uri.strip_prefix(OWN_SCHEME);
        if own == Some(ROOT) {
            return match expires.is_some_and(|end| end <= now + ROOT_LIFETIME_MAX) {
                true => Ok(claim(ROOT, false)),
                false => Err(ClaimError::LongLivedRoot),
            };
        }
        let identity = own.unwrap_or(uri);
        check_identity(identity).map_err(|error| ClaimError::InvalidIdentity {
            reason: error.to_string(),
        })?;
        match is_built_in(identity) {
            true => Err(ClaimError::BuiltIn {
                identity: identity.to_owned(),
            }),
            false => Ok(claim(identity, own.is_none())),
        }
    }

    /// Returns the time for which to verify the chain. A named certificate that has expired passes the
    /// handshake, so that the hello can refuse it in the same way as a revoked one.
    pub(super) fn time_to_verify(&self, now: UnixTime) -> UnixTime {
        let end = self.expires.filter(|_| !is_built_in(&self.identity));
        let end = end.and_then(|end| end.duration_since(SystemTime::UNIX_EPOCH).ok());
        end.map_or(now, |end| now.min(UnixTime::since_unix_epoch(end)))
    }

    /// Returns whether an authority may issue this identity. Only external authorities have a prefix.
    pub(crate) fn may_come_from(&self, prefix: Option<&str>) -> bool {
        match prefix {
            Some(prefix) => self.is_outside && is_within(&self.identity, prefix),
            None => !self.is_outside,
        }
    }
}

pub(crate) fn is_join_token(certificate: &CertificateDer<'_>) -> bool {
    Claim::read(certificate, SystemTime::now()).is_ok_and(|claim| is_join_identity(&claim.identity))
}

fn names<'a>(certificate: &'a X509Certificate<'_>) -> impl Iterator<Item = &'a GeneralName<'a>> {
    let names = certificate.subject_alternative_name().ok().flatten();
    names
        .into_iter()
        .flat_map(|names| &names.value.general_names)
}

/// A wildcard does not count: a shared certificate of an earlier release can have one.
fn is_operator(certificate: &X509Certificate<'_>) -> bool {
    names(certificate).any(|name| *name == GeneralName::DNSName(OPERATOR_NAME))
}

fn uris<'a>(certificate: &'a X509Certificate<'_>) -> Vec<&'a str> {
    let uri = |name: &'a GeneralName<'_>| match name {
        GeneralName::URI(uri) => Some(*uri),
        _ => None,
    };
    names(certificate).filter_map(uri).collect()
}

/// Requires an identity, and a chain to an authority that may issue it.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    pub(super) own: Arc<dyn ClientCertVerifier>,
    /// The outside authorities, each with its prefix.
    pub(super) outside: Vec<(String, Arc<dyn ClientCertVerifier>)>,
    /// The authorities that the handshake names to clients.
    pub(super) hints: Vec<DistinguishedName>,
}

/// Returns a verifier that requires a chain to an authority in a file.
pub(crate) fn trusting_file(file: &Path) -> Result<Arc<dyn ClientCertVerifier>, CertificateError> {
    trusting(file, &read_certificates(file)?)
}

/// Does the same for some of the file's `certificates`.
pub(super) fn trusting(
    file: &Path,
    certificates: &[CertificateDer<'static>],
) -> Result<Arc<dyn ClientCertVerifier>, CertificateError> {
    let roots = roots(file, certificates)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider().into()).build();
    verifier.map_err(|error| CertificateError::Authority {
        path: file.to_owned(),
        reason: error.to_string(),
    })
}

impl ClientVerifier {
    /// Reads the authorities, for a port with a certificate of its own.
    pub(crate) fn load(tls: &config::Tls) -> Result<Self, CertificateError> {
        let mut outside = Vec::new();
        for authority in &tls.client_authority {
            outside.push((authority.prefix.clone(), trusting_file(&authority.file)?));
        }
        Ok(Self {
            own: trusting_file(&tls.ca)?,
            outside,
            hints: Vec::new(),
        })
    }

    /// Returns the identity of a certificate that the port for clients accepts, or an empty text for
    /// one of this cluster's servers.
    pub(crate) fn name(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Option<String> {
        let now = UnixTime::now();
        let (name, verified) = match Claim::read(own, SystemTime::now()) {
            Ok(claim) => (
                claim.identity,
                self.verify_client_cert(own, intermediates, now),
            ),
            Err(ClaimError::Server) => (
                String::new(),
                self.own.verify_client_cert(own, intermediates, now),
            ),
            Err(_) => return None,
        };
        verified.is_ok().then_some(name)
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    /// A client without a certificate must have a token in its hello.
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(now.as_secs());
        let claim = Claim::read(end_entity, time)
            .map_err(|error| rustls::Error::General(error.to_string()))?;
        let now = claim.time_to_verify(now);
        if claim.may_come_from(None) {
            return self.own.verify_client_cert(end_entity, intermediates, now);
        }
        let mut result = Err(rustls::Error::General(format!(
            "no tls.client_authority of this server has a prefix for {}",
            claim.identity
        )));
        for (prefix, authority) in &self.outside {
            if result.is_err() && claim.may_come_from(Some(prefix)) {
                result = authority.verify_client_cert(end_entity, intermediates, now);
            }
        }
        result
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.own
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.own
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.own.supported_verify_schemes()
    }
}
