//! Connections to the other servers. Each server dials the others, and sends on the connections
//! that it opened: on one ordered stream, and on one with priority.
//!
//! When a connection is lost, consensus sends its messages again by itself. Execution is notified
//! that the ordered stream was lost, and requests resends (rule R2).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use folkmoot_core::state::FEATURE_LEVEL;
use folkmoot_proto::handshake::{Protocol, Version, server_name};
use folkmoot_proto::members::Members;
use folkmoot_proto::peer::{PeerHello, PeerMessage, StreamPurpose};
use folkmoot_proto::{ClusterId, Digest, Incarnation, ServerId, frame};
use rustls::pki_types::CertificateDer;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use super::NetworkEvent;
use super::certificates::DialConfig;
use super::close::{Close, close, was_removed};
use super::snapshot::{self, SnapshotSink};
use super::stream::{FrameReader, Outgoing, Unfinished};
use crate::fatal::Fatal;
use crate::{RunError, tls, transport};

/// The timeout for resolving a name, and for dialling one address. It is short, because QUIC waits
/// longer before each retransmission, while a new attempt sends a packet immediately.
const DIAL_TIMEOUT: Duration = Duration::from_millis(750);
/// Maximum number of addresses tried for a peer's name: two address families, and a few networks.
const DIAL_ADDRESSES_MAX: usize = 8;
/// The pause between two attempts, at first and at most.
const DIAL_PAUSE_MIN: Duration = Duration::from_millis(20);
const DIAL_PAUSE_MAX: Duration = Duration::from_millis(500);
/// The time between two checks whether this server was paused.
const PAUSE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The time in which a peer must send its hello on a new stream.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum bytes that wait for one stream to a peer: enough for the unacknowledged entries of
/// consensus, and for forwarded requests. Beyond it, the connection is closed, as if it had been
/// lost.
const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The priority of the priority stream. The ordered stream has 0.
const PRIORITY: i32 = 1;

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
}

