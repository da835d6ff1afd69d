//! A cluster of one server, in memory.

mod identities;
mod leadership;
mod policies;
mod surroundings;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use folkmoot_core::execution::testbed::{self, START, Testbed};
use folkmoot_core::execution::{ExecutionAction, StreamId};
use folkmoot_core::plugin::{
    CallResult, ConfigurationCheck, Discard, FaultKind, GuestCall, GuestOutcome, InstanceKey,
    PluginFault, PluginRuntime, TxnView,
};
use folkmoot_core::policy::{PolicyAnswer, PolicyCall, PolicyCallId};
use folkmoot_core::state::State;
use folkmoot_proto::access::Credential;
use folkmoot_proto::client::{ClientFrame, Guard, Operation, Request, ServerFrame};
use folkmoot_proto::effect::MountEvent;
use folkmoot_proto::limits::Limits;
use folkmoot_proto::released::Reply;
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::{Digest, LogTime, RequestId, ServerId, SessionId, SessionSecret, Ticket};

pub use self::leadership::Heartbeat;

const SERVER: ServerId = ServerId(1);
/// The message of the fault that keeps an event in its queue.
const HELD_BACK: &str = "events are held back";
/// The timeout of sessions in milliseconds, unless the caller chooses one.
const SESSION_TIMEOUT_MS: u32 = 60_000;

/// The plugin host of a [`Server`].
pub trait PluginHost: PluginRuntime {
    /// Examines an uploaded component, and returns its description as JSON.
    ///
    /// # Errors
    ///
    /// The reason why the component cannot be installed.
    fn examine(&mut self, digest: Digest, bytes: &[u8]) -> Result<String, String>;

    /// Compiles an installed component.
    fn compile(&mut self, digest: Digest, bytes: &[u8]);

    /// Calls a policy.
    ///
    /// # Errors
    ///
    /// The reason why the policy returned no tables.
    fn ask_policy(&mut self, call: PolicyCall) -> PolicyAnswer;
}

/// A cluster of one server: the kernel's execution, without disks and connections.
///
/// Everything that it does takes no time. Its clock advances only when the caller advances it.
/// Sessions expire only in [`Server::take_turn`], because that takes a quorum round.
pub struct Server {
    testbed: Testbed<Plugins>,
    /// The calls that wait for the caller's answer; `None` if the plugin host answers them.
    questions: Option<VecDeque<(PolicyCallId, PolicyCall)>>,
    completions: BTreeMap<Ticket, Reply>,
    /// Completions that their clients have not acknowledged.
    unacknowledged: BTreeMap<StreamId, Vec<Ticket>>,
    lines: Vec<String>,
    policy_calls: usize,
    /// The sessions of the members that [`Server::set_member`] has added, by group and name.
    members: BTreeMap<(String, String), Client>,
}

/// A client with an open session.
#[derive(Debug)]
pub struct Client {
    /// Its session.
    pub session: SessionId,
    stream: StreamId,
    next: RequestId,
}

/// The plugin host, with control over the delivery of events. It reports no times, so that no mount
/// is throttled on a slow machine.
struct Plugins {
    host: Box<dyn PluginHost>,
    /// Whether every event faults, so that the kernel delivers it again later.
    hold_events: bool,
    /// Whether no component counts as compiled, so that events wait without a fault.
    is_paused: bool,
    /// The number of events to replace by one `resync`.
    lost_events: u64,
    /// The result of the last call.
    last_result: Option<CallResult>,
}

impl Plugins {
    fn deliver(
        &mut self,
        key: InstanceKey,
        config: &[u8],
        event: MountEvent,
        view: TxnView,
    ) -> (TxnView, CallResult) {
        if self.hold_events {
            let (kind, message) = (FaultKind::Trap, HELD_BACK.to_owned());
            return (view, Err(PluginFault { kind, message }));
        }
        let event = match self.lost_events {
            0 => event,
            1 => MountEvent::Resync,
            _ => {
                self.lost_events -= 1;
                return (view, Ok(Ok(GuestOutcome::Done)));
            }
        };
        let call = GuestCall::OnEvent { event };
        let (view, result) = self.host.call(key, config, call, view);
        if result.is_ok() {
            self.lost_events = 0;
        }
        (view, result)
    }
}

impl PluginRuntime for Plugins {
    fn is_ready(&self, digest: Digest) -> bool {
        !self.is_paused && self.host.is_ready(digest)
    }

    fn check_configuration(
        &self,
        digest: Digest,
        description: &str,
        config: &[u8],
    ) -> ConfigurationCheck {
        self.host.check_configuration(digest, description, config)
    }

    fn call(
        &mut self,
        key: InstanceKey,
        config: &[u8],
        call: GuestCall,
        view: TxnView,
    ) -> (TxnView, CallResult) {
        let (view, result) = match call {
            GuestCall::OnEvent { event } => self.deliver(key, config, event, view),
            call => self.host.call(key, config, call, view),
        };
        self.last_result = Some(result.clone());
        (view, result)
    }

