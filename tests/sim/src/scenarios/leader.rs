//! The execution of a leader, server 1 of three, and its clients. Its log commits every proposal,
//! or holds it back if the scenario asks for that.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use folkmoot_core::consensus::{ConsensusEvent, ProposeRefused, ProposedBatch, bootstrap_entry};
use folkmoot_core::execution::{
    Bug, ClientEvent, ConnectionId, Execution, ExecutionAction, ExecutionConfig, Progress,
    Recipient, StreamId,
};
use folkmoot_core::policy::{PolicyAnswer, PolicyCall, PolicyCallId};
use folkmoot_core::state::{FEATURE_LEVEL, State};
use folkmoot_proto::access::Credential;
use folkmoot_proto::client::{
    ClientFrame, ControlReply, NodeKind, Operation, Request, ServerFrame, TreeOperation,
};
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::frame::to_bytes;
use folkmoot_proto::limits::Limits;
use folkmoot_proto::peer::{ExecutionMessage, ReadContext};
use folkmoot_proto::reply::{Outcome, Reply};
use folkmoot_proto::{
    ConnEpoch, LogIndex, Now, RequestId, ServerId, SessionId, SessionSecret, Term, Tick, WallTime,
    Zxid,
};

use crate::runtime::{Known, NativeRuntime, examine, installation};
use crate::server::gateway_thread::GATEWAY;
use crate::world::bootstrap_with;

pub(super) const TIMEOUT_MS: u32 = 10_000;

/// A leader that has applied its own first entry.
pub(super) struct Leader {
    pub(super) execution: Execution,
    pub(super) runtime: NativeRuntime,
    /// The credential of the streams that begin from now on.
    pub(super) credential: Arc<Credential>,
    now: Now,
    term: Term,
    /// The last entry of the log, and its zxid.
    last: (LogIndex, Zxid),
    /// Proposals wait in `proposed` instead of being committed immediately.
    pub(super) holds_proposals: bool,
    pub(super) proposed: VecDeque<ProposedBatch>,
    /// Entries that were appended and are not committed yet.
    uncommitted: Vec<Entry>,
    pub(super) committed: Vec<Entry>,
    /// The actions for the gateway of ZooKeeper's clients.
    pub(super) for_gateway: VecDeque<ExecutionAction>,
    /// Read barriers wait instead of being confirmed immediately.
    pub(super) holds_barriers: bool,
    barriers: Vec<ReadContext>,
    frames: BTreeMap<StreamId, VecDeque<ServerFrame>>,
    /// Heartbeats that were acknowledged for a session.
    pub(super) acknowledged: Vec<u64>,
    /// The zxid up to which a client must have processed the maps, according to the last
    /// acknowledgement.
    pub(super) position: Option<Zxid>,
    /// Calls of policies that are not answered yet.
    pub(super) questions: VecDeque<(PolicyCallId, PolicyCall)>,
    /// The bugs that it has survived.
    pub(super) bugs: Vec<Bug>,
    streams: u64,
}

/// A client with one session.
pub(super) struct Client {
    pub(super) stream: StreamId,
    pub(super) secret: SessionSecret,
    pub(super) session: SessionId,
    pub(super) epoch: ConnEpoch,
    next: RequestId,
}

impl Leader {
    pub(super) fn new() -> Result<Self, String> {
        Self::with_limits(Limits::default())
    }

    pub(super) fn with_limits(limits: Limits) -> Result<Self, String> {
        Self::start(limits, false)
    }

    /// Returns a leader that survives panics, as on a real server.
    pub(super) fn containing_panics() -> Result<Self, String> {
        Self::start(Limits::default(), true)
    }

    fn start(limits: Limits, contains_panics: bool) -> Result<Self, String> {
        let now = Now {
            tick: Tick(1_000_000),
            wall: WallTime(1_767_225_600_000),
        };
        let bootstrap = bootstrap_with(3, limits);
        let state = State::new(bootstrap.clone()).map_err(|error| error.to_string())?;
        let config = ExecutionConfig {
            // Time passes only when a test advances it.
            batch_linger_ms: 0,
            contains_panics,
            ..ExecutionConfig::new(ServerId(1), 1)
        };
        let mut leader = Self {
            execution: Execution::new(config, state, now),
            runtime: NativeRuntime::reliable(),
            credential: Credential::client(),
            now,
            term: Term::ZERO,
            last: (LogIndex(1), Zxid::ZERO),
            holds_proposals: false,
            proposed: VecDeque::new(),
            uncommitted: Vec::new(),
            committed: Vec::new(),
            for_gateway: VecDeque::new(),
            holds_barriers: false,
            barriers: Vec::new(),
            frames: BTreeMap::new(),
            acknowledged: Vec::new(),
            position: None,
            questions: VecDeque::new(),
            bugs: Vec::new(),
            streams: 0,
        };
        let entries = vec![bootstrap_entry(bootstrap)];
        leader.consensus(ConsensusEvent::Committed { entries });
        leader.elect()?;
        Ok(leader)
    }

