//! Connections over TCP, for clients whose UDP is blocked. They have the certificates, the hello and
//! the limits of those over QUIC. [`folkmoot_io::tcp`] names their streams.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use folkmoot_io::tcp::{self, Activity, Reader, Socket, Writer};
use folkmoot_io::urgency::{BUSY_ALERT, Urgency};
use folkmoot_proto::client::ControlReply;
use folkmoot_proto::frame;
use folkmoot_proto::handshake::{Protocol, Version};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use rustls::pki_types::CertificateDer;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::{Client, ClientsContext, HANDSHAKES_MAX, HELLO_TIMEOUT, Handle, serve};
use crate::shares::ConnectionPermits;
use crate::transport::tcp::{Arrivals, files};
use crate::transport::{CLIENT_WINDOW_BYTES_MIN, SESSION_STREAMS_MAX};

/// The time that a client without an identity keeps its slot while others wait for one.
const CROWDED_TIMEOUT: Duration = Duration::from_secs(1);
/// The time in which a client reads why its connection is closed. Closing the socket earlier could
/// discard the reason.
const LINGER: Duration = Duration::from_secs(1);
/// The time after which data that has no reply yet is acknowledged. A client's ping waits behind its
/// upload, and it would take the server for silent.
const ACKNOWLEDGE_AFTER: Duration = Duration::from_millis(25);
/// The least time without data after which a connection ends. Clients of earlier releases name none.
const IDLE_MIN: Duration = Duration::from_secs(10);
/// The size of a request's head, as HTTP/2 counts it.
const HEAD_BYTES_MAX: u32 = 1024;
/// The memory for the bookkeeping of small frames that wait to be read. It suffices for one on each
/// stream.
const SMALL_FRAMES_BYTES_MAX: usize = 4 * 1024 * 1024;

type Http2<'a> = h2::server::Connection<&'a mut TlsStream<Socket>, Bytes>;

#[derive(Clone, Debug, PartialEq, Eq)]
enum End {
    ByServer(String),
    ByClient,
    Lost,
}

#[derive(Debug, Default)]
struct State {
    is_admitted: bool,
    /// The connection's share of the windows, once it has one.
    window: Option<u32>,
    end: Option<End>,
}

/// Records the end of a connection, unless it has one.
fn end(state: &watch::Sender<State>, end: End) {
    state.send_modify(|state| _ = state.end.get_or_insert(end));
}

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) address: SocketAddr,
    /// `None` if the client supports no version of this server.
    pub(super) version: Option<Version>,
    /// The client's certificates, which the handshake has verified.
    pub(super) chain: Option<Vec<CertificateDer<'static>>>,
    pub(super) activity: Arc<Activity>,
    state: watch::Sender<State>,
    frames: Mutex<mpsc::Receiver<(Writer, Reader)>>,
    backups: Mutex<mpsc::Receiver<Writer>>,
    reports: Mutex<mpsc::Receiver<Writer>>,
}

/// The senders of a connection's new streams, by their paths.
struct Routes {
    frames: mpsc::Sender<(Writer, Reader)>,
    backups: mpsc::Sender<Writer>,
    reports: mpsc::Sender<Writer>,
}

impl Connection {
    fn new(
        address: SocketAddr,
        tls: &rustls::ServerConnection,
        activity: Arc<Activity>,
        state: watch::Sender<State>,
    ) -> (Arc<Self>, Routes) {
        let frames = mpsc::channel(SESSION_STREAMS_MAX as usize);
        let (backups, reports) = (mpsc::channel(1), mpsc::channel(1));
        let selected = |name| Protocol::Client.selected(name);
        let connection = Self {
            address,
            version: tls.alpn_protocol().and_then(selected),
            chain: tls.peer_certificates().map(<[_]>::to_vec),
            activity,
            state,
            frames: Mutex::new(frames.1),
            backups: Mutex::new(backups.1),
            reports: Mutex::new(reports.1),
        };
        let routes = Routes {
            frames: frames.0,
            backups: backups.0,
            reports: reports.0,
        };
        (Arc::new(connection), routes)
    }

    /// Waits for the next stream of frames. Returns none once the connection is closed.
    pub(super) async fn accept(&self) -> Option<(Writer, Reader)> {
        self.next(&self.frames).await
    }

    /// Does the same for the stream of a backup.
    pub(super) async fn accept_backup(&self) -> Option<Writer> {
        self.next(&self.backups).await
    }

    async fn next<T>(&self, streams: &Mutex<mpsc::Receiver<T>>) -> Option<T> {
        let mut state = self.state.subscribe();
        tokio::select! {
            biased;
            _ = state.wait_for(|state| state.end.is_some()) => None,
            stream = async { streams.lock().await.recv().await } => stream,
        }
    }

    /// Lifts the limits of a client that has not proved an identity.
    pub(super) fn admit(&self) {
        self.state.send_modify(|state| state.is_admitted = true);
    }

    pub(super) fn set_window(&self, bytes: u32) {
        self.state.send_modify(|state| state.window = Some(bytes));
    }

