//! One world: a cluster, its clients and its faults, all from one seed.

mod administrator;
mod controls;
mod documents;
mod faults;
mod operator;
mod progress;
mod restore;
pub(crate) mod slowness;
pub(crate) mod stops;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use folkmoot_core::driver::ExecutionInput;
use folkmoot_core::execution::{ClientEvent, ConnectionId};
use folkmoot_proto::bootstrap::{Bootstrap, BootstrapServer};
use folkmoot_proto::limits::{Limits, TXN_BYTES_MIN};
use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::peer::PeerMessage;
use folkmoot_proto::servers::{FEATURE_LEVEL, Servers};
use folkmoot_proto::{LogIndex, ServerId, WallTime, Zxid};
use folkmoot_replication::driver::ConsensusInput;

use crate::ambushes::Ambushes;
use crate::bugs::PlantedBug;
use crate::client::{Client, REGISTERS};
use crate::ctx::{Ctx, Happening};
use crate::dice::Dice;
use crate::faults::{Fault, Schedule, ServerView};
use crate::history::History;
use crate::http::exchanges::Exchanges;
use crate::http::{self, HttpClient, has_http_clients};
use crate::invariants::Checks;
use crate::invariants::at_end::{self, Due};
use crate::invariants::audit::Audit;
use crate::invariants::departures::Departures;
use crate::invariants::grants::{Claim, Resource};
use crate::links::Links;
use crate::network::{Network, Parcel};
use crate::seen::{Event, Seen};
use crate::server::{CLUSTER, Server, SnapshotParcel, ToExecution, ToLog};
use crate::time::{Moment, Queue};
use crate::trace::Trace;
use crate::violation::{Checked, Violation, violation};
use crate::visitor::{Roads, Visitor};
use crate::wires::{Blocked, ClientId, Up, Wires};
use crate::yard::{TENANTS, Yard};
use crate::{Layers, Options};
use administrator::Administrator;
use controls::Controls;
use operator::Operator;
use restore::Backup;

/// The maximum number of events in a world, about 20 times that of an ordinary world of 60 s. A
/// world that exceeds it is in a livelock.
const HAPPENINGS_MAX: u64 = 5_000_000;

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) ctx: Ctx,
    servers: Vec<Server>,
    /// The tenants come last.
    clients: Vec<Client>,
    /// Clients of ZooKeeper.
    visitors: Vec<Visitor>,
    http_clients: Vec<HttpClient>,
    schedule: Schedule,
    operator: Operator,
    administrator: Option<Administrator>,
    controls: Option<Controls>,
    bootstrap: Bytes,
    backup: Option<Backup>,
    end: Moment,
    heal_at: Moment,
    /// The server that has lost acknowledged data. There is at most one at a time.
    damaged: Option<ServerId>,
    wiped: bool,
    /// The servers of a new or restored cluster that cannot vote yet. If another one lost its data
    /// now, they could never be admitted (rule R21).
    unadmitted: BTreeSet<ServerId>,
    /// The last committed entry when all faults ended.
    healed_at: Option<LogIndex>,
    /// When each client last had a reply to everything that it had requested.
    settled_at: Vec<Moment>,
    /// Partitions that have had no owner since the clients became quiet, although a member could
    /// have owned them.
    orphans: BTreeSet<PartitionId>,
    /// Queue items that were due when the clients became quiet.
    overdue: Vec<String>,
    due: Due,
    /// The last transaction when the clients became quiet.
    quiet_since: Zxid,
    /// Owners at that time whose clients have not held a lease for the partition since.
    unserved: BTreeMap<PartitionId, Zxid>,
}

impl World {
    pub(crate) fn new(seed: u64, options: &Options) -> Self {
        let mut dice = Dice::new(seed, "world");
        let voters = dice.pick(&[1, 3, 3, 3, 3, 5]).copied().unwrap_or(3);
        let mut world = Self::with_voters(seed, options, voters, dice);
        world.ctx.links = Links::draw(seed, world.operator.servers());
        world
    }

