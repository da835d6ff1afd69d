//! Timeouts, votes, becoming leader and stepping down (Raft §5.2, §5.4.1; thesis §4.2.3, §9.6).

use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_proto::{LogIndex, ServerId, Term, Tick};
use rand_core::Rng as _;

use super::replication::Leadership;
use super::role_change::{Cause, Change, RoleChange};
use super::{Consensus, ConsensusEvent, RoleState};
use crate::mutation::{self, Mutation};

/// Election timeouts that slow disks can add at most to the wait for votes. A later vote still
/// counts until the next election begins.
const DISK_TIMEOUTS_MAX: u64 = 10;

impl Consensus {
    pub(super) fn is_electable(&self) -> bool {
        self.may_vote() && self.membership.latest().is_voter(self.config.server)
    }

    /// Records the round trip to a peer, as the transport has measured it.
    pub fn set_round_trip(&mut self, peer: ServerId, millis: u64) {
        self.round_trips.set(peer, millis);
    }

    /// Returns the round trip within which this server reaches a majority, among the peers that `are_up`.
    pub(crate) fn round_trip_to_majority(&self, are_up: impl Fn(ServerId) -> bool) -> Option<u64> {
        self.round_trips
            .to_majority(self.membership.latest(), are_up)
    }

    /// Restarts the election timer with a random timeout (Raft §5.2). It follows the round trip to those
    /// that this server waits for: its leader, or else a majority.
    pub(super) fn postpone_election(&mut self) {
        let round_trip_ms = match self.leader() {
            Some(leader) => self.round_trips.to_peer(leader),
            None => self.round_trip_to_majority(|_| true).unwrap_or(0),
        };
        let spread_us = self
            .round_trips
            .spread_ms(round_trip_ms)
            .saturating_mul(1000);
        let random_us = self.rng.next_u64() % spread_us.max(1);
        let earliest = self
            .now
            .plus_millis(self.round_trips.timeout_ms(round_trip_ms));
        self.election_deadline = Tick(earliest.0.saturating_add(random_us));
    }

    /// Ends the election timer within one heartbeat interval. Several followers usually do this at
    /// the same time. With a random wait, the first one is elected before the next one begins.
    pub(super) fn hasten_election(&mut self) {
        let longest_us = self.config.heartbeat_ms.saturating_mul(1000).max(1);
        let soon = Tick(self.now.0.saturating_add(self.rng.next_u64() % longest_us));
        self.election_deadline = self.election_deadline.min(soon);
    }

    /// Restarts the election timer after this server has voted, for itself or for another server;
    /// `since` is the time at which it began to write that vote to disk. The votes of the others
    /// can take twice as long, because a busy disk finishes an earlier write first. A new election
    /// before that would void them.
    pub(super) fn await_votes(&mut self, since: Tick) {
        // A candidate's requests have waited for the disk until now.
        self.votes_asked_at = self.now;
        self.postpone_election();
        let longest_ms = DISK_TIMEOUTS_MAX * self.config.election_timeout_ms;
        let disks_ms = (2 * self.now.millis_since(since)).min(longest_ms);
        self.election_deadline = self.election_deadline.plus_millis(disks_ms);
    }

    /// Handles the end of the election timer: no message of a leader has arrived in time, or an
    /// election has had no result.
    pub(super) fn end_election_timeout(&mut self) {
        self.note_end_of_leader(Cause::Timeout);
        if self.is_electable() && self.out.hard_state_is_durable() {
            return self.become_pre_candidate();
        }
        // This server cannot start an election, or its last vote is not durable yet. It must still
        // report that there is no leader.
        self.set_leader(None);
        self.postpone_election();
    }

    /// Requests pre-votes before raising the term (thesis §9.6): a server that was cut off must not
    /// depose a leader that the others can reach. A candidate continues to count the votes of its
    /// term, which slow disks may have delayed.
    fn become_pre_candidate(&mut self) {
        let me = self.config.server;
        if self.membership.latest().is_single_voter(me) {
            self.note(Change::SeeksElection(Cause::OnlyVoter));
            return self.become_candidate(false);
        }
        self.role_changes.note_election(self.term);
        if let RoleState::Candidate { next_term, .. } = &mut self.role {
            *next_term = vec![me];
            self.postpone_election();
        } else {
            self.become_follower(self.term, None);
            self.role = RoleState::PreCandidate(vec![me]);
        }
        self.ask_for_votes(true, false, &[]);
    }

