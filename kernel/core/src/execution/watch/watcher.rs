use folkmoot_proto::client::{Watch, WatchScope};
use folkmoot_proto::{Tick, Zxid};

use crate::mutation::{self, Mutation};
use crate::state::{Span, ViewId};

/// A watch of one client.
#[derive(Debug)]
pub(super) struct Watcher {
    /// Unique among all watches of this run.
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
        }
    }

    pub(super) fn is_behind(&self) -> bool {
        self.phase != Phase::Live
    }

    /// Returns the part of the state that the snapshot covers.
    pub(super) fn span(&self) -> Span {
        match self.scope {
            WatchScope::Node => Span::Node(self.path.clone()),
            WatchScope::Children => Span::Children(self.path.clone()),
            WatchScope::Recursive => Span::Subtree(self.path.clone()),
        }
    }
}
