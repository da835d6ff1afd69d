//! Connections with TLS, and the identity of a client's certificate.

use std::sync::Arc;

use folkmoot_e2e::{Cluster, free_ports};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, RootCertStore, StreamOwned};

use crate::zookeeper::start;
use crate::zookeeper::wire::*;

#[test]
fn a_certificate_admits_and_identifies_a_client() {
    let secure = format!("127.0.0.1:{}", free_ports(1)[0]);
    let files = r#"certificate = "server.pem", key = "server.key", ca = "ca.pem""#;
    let (cluster, gateways) = start(1, &format!("tls = {{ listen = {secure:?}, {files} }}"));
    let certificate =
        |issuer: &Cluster, file| CertificateDer::from_pem_file(issuer.folder().join(file)).unwrap();
    let config = |issuer: Option<&Cluster>, version| {
        let mut roots = RootCertStore::empty();
        roots.add(certificate(&cluster, "ca.pem")).unwrap();
        let config = ClientConfig::builder_with_provider(folkmoot_io::verifier::provider().into());
        let config = config.with_protocol_versions(&[version]).unwrap();
        let config = config.with_root_certificates(roots);
        let config = match issuer {
            None => config.with_no_client_auth(),
            Some(issuer) => {
                let key = PrivateKeyDer::from_pem_file(issuer.folder().join("client.key"));
                let chain = vec![certificate(issuer, "client.pem")];
                config.with_client_auth_cert(chain, key.unwrap()).unwrap()
            }
        };
        Arc::new(config)
    };
    let connect = |config| {
        let name = "server.folkmoot.internal".try_into().unwrap();
        StreamOwned::new(ClientConnection::new(config, name).unwrap(), dial(&secure))
    };
    let open = |issuer: Option<&Cluster>| Connection::open(connect(config(issuer, &TLS13)), NEW);
    assert!(open(None).is_none());
    assert!(open(Some(&Cluster::init(1))).is_none());

    // A join token has the cluster's authority, but is no client (rule R54).
    let (token, holder) = (crate::joins::issue(&cluster, ""), Cluster::init(1));
    for (file, part) in [
        ("client.pem", "client_certificate"),
        ("client.key", "client_key"),
    ] {
        std::fs::write(holder.folder().join(file), token[part].as_str().unwrap()).unwrap();
    }
    assert!(open(Some(&holder)).is_none());
    cluster.cli().run_ok(&["cluster", "remove", "2"]);

    let mut client = open(Some(&cluster)).unwrap();
    let x509 = body().int(0).text("x509").text("");
    assert_eq!(client.ask(AUTH, x509.clone()), Ok(body()));
    assert_eq!(session(&gateways[0]).ask(AUTH, x509), Err(AUTH_FAILED));
    let own = body().text("/own").text("").acl("auth", "").int(0);
    client.ask(CREATE, own).unwrap();
    let acl = client.ask(GET_ACL, body().text("/own")).unwrap();
    assert!(acl.0.starts_with(&body().int(1).int(31).text("x509").0));
    let read = body().text("/own").flag(false);
    client.ask(GET_DATA, read.clone()).unwrap();
    assert_eq!(session(&gateways[0]).ask(GET_DATA, read), Err(NO_AUTH));

    // A client that resumed its TLS session would present no certificate, which may have expired.
    for version in [&TLS12, &TLS13] {
        let config = config(Some(&cluster), version);
        for _ in 0..2 {
            let mut stream = connect(config.clone());
            assert!(Connection::open(&mut stream, NEW).is_some());
            assert_eq!(stream.conn.handshake_kind(), Some(HandshakeKind::Full));
        }
    }

    // New connections get a renewed certificate, without a restart.
    let shown = || {
        let mut stream = connect(config(Some(&cluster), &TLS13));
        assert!(Connection::open(&mut stream, NEW).is_some());
        stream.conn.peer_certificates().unwrap()[0].clone()
    };
    let first = shown();
    let authority = cluster.folder().to_string_lossy().into_owned();
    let rotate = ["cluster", "rotate-certificates", "--authority", &authority];
    cluster.cli().run_ok(&rotate);
    let is_new = || (shown() != first).then_some(());
    folkmoot_e2e::wait_until("another certificate", is_new, String::new);

    // The key of such a certificate can be revoked (rule R54).
    let (cli, document) = (cluster.cli(), cluster.folder().join("access.toml"));
    std::fs::write(&document, cli.text(&["auth", "export"])).unwrap();
    cli.run_ok(&["auth", "apply", &document.to_string_lossy()]);
    let mut client = open(Some(&cluster)).unwrap();
    let (folder, key) = (cluster.folder(), cluster.folder().join("client.key"));
    let (folder, key) = (folder.to_string_lossy(), key.to_string_lossy());
    cli.run_ok(&["auth", "revoke", &key, "--authority", &folder]);
    assert_eq!(client.receive(), None);
    assert!(open(Some(&cluster)).is_none());
    session(&gateways[0]);
}
