//! The network stage: consensus and the connections between servers. Its tasks run one at a time.
//!
//! Tasks read and write streams. One loop owns consensus and all shared state: it takes all queued
//! events, reads the clock, makes one turn, and sends the results together.

mod certificates;
mod ensemble;
mod further_files;
mod health_monitor;
mod leader_commit;
mod metrics;
mod operator;
mod relay;
mod reports;
mod revocations;
mod start;
mod trust;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use folkmoot_core::driver::ExecutionInput;
use folkmoot_proto::handshake::Version;
use folkmoot_proto::peer::{ExecutionMessage, PeerHello, PeerMessage};
use folkmoot_proto::servers::{ServerRecord, ServerRole, Servers};
use folkmoot_proto::{ServerId, Tick};
use folkmoot_replication::clock::{ActiveClock, PULSE_MS};
use folkmoot_replication::consensus::{Action, Consensus, Role};
use folkmoot_replication::driver::{ConsensusInput, consensus_turn, drain};
use folkmoot_replication::log::CommitMark;
use folkmoot_stages::{Timer, yield_now};
use folkmoot_storage::{LogCommand, LogSpace};
use tokio::sync::{mpsc, oneshot};

use crate::clock;
use crate::config::Moved;
use crate::data::log::LogLink;
use crate::data::servers_file::ServersFile;
use crate::error::RunError;
use crate::execution::TurnOutput;
use crate::listeners::quic::{ClientsLink, OperatorEvent};
use crate::network::certificates::Certificates;
use crate::peers::snapshots::Snapshots;
use crate::peers::{self, LocalServer, PeerEvent, PeersContext, dial};
use crate::services::{Services, ToExecution};
use crate::snapshots::checkpoint::CheckpointQueue;
use crate::store::LogFeed;
use crate::transport::close;
use crate::views::StateLimit;

pub(crate) use start::Replica;

/// Maximum number of events of peers that wait for the loop. Beyond it, readers wait.
const EVENTS_MAX: usize = 4096;
/// Maximum number of events of one kind that are handled before consensus runs and the clock is
/// read again.
const TURN_EVENTS_MAX: usize = 4096;
/// The time in which a leader that is stopping tries to transfer its leadership.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(700);
/// The maximum time between two turns of the loop.
const IDLE: Duration = Duration::from_millis(PULSE_MS);
/// The least time between two pulses, which give the other stages their periodic turns. A pulse comes
/// with a heartbeat, so an idle server does not wake up for it.
const PULSE: Duration = Duration::from_millis(90);
/// The time for which the only founder of a cluster waits with a new data directory. If the cluster
/// has grown and this machine was set up again, the others dial it at least twice meanwhile.
const FOUNDER_WAIT: Duration = Duration::from_secs(2);

/// Whether the data directory is that of the only server with which the cluster began. Nobody can
/// confirm such a directory, so it may be a new one in place of a lost one (rule R21).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Founder {
    No,
    Only,
    /// It has never voted.
    OnlyAndNew,
}

/// The links of the network stage to the other threads.
pub(crate) struct Links {
    /// From the execution stage.
    pub(crate) outputs: mpsc::Receiver<TurnOutput>,
    /// From the stages of the log and of the commit mark.
    pub(crate) inputs: mpsc::UnboundedReceiver<ConsensusInput>,
    pub(crate) log: LogLink,
    /// To the stage of the commit mark: a mark, and whether to sync it.
    pub(crate) marks: mpsc::UnboundedSender<(CommitMark, bool)>,
    pub(crate) checkpoints: CheckpointQueue,
    /// The recipients of committed entries: the archive and the audit log, if this server has them.
    pub(crate) feeds: Vec<LogFeed>,
    pub(crate) state_limit: StateLimit,
    pub(crate) clients: ClientsLink,
    pub(crate) stop: oneshot::Receiver<()>,
}

pub(crate) struct NetworkStage {
    own: LocalServer,
    /// The payload of the bootstrap entry.
    bootstrap: Bytes,
    /// The servers to connect to until the log names others.
    first_servers: Servers,
    moved: Moved,
    /// Stores the servers, so that this server finds them even if its data is lost.
    servers_file: ServersFile,
    consensus: Consensus,
    election_timeout_ms: u64,
    founder: Founder,
    timer: Timer,
    peer_endpoint: folkmoot_quic::Endpoint,
    certificates: Option<Certificates>,
    revocations: revocations::Revocations,
    peers_context: PeersContext,
    /// From the tasks of the peers' streams.
    peer_events: mpsc::Receiver<PeerEvent>,
    snapshots: Snapshots,
    space: Arc<LogSpace>,
    links: Links,
    services: Services,
}

