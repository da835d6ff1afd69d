//! The certificates of a cluster, all issued by its own certificate authority.
//!
//! A server's certificate contains the name `server.folkmoot.internal` and the server's own name, a
//! client's contains an identity or `client.folkmoot.internal`. Each side verifies the role of the
//! other, so that a client's certificate is not accepted on the ports for servers.

mod delegation;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use folkmoot_io::certificate::{JOIN_SUBJECT, OWN_SCHEME};
use folkmoot_io::{pem, text};
use folkmoot_proto::ServerId;
use folkmoot_proto::access::ROOT;
use folkmoot_proto::handshake::{CLIENT_NAME, SERVER_NAME, server_name};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType, SignatureAlgorithm, date_time_ymd,
};
use rustls::crypto::ring::sign;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, SignatureScheme};
use x509_parser::asn1_rs::{Any, BitString, FromDer as _, Sequence, ToDer as _};
use x509_parser::certificate::X509Certificate;
use x509_parser::time::ASN1Time;

use crate::Failure;
use crate::files::{self, PRIVATE, PUBLIC};
use crate::issued::Register;

/// The length of a common name (RFC 5280, appendix A.1).
const COMMON_NAME_MAX: usize = 64;
/// The time before its issue at which a client's certificate begins, if it has an expiry. Servers derive
/// its lifetime from that, and their clocks can be set in a wrong time zone.
const BACKDATED: Duration = Duration::from_secs(14 * 3600);

/// Returns the time since 1970.
pub(crate) fn since_epoch() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// A certificate and its key, in PEM.
pub(crate) struct Credentials {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl Credentials {
    pub(crate) fn write(&self, certificate: &Path, key: &Path) -> Result<(), Failure> {
        files::write(key, &self.key, PRIVATE)?;
        files::write(certificate, &self.certificate, PUBLIC)
    }
}

/// The certificate authority of a cluster: one of `folkmoot init`, or the operator's own.
pub(crate) struct Authority {
    /// The files `ca.pem`, with nothing but its certificates, and `ca.key`.
    pub(crate) credentials: Credentials,
    /// All certificates of `ca.pem`.
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    /// The one that belongs to the key.
    own: CertificateDer<'static>,
    /// Its subject, in DER.
    name: Vec<u8>,
    is_intermediate: bool,
    issuer: Issuer<'static, Key>,
    pub(crate) register: Register,
}

/// Returns a new key of the type P-256. With P-384, which rcgen would choose, a handshake costs several times as much.
pub(crate) fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

impl Authority {
    pub(crate) fn generate() -> Result<Self, Failure> {
        let mut params = params("Folkmoot cluster authority", Vec::new())?;
        // Each join token has an intermediate authority.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = new_key().map_err(not_created)?;
        let certificate = params.self_signed(&key).map_err(not_created)?;
        Self::new(vec![certificate.into()], key.serialize_pem()).map_err(not_created)
    }

    /// Loads the authority from a directory with `ca.pem` and `ca.key`.
    pub(crate) fn load(directory: &Path) -> Result<Self, Failure> {
        let (certificates, _) = read(&directory.join("ca.pem"), pem::certificates)?;
        let (_, key) = read(&directory.join("ca.key"), pem::key)?;
        let mut authority = Self::new(certificates, key).map_err(|reason| {
            let directory = directory.display();
            Failure::configuration(format!("cannot use the authority in {directory}: {reason}"))
        })?;
        authority.register.directories.push(directory.to_owned());
        Ok(authority)
    }

    fn new(certificates: Vec<CertificateDer<'static>>, key: String) -> Result<Self, String> {
        let secret = pem::key(key.as_bytes()).map_err(|error| error.to_string())?;
        let (own, parsed, signer) = certificates
            .iter()
            .filter_map(|der| {
                let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
                let signer = Key::matching(&secret, &parsed)?;
                Some((der.clone(), parsed, signer))
            })
            // A certificate can be renewed with the same key.
            .max_by_key(|(_, parsed, _)| parsed.validity().not_after)
            .ok_or("ca.key does not belong to any certificate in ca.pem")?;
        check_can_issue(&parsed)?;
        let issuer = Issuer::from_ca_cert_der(&own, signer)
            .map_err(|error| format!("its name is not supported ({error}): {OWN_TOOLS}"))?;
        let name = parsed.subject().as_raw().to_vec();
        let is_intermediate = parsed.subject() != parsed.issuer();
        let certificate = certificates.iter().map(to_pem).collect();
        Ok(Self {
            credentials: Credentials { certificate, key },
            certificates,
            own,
            name,
            is_intermediate,
            issuer,
            register: Register::default(),
        })
    }

