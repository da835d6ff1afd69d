//! Reads of several nodes as of one zxid (rule R85).
//!
//! A read that fits into one page is answered from the present state. A larger one is a watch that ends with
//! its snapshot. It thus waits for a view, is sent as fast as its client reads, takes turns with other
//! teams, and ends when it loses its right. A stream has one large read at a time, and its small ones
//! pass it.

use std::sync::Arc;

use folkmoot_proto::access::Denial;
use folkmoot_proto::client::{
    NodesPage, NodesQuery, PageEnd, Query, ReadOutcome, ReadRefusal, Selection, ServerFrame,
    WatchEnd, WatchScope,
};
use folkmoot_proto::limits::CHUNK_BYTES_MAX;
use folkmoot_proto::{NodePath, ReadId, WatchId};

use super::Watches;
use super::watcher::Watcher;
use crate::execution::StreamId;
use crate::mutation::{self, Mutation};
use crate::state::{NodeVisitor, PathKey, Span, State, View as _, ViewId};

/// The place of a stream's large read among its watches. No watch of a client can have this id.
pub(super) const READ: WatchId = WatchId(u64::MAX);

/// A read whose paths are valid.
#[derive(Debug)]
pub(in crate::execution) struct NodeRead {
    id: ReadId,
    query: NodesQuery,
    pub(super) span: Span,
    /// The number of nodes that it has sent.
    sent: u64,
}

impl NodeRead {
    /// Checks the paths of a query.
    pub(in crate::execution) fn new(id: ReadId, query: NodesQuery) -> Result<Self, ReadRefusal> {
        for path in query.paths().iter().chain(&query.after) {
            NodePath::check(path).map_err(|error| ReadRefusal::BadPath {
                path: path.clone(),
                error,
            })?;
        }
        let span = match &query.selection {
            Selection::Paths(paths) => {
                let paths = paths.iter().map(|path| PathKey::new(path));
                Span::Paths(Arc::new(paths.collect()))
            }
            Selection::Tree {
                path,
                scope,
                prefix,
            } => span_of_tree(path.clone(), *scope, prefix.clone()),
        };
        Ok(Self {
            id,
            query,
            span,
            sent: 0,
        })
    }

    /// Returns the whole reply from the present state, unless it needs more than one page.
    pub(in crate::execution) fn answer_if_small(&self, state: &State) -> Option<NodesPage> {
        let read = |visit: NodeVisitor<'_>| state.read_present(&self.span, self.after(), visit);
        let (page, _) = self.fill_page(CHUNK_BYTES_MAX, read);
        (page.end != PageEnd::More && !mutation::is_on(Mutation::SmallReadTakesView))
            .then_some(page)
    }

    pub(in crate::execution) fn into_query(self) -> Query {
        Query::Nodes(Box::new(self.query))
    }

    pub(super) fn after(&self) -> Option<PathKey> {
        self.query.after.as_deref().map(PathKey::new)
    }

    pub(super) fn paths(&self) -> &[String] {
        self.query.paths()
    }

