//! A connection over TCP, with the streams and the closing of one over QUIC. [`folkmoot_io::tcp`]
//! names its streams.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use folkmoot_io::tcp::{self, Activity, Reader, Socket, Writer};
use folkmoot_io::urgency::Urgency;
use folkmoot_proto::handshake::{Protocol, SERVER_NAME, Version};
use h2::client::{ResponseFuture, SendRequest};
use rustls::AlertDescription;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::error::LinkError;
use crate::transport::tls::Settings;
use crate::transport::wire::{CLOSE_TIMEOUT, CLOSED, NOT_FOR_CLIENTS};

/// The largest window of HTTP/2. Only those of the streams limit the server, so that no number of
/// unread streams can stop the others.
const CONNECTION_WINDOW_BYTES: u32 = i32::MAX.unsigned_abs();

/// The reason why TCP has not connected so far.
pub(crate) enum Obstacle {
    Silence,
    PortClosed,
    Error(LinkError),
}

impl From<LinkError> for Obstacle {
    fn from(error: LinkError) -> Self {
        Self::Error(error)
    }
}

/// Cheap to clone. Dropping the last clone closes the connection.
#[derive(Clone, Debug)]
pub(crate) struct Connection(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    requests: SendRequest<Bytes>,
    version: Option<Version>,
    activity: Arc<Activity>,
    reason: Reason,
}

/// The reason why a connection has ended. Dropping it closes the connection.
#[derive(Debug)]
struct Reason(watch::Sender<Option<String>>);

impl Drop for Reason {
    fn drop(&mut self) {
        close(&self.0, CLOSED);
    }
}

fn close(reason: &watch::Sender<Option<String>>, text: &str) {
    reason.send_modify(|first| _ = first.get_or_insert_with(|| text.to_owned()));
}

impl Connection {
    /// Connects to a server. The connection ends when `closing` becomes true, and then drops it.
    pub(crate) async fn open(
        address: SocketAddr,
        (settings, urgency): (&Settings, Urgency),
        closing: watch::Receiver<bool>,
    ) -> Result<Self, Obstacle> {
        let stream = TcpStream::connect(address)
            .await
            .map_err(|error| match error.kind() {
                io::ErrorKind::ConnectionRefused => Obstacle::PortClosed,
                _ => Obstacle::Error(handshake_error(&error)),
            })?;
        let activity = Arc::<Activity>::default();
        let handshake = async {
            let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
            let socket = Socket::new(stream, activity.clone())?;
            let connector = TlsConnector::from(Arc::new(settings.tcp(urgency)));
            let mut tls = connector.connect(name, socket).await?;
            // The server sends either its settings, or its rejection of the certificate.
            tls.fill_buf().await?;
            Ok(tls)
        };
        let tls: TlsStream<Socket> = handshake.await.map_err(|error| handshake_error(&error))?;
        let selected = tls
            .get_ref()
            .1
            .alpn_protocol()
            .ok_or_else(not_for_clients)?;
        let version = Protocol::Client.selected(selected);
        let (reason, (started, requests)) = (Reason(watch::Sender::new(None)), oneshot::channel());
        let task = Task {
            reason: reason.0.clone(),
            activity: activity.clone(),
            idle: settings.idle,
            closing,
        };
        tokio::spawn(task.run(tls, started));
        Ok(Self(Arc::new(Shared {
            requests: requests.await.map_err(|_| Obstacle::Silence)?,
            version,
            activity,
            reason,
        })))
    }

    /// Returns the version that the handshake has selected, if there is a common one.
    pub(crate) fn version(&self) -> Option<Version> {
        self.0.version
    }

    pub(crate) fn activity(&self) -> &Activity {
        &self.0.activity
    }

    /// Opens the stream with this path.
    pub(crate) fn request(&self, path: &str) -> Result<(Writer, Response), String> {
        let opened = request(&mut self.0.requests.clone(), post(path));
        opened.map_err(|error| self.close_reason().unwrap_or(error))
    }

    /// Closes the connection, unless it is closed.
    pub(crate) fn close(&self, reason: &str) {
        close(&self.0.reason.0, reason);
    }

    pub(crate) fn close_reason(&self) -> Option<String> {
        self.0.reason.0.borrow().clone()
    }

    /// Waits until the connection is closed, and returns the reason.
    pub(crate) async fn closed(&self) -> String {
        let _ = self.0.reason.0.subscribe().wait_for(Option::is_some).await;
        self.close_reason().unwrap_or_default()
    }
}

fn post(path: &str) -> http::request::Builder {
    http::Request::post(format!("https://{SERVER_NAME}{path}"))
}

fn request(
    requests: &mut SendRequest<Bytes>,
    request: http::request::Builder,
) -> Result<(Writer, Response), String> {
    let request = request.body(()).map_err(|error| error.to_string())?;
    let sent = requests.send_request(request, false);
    let (response, stream) = sent.map_err(|error| error.to_string())?;
    Ok((Writer(stream), Response::Expected(response)))
}

