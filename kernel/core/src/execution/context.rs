//! The state that the parts of execution share, and their way to everything outside.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use folkmoot_proto::client::{ReadOutcome, ReadRefusal, ServerFrame};
use folkmoot_proto::ended::EndedSession;
use folkmoot_proto::peer::{ExecutionMessage, FrontendMessage, LeaderMessage, ReadContext};
use folkmoot_proto::reply::{Refusal, Reply};
use folkmoot_proto::zookeeper::{AclEntry, Found};
use folkmoot_proto::{Digest, LogIndex, Now, ReadId, RequestId, ServerId, SessionId, Tick, Ticket};

use super::memory_limit::MemoryLimit;
use super::quotas::Quotas;
use super::{Bug, ExecutionAction, ExecutionConfig, StreamId, results};
use crate::fairness::Pool;
use crate::inspection::PluginLogs;
use crate::mutation::{self, Mutation};
use crate::plugin::{Discard, PluginRuntime};
use crate::policy::client::Questions;
use crate::state::{AppliedTxn, Lender, Loan, Notice, Speculative, State, View};
use crate::transaction::TransactionBuilder;
use crate::transaction::policies::waiting_team;

/// The bytes of a panic's message that are reported. It can contain a whole transaction.
const PANIC_BYTES_MAX: usize = 1024;

/// The server that the leader and the frontend belong to. Each call passes it to them; they do not
/// know each other, and exchange messages as if they were on different servers.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) config: ExecutionConfig,
    /// The time of the present input. The tick never goes back.
    now: Now,
    /// `None` while a transaction or a guest owns it.
    speculative: Option<Box<Speculative>>,
    lender: Lender,
    pub(super) questions: Questions,
    pub(super) plugin_logs: PluginLogs,
    /// Components that are being compiled.
    not_ready: BTreeSet<Digest>,
    /// The examinations that this server has begun, in any term, while their requests wait. Each can
    /// leave machine code behind.
    examined: BTreeSet<(Digest, Ticket)>,
    /// Warm instances to drop in the next step.
    discards: Vec<Discard>,
    /// The last id of a read barrier. Ids are never reused (rule R20).
    barriers: u64,
    /// See [`super::Execution::observe_log_write`].
    pub(super) log_write_ms: u64,
    /// See [`super::Execution::observe_pool`].
    pub(super) observed_pools: BTreeMap<&'static str, (Pool, u64)>,
    pub(super) memory: MemoryLimit,
    pub(super) quotas: Quotas,
    /// The bytes of values in the replies to reads among the waiting actions.
    pub(super) read_bytes: usize,
    /// The part of them that each team has read.
    pub(super) read_by_teams: Pool,
    /// Further work for reads in this turn, as the bytes that could be copied in its time.
    pub(super) search_bytes: usize,
    /// Set once the state is known to be wrong. Execution then does nothing more.
    stopped: bool,
    /// Messages of this server to itself.
    own_messages: VecDeque<ExecutionMessage>,
    /// Refusals that were not logged, for the mutation `RefusalsUnlogged`.
    pub(super) unlogged: Vec<(SessionId, RequestId, Reply)>,
    actions: VecDeque<ExecutionAction>,
}

impl Context {
    pub(super) fn new(config: ExecutionConfig, state: State, now: Now) -> Self {
        let components = state.components().into_iter();
        let components: Vec<Digest> = components.map(|(digest, _)| digest).collect();
        let mut cx = Self {
            config,
            now,
            speculative: Some(Box::new(Speculative::new(state))),
            lender: Lender::default(),
            questions: Questions::default(),
            plugin_logs: PluginLogs::default(),
            not_ready: BTreeSet::new(),
            examined: BTreeSet::new(),
            discards: Vec::new(),
            barriers: 0,
            log_write_ms: 0,
            observed_pools: BTreeMap::new(),
            memory: MemoryLimit::default(),
            quotas: Quotas::default(),
            read_bytes: 0,
            search_bytes: 0,
            read_by_teams: Pool::default(),
            stopped: false,
            own_messages: VecDeque::new(),
            unlogged: Vec::new(),
            actions: VecDeque::new(),
        };
        for digest in components {
            cx.compile(digest);
        }
        cx
    }

    /// Continues after the ids of `former`, so that none is reused in a run. Warm instances
    /// remember the state of `former`, and are dropped.
    pub(super) fn continue_after(&mut self, former: &Self) {
        self.discards.push(Discard::All);
        self.barriers = former.barriers;
        self.memory = former.memory;
        self.questions.continue_after(&former.questions);
        self.examined.clone_from(&former.examined);
        for (digest, _) in former.state().components() {
            self.release(digest);
        }
        self.release_examined();
    }

