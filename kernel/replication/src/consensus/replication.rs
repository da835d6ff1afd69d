//! Sending entries and heartbeats to the peers, and committing entries (Raft §5.3, §5.4; thesis
//! §10.2.1).

use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::entry::Entry;
use folkmoot_proto::peer::{AppendConflict, ConsensusMessage};
use folkmoot_proto::{LogIndex, ServerId, Term, Tick};

use super::backlog::Backlog;
use super::configuration::Configuration;
use super::leadership::Transfer;
use super::log_view::{before, entry_bytes};
use super::progress::{Progress, ProgressState};
use super::reads::PendingRead;
use super::round_trips::RoundTrips;
use super::{
    Action, Consensus, ConsensusConfig, LogReadId, LogReadRequest, PeerProgress, RoleState,
};
use crate::mutation::{self, Mutation};

/// The number of heartbeat rounds whose sending time is kept. Reads begin rounds only as fast as a quorum
/// answers them, so this lasts for minutes if the answers are late.
const ROUNDS_REMEMBERED_MAX: usize = 8192;

/// The size of the entries that a probe carries at most. The peer can refuse them, or answer a later probe
/// before they are durable. They are then sent again, which would take seconds on a thin link.
const PROBE_BYTES_MAX: usize = 16 * 1024;

/// Heartbeat intervals without progress after which an empty append asks what the peer has. More
/// than one, because a heartbeat can overtake a large append.
const PROBE_AFTER_HEARTBEATS: u64 = 3;

/// The state of a leader, for one term.
#[derive(Debug)]
pub(super) struct Leadership {
    /// The peers that would be poor leaders (rule R69).
    pub(super) avoided: Vec<ServerId>,
    server: ServerId,
    /// The no-op entry that began the term.
    pub(super) first_index: LogIndex,
    pub(super) peers: BTreeMap<ServerId, Progress>,
    /// The newest heartbeat round (rule R16); the first is 1.
    pub(super) round: u64,
    /// (Round, sending time), in ascending order.
    rounds: VecDeque<(u64, Tick)>,
    pub(super) since: Tick,
    heartbeat_due: Tick,
    /// The last entry that was announced as durable to any peer, which may have committed it before
    /// this server (rule R48).
    pub(super) announced: LogIndex,
    pub(super) reads: Vec<PendingRead>,
    pub(super) transfer: Option<Transfer>,
    /// The commit index at some time within the last election timeout, for learners.
    pub(super) committed_before: (Tick, LogIndex),
    /// Set while execution may accept client writes, because a quorum has disk space for them.
    pub(super) takes_writes: bool,
    /// Entries of this leader that are not yet delivered, because they are not committed or not
    /// durable here.
    undelivered: Backlog,
}

impl Leadership {
    pub(super) fn new(
        config: &ConsensusConfig,
        first_index: LogIndex,
        peers: &[ServerId],
        now: Tick,
    ) -> Self {
        let progress = |peer: &ServerId| (*peer, Progress::new(first_index, now));
        Self {
            server: config.server,
            first_index,
            peers: peers.iter().map(progress).collect(),
            round: 0,
            rounds: VecDeque::new(),
            since: now,
            heartbeat_due: now.plus_millis(config.heartbeat_ms),
            announced: LogIndex::ZERO,
            reads: Vec::new(),
            transfer: None,
            avoided: Vec::new(),
            committed_before: (now, first_index),
            takes_writes: true,
            undelivered: Backlog::default(),
        }
    }

    pub(super) fn heartbeat_due(&self) -> Tick {
        self.heartbeat_due
    }

    pub(super) fn take_reads(&mut self) -> Vec<PendingRead> {
        std::mem::take(&mut self.reads)
    }

    /// Returns whether a batch may be appended. It may not while leadership is being transferred,
    /// or while too many bytes wait for the peers or the local disk. If nothing is waiting, a batch
    /// of any size fits.
    pub(super) fn has_room(&self, payload_bytes: usize, bytes_max: usize) -> bool {
        let fits = self.undelivered.bytes() + payload_bytes <= bytes_max;
        self.transfer.is_none() && (fits || self.undelivered.is_empty())
    }

    pub(super) fn appended(&mut self, entry: &Entry) {
        self.undelivered.add(entry);
    }

    pub(super) fn delivered(&mut self, index: LogIndex) {
        self.undelivered.remove_up_to(index);
    }

