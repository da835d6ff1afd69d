use folkmoot_proto::client::{Watch, WatchScope};
use folkmoot_proto::{Tick, Zxid};

use super::reads::NodeRead;
use crate::mutation::{self, Mutation};
use crate::state::{Span, ViewId};

/// A watch of one client, or its large read.
#[derive(Debug)]
pub(super) struct Watcher {
    /// Unique among all watches of this run. All reads have 0, so that each continues the budget of the last.
    pub(super) serial: u64,
    pub(super) path: String,
    pub(super) scope: WatchScope,
    pub(super) with_data: bool,
    pub(super) ends_with_node: bool,
    pub(super) phase: Phase,
    /// Everything up to this zxid was sent or is not wanted.
    pub(super) position: Zxid,
    /// The size of the frames that wait to be sent.
    pub(super) queued_bytes: usize,
    /// The time since which the client has not read its snapshot.
    pub(super) idle_since: Option<Tick>,
    /// The read that gets the snapshot. It then ends, and the path, the scope and the position do not apply.
    pub(super) read: Option<Box<NodeRead>>,
}

/// The source of a watch's next frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The watch needs a snapshot, and has no view yet.
    Snapshot,
    /// The watch sends its snapshot from this view.
    Reading(ViewId),
    /// The watch sends transactions from the history.
    CatchingUp,
    /// The watch sends each transaction when it is applied.
    Live,
}

impl Watcher {
    pub(super) fn new(watch: &Watch, serial: u64, applied: Zxid, ends_with_node: bool) -> Self {
        let mut position = watch.from.unwrap_or(applied);
        if mutation::is_on(Mutation::ResumeInclusive) {
            position.0 = position.0.saturating_sub(1);
        }
        Self {
            serial,
            path: watch.path.clone(),
            scope: watch.scope,
            with_data: watch.with_data,
            ends_with_node,
            phase: if watch.with_snapshot {
                Phase::Snapshot
            } else {
                Phase::CatchingUp
            },
            position,
            queued_bytes: 0,
            idle_since: None,
            read: None,
        }
    }

    pub(super) fn for_read(read: NodeRead) -> Self {
        Self {
            serial: 0,
            path: String::new(),
            scope: WatchScope::Node,
            with_data: true,
            ends_with_node: false,
            phase: Phase::Snapshot,
            position: Zxid::ZERO,
            queued_bytes: 0,
            idle_since: None,
            read: Some(Box::new(read)),
        }
    }

    /// Returns the paths on which its client needs the right to read.
    pub(super) fn paths(&self) -> &[String] {
        match &self.read {
            Some(read) => read.paths(),
            None => core::slice::from_ref(&self.path),
        }
    }

    /// Returns the memory that it takes, with the second copy of each path in an index.
    pub(super) fn bytes(&self) -> u64 {
        let paths = self.paths().iter();
        paths.map(|path| 256 + 2 * path.len() as u64).sum()
    }

    pub(super) fn is_behind(&self) -> bool {
        self.phase != Phase::Live
    }
}

/// Returns the part of the state that a snapshot covers.
pub(super) fn span_of_scope(path: String, scope: WatchScope) -> Span {
    match scope {
        WatchScope::Node => Span::Node(path),
        WatchScope::Children => Span::Children(path),
        WatchScope::Recursive => Span::Subtree(path),
    }
}
