//! A follower's part of replication: appending, acknowledging and committing entries (Raft §5.3).

use folkmoot_proto::entry::Entry;
use folkmoot_proto::peer::{AppendConflict, ConsensusMessage};
use folkmoot_proto::{LogIndex, ServerId, Term, Tick};

use super::role_change::{Cause, Change};
use super::validation::{are_of_leader, stop_for_lost_safety};
use super::{Action, Consensus, RoleState};
use crate::log::LogRecord;
use crate::mutation::{self, Mutation};

/// A server's record of the leader of its term. It lasts until the term or the process ends.
#[derive(Debug, Default)]
pub(super) struct FollowerState {
    /// The last entry that is known to match the leader's log (rule R18).
    pub(super) verified: LogIndex,
    /// The newest round of the leader; 0 before its first message.
    pub(super) round: u64,
    /// The newest round whose heartbeat this server has answered.
    answered_round: u64,
    /// The last entry that this server has acknowledged.
    pub(super) acknowledged: LogIndex,
    /// The last entry that the leader has announced as durable (rule R48).
    leader_durable: LogIndex,
    pub(super) last_contact: Option<Tick>,
    /// This server has left the election of the next leader to a rival.
    pub(super) has_given_way: bool,
}

/// The damage of a log that lost data below its durable mark (rule R23).
#[derive(Debug)]
pub(super) struct Damage {
    up_to: LogIndex,
    /// Set once the `Repaired` record is being written.
    is_repaired: bool,
}

impl Damage {
    pub(super) const fn new(up_to: LogIndex) -> Self {
        Self {
            up_to,
            is_repaired: false,
        }
    }
}

impl FollowerState {
    /// Forgets the leader, because a new term begins.
    pub(super) fn reset(&mut self) {
        let former = core::mem::take(self);
        if mutation::is_on(Mutation::AnnouncementOutlastsTerm) {
            self.leader_durable = former.leader_durable;
        }
    }
}

impl Consensus {
    /// Handles the arrival of a leader's message. Returns whether it belongs to this term. A
    /// deposed leader receives the current term (rule R19), with round 0, which no real round has.
    /// An answer that repeated the round of an earlier term would count for a round of *this* term.
    pub(super) fn observe_leader(&mut self, from: ServerId, term: Term, round: u64) -> bool {
        self.leader_checks.observe_leader(term, self.now);
        if term < self.term {
            let answered = mutation::is_on(Mutation::DeposedAnsweredInRound);
            self.out.send(
                from,
                ConsensusMessage::HeartbeatReply {
                    term: self.term,
                    round: if answered { round } else { 0 },
                    verified: LogIndex::ZERO,
                    is_voting: false,
                    applied: None,
                },
            );
            return false;
        }
        if term > self.term || self.leader() != Some(from) {
            if let Some(other) = self.leader().filter(|_| term == self.term) {
                stop_for_lost_safety(format_args!(
                    "there are two leaders in term {term}, servers {other} and {from}"
                ));
            }
            self.note_end_of_leader(Cause::HigherTerm(term, Some(from)));
            self.become_follower(term, Some(from));
            self.note(Change::Follows(from));
        }
        self.following.last_contact = Some(self.now);
        self.following.has_given_way = false;
        self.following.round = self.following.round.max(round);
        self.postpone_election();
        true
    }

    pub(super) fn handle_heartbeat(&mut self, from: ServerId, commit: LogIndex, round: u64) {
        self.follow_commit(commit);
        if round <= self.following.answered_round {
            return;
        }
        self.following.answered_round = round;
        self.out.send(
            from,
            ConsensusMessage::HeartbeatReply {
                term: self.term,
                round,
                verified: self.following.verified,
                is_voting: self.may_vote(),
                applied: Some(self.applied),
            },
        );
        if !self.has_room {
            // The leader forgets the report after one election timeout.
            let term = self.term;
            self.out.send(from, ConsensusMessage::NoRoom { term });
        }
        self.admission.ask_to_join(from, self.term, &mut self.out);
    }