    /// Returns the highest value that a quorum has reached. This server has the value `own`, and
    /// another one that of its progress.
    pub(super) fn quorum_value<T: Ord + Copy>(
        &self,
        configuration: &Configuration,
        own: T,
        of_peer: impl Fn(&Progress) -> T,
    ) -> Option<T> {
        configuration.quorum_value(|server| match server == self.server {
            true => Some(own),
            false => self.peers.get(&server).map(&of_peer),
        })
    }

    /// Returns the peer with the longest log, among the `eligible` ones that stay voters. Avoided
    /// ones come last.
    pub(super) fn most_advanced(
        &self,
        configuration: &Configuration,
        eligible: impl Fn(ServerId, &Progress) -> bool,
    ) -> Option<ServerId> {
        let peers = self.peers.iter();
        peers
            .filter(|(peer, progress)| {
                configuration.stays_voter(**peer) && eligible(**peer, progress)
            })
            .max_by_key(|(peer, progress)| (!self.avoided.contains(peer), progress.counted_index))
            .map(|(peer, _)| *peer)
    }

    /// Returns the newest round that a quorum has answered.
    pub(super) fn quorum_round(&self, configuration: &Configuration) -> u64 {
        self.quorum_value(configuration, self.round, |progress| progress.acked_round)
            .unwrap_or_default()
    }

    /// Returns whether a quorum still answers. A new leader gives each peer its timeout for the first answer.
    pub(super) fn has_contact(
        &self,
        round_trips: &RoundTrips,
        configuration: &Configuration,
        now: Tick,
    ) -> bool {
        let answers = |server| {
            let is_in_time = |progress: &Progress| {
                now.millis_since(progress.last_contact(self.since))
                    < round_trips.patience_ms(server)
            };
            server == self.server || self.peers.get(&server).is_some_and(is_in_time)
        };
        configuration.has_quorum(answers)
    }

    /// Returns the age of the newest round that a quorum has answered. A renewal of a lease waits that long.
    pub(super) fn lateness_ms(&self, configuration: &Configuration, now: Tick) -> u64 {
        let sent = self.sending_time(self.quorum_round(configuration));
        now.millis_since(sent.unwrap_or(self.since))
    }

    pub(super) fn peers_at(&self, now: Tick, round_trips: &RoundTrips) -> Vec<PeerProgress> {
        let describe = |(server, progress): (&ServerId, &Progress)| PeerProgress {
            server: *server,
            match_index: progress.match_index,
            last_contact_ms: progress.contact.map(|contact| now.millis_since(contact)),
            is_up: progress.is_up(now, round_trips.patience_ms(*server)),
            awaited_ms: progress.awaited_ms(now),
            applied_index: progress.applied,
        };
        self.peers.iter().map(describe).collect()
    }

    fn sending_time(&self, round: u64) -> Option<Tick> {
        let found = self
            .rounds
            .binary_search_by_key(&round, |(round, _)| *round)
            .ok()?;
        self.rounds.get(found).map(|(_, at)| *at)
    }
}

/// Returns the commit index to send to a peer: never more than the peer has acknowledged (rule
/// R18).
fn commit_for(progress: &Progress, commit: LogIndex) -> LogIndex {
    if mutation::is_on(Mutation::CommitUnverified) {
        return commit;
    }
    commit.min(progress.match_index)
}

impl Consensus {
    /// Handles a leader's timeouts: heartbeats and overdue transfers.
    pub(super) fn tick_leader(&mut self) {
        self.end_overdue_transfer();
        self.check_room();
        if let RoleState::Leader(leader) = &mut self.role
            && self.now >= leader.heartbeat_due
        {
            leader.heartbeat_due = self.now.plus_millis(self.config.heartbeat_ms);
            if self.now.millis_since(leader.committed_before.0) >= self.config.election_timeout_ms {
                leader.committed_before = (self.now, self.commit);
            }
            self.continue_change();
            self.broadcast_heartbeat();
        }
    }

