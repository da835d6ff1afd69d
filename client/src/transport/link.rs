//! A connection to one server, shared by the sessions of a client that are attached there.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use folkmoot_client_core::{Heartbeat, Heartbeats};
use folkmoot_io::tcp::{BACKUP, REPORTS};
use folkmoot_proto::access::BearerToken;
use folkmoot_proto::client::{ControlReply, ControlRequest, ServerStatus};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::health::ServerHealth;
use folkmoot_proto::join::{JoinRefused, JoinReply, JoinRequest};
use folkmoot_proto::servers::ChangeRefused;
use folkmoot_proto::{ClusterId, ConnEpoch, ServerId, SessionId, Tick, Zxid};
use tokio::sync::{mpsc, watch};

use crate::error::{BackupError, LinkError};
use crate::session::clock;
use crate::transport::patience::Patience;
use crate::transport::silence::{Awaited, Expectations, Silence, Waiting};
use crate::transport::sockets::Refusals;
use crate::transport::stream::{FrameStream, StreamLost};
use crate::transport::wire::{CLOSED, NOT_FOR_CLIENTS, Transport, Wire, failed};

/// Maximum bytes of one read from the stream of a backup.
const BACKUP_READ_BYTES: usize = 1024 * 1024;

/// A message from a connection to a session.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Notice {
    /// The heartbeat that was sent at `sent` was acknowledged. It extends the leases of partitions
    /// once their maps have been applied up to `position`; without a position, it does not extend
    /// them.
    Renewed { sent: Tick, position: Option<Zxid> },
}

/// A connection whose server has answered the hello.
pub(crate) struct Greeted {
    pub(crate) wire: Wire,
    /// The server closes the connection when this stream ends.
    control: FrameStream,
    pub(crate) welcome: Welcome,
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
    pub(crate) cluster: ClusterId,
    pub(crate) server: ServerId,
    /// The servers of the cluster, as last reported.
    servers: watch::Receiver<Servers>,
    /// Whether the server reports that no server can serve.
    outage: watch::Receiver<bool>,
    /// Whether the server asks its clients to find a better one.
    pub(super) unfit: watch::Receiver<bool>,
    wire: Wire,
    version: Version,
    control: mpsc::UnboundedSender<Control>,
    expectations: Arc<Expectations>,
}

impl Greeted {
    /// Exchanges the first frames with the server of a new connection. `token` proves the identity if
    /// the handshake had no certificate.
    pub(crate) async fn new(
        wire: Wire,
        token: Option<BearerToken>,
        cluster: Option<ClusterId>,
    ) -> Result<Self, LinkError> {
        let Some(version) = wire.version() else {
            return Err(no_common_version(&wire).await);
        };
        let hello = match token {
            None => ControlRequest::Hello { cluster },
            Some(token) if version >= Version::V3 => {
                ControlRequest::HelloWithToken(Box::new((cluster, token)))
            }
            Some(_) => {
                let reason =
                    "the server's protocol has no tokens: upgrade it, or use a certificate";
                return Err(failed(reason.to_owned()));
            }
        };
        let mut control = wire.open(version).await?;
        if let Wire::Quic(connection) = &wire {
            control.make_urgent(connection);
        }
        let requests = [hello];
        let welcome = ask(&wire, &mut control, &requests, |reply| match reply {
            ControlReply::Welcome {
                cluster,
                server,
                servers,
            } => Some(Welcome {
                cluster,
                server,
                servers,
            }),
            _ => None,
        });
        let welcome = welcome.await?;
        let actual = welcome.cluster;
        if let Some(expected) = cluster.filter(|expected| *expected != actual) {
            return Err(LinkError::OtherCluster { expected, actual });
        }
        Ok(Self {
            wire,
            control,
            welcome,
        })
    }
}

impl Link {
    /// Starts the control stream's task.
    pub(crate) fn start(generation: u64, endpoint: String, greeted: Greeted) -> Self {
        let Greeted {
            wire,
            control: stream,
            welcome,
        } = greeted;
        let expectations = Arc::<Expectations>::default();
        let (control, commands) = mpsc::unbounded_channel();
        let (reported, servers) = watch::channel(welcome.servers);
        let (reported_outage, outage) = watch::channel(false);
        let (reported_unfit, unfit) = watch::channel(false);
        let version = stream.version();
        let task = ControlTask {
            wire: wire.clone(),
            stream,
            commands,
            heartbeats: Heartbeats::default(),
            notices: BTreeMap::new(),
            servers: reported,
            outage: reported_outage,
            unfit: reported_unfit,
            expectations: expectations.clone(),
        };
        tokio::spawn(task.run());
        Self {
            generation,
            endpoint,
            cluster: welcome.cluster,
            server: welcome.server,
            servers,
            outage,
            unfit,
            wire,
            version,
            control,
            expectations,
        }
    }

