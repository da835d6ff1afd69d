//! Batches from execution until they are applied (rules R3, R5).

use std::collections::VecDeque;

use bytes::Bytes;
use folkmoot_proto::batch::{Batch, Txn};
use folkmoot_proto::limits::{BATCH_BYTES_TARGET, BATCH_TXNS_MAX};
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::{LogTime, Term, Tick, WallTime, Zxid};
use folkmoot_replication::consensus::ProposedBatch;

use crate::execution::context::Context;
use crate::mutation::planted::{self, Site};
use crate::mutation::{self, Mutation};
use crate::state::Stamp;
use crate::turn::Work;

/// The number of transactions, or of bytes, from which on a batch waits for no further ones.
const LARGE_TXNS: usize = 64;
const LARGE_BYTES: usize = 64 * 1024;

/// The open batch, and those that are full or proposed and not yet applied.
#[derive(Debug)]
pub(super) struct Batches {
    term: Term,
    open: Option<OpenBatch>,
    /// Full batches that wait to be proposed, oldest first.
    full: VecDeque<OpenBatch>,
    /// Proposed batches of the current overlay.
    in_flight: VecDeque<InFlight>,
    /// Proposals that are neither applied nor refused, including those of a discarded overlay.
    unanswered: usize,
    in_flight_max: usize,
}

#[derive(Debug)]
struct InFlight {
    last_zxid: Zxid,
    txns: usize,
    payload: Bytes,
    /// The result of decoding `payload`, until the batch is applied.
    decoded: Option<Batch>,
}

#[derive(Debug)]
struct OpenBatch {
    base_zxid: Zxid,
    first_zxid: Zxid,
    log_time: LogTime,
    wall_time: WallTime,
    txns: Vec<Txn>,
    /// The work that has executed each transaction.
    works: Vec<Work>,
    bytes: usize,
    /// Whether a transaction does more than begin a wait.
    is_urgent: bool,
    /// The time from which the batch no longer waits for more transactions.
    due: Tick,
}

impl Batches {
    /// Creates an empty set. At most `in_flight_max` batches can be in flight.
    pub(super) fn new(term: Term, in_flight_max: usize) -> Self {
        Self {
            term,
            open: None,
            full: VecDeque::new(),
            in_flight: VecDeque::new(),
            unanswered: 0,
            in_flight_max: in_flight_max.max(1),
        }
    }

    pub(super) fn in_flight_max(&self) -> usize {
        self.in_flight_max
    }

    /// Returns the times of the open batch, which its next transaction shares.
    pub(super) fn times(&self) -> Option<(LogTime, WallTime)> {
        let open = self.open.as_ref()?;
        Some((open.log_time, open.wall_time))
    }

    /// Returns whether another transaction fits. If not, a batch must be applied first.
    pub(super) fn has_room(&self) -> bool {
        let fits =
            |open: &OpenBatch| open.bytes < BATCH_BYTES_TARGET && open.txns.len() < BATCH_TXNS_MAX;
        self.full.is_empty() && self.open.as_ref().is_none_or(fits)
    }

    /// Returns whether another client request fits. An eighth of each batch is reserved for the
    /// kernel's own transactions, such as expiries, however many requests there are.
    pub(super) fn has_room_for_requests(&self) -> bool {
        let fits = |open: &OpenBatch| {
            open.bytes < BATCH_BYTES_TARGET / 8 * 7 && open.txns.len() < BATCH_TXNS_MAX / 8 * 7
        };
        self.open.as_ref().is_none_or(fits)
    }

    /// Adds the transaction after `base_zxid`. The first one of a batch sets the batch's times. A
    /// transaction that does not fit into the open batch begins another. A large one travels alone,
    /// so that every batch fits into a frame. The zxid jumps only at the beginning of a batch.
    pub(super) fn push(
        &mut self,
        base_zxid: Zxid,
        stamp: Stamp,
        (txn, work): (Txn, Work),
        bytes: usize,
        due: Tick,
    ) {
        let follows = stamp.zxid == base_zxid.next() || mutation::is_on(Mutation::JumpJoinsBatch);
        let fits = |open: &mut OpenBatch| follows && open.bytes + bytes <= BATCH_BYTES_TARGET;
        if let Some(full) = self.open.take_if(|open| !fits(open)) {
            self.full.push_back(full);
        }
        let open = self.open.get_or_insert_with(|| OpenBatch {
            base_zxid,
            first_zxid: stamp.zxid,
            log_time: stamp.log_time,
            wall_time: stamp.wall_time,
            txns: Vec::new(),
            works: Vec::new(),
            bytes: 0,
            is_urgent: false,
            due,
        });
        let reply = txn.origin.as_ref().map(|origin| &origin.reply);
        open.is_urgent |=
            !matches!(reply, Some(Ok(Outcome::Waiting(_)))) || !txn.completions.is_empty();
        open.txns.push(txn);
        open.works.push(work);
        open.bytes += bytes;
    }

