//! The gateway for ZooKeeper's clients, without I/O.
//!
//! [`Gateway`] translates between the protocol of ZooKeeper 3.5 to 3.9 and the frames of the
//! kernel. A client's session is a session of the kernel, so that its ephemeral nodes, its timeout
//! and its place in the order of writes are replicated like those of any other client. Its watches
//! are a table of the gateway.
//!
//! - `jute`: the encoding. `records`: requests and replies. `errors`: error codes.
//! - `client`: the session of one connection, and the order of its requests.
//! - `lease`: when something may be sent to a client. `watches`: the table of watches.
//! - `large_reads` and `backlog`: large reads, which wait until there is room for their replies.
//! - `identity`: a client's name in roles. `acl`: access control lists. [`sasl`]: users with passwords.
//! - [`words`]: the commands with four letters, such as `srvr`. `statistics`: their numbers.
//! - [`saved`]: the files of a ZooKeeper, for `folkmoot import`.
//! - [`source`]: the requests with which an import reads a running ZooKeeper.
//!
//! The caller passes in time, bytes, random passwords, and the actions of execution in their order,
//! and carries out the [`Action`]s. It must subscribe to the changes below
//! [`ROOT`](folkmoot_proto::zookeeper::ROOT).

mod acl;
mod backlog;
mod client;
mod digest;
mod errors;
mod identity;
mod jute;
mod large_reads;
mod lease;
mod records;
pub mod sasl;
pub mod saved;
pub mod source;
mod statistics;
#[cfg(test)]
mod tests;
mod watches;
pub mod words;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;

use folkmoot_core::access::control::Gate;
use folkmoot_core::execution::{ClientEvent, ConnectionId, ExecutionAction, StreamId};
use folkmoot_core::state::NodeChange;
use folkmoot_proto::access::{Access, Credential, Right, Rights, Target};
use folkmoot_proto::client::{ControlReply, ServerFrame};
use folkmoot_proto::zookeeper::{Identity, permission, permits};
use folkmoot_proto::{ServerId, SessionId, Tick, Zxid};

use self::client::Client;
pub use self::digest::DigestAlgorithm;
pub use self::identity::Certificate;
use self::identity::Naming;
use self::large_reads::{LargeReads, ReadPhase};
pub use self::records::{client_path, kernel_path};
use self::statistics::Totals;
use self::watches::Watches;

/// The longest time between two touches of the sessions whose clients have sent something, in milliseconds.
const TOUCH_MS: u64 = 250;
/// The same if frames for a client wait for it.
const URGENT_TOUCH_MS: u64 = 20;
/// The number of touches whose acknowledgement is awaited.
const TOUCHES_MAX: usize = 256;
/// The time without a leader after which read-only sessions are offered, in milliseconds. An ordinary
/// election is over by then.
const READ_ONLY_AFTER_MS: u64 = 2000;
/// The length from which checking an access control list costs more than remembering the result.
const LONG_ACL_ENTRIES: usize = 32;
/// The steps in which [`Action::Keeps`] reports sizes.
const KEPT_BYTES_STEP: usize = 64 * 1024;

/// The default of [`GatewayConfig::timeouts_ms`]: 2 and 20 ticks, as in ZooKeeper.
pub const TIMEOUTS_MS: (u32, u32) = (4000, 40_000);
/// The default of [`GatewayConfig::watch_bytes_max`]: about 1.5 million watches.
pub const WATCH_BYTES_MAX: usize = 512 * 1024 * 1024;

/// The settings of a gateway.
#[derive(Clone, Debug)]
pub struct GatewayConfig {
    /// All sessions are on this connection of the kernel.
    pub connection: ConnectionId,
    /// The shortest and the longest timeout of a session, in milliseconds. Others are changed to
    /// these.
    pub timeouts_ms: (u32, u32),
    /// The name and hash of an identity that may do everything, as in ZooKeeper's
    /// `DigestAuthenticationProvider.superDigest`.
    pub super_digest: Option<String>,
    /// The hash with which an entry for `auth` is stored.
    pub digest_algorithm: DigestAlgorithm,
    /// The users who can authenticate with SASL.
    pub sasl: Option<sasl::Sasl>,
    /// Whether clients that ask for it can read while this server has no leader.
    pub read_only_mode: bool,
    /// The memory for watches. Beyond it, the client that uses the most is disconnected.
    pub watch_bytes_max: usize,
    /// The size of the different values and names that one `multiRead` can read.
    pub reply_bytes_max: usize,
}

