//! The network thread: the QUIC endpoints, on a single-threaded runtime, and consensus.
//!
//! Tasks read and write streams. One loop owns consensus and all shared state: it takes all queued
//! events, reads the clock, makes one turn, and sends the results together.

mod certificates;
mod check;
mod clients;
mod close;
mod peers;
pub(crate) mod snapshot;
mod stall;
pub(crate) mod stream;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use folkmoot_core::consensus::{Action, Consensus, ConsensusStatus, Role};
use folkmoot_core::driver::{ConsensusInput, ExecutionInput, consensus_turn};
use folkmoot_core::execution::ConnectionId;
use folkmoot_proto::client::{
    ControlReply, DetectorStatus, MemberStatus, PeerStatus, ServerStatus,
};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::health::ServerHealth;
use folkmoot_proto::members::{Member, MemberRole, Members, MembersRefused};
use folkmoot_proto::peer::{ExecutionMessage, PeerHello, PeerMessage};
use folkmoot_proto::{Incarnation, ServerId, Term};
use folkmoot_storage::{LogCommand, LogSpace};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::Instant;

use crate::archive::{LastBackup, LogFeed};
use crate::clock;
use crate::error::RunError;
use crate::execution::{ExecutionQueue, ExecutionView, ToExecution, TurnOutput};
use crate::fatal::Fatal;
use crate::log::LogLink;
use crate::problems::Problems;
use crate::servers_file::ServersFile;
use crate::snapshots::Snapshots;

pub(crate) use certificates::Certificates;
pub(crate) use clients::{ClientsContext, ClientsEvent, Greeting, OwnCertificate, ServersRequest};
pub(crate) use peers::{LocalServer, PeersContext};

/// Maximum number of stream events that wait for the loop. Beyond it, readers wait.
pub(crate) const EVENTS_MAX: usize = 4096;
/// Maximum number of events of one kind that are handled before consensus runs and the clock is
/// read again.
const TURN_EVENTS_MAX: usize = 4096;
/// The time in which a leader that is stopping tries to transfer its leadership.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(700);
/// The time in which a server that is stopping sends its last messages.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(300);
/// The maximum time between two turns of the loop.
const IDLE: Duration = Duration::from_millis(100);
/// Sent to clients when the server stops.
const STOPPING: &str = "the server is stopping";

/// An event for the network thread's loop.
#[derive(Debug)]
pub(crate) enum NetworkEvent {
    Clients(ClientsEvent),
    /// An operator changes the servers, or transfers the leadership.
    ChangeServers {
        connection: ConnectionId,
        request: ServersRequest,
        turn: Option<OwnedSemaphorePermit>,
    },
    /// A client requests the server's health. Its next request waits until the permit is dropped.
    Health(ConnectionId, Option<OwnedSemaphorePermit>),
    /// The reply to a request that needs nothing from this thread.
    Reply(ConnectionId, ControlReply),
    PeerMessages(ServerId, Incarnation, Vec<PeerMessage>),
    /// A server has connected.
    PeerHello(PeerHello),
    /// The ordered stream to or from a peer was lost or replaced.
    PeerStreamLost(ServerId),
    Consensus(ConsensusInput),
}