impl LocalServer {
    pub(super) fn hello(&self, purpose: StreamPurpose) -> PeerHello {
        PeerHello {
            cluster: self.cluster,
            bootstrap: self.bootstrap,
            from: self.server,
            incarnation: self.incarnation,
            purpose,
            address: Some(self.address.clone()),
            feature_level: Some(FEATURE_LEVEL),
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

/// A peer, its data directory, and whether the stream is the ordered one.
type Incoming = (ServerId, Incarnation, bool);

/// Values shared by the tasks of all peer connections.
#[derive(Clone, Debug)]
pub(crate) struct PeersContext {
    pub(crate) own: LocalServer,
    dial_config: DialConfig,
    pub(crate) events: mpsc::Sender<NetworkEvent>,
    pub(crate) snapshots: SnapshotSink,
    fatal: Fatal,
    /// The tasks that read from peers, with their connections.
    incoming: Arc<Mutex<BTreeMap<Incoming, (AbortHandle, quinn::Connection)>>>,
    /// The committed servers.
    members: Arc<Mutex<Members>>,
}

impl PeersContext {
    pub(crate) fn new(
        own: LocalServer,
        dial_config: DialConfig,
        events: mpsc::Sender<NetworkEvent>,
        snapshots: SnapshotSink,
        fatal: Fatal,
    ) -> Self {
        Self {
            own,
            dial_config,
            events,
            snapshots,
            fatal,
            incoming: Arc::default(),
            members: Arc::default(),
        }
    }

    async fn send_event(&self, event: NetworkEvent) {
        // This fails only while the server stops.
        let _ = self.events.send(event).await;
    }

    /// Sets the committed servers, and closes the connections of those that were removed: they then
    /// learn of it.
    pub(crate) fn set_members(&self, members: &Members) {
        let mut known = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        known.clone_from(members);
        let incoming = self.incoming.lock().unwrap_or_else(PoisonError::into_inner);
        for ((server, ..), (_, connection)) in &*incoming {
            let server = *server;
            if is_removed(members, server) && connection.close_reason().is_none() {
                close(connection, Close::Removed { server });
            }
        }
    }

    /// Checks that the hello matches the certificate and this cluster. A server with a higher id
    /// than all known ones has joined while this server was down.
    fn check(&self, hello: &PeerHello, certificate: &CertificateDer<'_>) -> Result<(), Close> {
        self.own.check(hello)?;
        let server = hello.from;
        if server == self.own.server || !tls::has_name(certificate, &server_name(server)) {
            return Err(Close::NotThatServer { server });
        }
        let known = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        match is_removed(&known, server) {
            true => Err(Close::Removed { server }),
            false => Ok(()),
        }
    }
}

/// Returns whether the server was part of the cluster, and is no longer. One with a higher id may
/// be new.
fn is_removed(members: &Members, server: ServerId) -> bool {
    members.get(server).is_none() && server <= members.last_id
}

/// The connections to the other servers.
#[derive(Debug)]
pub(crate) struct Peers {
    endpoint: quinn::Endpoint,
    context: PeersContext,
    links: BTreeMap<ServerId, Dialled>,
}

/// The addresses of a peer, the last reported one first. They are dialled in turn, because the log
/// and the peer itself can name different ones for a while.
type Addresses = Arc<Mutex<Vec<String>>>;

/// Maximum number of addresses of a peer.
const ADDRESSES_MAX: usize = 2;

/// A peer that this server dials.
#[derive(Debug)]
struct Dialled {
    addresses: Addresses,
    link: Arc<Link>,
    task: AbortHandle,
}

#[derive(Debug, Default)]
struct Link {
    ordered: Outgoing,
    priority: Outgoing,
    /// The number of the connection's version, or 0 without a connection.
    version: AtomicU32,
    connection: Mutex<Option<quinn::Connection>>,
}

impl Peers {
    pub(crate) fn new(endpoint: quinn::Endpoint, context: PeersContext) -> Self {
        Self {
            endpoint,
            context,
            links: BTreeMap::new(),
        }
    }

    /// Dials these servers, and no longer those that have left the cluster. Must be called within
    /// the runtime.
    pub(crate) fn follow(&mut self, members: &Members) {
        let links = self.links.keys().copied();
        for server in links
            .filter(|id| is_removed(members, *id))
            .collect::<Vec<_>>()
        {
            self.hang_up(server);
        }
        for member in &members.servers {
            self.dial(member.id, &member.peer_address);
        }
    }

    /// Dials a server at this address from the next attempt on.
    pub(crate) fn dial(&mut self, server: ServerId, address: &str) {
        if server == self.context.own.server {
            return;
        }
        let address = address.to_owned();
        if let Some(known) = self.links.get(&server) {
            let mut addresses = known
                .addresses
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            addresses.retain(|known| *known != address);
            addresses.insert(0, address);
            return addresses.truncate(ADDRESSES_MAX);
        }
        let addresses = Addresses::new(Mutex::new(vec![address]));
        let link = Arc::new(Link::default());
        let task = self.context.fatal.spawn(keep_connected(
            self.endpoint.clone(),
            server,
            addresses.clone(),
            link.clone(),
            self.context.clone(),
        ));
        let dialled = Dialled {
            addresses,
            link,
            task: task.abort_handle(),
        };
        self.links.insert(server, dialled);
    }

    fn hang_up(&mut self, server: ServerId) {
        if let Some(dialled) = self.links.remove(&server) {
            dialled.task.abort();
            dialled.link.drop_connection(Close::Gone);
        }
    }

    fn link(&self, to: ServerId) -> Option<&Link> {
        self.links.get(&to).map(|dialled| &*dialled.link)
    }

    /// Sends a message. It is lost if there is no connection.
    pub(crate) fn send(&self, to: ServerId, message: &PeerMessage) {
        let Some(link) = self.link(to) else {
            return;
        };
        let Some(version) = link.version() else {
            return;
        };
        let outgoing = match message.is_ordered() {
            true => &link.ordered,
            false => &link.priority,
        };
        match outgoing.push_frame(message, version) {
            Ok(waiting) if waiting <= WAITING_BYTES_MAX => {}
            Ok(_) => link.drop_connection(Close::Overloaded),
            Err(error) => tracing::error!(%to, %error, "cannot encode a message to a peer"),
        }
    }

    /// Returns the version of the protocol on the connection to a peer.
    pub(crate) fn version(&self, to: ServerId) -> Option<Version> {
        self.link(to)?.version()
    }

    /// Returns the connection to a peer, for a snapshot.
    pub(crate) fn connection(&self, to: ServerId) -> Option<quinn::Connection> {
        self.link(to)?
            .connection
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

impl Link {
    fn version(&self) -> Option<Version> {
        Version::from_number(self.version.load(Ordering::Relaxed))
    }

    fn set(&self, connection: Option<quinn::Connection>) {
        self.ordered.clear();
        self.priority.clear();
        let version = connection.as_ref().and_then(peer_version);
        self.version
            .store(version.map_or(0, Version::number), Ordering::Relaxed);
        *self
            .connection
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = connection;
    }

    fn drop_connection(&self, reason: Close) {
        let connection = self
            .connection
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(connection) = connection {
            close(&connection, reason);
        }
    }
}

/// Dials a peer, writes the messages to it, and dials again when the connection is lost.
async fn keep_connected(
    endpoint: quinn::Endpoint,
    peer: ServerId,
    addresses: Addresses,
    link: Arc<Link>,
    context: PeersContext,
) {
    let mut pause = DIAL_PAUSE_MIN;
    let mut warned = false;
    for attempt in 0.. {
        let address = {
            let known = addresses.lock().unwrap_or_else(PoisonError::into_inner);
            let next = known.get(attempt % known.len().max(1));
            next.cloned().unwrap_or_default()
        };
        match connect(&endpoint, peer, &address, &context).await {
            Ok((connection, mut ordered, mut priority)) => {
                tracing::info!(%peer, %address, "connected to a peer");
                warned = false;
                let since = tokio::time::Instant::now();
                link.set(Some(connection.clone()));
                // Messages that were sent without a connection are lost too.
                context.send_event(NetworkEvent::PeerStreamLost(peer)).await;
                let reason = tokio::select! {
                    result = link.ordered.write(&mut ordered, |_| {}) => result.err(),
                    result = link.priority.write(&mut priority, |_| {}) => result.err(),
                    reason = connection.closed() => Some(reason.into()),
                    length = end_of_pause() => {
                        let millis = length.as_millis();
                        tracing::warn!(%peer, millis, "this server was paused: connecting to a peer again");
                        None
                    }
                };
                link.set(None);
                // The error of a stream contains only that the connection was lost, so log the
                // connection's own reason.
                let cause = connection.close_reason().map(|cause| cause.to_string());
                if was_removed(&connection) {
                    context.fatal.ended(RunError::Removed);
                }
                close(&connection, Close::Gone);
                if let Some(reason) = cause.or(reason.map(|reason| reason.to_string())) {
                    tracing::info!(%peer, %reason, "lost the connection to a peer");
                }
                context.send_event(NetworkEvent::PeerStreamLost(peer)).await;
                // A peer that refuses this server closes the connection only after the handshake.
                if since.elapsed() >= DIAL_PAUSE_MAX {
                    pause = DIAL_PAUSE_MIN;
                }
            }
            Err(error) if pause == DIAL_PAUSE_MAX && !warned => {
                warned = true;
                tracing::warn!(
                    %peer,
                    %address,
                    %error,
                    "cannot reach a peer: check that it runs, and that its address is correct"
                );
            }
            Err(error) => tracing::debug!(%peer, %address, %error, "cannot reach a peer"),
        }
        if context.events.is_closed() {
            return;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(DIAL_PAUSE_MAX);
    }
}

/// Waits until this thread has not run for so long that its peers may have dropped their connections.
/// Returns the length of that pause.
///
/// QUIC would notice too late. It takes the acknowledgements that waited during the pause for a round
/// trip of that length, and extends its timeouts to several times as much.
async fn end_of_pause() -> Duration {
    loop {
        let began = tokio::time::Instant::now();
        tokio::time::sleep(PAUSE_CHECK_INTERVAL).await;
        let length = began.elapsed();
        if length >= transport::PEER_PAUSE_MAX {
            return length;
        }
    }
}

/// The reason a peer could not be reached. Another attempt follows.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("no answer within {} ms", DIAL_TIMEOUT.as_millis())]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("cannot resolve the address within {} ms", DIAL_TIMEOUT.as_millis())]
    ResolveTimeout,
    #[error("cannot resolve the address: {0}")]
    Resolve(#[from] std::io::Error),
    #[error("the name has no address that this server can reach")]
    NoAddress,
    #[error(
        "it supports no protocol version from {} to {}",
        Version::OLDEST,
        Version::NEWEST
    )]
    Version,
    #[error("{0}")]
    Connect(#[from] quinn::ConnectError),
    #[error("{0}")]
    Connection(#[from] quinn::ConnectionError),
    #[error("{0}")]
    Write(#[from] quinn::WriteError),
    #[error("{0}")]
    Hello(#[from] frame::FrameError),
}

type Streams = (quinn::Connection, quinn::SendStream, quinn::SendStream);

async fn connect(
    endpoint: &quinn::Endpoint,
    peer: ServerId,
    address: &str,
    context: &PeersContext,
) -> Result<Streams, DialError> {
    let local = endpoint.local_addr()?;
    let addresses = tokio::time::timeout(DIAL_TIMEOUT, tokio::net::lookup_host(address))
        .await
        .map_err(|_| DialError::ResolveTimeout)??;
    let addresses = addresses.filter(|address| local.is_ipv6() || address.is_ipv4());
    first_that_answers(addresses, |address| dial(endpoint, peer, address, context)).await
}

async fn dial(
    endpoint: &quinn::Endpoint,
    peer: ServerId,
    address: SocketAddr,
    context: &PeersContext,
) -> Result<Streams, DialError> {
    let config = {
        let current = context.dial_config.lock();
        current.unwrap_or_else(PoisonError::into_inner).clone()
    };
    let own = &context.own;
    let connecting = endpoint.connect_with(config, address, &server_name(peer))?;
    let connection = connecting.await?;
    let version = peer_version(&connection).ok_or(DialError::Version)?;
    let ordered = open(&connection, version, own.hello(StreamPurpose::Ordered)).await?;
    let priority = open(&connection, version, own.hello(StreamPurpose::Priority)).await?;
    // This fails only if the stream is closed, which the first write reports too.
    let _ = priority.set_priority(PRIORITY);
    Ok((connection, ordered, priority))
}

/// Dials one address after the other, until one answers in time. Returns the last error if none
/// does.
async fn first_that_answers<T, Dialling>(
    addresses: impl Iterator<Item = SocketAddr>,
    dial: impl Fn(SocketAddr) -> Dialling,
) -> Result<T, DialError>
where
    Dialling: Future<Output = Result<T, DialError>>,
{
    let mut answer = Err(DialError::NoAddress);
    for address in addresses.take(DIAL_ADDRESSES_MAX) {
        answer = tokio::time::timeout(DIAL_TIMEOUT, dial(address))
            .await
            .unwrap_or_else(|elapsed| Err(elapsed.into()));
        if answer.is_ok() {
            break;
        }
    }
    answer
}

/// Returns the version of a connection to another server.
pub(super) fn peer_version(connection: &quinn::Connection) -> Option<Version> {
    transport::version(connection, Protocol::Peer)
}

async fn open(
    connection: &quinn::Connection,
    version: Version,
    hello: PeerHello,
) -> Result<quinn::SendStream, DialError> {
    let mut stream = connection.open_uni().await?;
    let mut frames = Vec::new();
    frame::encode(&hello, version, &mut frames)?;
    stream.write_all(&frames).await?;
    Ok(stream)
}

/// Accepts peers until the endpoint is closed.
pub(crate) async fn accept(endpoint: quinn::Endpoint, context: PeersContext) {
    while let Some(incoming) = endpoint.accept().await {
        let fatal = context.fatal.clone();
        let context = context.clone();
        fatal.spawn(async move {
            let from = incoming.remote_address();
            match incoming.await {
                Ok(connection) => serve(connection, context).await,
                Err(error) => tracing::warn!(%from, %error, "a peer failed to connect"),
            }
        });
    }
    // A leader that its peers cannot reach would be worse than no leader.
    context.fatal.ended(RunError::Socket { what: "peers" });
}

async fn serve(connection: quinn::Connection, context: PeersContext) {
    let identity = connection
        .peer_identity()
        .and_then(|identity| identity.downcast::<Vec<CertificateDer<'static>>>().ok())
        .and_then(|chain| chain.into_iter().next());
    let Some(certificate) = identity.map(Arc::new) else {
        return close(&connection, Close::NoHello);
    };
    let Some(version) = peer_version(&connection) else {
        return close(&connection, Close::Version);
    };
    let unfinished = Unfinished::default();
    loop {
        let (receive, answer) = tokio::select! {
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
            connection.clone(),
            certificate.clone(),
            FrameReader::new(receive, version, unfinished.clone()),
            answer,
            context.clone(),
        ));
    }
}

async fn serve_stream(
    connection: quinn::Connection,
    certificate: Arc<CertificateDer<'static>>,
    mut reader: FrameReader,
    answer: Option<quinn::SendStream>,
    context: PeersContext,
) {
    let hello = match tokio::time::timeout(HELLO_TIMEOUT, reader.read_one::<PeerHello>()).await {
        Ok(Ok(Some(hello))) => hello,
        Ok(Err(error)) => return close(&connection, error.into()),
        Ok(Ok(None)) | Err(_) => return close(&connection, Close::NoHello),
    };
    if let Err(reason) = context.check(&hello, &certificate) {
        return close(&connection, reason);
    }
    let (from, incarnation, purpose) = (hello.from, hello.incarnation, hello.purpose);
    context.send_event(NetworkEvent::PeerHello(hello)).await;
    match (purpose, answer) {
        (StreamPurpose::Snapshot, Some(answer)) => {
            snapshot::receive(from, reader, answer, &context.snapshots).await;
        }
        (purpose @ (StreamPurpose::Ordered | StreamPurpose::Priority), None) => {
            let ordered = purpose == StreamPurpose::Ordered;
            let reading = context.fatal.spawn(read_messages(
                connection.clone(),
                (from, incarnation),
                ordered,
                reader,
                context.clone(),
            ));
            let reading = (reading.abort_handle(), connection);
            let previous = context
                .incoming
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert((from, incarnation, ordered), reading);
            // A new stream replaces the peer's former one, even if that one still seems to work.
            if let Some((previous, _)) = previous.filter(|(task, _)| !task.is_finished()) {
                previous.abort();
                if ordered {
                    context.send_event(NetworkEvent::PeerStreamLost(from)).await;
                }
            }
        }
        _ => {
            let reason = "the purpose in the hello does not fit this kind of stream".to_owned();
            close(&connection, Close::Malformed { reason });
        }
    }
}

async fn read_messages(
    connection: quinn::Connection,
    (from, incarnation): (ServerId, Incarnation),
    ordered: bool,
    mut reader: FrameReader,
    context: PeersContext,
) {
    let error = loop {
        match reader.read::<PeerMessage>().await {
            Ok(Some((messages, _))) => {
                let event = NetworkEvent::PeerMessages(from, incarnation, messages);
                context.send_event(event).await;
            }
            Ok(None) => break None,
            Err(error) => break Some(error),
        }
    };
    if let Some(error) = error.filter(super::stream::ReadError::is_senders_fault) {
        close(&connection, error.into());
    }
    if ordered {
        context.send_event(NetworkEvent::PeerStreamLost(from)).await;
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
            bootstrap: Digest::of(b"three servers"),
            address: "localhost:1".to_owned(),
        };
        let mut hello = own.hello(StreamPurpose::Ordered);
        hello.from = ServerId(2);
        assert_eq!(own.check(&hello), Ok(()));
        hello.bootstrap = Digest::of(b"five servers");
        let server = ServerId(2);
        assert_eq!(own.check(&hello), Err(Close::OtherBootstrap { server }));
    }

    /// A name can have an address that is unreachable, for example in another network.
    #[tokio::test]
    async fn every_address_of_a_name_is_dialled() {
        let addresses = ["192.0.2.1:1", "192.0.2.2:1", "192.0.2.3:1"];
        let addresses = addresses.map(|address| address.parse().expect("an address"));
        let [refuses, silent, answers] = addresses;
        let dialled = first_that_answers(addresses.into_iter(), |address| async move {
            if address == silent {
                std::future::pending::<()>().await;
            }
            match address == refuses {
                true => Err(std::io::Error::from(std::io::ErrorKind::HostUnreachable).into()),
                false => Ok(address),
            }
        });
        assert_eq!(dialled.await.expect("one answers"), answers);
        let none = first_that_answers(std::iter::empty(), |_| async { Ok(()) });
        assert!(matches!(none.await, Err(DialError::NoAddress)));
    }
}
