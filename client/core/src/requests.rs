//! Writes: their order, their exactly-once execution, and their waits (rules R2, R10, R11).

use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::client::{Guard, Operation, Request};
use folkmoot_proto::reply::{Outcome, Reply};
use folkmoot_proto::{RequestId, Tick, Ticket, Zxid};

use super::{Backoff, Violation};

/// The maximum number of requests in flight. It is a quarter of the replies that the cluster keeps
/// for a session by default (`session_replies_max`), so that a session does not reach that limit.
pub(crate) const WINDOW: u64 = 1024;

/// The number of collected completions at which they are acknowledged immediately. By default, a
/// session can have 16 times as many waits.
const ACKNOWLEDGE_BATCH: usize = 64;

/// The time for which completions are collected, in milliseconds, because each acknowledgement is a
/// write.
const ACKNOWLEDGE_AFTER_MS: u64 = 1000;

/// The final reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub id: RequestId,
    pub zxid: Zxid,
    pub reply: Reply,
}

/// The first reply to a request, in the session's order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FirstReply {
    /// The final reply.
    Answer(Answer),
    /// The request waits, and its final reply follows later.
    Waits(RequestId),
}

#[derive(Debug)]
struct Pending {
    operation: Operation,
    guards: Vec<Guard>,
    /// Whether the request was sent, on any stream.
    sent: bool,
    /// Whether the wait was completed before the first reply arrived. This can happen on a new
    /// stream.
    completed: bool,
}

/// The requests of a session that have not ended.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// Requests without a first reply, in order. The id of the first one is `answered + 1`.
    pending: VecDeque<Pending>,
    /// The last request with a first reply, sent as `acked_up_to`.
    answered: RequestId,
    /// The next request to send on this stream.
    next_to_send: RequestId,
    /// Requests that wait.
    waits: BTreeMap<RequestId, Ticket>,
    /// Completions that have arrived but are not acknowledged.
    unacknowledged: Vec<Ticket>,
    acknowledge_at: Option<Tick>,
    /// Requests that this client sends for itself, without a caller.
    internal: Vec<RequestId>,
    backoff: Backoff,
    /// The session is being closed, so that completions need no acknowledgement.
    closing: bool,
}

impl Requests {
    /// Adds a request to the session's order, and returns its id.
    pub(crate) fn submit(&mut self, operation: Operation, guards: Vec<Guard>) -> RequestId {
        if operation == Operation::CloseSession {
            self.closing = true;
            self.acknowledge_at = None;
        }
        self.pending.push_back(Pending {
            operation,
            guards,
            sent: false,
            completed: false,
        });
        self.last_submitted()
    }

    /// Returns the id of the latest request.
    pub(crate) fn last_submitted(&self) -> RequestId {
        RequestId(self.answered.0 + self.pending.len() as u64)
    }

    /// Asserts that the requests are sent without gaps, and answered only once they were sent.
    /// Returns the last one with a first reply.
    pub(crate) fn check(&self) -> RequestId {
        let (answered, next, submitted) = (self.answered, self.next_to_send, self.last_submitted());
        // `next_to_send` is 0 until the first attachment.
        let in_flight = next.0.max(1).checked_sub(answered.0 + 1);
        let are_sent = |count: u64| {
            let last = count.checked_sub(1);
            last.is_none_or(|last| self.pending.get(last as usize).is_some_and(|of| of.sent))
        };
        assert!(
            in_flight.is_some_and(|count| count <= WINDOW && are_sent(count)),
            "request {next} is next to send: answered {answered}, submitted {submitted}"
        );
        let waiting = self.waits.last_key_value().map(|(id, _)| *id);
        assert!(
            waiting.is_none_or(|id| id <= answered),
            "request {waiting:?} waits, but only {answered} have replies"
        );
        answered
    }

    /// Returns the number of requests without a first reply.
    pub(crate) fn unanswered(&self) -> usize {
        self.pending.len()
    }

    /// Returns the first request that was not sent on this stream.
    pub(crate) fn next_to_send(&self) -> RequestId {
        self.next_to_send
    }

    /// Cancels the wait of a request, or prevents it if the first reply is still missing. Returns
    /// `None` if the request has already ended.
    pub(crate) fn cancel(&mut self, id: RequestId) -> Option<RequestId> {
        let over = id <= self.answered && !self.waits.contains_key(&id);
        if over || id > self.last_submitted() {
            return None;
        }
        Some(self.submit(Operation::CancelWait { request: id }, Vec::new()))
    }

    /// Cancels the wait of a request whose caller has given up.
    pub(crate) fn abandon(&mut self, id: RequestId) {
        if let Some(cancel) = self.cancel(id) {
            self.internal.push(cancel);
        }
    }

    /// Repeats all requests without a first reply on a new stream, in order. For those that were
    /// already executed, the cluster returns the reply that it has kept (rule R10).
    pub(crate) fn attached(&mut self, last_id: RequestId) -> Result<(), Violation> {
        if last_id < self.answered || last_id > self.last_submitted() {
            return Err(Violation::LastId {
                last_id,
                answered: self.answered,
                submitted: self.last_submitted(),
            });
        }
        self.next_to_send = self.answered.next();
        self.backoff = Backoff::default();
        Ok(())
    }

