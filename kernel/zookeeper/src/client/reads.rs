//! Reads, and the watches that their replies arm.
//!
//! The kernel answers reads in their order. If it refuses one because of its size, all later ones are
//! repeated with it, so that none sees an older state. [`crate::turns`] decides when.

use std::collections::BTreeMap;

use folkmoot_core::execution::{ClientEvent, ReadsAtOnce};
use folkmoot_proto::client::{ClientFrame, Query, Read, ReadOutcome, ReadRefusal};
use folkmoot_proto::zookeeper::{self, Found, ReadKind};
use folkmoot_proto::{ReadId, SessionId, Tick};

use super::{Answer, Client, Kind, Phase, RETRY_MS, UnderWay};
use crate::jute::Write as _;
use crate::large_reads::{READING_BYTES_MAX, ReadPhase};
use crate::records::{self, Item, Local, Purpose, Reads, Request, client_path};
use crate::watches::{Event, Kinds};
use crate::{Action, Shared, errors};

/// The least and the most that a request can read without a turn. The more requests are under way,
/// the less each one gets.
const SMALL_BYTES: (usize, usize) = (2 * 1024, 64 * 1024);
/// The size of the replies after which a turn ends.
const TURN_BYTES: usize = 256 * 1024;
/// The size of the paths after which no further request joins a turn. They are copied for each turn.
const TURN_PATH_BYTES: usize = 16 * 1024;
/// The least that a turn is expected to read: a value of the usual maximum size.
const EXPECTED_BYTES_MIN: usize = 1024 * 1024;
/// The time for which the replies of a turn keep others waiting, in milliseconds.
const WRITING_MS: u64 = 500;

/// The reads of a client.
#[derive(Debug, Default)]
pub(super) struct Reading {
    last: ReadId,
    /// The number of requests whose reads the kernel has.
    sent: usize,
    /// The number of requests that wait for a turn. They come after the others.
    postponed: usize,
    turn: ReadPhase,
    /// The size of the replies in the present turn, or in the last one.
    turn_bytes: usize,
}

impl Reading {
    pub(super) fn is_idle(&self) -> bool {
        self.sent == 0 && self.postponed == 0
    }

    pub(super) fn needs_turn(&self) -> bool {
        self.postponed > 0
    }

    /// Returns whether further reads must wait for those of a turn.
    pub(super) fn is_held_up(&self) -> bool {
        self.needs_turn() || matches!(self.turn, ReadPhase::Reading { .. })
    }

    pub(super) fn awaits_turn(&self) -> bool {
        matches!(self.turn, ReadPhase::Wanted | ReadPhase::Reading { .. })
    }

    /// Returns when [`Client::review_turn`] must be called.
    pub(super) fn timeout(&self) -> Option<Tick> {
        match self.turn {
            ReadPhase::Writing { until, .. } => Some(until),
            _ => None,
        }
    }

    /// Returns the first of `count` new ids.
    pub(super) fn next_ids(&mut self, count: usize) -> ReadId {
        let first = self.last.next();
        self.last.0 += count as u64;
        first
    }
}

/// The reads of one request.
#[derive(Debug)]
pub(super) struct ReadsUnderWay {
    pub(super) purpose: Purpose,
    /// The id of the first read, unless they wait for a turn. The others have the next ones.
    first: Option<ReadId>,
    /// A `multiRead` has each of its reads once.
    items: Vec<Item>,
    /// The positions in `items` of the reads of a `multiRead`.
    order: Vec<usize>,
    /// For each item so far, its part of the reply.
    parts: Vec<Vec<u8>>,
    /// The error of the whole request.
    error: i32,
}

impl ReadsUnderWay {
    fn new(Reads { purpose, mut items }: Reads) -> Self {
        let mut order = Vec::new();
        if purpose == Purpose::Several {
            let mut positions = BTreeMap::new();
            items.retain(|item| {
                let next = positions.len();
                let read = (item.path.clone(), item.kind == ReadKind::Data);
                let position = *positions.entry(read).or_insert(next);
                order.push(position);
                position == next
            });
        }
        Self {
            purpose,
            first: None,
            items,
            order,
            parts: Vec::new(),
            error: 0,
        }
    }

