//! Counts and latencies of requests, for the commands with four letters.

use std::collections::VecDeque;

use folkmoot_proto::Tick;

use crate::records::{PING, operation, operations};

/// A summary of measured values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub(crate) count: u64,
    pub(crate) sum: u64,
    pub(crate) min: u64,
    pub(crate) max: u64,
    pub(crate) last: u64,
}

impl Summary {
    pub fn add(&mut self, value: u64) {
        self.min = match self.count {
            0 => value,
            _ => self.min.min(value),
        };
        self.max = self.max.max(value);
        self.sum = self.sum.saturating_add(value);
        self.count += 1;
        self.last = value;
    }
}

/// The statistics of all connections. Latencies are in microseconds.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    /// The sizes of frames from and to clients.
    pub(crate) received: Summary,
    pub(crate) sent: Summary,
    pub(crate) latency: Summary,
    pub(crate) read_latency: Summary,
    pub(crate) update_latency: Summary,
    pub(crate) failed_authentications: u64,
}

/// The statistics of one connection.
#[derive(Debug)]
pub(crate) struct Traffic {
    pub(crate) established: Tick,
    /// The arrival and the kind of each request without a reply. Replies have the same order.
    unanswered: VecDeque<(Tick, i32)>,
    pub(crate) counts: Counts,
}

/// The part of a connection's statistics that an operator can reset.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) received: u64,
    pub(crate) sent: u64,
    /// In microseconds.
    pub(crate) latency: Summary,
    /// The time, the kind of request, and the zxid of the last reply.
    pub(crate) last_reply: Option<(Tick, i32, u64)>,
    /// The last id that the client has chosen. Pings have a fixed one.
    pub(crate) last_xid: i32,
}

impl Traffic {
    pub(crate) fn new(now: Tick) -> Self {
        Self {
            established: now,
            unanswered: VecDeque::new(),
            counts: Counts::default(),
        }
    }

    pub(crate) fn received(&mut self, bytes: usize, totals: &mut Totals) {
        self.counts.received += 1;
        totals.received.add(bytes as u64);
    }

    pub(crate) fn sent(&mut self, bytes: usize, totals: &mut Totals) {
        self.counts.sent += 1;
        totals.sent.add(bytes as u64);
    }

    pub(crate) fn requested(&mut self, now: Tick, kind: i32) {
        self.unanswered.push_back((now, kind));
    }

    /// Records the reply to the oldest request.
    pub(crate) fn answered(&mut self, now: Tick, xid: i32, zxid: u64, totals: &mut Totals) {
        let Some((arrival, kind)) = self.unanswered.pop_front() else {
            return;
        };
        let micros = now.0.saturating_sub(arrival.0);
        totals.latency.add(micros);
        match operations::is_update(kind) {
            true => totals.update_latency.add(micros),
            false => totals.read_latency.add(micros),
        }
        self.counts.latency.add(micros);
        self.counts.last_reply = Some((now, kind, zxid));
        if xid >= 0 {
            self.counts.last_xid = xid;
        }
    }

    /// Records the reply to a ping, which overtakes the other requests.
    pub(crate) fn answered_ping(&mut self, now: Tick, zxid: u64, totals: &mut Totals) {
        self.unanswered.push_front((now, operation::PING));
        self.answered(now, PING, zxid, totals);
    }

    /// Returns the number of `sync` requests without a reply.
    pub(crate) fn syncs(&self) -> usize {
        let kinds = self.unanswered.iter().map(|(_, kind)| *kind);
        kinds.filter(|kind| operations::is_sync(*kind)).count()
    }

    pub(crate) fn shrink(&mut self) {
        self.unanswered.shrink_to_fit();
    }
}
