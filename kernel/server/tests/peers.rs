//! The connections between servers. The test takes the place of server 1.

use std::sync::Arc;

use bytes::BytesMut;
use folkmoot_proto::ServerId;
use folkmoot_proto::frame::{self, Frame};
use folkmoot_proto::handshake::{Protocol, Version, server_name};
use folkmoot_proto::peer::{PeerHello, PeerMessage, PeerProcess, StreamPurpose};
use quinn::crypto::rustls::QuicServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::mpsc;

use crate::support::client::{client_config, within};
use crate::support::cluster::Cluster;

fn first_server(cluster: &Cluster) -> quinn::Endpoint {
    let identity = cluster.authority.server(ServerId(1));
    let certificate = CertificateDer::from_pem_slice(identity.certificate.as_bytes()).unwrap();
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
    let provider = Arc::new(folkmoot_io::verifier::provider());
    let mut tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .unwrap();
    tls.alpn_protocols = vec![Protocol::Peer.name(Version::NEWEST)];
    let dialling = client_config(
        &cluster.authority.pem(),
        &identity,
        tls.alpn_protocols.clone(),
    );
    let crypto = QuicServerConfig::try_from(tls).unwrap();
    let serving = quinn::ServerConfig::with_crypto(Arc::new(crypto));
    let mut endpoint = quinn::Endpoint::server(serving, cluster.peer_address(0)).unwrap();
    endpoint.set_default_client_config(dialling);
    endpoint
}

struct Reader(quinn::RecvStream, BytesMut);

impl Reader {
    async fn accept(connection: &quinn::Connection) -> Option<(Self, PeerHello)> {
        let mut reader = Self(connection.accept_uni().await.ok()?, BytesMut::new());
        let hello = reader.next().await?;
        reader.next::<PeerProcess>().await?;
        Some((reader, hello))
    }

    async fn next<T: Frame>(&mut self) -> Option<T> {
        loop {
            if let Some(payload) = frame::split(&mut self.1).unwrap() {
                return Some(T::from_payload(&payload, Version::NEWEST).unwrap());
            }
            let chunk = self.0.read_chunk(65536, true).await.ok()??;
            self.1.extend_from_slice(&chunk.bytes);
        }
    }
}

async fn send(stream: &mut quinn::SendStream, value: &impl Frame) -> Option<()> {
    let mut bytes = Vec::new();
    frame::encode(value, Version::NEWEST, &mut bytes).unwrap();
    stream.write_all(&bytes).await.ok()
}

/// Asks for a report, and waits for it on the same connection. Returns none if that is lost, and
/// otherwise also the server's streams: dropping them would make it choose a connection again.
async fn ask(
    connecting: quinn::Connecting,
    hello: &PeerHello,
) -> Option<(quinn::Connection, [Reader; 2])> {
    let connection = connecting.await.ok()?;
    let mut stream = connection.open_uni().await.ok()?;
    send(&mut stream, hello).await?;
    send(&mut stream, &PeerProcess { starts: 1, run: 1 }).await?;
    let (mut ordered, _) = Reader::accept(&connection).await?;
    let (mut priority, _) = Reader::accept(&connection).await?;
    send(&mut stream, &PeerMessage::AskReport { round: 1 }).await?;
    loop {
        let message = tokio::select! {
            message = ordered.next::<PeerMessage>() => message?,
            message = priority.next::<PeerMessage>() => message?,
        };
        if matches!(message, PeerMessage::Report(_)) {
            return Some((connection, [ordered, priority]));
        }
    }
}

#[tokio::test]
async fn a_server_answers_on_the_newest_connection_of_a_peer_with_a_lower_id() {
    let mut cluster = Cluster::new(3);
    let endpoint = first_server(&cluster);
    cluster.start(1).unwrap();
    let (greeted, mut hellos) = mpsc::unbounded_channel();
    let listener = endpoint.clone();
    tokio::spawn(async move {
        while let Some(incoming) = listener.accept().await {
            let greeted = greeted.clone();
            tokio::spawn(async move {
                let connection = incoming.await.ok()?;
                let (_reader, hello) = Reader::accept(&connection).await?;
                greeted.send(hello).ok()?;
                Some(connection.closed().await)
            });
        }
    });
    let mut hello: PeerHello = within(hellos.recv()).await.unwrap();
    assert_eq!(hello.purpose, StreamPurpose::Greeting);
    (hello.from, hello.purpose, hello.address) = (ServerId(1), StreamPurpose::Ordered, None);
    within(async {
        // The first stays open, like a connection whose end the server has not noticed.
        let mut answered = Vec::new();
        while answered.len() < 2 {
            let connecting = endpoint.connect(cluster.peer_address(1), &server_name(ServerId(2)));
            answered.extend(ask(connecting.unwrap(), &hello).await);
        }
        let (first, _) = &answered[0];
        first.closed().await;
    })
    .await;
}
