//! New certificates for the clients and servers of an existing cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use folkmoot_client::{ClientConfig, Context, Digest, RenewError, ServerId, renew_certificate};
use folkmoot_io::{certificate, pem};
use folkmoot_proto::WallTime;
use folkmoot_proto::access::{ROOT, check_identity, is_built_in};
use rustls::crypto::ring::sign;
use serde::{Deserialize, Serialize};

use crate::pki::{self, Authority, Credentials, since_epoch};
pub use crate::renamed::access::{issue_client, issue_server, root_config};
use crate::status::{Answer, Endpoint, Topic};
use crate::{Admin, Code, Failure, Notes, files};

/// The lifetime of a certificate of `root`.
const ROOT_VALID_FOR: Duration = Duration::from_secs(600);

/// The owner of a certificate.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Owner {
    Client,
    Server(ServerId),
}

/// The error for a text that names no [`Owner`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it must be `client` or the id of a server")]
#[non_exhaustive]
pub struct UnknownOwner {
    pub text: String,
}

impl Owner {
    /// Parses `client`, or the id of a server.
    pub fn parse(text: &str) -> Result<Self, UnknownOwner> {
        match text.parse() {
            Ok(server) if server > 0 => Ok(Self::Server(ServerId(server))),
            _ if text == "client" => Ok(Self::Client),
            _ => Err(UnknownOwner { text: text.into() }),
        }
    }
}

/// [`Owner::parse`] has a typed error.
impl FromStr for Owner {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text).map_err(|error| error.to_string())
    }
}

/// The files of a new certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Issued {
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The context file, if one was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<PathBuf>,
}

impl Issued {
    /// Reads the time at which the certificate expires, or its intermediate authority if that is earlier.
    pub fn expires(&self) -> Result<WallTime, Failure> {
        let (chain, _) = pki::read(&self.certificate, pem::certificates)?;
        let ends = chain.iter().filter_map(|certificate| {
            let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
            u64::try_from(parsed.validity().not_after.timestamp()).ok()
        });
        let seconds = ends.min().ok_or_else(|| {
            let file = self.certificate.display();
            Failure::configuration(format!("{file} has no valid certificate: issue it again"))
        })?;
        Ok(WallTime(seconds * 1000))
    }
}

/// The certificate of a new client.
#[derive(Clone, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct NewClient {
    /// Its identity. Without one, it is `client`, which all such certificates share.
    pub name: Option<String>,
    /// The default is a century.
    pub valid_for: Option<Duration>,
    /// The addresses for its context file.
    pub endpoints: Vec<String>,
}

/// Writes a server's new key to `out`, with a certificate of the authority in the directory
/// `authority`.
pub fn issue_server_with_notes(
    authority: &Path,
    server: ServerId,
    out: &Path,
    note: Notes<'_>,
) -> Result<Issued, Failure> {
    let authority = Authority::load(authority)?;
    let credentials = authority.server(server)?;
    authority.register.warn(note);
    write(&credentials, out, "server")
}

/// Writes a client's new key to `out`, with a certificate of the authority in the directory
/// `authority`. Adds `ca.pem` and a context file, unless it renews the shared certificate beside
/// such files.
pub fn issue_client_with_notes(
    authority: &Path,
    new: &NewClient,
    out: &Path,
    note: Notes<'_>,
) -> Result<Issued, Failure> {
    if let Some(name) = &new.name {
        check_named(name, &new.endpoints, out)?;
    }
    let authority = Authority::load(authority)?;
    let expires = new.valid_for.map(|time| since_epoch() + time);
    let credentials = authority.client_until(new.name.as_deref(), expires)?;
    let mut issued = write(&credentials, out, "client")?;
    authority.register.warn(note);
    if let (Some(name), None) = (&new.name, new.valid_for) {
        note(format!(
            "warning: the certificate of {name} is valid for a century: pass --valid-for, such as 90d"
        ));
    }
    let [ca, context] = ["ca.pem", "context.toml"].map(|name| out.join(name));
    if new.name.is_some() || !(new.endpoints.is_empty() || ca.exists() || context.exists()) {
        files::replace(&ca, &authority.credentials.certificate)?;
        files::replace(&context, &context_toml(new.endpoints.clone())?)?;
        issued.context = Some(context);
    }
    Ok(issued)
}

