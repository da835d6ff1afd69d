//! The heartbeats of one connection, for all sessions attached there (rule R16).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::{ConnEpoch, SessionId, Tick};

/// The number of heartbeats in a session timeout. After one is lost, the session looks for another
/// server.
pub(crate) const HEARTBEATS_PER_TIMEOUT: u64 = 5;

/// The maximum number of heartbeats that wait for an acknowledgement, in addition to the first one
/// of each session. Older ones are forgotten.
const IN_FLIGHT_MAX: usize = 64;

/// A heartbeat to send immediately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub sequence: u64,
    pub sessions: Vec<(SessionId, ConnEpoch)>,
}

#[derive(Clone, Copy, Debug)]
struct Attached {
    epoch: ConnEpoch,
    timeout_ms: u32,
}

impl Attached {
    /// Returns the latest time for the heartbeat after one at `now`.
    fn due_after(self, now: Tick) -> Tick {
        let interval_us = u64::from(self.timeout_ms) * 1000 / HEARTBEATS_PER_TIMEOUT;
        Tick(now.0.saturating_add(interval_us))
    }
}

/// Decides when to send heartbeats, and records when each one was sent.
#[derive(Clone, Debug, Default)]
pub struct Heartbeats {
    sessions: BTreeMap<SessionId, Attached>,
    /// The time at which each unacknowledged heartbeat was sent.
    in_flight: BTreeMap<u64, Tick>,
    sequence: u64,
    /// The time of the next heartbeat for all sessions. `None` without a session.
    next: Option<Tick>,
    /// The sessions that were attached after the last heartbeat, and when the first of them was.
    new: Option<(Tick, BTreeSet<SessionId>)>,
}

impl Heartbeats {
    /// Adds an attachment of a session. Its first heartbeat is due immediately, because a session
    /// that moved here may not have had one for a while. That heartbeat leaves out the other
    /// sessions: otherwise, attaching many would take quadratic time.
    pub fn attach(&mut self, now: Tick, session: SessionId, epoch: ConnEpoch, timeout_ms: u32) {
        let attached = Attached { epoch, timeout_ms };
        self.sessions.insert(session, attached);
        let due = attached.due_after(now);
        self.next = Some(self.next.map_or(due, |next| next.min(due)));
        let (_, new) = self.new.get_or_insert_with(|| (now, BTreeSet::new()));
        new.insert(session);
    }

    /// Removes an attachment. Returns whether it was the session's latest one on this connection.
    pub fn detach(&mut self, session: SessionId, epoch: ConnEpoch) -> bool {
        let attached = self.sessions.get(&session);
        let is_present = attached.is_some_and(|attached| attached.epoch == epoch);
        if is_present {
            self.sessions.remove(&session);
        }
        is_present
    }

    /// Returns the time at which to call [`Heartbeats::poll`].
    #[must_use]
    pub fn next_at(&self) -> Option<Tick> {
        self.new.as_ref().map(|(since, _)| *since).or(self.next)
    }

    /// Returns the heartbeat that is due. Read the clock for `now` before you send the heartbeat,
    /// because the leases count from `now`.
    pub fn poll(&mut self, now: Tick) -> Option<Heartbeat> {
        assert!(
            self.next.is_some() || self.sessions.is_empty(),
            "no heartbeat is planned for {} sessions",
            self.sessions.len(),
        );
        let new = self.new.take();
        let sessions: Vec<_> = if self.next? <= now {
            let attached = self.sessions.values();
            self.next = attached.map(|attached| attached.due_after(now)).min();
            self.sessions.iter().collect()
        } else {
            let new = new?.1.into_iter();
            new.filter_map(|id| self.sessions.get_key_value(&id))
                .collect()
        };
        if sessions.is_empty() {
            return None;
        }
        self.sequence += 1;
        self.in_flight.insert(self.sequence, now);
        while self.in_flight.len() > IN_FLIGHT_MAX + self.sessions.len() {
            self.in_flight.pop_first();
        }
        let sessions = sessions.into_iter();
        Some(Heartbeat {
            sequence: self.sequence,
            sessions: sessions.map(|(id, of)| (*id, of.epoch)).collect(),
        })
    }

