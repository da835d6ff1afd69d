//! A client that sends and receives single frames, so that tests can violate the protocol.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use folkmoot_proto::client::{
    ClientFrame, ControlReply, ControlRequest, NodeKind, Operation, Query, Read, ReadOutcome,
    ReadRefusal, Request, ServerFrame, ServerStatus, TreeOperation,
};
use folkmoot_proto::handshake::{Protocol, SERVER_NAME, Version};
use folkmoot_proto::reply::{Outcome, Refusal, Reply, TreeOutcome};
use folkmoot_proto::{ReadId, RequestId, ServerId, SessionId, SessionSecret, Zxid, frame};
use quinn::crypto::rustls::QuicClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::certificates::Issued;

/// The maximum time for each step of a test.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// Returns an endpoint that uses a certificate, and the newest version of a protocol.
pub(crate) fn endpoint(ca: &str, identity: &Issued, protocol: Protocol) -> quinn::Endpoint {
    endpoint_with(ca, identity, vec![protocol.name(Version::NEWEST)])
}

/// Returns an endpoint that uses a certificate and offers these names of protocols.
pub(crate) fn endpoint_with(ca: &str, identity: &Issued, alpn: Vec<Vec<u8>>) -> quinn::Endpoint {
    let mut endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().expect("an address"))
        .expect("a loopback port");
    endpoint.set_default_client_config(client_config(ca, identity, alpn));
    endpoint
}

pub(crate) fn client_config(
    ca: &str,
    identity: &Issued,
    alpn: Vec<Vec<u8>>,
) -> quinn::ClientConfig {
    let provider = Arc::new(folkmoot_io::verifier::provider());
    let mut roots = rustls::RootCertStore::empty();
    for authority in CertificateDer::pem_slice_iter(ca.as_bytes()) {
        roots.add(authority.expect("PEM")).expect("an authority");
    }
    let chain = CertificateDer::pem_slice_iter(identity.certificate.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .expect("PEM");
    let tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("TLS 1.3")
        .with_root_certificates(roots);
    let mut tls = if chain.is_empty() {
        tls.with_no_client_auth()
    } else {
        let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).expect("PEM");
        let tls = tls.with_client_auth_cert(chain, key);
        tls.expect("a certificate and its key")
    };
    tls.alpn_protocols = alpn;
    let crypto = QuicClientConfig::try_from(tls).expect("a cipher for QUIC");
    quinn::ClientConfig::new(Arc::new(crypto))
}

/// Waits until the server closes the connection, and returns its reason as a client shows it.
pub(crate) async fn close_reason(connection: &quinn::Connection) -> String {
    match within(connection.closed()).await {
        quinn::ConnectionError::ApplicationClosed(close) => {
            let text = String::from_utf8_lossy(&close.reason).into_owned();
            folkmoot_proto::client::Closure::decode(text).to_string()
        }
        other => panic!("not closed by the server: {other}"),
    }
}

/// Frames on a bidirectional stream.
pub(crate) struct Frames {
    pub(crate) send: quinn::SendStream,
    receive: quinn::RecvStream,
    buffer: BytesMut,
}

impl Frames {
    pub(crate) async fn open(connection: &quinn::Connection) -> Self {
        Self::try_open(connection).await.expect("a stream")
    }

    /// A server rejects a certificate after the client has finished its handshake.
    pub(crate) async fn try_open(connection: &quinn::Connection) -> Option<Self> {
        let (send, receive) = connection.open_bi().await.ok()?;
        Some(Self {
            send,
            receive,
            buffer: BytesMut::new(),
        })
    }

    pub(crate) async fn control(&mut self, request: &ControlRequest) {
        self.try_control(request).await.expect("writable");
    }

    pub(crate) async fn try_control(&mut self, request: &ControlRequest) -> Option<()> {
        let mut bytes = Vec::new();
        frame::encode(request, Version::NEWEST, &mut bytes).expect("encodes");
        self.send.write_all(&bytes).await.ok()
    }

    pub(crate) async fn session(&mut self, request: &ClientFrame) {
        self.try_session(request)
            .await
            .expect("a stream that lives");
    }

    async fn try_session(&mut self, request: &ClientFrame) -> Result<(), StreamLost> {
        let mut bytes = Vec::new();
        frame::encode(request, Version::NEWEST, &mut bytes).expect("encodes");
        self.send.write_all(&bytes).await.map_err(|_| StreamLost)
    }

    /// Returns the payload of the next frame; none if the stream has ended or was lost.
    async fn payload(&mut self) -> Option<bytes::Bytes> {
        loop {
            if let Some(payload) = frame::split(&mut self.buffer).expect("frames") {
                return Some(payload);
            }
            let chunk = self.receive.read_chunk(65536, true).await.ok()??;
            self.buffer.extend_from_slice(&chunk.bytes);
        }
    }