    pub(super) fn handle_append(
        &mut self,
        prev_index: LogIndex,
        prev_term: Term,
        commit: LogIndex,
        entries: Vec<Entry>,
    ) {
        if !are_of_leader(self.term, (prev_index, prev_term), &entries) {
            return;
        }
        if let Some(conflict) = self.conflict_at(prev_index, prev_term) {
            return self.answer_append(Err(conflict));
        }
        let end = LogIndex(prev_index.0 + entries.len() as u64);
        self.append_missing(entries);
        self.following.verified = self.following.verified.max(end).max(self.commit);
        self.follow_commit(commit);
        let acknowledgeable = self.acknowledgeable();
        if acknowledgeable >= end {
            self.following.acknowledged = acknowledgeable;
            self.answer_append(Ok(acknowledgeable));
        }
        self.repair();
    }

    /// Returns the conflict if the log does not match the leader's at `prev_index`. Committed
    /// entries are in the log of every later leader (Raft §5.4.3), so a difference there is a
    /// loss of safety and not a conflict.
    fn conflict_at(&self, prev_index: LogIndex, prev_term: Term) -> Option<AppendConflict> {
        let own = self.log.term_at(prev_index);
        if prev_index <= self.commit {
            self.compare_with_committed(prev_index, prev_term);
            return None;
        }
        if own == Some(prev_term) {
            return None;
        }
        let first_index = match own {
            Some(_) => self.log.run_start(prev_index).max(self.commit.next()),
            None => self.log.last_index().next(),
        };
        Some(AppendConflict {
            prev_index,
            term: own,
            first_index,
        })
    }

    fn compare_with_committed(&self, index: LogIndex, term: Term) {
        if let Some(own) = self.log.term_at(index).filter(|own| *own != term) {
            stop_for_lost_safety(format_args!(
                "entry {index} is committed with term {own}, and the leader of term {} has it with \
                 term {term}",
                self.term,
            ));
        }
    }

    /// Appends the entries that the log lacks. Only an entry with another term replaces existing
    /// ones: a delayed message with fewer entries must not truncate the log (Raft §5.3).
    fn append_missing(&mut self, entries: Vec<Entry>) {
        let mut records = Vec::new();
        for entry in entries {
            if entry.index <= self.commit {
                self.compare_with_committed(entry.index, entry.term);
                continue;
            }
            if entry.index <= self.log.last_index() {
                if self.log.term_at(entry.index) == Some(entry.term) {
                    continue;
                }
                records.push(self.truncate_before(entry.index));
            }
            self.append_to_log(entry.clone());
            records.push(LogRecord::Entry(entry));
        }
        if !records.is_empty() {
            self.persist(records);
        }
    }

    /// Truncates the entries from `index` on, which an earlier leader had appended (rule R24).
    fn truncate_before(&mut self, index: LogIndex) -> LogRecord {
        assert!(
            index > self.commit && !self.leads(),
            "cannot truncate from entry {index}: commit {}, leader {:?}",
            self.commit,
            self.leader(),
        );
        if index <= self.following.verified {
            stop_for_lost_safety(format_args!(
                "the leader of term {} has replaced entry {index} of its own log",
                self.term,
            ));
        }
        let last = super::log_view::before(index);
        self.log.truncate(last);
        self.out.truncated(last);
        self.membership.truncate(last, &mut self.out);
        LogRecord::Truncate { last }
    }

    /// Adopts the leader's commit index, up to the last entry that is known to match the leader's
    /// log: a heartbeat can overtake an append on another stream (rule R18).
    fn follow_commit(&mut self, commit: LogIndex) {
        let known = if mutation::is_on(Mutation::CommitUnverified) {
            self.log.last_index()
        } else {
            self.following.verified
        };
        self.commit = self.commit.max(commit.min(known));
        self.commit_servers();
        self.deliver();
    }

    /// Handles the leader's announcement of the last entry on its disk.
    pub(super) fn observe_durable(&mut self, durable: Option<LogIndex>) {
        if let Some(durable) = durable {
            self.following.leader_durable = self.following.leader_durable.max(durable);
            self.commit_with_leader();
        }
    }

