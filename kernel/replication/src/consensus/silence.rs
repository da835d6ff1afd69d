//! A silent leader: its followers check whether its process still runs, so that they need not wait
//! for an election timeout after a crash.

use folkmoot_proto::{Term, Tick};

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

    /// Returns when to check the leader's process: once a heartbeat is clearly late, and then after
    /// each interval.
    pub(super) fn due(&self, last_contact: Tick, heartbeat_ms: u64) -> Tick {
        let late = last_contact.plus_millis(heartbeat_ms + heartbeat_ms / 2);
        let next = self.last.plus_millis(heartbeat_ms);
        late.max(next).max(self.distrusted_until)
    }

    pub(super) fn begin_check(&mut self, now: Tick) {
        self.last = now;
    }

    /// Records the report that the leader of `term` has ended, and returns whether it is trusted.
    pub(super) fn trust_report(&mut self, term: Term, now: Tick) -> bool {
        let is_trusted = now >= self.distrusted_until;
        if is_trusted {
            self.ended = Some(term);
        }
        is_trusted
    }
}
