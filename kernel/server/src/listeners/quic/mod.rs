//! The listener for QUIC: connections of clients, with their control streams and session streams.

mod output;
mod registry;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use folkmoot_core::execution::{ClientEvent, ConnectionId, StreamId};
use folkmoot_io::certificate::key_hash;
use folkmoot_proto::access::{Credential, Proof};
use folkmoot_proto::client::{ClientFrame, ControlReply, ControlRequest};
use folkmoot_proto::handshake::{Protocol, Version};
use folkmoot_proto::servers::ServerChange;
use folkmoot_proto::{ClusterId, ServerId};
use rustls::pki_types::CertificateDer;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::RunError;
use crate::config::Tls;
use crate::host::clock;
use crate::listeners::Ids;
use crate::listeners::buffers::Meter;
use crate::network::NetworkEvent;
use crate::snapshots::transfer;
use crate::threads::{Services, lock};
use crate::tls::clients::Claim;
use crate::transport::close::{Close, close};
use crate::transport::stream::{FrameReader, Outgoing};
use crate::{tls, transport};

pub(crate) use output::Frames;
pub(crate) use registry::Clients;
use registry::{Connection, SessionStream};

/// Maximum number of client connections to one server.
const CONNECTIONS_MAX: usize = 16 * 1024;
/// The number of unfinished handshakes beyond which a client must first prove its address. Packets
/// with forged addresses could otherwise take the place of all connections.
const HANDSHAKES_MAX: usize = 512;
/// A connection is closed if the client does not send its hello within this time.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// An event of a client connection, for the network thread's loop.
#[derive(Debug)]
pub(crate) enum ClientsEvent {
    /// A client has sent its hello.
    Opened(ConnectionId, Connection),
    /// A client has opened a session's stream.
    StreamOpened(StreamId, SessionStream),
    Frames {
        connection: ConnectionId,
        stream: StreamId,
        frames: Vec<ClientFrame>,
        permit: Option<OwnedSemaphorePermit>,
    },
    /// The client closed a session's stream, or the stream was lost.
    StreamClosed {
        stream: StreamId,
        by_client: bool,
    },
    Heartbeat(Box<ClientEvent>, Option<OwnedSemaphorePermit>),
    /// The client closed the connection, or the connection was lost.
    Closed {
        connection: ConnectionId,
        by_client: bool,
    },
}

/// A request that the network thread's loop answers, without execution.
#[derive(Debug)]
pub(crate) enum OperatorRequest {
    Status,
    Health,
    Change(ServerChange),
    Transfer(Option<ServerId>),
}

/// The content of the server's answer to a hello.
#[derive(Debug)]
pub(crate) struct Greeting {
    cluster: ClusterId,
    server: ServerId,
    /// The servers for clients, with their addresses.
    servers: Mutex<Vec<(ServerId, String)>>,
}

impl Greeting {
    pub(crate) fn new(cluster: ClusterId, server: ServerId) -> Self {
        Self {
            cluster,
            server,
            servers: Mutex::default(),
        }
    }

    /// Sets the servers. Returns the answer with them if they have changed.
    pub(crate) fn set_servers(&self, servers: Vec<(ServerId, String)>) -> Option<ControlReply> {
        let mut known = lock(&self.servers);
        let has_changed = *known != servers;
        *known = servers;
        drop(known);
        has_changed.then(|| self.welcome())
    }

    fn welcome(&self) -> ControlReply {
        let servers = lock(&self.servers);
        ControlReply::Welcome {
            cluster: self.cluster,
            server: self.server,
            servers: servers.clone(),
        }
    }
}

/// Bytes that were sent on session streams since they were last taken. Execution subtracts them
/// from the buffers of watches.
#[derive(Clone, Debug, Default)]
pub(crate) struct Drained(Arc<Mutex<HashMap<StreamId, usize>>>);

impl Drained {
    fn add(&self, stream: StreamId, bytes: usize) {
        let mut drained = lock(&self.0);
        let sum = drained.entry(stream).or_default();
        *sum = sum.saturating_add(bytes);
    }

    fn take(&self) -> HashMap<StreamId, usize> {
        std::mem::take(&mut *lock(&self.0))
    }
}

/// The files with this server's certificate, and what it must contain.
#[derive(Debug)]
pub(crate) struct OwnCertificate {
    /// Locked while they are replaced: two replacements at once could mix their files.
    pub(crate) files: Mutex<Tls>,
    pub(crate) server: ServerId,
    pub(crate) protocol: Version,
}