pub(crate) struct NetworkThread {
    pub(crate) own: LocalServer,
    /// The payload of the bootstrap entry.
    pub(crate) bootstrap: Bytes,
    pub(crate) problems: Problems,
    /// The servers to connect to until the log names others.
    pub(crate) first_servers: Members,
    /// Stores the servers, so that this server finds them even if its data is lost.
    pub(crate) servers_file: ServersFile,
    pub(crate) consensus: Consensus,
    pub(crate) election_timeout_ms: u64,
    pub(crate) peer_endpoint: quinn::Endpoint,
    pub(crate) client_endpoint: quinn::Endpoint,
    pub(crate) certificates: Option<Certificates>,
    pub(crate) peers_context: PeersContext,
    pub(crate) clients_context: ClientsContext,
    /// From the tasks of streams.
    pub(crate) events: mpsc::Receiver<NetworkEvent>,
    /// From the execution thread.
    pub(crate) outputs: mpsc::Receiver<TurnOutput>,
    /// From the log thread.
    pub(crate) inputs: mpsc::UnboundedReceiver<ConsensusInput>,
    pub(crate) log: LogLink,
    pub(crate) snapshots: Snapshots,
    /// The recipient of committed entries, if this server makes backups.
    pub(crate) archive: Option<LogFeed>,
    pub(crate) last_backup: LastBackup,
    pub(crate) queue: ExecutionQueue,
    pub(crate) view: Arc<ExecutionView>,
    pub(crate) space: Arc<LogSpace>,
    pub(crate) stop: oneshot::Receiver<()>,
    pub(crate) fatal: Fatal,
}

impl NetworkThread {
    /// Serves until the server stops, then closes the connections.
    pub(crate) async fn run(mut self) {
        self.clients_context
            .greeting
            .set_servers(for_clients(&self.first_servers));
        let mut peers = peers::Peers::new(self.peer_endpoint.clone(), self.peers_context.clone());
        peers.follow(&self.first_servers);
        if let Some(certificates) = self.certificates.take() {
            self.fatal.spawn(certificates.renew());
        }
        let accepting = [
            self.fatal.spawn(peers::accept(
                self.peer_endpoint.clone(),
                self.peers_context.clone(),
            )),
            self.fatal.spawn(clients::accept(
                self.client_endpoint.clone(),
                self.clients_context.clone(),
            )),
        ];
        let mut state = Loop {
            peers,
            clients: clients::Clients::default(),
            stalls: stall::Stalls::new(self.election_timeout_ms),
            inbox: Vec::new(),
            execution: Vec::new(),
            has_room: true,
            role: None,
        };
        self.members_changed(&mut state);
        let mut stopping: Option<Instant> = None;
        loop {
            let due = self.due().min(stopping.unwrap_or_else(in_an_hour));
            let mut event = Vec::new();
            tokio::select! {
                _ = self.events.recv_many(&mut event, TURN_EVENTS_MAX) => {}
                output = self.outputs.recv() => match output {
                    Some(output) => self.output(&mut state, output),
                    None => break,
                },
                Some(input) = self.inputs.recv() => state.inbox.push(input),
                () = tokio::time::sleep_until(due) => {}
                _ = &mut self.stop, if stopping.is_none() => {
                    stopping = Some(Instant::now() + TRANSFER_TIMEOUT);
                    state.inbox.push(ConsensusInput::TransferLeadership);
                }
            }
            self.take_all(&mut state, event);
            self.turn(&mut state);
            // Without waiting events, the writers of the streams run next anyway.
            if !(self.events.is_empty() && self.outputs.is_empty() && self.inputs.is_empty()) {
                tokio::task::yield_now().await;
            }
            if let Some(deadline) = stopping {
                let status = self.consensus.status();
                let leads = status.role == Role::Leader && status.voters.len() > 1;
                if !leads || Instant::now() >= deadline {
                    break;
                }
            }
        }
        self.queue.send(vec![ToExecution::Stop]);
        state.clients.stop(STOPPING);
        self.close_connections(accepting).await;
    }

    /// Returns the time of the next turn, if no event arrives before.
    fn due(&self) -> Instant {
        let wait = self.consensus.poll_timeout().map_or(IDLE, |due| {
            Duration::from_micros(due.0.saturating_sub(clock::now().tick.0)).min(IDLE)
        });
        Instant::now() + wait
    }

