//! What leaves a client's part of the gateway: bytes for its connection, and warnings.

use folkmoot_proto::Tick;

use super::{Client, Phase};
use crate::{Action, Shared, records};

impl Client {
    /// Sends a frame to the client, after those that wait.
    pub(crate) fn send(&mut self, now: Tick, bytes: Vec<u8>, cx: &mut Shared) {
        if self.phase == Phase::Ended {
            return;
        }
        self.traffic.sent(bytes.len(), &mut cx.totals);
        if let Some(bytes) = self.backlog.pass(bytes) {
            self.send_if_confirmed(now, bytes, cx);
        }
    }

    /// Sends a frame that consists of the parts at the positions in `order`.
    pub(super) fn send_parts(
        &mut self,
        now: Tick,
        parts: Vec<Vec<u8>>,
        order: impl Iterator<Item = usize>,
        cx: &mut Shared,
    ) {
        let order: Vec<_> = order.collect();
        let sent = order.iter().filter_map(|position| parts.get(*position));
        self.traffic.sent(sent.map(Vec::len).sum(), &mut cx.totals);
        self.backlog.extend(parts, order.into_iter());
        self.send_backlog(now, cx);
    }

    /// Sends as much of the backlog as the connection can take.
    fn send_backlog(&mut self, now: Tick, cx: &mut Shared) {
        while self.phase != Phase::Ended
            && let Some(bytes) = self.backlog.next_piece()
        {
            self.send_if_confirmed(now, bytes, cx);
        }
    }

    /// Sends bytes now, or after the next confirmation of the session (rule R44).
    fn send_if_confirmed(&mut self, now: Tick, bytes: Vec<u8>, cx: &mut Shared) {
        let client = self.id;
        let permitted = match self.is_read_only {
            true => Some(bytes),
            false => self.lease.pass(now, bytes),
        };
        if let Some(bytes) = permitted {
            cx.act(Action::Send { client, bytes });
        }
    }

    /// Handles a ping. It overtakes all requests, because the client gives up a silent connection.
    pub(super) fn pinged(&mut self, now: Tick, cx: &mut Shared) {
        // Without a leader, no confirmation comes, and the reply lets the client stay longer.
        if self.is_greeted && cx.leader.is_some() {
            self.lease.pinged(now);
        }
        // Some clients treat a second reply as an error.
        if self.early_replies > 0 {
            self.early_replies -= 1;
            return;
        }
        self.pings += 1;
        self.answer_pings(now, cx);
    }

    /// Forgets the early replies once the requests that have held the client back are done. It may have sent fewer
    /// pings than were answered, and needs the replies to its next ones.
    pub(super) fn forget_early_replies_if_idle(&mut self) {
        if self.waiting.is_empty() && self.under_way.is_empty() {
            self.early_replies = 0;
        }
    }

    /// Answers a ping that the server cannot read, just before the client would give up its connection.
    pub(crate) fn held_back(&mut self, now: Tick, cx: &mut Shared) {
        if !self.is_read_only && self.lease.is_starving(now) && self.answers_pings(cx) {
            self.early_replies += 1;
            self.pings += 1;
            self.answer_pings(now, cx);
        }
    }

    /// Returns whether a ping would get its reply at once, within the limits of rule R44.
    pub(crate) fn answers_pings(&self, cx: &Shared) -> bool {
        self.is_greeted && self.backlog.is_empty() && !self.lacks_sasl(cx)
    }

    pub(super) fn answer_pings(&mut self, now: Tick, cx: &mut Shared) {
        while self.pings > 0 && self.answers_pings(cx) {
            self.pings -= 1;
            // The zxid must not be ahead of a later reply, or of the events of a resumed watch.
            let is_idle = self.waiting.is_empty() && self.under_way.is_empty();
            let zxid = match is_idle && self.phase == Phase::Open {
                true => cx.zxid,
                false => self.last_seen,
            };
            self.traffic.answered_ping(now, zxid, &mut cx.totals);
            self.send(now, records::reply(records::PING, zxid, 0, &[]), cx);
        }
    }

    /// Handles the acknowledgement of a touch that was sent at `sent`.
    pub(crate) fn confirm(&mut self, now: Tick, sent: Tick, cx: &mut Shared) {
        let bytes = self.lease.confirm(now, sent);
        self.send_released(bytes, cx);
        self.greet_if_slow(now, cx);
    }

    /// Closes the connection after its last reply, for which no further confirmation comes.
    pub(super) fn close_after_reply(&mut self, now: Tick, cx: &mut Shared) {
        let bytes = self.lease.resume(now);
        self.send_released(bytes, cx);
        self.close(cx);
    }

    fn send_released(&self, bytes: Vec<u8>, cx: &mut Shared) {
        let client = self.id;
        if self.phase != Phase::Ended && !bytes.is_empty() {
            cx.act(Action::Send { client, bytes });
        }
    }

    /// Continues after bytes were written to the connection. Returns whether they count as a sign of
    /// life: the pings of a client that receives large replies can wait behind its requests.
    pub(crate) fn written(&mut self, now: Tick, bytes: usize, cx: &mut Shared) -> bool {
        let is_heard = self.backlog.has_large();
        if is_heard {
            self.heard = now;
        }
        self.backlog.written(bytes);
        self.send_backlog(now, cx);
        self.answer_pings(now, cx);
        self.proceed(now, cx);
        is_heard
    }

    /// Returns whether the client's roles permit it to watch a path.
    pub(super) fn may_watch(&self, path: &str, cx: &mut Shared) -> bool {
        let client = (self.id, self.credential.identity.as_str());
        let Some(reason) = cx.watches.lacks_room(client, path) else {
            return true;
        };
        self.report("watches", reason, cx);
        false
    }

    /// Tells the operator that the client has met a limit.
    pub(crate) fn report(&self, limit: &'static str, reason: String, cx: &mut Shared) {
        cx.act(Action::Refused {
            address: self.address,
            limit,
            reason,
        });
    }
}