    /// Starts an election. `transfer` is set if the leader requested it.
    pub(super) fn become_candidate(&mut self, transfer: bool) {
        self.become_follower(self.term, None);
        self.term = self.term.next();
        self.vote = Some(self.config.server);
        if !mutation::is_on(Mutation::CandidateKeepsVerified) {
            self.following.reset();
        }
        self.role = RoleState::Candidate {
            votes: Vec::new(),
            next_term: Vec::new(),
            transfer,
        };
        self.persist_hard_state();
        self.ask_for_votes(false, transfer, &[]);
    }

    /// Returns when to repeat the requests of an election. A connection that is being opened loses
    /// messages, and a server that writes its term does not answer a pre-vote.
    pub(super) fn vote_requests_due(&self) -> Option<Tick> {
        let asks = match self.role {
            RoleState::PreCandidate(_) => true,
            RoleState::Candidate { .. } => self.out.hard_state_is_durable(),
            RoleState::Follower | RoleState::Leader(_) => false,
        };
        asks.then(|| self.votes_asked_at.plus_millis(self.config.heartbeat_ms))
    }

    /// Asks the voters again that have not granted the request. A candidate does not repeat its
    /// pre-votes for the next term, which would void the votes that slow disks are still writing.
    pub(super) fn repeat_vote_requests(&mut self) {
        if self.vote_requests_due().is_none_or(|due| due > self.now) {
            return;
        }
        match &self.role {
            RoleState::PreCandidate(votes) => self.ask_for_votes(true, false, &votes.clone()),
            RoleState::Candidate {
                votes, transfer, ..
            } => self.ask_for_votes(false, *transfer, &votes.clone()),
            RoleState::Follower | RoleState::Leader(_) => {}
        }
    }

    fn ask_for_votes(&mut self, pre: bool, transfer: bool, granted: &[ServerId]) {
        self.votes_asked_at = self.now;
        let term = if pre { self.term.next() } else { self.term };
        for to in self.membership.peers() {
            if !self.membership.latest().is_voter(to) || granted.contains(&to) {
                continue;
            }
            self.out.send(
                to,
                ConsensusMessage::VoteRequest {
                    term,
                    pre,
                    last_index: self.log.last_index(),
                    last_term: self.log.last_term(),
                    transfer,
                },
            );
        }
    }

    /// Returns whether a log with this last entry is at least as up to date as this server's (Raft
    /// §5.4.1).
    pub(super) fn is_covered_by(&self, last_index: LogIndex, last_term: Term) -> bool {
        (last_term, last_index) >= (self.log.last_term(), self.log.last_index())
    }

    /// Answers a pre-vote request. The answer promises nothing. Every sender is answered, even one
    /// that is not in this server's configuration (rule R21).
    ///
    /// No answer is sent while a vote is being written to disk. It could only be sent after that
    /// vote, and would begin the next election when the present one is already decided.
    pub(super) fn handle_pre_vote_request(
        &mut self,
        from: ServerId,
        term: Term,
        has_our_log: bool,
    ) {
        if !self.out.hard_state_is_durable() {
            return;
        }
        let free = self.vote.is_none_or(|vote| vote == from);
        let in_time = term > self.term || (term == self.term && free);
        let granted = in_time && has_our_log && self.may_vote() && !self.has_live_leader();
        // The sender cannot win this server's vote, but is ready to give its own. A pre-candidate
        // asks it again in any case.
        let is_follower = matches!(self.role, RoleState::Follower);
        if in_time && !has_our_log && is_follower && self.has_lost_leader() {
            self.hasten_election();
        }
        if granted && from > self.config.server {
            self.yield_to_rival();
        }
        let term = if granted { term } else { self.term };
        self.out.send(
            from,
            ConsensusMessage::VoteReply {
                term,
                pre: true,
                granted,
            },
        );
    }

