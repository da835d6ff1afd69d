//! Accepts connections, and ends those that are slow, idle or too many.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::response::Response;
use folkmoot_io::accept::next_connection;
use folkmoot_io::urgency::Urgency;
use folkmoot_proto::access::Team;
use folkmoot_server::{
    BeyondShare, ConnectionPermits, Entrance, ForeignTls, Handshakes, PoolPermit, SharedPool,
};
use hyper::service::Service as _;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use rustls::pki_types::CertificateDer;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Notify, SetOnce, oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::lock;
use crate::unsent::keep_until_sent;

/// The time for a handshake, and then for a request with a valid credential. Without one, the
/// connection has the same time again to finish its responses.
const STRANGER_TIMEOUT: Duration = Duration::from_secs(5);
/// The time after the last request with a valid credential at which a connection takes no further
/// ones. Its responses continue.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for which a client can leave sent data unread or unacknowledged.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The size of a request's head. It holds the longest path of a node, if little of it is escaped.
const HEAD_BYTES_MAX: u32 = 64 * 1024;
/// The number of concurrent requests on a connection with HTTP/2.
const STREAMS_MAX: u32 = 256;
/// The bytes of request bodies that such a connection buffers.
const WINDOW_BYTES: u32 = 256 * 1024;
/// The default number of connections. It suffices for scrapers and probes.
const CONNECTIONS_MAX: usize = 64;
/// The unread responses on all connections of a listener that have HTTP/2, but no valid credential.
const STRANGERS_RESPONSES_MAX: usize = 1024;

/// The connection of a request, among its extensions.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    /// The client's certificate and its issuers, which the handshake has verified.
    pub(crate) certificate: Option<Arc<[CertificateDer<'static>]>>,
    state: Arc<PeerState>,
}

#[derive(Debug, Default)]
struct PeerState {
    connection_permits: ConnectionPermits,
    /// Whether few further connections were permitted when this one arrived.
    is_crowded: bool,
    /// The identity of the last admitted request.
    identity: Mutex<Option<String>>,
    handshakes: Option<Arc<Handshakes>>,
    /// See [`STRANGERS_RESPONSES_MAX`].
    strangers: SharedPool,
    has_credential: AtomicBool,
    was_admitted: AtomicBool,
    admitted: Notify,
    refused: Notify,
    expiry: SetOnce<SystemTime>,
}

impl Peer {
    /// Records a request with a valid credential, which keeps the connection open. A proxy's connection
    /// counts for the team of its last admitted request. A team beyond its share ends only a connection
    /// that has had none, because other teams can depend on it.
    pub(crate) fn admit(&self, team: Option<&Team>, urgency: Urgency) -> Result<(), BeyondShare> {
        let state = &self.state;
        state.has_credential.store(true, Ordering::Relaxed);
        let assigned = team.map_or(Ok(()), |team| {
            state.connection_permits.assign(team, urgency)
        });
        match &assigned {
            Ok(()) => {
                state.was_admitted.store(true, Ordering::Relaxed);
                state.admitted.notify_one();
            }
            Err(refusal) => {
                tracing::warn!(from = %self.address, "refused a connection: {refusal}");
                state
                    .handshakes
                    .as_deref()
                    .inspect(|all| all.refused_team());
                if !state.was_admitted.load(Ordering::Relaxed) {
                    self.refuse();
                }
            }
        }
        assigned
    }

    /// Records the identity of an admitted request. A change of roles moves the connection to its new team.
    pub(crate) fn identify(&self, identity: &str) {
        let mut last = lock(&self.state.identity);
        if last.as_deref() != Some(identity) {
            *last = Some(identity.to_owned());
        }
    }

    /// Ends the connection after its responses.
    pub(crate) fn refuse(&self) {
        self.state.refused.notify_one();
    }

    /// Breaks the connection when its certificate expires. The client then resumes its streams and waits
    /// with a renewed one, whereas a refusal would be final.
    pub(crate) fn close_at(&self, expiry: SystemTime) {
        let _ = self.state.expiry.set(expiry);
    }

    async fn expired(&self) {
        let expiry = *self.state.expiry.wait().await;
        let left = || expiry.duration_since(SystemTime::now()).unwrap_or_default();
        let mut timer = pin!(sleep(left()));
        // The kernel's refusal can wake the connection before this timer does.
        let passed = poll_fn(|context| match left().is_zero() {
            true => Poll::Ready(()),
            false => timer.as_mut().poll(context),
        });
        passed.await;
    }

    /// Counts a response on a connection with HTTP/2. An error resets its stream.
    async fn count(&self, response: Response) -> io::Result<Response> {
        if self.state.has_credential.load(Ordering::Relaxed) {
            return Ok(response);
        }
        let (strangers, team) = (&self.state.strangers, Team::at(self.address.ip()));
        let place = strangers.take(Some(&team), STRANGERS_RESPONSES_MAX);
        let place = place.ok_or(io::ErrorKind::QuotaExceeded)?;
        Ok(keep_until_sent(response, place).await)
    }
}

