//! The payload of a log entry: a batch of transactions (group commit), in a compact encoding.
//!
//! Transaction `i` has the zxid `first_zxid + i`; all transactions of a batch have the same log
//! time and wall time. Each transaction can be decoded on its own.
//!
//! | bytes | in a batch |
//! |---|---|
//! | 1 | [`FORMAT`] or [`FORMAT_WITH_JUMP`] |
//! | number | only with a jump: the count of unused zxids after the base zxid |
//! | numbers | term, base zxid, log time, wall time, count of transactions |
//! | byte strings | the transactions |
//!
//! | bytes | in a transaction |
//! |---|---|
//! | 1 | bit 0: whether it has an origin; bits 1–3: count of effects, or 7 if a number follows; bits 4–7: count of completions, or 15 if a number follows |
//! | numbers | those counts, if they follow |
//! | origin | session, request id, request id minus `acked_up_to`, reply |
//! | effects | as defined by their tags |
//! | completions | ticket, session, request id, reply |

use crate::codec::{Compact, DecodeError, Input, decode_many, put_byte_string, put_number};
use crate::effect::Effect;
use crate::reply::{Outcome, Reply, TreeOutcome};
use crate::{LogTime, RequestId, SessionId, Term, Ticket, WallTime, Zxid};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The term in which the batch was executed (rule R3).
    pub term: Term,
    /// The last zxid of the state on which the batch was executed (rule R3).
    pub base_zxid: Zxid,
    /// `base_zxid + 1`, unless an import has made the zxid jump (rule R3).
    pub first_zxid: Zxid,
    /// The log time of all transactions (rule R9).
    pub log_time: LogTime,
    /// The leader's wall time, for `ctime` and `mtime`.
    pub wall_time: WallTime,
    /// At least one transaction.
    pub txns: Vec<Txn>,
}

/// A transaction, which is applied as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// The request that the transaction answers; `None` for transactions of the kernel, such as
    /// expiries, timers, events and attachments.
    pub origin: Option<Origin>,
    pub effects: Vec<Effect>,
    /// The results of the waits that the transaction ends.
    pub completions: Vec<Completion>,
}

/// The request that a transaction answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    pub session: SessionId,
    /// The request id, which the transaction consumes.
    pub request: RequestId,
    /// The last reply that the client has acknowledged. The replies up to this one are deleted
    /// (rule R10).
    pub acked_up_to: RequestId,
    /// The reply, which can be a refusal (rule R1).
    pub reply: Reply,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completion {
    pub ticket: Ticket,
    pub session: SessionId,
    /// The request that began the wait.
    pub request: RequestId,
    pub reply: Reply,
}

/// The version of the encoding, which is the first byte of each batch.
pub const FORMAT: u8 = 1;
/// The version of a batch that does not begin right after its base zxid. Since feature level 2.
pub const FORMAT_WITH_JUMP: u8 = 2;

/// The short count which means that the actual count of effects follows as a number.
const MANY_EFFECTS: u8 = 7;
/// The short count which means that the actual count of completions follows as a number.
const MANY_COMPLETIONS: u8 = 15;

/// The memory that is reserved for the encoding of a transaction.
const TXN_BYTES_USUAL: usize = 256;

/// The fields that all transactions of a batch share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// As [`Batch::term`].
    pub term: Term,
    /// As [`Batch::base_zxid`].
    pub base_zxid: Zxid,
    /// The log time of all transactions (rule R9).
    pub log_time: LogTime,
    pub wall_time: WallTime,
}

impl BatchHeader {
    /// Encodes a batch from transactions that are already encoded.
    #[must_use]
    pub fn encode_with<T: AsRef<[u8]>>(&self, txns: &[T]) -> Vec<u8> {
        let mut out = self.begin(0, txns.len());
        for txn in txns {
            put_byte_string(&mut out, txn.as_ref());
        }
        out
    }

    /// Returns the bytes before the first of this many transactions, which follow `skipped` unused
    /// zxids.
    fn begin(&self, skipped: u64, txns: usize) -> Vec<u8> {
        let mut out = Vec::with_capacity(txns * TXN_BYTES_USUAL);
        if skipped == 0 {
            out.push(FORMAT);
        } else {
            out.push(FORMAT_WITH_JUMP);
            put_number(&mut out, skipped);
        }
        self.term.encode(&mut out);
        self.base_zxid.encode(&mut out);
        self.log_time.encode(&mut out);
        self.wall_time.encode(&mut out);
        put_number(&mut out, txns as u64);
        out
    }
}

impl Batch {
    #[must_use]
    pub fn header(&self) -> BatchHeader {
        BatchHeader {
            term: self.term,
            base_zxid: self.base_zxid,
            log_time: self.log_time,
            wall_time: self.wall_time,
        }
    }

    /// Returns the zxid of the last transaction.
    #[must_use]
    pub fn last_zxid(&self) -> Zxid {
        Zxid(self.first_zxid.0 + self.txns.len() as u64 - 1)
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let skipped = (self.first_zxid.0.saturating_sub(self.base_zxid.0)).saturating_sub(1);
        let mut out = self.header().begin(skipped, self.txns.len());
        let mut encoded = Vec::with_capacity(TXN_BYTES_USUAL);
        for txn in &self.txns {
            encoded.clear();
            txn.encode(&mut encoded);
            put_byte_string(&mut out, &encoded);
        }
        out.shrink_to_fit();
        out
    }