    /// Issues a server's certificate, for both sides of a connection.
    pub(crate) fn server(&self, server: ServerId) -> Result<Credentials, Failure> {
        let usages = [
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let names = vec![SERVER_NAME.to_owned(), server_name(server)];
        self.issue(params(&format!("server {server}"), names)?, &usages)
    }

    /// Issues the certificate that all clients can share.
    pub(crate) fn client(&self) -> Result<Credentials, Failure> {
        self.client_until(None, None)
    }

    /// Issues a client's certificate, for an identity or else the shared one. `expires` is the time
    /// since 1970.
    pub(crate) fn client_until(
        &self,
        identity: Option<&str>,
        expires: Option<Duration>,
    ) -> Result<Credentials, Failure> {
        let mut params = match identity {
            None => params("client", vec![CLIENT_NAME.to_owned()])?,
            // With the name of the shared certificate, earlier releases would give it all rights.
            Some(identity) => {
                let name = identity.get(..COMMON_NAME_MAX).unwrap_or(identity);
                let mut params = params(name, Vec::new())?;
                let uri = format!("{OWN_SCHEME}{identity}").try_into();
                params.subject_alt_names = vec![SanType::URI(uri.map_err(not_created)?)];
                params
            }
        };
        // Root needs no warning of its expiry, and must reach servers whose clocks are far behind.
        if let Some(expires) = expires.filter(|_| identity != Some(ROOT)) {
            let begins = since_epoch().min(expires).saturating_sub(BACKDATED);
            params.not_before = date_time_ymd(1970, 1, 1) + Duration::from_secs(begins.as_secs());
        }
        self.issue_client_with_notes(params, expires)
    }

    /// Issues the client certificate of a join token. `expires` is the time since 1970.
    pub(crate) fn join(&self, server: ServerId, expires: Duration) -> Result<Credentials, Failure> {
        let params = params(
            &format!("{JOIN_SUBJECT} {server}"),
            vec![CLIENT_NAME.to_owned()],
        )?;
        self.issue_client_with_notes(params, Some(expires))
    }

    fn issue_client_with_notes(
        &self,
        mut params: CertificateParams,
        expires: Option<Duration>,
    ) -> Result<Credentials, Failure> {
        if let Some(expires) = expires {
            params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(expires.as_secs());
        }
        self.issue(params, &[ExtendedKeyUsagePurpose::ClientAuth])
    }

    fn issue(
        &self,
        mut params: CertificateParams,
        usages: &[ExtendedKeyUsagePurpose],
    ) -> Result<Credentials, Failure> {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages.to_vec();
        params.use_authority_key_identifier_extension = true;
        let begin = params.not_before.unix_timestamp().unsigned_abs();
        let key = new_key().map_err(not_created)?;
        let issued = params.signed_by(&key, &self.issuer).map_err(not_created)?;
        let issued = self.with_exact_name(issued.der());
        let issued = issued.ok_or_else(|| not_created("the authority cannot sign it"))?;
        // At its own beginning, so that the clock of this machine does not matter.
        self.verify(
            &issued,
            UnixTime::since_unix_epoch(Duration::from_secs(begin)),
        )
        .map_err(|error| {
            not_created(format!(
                "servers would not accept it ({error}), because of the constraints of the \
                     authority: {OWN_TOOLS}"
            ))
        })?;
        self.register.add(&issued);
        let mut certificate = to_pem(&issued);
        // Servers and clients may trust only the root.
        if self.is_intermediate {
            certificate += &to_pem(&self.own);
        }
        Ok(Credentials {
            certificate,
            key: key.serialize_pem(),
        })
    }

    /// Signs a certificate again, with the bytes of the authority's name as its issuer. rcgen keeps
    /// only one of each attribute, but names such as `DC=example, DC=com` repeat them.
    fn with_exact_name(&self, issued: &[u8]) -> Option<CertificateDer<'static>> {
        let [content, algorithm, _] = fields(issued)?.try_into().ok()?;
        let mut content = fields(content)?;
        // After the version, the serial number and the algorithm (RFC 5280 §4.1).
        *content.get_mut(3)? = &self.name;
        let content = Sequence::new(content.concat().into()).to_der_vec().ok()?;
        let signature = self.issuer.key().signer.sign(&content).ok()?;
        let signature = BitString::new(0, &signature).to_der_vec().ok()?;
        let whole = Sequence::new([&content, algorithm, &signature].concat().into());
        Some(whole.to_der_vec().ok()?.into())
    }