    pub(super) fn advance_clock(&mut self, now: Now) {
        self.now = Now {
            tick: self.now.tick.max(now.tick),
            ..now
        };
    }

    /// Returns the time of the present input.
    pub(super) fn now(&self) -> Now {
        self.now
    }

    /// Returns the monotonic time of the present input.
    pub(super) fn tick(&self) -> Tick {
        self.now.tick
    }

    pub(super) fn server(&self) -> ServerId {
        self.config.server
    }

    /// Returns the applied state.
    pub(super) fn state(&self) -> &State {
        self.overlay().base()
    }

    pub(super) fn state_mut(&mut self) -> &mut State {
        self.overlay_mut().base_mut()
    }

    /// Returns the last applied entry.
    pub(super) fn applied(&self) -> LogIndex {
        self.state().position().index
    }

    /// Returns the applied state with everything that the leader has executed since.
    pub(super) fn overlay(&self) -> &Speculative {
        let Some(speculative) = &self.speculative else {
            panic!("a transaction owns the state");
        };
        speculative
    }

    pub(super) fn overlay_mut(&mut self) -> &mut Speculative {
        let Some(speculative) = &mut self.speculative else {
            panic!("a transaction owns the state");
        };
        speculative
    }

    /// Takes the state for a transaction, which returns it.
    pub(super) fn take_overlay(&mut self) -> Loan {
        let Some(speculative) = self.speculative.take() else {
            panic!("a transaction owns the state");
        };
        self.lender.lend(speculative)
    }

    pub(super) fn return_overlay(&mut self, speculative: Box<Speculative>) {
        self.speculative = Some(speculative);
    }

    /// Runs `body`, which must not change the applied state, and returns the message of its panic
    /// (rule R63). The caller then undoes what `body` has left unfinished.
    pub(super) fn catch<R>(&mut self, body: impl FnOnce(&mut Self) -> R) -> Result<R, String> {
        if !self.config.contains_panics {
            return Ok(body(self));
        }
        catch_unwind(AssertUnwindSafe(|| body(self))).map_err(|panic| {
            self.speculative = self.speculative.take().or_else(|| self.lender.reclaim());
            if self.speculative.is_none() {
                resume_unwind(panic);
            }
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
            let text = text.unwrap_or("a panic");
            let (text, _) = text.split_at(text.floor_char_boundary(PANIC_BYTES_MAX));
            text.to_owned()
        })
    }

    /// Answers a read. If that panics, the client could otherwise stop one server after the other.
    pub(super) fn contain_read<T>(
        &mut self,
        body: impl FnOnce(&mut Self) -> Result<T, ReadRefusal>,
    ) -> Result<T, ReadRefusal> {
        self.catch(body).unwrap_or_else(|message| {
            self.report(Bug::PanicInRead { message });
            Err(ReadRefusal::InternalError)
        })
    }

    pub(super) fn report(&mut self, bug: Bug) {
        self.act(ExecutionAction::ReportBug(Box::new(bug)));
    }

    /// Discards the overlay, and the warm instances, which may remember it (rule R14).
    pub(super) fn drop_overlay(&mut self) {
        self.overlay_mut().reset();
        self.drop_instances();
    }

    /// Discards all warm instances in the next step.
    pub(super) fn drop_instances(&mut self) {
        if !mutation::is_on(Mutation::KeepInstances) {
            self.discards.push(Discard::All);
        }
    }

    /// Checks that the result of a request fits into the state and its quotas (rules R51, R55).
    pub(super) fn check_fits(
        &mut self,
        builder: &TransactionBuilder,
        session: SessionId,
        reply: &Reply,
    ) -> Result<(), Refusal> {
        if reply.is_ok() {
            self.quotas
                .check(builder, Some(session), builder.restores_plugin)?;
            results::check_write(self.memory, builder, session)?;
        }
        self.memory.check_request(builder, reply)
    }

    /// The same for the call of a recipe.
    pub(super) fn check_call_fits(
        &mut self,
        builder: &TransactionBuilder,
        session: SessionId,
        reply: &Reply,
    ) -> Result<(), Refusal> {
        if reply.is_ok() {
            self.quotas
                .check(builder, Some(session), builder.deletes_node())?;
            results::check_call(self.memory, builder, session, reply)?;
        }
        self.memory.check_call(builder, reply)
    }

