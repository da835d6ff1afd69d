//! New certificates for the clients and servers of an existing cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use folkmoot_client::{ServerId, renew_certificate};
use serde::{Deserialize, Serialize};

use crate::pki::Authority;
use crate::status::{Answer, Endpoint, Topic};
use crate::{Admin, Code, Failure, files};

/// The owner of a certificate.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Owner {
    Client,
    Server(ServerId),
}

impl FromStr for Owner {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse() {
            Ok(server) if server > 0 => Ok(Self::Server(ServerId(server))),
            _ if text == "client" => Ok(Self::Client),
            _ => Err("it must be `client` or the id of a server".to_owned()),
        }
    }
}

/// The files of a new certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Issued {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// Writes a new key to `out`, with a certificate of the authority in the directory `authority`.
pub fn issue(authority: &Path, owner: Owner, out: &Path) -> Result<Issued, Failure> {
    let authority = Authority::load(authority)?;
    let (name, credentials) = match owner {
        Owner::Client => ("client", authority.client()?),
        Owner::Server(server) => ("server", authority.server(server)?),
    };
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
    Ok(Issued { certificate, key })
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
        let failed = status.endpoints.len() - renewed.len();
        if failed > 0 {
            let text = format!("{failed} servers keep their certificates: try again");
            return Err(Code::CertificatesNotRenewed.because(text));
        }
        Ok(renewed)
    }
}
