//! A silent leader: its followers check whether its process still runs, so that they need not wait
//! for an election timeout after a crash.

use folkmoot_proto::{Term, Tick};

use super::role_change::Cause;
use super::{Action, Consensus};

/// The time for which reports are ignored after a false one. A firewall that refuses some packets
/// would otherwise turn each short pause of a leader into an election.
const DISTRUST_MS: u64 = 600_000;

/// The checks of leaders by this server.
#[derive(Debug, Default)]
pub(super) struct LeaderChecks {
    /// The time of the last check.
    last: Tick,
    /// The last term whose leader was reported as ended.
    ended: Option<Term>,
    /// The time until which reports are ignored.
    distrusted_until: Tick,
}

impl LeaderChecks {
    /// Records a message from the leader of `term`.
    pub(super) fn observe_leader(&mut self, term: Term, now: Tick) {
        if self.ended.take_if(|ended| *ended == term).is_some() {
            self.distrusted_until = now.plus_millis(DISTRUST_MS);
        }
    }
}

impl Consensus {
    /// Returns when to check the leader's process: once a heartbeat is clearly late, and then after
    /// each interval.
    pub(super) fn leader_check_due(&self) -> Option<Tick> {
        let heartbeat_ms = self.config.heartbeat_ms;
        self.leader().filter(|_| !self.leads())?;
        let last = self.following.last_contact?;
        let late = last.plus_millis(heartbeat_ms + heartbeat_ms / 2);
        let checks = &self.leader_checks;
        let next = checks.last.plus_millis(heartbeat_ms);
        Some(late.max(next).max(checks.distrusted_until))
    }

    pub(super) fn check_leader(&mut self) {
        if self.leader_check_due().is_some_and(|due| due <= self.now)
            && let Some(leader) = self.leader()
        {
            self.leader_checks.last = self.now;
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
        let is_distrusted = self.now < self.leader_checks.distrusted_until;
        if term != self.term || self.leads() || self.leader().is_none() || is_distrusted {
            return;
        }
        self.leader_checks.ended = Some(term);
        self.note_end_of_leader(Cause::LeaderEnded);
        self.following.last_contact = None;
        self.set_leader(None);
        self.hasten_election();
    }
}
