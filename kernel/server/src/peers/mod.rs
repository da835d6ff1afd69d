//! The connections between servers. This file accepts connections and reads streams; `dial` keeps
//! connections open with `attempts`, and `sender` writes streams.

mod attempts;
pub(crate) mod dial;
pub(crate) mod memory_reports;
mod processes;
mod route;
mod sender;
pub(crate) mod snapshots;
mod strangers;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use folkmoot_proto::frame::Frame;
use folkmoot_proto::handshake::{Protocol, Version, server_name};
use folkmoot_proto::peer::{PeerHello, PeerMessage, PeerProcess, StreamPurpose};
use folkmoot_proto::servers::Servers;
use folkmoot_proto::{ClusterId, Digest, Incarnation, LogIndex, ServerId, Term};
use folkmoot_replication::driver::ConsensusInput;
use rustls::pki_types::CertificateDer;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use self::processes::{Processes, Verdict};
use self::snapshots::Snapshots;
use self::strangers::Strangers;
use crate::buffers::Meter;
use crate::error::RunError;
use crate::fatal::{Fatal, Task};
use crate::lock::lock;
use crate::metrics::Metrics;
use crate::problems::{ProblemKind, Problems};
use crate::services::Services;
use crate::tls;
use crate::transport::close::{Close, close_revoked};
use crate::transport::stream::{FrameReader, ReadError};
use crate::transport::{self, DialConfig};
use crate::views::ServerKeys;

/// The time in which a peer must send its hello on a new stream.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// An event of the connections between servers, for the network stage's loop.
#[derive(Debug)]
pub(crate) enum PeerEvent {
    Messages(ServerId, Incarnation, Vec<PeerMessage>),
    /// A server has connected from this address.
    Hello(PeerHello, SocketAddr),
    /// A host has refused a packet for this address.
    Refused(SocketAddr),
    /// The process of a peer has ended.
    Ended(ServerId),
    /// The ordered stream to or from a peer was lost or replaced.
    StreamLost(ServerId),
    /// A snapshot that ends with this entry is being sent to a peer, and needs the present term.
    SnapshotBegun(ServerId, LogIndex, oneshot::Sender<Term>),
    /// This server has a new key, or further keys are revoked.
    KeysChanged,
    Consensus(ConsensusInput),
}

/// This server's identity, as sent to its peers.
#[derive(Clone, Debug)]
pub(crate) struct LocalServer {
    pub(crate) cluster: ClusterId,
    pub(crate) server: ServerId,
    pub(crate) incarnation: Incarnation,
    /// The digest of the bootstrap entry.
    pub(crate) bootstrap: Digest,
    /// The address for other servers.
    pub(crate) address: String,
    pub(crate) process: PeerProcess,
    /// The highest feature level to which this server agrees.
    pub(crate) offered_level: u32,
}

impl LocalServer {
    pub(crate) fn hello(&self, purpose: StreamPurpose) -> PeerHello {
        PeerHello {
            cluster: self.cluster,
            bootstrap: self.bootstrap,
            from: self.server,
            incarnation: self.incarnation,
            purpose,
            address: Some(self.address.clone()),
            feature_level: Some(self.offered_level),
        }
    }

    /// Checks that the peer has the same cluster and bootstrap file. Two bootstrap files can name
    /// the same cluster and differ in servers or limits; the states of their servers would then
    /// differ from entry 1 on.
    fn check(&self, hello: &PeerHello) -> Result<(), Close> {
        if hello.cluster != self.cluster {
            return Err(Close::OtherCluster {
                theirs: hello.cluster,
                ours: self.cluster,
            });
        }
        if hello.bootstrap != self.bootstrap {
            return Err(Close::OtherBootstrap { server: hello.from });
        }
        Ok(())
    }
}

/// A peer, its data directory, and the purpose of its stream.
type Incoming = (ServerId, Incarnation, StreamPurpose);

/// Values shared by the tasks of all peer connections.
#[derive(Clone, Debug)]
pub(crate) struct PeersContext {
    pub(crate) own: LocalServer,
    pub(crate) dial_config: DialConfig,
    pub(crate) events: mpsc::Sender<PeerEvent>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) fatal: Fatal,
    pub(crate) problems: Problems,
    metrics: Option<Metrics>,
    keys: ServerKeys,
    processes: Arc<Mutex<Processes>>,
    strangers: Strangers,
    /// The tasks that read from peers, with their connections.
    incoming: Arc<Mutex<BTreeMap<Incoming, (Task, folkmoot_quic::Connection)>>>,
    /// The last connection that each peer has dialled, and on which it has passed the checks.
    accepted: watch::Sender<BTreeMap<ServerId, folkmoot_quic::Connection>>,
    /// The committed servers.
    servers: Arc<Mutex<Servers>>,
}