/// The receiving half of a stream.
#[derive(Debug)]
pub(crate) enum Response {
    Expected(ResponseFuture),
    Begun(Reader),
    Failed,
}

impl Response {
    /// Appends the next bytes to `buffer`. Returns false at the end of the stream. Cancel-safe.
    pub(crate) async fn read(&mut self, buffer: &mut BytesMut) -> Result<bool, h2::Error> {
        loop {
            match self {
                Self::Begun(reader) => return reader.read(buffer).await,
                Self::Failed => return Err(h2::Reason::REFUSED_STREAM.into()),
                Self::Expected(response) => {
                    let response = response.await;
                    *self = Self::Failed;
                    if let Some(found) = Some(response?).filter(|of| of.status().is_success()) {
                        *self = Self::Begun(Reader(found.into_body()));
                    }
                }
            }
        }
    }

    /// Reads the connection's own stream to its end, and returns the reason that the server sends.
    async fn reason(mut self) -> Option<String> {
        while self.read(&mut BytesMut::new()).await.ok()? {}
        let Self::Begun(Reader(mut body)) = self else {
            return None;
        };
        let trailers = body.trailers().await.ok()??;
        Some(String::from_utf8_lossy(trailers.get(tcp::REASON)?.as_bytes()).into_owned())
    }
}

/// Moves the bytes of a connection.
struct Task {
    reason: watch::Sender<Option<String>>,
    activity: Arc<Activity>,
    idle: Duration,
    closing: watch::Receiver<bool>,
}

impl Task {
    async fn run(
        mut self,
        mut tls: TlsStream<Socket>,
        started: oneshot::Sender<SendRequest<Bytes>>,
    ) {
        let mut reason = self.reason.subscribe();
        let closing = async {
            // Sessions can outlive the sender, which then closes nothing.
            if self
                .closing
                .wait_for(|is_closing| *is_closing)
                .await
                .is_err()
            {
                std::future::pending().await
            }
        };
        let ended = tokio::select! {
            biased;
            _ = reason.wait_for(Option::is_some) => None,
            () = closing => None,
            ended = multiplex(&mut tls, &self.activity, self.idle, started) => Some(ended),
        };
        close(&self.reason, ended.as_deref().unwrap_or(CLOSED));
        if ended.is_none() {
            // The end of TLS shows the server that the connection was not lost.
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, tls.shutdown()).await;
        }
    }
}

/// Runs HTTP/2 until the server or the network ends the connection. Returns the reason.
async fn multiplex(
    tls: &mut TlsStream<Socket>,
    activity: &Activity,
    idle: Duration,
    started: oneshot::Sender<SendRequest<Bytes>>,
) -> String {
    let lost = || "the connection over TCP was lost".to_owned();
    let mut builder = h2::client::Builder::new();
    builder
        .initial_window_size(tcp::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .enable_push(false);
    let Ok((mut requests, mut http)) = builder.handshake(tls).await else {
        return lost();
    };
    let first = post(tcp::CONNECTION).header(tcp::IDLE_MS, idle.as_millis().to_string());
    let Ok((_writer, own)) = request(&mut requests, first) else {
        return lost();
    };
    let _ = started.send(requests);
    let (pings, mut reason) = (http.ping_pong(), std::pin::pin!(own.reason()));
    tokio::select! {
        biased;
        _ = http => {}
        reason = &mut reason => return reason.unwrap_or_else(lost),
        () = activity.keep_alive(pings, idle) => return "timed out".to_owned(),
    }
    // The reason can have arrived together with the end of the socket.
    reason.await.unwrap_or_else(lost)
}

fn not_for_clients() -> LinkError {
    LinkError::Failed {
        reason: NOT_FOR_CLIENTS.to_owned(),
    }
}

fn handshake_error(error: &io::Error) -> LinkError {
    let reason = error.to_string();
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(_)) => LinkError::NotTrusted { reason },
        Some(rustls::Error::AlertReceived(AlertDescription::CertificateExpired)) => {
            let reason = "certificate expired, or not valid yet".to_owned();
            LinkError::CertificateRefused { reason }
        }
        Some(rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => {
            not_for_clients()
        }
        Some(rustls::Error::AlertReceived(AlertDescription::InternalError)) => LinkError::Busy,
        // Unlike QUIC, TLS over TCP has no room for the server's own words.
        Some(rustls::Error::AlertReceived(
            AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::DecryptError
            | AlertDescription::HandshakeFailure
            | AlertDescription::UnknownCA
            | AlertDescription::UnsupportedCertificate,
        )) => LinkError::CertificateRefused {
            reason: format!("{reason}; the server's log has the details"),
        },
        Some(_) => not_for_clients(),
        None => LinkError::Failed { reason },
    }
}