    fn verify(&self, issued: &CertificateDer<'_>, at: UnixTime) -> Result<(), rustls::Error> {
        let mut roots = RootCertStore::empty();
        roots.add(self.own.clone())?;
        WebPkiClientVerifier::builder_with_provider(
            Arc::new(roots),
            Arc::new(folkmoot_io::verifier::provider()),
        )
        .build()
        .map_err(|error| rustls::Error::General(error.to_string()))?
        .verify_client_cert(issued, &[], at)
        .map(drop)
    }
}

/// Divides a sequence in DER into its fields.
fn fields(sequence: &[u8]) -> Option<Vec<&[u8]>> {
    let mut rest = Any::from_der(sequence).ok()?.1.data;
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let (after, _) = Any::from_der(rest).ok()?;
        fields.push(rest.strip_suffix(after)?);
        rest = after;
    }
    Some(fields)
}

const OWN_TOOLS: &str =
    "issue the certificates with its own tools, as docs/operate/certificates.md describes";

fn not_created(reason: impl std::fmt::Display) -> Failure {
    Failure::configuration(format!("cannot create a certificate: {reason}"))
}

/// Returns the content of a PEM file, and its text.
pub(crate) fn read<T>(
    path: &Path,
    parse: fn(&[u8]) -> Result<T, pem::PemError>,
) -> Result<(T, String), Failure> {
    let bytes = folkmoot_io::input::read(path).map_err(|error| Failure::file(path, &error))?;
    let content = parse(&bytes);
    let content =
        content.map_err(|error| Failure::configuration(format!("{}: {error}", path.display())))?;
    let text =
        text::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned());
    Ok((content, text))
}

/// Checks what servers take for granted in a trusted certificate, and other programs do not.
fn check_can_issue(certificate: &X509Certificate<'_>) -> Result<(), String> {
    // Certificates of X.509 version 1 have no extensions.
    let is_authority = certificate.is_ca() || certificate.extensions().is_empty();
    let usage = certificate.key_usage().ok().flatten();
    if !is_authority || usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
        return Err(
            "its certificate may not issue others: it needs CA:TRUE and keyCertSign".to_owned(),
        );
    }
    match certificate.validity().not_after {
        end if end < ASN1Time::now() => Err(format!("its certificate expired on {end}: renew it")),
        _ => Ok(()),
    }
}

pub(crate) fn to_pem(certificate: &CertificateDer<'_>) -> String {
    // A line has 64 characters (RFC 7468 §2).
    let lines = certificate
        .chunks(48)
        .map(|line| BASE64_STANDARD.encode(line) + "\n");
    let lines: String = lines.collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

/// The key of an authority. rcgen's own type reads only PKCS#8.
struct Key {
    signer: Box<dyn rustls::sign::Signer>,
    algorithm: &'static SignatureAlgorithm,
    public: Vec<u8>,
}

impl Key {
    /// Returns the key, if it belongs to the certificate.
    fn matching(secret: &PrivateKeyDer<'_>, certificate: &X509Certificate<'_>) -> Option<Self> {
        let (key, public) = (
            sign::any_supported_type(secret).ok()?,
            certificate.public_key(),
        );
        if key.public_key()?.as_ref() != public.raw {
            return None;
        }
        let schemes = [
            (
                SignatureScheme::ECDSA_NISTP256_SHA256,
                &rcgen::PKCS_ECDSA_P256_SHA256,
            ),
            (
                SignatureScheme::ECDSA_NISTP384_SHA384,
                &rcgen::PKCS_ECDSA_P384_SHA384,
            ),
            (SignatureScheme::ED25519, &rcgen::PKCS_ED25519),
            (SignatureScheme::RSA_PKCS1_SHA256, &rcgen::PKCS_RSA_SHA256),
        ];
        schemes.into_iter().find_map(|(scheme, algorithm)| {
            Some(Self {
                signer: key.choose_scheme(&[scheme])?,
                algorithm,
                public: public.subject_public_key.data.to_vec(),
            })
        })
    }
}

impl rcgen::PublicKeyData for Key {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl rcgen::SigningKey for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer
            .sign(message)
            .map_err(|_| rcgen::Error::RemoteKeyError)
    }
}

