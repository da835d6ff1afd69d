//! Certificates like those that `folkmoot init` creates.

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use folkmoot_proto::ServerId;
use folkmoot_proto::handshake::{CLIENT_NAME, SERVER_NAME, server_name};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, SanType,
};

/// The certificate authority of a cluster.
pub(crate) struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its key, as PEM.
pub(crate) struct Issued {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

/// Returns the content of a client's certificate as cert-manager makes it, without a subject. Names
/// with a colon are URIs, and the others DNS names.
pub(crate) fn naming(names: &[&str], valid_for: Duration) -> CertificateParams {
    let name = |name: &&str| match name.contains(':') {
        true => SanType::URI((*name).try_into().expect("ASCII")),
        false => SanType::DnsName((*name).try_into().expect("ASCII")),
    };
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.subject_alt_names = names.iter().map(name).collect();
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    let now = UNIX_EPOCH.elapsed().expect("a clock after 1970");
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + now + valid_for;
    params
}

impl Authority {
    /// Returns the root certificate and the intermediate authority of a trust domain, as in SPIRE.
    pub(crate) fn outside(domain: &str) -> (String, Self) {
        let authority = |name| {
            let mut params = naming(&[domain], Duration::from_secs(86_400));
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.extended_key_usages.clear();
            params
        };
        let key = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).expect("a key");
        let root = CertifiedIssuer::self_signed(authority("root"), key()).expect("self-signed");
        let intermediate = CertifiedIssuer::signed_by(authority("intermediate"), key(), &root);
        (root.pem(), Self(intermediate.expect("signed")))
    }

    /// Returns a certificate with these names for a day, followed by that of this authority.
    pub(crate) fn named(&self, names: &[&str]) -> Issued {
        let mut issued = self.sign(&naming(names, Duration::from_secs(86_400)));
        issued.certificate += &self.pem();
        issued
    }

    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let key = KeyPair::generate().expect("a key");
        Self(CertifiedIssuer::self_signed(params, key).expect("self-signed"))
    }

    pub(crate) fn pem(&self) -> String {
        self.0.pem()
    }

    pub(crate) fn server(&self, server: ServerId) -> Issued {
        self.issue(vec![SERVER_NAME.to_owned(), server_name(server)])
    }

    pub(crate) fn client(&self) -> Issued {
        self.issue(vec![CLIENT_NAME.to_owned()])
    }

    /// Returns the certificate of a client that expires after this time.
    pub(crate) fn client_for(&self, time: Duration) -> Issued {
        self.sign(&naming(&[CLIENT_NAME], time))
    }

    fn issue(&self, names: Vec<String>) -> Issued {
        self.sign(&CertificateParams::new(names).expect("names"))
    }

    pub(crate) fn sign(&self, params: &CertificateParams) -> Issued {
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.0).expect("signed");
        Issued {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        }
    }
}

impl Issued {
    /// Writes `NAME.pem` and `NAME.key`.
    pub(crate) fn write(&self, directory: &Path, name: &str) -> (PathBuf, PathBuf) {
        let certificate = directory.join(format!("{name}.pem"));
        let key = directory.join(format!("{name}.key"));
        std::fs::write(&certificate, &self.certificate).expect("writable");
        std::fs::write(&key, &self.key).expect("writable");
        (certificate, key)
    }
}