    /// Returns the next request to send, if one can be sent now.
    pub(crate) fn poll(&mut self, now: Tick) -> Option<Request> {
        if self.backoff.is_active(now) || self.next_to_send.0 > self.answered.0 + WINDOW {
            return None;
        }
        let place = usize::try_from(self.next_to_send.0 - self.answered.0 - 1).ok()?;
        let pending = self.pending.get_mut(place)?;
        pending.sent = true;
        let request = Request {
            id: self.next_to_send,
            acked_up_to: self.answered,
            guards: pending.guards.clone(),
            operation: pending.operation.clone(),
        };
        self.next_to_send = self.next_to_send.next();
        Some(request)
    }

    /// Returns whether this request is the next to be answered, and closes the session.
    pub(crate) fn awaits_close(&self, id: RequestId) -> bool {
        let next = self.pending.front().filter(|_| id == self.answered.next());
        next.is_some_and(|next| next.operation == Operation::CloseSession)
    }

    /// Handles the first reply to a request. Returns `None` for a repeated reply, or if there is no
    /// caller.
    pub(crate) fn handle_reply(
        &mut self,
        id: RequestId,
        zxid: Zxid,
        reply: Reply,
    ) -> Result<Option<FirstReply>, Violation> {
        if id <= self.answered {
            return Ok(None);
        }
        let expected = self.answered.next();
        let Some(pending) = self
            .pending
            .pop_front_if(|front| front.sent && id == expected)
        else {
            return Err(Violation::ReplyOutOfOrder { id, expected });
        };
        self.answered = id;
        // `NotAdmitted` for an earlier attempt may have moved `next_to_send` back, but this reply
        // belongs to a later attempt.
        self.next_to_send = self.next_to_send.max(id.next());
        self.backoff = Backoff::default();
        if let Some(place) = self.internal.iter().position(|internal| *internal == id) {
            self.internal.swap_remove(place);
            return Ok(None);
        }
        match reply {
            _ if pending.completed => Ok(None),
            Ok(Outcome::Waiting(ticket)) => {
                self.waits.insert(id, ticket);
                Ok(Some(FirstReply::Waits(id)))
            }
            reply => Ok(Some(FirstReply::Answer(Answer { id, zxid, reply }))),
        }
    }

    /// Handles the end of a wait. Returns `None` for a repeated completion, which is acknowledged
    /// again.
    pub(crate) fn handle_completion(
        &mut self,
        now: Tick,
        ticket: Ticket,
        id: RequestId,
        zxid: Zxid,
        reply: Reply,
    ) -> Option<Answer> {
        if !self.closing && !self.unacknowledged.contains(&ticket) {
            self.unacknowledged.push(ticket);
            self.acknowledge_at
                .get_or_insert(now.plus_millis(ACKNOWLEDGE_AFTER_MS));
        }
        let is_new = self.waits.remove(&id).is_some() || self.complete_pending(id);
        is_new.then_some(Answer { id, zxid, reply })
    }

    fn complete_pending(&mut self, id: RequestId) -> bool {
        let place = id.0.checked_sub(self.answered.0 + 1);
        let place = place.and_then(|place| usize::try_from(place).ok());
        let Some(pending) = place.and_then(|place| self.pending.get_mut(place)) else {
            return false;
        };
        pending.sent && !std::mem::replace(&mut pending.completed, true)
    }

    /// Acknowledges the collected completions, if this is due.
    pub(crate) fn acknowledge(&mut self, now: Tick) {
        let due = self.acknowledge_at.is_some_and(|at| at <= now);
        if self.closing {
            return;
        }
        if due || self.unacknowledged.len() >= ACKNOWLEDGE_BATCH {
            self.acknowledge_at = None;
            let tickets = std::mem::take(&mut self.unacknowledged);
            let id = self.submit(Operation::AcknowledgeCompletions { tickets }, Vec::new());
            self.internal.push(id);
        }
    }

    /// Repeats a request that was not admitted, and all those after it, after a pause (rule R2).
    pub(crate) fn handle_not_admitted(&mut self, now: Tick, id: RequestId) {
        // Ignore refusals of requests that will be repeated anyway.
        if id < self.next_to_send && id > self.answered {
            self.next_to_send = id;
            self.backoff.grow(now);
        }
    }

    /// Repeats the requests from `next` on, because they may be lost (rule R2).
    pub(crate) fn handle_rewind(&mut self, next: RequestId) {
        if next < self.next_to_send {
            self.next_to_send = next.max(self.answered.next());
        }
    }

    /// Returns the time at which a request must be repeated or completions acknowledged.
    pub(crate) fn timeout(&self, now: Tick) -> Option<Tick> {
        let resend = self
            .backoff
            .ends(now)
            .filter(|_| self.next_to_send <= self.last_submitted());
        [resend, self.acknowledge_at].into_iter().flatten().min()
    }

    /// Removes all requests, because the session has ended. Returns whether each had been sent.
    pub(crate) fn drain(&mut self) -> Vec<(RequestId, bool)> {
        let mut left: Vec<_> = self.waits.keys().map(|id| (*id, true)).collect();
        for (place, pending) in self.pending.iter().enumerate() {
            let id = RequestId(self.answered.0 + 1 + place as u64);
            if !pending.completed && !self.internal.contains(&id) {
                left.push((id, pending.sent));
            }
        }
        // A request that is submitted after the end must not get the id of an earlier one.
        self.answered = self.last_submitted();
        self.next_to_send = self.answered.next();
        self.pending.clear();
        self.waits.clear();
        left
    }
}
