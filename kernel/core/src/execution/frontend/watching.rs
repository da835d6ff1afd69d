//! Connects the watches of this server's clients with the execution machine.

use folkmoot_proto::access::Team;
use folkmoot_proto::client::{ReadRefusal, ServerFrame, Watch, WatchEnd};
use folkmoot_proto::partition::MapDetail;
use folkmoot_proto::{SessionId, WatchId, Zxid};

use super::connections::Streams;
use super::maps::{MapWatches, Watcher};
use super::reads::activity::Activity;
use crate::access::Reader;
use crate::execution::context::Context;
use crate::execution::watch::{BufferFull, NodeRead};
use crate::execution::{StreamId, Watches};
use crate::state::{AppliedTxn, State, View, ViewId};

/// Chunks that watches which are behind can send in one step.
const CHUNKS_PER_STEP: usize = 16;

/// The watches of nodes and of partition maps. Both kinds count towards one quota, and hold back the
/// same replies.
#[derive(Debug)]
pub(super) struct Watching {
    watches: Watches,
    maps: MapWatches,
    activity: Activity,
}

impl Watching {
    pub(super) fn new(state: &State, bytes_max: usize) -> Self {
        Self {
            watches: Watches::new(state.limits(), state.zxid())
                .within(bytes_max)
                .with_room_for_watchers(bytes_max.saturating_mul(2)),
            maps: MapWatches::new(state),
            activity: Activity::new(state),
        }
    }

    pub(super) fn activity(&self) -> &Activity {
        &self.activity
    }

    /// Returns the number of watches of nodes.
    pub(super) fn count(&self) -> usize {
        self.watches.len()
    }

    pub(super) fn set_allowance(&mut self, bytes: usize) {
        self.watches.set_allowance(bytes);
    }

    pub(super) fn set_team(&mut self, stream: StreamId, team: Option<&Team>) {
        self.watches.set_team(stream, team);
    }

    /// Handles a client's request for a watch. Returns false if the quota of a role refuses it.
    pub(super) fn watch(
        &mut self,
        cx: &mut Context,
        streams: &Streams,
        stream: StreamId,
        watch: &Watch,
    ) -> bool {
        if self.lacks_room_for_watch(cx, streams, stream).is_some() {
            let (watch, reason) = (watch.id, WatchEnd::TooMany);
            cx.send_frame(stream, ServerFrame::WatchEnded { watch, reason });
            return false;
        }
        let ends_with_node = !Reader::new(cx.state(), streams.asker(stream)).may_read(&watch.path);
        let before = self.watches.work();
        self.with_watches(cx, |watches, state| {
            watches.begin(state, stream, watch, ends_with_node)
        });
        cx.search_bytes += self.watches.work().saturating_sub(before) as usize;
        self.count_watches(stream);
        true
    }

    /// See [`Watches::begin_read`].
    pub(super) fn begin_read(
        &mut self,
        stream: StreamId,
        read: NodeRead,
    ) -> Result<(), ReadRefusal> {
        self.watches.begin_read(stream, read)
    }

    /// Returns whether a stream has a large read. The next one must wait for it.
    pub(super) fn is_reading(&self, stream: StreamId) -> bool {
        self.watches.is_reading(stream)
    }

    /// Returns whether a watch or a large read can send more immediately.
    pub(super) fn has_more(&self) -> bool {
        self.watches.has_more()
    }

    pub(super) fn watch_map(
        &mut self,
        cx: &mut Context,
        streams: &Streams,
        stream: StreamId,
        (group, detail): (String, MapDetail),
        watcher: Watcher,
    ) {
        let full = self.lacks_room_for_watch(cx, streams, stream);
        self.maps.watch(cx, stream, group, detail, watcher, full);
        self.count_watches(stream);
        self.hold_for_maps(cx);
    }

    /// Holds back the streams that wait for a map, so that no reply overtakes it. Releases the others.
    fn hold_for_maps(&mut self, cx: &mut Context) {
        while let Some((stream, waits)) = self.maps.poll_waiting() {
            self.with_watches(cx, |watches, _| watches.await_map(stream, waits));
        }
    }

    /// Returns why the roles of a stream permit no further watch (rule R55).
    pub(super) fn lacks_room_for_watch(
        &mut self,
        cx: &Context,
        streams: &Streams,
        id: StreamId,
    ) -> Option<String> {
        let identity = &streams.stream(id)?.credential.identity;
        let access = cx.state().access().map(|access| &**access);
        let count = || self.watches.count_of(id) + self.maps.count_of(id);
        self.activity.watches.follow(access, (id, identity), count)
    }

    /// Records a change in the number of a stream's watches.
    fn count_watches(&mut self, id: StreamId) {
        let count = || self.watches.count_of(id) + self.maps.count_of(id);
        self.activity.watches.update(id, count);
    }

    pub(super) fn reset_activity(&mut self, state: &State) {
        self.activity = Activity::new(state);
    }

    pub(super) fn unwatch_map(&mut self, stream: StreamId, group: &str, detail: MapDetail) {
        self.maps.unwatch(stream, group, detail);
        self.count_watches(stream);
    }

    pub(super) fn unwatch(&mut self, cx: &mut Context, stream: StreamId, watch: WatchId) {
        self.with_watches(cx, |watches, state| watches.unwatch(state, stream, watch));
    }

