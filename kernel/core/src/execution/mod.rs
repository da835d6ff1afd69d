//! Execution: sessions, requests, waits, watches and mounts.
//!
//! - [`Execution`] applies committed entries, on every server.
//! - `Leader` executes requests once, on an overlay, and proposes the results.
//! - `Frontend` serves the clients that are connected to this server, using only applied state.
//! - `Context` is what they share. Otherwise, leader and frontend only exchange messages, also on
//!   the same server.
//! - [`Watches`]: the watches of the clients that are connected to this server.
//! - [`testbed`] drives execution in tests.

mod action;
mod bad_values;
mod clock;
mod context;
mod deferred;
mod frontend;
mod hashes;
mod leader;
mod listener;
mod losses;
mod memory_limit;
mod properties;
mod quotas;
mod recounts;
mod request;
mod results;
mod service_reports;
pub mod testbed;
#[cfg(test)]
mod tests;
mod watch;

use folkmoot_proto::access::{Credential, Usages};
use folkmoot_proto::client::PluginLineKind;
use folkmoot_proto::entry::Entry;
use folkmoot_proto::intent::{Intent, Refused};
use folkmoot_proto::peer::{ExecutionMessage, ReadContext};
use folkmoot_proto::{Digest, LogIndex, Now, ServerId, Term, Tick, Ticket};
use folkmoot_replication::consensus::ConsensusEvent;

pub use self::bad_values::BadValues;
use self::context::Context;
use self::deferred::Deferred;
use self::frontend::Frontend;
use self::hashes::Hashes;
use self::leader::{CeilingHandover, Leader};
pub use self::leader::{FailingEvent, RESERVE_PROGRAM};
pub use self::losses::DataLoss;
use self::recounts::Recounts;
use self::service_reports::ServiceReports;
use crate::fairness::Pool;
use crate::mutation::{self, Mutation};
pub use crate::partitions::ranges::RangeChanges;
use crate::plugin::PluginRuntime;
use crate::policy::{PolicyAnswer, PolicyCallId};
use crate::state::kernel_nodes::SUSPENDED;
use crate::state::{ApplyError, LEVEL_OF_ACCESS, Notice, State, View};
use crate::transaction::components;

pub use crate::turn::Work;
pub use action::{
    Bug, ClientEvent, ConnectionId, ExecutionAction, ExecutionConfig, ExecutionStatus, Progress,
    ReadsAtOnce, StreamId,
};
pub use listener::{ListenerId, Recipient};
pub use watch::{RoleWatches, Watches};

/// The execution state machine of one server, without I/O. Input arrives through `handle_*`,
/// [`Execution::step`] does the work, and [`Execution::poll_action`] returns the results.
///
/// Every server applies committed entries, and derives replies, completions and watch events only
/// from them. The leader also executes requests before they are committed, on an overlay.
#[derive(Debug)]
pub struct Execution {
    cx: Context,
    frontend: Frontend,
    deferred: Deferred,
    /// Only while this server leads.
    leader: Option<Leader>,
    /// The ceilings of sessions, from the end of its leadership until there is another leader.
    ceiling_handover: Option<CeilingHandover>,
    hashes: Hashes,
    recounts: Recounts,
    service_reports: ServiceReports,
    /// The applied entry that was last reported to consensus.
    reported: LogIndex,
    /// A snapshot replaces the state. Further inputs follow on the new state.
    awaits_state: bool,
    is_outdated: bool,
    /// See [`Execution::take_expiries`].
    expiries: u64,
    range_changes: RangeChanges,
    losses: Vec<DataLoss>,
}

impl Execution {
    /// Creates a machine on a state that is empty or comes from a checkpoint.
    #[must_use]
    pub fn new(config: ExecutionConfig, state: State, now: Now) -> Self {
        Self {
            reported: state.position().index,
            awaits_state: false,
            is_outdated: false,
            expiries: 0,
            range_changes: RangeChanges::default(),
            losses: Vec::new(),
            frontend: Frontend::new(&state, now.tick, config.run, config.watch_bytes_max),
            cx: Context::new(config, state, now),
            deferred: Deferred::default(),
            leader: None,
            ceiling_handover: None,
            hashes: Hashes::default(),
            recounts: Recounts::new(now.tick),
            service_reports: ServiceReports::default(),
        }
    }

