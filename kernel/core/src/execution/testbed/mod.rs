//! The driver of [`Execution`] for tests: servers in one thread, over a log that the test controls.
//!
//! The core's tests, the test kernel, the simulator's scenarios and the fuzzer share it. It has no
//! I/O, and time passes only when the test advances it. Its methods panic if a test misuses them.

mod actions;
mod calls;
mod clients;
mod log;
pub mod members;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use folkmoot_proto::access::Credential;
use folkmoot_proto::bootstrap::{Bootstrap, BootstrapServer};
use folkmoot_proto::client::{ControlReply, ServerFrame};
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::peer::{ExecutionMessage, ReadContext};
use folkmoot_proto::{ClusterId, Digest, Now, ServerId, Term, Tick, WallTime, Zxid};
use folkmoot_replication::consensus::{ConsensusEvent, ProposedBatch};

pub use self::calls::{Failure, upload_chunks};
pub use self::clients::Client;
pub use self::log::Proposals;
use super::{
    ConnectionId, Execution, ExecutionAction, ExecutionConfig, ListenerId, Progress, Recipient,
    StreamId,
};
use crate::plugin::PluginRuntime;
use crate::state::State;

/// A time at which a test can begin.
pub const START: Now = Now {
    tick: Tick(1_000_000_000),
    wall: WallTime(1_700_000_000_000),
};

/// The number of rounds after which servers that still have work count as being in a loop.
const ROUNDS_MAX: u32 = 100_000;

/// The plugin host of a [`Server`].
pub trait Plugins: PluginRuntime {
    /// Returns the argument for [`Execution::handle_examined`].
    ///
    /// # Errors
    ///
    /// The reason why the component cannot be installed.
    fn examine(&mut self, digest: Digest, bytes: &[u8]) -> Result<String, String>;

    fn compile(&mut self, digest: Digest, bytes: &[u8]);
}

pub struct Server<P> {
    pub execution: Execution,
    pub plugins: P,
    /// The number of entries in [`Testbed::log`] that the server has received.
    received: usize,
    /// While set, the server receives no committed entries.
    pub lags: bool,
    /// While set, messages to and from the server are lost.
    pub cut_off: bool,
}

/// Servers, the consensus between them, and everything that they have sent.
pub struct Testbed<P> {
    pub servers: BTreeMap<ServerId, Server<P>>,
    start: Now,
    pub now: Tick,

    pub log: Vec<Entry>,
    /// The number of entries that [`Testbed::trim_log`] has removed.
    trimmed: u64,
    pub leader: Option<ServerId>,
    term: Term,
    pub proposals: Proposals,
    pub proposed: VecDeque<ProposedBatch>,
    /// Read barriers that are not answered, while `hold_barriers` is set.
    pub barriers: VecDeque<(ServerId, ReadContext)>,
    pub hold_barriers: bool,
    /// While set, only confirmations of the leader succeed, as when no follower's disk works.
    pub stall_reads: bool,
    /// While set, components are not examined.
    pub hold_examinations: bool,
    messages: VecDeque<(ServerId, ServerId, ExecutionMessage)>,

    /// The number of streams that [`Testbed::new_stream`] has returned.
    pub streams: u64,
    secrets: u16,
    /// Other streams have the identity `client`.
    pub credentials: BTreeMap<StreamId, Arc<Credential>>,
    pub frames: BTreeMap<StreamId, VecDeque<ServerFrame>>,
    /// While set, a client drops the frames before the reply that it awaits.
    pub skip_to_replies: bool,
    pub controls: Vec<(ServerId, ConnectionId, ControlReply)>,
    pub closed: BTreeSet<StreamId>,
    /// A listener that the test runs itself. Its actions go to `for_listener`, in their order.
    pub listener: Option<ListenerId>,
    pub for_listener: VecDeque<ExecutionAction>,
    /// All other actions, including messages to servers that do not run.
    pub others: Vec<(ServerId, ExecutionAction)>,
}

/// Returns the bootstrap entry of a cluster with this number of servers.
#[must_use]
pub fn bootstrap(servers: u64, limits: Limits) -> Bytes {
    let server = |id| BootstrapServer {
        id: ServerId(id),
        peer_address: String::new(),
        client_address: String::new(),
    };
    let bootstrap = Bootstrap {
        cluster: ClusterId([7; 16]),
        created: WallTime(1),
        servers: (1..=servers).map(server).collect(),
        limits,
        restored: None,
        feature_level: None,
        grants_from: None,
    };
    bootstrap.to_bytes().into()
}

/// Returns the configuration of a server that proposes without waiting for time to pass.
#[must_use]
pub fn config(server: ServerId) -> ExecutionConfig {
    ExecutionConfig {
        batch_linger_ms: 0,
        ..ExecutionConfig::new(server, 1)
    }
}

impl<P: Plugins> Testbed<P> {
    /// Starts some or all of the servers of a bootstrap entry. They have no leader yet.
    pub fn start(
        bootstrap: Bytes,
        start: Now,
        servers: impl IntoIterator<Item = (ExecutionConfig, P)>,
    ) -> Self {
        let server = |(config, plugins): (ExecutionConfig, P)| {
            let state = match State::new(bootstrap.clone()) {
                Ok(state) => state,
                Err(error) => panic!("the bootstrap entry is invalid: {error}"),
            };
            let server = Server {
                execution: Execution::new(config, state, start),
                plugins,
                received: 0,
                lags: false,
                cut_off: false,
            };
            (server.execution.server(), server)
        };
        let mut testbed = Self {
            servers: servers.into_iter().map(server).collect(),
            start,
            now: start.tick,
            log: Vec::new(),
            trimmed: 0,
            leader: None,
            term: Term(1),
            proposals: Proposals::Commit,
            proposed: VecDeque::new(),
            barriers: VecDeque::new(),
            hold_barriers: false,
            stall_reads: false,
            hold_examinations: false,
            messages: VecDeque::new(),
            streams: 0,
            secrets: 0,
            credentials: BTreeMap::new(),
            frames: BTreeMap::new(),
            skip_to_replies: false,
            controls: Vec::new(),
            closed: BTreeSet::new(),
            listener: None,
            for_listener: VecDeque::new(),
            others: Vec::new(),
        };
        testbed.append(EntryKind::Bootstrap, Zxid::ZERO, bootstrap);
        testbed
    }

