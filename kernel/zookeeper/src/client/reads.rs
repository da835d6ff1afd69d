//! Reads, and the watches that their replies arm.

use folkmoot_core::execution::ClientEvent;
use folkmoot_proto::client::{ClientFrame, Query, Read, ReadOutcome, ReadRefusal};
use folkmoot_proto::zookeeper::{self, Found, ReadKind};
use folkmoot_proto::{ReadId, Tick};

use super::{Answer, Client, Kind, RETRY_MS};
use crate::jute::Write as _;
use crate::records::{self, Item, Local, MULTI_READS_MAX, Purpose, Reads, Request, client_path};
use crate::watches::{Event, Kinds};
use crate::{Action, Shared, errors};

/// The size of the reply to a `multiRead` at which the connection is closed. ZooKeeper's Java client
/// does the same at a quarter of it.
const MULTI_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The reads of one request. They have consecutive ids.
#[derive(Debug)]
pub(super) struct ReadsUnderWay {
    purpose: Purpose,
    /// See [`Reads::is_alone`].
    pub(super) is_alone: bool,
    /// Whether they wait for a write.
    is_late: bool,
    first: ReadId,
    items: Vec<ReadUnderWay>,
    unanswered: usize,
    /// The size of the results so far.
    bytes: usize,
}

#[derive(Debug)]
struct ReadUnderWay {
    item: Item,
    /// The part of the reply, or the error.
    result: Option<Result<Vec<u8>, i32>>,
}

impl ReadsUnderWay {
    /// Returns the reply, if all reads are answered.
    pub(super) fn answer(&self, zxid: u64) -> Option<Answer> {
        if self.unanswered > 0 {
            return None;
        }
        let mut body = Vec::new();
        let mut error = 0;
        for read in &self.items {
            match read.result.as_ref()? {
                Ok(part) => body.extend_from_slice(part),
                Err(code) if self.purpose == Purpose::Several => {
                    records::write_error(*code, &mut body);
                }
                Err(code) => error = *code,
            }
        }
        if self.purpose == Purpose::Several {
            records::write_end(&mut body);
        }
        Some(Answer { zxid, error, body })
    }

    /// Returns the position of a read that has no answer yet.
    fn position(&self, id: ReadId) -> Option<usize> {
        let position = usize::try_from(id.0.checked_sub(self.first.0)?).ok()?;
        self.items
            .get(position)?
            .result
            .is_none()
            .then_some(position)
    }
}

impl Client {
    pub(super) fn next_read(&mut self) -> ReadId {
        self.last_read = self.last_read.next();
        self.last_read
    }

    /// Sends the reads of a request to the kernel.
    pub(super) fn begin_reads(&mut self, reads: Reads, cx: &mut Shared) -> ReadsUnderWay {
        if reads.purpose == Purpose::Sync {
            self.cover_waiting_syncs();
        }
        let (count, first) = (reads.items.len(), self.last_read.next());
        let is_late = !self.writes.unanswered.is_empty();
        self.reads += count;
        self.late_reads += if is_late { count } else { 0 };
        self.last_read.0 += count as u64;
        for (id, item) in (first.0..).zip(&reads.items).take(MULTI_READS_MAX) {
            self.read(ReadId(id), item, reads.purpose, cx);
        }
        let unanswered = |item| ReadUnderWay { item, result: None };
        ReadsUnderWay {
            purpose: reads.purpose,
            is_alone: reads.is_alone(),
            is_late,
            first,
            items: reads.items.into_iter().map(unanswered).collect(),
            unanswered: count,
            bytes: 0,
        }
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
        if let Some(Kind::Reads(sync)) = self.under_way.front().map(|first| &first.kind)
            && let Some(read) = sync.items.first()
        {
            self.read(sync.first, &read.item, Purpose::Sync, cx);
        }
    }

    pub(super) fn read(&self, id: ReadId, item: &Item, purpose: Purpose, cx: &mut Shared) {
        let query = Query::ZooKeeper(Box::new(zookeeper::Read {
            identities: self.identities.clone(),
            path: item.path.clone(),
            kind: match purpose {
                Purpose::Sync => ReadKind::Stat,
                // A missed event needs the same permission as any other.
                Purpose::SetWatches(_) => ReadKind::Exists,
                Purpose::One | Purpose::Several => item.kind,
            },
        }));
        if self.is_read_only {
            let stream = self.id;
            return cx.act(Action::Event(ClientEvent::ReadWithoutSession {
                stream,
                id,
                query,
            }));
        }
        let read = Read {
            id,
            after: self.writes.last,
            linearizable: purpose == Purpose::Sync,
            query,
        };
        self.to_kernel(ClientFrame::Read(read), cx);
    }

    pub(super) fn handle_read(
        &mut self,
        now: Tick,
        id: ReadId,
        result: Result<ReadOutcome, ReadRefusal>,
        cx: &mut Shared,
    ) {
        let found = self
            .under_way
            .iter_mut()
            .find_map(|request| match &mut request.kind {
                Kind::Reads(reads) => Some((reads.position(id)?, reads)),
                _ => None,
            });
        let Some((position, reads)) = found else {
            return;
        };
        let (purpose, Some(read)) = (reads.purpose, reads.items.get_mut(position)) else {
            return;
        };
        let found = match result {
            Err(ReadRefusal::NoLeader | ReadRefusal::TooManyReads) if purpose == Purpose::Sync => {
                self.read_again = Some(now.plus_millis(RETRY_MS));
                return;
            }
            Err(refusal) => Err(errors::of_read_refusal(&refusal)),
            Ok(ReadOutcome::ZooKeeper(found)) => Ok(*found),
            Ok(_) => Err(errors::RUNTIME_INCONSISTENCY),
        };
        reads.unanswered -= 1;
        self.reads -= 1;
        self.late_reads -= usize::from(reads.is_late);
        let item = &read.item;
        let mut event = None;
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
                if (found.is_ok() || is_missing) && item.watch != Kinds::default() {
                    cx.watches.add(self.id, &item.path, item.watch);
                }
                found.map(|found| {
                    let mut body = Vec::new();
                    records::write_found(item, purpose == Purpose::One, &found, &mut body);
                    body
                })
            }
        };
        reads.bytes += result.as_ref().map_or(0, Vec::len);
        read.result = Some(result);
        if purpose == Purpose::Several && reads.bytes > MULTI_BYTES_MAX {
            return self.close(cx);
        }
        if let Some(later) = reads.items.get(position + MULTI_READS_MAX) {
            let item = later.item.clone();
            self.read(ReadId(id.0 + MULTI_READS_MAX as u64), &item, purpose, cx);
        }
        if let Some(event) = event {
            self.send(now, records::event(&event), cx);
        }
    }
}
