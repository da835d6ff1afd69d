//! Raft, with pre-vote, check-quorum, ReadIndex, leadership transfer and pipelined append.
//!
//! [`Consensus`] is a state machine without I/O. The shell passes each input with the
//! [active time](crate::clock) at which it was dequeued (rules R8, R78), then drains [`Consensus::poll_action`], and calls
//! [`Consensus::handle_timeout`] at [`Consensus::poll_timeout`]. Consensus handles servers, terms
//! and entries; it does not interpret the payload of a batch.
//!
//! **Durability (rule R17).** A leader sends appends to its peers while it writes them to its own
//! disk. Every other message depends on the sender's term and vote, so it waits in the [`outbox`]
//! until the hard state is durable; an acknowledgement also waits for its entries. `Committed`
//! entries are both committed and durable on this server.
//!
//! **Lost data (rules R21, R23).** A server whose data directory was wiped, or whose log lost data
//! below its durable mark, may have voted or acknowledged entries without a record of it. It
//! follows the leader and receives entries, but marks its answers as not voting. A damaged server
//! has also raised its term, so that the others elect a leader without it. Once its durable log
//! matches that leader's up to an entry of the leader's own term, it has everything that was
//! committed before. It then writes [`LogRecord::Repaired`], and its answers count again. A wiped
//! server asks the leader to join the cluster again, as a new server would.
//!
//! [`Consensus`] has its methods in:
//!
//! - `election`: timeouts, votes, becoming leader and stepping down.
//! - `replication`: sending entries and committing them.
//! - `follower`: appending and acknowledging entries, and repairing a damaged log.
//! - `delivery`: passing committed entries to execution, and reading old entries from disk.
//! - `replay`: the commit mark, up to which a restarted server delivers without a leader.
//! - `snapshot`: catching up from a snapshot when the log no longer has the entries.
//! - `reads`: read barriers; `leadership`: changes of the servers, transfers and full disks.
//!
//! Its parts own their state:
//!
//! - `admission`: proof that a server with an empty log has never voted.
//! - `membership`: the servers and their changes; `configuration`: their majorities.
//! - `outbox`: messages and writes that wait for the disk; `log_view`: terms and recent entries.
//! - `progress`: the leader's record of one peer; `backlog`: entries in progress, with their size.
//! - `round_trips`: the timeouts, which follow the network.
//! - `silence`: checks of the leader's process; `role_change`: reasons for the operator's log.
//! - `validation`: checks of input from peers; `invariants`: the check of the state after each input.

mod action;
mod admission;
mod backlog;
mod configuration;
mod delivery;
mod election;
mod follower;
mod invariants;
mod leadership;
mod log_view;
mod membership;
mod outbox;
mod progress;
mod reads;
mod replay;
mod replication;
mod role_change;
mod round_trips;
mod silence;
mod snapshot;
mod validation;

use std::collections::BTreeMap;

use bytes::Bytes;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::peer::{ConsensusMessage, ReadContext};
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term, Tick, Zxid};
use rand_core::SeedableRng as _;
use rand_pcg::Pcg64Mcg;

pub use action::{
    Action, ConsensusConfig, ConsensusEvent, ConsensusStatus, LogRead, LogReadId, LogReadRequest,
    PeerProgress, ProposeRefused, ProposedBatch, RecoverError, Role,
};
pub(crate) use leadership::Vitals;
pub use reads::READS_PENDING_MAX;
pub use replay::Replay;
pub use role_change::{Handicap, RoleChange};

use self::admission::Admission;
use self::backlog::Backlog;
use self::configuration::Configuration;
use self::follower::{Damage, FollowerState};
use self::invariants::Checked;
use self::log_view::LogView;
use self::membership::Membership;
use self::outbox::{DurableEvent, Outbox};
use self::replay::Marks;
use self::replication::Leadership;
use self::role_change::RoleChanges;
use self::round_trips::RoundTrips;
use self::silence::LeaderChecks;
use crate::log::LogRecord;
pub use crate::log::{PersistId, RecoveredLog};
use crate::mutation::{self, Mutation};

/// Returns entry 1 of every log; its payload is the bootstrap file (rule R21). No leader appended
/// it, so its term is 0.
#[must_use]
pub fn bootstrap_entry(payload: Bytes) -> Entry {
    Entry {
        index: LogIndex(1),
        term: Term::ZERO,
        last_zxid: Zxid::ZERO,
        kind: EntryKind::Bootstrap,
        payload,
    }
}

