//! Watches of the clients that are connected to this server.
//!
//! Nothing here is replicated. A watch delivers whole transactions in the order of their zxids,
//! each of them once (rule R29), beginning after the zxid that the client named. If it cannot
//! deliver all of them, it ends with the reason (rule R30) and skips nothing.
//!
//! A watch is first *behind*: it sends a snapshot or recent transactions, as fast as the client
//! reads them. Then it is *live*, and sends each transaction when it is applied.
//! [`Watches::poll_frame`] returns the frames in the order in which they must be sent. The events
//! of a transaction are available when [`Watches::on_txn`] returns: a caller that sends them before
//! the transaction's reply complies with rule R28. While a watch catches up with recent
//! transactions, other frames on its stream are held back by [`Watches::hold_back`].

mod frames;
mod history;
mod holds;
mod reads;
mod roles;
mod scopes;
mod watcher;

use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::access::Team;
use folkmoot_proto::client::{ChangeKind, ServerFrame, Watch, WatchEnd};
use folkmoot_proto::limits::{LIMITS, Limits};
use folkmoot_proto::{NodePath, Tick, WatchId, Zxid};

use self::history::History;
pub(super) use self::holds::BufferFull;
use self::holds::HeldFrames;
pub(super) use self::reads::NodeRead;
use self::reads::READ;
pub use self::roles::RoleWatches;
use self::scopes::Scopes;
use self::watcher::{Phase, Watcher};
use super::StreamId;
use crate::fairness::{FairSet, Pool, share};
use crate::mutation::{self, Mutation};
use crate::state::{AppliedTxn, NodeChange, State, View as _, ViewId};

type WatcherKey = (StreamId, WatchId);

/// Chunks that a new watch sends immediately: enough for most watches to become live.
const FIRST_CHUNKS: usize = 16;

/// The time after which a watch ends if its client does not read the snapshot, in milliseconds. The
/// same as for listings.
const SNAPSHOT_IDLE_MS_MAX: u64 = 10_000;

/// A watch frame that waits to be sent.
#[derive(Debug)]
struct Queued {
    watch: WatchId,
    serial: u64,
    bytes: usize,
}

/// The size of all watch frames that wait to be sent.
#[derive(Debug)]
struct Backlog {
    bytes: Pool,
    bytes_max: u64,
}

impl Backlog {
    /// Returns whether a stream of a team can get another frame. One without waiting frames has a
    /// third more room, so that a client that does not read cannot stop the watches of the others.
    /// For a team, that third lies within its share.
    fn has_room(&self, team: Option<&Team>, is_idle: impl FnOnce() -> bool) -> bool {
        let total = self.bytes.total();
        let (used, limit) = match team.map(|team| self.bytes.held_by(team)) {
            None | Some(0) => (total, self.bytes_max),
            Some(own) => (own, share(self.bytes_max, total - own) / 4 * 3),
        };
        used < limit || (used / 4 < limit / 3 && is_idle())
    }
}

#[derive(Debug)]
pub struct Watches {
    watchers: BTreeMap<WatcherKey, Watcher>,
    /// The number of large reads among them.
    reads: usize,
    /// The team of each stream that has one.
    teams: BTreeMap<StreamId, Team>,
    scopes: Scopes,
    history: History,
    holds: HeldFrames,
    /// Whether a stream is no longer held back, or its large read has ended, since
    /// [`Watches::take_released`] was last called.
    released: bool,
    /// The last transaction passed to [`Watches::on_txn`].
    applied: Zxid,
    /// Watches that are behind and can send more.
    behind: FairSet<Option<Team>, WatcherKey>,
    /// Watches that are behind and wait for a free view.
    without_view: FairSet<Option<Team>, WatcherKey>,
    /// For each stream, the watch frames that wait to be sent.
    queued: BTreeMap<StreamId, VecDeque<Queued>>,
    backlog: Backlog,
    /// The memory of `watchers` and `scopes`, and its limit.
    watcher_bytes: Pool,
    watcher_bytes_max: usize,
    /// Watches that are behind and wait until other frames were sent.
    without_room: FairSet<Option<Team>, WatcherKey>,
    /// Distinguishes a watch from an earlier one with the same id.
    next_serial: u64,
    /// The bytes of all changes that were examined in the history, without their values.
    searched: u64,
    frames: VecDeque<(StreamId, ServerFrame)>,
    budget: u32,
    watches_max: usize,
}

