//! Reads. They consume no request id, but reflect all requests that were submitted before them
//! (rule R2).

use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::client::{NodesPage, PageEnd, Query, Read, ReadOutcome, ReadRefusal};
use folkmoot_proto::{ReadId, RequestId, Tick, Zxid};

use super::{Backoff, Violation};

/// The maximum number of reads in flight.
const WINDOW: usize = 1024;

/// The result of a read. A listing and a read of several nodes contain all pages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadAnswer {
    pub id: ReadId,
    pub zxid: Zxid,
    pub result: Result<ReadOutcome, ReadRefusal>,
}

#[derive(Debug)]
struct Pending {
    read: Read,
    /// The names on the pages that have arrived.
    names: Vec<String>,
    /// The same for a read of several nodes.
    nodes: NodesPage,
    /// Whether the server has the read. Otherwise, it is in `unsent`.
    in_flight: bool,
}

impl Pending {
    /// Forgets the pages, which the repetition of the read may not match.
    fn begin_again(&mut self) {
        self.names.clear();
        self.nodes = NodesPage::default();
        self.in_flight = false;
    }
}

/// The reads of a session that have no result yet.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    pending: BTreeMap<ReadId, Pending>,
    unsent: VecDeque<ReadId>,
    /// Listings whose next page must be requested.
    more: VecDeque<ReadId>,
    last: ReadId,
    backoff: Backoff,
}

/// The next frame for a read.
pub(crate) enum ReadFrame {
    Read(Read),
    More(ReadId),
}

impl Reads {
    pub(crate) fn submit(&mut self, after: RequestId, linearizable: bool, query: Query) -> ReadId {
        self.last = self.last.next();
        let read = Read {
            id: self.last,
            after,
            linearizable,
            query,
        };
        self.pending.insert(
            self.last,
            Pending {
                read,
                names: Vec::new(),
                nodes: NodesPage::default(),
                in_flight: false,
            },
        );
        self.unsent.push_back(self.last);
        self.last
    }

    pub(crate) fn pending(&self) -> usize {
        self.pending.len()
    }

    /// Asserts that the reads in flight fit into the window.
    pub(crate) fn check(&self) {
        let (pending, unsent) = (self.pending.len(), self.unsent.len());
        assert!(
            (unsent..=unsent + WINDOW).contains(&pending),
            "{pending} reads have no result, and {unsent} of them are not sent"
        );
    }

    /// Repeats all reads on a new stream. Listings start from the first page, because the server's
    /// view for the other pages was closed with the old stream.
    pub(crate) fn attached(&mut self) {
        self.more.clear();
        self.backoff = Backoff::default();
        self.pending.values_mut().for_each(Pending::begin_again);
        self.unsent = self.pending.keys().copied().collect();
    }

    /// Returns the next frame. A read is sent after the requests that it must reflect.
    pub(crate) fn poll(&mut self, now: Tick, next_request: RequestId) -> Option<ReadFrame> {
        if let Some(id) = self.more.pop_front() {
            return Some(ReadFrame::More(id));
        }
        let in_flight = self.pending.len() - self.unsent.len();
        if self.backoff.is_active(now) || in_flight >= WINDOW {
            return None;
        }
        let id = *self.unsent.front()?;
        let Some(pending) = self.pending.get_mut(&id).filter(|of| !of.in_flight) else {
            panic!("read {id} is next to send, but it is in flight or has its result");
        };
        if pending.read.after >= next_request {
            return None;
        }
        self.unsent.pop_front();
        pending.in_flight = true;
        Some(ReadFrame::Read(pending.read.clone()))
    }

    pub(crate) fn handle_reply(
        &mut self,
        now: Tick,
        id: ReadId,
        zxid: Zxid,
        result: Result<ReadOutcome, ReadRefusal>,
    ) -> Result<Option<ReadAnswer>, Violation> {
        let Some(pending) = self.pending.get_mut(&id).filter(|of| of.in_flight) else {
            return Err(Violation::UnknownRead { id });
        };
        let result = match result {
            Ok(ReadOutcome::Children { names, stat, more }) => {
                pending.names.extend(names);
                if more {
                    self.more.push_back(id);
                    return Ok(None);
                }
                let names = std::mem::take(&mut pending.names);
                Ok(ReadOutcome::Children { names, stat, more })
            }
            Ok(ReadOutcome::Nodes(page)) => {
                pending.nodes.append(*page);
                if pending.nodes.end == PageEnd::More {
                    return Ok(None);
                }
                let nodes = std::mem::take(&mut pending.nodes);
                Ok(ReadOutcome::Nodes(Box::new(nodes)))
            }
            // The read is repeated after a pause, like a request during an election.
            Err(ReadRefusal::NoLeader | ReadRefusal::BehindWatch) => {
                pending.begin_again();
                self.unsent.push_back(id);
                self.backoff.grow(now);
                return Ok(None);
            }
            result => result,
        };
        self.backoff = Backoff::default();
        self.pending.remove(&id);
        Ok(Some(ReadAnswer { id, zxid, result }))
    }

    pub(crate) fn timeout(&self, now: Tick) -> Option<Tick> {
        self.backoff.ends(now).filter(|_| !self.unsent.is_empty())
    }

    /// Removes all reads, because the session has ended. Returns whether each had been sent.
    pub(crate) fn drain(&mut self) -> Vec<(ReadId, bool)> {
        self.unsent.clear();
        let left = std::mem::take(&mut self.pending).into_iter();
        left.map(|(id, pending)| (id, pending.in_flight)).collect()
    }
}