    fn with_voters(seed: u64, options: &Options, voters: u64, mut dice: Dice) -> Self {
        let whole = options.layers == Layers::Whole;
        let yard = Yard::of(seed).filter(|_| whole);
        // The other worlds have a cluster that an earlier release has created.
        let level = (whole && seed % 4 < 2).then_some(FEATURE_LEVEL);
        let bootstrap = bootstrap_at(level, voters, limits(seed, yard));
        let operator = Operator::new(seed, voters);
        let ids = (1..=operator.servers()).map(ServerId);
        let has_documents = whole && Administrator::works_in(seed);
        let has_http = whole && has_http_clients(seed);
        // HTTP clients take the place of another client, so that their worlds take no longer.
        let most = 4 - u64::from(has_http);
        let http_clients = (0..http::CLIENTS_MAX).filter(|_| has_http);
        let http_clients = http_clients.map(|id| HttpClient::new(seed, id, operator.servers()));
        let http_clients = http_clients.collect();
        let (clients, visitors) = match whole {
            true => (
                dice.between(2, most) as usize + usize::from(has_documents),
                Dice::new(seed, "visitors").below(4) as usize,
            ),
            false => (0, 0),
        };
        let clients = (0..clients).map(|id| Client::new(seed, ClientId(id)));
        let mut clients: Vec<_> = clients.collect();
        for (number, yard) in (0..TENANTS).zip(yard.iter().cycle()) {
            clients.push(Client::tenant(seed, ClientId(clients.len()), number, *yard));
        }
        let mut visitors: Vec<_> = (0..visitors).map(|id| Visitor::new(seed, id)).collect();
        let mut checks = Checks::new(first_servers(&bootstrap), whole);
        checks.audit = has_documents.then(Audit::default);
        let end = Moment::START.plus_millis(options.seconds * 1000);
        let heal_at = Moment(end.0 / 4 * 3);
        Self {
            ctx: Ctx {
                now: Moment::START,
                queue: Queue::new(),
                network: Network::new(seed, operator.servers()),
                links: None,
                wires: Wires::new(seed),
                roads: Roads::new(seed),
                exchanges: Exchanges::new(seed, heal_at),
                departures: Departures::default(),
                services: BTreeMap::new(),
                visitor_locked_at: Moment::START,
                dice,
                ambushes: Ambushes::new(seed),
                seen: Seen::default(),
                bug: whole.then(|| PlantedBug::of(seed)).flatten(),
                trace: Trace::new(options.verbose),
                checks,
                history: History::new(REGISTERS + 1),
                claims_changed: false,
                has_limited_sessions: false,
                secrets: BTreeMap::new(),
            },
            servers: ids
                .map(|id| {
                    let mut server = Server::new(seed, id, bootstrap.clone(), options);
                    server.set_added(id.0 > voters);
                    server
                })
                .collect(),
            administrator: has_documents
                .then(|| Administrator::new(seed, &mut clients, &mut visitors)),
            controls: yard.map(|yard| Controls::new(seed, yard)),
            schedule: Schedule::new(seed, clients.len()),
            settled_at: vec![Moment::START; clients.len()],
            clients,
            visitors,
            http_clients,
            operator,
            bootstrap,
            backup: None,
            end,
            heal_at,
            damaged: None,
            wiped: false,
            unadmitted: (1..=voters).map(ServerId).collect(),
            healed_at: None,
            orphans: BTreeSet::new(),
            overdue: Vec::new(),
            due: Due::default(),
            quiet_since: Zxid(0),
            unserved: BTreeMap::new(),
        }
    }