/// What a listener for clients has beyond that of the monitor.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    /// The listener may have the port to which the server's clients fall back from UDP.
    pub(crate) entrance: Entrance,
    pub(crate) handshakes: Arc<Handshakes>,
}

/// A bound socket.
#[derive(Debug)]
pub(crate) struct Listener {
    what: &'static str,
    socket: std::net::TcpListener,
    pub(crate) connections_max: usize,
    /// The settings for new connections, if they use TLS.
    pub(crate) tls: Option<watch::Receiver<ForeignTls>>,
    /// None for the monitor, which must answer while the server starts or is full.
    pub(crate) api: Option<Api>,
}

impl Listener {
    /// `what` is the section of the configuration.
    pub(crate) fn bind(what: &'static str, address: SocketAddr) -> io::Result<Self> {
        let socket = std::net::TcpListener::bind(address)?;
        socket.set_nonblocking(true)?;
        // The default backlog would drop the clients of a failed server, which arrive together.
        SockRef::from(&socket).listen(4096)?;
        Ok(Self {
            what,
            socket,
            connections_max: CONNECTIONS_MAX,
            tls: None,
            api: None,
        })
    }

    pub(crate) fn address(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// Serves connections until the runtime ends.
    pub(crate) async fn serve(self, router: Router) {
        let (what, slots, strangers) = (self.what, SharedPool::default(), SharedPool::default());
        let socket = match tokio::net::TcpListener::from_std(self.socket) {
            Ok(socket) => socket,
            Err(error) => return tracing::error!(%error, "cannot serve {what}.listen"),
        };
        loop {
            let (stream, from) = next_connection(&socket, what).await;
            let from = SocketAddr::new(from.ip().to_canonical(), from.port());
            let Some(slot) = slots.take(Some(&Team::at(from.ip())), self.connections_max) else {
                tracing::warn!(%from, "refused a connection: {what}.listen has too many");
                if let Some(api) = &self.api {
                    api.handshakes.refused(
                        "they or one address have too many connections: find it in the log, or raise \
                         LimitNOFILE or ulimit -n, up to 65536",
                    );
                }
                if self.tls.is_none() {
                    refuse(stream);
                }
                continue;
            };
            let counted = self
                .api
                .as_ref()
                .map(|api| api.handshakes.count_socket(from.ip()));
            if matches!(counted, Some(None)) {
                if self.tls.is_none() {
                    refuse(stream);
                }
                continue;
            }
            let (tls, router) = (
                self.tls.as_ref().map(|tls| tls.borrow().clone()),
                router.clone(),
            );
            let api = self.api.clone();
            let permits = Vec::from_iter([slot].into_iter().chain(counted.flatten()));
            let state = Arc::new(PeerState {
                is_crowded: permits.iter().any(PoolPermit::is_crowded),
                connection_permits: ConnectionPermits::new(permits),
                handshakes: api.as_ref().map(|api| api.handshakes.clone()),
                strangers: strangers.clone(),
                ..PeerState::default()
            });
            tokio::spawn(async move {
                let ended = tokio::select! {
                    ended = connect(stream, from, state.clone(), tls, api.clone(), router) => ended,
                    never = follow_team(&state, api.as_ref()) => match never {},
                };
                if let Err(error) = ended {
                    tracing::debug!(%from, %error, "a connection at {what}.listen has failed");
                }
            });
        }
    }
}

/// Moves a connection to another team after a change of roles, even if it is idle or carries a watch.
async fn follow_team(state: &PeerState, api: Option<&Api>) -> Infallible {
    let Some(api) = api else {
        std::future::pending().await
    };
    let identity = || lock(&state.identity).clone();
    api.entrance
        .follow_team(&state.connection_permits, identity)
        .await
}

/// Answers without reading the request, as far as the socket takes it.
fn refuse(stream: TcpStream) {
    let body = r#"{"error":{"code":"too-many-connections","message":"the server has too many connections: reuse yours, or try another server","retryable":true,"outcome_unknown":false}}"#;
    let response = format!(
        "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\nretry-after: 1\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let stream = stream.into_std();
    let _ = stream.and_then(|mut stream| stream.write(response.as_bytes()));
}

async fn connect(
    mut stream: TcpStream,
    address: SocketAddr,
    state: Arc<PeerState>,
    tls: Option<ForeignTls>,
    api: Option<Api>,
    router: Router,
) -> io::Result<()> {
    if let Some(api) = &api {
        match timeout(STRANGER_TIMEOUT, api.entrance.divert(stream)).await?? {
            Some(kept) => stream = kept,
            None => return Ok(()),
        }
        if tls.is_none() && !api.handshakes.has_room() {
            refuse(stream);
            return Ok(());
        }
    }
    stream.set_nodelay(true)?;
    let socket = SockRef::from(&stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(UNREAD_TIMEOUT))?;
    socket.set_tcp_user_timeout(Some(UNREAD_TIMEOUT))?;
    let mut peer = Peer {
        address,
        certificate: None,
        state,
    };
    let Some((tls, api)) = tls.zip(api) else {
        return answer(stream, peer, router).await;
    };
    let is_crowded = peer.state.is_crowded;
    let handshake = api.handshakes.accept_tls(stream, &tls, is_crowded);
    let handshake = timeout(STRANGER_TIMEOUT, handshake);
    let stream = handshake.await?.inspect_err(|error| {
        // Probes of load balancers close their connections without a handshake.
        if error.kind() == io::ErrorKind::InvalidData {
            tracing::warn!(from = %address, %error, "the TLS handshake of an HTTP client has failed");
            api.entrance.audit_tls(address, error);
        }
    })?;
    let chain = stream.get_ref().1.peer_certificates();
    peer.certificate = chain.filter(|chain| !chain.is_empty()).map(Arc::from);
    let _recorded = chain.and_then(|chain| api.entrance.record_chain(chain, address));
    tokio::select! {
        biased;
        () = peer.expired() => {
            tracing::warn!(from = %address, "closed an HTTP connection: its client certificate has expired");
            Ok(())
        }
        ended = answer(stream, peer.clone(), router) => ended,
    }
}

async fn answer(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: Peer,
    router: Router,
) -> io::Result<()> {
    let (state, router) = (peer.state.clone(), TowerToHyperService::new(router));
    let admitted = &state.admitted;
    let service = hyper::service::service_fn(move |mut request: hyper::Request<_>| {
        request.extensions_mut().insert(peer.clone());
        let multiplexed = (request.version() == hyper::Version::HTTP_2).then(|| peer.clone());
        // The task of an unread response keeps the memory of this future, but not of a box in it.
        let response = Box::pin(router.call(request));
        async move {
            let Ok(response) = response.await;
            match multiplexed {
                Some(peer) => Box::pin(peer.count(response)).await,
                None => Ok(response),
            }
        }
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .max_buf_size(HEAD_BYTES_MAX as usize)
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(UNREAD_TIMEOUT)
        .max_header_list_size(HEAD_BYTES_MAX)
        .max_concurrent_streams(STREAMS_MAX)
        .initial_connection_window_size(WINDOW_BYTES);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let mut within = STRANGER_TIMEOUT;
    loop {
        tokio::select! {
            ended = &mut connection => return ended.map_err(io::Error::other),
            () = state.refused.notified() => break,
            request = timeout(within, admitted.notified()) => match request {
                Ok(()) => within = IDLE_TIMEOUT,
                Err(_) => break,
            },
        }
    }
    connection.as_mut().graceful_shutdown();
    let ended = match within == IDLE_TIMEOUT {
        true => connection.await,
        false => tokio::select! {
            ended = &mut connection => ended,
            // The first request can have arrived in the last moment.
            request = timeout(STRANGER_TIMEOUT, admitted.notified()) => {
                request?;
                connection.await
            }
        },
    };
    ended.map_err(io::Error::other)
}

/// A thread with a runtime of its own. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Thread {
    _stop: oneshot::Sender<()>,
}

impl Thread {
    pub(crate) fn spawn(
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<Self> {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build()?;
        let (stop, stopped) = oneshot::channel();
        runtime.spawn(task);
        let run = move || {
            let _ = runtime.block_on(stopped);
            runtime.shutdown_background();
        };
        std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(run)?;
        Ok(Self { _stop: stop })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn r55_a_team_beyond_its_share_ends_no_connection_of_another() {
        let (pool, [shop, pay]) = (SharedPool::default(), ["shop", "pay"].map(Team::from));
        let [proxy, own] = [1, 2].map(|port| Peer {
            address: ([127, 0, 0, 1], port).into(),
            certificate: None,
            state: Arc::new(PeerState {
                connection_permits: ConnectionPermits::new(pool.take(None, 64)),
                ..PeerState::default()
            }),
        });
        proxy.admit(Some(&pay), Urgency::New).unwrap();
        let _share = Vec::from_iter(std::iter::from_fn(|| pool.take(Some(&shop), 64)));
        for (peer, ends) in [(&proxy, false), (&own, true)] {
            assert!(peer.admit(Some(&shop), Urgency::New).is_err());
            let refused = timeout(Duration::ZERO, peer.state.refused.notified()).await;
            assert_eq!(refused.is_ok(), ends);
        }
        proxy.admit(Some(&pay), Urgency::New).unwrap();
    }

    #[tokio::test]
    async fn r55_strangers_at_one_address_leave_few_responses_unread() {
        let strangers = SharedPool::default();
        let [one, other] = [1, 2].map(|host| Peer {
            address: ([10, 0, 0, host], 1).into(),
            certificate: None,
            state: Arc::new(PeerState {
                strangers: strangers.clone(),
                ..PeerState::default()
            }),
        });
        let (response, mut unread) = (|| Response::new("text".into()), Vec::new());
        for _ in 0..STRANGERS_RESPONSES_MAX {
            unread.extend(one.count(response()).await);
        }
        assert_eq!(unread.len(), 768);
        assert!(other.count(response()).await.is_ok());
        one.admit(None, Urgency::New).unwrap();
        assert!(one.count(response()).await.is_ok());
    }
}
