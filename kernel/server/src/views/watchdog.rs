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

    /// Records that the network stage runs.
    pub(crate) fn review(&self, has_serving_peer: bool) {
        // A pause of the whole process can have one look before it, and one after it.
        let has_hung = self.looks.swap(0, Ordering::Relaxed) > 2;
        // After a hang, the reports of the peers are still unread.
        if has_serving_peer || !has_hung {
            (self.has_serving_peer).store(has_serving_peer, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hung_network_thread_loses_its_clients_only_to_a_server_that_serves() {
        for has_serving_peer in [true, false] {
            let watchdog = Watchdog::default();
            let alarms = |looks| (0..looks).filter(|_| watchdog.look()).count();
            watchdog.review(has_serving_peer);
            assert_eq!(alarms(20), usize::from(has_serving_peer));
            // After a hang, no peer seems to serve.
            watchdog.review(false);
            assert_eq!(alarms(20), usize::from(has_serving_peer));
            watchdog.review(true);
            assert_eq!(alarms(2), 0);
            watchdog.review(false);
            assert_eq!(alarms(20), 0);
        }
    }
}
