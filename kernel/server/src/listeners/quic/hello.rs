//! The first frame of a connection, at which a client is admitted or refused.

use folkmoot_io::urgency::Urgency;
use folkmoot_proto::access::is_join_identity;
use folkmoot_proto::client::ControlRequest;

use super::{Budget, Client, ClientsContext, Handle, Tenant, audit};
use crate::listeners::admission::{Authenticated, Rejection};
use crate::shares::ConnectionPermits;
use crate::transport::close::Close;
use crate::transport::stream::{FrameReader, Outgoing, Sink};

/// The bytes that are kept for a hello. Anybody can send one, because a token needs no certificate.
const HELLO_BYTES_MAX: usize = 1024;

/// Reads the hello from the control stream, and answers it. Sets `identity` once the client has
/// proved one.
///
/// The control stream stays in `stream` unless the client is admitted. The caller must close the
/// connection before it drops the stream, or the client can see the stream end without a reason.
pub(super) async fn greet(
    connection: &Handle,
    proved: Option<Authenticated>,
    (urgency, connection_permits): (Urgency, ConnectionPermits),
    budget: &Budget,
    context: &ClientsContext,
    identity: &mut Option<String>,
    stream: &mut Option<(Sink, FrameReader)>,
) -> Result<(Client, Outgoing, FrameReader), Close> {
    let version = connection.version().ok_or(Close::Version)?;
    let (send, receive) = connection.accept().await.ok_or(Close::Gone)?;
    let reader = FrameReader::new(receive, version, budget.unfinished.clone());
    let (_, reader) = stream.insert((send, reader));
    let hello = reader.read_short(HELLO_BYTES_MAX).await?;
    let from = connection.address();
    let denied = match context.services.view.status().has_caught_up {
        true => Close::Denied,
        false => Close::NotYetAdmitted,
    };
    let denied = |rejection: Rejection| denied(rejection.to_string());
    let gate = context.services.view.gate();
    let (cluster, authenticated) = match hello {
        Some(ControlRequest::Hello { cluster }) => (
            cluster,
            proved.map_or_else(|| by_certificate(connection), Ok),
        ),
        Some(ControlRequest::HelloWithToken(hello)) => {
            let (cluster, token) = *hello;
            (cluster, Authenticated::by_token(&gate, &token, from))
        }
        _ => return Err(Close::NoHello),
    };
    let authenticated = authenticated
        .inspect_err(|reason| audit::log_unproved(reason, from, &context.services))
        .map_err(denied)?;
    *identity = Some(authenticated.credential.identity.clone());
    let ours = context.greeting.cluster;
    if let Some(theirs) = cluster.filter(|theirs| *theirs != ours) {
        return Err(Close::OtherCluster { theirs, ours });
    }
    if let Err(reason) = authenticated.check(&gate) {
        audit::log_rejection(&reason, &authenticated.credential, &context.services);
        // A token that is newer than this server's state looks like a used one.
        let (own, status) = (
            &authenticated.credential.identity,
            context.services.view.status(),
        );
        if is_join_identity(own) && !(status.has_caught_up && status.has_leader) {
            let text = format!("{own} has a join token that this server cannot check yet");
            return Err(Close::NotYetAdmitted(text));
        }
        return Err(denied(reason));
    }
    let team = authenticated.team(&gate);
    let assign = |team| {
        context
            .handshakes
            .assign(team, urgency, &connection_permits, &budget.account)
    };
    let team_queue = team.map(assign).transpose()?;
    if let Handle::Tcp(connection) = connection {
        connection.admit();
    }
    let Some((send, reader)) = stream.take() else {
        unreachable!("the stream was stored above");
    };
    // Heartbeats are small, and must not wait behind large values.
    if let Sink::Quic(stream) = &send {
        let _ = stream.set_priority(1);
    }
    let control = Outgoing::new(budget.unread.clone());
    let writer = control.clone();
    let write = async move { writer.write_to_client(send, |_| {}).await };
    context.services.fatal.spawn(write);
    let _ = control.push_frame(&context.greeting.welcome(), version);
    let client = Client {
        handle: connection.clone(),
        version,
        authenticated,
        tenant: Tenant::new(team_queue),
    };
    Ok((client, control, reader))
}

