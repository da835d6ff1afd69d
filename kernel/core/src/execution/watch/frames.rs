use folkmoot_proto::Zxid;
use folkmoot_proto::client::{Change, ServerFrame, SnapshotNode, WatchEnd};
use folkmoot_proto::limits::CHUNK_BYTES_MAX;

use super::reads::READ;
use super::scopes::concerns;
use super::watcher::{Phase, Watcher, span_of_scope};
use super::{Queued, WatcherKey, Watches};
use crate::mutation::{self, Mutation};
use crate::state::{NodeChange, State, ViewId};

/// Counted for a frame, and for each change or node in it, in addition to texts and values. It must
/// not exceed the encoded size, so that sending a frame releases everything that was counted for
/// it.
const FIXED_BYTES: usize = 16;
/// Transactions of the history that are checked in one call.
const CATCH_UP_TXNS: usize = 4096;

impl Watches {
    /// Sends another chunk of a watch that is behind. Removes the watch from `behind` if it is
    /// live, has ended, or has too much waiting to be sent.
    pub(super) fn send_more(&mut self, state: &mut State, key: WatcherKey) {
        let team = self.teams.get(&key.0);
        let Some(watcher) = self.watchers.get(&key) else {
            self.behind.remove(&team.cloned(), &key);
            return;
        };
        // Only half of the budget, so that a watch has the other half when it becomes live.
        if watcher.queued_bytes > self.budget as usize / 2 {
            self.behind.remove(&team.cloned(), &key);
            return;
        }
        if !self.has_room(key.0) {
            self.behind.remove(&team.cloned(), &key);
            self.without_room.push(team.cloned(), key);
            return;
        }
        match watcher.phase {
            Phase::Snapshot => self.open_snapshot(state, key),
            Phase::Reading(view) => self.send_snapshot(state, key, view),
            Phase::CatchingUp => self.send_history(state, key),
            Phase::Live => drop(self.behind.remove(&team.cloned(), &key)),
        }
    }

    /// Sends the changes of a transaction on a live watch. All of them must concern it.
    pub(super) fn send_live(
        &mut self,
        state: &mut State,
        key: WatcherKey,
        zxid: Zxid,
        changes: &[&NodeChange],
    ) {
        let has_room = self.has_room(key.0);
        let Some(watcher) = self.watchers.get_mut(&key) else {
            return;
        };
        if watcher.phase != Phase::Live || watcher.position >= zxid {
            return;
        }
        let with_data = watcher.with_data;
        // Only earlier frames count: a single transaction can be as large as the budget.
        if watcher.queued_bytes > self.budget as usize {
            let limit = self.budget;
            return self.end(state, key, WatchEnd::TooSlow { limit });
        }
        if !has_room {
            // The history has the transaction once for all watches.
            watcher.phase = Phase::CatchingUp;
            watcher.position = watcher.position.max(self.applied);
            let team = self.teams.get(&key.0);
            self.holds.begin(key);
            self.without_room.push(team.cloned(), key);
            return;
        }
        watcher.position = zxid;
        self.push_events(key, zxid, changes, with_data);
    }

    /// Sends a progress notification on a live watch, unless it is up to date or has something
    /// waiting.
    pub(super) fn send_progress(&mut self, key: WatcherKey) {
        let applied = self.applied;
        let Some(watcher) = self.watchers.get_mut(&key) else {
            return;
        };
        let is_ready = watcher.phase == Phase::Live && watcher.queued_bytes == 0;
        let is_ready = is_ready || mutation::is_on(Mutation::ProgressAhead);
        if !is_ready || watcher.read.is_some() || watcher.position >= applied {
            return;
        }
        watcher.position = applied;
        self.push_progress(key, applied);
    }

    /// Ends a watch, if it exists.
    pub(super) fn end(&mut self, state: &mut State, key: WatcherKey, reason: WatchEnd) {
        let Some(watcher) = self.remove(state, key) else {
            return;
        };
        match watcher.read {
            Some(read) => self.frames.push_back((key.0, read.refusal(state, &reason))),
            None => {
                self.end_frame(key, reason);
                self.caught_up(key);
            }
        }
    }

    /// Removes a watch, and returns it if it existed.
    pub(super) fn remove(&mut self, state: &mut State, key: WatcherKey) -> Option<Watcher> {
        let watcher = self.watchers.remove(&key)?;
        let team = self.teams.get(&key.0);
        self.watcher_bytes.remove(team, watcher.bytes());
        if let Phase::Reading(view) = watcher.phase {
            state.close_view(view);
        }
        if watcher.read.is_some() {
            self.reads -= 1;
            self.released = true;
        } else {
            self.scopes.remove(&watcher.path, watcher.scope, key);
        }
        self.behind.remove(&team.cloned(), &key);
        self.without_view.remove(&team.cloned(), &key);
        self.without_room.remove(&team.cloned(), &key);
        Some(watcher)
    }

    pub(super) fn end_frame(&mut self, (stream, watch): WatcherKey, reason: WatchEnd) {
        let frame = ServerFrame::WatchEnded { watch, reason };
        self.frames.push_back((stream, frame));
    }

