//! The limit on the forwarded requests that have not reached the leader yet (rule R79).
//!
//! On a thin link, they wait in this server. Without the limit, they would overflow the buffer of the connection
//! to the leader. It would be closed with the heartbeats in it, and the clients would send everything again.
//!
//! From time to time, the server asks for a *receipt*, with a touch of no session. That follows the requests in
//! their stream, and its acknowledgement waits for no commit. So a slow disk or a rate never uses up the limit.

use std::collections::BTreeMap;

use crate::mutation::{self, Mutation};

/// Half of that buffer.
const BYTES_MAX: u64 = 32 * 1024 * 1024;
/// The bytes after which the next receipt is due.
const RECEIPT_BYTES: u64 = BYTES_MAX / 8;
/// Beyond the limit, each session can still have one request of up to this size, such as that for a lock.
const SMALL_BYTES: usize = 1024;

/// Its numbers of bytes count from the beginning of the stream to the leader.
#[derive(Debug, Default)]
pub(in crate::execution::frontend) struct Forwarded {
    sent: u64,
    arrived: u64,
    /// The bytes that were sent before each touch without an acknowledgement, by its number.
    asked: BTreeMap<u64, u64>,
}

impl Forwarded {
    /// Counts a request, and returns true, if it may be forwarded. `is_alone` says that its session has no other
    /// one in progress.
    pub(super) fn admit(&mut self, bytes: usize, is_alone: bool) -> bool {
        let sent = self.sent + bytes as u64;
        let fits =
            sent - self.arrived <= BYTES_MAX || mutation::is_on(Mutation::ForwardWithoutLimit);
        let is_admitted = fits || (is_alone && bytes <= SMALL_BYTES);
        if is_admitted {
            self.sent = sent;
        }
        is_admitted
    }

    /// Returns whether to ask for a receipt. A touch can be dropped, so the caller sometimes `repeats` it.
    pub(in crate::execution::frontend) fn wants_receipt(&self, repeats: bool) -> bool {
        let last_asked = self.asked.values().next_back().filter(|_| !repeats);
        self.sent - last_asked.unwrap_or(&self.arrived) >= RECEIPT_BYTES
    }

    pub(in crate::execution::frontend) fn asked(&mut self, number: u64) {
        self.asked.insert(number, self.sent);
    }

    /// Handles the acknowledgement of any touch.
    pub(in crate::execution::frontend) fn acknowledged(&mut self, number: u64) {
        if let Some(sent) = self.asked.get(&number) {
            self.arrived = *sent;
            self.asked.retain(|asked, _| *asked > number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HALF: usize = BYTES_MAX as usize / 2;

    #[test]
    fn r79_only_a_receipt_makes_room_and_a_small_request_needs_none() {
        let mut forwarded = Forwarded::default();
        for number in 1..=2 {
            assert!(!forwarded.wants_receipt(false));
            assert!(forwarded.admit(HALF, true));
            assert!(forwarded.wants_receipt(false));
            forwarded.asked(number);
        }
        assert!(forwarded.wants_receipt(true));
        forwarded.acknowledged(3);
        assert!(!forwarded.admit(1, false));
        assert!(!forwarded.admit(SMALL_BYTES + 1, true));
        assert!(forwarded.admit(SMALL_BYTES, true));
        forwarded.acknowledged(1);
        assert!(!forwarded.admit(HALF, true));
        assert!(forwarded.admit(HALF - SMALL_BYTES, false));
    }
}