    // Consensus.

    /// Elects this leader, in a later term if it already leads.
    pub(super) fn elect(&mut self) -> Result<(), String> {
        self.begin_term();
        self.commit_first_entry()
    }

    /// Elects this leader, whose first entry is not committed yet.
    pub(super) fn begin_term(&mut self) {
        if self.term != Term::ZERO {
            self.consensus(ConsensusEvent::Deposed { term: self.term });
        }
        self.term = self.term.next();
        self.consensus(ConsensusEvent::LeaderChanged {
            term: self.term,
            leader: Some(ServerId(1)),
        });
        self.consensus(ConsensusEvent::Elected {
            term: self.term,
            first_index: self.last.0.next(),
        });
    }

    pub(super) fn commit_first_entry(&mut self) -> Result<(), String> {
        self.commit_entry(EntryKind::NoOp, self.last.1, Bytes::new());
        self.run()
    }

    /// Commits the entry with which all servers begin to use the features of this version.
    pub(super) fn raise_feature_level(&mut self) -> Result<(), String> {
        let mut listed = self.execution.state().servers().clone();
        listed.feature_level = Some(FEATURE_LEVEL);
        self.commit_entry(EntryKind::Servers, self.last.1, listed.to_bytes().into());
        self.run()
    }

    fn consensus(&mut self, event: ConsensusEvent) {
        if let ConsensusEvent::Committed { entries } = &event {
            self.committed.extend(entries.iter().cloned());
        }
        self.execution.handle_consensus(self.now, event);
    }

    fn commit_entry(&mut self, kind: EntryKind, last_zxid: Zxid, payload: Bytes) {
        self.append_entry(kind, last_zxid, payload);
        let entries = std::mem::take(&mut self.uncommitted);
        self.consensus(ConsensusEvent::Committed { entries });
    }

    fn append_entry(&mut self, kind: EntryKind, last_zxid: Zxid, payload: Bytes) {
        let index = self.last.0.next();
        self.last = (index, last_zxid);
        self.uncommitted.push(Entry {
            index,
            term: self.term,
            last_zxid,
            kind,
            payload,
        });
    }

    /// Appends the oldest proposal that was held back. It is committed with the next entry.
    pub(super) fn append(&mut self) -> Result<(), String> {
        let batch = self.proposed.pop_front().ok_or("nothing is proposed")?;
        self.append_entry(EntryKind::Batch, batch.last_zxid, batch.payload);
        Ok(())
    }

    /// Commits everything that was held back, and later proposals immediately.
    pub(super) fn commit(&mut self) -> Result<(), String> {
        self.holds_proposals = false;
        let entries = std::mem::take(&mut self.uncommitted);
        self.consensus(ConsensusEvent::Committed { entries });
        while let Some(batch) = self.proposed.pop_front() {
            self.take(batch);
        }
        self.run()
    }

    fn take(&mut self, batch: ProposedBatch) {
        let (base, last) = (batch.base_zxid, self.last.1);
        match base == last {
            true => self.commit_entry(EntryKind::Batch, batch.last_zxid, batch.payload),
            false => self.refused(ProposeRefused::Chain { base, last }),
        }
    }

    /// Refuses the oldest proposal that was held back, and returns it.
    pub(super) fn refuse(&mut self) -> Result<ProposedBatch, String> {
        let batch = self.proposed.pop_front().ok_or("nothing is proposed")?;
        self.refused(ProposeRefused::Full);
        Ok(batch)
    }

    fn refused(&mut self, reason: ProposeRefused) {
        self.consensus(ConsensusEvent::ProposeRefused {
            reason,
            term: self.term,
            last_appended: self.last.0,
        });
    }

    /// Confirms the read barriers that were held back, and later ones immediately.
    pub(super) fn answer_barriers(&mut self) -> Result<(), String> {
        self.holds_barriers = false;
        let index = self.last.0;
        for context in std::mem::take(&mut self.barriers) {
            self.consensus(ConsensusEvent::ReadReady { context, index });
        }
        self.run()
    }

    // Time and actions.

    /// Runs until nothing more happens without time passing.
    pub(super) fn run(&mut self) -> Result<(), String> {
        for _ in 0..10_000 {
            let progress = self.execution.step(self.now, &mut self.runtime);
            let mut busy = progress == Progress::More;
            while let Some(action) = self.execution.poll_action() {
                busy = true;
                self.carry_out(action)?;
            }
            if !busy {
                return Ok(());
            }
        }
        Err("the leader does not become idle".to_owned())
    }