#[derive(Debug)]
pub struct Consensus {
    config: ConsensusConfig,
    rng: Pcg64Mcg,
    /// The time of the newest input.
    now: Tick,
    membership: Membership,
    term: Term,
    vote: Option<ServerId>,
    role: RoleState,
    role_changes: RoleChanges,
    /// The leader of `term`, once this server has received a message from it, and that term.
    leader_in_term: Option<(Term, ServerId)>,
    following: FollowerState,
    leader_checks: LeaderChecks,
    round_trips: RoundTrips,
    election_deadline: Tick,
    /// The time of the last request for votes or pre-votes.
    votes_asked_at: Tick,
    log: LogView,
    commit: LogIndex,
    out: Outbox,
    /// The last entry that was passed to execution.
    delivered: LogIndex,
    /// None unless the shell keeps a commit mark.
    marks: Option<Marks>,
    /// The last entry that execution has applied.
    applied: LogIndex,
    /// The delivered entries that execution has not applied yet.
    unapplied: Backlog,
    /// The pending read of entries that will be passed to execution.
    delivery_read: Option<LogReadId>,
    next_log_read: LogReadId,
    /// Read barriers requested from the leader, with the time of the last request.
    forwarded_reads: BTreeMap<ReadContext, Tick>,
    /// The last [`Action::KeepLogAfter`].
    kept_after: Option<LogIndex>,
    /// Set while this server's disk has room for client writes.
    has_room: bool,
    admission: Admission,
    damage: Option<Damage>,
    checked: Checked,
    /// Set from the beginning of an input until the check of its result.
    is_check_due: bool,
}

#[derive(Debug)]
enum RoleState {
    Follower,
    /// The servers that granted a pre-vote.
    PreCandidate(Vec<ServerId>),
    Candidate {
        /// The servers that granted their vote; includes this server once its own vote is durable.
        votes: Vec<ServerId>,
        /// The servers that granted a pre-vote for the next term, requested when this election
        /// takes too long.
        next_term: Vec<ServerId>,
        /// Set if the leader has requested this election.
        transfer: bool,
    },
    Leader(Box<Leadership>),
}

impl Consensus {
    /// Starts consensus. If the log is new, appends entry 1; otherwise continues the log.
    /// `bootstrap` is the content of the bootstrap file, which is the payload of entry 1 on every
    /// server.
    ///
    /// # Errors
    ///
    /// Fails if the log is inconsistent, if it has lost entry 1 without being marked as damaged, or
    /// if the bootstrap file is invalid or does not list this server.
    pub fn start(
        config: ConsensusConfig,
        mut log: RecoveredLog,
        bootstrap: Bytes,
        seed: u64,
        now: Tick,
    ) -> Result<Self, RecoverError> {
        let begins = action::use_bootstrap(&mut log, &bootstrap)?;
        let was_admitted = log.admitted;
        let mut consensus = Self::recover(config, log, seed, now)?;
        if begins {
            consensus.append_own(bootstrap_entry(bootstrap));
        }
        if consensus.admission.is_admitted() && !was_admitted {
            // A cluster's only server needs no confirmation. The record still counts when the
            // cluster has grown.
            consensus.persist(vec![LogRecord::Admitted]);
        }
        Ok(consensus)
    }