    /// Returns the next page, and the number of its nodes. `read` visits the next nodes, and returns whether
    /// none is left.
    fn fill_page(
        &self,
        bytes_max: usize,
        read: impl FnOnce(NodeVisitor<'_>) -> bool,
    ) -> (NodesPage, u64) {
        let left = self.query.limit.unwrap_or(u64::MAX) - self.sent;
        let value_bytes = self.query.value_bytes.unwrap_or(u32::MAX) as usize;
        let mut page = NodesPage::default();
        let mut count = 0;
        let mut has_left_out = false;
        let at_end = read(&mut |path, node, ttl_ms| {
            // Only the limit 0 gets here.
            if count == left {
                has_left_out = true;
                return false;
            }
            let data = node.data.get(..value_bytes).unwrap_or(node.data);
            page.push(path, data, &node.stat, ttl_ms);
            count += 1;
            count < left && page.bytes() < bytes_max
        });
        page.end = if at_end && !has_left_out {
            PageEnd::Complete
        } else if count == left {
            PageEnd::Truncated
        } else {
            PageEnd::More
        };
        (page, count)
    }

    /// Returns the frame that ends the read, in place of the one that would end a watch.
    pub(super) fn refusal(&self, state: &State, reason: &WatchEnd) -> ServerFrame {
        let refusal = match reason {
            WatchEnd::AccessDenied => ReadRefusal::AccessDenied(Denial::new(
                "this identity has lost read on a path while it was reading",
            )),
            // The view has ended, because its client was slow.
            _ => ReadRefusal::TooManyViews,
        };
        self.refused(state, refusal)
    }

    fn refused(&self, state: &State, refusal: ReadRefusal) -> ServerFrame {
        ServerFrame::ReadReply {
            id: self.id,
            zxid: state.zxid(),
            result: Err(refusal),
        }
    }
}

fn span_of_tree(path: String, scope: WatchScope, prefix: String) -> Span {
    match scope {
        _ if prefix.is_empty() => super::watcher::span_of_scope(path, scope),
        WatchScope::Node => Span::Paths(Arc::default()),
        WatchScope::Children | WatchScope::Recursive => Span::Prefixed {
            parent: path,
            prefix,
            is_recursive: scope == WatchScope::Recursive,
        },
    }
}

impl Watches {
    /// Returns whether a stream has a large read that has not sent its last page.
    pub(in crate::execution) fn is_reading(&self, stream: StreamId) -> bool {
        self.watchers.contains_key(&(stream, READ))
    }

    /// Begins a large read. [`Watches::pump`] sends its pages.
    pub(in crate::execution) fn begin_read(
        &mut self,
        stream: StreamId,
        read: NodeRead,
    ) -> Result<(), ReadRefusal> {
        assert!(!self.is_reading(stream), "{stream:?} has two large reads");
        let mut watcher = Watcher::for_read(read);
        let team = self.teams.get(&stream);
        if watcher.bytes() > self.watcher_bytes.room(team, self.watcher_bytes_max as u64) {
            return Err(ReadRefusal::TooManyReads);
        }
        // Each of many reads in a row would otherwise add its own budget to what waits for a slow client.
        let queue = self.queued.get(&stream).into_iter().flatten();
        let of_reads = queue.filter(|queued| queued.watch == READ);
        watcher.queued_bytes = of_reads.map(|queued| queued.bytes).sum();
        self.watcher_bytes.add(team, watcher.bytes());
        self.watchers.insert((stream, READ), watcher);
        self.reads += 1;
        self.behind.push(team.cloned(), (stream, READ));
        Ok(())
    }

    /// Ends a read that has not opened its view, if a watch of its stream has fallen behind meanwhile. The
    /// read would overtake that watch's events (rule R28), so its client repeats it. Returns whether it has
    /// ended.
    pub(super) fn repeat_read_behind_watch(&mut self, state: &mut State, stream: StreamId) -> bool {
        if !self.holds.has(stream) || mutation::is_on(Mutation::LargeReadOvertakesWatch) {
            return false;
        }
        if let Some(read) = self.remove(state, (stream, READ)).and_then(|it| it.read) {
            let frame = read.refused(state, ReadRefusal::BehindWatch);
            self.frames.push_back((stream, frame));
        }
        true
    }

    pub(super) fn send_page(&mut self, state: &mut State, stream: StreamId, view: ViewId) {
        let key = (stream, READ);
        let bytes_max = self.chunk_bytes();
        let watcher = self.watchers.get_mut(&key);
        let read = watcher.and_then(|watcher| watcher.read.as_mut());
        let (Some(read), Some(meta)) = (read, state.view_meta(view)) else {
            panic!("the large read of {stream:?} or its view has ended before its last page");
        };
        let zxid = meta.zxid;
        let (page, count) =
            read.fill_page(bytes_max, |visit| state.read_view_with_ttls(view, visit));
        read.sent += count;
        let bytes = page.bytes();
        let frame = ServerFrame::ReadReply {
            id: read.id,
            zxid,
            result: Ok(ReadOutcome::Nodes(Box::new(page))),
        };
        if frame.is_page_with_more() {
            return self.push(key, frame, bytes);
        }
        // The listener cannot tell the last page from a small reply, and need not report that it is sent.
        self.remove(state, key);
        self.frames.push_back((stream, frame));
    }
}
