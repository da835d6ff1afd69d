//! ZooKeeper with TLS between all its processes, and with the certificates of Folkmoot's cluster.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use anyhow::{Context as _, Result};
use folkmoot_proto::handshake::SERVER_NAME;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::servers::IDS;

/// The beginning of an endpoint that needs TLS.
pub(crate) const SCHEME: &str = "tls://";

/// Copies of the first cluster's files, because ZooKeeper can outlast that cluster.
static CERTIFICATES: OnceLock<Certificates> = OnceLock::new();

struct Certificates {
    authority: String,
    /// The key and the certificate of each server.
    servers: Vec<String>,
    connector: TlsConnector,
}

/// Makes servers and clients use the certificates in a directory of `folkmoot init`.
pub(crate) fn use_certificates(folder: &Path) -> Result<()> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(folder.join("ca.pem"))?)?;
    let chain = vec![CertificateDer::from_pem_file(folder.join("client.pem"))?];
    let key = PrivateKeyDer::from_pem_file(folder.join("client.key"))?;
    let provider = Arc::new(folkmoot_io::verifier::provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)?;
    let read = |name: &str| std::fs::read_to_string(folder.join(name));
    let mut servers = Vec::new();
    for id in IDS {
        let key = read(&format!("server-{id}/server.key"))?;
        servers.push(key + &read(&format!("server-{id}/server.pem"))?);
    }
    let authority = read("ca.pem")?;
    CERTIFICATES.get_or_init(|| Certificates {
        authority,
        servers,
        connector: Arc::new(config).into(),
    });
    Ok(())
}

/// Writes the keys of a server to its `home`, and returns the lines for its `zoo.cfg`.
pub(crate) fn configure(server: usize, port: u16, home: &Path) -> Result<String> {
    let certificates = CERTIFICATES.get().context("no certificates")?;
    let (keys, authority) = (home.join("keys.pem"), home.join("ca.pem"));
    std::fs::write(&keys, &certificates.servers[server])?;
    std::fs::write(&authority, &certificates.authority)?;
    let mut lines = format!(
        "secureClientPort={port}\nsslQuorum=true\n\
         serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n"
    );
    for prefix in ["ssl", "ssl.quorum"] {
        lines += &format!(
            "{prefix}.keyStore.location={}\n{prefix}.trustStore.location={}\n\
             {prefix}.hostnameVerification=false\n",
            keys.display(),
            authority.display()
        );
    }
    Ok(lines)
}

pub(super) async fn connect(socket: TcpStream) -> Result<TlsStream<TcpStream>> {
    let connector = &CERTIFICATES.get().context("no certificates")?.connector;
    Ok(connector.connect(SERVER_NAME.try_into()?, socket).await?)
}