    /// Continues a recovered log. `seed` randomizes the election timeouts.
    ///
    /// # Errors
    ///
    /// Fails if the log is inconsistent or does not list this server as a voter.
    pub fn recover(
        config: ConsensusConfig,
        log: RecoveredLog,
        seed: u64,
        now: Tick,
    ) -> Result<Self, RecoverError> {
        let (membership, founders) = Membership::recover(&config, &log)?;
        let admission = Admission::new(&config, &log, founders, now);
        let base = log
            .base
            .map_or((LogIndex::ZERO, Term::ZERO), |meta| (meta.index, meta.term));
        let inconsistent = |what| RecoverError::Inconsistent { what };
        if !validation::is_reachable(log.term, log.last_index) {
            return Err(inconsistent("no cluster reaches its term or its length"));
        }
        if log.applied < base.0 || log.applied > log.last_index {
            return Err(inconsistent("the checkpoint's entry is not in the log"));
        }
        let view = LogView::recovered(
            base,
            log.term_runs,
            log.recent,
            log.last_index,
            log.last_zxid,
        )
        .and_then(
            |view| match mutation::is_on(Mutation::ForgetCoveredEntries) {
                true => Ok(view),
                false => view.with_covered(&log.covered_runs),
            },
        )
        .map_err(inconsistent)?;
        if view.last_term() > log.term {
            return Err(inconsistent(
                "the last entry has a higher term than the hard state",
            ));
        }
        let damage = log.damaged_up_to.map(Damage::new);
        let mut consensus = Self {
            rng: Pcg64Mcg::seed_from_u64(seed),
            now,
            membership,
            term: log.term,
            vote: log.vote,
            role: RoleState::Follower,
            role_changes: RoleChanges::default(),
            leader_in_term: None,
            following: FollowerState::default(),
            leader_checks: LeaderChecks::default(),
            round_trips: RoundTrips::new(config.server, config.election_timeout_ms),
            election_deadline: now,
            votes_asked_at: now,
            log: view,
            commit: log.applied,
            out: Outbox::new(log.last_index, (log.term, log.vote)),
            delivered: log.applied,
            marks: None,
            applied: log.applied,
            unapplied: Backlog::default(),
            delivery_read: None,
            next_log_read: LogReadId(1),
            forwarded_reads: BTreeMap::new(),
            kept_after: None,
            has_room: true,
            admission,
            damage,
            checked: Checked::default(),
            is_check_due: true,
            config,
        };
        let latest = consensus.membership.latest();
        if !latest.is_single_voter(consensus.config.server) {
            consensus.postpone_election();
        }
        Ok(consensus)
    }

    /// Handles a message from a peer. Messages may be lost, delayed, duplicated and reordered; the
    /// caller must have authenticated `from`. A message that no correct peer sends is dropped.
    ///
    /// # Panics
    ///
    /// Panics if the message proves that the cluster has lost its safety: a term has two leaders,
    /// or a leader contradicts a committed entry or its own.
    pub fn handle_message(&mut self, now: Tick, from: ServerId, message: ConsensusMessage) {
        if from == self.config.server || !validation::has_reachable_term(&message) {
            return;
        }
        self.begin_message(now, &message);
        match message {
            ConsensusMessage::VoteRequest {
                term,
                pre,
                last_index,
                last_term,
                transfer,
            } => {
                let has_our_log = self.is_covered_by(last_index, last_term);
                match pre {
                    true => self.handle_pre_vote_request(from, term, has_our_log),
                    false => self.handle_vote_request(from, term, has_our_log, transfer),
                }
            }
            ConsensusMessage::VoteReply { term, pre, granted } => {
                self.handle_vote_reply(from, term, pre, granted);
            }
            ConsensusMessage::Append {
                term,
                prev_index,
                prev_term,
                commit,
                round,
                entries,
            } => {
                if self.observe_leader(from, term, round) {
                    self.handle_append(prev_index, prev_term, commit, entries);
                }
            }
            ConsensusMessage::AppendReply {
                term,
                round,
                result,
                is_voting,
                is_committed,
            } => {
                if self.observe_follower(from, term, round, is_voting) {
                    self.handle_append_reply(from, result, is_voting, is_committed);
                }
            }
            ConsensusMessage::Heartbeat {
                term,
                commit,
                round,
                durable,
            } => {
                if self.observe_leader(from, term, round) {
                    self.observe_durable(durable);
                    self.handle_heartbeat(from, commit, round);
                }
            }
            ConsensusMessage::HeartbeatReply {
                term,
                round,
                verified,
                is_voting,
                applied,
            } => {
                if self.observe_follower(from, term, round, is_voting) {
                    self.handle_heartbeat_reply(from, (round, is_voting), verified, applied);
                }
            }
            ConsensusMessage::TimeoutNow { term } => self.handle_timeout_now(from, term),
            ConsensusMessage::NoRoom { term } => {
                let now = self.now;
                if let Some(progress) = self.progress_in_term(from, term) {
                    progress.no_room_at = Some(now);
                }
            }
            ConsensusMessage::Join { term, incarnation } => {
                let now = self.now;
                if let Some(progress) = self.progress_in_term(from, term) {
                    progress.joins = Some((incarnation, now));
                }
            }
            ConsensusMessage::ReadRequest {
                term,
                context,
                is_voting,
            } => {
                self.handle_read_request(from, term, context, is_voting == Some(true));
            }
            ConsensusMessage::ReadReply {
                term,
                context,
                index,
            } => self.handle_read_reply(from, term, context, index),
            ConsensusMessage::IdentityRequest { incarnation } => {
                let (servers, out) = (self.membership.servers(), &mut self.out);
                let record = self
                    .admission
                    .handle_request((from, incarnation), servers, out);
                self.persist_any(record);
            }
            ConsensusMessage::IdentityReply { known } => {
                let (servers, out) = (self.membership.servers(), &mut self.out);
                let record = self.admission.handle_reply((from, known), servers, out);
                self.persist_any(record);
            }
        }
    }

