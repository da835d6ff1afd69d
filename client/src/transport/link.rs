//! A connection to one server, shared by the sessions of a client that are attached there.

use std::collections::BTreeMap;
use std::sync::Arc;

use folkmoot_client_core::{Heartbeat, Heartbeats};
use folkmoot_io::pipes;
use folkmoot_proto::access::BearerToken;
use folkmoot_proto::client::{ControlReply, ControlRequest, ServerStatus};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::health::ServerHealth;
use folkmoot_proto::servers::ChangeRefused;
use folkmoot_proto::{ClusterId, ConnEpoch, ServerId, SessionId, Tick, Zxid};
use tokio::sync::{Notify, mpsc, watch};

use crate::error::AttemptError;
use crate::session::clock;
use crate::transport::silence::Silence;
use crate::transport::stream::{FrameStream, StreamLost};
use crate::transport::tls;

/// A message from a connection to a session.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Notice {
    /// The heartbeat that was sent at `sent` was acknowledged. It extends the leases of partitions
    /// once their maps have been applied up to `position`; without a position, it does not extend
    /// them.
    Renewed { sent: Tick, position: Option<Zxid> },
}

/// A connection before its hello.
#[derive(Debug)]
pub(crate) struct Dialled {
    pub(crate) connection: quinn::Connection,
    /// The token for the hello, if the handshake had no certificate.
    pub(crate) token: Option<BearerToken>,
}

/// The transport of a link.
#[derive(Clone)]
pub(crate) enum Wire {
    Quic(quinn::Connection),
    Pipes(pipes::Connection),
}

/// The server's first reply.
pub(crate) struct Welcome {
    pub(crate) cluster: ClusterId,
    pub(crate) server: ServerId,
    pub(crate) servers: Servers,
}

/// The servers that the cluster has reported, with their addresses.
pub(crate) type Servers = Vec<(ServerId, String)>;

enum Control {
    Register {
        session: SessionId,
        epoch: ConnEpoch,
        timeout_ms: u32,
        notices: Notices,
    },
    Unregister {
        session: SessionId,
        epoch: ConnEpoch,
    },
}

type Notices = mpsc::UnboundedSender<Notice>;

/// A connection, and the handle of the task that runs its control stream.
pub(crate) struct Link {
    /// Distinguishes the successive connections of a client.
    pub(crate) generation: u64,
    pub(crate) endpoint: String,
    pub(crate) server: ServerId,
    /// The servers of the cluster, as last reported.
    servers: watch::Receiver<Servers>,
    wire: Wire,
    version: Version,
    control: mpsc::UnboundedSender<Control>,
    used: Arc<Notify>,
    probe: Arc<Notify>,
}

impl Link {
    /// Exchanges the first frames with the server of a new connection.
    pub(crate) async fn greet(
        Dialled { connection, token }: &Dialled,
        cluster: Option<ClusterId>,
    ) -> Result<(FrameStream, Welcome), AttemptError> {
        let failed = |error: StreamLost| attempt_error(connection, &error);
        let Some(version) = tls::version(connection) else {
            return Err(no_common_version(connection).await);
        };
        let hello = match token.clone() {
            None => ControlRequest::Hello { cluster },
            Some(token) if version >= Version::V3 => {
                ControlRequest::HelloWithToken(Box::new((cluster, token)))
            }
            Some(_) => {
                let reason =
                    "the server's protocol has no tokens: upgrade it, or use a certificate";
                let reason = reason.to_owned();
                return Err(AttemptError::Failed { reason });
            }
        };
        let opened = connection.open_bi().await;
        let stream = FrameStream::new(version, opened.map_err(connection_error)?);
        Self::exchange(stream, &hello, cluster, failed).await
    }

