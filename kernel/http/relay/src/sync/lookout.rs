//! The nodes on which wishes depend: those of grants and members, and the session's revocations.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::{
    ClientFrame, Query, ReadOutcome, ReadRefusal, Stat, Watch, WatchScope,
};
use folkmoot_proto::session::{REVOCATIONS, Revocations};
use folkmoot_proto::{NodePath, ReadId, Tick, WatchId, Zxid};

use super::{Look, READ_AGAIN_MS};
use crate::GRANTS_MAX;

/// The reads without a reply. The kernel lets only 1,024 of a session wait.
const READS_MAX: usize = 256;

/// What a read has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Sight {
    Missing,
    Node(Stat),
    Revocations(Revocations),
    /// The session may not read the node.
    Hidden,
}

#[derive(Debug, Default)]
struct Post {
    /// Without a watch, the node is read again from time to time.
    watch: Option<WatchId>,
    sight: Option<(Zxid, Sight)>,
    read_at: Tick,
    is_reading: bool,
    /// Whether the last read has failed, or is too old for a wish.
    must_retry: bool,
    has_changed: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Lookout {
    posts: BTreeMap<String, Post>,
    reads: BTreeMap<ReadId, String>,
    watches: BTreeMap<WatchId, String>,
    /// The size of the paths of the posts.
    bytes: usize,
    /// The number of replies to reads so far.
    replies: usize,
}

impl Lookout {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_reading(&self) -> bool {
        !self.reads.is_empty()
    }

    /// Returns the place of the wish whose node is read first. A slow server cannot read thousands of nodes before
    /// it responds, so the next request continues where it has stopped. Otherwise, the last wishes would never be lost.
    pub(super) fn first_place(&self, wishes: usize) -> usize {
        self.replies.checked_rem(wishes).unwrap_or(0)
    }

    /// Forgets all other nodes.
    pub(super) fn retain(&mut self, look: &mut Look<'_>, paths: &BTreeSet<String>) {
        for (path, post) in self.posts.extract_if(.., |path, _| !paths.contains(path)) {
            self.bytes -= path.len();
            if let Some(watch) = post.watch {
                self.watches.remove(&watch);
                look.wire.send(look.outbox, ClientFrame::Unwatch { watch });
            }
        }
        self.reads.retain(|_, path| paths.contains(path));
    }

    /// Returns a node as of `since` or later, once that is known. A server that lags would otherwise find a new
    /// grant missing.
    pub(super) fn see(&mut self, look: &mut Look<'_>, path: &str, since: Zxid) -> Option<&Sight> {
        // No node has such a path, and the server would close the stream for a very long one.
        if NodePath::check(path).is_err() {
            return Some(&Sight::Missing);
        }
        let is_revocations = path.starts_with(REVOCATIONS);
        if !self.posts.contains_key(path) {
            self.bytes += path.len();
        }
        let post = self.posts.entry(path.to_owned()).or_insert_with(|| Post {
            has_changed: true,
            ..Post::default()
        });
        let is_recent = |(zxid, _): &(Zxid, Sight)| {
            *zxid >= since || mutation::is_on(Mutation::LostBeforeGrant)
        };
        post.must_retry |= !post.is_reading && !post.sight.as_ref().is_some_and(is_recent);
        let retry_at = post.read_at.plus_millis(READ_AGAIN_MS);
        let is_old = post.watch.is_none() && post.read_at.plus_millis(look.next_ms / 2) <= look.now;
        let is_due = post.has_changed || is_old || (post.must_retry && retry_at <= look.now);
        if is_due && !post.is_reading && self.reads.len() < READS_MAX {
            if post.watch.is_none() && (self.watches.len() < GRANTS_MAX || is_revocations) {
                let watch = look.wire.watch(look.outbox, |id| Watch {
                    id,
                    path: path.to_owned(),
                    scope: WatchScope::Node,
                    from: None,
                    with_snapshot: false,
                    with_data: false,
                });
                post.watch = Some(watch);
                self.watches.insert(watch, path.to_owned());
            }
            let path = path.to_owned();
            let query = match is_revocations {
                true => Query::Get { path: path.clone() },
                false => Query::Exists { path: path.clone() },
            };
            let read = look.wire.read(look.outbox, false, query);
            self.reads.insert(read, path);
            post.read_at = look.now;
            post.is_reading = true;
            post.must_retry = false;
            post.has_changed = false;
        } else if post.must_retry && look.now < retry_at {
            look.again_at(retry_at);
        }
        let (_, sight) = post.sight.as_ref().filter(|it| is_recent(it))?;
        Some(sight)
    }

    /// Returns whether the read is the last one that the lookout awaits. A search for news visits all wishes, so one
    /// for each reply would take quadratic time.
    pub(crate) fn handle_read(
        &mut self,
        (id, zxid): (ReadId, Zxid),
        result: &Result<ReadOutcome, ReadRefusal>,
    ) -> bool {
        let path = self.reads.remove(&id);
        let Some(post) = path.and_then(|path| self.posts.get_mut(&path)) else {
            return false;
        };
        post.is_reading = false;
        self.replies += 1;
        let is_last = self.reads.is_empty();
        let sight = match result {
            Ok(ReadOutcome::Exists(Some(stat))) => Sight::Node(*stat),
            Ok(ReadOutcome::Node { data, .. }) => Sight::Revocations(Revocations::parse(data)),
            Ok(ReadOutcome::Exists(None)) | Err(ReadRefusal::NoNode { .. }) => Sight::Missing,
            Err(refusal) if refusal.is_access_denied() => Sight::Hidden,
            _ => {
                post.must_retry = true;
                return is_last;
            }
        };
        post.sight = Some((zxid, sight));
        is_last
    }

    /// Records that a watched node has changed. Returns whether the watch is one of the lookout's.
    pub(crate) fn handle_events(&mut self, watch: WatchId) -> bool {
        let path = self.watches.get(&watch);
        let post = path.and_then(|path| self.posts.get_mut(path));
        post.map(|post| post.has_changed = true).is_some()
    }

    /// Handles the end of a watch, for example at the session's limit.
    pub(crate) fn handle_end(&mut self, watch: WatchId) {
        let path = self.watches.remove(&watch);
        if let Some(post) = path.and_then(|path| self.posts.get_mut(&path)) {
            post.watch = None;
        }
    }
}