impl NetworkStage {
    /// Serves until the server stops, then closes the connections.
    pub(crate) async fn run(mut self) {
        let mut peers = dial::Peers::new(
            self.peer_endpoint.clone(),
            self.peers_context.clone(),
            self.moved.clone(),
        );
        peers.follow(&self.first_servers);
        if let Some(certificates) = self.certificates.take() {
            self.services.fatal.spawn(certificates.renew());
        }
        let revocations = self.revocations.clone().run(self.peers_context.clone());
        self.services.fatal.spawn(revocations);
        let (endpoint, context) = (self.peer_endpoint.clone(), self.peers_context.clone());
        self.services.fatal.spawn(async move {
            while let Some(address) = endpoint.refused().await {
                context.send_event(PeerEvent::Refused(address)).await;
            }
        });
        let may_be_outgrown = self.founder == Founder::OnlyAndNew;
        if may_be_outgrown {
            tracing::info!(
                "the data directory is new: waiting {} s for other servers of this cluster",
                FOUNDER_WAIT.as_secs()
            );
        }
        let accepting = peers::accept(self.peer_endpoint.clone(), self.peers_context.clone());
        let accepting = self.services.fatal.spawn(accepting);
        let clock = ActiveClock::for_network(clock::tick());
        let mut state = Loop {
            clock,
            peers,
            held_until: may_be_outgrown.then(|| Instant::now() + FOUNDER_WAIT),
            health_monitor: health_monitor::HealthMonitor::new(
                self.own.server,
                &clock,
                self.first_servers.voters(),
                self.links.state_limit.clone(),
                self.services.clone(),
            ),
            round: reports::Round::default(),
            trust: trust::Comparison::default(),
            relay: relay::Relay::new(self.own.process.run),
            ensemble: ensemble::Publisher::new(
                self.services.ensemble.clone(),
                self.services.elections.clone(),
                self.election_timeout_ms,
            ),
            inbox: Vec::new(),
            execution: Vec::new(),
            has_room: true,
            role: None,
        };
        self.servers_changed(&mut state);
        let mut metrics = self.services.metrics.clone().map(metrics::Publisher::new);
        let mut stopping: Option<Instant> = None;
        let (mut pulsed, mut from_peers) = (Instant::now(), Vec::new());
        loop {
            // Consensus does not run while it is held, so its timeout would stay due.
            let timeout = self
                .consensus
                .poll_timeout()
                .filter(|_| state.held_until.is_none());
            let due = clock::instant(Some(state.clock.next_reading(timeout)), IDLE);
            let due = stopping.map_or(due, |deadline| due.min(deadline));
            let mut is_late = false;
            tokio::select! {
                // One in each turn, so that operators cannot delay consensus.
                Some(event) = self.links.clients.events.recv() => self.operator_event(&mut state, event),
                _ = self.peer_events.recv_many(&mut from_peers, TURN_EVENTS_MAX) => {}
                output = self.links.outputs.recv() => match output {
                    Some(output) => self.output(&mut state, output),
                    None => break,
                },
                Some(input) = self.links.inputs.recv() => state.inbox.push(input),
                () = self.timer.until(due) => is_late = true,
                _ = &mut self.links.stop, if stopping.is_none() => {
                    stopping = Some(Instant::now() + TRANSFER_TIMEOUT);
                    state.inbox.push(ConsensusInput::TransferLeadership);
                }
            }
            if is_late {
                // A timeout that stays due must not keep the streams from running.
                yield_now().await;
            }
            self.take_all(&mut state, &mut from_peers);
            self.turn(&mut state);
            if let Some(metrics) = &mut metrics {
                let health = &state.health_monitor.health;
                metrics.end_turn(&state.clock, &self.consensus, health, &self.own);
            }
            if pulsed.elapsed() >= PULSE {
                pulsed = Instant::now();
                (state.trust).review(state.clock.now(), &state.peers, &self.services);
                self.services.queue.pulse();
                self.links.clients.pulse.notify_one();
            }
            // Without waiting events, the writers of the streams run next anyway.
            if !(self.links.clients.events.is_empty()
                && self.peer_events.is_empty()
                && self.links.outputs.is_empty()
                && self.links.inputs.is_empty())
            {
                yield_now().await;
            }
            if let Some(deadline) = stopping {
                let status = self.consensus.status();
                let leads = status.role == Role::Leader && status.voters.len() > 1;
                if !leads || Instant::now() >= deadline {
                    break;
                }
            }
        }
        self.services.queue.send(vec![ToExecution::Stop]);
        self.links.clients.events.close();
        accepting.abort();
        close::close_endpoint(&self.peer_endpoint).await;
    }