    /// Continues on the state of an installed snapshot. Keeps the known leader, a leadership that
    /// has not executed anything yet, and the last id of a read barrier, so that none is reused
    /// (rule R20).
    ///
    /// # Panics
    ///
    /// Panics if this machine has not requested the installation of a snapshot.
    pub fn replace_state(&mut self, now: Now, state: State) {
        assert!(
            self.awaits_state,
            "a snapshot at entry {} replaces the state before consensus has decided on it",
            state.position().index
        );
        let mut next = Self::new(self.cx.config.clone(), state, now);
        // Consensus counts the snapshot's entries as applied when this machine reports them.
        next.reported = self.reported;
        next.deferred = core::mem::take(&mut self.deferred);
        next.cx.continue_after(&self.cx);
        next.frontend.continue_after(&mut self.frontend);
        let leader = self.leader.as_ref();
        next.leader = leader.and_then(|leader| leader.restarted(next.cx.tick()));
        *self = next;
    }

    /// Sends a listener [`ExecutionAction::NodesChanged`] for the node at `subtree` and all below it,
    /// from the next applied entry on.
    pub fn subscribe(&mut self, listener: ListenerId, subtree: &str) {
        self.frontend.subscriptions.add(listener, subtree);
    }

    /// Handles an event from a client of this server. The events of a stream must arrive in order.
    pub fn handle_client(&mut self, now: Now, event: ClientEvent) {
        if self.begin(now) {
            self.frontend.handle_client(&mut self.cx, event);
            self.handle_own_messages();
        }
    }

    /// Asks the leader to log a control request (rule R57). Returns a number, which
    /// [`Execution::take_announced`] returns once the request is committed. It can be lost. Returns
    /// none without a leader, or below feature level 2.
    pub fn announce(&mut self, credential: Credential, intent: Intent) -> Option<u64> {
        if self.awaits_state || self.state().feature_level() < LEVEL_OF_ACCESS {
            return None;
        }
        let number = self.frontend.announce(&mut self.cx, credential, intent);
        self.handle_own_messages();
        number
    }

    /// Logs a refused control request, within the rate of its team (rule R57). Does nothing below
    /// feature level 3. Without an access document, it takes only failed logins.
    pub fn announce_refusal(
        &mut self,
        now: Now,
        credential: Credential,
        intent: Intent,
        refused: Refused,
    ) {
        let refusal = (intent, refused);
        if self.awaits_state {
            // The refusal waits as it does without a leader, and `replace_state` keeps it.
            self.cx.advance_clock(now);
            (self.frontend).announce_refusal(&mut self.cx, None, credential, refusal);
        } else if self.begin(now) {
            let leader = self.frontend.leader();
            (self.frontend).announce_refusal(&mut self.cx, leader, credential, refusal);
            self.handle_own_messages();
        }
    }

    /// Takes the numbers of the announcements that were committed since the last call.
    pub fn take_announced(&mut self) -> Vec<u64> {
        self.frontend.take_announced()
    }

    /// Takes the number of sessions that have expired since the last call. Only the leader that has
    /// ended a session counts it, so the entries that a server applies again after a restart do not count.
    pub fn take_expiries(&mut self) -> u64 {
        core::mem::take(&mut self.expiries)
    }

    /// Takes the losses that were applied since the last call. Every server has them, because a leader can
    /// fail before it reports one.
    pub fn take_losses(&mut self) -> Vec<DataLoss> {
        core::mem::take(&mut self.losses)
    }

    /// Returns the splits and merges that this server has executed as the leader.
    #[must_use]
    pub fn range_changes(&self) -> RangeChanges {
        self.range_changes
    }

