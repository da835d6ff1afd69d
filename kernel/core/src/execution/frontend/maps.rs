//! Sends partition maps to the clients of this server.
//!
//! Nothing here is replicated, and the only history is a list of removed partitions. A client that has
//! a map as of some zxid gets all newer records, or else the whole map, and therefore never gets
//! `compacted` (rule R67). The changes of an entry are encoded once for all clients.

pub(super) mod loads;
mod queue;
mod updates;

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::access::Denial;
use folkmoot_proto::client::{MapRefusal, ServerFrame};
use folkmoot_proto::codec::Compact;
use folkmoot_proto::group::{GROUPS, check_name};
use folkmoot_proto::limits::STREAM_MAPS_MAX;
use folkmoot_proto::partition::{FullBody, MapDetail, MapUpdate, PartitionId, Removals};
use folkmoot_proto::{MapId, Zxid};

use self::queue::Queue;
use self::updates::{Encoded, Encoder};
use crate::execution::StreamId;
use crate::execution::context::Context;
use crate::mutation::{self, Mutation};
use crate::state::{AppliedTxn, Notice, State, View};

/// If more bytes of updates than this wait to be sent to a client, it gets no further ones until it
/// has caught up, and then only the latest records.
const BACKLOG_BYTES_MAX: usize = 1024 * 1024;
/// Once this many bytes of a map were copied in one step, its other watchers wait for the next one.
const STEP_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Examining a member for an update counts like copying this many bytes.
const MEMBER_BYTES: usize = 256;
/// Finding that an update needs several steps counts like copying this many bytes.
const SEARCH_BYTES: usize = 64 * 1024;

/// The partition maps that streams watch.
#[derive(Debug, Default)]
pub(super) struct MapWatches {
    /// For each group, the streams that watch its map.
    groups: BTreeMap<String, BTreeMap<(StreamId, MapDetail), Watcher>>,
    streams: BTreeMap<StreamId, Receiver>,
    /// All maps, also those without a watcher: a client can come from another server.
    maps: BTreeMap<MapId, KnownMap>,
    queue: Queue,
}

#[derive(Debug)]
struct KnownMap {
    /// The state lacks this once the map is removed.
    group: String,
    removals: Removals,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Watcher {
    /// The zxid up to which the client has received the map.
    sent: Option<Zxid>,
    crosses_layouts: bool,
}

impl Watcher {
    /// Creates a watcher that needs the whole map for each new layout.
    pub(super) fn within_layout(sent: Option<Zxid>) -> Self {
        Self {
            sent,
            crosses_layouts: false,
        }
    }

    /// Creates a watcher that accepts a new layout as a difference.
    pub(super) fn across_layouts(sent: Option<Zxid>) -> Self {
        Self {
            sent,
            crosses_layouts: true,
        }
    }
}

#[derive(Debug, Default)]
struct Receiver {
    watched: BTreeSet<(String, MapDetail)>,
    /// The number of bytes that wait to be sent.
    backlog: usize,
    /// Whether updates are suspended until fewer bytes wait to be sent.
    behind: bool,
    /// The watches that have missed an update meanwhile. The oldest comes first, so that a large map
    /// that keeps changing cannot starve the others.
    skipped: Vec<(String, MapDetail)>,
}

impl MapWatches {
    pub(super) fn new(state: &State) -> Self {
        let mut watches = Self::default();
        for map in state.maps() {
            watches.track(state, map);
        }
        watches
    }

    /// Removes the map watches of a stream.
    pub(super) fn forget(&mut self, stream: StreamId) {
        let Some(receiver) = self.streams.remove(&stream) else {
            return;
        };
        for (group, detail) in receiver.watched {
            self.remove(&group, (stream, detail));
        }
    }

    /// Returns the number of a stream's map watches.
    pub(super) fn count_of(&self, stream: StreamId) -> usize {
        let receiver = self.streams.get(&stream);
        receiver.map_or(0, |receiver| receiver.watched.len())
    }

    fn remove(&mut self, group: &str, key: (StreamId, MapDetail)) {
        self.queue.leave(group, key);
        if let Some(watchers) = self.groups.get_mut(group) {
            watchers.remove(&key);
            if watchers.is_empty() {
                self.groups.remove(group);
            }
        }
    }

