//! A leader, server 1 of three, and its clients. Its log commits every proposal, or holds it back if
//! the scenario asks for that. Its methods are short forms of the testbed's, which return failures as text.

use std::collections::VecDeque;
use std::sync::Arc;

pub(super) use folkmoot_core::execution::testbed::Client;
use folkmoot_core::execution::testbed::{self, Failure, Plugins, Proposals, Testbed};
use folkmoot_core::execution::{
    Bug, ClientEvent, Execution, ExecutionAction, ExecutionConfig, RESERVE_PROGRAM, StreamId,
};
use folkmoot_core::policy::{PolicyAnswer, PolicyCall, PolicyCallId};
use folkmoot_core::state::State;
use folkmoot_proto::access::Credential;
use folkmoot_proto::client::{
    ClientFrame, ControlReply, NodeKind, Operation, Request, ServerFrame, TreeOperation,
};
use folkmoot_proto::frame::to_bytes;
use folkmoot_proto::limits::Limits;
use folkmoot_proto::peer::ExecutionMessage;
use folkmoot_proto::reply::Reply;
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::{Digest, Now, RequestId, ServerId, SessionSecret, Tick, WallTime, Zxid};
use folkmoot_replication::consensus::{ProposeRefused, ProposedBatch};

use crate::runtime::{Known, NativeRuntime, examine};
use crate::server::gateway_thread::GATEWAY;
use crate::world::bootstrap_with;

pub(super) const SERVER: ServerId = ServerId(1);
pub(super) const TIMEOUT_MS: u32 = 10_000;

/// A leader that has applied its own first entry.
pub(super) struct Leader {
    /// Its listener is the gateway of ZooKeeper's clients.
    pub(super) testbed: Testbed<NativeRuntime>,
    /// The credential of the streams that begin from now on.
    pub(super) credential: Arc<Credential>,
    /// Heartbeats that were acknowledged for a session.
    pub(super) acknowledged: Vec<u64>,
    /// The zxid up to which a client must have processed the maps, according to the last
    /// acknowledgement.
    pub(super) position: Option<Zxid>,
    /// Calls of policies that are not answered yet.
    pub(super) questions: VecDeque<(PolicyCallId, PolicyCall)>,
    /// The bugs that it has survived.
    pub(super) bugs: Vec<Bug>,
}

impl Plugins for NativeRuntime {
    fn examine(&mut self, digest: Digest, _: &[u8]) -> Result<String, String> {
        examine(digest)
    }

    fn compile(&mut self, digest: Digest, _: &[u8]) {
        self.compiled(digest);
    }
}

impl Leader {
    pub(super) fn new() -> Result<Self, String> {
        Self::with_limits(Limits::default())
    }

    pub(super) fn with_limits(limits: Limits) -> Result<Self, String> {
        Self::start(bootstrap_with(3, limits), false)
    }

    /// Returns a leader that survives panics, as on a real server.
    pub(super) fn containing_panics() -> Result<Self, String> {
        Self::start(bootstrap_with(3, Limits::default()), true)
    }

    pub(super) fn start(bootstrap: bytes::Bytes, contains_panics: bool) -> Result<Self, String> {
        let now = Now {
            tick: Tick(1_000_000),
            wall: WallTime(1_767_225_600_000),
        };
        let config = ExecutionConfig {
            contains_panics,
            ..testbed::config(SERVER)
        };
        let servers = [(config, NativeRuntime::reliable())];
        let mut leader = Self {
            testbed: Testbed::start(bootstrap, now, servers),
            credential: Credential::client(),
            acknowledged: Vec::new(),
            position: None,
            questions: VecDeque::new(),
            bugs: Vec::new(),
        };
        leader.elect()?;
        leader.testbed.listener = Some(GATEWAY);
        leader.testbed.skip_to_replies = true;
        Ok(leader)
    }

    pub(super) fn state(&self) -> &State {
        self.testbed.state(SERVER)
    }

    pub(super) fn execution(&mut self) -> &mut Execution {
        &mut self.testbed.server(SERVER).execution
    }

    pub(super) fn runtime(&mut self) -> &mut NativeRuntime {
        &mut self.testbed.server(SERVER).plugins
    }

    // Consensus. Entries count as not committed while the server lags.

    /// Elects this leader, in a later term if it already leads.
    pub(super) fn elect(&mut self) -> Result<(), String> {
        self.begin_term();
        self.commit_first_entry()
    }