    /// Stops asking for pre-votes. Two servers whose requests cross would both become candidates, split
    /// the votes, and wait for another timeout (rule R19). A server does this only once for each election,
    /// because its rival may be unable to win.
    fn yield_to_rival(&mut self) {
        if matches!(self.role, RoleState::PreCandidate(_))
            && !mutation::is_on(Mutation::RivalsBothStand)
            && !std::mem::replace(&mut self.following.has_given_way, true)
        {
            self.role = RoleState::Follower;
        }
    }

    /// Returns whether this server has followed a leader in this term, and no longer has contact.
    /// There is then no election in this term that it could disturb.
    fn has_lost_leader(&self) -> bool {
        self.following.round > 0 && !self.has_live_leader()
    }

    /// Answers a vote request. While a server is in contact with a leader, it ignores even the
    /// candidate's term, so that a single server that has lost the leader cannot depose it (thesis
    /// §4.2.3). A leadership transfer is exempt, because the leader itself requested it.
    pub(super) fn handle_vote_request(
        &mut self,
        from: ServerId,
        term: Term,
        has_our_log: bool,
        transfer: bool,
    ) {
        let ignores_candidates = self.has_live_leader() && !transfer;
        if term > self.term && !ignores_candidates {
            self.adopt_term(term, Some(from));
        }
        let free = self.vote.is_none_or(|vote| vote == from);
        let granted =
            term == self.term && self.leader().is_none() && free && has_our_log && self.may_vote();
        // A candidate that receives no answers repeats its request for ever. That must not keep this
        // server from starting an election.
        if granted && self.vote.is_none() {
            self.vote = Some(from);
            self.persist_hard_state();
            self.role = RoleState::Follower;
            self.postpone_election();
        }
        self.out.send(
            from,
            ConsensusMessage::VoteReply {
                term: self.term,
                pre: false,
                granted,
            },
        );
    }

    pub(super) fn handle_vote_reply(
        &mut self,
        from: ServerId,
        term: Term,
        pre: bool,
        granted: bool,
    ) {
        let asked_for = if pre { self.term.next() } else { self.term };
        if term > self.term && !(pre && granted) {
            return self.adopt_term(term, Some(from));
        }
        if !granted || term != asked_for {
            return;
        }
        match &mut self.role {
            RoleState::PreCandidate(votes)
            | RoleState::Candidate {
                next_term: votes, ..
            } if pre => {
                add(votes, from);
                let votes = votes.clone();
                if self
                    .membership
                    .latest()
                    .has_quorum_unless(Mutation::ElectedByOneMajority, |voter| {
                        votes.contains(&voter)
                    })
                {
                    self.become_candidate(false);
                }
            }
            RoleState::Candidate { votes, .. } if !pre => {
                add(votes, from);
                self.become_leader_if_elected();
            }
            _ => {}
        }
    }

    /// Counts a candidate's own vote once it is durable, like the votes of the others (rule R17).
    pub(super) fn count_own_vote(&mut self) {
        let me = self.config.server;
        if self.out.hard_state_is_durable()
            && let RoleState::Candidate { votes, .. } = &mut self.role
            && !votes.contains(&me)
        {
            add(votes, me);
            self.become_leader_if_elected();
        }
    }

    fn become_leader_if_elected(&mut self) {
        let RoleState::Candidate { votes, .. } = &self.role else {
            return;
        };
        if self
            .membership
            .latest()
            .has_quorum_unless(Mutation::ElectedByOneMajority, |voter| {
                votes.contains(&voter)
            })
        {
            self.become_leader();
        }
    }

    /// Becomes leader, and appends a no-op entry: entries of earlier terms are committed only
    /// together with one of the new term (Raft §5.4.2, §8). The no-op uses no zxid (rule R3).
    fn become_leader(&mut self) {
        let first_index = self.log.last_index().next();
        let leader = Leadership::new(
            &self.config,
            first_index,
            &self.membership.peers(),
            self.now,
        );
        self.role = RoleState::Leader(Box::new(leader));
        self.note(Change::Elected);
        self.out.push(ConsensusEvent::Elected {
            term: self.term,
            first_index,
        });
        self.set_leader(Some(self.config.server));
        self.append_own(Entry {
            index: first_index,
            term: self.term,
            last_zxid: self.log.last_zxid(),
            kind: EntryKind::NoOp,
            payload: bytes::Bytes::new(),
        });
        self.broadcast_heartbeat();
        self.send_appends_to_all();
    }