fn check_named(name: &str, endpoints: &[String], out: &Path) -> Result<(), Failure> {
    check_identity(name).map_err(Failure::configuration)?;
    let problem = if is_built_in(name) {
        format!("the identity {name} is built in: choose another name, such as ops/ann")
    } else if !name.chars().all(|char| char.is_ascii_graphic()) {
        format!("{name:?} does not fit into a certificate: use ASCII without spaces")
    } else if out.join("ca.key").exists() {
        let out = out.display();
        format!("{out} contains ca.key, which no client may get: choose another directory")
    } else if endpoints.is_empty() {
        "the context file needs the addresses of the servers: pass --endpoints".to_owned()
    } else {
        return Ok(());
    };
    Err(Failure::configuration(problem))
}

/// Returns a context file for the certificates in its own directory.
pub(crate) fn context_toml(endpoints: Vec<String>) -> Result<String, Failure> {
    let context = Context {
        endpoints,
        ca: PathBuf::from("ca.pem"),
        certificate: PathBuf::from("client.pem"),
        key: PathBuf::from("client.key"),
    };
    toml::to_string(&context).map_err(Failure::configuration)
}

fn write(credentials: &Credentials, out: &Path, name: &str) -> Result<Issued, Failure> {
    let [certificate, key] = ["pem", "key"].map(|kind| out.join(name).with_extension(kind));
    files::create_directory(out)?;
    // Both files are complete before either replaces a former one.
    let [new_certificate, new_key] =
        [&certificate, &key].map(|file| file.with_added_extension("new"));
    for interrupted in [&new_certificate, &new_key] {
        let _ = fs::remove_file(interrupted);
    }
    credentials.write(&new_certificate, &new_key)?;
    for (new, file) in [(new_key, &key), (new_certificate, &certificate)] {
        fs::rename(new, file).map_err(|error| Failure::file(file, &error))?;
    }
    files::sync(out).map_err(|error| Failure::file(out, &error))?;
    Ok(Issued {
        certificate,
        key,
        context: None,
    })
}

/// Returns the configuration of a client that is `root` for ten minutes. Its key is never written.
/// Without `endpoints`, those of the context file in the directory `authority` apply.
pub fn root_config_with_notes(
    authority: &Path,
    mut endpoints: Vec<String>,
    note: Notes<'_>,
) -> Result<ClientConfig, Failure> {
    let context = authority.join("context.toml");
    let authority = Authority::load(authority)?;
    if endpoints.is_empty() && context.exists() {
        endpoints = Context::load(Some(&context))?.endpoints;
    }
    let root = authority.client_until(Some(ROOT), Some(since_epoch() + ROOT_VALID_FOR))?;
    authority.register.warn(note);
    let ca = authority.credentials.certificate;
    Ok(ClientConfig::new(endpoints, ca, root.certificate, root.key))
}

/// Returns the hash by which a document revokes the key in a PEM file: that of its first certificate,
/// or else its private key.
pub fn key_hash(file: &Path) -> Result<Digest, Failure> {
    let refuse = |reason| Failure::configuration(format!("{}: {reason}", file.display()));
    let hash = match pki::read(file, pem::certificates) {
        Ok((chain, _)) if chain.first().is_some_and(|own| is_authority(own)) => {
            return Err(refuse(
                "it is the certificate of an authority, which cannot be revoked: pass a client's",
            ));
        }
        Ok((chain, _)) => chain.first().and_then(certificate::key_hash),
        Err(failure) => {
            let (key, _) = pki::read(file, pem::key).or(Err(failure))?;
            let key = sign::any_supported_type(&key).ok();
            key.and_then(|key| Some(Digest::sha256(&key.public_key()?)))
        }
    };
    hash.ok_or_else(|| refuse("servers accept no such certificate or key: check the file"))
}

