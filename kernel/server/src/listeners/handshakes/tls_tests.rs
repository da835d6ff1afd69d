//! Real handshakes with [`Handshakes::accept_tls`].

use rustls::HandshakeKind;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::PrivateKeyDer;
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig, ServerConnection, SupportedProtocolVersion,
};
use tokio_rustls::TlsConnector;

use super::*;
use crate::tls::provider;

const HTTP: &[u8] = b"http/1.1";

/// Returns the settings of a server, and of a client that trusts it.
fn settings(
    version: &'static SupportedProtocolVersion,
    offered: &[&'static dyn SupportedKxGroup],
) -> (ForeignTls, ClientConfig) {
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    let own = params.self_signed(&key).unwrap().der().clone();
    let server = ForeignTls::new(|provider| {
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![own.clone()], key)?;
        config.alpn_protocols = vec![HTTP.to_vec()];
        Ok::<_, rustls::Error>(config)
    });
    let mut roots = RootCertStore::empty();
    roots.add(own).unwrap();
    let provider = CryptoProvider {
        kx_groups: offered.to_vec(),
        ..provider()
    };
    let client = ClientConfig::builder_with_provider(provider.into())
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    (server.unwrap(), client)
}

/// Makes a handshake while `others` without a mark wait. Returns the server's side and the urgency with which
/// it has waited, or none if the server has refused it without a wait.
async fn handshake(
    server: &ForeignTls,
    client: ClientConfig,
    others: usize,
    is_crowded: bool,
) -> Option<(ServerConnection, Urgency)> {
    let handshakes = Handshakes::new("clients", 1, Arc::new(Services::idle().0));
    for _ in 0..others {
        lock(&handshakes.queue).push(Urgency::Unknown, oneshot::channel().0, Instant::now());
    }
    let (ours, theirs) = tokio::io::duplex(64 * 1024);
    let connector = TlsConnector::from(Arc::new(client));
    let both = async {
        let connecting = connector.connect("localhost".try_into().unwrap(), theirs);
        tokio::join!(handshakes.accept_tls(ours, server, is_crowded), connecting)
    };
    let mut both = std::pin::pin!(both);
    tokio::select! {
        (accepted, _) = &mut both => {
            assert_eq!(accepted.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
            return None;
        }
        () = handshakes.wake.notified() => {}
    }
    let (urgency, mut waiting) = lock(&handshakes.queue).waiting.pop_first().unwrap();
    waiting.pop_back().unwrap().handshake.send(()).unwrap();
    let (accepted, connected) = both.await;
    connected.unwrap();
    Some((accepted.unwrap().into_inner().1, urgency))
}

#[tokio::test]
async fn only_a_client_without_a_faster_key_exchange_gets_p384() {
    for version in [&TLS12, &TLS13] {
        for (offered, expected) in [
            (&[X25519, SECP384R1][..], X25519),
            (&[SECP384R1, SECP256R1], SECP256R1),
            (&[SECP384R1], SECP384R1),
        ] {
            let (server, client) = settings(version, offered);
            let (connection, _) = handshake(&server, client, 0, false).await.unwrap();
            let chosen = connection.negotiated_key_exchange_group().unwrap();
            assert_eq!(chosen.name(), expected.name(), "{version:?}, {offered:?}");
        }
    }
}

#[tokio::test]
async fn a_client_with_our_provider_needs_no_further_round_trip() {
    let (server, client) = settings(&TLS13, &provider().kx_groups);
    let (connection, _) = handshake(&server, client, 0, false).await.unwrap();
    assert_eq!(connection.handshake_kind(), Some(HandshakeKind::Full));
}

#[tokio::test]
async fn only_the_mark_of_a_session_counts_and_may_always_wait() {
    use Urgency::{New, Operator, Resuming, Unknown};
    let many = CROWDED_WAITING_MAX;
    for (mark, others, is_crowded, expected) in [
        (None, many, false, Some(Unknown)),
        (Some(Operator), many, false, Some(Unknown)),
        (Some(New), many, false, Some(Unknown)),
        (Some(Resuming), many, false, Some(Resuming)),
        (None, many - 1, true, Some(Unknown)),
        (None, many, true, None),
        (Some(Operator), many, true, None),
        (Some(Resuming), many, true, Some(Resuming)),
    ] {
        let (server, mut client) = settings(&TLS13, &[X25519]);
        let names = [HTTP].into_iter().chain(mark.map(Urgency::mark));
        client.alpn_protocols = names.map(<[u8]>::to_vec).collect();
        let waited = handshake(&server, client, others, is_crowded).await;
        let urgency = waited.map(|(_, urgency)| urgency);
        assert_eq!(urgency, expected, "{mark:?}, {others}, {is_crowded}");
    }
}
