//! A test cluster in one thread: real execution machines, and a fake log that the test controls.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use folkmoot_proto::access::Credential;
use folkmoot_proto::bootstrap::{Bootstrap, BootstrapServer};
use folkmoot_proto::client::{ControlReply, Operation, Request, ServerFrame};
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::peer::{ExecutionMessage, LeaderMessage, ReadContext};
use folkmoot_proto::servers::Servers;
use folkmoot_proto::{
    ClusterId, Digest, LogIndex, Now, RequestId, ServerId, Term, Tick, WallTime, Zxid,
};

use super::clients::Client;
use super::plugins::TestPlugins;
use crate::consensus::{ConsensusEvent, ProposeRefused, ProposedBatch};
use crate::execution::{
    Bug, ConnectionId, Execution, ExecutionAction, ExecutionConfig, Progress, StreamId,
};
use crate::state::{State, View};

/// How the fake consensus treats proposals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proposals {
    /// Each is appended and committed immediately.
    Commit,
    /// They wait until the test commits or refuses them.
    Hold,
}

pub(super) struct Server {
    pub(super) execution: Execution,
    pub(super) plugins: TestPlugins,
    /// Number of log entries that the server has received.
    received: usize,
    /// While set, the server receives no committed entries.
    pub(super) lags: bool,
    /// While set, messages to and from the server are lost.
    pub(super) cut_off: bool,
}

pub(super) struct Cluster {
    servers: BTreeMap<ServerId, Server>,
    pub(super) log: Vec<Entry>,
    pub(super) leader: Option<ServerId>,
    term: Term,
    pub(super) proposals: Proposals,
    pub(super) proposed: VecDeque<ProposedBatch>,
    /// Read barriers that are not answered, while `hold_barriers` is set.
    pub(super) barriers: VecDeque<(ServerId, ReadContext)>,
    pub(super) hold_barriers: bool,
    /// While set, only confirmations of the leader succeed, as when no follower's disk works.
    pub(super) stall_reads: bool,
    /// While set, components are not examined.
    pub(super) hold_examinations: bool,
    messages: VecDeque<(ServerId, ServerId, ExecutionMessage)>,
    pub(super) frames: BTreeMap<StreamId, VecDeque<ServerFrame>>,
    pub(super) controls: Vec<(ServerId, ConnectionId, ControlReply)>,
    pub(super) closed: BTreeSet<StreamId>,
    /// Other streams have the identity `client`.
    pub(super) credentials: BTreeMap<StreamId, Arc<Credential>>,
    pub(super) others: Vec<(ServerId, ExecutionAction)>,
    pub(super) now: Tick,
    pub(super) streams: u64,
    pub(super) secrets: u8,
}

pub(super) fn server(id: u64) -> ServerId {
    ServerId(id)
}

impl Cluster {
    /// Creates a cluster of `servers` servers, led by the first.
    pub(super) fn new(servers: u64) -> Self {
        Self::with_limits(servers, Limits::default())
    }

    pub(super) fn with_limits(servers: u64, limits: Limits) -> Self {
        let bootstrap = Bootstrap {
            cluster: ClusterId([7; 16]),
            created: WallTime(1),
            servers: (1..=servers)
                .map(|id| BootstrapServer {
                    id: ServerId(id),
                    peer_address: String::new(),
                    client_address: String::new(),
                })
                .collect(),
            limits,
            restored: None,
            feature_level: None,
        };
        let bootstrap = Bytes::from(bootstrap.to_bytes());
        let now = Tick(1_000_000_000);
        let start = |id| {
            let state = State::new(bootstrap.clone()).expect("a bootstrap entry");
            let config = ExecutionConfig {
                // Time passes only when a test advances it.
                batch_linger_ms: 0,
                ..ExecutionConfig::new(ServerId(id), 1)
            };
            let server = Server {
                execution: Execution::new(config, state, at(now)),
                plugins: TestPlugins::default(),
                received: 0,
                lags: false,
                cut_off: false,
            };
            (ServerId(id), server)
        };
        let entry = Entry {
            index: LogIndex(1),
            term: Term(1),
            last_zxid: Zxid::ZERO,
            kind: EntryKind::Bootstrap,
            payload: bootstrap.clone(),
        };
        let mut cluster = Self {
            servers: (1..=servers).map(start).collect(),
            log: vec![entry],
            leader: None,
            term: Term(1),
            proposals: Proposals::Commit,
            proposed: VecDeque::new(),
            barriers: VecDeque::new(),
            hold_barriers: false,
            stall_reads: false,
            hold_examinations: false,
            messages: VecDeque::new(),
            frames: BTreeMap::new(),
            controls: Vec::new(),
            closed: BTreeSet::new(),
            credentials: BTreeMap::new(),
            others: Vec::new(),
            now,
            streams: 0,
            secrets: 0,
        };
        cluster.elect(ServerId(1));
        cluster.run();
        cluster
    }