impl GatewayConfig {
    /// Returns the default settings.
    #[must_use]
    pub fn new(connection: ConnectionId) -> Self {
        Self {
            connection,
            timeouts_ms: TIMEOUTS_MS,
            super_digest: None,
            digest_algorithm: DigestAlgorithm::default(),
            sasl: None,
            read_only_mode: false,
            watch_bytes_max: WATCH_BYTES_MAX,
            reply_bytes_max: 128 * 1024 * 1024,
        }
    }
}

/// An action for the caller, to be carried out in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send bytes to a client, and report the progress to [`Gateway::written`].
    Send { client: StreamId, bytes: Vec<u8> },
    /// Count about this many bytes among the buffers of a client, until the next such action.
    Keeps { client: StreamId, bytes: usize },
    /// Close a client's connection after the bytes before have been sent, and call
    /// [`Gateway::disconnected`].
    Close { client: StreamId },
    /// Close a client's connection if bytes for it were not sent yet. They may not be sent any more
    /// (rule R44).
    Silence { client: StreamId },
    /// Warn the operator that a client could not authenticate with SASL.
    NotAuthenticated {
        address: SocketAddr,
        failure: sasl::Failure,
    },
    /// Audit that the access document refuses a client which has proved its identity (rule R57).
    Denied {
        credential: Box<Credential>,
        reason: String,
    },
    /// Pass an event to execution.
    Event(ClientEvent),
    /// Warn the operator that a client has met a limit. ZooKeeper's error codes cannot tell the
    /// client which one.
    Refused {
        address: SocketAddr,
        /// The kind of the limit.
        limit: &'static str,
        reason: String,
    },
}

/// What the clients share.
#[derive(Debug)]
pub(crate) struct Shared {
    config: GatewayConfig,
    naming: Naming,
    watches: Watches,
    large_reads: LargeReads,
    /// The last transaction that the kernel has reported.
    zxid: u64,
    leader: Option<ServerId>,
    /// The time at which `leader` last changed.
    leader_changed: Tick,
    /// See [`Gateway::set_replayed`].
    has_replayed: bool,
    /// See [`Gateway::send_away`].
    is_sending_away: bool,
    is_refusing: bool,
    started: Tick,
    totals: Totals,
    actions: VecDeque<Action>,
}

impl Shared {
    fn act(&mut self, action: Action) {
        self.actions.push_back(action);
    }

    /// Returns whether read-only sessions are offered.
    fn is_read_only(&self, now: Tick) -> bool {
        self.config.read_only_mode
            && self.has_replayed
            && self.leader.is_none()
            && now.millis_since(self.leader_changed) >= READ_ONLY_AFTER_MS
    }

    fn see(&mut self, zxid: Zxid) {
        self.zxid = self.zxid.max(zxid.0);
    }
}

/// The ZooKeeper clients of one server.
#[derive(Debug)]
pub struct Gateway {
    shared: Shared,
    /// Boxed, because half of the places in the nodes of the map stay empty.
    clients: BTreeMap<StreamId, Box<Client>>,
    by_session: BTreeSet<(SessionId, StreamId)>,
    /// When each client has something to do.
    due: BTreeSet<(Tick, StreamId)>,
    /// Clients that have sent something since the last touch that was acknowledged.
    heard: BTreeSet<StreamId>,
    touch_at: Option<Tick>,
    /// The times of touches without an acknowledgement.
    touches: BTreeMap<u64, Tick>,
    last_touch: u64,
}