    /// Lets time pass, in steps that are too short to look like a stall.
    pub(super) fn pass(&mut self, millis: u64) -> Result<(), String> {
        for _ in 0..millis.div_ceil(10) {
            self.now.tick = self.now.tick.plus_millis(10);
            self.now.wall.0 += 10;
            self.run()?;
        }
        Ok(())
    }

    /// Stops the leader's process for a time.
    pub(super) fn pause(&mut self, millis: u64) {
        self.now.tick = self.now.tick.plus_millis(millis);
        self.now.wall.0 += millis;
    }

    fn carry_out(&mut self, action: ExecutionAction) -> Result<(), String> {
        match action {
            _ if action.recipient() == Recipient::Listener(GATEWAY) => {
                self.for_gateway.push_back(action)
            }
            ExecutionAction::Propose { batch } if self.holds_proposals => {
                self.proposed.push_back(batch);
            }
            ExecutionAction::Propose { batch } => self.take(batch),
            ExecutionAction::ReadBarrier { context }
            | ExecutionAction::ConfirmLeadership { context } => {
                self.barriers.push(context);
                if !self.holds_barriers {
                    self.answer_barriers()?;
                }
            }
            ExecutionAction::ToStream { stream, frame } => {
                self.frames.entry(stream).or_default().push_back(frame);
            }
            ExecutionAction::ToControl {
                reply: ControlReply::HeartbeatAck { sequence, sessions },
                ..
            } if !sessions.is_empty() => {
                self.acknowledged.push(sequence);
                self.position = sessions.iter().find_map(|(_, position)| *position);
            }
            ExecutionAction::ExamineComponent { digest, ticket, .. } => {
                let result = examine(digest);
                self.execution
                    .handle_examined(self.now, (digest, ticket), result);
            }
            ExecutionAction::CompileComponent { digest, .. } => {
                self.runtime.compiled(digest);
                self.execution.component_ready(self.now, digest);
            }
            ExecutionAction::AskPolicy { id, call } => self.questions.push_back((id, *call)),
            ExecutionAction::ReportBug(bug) => self.bugs.push(*bug),
            ExecutionAction::Stop { reason } => return Err(format!("the leader stops: {reason}")),
            _ => {}
        }
        Ok(())
    }

    // Clients and peers.

    pub(super) fn frame(&mut self, stream: StreamId, frame: ClientFrame) {
        let event = ClientEvent::Frame {
            connection: ConnectionId(stream.0),
            credential: self.credential.clone(),
            stream,
            frame,
        };
        self.execution.handle_client(self.now, event);
    }

    pub(super) fn client_event(&mut self, event: ClientEvent) {
        self.execution.handle_client(self.now, event);
    }

    pub(super) fn peer(&mut self, from: u64, message: ExecutionMessage) {
        self.execution
            .handle_peer(self.now, ServerId(from), message);
    }

    /// Requests a session. Its secret is derived from `name`.
    pub(super) fn ask_session(&mut self, name: u32) -> StreamId {
        self.streams += 1;
        let stream = StreamId(self.streams);
        let frame = ClientFrame::Open {
            secret: secret_of(name),
            timeout_ms: TIMEOUT_MS,
        };
        self.frame(stream, frame);
        stream
    }

    pub(super) fn open(&mut self, name: u32) -> Result<Client, String> {
        let stream = self.ask_session(name);
        self.run()?;
        self.attached(stream, secret_of(name))
    }

    /// Requests a client's session on another stream.
    pub(super) fn ask_again(&mut self, client: &Client) -> StreamId {
        self.ask_again_after(client, Zxid::ZERO)
    }

    pub(super) fn ask_again_after(&mut self, client: &Client, last_seen: Zxid) -> StreamId {
        self.streams += 1;
        let stream = StreamId(self.streams);
        let frame = ClientFrame::Resume {
            session: client.session,
            secret: client.secret,
            last_seen,
        };
        self.frame(stream, frame);
        stream
    }

    /// Moves a client's session to another stream.
    pub(super) fn resume(&mut self, client: &Client) -> Result<Client, String> {
        let stream = self.ask_again(client);
        self.run()?;
        let resumed = self.attached(stream, client.secret)?;
        self.frame(stream, ClientFrame::WatchesResumed);
        self.run()?;
        Ok(resumed)
    }

    fn attached(&mut self, stream: StreamId, secret: SessionSecret) -> Result<Client, String> {
        match self.frames(stream).into_iter().next() {
            Some(ServerFrame::Attached {
                session,
                epoch,
                last_id,
                ..
            }) => Ok(Client {
                stream,
                secret,
                session,
                epoch,
                next: last_id.next(),
            }),
            other => Err(format!("expected an attachment, but received {other:?}")),
        }
    }

    pub(super) fn send(&mut self, client: &Client, id: RequestId, operation: Operation) {
        self.frame(client.stream, ClientFrame::Request(request(id, operation)));
    }