/// Values shared by the tasks of all client connections.
#[derive(Clone, Debug)]
pub(crate) struct ClientsContext {
    events: mpsc::Sender<NetworkEvent>,
    pub(crate) greeting: Arc<Greeting>,
    pub(crate) drained: Drained,
    backups: Arc<Semaphore>,
    certificate: Arc<OwnCertificate>,
    services: Arc<Services>,
    ids: Ids,
}

impl ClientsContext {
    pub(crate) fn new(
        events: mpsc::Sender<NetworkEvent>,
        greeting: Greeting,
        certificate: OwnCertificate,
        services: &Services,
        ids: Ids,
    ) -> Self {
        Self {
            events,
            greeting: Arc::new(greeting),
            drained: Drained::default(),
            backups: Arc::new(Semaphore::new(1)),
            certificate: Arc::new(certificate),
            services: Arc::new(services.clone()),
            ids,
        }
    }

    async fn send(&self, event: ClientsEvent) {
        // This fails only while the server stops.
        let _ = self.events.send(NetworkEvent::Clients(event)).await;
    }
}

/// Accepts clients until the endpoint is closed.
pub(crate) async fn accept(endpoint: quinn::Endpoint, context: ClientsContext) {
    // Each unfinished handshake has a clone.
    let handshakes = Arc::new(());
    while let Some(incoming) = endpoint.accept().await {
        if Arc::strong_count(&handshakes) > HANDSHAKES_MAX && !incoming.remote_address_validated() {
            // This fails only if the address is proved already.
            let _ = incoming.retry();
            continue;
        }
        if endpoint.open_connections() > CONNECTIONS_MAX {
            tracing::warn!(from = %incoming.remote_address(), "refused a client: the server has too many client connections");
            incoming.refuse();
            continue;
        }
        let fatal = context.services.fatal.clone();
        let context = context.clone();
        let handshake = handshakes.clone();
        fatal.spawn(async move {
            let connected = transport::handshake(incoming, "client").await;
            drop(handshake);
            if let Some(connection) = connected {
                serve(connection, context).await;
            }
        });
    }
    // A leader that clients cannot reach would be worse than no leader.
    context
        .services
        .fatal
        .ended(RunError::Socket { what: "clients" });
}

/// The memory that a connection uses, over all its streams.
#[derive(Clone, Debug)]
struct Budget {
    unfinished: Meter,
    unread: Meter,
    /// Each open stream of a session has a clone.
    streams: Arc<()>,
}

async fn serve(connection: quinn::Connection, context: ClientsContext) {
    let account = context.services.buffers.account();
    let budget = Budget {
        unfinished: Meter::of(&account),
        unread: Meter::of(&account),
        streams: Arc::default(),
    };
    let evicted = async {
        account.evicted().await;
        close(&connection, Close::Evicted);
        std::future::pending().await
    };
    tokio::select! {
        () = serve_streams(connection.clone(), budget, context) => {}
        () = evicted => {}
    }
}

async fn serve_streams(connection: quinn::Connection, budget: Budget, context: ClientsContext) {
    let Some(version) = transport::version(&connection, Protocol::Client) else {
        return close(&connection, Close::Version);
    };
    let Some(credential) = credential(&connection) else {
        return close(&connection, Close::Gone);
    };
    let greeting = greet(&connection, version, &budget, &context);
    let greeted = tokio::time::timeout(HELLO_TIMEOUT, greeting).await;
    let (control, reader) = match greeted {
        Ok(Ok(greeted)) => greeted,
        Ok(Err(reason)) => return close(&connection, reason),
        Err(_) => return close(&connection, Close::NoHello),
    };
    let id = ConnectionId(context.ids.next());
    let opened = Connection {
        handle: connection.clone(),
        version,
        credential: Arc::new(credential),
        control,
        unread: budget.unread.clone(),
    };
    context.send(ClientsEvent::Opened(id, opened)).await;
    let control = context.services.fatal.spawn(read_control(
        connection.clone(),
        id,
        reader,
        context.clone(),
    ));
    let mut allowed = transport::SESSION_STREAMS_FIRST;
    while let Ok(streams) = connection.accept_bi().await {
        open_stream(&connection, version, id, streams, &budget, &context).await;
        let open = Arc::strong_count(&budget.streams);
        allowed = transport::more_streams(&connection, open, allowed);
    }
    control.abort();
    let by_client = is_closed_by_client(&connection);
    let closed = ClientsEvent::Closed {
        connection: id,
        by_client,
    };
    context.send(closed).await;
}