impl Gateway {
    #[must_use]
    pub fn new(config: GatewayConfig, now: Tick) -> Self {
        Self {
            shared: Shared {
                config,
                naming: Naming::default(),
                watches: Watches::default(),
                large_reads: LargeReads::default(),
                zxid: 0,
                leader: None,
                leader_changed: now,
                has_replayed: false,
                is_sending_away: false,
                is_refusing: false,
                started: now,
                totals: Totals::default(),
                actions: VecDeque::new(),
            },
            clients: BTreeMap::new(),
            by_session: BTreeSet::new(),
            due: BTreeSet::new(),
            heard: BTreeSet::new(),
            touch_at: None,
            touches: BTreeMap::new(),
            last_touch: 0,
        }
    }

    /// Adds a client. `id` must not have been used before.
    pub fn connected(
        &mut self,
        now: Tick,
        id: StreamId,
        address: SocketAddr,
        certificate: Option<Certificate>,
    ) {
        let mut identities = vec![Identity::new("ip", address.ip().to_canonical().to_string())];
        let credential = self.shared.naming.credential(certificate.as_ref(), address);
        let is_named = certificate.as_ref().is_some_and(|it| it.name.is_some());
        identities.extend(certificate.map(|it| Identity::new("x509", it.subject)));
        let mut client = Client::new(id, address, identities.into(), credential, now);
        client.has_former_name = is_named && !self.shared.naming.has_names();
        self.due.extend(client.timeout().map(|due| (due, id)));
        self.clients.insert(id, Box::new(client));
    }

    /// Handles a frame of a client, without its length. `random` is called for a password or a nonce.
    pub fn received(
        &mut self,
        now: Tick,
        id: StreamId,
        frame: &[u8],
        random: impl FnOnce() -> [u8; 16],
    ) {
        self.with_client(id, |client, shared| {
            if client.received(now, frame, random, shared).is_err() {
                client.close(shared);
            }
        });
        self.note_heard(now, id);
    }

    /// Records that the caller has no room for more of a client's bytes, so that its pings cannot arrive. The
    /// silence is then not the client's (rule R79). Call this repeatedly while it lasts.
    pub fn held_back(&mut self, now: Tick, id: StreamId) {
        if !folkmoot_mutation::is_on(folkmoot_mutation::Mutation::HeldBackIsSilent) {
            self.with_client(id, |client, shared| client.held_back(now, shared));
            self.note_heard(now, id);
        }
    }

    /// Records that bytes of [`Action::Send`] were written to the connection of a client.
    pub fn written(&mut self, now: Tick, id: StreamId, bytes: usize) {
        let mut is_heard = false;
        self.with_client(id, |client, shared| {
            is_heard = client.written(now, bytes, shared);
        });
        if is_heard {
            self.note_heard(now, id);
        }
    }

    /// Returns whether large replies are being read or written for a client, which can take long.
    #[must_use]
    pub fn has_large_reads(&self, id: StreamId) -> bool {
        let client = self.clients.get(&id);
        client.is_some_and(|client| client.has_large_reads())
    }

    /// Returns whether the caller may pass on a client's pings before its earlier frames.
    #[must_use]
    pub fn answers_pings(&self, id: StreamId) -> bool {
        let client = self.clients.get(&id);
        client.is_some_and(|client| client.answers_pings(&self.shared))
    }

    fn note_heard(&mut self, now: Tick, id: StreamId) {
        if let Some(client) = self.clients.get(&id).filter(|client| !client.is_read_only) {
            let is_urgent = client.is_urgent(now);
            self.heard.insert(id);
            self.touch_within(
                now,
                if is_urgent {
                    URGENT_TOUCH_MS
                } else {
                    self.touch_ms()
                },
            );
        }
    }

    /// Returns the number and the size of the requests that a client waits for. The caller stops
    /// reading from a client that has too many.
    #[must_use]
    pub fn outstanding(&self, id: StreamId) -> (usize, usize) {
        let client = self.clients.get(&id);
        client.map_or((0, 0), |client| client.outstanding())
    }