    /// Sends the session's next request.
    pub(super) fn ask(&mut self, client: &mut Client, operation: Operation) -> RequestId {
        let id = client.next;
        client.next = id.next();
        self.send(client, id, operation);
        id
    }

    /// Sends the session's next request, and returns its reply.
    pub(super) fn call(
        &mut self,
        client: &mut Client,
        operation: Operation,
    ) -> Result<Reply, String> {
        let id = self.ask(client, operation);
        self.run()?;
        self.reply(client, id)
    }

    /// Sends the session's next request, which must succeed.
    pub(super) fn call_ok(
        &mut self,
        client: &mut Client,
        operation: Operation,
    ) -> Result<(), String> {
        let reply = self.call(client, operation)?;
        reply.map(drop).map_err(|refusal| refusal.to_string())
    }

    /// Returns the reply to a request, and drops the frames before it.
    pub(super) fn reply(&mut self, client: &Client, id: RequestId) -> Result<Reply, String> {
        let frames = self.frames.entry(client.stream).or_default();
        while let Some(frame) = frames.pop_front() {
            match frame {
                ServerFrame::Reply {
                    id: answered,
                    reply,
                    ..
                } if answered == id => return Ok(reply),
                _ => {}
            }
        }
        Err(format!("request {id} has no reply"))
    }

    /// Returns the frames that were sent on a stream since the last call.
    pub(super) fn frames(&mut self, stream: StreamId) -> Vec<ServerFrame> {
        self.frames.remove(&stream).unwrap_or_default().into()
    }

    /// Returns the outcome of a client's wait, if one has ended.
    pub(super) fn completion(&mut self, client: &Client) -> Option<Reply> {
        let completion = |frame| match frame {
            ServerFrame::Completion { reply, .. } => Some(reply),
            _ => None,
        };
        self.frames(client.stream).into_iter().find_map(completion)
    }

    /// Reports that a client has read a frame.
    pub(super) fn drained(&mut self, client: &Client, frame: &ServerFrame) {
        let event = ClientEvent::Drained {
            stream: client.stream,
            bytes: to_bytes(frame).map_or(0, |bytes| bytes.len()),
        };
        self.execution.handle_client(self.now, event);
    }

    /// Answers a policy call.
    pub(super) fn answer(&mut self, id: PolicyCallId, answer: PolicyAnswer) -> Result<(), String> {
        self.execution.handle_policy(self.now, id, answer);
        self.run()
    }

    pub(super) fn heartbeat(&mut self, client: &Client, sequence: u64) {
        let event = ClientEvent::Heartbeat {
            connection: ConnectionId(client.stream.0),
            sequence,
            arrived: self.now.tick,
            rtt_micros: 0,
            sessions: vec![(client.session, client.epoch)],
        };
        self.execution.handle_client(self.now, event);
    }

    /// Installs a recipe, and mounts it at its usual path.
    pub(super) fn mount(&mut self, client: &mut Client, known: Known) -> Result<(), String> {
        self.install(client, known.bytes())?;
        let mount = Operation::Mount {
            path: known.mount().to_owned(),
            digest: known.digest(),
            config: Vec::new(),
        };
        match self.call(client, mount)? {
            Ok(_) => Ok(()),
            refused => Err(format!("{known:?} is not mounted: {refused:?}")),
        }
    }

    pub(super) fn install(&mut self, client: &mut Client, bytes: &[u8]) -> Result<(), String> {
        for step in installation(bytes, "component") {
            let reply = self.call(client, step)?;
            reply.map_err(|refusal| refusal.to_string())?;
        }
        Ok(())
    }

    /// Sends a request that must wait.
    pub(super) fn wait(&mut self, client: &mut Client, call: Operation) -> Result<(), String> {
        match self.call(client, call)? {
            Ok(Outcome::Waiting(_)) => Ok(()),
            other => Err(format!("expected a wait, but received {other:?}")),
        }
    }
}

pub(super) fn secret_of(name: u32) -> SessionSecret {
    let mut secret = [1; 32];
    secret[..4].copy_from_slice(&name.to_le_bytes());
    SessionSecret(secret)
}

pub(super) fn request(id: RequestId, operation: Operation) -> Request {
    Request {
        id,
        acked_up_to: RequestId::ZERO,
        guards: Vec::new(),
        operation,
    }
}

pub(super) fn create(path: &str, ephemeral: bool) -> Operation {
    let kind = match ephemeral {
        true => NodeKind::EPHEMERAL,
        false => NodeKind::PERSISTENT,
    };
    TreeOperation::create(path, "", kind).into()
}

pub(super) fn invoke(known: Known, operation: &str, payload: &str) -> Operation {
    Operation::Invoke {
        mount: known.mount().to_owned(),
        operation: operation.to_owned(),
        payload: payload.as_bytes().to_vec(),
    }
}
