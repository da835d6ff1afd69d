//! The watch over the network stage, which judges the health of all other parts.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// Lets the host's thread notice that the network stage hangs. It counts its looks in place of time, so
/// that a pause of the whole process is no fault.
#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    /// The looks since the last review of the network stage.
    looks: AtomicU32,
    has_serving_peer: AtomicBool,
}

impl Watchdog {
    /// Counts a look, of which there are four in a second. Returns whether clients must leave now.
    pub(crate) fn look(&self) -> bool {
        self.looks.fetch_add(1, Ordering::Relaxed) == 6
            && self.has_serving_peer.load(Ordering::Relaxed)
    }

    /// Returns whether the process has run for a while without the network stage. A pause of the whole
    /// process can have one look before it, and one after it.
    pub(crate) fn review(&self, has_serving_peer: bool) -> bool {
        let has_hung = self.looks.swap(0, Ordering::Relaxed) > 2;
        // After a hang, the reports of the peers are still unread.
        if has_serving_peer || !has_hung {
            (self.has_serving_peer).store(has_serving_peer, Ordering::Relaxed);
        }
        has_hung
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hung_network_thread_loses_its_clients_only_to_a_server_that_serves() {
        for has_serving_peer in [true, false] {
            let watchdog = Watchdog::default();
            assert!(!watchdog.review(has_serving_peer));
            let alarms = (0..20).filter(|_| watchdog.look()).count();
            assert_eq!(alarms, usize::from(has_serving_peer));
            assert!(watchdog.review(has_serving_peer));
            assert!(!watchdog.look() && !watchdog.look() && !watchdog.review(true));
        }
    }
}