    /// Decodes a batch.
    ///
    /// # Errors
    ///
    /// The bytes are not exactly the encoding of a batch with at least one transaction.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut input = Input::new(bytes);
        let (mut batch, count) = Self::decode_head(&mut input)?;
        (batch.txns).reserve_exact(count.min(crate::limits::BATCH_TXNS_MAX));
        for _ in 0..count {
            batch.txns.push(Txn::from_compact(input.byte_string()?)?);
        }
        input.finish()?;
        Ok(batch)
    }

    /// Decodes a batch without its transactions, and returns their number. Each follows as a byte
    /// string.
    ///
    /// # Errors
    ///
    /// The bytes do not begin a batch with at least one transaction.
    pub fn decode_head(input: &mut Input<'_>) -> Result<(Self, usize), DecodeError> {
        let skipped = match input.byte()? {
            FORMAT => 0,
            FORMAT_WITH_JUMP => match input.number()? {
                0 => return Err(DecodeError::BadNumber),
                skipped => skipped,
            },
            tag => {
                let what = "batch";
                return Err(DecodeError::UnknownTag { what, tag });
            }
        };
        let term = Term::decode(input)?;
        let base_zxid = Zxid::decode(input)?;
        let log_time = LogTime::decode(input)?;
        let wall_time = WallTime::decode(input)?;
        let count = input.count()?;
        let room = (u64::MAX - base_zxid.0).saturating_sub(skipped);
        if count == 0 || count as u64 >= room {
            return Err(DecodeError::Contradiction {
                what: "the count of transactions",
            });
        }
        let batch = Self {
            term,
            base_zxid,
            first_zxid: Zxid(base_zxid.0 + skipped).next(),
            log_time,
            wall_time,
            txns: Vec::new(),
        };
        Ok((batch, count))
    }
}

impl Txn {
    /// Returns the session, the outcome and the path of an encoded transaction that only creates,
    /// sets or deletes one node for a native client. It allocates nothing for these, and does not
    /// check the bytes after the path.
    #[must_use]
    pub fn peek_write(bytes: &[u8]) -> Option<(SessionId, TreeOutcome, &str)> {
        /// The first byte with an origin, one effect and no completions.
        const HEAD: u8 = 0b11;
        /// The tags of the effects on nodes, which all begin with the path.
        const TAGS: [u8; 3] = [1, 2, 3];
        let mut input = Input::new(bytes);
        input.byte().ok().filter(|head| *head == HEAD)?;
        let origin = Origin::decode(&mut input).ok()?;
        input.byte().ok().filter(|tag| TAGS.contains(tag))?;
        let Ok(Outcome::Tree(outcome)) = origin.reply else {
            return None;
        };
        let path = str::from_utf8(input.byte_string().ok()?).ok()?;
        Some((origin.session, outcome, path))
    }
}

impl Compact for Txn {
    fn encode(&self, out: &mut Vec<u8>) {
        let effects = short_count(self.effects.len(), MANY_EFFECTS);
        let completions = short_count(self.completions.len(), MANY_COMPLETIONS);
        out.push(u8::from(self.origin.is_some()) | effects << 1 | completions << 4);
        if effects == MANY_EFFECTS {
            put_number(out, self.effects.len() as u64);
        }
        if completions == MANY_COMPLETIONS {
            put_number(out, self.completions.len() as u64);
        }
        if let Some(origin) = &self.origin {
            origin.encode(out);
        }
        for effect in &self.effects {
            effect.encode(out);
        }
        for completion in &self.completions {
            completion.encode(out);
        }
    }

    #[inline]
    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let head = input.byte()?;
        let effects = long_count(input, head >> 1 & 7, MANY_EFFECTS)?;
        let completions = long_count(input, head >> 4, MANY_COMPLETIONS)?;
        let origin = (head & 1 == 1).then(|| Origin::decode(input)).transpose()?;
        Ok(Self {
            origin,
            effects: decode_many(input, effects)?,
            completions: decode_many(input, completions)?,
        })
    }
}

/// Returns the count as stored in the first byte of a transaction.
fn short_count(count: usize, many: u8) -> u8 {
    u8::try_from(count).map_or(many, |count| count.min(many))
}

/// Returns the count from the first byte of a transaction, or from the number that follows.
fn long_count(input: &mut Input<'_>, short: u8, many: u8) -> Result<usize, DecodeError> {
    if short < many {
        return Ok(usize::from(short));
    }
    match input.count()? {
        count if count < usize::from(many) => Err(DecodeError::BadNumber),
        count => Ok(count),
    }
}

impl Compact for Origin {
    fn encode(&self, out: &mut Vec<u8>) {
        self.session.encode(out);
        self.request.encode(out);
        put_number(out, self.request.0.wrapping_sub(self.acked_up_to.0));
        self.reply.encode(out);
    }

    #[inline]
    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let session = SessionId::decode(input)?;
        let request = RequestId::decode(input)?;
        let acked_up_to = RequestId(request.0.wrapping_sub(input.number()?));
        Ok(Self {
            session,
            request,
            acked_up_to,
            reply: Reply::decode(input)?,
        })
    }
}

crate::compact_struct!(Completion {
    ticket,
    session,
    request,
    reply,
});
