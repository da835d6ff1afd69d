//! The check of a server's certificate, and the cryptography of native connections.

use std::sync::Arc;

use folkmoot_proto::handshake::SERVER_NAME;
use folkmoot_proto::renamed::former_server_name;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, RootCertStore, SignatureScheme};

/// Returns the ring provider, with AES-128-GCM first: it is the fastest cipher on processors with
/// AES instructions. The slow key exchange P-384 comes last, because a client sends a key for its first one.
#[must_use]
pub fn provider() -> CryptoProvider {
    #[expect(
        deprecated,
        reason = "ring has no post-quantum key exchange, but is quick to build"
    )]
    let mut provider = rustls::crypto::ring::default_provider();
    let first = rustls::CipherSuite::TLS13_AES_128_GCM_SHA256;
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != first);
    let last = rustls::NamedGroup::secp384r1;
    provider.kx_groups.sort_by_key(|group| group.name() == last);
    provider
}

/// Returns the provider for Folkmoot's own protocols. It lacks P-384, which is much slower than
/// X25519, and which some versions of rustls prefer.
#[must_use]
pub fn native_provider() -> CryptoProvider {
    use rustls::crypto::ring::kx_group::{SECP256R1, X25519};
    CryptoProvider {
        kx_groups: vec![X25519, SECP256R1],
        ..provider()
    }
}

/// Verifies a server's certificate, which can also have the names of the first release.
#[derive(Debug)]
pub struct ServerVerifier(Arc<WebPkiServerVerifier>);

impl ServerVerifier {
    /// Creates a verifier that trusts these authorities. Fails if there are none.
    pub fn new(
        roots: Arc<RootCertStore>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, rustls::Error> {
        let inner = WebPkiServerVerifier::builder_with_provider(roots, provider).build();
        inner
            .map(Self)
            .map_err(|error| rustls::Error::General(error.to_string()))
    }

    /// Checks that clients accept a certificate, and the intermediates after it, for a server.
    pub fn check(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), rustls::Error> {
        let (own, intermediates) = chain
            .split_first()
            .ok_or(rustls::Error::NoCertificatesPresented)?;
        let name = ServerName::try_from(SERVER_NAME)
            .map_err(|error| rustls::Error::General(error.to_string()))?;
        self.verify_server_cert(own, intermediates, &name, &[], now)
            .map(drop)
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verify = |name| {
            self.0
                .verify_server_cert(own, intermediates, name, ocsp, now)
        };
        let former = former_server_name(&name.to_str());
        match former.and_then(|former| ServerName::try_from(former).ok()) {
            Some(former) => verify(name).or_else(|error| verify(&former).or(Err(error))),
            None => verify(name),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