    /// Handles a message from another server. The messages of a peer's stream must arrive in order.
    pub fn handle_peer(&mut self, now: Now, from: ServerId, message: ExecutionMessage) {
        if self.begin(now) {
            self.handle_message(from, message);
            self.handle_own_messages();
        }
    }

    /// Handles the loss of the ordered stream to or from `peer`. Messages on it may be lost (rule
    /// R2).
    pub fn peer_stream_lost(&mut self, now: Now, peer: ServerId) {
        if self.begin(now) {
            if let Some(leader) = &mut self.leader {
                leader.stream_lost();
            }
            self.frontend.peer_stream_lost(&mut self.cx, peer);
            self.handle_own_messages();
        }
    }

    /// Records how long the last write to this server's log took, including the sync, in
    /// milliseconds. For a write in progress, this is the time so far. Failure detectors receive
    /// the leader's value.
    pub fn observe_log_write(&mut self, millis: u64) {
        self.cx.log_write_ms = millis;
    }

    /// Records the use and the size of a pool of this server, such as its connections. Execution only lists
    /// the teams' shares of it.
    pub fn observe_pool(&mut self, resource: &'static str, pool: Pool, limit: u64) {
        self.cx.observed_pools.insert(resource, (pool, limit));
    }

    /// Sets the size beyond which the state must not grow while this server leads (rule R51).
    pub fn set_state_limit(&mut self, bytes: u64) {
        let size = self.state().counters().bytes;
        self.cx.memory.set_limit(bytes, size);
    }

    /// Limits the leader's queue, the history for watches, and the changes that wait for a checkpoint
    /// to `bytes` each (rule R51). A checkpoint must begin before the changes reach this size.
    pub fn set_allowance(&mut self, bytes: usize) {
        self.cx.config.allowance_bytes = bytes;
        self.frontend.set_allowance(bytes);
    }