    /// Returns when the open batch must be proposed, unless it has to wait for one in flight.
    pub(super) fn timeout(&self) -> Option<Tick> {
        let open = self.open.as_ref()?;
        (self.in_flight.len() < self.in_flight_max).then_some(open.due)
    }

    /// Closes the oldest batch for proposal, unless the maximum is in flight.
    ///
    /// A batch costs the cluster as much as a dozen transactions. A small one therefore lingers
    /// while `more_follow` immediately, or while it only begins waits. The request that queues for
    /// a lock thus shares its batch with the next release. A batch also lingers until it is as
    /// large as the one in flight. Requests arrive one by one, so with less, batches would shrink.
    pub(super) fn cut(
        &mut self,
        cx: &mut Context,
        more_follow: bool,
    ) -> Result<Option<ProposedBatch>, Unproposable> {
        if self.in_flight.len() >= self.in_flight_max {
            return Ok(None);
        }
        let now = cx.tick();
        let txns_min = self.in_flight.back().map_or(0, |last| last.txns);
        let is_ready = |open: &mut OpenBatch| {
            let is_large = open.txns.len() >= LARGE_TXNS || open.bytes >= LARGE_BYTES;
            let lingers = !open.is_urgent || more_follow || open.txns.len() < txns_min;
            !lingers || is_large || now >= open.due
        };
        let open = self.full.pop_front();
        let Some(open) = open.or_else(|| self.open.take_if(is_ready)) else {
            return Ok(None);
        };
        let batch = Batch {
            term: self.term,
            base_zxid: open.base_zxid,
            first_zxid: open.first_zxid,
            log_time: open.log_time,
            wall_time: open.wall_time,
            txns: open.txns,
        };
        let last_zxid = batch.last_zxid();
        let (payload, decoded) = match cx.catch(|_| encode_checked(&batch)) {
            Ok(encoded) => encoded,
            Err(message) => return Err(Unproposable::find(cx, batch, open.works, &message)),
        };
        self.in_flight.push_back(InFlight {
            last_zxid,
            txns: batch.txns.len(),
            payload: payload.clone(),
            decoded,
        });
        self.unanswered += 1;
        Ok(Some(ProposedBatch {
            term: self.term,
            base_zxid: batch.base_zxid,
            last_zxid,
            payload,
        }))
    }

    /// Takes the decoded form of a payload, if it is that of the oldest batch in flight.
    pub(super) fn take_decoded(&mut self, payload: &Bytes) -> Option<Batch> {
        let oldest = self.in_flight.front_mut()?;
        oldest.decoded.take_if(|_| oldest.payload == payload)
    }

    /// Removes an applied batch of this term. Unless the overlay was discarded, the batch must be
    /// the oldest in flight, byte for byte: otherwise, later transactions were executed on a
    /// different state (rule R3).
    pub(super) fn applied(&mut self, zxid: Zxid, payload: &Bytes) {
        self.unanswered = self.unanswered.saturating_sub(1);
        if let Some(InFlight {
            last_zxid,
            payload: proposed,
            ..
        }) = self.in_flight.pop_front()
        {
            assert!(
                last_zxid == zxid && proposed == payload,
                "the batch applied at {zxid} differs from the one proposed at {last_zxid}"
            );
        }
    }

    pub(super) fn refused(&mut self) {
        self.unanswered = self.unanswered.saturating_sub(1);
    }

    /// Returns whether every proposal was applied or refused.
    pub(super) fn all_answered(&self) -> bool {
        self.unanswered == 0
    }

    /// Discards all batches with the overlay.
    pub(super) fn drop_all(&mut self) {
        self.open = None;
        self.full.clear();
        self.in_flight.clear();
    }
}

/// The work whose transaction cannot be encoded, and the message of the panic.
#[derive(Debug)]
pub(super) struct Unproposable {
    pub(super) work: Work,
    pub(super) message: String,
}

impl Unproposable {
    /// Finds the first transaction of a batch that fails alone.
    ///
    /// # Panics
    ///
    /// If there is none. Then no request is to blame, and the server stops.
    fn find(cx: &mut Context, mut batch: Batch, works: Vec<Work>, of_all: &str) -> Self {
        for (txn, work) in core::mem::take(&mut batch.txns).into_iter().zip(works) {
            batch.txns = vec![txn];
            if let Err(message) = cx.catch(|_| encode_checked(&batch)) {
                return Self { work, message };
            }
        }
        panic!("{of_all}");
    }
}

/// Encodes a batch, and checks that it decodes to exactly what was applied to the overlay. A committed
/// transaction that no server can read would stop all of them, at each start (rule R5).
fn encode_checked(batch: &Batch) -> (Bytes, Option<Batch>) {
    planted::trip(Site::Encode, batch);
    let mut payload = batch.encode();
    if mutation::is_on(Mutation::ProposeUnchecked) {
        payload.pop();
        return (payload.into(), None);
    }
    let decoded = Batch::decode(&payload);
    assert!(
        decoded.as_ref() == Ok(batch),
        "the batch at {} does not decode to itself: {decoded:?}",
        batch.first_zxid
    );
    (payload.into(), decoded.ok())
}