    pub(crate) async fn control_reply(&mut self) -> Option<ControlReply> {
        let payload = within(self.payload()).await?;
        Some(frame::from_bytes(&payload).expect("a control frame"))
    }

    pub(crate) async fn server_frame(&mut self) -> Option<ServerFrame> {
        let payload = within(self.payload()).await?;
        Some(frame::from_bytes(&payload).expect("a session's frame"))
    }
}

/// A connection after its hello.
pub(crate) struct Client {
    pub(crate) connection: quinn::Connection,
    pub(crate) control: Frames,
}

impl Client {
    pub(crate) async fn connect(endpoint: &quinn::Endpoint, address: SocketAddr) -> Self {
        let connecting = endpoint.connect(address, SERVER_NAME).expect("an address");
        let connection = within(connecting).await.expect("a connection");
        let mut control = Frames::open(&connection).await;
        control
            .control(&ControlRequest::Hello { cluster: None })
            .await;
        match control.control_reply().await {
            Some(ControlReply::Welcome { .. }) => {}
            other => panic!("not a welcome: {other:?}"),
        }
        Self {
            connection,
            control,
        }
    }

    pub(crate) async fn status(&mut self) -> ServerStatus {
        self.control.control(&ControlRequest::Status).await;
        loop {
            match self.control.control_reply().await {
                Some(ControlReply::Status(status)) => return *status,
                Some(_) => {}
                None => panic!("the connection was lost"),
            }
        }
    }

    /// Waits until the server has a leader.
    pub(crate) async fn leader(&mut self) -> ServerId {
        found(async || self.status().await.leader).await
    }

    /// Opens a session. Tries again until the server has a leader.
    pub(crate) async fn session(&self) -> Session {
        found(async || {
            let secret = SessionSecret(secret_bytes());
            let mut frames = Frames::open(&self.connection).await;
            frames
                .session(&ClientFrame::Open {
                    secret,
                    // This client sends no heartbeats, also while a slow step of its test runs.
                    timeout_ms: 60_000,
                })
                .await;
            let ServerFrame::Attached { session, .. } = frames.server_frame().await? else {
                return None;
            };
            Some(Session {
                id: session,
                secret,
                frames,
                last: RequestId::ZERO,
                reads: 0,
            })
        })
        .await
    }

    /// Resumes a session on this connection. Tries again until the server has a leader.
    pub(crate) async fn resume(&self, former: &Session) -> Session {
        found(async || self.try_resume(former).await.ok()).await
    }

    /// Fails if the attachment is refused, or if a later one closes the stream immediately.
    async fn try_resume(&self, former: &Session) -> Result<Session, StreamLost> {
        let mut frames = Frames::open(&self.connection).await;
        let resume = ClientFrame::Resume {
            session: former.id,
            secret: former.secret,
            last_seen: Zxid::ZERO,
        };
        frames.try_session(&resume).await?;
        let attached = frames.server_frame().await;
        let Some(ServerFrame::Attached {
            session, last_id, ..
        }) = attached
        else {
            return Err(StreamLost);
        };
        frames.try_session(&ClientFrame::WatchesResumed).await?;
        Ok(Session {
            id: session,
            secret: former.secret,
            frames,
            last: last_id,
            reads: former.reads,
        })
    }
}

#[derive(Debug)]
struct StreamLost;

/// A session on its stream, with one request at a time.
pub(crate) struct Session {
    pub(crate) id: SessionId,
    pub(crate) secret: SessionSecret,
    pub(crate) frames: Frames,
    pub(crate) last: RequestId,
    reads: u64,
}

impl Session {
    /// Sends a request, repeatedly if necessary, and returns the reply.
    pub(crate) async fn request(&mut self, operation: Operation) -> Reply {
        let reply = within(self.try_request(operation)).await;
        reply.expect("the session's stream lives")
    }

