//! The listener for QUIC: connections of clients, with their control streams and session streams.
//! It serves connections over [`tcp`], and the pipes of the [`Entrance`], in the same way.

mod audit;
mod certificates;
mod control;
mod deposits;
mod entrance;
mod handle;
mod hello;
mod output;
mod pacing;
mod registry;
mod reports;
mod tcp;
mod tenant;
mod thread;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use folkmoot_core::access::Permitted;
use folkmoot_core::access::control::OperatorRequest;
use folkmoot_core::execution::{ConnectionId, StreamId};
use folkmoot_io::urgency::Urgency;
use folkmoot_proto::access::Credential;
use folkmoot_proto::client::{ClientFrame, ControlReply, ServerFrame};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::{ClusterId, ServerId};
use rustc_hash::FxHashMap;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use crate::buffers::{Account, Meter};
use crate::config::Tls;
use crate::error::RunError;
use crate::listeners::Ids;
use crate::listeners::admission::{Authenticated, until_denied};
use crate::listeners::handshakes::Handshakes;
use crate::lock::lock;
use crate::services::{Permit, Services};
use crate::shares::{BeyondShare, ConnectionPermits, SharedPool, TeamSemaphores};
use crate::transport;
use crate::transport::close::Close;
use crate::transport::stream::{FrameReader, Outgoing, Sink, Source};

use control::ControlStream;
pub use entrance::{Admitted, Entrance, NotAdmitted, Presented, Report};
use handle::Handle;
pub(crate) use output::{TurnReceiver, mailbox};
use registry::{Clients, Connection, Heartbeat, SessionStream};
pub(crate) use reports::Answers;
use tenant::{StreamCharge, Tenant};
pub(crate) use thread::{ClientsLink, ClientsStage, threads};

/// The number of unfinished handshakes beyond which a client must first prove its address. Packets
/// with forged addresses could otherwise take the place of all connections.
const HANDSHAKES_MAX: usize = 512;
/// A connection is closed if its handshake, or then its hello, takes longer.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// The time in which a client that is no longer admitted receives its last frames, such as the ends
/// of its watches.
const LAST_FRAMES: Duration = Duration::from_millis(200);
/// The streams of sessions that take about as much memory as a connection.
const STREAMS_PER_CONNECTION: usize = 8;
/// The streams that a connection can open whatever its team holds, so that its session can resume.
const OWN_STREAMS: usize = 2;

/// A question that only the network stage can answer.
#[derive(Debug)]
pub(crate) enum OperatorEvent {
    Request {
        credential: Arc<Credential>,
        request: Permitted<OperatorRequest>,
        /// Whether a follower sends a change to the leader, instead of refusing it.
        may_relay: bool,
        reply: oneshot::Sender<ControlReply>,
    },
    /// A client needs the reports of all servers.
    Reports(Answers),
}

/// An event of a client connection, for [`Clients`].
#[derive(Debug)]
enum ClientsEvent {
    /// A client has sent its hello.
    Opened(ConnectionId, Connection),
    /// A client has opened a session's stream.
    StreamOpened(StreamId, SessionStream),
    Frames {
        connection: ConnectionId,
        stream: StreamId,
        frames: Vec<ClientFrame>,
        permit: Option<Permit>,
    },
    /// The client closed a session's stream, or the stream was lost.
    StreamClosed {
        stream: StreamId,
        by_client: bool,
    },
    Heartbeat(ConnectionId, Heartbeat, Option<Permit>),
    /// A frame for one control stream, or for all.
    Reply(Option<ConnectionId>, ControlReply),
    /// The client closed the connection, or the connection was lost.
    Closed {
        connection: ConnectionId,
        by_client: bool,
    },
}

/// The servers for clients, with their addresses.
type Servers = Vec<(ServerId, String)>;

/// The content of the server's answer to a hello.
#[derive(Debug)]
pub(crate) struct Greeting {
    cluster: ClusterId,
    server: ServerId,
    servers: watch::Sender<Servers>,
}

impl Greeting {
    fn new(cluster: ClusterId, server: ServerId) -> Self {
        Self {
            cluster,
            server,
            servers: watch::Sender::default(),
        }
    }