/// Returns the credential in the certificate that the handshake has verified.
fn credential(connection: &quinn::Connection) -> Option<Credential> {
    let chain = connection.peer_identity()?;
    let certificate = chain.downcast_ref::<Vec<CertificateDer<'_>>>()?.first()?;
    Some(Credential {
        identity: Claim::of(certificate, SystemTime::now()).ok()?.identity,
        proof: Proof::Key(key_hash(certificate)?),
        address: Some(transport::canonical(connection.remote_address()).to_string()),
    })
}

/// Reads the hello from the control stream, and answers it.
async fn greet(
    connection: &quinn::Connection,
    version: Version,
    budget: &Budget,
    context: &ClientsContext,
) -> Result<(Outgoing, FrameReader), Close> {
    let (mut send, receive) = connection.accept_bi().await.map_err(|_| Close::Gone)?;
    let mut reader = FrameReader::new(receive, version, budget.unfinished.clone());
    let hello = reader
        .read_one::<ControlRequest>()
        .await
        .map_err(Close::from)?;
    let greeting = &context.greeting;
    match hello {
        Some(ControlRequest::Hello {
            cluster: Some(cluster),
        }) if cluster != greeting.cluster => {
            return Err(Close::OtherCluster {
                theirs: cluster,
                ours: greeting.cluster,
            });
        }
        Some(ControlRequest::Hello { .. }) => {}
        _ => return Err(Close::NoHello),
    }
    // Heartbeats are small, and must not wait behind large values.
    let _ = send.set_priority(1);
    let control = Outgoing::new(budget.unread.clone());
    let writer = control.clone();
    context
        .services
        .fatal
        .spawn(async move { writer.write(&mut send, |_| {}).await });
    let _ = control.push_frame(&greeting.welcome(), version);
    Ok((control, reader))
}

async fn read_control(
    connection: quinn::Connection,
    id: ConnectionId,
    mut reader: FrameReader,
    context: ClientsContext,
) {
    // A client that floods the server with status requests must not fill the queue that all
    // connections share.
    let status_turns = Arc::new(Semaphore::new(1));
    let backup_turns = Arc::new(Semaphore::new(1));
    let reason = loop {
        let (frames, bytes) = match reader.read::<ControlRequest>().await {
            Ok(Some(read)) => read,
            Ok(None) => break Close::Gone,
            Err(error) => break Close::from(error),
        };
        for frame in frames {
            let request = match frame {
                // Clients repeat it to find out whether this server still answers.
                ControlRequest::Hello { .. } => continue,
                ControlRequest::Status => OperatorRequest::Status,
                ControlRequest::Health => OperatorRequest::Health,
                ControlRequest::BackUp => {
                    let turn = backup_turns.clone().acquire_owned().await;
                    let backup = back_up(connection.clone(), context.clone());
                    context.services.fatal.spawn(async move {
                        backup.await;
                        drop(turn);
                    });
                    continue;
                }
                ControlRequest::RenewCertificate { certificate, key } => {
                    let result = renew(context.certificate.clone(), certificate, key).await;
                    let reply = ControlReply::CertificateRenewed { result };
                    // This fails only while the server stops.
                    let _ = context.events.send(NetworkEvent::Reply(id, reply)).await;
                    continue;
                }
                ControlRequest::ChangeServers(change) => OperatorRequest::Change(*change),
                ControlRequest::TransferLeadership { to } => OperatorRequest::Transfer(to),
                ControlRequest::Heartbeat { sequence, sessions } => {
                    let rtt_micros = connection.rtt().as_micros();
                    let event = ClientEvent::Heartbeat {
                        connection: id,
                        sequence,
                        arrived: clock::now().tick,
                        rtt_micros: u32::try_from(rtt_micros).unwrap_or(u32::MAX),
                        sessions,
                    };
                    let permit = context.services.queue.admit(1, bytes).await;
                    let event = ClientsEvent::Heartbeat(Box::new(event), permit);
                    context.send(event).await;
                    continue;
                }
            };
            let event = NetworkEvent::Operator {
                connection: id,
                request,
                turn: status_turns.clone().acquire_owned().await.ok(),
            };
            // This fails only while the server stops.
            let _ = context.events.send(event).await;
        }
    };
    close(&connection, reason);
}

/// Replaces the certificate of this server.
async fn renew(own: Arc<OwnCertificate>, certificate: Vec<u8>, key: Vec<u8>) -> Result<(), String> {
    let replaced = tokio::task::spawn_blocking(move || {
        let files = lock(&own.files);
        tls::replace(&files, (own.server, own.protocol), [&certificate, &key])
    });
    match replaced.await {
        Ok(replaced) => replaced.map_err(|error| error.to_string()),
        Err(panic) => std::panic::resume_unwind(panic.into_panic()),
    }
}