    /// Returns the means to notice the silence of this link's connection.
    pub(super) fn silence(
        &self,
        patience: Arc<Patience>,
        refusals: Refusals,
        session_timeout: Duration,
    ) -> Silence {
        Silence {
            wire: self.wire.clone(),
            expectations: self.expectations.clone(),
            patience,
            refusals,
            session_timeout,
        }
    }

    /// Returns whether the server is in this process.
    pub(crate) fn is_local(&self) -> bool {
        matches!(self.wire, Wire::Pipes(_))
    }

    /// Returns the transport, unless the server is in this process.
    pub(crate) fn transport(&self) -> Option<Transport> {
        self.wire.transport()
    }

    /// Records that a session waits for the server, until the result is dropped.
    pub(crate) fn expect(&self, awaited: Awaited) -> Waiting {
        Waiting::new(self.expectations.clone(), awaited)
    }

    /// Returns the servers of the cluster, as last reported.
    pub(crate) fn servers(&self) -> Servers {
        self.servers.borrow().clone()
    }

    /// Waits while the server reports that no server can serve. Returns whether such a report has ended,
    /// with the connection still open.
    pub(crate) async fn outlasts_outage(&self) -> bool {
        let mut outage = self.outage.clone();
        let was_present = *outage.borrow();
        was_present && outage.wait_for(|is_present| !is_present).await.is_ok()
    }

    /// Returns whether the server says so when its clients should look for a better one.
    pub(crate) fn reports_fitness(&self) -> bool {
        self.version >= Version::V5
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.wire.close_reason().is_some() || self.control.is_closed()
    }