    /// Handles the queued inputs, up to a limit for each kind.
    fn take_all(&mut self, state: &mut Loop, mut events: Vec<NetworkEvent>) {
        take(&mut events, || self.events.try_recv().ok());
        for event in events {
            self.event(state, event);
        }
        let mut outputs = Vec::new();
        take(&mut outputs, || self.outputs.try_recv().ok());
        for output in outputs {
            self.output(state, output);
        }
        let mut inputs = Vec::new();
        take(&mut inputs, || self.inputs.try_recv().ok());
        state.inbox.extend(inputs);
        state
            .clients
            .drained(&self.clients_context.drained, &mut state.execution);
    }

    fn event(&mut self, state: &mut Loop, event: NetworkEvent) {
        match event {
            NetworkEvent::ChangeServers {
                connection,
                request,
                turn,
            } => {
                let result = Box::new(self.change_servers(&request));
                let reply = ControlReply::ServersChanged { result };
                state.clients.send_on_controls(Some(connection), &reply);
                drop(turn);
            }
            NetworkEvent::Health(connection, _turn) => {
                let reply = ControlReply::Health(Box::new(self.server_health()));
                state.clients.send_on_controls(Some(connection), &reply);
            }
            NetworkEvent::Reply(connection, reply) => {
                state.clients.send_on_controls(Some(connection), &reply);
            }
            NetworkEvent::Clients(event) => {
                state.clients.handle(
                    event,
                    self.consensus.leader(),
                    || self.server_status(&state.peers),
                    &mut state.execution,
                );
            }
            NetworkEvent::PeerHello(hello) => {
                let PeerHello { from, address, .. } = hello;
                self.consensus.set_feature_level(from, hello.feature_level);
                let members = self.consensus.members();
                let is_unknown = members.get(from).is_none();
                if is_unknown && members.servers.len() == 1 && !members.has_changed() {
                    self.fatal.report(RunError::DataLost { server: from });
                }
                if let Some(address) = address {
                    state.peers.dial(from, &address);
                }
            }
            NetworkEvent::PeerMessages(from, incarnation, messages) => {
                for message in messages {
                    match message {
                        PeerMessage::Consensus(message) => {
                            let input = ConsensusInput::Message(from, incarnation, message);
                            state.inbox.push(input);
                        }
                        PeerMessage::Execution(ExecutionMessage::ToLeader(_))
                            if self.consensus.is_replaced(from, incarnation) => {}
                        PeerMessage::Room { .. } => {}
                        PeerMessage::Execution(message) => {
                            state
                                .execution
                                .push(ExecutionInput::Peer(from, message).into());
                        }
                    }
                }
            }
            NetworkEvent::PeerStreamLost(peer) => {
                state
                    .execution
                    .push(ExecutionInput::PeerStreamLost(peer).into());
            }
            NetworkEvent::Consensus(input) => state.inbox.push(input),
        }
    }

    /// Carries out the results of a turn of execution.
    fn output(&self, state: &mut Loop, output: TurnOutput) {
        for stream in output.streams.values() {
            state.clients.send_on_stream(stream, &mut state.execution);
        }
        for (connection, reply) in &output.controls {
            state.clients.send_on_controls(*connection, reply);
        }
        for (to, message) in output.peers {
            state.peers.send(to, &PeerMessage::Execution(message));
        }
        state.inbox.extend(output.consensus);
    }