/// Sends the state to a client. One client at a time gets it, so that backups cannot slow down the
/// server together.
async fn back_up(connection: quinn::Connection, context: ClientsContext) {
    let Ok(_turn) = context.backups.acquire().await else {
        return;
    };
    match transfer::back_up(&connection, &context.services.state()).await {
        Ok(meta) => tracing::info!(zxid = %meta.zxid, "sent a backup to a client"),
        Err(error) => {
            tracing::warn!(%error, "could not send a backup to a client");
            close(&connection, Close::Gone);
        }
    }
}

async fn open_stream(
    connection: &quinn::Connection,
    version: Version,
    id: ConnectionId,
    (mut send, receive): (quinn::SendStream, quinn::RecvStream),
    budget: &Budget,
    context: &ClientsContext,
) {
    let stream = StreamId(context.ids.next());
    let outgoing = Outgoing::new(budget.unread.clone());
    let writer = outgoing.clone();
    let drained = context.drained.clone();
    let writing = context.services.fatal.spawn(async move {
        writer
            .write(&mut send, |bytes| drained.add(stream, bytes))
            .await
    });
    let (begin, begun) = tokio::sync::oneshot::channel();
    let reading = context.services.fatal.spawn({
        let (connection, context) = (connection.clone(), context.clone());
        let reader = FrameReader::new(receive, version, budget.unfinished.clone());
        let is_open = budget.streams.clone();
        async move {
            let _is_open = is_open;
            // The loop must receive `StreamOpened` before the stream's frames.
            let _ = begun.await;
            read_session(connection, id, stream, reader, context).await;
        }
    });
    let opened = SessionStream {
        connection: id,
        outgoing,
        tasks: [reading.abort_handle(), writing.abort_handle()],
        is_metered: false,
    };
    context
        .send(ClientsEvent::StreamOpened(stream, opened))
        .await;
    let _ = begin.send(());
}

async fn read_session(
    connection: quinn::Connection,
    id: ConnectionId,
    stream: StreamId,
    mut reader: FrameReader,
    context: ClientsContext,
) {
    let by_client = loop {
        match reader.read::<ClientFrame>().await {
            Ok(Some((mut frames, bytes))) => {
                // Only the first frame of a stream can open a session.
                if let Some(first) = frames.first_mut() {
                    let from = transport::canonical(connection.remote_address());
                    first.name_process(|process| process.at(from));
                }
                let permit = context.services.queue.admit(frames.len(), bytes).await;
                context
                    .send(ClientsEvent::Frames {
                        connection: id,
                        stream,
                        frames,
                        permit,
                    })
                    .await;
            }
            Ok(None) => break true,
            Err(error) if error.is_senders_fault() => {
                close(&connection, Close::from(error));
                break true;
            }
            Err(_) => break is_closed_by_client(&connection),
        }
    };
    let closed = ClientsEvent::StreamClosed { stream, by_client };
    context.send(closed).await;
}

/// Returns whether the client closed the connection. If not, it was lost.
fn is_closed_by_client(connection: &quinn::Connection) -> bool {
    let reason = connection.close_reason();
    matches!(reason, Some(quinn::ConnectionError::ApplicationClosed(_)))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use folkmoot_core::execution::ListenerId;

    use super::*;

    #[tokio::test]
    async fn a_server_that_cannot_accept_clients_stops() {
        let any = "127.0.0.1:0".parse().expect("an address");
        let endpoint = quinn::Endpoint::client(any).expect("a loopback port");
        let greeting = Greeting::new(ClusterId([1; 16]), ServerId(1));
        let (events, _inbox) = mpsc::channel(1);
        let services = Services::idle().0;
        let certificate = OwnCertificate {
            files: Mutex::new(Tls {
                ca: PathBuf::new(),
                certificate: PathBuf::new(),
                key: PathBuf::new(),
                client_authority: Vec::new(),
            }),
            server: ServerId(1),
            protocol: Version::NEWEST,
        };
        let ids = Ids::new(ListenerId(0));
        let context = ClientsContext::new(events, greeting, certificate, &services, ids);
        endpoint.close(0_u32.into(), b"as when its socket fails");
        accept(endpoint, context).await;
        assert!(matches!(
            services.fatal.take(),
            Some(RunError::Socket { what: "clients" })
        ));
    }
}