    /// Handles the queued inputs, up to a limit for each kind.
    fn take_all(&mut self, state: &mut Loop, from_peers: &mut Vec<PeerEvent>) {
        take(from_peers, || self.peer_events.try_recv().ok());
        for event in from_peers.drain(..) {
            self.peer_event(state, event);
        }
        let mut outputs = Vec::new();
        take(&mut outputs, || self.links.outputs.try_recv().ok());
        for output in outputs {
            self.output(state, output);
        }
        let mut inputs = Vec::new();
        take(&mut inputs, || self.links.inputs.try_recv().ok());
        state.inbox.extend(inputs);
    }

    fn operator_event(&mut self, state: &mut Loop, event: OperatorEvent) {
        state.read_clock();
        match event {
            OperatorEvent::Request {
                credential,
                request,
                may_relay,
                reply,
            } => {
                let own_reply = match may_relay {
                    true => self.relay(&credential, &request, reply, state),
                    false => Some(reply),
                };
                if let Some(reply) = own_reply {
                    // This fails only if the client has gone.
                    let _ = reply.send(self.answer(&credential.identity, &request, state));
                }
            }
            OperatorEvent::Reports(answers) => {
                let own = self.report(state);
                state.round.begin(own, &state.peers, answers);
            }
        }
    }

    fn peer_event(&mut self, state: &mut Loop, event: PeerEvent) {
        match event {
            PeerEvent::Refused(address) => {
                if let Some(peer) = state.peers.last_at(address) {
                    let now = state.read_clock();
                    state.health_monitor.health.peers.ended(peer, now);
                }
                if let Some(peer) = state.peers.at(address) {
                    tracing::info!(%peer, %address, "a peer's process has ended");
                    state.peers.reconnect(peer);
                    self.peers_context.stop_reading(peer, &close::Close::Gone);
                    // Its last messages may still be in the queue, and would make it the leader again.
                    let context = self.peers_context.clone();
                    let ended = PeerEvent::Ended(peer);
                    self.services
                        .fatal
                        .spawn(async move { context.send_event(ended).await });
                }
            }
            PeerEvent::Ended(peer) => self.peer_ended(state, peer),
            PeerEvent::Hello(hello, source) => {
                let PeerHello { from, address, .. } = hello;
                self.consensus.set_feature_level(from, hello.feature_level);
                let servers = self.consensus.servers();
                let is_unknown = servers.get(from).is_none();
                // Any other server has these servers only while it replays the beginning of the log.
                if is_unknown && self.founder != Founder::No && !servers.has_changed() {
                    state.held_until = Some(in_an_hour());
                    self.services
                        .fatal
                        .ended(RunError::DataLost { server: from });
                }
                if let Some(address) = address {
                    state.peers.dial_back(from, &address, source);
                }
            }
            PeerEvent::Messages(from, incarnation, messages) => {
                let now = state.read_clock();
                for message in messages {
                    state
                        .health_monitor
                        .health
                        .peers
                        .received(from, &message, now);
                    match message {
                        PeerMessage::Consensus(message) => {
                            let input = ConsensusInput::Message(from, incarnation, message);
                            state.inbox.push(input);
                        }
                        PeerMessage::Execution(ExecutionMessage::ToLeader(_))
                        | PeerMessage::RelayChange(_)
                            if self.consensus.is_replaced(from, incarnation) => {}
                        PeerMessage::RelayChange(change) => {
                            self.answer_relayed(from, &change, state);
                        }
                        PeerMessage::RelayedResult { number, result } => {
                            state.relay.answered(number, result);
                        }
                        PeerMessage::Room { state_bytes_max } => {
                            state
                                .health_monitor
                                .memory
                                .reported(from, state_bytes_max, now);
                        }
                        PeerMessage::Fitness(_)
                        | PeerMessage::Health(_)
                        | PeerMessage::HealthReport(_) => {}
                        PeerMessage::Keys { own, revoked } => {
                            self.services.keys.set_peer(from, own);
                            self.services.keys.revoke(revoked);
                        }
                        PeerMessage::Trust(ports) => state.trust.received(from, ports),
                        PeerMessage::AskReport { round } => {
                            let (status, health) = self.report(state);
                            let report = PeerMessage::Report(Box::new((round, status, health)));
                            state.peers.send(from, &report);
                        }
                        PeerMessage::Report(mut report) => {
                            // The frame has no room for the links, which the peer sends regularly.
                            if state.peers.version(from) >= Some(Version::V5) {
                                let links = &state.health_monitor.health.peers.links;
                                report
                                    .2
                                    .set_links(links.reported_by(from, now).unwrap_or_default());
                            }
                            report.2.trust = state.trust.reported_by(from, &state.peers);
                            state.round.answered(from, *report);
                        }
                        PeerMessage::Execution(message) => {
                            state
                                .execution
                                .push(ExecutionInput::Peer(from, message).into());
                        }
                    }
                }
            }
            PeerEvent::KeysChanged => {
                if let Some(keys) = self.services.keys.message() {
                    state.peers.broadcast(Version::V4, &keys);
                }
            }
            PeerEvent::StreamLost(peer) => {
                if state.peers.version(peer) >= Some(Version::V4)
                    && let Some(keys) = self.services.keys.message()
                {
                    state.peers.send(peer, &keys);
                }
                state.trust.greet(peer, &state.peers);
                state
                    .execution
                    .push(ExecutionInput::PeerStreamLost(peer).into());
            }
            PeerEvent::SnapshotBegun(peer, last, reply) => {
                state.inbox.push(ConsensusInput::SnapshotBegun(peer, last));
                let _ = reply.send(self.consensus.status().term);
            }
            PeerEvent::Consensus(input) => state.inbox.push(input),
        }
    }

