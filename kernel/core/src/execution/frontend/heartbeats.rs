//! Heartbeats of clients. They are acknowledged once a quorum has confirmed the leader after it
//! received them (rule R16).

use std::collections::BTreeMap;

use crate::execution::ConnectionId;

/// Heartbeats that can wait for their acknowledgement. Beyond that, the oldest is dropped, as if it
/// had been lost.
const WAITING_MAX: usize = 16 * 1024;

/// The connection and sequence number of each heartbeat that waits for its acknowledgement, by the
/// number that the leader receives.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    waiting: BTreeMap<u64, (ConnectionId, u64)>,
    next: u64,
}

impl Heartbeats {
    /// Adds a heartbeat, and returns its number for the leader.
    pub(super) fn push(&mut self, connection: ConnectionId, sequence: u64) -> u64 {
        self.next += 1;
        self.waiting.insert(self.next, (connection, sequence));
        if self.waiting.len() > WAITING_MAX {
            self.waiting.pop_first();
        }
        self.next
    }

    /// Removes an acknowledged heartbeat, and returns its connection and sequence number.
    pub(super) fn acknowledged(&mut self, number: u64) -> Option<(ConnectionId, u64)> {
        self.waiting.remove(&number)
    }

    pub(super) fn forget(&mut self, connection: ConnectionId) {
        self.waiting.retain(|_, (other, _)| *other != connection);
    }

    /// Drops all waiting heartbeats, because they may be lost. The clients send new ones.
    pub(super) fn clear(&mut self) {
        self.waiting.clear();
    }
}
