//! Requests, connections and configurations that a server refuses, with a reason, while it
//! continues to serve others.

use std::time::Duration;

use crate::support::certificates::{Authority, Issued};
use crate::support::client::{Frames, close_reason, endpoint, endpoint_with, eventually, within};
use crate::support::cluster::Cluster;
use folkmoot_client::{AttemptError, Client, ClientConfig, ConnectError, SessionState};
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::client::{ClientFrame, ControlRequest, Query, Read};
use folkmoot_proto::handshake::{Protocol, SERVER_NAME, Version, server_name};
use folkmoot_proto::{ClusterId, ReadId, RequestId, ServerId, frame};
use folkmoot_server::StartError;
use folkmoot_server::tls::CertificateError::{self, Key, NotThisServer, NotTrusted};

#[tokio::test]
async fn a_malformed_frame_closes_its_connection_and_no_other() {
    let cluster = Cluster::started(1);
    let healthy = cluster.connect(0).await;
    let mut session = healthy.session().await;

    let mut invalid = vec![8, 0, 0, 0];
    invalid.extend_from_slice(&[0xff; 8]);
    let too_long = (frame_limit() + 1).to_le_bytes().to_vec();
    for bytes in [invalid, too_long] {
        let bad = cluster.connect(0).await;
        let mut stream = Frames::open(&bad.connection).await;
        stream.send.write_all(&bytes).await.expect("writable");
        let reason = close_reason(&bad.connection).await;
        assert!(reason.starts_with("malformed frame"), "{reason}");
    }
    session.create("/still-served", b"1").await;
}

#[tokio::test]
async fn a_truncated_frame_closes_its_connection_and_no_other() {
    let cluster = Cluster::started(1);
    let healthy = cluster.connect(0).await;
    let mut session = healthy.session().await;

    let bad = cluster.connect(0).await;
    let mut stream = Frames::open(&bad.connection).await;
    stream
        .send
        .write_all(&[9, 0, 0, 0, 1])
        .await
        .expect("writable");
    stream.send.finish().expect("not finished yet");
    let reason = close_reason(&bad.connection).await;
    assert!(reason.contains("ended within a frame"), "{reason}");
    session.create("/still-served", b"1").await;
}

/// Returns the first bytes of an unfinished frame.
fn unfinished(bytes: usize) -> Vec<u8> {
    let mut unfinished = frame_limit().to_le_bytes().to_vec();
    unfinished.resize(bytes, 0);
    unfinished
}

#[tokio::test]
async fn unfinished_frames_are_limited() {
    const STREAMS: usize = 16;
    const BYTES_MAX: usize = 64 * 1024 * 1024;
    let cluster = Cluster::started(1);
    let healthy = cluster.connect(0).await;
    let mut session = healthy.session().await;

    let mut bad = cluster.connect(0).await;
    let unfinished = unfinished(BYTES_MAX / STREAMS);
    let mut streams = Vec::new();
    for _ in 0..STREAMS {
        let mut stream = Frames::open(&bad.connection).await;
        stream.send.write_all(&unfinished).await.expect("writable");
        streams.push(stream);
    }
    bad.status().await;
    let mut one_more = Frames::open(&bad.connection).await;
    one_more.send.write_all(&[0]).await.expect("writable");
    let reason = close_reason(&bad.connection).await;
    assert!(reason.contains("unfinished frames"), "{reason}");
    session.create("/still-served", b"1").await;
}

/// Each stream is within its own limit; the connection is not.
#[tokio::test]
async fn a_client_that_does_not_read_its_replies_is_disconnected() {
    /// The default of quinn.
    const STREAM_WINDOW_BYTES: u64 = 1_250_000;
    let cluster = Cluster::started(1);
    let healthy = cluster.connect(0).await;
    let mut session = healthy.session().await;
    session.create("/large", &vec![0; 900 * 1024]).await;

    let bad = cluster.connect(0).await;
    let mut sessions = [
        bad.session().await,
        bad.session().await,
        bad.session().await,
    ];
    for ids in [1..=2, 3..=60] {
        for (session, id) in (0..3).flat_map(|session| ids.clone().map(move |id| (session, id))) {
            let read = ClientFrame::Read(Read {
                id: ReadId(id),
                after: RequestId::ZERO,
                linearizable: false,
                query: Query::Get {
                    path: "/large".to_owned(),
                },
            });
            sessions[session].frames.session(&read).await;
        }
        // QUIC can drop the reason of a close while it still has data to send.
        eventually(async || bad.connection.stats().udp_rx.bytes >= 3 * STREAM_WINDOW_BYTES).await;
    }
    let reason = close_reason(&bad.connection).await;
    assert!(reason.contains("does not read"), "{reason}");
    session.create("/still-served", b"1").await;
}