    pub(super) fn server(&mut self, id: ServerId) -> &mut Server {
        self.servers.get_mut(&id).expect("a server")
    }

    /// Describes the frontend of each server, for the message of a failed test.
    pub(super) fn frontends(&self) -> Vec<String> {
        let frontend = |server: &Server| format!("{:?}", server.execution.frontend);
        self.servers.values().map(frontend).collect()
    }

    pub(super) fn state(&self, id: ServerId) -> &State {
        self.servers[&id].execution.state()
    }

    pub(super) fn now(&self) -> Now {
        at(self.now)
    }

    /// Lets time pass, in steps that are too short to look like a stall.
    pub(super) fn pass_ms(&mut self, millis: u64) {
        let end = self.now.plus_millis(millis);
        while self.now < end {
            self.now = self.now.plus_millis(20).min(end);
            self.run();
        }
    }

    /// Lets time pass, and runs one step of one server.
    pub(super) fn turn_after(&mut self, millis: u64, id: ServerId) {
        self.now = self.now.plus_millis(millis);
        self.step(id);
    }

    // The fake consensus.

    /// Ends the leader's term. Afterwards, there is no leader.
    pub(super) fn depose(&mut self) {
        self.proposed.clear();
        for (owner, context) in core::mem::take(&mut self.barriers) {
            self.consensus(owner, ConsensusEvent::ReadLost { context });
        }
        if let Some(leader) = self.leader.take() {
            let term = self.term;
            self.consensus(leader, ConsensusEvent::Deposed { term });
        }
        self.announce_leader();
    }

    /// Begins a new term of `leader`, with a no-op entry.
    pub(super) fn elect(&mut self, leader: ServerId) {
        if self.leader.is_some() {
            self.depose();
        }
        self.term = self.term.next();
        self.leader = Some(leader);
        let first_index = LogIndex(self.log.len() as u64 + 1);
        let term = self.term;
        self.append(EntryKind::NoOp, self.last_zxid(), Bytes::new());
        self.consensus(leader, ConsensusEvent::Elected { term, first_index });
        self.announce_leader();
    }

    /// Elects a leader, and runs the cluster.
    pub(super) fn change_leader(&mut self, leader: ServerId) {
        self.elect(leader);
        self.run();
    }

    /// Ends the lag of a server, and runs the cluster.
    pub(super) fn catch_up(&mut self, id: ServerId) {
        self.server(id).lags = false;
        self.run();
    }

    fn announce_leader(&mut self) {
        let (term, leader) = (self.term, self.leader);
        for id in self.servers.keys().copied().collect::<Vec<_>>() {
            self.consensus(id, ConsensusEvent::LeaderChanged { term, leader });
        }
    }

    pub(super) fn last_zxid(&self) -> Zxid {
        self.log.last().map_or(Zxid::ZERO, |entry| entry.last_zxid)
    }

    fn append(&mut self, kind: EntryKind, last_zxid: Zxid, payload: Bytes) {
        self.log.push(Entry {
            index: LogIndex(self.log.len() as u64 + 1),
            term: self.term,
            last_zxid,
            kind,
            payload,
        });
    }

    /// Commits an entry with other roles for the servers.
    pub(super) fn change_servers(&mut self, servers: &Servers) {
        let payload = servers.to_bytes().into();
        self.append(EntryKind::Servers, self.last_zxid(), payload);
        self.run();
    }

    /// Commits the entry with which all servers begin to use the features of this version.
    pub(super) fn raise_feature_level(&mut self) {
        self.change_servers(&Servers {
            feature_level: Some(crate::state::FEATURE_LEVEL),
            ..self.state(ServerId(1)).servers().clone()
        });
    }

    /// Appends and commits the oldest held batch.
    pub(super) fn commit_one(&mut self) {
        let batch = self.proposed.pop_front().expect("a proposed batch");
        self.take_batch(batch);
        self.run();
    }

    /// Refuses the oldest held batch, and thereby those behind it.
    pub(super) fn refuse_one(&mut self) {
        self.proposed.pop_front().expect("a proposed batch");
        self.refuse(ProposeRefused::Full);
        self.run();
    }