    /// Handles a client's request to watch a partition map. `full` is a reason to refuse a new watch.
    pub(super) fn watch(
        &mut self,
        cx: &mut Context,
        stream: StreamId,
        group: String,
        detail: MapDetail,
        watcher: Watcher,
        full: Option<String>,
    ) {
        let receiver = self.streams.entry(stream).or_default();
        let is_new = !receiver.watched.contains(&(group.clone(), detail));
        let many = is_new && receiver.watched.len() >= STREAM_MAPS_MAX;
        let refused = match check_name("group", &group) {
            Err(error) => Some(MapRefusal::BadGroup {
                reason: error.to_string(),
            }),
            Ok(()) if many => Some(MapRefusal::TooMany {
                reason: format!("a stream can watch at most {STREAM_MAPS_MAX} partition maps"),
            }),
            Ok(()) => full
                .filter(|_| is_new)
                .map(|reason| MapRefusal::TooMany { reason }),
        };
        if let Some(reason) = refused {
            let refused = ServerFrame::MapRefused {
                group,
                detail,
                reason,
            };
            return cx.send_frame(stream, refused);
        }
        receiver.watched.insert((group.clone(), detail));
        let watchers = self.groups.entry(group.clone()).or_default();
        watchers.insert((stream, detail), watcher);
        self.send_map(cx, &group, Some((stream, detail)));
    }

    /// Handles a client's request to end the watch of a partition map.
    pub(super) fn unwatch(&mut self, stream: StreamId, group: &str, detail: MapDetail) {
        if let Some(receiver) = self.streams.get_mut(&stream) {
            let watch = (group.to_owned(), detail);
            receiver.watched.remove(&watch);
            receiver.skipped.retain(|other| *other != watch);
            self.queue.changed.insert(stream);
        }
        self.remove(group, (stream, detail));
    }

    /// Ends the watches that have lost their right.
    pub(super) fn end_denied(
        &mut self,
        cx: &mut Context,
        denial: impl Fn(&State, StreamId, &str) -> Option<Denial>,
    ) {
        let watches = self
            .groups
            .iter()
            .flat_map(|(group, watchers)| watchers.keys().map(move |key| (group, *key)));
        let denied = watches.filter_map(|(group, key)| {
            Some((group.clone(), key, denial(cx.state(), key.0, group)?))
        });
        for (group, (stream, detail), denial) in denied.collect::<Vec<_>>() {
            self.unwatch(stream, &group, detail);
            let reason = MapRefusal::AccessDenied(denial);
            cx.send_frame(
                stream,
                ServerFrame::MapRefused {
                    group,
                    detail,
                    reason,
                },
            );
        }
    }

    /// Records that bytes of a stream were sent.
    pub(super) fn drained(&mut self, cx: &mut Context, stream: StreamId, bytes: usize) {
        let Some(receiver) = self.streams.get_mut(&stream) else {
            return;
        };
        receiver.backlog = receiver.backlog.saturating_sub(bytes);
        if receiver.behind && receiver.backlog <= BACKLOG_BYTES_MAX / 2 {
            receiver.behind = false;
            self.queue.changed.insert(stream);
            for (group, detail) in std::mem::take(&mut receiver.skipped) {
                self.send_map(cx, &group, Some((stream, detail)));
            }
        }
    }

    /// Sends the changes of partition maps in an entry, before anything that reflects them.
    pub(super) fn publish(&mut self, cx: &mut Context, txns: &[AppliedTxn]) {
        if cx.state().counters().maps == 0 && self.maps.is_empty() {
            return;
        }
        let mut changed = BTreeSet::new();
        for txn in txns {
            for notice in &txn.notices {
                if let Notice::Assigned { map, .. }
                | Notice::PartitionDescribed { map, .. }
                | Notice::MapChanged { map } = notice
                {
                    changed.extend(self.track(cx.state(), *map));
                }
                if let Notice::PartitionsRemoved { map, partitions } = notice {
                    self.record_removal(cx.state(), (*map, txn.zxid), partitions);
                }
            }
            let groups = txn
                .changes
                .iter()
                .filter_map(|change| group_of_path(&change.path));
            let with_map = groups.filter(|group| cx.state().map_of(group).is_some());
            changed.extend(with_map.map(str::to_owned));
        }
        for group in changed {
            if self.groups.contains_key(&group) {
                self.send_map(cx, &group, None);
            }
        }
    }

    /// Adds a new map, or drops a removed one. Returns its group.
    fn track(&mut self, state: &State, map: MapId) -> Option<String> {
        let Some(record) = state.map(map) else {
            return self.maps.remove(&map).map(|known| known.group);
        };
        self.maps.entry(map).or_insert_with(|| KnownMap {
            group: record.group.clone(),
            // A copy of the group's former map is older than this.
            removals: Removals::new(record.layout),
        });
        Some(record.group.clone())
    }