    /// Elects this leader, whose first entry is not committed yet.
    pub(super) fn begin_term(&mut self) {
        self.testbed.server(SERVER).lags = true;
        self.testbed.elect(SERVER);
    }

    pub(super) fn commit_first_entry(&mut self) -> Result<(), String> {
        self.testbed.server(SERVER).lags = false;
        self.run()
    }

    /// Commits the entry with which all servers begin to use the features of this version.
    pub(super) fn raise_feature_level(&mut self) -> Result<(), String> {
        self.testbed.raise_feature_level();
        self.take_actions()
    }

    /// Lets proposals wait until [`Leader::commit`].
    pub(super) fn hold_proposals(&mut self) {
        self.testbed.proposals = Proposals::Hold;
    }

    fn oldest_proposal(&mut self) -> Result<ProposedBatch, &'static str> {
        self.testbed
            .proposed
            .pop_front()
            .ok_or("nothing is proposed")
    }

    /// Appends the oldest proposal that was held back. It is committed with the next entry.
    pub(super) fn append(&mut self) -> Result<(), String> {
        let batch = self.oldest_proposal()?;
        self.testbed.server(SERVER).lags = true;
        self.testbed.take_batch(batch);
        Ok(())
    }

    /// Commits everything that was held back, and later proposals immediately.
    pub(super) fn commit(&mut self) -> Result<(), String> {
        self.testbed.proposals = Proposals::Commit;
        self.testbed.server(SERVER).lags = false;
        self.testbed.take_all();
        self.run()
    }

    /// Refuses the oldest proposal that was held back.
    pub(super) fn refuse(&mut self) -> Result<(), String> {
        self.oldest_proposal()?;
        self.testbed.refuse(ProposeRefused::Full);
        Ok(())
    }

    /// Lets read barriers wait until [`Leader::answer_barriers`].
    pub(super) fn hold_barriers(&mut self) {
        self.testbed.hold_barriers = true;
    }

    /// Confirms the read barriers that were held back, and later ones immediately.
    pub(super) fn answer_barriers(&mut self) -> Result<(), String> {
        self.testbed.hold_barriers = false;
        self.testbed.answer_barriers();
        self.run()
    }

    // Time and actions.

    /// Runs until nothing more happens without time passing.
    pub(super) fn run(&mut self) -> Result<(), String> {
        self.testbed.run();
        self.take_actions()
    }

    /// Lets time pass, in steps that are too short to look like a stall.
    pub(super) fn pass(&mut self, millis: u64) -> Result<(), String> {
        for _ in 0..millis.div_ceil(10) {
            self.testbed.advance_clock(10);
            self.run()?;
        }
        Ok(())
    }

    /// Stops the leader's process for a time.
    pub(super) fn pause(&mut self, millis: u64) {
        self.testbed.advance_clock(millis);
    }

    fn take_actions(&mut self) -> Result<(), String> {
        for (_, _, reply) in self.testbed.controls.drain(..) {
            if let ControlReply::HeartbeatAck { sequence, sessions } = reply
                && !sessions.is_empty()
            {
                self.acknowledged.push(sequence);
                self.position = sessions.iter().find_map(|(_, position)| *position);
            }
        }
        let stop = self
            .testbed
            .others
            .iter()
            .find_map(|(_, action)| match action {
                ExecutionAction::Stop { reason } => Some(format!("the leader stops: {reason}")),
                _ => None,
            });
        let bugs = self.testbed.take_bugs().into_iter();
        self.bugs.extend(bugs.map(|(_, bug)| bug));
        let questions = self.testbed.questions().into_iter();
        self.questions
            .extend(questions.map(|(_, id, call)| (id, call)));
        stop.map_or(Ok(()), Err)
    }

    /// Runs an exchange of the testbed. A stop of the leader comes first, because it explains a failure.
    fn exchange<T>(
        &mut self,
        exchange: impl FnOnce(&mut Testbed<NativeRuntime>) -> Result<T, Failure>,
    ) -> Result<T, String> {
        let result = exchange(&mut self.testbed);
        self.take_actions()?;
        result.map_err(|failure| failure.to_string())
    }

    // Clients and peers.

    pub(super) fn frame(&mut self, stream: StreamId, frame: ClientFrame) {
        self.testbed
            .credentials
            .insert(stream, self.credential.clone());
        self.testbed.frame(SERVER, stream, frame);
    }

    pub(super) fn client_event(&mut self, event: ClientEvent) {
        self.testbed.client_event(SERVER, event);
    }

    pub(super) fn peer(&mut self, from: u64, message: ExecutionMessage) {
        self.testbed.peer(SERVER, ServerId(from), message);
    }

    /// Requests a session. Its secret is derived from `name`.
    pub(super) fn ask_session(&mut self, name: u32) -> StreamId {
        self.testbed.connect_with(self.credential.clone());
        self.testbed
            .ask_session(SERVER, secret_of(name), TIMEOUT_MS)
    }

    pub(super) fn open(&mut self, name: u32) -> Result<Client, String> {
        let stream = self.ask_session(name);
        self.run()?;
        self.attached(stream, secret_of(name))
    }

    pub(super) fn open_with_timeout(
        &mut self,
        name: u32,
        timeout_ms: u32,
    ) -> Result<Client, String> {
        self.testbed.connect_with(self.credential.clone());
        let stream = self
            .testbed
            .ask_session(SERVER, secret_of(name), timeout_ms);
        self.run()?;
        self.attached(stream, secret_of(name))
    }

    /// Opens a session from the reserve of the client's team.
    pub(super) fn open_from_reserve(&mut self, name: u32) -> Result<Client, String> {
        let program = Some(RESERVE_PROGRAM.to_owned());
        let open = ClientFrame::OpenFor {
            secret: secret_of(name),
            timeout_ms: TIMEOUT_MS,
            process: Box::new(ClientProcess::new(None, 1, program)),
        };
        let stream = self.testbed.new_stream();
        self.frame(stream, open);
        self.run()?;
        self.attached(stream, secret_of(name))
    }

    /// Requests a client's session on another stream.
    pub(super) fn ask_again(&mut self, client: &Client) -> StreamId {
        self.ask_again_after(client, Zxid::ZERO)
    }

    pub(super) fn ask_again_after(&mut self, client: &Client, last_seen: Zxid) -> StreamId {
        self.testbed.connect_with(self.credential.clone());
        self.testbed.ask_resume_after(client, SERVER, last_seen)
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

    /// Returns the client of a stream, and drops the frames after the attachment.
    fn attached(&mut self, stream: StreamId, secret: SessionSecret) -> Result<Client, String> {
        let client = self.exchange(|testbed| testbed.take_attached(SERVER, stream, secret));
        self.frames(stream);
        client
    }

    pub(super) fn send(&mut self, client: &Client, id: RequestId, operation: Operation) {
        self.testbed.send_as(client, id, operation);
    }

    /// Sends the session's next request.
    pub(super) fn ask(&mut self, client: &mut Client, operation: Operation) -> RequestId {
        self.testbed.send(client, operation)
    }

    /// Sends the session's next request, and returns its reply.
    pub(super) fn call(
        &mut self,
        client: &mut Client,
        operation: Operation,
    ) -> Result<Reply, String> {
        self.exchange(|testbed| testbed.try_call(client, Vec::new(), operation))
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
        self.exchange(|testbed| testbed.take_reply(client, id))
    }

    /// Returns the frames that were sent on a stream since the last call.
    pub(super) fn frames(&mut self, stream: StreamId) -> Vec<ServerFrame> {
        self.testbed.frames_of(stream)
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
        self.client_event(event);
    }

    /// Answers a policy call.
    pub(super) fn answer(&mut self, id: PolicyCallId, answer: PolicyAnswer) -> Result<(), String> {
        self.testbed.answer(SERVER, id, answer);
        self.run()
    }

    pub(super) fn heartbeat(&mut self, client: &Client, sequence: u64) {
        self.testbed
            .send_heartbeat(client, sequence, self.testbed.now, 0);
    }

    /// Installs a recipe, and mounts it at its usual path.
    pub(super) fn mount(&mut self, client: &mut Client, known: Known) -> Result<(), String> {
        self.install(client, known.bytes())?;
        self.exchange(|testbed| testbed.try_mount(client, known.mount(), known.digest()))
    }

    pub(super) fn install(&mut self, client: &mut Client, bytes: &[u8]) -> Result<(), String> {
        let digest = self.exchange(|testbed| testbed.try_upload(client, bytes))?;
        let name = "component".to_owned();
        self.call_ok(client, Operation::Install { digest, name })
    }

    /// Sends a request that must wait.
    pub(super) fn wait(&mut self, client: &mut Client, call: Operation) -> Result<(), String> {
        self.exchange(|testbed| testbed.try_wait(client, call))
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