    /// Appends the held batches in order. A batch that follows a refused one is refused as well.
    pub(super) fn take_all(&mut self) {
        while let Some(batch) = self.proposed.pop_front() {
            self.take_batch(batch);
        }
    }

    fn take_batch(&mut self, batch: ProposedBatch) {
        if batch.term != self.term || self.leader.is_none() {
            return;
        }
        if batch.base_zxid != self.last_zxid()
            && !crate::mutation::is_on(crate::mutation::Mutation::AppendUnchained)
        {
            let (base, last) = (batch.base_zxid, self.last_zxid());
            return self.refuse(ProposeRefused::Chain { base, last });
        }
        self.append(EntryKind::Batch, batch.last_zxid, batch.payload);
    }

    /// Tells the leader that a batch is refused.
    pub(super) fn refuse(&mut self, reason: ProposeRefused) {
        let (term, last_appended) = (self.term, LogIndex(self.log.len() as u64));
        if let Some(leader) = self.leader {
            let event = ConsensusEvent::ProposeRefused {
                reason,
                term,
                last_appended,
            };
            self.consensus(leader, event);
        }
    }

    pub(super) fn consensus(&mut self, id: ServerId, event: ConsensusEvent) {
        let now = self.now();
        self.server(id).execution.handle_consensus(now, event);
    }

    /// Runs all servers until nothing more can happen without time passing.
    pub(super) fn run(&mut self) {
        for _ in 0..100_000 {
            let mut busy = false;
            for id in self.servers.keys().copied().collect::<Vec<_>>() {
                busy |= self.deliver_committed(id);
                busy |= self.step(id);
            }
            busy |= self.deliver();
            if !busy {
                return;
            }
        }
        panic!("the cluster does not become idle");
    }

    fn deliver_committed(&mut self, id: ServerId) -> bool {
        let server = &self.servers[&id];
        if server.lags || server.received == self.log.len() {
            return false;
        }
        let entries = self.log[server.received..].to_vec();
        self.server(id).received += entries.len();
        self.consensus(id, ConsensusEvent::Committed { entries });
        true
    }

    fn step(&mut self, id: ServerId) -> bool {
        let now = self.now();
        let Server {
            execution, plugins, ..
        } = self.server(id);
        let mut busy = execution.step(now, plugins) == Progress::More;
        let mut actions = Vec::new();
        while let Some(action) = execution.poll_action() {
            actions.push(action);
        }
        for action in actions {
            busy = true;
            self.carry_out(id, action);
        }
        busy
    }

    fn carry_out(&mut self, id: ServerId, action: ExecutionAction) {
        match action {
            ExecutionAction::ToStream { stream, frame } => {
                self.frames.entry(stream).or_default().push_back(frame);
            }
            ExecutionAction::CloseStream { stream } => {
                self.closed.insert(stream);
            }
            ExecutionAction::ToControl { connection, reply } => {
                self.controls.push((id, connection, reply));
            }
            ExecutionAction::ToPeer { to, message } => self.messages.push_back((id, to, message)),
            ExecutionAction::Propose { batch } if self.leader == Some(id) => {
                self.proposed.push_back(batch);
                if self.proposals == Proposals::Commit {
                    self.take_all();
                }
            }
            ExecutionAction::Propose { batch } => {
                let term = batch.term;
                let event = ConsensusEvent::ProposeRefused {
                    reason: ProposeRefused::NotLeading { term },
                    term,
                    last_appended: LogIndex(self.log.len() as u64),
                };
                self.consensus(id, event);
            }
            ExecutionAction::ReadBarrier { .. } if self.stall_reads => {}
            ExecutionAction::ReadBarrier { context }
            | ExecutionAction::ConfirmLeadership { context } => {
                self.barriers.push_back((id, context));
                if !self.hold_barriers {
                    self.answer_barriers();
                }
            }
            ExecutionAction::ExamineComponent { .. } if self.hold_examinations => {}
            ExecutionAction::ExamineComponent {
                digest,
                ticket,
                bytes,
            } => {
                let name = String::from_utf8_lossy(&bytes);
                let version = name.rsplit('-').next().and_then(|last| last.parse().ok());
                let version: u64 = version.unwrap_or(1);
                let result = if bytes.starts_with(b"bad") || Digest::of(&bytes) != digest {
                    Err("it is bad".to_owned())
                } else if name.starts_with("rebalancer-by-load") {
                    let needs = "[\"members.key\",\"partitions.load\"]";
                    Ok(format!("{{\"world\":\"rebalancer\",\"needs\":{needs}}}"))
                } else if name.starts_with("rebalancer") {
                    Ok("{\"world\":\"rebalancer\"}".to_owned())
                } else if name.starts_with("failure-detector") {
                    Ok("{\"world\":\"failure-detector\"}".to_owned())
                } else if name.starts_with("with-callers") {
                    Ok("{\"needs_feature_level\":2}".to_owned())
                } else if name.contains("-back-") {
                    let before = version - 1;
                    let back = format!("\"migrates_back_to\":{before}");
                    Ok(format!("{{\"state_version\":{version},{back}}}"))
                } else {
                    Ok(format!("{{\"state_version\":{version}}}"))
                };
                let now = self.now();
                self.server(id)
                    .execution
                    .handle_examined(now, (digest, ticket), result);
            }
            ExecutionAction::CompileComponent { digest, bytes } => {
                let now = self.now();
                let server = self.server(id);
                server.plugins.compile(digest, &bytes);
                server.execution.component_ready(now, digest);
            }
            ExecutionAction::ToAllControls { .. } => {}
            other => self.others.push((id, other)),
        }
    }