    fn turn(&mut self, state: &mut Loop) {
        let now = clock::now().tick;
        let has_room = self.space.has_room();
        if std::mem::replace(&mut state.has_room, has_room) != has_room {
            log_disk_room(has_room);
            state.inbox.push(ConsensusInput::Room(has_room));
        }
        state
            .stalls
            .check(now, self.view.busy_since(), &mut state.inbox);
        let actions = consensus_turn(&mut self.consensus, now, state.inbox.drain(..));
        for action in actions {
            match action {
                Action::Persist { id, records } => {
                    state.stalls.persisting(id, now);
                    self.log.send(LogCommand::Append { id, records });
                }
                Action::ReadLog(read) => self.log.send(LogCommand::Read(read)),
                Action::KeepLogAfter(after) => self.log.send(LogCommand::KeepAfter(after)),
                Action::Send { to, message } => {
                    state.peers.send(to, &PeerMessage::Consensus(message));
                }
                Action::ToExecution(event) => {
                    if let Some(archive) = &self.archive {
                        archive.observe(&event);
                    }
                    state
                        .execution
                        .push(ExecutionInput::Consensus(event).into());
                }
                Action::CheckLeader { leader, term } => {
                    if let Some(connection) = state.peers.connection(leader) {
                        let address = connection.remote_address();
                        self.fatal.spawn(self.check_leader(address, term));
                    }
                }
                Action::SnapshotNeeded { to, term } => {
                    self.snapshots.send(to, term, state.peers.connection(to));
                }
                Action::DiscardSnapshot { meta } => {
                    tracing::info!(index = %meta.index, "discarded a snapshot: the log does not need it");
                    self.snapshots.discard(meta);
                }
                Action::MembersChanged => self.members_changed(state),
                Action::Replaced => self.fatal.ended(RunError::Replaced),
                Action::NotAdmitted { by } => tracing::warn!(
                    %by,
                    "a peer has recorded an earlier data directory of this server: this server does \
                     not vote until it has received all data"
                ),
                Action::AcknowledgedLost {
                    by,
                    acknowledged,
                    left,
                } => tracing::error!(
                    %by,
                    %acknowledged,
                    %left,
                    "a server has lost entries that it had acknowledged, so acknowledged writes \
                     may be lost: stop that server. If the cluster still has a leader, start it \
                     with an empty data directory; if not, start it as it is. Never restore an \
                     old copy of a data directory while the other servers keep their data"
                ),
            }
        }
        self.queue.send(std::mem::take(&mut state.execution));
    }

    /// Changes the servers, or transfers the leadership, as an operator requests it.
    fn change_servers(&mut self, request: &ServersRequest) -> Result<ServerId, MembersRefused> {
        let now = clock::now().tick;
        match request {
            ServersRequest::Change(change) => {
                let members = self.consensus.change_members(now, change)?;
                tracing::info!(?change, "an operator changes the servers");
                Ok(members.last_id)
            }
            ServersRequest::Transfer(to) => {
                let status = self.consensus.status();
                if status.role != Role::Leader {
                    let leader = status.leader;
                    return Err(MembersRefused::NotLeading { leader });
                }
                self.consensus.transfer_leadership(now, *to);
                Ok(self.consensus.members().last_id)
            }
        }
    }

    /// Connects to the present servers, and reports them to the clients once they are committed.
    fn members_changed(&self, state: &mut Loop) {
        let members = self.consensus.members();
        if !members.servers.is_empty() {
            state.peers.follow(members);
        }
        let Some(committed) = self.consensus.committed_members() else {
            return;
        };
        self.peers_context.set_members(committed);
        if let Some(own) = committed.get(self.own.server) {
            if state.role.replace(own.role) != Some(own.role) && committed.has_changed() {
                tracing::info!("the role of this server is now: {}", own.role.name());
            }
            self.servers_file.store(committed);
        }
        let servers = for_clients(committed);
        if let Some(welcome) = self.clients_context.greeting.set_servers(servers) {
            state.clients.send_on_controls(None, &welcome);
        }
    }

    /// Reports to consensus if the process that leads `term` has ended.
    fn check_leader(&self, address: SocketAddr, term: Term) -> impl Future<Output = ()> + use<> {
        let events = self.peers_context.events.clone();
        async move {
            if check::is_refused(address).await {
                tracing::info!(%address, %term, "the leader's process has ended");
                let ended = ConsensusInput::LeaderEnded(term);
                // This fails only while the server stops.
                let _ = events.send(NetworkEvent::Consensus(ended)).await;
            }
        }
    }