    /// Holds back a stream until its client has listed the watches that it resumes. `owed` is the
    /// size of the session's stored results, in bytes.
    pub(super) fn resumes(&mut self, stream: StreamId, owed: usize) {
        self.watches.resumes(stream, owed);
    }

    /// Handles the end of the list of watches that a client resumes.
    pub(super) fn resumed(&mut self, cx: &mut Context, stream: StreamId) {
        self.with_watches(cx, |watches, _| watches.resumed(stream));
    }

    /// Ends a stream's watches with its session, and sends the frames that were held back.
    pub(super) fn finish(&mut self, cx: &mut Context, stream: StreamId) {
        self.with_watches(cx, |watches, state| watches.finish(state, stream));
    }

    /// Removes the watches of a stream.
    pub(super) fn forget(&mut self, cx: &mut Context, stream: StreamId) {
        self.with_watches(cx, |watches, state| watches.close_stream(state, stream));
        self.maps.forget(stream);
        self.activity.watches.forget(stream);
    }

    /// Counts the activity in an entry, and sends its changes of maps before anything that reflects
    /// them.
    pub(super) fn begin_entry(&mut self, cx: &mut Context, txns: &[AppliedTxn]) {
        self.activity.applied(cx, txns);
        self.maps.publish(cx, txns);
        self.hold_for_maps(cx);
    }

    /// Sends the events of a transaction. They are in the queue of actions when this returns, so
    /// that a reply that is sent afterwards follows them (rule R28).
    pub(super) fn publish_events(&mut self, cx: &mut Context, txn: &AppliedTxn) {
        self.with_watches(cx, |watches, state| watches.on_txn(state, txn));
    }

    /// Sends more to watches that are behind. Returns true if there is more to send immediately.
    pub(super) fn pump(&mut self, cx: &mut Context) -> bool {
        let more_maps = self.maps.step(cx);
        self.hold_for_maps(cx);
        let more = self.with_watches(cx, |watches, state| watches.pump(state, CHUNKS_PER_STEP));
        more || more_maps
    }

    /// Returns whether a stream was released since the last call, so that its reads can be due.
    pub(super) fn take_released(&mut self) -> bool {
        self.watches.take_released()
    }

    /// Returns whether a frame on this stream would overtake events or maps (rule R28).
    pub(super) fn holds_back(&self, stream: StreamId) -> bool {
        self.watches.holds_back(stream)
    }

    /// Keeps a frame that would overtake events or maps. Otherwise, returns it to be sent.
    pub(super) fn hold_back(
        &mut self,
        stream: StreamId,
        frame: ServerFrame,
    ) -> Result<Option<ServerFrame>, BufferFull> {
        self.watches.hold_back(stream, frame)
    }

    /// Records that bytes of a stream were sent.
    pub(super) fn drained(&mut self, cx: &mut Context, stream: StreamId, bytes: usize) {
        self.watches.drained(stream, bytes);
        self.maps.drained(cx, stream, bytes);
        self.hold_for_maps(cx);
    }

    /// Ends the watches that have lost their right.
    pub(super) fn end_denied(&mut self, cx: &mut Context, streams: &Streams) {
        self.maps.end_denied(cx, |state, stream, group| {
            Reader::new(state, streams.asker(stream))
                .check_map(group)
                .err()
        });
        self.watches
            .end_denied(cx.state_mut(), |state, stream, path, ends_with_node| {
                !Reader::new(state, streams.asker(stream)).keeps_watch(path, ends_with_node)
            });
        self.with_watches(cx, |_, _| ());
    }

    /// Ends the snapshot that has this view, if there is one.
    pub(super) fn end_view(&mut self, cx: &mut Context, view: ViewId) {
        self.watches.end_view(cx.state_mut(), view);
    }

    pub(super) fn end_idle_snapshots(&mut self, cx: &mut Context) {
        let now = cx.tick();
        self.with_watches(cx, |watches, state| watches.end_idle_snapshots(state, now));
    }

    pub(super) fn offer_room(&mut self) {
        self.watches.offer_room();
    }

    /// Sends progress notifications to the idle watches that cannot wait for a heartbeat.
    pub(super) fn mark_urgent(&mut self, cx: &mut Context) {
        self.with_watches(cx, |watches, _| watches.mark_progress_if_urgent());
    }

    /// Sends progress notifications to the idle watches of a session whose heartbeat is acknowledged.
    /// They thus need no packet of their own.
    pub(super) fn mark_with_heartbeat(&mut self, cx: &mut Context, stream: StreamId) {
        self.with_watches(cx, |watches, _| watches.mark_progress_on(stream));
    }

    /// See [`MapWatches::position`].
    pub(super) fn map_position(
        &mut self,
        cx: &mut Context,
        stream: StreamId,
        session: SessionId,
        revoked: Zxid,
    ) -> Option<Zxid> {
        let is_resuming = self.holds_back(stream);
        self.maps
            .position(cx, stream, (session, is_resuming), revoked)
    }

    /// Calls `with`, and sends the frames that result.
    fn with_watches<R>(
        &mut self,
        cx: &mut Context,
        with: impl FnOnce(&mut Watches, &mut State) -> R,
    ) -> R {
        let result = with(&mut self.watches, cx.state_mut());
        while let Some((stream, frame)) = self.watches.poll_frame() {
            if matches!(frame, ServerFrame::WatchEnded { .. }) {
                self.count_watches(stream);
            }
            cx.send_frame(stream, frame);
        }
        result
    }
}