    pub(crate) fn run(&mut self) -> Checked {
        for record in self.ctx.checks.servers.committed().servers.clone() {
            self.start(record.id)?;
        }
        if let Some(at) = self.operator.next_at(Moment::START) {
            self.ctx.queue.push(at, Happening::Fault(Fault::Operate));
        }
        if !self.clients.is_empty()
            && let Some(at) = self.operator.backup_at(self.heal_at)
        {
            self.ctx.queue.push(at, Happening::Fault(Fault::BackUp));
        }
        self.administer()?;
        self.control()?;
        for client in &mut self.clients {
            client.begin(&mut self.ctx);
        }
        for visitor in &mut self.visitors {
            visitor.turn_in(&mut self.ctx, 20_000);
        }
        for client in &mut self.http_clients {
            client.turn(&mut self.ctx);
        }
        let first = self.schedule.next_at(Moment::START);
        self.ctx.queue.push(first, Happening::Fault(Fault::Next));
        self.ctx
            .queue
            .push(self.heal_at, Happening::Fault(Fault::Heal));
        let mut happened = 0_u64;
        while let Some((at, happening)) = self.ctx.queue.pop() {
            if at > self.end {
                break;
            }
            self.ctx.now = at;
            happened += 1;
            if happened > HAPPENINGS_MAX {
                return Err(violation!("livelock", "{happened} events by {at}"));
            }
            self.happen(happening)?;
            self.check_clients()?;
        }
        self.ctx.now = self.end;
        self.progress()?;
        self.due.check(&self.ctx.checks)?;
        self.servers.iter_mut().try_for_each(at_end::check_server)?;
        self.ctx.history.check()
    }

    fn happen(&mut self, happening: Happening) -> Checked {
        match happening {
            Happening::Turn {
                server,
                life,
                thread,
            } => {
                let Self { ctx, servers, .. } = self;
                return servers[place(server)].turn(ctx, life, thread);
            }
            Happening::Parcel(parcel) => self.parcel(parcel),
            Happening::Packet(transit) => self.ctx.move_packet(transit),
            Happening::PeerLost { server, peer } => {
                let input = ExecutionInput::PeerStreamLost(peer);
                self.server(server)
                    .give_execution(ToExecution::Input(input));
            }
            Happening::LeaderChecked { by, leader, term } => {
                let is_up = self.servers[place(leader)].is_up();
                let refused = !is_up || self.ctx.network.refuses_checks();
                if refused && !self.ctx.network.is_cut(by, leader) {
                    self.ctx.seen.count(match is_up {
                        true => Event::LeaderReportedWrongly,
                        false => Event::EndedLeaderDetected,
                    });
                    let ended = ConsensusInput::LeaderEnded(term);
                    self.server(by).give_network(ended);
                }
            }
            Happening::Snapshot(parcel) => self.snapshot(*parcel),
            Happening::SnapshotAnswered {
                server,
                life,
                peer,
                taken,
            } => {
                let input = match taken {
                    true => ConsensusInput::SnapshotSent(peer),
                    false => ConsensusInput::SnapshotFailed(peer),
                };
                self.of_life(server, life).give_network(input);
            }
            Happening::Synced { server, life } => {
                self.of_life(server, life).give_log(ToLog::Synced);
            }
            Happening::Marked { server, life } => {
                self.servers[place(server)].finish_mark(&mut self.ctx, life);
            }
            Happening::DiskDone { server, life, op } => {
                self.ctx
                    .trace
                    .note(self.ctx.now, "disk", [server.0, op.0], || {
                        format!("{server}: operation {} ends", op.0)
                    });
                if self.servers[place(server)].life == life {
                    let result = self.servers[place(server)].disk.finish(op);
                    self.server(server).give_log(ToLog::Done(op, result));
                }
            }
            Happening::WorkDone {
                server,
                life,
                input,
            } => {
                self.of_life(server, life).give_execution(input);
            }
            Happening::Up(connection, up) => self.up(connection, up),
            Happening::Down(client, connection, down) => {
                self.ctx.trace.note(
                    self.ctx.now,
                    "down",
                    [client.0 as u64, connection.0],
                    || format!("client {}: {down:?}", client.0),
                );
                self.note_settled(client);
                self.clients[client.0].receive(&mut self.ctx, connection, down)?;
                self.note_settled(client);
            }
            Happening::ClientTurn { client, turn } => {
                let reach: Vec<_> = self.servers.iter().map(Server::reachable).collect();
                self.note_settled(client);
                self.clients[client.0].turn(&mut self.ctx, turn, &reach)?;
                self.note_settled(client);
            }
            Happening::ToGateway {
                server,
                life,
                stream,
                input,
            } => {
                let Self { ctx, servers, .. } = self;
                let server = &mut servers[place(server)];
                match server.life == life && server.is_up() {
                    true => server.give_gateway(ctx, input),
                    false => ctx.send_to_visitor(stream, None),
                }
            }
            Happening::ToVisitor {
                visitor,
                stream,
                bytes,
            } => {
                self.visitors[visitor].receive(&mut self.ctx, stream, bytes)?;
                return self.check_visitors();
            }
            Happening::VisitorTurn { visitor, turn } => {
                let reach: Vec<_> = self.servers.iter().map(Server::reachable).collect();
                self.visitors[visitor].turn(&mut self.ctx, turn, &reach);
            }
            Happening::ToRelay(server, input) => {
                let Self { ctx, servers, .. } = self;
                let text = || format!("{server}: {input:?}");
                ctx.trace.note(ctx.now, "relay", [server.0], text);
                servers[place(server)].give_relay(ctx, input);
            }
            Happening::ToHttpClient(client, id, answer) => {
                let text = || format!("HTTP client {client}, {id:?}: {answer:?}");
                self.ctx.trace.note(self.ctx.now, "response", [id.0], text);
                return self.http_clients[client].receive(&mut self.ctx, id, answer);
            }
            Happening::HttpTurn(client) => self.http_clients[client].turn(&mut self.ctx),
            Happening::WireLost {
                server,
                life,
                connection,
            } => {
                let event = ClientEvent::ConnectionClosed { connection };
                self.of_life(server, life).give_client_event(event);
            }
            Happening::Fault(fault) => return self.fault(fault),
        }
        Ok(())
    }

