//! Certificates like those that `folkmoot init` creates.

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use folkmoot_proto::ServerId;
use folkmoot_proto::handshake::{CLIENT_NAME, SERVER_NAME, server_name};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

/// The certificate authority of a cluster.
pub(crate) struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its key, as PEM.
pub(crate) struct Issued {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl Authority {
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
        let mut params = CertificateParams::new([CLIENT_NAME.to_owned()]).expect("a name");
        let now = UNIX_EPOCH.elapsed().expect("a clock after 1970");
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + now + time;
        self.sign(&params)
    }

    fn issue(&self, names: Vec<String>) -> Issued {
        self.sign(&CertificateParams::new(names).expect("names"))
    }

    fn sign(&self, params: &CertificateParams) -> Issued {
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