impl PeersContext {
    pub(crate) fn new(
        own: LocalServer,
        dial_config: DialConfig,
        events: mpsc::Sender<PeerEvent>,
        snapshots: Snapshots,
        services: &Services,
    ) -> Self {
        Self {
            own,
            dial_config,
            events,
            snapshots: Arc::new(snapshots),
            fatal: services.fatal.clone(),
            problems: services.problems.clone(),
            metrics: services.metrics.clone(),
            keys: services.keys.clone(),
            processes: Arc::default(),
            strangers: Strangers::default(),
            incoming: Arc::default(),
            accepted: watch::Sender::new(BTreeMap::new()),
            servers: Arc::default(),
        }
    }

    pub(crate) async fn send_event(&self, event: PeerEvent) {
        // This fails only while the server stops.
        let _ = self.events.send(event).await;
    }

    /// Sets the committed servers, and closes the connections of those that were removed: they then
    /// learn of it.
    pub(crate) fn set_servers(&self, servers: &Servers) {
        let mut known = lock(&self.servers);
        for former in known
            .servers
            .iter()
            .filter(|server| is_removed(servers, server.id))
        {
            let subject = former.id.to_string();
            self.problems.end(ProblemKind::CopiedData, &subject);
            self.problems.end(ProblemKind::NameServer, &subject);
        }
        known.clone_from(servers);
        let incoming = lock(&self.incoming);
        for ((server, ..), (_, connection)) in &*incoming {
            let server = *server;
            if is_removed(servers, server) {
                close(connection, Close::Removed { server });
            }
        }
    }

    /// Stops reading from a peer at once, and closes the connections that it has dialled.
    pub(crate) fn stop_reading(&self, peer: ServerId, reason: &Close) {
        let mut incoming = lock(&self.incoming);
        for (_, (task, connection)) in incoming.extract_if(.., |(server, ..), _| *server == peer) {
            task.abort();
            if connection.side().is_server() {
                close(&connection, reason.clone());
            }
        }
    }

    /// Refuses the present process of a peer that has lost what it had acknowledged (rule R52).
    pub(crate) fn refuse_copy(&self, server: ServerId) {
        self.report_copy(server);
        // A server of an earlier release would not stop, and could not be told from its successor.
        if self.processes().refuse(server) {
            self.stop_reading(server, &Close::Copied { server });
        }
    }

    fn report_copy(&self, server: ServerId) {
        let message = format!(
            "server {server} was started on an old copy or a clone of its data directory, or its \
             disk has lost synced writes: stop the clone, or run `folkmoot rebuild` on that server"
        );
        let subject = server.to_string();
        if self
            .problems
            .begin(ProblemKind::CopiedData, &subject, &message)
        {
            tracing::error!("{message}");
        }
    }

    /// Checks the process that has opened a stream, on a connection whose handshake `began` then.
    async fn check_process(
        &self,
        peer @ (server, _): (ServerId, Incarnation),
        process: PeerProcess,
        began: Instant,
    ) -> Result<(), Close> {
        let verdict = self
            .processes()
            .observe(peer, process, (began, Instant::now()));
        match verdict {
            Verdict::Outdated => return Err(Close::Gone),
            Verdict::Copy => {
                self.report_copy(server);
                return Err(Close::Copied { server });
            }
            Verdict::Original => {
                self.report_copy(server);
                self.stop_reading(server, &Close::Copied { server });
                self.send_event(PeerEvent::StreamLost(server)).await;
            }
            // If the former process still runs, it connects again and proves this one a clone.
            Verdict::Restarted => {
                self.stop_reading(server, &Close::Gone);
                self.send_event(PeerEvent::Ended(server)).await;
            }
            Verdict::Present => {}
        }
        self.problems
            .end(ProblemKind::CopiedData, &server.to_string());
        Ok(())
    }

    fn processes(&self) -> MutexGuard<'_, Processes> {
        lock(&self.processes)
    }

    /// Checks that the hello matches the certificate and this cluster. A server with a higher id
    /// than all known ones has joined while this server was down.
    fn check(&self, hello: &PeerHello, certificate: &CertificateDer<'_>) -> Result<(), Close> {
        self.own.check(hello)?;
        let server = hello.from;
        if server == self.own.server || !tls::has_name(certificate, &server_name(server)) {
            return Err(Close::NotThatServer { server });
        }
        let known = lock(&self.servers);
        match is_removed(&known, server) {
            true => Err(Close::Removed { server }),
            false => Ok(()),
        }
    }
}