    /// Carries out the results of a turn of execution.
    fn output(&self, state: &mut Loop, output: TurnOutput) {
        for (to, message) in output.peers {
            state.peers.send(to, &PeerMessage::Execution(message));
        }
        state.inbox.extend(output.consensus);
    }

    fn turn(&mut self, state: &mut Loop) {
        let now = state.read_clock();
        state.held_until.take_if(|until| *until <= Instant::now());
        if state.held_until.is_some() {
            self.services.watchdog.review(false);
            return self
                .services
                .queue
                .send(std::mem::take(&mut state.execution));
        }
        let has_room = self.space.has_room();
        if std::mem::replace(&mut state.has_room, has_room) != has_room {
            log_disk_room(has_room);
            state.inbox.push(ConsensusInput::Room(has_room));
        }
        let mut actions = consensus_turn(&mut self.consensus, now, state.inbox.drain(..));
        if state.health_monitor.health.is_due(now) {
            // The turn of consensus can have taken long.
            state.read_clock();
            (state.health_monitor).review(
                &state.clock,
                &mut self.consensus,
                &state.peers,
                state.role,
            );
            actions.extend(drain(&mut self.consensus));
        }
        state.ensemble.update(&self.consensus, state.clock.real());
        for change in self.consensus.take_role_changes() {
            tracing::info!("{change}");
        }
        for action in actions {
            match action {
                Action::Persist { id, records } => {
                    self.links.log.send(LogCommand::Append { id, records });
                }
                // This fails only while the server stops.
                Action::WriteMark { mark, sync } => _ = self.links.marks.send((mark, sync)),
                Action::ReadLog(read) => self.links.log.send(LogCommand::Read(read)),
                Action::KeepLogAfter(after) => self.links.log.send(LogCommand::KeepAfter(after)),
                Action::Send { to, message } => {
                    state.peers.send(to, &PeerMessage::Consensus(message));
                }
                Action::ToExecution(event) => {
                    for feed in &self.links.feeds {
                        feed.observe(&event);
                    }
                    state
                        .execution
                        .push(ExecutionInput::Consensus(event).into());
                }
                Action::CheckLeader { leader, .. } => {
                    if let Some(connection) = state.peers.connection(leader) {
                        self.peer_endpoint.probe(connection.remote_address());
                    }
                }
                Action::SnapshotNeeded { to, .. } => {
                    self.snapshots.send(to, state.peers.connection(to));
                }
                Action::DiscardSnapshot { meta } => {
                    tracing::info!(index = %meta.index, "discarded a snapshot: the log does not need it");
                    self.links.checkpoints.discard(meta);
                }
                Action::ServersChanged => self.servers_changed(state),
                Action::Replaced => self.services.fatal.ended(RunError::Replaced),
                Action::NotAdmitted { by } => tracing::warn!(
                    %by,
                    "a peer has recorded an earlier data directory of this server: this server does \
                     not vote until it has received all data"
                ),
                Action::AcknowledgedLost {
                    by,
                    acknowledged,
                    left,
                } => {
                    tracing::error!(%by, %acknowledged, %left, "a server has lost entries that it had acknowledged");
                    self.peers_context.refuse_copy(by);
                }
            }
        }
        self.services
            .queue
            .send(std::mem::take(&mut state.execution));
    }