    fn is_complete(&self) -> bool {
        self.parts.len() == self.items.len() || self.error != 0
    }

    /// Takes the reply if it is complete. The results of a `multiRead` are left for
    /// [`Client::send_several`].
    pub(super) fn take_answer(&mut self, zxid: u64) -> Option<Answer> {
        self.is_complete().then(|| Answer {
            zxid,
            error: self.error,
            body: match self.purpose {
                Purpose::Several => Vec::new(),
                _ => self.parts.pop().unwrap_or_default(),
            },
        })
    }

    /// Returns the id of the read whose reply is next.
    fn expected(&self) -> Option<ReadId> {
        Some(ReadId(self.first?.0 + self.parts.len() as u64))
    }
}

/// Returns the requests that wait for replies to reads.
fn incomplete<'a>(
    under_way: impl IntoIterator<Item = &'a mut UnderWay>,
) -> impl Iterator<Item = &'a mut ReadsUnderWay> {
    let kinds = under_way.into_iter().map(|request| &mut request.kind);
    kinds.filter_map(|kind| match kind {
        Kind::Reads(reads) if !reads.is_complete() => Some(reads),
        _ => None,
    })
}

/// Returns the kernel's read for an item.
fn query(identities: &zookeeper::Identities, item: &Item, purpose: Purpose) -> zookeeper::Read {
    zookeeper::Read {
        identities: identities.clone(),
        path: item.path.clone(),
        kind: match purpose {
            // A missed event needs the same permission as any other.
            Purpose::SetWatches(_) => ReadKind::Exists,
            Purpose::One | Purpose::Several | Purpose::Sync => item.kind,
        },
    }
}

impl Client {
    /// Sends the reads of a request to the kernel.
    pub(super) fn begin_reads(&mut self, reads: Reads, cx: &mut Shared) -> ReadsUnderWay {
        let mut reads = ReadsUnderWay::new(reads);
        if reads.is_complete() {
            return reads;
        }
        let first = self.reading.next_ids(reads.items.len());
        reads.first = Some(first);
        self.reading.sent += 1;
        if reads.purpose == Purpose::Sync {
            self.cover_waiting_syncs();
            self.sync(&reads, cx);
            return reads;
        }
        let (least, most) = SMALL_BYTES;
        let bytes_max = match self.backlog.is_behind() {
            true => least,
            false => least.max(most / self.reading.sent),
        };
        let queries = reads.items.iter();
        let queries = queries.map(|item| query(&self.identities, item, reads.purpose));
        self.read(first, queries.collect(), (usize::MAX, bytes_max), cx);
        reads
    }

    /// Lets the `sync` that begins now stand for those that wait behind it. They have arrived before
    /// its read barrier is requested, and are answered after it.
    fn cover_waiting_syncs(&mut self) {
        for (.., request) in &mut self.waiting {
            if let Request::Reads(reads) = request
                && reads.purpose == Purpose::Sync
                && let Some(item) = reads.items.pop()
            {
                *request = Request::Local(Local::Synced(item.path));
            }
        }
    }

    /// Repeats a `sync` that was refused. Nothing else is under way besides it.
    pub(super) fn repeat_sync(&self, cx: &mut Shared) {
        if let Some(Kind::Reads(sync)) = self.under_way.front().map(|first| &first.kind) {
            self.sync(sync, cx);
        }
    }

    fn sync(&self, sync: &ReadsUnderWay, cx: &mut Shared) {
        if let (Some(id), Some(item)) = (sync.first, sync.items.first()) {
            let read = Read {
                id,
                after: self.writes.last,
                linearizable: true,
                query: Query::ZooKeeper(Box::new(query(&self.identities, item, sync.purpose))),
            };
            self.to_kernel(ClientFrame::Read(read), cx);
        }
    }

    pub(super) fn read(
        &self,
        first: ReadId,
        reads: Vec<zookeeper::Read>,
        (bytes_target, bytes_max): (usize, usize),
        cx: &mut Shared,
    ) {
        cx.act(Action::Event(ClientEvent::Reads(ReadsAtOnce {
            stream: self.id,
            credential: self.credential.clone(),
            session: self.session.map_or(SessionId::ZERO, |(session, _)| session),
            first,
            reads,
            bytes_max,
            bytes_target,
        })));
    }