    pub(super) fn close(&self, reason: String) {
        end(&self.state, End::ByServer(reason));
    }

    pub(super) async fn ended(&self) {
        let mut state = self.state.subscribe();
        let _ = state.wait_for(|state| state.end.is_some()).await;
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.borrow().end.is_some()
    }

    pub(super) fn is_closed_by_client(&self) -> bool {
        self.state.borrow().end == Some(End::ByClient)
    }
}

/// Accepts clients until the task is aborted.
pub(super) async fn accept(mut arrivals: Arrivals, context: ClientsContext) {
    let strangers = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    // Further clients wait in the socket's backlog.
    while let Ok(slot) = strangers.clone().acquire_owned().await {
        let (socket, from) = arrivals.next().await;
        let Some(counted) = context.services.tcp.open.take(None, files(|all| all / 4)) else {
            context.handshakes.refused(
                "those over TCP have a quarter of its open \
                 files: raise the limit, with LimitNOFILE or ulimit -n",
            );
            continue;
        };
        let Some(among_all) = context.handshakes.count_socket(from.ip()) else {
            continue;
        };
        let is_crowded = strangers.available_permits() < HANDSHAKES_MAX / 4;
        let (tls, own) = (arrivals.tls(), context.clone());
        context.services.fatal.spawn(async move {
            let (state, connection_permits) = (
                watch::Sender::default(),
                ConnectionPermits::new([counted, among_all]),
            );
            let ended = tokio::select! {
                ended = connect((socket, &connection_permits), from, (tls, is_crowded), &state, own) => ended,
                () = stays_a_stranger(slot, &state) => Err(io::ErrorKind::TimedOut.into()),
            };
            end(&state, End::Lost);
            if let Err(error) = ended {
                tracing::debug!(%from, %error, "a client's connection over TCP has failed");
            }
        });
    }
}

/// Returns when a client has had its time to prove an identity. Frees its slot if it does.
async fn stays_a_stranger(slot: OwnedSemaphorePermit, state: &watch::Sender<State>) {
    let waited = async move {
        let until = Instant::now() + 2 * HELLO_TIMEOUT;
        sleep(CROWDED_TIMEOUT).await;
        while Instant::now() < until && slot.semaphore().available_permits() > 0 {
            sleep(CROWDED_TIMEOUT).await;
        }
    };
    let mut state = state.subscribe();
    tokio::select! {
        () = waited => return,
        _ = state.wait_for(|state| state.is_admitted) => {}
    }
    std::future::pending().await
}

/// Runs a connection until it ends.
async fn connect(
    (socket, connection_permits): (TcpStream, &ConnectionPermits),
    from: SocketAddr,
    (tls, is_crowded): (Arc<rustls::ServerConfig>, bool),
    state: &watch::Sender<State>,
    context: ClientsContext,
) -> io::Result<()> {
    let activity = Arc::<Activity>::default();
    let socket = Socket::new(socket, activity.clone())?;
    let handshake = handshake(socket, tls, is_crowded, &context).await;
    let (mut tls, urgency) = handshake.inspect_err(|error| {
        // Probes of load balancers, and clients that have chosen another way, just leave.
        if error.kind() == io::ErrorKind::InvalidData {
            tracing::warn!(%from, %error, "a client failed to connect over TCP");
            context.services.audit_tls(from, error);
        }
    })?;
    let (connection, routes) = Connection::new(from, tls.get_ref().1, activity, state.clone());
    let ended = multiplex(
        &mut tls,
        &connection,
        &routes,
        (urgency, connection_permits.clone()),
        context,
    )
    .await;
    // A proxy can end the socket, but only the client can end TLS.
    let last = tls.get_mut().1.process_new_packets();
    if last.is_ok_and(|last| last.peer_has_closed()) {
        end(state, End::ByClient);
    }
    ended.map_err(io::Error::other)
}

/// Reads the client's first message, and answers it in its turn. If the port `is_crowded`, only urgent
/// clients may wait: the others would keep the slots, and a resuming session would stay in the backlog.
async fn handshake(
    socket: Socket,
    tls: Arc<rustls::ServerConfig>,
    is_crowded: bool,
    context: &ClientsContext,
) -> io::Result<(TlsStream<Socket>, Urgency)> {
    let mut first = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket).await?;
    let urgency = Urgency::find(first.client_hello().alpn().into_iter().flatten());
    let turn = match is_crowded && urgency > Urgency::Resuming {
        true => context.handshakes.turn_if_idle(urgency).await,
        false => context.handshakes.turn(urgency).await,
    };
    if let Some(turn) = turn {
        return Ok((turn.answer(|| first.into_stream(tls)).await?, urgency));
    }
    // Earlier releases would report that this port is not one for clients.
    if urgency != Urgency::Unknown {
        first.io.write_all(&BUSY_ALERT).await?;
    }
    Err(io::ErrorKind::ConnectionRefused.into())
}

