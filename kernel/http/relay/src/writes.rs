//! The numbered writes of a session, of which one is in flight, and the results of its waits
//! (rules R2, R10, R11).

use std::collections::BTreeMap;

use folkmoot_proto::client::{ClientFrame, Operation, Request, request_bytes};
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::limits::{REQUEST_BYTES_MAX, TXN_EFFECTS_MAX};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::{Digest, RequestId, Ticket, Zxid, frame};

use crate::{Failure, Response, Write};

/// The memory of a cached reply, in addition to its encoding.
const REPLY_BYTES: usize = 128;
/// Waits in an acknowledgement. No cluster permits a session more.
pub(crate) const WAITS_MAX: usize = TXN_EFFECTS_MAX / 8;

/// A client's write.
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

    fn response(&self) -> Response {
        Response::Replied {
            zxid: self.zxid,
            reply: self.reply.clone(),
        }
    }
}

/// The latest write that this stream has seen.
#[derive(Debug)]
struct Latest {
    number: RequestId,
    /// `None` if another write can have used the number, on another stream or before a close.
    digest: Option<Digest>,
    /// Whether the server has the request, or its reply is on the way.
    is_sent: bool,
    /// The server ignores a repetition on the same stream, so the reply is kept here.
    reply: Option<Kept>,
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

#[derive(Debug, Default)]
pub(crate) struct Writes {
    /// The last write that is known to be executed.
    last: RequestId,
    latest: Option<Latest>,
    results: BTreeMap<RequestId, (Ticket, Kept)>,
    result_bytes: usize,
}

impl Writes {
    pub(crate) fn after(last: RequestId) -> Self {
        Self {
            last,
            ..Self::default()
        }
    }

    pub(crate) fn next(&self) -> RequestId {
        self.last.next()
    }

    pub(crate) fn bytes(&self) -> usize {
        let reply = self.latest.as_ref().and_then(|of| of.reply.as_ref());
        self.result_bytes + reply.map_or(0, |kept| kept.bytes)
    }

    /// Asserts that the latest write is the last executed one, or follows it without a reply (rule
    /// R2), and that the results are counted.
    pub(crate) fn check(&self) {
        if let Some(Latest { number, reply, .. }) = &self.latest {
            let (last, has_reply) = (self.last, reply.is_some());
            assert!(
                *number == last || (*number == self.next() && !has_reply),
                "write {number} does not follow write {last}: it has a reply: {has_reply}"
            );
        }
        let (results, bytes) = (self.results.len(), self.result_bytes);
        assert!(
            bytes >= results * REPLY_BYTES && (results > 0 || bytes == 0),
            "{results} results are counted as {bytes} bytes"
        );
    }

    /// Returns the result of the wait that this request began.
    pub(crate) fn result(&self, number: RequestId) -> Option<Response> {
        self.results.get(&number).map(|(_, kept)| kept.response())
    }

    /// Returns whether a write acknowledges a result that has not arrived on this stream.
    pub(crate) fn lacks_result(&self, numbered: &Numbered) -> bool {
        let is_missing = |wait| !self.results.contains_key(wait);
        matches!(&numbered.write, Write::Acknowledge(waits) if waits.iter().any(is_missing))
            && !self.is_answered(numbered.number)
    }

    /// Treats a repetition on a new stream as a new write, for the mutation `RenumberRepetition`.
    pub(crate) fn renumber(&self, numbered: &mut Numbered) {
        if self.latest.is_none() && numbered.number == self.last {
            numbered.number = self.next();
        }
    }

    fn is_answered(&self, number: RequestId) -> bool {
        let latest = self.latest.as_ref();
        latest.is_some_and(|of| of.number == number && of.reply.is_some())
    }