    /// Handles a message from a peer with this data directory, like [`Consensus::handle_message`].
    /// If another directory has taken its place, its votes and acknowledgements do not count (rule
    /// R46). The peer still receives entries, and thus learns that it was replaced.
    pub fn handle_message_of(
        &mut self,
        now: Tick,
        from: (ServerId, Incarnation),
        message: ConsensusMessage,
    ) {
        if let Some(message) = self.membership.discount(from, message) {
            self.handle_message(now, from.0, message);
        }
    }

    /// Reports that all writes up to and including `id` are on disk.
    pub fn handle_durable(&mut self, now: Tick, id: PersistId) {
        self.begin(now);
        for event in self.out.made_durable(self.now, id) {
            match event {
                DurableEvent::HardState(since) => self.await_votes(since),
                DurableEvent::SnapshotInstalled(meta) => self.finish_install(meta),
                DurableEvent::Repaired => self.finish_repair(),
                DurableEvent::Admitted => self.finish_admission(),
                DurableEvent::PeerIncarnation(peer) => {
                    self.admission.finish_peer(peer, &mut self.out)
                }
            }
        }
        self.count_own_vote();
        self.advance_commit();
        self.broadcast_commit();
        self.commit_with_leader();
        self.deliver();
        self.acknowledge();
        self.repair();
    }

    /// Appends a batch if this server leads the batch's term and the batch follows the last
    /// appended zxid (rule R3).
    ///
    /// # Errors
    ///
    /// Returns the reason the batch was refused; the log is unchanged.
    pub fn propose(&mut self, now: Tick, batch: ProposedBatch) -> Result<LogIndex, ProposeRefused> {
        self.begin(now);
        let term = batch.term;
        let RoleState::Leader(leader) = &self.role else {
            return Err(ProposeRefused::NotLeading { term });
        };
        if term != self.term {
            return Err(ProposeRefused::NotLeading { term });
        }
        let last = self.log.last_zxid();
        if batch.base_zxid != last && !mutation::is_on(Mutation::AppendUnchained) {
            return Err(ProposeRefused::Chain {
                base: batch.base_zxid,
                last,
            });
        }
        if !leader.has_room(batch.payload.len(), self.config.cache_bytes_max) {
            return Err(ProposeRefused::Full);
        }
        let index = self.log.last_index().next();
        self.append_own(Entry {
            index,
            term,
            last_zxid: batch.last_zxid,
            kind: EntryKind::Batch,
            payload: batch.payload,
        });
        self.send_appends_to_all();
        Ok(index)
    }

    /// Handles the timeouts that are due. Call it when `poll_timeout` has been reached.
    pub fn handle_timeout(&mut self, now: Tick) {
        self.begin(now);
        self.admission
            .request(self.now, self.membership.servers(), &mut self.out);
        if matches!(self.role, RoleState::Leader(_)) {
            self.tick_leader();
        } else {
            self.retry_reads();
            if self.now >= self.election_deadline {
                self.end_election_timeout();
            }
            self.repeat_vote_requests();
            self.check_leader();
        }
    }

