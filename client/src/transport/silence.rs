//! Notices quickly that a server no longer answers.
//!
//! QUIC reports the end of a server only after its idle timeout, and hosts send too few errors for
//! all their clients. A connection that falls silent therefore sends a probe, which the server's
//! QUIC acknowledges within milliseconds, however busy its execution is.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The time without a packet after which a connection that is in use sends a probe.
const QUIET: Duration = Duration::from_millis(25);
/// The same for an idle connection, where the probe takes the place of a keep-alive.
const IDLE: Duration = Duration::from_millis(450);
/// The time for the answer to a probe, in addition to three round trips. QUIC repeats a lost probe
/// twice within it.
const PATIENCE: Duration = Duration::from_millis(90);

pub(crate) struct Silence {
    pub(crate) connection: quinn::Connection,
    /// A session has sent or received something.
    pub(crate) used: Arc<Notify>,
    /// Asks the control stream to send a probe.
    pub(crate) probe: Arc<Notify>,
}

impl Silence {
    /// Waits until the server has not answered a probe. Returns the count of packets until then.
    pub(crate) async fn begins(&self) -> u64 {
        loop {
            let mut packets = self.packets();
            let is_used = tokio::time::timeout(IDLE, self.used.notified())
                .await
                .is_ok();
            if is_used {
                packets = self.until_quiet().await;
            } else if self.packets() != packets {
                continue;
            }
            // The probe also covers the uses so far.
            pin!(self.used.notified()).enable();
            let sent = || self.connection.stats().udp_tx.datagrams;
            let sent_before = sent();
            self.probe.notify_one();
            let until = Instant::now() + PATIENCE + 3 * self.connection.rtt();
            if tokio::time::timeout_at(until, self.ends(packets))
                .await
                .is_err()
                && self.lasts(packets)
                // The flow control of an overloaded server can hold the probe back.
                && sent() > sent_before
            {
                return packets;
            }
        }
    }

    /// Returns whether no packet has arrived since there were this many.
    pub(crate) fn lasts(&self, packets: u64) -> bool {
        self.packets() == packets
    }

    /// Waits until another packet has arrived.
    pub(crate) async fn ends(&self, packets: u64) {
        while self.lasts(packets) {
            sleep(QUIET).await;
        }
    }

    async fn until_quiet(&self) -> u64 {
        loop {
            let packets = self.packets();
            sleep(QUIET).await;
            if self.lasts(packets) {
                return packets;
            }
        }
    }

    fn packets(&self) -> u64 {
        self.connection.stats().udp_rx.datagrams
    }
}