    /// Returns the identity whose rights a client has at present.
    #[must_use]
    pub fn identity(&self, id: StreamId) -> Option<&str> {
        Some(&self.clients.get(&id)?.credential.identity)
    }

    /// Removes a client whose connection is closed. Its session stays open.
    pub fn disconnected(&mut self, id: StreamId) {
        self.shared.watches.forget(id);
        self.heard.remove(&id);
        if let Some(mut client) = self.clients.remove(&id) {
            if let Some(due) = client.timeout() {
                self.due.remove(&(due, id));
            }
            client.change_turn(ReadPhase::None, &mut self.shared);
            if let Some((session, _)) = client.session() {
                self.by_session.remove(&(session, id));
            }
            client.close_unused_session(&mut self.shared);
            let closed = ClientEvent::StreamClosed {
                stream: id,
                by_client: !client.is_closed(),
            };
            self.shared.act(Action::Event(closed));
        }
    }

    /// Handles an action of execution. Those for other clients are ignored.
    pub fn handle_execution(&mut self, now: Tick, action: ExecutionAction) {
        match action {
            ExecutionAction::ToStream { stream, frame } => {
                let is_attached = matches!(frame, ServerFrame::Attached { .. });
                self.with_client(stream, |client, shared| {
                    client.handle_frame(now, frame, shared);
                });
                let Some(client) = self.clients.get(&stream) else {
                    return;
                };
                let is_urgent = client.is_urgent(now) && self.heard.contains(&stream);
                if let Some((session, _)) = client.session().filter(|_| is_attached) {
                    self.by_session.insert((session, stream));
                }
                if is_urgent {
                    self.touch_within(now, URGENT_TOUCH_MS);
                }
            }
            ExecutionAction::Resuming { stream, timeout_ms } => {
                let client = self.clients.get_mut(&stream);
                if let Some(session) = client.and_then(|it| it.begin_move(timeout_ms)) {
                    self.by_session.insert((session, stream));
                }
            }
            ExecutionAction::CloseStream { stream } => {
                self.with_client(stream, |client, shared| client.close(shared));
            }
            ExecutionAction::NodesChanged {
                zxid,
                changes,
                access,
                ..
            } => {
                self.shared.see(zxid);
                self.publish(now, zxid, &changes, access.as_deref());
            }
            ExecutionAction::AccessChanged { former, access, .. } => {
                self.access_changed([former.as_deref(), access.as_deref()]);
            }
            ExecutionAction::ToAllControls {
                reply: ControlReply::Leader { leader },
            } => self.leader_changed(now, leader),
            ExecutionAction::ToControl {
                reply: ControlReply::HeartbeatAck { sequence, sessions },
                ..
            } => {
                let Some(sent) = self.touches.remove(&sequence) else {
                    return;
                };
                for (session, _) in sessions {
                    self.confirmed(now, session, sent);
                }
            }
            _ => {}
        }
    }

    /// Disconnects the clients when the server begins to send them to others, and further ones while it
    /// refuses them. Their sessions stay open. Read-only clients need no leader, so they stay without one.
    pub fn send_away(&mut self, is_sending_away: bool, is_refusing: bool) {
        let now = (is_sending_away, is_refusing);
        let before = (self.shared.is_sending_away, self.shared.is_refusing);
        (self.shared.is_sending_away, self.shared.is_refusing) = now;
        if is_sending_away && now != before {
            let clients = self.clients.iter();
            let leaving = clients.filter(|(_, client)| is_refusing || !client.is_read_only);
            for id in Vec::from_iter(leaving.map(|(id, _)| *id)) {
                self.with_client(id, Client::close);
            }
        }
    }

    /// Sets whether the server has applied all that it had applied before its start. Until then, the
    /// gateway offers no read-only sessions (rule R77).
    pub fn set_replayed(&mut self, has_replayed: bool) {
        self.shared.has_replayed = has_replayed;
    }

