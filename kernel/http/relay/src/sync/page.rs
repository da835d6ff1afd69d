//! One page of a watch's snapshot.
//!
//! The kernel sends its own snapshots at the pace of their reader, and only at one server. A page is a small read,
//! which any server can repeat.

use folkmoot_proto::client::{
    FoundNode, NodesQuery, PageEnd, Query, ReadOutcome, ReadRefusal, Selection, WatchEnd,
};
use folkmoot_proto::{ReadId, Tick, Zxid};

use super::{Look, PORTION_BYTES, READ_AGAIN_MS, WatchMark, Watched};

const NODES_MAX: u64 = 1024;
/// A read has no limit of bytes. So the first one shortens the values to this size, and shows how many whole ones
/// fit into a page.
const SHORT_BYTES: u32 = (PORTION_BYTES as u64 / NODES_MAX) as u32;
/// The size of a node in a response, in addition to its path and its value.
const NODE_BYTES: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Page {
    /// The mark that the page continues.
    pub(super) mark: WatchMark,
    pub(super) read: Option<ReadId>,
    read_at: Option<Tick>,
    /// Present if some values were too long for the last read.
    fitting: Option<Fitting>,
    pub(super) nodes: Vec<FoundNode>,
    pub(super) bytes: usize,
    pub(super) outcome: Option<Result<Found, WatchEnd>>,
}

/// The number of nodes that fit into a page, and the size of their longest value.
#[derive(Clone, Copy, Debug)]
struct Fitting {
    nodes: u64,
    longest: u32,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Found {
    pub(super) zxid: Zxid,
    pub(super) is_last: bool,
}

impl Page {
    pub(super) fn new(mark: WatchMark) -> Self {
        Self {
            mark,
            ..Self::default()
        }
    }

    /// Sends the next read. Without `with_nodes`, the page only finds the transaction at which the watch begins.
    pub(super) fn read(&mut self, look: &mut Look<'_>, watched: &Watched, with_nodes: bool) {
        let retry_at = self.read_at.map(|at| at.plus_millis(READ_AGAIN_MS));
        if let Some(at) = retry_at.filter(|at| look.now < *at) {
            return look.again_at(at);
        }
        let after = match &self.mark {
            WatchMark::Paging { after, .. } => Some(after.clone()),
            _ => None,
        };
        // A watch begins after all writes that were complete when its client asked for it.
        let linearizable = after.is_none();
        let query = NodesQuery {
            selection: Selection::Tree {
                path: watched.path.clone(),
                scope: watched.scope,
                prefix: String::new(),
            },
            after,
            limit: Some(self.fitting.map_or(NODES_MAX, |it| it.nodes)),
            value_bytes: Some(match watched.with_data {
                true => self.fitting.map_or(SHORT_BYTES, |it| it.longest),
                false => 0,
            }),
        };
        self.read = Some(match with_nodes {
            true => (look.wire).read(look.outbox, linearizable, Query::Nodes(Box::new(query))),
            false => look.read_position(linearizable),
        });
        self.read_at = Some(look.now);
    }

    pub(super) fn handle_read(
        &mut self,
        zxid: Zxid,
        result: &Result<ReadOutcome, ReadRefusal>,
        with_data: bool,
    ) {
        let end = match result {
            Ok(ReadOutcome::Nodes(page)) => page.nodes().ok().map(|nodes| {
                self.nodes.extend(nodes);
                page.end
            }),
            Ok(_) => Some(PageEnd::Complete),
            Err(refusal) if refusal.is_access_denied() => {
                self.outcome = Some(Err(WatchEnd::AccessDenied));
                None
            }
            Err(_) => None,
        };
        if end == Some(PageEnd::More) {
            return;
        }
        self.read = None;
        // The changes between the pages are sent only from the first page's zxid on.
        let is_old = matches!(self.mark, WatchMark::Paging { first, .. } if zxid < first);
        match end.filter(|_| !is_old) {
            Some(end) => self.finish(zxid, end, with_data),
            None => self.nodes.clear(),
        }
    }

    /// Returns the first nodes, until the room in a response is used up.
    pub(super) fn take(&self, room: &mut usize) -> &[FoundNode] {
        let fits = |node: &&FoundNode| {
            let has_room = *room > 0;
            *room = room.saturating_sub(NODE_BYTES + node.path.len() + node.data.len());
            has_room
        };
        self.nodes
            .split_at(self.nodes.iter().take_while(fits).count())
            .0
    }

    fn finish(&mut self, zxid: Zxid, end: PageEnd, with_data: bool) {
        let value_bytes =
            |node: &FoundNode| usize::from(with_data) * node.stat.data_length as usize;
        let mut bytes = 0;
        let fits = |node: &&FoundNode| {
            let has_room = bytes < PORTION_BYTES;
            bytes += usize::from(has_room) * (NODE_BYTES + node.path.len() + value_bytes(node));
            has_room
        };
        let count = self.nodes.iter().take_while(fits).count();
        let is_last = end == PageEnd::Complete && count == self.nodes.len();
        self.nodes.truncate(count);
        if self.nodes.iter().any(|it| it.data.len() < value_bytes(it)) {
            let lengths = self.nodes.iter().map(|it| it.stat.data_length);
            self.fitting = Some(Fitting {
                nodes: count as u64,
                // A value that grows with each write would otherwise never fit.
                longest: lengths.max().unwrap_or(0).saturating_mul(2),
            });
            self.read_at = None;
            return self.nodes.clear();
        }
        self.bytes = bytes;
        self.outcome = Some(Ok(Found { zxid, is_last }));
    }
}