    /// Sends the hello on a control stream, and waits for the reply.
    pub(crate) async fn exchange(
        mut stream: FrameStream,
        hello: &ControlRequest,
        cluster: Option<ClusterId>,
        failed: impl Fn(StreamLost) -> AttemptError,
    ) -> Result<(FrameStream, Welcome), AttemptError> {
        stream.queue(hello).map_err(|error| failed(error.into()))?;
        loop {
            match stream.next().await.map_err(&failed)? {
                ControlReply::Welcome {
                    cluster: actual,
                    server,
                    servers,
                } => {
                    if let Some(expected) = cluster.filter(|expected| *expected != actual) {
                        return Err(AttemptError::OtherCluster { expected, actual });
                    }
                    return Ok((
                        stream,
                        Welcome {
                            cluster: actual,
                            server,
                            servers,
                        },
                    ));
                }
                ControlReply::Closing { reason } => return Err(AttemptError::Failed { reason }),
                _ => {}
            }
        }
    }

    /// Starts the control stream's task.
    pub(crate) fn start(
        generation: u64,
        endpoint: String,
        wire: Wire,
        (stream, welcome): (FrameStream, Welcome),
    ) -> Self {
        let probe = Arc::<Notify>::default();
        let (control, commands) = mpsc::unbounded_channel();
        let (reported, servers) = watch::channel(welcome.servers);
        let version = stream.version();
        let task = ControlTask {
            wire: wire.clone(),
            stream,
            commands,
            heartbeats: Heartbeats::default(),
            notices: BTreeMap::new(),
            servers: reported,
            probe: probe.clone(),
        };
        tokio::spawn(task.run());
        Self {
            generation,
            endpoint,
            server: welcome.server,
            servers,
            wire,
            version,
            control,
            used: Arc::default(),
            probe,
        }
    }

    /// Returns the means to notice the silence of this link's connection.
    pub(crate) fn silence(&self, connection: quinn::Connection) -> Silence {
        Silence {
            connection,
            used: self.used.clone(),
            probe: self.probe.clone(),
        }
    }

    /// Returns whether the server is in this process.
    pub(crate) fn is_local(&self) -> bool {
        matches!(self.wire, Wire::Pipes(_))
    }

    /// Records that a session sends or receives something, so that silence matters.
    pub(crate) fn note_use(&self) {
        self.used.notify_one();
    }

    /// Returns the servers of the cluster, as last reported.
    pub(crate) fn servers(&self) -> Servers {
        self.servers.borrow().clone()
    }

    pub(crate) fn is_closed(&self) -> bool {
        let is_closed = match &self.wire {
            Wire::Quic(connection) => connection.close_reason().is_some(),
            Wire::Pipes(connection) => connection.close_reason().is_some(),
        };
        is_closed || self.control.is_closed()
    }

    /// Opens a stream for a session.
    pub(crate) async fn open_stream(&self) -> Result<FrameStream, quinn::ConnectionError> {
        Ok(match &self.wire {
            Wire::Quic(connection) => FrameStream::new(self.version, connection.open_bi().await?),
            Wire::Pipes(connection) => FrameStream::open(connection),
        })
    }

    /// Adds the session to the heartbeats of this connection.
    pub(crate) fn register(
        &self,
        session: SessionId,
        epoch: ConnEpoch,
        timeout_ms: u32,
        notices: Notices,
    ) {
        let _ = self.control.send(Control::Register {
            session,
            epoch,
            timeout_ms,
            notices,
        });
    }

    /// Removes this attachment of the session from the heartbeats.
    pub(crate) fn unregister(&self, session: SessionId, epoch: ConnEpoch) {
        let _ = self.control.send(Control::Unregister { session, epoch });
    }
}

/// Returns the error for a connection without a common version. The server closes it with a reason
/// that names the versions that it supports.
async fn no_common_version(connection: &quinn::Connection) -> AttemptError {
    let AttemptError::Failed { reason } = connection_error(connection.closed().await) else {
        return AttemptError::Failed {
            reason: "no common version of the protocol".to_owned(),
        };
    };
    let (oldest, newest) = (Version::OLDEST, Version::NEWEST);
    AttemptError::Failed {
        reason: format!("{reason}, and this client versions {oldest} to {newest}"),
    }
}

/// The status of a server, and its health unless it is of an earlier release.
pub(crate) type Report = (ServerStatus, Option<ServerHealth>);

