//! The certificates of a cluster, all issued by its own certificate authority.
//!
//! A server's certificate contains the name `server.folkmoot.internal` and the server's own name, a
//! client's contains `client.folkmoot.internal`. Each side verifies the role of the other, so that
//! a client's certificate is not accepted on the ports for servers.

use std::fs;
use std::path::Path;
use std::time::Duration;

use folkmoot_proto::ServerId;
use folkmoot_proto::handshake::{CLIENT_NAME, SERVER_NAME, server_name};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};

use crate::failure::Failure;
use crate::init::certificate_failure;

/// A certificate and its key, in PEM.
pub(crate) struct Credentials {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

/// The certificate authority of a cluster.
pub(crate) struct Authority {
    pub(crate) credentials: Credentials,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub(crate) fn generate() -> Result<Self, rcgen::Error> {
        let params = Self::params()?;
        let key = KeyPair::generate()?;
        let credentials = Credentials {
            certificate: params.self_signed(&key)?.pem(),
            key: key.serialize_pem(),
        };
        Ok(Self {
            credentials,
            issuer: Issuer::new(params, key),
        })
    }

    /// Loads the authority from the directory that `folkmoot init` created.
    pub(crate) fn load(directory: &Path) -> Result<Self, Failure> {
        let read = |name: &str| {
            let path = directory.join(name);
            fs::read_to_string(&path).map_err(|error| Failure::file(&path, &error))
        };
        let credentials = Credentials {
            certificate: read("ca.pem")?,
            key: read("ca.key")?,
        };
        let key = KeyPair::from_pem(&credentials.key).map_err(certificate_failure)?;
        let issuer = Issuer::new(Self::params().map_err(certificate_failure)?, key);
        Ok(Self {
            credentials,
            issuer,
        })
    }

    fn params() -> Result<CertificateParams, rcgen::Error> {
        let mut params = params("Folkmoot cluster authority", Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(params)
    }

    /// Issues a server's certificate, for both sides of a connection.
    pub(crate) fn server(&self, server: ServerId) -> Result<Credentials, rcgen::Error> {
        let usages = [
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let names = vec![SERVER_NAME.to_owned(), server_name(server)];
        self.issue(params(&format!("server {server}"), names)?, &usages)
    }

    /// Issues a client's certificate.
    pub(crate) fn client(&self) -> Result<Credentials, rcgen::Error> {
        let usages = [ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(params("client", vec![CLIENT_NAME.to_owned()])?, &usages)
    }

    /// Issues the client certificate of a join token. `expires` is the time since 1970.
    pub(crate) fn client_until(&self, expires: Duration) -> Result<Credentials, rcgen::Error> {
        let mut params = params("join token", vec![CLIENT_NAME.to_owned()])?;
        params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(expires.as_secs());
        self.issue(params, &[ExtendedKeyUsagePurpose::ClientAuth])
    }

    fn issue(
        &self,
        mut params: CertificateParams,
        usages: &[ExtendedKeyUsagePurpose],
    ) -> Result<Credentials, rcgen::Error> {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages.to_vec();
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        Ok(Credentials {
            certificate,
            key: key.serialize_pem(),
        })
    }
}

fn params(name: &str, names: Vec<String>) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // An expired certificate would stop the cluster, so they outlive it. The early start tolerates
    // machines with wrong clocks. Security rests on the private keys, above all on that of the
    // authority.
    params.not_before = date_time_ymd(2024, 1, 1);
    params.not_after = date_time_ymd(2124, 1, 1);
    Ok(params)
}