impl Watches {
    /// Creates an empty set of watches. Its history begins after `applied`, the last transaction in
    /// the state: the events before a restart or an installed snapshot are not available (rule
    /// R30).
    #[must_use]
    pub fn new(limits: &Limits, applied: Zxid) -> Self {
        let floor = match mutation::is_on(Mutation::WatchesOverSnapshot) {
            true => Zxid::ZERO,
            false => applied,
        };
        Self {
            watchers: BTreeMap::new(),
            reads: 0,
            teams: BTreeMap::new(),
            scopes: Scopes::default(),
            history: History::new(floor, limits.watch_history_bytes_max as usize),
            holds: HeldFrames::new(limits),
            released: false,
            applied,
            behind: FairSet::default(),
            without_view: FairSet::default(),
            next_serial: 0,
            searched: 0,
            queued: BTreeMap::new(),
            backlog: Backlog {
                bytes: Pool::default(),
                bytes_max: u64::MAX,
            },
            watcher_bytes: Pool::default(),
            watcher_bytes_max: usize::MAX,
            without_room: FairSet::default(),
            frames: VecDeque::new(),
            budget: limits.watcher_bytes_max,
            watches_max: limits.session_watches_max as usize,
        }
    }

    fn set_limits(&mut self, limits: &Limits) {
        self.history
            .configure(limits.watch_history_bytes_max as usize);
        self.holds.set_limits(limits);
        self.budget = limits.watcher_bytes_max;
        self.watches_max = limits.session_watches_max as usize;
    }

    /// Limits the frames that wait for all clients together. Beyond it, live watches fall behind.
    #[must_use]
    pub fn within(mut self, queued_bytes_max: usize) -> Self {
        self.backlog.bytes_max = queued_bytes_max as u64;
        self
    }

    /// Limits the memory of the watches themselves. Beyond it, new ones are refused.
    #[must_use]
    pub fn with_room_for_watchers(self, watcher_bytes_max: usize) -> Self {
        Self {
            watcher_bytes_max,
            ..self
        }
    }

    /// Returns whether a stream can get another frame.
    fn has_room(&self, stream: StreamId) -> bool {
        let is_idle = || !self.queued.contains_key(&stream);
        self.backlog.has_room(self.teams.get(&stream), is_idle)
    }