    /// Checks that one ZooKeeper client at most relies on the lock (rule R44).
    fn check_visitors(&self) -> Checked {
        let has_lock = |visitor: &&Visitor| visitor.has_lock(self.ctx.now);
        let holders: Vec<_> = self.visitors.iter().filter(has_lock).collect();
        match holders.as_slice() {
            [] | [_] => Ok(()),
            _ => {
                let facts = format!("several ZooKeeper clients have one lock: {holders:#?}");
                Err(Violation::new("one_visitor", facts))
            }
        }
    }

    fn note_settled(&mut self, client: ClientId) {
        if self.clients[client.0].is_settled() {
            self.settled_at[client.0] = self.ctx.now;
        }
    }

    /// Compares the leases, grants and partitions that clients claim at this instant with each
    /// other and with the committed log.
    fn check_clients(&mut self) -> Checked {
        let (ctx, clients, http_clients) = (&mut self.ctx, &self.clients, &self.http_clients);
        let now = ctx.now;
        ctx.departures.note_term(now, ctx.checks.oracle.term);
        let has_lease = |id| {
            clients.iter().any(|client| client.has_lease(now, id))
                || http_clients.iter().any(|of| of.leased(now) == Some(id))
        };
        for _ in 0..ctx.checks.expiries(has_lease)? {
            ctx.seen.count(Event::SessionExpired);
        }
        for event in ctx.checks.take_events() {
            ctx.seen.count(event);
        }
        if !self.orphans.is_empty() {
            let orphans = ctx.checks.orphans();
            self.orphans.retain(|partition| orphans.contains(partition));
        }
        if std::mem::take(&mut ctx.claims_changed) {
            let mut claims = Vec::from_iter(clients.iter().flat_map(|client| client.claims(now)));
            claims.extend(http_clients.iter().flat_map(|client| client.claims(now)));
            ctx.checks.actors.check(&ctx.checks.oracle, &claims)?;
            for claim in &mut claims {
                if let Resource::Partition(partition) = &mut claim.resource {
                    if self.unserved.get(partition) == Some(&claim.token) {
                        self.unserved.remove(partition);
                    }
                    *partition = ctx.checks.first_of(*partition);
                }
            }
            // Closing a session with its secret gives up its grants, even if another process still
            // relies on them. The partitions of a member that was taken over in this way still wait
            // for its lease (rule R34).
            let checks = &ctx.checks;
            let stands = |claim: &Claim<'_>| {
                matches!(claim.resource, Resource::Partition(_))
                    || !checks.was_closed(claim.session)
            };
            crate::invariants::grants::check(claims.into_iter().filter(stands))?;
        }
        Ok(())
    }

    /// Delivers something from a client, unless its connection broke on the way.
    fn up(&mut self, connection: ConnectionId, up: Up) {
        let Some(wire) = self.ctx.wires.wire(connection) else {
            return;
        };
        let (server, life) = (wire.server, wire.life);
        let client = wire.client.map_or(-1, |client| client.0 as i64);
        let credential = wire.credential.clone();
        self.ctx
            .trace
            .note(self.ctx.now, "up", [client as u64, server.0], || {
                format!("client {client} to {server}: {up:?}")
            });
        let event = match up {
            Up::Frame(stream, frame) => ClientEvent::Frame {
                connection,
                credential,
                stream,
                frame,
            },
            Up::StreamClosed(stream) => ClientEvent::StreamClosed {
                stream,
                by_client: true,
            },
            Up::Drained(stream, bytes) => ClientEvent::Drained { stream, bytes },
            Up::Heartbeat(sequence, sessions) => ClientEvent::Heartbeat {
                connection,
                sequence,
                arrived: self.servers[place(server)].tick(self.ctx.now),
                rtt_micros: 0,
                sessions,
            },
        };
        self.of_life(server, life).give_client_event(event);
    }

    fn parcel(&mut self, parcel: Parcel) {
        let Some(parcel) = self.ctx.network.arrive(parcel) else {
            return;
        };
        let Parcel {
            from,
            to,
            stream,
            message,
            ..
        } = parcel;
        self.ctx.trace.note(
            self.ctx.now,
            "message",
            [from.0, to.0, stream as u64],
            || format!("{from} to {to}: {message:?}"),
        );
        let incarnation = self.servers[place(from)].incarnation();
        let level = self.servers[place(from)].feature_level();
        self.servers[place(to)].set_peer_level(from, level);
        self.servers[place(to)].note_message(from, &message);
        match message {
            PeerMessage::Consensus(message) => {
                let input = ConsensusInput::Message(from, incarnation, message);
                self.server(to).give_network(input);
            }
            // Each simulated server has its own limit of memory, and serves no status.
            PeerMessage::Room { .. }
            | PeerMessage::AskReport { .. }
            | PeerMessage::Report(_)
            | PeerMessage::RelayChange(_)
            | PeerMessage::RelayedResult { .. }
            | PeerMessage::Keys { .. }
            | PeerMessage::Trust(_)
            | PeerMessage::Health(_)
            | PeerMessage::HealthReport(_)
            | PeerMessage::Fitness(_) => {}
            PeerMessage::Execution(_) if self.servers[place(to)].replaced(from, incarnation) => {}
            PeerMessage::Execution(message) => {
                let input = ExecutionInput::Peer(from, message);
                self.server(to).give_execution(ToExecution::Input(input));
            }
        }
    }

    fn snapshot(&mut self, parcel: SnapshotParcel) {
        let Self { ctx, servers, .. } = self;
        let (from, to, life) = (parcel.from, parcel.to, parcel.from_life);
        let outlasted = servers[place(from)].checkpointed() > parcel.meta.index;
        let whole =
            ctx.network.epoch(from, to) == parcel.link_epoch && !ctx.network.is_cut(from, to);
        let taken = whole && servers[place(to)].receive_snapshot(ctx, parcel);
        if taken && outlasted {
            ctx.seen.count(Event::SnapshotOutlasted);
        }
        ctx.trace.note(
            ctx.now,
            "snapshot",
            [from.0, to.0, u64::from(taken)],
            || {
                format!(
                    "{from} to {to}: {}",
                    if taken { "received" } else { "not received" }
                )
            },
        );
        let answered_at = match taken {
            true => ctx.now.plus_micros(ctx.dice.delay(2_000)),
            // The sender notices at the stream's timeout.
            false => ctx.now.plus_millis(500),
        };
        ctx.queue.push(
            answered_at,
            Happening::SnapshotAnswered {
                server: from,
                life,
                peer: to,
                taken,
            },
        );
    }

    fn server(&mut self, id: ServerId) -> Handle<'_> {
        let Self { ctx, servers, .. } = self;
        Handle {
            ctx,
            server: Some(&mut servers[place(id)]),
        }
    }

    /// Returns the server, if the process that an event was meant for still runs.
    fn of_life(&mut self, id: ServerId, life: u64) -> Handle<'_> {
        let Self { ctx, servers, .. } = self;
        let server = Some(&mut servers[place(id)]).filter(|server| server.life == life);
        Handle { ctx, server }
    }
}

