//! Connects the watches of this server's clients with the execution machine.

use folkmoot_proto::client::{ServerFrame, Watch, WatchEnd};
use folkmoot_proto::partition::MapDetail;
use folkmoot_proto::{SessionId, WatchId};

use super::Frontend;
use super::maps::Watcher;
use super::reads::activity::Activity;
use crate::access::Reader;
use crate::execution::context::Context;
use crate::execution::{StreamId, Watches};
use crate::state::{AppliedTxn, State, View};

/// Chunks that watches which are behind can send in one step.
const CHUNKS_PER_STEP: usize = 16;

impl Frontend {
    pub(super) fn watch(&mut self, cx: &mut Context, stream: StreamId, watch: &Watch) {
        if self.lacks_room_for_watch(cx, stream).is_some() {
            let (watch, reason) = (watch.id, WatchEnd::TooMany);
            return cx.send_frame(stream, ServerFrame::WatchEnded { watch, reason });
        }
        let ends_with_node =
            !Reader::new(cx.state(), self.streams.asker(stream)).may_read(&watch.path);
        let before = self.watches.work();
        self.with_watches(cx, |watches, state| {
            watches.begin(state, stream, watch, ends_with_node)
        });
        cx.search_bytes += self.watches.work().saturating_sub(before) as usize;
        self.count_watches(stream);
        self.serve_released(cx);
    }

    pub(super) fn watch_map(
        &mut self,
        cx: &mut Context,
        stream: StreamId,
        (group, detail): (String, MapDetail),
        watcher: Watcher,
    ) {
        let full = self.lacks_room_for_watch(cx, stream);
        self.maps.watch(cx, stream, group, detail, watcher, full);
        self.count_watches(stream);
        self.hold_for_maps(cx);
    }

    /// Holds back the streams that wait for a map, so that no reply overtakes it. Releases the others.
    pub(super) fn hold_for_maps(&mut self, cx: &mut Context) {
        while let Some((stream, waits)) = self.maps.poll_waiting() {
            self.with_watches(cx, |watches, _| watches.await_map(stream, waits));
        }
    }

    /// Returns why the roles of a stream permit no further watch (rule R55).
    pub(super) fn lacks_room_for_watch(&mut self, cx: &Context, id: StreamId) -> Option<String> {
        let identity = &self.streams.stream(id)?.credential.identity;
        let access = cx.state().access().map(|access| &**access);
        let count = || self.watches.count_of(id) + self.maps.count_of(id);
        self.activity.watches.follow(access, (id, identity), count)
    }

    /// Records a change in the number of a stream's watches.
    pub(super) fn count_watches(&mut self, id: StreamId) {
        let count = || self.watches.count_of(id) + self.maps.count_of(id);
        self.activity.watches.update(id, count);
    }

    /// Counts the activity for the roles of a new document. Watches beyond a new limit stay.
    pub(super) fn count_anew(&mut self, cx: &Context) {
        self.activity = Activity::new(cx.state());
        self.loads.clear();
        for id in self.streams.all() {
            self.assign_team(cx, id);
            self.lacks_room_for_watch(cx, id);
        }
    }

    pub(super) fn unwatch(&mut self, cx: &mut Context, stream: StreamId, watch: WatchId) {
        self.with_watches(cx, |watches, state| watches.unwatch(state, stream, watch));
        self.serve_released(cx);
    }

    /// Handles the end of the list of watches that a client resumes.
    pub(super) fn watches_resumed(&mut self, cx: &mut Context, stream: StreamId) {
        self.with_watches(cx, |watches, _| watches.resumed(stream));
        self.serve_released(cx);
    }

    /// Ends a stream's watches with its session, and sends the frames that were held back.
    pub(super) fn finish_watches(&mut self, cx: &mut Context, stream: StreamId) {
        self.with_watches(cx, |watches, state| watches.finish(state, stream));
    }

    /// Removes the watches of a stream.
    pub(super) fn forget_watches(&mut self, cx: &mut Context, stream: StreamId) {
        self.with_watches(cx, |watches, state| watches.close_stream(state, stream));
    }

    /// Sends the events of a transaction. They are in the queue of actions when this returns, so
    /// that a reply that is sent afterwards follows them (rule R28).
    pub(super) fn publish_events(&mut self, cx: &mut Context, txn: &AppliedTxn) {
        self.with_watches(cx, |watches, state| watches.on_txn(state, txn));
    }

    /// Sends more to watches that are behind. Returns true if there is more to send immediately.
    pub(super) fn pump_watches(&mut self, cx: &mut Context) -> bool {
        let more_maps = self.maps.step(cx);
        self.hold_for_maps(cx);
        let more = self.with_watches(cx, |watches, state| watches.pump(state, CHUNKS_PER_STEP));
        self.serve_released(cx);
        more || more_maps
    }

    /// Serves the reads that waited for watches. Reads are delayed instead of held back, so that
    /// their results are recent. Must not be called within an entry, whose events are sent one
    /// transaction at a time.
    fn serve_released(&mut self, cx: &mut Context) {
        if self.watches.take_released() {
            self.serve_reads(cx);
        }
    }

    /// Ends the listings and snapshots that their clients do not read, or that keep more old values
    /// than their team has room for.
    pub(super) fn end_slow_views(&mut self, cx: &mut Context) {
        self.listings.end_idle(cx);
        for view in cx
            .state()
            .views_beyond_share(cx.config.watch_bytes_max as u64)
        {
            self.listings.end_view(cx, view);
            self.watches.end_view(cx.state_mut(), view);
        }
        let now = cx.tick();
        self.with_watches(cx, |watches, state| watches.end_idle_snapshots(state, now));
        self.serve_released(cx);
    }

    /// Sends progress notifications to the idle watches that cannot wait for a heartbeat.
    pub(super) fn mark_watches(&mut self, cx: &mut Context) {
        self.with_watches(cx, |watches, _| watches.mark_progress_if_urgent());
    }

    /// Sends progress notifications to the idle watches of a session whose heartbeat is acknowledged.
    /// They thus need no packet of their own.
    pub(super) fn mark_watches_with_heartbeat(&mut self, cx: &mut Context, session: SessionId) {
        if let Some(stream) = self.streams.serving(session) {
            self.with_watches(cx, |watches, _| watches.mark_progress_on(stream));
        }
    }

    /// Calls `with`, and sends the frames that result.
    pub(super) fn with_watches<R>(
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