    pub(crate) fn advance(&mut self, numbered: &Numbered) -> Progress {
        let number = numbered.number;
        match &self.latest {
            Some(latest) if latest.number == number => {
                if latest.digest.is_some_and(|first| first != numbered.digest) {
                    return Progress::Done(Err(Failure::NumberReused));
                }
                if let Some(kept) = &latest.reply {
                    return Progress::Done(Ok(kept.response()));
                }
                if latest.is_sent {
                    return Progress::InFlight;
                }
            }
            // A late repetition of the previous write is in flight.
            Some(latest) if number == self.next() && latest.reply.is_none() && latest.is_sent => {
                return Progress::InFlight;
            }
            _ if number == self.next() => self.begin(number, Some(numbered.digest)),
            None if number == self.last && number > RequestId::ZERO => self.begin(number, None),
            _ => return Progress::OutOfOrder,
        }
        Progress::Send(self.send(number, &numbered.write))
    }

    /// Closes the session with the next number. `tried` is the number that this call has used.
    ///
    /// A write can get that number first, also through another server, and the close then needs the next one.
    /// Only a bug refuses the close itself.
    pub(crate) fn close(&mut self, tried: &mut Option<RequestId>) -> Progress {
        let number = self.next();
        match &self.latest {
            Some(Latest {
                number,
                reply: Some(kept),
                ..
            }) if Some(*number) == *tried
                && kept.reply.as_ref().is_err_and(Refusal::is_internal_error) =>
            {
                return Progress::Done(Ok(kept.response()));
            }
            Some(latest) if latest.reply.is_none() && latest.is_sent => return Progress::InFlight,
            _ => *tried = Some(number),
        }
        self.begin(number, None);
        let close = Write::Operation(Operation::CloseSession, Vec::new());
        Progress::Send(self.send(number, &close))
    }

    fn begin(&mut self, number: RequestId, digest: Option<Digest>) {
        self.latest = Some(Latest {
            number,
            digest,
            is_sent: false,
            reply: None,
        });
    }

    fn send(&mut self, number: RequestId, write: &Write) -> ClientFrame {
        // The request acknowledges the reply before it, so that one must exist (rule R10).
        assert!(
            number > RequestId::ZERO && (self.last..=self.next()).contains(&number),
            "write {number} would be sent after write {}",
            self.last,
        );
        let (operation, guards) = match write {
            Write::Operation(operation, guards) => (operation.clone(), guards.clone()),
            Write::Acknowledge(waits) => {
                let results = self.results.iter();
                let named = results.filter(|(wait, _)| waits.contains(wait));
                let tickets = named.map(|(_, (ticket, _))| *ticket).collect();
                (Operation::AcknowledgeCompletions { tickets }, Vec::new())
            }
        };
        if let Some(latest) = &mut self.latest {
            latest.is_sent = true;
        }
        ClientFrame::Request(Request {
            id: number,
            // The client may never get the reply to this write, so the cluster must keep it.
            acked_up_to: RequestId(number.0 - 1),
            guards,
            operation,
        })
    }

    /// Handles the reply to a write through any server (rule R64).
    pub(crate) fn handle_reply(&mut self, number: RequestId, zxid: Zxid, reply: Reply) {
        let is_new = self.latest.as_ref().is_none_or(|of| of.number < number);
        if is_new && (self.last..=self.next()).contains(&number) {
            self.begin(number, None);
        }
        let Some(latest) = self.latest.as_mut().filter(|of| of.number == number) else {
            return;
        };
        if reply == Ok(Outcome::Acknowledged) {
            // The server sends the remaining ones again.
            self.results.clear();
            self.result_bytes = 0;
        }
        latest.reply = Some(Kept::new(zxid, reply));
        self.last = number;
    }

    pub(crate) fn handle_completion(
        &mut self,
        (number, ticket): (RequestId, Ticket),
        zxid: Zxid,
        reply: Reply,
    ) {
        let kept = Kept::new(zxid, reply);
        self.result_bytes += kept.bytes;
        let replaced = self.results.insert(number, (ticket, kept));
        self.result_bytes -= replaced.map_or(0, |(_, kept)| kept.bytes);
    }

    /// Records that the server has dropped the requests from this one on. Returns whether the write
    /// in flight is among them.
    pub(crate) fn rewind(&mut self, next: RequestId) -> bool {
        let is_dropped = |of: &&mut Latest| of.number >= next && of.reply.is_none();
        let dropped = self.latest.as_mut().filter(is_dropped);
        dropped.map(|latest| latest.is_sent = false).is_some()
    }
}