    async fn try_request(&mut self, operation: Operation) -> Result<Reply, StreamLost> {
        self.last = self.last.next();
        let request = ClientFrame::Request(Request {
            id: self.last,
            acked_up_to: RequestId(self.last.0 - 1),
            guards: Vec::new(),
            operation,
        });
        let mut send = true;
        loop {
            if send {
                self.frames.try_session(&request).await?;
            }
            send = false;
            match self.frames.server_frame().await {
                Some(ServerFrame::Reply { id, reply, .. }) if id == self.last => return Ok(reply),
                Some(ServerFrame::NotAdmitted { .. }) => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    send = true;
                }
                Some(ServerFrame::Rewind { next }) if next <= self.last => send = true,
                Some(_) => {}
                None => return Err(StreamLost),
            }
        }
    }

    pub(crate) async fn create(&mut self, path: &str, data: &[u8]) {
        let create = TreeOperation::create(path, data, NodeKind::PERSISTENT);
        let reply = self.request(create.into()).await;
        let created = TreeOutcome::Created { sequence: None };
        assert_eq!(reply, Ok(Outcome::Tree(created)), "{path}");
    }

    /// Like [`Session::create`], for a session like that of [`Session::get_resuming`]. A request on
    /// a stream that was lost may have taken effect.
    pub(crate) async fn create_resuming(&mut self, client: &Client, path: &str, data: &[u8]) {
        let create = Operation::from(TreeOperation::create(path, data, NodeKind::PERSISTENT));
        let mut lost = false;
        let reply = within(async {
            loop {
                match self.try_request(create.clone()).await {
                    Ok(reply) => return reply,
                    Err(StreamLost) => *self = client.resume(self).await,
                }
                lost = true;
            }
        })
        .await;
        let done = matches!(reply, Ok(Outcome::Tree(_)));
        let done_before = lost && matches!(reply, Err(Refusal::NodeExists { .. }));
        assert!(done || done_before, "{path}: {reply:?}");
    }

    /// Makes a linearizable read. Repeats it while there is no leader.
    pub(crate) async fn get(&mut self, path: &str) -> Option<Vec<u8>> {
        let answer = within(self.get_unless_lost(path)).await;
        answer.expect("the session's stream lives")
    }

    /// Like [`Session::get`], for a session that was resumed while the cluster had no leader. An
    /// attachment that was refused may still be logged, after the successful one, and then closes
    /// its stream (rule R15). The session is resumed again in that case.
    pub(crate) async fn get_resuming(&mut self, client: &Client, path: &str) -> Option<Vec<u8>> {
        within(async {
            loop {
                match self.get_unless_lost(path).await {
                    Ok(answer) => return answer,
                    Err(StreamLost) => *self = client.resume(self).await,
                }
            }
        })
        .await
    }

    async fn get_unless_lost(&mut self, path: &str) -> Result<Option<Vec<u8>>, StreamLost> {
        loop {
            match self.try_get(path).await? {
                Ok(ReadOutcome::Node { data, .. }) => return Ok(Some(data)),
                Err(ReadRefusal::NoNode { .. }) => return Ok(None),
                Err(ReadRefusal::NoLeader) => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                other => panic!("not an answer to a get: {other:?}"),
            }
        }
    }

    async fn try_get(
        &mut self,
        path: &str,
    ) -> Result<Result<ReadOutcome, ReadRefusal>, StreamLost> {
        self.reads += 1;
        let read_id = ReadId(self.reads);
        let read = ClientFrame::Read(Read {
            id: read_id,
            after: self.last,
            linearizable: true,
            query: Query::Get { path: path.into() },
        });
        self.frames.try_session(&read).await?;
        loop {
            match self.frames.server_frame().await {
                Some(ServerFrame::ReadReply { id, result, .. }) if id == read_id => {
                    return Ok(result);
                }
                Some(_) => {}
                None => return Err(StreamLost),
            }
        }
    }
}

/// Waits for a future, and panics after [`PATIENCE`].
pub(crate) async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future)
        .await
        .expect("the step ends within the time limit")
}

/// Checks a condition again and again until it holds, and panics after [`PATIENCE`].
pub(crate) async fn eventually(mut holds: impl AsyncFnMut() -> bool) {
    found(async || holds().await.then_some(())).await;
}

/// Calls `look` again and again until it returns a result, and panics after [`PATIENCE`].
async fn found<T>(mut look: impl AsyncFnMut() -> Option<T>) -> T {
    within(async {
        loop {
            if let Some(found) = look().await {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await
}

/// Waits until both servers have applied the same transactions, and compares their states.
pub(crate) async fn assert_same_state(one: &mut Client, other: &mut Client) {
    let (here, there) = found(async || {
        let (here, there) = (one.status().await, other.status().await);
        (here.applied_zxid == there.applied_zxid).then_some((here, there))
    })
    .await;
    assert_eq!(here.state_hash, there.state_hash);
}

/// Returns new bytes each time, because every session needs its own secret.
fn secret_bytes() -> [u8; 32] {
    use std::sync::atomic::{AtomicU64, Ordering};
    static NEXT: AtomicU64 = AtomicU64::new(1);
    let mut bytes = [7; 32];
    bytes[..8].copy_from_slice(&NEXT.fetch_add(1, Ordering::Relaxed).to_le_bytes());
    bytes
}
