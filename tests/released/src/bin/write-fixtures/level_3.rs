//! The kinds of state that feature level 3 has added. `level_3.sh` writes those that need only commands
//! and requests.

use std::fs;
use std::io::{Read, Write};
use std::path::Path;

use anyhow::{Context as _, Result, anyhow};
use folkmoot_e2e::zookeeper::{CREATE, Connection, Hello, NEW, SASL, body, dial};
use folkmoot_e2e::{Cluster, free_ports};
use md5::{Digest as _, Md5};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::set;
use crate::state::LONGEST;

/// Makes the leader panic when it creates a partition of this name, so that it suspends the steps of
/// large maps.
pub(crate) const PLANTED_BUG: &str = r#"Execute Name("doomed")"#;
const USERS: &str = r#"Server {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    user_early="secret" user_late="secret";
};
"#;

/// Adds SASL and TLS to the gateway. Returns the address for TLS.
pub(crate) fn secure_gateway(cluster: &Cluster) -> Result<String> {
    fs::write(cluster.server_folder(1).join("jaas.conf"), USERS)?;
    let address = format!("127.0.0.1:{}", free_ports(1).pop().context("no port")?);
    let listen = address.as_str();
    let tls = toml::toml! {
        listen = listen
        certificate = "server.pem"
        key = "server.key"
        ca = "ca.pem"
    };
    let sasl = toml::toml! { users = "jaas.conf" };
    cluster.configure(1, |config| {
        set(config, "zookeeper", "tls", tls);
        set(config, "zookeeper", "sasl", sasl);
    });
    Ok(address)
}

/// Leaves a session of the SASL user with this name, which logs in with DIGEST-MD5 (RFC 2831).
pub(crate) fn sasl_session(gateway: &str, name: &str) -> Result<()> {
    let mut client = open(dial(gateway))?;
    let challenge = client.ask(SASL, body().text("")).map_err(refused)?;
    let challenge = String::from_utf8_lossy(&challenge.0);
    let (_, rest) = challenge.split_once("nonce=\"").context("no nonce")?;
    let (nonce, _) = rest.split_once('"').context("no nonce")?;
    let hex = |bytes: &[u8]| format!("{:032x}", u128::from_be_bytes(Md5::digest(bytes).into()));
    let secret = Md5::digest(format!("{name}:zk-sasl-md5:secret"));
    let key = hex(&[secret.as_slice(), format!(":{nonce}:own").as_bytes()].concat());
    let request = hex(b"AUTHENTICATE:zookeeper/zk-sasl-md5");
    let proof = hex(format!("{key}:{nonce}:00000001:own:auth:{request}").as_bytes());
    let response = format!(
        "username=\"{name}\",realm=\"zk-sasl-md5\",nonce=\"{nonce}\",nc=00000001,cnonce=\"own\",\
         digest-uri=\"zookeeper/zk-sasl-md5\",response={proof},qop=auth"
    );
    client.ask(SASL, body().text(response)).map_err(refused)?;
    create_ephemeral(client, &format!("/{name}/sasl"))
}

/// Leaves a session of a ZooKeeper client that has the client certificate in `folder`.
pub(crate) fn certified_session(gateway: &str, folder: &Path, name: &str) -> Result<()> {
    let read = |file| CertificateDer::from_pem_file(folder.join(file));
    let mut roots = RootCertStore::empty();
    roots.add(read("ca.pem")?)?;
    let key = PrivateKeyDer::from_pem_file(folder.join("client.key"))?;
    let config = ClientConfig::builder_with_provider(folkmoot_io::verifier::provider().into());
    let config = config.with_safe_default_protocol_versions()?;
    let config = config.with_root_certificates(roots);
    let config = config.with_client_auth_cert(vec![read("client.pem")?], key)?;
    let tls = ClientConnection::new(config.into(), "server.folkmoot.internal".try_into()?)?;
    let client = open(StreamOwned::new(tls, dial(gateway)))?;
    create_ephemeral(client, &format!("/{name}/certified"))
}

fn open<S: Read + Write>(stream: S) -> Result<Connection<S>> {
    let timeout_ms = LONGEST.as_millis().try_into()?;
    Connection::open(stream, Hello { timeout_ms, ..NEW }).context("no session")
}

fn create_ephemeral(mut client: Connection<impl Read + Write>, path: &str) -> Result<()> {
    const EPHEMERAL: i32 = 1;
    let created = client.ask(CREATE, body().node(path, EPHEMERAL));
    created.map(drop).map_err(refused)
}

fn refused(code: i32) -> anyhow::Error {
    anyhow!("the gateway returned the error {code}")
}
