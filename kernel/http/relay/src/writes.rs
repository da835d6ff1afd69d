//! The numbered writes of a session, their replies, and the results of its waits (rules R2, R10, R11).

use std::collections::BTreeMap;

use folkmoot_proto::client::{
    ClientFrame, Guard, Operation, ReadOutcome, ReadRefusal, Request, request_bytes,
};
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::limits::{REQUEST_BYTES_MAX, TXN_EFFECTS_MAX};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::{Digest, ReadId, RequestId, Tick, Ticket, Zxid, frame};

use crate::sync::READ_AGAIN_MS;
use crate::{Failure, Response, Write};

/// The memory of a cached reply, in addition to its encoding.
const REPLY_BYTES: usize = 128;
/// Waits in an acknowledgement. No cluster permits a session more.
pub(crate) const WAITS_MAX: usize = TXN_EFFECTS_MAX / 8;

/// A write that is a request of its own.
#[derive(Debug)]
pub(crate) struct Numbered {
    pub(crate) number: RequestId,
    write: Write,
    digest: Digest,
}

impl Numbered {
    pub(crate) fn new(number: RequestId, write: Write) -> Result<Self, Failure> {
        let (bytes, encoded) = match &write {
            Write::Operation(operation, guards) => {
                let encoded = [frame::to_bytes(operation), frame::to_bytes(guards)];
                let encoded = encoded.iter().flatten().map(|part| Digest::sha256(part).0);
                (request_bytes(operation, guards), Vec::from_iter(encoded))
            }
            Write::Acknowledge(waits) if waits.len() > WAITS_MAX => {
                return Err(Failure::Invalid(format!(
                    "a request can acknowledge at most {WAITS_MAX} waits: send several"
                )));
            }
            Write::Acknowledge(waits) => {
                let encoded = Vec::from_iter(waits.iter().flat_map(|wait| wait.0.to_le_bytes()));
                (encoded.len(), vec![Digest::sha256(&encoded).0])
            }
        };
        if bytes > REQUEST_BYTES_MAX {
            return Err(Failure::TooLarge(format!(
                "the request has {bytes} bytes, and at most {REQUEST_BYTES_MAX} are allowed"
            )));
        }
        Ok(Self {
            number,
            write,
            digest: Digest::sha256(encoded.as_flattened()),
        })
    }
}

#[derive(Debug)]
struct Kept {
    zxid: Zxid,
    reply: Reply,
    bytes: usize,
}

impl Kept {
    fn new(zxid: Zxid, reply: Reply) -> Self {
        let bytes = REPLY_BYTES + reply.to_compact().len();
        Self { zxid, reply, bytes }
    }

    fn parts(&self) -> (Zxid, &Reply) {
        (self.zxid, &self.reply)
    }
}

/// The state of a write.
#[derive(Debug)]
pub(crate) enum Progress {
    Send(ClientFrame),
    InFlight,
    Done(Result<Response, Failure>),
    /// The number does not fit what this stream has seen.
    OutOfOrder,
}

/// Whether the cache has all results that precede its replies. The server sends the results after the first reply
/// on a stream, and again after the reply to an acknowledgement (rule R64).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Results {
    #[default]
    OnTheWay,
    /// The reply to this read follows them.
    Fenced(ReadId),
    /// The server had no room for that read, and its refusal can overtake them. The next read is due at this time.
    Refused(Tick),
    Complete,
}

#[derive(Debug, Default)]
pub(crate) struct Writes {
    /// The last write that is known to be executed.
    last: RequestId,
    /// The server has all writes up to this one, or their replies are on the way.
    sent: RequestId,
    /// An executed write that was sent again, and whose reply is on the way.
    repeated: Option<RequestId>,
    /// The latest [`Numbered`] that was the first to use its number on this stream.
    claimed: Option<(RequestId, Digest)>,
    /// The last reply, and those that waiting calls need.
    replies: BTreeMap<RequestId, Kept>,
    results: BTreeMap<RequestId, (Ticket, Kept)>,
    results_state: Results,
    /// The size of the replies and the results.
    bytes: usize,
}

impl Writes {
    pub(crate) fn after(last: RequestId) -> Self {
        Self {
            last,
            sent: last,
            ..Self::default()
        }
    }

    pub(crate) fn last(&self) -> RequestId {
        self.last
    }

    pub(crate) fn next(&self) -> RequestId {
        self.last.next()
    }