    /// Repeats the next postponed requests: one with several reads, or several with one read.
    pub(crate) fn take_turn(&mut self, cx: &mut Shared) {
        if self.phase != Phase::Open {
            return;
        }
        let first = self.reading.last.next();
        let (mut queries, mut path_bytes) = (Vec::new(), 0);
        let mut limits = (TURN_BYTES, usize::MAX);
        let mut bytes = core::mem::take(&mut self.reading.turn_bytes).max(EXPECTED_BYTES_MIN);
        for reads in incomplete(&mut self.under_way) {
            let is_one = reads.purpose == Purpose::One;
            if !queries.is_empty() && (!is_one || path_bytes >= TURN_PATH_BYTES) {
                break;
            }
            reads.first = Some(self.reading.next_ids(reads.items.len()));
            self.reading.postponed -= 1;
            self.reading.sent += 1;
            for item in &reads.items {
                path_bytes += item.path.len();
                queries.push(query(&self.identities, item, reads.purpose));
            }
            if !is_one {
                limits = (usize::MAX, cx.config.reply_bytes_max);
                bytes = READING_BYTES_MAX;
                break;
            }
        }
        self.change_turn(ReadPhase::Reading { bytes }, cx);
        self.read(first, queries, limits, cx);
    }

    /// Moves the client's turn on, as far as its reads and its connection permit.
    pub(super) fn review_turn(&mut self, now: Tick, cx: &mut Shared) {
        if matches!(self.reading.turn, ReadPhase::Reading { .. }) && self.reading.sent == 0 {
            let (bytes, until) = (self.reading.turn_bytes, now.plus_millis(WRITING_MS));
            self.backlog.note_large();
            self.change_turn(ReadPhase::Writing { bytes, until }, cx);
        }
        let is_behind = self.backlog.is_behind();
        if matches!(self.reading.turn, ReadPhase::Writing { until, .. } if !is_behind || until <= now)
        {
            self.change_turn(ReadPhase::None, cx);
        }
        if self.reading.turn == ReadPhase::None && self.reading.needs_turn() && !is_behind {
            self.change_turn(ReadPhase::Wanted, cx);
        }
    }

    pub(crate) fn change_turn(&mut self, to: ReadPhase, cx: &mut Shared) {
        let team = || cx.watches.team(&self.credential.identity);
        cx.large_reads
            .change(self.id, team, &mut self.reading.turn, to);
    }

    /// Handles the refusal of the next read because of its size.
    fn postpone(&mut self, cx: &mut Shared) {
        let had_turn = matches!(self.reading.turn, ReadPhase::Reading { .. });
        let next = incomplete(&mut self.under_way).next();
        if had_turn && next.is_some_and(|reads| reads.purpose == Purpose::Several) {
            return self.refuse_several(cx);
        }
        let requests = incomplete(&mut self.under_way);
        for reads in requests.take_while(|reads| reads.first.is_some()) {
            reads.first = None;
            reads.parts = Vec::new();
        }
        self.reading.postponed += core::mem::take(&mut self.reading.sent);
    }

    /// Refuses the `multiRead` that has had the turn.
    fn refuse_several(&mut self, cx: &mut Shared) {
        if let Some(reads) = incomplete(&mut self.under_way).next() {
            reads.error = errors::BAD_ARGUMENTS;
        }
        self.reading.sent -= 1;
        let reason = format!(
            "the different nodes of a multiRead have more than {} bytes, a quarter of the budget \
             for buffers: read fewer at a time, or raise `memory.buffer_bytes_max`",
            cx.config.reply_bytes_max
        );
        self.report("multi-read", reason, cx);
    }

