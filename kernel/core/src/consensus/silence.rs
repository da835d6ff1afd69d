//! A silent leader: its followers check whether its process still runs, so that they need not wait
//! for an election timeout after a crash.

use folkmoot_proto::{Term, Tick};

use super::role_change::Cause;
use super::{Action, Consensus};

impl Consensus {
    /// Returns when to check the leader's process: once a heartbeat is clearly late, and then after
    /// each interval.
    pub(super) fn leader_check_due(&self) -> Option<Tick> {
        let heartbeat_ms = self.config.heartbeat_ms;
        self.leader().filter(|_| !self.leads())?;
        let last = self.following.last_contact?;
        let late = last.plus_millis(heartbeat_ms + heartbeat_ms / 2);
        Some(late.max(self.leader_checked_at.plus_millis(heartbeat_ms)))
    }

    pub(super) fn check_leader(&mut self) {
        if self.leader_check_due().is_some_and(|due| due <= self.now)
            && let Some(leader) = self.leader()
        {
            self.leader_checked_at = self.now;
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
        if term != self.term || self.leads() || self.leader().is_none() {
            return;
        }
        self.note_end_of_leader(Cause::LeaderEnded);
        self.following.last_contact = None;
        self.set_leader(None);
        self.hasten_election();
    }
}