    /// Commits the entries that are durable both here and on the leader, as the leader will when it
    /// receives this server's acknowledgement (rule R48). This saves the clients of this server a
    /// round trip.
    pub(super) fn commit_with_leader(&mut self) {
        let own = match mutation::is_on(Mutation::CommitBeforeOwnSync) {
            true => self.following.verified,
            false => self.acknowledgeable(),
        };
        let on_both = self.following.leader_durable.min(own);
        if on_both > self.commit
            && self.log.term_at(on_both) == Some(self.term)
            && (self.may_vote() || mutation::is_on(Mutation::CommitWithoutVote))
        {
            self.follow_commit(on_both);
        }
    }

    /// Returns the last entry that may be acknowledged (rule R17).
    fn acknowledgeable(&self) -> LogIndex {
        if mutation::is_on(Mutation::AckBeforeDurable) {
            return self.following.verified;
        }
        self.following.verified.min(self.out.durable())
    }

    /// Acknowledges the entries that have become durable.
    pub(super) fn acknowledge(&mut self) {
        let acknowledgeable = self.acknowledgeable();
        if self.leader().is_some() && acknowledgeable > self.following.acknowledged {
            self.following.acknowledged = acknowledgeable;
            self.answer_append(Ok(acknowledgeable));
        }
    }

    fn answer_append(&mut self, result: Result<LogIndex, AppendConflict>) {
        let Some(leader) = self.leader().filter(|_| !self.leads()) else {
            return;
        };
        let is_committed = result.as_ref().is_ok_and(|index| *index <= self.commit);
        self.out.send(
            leader,
            ConsensusMessage::AppendReply {
                term: self.term,
                round: self.following.round,
                result,
                is_voting: self.may_vote(),
                is_committed: Some(is_committed),
            },
        );
    }

    pub(super) fn leads(&self) -> bool {
        matches!(self.role, RoleState::Leader(_))
    }

    /// Marks a damaged log as repaired once it is durable and matches the leader's up to an entry
    /// of the leader's own term. That entry comes after everything committed before the election.
    pub(super) fn repair(&mut self) {
        let matched = self.following.verified.min(self.out.durable());
        let Some(damage) = &mut self.damage else {
            return;
        };
        if damage.is_repaired || self.log.term_at(matched) != Some(self.term) {
            return;
        }
        damage.is_repaired = true;
        let up_to = damage.up_to;
        self.persist(vec![LogRecord::Repaired { up_to }]);
    }

    /// Makes this server's answers count again, because the repair is durable. Entries that it has
    /// already acknowledged are acknowledged again, since the first time did not count.
    pub(super) fn finish_repair(&mut self) {
        self.damage = None;
        self.postpone_election();
        self.following.acknowledged = LogIndex::ZERO;
    }

    pub(super) fn leader_check_due(&self) -> Option<Tick> {
        self.leader().filter(|_| !self.leads())?;
        let last = self.following.last_contact?;
        Some(self.leader_checks.due(last, self.config.heartbeat_ms))
    }

    pub(super) fn check_leader(&mut self) {
        if self.leader_check_due().is_some_and(|due| due <= self.now)
            && let Some(leader) = self.leader()
        {
            self.leader_checks.begin_check(self.now);
            let term = self.term;
            self.out.push(Action::CheckLeader { leader, term });
        }
    }

    /// Reports that the process that led `term` has ended. It cannot lead this term again, since a
    /// server starts as a follower. So the election need not wait for the timeout.
    ///
    /// The report needs no [`Action::CheckLeader`] before it. If it is false, the servers that are in
    /// contact with the leader refuse their pre-votes, and the next heartbeat ends the attempt.
    pub fn handle_leader_ended(&mut self, now: Tick, term: Term) {
        self.begin(now);
        let follows = term == self.term && !self.leads() && self.leader().is_some();
        if !follows || !self.leader_checks.trust_report(term, self.now) {
            return;
        }
        self.note_end_of_leader(Cause::LeaderEnded);
        self.following.last_contact = None;
        self.set_leader(None);
        self.hasten_election();
    }

    /// Makes this server's answers count. Entries that it has already acknowledged are acknowledged
    /// again, since the first time did not count.
    pub(super) fn finish_admission(&mut self) {
        if self.admission.finish() {
            self.postpone_election();
            self.following.acknowledged = LogIndex::ZERO;
        }
    }
}