    fn record_removal(
        &mut self,
        state: &State,
        (map, zxid): (MapId, Zxid),
        partitions: &[PartitionId],
    ) {
        self.queue.remove_partitions(map, partitions);
        if let Some((known, record)) = self.maps.get_mut(&map).zip(state.map(map))
            && !mutation::is_on(Mutation::DifferenceKeepsRemoved)
        {
            known
                .removals
                .record(zxid, partitions, record.partitions as usize);
        }
    }

    /// Returns the zxid after which a watcher needs the changes, or `None` if it needs the whole map.
    fn base(&self, state: &State, map: Option<MapId>, watcher: &Watcher) -> Option<Zxid> {
        let (map, sent) = map.zip(watcher.sent)?;
        let suffices = match watcher.crosses_layouts {
            true => {
                self.maps.get(&map)?.removals.covers(sent)
                    || mutation::is_on(Mutation::DifferenceFromAnyCopy)
            }
            false => state.map(map)?.layout <= sent,
        };
        (suffices && sent <= state.zxid()).then_some(sent)
    }

    /// Postpones an update if its stream is behind, and returns whether it is.
    fn skip_if_behind(&mut self, group: &str, (stream, detail): (StreamId, MapDetail)) -> bool {
        let Some(receiver) = self.streams.get_mut(&stream) else {
            return true;
        };
        let is_this = |(name, of): &(String, MapDetail)| name == group && *of == detail;
        if receiver.behind && !receiver.skipped.iter().any(is_this) {
            receiver.skipped.push((group.to_owned(), detail));
            self.queue.changed.insert(stream);
        }
        receiver.behind
    }

    /// Returns a stream that may have begun or ceased to wait for an update, and whether it waits.
    pub(super) fn poll_waiting(&mut self) -> Option<(StreamId, bool)> {
        let stream = self.queue.changed.pop_first()?;
        let has_skipped = (self.streams.get(&stream)).is_some_and(|it| !it.skipped.is_empty())
            && !mutation::is_on(Mutation::ReplyOvertakesSkippedUpdate);
        Some((stream, has_skipped || self.queue.has_stream(stream)))
    }

    /// Sends the latest changes of a group's map to one watcher, or to all. Work beyond one step goes to
    /// the queue.
    fn send_map(&mut self, cx: &mut Context, group: &str, only: Option<(StreamId, MapDetail)>) {
        let Some(watchers) = self.groups.get(group) else {
            return;
        };
        let (map, record) = cx.state().map_of(group).unzip();
        let members = record.map_or(0, |record| record.members.len());
        let watchers = match only {
            Some(only) => watchers.range(only..=only),
            None => watchers.range(..),
        };
        let mut watchers: Vec<_> = watchers
            .map(|(key, watcher)| (*key, self.base(cx.state(), map, watcher)))
            .collect();
        // Watchers that are not behind lack the same changes, even if they began at different zxids.
        // All get the bytes of the oldest one.
        watchers.sort_by_key(|((_, detail), base)| (*detail, *base));
        let (mut encoded, mut bytes) = (BTreeMap::new(), 0);
        for ((stream, detail), base) in watchers {
            let key = (stream, detail);
            if self.queue.has(group, key) || self.skip_if_behind(group, key) {
                continue;
            }
            let encode = || Encoder::new(map, detail, base).at_once(cx.state());
            match encoded
                .entry((detail, base.is_none()))
                .or_insert_with(encode)
            {
                Some(encoded) if bytes < STEP_BYTES_MAX => {
                    bytes += self.deliver(cx, (group, map), stream, encoded)
                }
                _ => self.queue.join(group, key, base.is_none()),
            }
        }
        if only.is_some() && !encoded.is_empty() {
            let searched = encoded.values().any(Option::is_none);
            cx.search_bytes += members * MEMBER_BYTES + if searched { SEARCH_BYTES } else { bytes };
        }
    }

    /// Brings a watcher up to date, and returns the number of bytes.
    fn deliver(
        &mut self,
        cx: &mut Context,
        (group, map): (&str, Option<MapId>),
        stream: StreamId,
        encoded: &Encoded,
    ) -> usize {
        let watchers = self.groups.get_mut(group);
        let Some(watcher) = watchers.and_then(|all| all.get_mut(&(stream, encoded.detail))) else {
            return 0;
        };
        let since = watcher.sent.replace(encoded.through);
        let known = map.and_then(|map| self.maps.get(&map));
        let updates = encoded.updates(group, since, |base| {
            known.map_or_else(Vec::new, |known| known.removals.after(base))
        });
        let bytes = updates.iter().map(|update| update.body.len()).sum();
        for update in updates {
            self.send_update(cx, stream, update);
        }
        bytes
    }