    /// Charges the present and future watches of a stream to a team (rule R55).
    pub(super) fn set_team(&mut self, stream: StreamId, team: Option<&Team>) {
        let former = match team {
            Some(team) => self.teams.insert(stream, team.clone()),
            None => self.teams.remove(&stream),
        };
        let former = former.as_ref();
        if former == team {
            return;
        }
        let transfer = |pool: &mut Pool, bytes| {
            pool.remove(former, bytes);
            pool.add(team, bytes);
        };
        let queue = self.queued.get(&stream).into_iter().flatten();
        transfer(
            &mut self.backlog.bytes,
            queue.map(|queued| queued.bytes as u64).sum::<u64>(),
        );
        let own = (stream, WatchId::ZERO)..=(stream, WatchId(u64::MAX));
        for (&key, watcher) in self.watchers.range(own) {
            transfer(&mut self.watcher_bytes, watcher.bytes());
            for waiting in [
                &mut self.behind,
                &mut self.without_view,
                &mut self.without_room,
            ] {
                if waiting.remove(&former.cloned(), &key) {
                    waiting.push(team.cloned(), key);
                }
            }
        }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.watchers.len() - self.reads
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of a stream's watches.
    pub(super) fn count_of(&self, stream: StreamId) -> usize {
        let own = (stream, WatchId::ZERO)..(stream, READ);
        self.watchers.range(own).count()
    }

    /// Returns whether [`Watches::pump`] can send more immediately.
    pub(super) fn has_more(&self) -> bool {
        !self.behind.is_empty()
    }

    /// Returns a number that [`Watches::begin`] raises by the bytes that it searches and sends.
    pub(super) fn work(&self) -> u64 {
        self.searched + self.backlog.bytes.total()
    }

    /// Returns the oldest zxid from which a watch can resume here.
    #[must_use]
    pub fn floor(&self) -> Zxid {
        self.history.floor()
    }

    /// Returns the next frame to send. The frames of a stream must be sent in this order.
    pub fn poll_frame(&mut self) -> Option<(StreamId, ServerFrame)> {
        self.frames.pop_front()
    }

    /// Begins a watch on a stream. If this is not possible, the client gets a frame with the
    /// reason.
    pub fn register(&mut self, state: &mut State, stream: StreamId, watch: &Watch) {
        self.begin(state, stream, watch, false);
    }

    /// The same. A watch that `ends_with_node` shows no later node at its path (rule R54).
    pub(super) fn begin(
        &mut self,
        state: &mut State,
        stream: StreamId,
        watch: &Watch,
        ends_with_node: bool,
    ) {
        let key = (stream, watch.id);
        if let Err(error) = NodePath::check(&watch.path) {
            return self.end_frame(key, WatchEnd::BadPath { error });
        }
        let watcher = Watcher::new(watch, self.next_serial + 1, self.applied, ends_with_node);
        let team = self.teams.get(&stream);
        let bytes = watcher.bytes();
        if self.count_of(stream) >= self.watches_max
            || watch.id == READ
            || self.watchers.contains_key(&key)
            || bytes > self.watcher_bytes.room(team, self.watcher_bytes_max as u64)
        {
            return self.end_frame(key, WatchEnd::TooMany);
        }
        self.watcher_bytes.add(team, bytes);
        self.next_serial += 1;
        self.scopes.insert(&watcher.path, watcher.scope, key);
        if watcher.phase == Phase::CatchingUp {
            self.holds.begin(key);
        }
        self.watchers.insert(key, watcher);
        self.behind.push(team.cloned(), key);
        for _ in 0..FIRST_CHUNKS {
            if self
                .behind
                .contains(&self.teams.get(&stream).cloned(), &key)
            {
                self.send_more(state, key);
            }
        }
    }

    /// Ends a watch at the client's request. Does nothing if it has already ended.
    pub fn unwatch(&mut self, state: &mut State, stream: StreamId, watch: WatchId) {
        if watch != READ {
            self.end(state, (stream, watch), WatchEnd::CancelledByClient);
        }
    }

    /// Ends the watches that have lost their right. `is_denied` gets the stream and the path of each,
    /// and whether it ends with its node.
    pub(super) fn end_denied(
        &mut self,
        state: &mut State,
        is_denied: impl Fn(&State, StreamId, &str, bool) -> bool,
    ) {
        let denied = self.watchers.iter().filter(|((stream, id), watcher)| {
            let is_exempt = *id == READ && mutation::is_on(Mutation::LargeReadOutlastsRight);
            let mut paths = watcher.paths().iter();
            !is_exempt && paths.any(|path| is_denied(state, *stream, path, watcher.ends_with_node))
        });
        for key in denied.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.end(state, key, WatchEnd::AccessDenied);
        }
    }

    /// Removes the watches and frames of a stream that has ended.
    pub fn close_stream(&mut self, state: &mut State, stream: StreamId) {
        let of_stream = self.watchers.range((stream, WatchId::ZERO)..);
        let of_stream = of_stream.take_while(|((other, _), _)| *other == stream);
        let keys: Vec<_> = of_stream.map(|(&key, _)| key).collect();
        for key in keys {
            self.remove(state, key);
        }
        self.holds.forget(stream);
        let team = self.teams.remove(&stream);
        if let Some(queue) = self.queued.remove(&stream) {
            let bytes = queue.iter().map(|queued| queued.bytes as u64).sum();
            self.backlog.bytes.remove(team.as_ref(), bytes);
            self.behind.take_from(&mut self.without_room, |_| true);
        }
        self.frames.retain(|(other, _)| *other != stream);
    }