    /// Returns whether the transaction of an event's handler fits.
    pub(super) fn fits_event(&mut self, builder: &TransactionBuilder) -> bool {
        self.memory.fits_event(builder) && self.quotas.check(builder, None, true).is_ok()
    }

    pub(super) fn act(&mut self, action: ExecutionAction) {
        self.actions.push_back(action);
    }

    pub(super) fn poll_action(&mut self) -> Option<ExecutionAction> {
        self.forget_reads();
        self.actions.pop_front()
    }

    pub(super) fn drain_actions(&mut self) -> impl ExactSizeIterator<Item = ExecutionAction> {
        self.forget_reads();
        self.actions.drain(..)
    }

    /// Returns the work for reads in this turn, in bytes.
    pub(super) fn read_work(&self) -> usize {
        self.read_bytes + self.search_bytes
    }

    /// Returns whether further reads must wait for their team's turn.
    pub(super) fn has_read_enough(&self) -> bool {
        self.read_work() >= self.config.turn_bytes_max
    }

    /// Begins a new budget. Reads that have waited get their own, so that a large read earlier in
    /// the turn does not cause their refusal.
    pub(super) fn forget_reads(&mut self) {
        self.search_bytes = 0;
        if core::mem::take(&mut self.read_bytes) > 0 {
            self.read_by_teams = Pool::default();
        }
    }

    /// Sends a frame to a session's client.
    pub(super) fn send_frame(&mut self, stream: StreamId, frame: ServerFrame) {
        if let ServerFrame::ReadReply {
            result: Ok(outcome),
            ..
        } = &frame
        {
            self.read_bytes += read_bytes(outcome);
        }
        self.act(ExecutionAction::ToStream { stream, frame });
    }

    /// Sends the reply to a read of the applied state.
    pub(super) fn send_read(
        &mut self,
        stream: StreamId,
        id: ReadId,
        result: Result<ReadOutcome, ReadRefusal>,
    ) {
        let zxid = self.state().zxid();
        self.send_frame(stream, ServerFrame::ReadReply { id, zxid, result });
    }

    /// Sends a message to the leader on a server.
    pub(super) fn send_to_leader(&mut self, to: ServerId, message: LeaderMessage) {
        self.send(to, ExecutionMessage::ToLeader(message));
    }

    /// Sends a message to the frontend of a server.
    pub(super) fn send_to_frontend(&mut self, to: ServerId, message: FrontendMessage) {
        self.send(to, ExecutionMessage::ToFrontend(message));
    }

    pub(super) fn send(&mut self, to: ServerId, message: ExecutionMessage) {
        if to == self.config.server {
            self.own_messages.push_back(message);
        } else {
            self.act(ExecutionAction::ToPeer { to, message });
        }
    }

    /// Returns the last message if it is to this server, and nothing else was sent since.
    pub(super) fn last_message(&mut self, to: ServerId) -> Option<&mut ExecutionMessage> {
        if to == self.config.server {
            return self.own_messages.back_mut();
        }
        match self.actions.back_mut()? {
            ExecutionAction::ToPeer { to: last, message } if *last == to => Some(message),
            _ => None,
        }
    }

    /// Returns the next message of this server to itself.
    pub(super) fn next_own_message(&mut self) -> Option<ExecutionMessage> {
        self.own_messages.pop_front()
    }

    /// Requests a read barrier from consensus.
    pub(super) fn request_barrier(&mut self) -> ReadContext {
        let context = self.next_barrier();
        self.act(ExecutionAction::ReadBarrier { context });
        context
    }

    /// The same for a barrier that only confirms that this server still leads.
    pub(super) fn confirm_leadership(&mut self) -> ReadContext {
        let context = self.next_barrier();
        self.act(ExecutionAction::ConfirmLeadership { context });
        context
    }

    fn next_barrier(&mut self) -> ReadContext {
        self.barriers += 1;
        ReadContext {
            server: self.config.server,
            run: self.config.run,
            sequence: self.barriers,
        }
    }

