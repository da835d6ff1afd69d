//! The listener for ZooKeeper's clients. It passes their bytes to the gateway, and carries out the
//! gateway's actions.
//!
//! It has a thread of its own. Execution sends it everything that concerns its clients in one
//! queue, because the gateway relies on the order of changes and replies.

mod link;
mod read_ahead;
mod refusals;
mod sockets;
mod subject;
mod tenant;
#[cfg(test)]
mod tests;
mod tls;
mod words;

use std::collections::{HashMap, VecDeque};
use std::future::pending;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use folkmoot_core::driver::ExecutionInput;
use folkmoot_core::execution::{ConnectionId, ExecutionAction, StreamId};
use folkmoot_io::accept::next_connection;
use folkmoot_proto::Tick;
use folkmoot_proto::intent::{Intent, Refused};
use folkmoot_proto::limits::Limits;
use folkmoot_zookeeper::words::Word;
use folkmoot_zookeeper::{Action, Certificate, Gateway, GatewayConfig, WATCH_BYTES_MAX};
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::buffers::Meter;
use crate::clock;
use crate::config::ZooKeeper;
use crate::error::RunError;
use crate::listeners::admission::{Rejection, denied_read, has_passed, until_denied};
use crate::listeners::handshakes::Handshakes;
use crate::listeners::{Ids, mailbox};
use crate::lock::lock;
use crate::services::{Login, Services, ToExecution};
use crate::shares::ConnectionPermits;
use crate::tls::authorities::Port;
use crate::tls::expiry::Expiry;
use crate::transport::stream::Outgoing;
use crate::views::Service;

use self::link::GatewayLink;
use self::read_ahead::ReadAhead;
use self::refusals::{Refusals, warn_of_lower_limits};
pub(crate) use self::sockets::{Bound, bind, check_files};
use self::sockets::{Slots, Socket};
use self::tenant::Tenant;

/// The time between two checks whether a restarted server has applied its entries again.
const REPLAY_CHECK: Duration = Duration::from_millis(100);
/// The default of [`ZooKeeper::request_bytes_max`], as in ZooKeeper.
const REQUEST_BYTES_MAX: usize = 0xf_ffff;
/// Minimum and maximum bytes of one read. An idle client keeps a buffer of the minimum.
const READ_BYTES: (usize, usize) = (256, 64 * 1024);
/// The number and the size of the requests that a client can wait for, before its next ones are
/// read.
const OUTSTANDING_MAX: (usize, usize) = (256, 8 * 1024 * 1024);
/// Maximum bytes that wait for a client before its next requests are read.
const WAITING_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The time for sending the last replies before a connection is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The time within which a client must send its hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// A ping with its length. It does not wait behind the requests of other clients.
const PING: [u8; 12] = [0, 0, 0, 8, 255, 255, 255, 254, 0, 0, 0, 11];

/// The actions of one turn of execution.
type ActionBatch = Vec<ExecutionAction>;

pub(crate) struct ZooKeeperThread {
    shared: Arc<Shared>,
    sockets: Vec<Socket>,
    turns: mailbox::Receiver<ActionBatch>,
}

/// Shared by the tasks of all connections, which run on one thread.
struct Shared {
    config: ZooKeeper,
    services: Services,
    state: Mutex<State>,
    handshakes: Handshakes,
    ids: Ids,
    random: SystemRandom,
    words: words::Words,
    /// There are inputs for execution, or the gateway has something to do earlier than before.
    has_work: Notify,
}

struct State {
    gateway: Gateway,
    services: Services,
    connections: HashMap<StreamId, Connection>,
    /// The time until which the thread sleeps.
    sleeps_until: Option<Tick>,
    slots: Slots,
    refusals: Refusals,
    /// The number of queued turns that were handled.
    turns: u64,
    /// Inputs for execution. They wait until all connections that are ready were read, so that
    /// execution wakes up once for them, and forwards them in one packet.
    inputs: Vec<ToExecution>,
}

impl State {
    fn handle(&mut self, turn: ActionBatch) {
        let now = clock::tick();
        for action in turn {
            if let ExecutionAction::ToStream { stream, frame } = &action
                && let Some(reason) = denied_read(frame)
                && let Some(connection) = self.connections.get(stream)
            {
                self.refused(connection.address, "access", &reason);
            }
            self.gateway.handle_execution(now, action);
        }
    }

    fn refused(&mut self, client: SocketAddr, limit: &'static str, reason: &str) {
        self.refusals.warn(clock::tick(), client, limit, reason);
    }

