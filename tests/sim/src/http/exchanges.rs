//! The network between HTTP clients and servers. Requests and responses keep no order. They are
//! delayed and lost, and a proxy delivers some requests again, long after their client has moved on.

use std::collections::BTreeMap;

use folkmoot_proto::{ServerId, Zxid};
use folkmoot_relay::{Call, CallId};

use super::Answer;
use crate::ctx::{Ctx, Happening};
use crate::dice::Dice;
use crate::server::relay_thread::ToRelay;
use crate::time::Moment;

/// The longest time for which a fault delays a request or a response.
pub(crate) const LATE_MS: u64 = 2_000;

/// The low bits of a call's id: its client, and whether it is a proxy's copy.
const CLIENT: u64 = 0x7f;
const COPY: u64 = 0x80;

#[derive(Debug)]
pub(crate) struct Exchanges {
    dice: Dice,
    /// Typical one-way delay, in microseconds.
    delay: u64,
    /// Messages per thousand that are lost. As many are late, and as many requests are copied.
    faults: u64,
    /// The end of all faults, also of those of the clients.
    pub(crate) calm_at: Moment,
    calls: u64,
    /// For responses with differences of partitions, the position that the client's list must reflect.
    positions: BTreeMap<CallId, Zxid>,
}

impl Exchanges {
    pub(crate) fn new(seed: u64, calm_at: Moment) -> Self {
        let mut dice = Dice::new(seed, "exchanges");
        Self {
            delay: dice.pick(&[100, 500, 2_000]).copied().unwrap_or(500),
            faults: dice.pick(&[5, 20, 40]).copied().unwrap_or(20),
            dice,
            calm_at,
            calls: 0,
            positions: BTreeMap::new(),
        }
    }

    /// Records the position for a response. The client can get the response to a copy instead.
    pub(crate) fn note_position(&mut self, id: CallId, position: Zxid) {
        let noted = self
            .positions
            .entry(CallId(id.0 & !COPY))
            .or_insert(position);
        *noted = position.min(*noted);
    }

    pub(super) fn take_position(&mut self, id: CallId) -> Zxid {
        self.positions.remove(&id).unwrap_or_default()
    }

    fn has_fault(&mut self, now: Moment) -> bool {
        now < self.calm_at && self.dice.chance(self.faults)
    }

    fn late(&mut self, now: Moment) -> Moment {
        now.plus_millis(self.dice.below(LATE_MS))
    }

    /// Returns when a message arrives, or none if it is lost.
    fn arrival(&mut self, now: Moment) -> Option<Moment> {
        let at = match self.has_fault(now) {
            true => self.late(now),
            false => now.plus_micros(self.dice.delay(self.delay)),
        };
        (!self.has_fault(now)).then_some(at)
    }
}

impl Ctx {
    /// Sends a request. Its client can get two responses with the returned id, or none.
    pub(super) fn send_request(&mut self, client: usize, server: ServerId, call: &Call) -> CallId {
        self.exchanges.calls += 1;
        let id = CallId(self.exchanges.calls << 8 | client as u64);
        self.send_to_relay(server, ToRelay::Request(id, call.clone()));
        if self.exchanges.has_fault(self.now) {
            let at = self.exchanges.late(self.now);
            let copy = ToRelay::Request(CallId(id.0 | COPY), call.clone());
            self.queue.push(at, Happening::ToRelay(server, copy));
        }
        id
    }

    pub(super) fn send_to_relay(&mut self, server: ServerId, input: ToRelay) {
        if let Some(at) = self.exchanges.arrival(self.now) {
            self.queue.push(at, Happening::ToRelay(server, input));
        }
    }

    pub(crate) fn send_response(&mut self, id: CallId, answer: Answer) {
        if let Some(at) = self.exchanges.arrival(self.now) {
            let (client, id) = ((id.0 & CLIENT) as usize, CallId(id.0 & !COPY));
            let arrives = Happening::ToHttpClient(client, id, Box::new(answer));
            self.queue.push(at, arrives);
        }
    }
}