    /// Returns whether this server executes the requests of the cluster.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.leader.is_some()
    }

    /// Sets whether this server ends the streams of its clients, because it cannot serve.
    pub fn set_sends_away(&mut self, sends_away: bool) {
        self.frontend.set_sends_away(sends_away);
    }

    /// Returns what this server remembers of former holders and of moves.
    #[must_use]
    pub fn chronicle(&self) -> &crate::state::chronicle::Chronicle {
        &self.frontend.chronicle
    }

    /// Returns the events whose handlers have failed. Only the leader knows them.
    #[must_use]
    pub fn failing_events(&self) -> Vec<FailingEvent> {
        let leader = self.leader.as_ref();
        leader.map_or_else(Vec::new, |leader| leader.failing_events(&self.cx))
    }

    /// Returns a mount, partition map or failure detector that needs a component, as text.
    #[must_use]
    pub fn user_of(&self, digest: Digest) -> Option<String> {
        components::user_of(self.state(), digest)
    }

    /// Handles an event of this server's consensus machine. Events must arrive in order.
    pub fn handle_consensus(&mut self, now: Now, event: ConsensusEvent) {
        if !self.begin(now) {
            return;
        }
        match event {
            ConsensusEvent::Committed { entries } => {
                for entry in entries {
                    if !self.cx.is_stopped() {
                        self.apply(&entry);
                    }
                }
            }
            ConsensusEvent::Elected { term, first_index } => self.elected(term, first_index),
            ConsensusEvent::Deposed { term } => self.deposed(term),
            ConsensusEvent::WritesAllowed { term, allowed } => {
                if let Some(leader) = self.leader_of(term) {
                    leader.takes_writes = allowed;
                }
            }
            ConsensusEvent::LeaderChanged { leader, term } => {
                self.frontend.leader_changed(&mut self.cx, leader, term);
                if let Some(leader) = leader
                    && let Some(handover) = self.ceiling_handover.take()
                {
                    handover.send(&mut self.cx, leader);
                }
            }
            ConsensusEvent::ProposeRefused {
                term,
                last_appended,
                ..
            } => {
                if let Some(leader) = self.leader.as_mut().filter(|leader| leader.term() == term) {
                    leader.propose_refused(&mut self.cx, last_appended);
                }
            }
            ConsensusEvent::ReadReady { context, index } => self.barrier_ready(context, index),
            ConsensusEvent::ReadLost { context } => self.barrier_lost(context),
            ConsensusEvent::SnapshotInstalled { meta } => {
                self.frontend.close_streams(&mut self.cx);
                self.cx.act(ExecutionAction::InstallSnapshot { meta });
                self.awaits_state = true;
            }
        }
        self.handle_own_messages();
    }

    /// Passes in the result of an `ExamineComponent`: the description that the component returned,
    /// as JSON, or the reason why it cannot be installed.
    pub fn handle_examined(
        &mut self,
        now: Now,
        upload: (Digest, Ticket),
        result: Result<String, String>,
    ) {
        if self.begin(now)
            && let Some(leader) = &mut self.leader
        {
            leader.examined(upload, result);
        }
    }

    /// Passes in the lines that a policy has logged, before its answer.
    pub fn handle_policy_lines(&mut self, now: Now, id: PolicyCallId, lines: Vec<String>) {
        if self.begin(now)
            && let Some(question) = self.cx.questions.get(id)
            && let Some(leader) = &self.leader
        {
            leader.keep_policy_lines(&mut self.cx, &question, PluginLineKind::Log, lines);
        }
    }

    /// Passes in the result of an `AskPolicy`. Ignored if it is no longer needed.
    pub fn handle_policy(&mut self, now: Now, id: PolicyCallId, answer: PolicyAnswer) {
        if self.begin(now)
            && let Some(question) = self.cx.questions.answered(id, &answer, now.tick)
            && let Some(leader) = &mut self.leader
        {
            leader.policy_answered(&mut self.cx, question, answer);
        }
    }

    /// Records that a component is compiled and can be called.
    pub fn component_ready(&mut self, now: Now, digest: Digest) {
        if self.begin(now) {
            self.cx.component_ready(digest);
        }
    }

    /// Does the work that is due, with at most one guest call (rule R7), and proposes the results.
    pub fn step(&mut self, now: Now, plugins: &mut dyn PluginRuntime) -> Progress {
        self.cx.discard_instances(plugins);
        if !self.begin(now) {
            return Progress::Idle;
        }
        self.recounts.step(&mut self.cx);
        self.service_reports
            .step(&mut self.cx, self.frontend.leader());
        let more_for_clients = self.frontend.step(&mut self.cx);
        self.handle_own_messages();
        let leader = self.leader.as_mut();
        let more_to_execute = leader.is_some_and(|leader| leader.step(&mut self.cx, plugins));
        self.handle_own_messages();
        match more_for_clients || more_to_execute {
            true => Progress::More,
            false => Progress::Idle,
        }
    }

    /// Returns the next action. Actions must be carried out in order.
    pub fn poll_action(&mut self) -> Option<ExecutionAction> {
        self.cx.poll_action()
    }

    /// Takes all actions, in order.
    pub(crate) fn drain_actions(&mut self) -> impl ExactSizeIterator<Item = ExecutionAction> {
        self.cx.drain_actions()
    }

    /// Returns when [`Execution::step`] must be called next if no input arrives before. A time in
    /// the past means immediately.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Tick> {
        if self.cx.is_stopped() || self.awaits_state {
            return None;
        }
        let leader = self.leader.as_ref();
        let leader = leader.and_then(|leader| leader.timeout(&self.cx));
        let times = [self.frontend.timeout(), leader, self.recounts.timeout()];
        times.into_iter().flatten().min()
    }

    #[must_use]
    pub fn state(&self) -> &State {
        self.cx.state()
    }

    /// Returns the committed state, to open views and take deltas. Only the machine itself applies
    /// entries.
    pub fn state_mut(&mut self) -> &mut State {
        self.cx.state_mut()
    }

    /// Returns the last applied entry if it has changed since the last call. Returns `None` while
    /// the next checkpoint has too many changes to write (rule R26): committed entries then wait in
    /// the log.
    pub(crate) fn newly_applied(&mut self) -> Option<LogIndex> {
        let config = &self.cx.config;
        // A new leader renews no lease before it has applied its first entry.
        let is_new_leader = self
            .leader
            .as_ref()
            .is_some_and(|it| self.state().position().term < it.term());
        let allowed = config
            .allowance_bytes
            .saturating_mul(1 + usize::from(is_new_leader));
        let bytes_max = config.dirty_bytes_max.min(allowed);
        let has_room = self.state().dirty_bytes() < bytes_max;
        let applied = self.cx.applied();
        let is_new = has_room && core::mem::replace(&mut self.reported, applied) != applied;
        is_new.then_some(applied)
    }

    /// Returns the work for reads in this turn, in bytes.
    pub(crate) fn read_work(&self) -> usize {
        self.cx.read_work()
    }

    /// Returns whether inputs must wait for [`Execution::replace_state`].
    pub(crate) fn awaits_state(&self) -> bool {
        self.awaits_state
    }

    pub(crate) fn config(&self) -> &ExecutionConfig {
        &self.cx.config
    }

    /// Returns the usage of all quotas, and of all roles that have limits.
    #[must_use]
    pub fn usages(&self) -> Usages {
        self.frontend.usages(&self.cx)
    }

    /// Returns the status for operators and invariants.
    #[must_use]
    pub fn status(&self) -> ExecutionStatus {
        let state = self.state();
        let counters = state.counters();
        let leader = self.leader.as_ref();
        ExecutionStatus {
            applied_index: state.position().index,
            applied_zxid: state.position().zxid,
            state_hash: state.state_hash(),
            sessions: counters.sessions,
            nodes: counters.nodes,
            zookeeper: counters.zookeeper,
            state_bytes: counters.bytes,
            access: state.access().cloned(),
            has_replayed: self.frontend.has_replayed(&self.cx),
            has_caught_up: self.frontend.has_caught_up(&self.cx),
            has_leader: self.frontend.has_leader(),
            watches: self.frontend.watches(),
            overlay_txns: u64::try_from(self.cx.overlay().overlay_txns()).unwrap_or(u64::MAX),
            suspended: (state.node(SUSPENDED)).map_or(0, |node| node.stat.num_children)
                + leader.map_or(0, Leader::unlogged_suspensions),
            detectors: leader.map(Leader::detector_standings).unwrap_or_default(),
            plugins: leader.map(Leader::plugin_usage),
        }
    }

    #[must_use]
    pub fn server(&self) -> ServerId {
        self.cx.server()
    }
}

