//! A silent leader: its followers check whether its process still runs, so that they need not wait
//! for an election timeout after a crash.

use folkmoot_proto::{Term, Tick};

use super::{Action, Consensus};

/// The checks of leaders by this server.
#[derive(Debug, Default)]
pub(super) struct LeaderChecks {
    /// The time of the last check.
    last: Tick,
    /// The last term whose leader was reported as ended.
    ended: Option<Term>,
    /// Set once a leader that was reported as ended has sent a message. A firewall then refuses the
    /// checks, but not the connection, and each short pause of a leader would lead to an election.
    are_wrong: bool,
}

impl LeaderChecks {
    /// Records a message from the leader of `term`.
    pub(super) fn observe_leader(&mut self, term: Term) {
        self.are_wrong |= self.ended == Some(term);
    }
}

impl Consensus {
    /// Returns when to check the leader's process: once a heartbeat is clearly late, and then after
    /// each interval.
    pub(super) fn leader_check_due(&self) -> Option<Tick> {
        let heartbeat_ms = self.config.heartbeat_ms;
        self.leader()
            .filter(|_| !self.leads() && !self.leader_checks.are_wrong)?;
        let last = self.following.last_contact?;
        let late = last.plus_millis(heartbeat_ms + heartbeat_ms / 2);
        Some(late.max(self.leader_checks.last.plus_millis(heartbeat_ms)))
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
    pub fn handle_leader_ended(&mut self, now: Tick, term: Term) {
        self.begin(now);
        let is_heard = self.following.last_contact > Some(self.leader_checks.last);
        if term != self.term || self.leads() || self.leader().is_none() || is_heard {
            return;
        }
        self.leader_checks.ended = Some(term);
        self.following.last_contact = None;
        self.set_leader(None);
        self.hasten_election();
    }
}