    fn discard(&mut self, which: Discard) {
        // After a fault or a rejection, the host must have discarded the instance by itself (rule
        // R14), and the tests would not notice if it had not. Only the kernel knows that it has
        // refused the result of a successful call.
        let succeeded = matches!(self.last_result, Some(Ok(Ok(_))));
        if which == Discard::All || succeeded {
            self.host.discard(which);
        }
    }
}

impl testbed::Plugins for Plugins {
    fn examine(&mut self, digest: Digest, bytes: &[u8]) -> Result<String, String> {
        self.host.examine(digest, bytes)
    }

    fn compile(&mut self, digest: Digest, bytes: &[u8]) {
        self.host.compile(digest, bytes);
    }
}

impl Server {
    /// Starts a server with an empty tree.
    #[must_use]
    pub fn start(host: Box<dyn PluginHost>) -> Self {
        Self::with_limits(host, Limits::default())
    }

    fn with_limits(host: Box<dyn PluginHost>, limits: Limits) -> Self {
        let plugins = Plugins {
            host,
            hold_events: false,
            is_paused: false,
            lost_events: 0,
            last_result: None,
        };
        let servers = [(testbed::config(SERVER), plugins)];
        let mut testbed = Testbed::start(testbed::bootstrap(1, limits), START, servers);
        // Only `take_turn` completes quorum rounds.
        (testbed.hold_barriers, testbed.stall_reads) = (true, true);
        testbed.elect(SERVER);
        testbed.raise_feature_level();
        Self {
            testbed,
            questions: None,
            completions: BTreeMap::new(),
            unacknowledged: BTreeMap::new(),
            lines: Vec::new(),
            policy_calls: 0,
            members: BTreeMap::new(),
        }
    }

    /// Returns the state of the cluster.
    #[must_use]
    pub fn state(&self) -> &State {
        self.testbed.state(SERVER)
    }

    /// Returns the time on the log clock.
    #[must_use]
    pub fn log_time(&self) -> LogTime {
        LogTime(self.testbed.now.millis_since(START.tick))
    }

    /// Returns the lines that plugins have logged, the oldest first.
    #[must_use]
    pub fn lines(&self) -> &[String] {
        &self.lines
    }

    /// Returns the number of calls to policies.
    #[must_use]
    pub fn policy_calls(&self) -> usize {
        self.policy_calls
    }

    /// Returns the result of the last call to a recipe, as the plugin host returned it.
    #[must_use]
    pub fn last_result(&self) -> Option<&CallResult> {
        self.testbed.server_ref(SERVER).plugins.last_result.as_ref()
    }

    /// Advances the clock in one step.
    pub fn advance_millis(&mut self, millis: u64) {
        self.testbed.advance_clock(millis);
        self.run();
    }

    /// Sets whether the handlers of events fail, so that the kernel delivers the events later.
    pub fn hold_events(&mut self, hold: bool) {
        self.plugins().hold_events = hold;
    }

    /// Replaces the next `count` events by one `resync`.
    pub fn lose_events(&mut self, count: u64) {
        self.plugins().lost_events = count;
    }

    /// Discards all instances of recipes.
    pub fn discard_instances(&mut self) {
        self.plugins().discard(Discard::All);
    }

    /// Opens a session.
    pub fn open(&mut self) -> Client {
        self.open_with_timeout(SESSION_TIMEOUT_MS)
    }

    /// Opens a session with a timeout in milliseconds.
    pub fn open_with_timeout(&mut self, timeout_ms: u32) -> Client {
        self.open_with(Credential::client(), timeout_ms)
    }

    fn open_with(&mut self, credential: Arc<Credential>, timeout_ms: u32) -> Client {
        let stream = self.testbed.new_stream();
        self.testbed.credentials.insert(stream, credential);
        let mut secret = [0; 32];
        secret[..8].copy_from_slice(&stream.0.to_be_bytes());
        let open = ClientFrame::Open {
            secret: SessionSecret(secret),
            timeout_ms,
        };
        match self.exchange(stream, open) {
            Some(ServerFrame::Attached { session, .. }) => Client {
                session,
                stream,
                next: RequestId(1),
            },
            other => panic!("expected a session, not {other:?}"),
        }
    }

    /// Executes a request, and returns the reply.
    #[track_caller]
    pub fn request(
        &mut self,
        client: &mut Client,
        guards: Vec<Guard>,
        operation: Operation,
    ) -> Reply {
        if let Some(tickets) = self.unacknowledged.remove(&client.stream) {
            let acknowledge = Operation::AcknowledgeCompletions { tickets };
            let acknowledged = self.send(client, Vec::new(), acknowledge);
            assert_eq!(acknowledged, Ok(Outcome::Acknowledged));
        }
        self.send(client, guards, operation)
    }