    pub fn server(&mut self, id: ServerId) -> &mut Server<P> {
        let server = self.servers.get_mut(&id);
        server.unwrap_or_else(|| panic!("server {id} does not run"))
    }

    #[must_use]
    pub fn server_ref(&self, id: ServerId) -> &Server<P> {
        let server = self.servers.get(&id);
        server.unwrap_or_else(|| panic!("server {id} does not run"))
    }

    fn ids(&self) -> Vec<ServerId> {
        self.servers.keys().copied().collect()
    }

    #[must_use]
    pub fn state(&self, id: ServerId) -> &State {
        self.server_ref(id).execution.state()
    }

    #[must_use]
    pub fn now(&self) -> Now {
        Now {
            tick: self.now,
            wall: WallTime(self.start.wall.0 + self.now.millis_since(self.start.tick)),
        }
    }

    /// Advances the clock, and runs no server.
    pub fn advance_clock(&mut self, millis: u64) {
        self.now = self.now.plus_millis(millis);
    }

    /// Lets the wall clock jump to this time. The other clock stays.
    pub fn set_wall_time(&mut self, wall: WallTime) {
        self.start = Now {
            tick: self.now,
            wall,
        };
    }

    /// Lets time pass, in steps that are too short to look like a stall.
    pub fn pass_ms(&mut self, millis: u64) {
        let end = self.now.plus_millis(millis);
        while self.now < end {
            self.now = self.now.plus_millis(20).min(end);
            self.run();
        }
    }

    /// Lets time pass, and runs one step of one server.
    pub fn turn_after(&mut self, millis: u64, id: ServerId) {
        self.advance_clock(millis);
        self.step(id);
    }

    /// Runs all servers until nothing more can happen without time passing.
    pub fn run(&mut self) {
        self.run_with(|_| false);
    }

    /// Does the same as [`Testbed::run`], and calls `respond` after each step of all servers. That
    /// can take their actions and pass in answers, and returns whether it has done so.
    pub fn run_with(&mut self, mut respond: impl FnMut(&mut Self) -> bool) {
        let ids = self.ids();
        for _ in 0..ROUNDS_MAX {
            let mut busy = false;
            for id in &ids {
                busy |= self.deliver_committed(*id);
                busy |= self.step(*id);
            }
            busy |= self.deliver_messages();
            busy |= respond(self);
            if !busy {
                return;
            }
        }
        panic!("the cluster does not become idle");
    }

    fn step(&mut self, id: ServerId) -> bool {
        let (now, server) = (self.now(), self.server(id));
        let progress = server.execution.step(now, &mut server.plugins);
        let actions = Vec::from_iter(std::iter::from_fn(|| server.execution.poll_action()));
        let busy = progress == Progress::More || !actions.is_empty();
        for action in actions {
            self.carry_out(id, action);
        }
        busy
    }

    fn carry_out(&mut self, id: ServerId, action: ExecutionAction) {
        let now = self.now();
        let is_for = |listener| {
            [Recipient::Listener(listener), Recipient::AllListeners].contains(&action.recipient())
        };
        if self.listener.is_some_and(is_for) {
            return self.for_listener.push_back(action);
        }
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
            ExecutionAction::ToAllControls { .. } => {}
            ExecutionAction::ToPeer { to, message } if self.servers.contains_key(&to) => {
                self.messages.push_back((id, to, message));
            }
            ExecutionAction::Propose { batch } => self.propose(id, batch),
            ExecutionAction::ReadBarrier { .. } if self.stall_reads => {}
            ExecutionAction::ReadBarrier { context }
            | ExecutionAction::ConfirmLeadership { context } => {
                self.barriers.push_back((id, context));
                if !self.hold_barriers {
                    self.answer_barriers();
                }
            }
            ExecutionAction::ExamineComponent { .. } if self.hold_examinations => {
                self.others.push((id, action));
            }
            ExecutionAction::ExamineComponent {
                digest,
                ticket,
                bytes,
                ..
            } => {
                let server = self.server(id);
                let result = server.plugins.examine(digest, &bytes);
                server
                    .execution
                    .handle_examined(now, (digest, ticket), result);
            }
            ExecutionAction::CompileComponent { digest, bytes } => {
                let server = self.server(id);
                server.plugins.compile(digest, &bytes);
                server.execution.component_ready(now, digest);
            }
            other => self.others.push((id, other)),
        }
    }

    fn deliver_messages(&mut self) -> bool {
        let messages = std::mem::take(&mut self.messages);
        let any = !messages.is_empty();
        for (from, to, message) in messages {
            if !self.server(from).cut_off && !self.server(to).cut_off {
                self.peer(to, from, message);
            }
        }
        any
    }

    /// Passes a message from another server to a server.
    pub fn peer(&mut self, to: ServerId, from: ServerId, message: ExecutionMessage) {
        let now = self.now();
        self.server(to).execution.handle_peer(now, from, message);
    }

    pub fn consensus(&mut self, id: ServerId, event: ConsensusEvent) {
        let now = self.now();
        self.server(id).execution.handle_consensus(now, event);
    }
}