    fn server_health(&self) -> ServerHealth {
        let mut health = ServerHealth::default();
        (health.last_term, health.last_zxid) = self.consensus.log_end();
        health.feature_level = self.consensus.members().feature_level();
        health.problems = self.problems.list();
        health.bootstrap = self.bootstrap.to_vec();
        health
    }

    fn server_status(&self, peers: &peers::Peers) -> ServerStatus {
        let consensus = self.consensus.status();
        let execution = self.view.status();
        let now = clock::now().tick;
        ServerStatus {
            cluster: self.own.cluster,
            server: self.own.server,
            role: role_name(&consensus).to_owned(),
            term: consensus.term,
            leader: consensus.leader,
            last_index: consensus.last_index,
            commit_index: consensus.commit_index,
            applied_index: execution.applied_index,
            applied_zxid: execution.applied_zxid,
            state_hash: execution.state_hash,
            sessions: execution.sessions,
            nodes: execution.nodes,
            watches: execution.watches,
            disk_full: !self.space.has_room(),
            voters: consensus.voters,
            peers: consensus
                .peers
                .into_iter()
                .map(|peer| PeerStatus {
                    server: peer.server,
                    match_index: peer.match_index,
                    last_contact_ms: peer.last_contact_ms,
                    applied_index: peer.applied_index,
                    protocol: peers.version(peer.server).map(Version::number),
                })
                .collect(),
            detectors: execution
                .detectors
                .iter()
                .map(|detector| DetectorStatus {
                    group: detector.group.clone(),
                    answered_ms: detector.answered_at.map(|at| now.millis_since(at)),
                    faults: detector.faults,
                    problem: detector.problem.as_deref().unwrap_or_default().to_owned(),
                })
                .collect(),
            plugins: execution.plugins.map(|plugins| plugins.to_vec()),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            members: Some(
                self.consensus
                    .members()
                    .servers
                    .iter()
                    .map(member_status)
                    .collect(),
            ),
            failures_survived: self.consensus.failures_survived(),
            last_backup_ms: self.last_backup.age_ms(),
        }
    }

    async fn close_connections(self, accepting: [tokio::task::JoinHandle<()>; 2]) {
        for task in accepting {
            task.abort();
        }
        // Gives the writers time to send queued messages, but does not wait for clients that do not
        // read.
        let written = Instant::now() + CLOSE_TIMEOUT / 3;
        tokio::time::sleep_until(written).await;
        for endpoint in [&self.client_endpoint, &self.peer_endpoint] {
            endpoint.close(quinn::VarInt::from_u32(0), STOPPING.as_bytes());
        }
        let idle = async {
            self.client_endpoint.wait_idle().await;
            self.peer_endpoint.wait_idle().await;
        };
        // Without the limit, this would wait for an unreachable peer until its connection times
        // out.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, idle).await;
    }
}

/// The state of the loop.
struct Loop {
    peers: peers::Peers,
    clients: clients::Clients,
    stalls: stall::Stalls,
    inbox: Vec<ConsensusInput>,
    /// Inputs that are sent to execution at the end of the turn.
    execution: Vec<ToExecution>,
    /// The last report to consensus on disk space: true if there is room.
    has_room: bool,
    /// The committed role of this server.
    role: Option<MemberRole>,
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
fn for_clients(members: &Members) -> Vec<(ServerId, String)> {
    let serves = |member: &&Member| member.role.is_voter() || member.role == MemberRole::Observer;
    let servers = members.servers.iter().filter(serves);
    servers
        .map(|member| (member.id, member.client_address.clone()))
        .collect()
}

fn member_status(member: &Member) -> MemberStatus {
    MemberStatus {
        server: member.id,
        role: member.role.name().to_owned(),
        peer_address: member.peer_address.clone(),
        client_address: member.client_address.clone(),
        replaces: member.replaces,
    }
}

fn role_name(status: &ConsensusStatus) -> &'static str {
    match status.role {
        _ if !status.may_vote => "recovering",
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::PreCandidate | Role::Candidate => "candidate",
    }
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