fn by_certificate(connection: &Handle) -> Result<Authenticated, Rejection> {
    let chain = connection.chain().unwrap_or_default();
    Authenticated::by_certificate(&chain, connection.address())
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, OnceLock};
    use std::task::{Context, Wake, Waker};

    use folkmoot_io::pipes;
    use folkmoot_proto::frame;
    use folkmoot_proto::handshake::{Protocol, Version};
    use quinn::crypto::rustls::QuicClientConfig;
    use rustls::pki_types::PrivateKeyDer;
    use tokio::io::AsyncReadExt as _;

    use super::super::{Entrance, Presented, serve};
    use super::*;

    const TEAMS: &str = r#"{"role": {
        "pay": {"members": ["pay"], "read": ["/pay"]},
        "shop": {"members": ["shop"], "read": ["/shop"]}}}"#;

    /// Returns the endpoints of a server, and of a client that trusts it.
    fn endpoints(stage: &folkmoot_stages::Stage) -> (folkmoot_quic::Endpoint, quinn::Endpoint) {
        let key = rcgen::KeyPair::generate().unwrap();
        let params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        let own = params.self_signed(&key).unwrap().der().clone();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(own.clone()).unwrap();
        let provider = Arc::new(folkmoot_io::verifier::provider());
        let mut serving = rustls::ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![own], PrivateKeyDer::Pkcs8(key.serialize_der().into()))
            .unwrap();
        let mut dialling = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        serving.alpn_protocols = vec![Protocol::Client.name(Version::NEWEST)];
        dialling.alpn_protocols.clone_from(&serving.alpn_protocols);

        let any = "127.0.0.1:0".parse().unwrap();
        let mut client = quinn::Endpoint::client(any).unwrap();
        let dialling = QuicClientConfig::try_from(dialling).unwrap();
        client.set_default_client_config(quinn::ClientConfig::new(Arc::new(dialling)));
        let serving = crate::transport::serving(serving, Protocol::Client).unwrap();
        let socket = std::net::UdpSocket::bind(any).unwrap();
        let server = folkmoot_quic::Endpoint::new(stage, socket, Default::default(), Some(serving));
        (server.unwrap(), client)
    }

    /// Records whether the connection is closed at the moment when a reader is woken.
    struct Witness(pipes::Connection, OnceLock<bool>);

    impl Wake for Witness {
        fn wake(self: Arc<Self>) {
            let _ = self.1.set(self.0.close_reason().is_some());
        }
    }

    #[tokio::test]
    async fn a_refused_connection_closes_before_its_control_stream_ends() {
        let (context, _events) = super::super::tests::context();
        let (ours, theirs) = pipes::Connection::pair();
        let (writer, mut reader) = theirs.open();
        // A stream without a hello is refused.
        drop(writer);
        let witness = Arc::new(Witness(theirs, OnceLock::new()));
        let waker = Waker::from(witness.clone());
        let read = std::pin::pin!(reader.read_u8());
        assert!(read.poll(&mut Context::from_waker(&waker)).is_pending());

        let ours = Handle::Pipes(ours, "127.0.0.1:0".parse().unwrap());
        let arrival = (Urgency::New, ConnectionPermits::default());
        Box::pin(serve(ours, None, arrival, context)).await;
        assert_eq!(witness.1.get(), Some(&true));
    }

    #[tokio::test]
    async fn r55_a_team_has_a_share_of_the_connections_over_quic() {
        let (context, _events) = super::super::tests::context();
        context.services.publish_document(TEAMS);
        context.services.buffers.set_connections_max(16);
        let stage = crate::fatal::tests::stage();
        let (server, client) = endpoints(&stage);
        let address = server.local_addr().unwrap();
        let (mut hello, mut kept) = (Vec::new(), Vec::new());
        let request = ControlRequest::Hello { cluster: None };
        frame::encode(&request, Version::NEWEST, &mut hello).unwrap();
        let mut connect = async |identity: &str, urgency: Urgency| {
            let accepting = async { server.accept().await.unwrap().await.unwrap() };
            let connecting = client.connect(address, "localhost").unwrap();
            let (ours, theirs) = tokio::join!(accepting, connecting);
            let (ours, theirs) = (Handle::Quic(ours), theirs.unwrap());
            let proved = Some(Authenticated::anonymous(identity, ours.address()));
            let arrival = (urgency, ConnectionPermits::default());
            let serving = tokio::spawn(serve(ours, proved, arrival, context.clone()));
            let (mut send, mut receive) = theirs.open_bi().await.unwrap();
            send.write_all(&hello).await.unwrap();
            if receive.read_exact(&mut [0]).await.is_err() {
                serving.await.unwrap();
                return Err(theirs.closed().await.to_string());
            }
            kept.push((theirs, send, receive));
            Ok(())
        };
        // New clients get 14 connections, and a team three quarters of these.
        for _ in 0..11 {
            connect("shop", Urgency::New).await.unwrap();
        }
        let refusal = connect("shop", Urgency::New).await.unwrap_err();
        assert!(refusal.contains("the team shop has its share"), "{refusal}");

        // HTTP makes this check before it begins a watch.
        let entrance = Entrance::new(context.clone(), tokio::runtime::Handle::current());
        for (identity, has_room) in [("shop", false), ("pay", true)] {
            let caller = entrance
                .admit(Presented::Nothing(identity), address)
                .unwrap();
            assert_eq!(entrance.check_room(&caller).is_ok(), has_room);
        }
        connect("shop", Urgency::Resuming).await.unwrap();
        connect("pay", Urgency::New).await.unwrap();
    }
}