fn params(name: &str, names: Vec<String>) -> Result<CertificateParams, Failure> {
    let mut params = CertificateParams::new(names).map_err(not_created)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // An expired certificate would stop the cluster, so they outlive it. The early start tolerates
    // machines with wrong clocks. Security rests on the private keys, above all on that of the
    // authority.
    params.not_before = date_time_ymd(2024, 1, 1);
    params.not_after = date_time_ymd(2124, 1, 1);
    Ok(params)
}

#[cfg(test)]
mod tests {
    use x509_parser::der_parser::parse_der;

    use super::*;

    /// Returns the certificate of another program's authority, and its key.
    fn foreign(change: impl FnOnce(&mut CertificateParams)) -> (CertificateDer<'static>, KeyPair) {
        let mut params = params("example", Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        (params.self_signed(&key).unwrap().into(), key)
    }

    #[test]
    fn generated_keys_have_the_type_with_cheap_handshakes() {
        let authority = Authority::generate().unwrap();
        let client = authority.client_until(Some(ROOT), None).unwrap();
        let delegated = authority.delegate(ServerId(1)).unwrap().unwrap();
        for key in [&authority.credentials.key, &client.key, &delegated.key] {
            let key = KeyPair::from_pem(key).unwrap();
            assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
        }
    }

    #[test]
    fn root_and_join_tokens_work_at_a_server_whose_clock_is_days_behind() {
        let (own, key) = foreign(|_| {});
        let authority = Authority::new(vec![own], key.serialize_pem()).unwrap();
        let now = since_epoch();
        for (issued, works) in [
            (authority.client_until(Some(ROOT), Some(now)), true),
            (authority.join(ServerId(4), now), true),
            (authority.client_until(Some("pay"), Some(now)), false),
        ] {
            let chain = pem::certificates(issued.unwrap().certificate.as_bytes()).unwrap();
            let behind = UnixTime::since_unix_epoch(now.saturating_sub(BACKDATED * 4));
            assert_eq!(authority.verify(&chain[0], behind).is_ok(), works);
        }
    }

    #[test]
    fn a_certificate_is_issued_by_the_authority_that_belongs_to_the_key() {
        let second_common_name = |params: &mut CertificateParams| {
            let attribute = DnType::CustomDnType(vec![2, 5, 4, 3]);
            params.distinguished_name.push(attribute, "again");
        };
        let ((other, _), (own, key)) = (foreign(|_| {}), foreign(second_common_name));
        // The third field of PKCS#8 is the key in SEC1.
        let (_, fields) = parse_der(key.serialized_der()).unwrap();
        let sec1 = BASE64_STANDARD.encode(fields[2].as_slice().unwrap());
        let sec1 = format!("-----BEGIN EC PRIVATE KEY-----\n{sec1}\n-----END EC PRIVATE KEY-----");
        for key in [key.serialize_pem(), sec1] {
            let authority = Authority::new(vec![other.clone(), own.clone()], key).unwrap();
            let issued = authority.server(ServerId(1)).unwrap().certificate;
            let issued = pem::certificates(issued.as_bytes()).unwrap();
            let [issued, own] =
                [&issued[0], &own].map(|der| x509_parser::parse_x509_certificate(der).unwrap().1);
            assert_eq!(issued.issuer(), own.subject());
            assert_eq!(issued.verify_signature(Some(own.public_key())), Ok(()));
        }
    }

    #[test]
    fn an_authority_whose_certificates_would_not_verify_is_refused() {
        let only_own_names = |params: &mut CertificateParams| {
            params.name_constraints = Some(rcgen::NameConstraints {
                permitted_subtrees: vec![rcgen::GeneralSubtree::DnsName("example.net".into())],
                excluded_subtrees: Vec::new(),
            });
        };
        for ((certificate, key), cause) in [
            ((foreign(|_| {}).0, foreign(|_| {}).1), "does not belong"),
            (
                foreign(|params| params.is_ca = IsCa::ExplicitNoCa),
                "CA:TRUE",
            ),
            (
                foreign(|params| params.not_after = date_time_ymd(2024, 1, 2)),
                "expired",
            ),
            (foreign(only_own_names), "would not accept"),
        ] {
            let authority = Authority::new(vec![certificate], key.serialize_pem());
            let error =
                authority.and_then(|own| own.client().map(drop).map_err(|error| error.message));
            assert!(error.as_ref().unwrap_err().contains(cause), "{error:?}");
        }
    }
}