/// Closes a connection unless it has ended. That would erase its reason, which can be a verdict that
/// `dial` has yet to read.
fn close(connection: &folkmoot_quic::Connection, reason: Close) {
    if connection.close_reason().is_none() {
        transport::close::close(connection, reason);
    }
}

/// Returns whether the server was part of the cluster, and is no longer. One with a higher id may
/// be new.
pub(crate) fn is_removed(servers: &Servers, server: ServerId) -> bool {
    servers.get(server).is_none() && server <= servers.last_id
}

/// Returns the version of a connection to another server.
pub(crate) fn peer_version(connection: &folkmoot_quic::Connection) -> Option<Version> {
    transport::version(connection, Protocol::Peer)
}

/// Returns the certificate with which a peer has made a connection, and the keys of its chain.
fn peer_certificate(
    connection: &folkmoot_quic::Connection,
) -> Option<(CertificateDer<'static>, Vec<Digest>)> {
    let chain = connection
        .peer_identity()?
        .downcast::<Vec<CertificateDer<'static>>>()
        .ok()?;
    let keys = Some(tls::keys_of(&chain)).filter(|keys| !keys.is_empty())?;
    Some((chain.into_iter().next()?, keys))
}

/// Accepts peers until the endpoint is closed.
pub(crate) async fn accept(endpoint: folkmoot_quic::Endpoint, context: PeersContext) {
    let reporting = context.strangers.clone().report(context.problems.clone());
    tokio::select! {
        biased;
        () = accept_connections(&endpoint, &context) => {}
        () = reporting => {}
    }
    // A leader that its peers cannot reach would be worse than no leader.
    context.fatal.ended(RunError::Socket { what: "peers" });
}

async fn accept_connections(endpoint: &folkmoot_quic::Endpoint, context: &PeersContext) {
    while let Some(incoming) = endpoint.accept().await {
        let fatal = context.fatal.clone();
        let context = context.clone();
        fatal.spawn(async move {
            let began = Instant::now();
            let (from, accepted) = (incoming.remote_address(), incoming.accept());
            if let Some(connection) = transport::handshake(from, accepted, "peer", |_| {}).await {
                serve(connection, began, context).await;
            }
        });
        // The messages of consensus go first, however many handshakes arrive.
        endpoint.yield_to_packets().await;
    }
}

async fn serve(connection: folkmoot_quic::Connection, began: Instant, context: PeersContext) {
    let Some((certificate, chain)) = peer_certificate(&connection) else {
        return close(&connection, Close::NoHello);
    };
    let Some(version) = peer_version(&connection) else {
        return close(&connection, Close::Version);
    };
    tokio::select! {
        biased;
        key = context.keys.until_revoked(&chain) => close_revoked(&connection, key),
        () = accept_streams((connection.clone(), began), certificate, version, context.clone()) => {}
    }
}

/// Serves the streams that a peer opens, until the connection ends.
async fn accept_streams(
    (connection, began): (folkmoot_quic::Connection, Instant),
    certificate: CertificateDer<'static>,
    version: Version,
    context: PeersContext,
) {
    let unfinished = Meter::default();
    let certificate = Arc::new(certificate);
    loop {
        let (receive, answer) = tokio::select! {
            biased;
            stream = connection.accept_uni() => match stream {
                Ok(receive) => (receive, None),
                Err(_) => return,
            },
            stream = connection.accept_bi() => match stream {
                Ok((send, receive)) => (receive, Some(send)),
                Err(_) => return,
            },
        };
        context.fatal.spawn(serve_stream(
            (connection.clone(), began),
            certificate.clone(),
            FrameReader::new(receive, version, unfinished.clone()),
            answer,
            context.clone(),
        ));
    }
}

/// Reads one of the frames with which a stream begins.
async fn read_first<T: Frame>(reader: &mut FrameReader) -> Result<T, Close> {
    match tokio::time::timeout(HELLO_TIMEOUT, reader.read_one()).await {
        Ok(Ok(Some(frame))) => Ok(frame),
        Ok(Err(error)) => Err(error.into()),
        Ok(Ok(None)) | Err(_) => Err(Close::NoHello),
    }
}