#[tokio::test]
async fn a_client_that_floods_its_control_stream_is_disconnected() {
    let cluster = Cluster::started(1);
    let healthy = cluster.connect(0).await;
    let mut session = healthy.session().await;

    let mut bad = cluster.connect(0).await;
    let mut requests = Vec::new();
    for _ in 0..100_000 {
        frame::encode(&ControlRequest::Status, Version::NEWEST, &mut requests).expect("encodes");
    }
    // The server may close the connection before it has read all requests.
    let _ = bad.control.send.write_all(&requests).await;
    let reason = close_reason(&bad.connection).await;
    assert!(reason.contains("does not read"), "{reason}");
    session.create("/still-served", b"1").await;
}

fn frame_limit() -> u32 {
    u32::try_from(folkmoot_proto::limits::FRAME_BYTES_MAX).expect("32 bits")
}

#[tokio::test]
async fn the_sessions_of_a_replaced_cluster_end_and_their_client_names_the_new_one() {
    let mut cluster = Cluster::started(1);
    let (own, ca) = (cluster.authority.client(), cluster.authority.pem());
    let endpoints = [cluster.client_address(0).to_string()];
    let config = ClientConfig::new(endpoints, ca, &*own.certificate, &*own.key);
    let config = config.session_timeout(Duration::from_secs(10));
    let client = within(Client::connect(config)).await.expect("a connection");
    let session = within(client.open_session()).await.expect("a session");

    cluster.stop(0);
    cluster.rebuild(0);
    let path = &cluster.configs[0].bootstrap;
    let bytes = std::fs::read(path).expect("readable");
    let mut bootstrap = Bootstrap::from_bytes(&bytes).expect("valid");
    let actual = ClusterId([9; 16]);
    let expected = std::mem::replace(&mut bootstrap.cluster, actual);
    std::fs::write(path, bootstrap.to_bytes()).expect("writable");
    cluster.restart(0);

    let ended = SessionState::Ended { expired: true };
    eventually(async || session.state() == ended).await;
    let refused = within(client.open_session()).await;
    let Err(ConnectError::NoServerReachable { attempts }) = refused else {
        panic!("the new cluster has given {refused:?}");
    };
    let other = AttemptError::OtherCluster { expected, actual };
    assert_eq!(attempts[0].error, other);
}

#[tokio::test]
async fn a_client_of_another_cluster_is_refused_with_a_reason() {
    let cluster = Cluster::started(1);
    let identity = cluster.authority.client();
    let endpoint = endpoint(&cluster.authority.pem(), &identity, Protocol::Client);
    let connection = connect(&endpoint, &cluster).await;
    let mut control = Frames::open(&connection).await;
    let hello = ControlRequest::Hello {
        cluster: Some(ClusterId([9; 16])),
    };
    control.control(&hello).await;
    let reason = close_reason(&connection).await;
    assert!(
        reason.starts_with("this server belongs to cluster"),
        "{reason}"
    );
}

#[tokio::test]
async fn a_client_without_a_common_version_is_refused_with_a_reason() {
    let cluster = Cluster::started(1);
    let identity = cluster.authority.client();
    // A later release that no longer supports the versions of this one.
    let names = vec![
        b"folkmoot/client/9999".to_vec(),
        b"folkmoot/client".to_vec(),
    ];
    let endpoint = endpoint_with(&cluster.authority.pem(), &identity, names);
    let connection = connect(&endpoint, &cluster).await;
    let reason = close_reason(&connection).await;
    assert!(
        reason.starts_with("no common version of the protocol"),
        "{reason}"
    );
}

async fn connect(endpoint: &quinn::Endpoint, cluster: &Cluster) -> quinn::Connection {
    let connecting = endpoint.connect(cluster.client_address(0), SERVER_NAME);
    let connection = within(connecting.expect("an address")).await;
    connection.expect("the same authority")
}

/// Connects, and waits for the server's first answer. In TLS 1.3, the server checks the client's
/// certificate after the handshake has ended for the client.
async fn is_refused(
    ca: &str,
    identity: &Issued,
    protocol: Protocol,
    address: std::net::SocketAddr,
    name: &str,
) -> bool {
    is_refused_from(&endpoint(ca, identity, protocol), address, name).await
}

async fn is_refused_from(
    endpoint: &quinn::Endpoint,
    address: std::net::SocketAddr,
    name: &str,
) -> bool {
    let connecting = endpoint.connect(address, name).expect("an address");
    let Ok(connection) = within(connecting).await else {
        return true;
    };
    let Ok((mut send, mut receive)) = connection.open_bi().await else {
        return true;
    };
    let mut hello = Vec::new();
    let request = ControlRequest::Hello { cluster: None };
    frame::encode(&request, Version::NEWEST, &mut hello).expect("encodes");
    if send.write_all(&hello).await.is_err() {
        return true;
    }
    !matches!(within(receive.read_chunk(4096, true)).await, Ok(Some(_)))
}