    /// Takes the bugs that the servers have reported.
    pub(super) fn take_bugs(&mut self) -> Vec<(ServerId, Bug)> {
        let bug = |(id, action): &(ServerId, ExecutionAction)| match action {
            ExecutionAction::ReportBug(bug) => Some((*id, (**bug).clone())),
            _ => None,
        };
        let bugs = self.others.iter().filter_map(bug).collect();
        self.others.retain(|other| bug(other).is_none());
        bugs
    }

    /// Answers the waiting read barriers, which hold at the end of the log.
    pub(super) fn answer_barriers(&mut self) {
        let index = LogIndex(self.log.len() as u64);
        for (id, context) in core::mem::take(&mut self.barriers) {
            let is_cut_off = self.servers[&id].cut_off;
            let event = if self.leader.is_some() && !is_cut_off {
                ConsensusEvent::ReadReady { context, index }
            } else {
                ConsensusEvent::ReadLost { context }
            };
            self.consensus(id, event);
        }
    }

    fn deliver(&mut self) -> bool {
        let messages = core::mem::take(&mut self.messages);
        let any = !messages.is_empty();
        for (from, to, message) in messages {
            if !self.servers[&from].cut_off && !self.servers[&to].cut_off {
                let now = self.now();
                self.server(to).execution.handle_peer(now, from, message);
            }
        }
        any
    }

    /// Replaces a server's state by a snapshot of the same position.
    pub(super) fn replace_machine(&mut self, id: ServerId) {
        let (meta, records) = {
            let state = self.server(id).execution.state_mut();
            let view = state
                .open_view(crate::state::Span::Everything)
                .expect("a view");
            let read = state.read_view(view, usize::MAX);
            state.close_view(view);
            (state.meta(), read.records)
        };
        let state = State::from_records(&meta, records).expect("a state");
        let now = self.now();
        let execution = &mut self.server(id).execution;
        execution.handle_consensus(now, ConsensusEvent::SnapshotInstalled { meta });
        execution.replace_state(now, state);
    }

    /// Delivers a client's request to server 1, as if server 2 had sent it.
    pub(super) fn forward(&mut self, client: &Client, id: u64, operation: Operation) {
        let request = Request {
            id: RequestId(id),
            acked_up_to: RequestId::ZERO,
            guards: Vec::new(),
            operation,
        };
        let message = LeaderMessage::Requests {
            session: client.session,
            epoch: client.epoch,
            requests: vec![request],
        };
        let now = self.now();
        let execution = &mut self.server(ServerId(1)).execution;
        execution.handle_peer(now, ServerId(2), ExecutionMessage::ToLeader(message));
    }

    /// Breaks the ordered stream between two servers, and notifies both.
    pub(super) fn lose_stream(&mut self, one: ServerId, other: ServerId) {
        let now = self.now();
        self.server(one).execution.peer_stream_lost(now, other);
        self.server(other).execution.peer_stream_lost(now, one);
        self.run();
    }
}

fn at(tick: Tick) -> Now {
    Now {
        tick,
        wall: WallTime(1_700_000_000_000 + tick.0 / 1000),
    }
}

/// Asserts that all servers have the same position and counters.
pub(super) fn assert_same_state(cluster: &Cluster) {
    let first = cluster.state(ServerId(1));
    for (id, server) in &cluster.servers {
        let state = server.execution.state();
        assert_eq!(state.position(), first.position(), "server {id}");
        let counters = state.counters();
        assert_eq!(counters, first.counters(), "server {id}");
        assert_eq!(state.miscounts(), [], "server {id}");
    }
}
