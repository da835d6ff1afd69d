//! Notices quickly that a server no longer answers.
//!
//! QUIC reports the end of a server only after its idle timeout, and hosts send too few errors for
//! all their clients. A connection that falls silent therefore sends a probe, which the server's
//! QUIC acknowledges within milliseconds, however busy its execution is. Over TCP, the probe is a ping
//! of HTTP/2, and each read counts as a packet.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use folkmoot_proto::Tick;
use folkmoot_proto::client::ServerFrame;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::transport::wire::Wire;

/// The time without a packet after which a connection that is in use sends a probe.
const QUIET: Duration = Duration::from_millis(25);
/// The same for an idle connection, where the probe takes the place of a keep-alive.
const IDLE: Duration = Duration::from_millis(450);
/// The time for the answer to a probe, in addition to three round trips. QUIC repeats a lost probe
/// twice within it.
const PATIENCE: Duration = Duration::from_millis(90);

/// Decides which frames from the server mean that a connection is in use.
#[derive(Default)]
pub(crate) struct Arrivals {
    last_change: Option<Tick>,
}

impl Arrivals {
    pub(crate) fn is_use(&mut self, now: Tick, frame: &ServerFrame) -> bool {
        match frame {
            // Idle watches get this frame regularly.
            ServerFrame::Progress { .. } => false,
            // Silence after a single change is normal. All its watchers would probe at once.
            ServerFrame::Events { .. } | ServerFrame::Map(_) => {
                let last = self.last_change.replace(now);
                last.is_some_and(|last| Duration::from_micros(now.0.saturating_sub(last.0)) < QUIET)
            }
            _ => true,
        }
    }
}

pub(crate) struct Silence {
    pub(crate) wire: Wire,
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
            let sent_before = self.sent();
            let until = Instant::now() + PATIENCE + 3 * self.send_probe();
            if tokio::time::timeout_at(until, self.ends(packets))
                .await
                .is_err()
                && self.lasts(packets)
                // The flow control of an overloaded server can hold the probe back.
                && sent_before.is_none_or(|before| self.sent() > Some(before))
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

    /// Sends a probe, and returns the time of a round trip.
    fn send_probe(&self) -> Duration {
        match &self.wire {
            Wire::Quic(connection) => {
                self.probe.notify_one();
                connection.rtt()
            }
            Wire::Tcp(connection) => {
                connection.activity().probe();
                connection.activity().rtt()
            }
            Wire::Pipes(_) => Duration::ZERO,
        }
    }

    /// Returns the count of sent packets, if flow control applies to probes.
    fn sent(&self) -> Option<u64> {
        match &self.wire {
            Wire::Quic(connection) => Some(connection.stats().udp_tx.datagrams),
            Wire::Tcp(_) | Wire::Pipes(_) => None,
        }
    }

    fn packets(&self) -> u64 {
        match &self.wire {
            Wire::Quic(connection) => connection.stats().udp_rx.datagrams,
            Wire::Tcp(connection) => connection.activity().reads(),
            Wire::Pipes(_) => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::{WatchId, Zxid};

    use super::*;

    #[test]
    fn only_changes_in_quick_succession_lead_to_a_probe() {
        let change = ServerFrame::Events {
            watch: WatchId(1),
            zxid: Zxid(1),
            changes: Vec::new(),
            last: true,
        };
        let mut arrivals = Arrivals::default();
        let uses = [0, 100, 110, 200].map(|millis| arrivals.is_use(Tick(millis * 1000), &change));
        assert_eq!(uses, [false, false, true, false]);
    }
}