    /// Records that `bytes` bytes of a stream were sent.
    pub fn drained(&mut self, stream: StreamId, mut bytes: usize) {
        let Some(queue) = self.queued.get_mut(&stream) else {
            return;
        };
        let team = self.teams.get(&stream);
        while bytes > 0
            && let Some(front) = queue.front_mut()
        {
            let taken = bytes.min(front.bytes);
            bytes -= taken;
            front.bytes -= taken;
            self.backlog.bytes.remove(team, taken as u64);
            let key = (stream, front.watch);
            if let Some(watcher) = self.watchers.get_mut(&key)
                && watcher.serial == front.serial
            {
                watcher.queued_bytes -= taken;
                watcher.idle_since = None;
                if watcher.is_behind() {
                    self.behind.push(team.cloned(), key);
                }
            }
            if front.bytes == 0 {
                queue.pop_front();
            }
        }
        if queue.is_empty() {
            self.queued.remove(&stream);
        }
        let has_room = self.has_room(stream);
        self.behind.take_from(&mut self.without_room, |other| {
            let other = other.as_ref();
            (has_room && other == team) || self.backlog.has_room(other, || false)
        });
    }

    /// Shortens the history to `bytes`, if the host lacks the memory for one of the default size. A larger
    /// history is the operator's choice.
    pub(super) fn set_allowance(&mut self, bytes: usize) {
        let is_scarce = bytes < Limits::default().watch_history_bytes_max as usize;
        self.history
            .limit(if is_scarce { bytes } else { usize::MAX });
    }

    /// Sends an applied transaction to the live watches, and keeps it for others.
    pub fn on_txn(&mut self, state: &mut State, txn: &AppliedTxn) {
        self.history.push(txn);
        let mut affected: BTreeMap<WatcherKey, Vec<&NodeChange>> = BTreeMap::new();
        for change in &txn.changes {
            if change.path == LIMITS && !mutation::is_on(Mutation::WatchesKeepLimits) {
                self.set_limits(state.limits());
            }
            self.scopes.visit(&change.path, |key| {
                affected.entry(key).or_default().push(change);
            });
        }
        for (key, mut changes) in affected {
            let ends = self
                .watchers
                .get(&key)
                .filter(|watcher| watcher.ends_with_node);
            let is_deletion = |change: &&NodeChange| change.kind == ChangeKind::Deleted;
            let deletion = ends.and_then(|_| changes.iter().position(is_deletion));
            changes.truncate(deletion.map_or(usize::MAX, |last| last + 1));
            self.send_live(state, key, txn.zxid, &changes);
            if deletion.is_some() {
                self.end(state, key, WatchEnd::AccessDenied);
            }
        }
        self.applied = txn.zxid;
    }

    /// Sends up to `chunks_max` chunks to watches that are behind, as far as their clients read
    /// them. Teams take turns. Returns true if there is more to send immediately.
    pub fn pump(&mut self, state: &mut State, chunks_max: usize) -> bool {
        self.offer_views(state);
        for _ in 0..chunks_max {
            let Some((_, &key)) = self.behind.peek() else {
                break;
            };
            self.behind.rotate();
            self.send_more(state, key);
        }
        self.offer_views(state);
        self.has_more()
    }

    fn offer_views(&mut self, state: &State) {
        self.behind.take_from(&mut self.without_view, |team| {
            state.has_view_for(team.as_ref())
        });
    }

    /// Lets all watches that lack room try again. [`Watches::drained`] skips teams that have room
    /// only for idle streams, because each frame of another team would wake all their watches.
    pub(super) fn offer_room(&mut self) {
        self.behind.take_from(&mut self.without_room, |team| {
            self.backlog.has_room(team.as_ref(), || true)
        });
    }

    /// Ends the watch that reads its snapshot from this view, if there is one.
    pub(super) fn end_view(&mut self, state: &mut State, view: ViewId) {
        let reader = self
            .watchers
            .iter()
            .find(|(_, watcher)| watcher.phase == Phase::Reading(view));
        if let Some((&key, _)) = reader {
            let limit = self.budget;
            self.end(state, key, WatchEnd::TooSlow { limit });
        }
    }