impl Execution {
    /// Advances the clocks to the time of an input. Returns false if execution has stopped.
    fn begin(&mut self, now: Now) -> bool {
        assert!(
            !self.awaits_state,
            "an input arrived before the state of the snapshot that it follows on"
        );
        self.cx.advance_clock(now);
        if let Some(leader) = &mut self.leader {
            leader.advance_clock(self.cx.tick());
        }
        !self.cx.is_stopped()
    }

    fn handle_message(&mut self, from: ServerId, message: ExecutionMessage) {
        match message {
            ExecutionMessage::ToLeader(message) => {
                if let Some(leader) = &mut self.leader {
                    leader.handle_message(&mut self.cx, from, message);
                }
            }
            ExecutionMessage::ToFrontend(message) => {
                self.frontend.handle_message(&mut self.cx, message);
            }
            ExecutionMessage::StateHash { index, zxid, hash } => {
                self.hashes
                    .received(&mut self.cx, from, index, (zxid, hash));
            }
        }
    }

    /// Handles the messages between this server's own frontend and leader.
    fn handle_own_messages(&mut self) {
        while let Some(message) = self.cx.next_own_message() {
            self.handle_message(self.cx.server(), message);
        }
        for (session, id, reply) in core::mem::take(&mut self.cx.unlogged) {
            self.frontend
                .reply_unlogged(&mut self.cx, session, id, reply);
        }
    }

