//! Heartbeats of clients. They are acknowledged once a quorum has confirmed the leader after it
//! received them (rule R16).

use std::collections::{BTreeMap, BTreeSet};

use crate::execution::ConnectionId;

/// Heartbeats that can wait for their acknowledgement. Beyond that, the oldest is dropped, as if it
/// had been lost. After an election, each connection of a server can have one.
const WAITING_MAX: usize = 64 * 1024;

/// The connection and sequence number of each heartbeat that waits for its acknowledgement, by the
/// number that the leader receives.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    waiting: BTreeMap<u64, (ConnectionId, u64)>,
    by_connection: BTreeSet<(ConnectionId, u64)>,
    next: u64,
}

impl Heartbeats {
    /// Adds a heartbeat, and returns its number for the leader.
    pub(super) fn push(&mut self, connection: ConnectionId, sequence: u64) -> u64 {
        self.next += 1;
        self.waiting.insert(self.next, (connection, sequence));
        self.by_connection.insert((connection, self.next));
        if self.waiting.len() > WAITING_MAX
            && let Some((number, (oldest, _))) = self.waiting.pop_first()
        {
            self.by_connection.remove(&(oldest, number));
        }
        self.next
    }

    /// Removes an acknowledged heartbeat, and returns its connection and sequence number.
    pub(super) fn acknowledged(&mut self, number: u64) -> Option<(ConnectionId, u64)> {
        let (connection, sequence) = self.waiting.remove(&number)?;
        self.by_connection.remove(&(connection, number));
        Some((connection, sequence))
    }

    pub(super) fn forget(&mut self, connection: ConnectionId) {
        let own = (connection, 0)..=(connection, u64::MAX);
        for (_, number) in self.by_connection.extract_if(own, |_| true) {
            self.waiting.remove(&number);
        }
    }

    /// Drops all waiting heartbeats, because they may be lost. The clients send new ones.
    pub(super) fn clear(&mut self) {
        self.waiting.clear();
        self.by_connection.clear();
    }
}
