//! The section `[http]`.

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use folkmoot_proto::access::{CLIENT, check_identity, is_built_in};

/// The listeners for the HTTP API and the dashboard.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Http {
    /// The local address for connections without encryption, `IP:PORT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<SocketAddr>,
    /// Permits other machines to connect without encryption, or as `anonymous`.
    #[serde(default)]
    pub insecure: bool,
    /// The identity of requests without a certificate or a token. By default, they are refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anonymous: Option<String>,
    /// The host names at which `anonymous` applies, in addition to `localhost` and IP addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// The rate of requests with one certificate or token from one IP address.
    #[serde(default = "default_requests_per_second_max")]
    pub requests_per_second_max: NonZeroU32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<HttpTls>,
}

/// The listener with TLS. Paths are those of PEM files.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpTls {
    /// The local address, `IP:PORT`.
    pub listen: SocketAddr,
    /// The certificate that clients see. The default is that of `[tls]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<PathBuf>,
}

const fn default_requests_per_second_max() -> NonZeroU32 {
    let Some(rate) = NonZeroU32::new(2000) else {
        unreachable!()
    };
    rate
}

/// The reason the section `[http]` is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HttpConfigError {
    #[error("[http] has no address: set http.listen or http.tls.listen")]
    NoAddress,
    #[error("set both http.tls.certificate and http.tls.key, or neither")]
    CertificateOrKeyAlone,
    #[error("http.anonymous: {reason}")]
    InvalidIdentity { reason: String },
    #[error("http.anonymous cannot be {identity}: use {CLIENT}, or a member of a role")]
    BuiltInIdentity { identity: String },
    #[error(
        "http.listen is {address}, which other machines can reach without encryption: \
         listen on 127.0.0.1, use [http.tls], or set http.insecure = true"
    )]
    Unencrypted { address: SocketAddr },
    #[error(
        "everybody who can reach {address} would have the rights of {identity}: remove \
         http.anonymous, or set http.insecure = true"
    )]
    OpenToAll {
        address: SocketAddr,
        identity: String,
    },
}

impl Http {
    /// Returns the configuration for development: no encryption, and the shared identity for all.
    #[must_use]
    pub fn open_at(listen: SocketAddr) -> Self {
        Self {
            listen: Some(listen),
            insecure: false,
            anonymous: Some(CLIENT.to_owned()),
            hosts: Vec::new(),
            requests_per_second_max: default_requests_per_second_max(),
            tls: None,
        }
    }

    /// Checks that the keys fit together, and expose nothing by accident.
    ///
    /// # Errors
    ///
    /// Returns the first mistake.
    pub fn check(&self) -> Result<(), HttpConfigError> {
        let tls = self.tls.as_ref();
        if self.listen.is_none() && tls.is_none() {
            return Err(HttpConfigError::NoAddress);
        }
        if tls.is_some_and(|tls| tls.certificate.is_some() != tls.key.is_some()) {
            return Err(HttpConfigError::CertificateOrKeyAlone);
        }
        if let Some(identity) = &self.anonymous {
            check_identity(identity).map_err(|error| HttpConfigError::InvalidIdentity {
                reason: error.to_string(),
            })?;
            if identity != CLIENT && is_built_in(identity) {
                let identity = identity.clone();
                return Err(HttpConfigError::BuiltInIdentity { identity });
            }
        }
        let is_exposed = |address: &SocketAddr| !self.insecure && !address.ip().is_loopback();
        if let Some(address) = self.listen.filter(is_exposed) {
            return Err(HttpConfigError::Unencrypted { address });
        }
        let exposed = tls.map(|tls| tls.listen).filter(is_exposed);
        match exposed.zip(self.anonymous.clone()) {
            Some((address, identity)) => Err(HttpConfigError::OpenToAll { address, identity }),
            None => Ok(()),
        }
    }

    pub(super) fn resolve(&mut self, directory: &Path) {
        let files = self.tls.iter_mut();
        for path in files.flat_map(|tls| tls.certificate.iter_mut().chain(&mut tls.key)) {
            *path = directory.join(&*path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_machines_need_encryption_and_a_proof_unless_insecure_is_set() {
        let check = |text: &str| toml::from_str::<Http>(text).unwrap().check();
        for good in [
            "listen = '127.0.0.1:1'\nanonymous = 'client'",
            "listen = '0.0.0.0:1'\ninsecure = true\nanonymous = 'viewer'",
            "listen = '[::1]:1'\ntls.listen = '0.0.0.0:2'",
        ] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for (bad, advice) in [
            ("", "set http.listen"),
            ("listen = '0.0.0.0:1'", "without encryption"),
            ("tls.listen = '[::]:1'\nanonymous = 'a'", "the rights of a"),
            ("listen = '[::1]:1'\nanonymous = 'root'", "cannot be root"),
            ("listen = '[::1]:1'\nanonymous = '*'", "invalid identity"),
            ("tls = { listen = '[::1]:1', key = 'k' }", "set both"),
        ] {
            let message = check(bad).unwrap_err().to_string();
            assert!(message.contains(advice), "{bad}");
        }
    }
}