/// Runs HTTP/2, and has the listener serve its streams.
async fn multiplex(
    tls: &mut TlsStream<Socket>,
    connection: &Arc<Connection>,
    routes: &Routes,
    arrival: (Urgency, ConnectionPermits),
    context: ClientsContext,
) -> Result<(), h2::Error> {
    let mut http: Http2<'_> = h2::server::Builder::new()
        .initial_window_size(tcp::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CLIENT_WINDOW_BYTES_MIN)
        .max_concurrent_streams(SESSION_STREAMS_MAX)
        .max_pending_accept_reset_streams(SESSION_STREAMS_MAX as usize)
        .max_header_list_size(HEAD_BYTES_MAX)
        .data_frame_budget(SMALL_FRAMES_BYTES_MAX)
        .handshake(tls)
        .await?;
    let Some((first, mut respond)) = http.accept().await.transpose()? else {
        return Ok(());
    };
    if first.uri().path() != tcp::CONNECTION {
        return Err(h2::Reason::PROTOCOL_ERROR.into());
    }
    let idle_ms = first.headers().get(tcp::IDLE_MS);
    let idle_ms = idle_ms.and_then(|text| text.to_str().ok()?.parse().ok());
    let idle = Duration::from_millis(idle_ms.unwrap_or(0)).clamp(IDLE_MIN, tcp::IDLE_MAX);
    drop(first);
    let mut own = Writer(respond.send_response(Response::new(()), false)?);
    let fatal = context.services.fatal.clone();
    fatal.spawn(serve(
        Handle::Tcp(connection.clone()),
        None,
        arrival,
        context,
    ));

    let (activity, pings) = (&connection.activity, http.ping_pong());
    let acknowledging = async {
        loop {
            activity.only_reads_for(ACKNOWLEDGE_AFTER).await;
            if own.write_all(&[0]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        routed = route(&mut http, connection, routes) => routed?,
        () = activity.keep_alive(pings, idle) => {}
        () = acknowledging => {}
    }
    let Some(End::ByServer(reason)) = connection.state.borrow().end.clone() else {
        return Ok(());
    };
    let reason = HeaderValue::from_bytes(reason.replace(char::is_control, " ").as_bytes());
    let mut trailers = HeaderMap::new();
    trailers.extend(reason.map(|reason| (http::HeaderName::from_static(tcp::REASON), reason)));
    own.0.send_trailers(trailers)?;
    let _ = timeout(LINGER, http.accept()).await;
    Ok(())
}

/// Passes on the client's streams until either side ends the connection.
async fn route(
    http: &mut Http2<'_>,
    connection: &Connection,
    routes: &Routes,
) -> Result<(), h2::Error> {
    let (mut state, mut has_control) = (connection.state.subscribe(), false);
    while !connection.is_closed() {
        if let Some(bytes) = connection.state.borrow().window {
            http.set_target_window_size(bytes);
        }
        let accepted = tokio::select! {
            biased;
            _ = state.changed() => continue,
            accepted = http.accept() => accepted.transpose()?,
        };
        let Some((request, mut respond)) = accepted else {
            break;
        };
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        let is_control = path == tcp::FRAMES && !std::mem::replace(&mut has_control, true);
        if !is_control && !connection.state.borrow().is_admitted {
            return Err(h2::Reason::PROTOCOL_ERROR.into());
        }
        let mut response = Response::new(());
        let is_known = [tcp::FRAMES, tcp::BACKUP, tcp::REPORTS].contains(&path);
        if !is_known {
            *response.status_mut() = StatusCode::NOT_FOUND;
        }
        // This fails only if the client has reset the stream.
        let Ok(writer) = respond.send_response(response, !is_known).map(Writer) else {
            continue;
        };
        // A stream without a place in its queue is dropped, which resets it.
        match path {
            tcp::FRAMES => drop(routes.frames.try_send((writer, Reader(body)))),
            tcp::BACKUP => drop(routes.backups.try_send(writer)),
            tcp::REPORTS => drop(routes.reports.try_send(writer)),
            _ => {}
        }
    }
    Ok(())
}

/// Sends the reports of all servers to a client that asks for them. Behind a forwarded port, it
/// reaches only this server.
pub(super) async fn send_reports(client: &Client, context: &ClientsContext) {
    let Handle::Tcp(connection) = &client.handle else {
        return;
    };
    while let Some(mut writer) = connection.next(&connection.reports).await {
        // A backup relies on the end of the leader's log after the request (rule R48).
        let credential = &client.authenticated.credential;
        let reports = match context.reports(credential, Some(Instant::now())).await {
            Ok(reports) => reports,
            Err(denial) => return client.close(denial),
        };
        let mut frames = Vec::new();
        for (status, health) in reports.into_iter().flat_map(|report| report.answer) {
            let parts = super::reports::later_parts(&health, client.version);
            let health = ControlReply::Health(Box::new(health));
            let status = ControlReply::Status(Box::new(status));
            for reply in parts.into_iter().chain([health, status]) {
                if let Err(error) = frame::encode(&reply, client.version, &mut frames) {
                    tracing::error!(%error, "cannot encode a control frame");
                }
            }
        }
        if writer.send(frames.into()).await.is_ok() {
            let _ = writer.shutdown().await;
        }
    }
}