/// Asks a server for its status and its health, on a separate connection.
pub(crate) async fn status(dialled: &Dialled) -> Result<(Welcome, Report), AttemptError> {
    let requests: &[_] = match tls::version(&dialled.connection) >= Some(Version::V3) {
        true => &[ControlRequest::Health, ControlRequest::Status],
        false => &[ControlRequest::Status],
    };
    let mut health = None;
    ask(dialled, requests, |reply| match reply {
        ControlReply::Health(reported) => {
            health = Some(*reported);
            None
        }
        ControlReply::Status(status) => Some((*status, health.take())),
        _ => None,
    })
    .await
}

/// Asks a server to change the servers of the cluster, on a separate connection.
pub(crate) async fn change_servers(
    dialled: &Dialled,
    request: &ControlRequest,
) -> Result<Result<ServerId, ChangeRefused>, AttemptError> {
    let answer = ask(
        dialled,
        std::slice::from_ref(request),
        |reply| match reply {
            ControlReply::ServersChanged { result } => Some(*result),
            _ => None,
        },
    );
    answer.await.map(|(_, result)| result)
}

/// Asks a server to replace its certificate, on a separate connection.
pub(crate) async fn renew(
    dialled: &Dialled,
    request: &ControlRequest,
) -> Result<Result<(), String>, AttemptError> {
    let answer = ask(
        dialled,
        std::slice::from_ref(request),
        |reply| match reply {
            ControlReply::CertificateRenewed { result } => Some(result),
            _ => None,
        },
    );
    answer.await.map(|(_, result)| result)
}

/// Requests a backup, and returns the control stream and the stream that carries the backup. The
/// server closes the connection when the control stream ends.
pub(crate) async fn back_up(
    dialled: &Dialled,
) -> Result<(FrameStream, quinn::RecvStream), AttemptError> {
    let (mut stream, _) = Link::greet(dialled, None).await?;
    let connection = &dialled.connection;
    let failed = |error: StreamLost| attempt_error(connection, &error);
    stream
        .queue(&ControlRequest::BackUp)
        .map_err(|error| failed(error.into()))?;
    let lost = async {
        loop {
            if let Err(lost) = stream.next::<ControlReply>().await {
                return lost;
            }
        }
    };
    let backup = tokio::select! {
        backup = connection.accept_uni() => backup.map_err(connection_error)?,
        lost = lost => return Err(failed(lost)),
    };
    Ok((stream, backup))
}

/// Sends requests, and waits for the reply that `select` accepts.
async fn ask<T>(
    dialled: &Dialled,
    requests: &[ControlRequest],
    mut select: impl FnMut(ControlReply) -> Option<T>,
) -> Result<(Welcome, T), AttemptError> {
    let (mut stream, welcome) = Link::greet(dialled, None).await?;
    let connection = &dialled.connection;
    let failed = |error: StreamLost| attempt_error(connection, &error);
    for request in requests {
        stream
            .queue(request)
            .map_err(|error| failed(error.into()))?;
    }
    loop {
        match stream.next().await.map_err(failed)? {
            ControlReply::Closing { reason } => return Err(AttemptError::Failed { reason }),
            reply => {
                if let Some(answer) = select(reply) {
                    return Ok((welcome, answer));
                }
            }
        }
    }
}

/// Runs the control stream. One heartbeat frame covers all sessions.
struct ControlTask {
    wire: Wire,
    stream: FrameStream,
    commands: mpsc::UnboundedReceiver<Control>,
    heartbeats: Heartbeats,
    /// The channels for acknowledgements, by session.
    notices: BTreeMap<SessionId, Notices>,
    servers: watch::Sender<Servers>,
    probe: Arc<Notify>,
}

impl ControlTask {
    async fn run(mut self) {
        let reason = match self.serve().await {
            Ok(()) => "the client closed the connection".to_owned(),
            Err(lost) => {
                tracing::debug!(%lost, "control stream lost");
                lost.to_string()
            }
        };
        match &self.wire {
            Wire::Quic(connection) => connection.close(0_u32.into(), reason.as_bytes()),
            Wire::Pipes(connection) => connection.close(&reason),
        }
    }