    /// Returns when to call `handle_timeout` next. Every input can change this time.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Tick> {
        if let RoleState::Leader(leader) = &self.role {
            return Some(leader.heartbeat_due());
        }
        let others = [
            self.admission.request_due(self.membership.servers()),
            self.next_read_retry(),
            self.vote_requests_due(),
            self.leader_check_due(),
        ];
        let due = others.into_iter().flatten().min();
        Some(due.map_or(self.election_deadline, |due| {
            due.min(self.election_deadline)
        }))
    }

    /// Returns the next action. Actions must be carried out in order.
    pub fn poll_action(&mut self) -> Option<Action> {
        self.check_last_input();
        self.out
            .poll()
            .or_else(|| self.kept_log_changed())
            .or_else(|| self.mark_changed())
    }

    #[must_use]
    pub fn status(&self) -> ConsensusStatus {
        let (role, peers) = match &self.role {
            RoleState::Follower => (Role::Follower, Vec::new()),
            RoleState::PreCandidate(_) => (Role::PreCandidate, Vec::new()),
            RoleState::Candidate { .. } => (Role::Candidate, Vec::new()),
            RoleState::Leader(leader) => {
                (Role::Leader, leader.peers_at(self.now, &self.round_trips))
            }
        };
        ConsensusStatus {
            role,
            term: self.term,
            leader: self.leader(),
            last_index: self.log.last_index(),
            durable_index: self.out.durable(),
            commit_index: self.commit,
            may_vote: self.may_vote(),
            voters: self.membership.latest().voters().to_vec(),
            peers,
        }
    }

    /// Returns the last entry in the log, durable or not. A `ProposeRefused` event carries it (rule
    /// R3).
    #[must_use]
    pub fn last_appended(&self) -> LogIndex {
        self.log.last_index()
    }

    /// Returns the term of the last entry in the log, and the last transaction in it.
    #[must_use]
    pub fn log_end(&self) -> (Term, Zxid) {
        (self.log.last_term(), self.log.last_zxid())
    }

    /// Advances the time to that of an input. A leader that has lost its quorum steps down before
    /// it handles the input (rule R19).
    fn begin(&mut self, now: Tick) {
        self.advance_time(now);
        self.check_quorum();
    }

    fn advance_time(&mut self, now: Tick) {
        self.check_last_input();
        self.is_check_due = true;
        self.now = self.now.max(now);
    }

    /// Asserts the invariants once for each input: before its first action, or the next input.
    fn check_last_input(&mut self) {
        if core::mem::take(&mut self.is_check_due) {
            self.checked = self.checked.followed_by(self);
        }
    }

    /// Advances the time to that of a message. A follower's answer is counted before the quorum is
    /// checked.
    fn begin_message(&mut self, now: Tick, message: &ConsensusMessage) {
        match message {
            ConsensusMessage::AppendReply { .. } | ConsensusMessage::HeartbeatReply { .. } => {
                self.advance_time(now);
            }
            _ => self.begin(now),
        }
    }

    /// Returns whether this server's votes and acknowledgements count (rules R21, R23, R46).
    fn may_vote(&self) -> bool {
        let lost_all = !self.admission.is_admitted() && !mutation::is_on(Mutation::WipedVotes);
        let lost_some = self.damage.is_some() && !mutation::is_on(Mutation::DamagedVotes);
        let is_replaced = self.is_replaced(self.config.server, self.config.incarnation);
        !lost_all && !lost_some && !is_replaced
    }

    /// Writes records to the log, in order.
    fn persist(&mut self, records: Vec<LogRecord>) {
        self.out.persist(self.now, records, self.log.last_index());
    }

    fn persist_any(&mut self, record: Option<LogRecord>) {
        if let Some(record) = record {
            self.persist(vec![record]);
        }
    }

    fn persist_hard_state(&mut self) {
        self.persist(vec![LogRecord::HardState {
            term: self.term,
            vote: self.vote,
        }]);
    }

    /// Appends an entry that this server created.
    fn append_own(&mut self, entry: Entry) {
        if let RoleState::Leader(leader) = &mut self.role {
            leader.appended(&entry);
        }
        self.append_to_log(entry.clone());
        self.persist(vec![LogRecord::Entry(entry)]);
    }

    fn append_to_log(&mut self, entry: Entry) {
        match Configuration::from_entry(&entry) {
            Ok(Some(servers)) => {
                if entry.index == LogIndex(1) {
                    self.admission.set_founders(servers.voters().to_vec());
                }
                self.membership.append(entry.index, servers, &mut self.out);
            }
            Ok(None) => {}
            Err(_) => panic!("entry {} does not list the servers", entry.index),
        }
        self.log.append(entry);
    }
}