    /// Sets the servers. All clients get them if they have changed.
    pub(crate) fn set_servers(&self, servers: Servers) {
        if *self.servers.borrow() != servers {
            self.servers.send_replace(servers);
        }
    }

    fn welcome(&self) -> ControlReply {
        let servers = self.servers.borrow();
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
struct Drained(Arc<Mutex<FxHashMap<StreamId, usize>>>);

impl Drained {
    fn add(&self, stream: StreamId, bytes: usize) {
        let mut drained = lock(&self.0);
        let sum = drained.entry(stream).or_default();
        *sum = sum.saturating_add(bytes);
    }

    fn take(&self) -> FxHashMap<StreamId, usize> {
        std::mem::take(&mut *lock(&self.0))
    }
}

/// The files with this server's certificate, and what it must contain.
#[derive(Debug)]
struct OwnCertificate {
    /// Locked while they are replaced: two replacements at once could mix their files.
    files: Mutex<Tls>,
    server: ServerId,
    protocol: Version,
}

/// Values shared by the tasks of all client connections.
#[derive(Clone, Debug)]
struct ClientsContext {
    events: mpsc::Sender<ClientsEvent>,
    operators: mpsc::Sender<OperatorEvent>,
    operator_semaphores: TeamSemaphores,
    /// The streams of teams, beyond [`OWN_STREAMS`].
    streams: SharedPool,
    greeting: Arc<Greeting>,
    drained: Drained,
    handshakes: Arc<Handshakes>,
    backups: Arc<Semaphore>,
    certificate: Arc<OwnCertificate>,
    deposits: Arc<deposits::Deposits>,
    reports: Arc<reports::Kept>,
    services: Arc<Services>,
    ids: Ids,
}

impl ClientsContext {
    fn new(
        (events, operators): (mpsc::Sender<ClientsEvent>, mpsc::Sender<OperatorEvent>),
        greeting: Greeting,
        (certificate, deposits): (OwnCertificate, deposits::Deposits),
        (endpoint, threads): (&str, usize),
        services: &Services,
        ids: Ids,
    ) -> Self {
        let (services, threads) = (Arc::new(services.clone()), threads.try_into());
        let handshakes = Handshakes::native(threads.unwrap_or(u32::MAX), services.clone());
        Self {
            events,
            operators,
            operator_semaphores: TeamSemaphores::new(1),
            streams: SharedPool::default(),
            handshakes: Arc::new(handshakes),
            greeting: Arc::new(greeting),
            drained: Drained::default(),
            backups: Arc::new(Semaphore::new(1)),
            certificate: Arc::new(certificate),
            deposits: Arc::new(deposits),
            reports: Arc::new(reports::Kept::new(endpoint)),
            services,
            ids,
        }
    }

    async fn send(&self, event: ClientsEvent) {
        // This fails only while the server stops.
        let _ = self.events.send(event).await;
    }
}

/// Sends each new list of servers to all clients, behind the events of those that have the former one.
async fn announce_servers(context: ClientsContext) {
    let mut servers = context.greeting.servers.subscribe();
    while servers.changed().await.is_ok() {
        let welcome = context.greeting.welcome();
        context.send(ClientsEvent::Reply(None, welcome)).await;
    }
}

/// Accepts clients until the endpoint is closed.
async fn accept(endpoint: folkmoot_quic::Endpoint, context: ClientsContext) {
    // Each unfinished handshake has a clone.
    let handshakes = Arc::new(());
    while let Some(incoming) = endpoint.accept().await {
        if Arc::strong_count(&handshakes) > HANDSHAKES_MAX && !incoming.remote_address_validated() {
            // This fails only if the address is proved already.
            let _ = incoming.retry();
            continue;
        }
        let fatal = context.services.fatal.clone();
        let context = context.clone();
        let handshake = handshakes.clone();
        fatal.spawn(async move {
            let urgency = Urgency::find([&incoming.orig_dst_cid()[..]]);
            let Some(turn) = context.handshakes.turn(urgency).await else {
                return incoming.refuse();
            };
            let (from, accepted) = (incoming.remote_address(), turn.answer(|| incoming.accept()));
            let connecting = transport::handshake(from, accepted, "client", |error| {
                context.services.audit_quic(from, error);
            });
            let connected = tokio::time::timeout(HELLO_TIMEOUT, connecting).await;
            drop(handshake);
            if let Ok(Some(connection)) = connected {
                let arrival = (urgency, ConnectionPermits::default());
                // In a box, so that a refused client does not cost its memory.
                Box::pin(serve(Handle::Quic(connection), None, arrival, context)).await;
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
    account: Arc<Account>,
    unfinished: Meter,
    unread: Meter,
    /// Each open stream of a session has a clone.
    streams: Arc<()>,
}

impl Budget {
    fn new(account: &Arc<Account>) -> Self {
        Self {
            account: account.clone(),
            unfinished: Meter::charging(account),
            unread: Meter::charging(account),
            streams: Arc::default(),
        }
    }
}

/// The connection of an admitted client.
#[derive(Clone, Debug)]
struct Client {
    handle: Handle,
    version: Version,
    authenticated: Authenticated,
    tenant: Tenant,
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
async fn serve(
    connection: Handle,
    proved: Option<Authenticated>,
    arrival: (Urgency, ConnectionPermits),
    context: ClientsContext,
) {
    let services = context.services.clone();
    let account = services.buffers.account();
    let budget = Budget::new(&account);
    let mut evicted = std::pin::pin!(account.evicted());
    let (mut identity, servers) = (None, context.greeting.servers.subscribe());
    let mut stream = None;
    let connection_permits = arrival.1.clone();
    let greeted = tokio::select! {
        greeted = hello::greet(&connection, proved, arrival, &budget, &context, &mut identity, &mut stream) => greeted,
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
            let team = client.authenticated.team(gate);
            if team != client.tenant.team() {
                connection_permits.transfer(team.as_ref());
                account.transfer(team.as_ref());
                let team_queue = team.map(|team| services.queue.team_queue(team));
                client.tenant.transfer(team_queue);
            }
            client.authenticated.check_use(gate, &services.expiring)
        })
        .await;
        tokio::time::sleep(LAST_FRAMES).await;
        reason
    };
    let reporting = async {
        tcp::send_reports(&client, &context).await;
        std::future::pending().await
    };
    let id = ConnectionId(context.ids.next());
    let ended = async {
        tokio::select! {
            () = reporting => {}
            () = certificates::follow(&client, id, &context) => {}
            () = evicted => client.close(Close::Evicted),
            reason = denied => client.close(Close::Denied(reason.to_string())),
        }
        std::future::pending().await
    };
    tokio::select! {
        () = serve_streams(&client, id, (control, reader, servers), budget, context.clone()) => {}
        () = ended => {}
    }
}

/// Serves a connection whose welcome had the `servers`.
async fn serve_streams(
    client: &Client,
    id: ConnectionId,
    (control, reader, servers): (Outgoing, FrameReader, watch::Receiver<Servers>),
    budget: Budget,
    context: ClientsContext,
) {
    let connection = &client.handle;
    let opened = Connection {
        client: client.clone(),
        control,
        unread: budget.unread.clone(),
        is_direct: connection.is_direct(),
        is_early: !context.services.view.status().has_caught_up,
        unacknowledged: None,
    };
    context.send(ClientsEvent::Opened(id, opened)).await;
    if servers.has_changed().unwrap_or(false) {
        let welcome = context.greeting.welcome();
        context.send(ClientsEvent::Reply(Some(id), welcome)).await;
    }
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

/// Charges a further stream to the client's team. A stream takes memory even without a session.
fn charge_stream(
    client: &Client,
    budget: &Budget,
    context: &ClientsContext,
) -> Result<Option<StreamCharge>, BeyondShare> {
    let is_further = Arc::strong_count(&budget.streams) > OWN_STREAMS;
    if !is_further {
        return Ok(None);
    }
    let limit = STREAMS_PER_CONNECTION * context.services.buffers.connections_max();
    client.tenant.charge_stream(&context.streams, limit)
}

/// Ends a stream without a task, which a client that reads nothing could keep.
async fn refuse_stream(client: &Client, send: Sink, refusal: BeyondShare) {
    tracing::warn!(identity = client.identity(), "refused a stream: {refusal}");
    let (outgoing, reason) = (Outgoing::default(), Close::from(refusal).closure());
    let _ = outgoing.push_frame(&ServerFrame::Closing { reason }, client.version);
    outgoing.finish();
    let _ = tokio::time::timeout(LAST_FRAMES, outgoing.write_to_client(send, |_| {})).await;
}

async fn open_stream(
    client: &Client,
    id: ConnectionId,
    (send, receive): (Sink, Source),
    budget: &Budget,
    context: &ClientsContext,
) {
    let is_open = match charge_stream(client, budget, context) {
        Ok(permit) => Arc::new((budget.streams.clone(), permit)),
        Err(refusal) => return Box::pin(refuse_stream(client, send, refusal)).await,
    };
    let stream = output::new_stream(&context.ids, client.version);
    let outgoing = Outgoing::new(budget.unread.clone());
    let (writer, is_writing) = (outgoing.clone(), is_open.clone());
    let drained = context.drained.clone();
    let writing = context.services.fatal.spawn(async move {
        let _is_open = is_writing;
        let written = |bytes| drained.add(stream, bytes);
        writer.write_to_client(send, written).await;
    });
    let (begin, begun) = tokio::sync::oneshot::channel();
    let reading = context.services.fatal.spawn({
        let (client, context) = (client.clone(), context.clone());
        let reader = FrameReader::new(receive, client.version, budget.unfinished.clone());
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
        tasks: [reading, writing],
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
                let queue = &context.services.queue;
                let team_queue = client.tenant.team_queue();
                let permit = queue.admit(team_queue.as_ref(), frames.len(), bytes).await;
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
            Err(_) => {
                client.handle.wait_for_reason().await;
                break client.handle.is_closed_by_client();
            }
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
    pub(super) fn context() -> (ClientsContext, mpsc::Receiver<ClientsEvent>) {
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
        let (senders, place) = ((events, mpsc::channel(1).0), ("localhost:1", 1));
        let context = ClientsContext::new(
            senders,
            greeting,
            (certificate, deposits::Deposits::default()),
            place,
            &services,
            ids,
        );
        (context, inbox)
    }

    #[tokio::test]
    async fn a_server_that_cannot_accept_clients_stops() {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("a loopback port");
        let stage = crate::fatal::tests::stage();
        let endpoint =
            folkmoot_quic::Endpoint::new(&stage, socket, Default::default(), None).unwrap();
        let context = context().0;
        let services = context.services.clone();
        endpoint.close(0_u32.into(), b"as when its socket fails");
        accept(endpoint, context).await;
        assert!(matches!(
            services.fatal.take(),
            Some(RunError::Socket { what: "clients" })
        ));
    }

    #[tokio::test]
    async fn r55_streams_without_a_session_count_for_their_team() {
        let (context, mut events) = context();
        context.services.buffers.set_connections_max(2);
        let mut kept = Vec::new();
        for (team, share) in [("shop", 12), ("shop", 0), ("pay", 3)] {
            let (ours, theirs) = folkmoot_io::pipes::Connection::pair();
            let from = "127.0.0.1:1".parse().unwrap();
            let client = Client {
                handle: Handle::Pipes(ours, from),
                version: Version::NEWEST,
                authenticated: Authenticated::anonymous(team, from),
                tenant: Tenant::new(Some(context.services.queue.team_queue(team.into()))),
            };
            let budget = Budget::new(&context.services.buffers.account());
            for left in (0..=OWN_STREAMS + share).rev() {
                kept.push(folkmoot_client::FrameStream::open(&theirs));
                let stream = client.handle.accept().await.unwrap();
                open_stream(&client, ConnectionId(1), stream, &budget, &context).await;
                assert_eq!(events.try_recv().is_ok(), left > 0);
            }
            let last: ServerFrame = kept.last_mut().unwrap().next().await.unwrap();
            assert!(format!("{last:?}").contains("has its share"), "{last:?}");
        }
    }
}