    /// Sends the reply to a `multiRead`, whose results can repeat each other.
    pub(super) fn send_several(
        &mut self,
        now: Tick,
        (xid, zxid): (i32, u64),
        reads: ReadsUnderWay,
        cx: &mut Shared,
    ) {
        let (mut parts, mut order) = (reads.parts, reads.order);
        let mut end = Vec::new();
        records::write_end(&mut end);
        order.push(parts.len());
        parts.push(end);
        let lengths = order.iter().filter_map(|position| parts.get(*position));
        let length = lengths.map(Vec::len).sum();
        let Some(header) = records::header(xid, zxid, length) else {
            let reason = format!(
                "the reply to a multiRead would have {length} bytes, and ZooKeeper's protocol \
                 permits 2 GiB: read fewer nodes at a time"
            );
            self.report("multi-read", reason, cx);
            let reply = records::reply(xid, zxid, errors::BAD_ARGUMENTS, &[]);
            return self.send(now, reply, cx);
        };
        let order = core::iter::once(parts.len()).chain(order);
        parts.push(header);
        self.send_parts(now, parts, order, cx);
    }

    pub(super) fn handle_read(
        &mut self,
        now: Tick,
        id: ReadId,
        result: Result<ReadOutcome, ReadRefusal>,
        cx: &mut Shared,
    ) {
        let next = incomplete(&mut self.under_way).next();
        // Other replies belong to reads that were postponed since.
        let Some(reads) = next.filter(|reads| reads.expected() == Some(id)) else {
            return;
        };
        let (purpose, Some(item)) = (reads.purpose, reads.items.get(reads.parts.len())) else {
            return;
        };
        let found = match result {
            Err(ReadRefusal::NoLeader | ReadRefusal::TooManyReads) if purpose == Purpose::Sync => {
                self.read_again = Some(now.plus_millis(RETRY_MS));
                return;
            }
            Err(ReadRefusal::TooManyReads) => return self.postpone(cx),
            Err(refusal) => Err(errors::read_error(&refusal)),
            Ok(ReadOutcome::ZooKeeper(found)) => Ok(*found),
            Ok(_) => Err(errors::RUNTIME_INCONSISTENCY),
        };
        let mut event = None;
        let client = (self.id, self.credential.identity.as_str());
        let watches = item.watch != Kinds::default();
        let lacks_room = watches.then(|| cx.watches.lacks_room(client, &item.path));
        let found = match lacks_room.flatten() {
            Some(reason) => {
                let (address, limit) = (self.address, "watches");
                cx.act(crate::Action::Refused {
                    address,
                    limit,
                    reason,
                });
                Err(errors::QUOTA_EXCEEDED)
            }
            None => found,
        };
        let result = match (purpose, found) {
            (Purpose::Sync, _) => {
                let mut body = Vec::new();
                body.text(client_path(&item.path));
                Ok(body)
            }
            (Purpose::SetWatches(seen), found @ (Ok(_) | Err(errors::NO_NODE))) => {
                let stat = match &found {
                    Ok(Found::Stat(stat)) => Some(&stat.stat),
                    _ => None,
                };
                match records::missed(item, seen, stat) {
                    Some(kind) => {
                        event = Some(Event {
                            client: self.id,
                            kind,
                            path: item.path.clone(),
                        });
                    }
                    None => cx.watches.add(self.id, &item.path, item.watch),
                }
                Ok(Vec::new())
            }
            // The client may get the permission before the next change.
            (Purpose::SetWatches(_), Err(errors::NO_AUTH)) => {
                cx.watches.add(self.id, &item.path, item.watch);
                Ok(Vec::new())
            }
            // The client tries again on another connection.
            (Purpose::SetWatches(_), _) => return self.close(cx),
            (Purpose::One | Purpose::Several, found) => {
                // A missing node can be watched only by `exists`.
                let is_missing = found == Err(errors::NO_NODE) && item.kind == ReadKind::Exists;
                if (found.is_ok() || is_missing) && watches {
                    cx.watches.add(self.id, &item.path, item.watch);
                }
                found.map(|found| {
                    let mut body = Vec::new();
                    records::write_found(item, purpose == Purpose::One, &found, &mut body);
                    body
                })
            }
        };
        let part = result.unwrap_or_else(|code| {
            let mut part = Vec::new();
            match purpose {
                Purpose::Several => records::write_error(code, &mut part),
                _ => reads.error = code,
            }
            part
        });
        if matches!(self.reading.turn, ReadPhase::Reading { .. }) {
            self.reading.turn_bytes += part.len();
        }
        reads.parts.push(part);
        self.reading.sent -= usize::from(reads.is_complete());
        if let Some(event) = event {
            self.send(now, records::event(&event, None), cx);
        }
    }
}