    async fn serve(&mut self) -> Result<(), StreamLost> {
        loop {
            let due = self.heartbeats.next_at();
            tokio::select! {
                command = self.commands.recv() => match command {
                    Some(command) => self.handle_command(command),
                    None => return Ok(()),
                },
                progress = self.stream.progress() => progress?,
                // Servers of all releases ignore another hello.
                () = self.probe.notified() => self.stream.queue(&ControlRequest::Hello { cluster: None })?,
                () = clock::sleep_until(due) => {}
            }
            while let Some(reply) = self.stream.take()? {
                self.handle_reply(reply);
            }
            if let Some(Heartbeat { sequence, sessions }) = self.heartbeats.poll(clock::now()) {
                let heartbeat = ControlRequest::Heartbeat { sequence, sessions };
                self.stream.queue(&heartbeat)?;
            }
        }
    }

    fn handle_command(&mut self, command: Control) {
        match command {
            Control::Register {
                session,
                epoch,
                timeout_ms,
                notices,
            } => {
                self.heartbeats
                    .attach(clock::now(), session, epoch, timeout_ms);
                self.notices.insert(session, notices);
            }
            Control::Unregister { session, epoch } => {
                if self.heartbeats.detach(session, epoch) {
                    self.notices.remove(&session);
                }
            }
        }
    }

    fn handle_reply(&mut self, reply: ControlReply) {
        match reply {
            ControlReply::HeartbeatAck { sequence, sessions } => {
                let Some(sent) = self.heartbeats.acknowledged(sequence) else {
                    return;
                };
                for (session, position) in sessions {
                    if let Some(notices) = self.notices.get(&session) {
                        let _ = notices.send(Notice::Renewed { sent, position });
                    }
                }
            }
            ControlReply::Leader { leader } => tracing::debug!(?leader, "leader changed"),
            ControlReply::Closing { reason } => tracing::debug!(reason, "the server is closing"),
            ControlReply::Welcome { servers, .. } => _ = self.servers.send_replace(servers),
            ControlReply::Status(_)
            | ControlReply::Health(_)
            | ControlReply::ServersChanged { .. }
            | ControlReply::CertificateRenewed { .. } => {}
        }
    }
}

/// Returns the reason why a stream was lost. If its connection was closed, that is the reason.
fn attempt_error(connection: &quinn::Connection, lost: &StreamLost) -> AttemptError {
    match connection.close_reason() {
        Some(error) => connection_error(error),
        None => AttemptError::Failed {
            reason: lost.to_string(),
        },
    }
}

/// The error codes for TLS alerts: 0x100 plus the number of the alert (RFC 9001 §4.8).
const TLS_ALERTS: std::ops::Range<u64> = 0x100..0x200;
/// The error code for a server that supports none of the client's protocols (RFC 7301).
const NO_APPLICATION_PROTOCOL: u64 = 0x100 + 120;

/// Converts the error of a connection. The result suggests how to correct the cause, where
/// possible.
pub(crate) fn connection_error(error: quinn::ConnectionError) -> AttemptError {
    use quinn::ConnectionError;
    match error {
        ConnectionError::TransportError(error) if TLS_ALERTS.contains(&u64::from(error.code)) => {
            AttemptError::NotTrusted {
                reason: error.reason,
            }
        }
        ConnectionError::ConnectionClosed(close) => {
            let code = u64::from(close.error_code);
            let text = String::from_utf8_lossy(&close.reason).into_owned();
            let reason = if text.is_empty() {
                close.to_string()
            } else {
                text
            };
            if code == NO_APPLICATION_PROTOCOL {
                let reason =
                    "this port does not accept clients: use the server's client address".to_owned();
                AttemptError::Failed { reason }
            } else if TLS_ALERTS.contains(&code) {
                // The TLS library of a server puts this before the server's own reasons.
                let reason = reason.trim_start_matches("unexpected error: ").to_owned();
                AttemptError::CertificateRefused { reason }
            } else {
                AttemptError::Failed { reason }
            }
        }
        ConnectionError::ApplicationClosed(close) => AttemptError::Failed {
            reason: String::from_utf8_lossy(&close.reason).into_owned(),
        },
        error => AttemptError::Failed {
            reason: error.to_string(),
        },
    }
}
