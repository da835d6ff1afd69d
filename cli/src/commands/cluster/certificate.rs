//! `folkmoot certificate` and `folkmoot cluster rotate-certificates`: new certificates.

use std::fs;
use std::path::PathBuf;
use std::str::FromStr;

use folkmoot_client::{cluster_status, renew_certificate};
use folkmoot_proto::ServerId;
use serde_json::json;

use crate::args::{Certificate, Global};
use crate::commands::cluster::init::{self, PRIVATE, PUBLIC};
use crate::commands::cluster::pki::Authority;
use crate::commands::cluster::servers::authority_directory;
use crate::commands::cluster::without_former;
use crate::connect;
use crate::failure::{Failure, REFUSED};
use crate::ui::{Output, note};

/// The owner of a certificate.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Owner {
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

/// Writes a new key, and the certificate for it.
pub(crate) fn issue(global: &Global, options: &Certificate, out: Output) -> Result<(), Failure> {
    let directory = authority_directory(global, options.authority.clone())?;
    let authority = Authority::load(&directory)?;
    let (name, credentials) = match options.owner {
        Owner::Client => ("client", authority.client()),
        Owner::Server(server) => ("server", authority.server(server)),
    };
    let credentials = credentials?;
    let certificate = options.out.join(format!("{name}.pem"));
    let key = options.out.join(format!("{name}.key"));
    fs::create_dir_all(&options.out).map_err(|error| Failure::file(&options.out, &error))?;
    // Both files are complete before either replaces a former one.
    let new_key = key.with_added_extension("new");
    let new_certificate = certificate.with_added_extension("new");
    for interrupted in [&new_certificate, &new_key] {
        let _ = fs::remove_file(interrupted);
    }
    init::write(&new_key, credentials.key.as_bytes(), PRIVATE)?;
    init::write(&new_certificate, credentials.certificate.as_bytes(), PUBLIC)?;
    for (new, file) in [(new_key, &key), (new_certificate, &certificate)] {
        fs::rename(new, file).map_err(|error| Failure::file(file, &error))?;
    }
    crate::commands::cluster::directory::sync(&options.out)
        .map_err(|error| Failure::file(&options.out, &error))?;
    let text = format!("Wrote {} and {}", certificate.display(), key.display());
    out.print(&text, &json!({ "certificate": certificate, "key": key }))
}

/// Gives each server of the cluster a new key, and the certificate for it.
pub(crate) async fn rotate(
    global: &Global,
    authority: Option<PathBuf>,
    out: Output,
) -> Result<(), Failure> {
    let authority = Authority::load(&authority_directory(global, authority)?)?;
    let config = connect::config(global)?;
    let (mut renewed, mut failed) = (Vec::new(), 0);
    let mut servers = cluster_status(config.clone()).await?;
    without_former(&mut servers).into_iter().for_each(note);
    for server in servers {
        let endpoint = &server.endpoint;
        let result = match server.status {
            Err(error) => Err(error.to_string()),
            Ok(status) => {
                let new = authority.server(status.server)?;
                let (certificate, key) = (new.certificate.as_bytes(), new.key.as_bytes());
                let result = renew_certificate(config.clone(), endpoint, certificate, key).await;
                result
                    .map(|()| renewed.push(status.server))
                    .map_err(|error| error.to_string())
            }
        };
        if let Err(reason) = result {
            failed += 1;
            note(format!("{endpoint} keeps its certificate: {reason}"));
        }
    }
    if failed > 0 {
        let text = format!("{failed} servers keep their certificates: try again");
        return Err(Failure::new(REFUSED, "certificates-not-renewed", text));
    }
    let servers: Vec<_> = renewed.iter().map(ServerId::to_string).collect();
    let text = format!(
        "Renewed the certificates of these servers, which use them for new connections within \
         seconds: {}",
        servers.join(", ")
    );
    out.print(&text, &json!({ "renewed": renewed }))
}
