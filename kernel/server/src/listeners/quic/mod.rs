//! The listener for QUIC: connections of clients, with their control streams and session streams.
//! It serves connections over [`tcp`], and the pipes of the [`Entrance`], in the same way.

mod audit;
mod control;
mod entrance;
mod handle;
mod hello;
mod output;
mod pacing;
mod registry;
mod reports;
pub(crate) mod tcp;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use folkmoot_core::access::Permitted;
use folkmoot_core::access::control::OperatorRequest;
use folkmoot_core::execution::{ClientEvent, ConnectionId, StreamId};
use folkmoot_proto::access::Credential;
use folkmoot_proto::client::{ClientFrame, ControlReply};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::{ClusterId, ServerId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::buffers::Meter;
use crate::config::Tls;
use crate::error::RunError;
use crate::listeners::Ids;
use crate::listeners::admission::{Authenticated, until_denied};
use crate::lock::lock;
use crate::services::Services;
use crate::transport;
use crate::transport::close::Close;
use crate::transport::stream::{FrameReader, Outgoing, Sink, Source};

use control::ControlStream;
pub use entrance::{Admitted, Entrance, NotAdmitted, Presented, Report};
use handle::Handle;
pub(crate) use output::Frames;
pub(crate) use registry::Clients;
use registry::{Connection, SessionStream};
pub(crate) use reports::Answers;

/// Maximum number of client connections to one server.
const CONNECTIONS_MAX: usize = 16 * 1024;
/// The number of unfinished handshakes beyond which a client must first prove its address. Packets
/// with forged addresses could otherwise take the place of all connections.
const HANDSHAKES_MAX: usize = 512;
/// A connection is closed if the client does not send its hello within this time.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// The time in which a client that is no longer admitted receives its last frames, such as the ends
/// of its watches.
const LAST_FRAMES: Duration = Duration::from_millis(200);

/// An event of this listener, for the network thread's loop.
#[derive(Debug)]
pub(crate) enum ListenerEvent {
    Clients(ClientsEvent),
    /// The connection's next request waits until `turn` is dropped.
    Operator {
        connection: ConnectionId,
        credential: Arc<Credential>,
        request: Permitted<OperatorRequest>,
        turn: Option<OwnedSemaphorePermit>,
    },
    /// The reply to a request that needs nothing from the network thread.
    Reply(ConnectionId, ControlReply),
    /// A client needs the reports of all servers.
    Reports(Answers),
}

/// An event of a client connection, for [`Clients`].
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
    events: mpsc::Sender<ListenerEvent>,
    pub(crate) greeting: Arc<Greeting>,
    pub(crate) drained: Drained,
    backups: Arc<Semaphore>,
    certificate: Arc<OwnCertificate>,
    reports: Arc<reports::Kept>,
    services: Arc<Services>,
    ids: Ids,
}

impl ClientsContext {
    pub(crate) fn new(
        events: mpsc::Sender<ListenerEvent>,
        greeting: Greeting,
        certificate: OwnCertificate,
        endpoint: &str,
        services: &Services,
        ids: Ids,
    ) -> Self {
        Self {
            events,
            greeting: Arc::new(greeting),
            drained: Drained::default(),
            backups: Arc::new(Semaphore::new(1)),
            certificate: Arc::new(certificate),
            reports: Arc::new(reports::Kept::new(endpoint)),
            services: Arc::new(services.clone()),
            ids,
        }
    }

    async fn send(&self, event: ClientsEvent) {
        // This fails only while the server stops.
        let _ = self.events.send(ListenerEvent::Clients(event)).await;
    }
}