    /// Connects to the present servers, and reports them to the clients once they are committed.
    fn servers_changed(&self, state: &mut Loop) {
        let servers = self.consensus.servers();
        if !servers.servers.is_empty() {
            state.peers.follow(servers);
        }
        let Some(committed) = self.consensus.committed_servers() else {
            return;
        };
        self.peers_context.set_servers(committed);
        if let Some(own) = committed.get(self.own.server) {
            // Until the servers name this data directory, the role is that of its predecessor.
            let is_own = own
                .incarnation
                .map_or(self.consensus.status().may_vote, |named| {
                    named == self.own.incarnation
                });
            if is_own && state.role.replace(own.role) != Some(own.role) && committed.has_changed() {
                tracing::info!("the role of this server is now: {}", own.role.name());
            }
            self.servers_file.store(committed);
        }
        let greeting = &self.links.clients.greeting;
        greeting.set_servers(for_clients(committed));
    }

    /// Handles the end of a peer's process. None of its messages follow.
    fn peer_ended(&self, state: &mut Loop, peer: ServerId) {
        state.health_monitor.memory.ended(peer);
        let lost = ExecutionInput::PeerStreamLost(peer);
        state.execution.push(lost.into());
        if self.consensus.leader() == Some(peer) {
            let term = self.consensus.status().term;
            state.inbox.push(ConsensusInput::LeaderEnded(term));
        }
    }
}

/// The state of the loop.
struct Loop {
    /// The clock of consensus, health and the connections (rule R78).
    clock: ActiveClock,
    peers: dial::Peers,
    /// The time at which consensus begins to run, while it does not.
    held_until: Option<Instant>,
    health_monitor: health_monitor::HealthMonitor,
    round: reports::Round,
    trust: trust::Comparison,
    relay: relay::Relay,
    ensemble: ensemble::Publisher,
    inbox: Vec<ConsensusInput>,
    /// Inputs that are sent to execution at the end of the turn.
    execution: Vec<ToExecution>,
    /// The last report to consensus on disk space: true if there is room.
    has_room: bool,
    /// The committed role of this server.
    role: Option<ServerRole>,
}

impl Loop {
    /// Returns the active time. Call this after dequeuing the input (rule R8).
    fn read_clock(&mut self) -> Tick {
        let before = self.clock;
        let now = self.clock.advance(clock::tick());
        let paused = Duration::from_millis(self.clock.paused_ms_since(&before));
        // The clock counts the beginning of each pause as active time.
        self.peers.resume_after_pause(paused + IDLE);
        now
    }
}

fn log_disk_room(has_room: bool) {
    match has_room {
        true => tracing::warn!("the disk has room for client writes again"),
        false => tracing::error!(
            "the disk is full: free some space. Until then, the cluster accepts client writes only \
             while a majority of its servers has room"
        ),
    }
}

/// Takes queued inputs up to a limit. Without it, a queue that fills as fast as it is emptied would
/// starve consensus.
fn take<T>(taken: &mut Vec<T>, mut next: impl FnMut() -> Option<T>) {
    while taken.len() < TURN_EVENTS_MAX
        && let Some(item) = next()
    {
        taken.push(item);
    }
}

/// Returns the addresses of the servers that have all data.
fn for_clients(servers: &Servers) -> Vec<(ServerId, String)> {
    let serves =
        |server: &&ServerRecord| server.role.is_voter() || server.role == ServerRole::Observer;
    let serving = servers.servers.iter().filter(serves);
    serving
        .map(|server| (server.id, server.client_address.clone()))
        .collect()
}

fn in_an_hour() -> Instant {
    Instant::now() + Duration::from_secs(3600)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_source_does_not_starve_consensus() {
        let mut taken = vec![0];
        // Finite, so that without the limit the test fails and does not hang.
        let mut source = 1..2 * TURN_EVENTS_MAX;
        take(&mut taken, || source.next());
        assert_eq!(taken.len(), TURN_EVENTS_MAX);
    }
}