    fn send_update(&mut self, cx: &mut Context, stream: StreamId, update: MapUpdate) {
        if let Some(receiver) = self.streams.get_mut(&stream) {
            receiver.backlog += update.backlog_bytes();
            receiver.behind = receiver.backlog > BACKLOG_BYTES_MAX;
        }
        cx.send_frame(stream, ServerFrame::Map(update));
    }

    /// Returns the zxid that a client must have reached in all of its maps before an
    /// acknowledgement extends the leases of its partitions (rule R35). `revoked` is the last
    /// revoke that the acknowledging leader had applied. Returns `None` if this server has not
    /// applied and sent that revoke, or sends the client no map in full.
    ///
    /// The client compares this position with each of its maps separately. The position is the
    /// highest zxid up to which the stream has received any map in full. By then, it had also
    /// received everything applied here, including all revokes up to `revoked`, so that a map at
    /// this position contains them. Maps at a lower zxid have not changed since. They get an empty
    /// update up to the position, so that idle maps reach it too.
    pub(super) fn position(
        &mut self,
        cx: &mut Context,
        stream: StreamId,
        (session, is_resuming): (folkmoot_proto::SessionId, bool),
        revoked: Zxid,
    ) -> Option<Zxid> {
        let receiver = self.streams.get(&stream)?;
        if mutation::is_on(Mutation::LeaseWithoutPosition) {
            return Some(Zxid::ZERO);
        }
        // Until the client has listed the maps that it resumes, one may be missing.
        let lacks_updates = receiver.behind || self.queue.has_stream(stream);
        if lacks_updates || is_resuming || cx.state().zxid() < revoked {
            return None;
        }
        let is_full = |(_, detail): &&(String, MapDetail)| *detail == MapDetail::Full;
        let sent = receiver
            .watched
            .iter()
            .filter(is_full)
            .map(|(group, detail)| {
                let watcher = self.groups.get(group)?.get(&(stream, *detail))?;
                Some((group.clone(), watcher.sent?))
            });
        // The stream is not behind, so that all of its maps were sent. Without that, there is no
        // position.
        let sent: Vec<(String, Zxid)> = sent.collect::<Option<_>>()?;
        // A copy that has reached the last revoke of any map keeps its leases while its client moves.
        let can_own = cx
            .state()
            .session(session)
            .is_some_and(|it| it.ephemerals > 0);
        let least = if can_own { revoked } else { Zxid::ZERO };
        let position = sent.iter().map(|(_, sent)| *sent).max()?.max(least);
        for (group, sent) in sent {
            if sent < position {
                self.send_unchanged(cx, stream, group, (sent, position));
            }
        }
        Some(position)
    }

    /// Sends an empty update for a map that has not changed since it was last sent in full. This
    /// does not read the members of the map. It advances the client only as far as necessary, so
    /// that idle maps need no further updates once they are all equally recent.
    fn send_unchanged(
        &mut self,
        cx: &mut Context,
        stream: StreamId,
        group: String,
        (sent, through): (Zxid, Zxid),
    ) {
        let map = cx.state().map_of(&group);
        let layout = map.map_or(Zxid::ZERO, |(_, record)| record.layout);
        let changed = map.is_some_and(|(map, record)| {
            record.changed > sent || !cx.state().changed_after(map, sent).is_empty()
        });
        assert!(
            layout <= sent && !changed,
            "changes of the map of {group} after {sent} were not sent to {stream:?}"
        );
        let watchers = self.groups.get_mut(&group);
        if let Some(watcher) = watchers.and_then(|all| all.get_mut(&(stream, MapDetail::Full))) {
            watcher.sent = Some(through);
        }
        let body = FullBody {
            layout,
            ..FullBody::default()
        };
        let update = MapUpdate {
            group,
            detail: MapDetail::Full,
            base: Some(sent),
            through,
            body: body.to_compact(),
        };
        self.send_update(cx, stream, update);
    }
}

/// Returns the group of a path below [`GROUPS`].
fn group_of_path(path: &str) -> Option<&str> {
    let below = path.strip_prefix(GROUPS)?.strip_prefix('/')?;
    below.split('/').next()
}