    /// Returns the time at which the acknowledged heartbeat was sent.
    pub fn acknowledged(&mut self, sequence: u64) -> Option<Tick> {
        self.in_flight.remove(&sequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: SessionId = SessionId(1);
    const TWO: SessionId = SessionId(2);

    fn at(millis: u64) -> Tick {
        Tick(millis * 1000)
    }

    #[test]
    fn the_shortest_timeout_sets_the_pace_for_all_sessions() {
        let mut heartbeats = Heartbeats::default();
        assert_eq!(heartbeats.poll(at(0)), None);
        heartbeats.attach(at(0), ONE, ConnEpoch(3), 10_000);
        heartbeats.attach(at(5), TWO, ConnEpoch(1), 1_000);
        let heartbeat = heartbeats.poll(at(5)).unwrap();
        assert_eq!(
            heartbeat.sessions,
            [(ONE, ConnEpoch(3)), (TWO, ConnEpoch(1))]
        );
        assert_eq!(heartbeats.next_at(), Some(at(205)));
        assert_eq!(heartbeats.poll(at(204)), None);
        assert!(heartbeats.detach(TWO, ConnEpoch(1)));
        assert!(heartbeats.poll(at(205)).is_some());
        assert_eq!(heartbeats.next_at(), Some(at(2205)));
    }

    #[test]
    fn a_new_session_neither_adds_nor_delays_heartbeats_of_others() {
        let mut heartbeats = Heartbeats::default();
        for (millis, session) in [(0, ONE), (150, TWO)] {
            heartbeats.attach(at(millis), session, ConnEpoch(1), 1_000);
            assert_eq!(heartbeats.next_at(), Some(at(millis)));
            let heartbeat = heartbeats.poll(at(millis)).unwrap();
            assert_eq!(heartbeat.sessions, [(session, ConnEpoch(1))]);
        }
        assert_eq!(heartbeats.next_at(), Some(at(200)));
        assert_eq!(heartbeats.poll(at(200)).unwrap().sessions.len(), 2);
    }

    #[test]
    fn a_burst_of_new_sessions_loses_no_acknowledgement() {
        let mut heartbeats = Heartbeats::default();
        for session in 1..=1_000 {
            heartbeats.attach(at(0), SessionId(session), ConnEpoch(1), 1_000);
            heartbeats.poll(at(0)).unwrap();
        }
        assert_eq!(heartbeats.acknowledged(1), Some(at(0)));
    }

    #[test]
    fn an_acknowledgement_counts_from_the_sending_of_its_heartbeat() {
        let mut heartbeats = Heartbeats::default();
        heartbeats.attach(at(0), ONE, ConnEpoch(1), 1_000);
        let first = heartbeats.poll(at(7)).unwrap().sequence;
        let second = heartbeats.poll(at(300)).unwrap().sequence;
        assert_eq!(heartbeats.acknowledged(second), Some(at(300)));
        assert_eq!(heartbeats.acknowledged(first), Some(at(7)));
        assert_eq!(heartbeats.acknowledged(first), None);
    }

    #[test]
    fn a_session_that_was_attached_again_stays() {
        let mut heartbeats = Heartbeats::default();
        heartbeats.attach(at(0), ONE, ConnEpoch(1), 1_000);
        heartbeats.attach(at(9), ONE, ConnEpoch(2), 1_000);
        assert!(!heartbeats.detach(ONE, ConnEpoch(1)));
        let heartbeat = heartbeats.poll(at(9)).unwrap();
        assert_eq!(heartbeat.sessions, [(ONE, ConnEpoch(2))]);
    }
}