#[tokio::test]
async fn certificates_of_another_authority_or_role_are_refused() {
    let mut cluster = Cluster::new(3);
    cluster.start(0).expect("it starts");
    let ours = cluster.authority.pem();
    let (clients, peers) = (cluster.client_address(0), cluster.peer_address(0));
    let own = cluster.authority.client();
    let server = cluster.authority.server(ServerId(2));
    let stranger = Authority::new().client();
    let name = server_name(ServerId(1));

    assert!(!is_refused(&ours, &own, Protocol::Client, clients, SERVER_NAME).await);
    assert!(is_refused(&ours, &stranger, Protocol::Client, clients, SERVER_NAME).await);
    assert!(is_refused(&ours, &server, Protocol::Client, clients, SERVER_NAME).await);
    assert!(is_refused(&ours, &own, Protocol::Peer, peers, &name).await);
    assert!(is_refused(&ours, &own, Protocol::Client, peers, &name).await);
    // The certificate is accepted, but the hello is a client's, so the connection is refused.
    assert!(is_refused(&ours, &server, Protocol::Peer, peers, &name).await);
}

/// The client would resume its TLS session if it could, and then present no certificate.
#[tokio::test]
async fn a_client_that_reconnects_is_refused_once_its_certificate_expires() {
    let cluster = Cluster::started(1);
    let identity = cluster.authority.client_for(Duration::from_secs(2));
    let endpoint = endpoint(&cluster.authority.pem(), &identity, Protocol::Client);
    let address = cluster.client_address(0);
    eventually(async || is_refused_from(&endpoint, address, SERVER_NAME).await).await;
}

#[test]
fn a_data_directory_in_use_is_refused() {
    let cluster = Cluster::started(1);
    let mut config = cluster.configs[0].clone();
    // Other ports, as if an operator had copied and changed the configuration.
    config.peer.listen.set_port(0);
    config.client.listen.set_port(0);
    let error = folkmoot_server::Server::start(config, Default::default()).expect_err("in use");
    assert!(matches!(error, StartError::DataDirInUse { .. }), "{error}");
}

#[test]
fn a_port_in_use_is_refused() {
    let cluster = Cluster::started(1);
    let error = folkmoot_server::Server::start(cluster.configs[0].clone(), Default::default())
        .expect_err("port in use");
    assert!(matches!(error, StartError::PortTaken { .. }), "{error}");
}

#[test]
fn a_data_directory_of_another_cluster_or_server_is_refused() {
    let mut ours = Cluster::new(3);
    ours.start(0).expect("it starts");
    ours.stop(0);
    let mut theirs = Cluster::new(3);
    theirs.configs[0].data.clone_from(&ours.configs[0].data);
    let error = theirs.start(0).expect_err("another cluster's");
    assert!(matches!(error, StartError::OtherCluster { .. }), "{error}");
    let directory = ours.configs[0].data.clone();
    ours.configs[1].data = directory;
    let error = ours.start(1).expect_err("another server's");
    assert!(matches!(error, StartError::OtherServer { .. }), "{error}");
    ours.start(0).expect("the data directory is unchanged");
}

#[track_caller]
fn certificate_error(cluster: &mut Cluster, index: usize) -> CertificateError {
    match cluster.start(index) {
        Err(StartError::Certificate(error)) => error,
        other => panic!("not refused for its certificate: {other:?}"),
    }
}

#[test]
fn certificates_are_checked_before_files_are_created() {
    let mut cluster = Cluster::new(3);
    let directory = cluster.directory.path().to_owned();
    let (other, other_key) = cluster
        .authority
        .server(ServerId(2))
        .write(&directory, "other");
    let (strange, strange_key) = Authority::new()
        .server(ServerId(1))
        .write(&directory, "strange");

    cluster.configs[0].tls.certificate = other;
    cluster.configs[0].tls.key = other_key.clone();
    let error = certificate_error(&mut cluster, 0);
    assert!(matches!(error, NotThisServer { .. }), "{error}");
    cluster.configs[0].tls.certificate = strange.clone();
    cluster.configs[0].tls.key = strange_key;
    let error = certificate_error(&mut cluster, 0);
    assert!(matches!(error, NotTrusted { .. }), "{error}");
    cluster.configs[2].tls.key = other_key;
    let error = certificate_error(&mut cluster, 2);
    assert!(matches!(error, Key { .. }), "{error}");
    assert!(!cluster.configs[0].data.exists());
}