    /// Returns the only write that the server accepts next (rule R2).
    pub(crate) fn unsent(&self) -> RequestId {
        self.sent.next()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Asserts that only executed writes have replies (rule R2), and that all are counted.
    pub(crate) fn check(&self) {
        let Self {
            last, sent, bytes, ..
        } = *self;
        let replied = self.replies.keys().next_back();
        assert!(
            last <= sent && replied.is_none_or(|it| *it <= last),
            "write {last} is the last one, although {sent} was sent and {replied:?} has a reply"
        );
        let kept = self.replies.len() + self.results.len();
        assert!(
            bytes >= kept * REPLY_BYTES && (kept > 0 || bytes == 0),
            "{kept} replies and results are counted as {bytes} bytes"
        );
    }

    pub(crate) fn reply(&self, number: RequestId) -> Option<(Zxid, &Reply)> {
        self.replies.get(&number).map(Kept::parts)
    }

    pub(crate) fn reply_bytes(&self, number: RequestId) -> usize {
        self.replies.get(&number).map_or(0, |kept| kept.bytes)
    }

    /// Returns the result of the wait that this request began.
    pub(crate) fn result(&self, number: RequestId) -> Option<(Zxid, &Reply)> {
        self.results.get(&number).map(|(_, kept)| kept.parts())
    }

    pub(crate) fn has_all_results(&self) -> bool {
        self.results_state == Results::Complete
    }

    /// Sends a read behind the results that are on the way, unless one is sent. Returns the end of a pause before that.
    pub(crate) fn fence_results(
        &mut self,
        now: Tick,
        read: impl FnOnce() -> ReadId,
    ) -> Option<Tick> {
        match self.results_state {
            Results::Refused(again_at) if now < again_at => return Some(again_at),
            Results::OnTheWay | Results::Refused(_) => self.results_state = Results::Fenced(read()),
            Results::Fenced(_) | Results::Complete => {}
        }
        None
    }

    /// Returns whether the read is that of [`Self::fence_results`].
    pub(crate) fn handle_read(
        &mut self,
        now: Tick,
        id: ReadId,
        result: &Result<ReadOutcome, ReadRefusal>,
    ) -> bool {
        let is_fence = self.results_state == Results::Fenced(id);
        if is_fence {
            self.results_state = match result {
                Err(ReadRefusal::TooManyReads) => Results::Refused(now.plus_millis(READ_AGAIN_MS)),
                _ => Results::Complete,
            };
        }
        is_fence
    }

    /// Drops the replies before this one, except the last.
    pub(crate) fn keep_replies_from(&mut self, first: Option<RequestId>) {
        let first = first.map_or(self.last, |first| first.min(self.last));
        for (_, dropped) in self.replies.extract_if(..first, |_, _| true) {
            self.bytes -= dropped.bytes;
        }
    }

    /// Returns whether a write acknowledges a result that has not arrived on this stream.
    pub(crate) fn lacks_result(&self, numbered: &Numbered) -> bool {
        let is_missing = |wait| !self.results.contains_key(wait);
        matches!(&numbered.write, Write::Acknowledge(waits) if waits.iter().any(is_missing))
            && !self.replies.contains_key(&numbered.number)
    }

    /// Treats a repetition on a new stream as a new write, for the mutation `RenumberRepetition`.
    pub(crate) fn renumber(&self, numbered: &mut Numbered) {
        let is_new_stream = self.replies.is_empty() && !self.is_in_flight();
        if is_new_stream && numbered.number == self.last {
            numbered.number = self.next();
        }
    }

    fn is_in_flight(&self) -> bool {
        self.sent > self.last || self.repeated.is_some()
    }

    /// Advances a write that is a request of its own. It follows the reply to the one before.
    pub(crate) fn advance(&mut self, numbered: &Numbered) -> Progress {
        let number = numbered.number;
        let is_repetition = number == self.last && number > RequestId::ZERO;
        match self.claimed {
            _ if !is_repetition && number != self.next() => return Progress::OutOfOrder,
            Some((claimed, _)) if claimed > number => return Progress::OutOfOrder,
            Some((claimed, digest)) if claimed == number && digest != numbered.digest => {
                return Progress::Done(Err(Failure::NumberReused));
            }
            _ => {}
        }
        if let Some(reply) = self.reply(number) {
            return Progress::Done(Ok(replied(reply)));
        }
        if self.is_in_flight() {
            return Progress::InFlight;
        }
        let write = match &numbered.write {
            Write::Operation(operation, guards) => (operation.clone(), guards.clone()),
            Write::Acknowledge(waits) => {
                let results = self.results.iter();
                let named = results.filter(|(wait, _)| waits.contains(wait));
                let tickets = named.map(|(_, (ticket, _))| *ticket).collect();
                (Operation::AcknowledgeCompletions { tickets }, Vec::new())
            }
        };
        // The client may never get the reply to this write, so the cluster must keep it.
        let acknowledged = RequestId(number.0 - 1);
        if is_repetition {
            self.repeated = Some(number);
            return Progress::Send(request(number, acknowledged, write));
        }
        self.claimed = Some((number, numbered.digest));
        Progress::Send(self.send(number, acknowledged, write))
    }

    /// Closes the session with the next number. `tried` is the number that this call has used.
    ///
    /// A write can get that number first, also through another server, and the close then needs the next one.
    /// Only a bug refuses the close itself.
    pub(crate) fn close(&mut self, tried: &mut Option<RequestId>) -> Progress {
        if let Some((zxid, reply)) = tried.and_then(|tried| self.reply(tried))
            && reply.as_ref().is_err_and(Refusal::is_internal_error)
        {
            return Progress::Done(Ok(replied((zxid, reply))));
        }
        if self.is_in_flight() {
            return Progress::InFlight;
        }
        let number = *tried.insert(self.next());
        self.claimed = None;
        let close = (Operation::CloseSession, Vec::new());
        Progress::Send(self.send(number, self.last, close))
    }

    /// Returns the frame for the next write. The cluster deletes the replies up to `acknowledged` (rule R10).
    pub(crate) fn send(
        &mut self,
        number: RequestId,
        acknowledged: RequestId,
        write: (Operation, Vec<Guard>),
    ) -> ClientFrame {
        assert!(
            number == self.unsent() && acknowledged < number,
            "write {number} would follow write {}, and acknowledge {acknowledged}",
            self.sent,
        );
        self.sent = number;
        request(number, acknowledged, write)
    }

    /// Returns a frame that makes the server send the reply to an executed write, unless that is cached (rule R64).
    pub(crate) fn ask_again(&self, number: RequestId) -> Option<ClientFrame> {
        assert!(number <= self.last, "write {number} would be executed");
        let nothing = (Operation::Sync, Vec::new());
        (!self.replies.contains_key(&number)).then(|| request(number, RequestId::ZERO, nothing))
    }

    /// Handles the reply to a write through any server (rule R64).
    pub(crate) fn handle_reply(&mut self, number: RequestId, zxid: Zxid, reply: Reply) {
        if number > self.next() {
            return;
        }
        self.repeated.take_if(|repeated| *repeated <= number);
        if number == self.next() {
            self.last = number;
            self.sent = self.sent.max(number);
            if reply == Ok(Outcome::Acknowledged) {
                // The server sends the remaining ones again.
                let results = std::mem::take(&mut self.results).into_values();
                self.bytes -= results.map(|(_, kept)| kept.bytes).sum::<usize>();
                self.results_state = Results::OnTheWay;
            }
        }
        let kept = Kept::new(zxid, reply);
        self.bytes += kept.bytes;
        let replaced = self.replies.insert(number, kept);
        self.bytes -= replaced.map_or(0, |kept| kept.bytes);
    }

    pub(crate) fn handle_completion(
        &mut self,
        (number, ticket): (RequestId, Ticket),
        zxid: Zxid,
        reply: Reply,
    ) {
        let kept = Kept::new(zxid, reply);
        self.bytes += kept.bytes;
        let replaced = self.results.insert(number, (ticket, kept));
        self.bytes -= replaced.map_or(0, |(_, kept)| kept.bytes);
    }

    /// Records that the server has dropped the requests from this one on. Returns whether a write
    /// in flight is among them.
    pub(crate) fn rewind(&mut self, next: RequestId) -> bool {
        let kept = RequestId(next.0.saturating_sub(1)).clamp(self.last, self.sent);
        let has_dropped = std::mem::replace(&mut self.sent, kept) > kept;
        self.repeated.take_if(|it| *it >= next).is_some() || has_dropped
    }
}

fn request(
    id: RequestId,
    acked_up_to: RequestId,
    (operation, guards): (Operation, Vec<Guard>),
) -> ClientFrame {
    ClientFrame::Request(Request {
        id,
        acked_up_to,
        guards,
        operation,
    })
}

pub(crate) fn replied((zxid, reply): (Zxid, &Reply)) -> Response {
    let reply = reply.clone();
    Response::Replied { zxid, reply }
}