    /// Carries out the actions of the gateway.
    fn carry_out(&mut self) {
        while let Some(action) = self.gateway.poll_action() {
            match action {
                Action::Send { client, bytes } => {
                    if let Some(connection) = self.connections.get(&client) {
                        connection.outgoing.push(&bytes);
                        connection.sent.notify_one();
                    }
                }
                Action::Close { client } => {
                    if let Some(connection) = self.connections.get(&client) {
                        connection.outgoing.finish();
                        connection.closing.notify_one();
                    }
                }
                Action::Silence { client } => {
                    if let Some(connection) = self.connections.get(&client)
                        && connection.unread.bytes() > 0
                    {
                        connection.silent.notify_one();
                    }
                }
                Action::Keeps { client, bytes } => {
                    if let Some(Connection { kept, .. }) = self.connections.get(&client) {
                        kept.resize(kept.bytes(), bytes);
                    }
                }
                Action::Refused {
                    address,
                    limit,
                    reason,
                } => self.refused(address, limit, &reason),
                Action::NotAuthenticated { address, failure } => {
                    let reason = format!("it is not authenticated, because {failure}");
                    self.refused(address, "sasl", &reason);
                    self.services.audit_login(Login::Sasl, address, &failure);
                }
                Action::Denied { credential, reason } => {
                    let mut intent = Intent::default();
                    intent.set("connect", "", []);
                    let refusal = (*credential, intent, Refused::denied(&reason));
                    self.inputs.push(ToExecution::Refused(Box::new(refusal)));
                }
                Action::Event(event) => self.inputs.push(ExecutionInput::Client(event).into()),
            }
        }
    }
}

#[derive(Clone)]
struct Connection {
    address: SocketAddr,
    outgoing: Outgoing,
    /// The bytes that wait in `outgoing`.
    unread: Meter,
    /// The bytes for the client that the gateway keeps.
    kept: Meter,
    /// The bytes of requests that were read, and not yet passed to the gateway.
    unfinished: Meter,
    /// The client was sent something, so that its next requests may be read.
    sent: Arc<Notify>,
    /// The connection is being closed.
    closing: Arc<Notify>,
    /// Bytes for the client may not be sent any more.
    silent: Arc<Notify>,
}

