//! Notices that a server no longer answers.
//!
//! QUIC reports the end of a server only after its idle timeout, and hosts send too few errors for
//! all their clients. A client that waits for a reply therefore sends a probe, which the server's
//! QUIC acknowledges within milliseconds, however busy its execution is. Over TCP, the probe is a ping
//! of HTTP/2, and each read counts as a packet.
//!
//! A refusal that does arrive counts as a probe without an answer.
//!
//! An idle client waits only for the replies to its heartbeats, and gives them much more time. If these
//! are rare, a client that waits for an event sends probes between them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::transport::patience::Patience;
use crate::transport::sockets::Refusals;
use crate::transport::wire::Wire;

/// The time without a packet after which a client that waits for a reply sends a probe. It doubles with
/// each probe that is answered while the reply is not.
const QUIET: Duration = Duration::from_millis(25);
const QUIET_MAX: Duration = Duration::from_millis(800);
/// The usual time for the answer to a probe, in addition to three round trips. QUIC repeats a lost probe
/// twice within it.
const PATIENCE: Duration = Duration::from_millis(90);
/// The session timeout is divided by this number for the time after a heartbeat until a probe, and again
/// for the answer to that.
const HEARTBEAT_DIVISOR: u32 = 16;
/// The longest session timeout whose heartbeats show a dead server within about 3 s.
const SHORT_TIMEOUT_MAX: Duration = Duration::from_secs(10);
/// With a longer one, the pause between the probes of a client that waits for an event, and the time for
/// their answers.
const EVENT_PAUSE: Duration = Duration::from_secs(2);
const EVENT_PATIENCE: Duration = Duration::from_secs(1);

/// The replies and events that the sessions of a connection wait for.
#[derive(Default)]
pub(crate) struct Expectations {
    waiting: AtomicUsize,
    listening: AtomicUsize,
    /// A session has begun to wait for a reply.
    asked: Notify,
    /// The count of packets before the last heartbeat was sent.
    pub(super) heartbeat: watch::Sender<u64>,
    /// Asks the control stream to send a probe.
    pub(super) probe: Notify,
}

impl Expectations {
    fn count(&self, awaited: Awaited) -> &AtomicUsize {
        match awaited {
            Awaited::Reply => &self.waiting,
            Awaited::Event => &self.listening,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// A frame that is due now.
    Reply,
    /// A change of a watched node or map, or the end of a wait. These can take any time.
    Event,
}

/// Exists while a session waits for its server.
pub(crate) struct Waiting(Arc<Expectations>, Awaited);

impl Waiting {
    pub(super) fn new(expectations: Arc<Expectations>, awaited: Awaited) -> Self {
        expectations.count(awaited).fetch_add(1, Ordering::Relaxed);
        if awaited == Awaited::Reply {
            expectations.asked.notify_one();
        }
        Self(expectations, awaited)
    }

    pub(crate) fn awaited(&self) -> Awaited {
        self.1
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.count(self.1).fetch_sub(1, Ordering::Relaxed);
    }
}

/// A probe without an answer.
#[derive(Clone, Copy)]
pub(crate) struct Unanswered {
    /// The count of packets until then.
    packets: u64,
    sent: Instant,
}

pub(crate) struct Silence {
    pub(super) wire: Wire,
    pub(super) expectations: Arc<Expectations>,
    pub(super) patience: Arc<Patience>,
    pub(super) refusals: Refusals,
    pub(super) session_timeout: Duration,
}

impl Silence {
    /// Waits until the server has not answered a probe, or its host has refused a packet.
    pub(crate) async fn begins(&self) -> Unanswered {
        tokio::select! {
            probe = self.after_request() => probe,
            Some(probe) = self.after_refusal() => probe,
            Some(probe) = self.after_heartbeat() => probe,
            probe = self.before_event(), if self.session_timeout > SHORT_TIMEOUT_MAX => probe,
        }
    }

    async fn after_request(&self) -> Unanswered {
        let Expectations { waiting, asked, .. } = &*self.expectations;
        let (is_waiting, mut quiet) = (|| waiting.load(Ordering::Relaxed) > 0, QUIET);
        loop {
            while !is_waiting() {
                asked.notified().await;
                quiet = QUIET;
            }
            let packets = self.wire.packets();
            // A busy connection must not wake this task with each request.
            if quiet == QUIET {
                sleep(quiet).await;
            } else if timeout(quiet, asked.notified()).await.is_ok() {
                quiet = QUIET;
                continue;
            }
            if self.wire.packets() != packets {
                continue;
            }
            if is_waiting() {
                std::pin::pin!(asked.notified()).enable();
                if let Some(probe) = self.probe(packets, PATIENCE).await {
                    return probe;
                }
                quiet = (2 * quiet).min(QUIET_MAX);
            }
        }
    }

    async fn after_refusal(&self) -> Option<Unanswered> {
        let Wire::Quic(connection) = &self.wire else {
            return None;
        };
        self.refusals.next(connection.remote_address()).await;
        let (packets, sent) = (self.wire.packets(), Instant::now());
        // Nothing proves a refusal. A server that still runs ends the search with its answer.
        self.send_probe();
        Some(Unanswered { packets, sent })
    }

    async fn after_heartbeat(&self) -> Option<Unanswered> {
        let mut heartbeats = self.expectations.heartbeat.subscribe();
        let usual = (self.session_timeout / HEARTBEAT_DIVISOR).max(PATIENCE);
        loop {
            heartbeats.changed().await.ok()?;
            let packets = *heartbeats.borrow_and_update();
            self.patience.wait(usual).await;
            if self.wire.packets() == packets
                && let Some(probe) = self.probe(packets, usual).await
            {
                return Some(probe);
            }
        }
    }

    async fn before_event(&self) -> Unanswered {
        loop {
            sleep(EVENT_PAUSE).await;
            if self.expectations.listening.load(Ordering::Relaxed) > 0
                && let Some(probe) = self.probe(self.wire.packets(), EVENT_PATIENCE).await
            {
                return probe;
            }
        }
    }

    /// Sends a probe, and returns it if it gets no answer.
    async fn probe(&self, packets: u64, usual: Duration) -> Option<Unanswered> {
        let (sent, sent_before) = (Instant::now(), self.sent());
        let probe = Unanswered { packets, sent };
        let usual = usual + 3 * self.send_probe();
        tokio::select! {
            biased;
            () = self.ends(probe) => return None,
            () = self.patience.wait(usual) => {}
        }
        // The flow control of an overloaded server can hold the probe back.
        let has_left = sent_before.is_none_or(|before| self.sent() > Some(before));
        (has_left && self.lasts(probe)).then_some(probe)
    }

    /// Returns whether no packet has arrived since a probe.
    pub(crate) fn lasts(&self, probe: Unanswered) -> bool {
        self.wire.packets() == probe.packets
    }

    /// Waits until another packet has arrived.
    pub(crate) async fn ends(&self, probe: Unanswered) {
        while self.lasts(probe) {
            sleep(QUIET).await;
        }
        self.patience.observe(probe.sent.elapsed(), Instant::now());
    }

    /// Sends a probe, and returns the time of a round trip.
    fn send_probe(&self) -> Duration {
        match &self.wire {
            Wire::Quic(connection) => {
                self.expectations.probe.notify_one();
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
}