    /// Waits until the server has answered the close of a connection over QUIC.
    pub(crate) async fn close_is_answered(&self) {
        let Wire::Quic(connection) = &self.wire else {
            return std::future::pending().await;
        };
        // quinn has no event for this.
        while connection.stats().frame_rx.connection_close == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Opens a stream for a session.
    pub(crate) async fn open_stream(&self) -> Result<FrameStream, LinkError> {
        self.wire.open(self.version).await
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
async fn no_common_version(wire: &Wire) -> LinkError {
    let LinkError::Failed { reason } = wire.closed().await else {
        return LinkError::Failed {
            reason: "no common version of the protocol".to_owned(),
        };
    };
    let (oldest, newest) = (Version::OLDEST, Version::NEWEST);
    LinkError::Failed {
        reason: format!("{reason}, and this client versions {oldest} to {newest}"),
    }
}

/// The status of a server, and its health unless it is of an earlier release.
pub(crate) type Report = (ServerStatus, Option<ServerHealth>);

/// Returns a function that collects a report from its replies.
fn report() -> impl FnMut(ControlReply) -> Option<Report> {
    let mut health = None;
    let mut keys = Vec::new();
    let mut links = None;
    let mut trust = Vec::new();
    move |reply| match reply {
        ControlReply::ServerKeys(reported) => {
            keys = reported;
            None
        }
        ControlReply::ServerLinks(reported) => {
            links = Some(reported);
            None
        }
        ControlReply::ServerTrust(reported) => {
            trust = reported;
            None
        }
        ControlReply::Health(mut reported) => {
            if let Some(links) = links.take() {
                reported.set_links(links);
            }
            reported.keys = std::mem::take(&mut keys);
            reported.trust = std::mem::take(&mut trust);
            health = Some(*reported);
            None
        }
        ControlReply::Status(status) => Some((*status, health.take())),
        _ => None,
    }
}

/// The requests that have a connection of their own.
impl Greeted {
    /// Returns whether the server has a leader, and has caught up with it. It reports that after its welcome.
    pub(crate) async fn has_leader(&mut self) -> Result<bool, LinkError> {
        let select = |reply| match reply {
            ControlReply::Leader { leader } => Some(leader.is_some()),
            _ => None,
        };
        ask(&self.wire, &mut self.control, &[], select).await
    }

    /// Asks the server for its status and its health.
    pub(crate) async fn status(&mut self) -> Result<Report, LinkError> {
        let requests: &[_] = match self.control.version() >= Version::V3 {
            true => &[ControlRequest::Health, ControlRequest::Status],
            false => &[ControlRequest::Status],
        };
        ask(&self.wire, &mut self.control, requests, report()).await
    }

    /// Returns the reports of all servers that answer this one. Only TCP has this request.
    pub(crate) async fn reports(&mut self) -> Vec<Report> {
        let (mut reports, mut select) = (Vec::new(), report());
        let version = self.control.version();
        if let Wire::Tcp(connection) = &self.wire
            && version >= Version::V3
            && let Ok(halves) = connection.request(REPORTS)
        {
            let mut stream = FrameStream::over_tcp(version, halves);
            while let Ok(reply) = stream.next().await {
                reports.extend(select(reply));
            }
        }
        reports
    }

    /// Asks the server to change the servers of the cluster.
    pub(crate) async fn change_servers(
        &mut self,
        request: &ControlRequest,
    ) -> Result<Result<ServerId, ChangeRefused>, LinkError> {
        let select = |reply| match reply {
            ControlReply::ServersChanged { result } => Some(*result),
            _ => None,
        };
        ask(
            &self.wire,
            &mut self.control,
            std::slice::from_ref(request),
            select,
        )
        .await
    }

    /// Asks the server to replace its certificate.
    pub(crate) async fn renew(
        &mut self,
        request: &ControlRequest,
    ) -> Result<Result<(), String>, LinkError> {
        let select = |reply| match reply {
            ControlReply::CertificateRenewed { result } => Some(result),
            _ => None,
        };
        ask(
            &self.wire,
            &mut self.control,
            std::slice::from_ref(request),
            select,
        )
        .await
    }

    /// Sends a request about a join token.
    pub(crate) async fn join(
        &mut self,
        request: &JoinRequest,
    ) -> Result<Result<JoinReply, JoinRefused>, LinkError> {
        if self.control.version() < Version::V4 {
            return Ok(Err(JoinRefused::NoDeposit));
        }
        let select = |reply| match reply {
            ControlReply::Join(result) => Some(*result),
            _ => None,
        };
        let request = [ControlRequest::Join(Box::new(request.clone()))];
        ask(&self.wire, &mut self.control, &request, select).await
    }

    /// Requests a backup, and passes its bytes to `write`.
    pub(crate) async fn back_up(
        &mut self,
        mut write: impl FnMut(&[u8]) -> std::io::Result<()>,
    ) -> Result<(), BackupError> {
        let (wire, request) = (&self.wire, [ControlRequest::BackUp]);
        // The request has no reply, so this ends only with the connection.
        let lost = ask(wire, &mut self.control, &request, |_| None::<Infallible>);
        match wire {
            Wire::Quic(connection) => {
                let mut stream = tokio::select! {
                    backup = connection.accept_uni() => backup.map_err(connection_error)?,
                    Err(lost) = lost => return Err(lost.into()),
                };
                let lost = |error| backup_lost(wire.close_reason(), error);
                while let Some(chunk) = stream
                    .read_chunk(BACKUP_READ_BYTES, true)
                    .await
                    .map_err(lost)?
                {
                    write(&chunk.bytes)?;
                }
            }
            Wire::Tcp(connection) => {
                let (_writer, mut stream) = connection.request(BACKUP).map_err(failed)?;
                let mut bytes = BytesMut::new();
                let mut read = tokio::select! {
                    biased;
                    Ok(has_more) = stream.read(&mut bytes) => Ok(has_more),
                    Err(lost) = lost => return Err(lost.into()),
                };
                while let Ok(true) = read {
                    write(&bytes.split())?;
                    read = stream.read(&mut bytes).await;
                }
                if let Err(error) = read {
                    let cause = wire.explain(error).await;
                    // Programs match the errors of QUIC, which is the type of this variant.
                    let closed = quinn::ApplicationClose {
                        error_code: 0_u32.into(),
                        reason: Bytes::from(cause.to_string()),
                    };
                    let error = quinn::ConnectionError::ApplicationClosed(closed).into();
                    return Err(backup_lost(Some(cause), error));
                }
            }
            Wire::Pipes(_) => return Err(failed("pipes carry no backups".to_owned()).into()),
        }
        Ok(())
    }
}

/// Returns the error of a backup's stream, unless the connection was `closed` with a denial.
fn backup_lost(closed: Option<LinkError>, error: quinn::ReadError) -> BackupError {
    let denied = closed.filter(LinkError::is_denied);
    denied.map_or(BackupError::Lost(error), BackupError::from)
}

/// Sends requests on the control stream, and waits for the reply that `select` accepts.
async fn ask<T>(
    wire: &Wire,
    control: &mut FrameStream,
    requests: &[ControlRequest],
    mut select: impl FnMut(ControlReply) -> Option<T>,
) -> Result<T, LinkError> {
    for request in requests {
        let queued = control.queue(request);
        queued.map_err(|error| failed(error.to_string()))?;
    }
    loop {
        match control.next().await {
            Err(lost) => return Err(wire.explain(lost).await),
            Ok(ControlReply::Closing { reason }) => return Err(failed(reason)),
            Ok(reply) => {
                if let Some(answer) = select(reply) {
                    return Ok(answer);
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
    outage: watch::Sender<bool>,
    unfit: watch::Sender<bool>,
    expectations: Arc<Expectations>,
}

impl ControlTask {
    async fn run(mut self) {
        let reason = match self.serve().await {
            Ok(()) => CLOSED.to_owned(),
            Err(lost) => {
                tracing::debug!(%lost, "control stream lost");
                lost.to_string()
            }
        };
        self.wire.close(&reason);
    }

    async fn serve(&mut self) -> Result<(), StreamLost> {
        // The read of the welcome can have brought further frames, such as the report of an outage. If they
        // waited for the next event, a refused session would connect again, although no server can serve.
        self.handle_replies()?;
        loop {
            let due = self.heartbeats.next_at();
            tokio::select! {
                command = self.commands.recv() => match command {
                    Some(command) => self.handle_command(command),
                    None => return Ok(()),
                },
                progress = self.stream.progress() => progress?,
                // Servers of all releases ignore another hello.
                () = self.expectations.probe.notified() => self.stream.queue(&ControlRequest::Hello { cluster: None })?,
                () = clock::sleep_until(due) => {}
            }
            self.handle_replies()?;
            if let Some(Heartbeat { sequence, sessions }) = self.heartbeats.poll(clock::now()) {
                let heartbeat = ControlRequest::Heartbeat { sequence, sessions };
                self.expectations
                    .heartbeat
                    .send_replace(self.wire.packets());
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

    /// Handles all frames that have arrived completely.
    fn handle_replies(&mut self) -> Result<(), StreamLost> {
        while let Some(reply) = self.stream.take()? {
            self.handle_reply(reply);
        }
        Ok(())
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
            ControlReply::Outage { is_present } => _ = self.outage.send_replace(is_present),
            ControlReply::Unfit { is_present } => _ = self.unfit.send_replace(is_present),
            ControlReply::Status(_)
            | ControlReply::Health(_)
            | ControlReply::ServerKeys(_)
            | ControlReply::ServerLinks(_)
            | ControlReply::ServerTrust(_)
            | ControlReply::Join(_)
            | ControlReply::ServersChanged { .. }
            | ControlReply::CertificateRenewed { .. } => {}
        }
    }
}

/// The error codes for TLS alerts: 0x100 plus the number of the alert (RFC 9001 §4.8).
const TLS_ALERTS: std::ops::Range<u64> = 0x100..0x200;
/// The error code for a server that supports none of the client's protocols (RFC 7301).
const NO_APPLICATION_PROTOCOL: u64 = 0x100 + 120;

/// Converts the error of a connection. The result suggests how to correct the cause, where
/// possible.
pub(crate) fn connection_error(error: quinn::ConnectionError) -> LinkError {
    use quinn::ConnectionError;
    match error {
        ConnectionError::TransportError(error) if TLS_ALERTS.contains(&u64::from(error.code)) => {
            LinkError::NotTrusted {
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
                failed(NOT_FOR_CLIENTS.to_owned())
            } else if close.error_code == quinn::TransportErrorCode::CONNECTION_REFUSED {
                LinkError::Busy
            } else if TLS_ALERTS.contains(&code) {
                // The TLS library of a server puts this before the server's own reasons.
                let reason = reason.trim_start_matches("unexpected error: ").to_owned();
                LinkError::CertificateRefused { reason }
            } else {
                LinkError::Failed { reason }
            }
        }
        ConnectionError::ApplicationClosed(close) => {
            failed(String::from_utf8_lossy(&close.reason).into_owned())
        }
        error => LinkError::Failed {
            reason: error.to_string(),
        },
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_io::pipes;
    use folkmoot_proto::frame;
    use tokio::io::AsyncWriteExt as _;
    use tokio::time::timeout;

    use super::*;

    /// The paused clock advances only when no task has anything more to do.
    #[tokio::test(start_paused = true)]
    async fn an_outage_counts_if_its_report_was_read_together_with_the_welcome() {
        let (ours, theirs) = pipes::Connection::pair();
        let mut control = FrameStream::open(&ours);
        let (mut server, _requests) = theirs.accept().await.unwrap();
        let mut report = Vec::new();
        let outage = ControlReply::Outage { is_present: true };
        frame::encode(&outage, Version::NEWEST, &mut report).unwrap();
        server.write_all(&report).await.unwrap();
        let moment = Duration::from_millis(1);
        while let Ok(read) = timeout(moment, control.progress()).await {
            read.unwrap();
        }

        let greeted = Greeted {
            wire: Wire::Pipes(ours),
            control,
            welcome: Welcome {
                cluster: ClusterId([1; 16]),
                server: ServerId(1),
                servers: Vec::new(),
            },
        };
        let link = Link::start(0, "first".to_owned(), greeted);
        tokio::time::sleep(moment).await;
        let waited = timeout(moment, link.outlasts_outage()).await;
        assert!(waited.is_err(), "the client would connect again");
    }
}