    /// Returns whether execution has stopped. The state can then contain a part of an entry.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.cx.is_stopped()
    }

    /// Returns whether execution has stopped at an entry of a later release. The state is right.
    #[must_use]
    pub const fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// Applies one entry. If it cannot be applied, the state or the log of this server is wrong,
    /// and the server stops (rules R3, R5, R6).
    fn apply(&mut self, entry: &Entry) {
        let cx = &mut self.cx;
        let decoded = self
            .leader
            .as_mut()
            .and_then(|leader| leader.take_decoded(entry));
        let txns = match cx.state_mut().apply_decoded(entry, decoded) {
            Ok(txns) => txns,
            Err(error) => {
                self.is_outdated = matches!(error, ApplyError::FeatureLevel { .. });
                return cx.stop(format!("cannot apply entry {}: {error}", entry.index));
            }
        };
        cx.overlay_mut().commit_through(entry.last_zxid);
        cx.components_applied(&txns);
        losses::collect(cx.state(), &txns, &mut self.losses);
        self.hashes.applied(cx, entry.index);
        if let Some(leader) = &mut self.leader {
            leader.applied(cx, entry, &txns);
            if entry.term == leader.term() {
                let expired = txns.iter().map(|txn| expired_clients(&txn.notices));
                self.expiries += expired.sum::<u64>();
                self.range_changes.count(cx.state(), &txns);
            }
        }
        self.frontend.applied(cx, txns);
        if let Some(leader) = &mut self.leader {
            leader.published(cx, entry);
        }
        self.handle_own_messages();
    }

    fn elected(&mut self, term: Term, first_index: LogIndex) {
        assert!(
            self.leader.is_none(),
            "elected in term {term} while leading {:?}",
            self.leader.as_ref().map(Leader::term)
        );
        let batches_max = self.cx.config.batches_in_flight_max;
        let mut leader = Leader::new(term, first_index, self.cx.tick(), batches_max);
        if mutation::is_on(Mutation::ExecuteBeforeOwnEntry) {
            leader.start_clocks(&mut self.cx);
        }
        self.leader = Some(leader);
    }

    /// Ends the leadership, and discards its overlay, warm instances and queued requests (rule R4).
    fn deposed(&mut self, term: Term) {
        if let Some(leader) = self.leader.take_if(|leader| leader.term() == term) {
            self.ceiling_handover = leader.into_handover(&self.cx);
            self.cx.drop_overlay();
        }
    }

    fn leader_of(&mut self, term: Term) -> Option<&mut Leader> {
        self.leader.as_mut().filter(|leader| leader.term() == term)
    }

    /// Handles a read barrier that holds at `index`. Whoever has requested it continues.
    fn barrier_ready(&mut self, context: ReadContext, index: LogIndex) {
        let leader = self.leader.as_mut();
        if !leader.is_some_and(|leader| leader.barrier_ready(&mut self.cx, context)) {
            self.frontend.barrier_ready(&mut self.cx, context, index);
        }
    }

    /// Handles a read barrier that was lost with its leader.
    fn barrier_lost(&mut self, context: ReadContext) {
        let leader = self.leader.as_mut();
        if !leader.is_some_and(|leader| leader.barrier_lost(context)) {
            self.frontend.barrier_lost(&mut self.cx, context);
        }
    }
}

/// Counts the sessions that expire in a transaction. Those of a server end with it, and show no fault
/// of a client.
fn expired_clients(notices: &[Notice]) -> u64 {
    let is_server =
        |of: &Notice| matches!(of, Notice::SessionDescribed(ended) if ended.process.is_server());
    let expired = |of: &&Notice| matches!(of, Notice::SessionClosed { expired: true, .. });
    match notices.iter().any(is_server) {
        true => 0,
        false => notices.iter().filter(expired).count() as u64,
    }
}