/// Returns whether the server can take another connection, over either transport.
fn has_room(quic: &quinn::Endpoint, context: &ClientsContext) -> bool {
    quic.open_connections() + context.services.tcp.connections() <= CONNECTIONS_MAX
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
        if !has_room(&endpoint, &context) {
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
                serve(Handle::Quic(connection), None, context).await;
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

/// The connection of an admitted client.
#[derive(Clone, Debug)]
struct Client {
    handle: Handle,
    version: Version,
    authenticated: Authenticated,
}

impl Client {
    fn identity(&self) -> &str {
        &self.authenticated.credential.identity
    }

    fn address(&self) -> SocketAddr {
        self.handle.address()
    }

    fn close(&self, reason: Close) {
        reason.log(Some(self.identity()), self.address());
        self.handle.close(&reason);
    }
}

/// Serves a connection. Its client has `proved` an identity already, or does so with its hello.
async fn serve(connection: Handle, proved: Option<Authenticated>, context: ClientsContext) {
    let services = context.services.clone();
    let account = services.buffers.account();
    let budget = Budget {
        unfinished: Meter::charging(&account),
        unread: Meter::charging(&account),
        streams: Arc::default(),
    };
    let mut evicted = std::pin::pin!(account.evicted());
    let mut identity = None;
    let greeted = tokio::select! {
        greeted = hello::greet(&connection, proved, &budget, &context, &mut identity) => greeted,
        () = tokio::time::sleep(HELLO_TIMEOUT) => Err(Close::NoHello),
        () = &mut evicted => Err(Close::Evicted),
    };
    let (client, control, reader) = match greeted {
        Ok(greeted) => greeted,
        Err(Close::Gone) => return connection.close(&Close::Gone),
        Err(reason) => {
            let from = connection.address();
            tracing::warn!(identity, %from, "refused a connection: {reason}");
            return connection.close(&reason);
        }
    };
    tracing::debug!(identity, from = %client.address(), "a client has connected");
    let denied = async {
        let reason = until_denied(services.view.gates(), |gate| {
            client.authenticated.check(gate)
        })
        .await;
        tokio::time::sleep(LAST_FRAMES).await;
        reason
    };
    let reporting = async {
        tcp::send_reports(&client, &context).await;
        std::future::pending().await
    };
    let ended = async {
        tokio::select! {
            () = reporting => {}
            () = evicted => client.close(Close::Evicted),
            reason = denied => client.close(Close::Denied(reason.to_string())),
        }
        std::future::pending().await
    };
    tokio::select! {
        () = serve_streams(&client, control, reader, budget, context.clone()) => {}
        () = ended => {}
    }
}

async fn serve_streams(
    client: &Client,
    control: Outgoing,
    reader: FrameReader,
    budget: Budget,
    context: ClientsContext,
) {
    let connection = &client.handle;
    let id = ConnectionId(context.ids.next());
    let opened = Connection {
        client: client.clone(),
        control,
        unread: budget.unread.clone(),
    };
    context.send(ClientsEvent::Opened(id, opened)).await;
    let control = ControlStream::new(client.clone(), id, context.clone());
    let control = context.services.fatal.spawn(control.serve(reader));
    let mut allowed = transport::SESSION_STREAMS_FIRST;
    while let Some(streams) = connection.accept().await {
        open_stream(client, id, streams, &budget, &context).await;
        if let Handle::Quic(connection) = connection {
            let open = Arc::strong_count(&budget.streams);
            allowed = transport::more_streams(connection, open, allowed);
        }
    }
    control.abort();
    let by_client = connection.is_closed_by_client();
    let closed = ClientsEvent::Closed {
        connection: id,
        by_client,
    };
    context.send(closed).await;
}

async fn open_stream(
    client: &Client,
    id: ConnectionId,
    (send, receive): (Sink, Source),
    budget: &Budget,
    context: &ClientsContext,
) {
    let stream = output::new_stream(&context.ids, client.version);
    let outgoing = Outgoing::new(budget.unread.clone());
    let writer = outgoing.clone();
    let drained = context.drained.clone();
    let writing = context.services.fatal.spawn(async move {
        let written = |bytes| drained.add(stream, bytes);
        writer.write_to_client(send, written).await;
    });
    let (begin, begun) = tokio::sync::oneshot::channel();
    let reading = context.services.fatal.spawn({
        let (client, context) = (client.clone(), context.clone());
        let reader = FrameReader::new(receive, client.version, budget.unfinished.clone());
        let is_open = budget.streams.clone();
        async move {
            let _is_open = is_open;
            // The loop must receive `StreamOpened` before the stream's frames.
            let _ = begun.await;
            read_session(client, id, stream, reader, context).await;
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
    client: Client,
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
                    let from = client.address();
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
                client.close(Close::from(error));
                break true;
            }
            Err(_) => break client.handle.is_closed_by_client(),
        }
    };
    let by_client = by_client && client.handle.is_direct();
    let closed = ClientsEvent::StreamClosed { stream, by_client };
    context.send(closed).await;
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use folkmoot_core::execution::ListenerId;

    use super::*;

    /// Returns the context of a server whose threads do not run, and the events for its loop.
    pub(super) fn context() -> (ClientsContext, mpsc::Receiver<ListenerEvent>) {
        let greeting = Greeting::new(ClusterId([1; 16]), ServerId(1));
        let (events, inbox) = mpsc::channel(1);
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
        let context =
            ClientsContext::new(events, greeting, certificate, "localhost:1", &services, ids);
        (context, inbox)
    }

    #[tokio::test]
    async fn a_server_that_cannot_accept_clients_stops() {
        let any = "127.0.0.1:0".parse().expect("an address");
        let endpoint = quinn::Endpoint::client(any).expect("a loopback port");
        let context = context().0;
        let services = context.services.clone();
        endpoint.close(0_u32.into(), b"as when its socket fails");
        accept(endpoint, context).await;
        assert!(matches!(
            services.fatal.take(),
            Some(RunError::Socket { what: "clients" })
        ));
    }
}