    /// Stops execution, because the state is wrong or the log contains an entry that cannot be
    /// applied.
    pub(super) fn stop(&mut self, reason: String) {
        self.stopped = true;
        self.act(ExecutionAction::Stop { reason });
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Handles changes of mounts and components in applied transactions.
    pub(super) fn components_applied(&mut self, txns: &[AppliedTxn]) {
        for notice in txns.iter().flat_map(|txn| &txn.notices) {
            match *notice {
                Notice::MountPut { mount } | Notice::MountRemoved { mount } => {
                    self.discards.push(Discard::Mount(mount));
                }
                // A later transaction of the same entry can have removed the component, with its bytes.
                Notice::ComponentPut { digest } if self.state().component(digest).is_some() => {
                    self.compile(digest);
                }
                Notice::ComponentRemoved { digest } => {
                    self.not_ready.remove(&digest);
                    self.release(digest);
                }
                _ => {}
            }
        }
        self.release_examined();
    }

    /// Requests the examination of the upload under `key`.
    pub(super) fn examine(&mut self, key: Digest, digest: Digest, ticket: Ticket) {
        let bytes = self.state().component_bytes(key).into();
        let is_new = self.state().component(digest).is_none();
        let limits_code = is_new && waiting_team(self.state(), ticket).is_some();
        self.examined.insert((digest, ticket));
        self.act(ExecutionAction::ExamineComponent {
            digest,
            ticket,
            bytes,
            limits_code,
        });
    }

    /// Releases the components whose installation was refused or abandoned.
    fn release_examined(&mut self) {
        let examined = self.examined.iter().copied();
        let ended = examined.filter(|(_, ticket)| self.state().wait(*ticket).is_none());
        for (digest, ticket) in Vec::from_iter(ended) {
            self.examined.remove(&(digest, ticket));
            self.release(digest);
        }
    }

    /// Releases the code of a component, unless it is installed or being examined.
    fn release(&mut self, digest: Digest) {
        let is_examined = self.examined.iter().any(|(other, _)| *other == digest);
        if !is_examined && self.state().component(digest).is_none() {
            self.act(ExecutionAction::ForgetComponent { digest });
        }
    }

    fn compile(&mut self, digest: Digest) {
        let bytes = self.state().component_bytes(digest).into();
        self.not_ready.insert(digest);
        self.act(ExecutionAction::CompileComponent { digest, bytes });
    }

    pub(super) fn component_ready(&mut self, digest: Digest) {
        self.not_ready.remove(&digest);
    }

    /// Returns whether a component is compiled and can be called.
    pub(super) fn is_ready(&self, digest: Digest) -> bool {
        !self.not_ready.contains(&digest)
    }

    /// Drops warm instances that must not be used any more.
    pub(super) fn discard_instances(&mut self, plugins: &mut dyn PluginRuntime) {
        for which in self.discards.drain(..) {
            plugins.discard(which);
        }
    }
}

/// Returns the bytes of the values and names that a read has copied.
pub(super) fn read_bytes(outcome: &ReadOutcome) -> usize {
    let of_names =
        |names: &[String]| size_of_val(names) + names.iter().map(String::len).sum::<usize>();
    match outcome {
        ReadOutcome::Node { data, .. } => data.len(),
        ReadOutcome::Children { names, .. } => of_names(names),
        ReadOutcome::ZooKeeper(found) => match &**found {
            Found::Data(data, _) => data.as_ref().map_or(0, Vec::len),
            Found::Children(names, _) | Found::Paths(names) => of_names(names),
            Found::Acl { acl, .. } => acl.iter().map(AclEntry::bytes).sum(),
            Found::Stat(_) | Found::Count(_) => 0,
        },
        ReadOutcome::Sessions(sessions) => {
            let lists = sessions
                .iter()
                .flat_map(|of| of.paths.iter().chain([&of.revoked]));
            size_of_val(&**sessions) + lists.map(|paths| of_names(paths)).sum::<usize>()
        }
        ReadOutcome::EndedSessions(sessions) => {
            let bytes =
                |of: &EndedSession| size_of_val(of) + of.explanation.len() + of_names(&of.paths);
            sessions.iter().map(bytes).sum()
        }
        ReadOutcome::Nodes(page) => page.bytes(),
        ReadOutcome::Access(json) => json.len(),
        ReadOutcome::Loads(page) => size_of_val(page.loads.as_slice()),
        ReadOutcome::PluginLog(page) => {
            let lines = page.lines.iter();
            lines
                .map(|(_, line)| size_of_val(line) + line.place.len() + line.text.len())
                .sum()
        }
        ReadOutcome::PolicyReason(reason) => reason.len(),
        ReadOutcome::Ttl(page) => {
            let nodes = page.nodes.iter();
            nodes.map(|node| size_of_val(node) + node.path.len()).sum()
        }
        ReadOutcome::Exists(_) | ReadOutcome::Recording { .. } => 0,
    }
}