    fn open_snapshot(&mut self, state: &mut State, key: WatcherKey) {
        if key.1 == READ && self.repeat_read_behind_watch(state, key.0) {
            return;
        }
        let team = self.teams.get(&key.0);
        let Some(watcher) = self.watchers.get_mut(&key) else {
            return;
        };
        let opened = match &watcher.read {
            Some(read) => state.open_view_with_ttls(team, read.span.clone(), read.after()),
            None => state.open_view_for(team, span_of_scope(watcher.path.clone(), watcher.scope)),
        };
        match opened {
            Ok(view) => {
                watcher.phase = Phase::Reading(view);
                self.send_snapshot(state, key, view);
            }
            Err(_) => {
                self.behind.remove(&team.cloned(), &key);
                self.without_view.push(team.cloned(), key);
            }
        }
    }

    fn send_snapshot(&mut self, state: &mut State, key: WatcherKey, view: ViewId) {
        if key.1 == READ {
            return self.send_page(state, key.0, view);
        }
        let chunk_bytes = self.chunk_bytes();
        let Some(watcher) = self.watchers.get_mut(&key) else {
            return;
        };
        let Some(zxid) = state.view_meta(view).map(|meta| meta.zxid) else {
            panic!("the view of a watch was closed before its snapshot was complete");
        };
        let mut nodes = Vec::new();
        let mut bytes = FIXED_BYTES;
        let last = state.read_view_nodes(view, &mut |path, node| {
            let data = if watcher.with_data { node.data } else { &[] };
            bytes += FIXED_BYTES + path.len() + data.len();
            nodes.push(SnapshotNode {
                path: path.to_owned(),
                data: data.to_vec(),
                stat: node.stat,
            });
            bytes < chunk_bytes
        });
        if last {
            state.close_view(view);
            watcher.phase = Phase::CatchingUp;
            watcher.position = zxid;
            self.holds.begin(key);
        }
        let frame = ServerFrame::WatchSnapshot {
            watch: key.1,
            zxid,
            nodes,
            last,
        };
        self.push(key, frame, bytes);
    }

    fn send_history(&mut self, state: &mut State, key: WatcherKey) {
        let Some(watcher) = self.watchers.get(&key) else {
            return;
        };
        let with_data = watcher.with_data;
        let floor = self.history.floor();
        if watcher.position < floor && !mutation::is_on(Mutation::SkipCompacted) {
            return self.end(state, key, WatchEnd::Compacted { floor });
        }
        let mut position = watcher.position;
        for _ in 0..CATCH_UP_TXNS {
            let is_watched = |path: &str| {
                self.searched += (FIXED_BYTES + path.len()) as u64;
                concerns(watcher.scope, &watcher.path, path)
            };
            let Some((zxid, watched)) = self.history.after(position, is_watched) else {
                return self.go_live(key, position);
            };
            position = zxid;
            if !watched.is_empty() {
                self.push_events(key, zxid, &watched.iter().collect::<Vec<_>>(), with_data);
                break;
            }
        }
        if let Some(watcher) = self.watchers.get_mut(&key) {
            watcher.position = position;
        }
    }

    /// Makes a watch live after it has sent all transactions so far, and sends a progress
    /// notification.
    fn go_live(&mut self, key: WatcherKey, position: Zxid) {
        let team = self.teams.get(&key.0);
        self.behind.remove(&team.cloned(), &key);
        let applied = self.applied;
        if let Some(watcher) = self.watchers.get_mut(&key) {
            watcher.phase = Phase::Live;
            watcher.position = position.max(applied);
            if position <= applied {
                self.push_progress(key, applied);
            }
        }
        self.caught_up(key);
    }

    fn push_progress(&mut self, key: WatcherKey, zxid: Zxid) {
        let frame = ServerFrame::Progress { watch: key.1, zxid };
        self.push(key, frame, FIXED_BYTES);
    }

    /// Sends the changes of one transaction, in as many frames as necessary.
    fn push_events(
        &mut self,
        key: WatcherKey,
        zxid: Zxid,
        changes: &[&NodeChange],
        with_data: bool,
    ) {
        let mut changes = changes.iter().peekable();
        while changes.peek().is_some() {
            let mut bytes = FIXED_BYTES;
            let mut chunk = Vec::new();
            // At least one change, however small the budget is.
            while (chunk.is_empty() || bytes < self.chunk_bytes())
                && let Some(change) = changes.next()
            {
                bytes += change_bytes(change, with_data);
                chunk.push(Change {
                    path: change.path.clone(),
                    kind: change.kind,
                    data: if with_data {
                        change.data.to_vec()
                    } else {
                        vec![]
                    },
                    version: change.version,
                });
            }
            let frame = ServerFrame::Events {
                watch: key.1,
                zxid,
                changes: chunk,
                last: changes.peek().is_none(),
            };
            self.push(key, frame, bytes);
        }
    }

    /// Returns the approximate size of a frame, so that several fit into the budget.
    pub(super) fn chunk_bytes(&self) -> usize {
        CHUNK_BYTES_MAX.min(self.budget as usize / 4)
    }

    pub(super) fn push(&mut self, key: WatcherKey, frame: ServerFrame, bytes: usize) {
        let Some(watcher) = self.watchers.get_mut(&key) else {
            return;
        };
        watcher.queued_bytes += bytes;
        self.backlog.bytes.add(self.teams.get(&key.0), bytes as u64);
        let queued = Queued {
            watch: key.1,
            serial: watcher.serial,
            bytes,
        };
        self.queued.entry(key.0).or_default().push_back(queued);
        self.frames.push_back((key.0, frame));
    }
}

fn change_bytes(change: &NodeChange, with_data: bool) -> usize {
    let data = if with_data { change.data.len() } else { 0 };
    FIXED_BYTES + change.path.len() + data
}