    /// Waits for a leader in the higher term that `from` has sent.
    pub(super) fn adopt_term(&mut self, term: Term, from: Option<ServerId>) {
        self.note_end_of_leader(Cause::HigherTerm(term, from));
        self.become_follower(term, None);
    }

    /// Becomes a follower of `leader`, or waits for a leader, in `term`. A leader steps down first.
    /// In a new term, the leader is recorded as this server's vote, so that the server does not
    /// vote for another one after a restart.
    pub(super) fn become_follower(&mut self, term: Term, leader: Option<ServerId>) {
        assert!(
            term >= self.term,
            "the term would go back from {} to {term}",
            self.term
        );
        self.step_down();
        self.role = RoleState::Follower;
        if term > self.term {
            self.term = term;
            self.vote = leader;
            self.following.reset();
            self.persist_hard_state();
        }
        self.set_leader(leader);
        self.postpone_election();
    }

    fn step_down(&mut self) {
        if let RoleState::Leader(leader) = &mut self.role {
            let reads = leader.take_reads();
            self.role = RoleState::Follower;
            self.out.push(ConsensusEvent::Deposed { term: self.term });
            self.lose_reads(reads);
        }
    }

    /// Returns the leader of this term, once this server has received a message from it.
    #[must_use]
    pub fn leader(&self) -> Option<ServerId> {
        self.leader_in_term.map(|(_, leader)| leader)
    }

    /// Records the leader. Read barriers requested from another leader are lost (rule R20).
    pub(super) fn set_leader(&mut self, leader: Option<ServerId>) {
        let in_term = leader.map(|leader| (self.term, leader));
        if self.leader_in_term == in_term {
            return;
        }
        self.leader_in_term = in_term;
        for (context, _) in std::mem::take(&mut self.forwarded_reads) {
            self.out.push(ConsensusEvent::ReadLost { context });
        }
        self.out.push(ConsensusEvent::LeaderChanged {
            term: self.term,
            leader,
        });
    }

    /// Returns whether a leader has been in contact within its timeout. This is always true on the leader
    /// itself, because `check_quorum` has just run.
    fn has_live_leader(&self) -> bool {
        let contact = self.leader().zip(self.following.last_contact);
        let is_recent =
            |(leader, at)| self.now.millis_since(at) < self.round_trips.patience_ms(leader);
        self.leads() || contact.is_some_and(is_recent)
    }

    /// Steps down if a quorum has stopped answering (rule R19, thesis §6.2). Its heartbeats would otherwise keep
    /// the followers from electing a leader that works.
    ///
    /// A late answer counts like any other. No rule of safety depends on this check: commits, reads and leases
    /// each need answers to their own entry or round, which a deposed leader cannot get.
    pub(super) fn check_quorum(&mut self) {
        if mutation::is_on(Mutation::StayWithoutQuorum) {
            return;
        }
        if let RoleState::Leader(leader) = &self.role
            && !leader.has_contact(&self.round_trips, self.membership.latest(), self.now)
        {
            self.note_end_of_leader(Cause::NoQuorum);
            self.become_follower(self.term, None);
        }
    }

    /// Returns the changes of this server's role since the last call, oldest first, and at most the
    /// last 64. They have no effect on consensus.
    pub fn take_role_changes(&mut self) -> Vec<RoleChange> {
        self.role_changes.take()
    }

    pub(super) fn note(&mut self, change: Change) {
        self.role_changes.note(self.term, change);
    }

    /// Records that the present leader, which can be this server, is about to be given up.
    pub(super) fn note_end_of_leader(&mut self, cause: Cause) {
        match self.leader() {
            Some(_) if self.leads() => self.note(Change::StepsDown(cause)),
            Some(leader) => self.note(Change::LostLeader(leader, cause)),
            None => {}
        }
    }
}

fn add(votes: &mut Vec<ServerId>, voter: ServerId) {
    if !votes.contains(&voter) {
        votes.push(voter);
    }
}