impl ZooKeeperThread {
    pub(crate) fn new(
        Bound {
            config,
            sockets,
            sasl,
        }: Bound,
        limits: &Limits,
        services: &Services,
        ids: Ids,
    ) -> (GatewayLink, Self) {
        warn_of_lower_limits(
            config.request_bytes_max.unwrap_or(REQUEST_BYTES_MAX),
            limits,
        );
        let settings = GatewayConfig {
            connection: ConnectionId(ids.next()),
            timeouts_ms: (config.timeout_min_ms, config.timeout_max_ms),
            super_digest: config.super_digest.clone(),
            digest_algorithm: config.digest_algorithm.unwrap_or_default(),
            sasl,
            read_only_mode: config.read_only_mode,
            watch_bytes_max: match config.watch_bytes_max {
                // The default would exceed what a small host keeps free (rule R51).
                WATCH_BYTES_MAX => WATCH_BYTES_MAX.min(services.buffers.bytes_max()),
                configured => configured,
            },
            reply_bytes_max: services.buffers.bytes_max() / 4,
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(State {
                gateway: Gateway::new(settings, clock::tick()),
                services: services.clone(),
                connections: HashMap::new(),
                sleeps_until: None,
                slots: Slots::new(&config),
                refusals: Refusals::default(),
                turns: 0,
                inputs: Vec::new(),
            }),
            config,
            services: services.clone(),
            handshakes: Handshakes::new("ZooKeeper clients", 1, Arc::new(services.clone())),
            ids,
            random: SystemRandom::new(),
            words: words::Words::default(),
            has_work: Notify::new(),
        });
        let (sender, turns) = mailbox::channel(services.view.clone());
        let link = GatewayLink::new(shared.clone(), sender);
        let thread = Self {
            shared,
            sockets,
            turns,
        };
        (link, thread)
    }

    /// Serves clients until execution ends.
    pub(crate) async fn serve(self) {
        let shared = self.shared;
        let Services { queue, fatal, .. } = &shared.services;
        for (socket, tls) in self.sockets {
            let Ok(socket) = TcpListener::from_std(socket) else {
                return fatal.ended(RunError::Socket { what: "zookeeper" });
            };
            if let Some(certificates) = tls.clone() {
                let services = &shared.services;
                fatal.spawn(certificates.renew(services.problems.clone(), services.trust.clone()));
            }
            fatal.spawn(shared.clone().accept(socket, tls));
        }
        let own = shared.clone();
        fatal.spawn(async move { own.handshakes.run().await });
        let (mut turns, mut service) = (VecDeque::new(), shared.services.service.subscribe());
        let mut gates = shared.services.view.gates();
        gates.mark_changed();
        while !(turns.is_empty() && self.turns.has_ended()) {
            let status = shared.services.view.status();
            let (inputs, due) = {
                let (mut state, service) = (shared.state(), *service.borrow_and_update());
                let is_leaving = matches!(service, Service::SendsAway(_));
                state.gateway.send_away(is_leaving, service.refuses());
                state.gateway.set_access(status.access);
                state.gateway.set_replayed(status.has_replayed);
                if gates.has_changed().unwrap_or_default() {
                    let gate = gates.borrow_and_update().clone();
                    state.gateway.set_gate(clock::tick(), gate);
                }
                // The timer below cannot fire while the loop keeps replacing it.
                state.gateway.handle_timeout(clock::tick());
                state.carry_out();
                state.sleeps_until = state.gateway.poll_timeout();
                (std::mem::take(&mut state.inputs), state.sleeps_until)
            };
            queue.send(inputs);
            let wait = due.map_or(Duration::from_secs(3600), |due| {
                Duration::from_micros(due.0.saturating_sub(clock::tick().0))
            });
            // The last entry of a replay need not concern the gateway, so no turn may announce it.
            let wait = match status.has_replayed {
                true => wait,
                false => wait.min(REPLAY_CHECK),
            };
            if turns.is_empty() {
                tokio::select! {
                    () = self.turns.arrived() => {}
                    () = tokio::time::sleep_until(Instant::now() + wait) => {}
                    () = shared.has_work.notified() => {}
                    _ = service.changed() => {}
                    Ok(()) = gates.changed() => gates.mark_changed(),
                }
                turns = self.turns.take().into();
            }
            if let Some(turn) = turns.pop_front() {
                shared.handle(turn);
            }
            // While execution keeps sending turns, no socket would otherwise be read or written.
            tokio::task::consume_budget().await;
        }
        shared.state().carry_out();
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    async fn accept(self: Arc<Self>, socket: TcpListener, tls: Option<tls::Certificates>) {
        let section = tls.as_ref().map_or("zookeeper", |_| "zookeeper.tls");
        loop {
            let (stream, address) = next_connection(&socket, section).await;
            let slot = self.state().slots.take(address.ip());
            if let Err(reason) = slot {
                self.handshakes.refused(reason.remedy());
                self.state()
                    .refused(address, "connections", &reason.to_string());
                continue;
            }
            let Some(counted) = self.handshakes.count_socket(address.ip()) else {
                self.state().slots.release(address.ip());
                continue;
            };
            // Replies are small, and each client waits for its own.
            let _ = stream.set_nodelay(true);
            let (shared, tls) = (self.clone(), tls.as_ref().map(tls::Certificates::settings));
            self.services.fatal.spawn(async move {
                let stream = (stream, ConnectionPermits::new([counted]));
                match tls {
                    // Otherwise, connections without TLS would need the same memory.
                    Some(tls) => {
                        Box::pin(shared.secure(stream, tls, address)).await;
                    }
                    None => shared.connected(stream, address, None, pending()).await,
                }
                shared.state().slots.release(address.ip());
            });
        }
    }

    /// Passes the actions of a queued turn of execution to the gateway.
    fn handle(&self, turn: ActionBatch) {
        let mut state = self.state();
        state.turns += 1;
        state.handle(turn);
    }

    /// Carries out the actions of the gateway for a connection, and wakes the loop for the rest.
    fn carry_out(&self, state: &mut State) {
        state.carry_out();
        let due = state.gateway.poll_timeout();
        let is_earlier = due.is_some_and(|due| state.sleeps_until.is_none_or(|until| due < until));
        if is_earlier || !state.inputs.is_empty() {
            self.has_work.notify_one();
        }
    }

    /// Serves a client with TLS.
    async fn secure(
        &self,
        (stream, connection_permits): (TcpStream, ConnectionPermits),
        tls: Arc<tls::Settings>,
        address: SocketAddr,
    ) {
        // No client of ZooKeeper sends a mark, so no room is kept for those that do.
        let is_crowded = false;
        let accepting = self.handshakes.accept_tls(stream, &tls.server, is_crowded);
        match tokio::time::timeout(HELLO_TIMEOUT, accepting).await {
            Ok(Ok(stream)) => {
                let (_, session) = stream.get_ref();
                let own = session.peer_certificates().and_then(<[_]>::first);
                if own.is_some_and(crate::tls::clients::is_join_token) {
                    let reason = "a join token serves only for `folkmoot join`";
                    self.services.audit_login(Login::Tls, address, &reason);
                    return self.state().refused(address, "join token", reason);
                }
                let certificate = session
                    .peer_certificates()
                    .and_then(|chain| tls.certificate(chain));
                let expires = own.and_then(crate::tls::not_after);
                let valid = Expiry::read_chain(session.peer_certificates().unwrap_or_default());
                let owner = certificate.as_ref().map(|own| own.owner());
                let identity = owner.as_ref().map_or("zookeeper", |it| &it.identity);
                let chain = session.peer_certificates().unwrap_or_default();
                let trust = &self.services.trust;
                let _recorded = trust.connect(Port::ZooKeeper, chain, identity, address);
                // Without a document, a connection outlasts its certificate, as in ZooKeeper.
                let expired = until_denied(self.services.view.gates(), move |gate| {
                    if let Some(owner) = &owner {
                        let now = std::time::SystemTime::now();
                        (self.services.expiring).observe(gate.access(), owner, &valid, now);
                    }
                    match expires.filter(|_| gate.access().is_some()) {
                        end if has_passed(end) => Err(Rejection::CertificateExpired),
                        end => Ok(end),
                    }
                });
                self.connected((stream, connection_permits), address, certificate, expired)
                    .await;
            }
            // A storm must not fill the log, and the server reports the first refusal.
            Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => {}
            Ok(Err(error)) => {
                tracing::warn!(from = %address, %error, "a ZooKeeper client failed to connect");
                self.services.audit_tls(address, &error);
            }
            Err(_) => {}
        }
    }

    /// Serves a client until it has `expired`.
    async fn connected(
        &self,
        (mut stream, connection_permits): (
            impl AsyncRead + AsyncWrite + Send + Unpin,
            ConnectionPermits,
        ),
        address: SocketAddr,
        certificate: Option<Certificate>,
        expired: impl Future<Output = Rejection>,
    ) {
        let mut buffer = BytesMut::new();
        while buffer.len() < 4 {
            let read = tokio::time::timeout(HELLO_TIMEOUT, stream.read_buf(&mut buffer)).await;
            if !matches!(read, Ok(Ok(1..))) {
                return;
            }
        }
        if let Some(word) = buffer.first_chunk().and_then(Word::parse) {
            // Otherwise, all connections would need the memory for an answer.
            return Box::pin(words::serve(self, (word, address), buffer, stream)).await;
        }
        // Without TLS, a full server still answers the words, which probes use.
        if !self.handshakes.has_room() {
            return;
        }
        let id = StreamId(self.ids.next());
        let account = self.services.buffers.account();
        let tenant = Tenant::new(self, connection_permits, account.clone(), &buffer);
        let unread = Meter::charging(&account);
        let connection = Connection {
            address,
            outgoing: Outgoing::new(unread.clone()),
            unread,
            kept: Meter::charging(&account),
            unfinished: Meter::charging(&account),
            sent: Arc::default(),
            closing: Arc::default(),
            silent: Arc::default(),
        };
        {
            let mut state = self.state();
            let now = clock::tick();
            state.gateway.connected(now, id, address, certificate);
            state.connections.insert(id, connection.clone());
        }
        let (mut reading, mut writing) = tokio::io::split(stream);
        let closing = async {
            connection.closing.notified().await;
            tokio::time::sleep(CLOSE_TIMEOUT).await;
        };
        let written = |bytes| {
            let mut state = self.state();
            state.gateway.written(clock::tick(), id, bytes);
            self.carry_out(&mut state);
            connection.sent.notify_one();
        };
        tokio::select! {
            () = self.read(id, &mut reading, buffer, &connection, tenant) => {}
            // It ends when the gateway closes the connection.
            _ = connection.outgoing.write_to(&mut writing, written) => {}
            () = closing => {}
            () = account.evicted() => {}
            reason = expired => self.state().refused(address, "certificate", &reason.to_string()),
            () = connection.silent.notified() => {}
        }
        let mut state = self.state();
        state.connections.remove(&id);
        state.gateway.disconnected(id);
        self.carry_out(&mut state);
    }

    /// Passes frames to the gateway until the client closes the connection or sends something else.
    async fn read(
        &self,
        id: StreamId,
        stream: &mut (impl AsyncRead + Unpin),
        mut buffer: BytesMut,
        connection: &Connection,
        mut tenant: Tenant,
    ) {
        let mut reading = READ_BYTES.0;
        let mut ahead = ReadAhead::new(self, id, connection);
        loop {
            if let Err(refusal) = tenant.follow(self, id) {
                let reason = refusal.to_string();
                return self.state().refused(connection.address, "share", &reason);
            }
            let team_queue = tenant.team_queue.as_ref();
            let unfinished = &connection.unfinished;
            unfinished.resize(unfinished.bytes(), buffer.len() + ahead.bytes());
            let (queue, bytes) = (&self.services.queue, buffer.len());
            // It is kept until the client's requests are few enough again.
            let mut permit = match buffer.chunks(PING.len()).all(|frame| frame == PING) {
                true => queue.admit_heartbeat(team_queue, bytes).await,
                false => tokio::select! {
                    biased;
                    permit = queue.admit(team_queue, 1, bytes) => permit,
                    () = ahead.pass_pings(stream, &mut buffer) => return,
                },
            };
            loop {
                let window = tenant.outstanding_bytes_max(&self.services.buffers);
                let Some(is_done) = self.receive(id, &mut buffer, connection, window) else {
                    return;
                };
                // A team's writes can wait long for its rate. So they count among its buffers, and
                // keep their permit only until execution has them.
                if let Some(permit) = permit.take_if(|_| team_queue.is_some())
                    && let Some(ToExecution::Input(_, last @ None)) = self.state().inputs.last_mut()
                {
                    *last = Some(permit);
                }
                while is_busy(&self.state(), id, connection, window) {
                    // A client that reads nothing must not keep others waiting.
                    permit.take_if(|_| {
                        connection.unread.bytes() > WAITING_BYTES_MAX
                            || self.state().gateway.has_large_reads(id)
                    });
                    tokio::select! {
                        biased;
                        () = connection.sent.notified() => {}
                        () = ahead.pass_pings(stream, &mut buffer) => return,
                    }
                }
                if is_done {
                    break;
                }
            }
            // The same applies to a client that sends nothing.
            drop(permit);
            if buffer.is_empty() {
                // An empty buffer would keep the memory of the largest frame.
                buffer = BytesMut::new();
            }
            unfinished.resize(unfinished.bytes(), buffer.len() + ahead.bytes());
            match ahead.read(stream, &mut buffer, reading).await {
                // A busy client gets a larger buffer.
                Ok(length @ 1..) => {
                    let is_full = length >= reading;
                    reading = if is_full { 2 * reading } else { length };
                    reading = reading.clamp(READ_BYTES.0, READ_BYTES.1);
                }
                _ => return,
            }
        }
    }

    /// Passes frames to the gateway until the client waits for too much. Returns whether no complete
    /// frame is left, or `None` if a frame is too large.
    fn receive(
        &self,
        id: StreamId,
        buffer: &mut BytesMut,
        connection: &Connection,
        window: usize,
    ) -> Option<bool> {
        let mut state = self.state();
        let now = clock::tick();
        let mut is_done = false;
        while !is_busy(&state, id, connection, window) {
            let Some((length, rest)) = buffer.split_first_chunk::<4>() else {
                is_done = true;
                break;
            };
            let length = u32::from_be_bytes(*length) as usize;
            let bytes_max = self.config.request_bytes_max.unwrap_or(REQUEST_BYTES_MAX);
            if length > bytes_max {
                let reason = format!(
                    "a request has {length} bytes, and `request_bytes_max` is {bytes_max}: send \
                     less, or raise it like `jute.maxbuffer`"
                );
                state.refused(connection.address, "request", &reason);
                return None;
            }
            let Some(frame) = rest.get(..length) else {
                buffer.reserve(4 + length - buffer.len());
                is_done = true;
                break;
            };
            state.gateway.received(now, id, frame, || self.password());
            buffer.advance(4 + length);
        }
        self.carry_out(&mut state);
        Some(is_done)
    }

    fn password(&self) -> [u8; 16] {
        let mut password = [0; 16];
        let filled = self.random.fill(&mut password);
        assert!(filled.is_ok(), "the system provides no random numbers");
        password
    }
}

/// Returns whether a client waits for so much that its next requests are not handled yet.
fn is_busy(state: &State, id: StreamId, connection: &Connection, bytes_max: usize) -> bool {
    let (count, bytes) = state.gateway.outstanding(id);
    let (count_max, _) = OUTSTANDING_MAX;
    count > count_max || bytes > bytes_max || connection.unread.bytes() > WAITING_BYTES_MAX
}
