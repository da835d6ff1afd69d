//! Heartbeats of clients. They are acknowledged once a quorum has confirmed the leader after it
//! received them (rule R16).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::{SessionId, Tick};

use crate::execution::ConnectionId;

/// Heartbeats that can wait for their acknowledgement. Beyond that, the oldest is dropped, as if it
/// had been lost. After an election, each connection of a server can have one.
const WAITING_MAX: usize = 64 * 1024;
/// While this many wait, each source can have only two, so that a flood displaces nothing here or at
/// the leader (rule R55).
const CROWDED: usize = WAITING_MAX / 4;
/// The age at which a heartbeat in such a crowd counts as lost, in milliseconds.
const LOST_MS: u64 = 2_000;

/// A connection, and the first of its sessions that a heartbeat names. HTTP sends a heartbeat for each
/// session of a connection.
type Source = (ConnectionId, Option<SessionId>);

/// The source, sequence number and time of each heartbeat that waits for its acknowledgement, by the
/// number that the leader receives.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    waiting: BTreeMap<u64, (Source, u64, Tick)>,
    by_source: BTreeSet<(Source, u64)>,
    next: u64,
}

impl Heartbeats {
    /// Begins far from the numbers of other runs, whose acknowledgements can arrive after a restart.
    /// Runs can be random or consecutive. The highest bit stays free, so that no number overflows.
    pub(super) fn new(run: u64) -> Self {
        Self {
            next: run.rotate_left(32) >> 1,
            ..Self::default()
        }
    }

    /// Keeps the numbers unique, because an acknowledgement can still be on its way.
    pub(super) fn continue_after(&mut self, former: &Self) {
        self.next = former.next;
    }

    /// Returns whether another heartbeat of this source can wait.
    pub(super) fn admits(&self, source: Source, now: Tick) -> bool {
        if self.waiting.len() < CROWDED {
            return true;
        }
        let mut own = self.by_source.range((source, 0)..=(source, u64::MAX));
        let before_last = own
            .nth_back(1)
            .and_then(|(_, number)| self.waiting.get(number));
        before_last.is_none_or(|(_, _, sent)| now.millis_since(*sent) >= LOST_MS)
    }

    /// Returns a number whose acknowledgement reaches no client.
    pub(super) fn take_number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    /// Adds a heartbeat, and returns its number for the leader.
    pub(super) fn push(&mut self, source: Source, sequence: u64, now: Tick) -> u64 {
        self.next += 1;
        self.waiting.insert(self.next, (source, sequence, now));
        self.by_source.insert((source, self.next));
        if self.waiting.len() > WAITING_MAX
            && let Some((number, (oldest, ..))) = self.waiting.pop_first()
        {
            self.by_source.remove(&(oldest, number));
        }
        self.next
    }

    /// Removes an acknowledged heartbeat, and returns its connection and sequence number.
    pub(super) fn acknowledged(&mut self, number: u64) -> Option<(ConnectionId, u64)> {
        let (source, sequence, _) = self.waiting.remove(&number)?;
        self.by_source.remove(&(source, number));
        Some((source.0, sequence))
    }

    pub(super) fn forget(&mut self, connection: ConnectionId) {
        let last = (connection, Some(SessionId(u64::MAX)));
        let own = ((connection, None), 0)..=(last, u64::MAX);
        for (_, number) in self.by_source.extract_if(own, |_| true) {
            self.waiting.remove(&number);
        }
    }

    /// Drops all waiting heartbeats, because they may be lost. The clients send new ones.
    pub(super) fn clear(&mut self) {
        self.waiting.clear();
        self.by_source.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::super::Connections;
    use super::{ConnectionId, Tick};

    #[test]
    fn r16_an_acknowledgement_from_before_a_restart_confirms_no_later_heartbeat() {
        for runs in [[1, 2], [u64::MAX, 0]] {
            let [mut former, mut next] = runs.map(|run| Connections::new(run).heartbeats);
            let source = (ConnectionId(1), None);
            next.push(source, 0, Tick::ZERO);
            for sequence in 0..100 {
                let number = former.push(source, sequence, Tick::ZERO);
                assert_eq!(next.acknowledged(number), None);
            }
        }
    }

    #[test]
    fn r16_an_acknowledgement_from_before_a_snapshot_confirms_no_later_heartbeat() {
        let (mut former, mut next) = (Connections::default(), Connections::default());
        let source = (ConnectionId(1), None);
        let number = former.heartbeats.push(source, 7, Tick::ZERO);
        next.continue_after(&former);
        next.heartbeats.push(source, 8, Tick::ZERO);
        assert_eq!(next.heartbeats.acknowledged(number), None);
    }
}