    /// Ends watches whose clients have not read their snapshots for too long, because views are
    /// limited in number and keep old values in memory. Must be called periodically: the time of a
    /// watch begins with the first call after its last progress.
    pub fn end_idle_snapshots(&mut self, state: &mut State, now: Tick) {
        let mut idle = Vec::new();
        for (key, watcher) in &mut self.watchers {
            if matches!(watcher.phase, Phase::Reading(_)) {
                let since = *watcher.idle_since.get_or_insert(now);
                if now.millis_since(since) > SNAPSHOT_IDLE_MS_MAX {
                    idle.push(*key);
                }
            }
        }
        for key in idle {
            let limit = self.budget;
            self.end(state, key, WatchEnd::TooSlow { limit });
        }
    }

    /// Sends a progress notification to the live watches that have nothing else to send (rule R29).
    /// It is queued behind all events that it covers.
    pub fn mark_progress(&mut self) {
        let keys: Vec<_> = self.watchers.keys().copied().collect();
        for key in keys {
            self.send_progress(key);
        }
    }

    /// Does the same if the history advances so fast that their clients could soon not resume them.
    pub(super) fn mark_progress_if_urgent(&mut self) {
        if self.history.take_advance() {
            self.mark_progress();
        }
    }

    /// Does the same for the watches of one stream.
    pub(super) fn mark_progress_on(&mut self, stream: StreamId) {
        let following = self.watchers.range((stream, WatchId::ZERO)..);
        let own = following
            .map(|(key, _)| *key)
            .take_while(|key| key.0 == stream);
        for key in own.collect::<Vec<_>>() {
            self.send_progress(key);
        }
    }
}

/// Other frames on the streams of watches.
impl Watches {
    /// Holds back the frames of a stream whose client resumes its session, until the client has
    /// registered the watches that it resumes ([`Watches::resumed`]) and these have caught up.
    /// `owed` is the size of the session's unacknowledged replies and completions.
    pub(super) fn resumes(&mut self, stream: StreamId, owed: usize) {
        self.holds.announce(stream, owed);
    }

    /// Called when a client has registered all watches that it resumes.
    pub(super) fn resumed(&mut self, stream: StreamId) {
        let frames = self.holds.announced(stream);
        self.release(stream, frames);
    }

    /// Holds back a stream while it waits for a partition map (rule R67).
    pub(super) fn await_map(&mut self, stream: StreamId, waits: bool) {
        let frames = self.holds.await_map(stream, waits);
        self.release(stream, frames);
    }

    /// Returns the frame if it can be sent now. A frame that would overtake events is held back,
    /// and leaves through [`Watches::poll_frame`] after them.
    ///
    /// # Errors
    ///
    /// If the stream has more frames held back than a session can be owed, or than its team has
    /// room for.
    pub(super) fn hold_back(
        &mut self,
        stream: StreamId,
        frame: ServerFrame,
    ) -> Result<Option<ServerFrame>, BufferFull> {
        let share = (self.teams.get(&stream), self.backlog.bytes_max);
        self.holds.hold(stream, frame, share)
    }

    /// Returns whether the frames of a stream are held back.
    pub(super) fn holds_back(&self, stream: StreamId) -> bool {
        self.holds.has(stream)
    }

    /// Returns whether a stream was released since the last call.
    pub(super) fn take_released(&mut self) -> bool {
        core::mem::take(&mut self.released)
    }

    /// Ends the watches of a stream that have not caught up, because the session has ended, and
    /// releases the frames that were held back. If the client has not registered all of its watches
    /// yet, these frames are dropped.
    pub(super) fn finish(&mut self, state: &mut State, stream: StreamId) {
        if self.holds.has(stream) {
            self.await_map(stream, false);
        }
        for watch in self.holds.behind(stream) {
            self.end(state, (stream, watch), WatchEnd::SessionEnded);
        }
        self.holds.forget(stream);
    }

    /// Releases the frames that were held back for this watch.
    fn caught_up(&mut self, key: WatcherKey) {
        let frames = self.holds.end(key);
        self.release(key.0, frames);
    }

    fn release(&mut self, stream: StreamId, frames: VecDeque<ServerFrame>) {
        self.released |= !self.holds.has(stream);
        self.frames
            .extend(frames.into_iter().map(|frame| (stream, frame)));
    }
}