fn is_authority(certificate: &[u8]) -> bool {
    x509_parser::parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| parsed.is_ca())
}

impl Admin<'_> {
    /// Gives each server a new key, and a certificate of the authority in the directory
    /// `authority`. Returns the servers.
    pub async fn rotate_certificates(&self, authority: &Path) -> Result<Vec<ServerId>, Failure> {
        let authority = Authority::load(authority)?;
        let status = self.status().await?;
        let former = status
            .advice()
            .into_iter()
            .filter(|advice| advice.topic == Topic::FormerEndpoint);
        former.for_each(|advice| (self.note)(advice.message));
        let mut renewed = Vec::new();
        for Endpoint { endpoint, answer } in &status.endpoints {
            let result = match answer {
                Answer::Unreachable { error } => Err(error.clone()),
                Answer::Server(own) => {
                    let (config, new) = (self.config.clone(), authority.server(own.server)?);
                    let (certificate, key) = (new.certificate.as_bytes(), new.key.as_bytes());
                    let result = renew_certificate(config, endpoint, certificate, key).await;
                    if let Err(RenewError::Attempt(error)) = &result
                        && let Some(denial) = error.denial()
                    {
                        return Err(Code::AccessDenied.because(denial));
                    }
                    result
                        .map(|()| own.server)
                        .map_err(|error| error.to_string())
                }
            };
            match result {
                Ok(server) => renewed.push(server),
                Err(reason) => (self.note)(format!("{endpoint} keeps its certificate: {reason}")),
            }
        }
        authority.register.warn(self.note);
        let failed = status.endpoints.len() - renewed.len();
        if failed > 0 {
            let text = format!(
                "{failed} servers keep their certificates, and {} have new ones: try again",
                renewed.len()
            );
            return Err(Code::CertificatesNotRenewed.because(text));
        }
        Ok(renewed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authority() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let [ca, key] = ["ca.pem", "ca.key"].map(|name| directory.path().join(name));
        let authority = Authority::generate().unwrap();
        authority.credentials.write(&ca, &key).unwrap();
        directory
    }

    fn named(name: &str) -> NewClient {
        NewClient {
            name: Some(name.to_owned()),
            valid_for: None,
            endpoints: vec!["a:1".to_owned()],
        }
    }

    #[test]
    fn a_certificate_and_its_key_have_the_same_hash() {
        let directory = authority();
        let issue = |out| {
            issue_client_with_notes(
                directory.path(),
                &named("pay/api"),
                &directory.path().join(out),
                &drop,
            )
            .unwrap()
        };
        let (one, other) = (issue("one"), issue("other"));
        assert_eq!(key_hash(&one.certificate), key_hash(&one.key));
        assert_ne!(key_hash(&one.key).unwrap(), key_hash(&other.key).unwrap());
        let refused = key_hash(&directory.path().join("ca.pem")).unwrap_err();
        assert!(refused.message.contains("of an authority"), "{refused}");
    }

    #[test]
    fn a_refused_name_writes_nothing() {
        let directory = authority();
        for (name, out, cause) in [
            ("root", "out", "built in"),
            ("client", "out", "built in"),
            ("join", "out", "built in"),
            ("zookeeper:CN=a", "out", "built in"),
            ("pay/*", "out", "invalid identity"),
            ("pay/müller", "out", "ASCII"),
            ("pay/api", ".", "contains ca.key"),
        ] {
            let out = directory.path().join(out);
            let refused =
                issue_client_with_notes(directory.path(), &named(name), &out, &drop).unwrap_err();
            assert!(refused.message.contains(cause), "{name}: {refused}");
            assert_eq!(files::entries(directory.path()).unwrap(), 2);
        }
    }
}