    /// Begins a round: sends a heartbeat to every peer. The answers also confirm touches and reads
    /// (rules R16, R20).
    pub(super) fn broadcast_heartbeat(&mut self) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        leader.round += 1;
        leader.rounds.push_back((leader.round, self.now));
        if leader.rounds.len() > ROUNDS_REMEMBERED_MAX {
            leader.rounds.pop_front();
        }
        for (peer, progress) in &mut leader.peers {
            progress.sent_commit = commit_for(progress, self.commit);
            self.out.send(
                *peer,
                ConsensusMessage::Heartbeat {
                    term: self.term,
                    commit: progress.sent_commit,
                    round: leader.round,
                    durable: None,
                },
            );
        }
    }

    pub(super) fn send_appends_to_all(&mut self) {
        let RoleState::Leader(leader) = &self.role else {
            return;
        };
        for peer in leader.peers.keys().copied().collect::<Vec<_>>() {
            self.send_appends(peer);
        }
    }

    /// Sends a peer the entries that it lacks, as far as flow control allows.
    pub(super) fn send_appends(&mut self, to: ServerId) {
        while let Some(entries) = self.next_entries(to) {
            self.send_append(to, entries);
        }
    }

    /// Returns the entries of the next append to a peer. Returns none if nothing may be sent now,
    /// or if the entries must be read from disk first.
    fn next_entries(&mut self, to: ServerId) -> Option<Vec<Entry>> {
        let RoleState::Leader(leader) = &mut self.role else {
            return None;
        };
        let progress = leader.peers.get_mut(&to)?;
        let (from, last) = (progress.next_index, self.log.last_index());
        let is_probe = matches!(progress.state, ProgressState::Probe { .. });
        let has_something_to_send = from <= last || is_probe;
        if !has_something_to_send || !progress.may_send(&self.config) {
            return None;
        }
        if from <= self.log.base_index() {
            progress.state = ProgressState::Snapshot(None);
            self.out.push(Action::SnapshotNeeded {
                to,
                term: self.term,
            });
            return None;
        }
        let bytes_max = self.config.append_bytes_max;
        let cached = self.log.cached(from, last, bytes_max);
        if cached.is_none() {
            let id = self.next_log_read;
            self.next_log_read = LogReadId(id.0 + 1);
            progress.reading = Some((id, from));
            self.out.push(Action::ReadLog(LogReadRequest {
                id,
                from,
                to: before(self.log.cached_first()),
                bytes_max,
            }));
        }
        cached
    }

    /// Sends an append with these entries, which begin at the peer's `next_index`; the list may be
    /// empty. Appends need not wait for the local disk (rule R17): the leader's term has been
    /// durable since before its election.
    pub(super) fn send_append(&mut self, to: ServerId, mut entries: Vec<Entry>) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(progress) = leader.peers.get_mut(&to) else {
            return;
        };
        let prev_index = before(progress.next_index);
        let Some(prev_term) = self.log.term_at(prev_index) else {
            return;
        };
        let is_probe = matches!(progress.state, ProgressState::Probe { .. });
        if is_probe && entries.iter().map(entry_bytes).sum::<usize>() > PROBE_BYTES_MAX {
            entries.clear();
        }
        let last = LogIndex(prev_index.0 + entries.len() as u64);
        assert!(
            entries.last().is_none_or(|entry| entry.index == last),
            "{} entries for server {to} do not follow entry {prev_index}",
            entries.len(),
        );
        progress.sent(self.now, last, entries.iter().map(entry_bytes).sum());
        progress.sent_commit = commit_for(progress, self.commit);
        self.out.push(Action::Send {
            to,
            message: ConsensusMessage::Append {
                term: self.term,
                prev_index,
                prev_term,
                commit: progress.sent_commit,
                round: leader.round,
                entries,
            },
        });
    }

    /// Records the round that a follower has answered. Returns whether the rest of the answer
    /// applies: this server still leads, in the term of the answer.
    pub(super) fn observe_follower(
        &mut self,
        from: ServerId,
        term: folkmoot_proto::Term,
        round: u64,
        is_voting: bool,
    ) -> bool {
        if term > self.term {
            self.adopt_term(term, Some(from));
            return false;
        }
        let RoleState::Leader(leader) = &mut self.role else {
            return false;
        };
        if term < self.term || round == 0 || round > leader.round {
            return false;
        }
        let contact = match mutation::is_on(Mutation::ContactFromSending) {
            true => leader.sending_time(round),
            false => Some(self.now),
        };
        let Some(progress) = leader.peers.get_mut(&from) else {
            return false;
        };
        if is_voting {
            progress.joins = None;
            progress.acked_round = progress.acked_round.max(round);
            progress.contact = progress.contact.max(contact);
        }
        self.check_quorum();
        self.leads()
    }

    pub(super) fn handle_append_reply(
        &mut self,
        from: ServerId,
        result: Result<LogIndex, AppendConflict>,
        is_voting: bool,
        is_committed: Option<bool>,
    ) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(progress) = leader.peers.get_mut(&from) else {
            return;
        };
        match result {
            Ok(index) if index <= self.log.last_index() => {
                progress.matched(self.now, index, is_voting);
                // An announcement that has crossed this reply commits the entries (rule R48).
                let is_announced = (leader.first_index..=progress.sent_durable).contains(&index);
                if is_committed.is_some_and(|is_yet| is_yet || (is_voting && is_announced)) {
                    progress.sent_commit = progress.sent_commit.max(index);
                }
                self.leave_snapshot(from, index);
            }
            Ok(_) => return,
            Err(conflict) => {
                let acknowledged = progress.counted_index;
                if !progress.conflicted(&conflict, is_voting, &self.log) {
                    return;
                }
                let left = progress.counted_index;
                if is_voting && left < acknowledged {
                    self.out.push(Action::AcknowledgedLost {
                        by: from,
                        acknowledged,
                        left,
                    });
                }
            }
        }
        self.advance_commit();
        self.send_appends(from);
        self.broadcast_commit();
        self.finish_transfer();
        self.complete_reads();
    }

    pub(super) fn handle_heartbeat_reply(
        &mut self,
        from: ServerId,
        (round, is_voting): (u64, bool),
        verified: LogIndex,
        applied: Option<LogIndex>,
    ) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(progress) = leader.peers.get_mut(&from) else {
            return;
        };
        progress.applied = applied;
        let stall_ms = self.config.heartbeat_ms * PROBE_AFTER_HEARTBEATS;
        let verified = verified.min(self.log.last_index());
        if progress.heartbeat_answered(self.now, (round, is_voting), verified, stall_ms) {
            if mutation::is_on(Mutation::ResendUnasked) {
                progress.probe_from(verified.max(progress.match_index).next());
                self.send_appends(from);
            } else if self.log.term_at(before(progress.next_index)).is_some() {
                self.send_append(from, Vec::new());
            } else {
                // An append names the term of the entry before it. That entry is compacted, so the
                // peer needs a snapshot.
                progress.probe_from(progress.next_index);
                self.send_appends(from);
            }
        }
        self.leave_snapshot(from, verified);
        self.complete_reads();
    }

    /// Commits the entries that a quorum has on disk. This server counts only entries on its own
    /// disk (rule R17), and commits only up to an entry of its own term (Raft §5.4.2, Figure 8).
    /// Followers are notified immediately (rule R19).
    pub(super) fn advance_commit(&mut self) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        let own = if mutation::is_on(Mutation::LeaderCountsUndurable) {
            self.log.last_index()
        } else {
            self.out.durable()
        };
        let latest = self.membership.latest();
        let on_quorum = leader.quorum_value(latest, own, |progress| progress.counted_index);
        let Some(commit) = on_quorum.filter(|index| *index > self.commit) else {
            return;
        };
        let is_own_term = self.log.term_at(commit) == Some(self.term);
        if !is_own_term && !mutation::is_on(Mutation::CommitEarlierTerm) {
            return;
        }
        self.commit = commit;
        self.commit_servers();
        self.deliver();
        self.send_appends_to_all();
        self.broadcast_commit();
        self.complete_reads();
    }

    /// Sends the commit index to the peers that have not just received it with an append, limited
    /// to the entries that each has acknowledged. A peer that is a quorum together with this server
    /// also receives the last entry on this server's disk, if it is still writing it (rule R48).
    pub(super) fn broadcast_commit(&mut self) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        if mutation::is_on(Mutation::SilentCommit) {
            return;
        }
        let own = match mutation::is_on(Mutation::AnnounceUndurable) {
            true => self.log.last_index(),
            false => self.out.durable(),
        };
        let is_quorum = |peer: ServerId| {
            let both = |server| server == peer || server == self.config.server;
            let latest = self.membership.latest();
            latest.has_quorum_unless(Mutation::AnnounceToOneMajority, both)
                || mutation::is_on(Mutation::AnnounceWithoutQuorum)
        };
        for (peer, progress) in &mut leader.peers {
            let is_announced = progress.state == ProgressState::Replicate
                && own < progress.next_index
                && own > progress.sent_durable.max(progress.match_index)
                && is_quorum(*peer);
            let durable = is_announced.then_some(own);
            if is_announced {
                progress.sent_durable = own;
                leader.announced = own;
            }
            let commit = commit_for(progress, self.commit);
            if progress.sent_commit < commit || is_announced {
                progress.sent_commit = commit;
                self.out.send(
                    *peer,
                    ConsensusMessage::Heartbeat {
                        term: self.term,
                        commit,
                        round: leader.round,
                        durable,
                    },
                );
            }
        }
    }

    /// Returns the record of a peer, if this server leads `term`.
    pub(super) fn progress_in_term(&mut self, peer: ServerId, term: Term) -> Option<&mut Progress> {
        match &mut self.role {
            RoleState::Leader(leader) if term == self.term => leader.peers.get_mut(&peer),
            _ => None,
        }
    }
}