async fn serve_stream(
    (connection, began): (folkmoot_quic::Connection, Instant),
    certificate: Arc<CertificateDer<'static>>,
    mut reader: FrameReader,
    answer: Option<folkmoot_quic::SendStream>,
    context: PeersContext,
) {
    let source = transport::canonical(connection.remote_address());
    let greeted = async {
        let hello: PeerHello = read_first(&mut reader).await?;
        if hello.cluster != context.own.cluster {
            context.strangers.observe(&hello, source);
        }
        context.check(&hello, &certificate)?;
        if hello.purpose != StreamPurpose::Snapshot
            && peer_version(&connection) >= Some(Version::V3)
        {
            let (peer, process) = (
                (hello.from, hello.incarnation),
                read_first(&mut reader).await?,
            );
            context.check_process(peer, process, began).await?;
        }
        Ok(hello)
    };
    let hello = match greeted.await {
        Ok(hello) => hello,
        Err(reason) => return close(&connection, reason),
    };
    let (from, incarnation, purpose) = (hello.from, hello.incarnation, hello.purpose);
    context.send_event(PeerEvent::Hello(hello, source)).await;
    match (purpose, answer) {
        (StreamPurpose::Snapshot, Some(answer)) => {
            context.snapshots.receive(from, reader, answer).await;
        }
        (StreamPurpose::Ordered | StreamPurpose::Priority | StreamPurpose::Greeting, None) => {
            let ordered = purpose == StreamPurpose::Ordered;
            let is_answer = connection.side().is_client();
            if ordered && !is_answer {
                context.accepted.send_modify(|accepted| {
                    accepted.insert(from, connection.clone());
                });
            }
            let reading = context.fatal.spawn(read_messages(
                connection.clone(),
                (from, incarnation),
                ordered,
                reader,
                context.clone(),
            ));
            let reading = (reading, connection);
            let previous = lock(&context.incoming).insert((from, incarnation, purpose), reading);
            // A new stream replaces the peer's former one, even if that one still seems to work.
            let replaced = previous.filter(|(task, _)| !task.is_finished());
            if let Some((task, former)) = &replaced {
                task.abort();
                // If the streams have overtaken each other, the peer still answers on that one. The
                // end of the connection shows it the loss (rule R2).
                if former.side().is_client() {
                    close(former, Close::Gone);
                }
            }
            // The peer can have sent its first answers on a connection that was closed already.
            if ordered && (is_answer || replaced.is_some()) {
                context.send_event(PeerEvent::StreamLost(from)).await;
            }
        }
        _ => {
            let reason = "the purpose in the hello does not fit this kind of stream".to_owned();
            close(&connection, Close::Malformed { reason });
        }
    }
}

async fn read_messages(
    connection: folkmoot_quic::Connection,
    (from, incarnation): (ServerId, Incarnation),
    ordered: bool,
    mut reader: FrameReader,
    context: PeersContext,
) {
    let error = loop {
        match reader.read::<PeerMessage>().await {
            Ok(Some((messages, _))) => {
                let event = PeerEvent::Messages(from, incarnation, messages);
                context.send_event(event).await;
            }
            Ok(None) => break None,
            Err(error) => break Some(error),
        }
    };
    // A peer that answers can leave a stream within a frame, while the connection stays open.
    let has_left = matches!(error, Some(ReadError::Truncated { .. }))
        && peer_version(&connection).is_some_and(|it| route::answers(from, context.own.server, it));
    if let Some(error) = error.filter(|error| error.is_senders_fault() && !has_left) {
        close(&connection, error.into());
    }
    if ordered {
        context.send_event(PeerEvent::StreamLost(from)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise, only the first comparison of states would detect the difference, after both
    /// servers have served clients.
    #[test]
    fn a_peer_with_another_bootstrap_file_is_refused() {
        let own = LocalServer {
            cluster: ClusterId([1; 16]),
            server: ServerId(1),
            incarnation: Incarnation(1),
            bootstrap: Digest::sha256(b"three servers"),
            address: "localhost:1".to_owned(),
            process: PeerProcess { starts: 1, run: 1 },
            offered_level: 1,
        };
        let mut hello = own.hello(StreamPurpose::Ordered);
        hello.from = ServerId(2);
        assert_eq!(own.check(&hello), Ok(()));
        hello.bootstrap = Digest::sha256(b"five servers");
        let server = ServerId(2);
        assert_eq!(own.check(&hello), Err(Close::OtherBootstrap { server }));
    }
}