    /// Sets the feature level and the document that decide about identities (rule R54).
    pub fn set_gate(&mut self, now: Tick, gate: Gate) {
        self.shared.naming = Naming::new(gate);
        for id in Vec::from_iter(self.clients.keys().copied()) {
            self.with_client(id, |client, shared| client.review_identity(now, shared));
        }
    }

    /// Sets the document whose roles limit new watches (rule R55).
    pub fn set_access(&mut self, access: Option<std::sync::Arc<Access>>) {
        let clients = self.clients.iter();
        let clients = clients.map(|(id, client)| (*id, client.credential.identity.as_str()));
        self.shared.watches.set_access(access, clients);
    }

    /// Returns whether an action of execution only reports changes that no client watches. Handling
    /// it then leads to no [`Action`].
    #[must_use]
    pub fn is_unwatched(&self, action: &ExecutionAction) -> bool {
        let is_watched = |change| self.shared.watches.is_watched(change);
        matches!(action, ExecutionAction::NodesChanged { changes, .. } if !changes.iter().any(is_watched))
    }

    fn leader_changed(&mut self, now: Tick, leader: Option<ServerId>) {
        if core::mem::replace(&mut self.shared.leader, leader) != leader {
            self.shared.leader_changed = now;
        }
        if leader.is_none() {
            return;
        }
        // Touches are lost with a leader.
        self.touch_within(now, URGENT_TOUCH_MS);
        let read_only = self
            .clients
            .iter()
            .filter(|(_, client)| client.is_read_only);
        for id in read_only.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.with_client(id, Client::close);
        }
    }

    /// Disconnects the clients that can now read a node that they watch. They may have missed its
    /// event, and would wait for ever. Whether they have is hidden, so it plays no part (rule R54).
    fn access_changed(&mut self, documents: [Option<&Access>; 2]) {
        let gained = self.clients.iter().filter(|(id, client)| {
            let rights = documents.map(|access| Rights::new(access, &client.credential.identity));
            self.shared.watches.become_readable(**id, &rights)
        });
        for id in gained.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.with_client(id, |client, shared| {
                let reason = "it has gained the right to read a node that it watches, so it is \
                              disconnected to read again";
                client.report("access", reason.to_owned(), shared);
                client.close(shared);
            });
        }
    }

    /// Sends the events of a transaction.
    fn publish(&mut self, now: Tick, zxid: Zxid, changes: &[NodeChange], access: Option<&Access>) {
        // Thousands of changes can share one long list, which is checked once for each client.
        let mut checked = BTreeMap::new();
        for change in changes {
            let clients = &self.clients;
            let events = self.shared.watches.fire(change, |id, path, acl| {
                let Some(client) = clients.get(&id) else {
                    return false;
                };
                let has_right = |rights: Rights<'_>| rights.has(Right::Read, Target::Path(path));
                if access.is_some()
                    && !Rights::admit(access, &client.credential).is_ok_and(has_right)
                {
                    return false;
                }
                let may_read = || permits(acl, &client.identities, permission::READ);
                match acl.len() {
                    ..LONG_ACL_ENTRIES => may_read(),
                    _ => *checked.entry((id, acl.as_ptr())).or_insert_with(may_read),
                }
            });
            for event in events {
                self.with_client(event.client, |client, shared| {
                    client.send(now, records::event(&event, Some(zxid.0)), shared);
                });
            }
        }
    }

    /// Handles the acknowledgement of a session's touch.
    fn confirmed(&mut self, now: Tick, session: SessionId, sent: Tick) {
        // A connection that its client has given up can arrive after the present one.
        let all = self
            .by_session
            .range((session, StreamId(0))..=(session, StreamId(u64::MAX)));
        for id in Vec::from_iter(all.map(|(_, id)| *id)) {
            self.confirm_client(now, id, sent);
        }
    }

    fn confirm_client(&mut self, now: Tick, id: StreamId, sent: Tick) {
        self.with_client(id, |client, shared| {
            client.confirm(now, sent, shared);
            client.shrink();
        });
        if self.clients.get(&id).is_none_or(|client| {
            client.heard <= sent && !client.awaits_turn() && !client.awaits_greeting()
        }) {
            self.heard.remove(&id);
        }
    }

    /// Returns when [`Gateway::handle_timeout`] must be called.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Tick> {
        let due = self.due.first().map(|(due, _)| *due);
        [due, self.touch_at].into_iter().flatten().min()
    }

    /// Does the work that is due.
    pub fn handle_timeout(&mut self, now: Tick) {
        while let Some(&(due, id)) = self.due.first()
            && due <= now
        {
            self.with_client(id, |client, shared| client.handle_timeout(now, shared));
        }
        if self.touch_at.take_if(|at| *at <= now).is_some() {
            self.touch(now);
        }
    }

    /// Returns the next action.
    pub fn poll_action(&mut self) -> Option<Action> {
        while let Some(id) = self
            .shared
            .large_reads
            .next(self.shared.config.reply_bytes_max)
        {
            self.with_client(id, Client::take_turn);
        }
        self.shared.actions.pop_front()
    }

    /// Tells the leader which clients have sent something, in one message for all of them. Repeats
    /// it until it is acknowledged, because it is lost with a leader.
    fn touch(&mut self, now: Tick) {
        let clients = self.heard.iter().filter_map(|id| self.clients.get(id));
        let sessions: Vec<_> = clients.filter_map(|client| client.session()).collect();
        if self.heard.is_empty() {
            return;
        }
        self.touch_within(now, self.touch_ms());
        if sessions.is_empty() {
            return;
        }
        self.last_touch += 1;
        self.touches.insert(self.last_touch, now);
        if self.touches.len() > TOUCHES_MAX {
            self.touches.pop_first();
        }
        self.shared.act(Action::Event(ClientEvent::Heartbeat {
            connection: self.shared.config.connection,
            sequence: self.last_touch,
            arrived: now,
            rtt_micros: 0,
            sessions,
        }));
    }

    /// Returns the time between two touches. Short sessions need more of them.
    fn touch_ms(&self) -> u64 {
        let (shortest, _) = self.shared.config.timeouts_ms;
        (u64::from(shortest) / 8).clamp(URGENT_TOUCH_MS, TOUCH_MS)
    }

    fn touch_within(&mut self, now: Tick, millis: u64) {
        let at = now.plus_millis(millis);
        self.touch_at = Some(self.touch_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Calls `body` for a client, and notes when the client has something to do next.
    fn with_client(&mut self, id: StreamId, body: impl FnOnce(&mut Client, &mut Shared)) {
        let Some(client) = self.clients.get_mut(&id) else {
            return;
        };
        let before = client.timeout();
        body(client, &mut self.shared);
        let bytes = client.kept_bytes(&self.shared) / KEPT_BYTES_STEP * KEPT_BYTES_STEP;
        if core::mem::replace(&mut client.reported_bytes, bytes) != bytes {
            self.shared.act(Action::Keeps { client: id, bytes });
        }
        let after = client.timeout();
        if before != after {
            if let Some(before) = before {
                self.due.remove(&(before, id));
            }
            self.due.extend(after.map(|after| (after, id)));
        }
        self.limit_watches();
    }

    /// Disconnects the clients with the most watches until the others fit into the limit. Teams and then
    /// machines are compared first, so that many small connections cannot displace a large one of others.
    fn limit_watches(&mut self) {
        let watches = &self.shared.watches;
        if watches.bytes() <= self.shared.config.watch_bytes_max {
            return;
        }
        let clients = self.clients.iter();
        let clients =
            clients.map(|(id, client)| (*id, &*client.credential.identity, client.address.ip()));
        if let Some(id) = watches.largest(clients) {
            self.shared.watches.forget(id);
            self.with_client(id, |client, shared| {
                let reason = format!(
                    "the watches of all clients need more than {} bytes, so the one with the most \
                     is disconnected: let it watch fewer nodes, or raise `watch_bytes_max`",
                    shared.config.watch_bytes_max
                );
                client.report("watches", reason, shared);
                client.close(shared);
            });
        }
    }
}