/// A server that takes input, or none if its process has ended.
struct Handle<'a> {
    ctx: &'a mut Ctx,
    server: Option<&'a mut Server>,
}

impl Handle<'_> {
    fn give_network(self, input: ConsensusInput) {
        if let Some(server) = self.server {
            server.give_network(self.ctx, input);
        }
    }

    fn give_execution(self, input: ToExecution) {
        if let Some(server) = self.server {
            server.give_execution(self.ctx, input);
        }
    }

    fn give_client_event(self, event: ClientEvent) {
        self.give_execution(ToExecution::Input(ExecutionInput::Client(event)));
    }

    fn give_log(self, input: ToLog) {
        if let Some(server) = self.server {
            server.give_log(self.ctx, input);
        }
    }

    fn pause(self) {
        if let Some(server) = self.server {
            server.pause(self.ctx);
        }
    }

    fn resume(self) {
        if let Some(server) = self.server {
            server.resume(self.ctx);
        }
    }
}

fn place(id: ServerId) -> usize {
    id.0 as usize - 1
}

fn view(server: &Server) -> ServerView {
    ServerView {
        id: server.id,
        up: server.is_up(),
        leads: server.leads(),
    }
}

/// Returns the limits of a world: the defaults, which it never reaches, or values so small that it
/// does.
fn limits(seed: u64, yard: Option<Yard>) -> Limits {
    let mut dice = Dice::new(seed, "limits");
    let defaults = Limits::default();
    let mut one_of = |usual: u32, small: u32| match dice.chance(300) {
        true => small,
        false => usual,
    };
    let limits = Limits {
        session_replies_max: one_of(defaults.session_replies_max, 8),
        session_ephemerals_max: one_of(defaults.session_ephemerals_max, 6),
        session_waits_max: one_of(defaults.session_waits_max, 6),
        views_max: one_of(defaults.views_max, 2),
        watcher_bytes_max: one_of(defaults.watcher_bytes_max, 512),
        watch_history_bytes_max: one_of(defaults.watch_history_bytes_max, 16_384),
        mount_events_max: one_of(defaults.mount_events_max, 3),
        ..defaults
    };
    match yard.is_some_and(|yard| yard.has_long_names) {
        // A few long names then exceed a transaction, and a few listings of them the views.
        true => Limits {
            txn_bytes_max: TXN_BYTES_MIN,
            session_ephemerals_max: defaults.session_ephemerals_max,
            views_max: 2,
            ..limits
        },
        false => limits,
    }
}

fn first_servers(bootstrap: &[u8]) -> Servers {
    let bootstrap = Bootstrap::from_bytes(bootstrap);
    Servers::from_bootstrap(&bootstrap.expect("a world has a valid bootstrap entry"))
}

pub(crate) fn bootstrap(voters: u64) -> Bytes {
    bootstrap_with(voters, Limits::default())
}

pub(crate) fn bootstrap_with(voters: u64, limits: Limits) -> Bytes {
    bootstrap_at(None, voters, limits)
}

fn bootstrap_at(feature_level: Option<u32>, voters: u64, limits: Limits) -> Bytes {
    let servers = (1..=voters).map(|id| BootstrapServer {
        id: ServerId(id),
        peer_address: format!("server-{id}:1"),
        client_address: format!("server-{id}:2"),
    });
    let bootstrap = Bootstrap {
        cluster: CLUSTER,
        created: WallTime(1_767_225_600_000),
        servers: servers.collect(),
        limits,
        restored: None,
        feature_level,
        grants_from: None,
    };
    bootstrap.to_bytes().into()
}