    #[track_caller]
    fn send(&mut self, client: &mut Client, guards: Vec<Guard>, operation: Operation) -> Reply {
        let id = client.next;
        client.next = id.next();
        let mut request = Request {
            id,
            acked_up_to: RequestId(id.0 - 1),
            guards,
            operation,
        };
        // A real server does this with each frame.
        request.decode_kernel_call();
        match self.exchange(client.stream, ClientFrame::Request(request)) {
            Some(ServerFrame::Reply {
                id: answered,
                reply,
                ..
            }) if answered == id => reply.map_err(Into::into),
            other => panic!("expected the reply to {id}, not {other:?}"),
        }
    }

    /// Sends a frame that has no reply, such as the loads of partitions.
    pub fn notify(&mut self, client: &Client, frame: ClientFrame) {
        self.exchange(client.stream, frame);
    }

    /// Returns the result of a wait, or `None` if there is none yet, or the session has ended.
    #[must_use]
    pub fn completion(&self, ticket: Ticket) -> Option<&Reply> {
        self.completions.get(&ticket)
    }

    /// Calls an operation of a mount.
    #[track_caller]
    pub fn invoke(
        &mut self,
        client: &mut Client,
        mount: &str,
        operation: &str,
        payload: &[u8],
    ) -> Reply {
        let invoke = Operation::Invoke {
            mount: mount.to_owned(),
            operation: operation.to_owned(),
            payload: payload.to_vec(),
        };
        self.request(client, Vec::new(), invoke)
    }

    /// Uploads and installs a component, and returns the result of its examination.
    #[track_caller]
    pub fn install(&mut self, client: &mut Client, component: &[u8]) -> Reply {
        let digest = Digest::sha256(component);
        for upload in testbed::upload_chunks(component) {
            let uploaded = self.request(client, Vec::new(), upload);
            assert_eq!(uploaded, Ok(Outcome::ChunkStored));
        }
        let name = "a plugin".to_owned();
        match self.request(client, Vec::new(), Operation::Install { digest, name }) {
            Ok(Outcome::Waiting(ticket)) => match self.completion(ticket) {
                Some(result) => result.clone(),
                None => panic!("the component was not examined"),
            },
            other => panic!("expected a wait, not {other:?}"),
        }
    }

    /// Mounts an installed component, or changes the component or configuration of a mount.
    #[track_caller]
    pub fn mount(
        &mut self,
        client: &mut Client,
        path: &str,
        digest: Digest,
        config: &[u8],
    ) -> Reply {
        let mount = Operation::Mount {
            path: path.to_owned(),
            digest,
            config: config.to_vec(),
        };
        self.request(client, Vec::new(), mount)
    }
}

impl Server {
    fn plugins(&mut self) -> &mut Plugins {
        &mut self.testbed.server(SERVER).plugins
    }

    /// Sends a frame, and returns the first frame that the stream gets back.
    fn exchange(&mut self, stream: StreamId, frame: ClientFrame) -> Option<ServerFrame> {
        self.testbed.frame(SERVER, stream, frame);
        self.run();
        self.testbed.frames_of(stream).into_iter().next()
    }

    /// Works until there is nothing left to do at this time.
    fn run(&mut self) {
        self.testbed.run_with(|testbed| {
            let (now, actions) = (testbed.now(), std::mem::take(&mut testbed.others));
            let (server, is_busy) = (testbed.server(SERVER), !actions.is_empty());
            for (_, action) in actions {
                match action {
                    ExecutionAction::AskPolicy { id, call } => {
                        self.policy_calls += 1;
                        if let Some(questions) = &mut self.questions {
                            questions.push_back((id, *call));
                        } else {
                            let answer = server.plugins.host.ask_policy(*call);
                            server.execution.handle_policy(now, id, answer);
                        }
                    }
                    // The recipe did not cause this fault.
                    ExecutionAction::GuestLog { line, .. } if line.ends_with(HELD_BACK) => {}
                    ExecutionAction::GuestLog { line, .. } => self.lines.push(line),
                    ExecutionAction::Stop { reason } => panic!("the server stops: {reason}"),
                    _ => {}
                }
            }
            is_busy
        });
        self.take_completions();
        self.testbed.trim_log();
    }

    fn take_completions(&mut self) {
        self.testbed.frames.retain(|stream, frames| {
            frames.retain(|frame| {
                let ServerFrame::Completion { ticket, reply, .. } = frame else {
                    return true;
                };
                self.completions
                    .insert(*ticket, reply.clone().map_err(Into::into));
                self.unacknowledged
                    .entry(*stream)
                    .or_default()
                    .push(*ticket);
                false
            });
            !frames.is_empty()
        });
    }
}
